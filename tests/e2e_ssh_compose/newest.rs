//! The programs that a new installation has.

use runbook_tests::{System, create_restic_repository};

use crate::forms::set_up;
use crate::house::{House, PASSWORD};

#[test]
fn stacks_come_back_with_the_containerd_image_store_and_the_rust_tools() {
    let house = House::with_system(2, System::NEWEST_DOCKER);
    create_restic_repository(&house.repository_folder(), PASSWORD);
    let old = house.start_nas("h1");
    let versions = old.sh("docker info; sudo --version; ls --version");
    for program in ["io.containerd.snapshotter", "sudo-rs", "uutils"] {
        assert!(versions.contains(program), "{program}: {versions}");
    }
    let mut oracle = set_up(&old, &["photos", "web"]);
    oracle.save(&house, &old);
    drop(old);

    let new = house.start_nas("h2");
    house.exec("compose-host", &[]).ok();
    oracle.assert_recovered(&house, &new);
}

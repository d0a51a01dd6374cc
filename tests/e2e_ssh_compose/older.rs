//! Older programs on the host, and older backups.

use std::path::PathBuf;

use runbook_tests::{System, cheapen_restic_key, tests_dir};

use crate::forms::set_up;
use crate::house::{House, PASSWORD, wipe};
use crate::oracle::Oracle;

/// This is the one test with Debian 12's Docker 20.10, Compose 1.29 and restic 0.14. Its backup creates the repository.
#[test]
fn stacks_saved_with_debians_programs_come_back_with_them_and_with_current_ones() {
    let house = House::with_system(2, System::Debian12);
    let old = house.start_nas_with_debians_programs("h1");
    let versions =
        old.sh("! docker compose version > /dev/null 2>&1 && docker-compose version --short && restic version");
    assert!(versions.starts_with("1.29.") && versions.contains("restic 0.14."), "{versions}");
    let mut oracle = set_up(&old, &["photos", "web"]);
    oracle.save(&house, &old);
    cheapen_restic_key(&house.repository_folder(), PASSWORD);
    wipe(&old);
    house.exec("compose-host", &[]).ok();
    oracle.assert_recovered(&house, &old);
    drop(old);

    // Containers have other names here than in the backup.
    let new = house.start_nas("h2");
    house.exec("compose-host", &[]).ok();
    oracle.assert_recovered(&house, &new);
}

fn fixture(file: &str) -> PathBuf {
    tests_dir().join("stored/0.1.0/compose-backup").join(file)
}

/// The lab's images get other digests each time that they're built, so the saved ones are gone.
#[test]
fn a_backup_of_the_first_release_is_restored() {
    let house = House::without_repository(1);
    let docker = house.start_nas("h1");
    std::fs::copy(fixture("restic.tar.gz"), house.env.dir().join("disk/restic.tar.gz")).expect("it is stored");
    docker.sudo("tar -C /mnt/backup -xf /mnt/backup/restic.tar.gz");
    let read = |file: &str| std::fs::read_to_string(fixture(file)).expect("it is stored");
    let oracle = Oracle::stored(&read("facts.tsv"), read("running.txt").lines().map(str::to_owned).collect());
    house.exec("compose-host", &["newest_images=true"]).ok();
    oracle.assert_whole(&docker);
    house.exec("compose-host", &["newest_images=true"]).ok().stdout_has(" 0 changed,");
}

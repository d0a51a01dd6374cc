//! Real applications that are written to during the backup, and come back on a host that reaches no registry.

use runbook_tests::{System, create_restic_repository};

use crate::forms::set_up;
use crate::house::{House, PASSWORD};

const ALL: [&str; 6] = ["gitea", "mongodb", "mosquitto", "node_red", "prometheus", "syncthing"];

fn come_back(applications: &[&'static str], from: System, to: System) {
    let house = House::with_systems(&[from.into(), to.into()]);
    create_restic_repository(&house.repository_folder(), PASSWORD);
    for image in applications.iter().map(|it| it.replace('_', "-")) {
        house.lab.publish(&image, &format!("{image}:1"));
    }
    let old = house.start_nas("h1");
    let oracle = set_up(&old, applications);
    house.lab.empty_registry();
    house.exec("compose-save", &[]).ok().nowhere("has in memory");
    drop(old);

    let new = house.start_nas("h2");
    house.exec("compose-host", &[]).ok();
    oracle.assert_recovered(&house, &new);
}

#[test]
fn a_broker_has_its_messages_again() {
    come_back(&["mosquitto"], System::DOCKER, System::DOCKER);
}

#[test]
fn six_applications_move_to_the_containerd_store() {
    come_back(&ALL, System::DOCKER, System::NEWEST_DOCKER);
}

#[test]
fn six_applications_move_from_the_containerd_store() {
    come_back(&ALL, System::NEWEST_DOCKER, System::DOCKER);
}

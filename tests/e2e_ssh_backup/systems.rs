//! Whole hosts, in the scenarios of `tests/system-lab`.

use std::process::Command;

use runbook_tests::{TestEnv, create_restic_repository, seed, shared_cache, soak_seeds, tests_dir};

pub(crate) fn play(scenario: &str) {
    let (env, lab) = (TestEnv::new(), tempfile::tempdir_in("/var/tmp").expect("root may write there"));
    let repository = env.dir().join("restic");
    create_restic_repository(&repository, "hush-restic");

    let mut bash = Command::new("bash");
    bash.args(["-ec", &format!(". ./lab.sh; . ./scenarios.sh; lab_up; trap lab_down EXIT; {scenario}")]);
    bash.current_dir(tests_dir().join("system-lab")).env("RUNBOOK", env.command(&[]).get_program());
    bash.env("LAB", lab.path()).env("XDG_CACHE_HOME", shared_cache()).env("EMPTY_REPOSITORY", repository);
    assert!(bash.status().expect("bash runs").success(), "{scenario}");
}

#[test]
fn a_server_comes_back_on_a_bare_machine_with_one_command() {
    play("life trixie");
}

#[test]
fn a_server_with_debian_12_comes_back_on_debian_13() {
    play("life bookworm");
}

#[test]
fn no_mishap_loses_data_or_the_login() {
    play("mishaps");
}

#[test]
fn a_database_on_a_surviving_disk_keeps_its_newer_rows() {
    play("surviving_disk");
}

#[test]
fn random_hosts_come_back() {
    // These have small packages, and need no second release.
    let own = [0, 6, 7, 12, 15][seed() % 5];
    soak_seeds().unwrap_or(own..own + 1).for_each(|seed| play(&format!("random_host {seed}")));
}

#[test]
fn a_server_comes_back_from_its_old_disk() {
    play("old_disk");
}

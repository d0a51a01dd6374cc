//! Well-known applications that come back together, and the cost of having many stacks.

use runbook_model::event::Event;
use runbook_tests::{DockerHost, create_restic_repository, every_cut, programs, soak_cases};

use crate::forms::{Form, set_up};
use crate::house::{House, PASSWORD, wipe, words};
use crate::oracle::Oracle;

/// Lets root on `h1` and `h2` log in to `h3` as `storage`, and puts the repository there.
fn house_with_sftp() -> House {
    let mut house = House::without_repository(3);
    let storage = house.lab.host("h3");
    create_restic_repository(&storage.path("/srv/restic"), PASSWORD);
    let inventory: toml::Value = toml::from_str(&house.lab.inventory("h3", "storage")).expect("it is TOML");
    let key = inventory["hosts"]["storage"]["identity_file"].as_str().expect("the lab has a key");
    let address = storage.address().to_string();
    let config = format!("Host storage\nHostName {address}\nIdentitiesOnly yes\nIdentityFile /etc/ssh/storage-key\n");
    for name in ["h1", "h2"] {
        let machine = house.lab.host(name).machine();
        machine.put("/etc/ssh/ssh_config", &config, 0o644);
        machine.put("/etc/ssh/ssh_known_hosts", storage.known_hosts_line(), 0o644);
        machine.put("/etc/ssh/storage-key", std::fs::read(key).expect("the lab's key can be read"), 0o600);
    }
    house.repository = "sftp:root@storage:/srv/restic".to_owned();
    house
}

/// Chooses records of the step `restored` in the last run: one in the middle of its changes, or those of the soak.
fn cuts_in_the_restore(house: &House) -> Vec<u64> {
    let mut records = house.env.journal();
    records.retain(|record| {
        let event = serde_json::to_value(&record.event).expect("an event is JSON");
        event.pointer("/instance/step").is_some_and(|step| step.to_string().contains("restored"))
    });
    if every_cut() {
        return soak_cases(records.iter().map(|record| record.seq));
    }
    records.retain(|record| matches!(record.event, Event::Changed { .. }));
    vec![records.get(records.len().saturating_sub(1) / 2).expect("the restore has changed something").seq]
}

/// This is the one test with MySQL.
#[test]
fn five_applications_come_back_over_sftp_although_the_laptop_dies() {
    let house = house_with_sftp();
    let old = house.start_nas("h1");
    let mut oracle = set_up(&old, &["immich", "paperless", "nextcloud", "vaultwarden", "media"]);
    oracle.save(&house, &old);
    drop(old);

    let new = house.start_nas("h2");
    house.exec("compose-host", &[]).ok();
    let cuts = cuts_in_the_restore(&house);
    oracle.assert_recovered(&house, &new);
    for cut in cuts {
        wipe(&new);
        house.env.cut_and_resume(&words(&house.arguments("exec", "compose-host", &[])), &format!("@{cut}"));
        house.assert_no_secret_in_journal();
        oracle.assert_recovered(&house, &new);
    }
}

/// Counts how often a recovery starts restic.
fn restic_starts(house: &House, docker: &DockerHost<'_>, recovery: &str) -> usize {
    docker.sudo(": > /var/log/restic-starts");
    house.exec(recovery, &[]).ok();
    docker.sudo("cat /var/log/restic-starts").lines().count()
}

#[test]
fn restic_starts_as_often_for_four_stacks_as_for_one() {
    let house = House::new();
    let docker = house.start_nas("h1");
    let restic = programs("restic").join("bin/restic");
    let wrapper = format!("#!/bin/sh\necho start >> /var/log/restic-starts\nexec {restic:?} \"$@\"\n");
    docker.sudo("rm /usr/bin/restic");
    house.lab.host("h1").machine().put("/usr/bin/restic", wrapper, 0o755);

    let mut notes = String::new();
    let [few, many] = [0..1, 1..4].map(|numbers| {
        notes.extend(numbers.map(|n| Form { name: format!("small{n}"), ..Form::plain("small") }.set_up(&docker)));
        let oracle = Oracle::new(&docker, &notes);
        // The backup that counts has one of the same stacks before it.
        house.exec("compose-save", &[]).ok();
        let saving = restic_starts(&house, &docker, "compose-save");
        wipe(&docker);
        let restoring = restic_starts(&house, &docker, "compose-host");
        oracle.assert_whole(&docker);
        [saving, restoring]
    });
    assert!(!few.contains(&0), "the wrapper wasn't used: {few:?}");
    assert_eq!(few, many, "starts of restic for the backup and the recovery");
}

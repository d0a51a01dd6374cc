//! Backups, restores and a home that 0.4.0 has stored. The ignored tests wrote them, with it in `RUNBOOK_TEST_BIN`.

mod backup;
mod going_back;
mod home;

use runbook_tests::{DockerHost, Outcome};
use serde_json::Value;

/// The settings of a service with an image of [`make_image`], up to the end of its first volume.
const SERVICE: &str = "network_mode: none, stop_signal: KILL, restart: always, volumes: ['/usr:/usr:ro'";

/// Makes an image whose only file is `/edition`. It's small enough for a fixture, since it runs the host's programs.
fn make_image(docker: &DockerHost<'_>, name: &str, edition: &str) {
    docker.sudo(&format!(
        r#"cd "$(mktemp -d)"; chmod 755 .; ln -s usr/bin usr/lib usr/lib64 .; echo {edition} > edition
        tar -c . | docker import -c 'CMD ["/bin/sleep", "infinity"]' - {name}"#
    ));
}

fn json(outcome: &Outcome) -> Value {
    serde_json::from_str(&outcome.stdout).unwrap_or_else(|error| panic!("{error}: {outcome}"))
}

fn list(value: &Value) -> &[Value] {
    value.as_array().unwrap_or_else(|| panic!("{value} is no list"))
}

/// Returns the ids of the backups in the output of `snapshots --json`, one on each line.
fn backup_ids(listing: &Value) -> String {
    list(&listing["nights"]).iter().map(|night| night["id"].as_str().expect("it has an id").to_owned() + "\n").collect()
}

/// Returns the same from the output of `restic snapshots --json`.
fn snapshot_ids(listing: &str) -> String {
    let snapshots: Value = serde_json::from_str(listing).expect("restic prints JSON");
    list(&snapshots)
        .iter()
        .map(|snapshot| snapshot["short_id"].as_str().expect("it has an id").to_owned() + "\n")
        .collect()
}

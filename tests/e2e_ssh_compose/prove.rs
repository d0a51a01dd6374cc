//! `runbooks/compose-prove.toml`, next to the stacks whose backup it tries.

use std::path::{Path, PathBuf};

use runbook_tests::{DockerHost, LAB_REGISTRY, Outcome};

use crate::forms::{Form, set_up};
use crate::house::{House, PASSWORD, belongings, words};

/// Prints all that a test restore must leave as it is.
const LIVE: &str = r"
docker ps -aq | sort | xargs docker inspect -f '{{.Id}} {{.State.StartedAt}} {{.State.Status}}'
docker images -q | sort
find /srv -printf '%p %i %s %T@ %m %U\n' | sort
ss -ltnH | awk '{ print $4 }' | sort
ip -br link | cut -d ' ' -f 1
cut -d ' ' -f 2 /proc/mounts | sort
";

/// Counts the receipts for the backup of `nas`.
fn receipts(house: &House) -> usize {
    let text = std::fs::read_to_string(house.env.xdg().join("state/runbook/receipts.jsonl")).unwrap_or_default();
    let all = text.lines().map(|line| serde_json::from_str::<serde_json::Value>(line).expect("a receipt is JSON"));
    all.filter(|receipt| receipt["kind"] == "backup" && receipt["subject"] == "nas").count()
}

/// Lists the processes that have a folder in their command line or among their mounts.
fn processes_using(folder: &Path) -> Vec<PathBuf> {
    let processes = Path::new("/proc").read_dir().expect("Linux has /proc").flatten().map(|entry| entry.path());
    let names_it = |file: PathBuf| {
        String::from_utf8_lossy(&std::fs::read(file).unwrap_or_default()).contains(&*folder.to_string_lossy())
    };
    processes.filter(|process| names_it(process.join("cmdline")) || names_it(process.join("mountinfo"))).collect()
}

/// Runs compose-prove, and checks that it touches nothing, leaves nothing, and issues a receipt only if it succeeds.
fn prove(house: &House, docker: &DockerHost<'_>, inputs: &[&str]) -> Outcome {
    let scratch = house.lab.host("h1").root().join("scratch");
    docker.sudo(&format!("mkdir -p {scratch:?}"));
    let look = || (docker.sudo(LIVE), belongings(docker));
    let (before, earlier_receipts) = (look(), receipts(house));
    let out = house.exec("compose-prove", &[inputs, &[&format!("scratch={}", scratch.display())]].concat());
    assert_eq!(look(), before, "{out}");
    assert_eq!(docker.sudo(&format!("ls -A {scratch:?}")), "", "{out}");
    assert_eq!(processes_using(&scratch), [] as [PathBuf; 0], "{out}");
    assert_eq!(receipts(house) - earlier_receipts, usize::from(out.code == Some(0)), "{out}");
    out
}

/// Finds the largest pack of a repository.
fn largest_pack(repository: &Path) -> PathBuf {
    let entries = |folder: PathBuf| folder.read_dir().expect("it is a folder").flatten().map(|entry| entry.path());
    let packs = entries(repository.join("data")).flat_map(entries);
    packs.max_by_key(|pack| pack.metadata().expect("it is a file").len()).expect("the repository has data")
}

#[test]
fn a_backup_is_proven_next_to_the_live_stacks() {
    let house = House::new();
    let docker = house.start_nas("h1");
    // Vaultwarden publishes a port, which its copy must not ask for.
    let mut oracle = set_up(&docker, &["photos", "vaultwarden"]);
    // Without saved images, the sandbox borrows the host's.
    house.exec("compose-save", &["images=none"]).ok();
    docker.sh("head -c 3000000 /dev/urandom > /srv/vaultwarden/vw-data/attachment");
    oracle.save(&house, &docker);
    // The live stack has moved on, and must stay so.
    docker.sh("docker exec photobase psql -U app photos -c 'create table newer (n int)'");
    prove(&house, &docker, &[]).ok();
    oracle.assert_whole(&docker);
    let status = house.env.run(&["status", "--json"]);
    let found: serde_json::Value = serde_json::from_str(&status.stdout).expect("it is JSON");
    let stacks = found["items"].as_array().into_iter().flatten().filter(|item| item["kind"] == "stack");
    let proven = stacks.filter(|item| item["backup"]["state"] == "good" && item["restore"]["state"] == "good");
    assert_eq!(Vec::from_iter(proven.map(|item| &item["name"])), ["photos", "vaultwarden"], "{status}");
    // The repository knows of the proof, so a computer without the receipt does, too.
    std::fs::remove_file(house.env.xdg().join("state/runbook/receipts.jsonl")).expect("a receipt was issued");
    let ready = house.env.run(&words(&house.arguments("ready", "compose-host", &[])));
    let line = ready.stdout.lines().find(|line| line.contains("stack photos"));
    assert!(line.is_some_and(|line| line.contains("; test restore ")), "{ready}");
    assert_eq!(docker.sh("docker exec photobase psql -U app photos -Atc 'select count(*) from newer'"), "0");

    // The middle of the largest pack belongs to the attachment.
    let pack = largest_pack(&house.repository_folder());
    let mut bytes = std::fs::read(&pack).expect("a pack can be read");
    let middle = bytes.len() / 2;
    let mut flip = || {
        bytes[middle] ^= 1;
        std::fs::write(&pack, &bytes).expect("root can write to a pack");
    };
    flip();
    prove(&house, &docker, &["only=[\"vaultwarden\"]"]).code(1);
    flip();

    Form::plain("sick").set_up(&docker);
    house.exec("compose-save", &[]).ok();
    prove(&house, &docker, &["only=[\"sick\"]", "wait=5s"]).code(1).stderr_has("sick").stderr_has("health");
    assert_eq!(house.restic(&docker, "snapshots --json --tag runbook-proof").matches("\"failed=").count(), 2);
}

#[test]
fn a_full_disk_is_proven_in_turns_and_nothing_that_is_missing_or_skipped_passes() {
    let house = House::new();
    let docker = house.start_nas("h1");
    let run = format!("docker run -d --network none --name $name -v /srv/$name:/data \"$@\" {LAB_REGISTRY}/busy:1");
    docker.sudo(&format!(
        "app() {{ name=$1; mkdir /srv/$1; yes | head -c $2 > /srv/$1/file; shift 2; {run}; }}\n\
         app first 60M; app second 60M; app large 200M; app ill 9 --health-cmd false --health-interval 100ms\n\
         mkdir /mnt/small; mount -t tmpfs -o size=420M small /mnt/small"
    ));
    docker.wait_for("docker ps -q -f health=unhealthy | grep .");
    house.exec("compose-save", &[]).ok();
    house.exec("compose-prove", &["only=[\"ill\"]"]).code(1).stderr_has("ill was skipped");
    let waived = "data_only=[\"ill\"]";
    let out = house.exec("compose-prove", &[waived, "scratch=/mnt/small"]).ok();
    out.stderr_has("only the data of large are checked").nowhere("data of first").nowhere("data of second");
    assert_eq!(receipts(&house), 2);

    docker.sudo(&format!(
        "RESTIC_PASSWORD={PASSWORD} restic -r {} rewrite --forget -e /srv/first/file",
        house.repository
    ));
    house.exec("compose-prove", &["only=[\"first\"]"]).code(1).stderr_has("of /srv/first, the backup has only 0 files");
}

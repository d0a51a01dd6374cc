//! `compose-host` on a throw-away machine, from the real backup.

use std::time::Duration;

use runbook_tests::{Tree, create_restic_repository};

use crate::house::{House, PASSWORD};

/// A stack whose image needs no registry. It is only healthy with the file that is written into its volume here.
const STACK: &str = r#"
mkdir -p /srv/notes && cd /srv/notes && cp /bin/busybox .
printf 'FROM scratch\nCOPY busybox /busybox\n' > Dockerfile
cat > docker-compose.yml << 'END'
version: "2.4"
services:
  app:
    build: .
    command: [/busybox, sleep, "9999"]
    stop_signal: SIGKILL
    network_mode: none
    volumes: ["data:/data"]
    healthcheck: { test: [CMD, /busybox, grep, -q, from-the-real-host, /data/note], interval: 1s, retries: 100 }
volumes: { data: {} }
END
docker-compose up -d
docker exec notes_app_1 /busybox sh -c 'echo from-the-real-host > /data/note'
head -c 20000000 /dev/urandom > large && sha256sum large > large.sum
until docker ps | grep -q '(healthy)'; do sleep 0.5; done
"#;

/// Checks the data on the machine, and tries to write to the repository from there.
const LAST_STEP: &str = r#"
[[step]]
id = "judge"
uses = "core/script"
with.env = { RESTIC_REPOSITORY = "{{ inputs.repository }}", RESTIC_PASSWORD = "{{ inputs.password }}" }
with.script = """
cd /srv/notes && sha256sum -c large.sum && docker exec notes_app_1 /busybox grep from-the-real-host /data/note
restic --no-lock cat config
for method in PUT POST DELETE; do
  ./busybox nc $(echo "${RESTIC_REPOSITORY#rest:http://}" | tr :/ '  ') -e sh -c \\
    "printf '$method /config HTTP/1.1\\r\\n\\r\\n'; grep -q '^HTTP/1.1 403'"
done
"""
"#;

#[test]
fn a_docker_host_is_rehearsed_from_its_real_backup() {
    let house = House::with_system(1, runbook_tests::System::Debian12);
    create_restic_repository(&house.repository_folder(), PASSWORD);
    let docker = house.start_nas_with_debians_programs("h1");
    docker.sudo(STACK);
    house.exec("compose-save", &[]).ok();
    let before = Tree::of(house.repository_folder());
    let recovery = std::fs::read_to_string(house.env.work().join("compose-host.toml")).expect("it was copied");
    house.env.write("compose-host.toml", recovery + LAST_STEP);

    let rehearse = |repository: &str, more: &[&str]| {
        let input = format!("repository={repository}");
        let rehearsal = house.env.start(&[&["rehearse", "compose-host.toml", "--var", &input], more].concat());
        // The first rehearsal installs Debian and Docker, which takes ten minutes beside other tests.
        rehearsal.wait_up_to(Duration::from_secs(20 * 60))
    };
    rehearse(&house.repository, &[]).code(2).stderr_has("add --real-backup");
    rehearse("/mnt/backup/none", &["--real-backup"]).code(1).stderr_has("there is no repository");
    rehearse(&house.repository, &["--real-backup"]).ok().stderr_has("judge").nowhere(PASSWORD);
    assert_eq!(before.differences(&Tree::of(house.repository_folder())), [""; 0]);
}

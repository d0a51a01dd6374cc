//! The power fails at a seeded moment of a recovery. Docker's own folder is on a disk that loses nothing.

use std::time::Duration;

use runbook_tests::{LAB_REGISTRY, MachineSpec, System, create_restic_repository, seed, soak_seeds, wait_until};
use rustix::process::Signal;

use crate::house::{House, PASSWORD, wipe, words};

const FILES: &str = "cd /srv; find data photos -type f | sort | xargs sha256sum";

/// Stands in front of the programs that fetch, flush and move. When /opt/left has run out, it stands still.
const COUNTDOWN: &str = r#"#!/bin/sh
/usr/bin/${0##*/} "$@"; code=$?
if [ -e /opt/left ] && [ ! -e /opt/cut ]; then
  echo >> /opt/calls
  [ "$(wc -l < /opt/calls)" -lt "$(cat /opt/left)" ] || { touch /opt/cut; sleep 600; }
fi
exit $code
"#;

/// The number of such calls in a recovery.
const CALLS: u64 = 21;

#[test]
fn a_recovery_is_whole_after_a_power_cut() {
    let mut house = House::with_system(1, MachineSpec { disk: true, ..System::DOCKER.into() });
    create_restic_repository(&house.repository_folder(), PASSWORD);
    let mut docker = house.start_nas("h1");
    docker.sudo(&format!(
        "for d in a b c; do mkdir -p /srv/data/$d; for i in $(seq 9); do seq $i 3000 > /srv/data/$d/$i; done; done\n\
         mkdir /srv/photos; cd /srv/photos\n\
         echo 'services: {{app: {{image: {LAB_REGISTRY}/busy:1, command: sleep 9999, stop_grace_period: 0s,\n\
           volumes: [/srv/data/a:/a, /srv/data/b:/b, /srv/data/c:/c]}}}}' > compose.yaml; docker compose up -d"
    ));
    let saved = docker.sudo(FILES);
    house.exec("compose-save", &[]).ok();
    for program in ["unshare", "sync", "mv"] {
        house.lab.host("h1").machine().put(format!("/usr/local/bin/{program}"), COUNTDOWN, 0o755);
    }

    for seed in soak_seeds().unwrap_or(seed() as u64..seed() as u64 + 2) {
        wipe(&docker);
        docker
            .sudo(&format!("rm -f /opt/cut /opt/calls; echo {} > /opt/left; /usr/bin/sync -f /", 1 + seed * 8 % CALLS));
        let mut run = house.env.start(&words(&house.arguments("exec", "compose-host", &[])));
        let cut = house.lab.host("h1").path("/opt/cut");
        wait_until("the moment has come", Duration::from_secs(300), || cut.exists() || !run.is_running());
        assert!(run.is_running(), "seed {seed}: {}", run.wait());
        run.signal(Signal::KILL);
        drop(run.wait());
        docker.lose_power();
        house.lab.ssh_mut().host_mut("h1").cut_power();

        docker = house.start_nas("h1");
        // An app that Docker has started by itself finds its folder empty.
        let is_early = docker.sudo("[ -e /srv/data/c ] || { mkdir -p /srv/data/c; echo factory | tee /srv/data/c/1; }");
        let resumed = house.env.run(&["resume"]).ok();
        assert_eq!(docker.sudo(FILES), saved, "seed {seed}: {resumed}");
        assert_eq!(docker.sudo("cat /var/lib/runbook-compose/differing-*/srv/data/c/1 2> /dev/null || :"), is_early);
        assert_eq!(docker.sudo("docker exec photos-app-1 head -n 1 /c/1; find /srv -name '.runbook-*'"), "1");
        assert_eq!(house.lab.host("h1").machine().unflushed(&["srv"]), Vec::<String>::new());
    }
}

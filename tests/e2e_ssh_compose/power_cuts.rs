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

#[test]
fn a_half_pulled_image_and_a_half_made_database_are_made_anew() {
    cut_image_and_database("images=none", "[ $1 = pull ]");
}

#[test]
fn a_half_loaded_image_is_loaded_anew() {
    cut_image_and_database("images=all", "[ $1 = load ]");
}

/// Docker's disk loses nothing in the lab, so the test empties the files that a real cut leaves empty.
fn cut_image_and_database(images: &str, arrival: &str) {
    let mut house = House::with_system(1, MachineSpec { disk: true, ..System::DOCKER.into() });
    create_restic_repository(&house.repository_folder(), PASSWORD);
    let mut docker = house.start_nas("h1");
    let sql = "docker exec shop-db-1 psql -h 127.0.0.1 -U a -Atc";
    docker.sudo(&format!(
        "mkdir /srv/shop; cd /srv/shop\n\
         echo 'services: {{db: {{image: {LAB_REGISTRY}/postgres:18, restart: always, volumes: [./db:/var/lib/postgresql],\n\
           environment: [POSTGRES_USER=a, POSTGRES_DB=a, POSTGRES_PASSWORD=hush]}}}}' > compose.yaml; docker compose up -d"
    ));
    docker.wait_for(&format!("{sql} 'create table orders as select 42'"));
    house.exec("compose-save", &[images]).ok();
    wipe(&docker);
    docker.sudo("docker image prune -af");

    let mut arguments = house.arguments("exec", "compose-host", &[]);
    for (moment, files) in
        [(arrival, "/var/lib/docker -name initdb"), ("find /srv -name pg_control | grep -q .", "/srv -name pg_control")]
    {
        let stop = format!("[ -e /opt/cut ] || ! {moment} || {{ touch /opt/cut; sleep 600; }}");
        let program = format!("#!/bin/sh\n/usr/bin/docker \"$@\" || exit\n{stop}\n");
        house.lab.host("h1").machine().put("/usr/local/bin/docker", &program, 0o755);
        docker.sudo("rm -f /opt/cut; sync -f /");
        let (mut run, cut) = (house.env.start(&words(&arguments)), house.lab.host("h1").path("/opt/cut"));
        wait_until("the moment has come", Duration::from_secs(300), || cut.exists() || !run.is_running());
        assert!(run.is_running(), "{}", run.wait());
        run.signal(Signal::KILL);
        drop(run.wait());
        docker.sudo(&format!("docker kill shop-db-1 || :; truncate -s 0 $(find {files} -type f); sync -f /"));
        docker.lose_power();
        house.lab.ssh_mut().host_mut("h1").cut_power();
        docker = house.start_nas("h1");
        arguments = vec!["resume".to_owned()];
    }
    house.env.run(&["resume"]).ok().stderr_has("half-made files");
    assert_eq!(docker.sudo(&format!("{sql} 'table orders'")), "42");
}

#[test]
fn a_container_that_was_stopped_for_its_copy_starts_with_its_host() {
    let mut house = House::with_system(1, MachineSpec { disk: true, ..System::DOCKER.into() });
    create_restic_repository(&house.repository_folder(), PASSWORD);
    let docker = crate::repositories::start_photos(&house);
    let stands_still =
        "#!/bin/sh\n/usr/bin/docker \"$@\" || exit\n[ $1 != stop ] || { sync -f /; touch /cut; sleep 600; }\n";
    house.lab.host("h1").machine().put("/usr/local/bin/docker", stands_still, 0o755);
    let run = house.env.start(&words(&house.arguments("exec", "compose-save", &[r#"hold={"photos": "stop"}"#])));
    docker.wait_for("test -e /cut");
    docker.lose_power();
    run.signal(Signal::KILL);
    drop(run.wait());
    house.lab.ssh_mut().host_mut("h1").cut_power();

    let docker = house.start_nas("h1");
    docker.wait_for("docker ps -q | grep .");
    house.exec("compose-save", &[]).ok();
    assert_eq!(docker.sh("docker inspect -f '{{.HostConfig.RestartPolicy.Name}}' photos-app-1"), "unless-stopped");
}

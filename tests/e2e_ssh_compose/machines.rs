//! A new machine that differs from the old one, and stacks that only seem to work.

use runbook_tests::{DockerHost, LAB_REGISTRY};

use crate::house::{House, words};
use crate::oracle::running;

/// Starts a stack with one container of busybox, which has /srv/NAME/data with a file.
fn start(docker: &DockerHost<'_>, name: &str, settings: &str, rest: &str) {
    docker.sudo(&format!(
        "mkdir -p /srv/{name}/data; cd /srv/{name}; echo {name} > data/file; cat > compose.yaml << 'END'
services:
  app:
    image: {LAB_REGISTRY}/busy:1
    container_name: {name}
    volumes: [./data:/data]
    {settings}
{rest}
END
docker compose up -d"
    ));
}

#[test]
fn the_plan_names_each_difference_and_only_its_stack_waits() {
    let house = House::new();
    let old = house.start_nas("h1");
    old.sudo(
        "mknod /opt/stick c 1 3; ip link add card0 type bridge; ip link set card0 up; ip addr add 192.0.2.7/32 dev lo
         docker network create -d macvlan -o parent=card0 --subnet 198.51.100.0/24 house",
    );
    start(&old, "radio", "devices: [/opt/stick:/dev/stick]", "");
    start(&old, "bound", "ports: ['192.0.2.7:8080:80']", "");
    start(&old, "dns", "ports: ['5300:53']", "");
    start(&old, "player", "networks: [house]", "networks: {house: {external: true}}");
    let subnet = "networks: {default: {ipam: {config: [{subnet: 203.0.113.0/24}]}}}";
    start(&old, "proxy", "networks: {default: {ipv4_address: 203.0.113.2}}", subnet);
    start(&old, "sync", "network_mode: none", "");
    start(&old, "plain", "pull_policy: always", "");
    old.sudo(&format!(
        "mkdir /srv/sync/data/films; echo x > /srv/sync/data/films/a; cd /srv/plain; echo KEY > data/key
         docker network create lan; docker run -d --name fixed --network lan --mac-address 02:00:00:00:00:07 {LAB_REGISTRY}/busy:1
         docker run -d --name sibling --network none -l com.docker.compose.project=plain {LAB_REGISTRY}/busy:1"
    ));
    house.exec("compose-save", &[r#"exclude=["/srv/sync/data/films"]"#]).ok();
    let before = running(&old);
    drop(old);

    house.lab.publish("declaring", "busy:1");
    let new = house.start_nas("h2");
    new.sudo(&format!("docker run -d --name rival -p 5300:53 {LAB_REGISTRY}/twin:2"));
    new.sh("docker network create --subnet 203.0.113.0/24 other");
    let plan = house.env.run(&words(&house.arguments("plan", "compose-host", &[])));
    for difference in
        ["/opt/stick", "192.0.2.7", "5300/tcp", "parent=CARD", "has fixed addresses", "/srv/sync/data/films"]
    {
        assert!(plan.to_string().contains(difference), "{difference}: {plan}");
    }
    house.exec("compose-host", &[]).code(1);
    assert_eq!(Vec::from_iter(running(&new)), ["fixed", "plain", "rival", "sibling"]);
    assert_eq!(new.sh("cat /srv/*/data/file | xargs"), "bound dns plain player proxy radio sync");
    assert_eq!(new.sh("docker exec fixed cat /sys/class/net/eth0/address"), "02:00:00:00:00:07");

    new.sudo(
        "sed -i /devices/d /srv/radio/compose.yaml; sed -i s/192.0.2.7/192.0.2.8/ /srv/bound/compose.yaml; docker rm -f rival
         docker network rm other; ip link add card1 type bridge; ip link set card1 up
         docker network create -d macvlan -o parent=card1 --subnet 198.51.100.0/24 house",
    );
    house.env.run(&["resume", "--yes"]).code(1).stderr_has("accept=").stderr_has("bound doesn't start");
    new.sudo("sed -i s/192.0.2.8:// /srv/bound/compose.yaml");
    house.exec("compose-host", &[r#"accept=["/srv/sync/data/films"]"#]).ok();
    assert_eq!(running(&new), before);
    assert_eq!(new.sh("docker ps -q | xargs docker inspect -f '{{.Image}}' | sort -u | wc -l"), "1");
    new.sh("! docker exec dns cat /etc/edition");
}

#[test]
fn a_container_that_runs_but_does_not_listen_has_not_come_back() {
    let house = House::new();
    let docker = house.start_nas("h1");
    start(&docker, "wiki", "command: [sh, -c, 'until [ -e /key ]; do sleep 0.2; done; exec httpd -f']", "");
    docker.sh("docker exec wiki touch /key");
    docker.wait_for("docker exec wiki netstat -ltn | grep :80");
    house.exec("compose-save", &[]).ok();
    // A night in which it's already broken doesn't make that normal.
    docker.sh("cd /srv/wiki; docker compose up -d --force-recreate -t 0");
    house.exec("compose-save", &[]).ok().stderr_has("wiki no longer listens on 80/tcp");
    docker.sh("docker rm -f wiki");
    house.exec("compose-host", &["wait=6s"]).code(1).stderr_has("wiki doesn't listen on 80/tcp");
    docker.sh("docker exec wiki touch /key");
    house.exec("compose-host", &[]).ok();
}

#[test]
fn a_younger_process_does_not_hide_the_ports_of_its_container() {
    let house = House::new();
    let docker = house.start_nas("h1");
    start(&docker, "wiki", "command: [httpd, -f]\n    cap_add: [SYS_ADMIN]", "");
    docker.wait_for("docker exec wiki netstat -ltn | grep :80");
    house.exec("compose-save", &[]).ok();
    // Like that of a health check while it starts or ends, this process isn't in the container's network.
    docker.sh("docker exec -d wiki unshare -n sleep 600");
    docker.wait_for("docker exec wiki ps | grep -v unshare | grep 'sleep 600'");
    // It comes first in the list of processes, as when their numbers have wrapped around.
    let sort = "#!/bin/sh\nall=$(mktemp)\n/usr/bin/sort \"$@\" > $all\n\
                if grep -q /cgroup: $all; then touch /run/reversed; tac $all; else cat $all; fi";
    docker.sudo(&format!("install /dev/stdin /usr/local/sbin/sort << 'END'\n{sort}\nEND"));
    house.exec("compose-save", &[]).ok().nowhere("no longer listens");
    docker.sudo("rm /run/reversed");
    house.exec("compose-host", &["wait=6s"]).ok();
}

#[test]
fn small_stacks_start_before_a_large_one_is_fetched() {
    let house = House::new();
    let docker = house.start_nas("h1");
    start(&docker, "large", "network_mode: none", "");
    start(&docker, "small", "network_mode: none", "");
    docker.sudo("head -c 1100M /dev/zero > /srv/large/data/film");
    house.exec("compose-save", &[]).ok();
    crate::house::wipe(&docker);
    house.exec("compose-host", &[]).ok().nowhere("kept");
    let started = "date -d \"$(docker inspect -f '{{.State.StartedAt}}' small)\" +%s";
    docker.sudo(&format!(
        "test $({started}) -lt $(stat -c %Z /srv/large/data/film); docker exec large test -s /data/film"
    ));
}

#[test]
fn odd_files_and_other_engines_are_named() {
    let house = House::new();
    let docker = house.start_nas("h1");
    start(&docker, "papers", "network_mode: none", "");
    docker.sudo(
        "cd /srv/papers/data; sqlite3 sound.db 'pragma journal_mode = wal; create table t (n)'
         sqlite3 damaged.db 'create table t as select zeroblob(99999)'; truncate -s 5000 damaged.db",
    );
    let files = || docker.sudo("sha256sum /srv/papers/data/*");
    let before = files();
    house.exec("compose-save", &[]).ok().stderr_has("damaged.db is copied as a plain file");
    assert_eq!(files(), before);
    crate::house::wipe(&docker);
    house.exec("compose-host", &[]).ok();
    assert_eq!(files(), before);

    docker.sudo("printf '#!/bin/sh\\nwhile [ -e /opt/conmon ]; do sleep 1; done\\n' > /opt/conmon; chmod +x /opt/conmon; setsid -f /opt/conmon > /dev/null 2>&1");
    house.exec("compose-save", &[]).code(1).stderr_has("Podman are unprotected");
    let status = house.env.run(&["status"]);
    assert!(status.stdout.contains("Podman"), "{status}");
    house.exec("compose-save", &[r#"except=["podman"]"#]).ok();
    docker.sudo("rm /opt/conmon");
}

#[test]
fn a_stack_that_comes_late_gets_its_fixed_address_and_is_not_forgotten() {
    let house = House::new();
    let docker = house.start_nas("h1");
    docker.sh("docker network create --subnet 203.0.113.0/24 web");
    let shared = "networks: {web: {external: true}}";
    start(&docker, "proxy", "networks: {web: {ipv4_address: 203.0.113.2}}", shared);
    start(&docker, "blog", "networks: [web]", shared);
    house.exec("compose-save", &[]).ok();
    docker.sh("docker rm -f proxy blog; cd /srv/blog; docker compose up -d; cd ../proxy; ! docker compose up -d");
    house.exec("compose-save", &[]).ok().stderr_has("proxy ran before");
    house.exec("compose-host", &[]).ok();
    docker.sh("docker exec proxy ip addr | grep 203.0.113.2/; docker exec proxy ping -c 1 blog");
}

#[test]
fn a_secret_in_memory_is_missed_by_the_test_restore_and_the_recovery() {
    let house = House::new();
    let old = house.start_nas("h1");
    let decrypt = "mkdir -p /run/keys; echo hush-key > /run/keys/vault";
    old.sudo(decrypt);
    start(&old, "vault", "secrets: [key]", "secrets: {key: {file: /run/keys/vault}}");
    house.exec("compose-save", &[]).ok().stderr_has("only in memory");
    house.exec("compose-prove", &[]).code(1).stderr_has("it needs /run/keys/vault");
    house.exec("compose-prove", &[r#"data_only=["vault"]"#]).ok();
    drop(old);

    let new = house.start_nas("h2");
    house.exec("compose-host", &[]).code(1).stderr_has("/run/keys/vault isn't in the backup");
    new.sudo(decrypt);
    house.env.run(&["resume"]).ok();
    assert_eq!(new.sh("docker exec vault cat /run/secrets/key /data/file"), "hush-key\nvault");
}

#[test]
fn a_broker_that_writes_nothing_and_a_folder_that_is_never_still_are_named() {
    let house = House::new();
    house.lab.publish("mosquitto", "mosquitto:1");
    let docker = house.start_nas("h1");
    start(&docker, "wiki", "network_mode: none", "");
    docker.sh(&format!(
        "docker run -d --name broker --network none -v /srv/wiki/data:/shared --entrypoint mosquitto {LAB_REGISTRY}/mosquitto:1"
    ));
    let night = house.exec("compose-save", &[r#"hold={"broker": "live"}"#]).ok();
    night.stderr_has("the messages that broker has in memory").stderr_has("broker writes there too");
}

#[test]
fn each_remedy_works_as_it_is_advised_without_a_registry() {
    let house = House::new();
    let old = house.start_nas("h1");
    old.sudo("mknod /opt/stick c 1 3; ip addr add 192.0.2.7/32 dev lo");
    start(
        &old,
        "bound",
        "network_mode: host\n    command: [sh, -c, 'httpd -p 192.0.2.7:8099; sleep 9999']\n    stop_signal: KILL",
        "",
    );
    let prepare = format!("  prepare: {{image: {LAB_REGISTRY}/twin:2, command: ['true']}}");
    start(&old, "pruned", "depends_on: {prepare: {condition: service_completed_successfully}}", &prepare);
    start(&old, "pinned", "devices: [/opt/stick:/dev/stick]", "");
    start(&old, "films", "network_mode: none", "");
    old.sudo(&format!(
        "docker container prune -f; docker run -d --name alone -p 192.0.2.7:8053:53 {LAB_REGISTRY}/busy:1
         touch /srv/films/data/a.mkv /srv/films/data/b.mkv; cd /srv/pinned
         sed -i \"s|image: .*|image: $(docker inspect -f '{{{{index .RepoDigests 0}}}}' {LAB_REGISTRY}/busy:1)|\" compose.yaml
         docker compose up -d"
    ));
    house.exec("compose-save", &[r#"exclude=["*.mkv"]"#]).ok();
    let before = running(&old);
    drop(old);

    house.lab.empty_registry();
    let new = house.start_nas("h2");
    house.exec("compose-host", &["wait=15s"]).code(1).stderr_has("bound doesn't listen").stderr_has("by hand");
    new.sudo(&format!(
        "sed -i s/192.0.2.7/127.0.0.1/ /srv/bound/compose.yaml; sed -i /devices/d /srv/pinned/compose.yaml
         touch /srv/films/data/a.mkv; docker create --name alone {LAB_REGISTRY}/busy:1"
    ));
    let out = house.env.run(&["resume", "--yes"]).code(1).stderr_has("only at localhost").stderr_has("Only 1 of its 2");
    let image = out.stderr.split('`').find(|it| it.starts_with("image: ")).unwrap_or_else(|| panic!("{out}"));
    new.sudo(&format!(
        "sed -i s/127.0.0.1:8099/8099/ /srv/bound/compose.yaml; sed -i 's|image: .*|{image}|' /srv/pinned/compose.yaml
         touch /srv/films/data/b.mkv"
    ));
    house.env.run(&["resume", "--yes"]).ok();
    assert_eq!(running(&new), before);
}

#[test]
fn a_corrected_device_changes_no_image() {
    let house = House::new();
    let old = house.start_nas("h1");
    old.sudo("mknod /opt/stick c 1 3");
    for name in ["ahead", "behind"] {
        start(&old, name, "devices: [/opt/stick:/dev/stick]", "");
    }
    house.lab.publish("declaring", "busy:1");
    start(&old, "updated", "pull_policy: always", "");
    old.sudo("sed -i s/busy:1/twin:2/ /srv/ahead/compose.yaml");
    let images = "docker inspect -f '{{.Image}} {{.State.Status}}' ahead behind updated";
    let before = old.sh(images);
    house.exec("compose-save", &[]).ok();
    drop(old);

    let new = house.start_nas("h2");
    house.exec("compose-host", &[]).code(1);
    new.sudo("sed -i /devices/d /srv/ahead/compose.yaml /srv/behind/compose.yaml");
    house.env.run(&["resume", "--yes"]).code(1).stderr_has("Name the old image there");
    new.sudo("sed -i s/twin:2/busy:1/ /srv/ahead/compose.yaml");
    house.exec("compose-host", &[]).ok();
    assert_eq!(new.sh(images), before);
}

#[test]
fn a_stack_that_was_upgraded_after_its_recovery_does_not_get_the_old_image_again() {
    let house = House::new();
    let docker = house.start_nas("h1");
    start(&docker, "wiki", "network_mode: none", "");
    house.exec("compose-save", &[]).ok();
    crate::house::wipe(&docker);
    house.exec("compose-host", &[]).ok();
    house.lab.publish("declaring", "busy:1");
    docker.sh("cd /srv/wiki; docker compose up -d --pull always -t 0; docker compose down -t 0");
    house.exec("compose-host", &[]).ok().stderr_has("another image");
    docker.sh("docker exec wiki cat /etc/edition");
    crate::house::wipe(&docker);
    house.exec("compose-host", &[]).ok();
    docker.sh("! docker exec wiki cat /etc/edition");
}

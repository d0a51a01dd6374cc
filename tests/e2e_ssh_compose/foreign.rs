//! A Docker host comes back from the backups of other tools, with two commands.

use runbook_tests::{DockerHost, LAB_REGISTRY, Outcome, System, install_programs, programs};

use crate::house::House;

const FUNCTIONS: &str = include_str!("foreign/host.sh");

pub(crate) fn call(docker: &DockerHost<'_>, script: &str) -> String {
    docker.sudo(&format!("{FUNCTIONS}\n{script}"))
}

/// Runs the program, and checks that it gives no secret away.
fn run(house: &House, arguments: &[&str]) -> Outcome {
    house.env.run(arguments).nowhere("hush-")
}

/// Sets the stacks up on `h1`, and saves them. Returns what `h1` had. It's gone afterwards.
fn lose_host(house: &House, before: &str, save: &str) -> String {
    let old = house.start_nas("h1");
    install_programs(house.lab.host("h1"), "backup-tools", &["borgmatic"]);
    let had = call(&old, &format!("{{ set_up; {before}\n}} >&2; belongings; {save} >&2"));
    assert!(had.starts_with("2000|") && had.contains("\n500|") && had.contains("shop-db-1 up (healthy)"), "{had}");
    had
}

/// Recovers onto `h2`, and proves the backup there. Returns the output of the inspection.
fn recover(house: &House, had: &str, inspect: &[&str], name: &str) -> Outcome {
    let new = house.start_nas("h2");
    let (backup, restore) = (call(&new, "backup_digest"), format!("{name}-restore.toml"));
    let seen = run(house, &[&["inspect", "--to", "nas"], inspect].concat()).ok();
    let seen = seen.last_line(&format!("next: runbook exec {restore}")).stdout_has("no digest for");
    let text = std::fs::read_to_string(house.env.work().join(&restore)).expect("it was written");
    assert!(!text.contains("hush-") && text.lines().count() < 150, "{text}");
    run(house, &["plan", &restore]).ok();
    run(house, &["ready", &restore]).nowhere("would fail").stdout_has("the last backup is");
    assert_eq!(new.sudo("ls -A /srv; find /var/lib -maxdepth 1 -name runbook-foreign; docker volume ls -q"), "");

    run(house, &["exec", &restore]).ok();
    house.assert_no_secret_in_journal();
    assert_eq!(call(&new, "belongings"), had, "{text}");

    // A second run, and the proof, leave newer rows alone.
    let newer = call(&new, "sql 'delete from orders where n > 1000'; belongings");
    run(house, &["exec", &restore]).ok();
    assert!(run(house, &["ready", &restore]).ok().stdout.contains("none on this host yet"));
    run(house, &["exec", &format!("{name}-prove.toml")]).ok();
    run(house, &["ready", &restore]).ok().stdout_has("the last backup is").nowhere("none on this host yet");
    if name == "old" {
        house.env.other(&["sh", "-c", "rm compose-*"]).ok();
        run(house, &["snapshots", "/srv/notes", "today"]).ok().stdout_has("compose.yaml");
        run(house, &["restore", "/srv/notes/compose.yaml", "--to", "/root", "--yes"]).ok();
        new.sudo("cmp /root/compose.yaml /srv/notes/compose.yaml");
    }
    assert_eq!(call(&new, "belongings"), newer);
    assert_eq!(call(&new, "backup_digest"), backup);
    seen
}

#[test]
fn from_two_plans_of_backrest() {
    let house = House::new();
    let had = lose_host(&house, "", "save_with_restic");
    let repository = r#"{"id": "usb", "uri": "/mnt/backup/restic", "password": "hush-restic"}"#;
    house.env.write("config.json", format!("\u{feff}{{\"instance\": \"old\",\r\n\"repos\": [{repository}]}}"));
    let seen = recover(&house, &had, &["config.json"], "old");
    seen.stdout_has("old: stacks").stdout_has("old: volumes").stdout_has("copied while it ran").stdout_has("dump");
}

#[test]
fn from_borgmatic_with_its_dumps() {
    let house = House::with_system(2, System::Debian12);
    let had = lose_host(&house, "hostname old", "save_with_borgmatic");
    house.env.write("config.yaml", "repositories: [{ path: /mnt/backup/borg }]\nencryption_passphrase: hush-borg\n");
    recover(&house, &had, &["config.yaml"], "old").stdout_has("PostgreSQL dump").stdout_has("SQLite dump");
}

#[test]
fn from_tar_with_age() {
    let house = House::with_system(2, System::Debian12);
    house.env.other(&["age-keygen", "-o", "key.txt"]).ok();
    let recipient = house.env.other(&["age-keygen", "-y", "key.txt"]).ok().stdout;
    let had = lose_host(&house, "", &format!("save_with_tar_and_age {}", recipient.trim()));
    recover(&house, &had, &["/mnt/backup/tars", "--key-file", "key.txt"], "old").stdout_has("while it was stopped");
}

#[test]
fn from_docker_volume_backup_with_gpg() {
    let house = House::with_system(2, System::Debian12);
    house.lab.publish("busybox", "docker-volume-backup:2");
    let had = lose_host(&house, "add_backup_service", "save_with_tar_and_gpg");
    house.env.write("password", "hush-gpg-passphrase\r\n");
    let seen = recover(&house, &had, &["/mnt/backup/tars", "--password-file", "password"], "backup");
    seen.stdout_has("/backup/my-db").stdout_has("not started");
}

#[test]
fn a_dump_of_mysql_with_its_compose_file_in_git_and_a_volume_that_was_never_saved() {
    const ROWS: &str =
        "docker exec wiki-db-1 env MYSQL_PWD=hush-ann mysql -h db -u ann -NB wiki -e 'select * from pages'";
    let house = House::with_system(1, System::Debian12);
    let nas = house.start_nas("h1");
    let had = call(&nas, &format!("set_up_and_save_wiki >&2; {ROWS}"));
    assert_eq!(had, "1\tstart\n2\thelp");
    nas.sudo("docker compose -p wiki down --volumes; rm -r /srv/wiki/dumps; mv /mnt/backup/before /mnt/backup/now");
    house
        .env
        .write("config.json", r#"{"repos": [{"id": "usb", "uri": "/mnt/backup/before", "password": "hush-restic"}]}"#);
    let inspect = ["inspect", "config.json", "--to", "nas", "--at", "/mnt/backup/now", "--compose", "/srv/wiki"];
    run(&house, &inspect).ok().stdout_has("the backup lacks volume wiki_uploads");

    let unasked = run(&house, &["exec", "old-restore.toml"]);
    assert!(unasked.code != Some(0) && nas.sudo("docker ps -q").is_empty(), "{unasked}");
    house.env.at_a_terminal(&inspect, &[("answer: ", "empty")]).ok();
    run(&house, &["exec", "--abandon", "old-restore.toml"]).ok().stderr_has("wiki_uploads");
    assert_eq!(nas.sudo(ROWS), had);
    run(&house, &["exec", "old-prove.toml"]).ok();
}

#[test]
fn from_each_format_of_home_assistant() {
    const KEY: &str = "hush-ABCD-EFGH-IJKL";
    const FILES: &str = "find . -printf '%p %M %U:%G\\n' | sort; find . -type f -exec sha256sum {} + | sort";
    let house = House::with_system(1, System::Debian12);
    let nas = house.start_nas("h1");
    house.lab.host("h1").machine().put("/root/save.py", include_str!("foreign/home_assistant.py"), 0o644);
    let had = nas.sudo(&format!(
        "docker pull -q {LAB_REGISTRY}/busy:1 >&2; docker tag {LAB_REGISTRY}/busy:1 ghcr.io/home-assistant/home-assistant:2026.12.1\n\
         mkdir -p /root/config/.storage; cd /root/config; echo 2026.12.1 > .HA_VERSION\n\
         head -c 2500000 /dev/urandom > .storage/auth; chmod 600 .storage/auth\n\
         sqlite3 home-assistant_v2.db 'create table states as select * from generate_series(1, 99)'\n{FILES}"
    ));
    let python = programs("backup-tools").join("bin/python");
    for (version, key) in [(3, KEY), (2, KEY), (2, "")] {
        let backup = nas.sudo(&format!(
            "{} /root/save.py /root/config /mnt/backup/ha.tar {version} '{key}'; sha256sum /mnt/backup/*",
            python.display()
        ));
        let inspect = ["inspect", "/mnt/backup/ha.tar", "--to", "nas", "--password-file", "key"];
        if !key.is_empty() {
            house.env.write("key", "hush-wrong");
            run(&house, &inspect).code(1).stderr_has("emergency kit");
        }
        house.env.write("key", KEY);
        run(&house, &inspect).ok().stdout_has("2026.12.1").stdout_has("core_mosquitto");
        run(&house, &["exec", "homeassistant-restore.toml"]).ok();
        assert_eq!(nas.sudo(&format!("cd /srv/homeassistant/config; {FILES}")), had, "version {version}");
        assert_eq!(nas.sudo("docker ps --format '{{.Names}}'"), "homeassistant-homeassistant-1");

        run(&house, &["undo"]).ok();
        assert_eq!(nas.sudo("docker ps -aq; find /srv -name config; sha256sum /mnt/backup/*"), backup);
        run(&house, &["exec", "homeassistant-prove.toml"]).ok();
    }
}

#[test]
fn the_test_restore_needs_each_tag_in_its_registry_and_an_answer_of_docker() {
    let house = House::with_system(1, System::Debian12);
    let nas = house.start_nas("h1");
    nas.sudo(&format!(
        "mkdir -p /srv/notes/data; cd /srv/notes; date > data/note
        echo 'services: {{app: {{image: \"{LAB_REGISTRY}/busy:1\", volumes: [./data:/data]}}}}' > compose.yaml
        docker compose up -d; tar -cf /mnt/backup/old-$(date +%F).tar /srv
        docker tag {LAB_REGISTRY}/busy:1 {LAB_REGISTRY}/busy:gone"
    ));
    let test = || run(&house, &["exec", "--abandon", "old-prove.toml"]);
    run(&house, &["inspect", "/mnt/backup", "--to", "nas"]).ok();
    test().ok();

    house.env.other(&["sed", "-i", "s/busy:1/busy:gone/", "old-prove.toml"]).ok();
    test().code(1).stderr_has("can't pull");
    nas.sudo("mv /run/docker.sock /run/away.sock");
    test().code(1).stderr_has("Docker doesn't answer");
    nas.sudo("mv /run/away.sock /run/docker.sock");
}

#[test]
fn an_earlier_night_replaces_the_rows_too_and_the_test_restore_notices_what_a_recovery_would_miss() {
    let house = House::with_system(1, System::Debian12);
    let nas = house.start_nas("h1");
    let night = |change: &str, day: &str| {
        let dump = "docker exec shop-db-1 sh -c 'rm -rf /tmp/d; pg_dump -U shop -Fd -f /tmp/d shop'; docker cp shop-db-1:/tmp/d /srv/shop";
        call(
            &nas,
            &format!(
                "{change}; {dump}; tar -cf /mnt/backup/old-$(date -d {day} +%F).tar /srv $volumes/notes_data; date -d {day} +%F"
            ),
        )
    };
    let first = night("set_up >&2", "-2days");
    night("sql 'delete from orders where n > 1900'", "today");
    let (inspect, test) = (["inspect", "/mnt/backup", "--to", "nas"], ["exec", "--abandon", "old-prove.toml"]);
    run(&house, &inspect).ok();
    run(&house, &test).ok();
    nas.sudo(&format!("docker run -d --name other -v /data {LAB_REGISTRY}/busy:1"));
    run(&house, &test).code(1).stderr_has("wouldn't come back: other");
    night("docker rm -fv other; mv /srv/shop/.env /root", "today");
    run(&house, &test).code(1).stderr_has("/srv/shop/.env");
    night("mv /root/.env /srv/shop; sed -i 's|data:/data|&, /opt:/more|' /srv/notes/compose.yaml", "today");
    run(&house, &test).code(1).stderr_has("has other mounts");

    crate::house::wipe(&nas);
    let (restore, rows) = (["exec", "--abandon", "old-restore.toml", "--var", "existing=replace"], || {
        call(&nas, "sql 'select count(*) from orders'")
    });
    run(&house, &restore[..3]).ok();
    assert_eq!(rows(), "1900");
    call(&nas, "sql \"alter role shop password 'other'\"");
    run(&house, &restore[..3]).code(1).stderr_has("shop can't log in");
    run(&house, &[&inspect[..], &["--snapshot", &first]].concat()).ok();
    run(&house, &restore[..3]).code(1).stderr_has("has other data");
    call(&nas, "stop_all");
    run(&house, &restore).ok();
    assert_eq!(rows(), "2000");
}

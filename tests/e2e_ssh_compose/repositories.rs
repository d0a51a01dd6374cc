//! Repositories in folders: damage, a full disk, and lost snapshots.

use std::time::Duration;

use runbook_tests::{DockerHost, LAB_REGISTRY, LOGIN_FREE, Outcome, tests_dir};

use crate::evening::sh;
use crate::house::{House, PASSWORD, wipe, words};
use crate::lives::home::{CHECK, FIRST, Home, SAVE};

pub(crate) const SUMS: &str = "cd /srv/photos/data; sha256sum *";

pub(crate) fn start_photos(house: &House) -> DockerHost<'_> {
    let docker = house.start_nas("h1");
    docker.sudo(&format!(
        "mkdir -p /srv/photos/data; cd /srv/photos; head -c 3M /dev/urandom > data/cat
         for n in $(seq 9); do seq $n 999999 > data/list-$n; done
         echo 'services: {{app: {{image: {LAB_REGISTRY}/busy:1, network_mode: none, stop_signal: KILL, restart: unless-stopped,
           volumes: [./data:/data]}}}}' > compose.yaml; docker compose up -d"
    ));
    docker
}

/// Returns a script that overwrites some stored bytes of the last night's cat.
pub(crate) fn rot(repository: &str) -> String {
    format!(
        r#"ask() {{ RESTIC_PASSWORD={PASSWORD} restic --no-lock --no-cache -q -r {repository} "$@"; }}
        night=$(ask snapshots --json --tag compose | grep -o '"id":"[^"]*' | tail -n 1 | cut -c 7-)
        blob=$(ask cat tree $night:/srv/photos/data | grep -oE '[0-9a-f]{{64}}' | head -n 1)
        pack=$(ask find --blob --show-pack-id $blob | sed -n 's/^Object belongs to pack //p' | head -n 1)
        at=$(for it in $(ask list index); do ask cat index $it; done | grep -o "$blob[^}}]*offset.:[0-9]*" | head -n 1)
        echo rotten-bytes | dd of=$(ls {repository}/data/*/$pack) bs=1 seek=$((${{at##*:}} + 99)) conv=notrunc"#
    )
}

fn with_yes(house: &House, name: &str, inputs: &[&str]) -> Outcome {
    house.env.run(&[&words(&house.arguments("exec", name, inputs))[..], &["--yes"]].concat())
}

/// Returns the input with which a repair has asked.
fn consent(asked: &Outcome) -> &str {
    &asked.stderr[asked.stderr.find("give_up=loss-").expect("it asks")..][..21]
}

fn house() -> House {
    let house = House::new();
    house.copy_recovery(&tests_dir().join("../runbooks"), "repository-check");
    house
}

/// Makes the host its own keeper, and returns the pull.
fn keep_a_copy(house: &House) -> impl Fn(&[&str]) -> Outcome {
    house.copy_recovery(&tests_dir().join("../runbooks"), "repository-copy");
    house.env.write("hosts.toml", house.lab.inventory("h1", "nas").replace("\"docker\"", "\"docker\", \"keeper\""));
    |more| {
        with_yes(
            house,
            "repository-copy",
            &[more, &["copy_repository=/mnt/backup/copy", "must_be_protected=false"]].concat(),
        )
    }
}

#[test]
fn damage_is_repaired_from_the_originals_or_named_before_it_is_given_up() {
    let house = house();
    let (docker, check) = (start_photos(&house), |inputs: &[&str]| with_yes(&house, "repository-check", inputs));
    house.exec("compose-save", &[]).ok();
    check(&[]).ok();
    docker.sudo(&rot(&house.repository));
    check(&[]).code(1).stderr_has("is damaged");
    house.exec("compose-prove", &[]).code(1);
    let ready = house.env.run(&words(&house.arguments("ready", "compose-host", &[])));
    assert_ne!(ready.stdout_has("none has passed since").code, Some(0));
    house.env.run(&["status", "--refresh"]).code(10).stdout_has("--var repair=true");
    check(&["repair=true"]).ok();
    house.restic(&docker, "check --read-data");
    house.restic(&docker, "dump latest --host nas /srv/photos/data/cat | cmp - /srv/photos/data/cat");

    docker.sudo(&format!("{}; head -c 3M /dev/urandom > /srv/photos/data/cat", rot(&house.repository)));
    let named = check(&["repair=true"]).code(1).stderr_has("lacks /srv/photos/data/cat");
    let code = consent(&named);
    check(&["repair=true", "give_up=loss-00000000"]).code(1);
    assert!(house.restic(&docker, "ls latest --host nas").contains("/cat"));
    check(&["repair=true", code]).ok();
    house.restic(&docker, "check --read-data");
    let rest = house.restic(&docker, "ls latest --tag incomplete");
    assert!(rest.contains("/list-9") && !rest.contains("/cat\n"), "{rest}");
    house.env.run(&["status", "--refresh", "--json"]).code(10).stdout_has("were given up");

    house.exec("compose-save", &[]).ok();
    let saved = docker.sudo(SUMS);
    wipe(&docker);
    house.exec("compose-host", &[]).ok();
    assert_eq!(docker.sudo(SUMS), saved);
    docker.sudo("mv /mnt/backup/restic /mnt/backup/gone");
    house.env.run(&["status", "--refresh", "--json"]).code(10).stdout_has("there is no repository");
}

#[test]
fn a_full_disk_is_announced_and_retention_still_makes_room() {
    let mut house = house();
    "/mnt/small/restic".clone_into(&mut house.repository);
    let docker = start_photos(&house);
    docker.sudo("mkdir /mnt/small; mount -t tmpfs -o size=200m tmpfs /mnt/small; cp -a /mnt/backup/restic /mnt/small");
    let night = |keep: &str| {
        docker.sudo("head -c 3M /dev/urandom | dd of=/srv/photos/data/cat bs=1k seek=1 conv=notrunc");
        with_yes(&house, "compose-save", &[keep])
    };
    (0..3).for_each(|_| drop(night("keep=").ok()));
    with_yes(&house, "repository-check", &[]).ok();
    docker.sudo("head -c 100M /dev/zero > /mnt/small/films");
    with_yes(&house, "repository-check", &[]).code(1).stderr_has("make room");
    docker.sudo("cat /dev/zero >> /mnt/small/films || :");
    night("keep=1 last").code(1);
    assert_eq!(house.restic(&docker, "snapshots --json --tag compose").matches("short_id").count(), 1);
    night("keep=1 last").ok();
    house.restic(&docker, "check --read-data");
}

#[test]
fn lost_snapshots_are_noticed_in_each_copy_and_two_histories_need_an_answer() {
    let house = house();
    let docker = start_photos(&house);
    let pull = keep_a_copy(&house);
    let night = |name: &str| {
        docker.sudo(&format!("date > /srv/photos/data/{name}"));
        house.exec("compose-save", &[]).ok();
    };
    docker.sudo("cd /mnt/backup; cp -a restic empty; cp -a restic copy");
    ["first", "second"].into_iter().for_each(night);
    pull(&[]).ok();
    for (folder, host, complaint) in [
        ("restic", "nas._moment", "lacks the last backup"),
        ("restic", "nas._images", "lacks the last backup"),
        ("copy", "nas", "has lost 2"),
    ] {
        docker.sudo(&format!(
            "RESTIC_PASSWORD={PASSWORD} restic -r /mnt/backup/{folder} forget --host {host} --unsafe-allow-remove-all"
        ));
        house.env.run(&["status", "--refresh", "--json"]).code(10).stdout_has(complaint);
        pull(&["repair=true"]).ok();
        house.env.run(&["status", "--refresh", "--json"]).nowhere(complaint);
    }

    docker.sudo("cd /mnt/backup; cp -a restic earlier");
    night("lost");
    pull(&[]).ok();
    docker.sudo("rm /mnt/backup/restic/data/*/*");
    house.env.run(&["status", "--refresh", "--json"]).code(10).stdout_has("can't be read");
    docker.sudo("cd /mnt/backup; rm -r restic; mv earlier restic");
    night("again");
    pull(&[]).code(1).stderr_has("has lost the last backups of nas");

    docker.sudo("cd /mnt/backup; rm -r restic; mv empty restic");
    night("third");
    let saved = docker.sudo(SUMS);
    pull(&[]).code(1).stderr_has("has lost the last backups of nas");
    pull(&["repair=true"]).code(1).stderr_has("two histories");
    // restic doesn't find the night whose number it's to change.
    let restic = r#"#!/bin/sh\n[ $1 != tag ] || set -- $1 $2 $3 0123abcd\nexec /usr/bin/restic "$@"\n"#;
    docker.sudo(&format!("printf '{restic}' | install /dev/stdin /usr/local/sbin/restic"));
    pull(&["repair=true", "newest=first"]).code(1).stderr_has("0123abcd");
    docker.sudo("rm /usr/local/sbin/restic");
    pull(&["repair=true", "newest=first"]).ok();
    wipe(&docker);
    house.env.run(&["exec", "compose-host.toml", "--var", "repository=/mnt/backup/copy"]).ok();
    assert_eq!(docker.sudo(SUMS), saved);
}

#[test]
fn damage_to_an_older_night_is_not_taken_for_its_expiry() {
    let house = house();
    let (docker, pull) = (start_photos(&house), keep_a_copy(&house));
    let check = |inputs: &[&str]| with_yes(&house, "repository-check", inputs);
    let oldest = |host: &str| {
        let id = format!(r#"snapshots --json --host {host} | grep -o '"id":"[0-9a-f]*' | sed -n '1s/.*"//p'"#);
        format!("/mnt/backup/restic/snapshots/{}", house.restic(&docker, &id).trim())
    };
    let times = || house.restic(&docker, r#"snapshots --json -H nas -H nas._images | grep -o '"time":"[^"]*'"#);
    docker.sudo("cd /mnt/backup; cp -a restic copy");
    house.exec("compose-save", &[]).ok();
    house.exec("compose-save", &["images=none"]).ok();
    pull(&[]).ok();
    let saved = times();
    let dies = "#!/bin/sh\ncase $* in *' copy '*) exit 1 ;; esac\nexec /usr/bin/restic \"$@\"";
    for (damage, host) in [("rm", "nas._images"), ("shred -x", "nas")] {
        docker.sudo(&format!("{damage} {}", oldest(host)));
        check(&[]).code(1).stderr_has("is damaged");
        docker.sudo(&format!("install /dev/stdin /usr/local/sbin/restic << 'END'\n{dies}\nEND"));
        pull(&["repair=true"]).code(1).stderr_has("can't fetch");
        docker.sudo("rm /usr/local/sbin/restic");
        pull(&["copy_keep=1 daily"]).ok();
        pull(&["repair=true"]).ok();
        assert_eq!(times(), saved);
    }

    let in_copy = r#"-r /mnt/backup/copy snapshots --json -H nas | grep -o '"id":"[0-9a-f]*' | cut -c 7-"#;
    docker.sudo(&format!("shred -x /mnt/backup/copy/snapshots/{:.64}", house.restic(&docker, in_copy)));
    let asked = pull(&["repair=true"]).code(1);
    pull(&["repair=true", consent(&asked)]).ok();
    assert_eq!(house.restic(&docker, in_copy).lines().count(), 2);

    // The check knows no copy, so these are lost for it.
    for (damage, host, loss) in [("rm", "nas._images", "without their images"), ("shred -x", "nas", "can't be read")] {
        docker.sudo(&format!("{damage} {}; rm -rf /var/cache/restic", oldest(host)));
        let asked = check(&["repair=true"]).code(1).stderr_has(loss);
        check(&[]).code(1).stderr_has("is damaged");
        check(&["repair=true", consent(&asked)]).ok();
    }
    house.restic(&docker, "check --read-data");
    house.exec("compose-save", &[]).ok();
    let sums = docker.sudo(SUMS);
    wipe(&docker);
    house.exec("compose-host", &[]).ok();
    assert_eq!(docker.sudo(SUMS), sums);
}

#[test]
fn a_night_that_is_in_neither_copy_is_named_until_it_is_given_up() {
    let house = house();
    let (docker, pull) = (start_photos(&house), keep_a_copy(&house));
    let forget_first = |folder: &str| {
        let restic = format!("RESTIC_PASSWORD={PASSWORD} restic -r /mnt/backup/{folder}");
        docker.sudo(&format!("{restic} forget --host nas --tag night=1 --unsafe-allow-remove-all"));
    };
    docker.sudo("cd /mnt/backup; cp -a restic copy");
    (0..2).for_each(|_| drop(house.exec("compose-save", &[]).ok()));
    pull(&[]).ok();

    // The first repository has it, and a night that the copy hasn't seen yet.
    forget_first("copy");
    house.exec("compose-save", &[]).ok();
    pull(&["repair=true"]).ok();
    assert_eq!(house.restic(&docker, "-r /mnt/backup/copy snapshots --json -H nas").matches("short_id").count(), 3);

    ["restic", "copy"].into_iter().for_each(forget_first);
    (0..2).for_each(|_| drop(pull(&[]).code(1).stderr_has("neither repository has 1 snapshot")));
    let asked = pull(&["repair=true"]).code(1).stderr_has("is in neither repository");
    pull(&["repair=true", consent(&asked)]).ok();
    pull(&[]).ok();
}

#[test]
fn the_keeper_reads_the_last_night_back_from_a_copy_that_no_saved_host_tests() {
    let house = house();
    let (docker, pull) = (start_photos(&house), keep_a_copy(&house));
    docker.sudo("cd /mnt/backup; cp -a restic copy");
    house.exec("compose-save", &[]).ok();
    pull(&[]).ok().nowhere("read each file");
    house.exec("compose-prove", &[]).ok();

    // Of a copy this large, a check only reads a ninetieth.
    let is_large = "-r /mnt/backup/copy tag --host _check --set runbook-proof,night=1,size=2000000000";
    house.restic(&docker, is_large);
    docker.sudo(&rot("/mnt/backup/copy"));
    pull(&[]).code(1).stderr_has("is damaged");
    pull(&["repair=true"]).ok().stderr_has("read each file of nas");
    pull(&[]).ok().nowhere("read each file");
}

#[test]
fn a_lock_full_of_zeros_blocks_no_night() {
    let house = house();
    let docker = start_photos(&house);
    house.exec("compose-save", &[]).ok();
    docker.sudo(&format!("head -c 147 /dev/zero > {}/locks/{}", house.repository, "ab".repeat(32)));
    house.exec("compose-save", &[]).ok();
    house.restic(&docker, "check");
}

#[test]
fn a_night_that_the_server_has_lost_is_not_written_again_from_the_cache() {
    let house = house();
    let (docker, folder) = (start_photos(&house), &house.repository);
    house.exec("compose-save", &[]).ok();
    let power_cut = format!("find {folder} -type f -newer /run/night -exec truncate -s 0 {{}} +; exit 1");
    let restic = format!("#!/bin/sh\ncase $* in backup*moment) {power_cut} ;; esac\nexec /usr/bin/restic \"$@\"");
    docker.sudo(&format!("touch /run/night; install /dev/stdin /usr/local/sbin/restic << 'END'\n{restic}\nEND"));
    house.exec("compose-save", &[]).code(1).stderr_has("the changes during the copy aren't saved");
    docker.sudo(&format!("find {folder} -type f -empty -print -delete | grep snapshots"));
    house.restic(&docker, "check --read-data");
}

#[test]
fn the_night_after_a_power_cut_of_the_server_is_good_whenever_that_came() {
    let mut home = Home::new(0, "keep = '2 daily'\nimages = 'none'");
    home.sh("start notes; use notes 0");
    home.init();
    for (night, (start, delay)) in [(3, 0), (3, 250), (3, 500), (3, 900), (2, 700)].into_iter().enumerate() {
        home.wait(24 * 60, "");
        home.sh(&format!("use notes {}", night + 1));
        home.cut_power("h2", start, Duration::from_millis(delay));
        home.retry(SAVE);
        home.job(CHECK, true);
        home.restic(FIRST, "check --read-data");
    }
}

/// Any other test's `sync` would save what the power cut must lose.
#[test]
fn a_power_cut_of_the_server_after_pruning_takes_no_data_of_earlier_nights() {
    let mut home = Home::new(0, "keep = '2 daily'\nimages = 'none'");
    home.sh("start notes; use notes 0");
    home.init();
    let night = |home: &mut Home| {
        home.wait(24 * 60, "");
        home.job(SAVE, true);
    };
    let megabytes = |home: &Home| sh(home.vault(), &format!("du -sm {FIRST} | cut -f 1")).parse::<u32>().expect("du");
    // Each pack gets data that stay, and data that expire.
    home.sh("mkdir /srv/notes/cache; cd /srv/notes/cache; head -c 280M /dev/urandom | split -b 256k -d -a 4");
    night(&mut home);
    let sums = "cat /srv/notes/cache/* | sha256sum";
    let saved = home.sh(&format!("rm /srv/notes/cache/*[13579]; {sums}"));
    // The fullest night would be kept otherwise.
    home.wait(24 * 60, "");
    home.run(&["exec", "compose-save.toml", "--yes", "--var", "accept=[\"notes\"]"]).ok();

    sh(home.vault(), "sync -f /");
    home.wait(24 * 60, "");
    home.job(SAVE, true);
    let held = || sh(home.vault(), &format!("find {FIRST} -path '*/runbook-held-nas/*' -links 1")).lines().count();
    assert!(held() > 12, "restic has removed the old packs");
    // Another pruning follows at once.
    home.run(&["exec", "compose-save.toml", "--yes"]).ok();
    assert!(held() > 12);
    // This commits the removals, as the file system does after five seconds.
    sh(home.vault(), "date > /srv/other; sync /srv/other");
    home.house.lab.ssh_mut().host_mut("h2").cut_power();
    assert_ne!(sh(home.vault(), &format!("find {FIRST}/data -type f -empty")), "", "the cut has lost nothing");

    night(&mut home);
    home.restic(FIRST, "check --read-data");
    for _ in 0..2 {
        home.sh("touch -d yesterday /var/lib/runbook-backup/.runbook-held-nas");
        night(&mut home);
    }
    home.job(CHECK, true);
    // 140 MB are in use, and 8 are the reserve. If some new packs survive the cut, up to 100 MB stay unused.
    assert!(megabytes(&home) < 255, "the room is free");
    home.sh("cd /srv/notes; docker compose down; rm -r /srv/notes /var/cache/restic");
    home.run(&["exec", "compose-host.toml"]).ok();
    assert_eq!(home.sh(sums), saved);
}

#[test]
fn a_power_cut_of_the_server_leaves_a_night_although_only_one_is_kept() {
    let mut home = Home::new(1, "keep = '1 last'\nimages = 'none'");
    home.sh("start notes; use notes 0");
    home.init();
    // The tested night would stay.
    let markers = format!("grep -oE '^[0-9a-f]{{8}}' | sed 's|.*|{FIRST}/snapshots/&*|' | xargs -I @ sh -c 'rm @'");
    home.restic(FIRST, &format!("snapshots --host nas.proof | {markers}"));
    let night = |home: &mut Home, number: u32| {
        sh(home.vault(), "sync -f /");
        home.wait(24 * 60, "");
        let digest = home.sh(&format!("use notes {number}; digest notes"));
        home.job(SAVE, true);
        digest
    };
    let saved = night(&mut home, 1);
    night(&mut home, 2);
    sh(home.vault(), "date > /srv/other; sync /srv/other");
    home.house.lab.ssh_mut().host_mut("h2").cut_power();
    assert_ne!(sh(home.vault(), &format!("find {FIRST}/snapshots -type f -empty")), "", "the cut has lost nothing");

    // The host doesn't survive it, either.
    home.replace_nas();
    home.run(&["exec", "compose-host.toml"]).code(1).stderr_has("repository-check.toml with `--var repair=true`");
    let repair = ["exec", "repository-check.toml", "--yes", "--abandon", "--var"];
    let asked = home.run(&[&repair[..], &["repair=true"]].concat()).code(1);
    let code = asked.stderr.split(['`', ' ']).find(|it| it.starts_with("give_up=loss-")).expect("it names the night");
    home.run(&[&repair[..], &[code]].concat()).ok();
    home.run(&["exec", "compose-host.toml", "--abandon"]).ok();
    assert_eq!(home.sh("digest notes"), saved);
}

#[test]
fn a_power_cut_of_a_server_with_a_secret_address_spoils_no_later_night() {
    let mut home = Home::new(0, "images = 'none'");
    home.sh("start notes; use notes 0");
    home.init();
    home.house.env.write("address", format!("sftp:{LOGIN_FREE}@{}:{FIRST}", home.vault().address()));
    home.house.env.write(
        "files.toml",
        r#"schema = 1
           name = "files"
           inventory = "hosts.toml"
           inputs.address = { type = "secret", from = { file = "address" } }
           inputs.key = { type = "secret", from = { env = "RESTIC_PASSWORD" } }
           [[step]]
           id = "saved"
           uses = "backup/save"
           on = "nas"
           with = { repository = "{{ inputs.address }}", password = "{{ inputs.key }}", name = "files", paths = ["/srv/film"] }"#,
    );
    let saved = home.sh("head -c 20M /dev/urandom | tee /srv/film | sha256sum");
    sh(home.vault(), "sync -f /");
    home.run(&["exec", "files.toml"]).ok();
    sh(home.vault(), "date > /srv/other; sync /srv/other");
    home.house.lab.ssh_mut().host_mut("h2").cut_power();
    assert_ne!(sh(home.vault(), &format!("find {FIRST}/data -type f -empty")), "", "the cut has lost nothing");

    home.run(&["exec", "files.toml"]).ok();
    assert_eq!(home.restic(FIRST, "dump --host files latest /srv/film | sha256sum"), saved);
}

//! `runbook inspect` and its runbooks, with backups that are damaged, hostile, too large or not unique.

use runbook_tests::{LOGIN_FREE, Outcome, Renderer, SshLab, System, TestEnv, install_restic, lend_plugins_to_jobs};

use crate::lab::{Home, PASSWORD};

const DATA: &str = "mkdir -p /srv/app/sub /srv/wiki /mnt/b; echo saved > /srv/app/sub/one; echo page > /srv/wiki/page
head -c 3000000 /dev/urandom > /srv/wiki/large; chown -R 4242:33 /srv/app; ln /srv/app/sub/one /srv/app/twin";

fn home() -> Home {
    let home = Home::new();
    home.env.write("hosts.toml", home.inventory());
    home.env.write("password", format!("{PASSWORD}\n"));
    home.sh(DATA);
    home
}

fn inspect(home: &Home, backup: &str, more: &[&str]) -> Outcome {
    home.env.run(&[&["inspect", backup, "--to", "h1"], more].concat()).nowhere(PASSWORD)
}

fn exec(home: &Home, file: &str) -> Outcome {
    home.env.run(&["exec", "--abandon", file]).nowhere(PASSWORD)
}

fn state(home: &Home) -> String {
    home.sh(
        "cd /srv; find . -name repo -prune -o ! -name . -printf '%p %M %U:%G %n\\n' -type f -exec cksum {} ';' | sort",
    )
}

#[test]
fn a_damaged_archive_changes_nothing() {
    let home = home();
    home.sh("cd /; tar -cf /root/good.tar srv/app srv/wiki; gzip -k /root/good.tar; rm -r /srv/app /srv/wiki");
    for (ending, damage) in [
        ("tar.gz", "truncate -s -5000"),
        ("tar.gz", "sh -c 'printf xxxx | dd of=$0 bs=1 seek=2000000 conv=notrunc'"),
        ("tar", "truncate -s 2000000"),
        // Between two members.
        ("tar", "truncate -s 512"),
    ] {
        home.sh(&format!("rm -f /mnt/b/*; cp /root/good.{ending} /mnt/b/night.{ending}"));
        inspect(&home, "/mnt/b", &[]).ok();
        home.sh(&format!("{damage} /mnt/b/night.{ending}"));
        exec(&home, "night-restore.toml").code(1);
        assert_eq!(state(&home), "", "{damage}");
        exec(&home, "night-prove.toml").code(1);
        inspect(&home, "/mnt/b", &[]).code(1);
    }
}

#[test]
fn no_member_gets_out_of_the_target() {
    let home = home();
    home.sh("cd /; tar -cf /mnt/b/night.tar srv/app; mkdir /outside; cp /mnt/b/night.tar /root/; rm -r /srv/app");
    inspect(&home, "/mnt/b", &[]).ok();
    for members in [
        "tar -rPf /mnt/b/night.tar --transform 's,.*,srv/app/../../../../../outside/x,' /etc/passwd",
        "ln -s /outside /root/way; tar -rPf /mnt/b/night.tar --transform 's,/root/way,srv/app/way,' /root/way\n\
         tar -rPf /mnt/b/night.tar --transform 's,.*,srv/app/way/x,' /etc/passwd",
    ] {
        home.sh(&format!("cp /root/night.tar /mnt/b/\n{members}"));
        exec(&home, "night-restore.toml").code(1);
        assert_eq!(home.sh("ls /outside; find /srv -name app"), "", "{members}");
    }
}

#[test]
fn the_key_and_the_room_are_checked_first() {
    let home = home();
    home.sh(&format!(
        "cd /; truncate -s 40M /srv/wiki/larger; tar -cf /root/x.tar srv/wiki; rm -r /srv/wiki\n\
         printf '%s\\n' '{PASSWORD}' '{PASSWORD}' | script -qec 'age -p -o /mnt/b/night.tar.age /root/x.tar' /dev/null"
    ));
    inspect(&home, "/mnt/b", &[]).code(1).stderr_has("there is no password").stderr_has("--password-file");
    inspect(&home, "/mnt/b", &["--password-file", "password"]).ok();
    home.sh("mkdir /srv/wiki; mount -t tmpfs -o size=20M small /srv/wiki");
    exec(&home, "night-restore.toml").code(1).stderr_has("21.0 MB free");
    home.sh("mount -o remount,size=200M /srv/wiki");
    home.env.write("password", "another one");
    exec(&home, "night-restore.toml").code(1).stderr_has("the key does not open it");
    assert_eq!(home.sh("ls -A /srv/wiki"), "");
    home.env.write("password", PASSWORD);
    exec(&home, "night-restore.toml").ok();
    assert_eq!(home.sh("ls -A /srv/wiki; umount /srv/wiki"), "large\nlarger\npage");
}

#[test]
fn each_series_of_the_chosen_host_comes_back_and_existing_data_stay() {
    let home = home();
    home.sh(&format!(
        "export RESTIC_PASSWORD='{PASSWORD}' RESTIC_REPOSITORY=/srv/repo\n\
         restic -q --no-cache backup --host pi /srv/wiki\n\
         restic -q --no-cache backup --host house --time '2020-01-01 03:00:00' /srv/wiki\n\
         cd /srv/app; restic -q --no-cache backup --host house ."
    ));
    let (had, open) = (state(&home), ["--password-file", "password", "--host", "house"]);
    inspect(&home, "/srv/repo", &open[..2]).code(2).stdout_has("pi: srv/wiki").stderr_has("--host");
    let json = inspect(&home, "/srv/repo", &[&open[..], &["--json"]].concat()).ok().stdout;
    let json: serde_json::Value = serde_json::from_str(&json).expect("it is JSON");
    assert_eq!(
        (&json["series"][1]["size"], &json["written"]["restore"]),
        (&"3.0 MB".into(), &"house-restore.toml".into())
    );

    home.sh("rm -r /srv/app; echo newer > /srv/wiki/page");
    exec(&home, "house-restore.toml").ok().stderr_has("kept /srv/wiki");
    assert_eq!(home.sh("cat /srv/wiki/page /srv/app/twin; echo page > /srv/wiki/page"), "newer\nsaved");
    let files = |state: &str| Vec::from_iter(state.lines().filter(|it| !it.starts_with("./app d")).map(str::to_owned));
    assert_eq!(files(&state(&home)), files(&had));
    home.env.run(&["undo"]).ok();
    assert_eq!((home.text("/srv/app/twin"), home.text("/srv/wiki/page")), (None, Some("page\n".to_owned())));

    let late = exec(&home, "house-prove.toml");
    assert!(late.code != Some(0) && late.stderr.contains("the newest backup of srv/wiki is"), "{late}");
    inspect(&home, "/srv/repo", &[&open[..], &["--into", "/srv/wiki=/opt/{{ wiki }}"]].concat())
        .ok()
        .stdout_has("toml.1");
    exec(&home, "house-restore.toml").ok();
    assert_eq!(home.text("/opt/{{ wiki }}/page").as_deref(), Some("page\n"));
}

#[test]
fn a_restore_that_is_cut_off_goes_on_and_a_keyfile_is_asked_for() {
    let home = home();
    let had = state(&home);
    let key = home.sh(&format!(
        "export BORG_PASSPHRASE='{PASSWORD}' BORG_REPO=/mnt/b BORG_BASE_DIR=/root/lost; hostname old\n\
         borg init -e keyfile >&2; borg create ::old-2026-12-24 /srv/app /srv/wiki; borg key export\n\
         rm -r /srv/app /srv/wiki /root/lost"
    ));
    inspect(&home, "/mnt/b", &["--password-file", "password"]).code(1).stderr_has("borg key export");
    home.env.write("key", key);
    inspect(&home, "/mnt/b", &["--password-file", "password", "--key-file", "key"]).ok();

    // The first folder is in its place when the host's shell dies.
    let dying = "#!/bin/sh\ncase $* in */srv/wiki) rm $0; kill -9 $PPID; exit 1 ;; esac\n\
                 exec /bin/mv \"$@\"\n";
    home.lab.host("h1").machine().put("/usr/local/bin/mv", dying, 0o755);
    exec(&home, "old-restore.toml").code(1);
    assert_eq!(home.sh("ls /srv"), "app\nrepo");
    home.env.run(&["resume"]).ok();
    assert_eq!(state(&home), had);
}

#[test]
fn a_folder_that_cannot_be_listed_is_not_taken_for_empty() {
    let home = home();
    home.sh("cd /; tar -cf /mnt/b/night.tar srv/app; echo newer > /srv/app/twin");
    inspect(&home, "/mnt/b", &[]).ok();
    let failing = "#!/bin/sh\n[ \"$1\" != /srv/app ] || exit 1\nexec /usr/bin/find \"$@\"\n";
    home.lab.host("h1").machine().put("/usr/local/bin/find", failing, 0o755);
    exec(&home, "night-restore.toml").code(1).stderr_has("/srv/app can't be listed");
    assert_eq!(home.text("/srv/app/twin").as_deref(), Some("newer\n"));
}

#[test]
fn a_dump_with_a_wrong_checksum_is_not_loaded() {
    let home = home();
    home.sh("cd /srv/app; printf -- '-- PostgreSQL database dump\\n-- PostgreSQL database dump complete\\n' | gzip > db.sql.gz\n\
             truncate -s -8 db.sql.gz; printf xxxxxxxx >> db.sql.gz; tar -C / -cf /mnt/b/night.tar srv/app");
    inspect(&home, "/mnt/b", &[]).ok();
    let proof = std::fs::read_to_string(home.env.work().join("night-prove.toml")).expect("it was written");
    home.env.write("night-prove.toml", format!("{proof}with.dumps = {{ \"*.sql.gz\" = \"127.0.0.1:1/none\" }}\n"));
    exec(&home, "night-prove.toml").code(1).stderr_has("is damaged");
}

/// Returns the entry of an ssh_config with which `ssh old-nas` reaches the lab's host.
fn ssh_entry(home: &Home, identity: &str, known_hosts: &str) -> String {
    let host = home.lab.host("h1");
    format!(
        "Host old-nas\nHostName {}\nPort {}\nUser root\nIdentityFile {identity}\nUserKnownHostsFile {known_hosts}\n",
        host.address(),
        host.port()
    )
}

#[test]
fn a_newcomer_is_asked_for_what_is_missing_and_sees_progress() {
    let mut home = Home::new();
    home.env = home.env.var("TERM", "xterm").var("RUNBOOK_VERBOSE", "0");
    let entry = ssh_entry(&home, &home.lab.identity().to_string_lossy(), &home.lab.known_hosts().to_string_lossy());
    home.env.write("../home/.ssh/config", entry);
    home.sh(&format!(
        "{DATA}; export RESTIC_PASSWORD='{PASSWORD}' RESTIC_REPOSITORY=/srv/repo\n\
         restic -q --no-cache backup --host pi /srv/wiki; restic -q --no-cache backup --host house /srv/app"
    ));
    let had = state(&home);
    home.sh("rm -r /srv/app");
    let answers = [("password: ", PASSWORD), ("want back? ", "house")];
    let seen = home.env.at_a_terminal(&["inspect", "/srv/repo", "--to", "old-nas"], &answers).ok().nowhere(PASSWORD);
    seen.stdout_has("wrote hosts.toml").stdout_has("next: runbook exec house-restore.toml");

    let slow = "#!/bin/sh\ncase $* in *--target*) sleep 7 ;; esac\nPATH=${PATH#*sbin:} exec restic \"$@\"\n";
    home.lab.host("h1").machine().put("/usr/local/sbin/restic", slow, 0o755);
    let answers = [("password): ", PASSWORD)];
    let run = home.env.at_a_terminal(&["exec", "house-restore.toml"], &answers).ok().nowhere(PASSWORD);
    run.stdout_has("unpacked about");
    assert_eq!(state(&home), had);
}

#[test]
fn repositories_on_another_machine_and_a_secret_key_of_gpg() {
    let home = home();
    let (had, host) = (state(&home), home.lab.host("h1"));
    host.machine().put("/root/key", std::fs::read_to_string(home.lab.identity()).expect("the lab has a key"), 0o600);
    home.put("/root/known", &host.known_hosts_line());
    home.put("/etc/ssh/ssh_config", &ssh_entry(&home, "/root/key", "/root/known"));
    let key = home.sh(&format!(
        "export RESTIC_PASSWORD='{PASSWORD}' BORG_PASSPHRASE='{PASSWORD}' GNUPGHOME=$(mktemp -d); hostname old\n\
         restic -q --no-cache -r sftp:old-nas:/srv/repo backup /srv/app /srv/wiki\n\
         borg init -e repokey old-nas:/mnt/borg >&2; borg create old-nas:/mnt/borg::old-1 /srv/app /srv/wiki\n\
         set -- --batch --pinentry-mode loopback --passphrase '{PASSWORD}'\n\
         gpg \"$@\" --quick-generate-key ann@home.example future-default default\n\
         tar -C / -czf - srv/app srv/wiki | gpg --encrypt -r ann@home.example > /mnt/b/old.tar.gz.gpg\n\
         gpg \"$@\" --armor --export-secret-keys; gpgconf --kill all"
    ));
    home.env.write("key", key);
    let backups = || home.sh("find /srv/repo /mnt -type f -exec cksum {} + | sort");
    let before = backups();
    for (backup, more) in
        [("sftp:old-nas:/srv/repo", &[][..]), ("old-nas:/mnt/borg", &[]), ("/mnt/b", &["--key-file", "key"])]
    {
        home.sh("rm -r /srv/app /srv/wiki");
        inspect(&home, backup, &[&["--password-file", "password"], more].concat()).ok();
        exec(&home, "old-restore.toml").ok();
        assert_eq!((state(&home), backups()), (had.clone(), before.clone()), "{backup}");
    }
}

#[test]
fn the_scheduled_proof_passes_until_the_backup_is_damaged() {
    let (lab, env) = (SshLab::start_on_lan_with_systemd(1, Renderer::Netplan, System::Debian12), TestEnv::new());
    let (host, key) = (lab.host("h1"), lab.host("h1").fingerprint());
    install_restic(host);
    lend_plugins_to_jobs(host);
    let login = format!("user = \"{LOGIN_FREE}\"\nbecome = \"sudo\"\nidentity_file = {:?}", lab.identity());
    env.write("hosts.toml", format!("[hosts.h1]\naddress = \"{}\"\n{login}\nhost_key = \"{key}\"\n", lab.lan().at(1)));
    env.write("password", PASSWORD);
    let home = Home { lab, env };
    home.sh(&format!(
        "{DATA}; export RESTIC_PASSWORD='{PASSWORD}' RESTIC_REPOSITORY=/mnt/b\n\
         restic -q --no-cache init; restic -q --no-cache backup --host house /srv/wiki"
    ));
    inspect(&home, "/mnt/b", &["--password-file", "password"]).ok();
    let schedule = ["schedule", "house-prove.toml", "--exec", "--on", "h1", "--at", "sun 05:00", "--store-secrets"];
    home.env.run(&schedule).ok().nowhere(PASSWORD);

    let night =
        "systemctl start runbook-exec-house-prove || echo failed; journalctl -o cat -u runbook-exec-house-prove";
    let log = home.sh(night);
    assert!(!log.starts_with("failed") && log.contains("succeeded: "), "{log}");
    home.sh("printf xxxx | dd of=$(ls -S /mnt/b/data/*/* | head -n 1) bs=1 seek=1000 conv=notrunc");
    let log = home.sh(night);
    assert!(log.starts_with("failed") && !log.contains(PASSWORD), "{log}");
}

#[test]
fn a_docker_that_does_not_answer_may_be_using_the_place() {
    let home = home();
    home.sh("cd /; tar -cf /mnt/b/night.tar srv/app; rm -r /srv/app/*");
    inspect(&home, "/mnt/b", &[]).ok();
    let failing = "#!/bin/sh\necho 'request returned 500 Internal Server Error' >&2; exit 1\n";
    home.lab.host("h1").machine().put("/usr/local/sbin/docker", failing, 0o755);
    exec(&home, "night-restore.toml").code(1).stderr_has("Docker doesn't say");
    assert_eq!(home.sh("ls -A /srv/app"), "");
}

#[test]
fn on_a_full_disk_the_databases_are_restored_and_the_rest_is_read() {
    let home = home();
    home.sh(crate::databases::OWN_ORDER);
    home.sh(&format!(
        "RESTIC_PASSWORD='{PASSWORD}' restic -r /srv/repo backup --host house /srv/wiki /srv/plex\n\
         mkdir /var/lib/runbook-foreign; mount -t tmpfs -o size=1M small /var/lib/runbook-foreign"
    ));
    inspect(&home, "/srv/repo", &["--password-file", "password"]).ok();
    exec(&home, "house-prove.toml").ok().stderr_has("they were only read");
    home.env.run(&["show", "--json"]).ok().stdout_has("\"sqlite\":1");
    home.sh("printf xxxx | dd of=$(ls -S /srv/repo/data/*/* | head -n 1) bs=1 seek=200000 conv=notrunc");
    exec(&home, "house-prove.toml").code(1);
}

#[test]
fn an_archive_is_compared_with_a_larger_one_before_it() {
    let home = home();
    home.sh("cd /; seq 9999 > srv/wiki/wiki.db; tar -czf /mnt/b/night-2020-01-01.tar.gz srv/wiki\n\
             : > srv/wiki/wiki.db; tar -czf /mnt/b/night-$(date +%F).tar.gz srv/wiki; rm -r srv/wiki");
    inspect(&home, "/mnt/b", &[]).ok();
    for file in ["night-prove.toml", "night-restore.toml"] {
        exec(&home, file).code(1).stderr_has("wiki.db");
    }
}

#[test]
fn a_folder_that_is_gone_is_named_and_rings_if_it_was_most_of_the_backup() {
    let home = home();
    home.sh("cd /; mkdir srv/old; echo a > srv/old/a; tar -cf /mnt/b/night-2020-01-01.tar srv/app srv/old srv/wiki\n\
             tar -cf /mnt/b/night-$(date +%F).tar srv/app srv/wiki");
    inspect(&home, "/mnt/b", &[]).ok();
    exec(&home, "night-prove.toml").ok().stderr_has("/srv/old is gone");
    home.sh("cd /; tar -cf /mnt/b/night-$(date +%F).tar srv/old");
    exec(&home, "night-prove.toml").code(1).stderr_has("/srv/wiki is gone");
}

#[test]
fn parts_with_numbers_or_dates_ring_when_most_are_gone_but_not_when_they_rotate() {
    let home = home();
    let night = |day: &str, files: &str| {
        home.sh(&format!(
            "cd /; rm -rf srv/p; for file in $(printf 'srv/p/%s ' notes/a {files}); do mkdir -p ${{file%/*}}; seq 99 > $file; done\n\
             tar -cf /mnt/b/night-$(date -d {day} +%F).tar srv/p/*"
        ))
    };
    let four = |name: &str| Vec::from_iter((1..5).map(|it| name.replace('#', &it.to_string()))).join(" ");
    for (before, after, lost) in [
        (four("202#/a"), "upload/a", Some("2024")),
        (four("disk-4f7a1234/#"), "", Some("disk-4f7a1234")),
        (four("IMG_2024071#.jpg"), "", Some("IMG_20240712.jpg")),
        (four("2026-01-0#/a"), "2026-02-01/a", Some("2026-01-02")),
        (four("2026-01-0#/a"), &four("2026-02-0#/a"), None),
        (four("2026-01-01/#"), &four("2026-01-02/#"), None),
    ] {
        night("yesterday", &before);
        night("today", after);
        let found = inspect(&home, "/mnt/b", &[]).ok();
        match lost {
            Some(name) => {
                found.stdout_has("an --answer to each question");
                for file in ["night-prove.toml", "night-restore.toml"] {
                    exec(&home, file).code(1).stderr_has(&format!("/srv/p/{name} is gone"));
                }
            }
            None => drop(exec(&home, "night-prove.toml").ok()),
        }
    }
}

#[test]
fn the_proof_fails_once_the_written_recovery_no_longer_fits() {
    let home = home();
    let night = |folders: &str| home.sh(&format!("cd /; tar -cf /mnt/b/night-$(date +%F).tar {folders}"));
    night("srv/app srv/wiki");
    inspect(&home, "/mnt/b", &[]).ok();
    exec(&home, "night-prove.toml").ok();
    home.sh("mkdir /srv/new; echo a > /srv/new/a");
    night("srv/app srv/wiki srv/new");
    exec(&home, "night-prove.toml").code(1).stderr_has("it doesn't restore /srv/new");
    home.env.run(&["status"]).code(10).stdout_has("/srv/new");

    inspect(&home, "/mnt/b", &[]).ok();
    exec(&home, "night-prove.toml").ok();
    night("srv/app srv/wiki");
    exec(&home, "night-prove.toml").code(1).stderr_has("has no /srv/new");
    exec(&home, "night-restore.toml").ok();
    home.sh("rm -r /srv/new");
    exec(&home, "night-restore.toml").code(1).stderr_has("has no /srv/new");
}

#[test]
fn a_recovery_that_is_fixed_to_a_day_names_newer_archives_and_fails_the_proof() {
    let home = home();
    home.sh("cd /; tar -cf /mnt/b/night-2020-01-01.tar srv/app");
    inspect(&home, "/mnt/b", &["--snapshot", "2020-01-01"]).ok();
    exec(&home, "night-restore.toml").ok().nowhere("passes over");
    home.sh("cd /; tar -cf /mnt/b/night-$(date +%F).tar srv/app; rm -r srv/app");
    let says = "is fixed to 2020-01-01, and passes over night-";
    exec(&home, "night-prove.toml").code(1).stderr_has(says);
    home.env.run(&["ready", "night-restore.toml"]).stdout_has("fixed to 2020-01-01");
    exec(&home, "night-restore.toml").ok().stderr_has(says);
    inspect(&home, "/mnt/b", &[]).ok();
    exec(&home, "night-prove.toml").ok();
}

#[test]
fn an_incremental_archive_is_not_taken_for_a_whole_one() {
    let home = home();
    let night = |day: &str| format!("tar -g /root/state --exclude=cache -cf /mnt/b/night-{day}.tar srv/wiki");
    home.sh(&format!("cd /; mkdir srv/wiki/cache; sleep 1; {}", night("$(date -d yesterday +%F)")));
    inspect(&home, "/mnt/b", &[]).ok();
    exec(&home, "night-prove.toml").ok();
    home.sh(&format!("cd /; sleep 1; touch srv/wiki/large; {}; rm -r srv/wiki", night("$(date +%F)")));
    exec(&home, "night-prove.toml").ok();
    exec(&home, "night-restore.toml").ok();
    assert_eq!(home.sh("ls /srv/wiki; rm -r /srv/wiki /mnt/b/night-$(date -d yesterday +%F).tar"), "large\npage");
    for file in ["night-prove.toml", "night-restore.toml"] {
        exec(&home, file).code(1).stderr_has("is incremental, and lacks files such as /srv/wiki/page");
    }
}

#[test]
fn newer_snapshots_under_another_host_name_are_named() {
    let home = home();
    let night = |host: &str, time: &str| {
        home.sh(&format!("RESTIC_PASSWORD='{PASSWORD}' restic -r /srv/repo backup --host {host} --time \"$(date -d '{time}' '+%F %T')\" /srv/app"))
    };
    night("house", "3 hours ago");
    inspect(&home, "/srv/repo", &["--password-file", "password"]).ok();
    night("house.lan", "1 hour ago");
    exec(&home, "house-restore.toml").ok().stderr_has("goes on under the host house.lan");
}

#[test]
fn archives_that_are_named_for_their_weekdays_are_one_series() {
    let home = home();
    let night = |day: &str, hours: u8| {
        let file = format!("/mnt/b/night-{day}.tar");
        home.sh(&format!(
            "cd /; echo {day} > srv/wiki/page; tar -cf {file} srv/wiki; touch -d '{hours} hours ago' {file}"
        ))
    };
    night("Wed", 50);
    night("Thu", 26);
    inspect(&home, "/mnt/b", &[]).ok();
    night("Fri", 2);
    home.sh("rm -r /srv/wiki");
    exec(&home, "night-restore.toml").ok();
    assert_eq!(home.sh("cat /srv/wiki/page"), "Fri");
}

#[test]
fn a_plain_folder_is_only_read_and_none_of_its_links_is_followed() {
    let home = home();
    home.sh("mkdir /outside /mnt/b/srv; echo secret > /outside/x; ln -s /outside /srv/app/way; cp -a /srv/app /srv/wiki /mnt/b/srv");
    let (had, times) = (state(&home), || home.sh("stat -c '%X %Z' /mnt/b/srv/wiki/page"));
    home.sh("rm -r /srv/app /srv/wiki; touch -a -d 2020-01-01 /mnt/b/srv/wiki/page");
    let before = times();
    inspect(&home, "/mnt/b", &["--into", "/srv/app=/mnt/b/new"]).ok().stdout_has("the backup itself is there");
    inspect(&home, "/mnt/b", &["--into", "/srv/app/way/x=/opt/x"]).code(1).stderr_has("the backup has no");
    inspect(&home, "/mnt/b", &[]).ok();
    exec(&home, "b-restore.toml").ok();
    exec(&home, "b-prove.toml").ok();
    assert_eq!((state(&home), times()), (had, before));

    // As on a share that doesn't trust root.
    let weak = "#!/bin/sh\nexec setpriv --bounding-set -dac_override,-dac_read_search /usr/bin/tar \"$@\"\n";
    home.lab.host("h1").machine().put("/usr/local/bin/tar", weak, 0o755);
    home.sh("rm -r /srv/wiki; chmod 0 /mnt/b/srv/wiki/large");
    exec(&home, "b-restore.toml").ok().stderr_has("can't be read: ./srv/wiki/large");
    assert_eq!(home.sh("ls /srv/wiki"), "page");
    exec(&home, "b-prove.toml").code(1);
}

#[test]
fn the_folder_above_a_repository_and_our_own_backups_lead_to_the_right_command() {
    let home = home();
    home.sh(&format!(
        "mkdir -p /var/lib/runbook-backup/nas; RESTIC_PASSWORD='{PASSWORD}' restic -r /srv/repo backup --tag runbook /var/lib/runbook-backup\n\
         cp -a /srv/repo /mnt/b"
    ));
    inspect(&home, "/mnt/b", &[]).code(1).stderr_has("/repo: a repository");
    home.env.write("password", format!("{PASSWORD} \n"));
    inspect(&home, "/mnt/b/repo", &["--password-file", "password"]).code(1).stderr_has("runbook recover");
}

#[test]
fn increments_by_date_are_laid_over_the_full_archive() {
    let home = home();
    home.sh("cd /; tar -cf /mnt/b/srv-full-2020-01-01.tar srv/app srv/wiki; echo new > srv/wiki/page\n\
        tar -cf /mnt/b/srv-incr-2020-01-02.tar srv/wiki/page; date > srv/app/late; tar -cf /mnt/b/srv-incr-2020-01-03.tar srv/app/late");
    let had = state(&home);
    home.sh("rm -r /srv/app /srv/wiki");
    inspect(&home, "/mnt/b", &[]).ok();
    exec(&home, "srv-restore.toml").ok();
    assert_eq!(state(&home), had);
}

#[test]
fn a_night_that_rsync_has_not_finished_is_asked_about() {
    let home = home();
    let had = state(&home);
    home.sh("for day in 1 2; do rsync -aHR /srv/app /srv/wiki /mnt/b/2020-01-0$day; done; rm -r /srv/app /srv/wiki\n\
        cd /mnt/b/2020-01-02/srv/wiki; mv page .page.Xk29aB");
    inspect(&home, "/mnt/b", &[]).ok().stdout_has("interrupted");
    exec(&home, "b-restore.toml").code(1);
    inspect(&home, "/mnt/b", &["--answer", "night@b:/srv/wiki=earlier"]).ok();
    exec(&home, "b-restore.toml").ok();
    assert_eq!(state(&home), had);
}

#[test]
fn a_folder_that_was_renamed_between_increments_has_its_files() {
    let home = home();
    home.sh("night() { sleep 1; tar -g /root/state -cf /mnt/b/srv-2020-01-0$1.tar /srv; }; cd /srv; rm -r repo\n\
        night 1; mv app/sub app/b; night 2; mv app/b app/c; night 3");
    let had = state(&home);
    home.sh("rm -r /srv/app /srv/wiki");
    inspect(&home, "/mnt/b", &[]).ok();
    exec(&home, "srv-restore.toml").ok();
    assert_eq!(state(&home), had);
}

#[test]
fn a_log_that_rsync_has_left_behind_is_not_played_over_its_database() {
    let home = home();
    home.sh("cd /srv/app; sqlite3 a.db 'pragma journal_mode=wal' 'create table t as select 1' \\\n\
        '.shell touch -d 2020-01-01 a.db*; rsync -aR /srv/app /mnt/b' 'insert into t values (2)'\n\
        rsync -aR /srv/app /mnt/b; rm -r /srv/app");
    inspect(&home, "/mnt/b", &[]).ok();
    exec(&home, "b-restore.toml").ok().stderr_has("a.db-wal");
    assert_eq!(home.sh("sqlite3 /srv/app/a.db 'select count(*) from t'"), "2");
}

#[test]
fn an_emptied_job_is_named_although_another_one_has_its_name() {
    let home = home();
    let borg = "export BORG_REPO=/mnt/b BORG_BASE_DIR=/root/borg; hostname old";
    let run = |folder: &str, hours: u32| {
        home.sh(&format!(
            "{borg}; cd /srv/{folder}; at=$(date -u -d '{hours} hours ago' +%FT%T); borg create --timestamp $at ::old-$at ."
        ))
    };
    home.sh(&format!("{borg}; borg init -e none >&2; mkdir -p /srv/mail/inbox; seq 9999 > /srv/mail/inbox/letter"));
    for (folder, hours) in [("mail", 194), ("app", 75), ("app", 51)] {
        run(folder, hours);
    }
    let places = ["--answer", "old#inbox:/=/srv/mail", "--answer", "old#sub:/=/srv/app"];
    inspect(&home, "/mnt/b", &places).ok();
    let mail = home.sh("cksum /srv/mail/inbox/letter; rm -r /srv/mail/inbox");
    run("app", 27);
    run("mail", 26);
    exec(&home, "old-prove.toml").code(1).stderr_has("/ is empty, and had 1 file");

    run("app", 3);
    home.sh("rm -r /srv/app /srv/mail");
    for file in ["old-prove.toml", "old-restore.toml"] {
        exec(&home, file).code(1).stderr_has("/ is empty, and had 1 file");
    }
    inspect(&home, "/mnt/b", &[&places[..], &["--answer", "night@old#inbox:/=earlier"]].concat()).ok();
    exec(&home, "old-restore.toml").ok();
    assert_eq!(home.sh("cksum /srv/mail/inbox/letter; cat /srv/app/twin"), format!("{mail}\nsaved"));
}

//! `runbook inspect` and its runbooks, with backups that are damaged, hostile, too large or not unique.

use runbook_tests::Outcome;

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
         borg init -e keyfile >&2; borg create ::old-2026-12-24 /srv/app /srv/wiki; borg key export :: /dev/stdout\n\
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

//! Folders: saved, lost, brought back; older snapshots over newer data; restores that broke off.

use runbook_tests::{TestEnv, cheapen_restic_key};

use crate::lab::{Home, PASSWORD};

const SAVE: &str = "create = true\npaths = [\"/srv/photos\"]";
const REPLACE: &str = "confirm = { text = \"Replace it?\", type = \"replace\" }";
const YES: &[&str] = &["--approve", "it=replace"];

fn with_photos(home: Home) -> Home {
    home.put("/srv/photos/2026/a b.jpg", "a");
    home.put("/srv/photos/R&D \"x\".txt", "b");
    home.sh("ln -s 2026 /srv/photos/now; chown -R daemon:mail /srv/photos; chmod 750 /srv/photos");
    home.step("save", "", SAVE);
    home
}

#[test]
fn a_lost_folder_comes_back_and_stays() {
    let home = with_photos(Home::without_repository());
    let before = home.lab.host("h1").changes();
    home.env.run(&["plan", "x.toml"]).ok().stdout_has("save /srv/photos as house");
    assert_eq!(before.differences(&home.lab.host("h1").changes()), Vec::<String>::new(), "a plan changes nothing");
    home.exec(&[]).ok().nowhere(PASSWORD);
    cheapen_restic_key(&home.lab.host("h1").path("/srv/repo"), PASSWORD);
    home.env.run(&["show", "--json"]).ok().stdout_has("\"files\":2").nowhere(PASSWORD);
    assert_eq!(home.snapshots(), 1);

    home.step("look", "", "max_age = \"1h\"");
    home.exec(&[]).ok();
    home.env.run(&["show", "--json"]).ok().stdout_has("/srv/photos");

    home.sh("rm -r /srv/photos");
    home.step("restore", "", "existing = \"refuse\"");
    home.env.run(&["plan", "x.toml"]).ok().stdout_has("restore /srv/photos from 20");
    home.exec(&[]).ok().nowhere(PASSWORD);
    assert_eq!(home.text("/srv/photos/now/a b.jpg").as_deref(), Some("a"));
    assert_eq!(home.sh("stat -c '%U:%G %a' /srv/photos"), "daemon:mail 750");
    home.exec(&[]).ok().stdout_has(" 0 changed,");

    home.step("prove", "", "");
    home.exec(&[]).ok();
    assert!(!home.lab.host("h1").path("/var/lib/runbook-backup/trial-house").exists());

    // A receipt lets a step through that needs a backup.
    let inventory = home.inventory();
    home.env.write("y.toml", format!("schema = 1\nname = \"y\"\n[inputs.key]\ntype = \"secret\"\nfrom = {{ env = \"KEY\" }}\n{inventory}[[step]]\nid = \"up\"\nuses = \"core/file\"\non = \"h1\"\nneeds_receipt = {{ kind = \"backup\", subject = \"house\", max_age = \"1h\" }}\nwith = {{ path = \"/srv/up\", content = \"x\" }}\n"));
    home.env.run(&["exec", "y.toml"]).ok();
}

#[test]
fn only_a_whole_test_restore_counts_and_a_missing_disk_gets_no_data() {
    let home = with_photos(Home::new());
    home.sh(
        "head -c 3000000 /dev/urandom > /srv/photos/film; mkdir /mnt/small; mount -t tmpfs -o size=1M a /mnt/small",
    );
    home.exec(&[]).ok();
    home.step("prove", "", "paths = [\"/srv/photos/2026\"]");
    home.exec(&[]).ok().stderr_has("no receipt");
    home.env.run(&["status"]).code(10).stdout_has("no test restore yet");
    home.step("prove", "", "scratch = \"/mnt/small\"");
    home.exec(&[]).ok().stderr_has("they were only read");
    home.env.run(&["status"]).nowhere("no test restore yet");

    home.step("restore", "", "existing = \"keep\"\nto = \"/mnt/small/new/photos\"");
    home.env.run(&["plan", "x.toml"]).code(1).stdout_has("/mnt/small has 1.0 MB free, and the restore needs 3.0 MB");

    home.sh("rm -r /srv/photos; echo 'LABEL=data /srv/photos ext4 nofail' >> /etc/fstab");
    home.step("restore", "", "existing = \"keep\"");
    home.exec(&[]).code(1).stderr_has("/srv/photos is in /etc/fstab, but isn't mounted");
    home.sh("test ! -e /srv/photos; cd /srv/repo; shred --exact -n 0 -z $(ls -S data/*/* | head -n 1)");
    home.step("prove", "", "scratch = \"/mnt/small\"");
    home.exec(&[]).code(1);
    home.env.run(&["status"]).code(10).stdout_has("The test restore of house didn't pass");
}

#[test]
fn parent_folders_and_holes_come_back() {
    let home = Home::new();
    home.sh(
        "mkdir -p /srv/apps/vm/disks; truncate -s 20M /srv/apps/vm/disks/a.img; echo end >> /srv/apps/vm/disks/a.img",
    );
    home.sh("chown daemon:mail /srv/apps /srv/apps/vm; chmod 2750 /srv/apps/vm");
    home.step("save", "", "paths = [\"/srv/apps/vm/disks\"]");
    home.exec(&[]).ok();
    let look = "stat -c '%U:%G %a' /srv/apps /srv/apps/vm; cksum /srv/apps/vm/disks/a.img";
    let before = home.sh(look);

    home.sh("rm -r /srv/apps; chmod 711 /srv");
    home.step("restore", "", "existing = \"keep\"");
    home.exec(&[]).ok();
    assert_eq!(home.sh(look), before);
    assert_eq!(home.sh("stat -c %a /srv"), "711", "a folder that was there stays as it is");
    let kilobytes: u32 = home.sh("du -k /srv/apps/vm/disks/a.img | cut -f 1").parse().expect("a number");
    assert!(kilobytes < 2000, "{kilobytes} KB");
}

#[test]
fn newer_data_need_a_typed_word_and_are_kept() {
    let home = with_photos(Home::new());
    home.exec(&[]).ok();
    home.put("/srv/photos/2026/a b.jpg", "newer");
    home.sh("touch -d '+5 minutes' '/srv/photos/2026/a b.jpg'");

    home.step("restore", "", "");
    home.env.run(&["validate", "x.toml"]).code(3).stderr_has("needs the typed word of a person");
    home.step("restore", "", "existing = \"refuse\"");
    home.exec(&[]).code(1).stderr_has("newer than the backup");
    home.step("restore", "", "existing = \"keep\"");
    home.exec(&[]).ok().stdout_has(" 0 changed,").stderr_has("kept /srv/photos: it has data already");
    home.step("restore", REPLACE, "");
    home.env.run(&["plan", "x.toml"]).ok().stdout_has("NEWER than the backup");
    home.exec(&[]).code(2);
    let photo = || home.text("/srv/photos/2026/a b.jpg").expect("it is there");
    assert_eq!(photo(), "newer");

    home.exec(YES).ok();
    assert_eq!(photo(), "a");
    assert_eq!(home.sh("cat /srv/photos.before-*/2026/a*"), "newer");
    // Nobody is asked a second time.
    home.env.run(&["plan", "x.toml"]).ok().stdout_has("0 may change, 1 unchanged");
    home.exec(YES).ok().stdout_has(" 0 changed,");
    home.exec(&[]).ok().stdout_has(" 0 changed,");
}

#[test]
fn an_undo_puts_back_what_was_there() {
    let home = with_photos(Home::new());
    home.exec(&[]).ok();
    home.put("/srv/photos/2026/a b.jpg", "newer");
    home.step("restore", REPLACE, "");
    home.exec(YES).ok();
    home.env.run(&["undo"]).ok();
    assert_eq!(home.text("/srv/photos/2026/a b.jpg").as_deref(), Some("newer"));
    assert_eq!(home.sh("cat /srv/photos.restored-*/2026/a*"), "a");
}

#[test]
fn a_backup_that_is_none_is_told() {
    let home = with_photos(Home::without_repository());
    home.step("save", "", "paths = [\"/srv/photos\"]");
    home.exec(&[]).code(1).stderr_has("create = true");
    home.step("save", "", SAVE);
    home.exec(&[]).ok();
    cheapen_restic_key(&home.lab.host("h1").path("/srv/repo"), PASSWORD);

    // restic before 0.19 leaves out what is missing, and ends well.
    home.step("save", "", "paths = [\"/srv/photos\", \"/srv/mistyped\"]");
    home.exec(&[]).code(1).stderr_has("/srv/mistyped is missing here: nothing was saved");
    // A disk that is not mounted is an empty folder.
    home.sh("mv /srv/photos /srv/disk; mkdir /srv/photos");
    home.step("save", "", SAVE);
    home.exec(&[]).code(1).stderr_has("is its disk mounted?");
    assert_eq!(home.snapshots(), 2);
    home.step("look", "", "max_age = \"1h\"");
    home.exec(&[]).code(1).stderr_has("may lack data");
    home.step("save", "", SAVE);
    home.sh("mv /srv/repo /srv/away");
    home.exec(&[]).code(1).stderr_has("the repository of earlier backups is gone");
    home.sh("mv /srv/away /srv/repo; sleep 1");

    home.sh("rmdir /srv/photos; mv /srv/disk /srv/photos; touch -d '+9 minutes' /srv/photos/now");
    home.step("look", "", "max_age = \"1s\"");
    home.exec(&[]).code(1).stderr_has("the newest backup of house is");
    home.step("look", "", "tags = [\"other\"]");
    home.exec(&[]).code(1).stderr_has("there is no snapshot of house");
    let Home { lab, env } = home;
    let home = Home {
        lab,
        env: TestEnv::new().var("KEY", "another password").var("UNUSED", env.work().to_str().unwrap_or_default()),
    };
    home.step("look", "", "");
    home.exec(&[]).code(1).stderr_has("A backup without its key is no backup");
}

/// The next time that a program is called with such words, the script that calls it is killed before.
fn kills(home: &Home, program: &str, words: &str) {
    let text = format!(
        "#!/bin/sh\ncase \"$*\" in *{words}*) ! rm /srv/armed 2> /dev/null || {{ kill -9 $PPID; exit 1; }} ;; esac\nexec /usr/bin/{program} \"$@\"\n"
    );
    home.sh("rm -f /usr/local/bin/restic /usr/local/bin/mv");
    home.lab.host("h1").machine().put(format!("/usr/local/bin/{program}"), text, 0o755);
    home.sh(": > /srv/armed");
}

#[test]
fn a_disk_with_another_inside_is_refused_and_half_a_restore_is_not_called_undone() {
    let home = with_photos(Home::new());
    home.exec(&[]).ok();
    home.sh("cd /srv; mount -t tmpfs a photos; echo newer > photos/a; mkdir photos/b; mount -t tmpfs b photos/b");
    home.step("restore", REPLACE, "");
    home.exec(YES).code(1).stderr_has("unmount it first");
    assert_eq!(home.sh("ls -A /srv/photos; umount -R /srv/photos"), "a\nb");

    kills(&home, "mv", ".new/");
    home.exec(YES).code(1);
    home.env.run(&["undo"]).code(5);
}

#[test]
fn a_restore_that_broke_off_is_finished() {
    let home = with_photos(Home::new());
    home.exec(&[]).ok();
    home.put("/srv/photos/2026/a b.jpg", "newer");
    home.step("restore", REPLACE, "");

    // While it copies: nothing has changed yet.
    kills(&home, "restic", "--target");
    home.exec(YES).code(1);
    assert!(!home.lab.host("h1").path("/srv/armed").exists());
    assert_eq!(home.text("/srv/photos/2026/a b.jpg").as_deref(), Some("newer"));

    // Between the old folder and the new one.
    kills(&home, "mv", ".new/");
    home.exec(YES).code(1);
    assert_eq!(home.text("/srv/photos/2026/a b.jpg"), None);
    home.step("save", "", SAVE);
    home.exec(&[]).code(1).stderr_has("a restore of house is not finished here");
    home.step("restore", REPLACE, "");
    home.env.run(&["plan", "x.toml"]).ok().stdout_has("broke off in the middle: this finishes it");
    home.exec(YES).ok();
    assert_eq!(home.text("/srv/photos/2026/a b.jpg").as_deref(), Some("a"));
    assert_eq!(home.sh("cat /srv/photos.before-*/2026/a*"), "newer");
    home.exec(YES).ok().stdout_has(" 0 changed,");
}

#[test]
fn what_arrives_is_counted_and_an_earlier_night_ends_no_failure() {
    let home = with_photos(Home::new());
    home.exec(&[]).ok();
    let first = home.sh("ls /srv/repo/snapshots");
    home.exec(&[]).ok();
    let lossy = "#!/bin/sh\n/usr/bin/restic \"$@\" || exit\n\
                 for a; do [ \"$last\" != --target ] || find \"$a\" -name '*.jpg' -delete; last=$a; done\n";
    home.lab.host("h1").machine().put("/usr/local/sbin/restic", lossy, 0o755);
    home.sh("rm -r /srv/photos");
    for (action, with) in [("restore", "existing = \"keep\""), ("prove", "")] {
        home.step(action, "", with);
        home.exec(&[]).code(1).stderr_has("the snapshot has 2");
    }
    home.sh("test ! -e /srv/photos; rm /usr/local/sbin/restic");
    for (with, has_failed) in [(format!("snapshot = {first:?}"), true), (String::new(), false)] {
        home.step("prove", "", &with);
        home.exec(&[]).ok();
        assert_eq!(home.env.run(&["status"]).stdout.contains("didn't pass"), has_failed);
    }
}

#[test]
fn a_backup_without_a_ledger_is_measured_by_its_listing() {
    for (change, code) in [("mkdir new; mv x* new", 0), ("for f in x*; do cp $f $f.locked; rm $f; done", 1)] {
        let home = with_photos(Home::new());
        home.sh(&format!(
            "cd /srv/photos; seq 9999 | split -l 99; touch -d '2024-02-29 23:30' x*; mkdir -p /var/lib/runbook-backup/house/data\n\
             RESTIC_PASSWORD='{PASSWORD}' restic -r /srv/repo backup --host house /srv/photos /var/lib/runbook-backup/house/data\n{change}"
        ));
        assert_eq!(home.exec(&[]).code(code).stderr.contains("has lost files"), code == 1);
    }
}

#[test]
fn many_files_are_neither_scanned_nor_listed() {
    let home = with_photos(Home::new());
    home.sh("cd /srv/photos; seq 10001 20000 | xargs touch");
    home.exec(&[]).ok();
    let noting = "#!/bin/sh\necho \"$*\" >> /srv/calls; PATH=/usr/local/bin:/usr/bin exec restic \"$@\"\n";
    home.lab.host("h1").machine().put("/usr/local/sbin/restic", noting, 0o755);
    home.exec(&[]).ok();
    home.env.run(&["show", "--json"]).ok().stdout_has("\"files\":10002");
    let calls = home.sh("cat /srv/calls");
    assert!(calls.contains("--no-scan") && !calls.contains(" ls "), "{calls}");
}

#[test]
fn a_link_is_no_backup_and_a_fault_outlives_its_run() {
    let home = with_photos(Home::new());
    home.exec(&[]).ok();
    home.sh("ln -s photos /srv/link");
    home.step("save", "", "paths = [\"/srv/link\"]");
    home.exec(&[]).code(1).stderr_has("without the folder /srv/photos");
    std::fs::remove_dir_all(home.env.last_run()).expect("our own folder");
    home.env.run(&["status"]).code(10).stdout_has("was suspect");
    home.step("save", "", "paths = [\"/srv/link\", \"/srv/photos\"]");
    home.exec(&[]).ok();
    home.env.run(&["status"]).nowhere("suspect");
}

#[test]
fn a_folder_that_a_later_night_leaves_out_is_named_until_that_is_accepted() {
    let home = with_photos(Home::new());
    home.put("/srv/notes/a", "a");
    home.step("save", "", "paths = [\"/srv/photos\", \"/srv/notes\"]");
    home.exec(&[]).ok();
    for (action, with) in [("save", "paths = [\"/srv/notes\"]"), ("prove", ""), ("restore", "existing = \"keep\"")] {
        home.step(action, "", with);
        home.exec(&[]).ok().stderr_has("/srv/photos is no longer saved. The snapshot ");
    }
    home.step("save", "", "paths = [\"/srv/notes\"]\naccept = [\"/srv/photos\"]");
    home.exec(&[]).ok().nowhere("no longer saved");
}

#[test]
fn folders_that_are_named_for_years_are_named_when_they_are_left_out() {
    let home = Home::new();
    let years = ["/srv/2023", "/srv/2024", "/srv/2025", "/srv/2026"];
    years.iter().for_each(|it| home.put(&format!("{it}/a"), it));
    for first in 0..years.len() {
        home.step("save", "", &format!("paths = {:?}", &years[first..]));
        let night = home.exec(&[]).ok();
        years[..first].iter().fold(night, |night, it| night.stderr_has(&format!("{it} is no longer saved")));
    }
}

#[test]
fn a_restore_names_a_much_fuller_night() {
    let home = with_photos(Home::new());
    home.sh("cd /srv/photos; for n in $(seq 70); do echo $n > $n.jpg; done");
    home.exec(&[]).ok();
    home.sh("rm /srv/photos/[123]?.jpg");
    home.exec(&[]).ok();
    home.step("restore", "", "existing = \"keep\"");
    home.exec(&[]).ok().stderr_has("files or rows. The snapshot ");
}

#[test]
fn a_disk_that_states_no_size_takes_a_restore() {
    let home = with_photos(Home::new());
    home.exec(&[]).ok();
    home.sh("rm -r /srv/photos/*; mount -t ramfs none /srv/photos");
    home.step("restore", "", "existing = \"refuse\"");
    home.exec(&[]).ok();
    assert_eq!(home.sh("cat '/srv/photos/now/a b.jpg'"), "a");
}

#[test]
fn a_path_may_end_with_a_slash() {
    let home = with_photos(Home::new());
    let save = "paths = [\"/srv/photos/\"]";
    for (action, with) in [("save", save), ("prove", "")] {
        home.step(action, "", with);
        home.exec(&[]).ok();
    }
    home.sh("rm -r /srv/photos");
    for (action, with) in [
        ("restore", "existing = \"refuse\""),
        ("save", save),
        ("restore", "existing = \"refuse\"\nto = \"/srv/copy//\""),
    ] {
        home.step(action, "", with);
        home.exec(&[]).ok();
    }
    assert_eq!(home.sh("diff -r /srv/photos /srv/copy; cat /srv/copy/2026/*"), "a");
}

//! Tests the judgements of this plugin, and the scripts that need no k3s.

use std::path::{Path, PathBuf};
use std::process::Command;

use runbook_sdk::fake::{self, World};
use runbook_sdk::prelude::*;

use crate::backup::{Wanted, judge};
use crate::facts::{BACKUP, Backup, SERVER, Server};
use crate::inspect::{explain, other_servers, plan, require_means, require_silence};
use crate::prepare::{DATA, STAGE};
use crate::prove::Report;
use crate::restore::SETTINGS;
use crate::take_over::Hindrances;

// In these facts, `|` stands for a tab.
const TOKEN: &str = "token|/b/token|9\ncluster|abc";
const NEW: &str =
    "data|etcd|/b/new|10|200|2026-09-19 06:40\nwhole\nfits|yes\nversion|v1.9.0+k3s1\nversion|v1.31.4+k3s1";
const OLD: &str = "data|etcd|/b/old|10|100|2026-09-19 00:00\nwhole\nfits|yes";
const DUMP: &str = "endpoint|postgres\ndata|external|/b/k3s.sql|10|100|2026-09-19 00:00\nwhole\nfits|yes";

fn backup(facts: &[&str]) -> Backup {
    Backup::parse("/b on nas".to_owned(), &facts.join("\n").replace('|', "\t")).unwrap()
}

fn server(facts: &[&str]) -> Server {
    Server::parse("n1".to_owned(), &format!("node|N1\nfree|1\n{}", facts.join("\n")).replace('|', "\t")).unwrap()
}

fn wanted(replace: bool) -> Wanted {
    let (path, data) = (TargetPath::new("/b"), TargetPath::new("/data"));
    Wanted { path, data, promote: false, replace, any_version: false }
}

/// Returns the name of the chosen file with the notes, or the refusal.
fn chosen(facts: &[&str]) -> String {
    match judge(&backup(facts), &server(&[]), &wanted(false)) {
        Ok(it) => format!("[{}] {}", it.snapshot.map_or("", |one| one.file.name()), it.notes.join("; ")),
        Err(error) => error.message().to_owned(),
    }
}

#[track_caller]
fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} isn't in {text:?}");
}

#[test]
fn the_newest_file_that_can_be_restored_is_chosen_and_the_others_are_named() {
    for (facts, told) in [
        (&[TOKEN, OLD, NEW][..], "[new] new of 2026-09-19 06:40 UTC is whole, and fits its token"),
        (&[TOKEN, &NEW.replace("whole", ""), OLD], "[old] new of 2026-09-19 06:40 UTC is damaged"),
        (&[TOKEN, &NEW.replace("yes", "no"), OLD], "[old] new of 2026-09-19 06:40 UTC was made with another token"),
        (&[TOKEN, "unreadable|/b/newest.zip", OLD], "[old] newest.zip can't be read"),
        (&[TOKEN, &OLD.replace("fits|yes", "")], "no certificates with which its token could be checked"),
        (&[TOKEN, &NEW.replace("fits|yes", ""), OLD], "[old] new of 2026-09-19 06:40 UTC has no certificates"),
        (&[TOKEN, "endpoint|postgres"], "[] the objects are in an external database"),
        (&[TOKEN, "endpoint|https", NEW], "an etcd outside of k3s"),
        (&[TOKEN, &NEW.replace("/new", "/new.gz")], "[new.gz]"),
        (&[NEW], "there is no token in /b on nas"),
        (&[TOKEN], "no snapshot"),
    ] {
        assert_has(&chosen(facts), told);
    }
    assert!(Backup::parse(String::new(), "data\tetcd\t/b/new\t10\t\t").is_err(), "no time isn't 1970");
}

#[test]
fn a_server_that_works_is_left_alone() {
    let backup = backup(&[TOKEN, NEW]);
    let due =
        |facts: &[&str], replace: bool| judge(&backup, &server(facts), &wanted(replace)).map(|judgement| judgement.due);
    assert_eq!(due(&[], false), Ok(true));
    assert_eq!(due(&["ready", "cluster|abc"], false), Ok(false));
    assert_eq!(due(&["ready", "cluster|abc"], true), Ok(true));
    assert_eq!(due(&["ready", "cluster|abc", "restored|new 10 200"], true), Ok(false));
    assert_eq!(due(&["ready", "cluster|def", "namespaces|namespace/default "], false), Ok(true));
    // k3s has found no datastore, and has made an empty cluster with its old certificates.
    let emptied = |created: &'static str| ["ready", "cluster|abc", "restored|new 10 200", "namespaces|", created];
    assert_eq!([due(&emptied("created|200|x"), false), due(&emptied("created|201|x"), false)], [Ok(false), Ok(true)]);
    for (facts, told) in [
        (&["ready", "cluster|def", "namespaces|namespace/default namespace/shop"][..], "another cluster, with shop"),
        (&["ready", "cluster|def"], "can't be listed"),
        (&["ready", "cluster|abc", "created|201|x", "namespaces|", "endpoint-in-service"], "created after the backup"),
        (&["agent"], "k3s-promote"),
        (&["version|v1.33.1+k3s1"], "install v1.31.4+k3s1 first"),
    ] {
        assert_has(due(facts, false).unwrap_err().message(), told);
    }
}

#[test]
fn obstacles_are_refused_before_anything_stops() {
    let refusal = |of_backup: &[&str], of_server: &[&str]| {
        let (backup, server, wanted) = (backup(of_backup), server(of_server), wanted(false));
        let judgement = judge(&backup, &server, &wanted).unwrap();
        let result = require_means(&plan(&judgement, &backup, &server, &wanted), &backup, &server, "/data");
        result.map_or_else(|error| error.message().to_owned(), |()| "none".to_owned())
    };
    for (of_backup, of_server, told) in [
        (&[TOKEN, NEW][..], &["tool|curl"][..], "none"),
        (&[TOKEN, NEW], &[], "install curl on n1"),
        (&[TOKEN, NEW, "content|1048576|aa"], &["installed"], "has 0 MiB free in /data, and the restore needs 4 MiB"),
        (&[TOKEN, NEW], &["installed", "free|"], "doesn't tell how much room"),
        (&[TOKEN, NEW], &["installed", "mounted"], "is a mount point"),
        (&[TOKEN, "data-dir|/srv/k3s", NEW], &["installed"], "keep its data in /srv/k3s"),
        (&[TOKEN, "data-dir|/srv/k3s", NEW], &["installed", "configured"], "none"),
        (&[TOKEN, NEW], &["installed", "data-dir|/data", "data-dir-in-service|/mnt"], "k3s.service tells k3s"),
        (&[TOKEN, NEW], &["installed", "endpoint-in-service"], "would ignore the restored data"),
        (&[TOKEN, DUMP], &["installed", "configured", "tool|psql"], "on n1 names none"),
        (&[TOKEN, DUMP], &["installed", "tool|mysql"], "install psql on n1"),
        (&[TOKEN, DUMP], &["installed", "tool|psql"], "none"),
    ] {
        let refusal = refusal(of_backup, of_server);
        assert!(if told == "none" { refusal == told } else { refusal.contains(told) }, "{of_server:?}: {refusal}");
    }
}

#[test]
fn other_servers_are_asked_but_not_this_one() {
    let urls = |members: &str, promote: bool| {
        let backup = backup(&[TOKEN, "server|https://n1:6443", NEW, members]);
        let server = server(&["address|192.0.2.1", "server|https://[2001:db8::9]:6443"]);
        let judgement = judge(&backup, &server, &wanted(false)).unwrap();
        other_servers(&judgement, &backup, &server, promote)
    };
    let two = "member|192.0.2.1\nmember|192.0.2.2";
    assert_eq!(urls(two, false), ["https://192.0.2.2:6443", "https://[2001:db8::9]:6443"]);
    assert_eq!(urls("member|192.0.2.7\nmember|192.0.2.7", true), [""; 0]);
}

#[test]
fn a_check_that_could_not_be_made_is_no_silence() {
    let is_silent = |code| {
        let world = World::new().machine(fake::Machine::new("n1").fails(["sh", "-c", "*", "ping", "*"], code, ""));
        let check = |_: Value| require_silence(&Machine::target("host")?, "https://192.0.2.2:6443", false);
        world.plan(check, json!({})).outputs.is_ok()
    };
    assert_eq!([7, 28, 2, 3, 127].map(is_silent), [true, true, false, false, false]);
}

#[test]
fn the_question_says_what_is_wrong_and_what_is_lost() {
    let backup = backup(&[TOKEN, NEW, "node|hassio"]);
    let server = server(&["agent", "agent-option|--server", "agent-option|--node-ip"]);
    let wanted = Wanted { promote: true, ..wanted(false) };
    let explained = |old: &str| {
        let mut judgement = judge(&backup, &server, &wanted).unwrap();
        explain(&mut judgement, &server, &wanted, Some(old)).map(|()| judgement.notes.join("\n"))
    };
    let text = explained("hassio").unwrap();
    assert!(text.starts_with("n1 is an agent") && !text.contains("has no node"), "{text}");
    assert_has(&text, "options --node-ip are lost");
    assert_has(&text, "after 2026-09-19 06:40 UTC are lost");
    assert_has(&explained("hasio").unwrap(), "the backup has no node hasio");
    assert_has(explained("n1").unwrap_err().message(), "is the name of n1 itself");
}

#[test]
fn the_proof_needs_the_earlier_cluster_and_a_new_report() {
    let report = |created: &str, reported: &str| {
        let times = "restored 2026-09-20T03:00:00\nsaved 2026-09-19T06:40:00";
        Report::parse(&format!("node n1\nused yes\n{times}\ncreated {created}\nreported {reported}"))
    };
    let (before, after) = ("2026-09-19T06:40:00Z", "2026-09-20T03:00:07.120000Z");
    let good = report(before, after).unwrap();
    assert!(good.require_earlier_cluster().is_ok() && good.is_alive());
    assert!(report(after, after).unwrap().require_earlier_cluster().is_err());
    assert!(!report(before, before).unwrap().is_alive() && !report(before, "").unwrap().is_alive());
    assert!(report("", after).is_err());
    let other = report("2026-09-19T22:00:00Z", after).unwrap().require_earlier_cluster();
    assert_has(other.unwrap_err().message(), "but with another cluster");
}

#[test]
fn nodes_and_taints_are_matched_by_their_whole_names() {
    let nodes = "n2\nn10 \nn2 dedicated-gpu node.kubernetes.io/not-ready";
    let expected = Hindrances { own_node: "n2", has_old_node: false, taints: vec!["dedicated-gpu"] };
    assert_eq!(Hindrances::parse(nodes, "n1"), Ok(expected));
    assert!(Hindrances::parse(nodes, "n10").unwrap().has_old_node);
    assert!(Hindrances::parse(nodes, "n2").is_err() && Hindrances::parse("n2", "n1").is_err());
}

/// A temporary folder, which stands for /etc/rancher/k3s and the data folder at once.
struct Folder(PathBuf);

impl Folder {
    fn new(name: &str, files: &[(&str, &[u8])]) -> Self {
        let root = std::env::temp_dir().join(format!("runbook-k3s-{name}-{}", std::process::id()));
        for (path, content) in files {
            std::fs::create_dir_all(root.join(path).parent().unwrap()).unwrap();
            std::fs::write(root.join(path), content).unwrap();
        }
        Self(root)
    }

    /// Runs a script with the folder as `$1`, and returns its output if it succeeds.
    fn sh(&self, script: &str, verb: &str, more: &[&str]) -> Option<String> {
        let script = script.replace("/etc/rancher/k3s", self.0.join("etc").to_str().unwrap());
        let flags = if ["backup", "server"].contains(&verb) { "-c" } else { "-ec" };
        let mut command = Command::new("sh");
        let output =
            command.args([flags, &script, verb]).arg(&self.0).args(more).current_dir(&self.0).output().unwrap();
        output.status.success().then(|| String::from_utf8(output.stdout).unwrap())
    }

    fn read(&self, path: impl AsRef<Path>) -> String {
        std::fs::read_to_string(self.0.join(path)).unwrap_or_default()
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        std::fs::remove_dir_all(&self.0).unwrap();
    }
}

#[test]
fn the_script_finds_token_members_and_wal_behind_zero_bytes() {
    let mut etcd = [&[0; 16][..], &[0xed, 0xda, 0x0c, 0xed, 0]].concat();
    for (id, address) in [(7, "10.0.0.12"), (8, "10.0.0.11"), (9, "10.0.0.12")] {
        etcd.extend(format!("{{\"id\":{id},\"peerURLs\":[\"https://{address}:2380\"],\"name\":\"n\"}}\0").bytes());
    }
    let files: [(&str, &[u8]); 5] = [
        ("token", b"K10cc::server:abc\n"),
        ("snapshot-1000000000", &etcd),
        ("snapshot-1000000001.zip", b"PK"),
        ("state.db", b"SQLite format 3\0v1.31.4+k3s17"),
        // SHA-256 of "abc" begins like this.
        ("state.db-wal", b"\0/bootstrap/ba7816bf8f01\0"),
    ];
    let folder = Folder::new("backup", &files);
    // The grep of busybox finds nothing in an input with zero bytes.
    let grep = r#"grep() {
        input=$(mktemp -p .. runbook-grep-XXXXXX); cat > $input
        [ $(tr -d '\0' < $input | wc -c) = $(wc -c < $input) ] && command grep "$@" $input; code=$?
        rm $input; return $code
    }"#;
    let said = folder.sh(&format!("{grep}\n{BACKUP}"), "backup", &[]).unwrap();
    let mut backup = Backup::parse(String::new(), &said).unwrap();
    let [sqlite, etcd] = &mut backup.snapshots[..] else { panic!("{said}") };
    assert_eq!((sqlite.fits, sqlite.version.as_str()), (Some(true), "v1.31.4+k3s1"));
    assert_eq!(etcd.members, ["10.0.0.12", "10.0.0.11"]);
    assert!(!etcd.is_whole);
    sqlite.is_whole = true;
    assert_eq!((backup.cluster.as_str(), &backup.unreadable[..]), ("cc", &["snapshot-1000000001.zip".to_owned()][..]));
    let server = server(&[]);
    let wanted = wanted(false);
    let judgement = judge(&backup, &server, &wanted).unwrap();
    let files = plan(&judgement, &backup, &server, &wanted).files;
    assert!(files[2].name == "data-wal" && files[2].path.ends_with("/state.db-wal"), "{files:?}");
}

#[test]
fn a_packed_database_with_a_wrong_checksum_is_not_whole() {
    // SQLite's own check is left out, since it doesn't notice a changed value.
    let folder = Folder::new("packed", &[("state.db", b"SQLite format 3\0")]);
    let is_whole = || {
        let said = folder.sh(&format!("sqlite3() {{ echo ok; }}\n{BACKUP}"), "backup", &[]).unwrap();
        Backup::parse(String::new(), &said).unwrap().snapshots[0].is_whole
    };
    folder.sh("gzip state.db", "pack", &[]).unwrap();
    assert!(is_whole());
    let mut packed = std::fs::read(folder.0.join("state.db.gz")).unwrap();
    let checksum = packed.len() - 8;
    packed[checksum] ^= 1;
    std::fs::write(folder.0.join("state.db.gz"), packed).unwrap();
    assert!(!is_whole());
}

#[test]
fn the_data_folder_is_read_from_the_service() {
    let start = "ExecStart=/usr/local/bin/k3s \\\n    server \\\n";
    for (file, text, found) in [
        ("k3s.service", format!("{start}\t'--data-dir' \\\n\t'/mnt/k3s' \\\n"), "/mnt/k3s"),
        ("k3s.service", format!("{start}\t'--data-dir=/mnt/k3s' \\\n"), "/mnt/k3s"),
        ("k3s.service.env", "K3S_DATA_DIR='/mnt/k3s'\n".to_owned(), "/mnt/k3s"),
        ("k3s.service", format!("{start}\t'--disable' \\\n\t'traefik' \\\n"), ""),
    ] {
        let folder = Folder::new("service", &[(file, text.as_bytes())]);
        let script = SERVER.replace("/etc/systemd/system/", "./");
        let said = folder.sh(&format!("k3s() {{ false; }}; systemctl() {{ false; }}\n{script}"), "server", &[]);
        assert_eq!(Server::parse(String::new(), &said.unwrap()).unwrap().data_dir_in_service, found, "{text}");
    }
}

#[test]
fn a_reset_needs_its_words_and_its_database_and_tells_its_exit_code() {
    let folder = Folder::new("reset", &[("server.before-r/token", b"mine"), ("restore-r/token", b"theirs")]);
    let place = |k3s: &str| folder.sh(&format!("k3s() {{ {k3s}; }}\n{DATA}"), "place", &["r", "etcd", "mark"]);
    let words = "echo Managed etcd cluster membership has been reset";
    let database = "mkdir -p server/db/etcd/member/snap; echo keys > server/db/etcd/member/snap/db";
    assert_eq!([place(words), place(database)], [None, None]);
    assert_eq!(folder.read("server/restored"), "");
    assert_has(&place(&format!("{database}; {words}; return 2")).unwrap(), "has then ended with exit code 2");
}

#[test]
fn a_copy_that_differs_is_not_accepted() {
    let folder = Folder::new("stage", &[("source", b"abc")]);
    let script = format!("exec < source\n{STAGE}");
    let sha256 = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";
    for (size, sha256) in [("4", ""), ("3", &sha256.replace('b', "c"))] {
        assert_eq!(folder.sh(&script, "receive", &["r", "data", "", size, sha256]), None);
        assert_eq!(folder.sh(STAGE, "received", &["r", "data"]), None);
    }
    folder.sh(&script, "receive", &["r", "data", "", "3", sha256]).unwrap();
    assert_eq!(folder.read("restore-r/data"), "abc");
}

#[test]
fn data_are_never_replaced_unless_the_earlier_ones_are_kept() {
    let folder = Folder::new("data", &[("server/token", b"mine"), ("restore-r/token", b"theirs")]);
    let place = || folder.sh(DATA, "place", &["r", "external", "mark"]);
    assert_eq!((place(), folder.read("server/token")), (None, "mine".to_owned()));
    folder.sh(DATA, "keep", &["r"]).and_then(|_| place()).unwrap();
    assert_eq!(folder.read("server/token"), "theirs");
    let note = folder.sh(DATA, "put-back", &["r"]).unwrap();
    assert_eq!(folder.read(Path::new(note.split_whitespace().last().unwrap()).join("token")), "theirs");
    folder.sh(DATA, "put-back", &["r"]).unwrap();
    assert_eq!(folder.read("server/token"), "mine");
}

#[test]
fn settings_lose_only_what_leads_to_another_cluster() {
    let own = "\"server\": https://a:6443\n# Mine.\ntoken: abc\ndisable:\n- traefik\n";
    let files: [(&str, &[u8]); 5] = [
        ("etc/config.yaml", own.as_bytes()),
        ("etc/config.yaml.d/more.yaml", b"token: other\ntls-san: x\n"),
        ("restore-r/token", b"K10cc::server:abc\n"),
        ("restore-r/config.yaml", b"cluster-cidr: 10.52.0.0/16\n"),
        ("restore-r/registries.yaml", b"mirrors: {}\n"),
    ];
    let folder = Folder::new("settings", &files);
    let before = folder.sh(SETTINGS, "checksums", &["r"]);
    folder.sh(SETTINGS, "apply", &["r", "server"]).unwrap();
    let now =
        ["config.yaml", "config.yaml.d/more.yaml", "registries.yaml"].map(|name| folder.read(format!("etc/{name}")));
    assert_eq!(now, ["# Mine.\ntoken: abc\ndisable:\n- traefik\n", "tls-san: x\n", "mirrors: {}\n"]);
    folder.sh(SETTINGS, "put-back", &["r"]).unwrap();
    assert_eq!(folder.sh(SETTINGS, "checksums", &["r"]), before);
    assert_eq!(before.unwrap().lines().count(), 2);
    std::fs::create_dir(folder.0.join("etc/registries.yaml")).unwrap();
    assert_eq!(folder.sh(SETTINGS, "checksums", &["r"]), None, "a file that can't be read isn't left out");
}

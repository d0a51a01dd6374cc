use serde_json::Value;

use super::*;
use crate::bytes::Bytes;
use crate::call::{
    Attributes, Command, Effect, FileKind, FileWant, FilesRead, FilesWrite, KubeWrite, ObjectRef, ResourceKind,
    SshRead, SshWrite, Stat, Text, Undo,
};

fn machine() -> Target {
    Target::Machine("n1".into())
}

fn file(path: &str, want: FileWant) -> Change {
    Change { op: WriteOp::Files(FilesWrite { path: path.into(), want }), effect: Effect::default() }
}

fn text_file(path: &str, text: &str) -> Change {
    let content = Content::Text(Text::plain(text));
    file(path, FileWant::File { content, attributes: Attributes::default(), validate: Vec::new() })
}

/// Plans a change of a file as the broker does. `world` is the current state of the path.
fn plan_over(overlay: &mut Overlay, step: &str, change: &Change, world: FilePrior) -> Option<Prior> {
    let prior = overlay.prior(&machine(), &change.op, plain_sha256).unwrap_or_else(|| {
        let Prior::File(wanted) = placeholder_prior(&change.op, plain_sha256) else { panic!("a change of a file") };
        let world = Prior::File(FilePrior { wanted_sha256: wanted.wanted_sha256, ..world });
        overlay.adjust_prior(&machine(), &change.op, world)
    });
    match prior {
        Ok(prior) => {
            if crate::delta::delta(change, &prior).is_some() {
                overlay.record(step, &machine(), change, &prior, Certainty::Certain);
            }
            Some(prior)
        }
        Err(CallError::Unknown(_)) => {
            let prior = placeholder_prior(&change.op, plain_sha256);
            overlay.record(step, &machine(), change, &prior, Certainty::IfNeeded);
            None
        }
        Err(error) => panic!("{error}"),
    }
}

fn plan(overlay: &mut Overlay, step: &str, change: &Change) {
    plan_over(overlay, step, change, FilePrior::default()).expect("known");
}

fn run(overlay: &mut Overlay, step: &str, change: &Change) {
    overlay.record(step, &machine(), change, &Prior::None, Certainty::Certain);
}

/// Returns the plan's prediction for a change, or `None` if it can't be known.
fn differs(overlay: &Overlay, change: &Change) -> Option<bool> {
    match overlay.prior(&machine(), &change.op, plain_sha256).expect("decided by the overlay") {
        Ok(prior) => Some(crate::delta::delta(change, &prior).is_some()),
        Err(CallError::Unknown(_)) => None,
        Err(error) => panic!("{error}"),
    }
}

fn command(alters: &[&str]) -> Change {
    Change {
        op: WriteOp::Ssh(SshWrite::Run {
            pipeline: vec![Command { argv: vec!["make".into()], ..Command::default() }],
            done_when: None,
            undo: Undo::Harmless,
        }),
        effect: Effect { alters: alters.iter().map(|&a| a.to_owned()).collect(), ..Effect::default() },
    }
}

fn stat(path: &str) -> ReadOp {
    ReadOp::Files(FilesRead::Stat { path: path.into() })
}

fn observe(reads: &[&str]) -> ReadOp {
    let reads = reads.iter().map(|&r| r.to_owned()).collect();
    ReadOp::Ssh(SshRead::Observe { commands: vec![Command { argv: vec!["ls".into()], reads, ..Command::default() }] })
}

fn source(path: &str) -> ReadOp {
    ReadOp::Files(FilesRead::Source { path: path.into() })
}

fn is_unknown(seen: &OverlayRead) -> bool {
    matches!(seen, OverlayRead::Answer(Err(CallError::Unknown(_))))
}

#[test]
fn a_planned_file_is_seen_by_later_looks() {
    let mut overlay = Overlay::default();
    plan(&mut overlay, "conf", &text_file("/etc/x", "a\n"));
    let read = ReadOp::Files(FilesRead::Read { path: "/etc/x".into(), limit: 100 });
    assert_eq!(overlay.read(&machine(), &read), OverlayRead::Answer(Ok(Answer::Bytes(Bytes::from("a\n")))));
    assert_eq!(overlay.read(&machine(), &stat("/etc/y")), OverlayRead::Through);
    assert_eq!(overlay.read(&Target::Controller, &stat("/etc/x")), OverlayRead::Through);

    let again = text_file("/etc/x", "a\n");
    let prior = overlay.prior(&machine(), &again.op, plain_sha256).expect("decided").expect("known");
    assert_eq!(crate::delta::delta(&again, &prior), None, "planning the same again finds nothing to do");
}

#[test]
fn a_planned_file_gets_another_mode_and_keeps_its_content() {
    let mut overlay = Overlay::default();
    plan(&mut overlay, "conf", &text_file("/etc/x", "a\n"));
    let OverlayRead::Answer(Ok(Answer::Source(found))) = overlay.read(&machine(), &source("/etc/x")) else {
        panic!("what is planned whole can be copied")
    };
    assert_eq!((found.size, found.sha256.clone()), (2, sha256(b"a\n")));
    let attributes = Attributes { mode: Some(0o600), ..Attributes::default() };
    let private = file("/etc/x", FileWant::File { content: Content::CopyOf(found), attributes, validate: Vec::new() });
    assert_eq!(differs(&overlay, &private), Some(true));
    plan(&mut overlay, "mode", &private);
    assert_eq!(differs(&overlay, &private), Some(false));
    let read = ReadOp::Files(FilesRead::Read { path: "/etc/x".into(), limit: 100 });
    assert_eq!(overlay.read(&machine(), &read), OverlayRead::Answer(Ok(Answer::Bytes(Bytes::from("a\n")))));
}

#[test]
fn secrets_that_are_written_back_are_no_change() {
    let mut overlay = Overlay::default();
    let conf = text_file("/etc/x", "password = \u{27E6}secret:pw\u{27E7}\n");
    // The step that writes the file knows the secret, and the step that edits it does not.
    let prior = Prior::File(FilePrior { wanted_sha256: Some("with the value".into()), ..FilePrior::default() });
    overlay.record("conf", &machine(), &conf, &prior, Certainty::Certain);
    assert!(is_unknown(&overlay.read(&machine(), &source("/etc/x"))), "how long it is, only the value tells");
    assert_eq!(differs(&overlay, &conf), Some(false));
    assert_eq!(differs(&overlay, &text_file("/etc/x", "password = \u{27E6}secret:pw\u{27E7}\nx\n")), Some(true));
}

#[test]
fn below_a_planned_directory_is_only_what_was_planned() {
    let mut overlay = Overlay::default();
    plan(&mut overlay, "dir", &file("/srv/a", FileWant::Directory { attributes: Attributes::default() }));
    plan(&mut overlay, "conf", &text_file("/srv/a/x", "1"));
    assert_eq!(overlay.read(&machine(), &stat("/srv/a/other")), OverlayRead::Answer(Ok(Answer::Stat(None))));
    let list = ReadOp::Files(FilesRead::List { path: "/srv/a".into() });
    match overlay.read(&machine(), &list) {
        OverlayRead::Answer(Ok(Answer::Entries(entries))) => assert_eq!(entries[0].name, "x"),
        other => panic!("{other:?}"),
    }
    plan(&mut overlay, "gone", &file("/srv/a", FileWant::Absent));
    assert_eq!(overlay.read(&machine(), &stat("/srv/a/x")), OverlayRead::Answer(Ok(Answer::Stat(None))));
}

#[test]
fn a_planned_command_makes_unknown_what_it_alters() {
    let mut overlay = Overlay::default();
    run(&mut overlay, "build", &command(&["path:/opt/app", "service:app"]));
    assert!(is_unknown(&overlay.read(&machine(), &stat("/opt/app/bin"))));
    assert!(is_unknown(&overlay.read(&machine(), &observe(&["service:app"]))));
    assert!(is_unknown(&overlay.read(&machine(), &observe(&[]))), "a command that may read anything");
    assert_eq!(overlay.read(&machine(), &observe(&["version"])), OverlayRead::Through);
    assert_eq!(overlay.read(&machine(), &stat("/etc/x")), OverlayRead::Through);

    run(&mut overlay, "all", &command(&[]));
    assert!(is_unknown(&overlay.read(&machine(), &stat("/etc/x"))));
    assert!(overlay.is_untouched(&Target::Controller));
}

#[test]
fn the_latest_that_touches_a_path_decides() {
    let mut overlay = Overlay::default();
    let write = text_file("/etc/x", "a");
    run(&mut overlay, "install", &command(&[]));
    assert_eq!(differs(&overlay, &write), None, "the command may have written it");
    assert_eq!(plan_over(&mut overlay, "conf", &write, FilePrior::default()), None);
    assert_eq!(differs(&overlay, &write), Some(false), "whatever it did, the file is written now");
    assert_eq!(differs(&overlay, &text_file("/etc/x", "b")), Some(true));
    run(&mut overlay, "edit", &command(&["path:/etc"]));
    assert_eq!(differs(&overlay, &write), None, "a later command may have rewritten it");
    plan_over(&mut overlay, "gone", &file("/etc/x", FileWant::Absent), FilePrior::default());
    assert_eq!(overlay.read(&machine(), &stat("/etc/x")), OverlayRead::Answer(Ok(Answer::Stat(None))));
}

fn test(words: &[&str]) -> Command {
    let argv = ["test"].iter().chain(words).map(|&word| word.to_owned()).collect();
    Command { argv, reads: vec![format!("path:{}", words[words.len() - 1])], ..Command::default() }
}

/// Returns a command with a `done_when` guard.
fn guarded(done_when: Command, alters: &[&str]) -> Change {
    let mut change = command(alters);
    if let WriteOp::Ssh(SshWrite::Run { done_when: guard, .. }) = &mut change.op {
        *guard = Some(Box::new(done_when));
    }
    change
}

#[test]
fn a_guard_sees_what_is_planned() {
    let mut overlay = Overlay::default();
    let creates = guarded(test(&["-e", "/srv/x"]), &["path:/srv/x"]);
    assert_eq!(overlay.prior(&machine(), &creates.op, plain_sha256), None, "the machine knows");
    let there = FilePrior {
        stat: Some(Stat {
            kind: FileKind::File,
            size: 0,
            mode: 0o644,
            owner: "root".into(),
            group: "root".into(),
            link_target: None,
        }),
        ..FilePrior::default()
    };
    plan_over(&mut overlay, "gone", &file("/srv/x", FileWant::Absent), there);
    assert_eq!(differs(&overlay, &creates), Some(true), "what is removed is made again");
    run(&mut overlay, "make", &creates);
    assert_eq!(differs(&overlay, &creates), Some(false), "and is there from then on");
    let read = ReadOp::Ssh(SshRead::Observe { commands: vec![test(&["-e", "/srv/x"]), test(&["-e", "/etc/y"])] });
    assert_eq!(overlay.read(&machine(), &read), OverlayRead::Merge, "one of them the machine knows");
    assert_eq!(differs(&overlay, &text_file("/srv/x", "a")), None, "nobody knows what the command left there");
    run(&mut overlay, "clean", &command(&["path:/srv"]));
    assert_eq!(differs(&overlay, &creates), None);
}

#[test]
fn a_folder_that_was_wiped_is_there_again_with_what_lies_in_it() {
    let wipe = guarded(test(&["!", "-e", "/srv/a"]), &["path:/srv/a"]);
    let mut overlay = Overlay::default();
    run(&mut overlay, "wipe", &wipe);
    assert_eq!(differs(&overlay, &wipe), Some(false));
    let below = file("/srv/a/x", FileWant::Directory { attributes: Attributes::default() });
    assert_eq!(plan_over(&mut overlay, "dir", &below, FilePrior::default()), None, "it may have been there");
    assert_eq!(differs(&overlay, &wipe), Some(true));
}

#[test]
fn what_shows_that_a_command_is_done_holds_after_it() {
    let is_active = |name: &str| Command {
        argv: vec!["systemctl".into(), "is-active".into(), name.into()],
        reads: vec![format!("service:{name}")],
        ..Command::default()
    };
    let start = |name: &str| guarded(is_active(name), &[&format!("service:{name}")]);
    let mut overlay = Overlay::default();
    run(&mut overlay, "start", &start("web"));
    assert_eq!(differs(&overlay, &start("web")), Some(false));
    assert_eq!(overlay.prior(&machine(), &start("db").op, plain_sha256), None);
    run(&mut overlay, "stop", &command(&["service:web"]));
    assert_eq!(differs(&overlay, &start("web")), None);
}

#[test]
fn attributes_that_nobody_said_are_in_doubt() {
    let with = |mode: Option<u32>, owner: Option<&str>| {
        let attributes = Attributes { mode, owner: owner.map(str::to_owned), group: None };
        file("/srv/a", FileWant::Directory { attributes })
    };
    let mut overlay = Overlay::default();
    plan(&mut overlay, "dir", &with(None, None));
    assert_eq!(differs(&overlay, &with(Some(0o755), None)), Some(false), "a new directory has the usual mode");
    assert_eq!(differs(&overlay, &with(None, Some("app"))), None, "it belongs to whoever makes it");
    plan_over(&mut overlay, "own", &with(None, Some("app")), FilePrior::default());
    assert_eq!(differs(&overlay, &with(None, Some("app"))), Some(false));
}

#[test]
fn directories_above_a_path_are_those_of_the_plan() {
    let missing = FilePrior { missing_parents: 2, ..FilePrior::default() };
    let refused = |overlay: &Overlay, change: &Change| {
        let prior = overlay
            .prior(&machine(), &change.op, plain_sha256)
            .unwrap_or_else(|| overlay.adjust_prior(&machine(), &change.op, Prior::File(missing.clone())));
        prior.map(|prior| crate::delta::refusal(&machine(), change, &prior).is_some())
    };
    let mut overlay = Overlay::default();
    let conf = text_file("/srv/a/b/conf", "1");
    assert_eq!(refused(&overlay, &conf), Ok(true));
    let directory = file("/srv/a/b", FileWant::Directory { attributes: Attributes::default() });
    plan_over(&mut overlay, "dir", &directory, FilePrior { missing_parents: 1, ..FilePrior::default() });
    assert_eq!(refused(&overlay, &conf), Ok(false));
    let above = file("/srv/a", FileWant::Directory { attributes: Attributes::default() });
    assert_eq!(differs(&overlay, &above), Some(false), "it is made with the one below it");
    plan(&mut overlay, "gone", &file("/srv/a", FileWant::Absent));
    assert_eq!(refused(&overlay, &conf), Ok(true));
    run(&mut overlay, "unpack", &command(&["path:/srv"]));
    assert!(matches!(refused(&overlay, &conf), Err(CallError::Unknown(_))), "a command may make it");
}

#[test]
fn a_user_whom_nobody_knows_may_come_with_a_planned_command() {
    let attributes = Attributes { owner: Some("app".into()), ..Attributes::default() };
    let change = file("/srv/a", FileWant::Directory { attributes });
    let prior = Prior::File(FilePrior { unknown_accounts: vec!["user `app`".into()], ..FilePrior::default() });
    let mut overlay = Overlay::default();
    run(&mut overlay, "conf", &command(&["path:/srv/b"]));
    assert_eq!(overlay.adjust_prior(&machine(), &change.op, prior.clone()), Ok(prior.clone()));
    assert!(crate::delta::refusal(&machine(), &change, &prior).is_some());
    run(&mut overlay, "adduser", &command(&["path:/etc/passwd"]));
    assert!(matches!(overlay.adjust_prior(&machine(), &change.op, prior), Err(CallError::Unknown(_))));
}

#[test]
fn below_a_planned_link_nobody_has_looked() {
    let mut overlay = Overlay::default();
    plan(&mut overlay, "now", &file("/srv/now", FileWant::Link { target: "v2".into() }));
    assert!(is_unknown(&overlay.read(&machine(), &stat("/srv/now/conf"))));
    assert!(is_unknown(&overlay.read(&machine(), &observe(&["path:/srv/now"]))));
}

#[test]
fn commands_that_read_planned_files_are_unknown() {
    let mut overlay = Overlay::default();
    plan(&mut overlay, "conf", &text_file("/etc/x", "a"));
    assert!(is_unknown(&overlay.read(&machine(), &observe(&["path:/etc"]))));
    assert_eq!(overlay.read(&machine(), &observe(&["path:/var"])), OverlayRead::Through);
}

#[test]
fn objects_in_a_planned_namespace_need_no_api_server() {
    let cluster = Target::Cluster("home".into());
    let namespace = serde_json::json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "web"}});
    let apply = |manifest: Value| Change {
        op: WriteOp::Kube(KubeWrite::Apply { manifest, force: false }),
        effect: Effect::default(),
    };
    let mut overlay = Overlay::default();
    let change = apply(namespace.clone());
    assert_eq!(overlay.prior(&cluster, &change.op, plain_sha256), None);
    let prior = Prior::Object { live: None, would: Some(namespace) };
    overlay.record("ns", &cluster, &change, &prior, Certainty::Certain);

    let map = serde_json::json!({"apiVersion": "v1", "kind": "ConfigMap",
        "metadata": {"name": "c", "namespace": "web"}, "data": {"a": "1"}});
    let change = apply(map);
    let prior = overlay.prior(&cluster, &change.op, plain_sha256).expect("decided").expect("known");
    assert!(matches!(prior, Prior::Object { live: None, would: Some(_) }));
    overlay.record("map", &cluster, &change, &prior, Certainty::Certain);

    let get = ReadOp::Kube(KubeRead::Get {
        object: ObjectRef {
            kind: ResourceKind { group: String::new(), version: "v1".into(), kind: "ConfigMap".into() },
            namespace: Some("web".into()),
            name: "c".into(),
        },
    });
    match overlay.read(&cluster, &get) {
        OverlayRead::Answer(Ok(Answer::Object(Some(object)))) => assert_eq!(object["data"]["a"], "1"),
        other => panic!("{other:?}"),
    }
}

#[test]
fn an_object_of_an_unseen_cluster_is_known_as_far_as_it_was_applied() {
    let cluster = Target::Cluster("home".into());
    let map = |data: &str| {
        let manifest = serde_json::json!({"apiVersion": "v1", "kind": "ConfigMap",
            "metadata": {"name": "c", "namespace": "web"}, "data": {"a": data}});
        Change { op: WriteOp::Kube(KubeWrite::Apply { manifest, force: false }), effect: Effect::default() }
    };
    let mut overlay = Overlay::default();
    overlay.mark_unknown(&cluster, "install");
    let prior = |overlay: &Overlay, change: &Change| overlay.prior(&cluster, &change.op, plain_sha256);
    assert!(matches!(prior(&overlay, &map("1")), Some(Err(CallError::Unknown(_)))));
    overlay.record("map", &cluster, &map("1"), &Prior::None, Certainty::IfNeeded);
    let again = prior(&overlay, &map("1")).expect("decided").expect("known");
    assert_eq!(crate::delta::delta(&map("1"), &again), None);
    assert!(matches!(prior(&overlay, &map("2")), Some(Err(CallError::Unknown(_)))), "what else is in it, nobody knows");
}

#[test]
fn a_step_that_may_be_skipped_may_issue_a_receipt() {
    let mut overlay = Overlay::default();
    let mut apart = overlay.clone();
    overlay.note_possible_receipts(&apart);
    assert!(!overlay.is_incomplete());
    apart.issue("backup", "db");
    overlay.note_possible_receipts(&apart);
    assert!(overlay.is_incomplete() && !overlay.issues("backup", None));
}

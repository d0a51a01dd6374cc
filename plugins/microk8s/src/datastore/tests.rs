//! The judgement on folders that are described in a line each. tests/e2e_ssh/recover.rs has real ones.

use std::ops::RangeInclusive;

use super::diagnose::{Diagnosis, diagnose};
use super::facts::{Disk, Entry, EntryKind, Facts, Member, Role, Segment, Snapshot};
use super::integrity::Integrity;
use super::{prove, rebuild};
use crate::nodes::Status;

fn members(numbers: &[u8]) -> Vec<Member> {
    let member = |n: &u8| Member {
        id: n.to_string(),
        address: format!("10.0.0.{n}:19001"),
        role: Role::Voter,
        host: String::new(),
    };
    numbers.iter().map(member).collect()
}

fn writes(term: u64, range: RangeInclusive<u64>) -> Vec<Entry> {
    range
        .map(|index| Entry {
            term,
            kind: EntryKind::Write,
            mark: format!("{term}/{index}"),
            pages_before: 0,
            pages_after: 0,
        })
        .collect()
}

fn segment(name: &str, runs: Vec<Vec<Entry>>) -> Segment {
    Segment { name: name.to_owned(), modified: "noon".to_owned(), size: 1, format: 1, runs, is_torn: false }
}

fn closed(range: RangeInclusive<u64>) -> Segment {
    segment(&format!("{}-{}", range.start(), range.end()), vec![writes(2, range)])
}

fn open(range: RangeInclusive<u64>) -> Segment {
    segment("open-1", vec![writes(2, range)])
}

fn snapshot(index: u64) -> Snapshot {
    let holds = Some(writes(2, 1..=index).into_iter().map(|entry| entry.mark).collect());
    Snapshot {
        name: format!("snapshot-2-{index}-1"),
        modified: "dawn".to_owned(),
        size: 1,
        holds,
        members: Some(members(&[1, 2, 3])),
    }
}

fn node(n: u8, snapshots: Vec<Snapshot>, segments: Vec<Segment>) -> Facts {
    let disk = Disk { device: 1, free: 1 << 30, is_read_only: false };
    let addresses = Some(vec![format!("10.0.0.{n}")]);
    let mut facts =
        Facts { node: format!("n{n}"), has_shell: true, addresses, disk, disk_of_copies: disk, ..Facts::default() };
    let info = format!("Address: 10.0.0.{n}:19001\nID: {n}\nRole: 0\n");
    facts.folder.yaml = ["info.yaml", "cluster.yaml"].map(|name| (name.to_owned(), info.clone())).into();
    (facts.folder.certificate, facts.folder.has_key) = (Some("ours".to_owned()), true);
    (facts.folder.snapshots, facts.folder.segments) = (snapshots, segments);
    facts
}

/// A node that lost its power after entry 226.
fn fresh(n: u8) -> Facts {
    node(n, vec![snapshot(128), snapshot(192)], vec![closed(65..=128), closed(129..=192), open(193..=226)])
}

fn stale(n: u8) -> Facts {
    node(n, vec![snapshot(64)], vec![open(65..=107)])
}

fn with(mut facts: Facts, change: impl FnOnce(&mut super::facts::Folder)) -> Facts {
    change(&mut facts.folder);
    facts
}

/// Returns a node after `.reconfigure` has made it the only member.
fn reconfigured(facts: Facts, n: u8, index: u64) -> Facts {
    with(facts, |folder| {
        let last = folder.segments.last_mut().unwrap();
        last.name = format!("{}-{}", index - last.len(), index - 1);
        let forced =
            Entry { term: 1, kind: EntryKind::Members, mark: "forced".to_owned(), pages_before: 0, pages_after: 0 };
        folder.segments.push(segment(&format!("{index}-{index}"), vec![vec![forced]]));
        folder.members.insert("forced".to_owned(), members(&[n]));
    })
}

fn try_with(facts: &[Facts], running: &[&str], source: &str) -> Result<Diagnosis, String> {
    let state = |one: &Facts| if running.contains(&&*one.node) { Status::Running } else { Status::Down(String::new()) };
    let states: Vec<Status> = facts.iter().map(state).collect();
    diagnose(facts, &states, source, &["10.0.9.1".to_owned()], |_| Ok(Integrity::Whole))
        .map_err(|error| error.message().to_owned())
}

#[track_caller]
fn check(facts: &[Facts], source: &str, last: u64, words: &str) -> Diagnosis {
    let found = try_with(facts, &[], "").unwrap();
    assert_eq!((&*found.plan.source, found.plan.last_index), (source, last), "{}", found.summary);
    assert!(found.summary.contains(words), "{}", found.summary);
    assert_eq!(found.summary.contains("nothing is lost"), words.contains("nothing is lost"), "{}", found.summary);
    found
}

#[test]
fn the_most_writes_of_one_history_win_whatever_the_term() {
    check(&[stale(1), fresh(2), fresh(3)], "n2", 226, "nothing is lost");
    check(&[reconfigured(fresh(1), 1, 227), stale(3)], "n1", 226, "Newer data may be on 10.0.0.2");
    let restarted = with(reconfigured(stale(1), 1, 108), |folder| {
        folder.segments.push(segment("open-1", vec![writes(9, 109..=110)]))
    });
    let facts = [restarted, fresh(2), fresh(3)];
    assert!(try_with(&facts, &[], "").unwrap_err().contains("2 writes are only on n1, and 119 only on n2"));
    assert!(try_with(&facts, &[], "n2").unwrap().summary.contains("at least 2 entries are lost"));
}

#[test]
fn a_history_that_has_diverged_never_wins_by_its_length() {
    let own = with(node(1, vec![snapshot(64)], vec![segment("open-1", vec![writes(9, 65..=400)])]), |folder| {
        folder.snapshots[0].members = Some(members(&[1]));
    });
    let facts = [own, fresh(2), fresh(3)];
    for running in [&[][..], &["n1"], &["n2", "n3"], &["n1", "n2", "n3"]] {
        assert!(try_with(&facts, running, "").unwrap_err().contains("different histories"), "{running:?}");
        let chosen = try_with(&facts, running, "n2").unwrap();
        assert!(chosen.plan.stop.contains(&"n1".to_owned()) && chosen.plan.last_index == 226, "{}", chosen.summary);
        assert!(chosen.summary.contains("with a different history"), "{}", chosen.summary);
    }
}

#[test]
fn an_open_segment_is_placed_by_the_snapshot_and_by_other_nodes() {
    let across = node(1, vec![snapshot(192)], vec![closed(65..=128), open(129..=226)]);
    check(&[across, stale(3)], "n1", 226, "may be lost");
    // dqlite would take the entries 193 to 300 for 129 to 236.
    let gap = node(1, vec![snapshot(192)], vec![closed(65..=128), open(193..=300)]);
    check(&[gap.clone(), stale(3)], "n1", 192, "at least 108 entries are lost");
    check(&[gap, fresh(2)], "n1", 300, "may be lost");
    let renumbered = node(1, vec![snapshot(192)], vec![segment("193-208", vec![writes(2, 211..=226)])]);
    let found = check(&[renumbered, fresh(2), fresh(3)], "n2", 226, "doesn't follow on entry 192");
    assert_eq!(found.plan.lost, Some(0));
}

#[test]
fn a_write_to_pages_that_dont_exist_yet_shows_a_gap() {
    let after = |pages_before| {
        let mut segments = vec![closed(129..=150), open(193..=226)];
        (segments[0].runs[0][5].pages_after, segments[1].runs[0][0].pages_before) = (10, pages_before);
        [node(1, vec![snapshot(128)], segments)]
    };
    check(&after(11), "n1", 150, "at least 34 entries are lost");
    check(&after(10), "n1", 184, "may be lost");
}

#[test]
fn an_open_segment_from_before_a_manual_copy_is_left_out() {
    let mixed = with(fresh(1), |folder| folder.segments[2] = open(65..=127));
    check(&[mixed], "n1", 192, "open-1 is left over");
}

#[test]
fn everything_whole_in_a_folder_is_used() {
    let zeroed = with(fresh(1), |folder| folder.snapshots[1].holds = None);
    check(&[zeroed.clone(), fresh(2), stale(3)], "n2", 226, "nothing is lost");
    let facts = [zeroed];
    let recipe = rebuild::recipe(&facts, &check(&facts, "n1", 226, "snapshot-2-192-1 is damaged").plan).unwrap();
    assert_eq!((recipe.snapshot.as_deref(), recipe.first, recipe.marks.len()), (Some("snapshot-2-128-1"), 129, 98));

    let torn = Segment { is_torn: true, ..segment("corrupt-5-129-192", vec![writes(2, 129..=150)]) };
    let set_aside =
        [node(1, vec![snapshot(192)], vec![torn.clone(), segment("corrupt-6-open-1", vec![writes(2, 193..=226)])])];
    let found = check(&set_aside, "n1", 226, "dqlite has set entries aside");
    assert_eq!(found.plan.lost, Some(0), "the rebuild brings them back");
    check(
        &[node(1, vec![snapshot(128)], vec![torn])],
        "n1",
        150,
        "at least 42 entries are lost, with changes after dawn",
    );
}

#[test]
fn nothing_is_lost_only_if_logs_show_their_end() {
    let damaged = |n, change: fn(&mut Segment)| with(fresh(n), |folder| change(&mut folder.segments[2]));
    let both = |change| [damaged(1, change), damaged(2, change), stale(3)];
    let hole: fn(&mut Segment) = |one| one.runs = vec![writes(2, 193..=197), writes(2, 200..=226)];
    check(&both(hole), "n1", 197, "at least 27 entries are lost");
    check(&[damaged(1, hole), fresh(2), stale(3)], "n2", 226, "nothing is lost");
    check(&both(|one| one.is_torn = true), "n1", 226, "missing or damaged on n1, n2");
    check(&both(|one| (one.runs, one.size) = (vec![], 0)), "n1", 192, "missing or damaged on n1, n2");
    check(&both(|one| one.name = "193-226".to_owned()), "n1", 226, "No file shows a loss");
    check(&[fresh(1), node(2, vec![], vec![]), stale(3)], "n1", 226, "missing or damaged on n2");
}

#[test]
fn members_change_only_if_they_must() {
    let kept = check(&[fresh(1), fresh(2)], "n1", 226, "nothing is lost");
    assert_eq!((kept.plan.reconfigure, kept.fence.len(), kept.plan.members.len()), (false, 0, 3));
    let alone = check(&[fresh(2)], "n2", 226, "The members will be n2 at 10.0.0.2:19001");
    assert_eq!((alone.plan.reconfigure, alone.fence), (true, vec!["10.0.0.1".to_owned(), "10.0.0.3".to_owned()]));
    let moved = |ip: &str| [Facts { addresses: Some(vec![ip.to_owned()]), ..fresh(1) }, fresh(2), fresh(3)];
    let found = check(&moved("10.0.9.1"), "n2", 226, "nothing is lost");
    assert_eq!(
        (&*found.plan.members[0].address, found.plan.reconfigure, found.fence.len()),
        ("10.0.9.1:19001", true, 0)
    );
    assert!(try_with(&moved("10.0.9.2"), &[], "").unwrap_err().contains("n1 no longer has the address 10.0.0.1:19001"));
}

#[test]
fn a_cluster_that_serves_keeps_running_unless_it_has_less() {
    let stop = |facts: &[Facts], running: &[&str], source| {
        try_with(facts, running, source).map(|found| found.plan.stop.join(" "))
    };
    let worker = Facts { is_worker: true, ..with(stale(4), |folder| folder.certificate = Some("its own".to_owned())) };
    let facts = [fresh(1), fresh(2), stale(3), worker];
    assert_eq!(stop(&facts, &["n1", "n2", "n3"], "").unwrap(), "");
    assert_eq!(stop(&facts, &["n1", "n2"], "").unwrap(), "n3");
    assert_eq!(stop(&facts, &["n1", "n2"], "n3").unwrap(), "n1 n2 n3");
    assert!(stop(&facts, &[], "n4").unwrap_err().contains("n4 isn't one of the control-plane nodes: n1, n2, n3"));
    let split = [fresh(1), fresh(2), reconfigured(stale(3), 3, 108)];
    assert_eq!(stop(&split, &["n1", "n2", "n3"], "").unwrap(), "n3");
    assert_eq!(stop(&split, &["n3"], "").unwrap(), "n1 n2 n3");
    let outside = [reconfigured(fresh(1), 1, 227), stale(3)];
    assert!(stop(&outside, &["n1"], "").unwrap_err().contains("n3 isn't a member"));
    assert_eq!(stop(&outside, &["n1"], "n1").unwrap(), "n1 n3");
}

#[test]
fn a_damaged_database_is_not_copied_although_its_cluster_serves() {
    let facts = [fresh(1), fresh(2), fresh(3)];
    for third in [Status::Running, Status::Down(String::new())] {
        let states = [Status::Running, Status::Running, third];
        let after = |said, source| diagnose(&facts, &states, source, &[], |_| Ok(Integrity::parse(true, said)));
        assert!(after("Page 7 is never used", "").unwrap_err().message().contains("its database is damaged: Page 7"));
        assert_eq!(after("Page 7 is never used", "n2").unwrap().plan.stop, ["n1", "n2", "n3"]);
        assert!(after("ok", "n2").unwrap().plan.is_repair());
        assert!(after("", "").unwrap().summary.contains("couldn't be made: no answer"));
    }
}

#[test]
fn no_repair_stops_the_voters_that_a_serving_node_depends_on() {
    let in_use = |facts| Facts { is_in_use: true, ..facts };
    let facts = [in_use(fresh(1)), in_use(fresh(2)), in_use(stale(3))];
    let found = try_with(&facts, &["n3"], "").unwrap();
    assert_eq!((&*found.plan.source, found.plan.is_repair()), ("n1", false), "{}", found.summary);
    assert!(!try_with(&facts[1..], &["n3"], "").unwrap().plan.is_repair());
    assert!(try_with(&facts, &["n1", "n2"], "").unwrap().plan.is_repair());
}

#[test]
fn a_node_that_has_run_alone_for_long_may_lack_the_writes_of_the_others() {
    let alone = Snapshot { members: Some(members(&[3])), ..snapshot(512) };
    let facts = [fresh(1), fresh(2), node(3, vec![alone], vec![open(513..=520)])];
    assert!(try_with(&facts, &[], "").unwrap_err().contains("n3 has run without n1, whose"));
    assert!(try_with(&facts, &[], "n3").unwrap().summary.contains("n3 has run without n1, n2"));
}

#[test]
fn obstacles_are_refused() {
    let refusal = |second: Facts| try_with(&[fresh(1), second], &[], "").unwrap_err();
    let full = Facts { disk_of_copies: Disk { device: 2, ..Disk::default() }, ..fresh(2) };
    assert!(refusal(full).contains("n2 needs 2 MiB on the disk of /var/tmp"));
    let dying = Facts { disk: Disk { is_read_only: true, ..fresh(2).disk }, ..fresh(2) };
    assert!(refusal(dying).contains("n2 can't write to its datastore"));
    let with_sudo_rs = |version: &str| Facts { version: version.into(), sudo: "sudo-rs 0.2.15".into(), ..fresh(2) };
    assert!(refusal(with_sudo_rs("1.34.1")).contains("can't start with the sudo-rs of n2"));
    assert!(try_with(&[fresh(1), with_sudo_rs("1.35.0")], &[], "").is_ok());
    assert!(refusal(with(fresh(2), |folder| folder.certificate = Some("other".to_owned()))).contains("n1 against n2"));
    assert!(try_with(&[node(1, vec![], vec![])], &[], "").unwrap_err().contains("restore a backup"));
    let by_hand =
        diagnose(&[Facts { is_in_use: true, ..fresh(1) }], &[Status::Stopped], "", &[], |_| Ok(Integrity::Whole));
    assert!(by_hand.unwrap_err().message().contains("a process uses its datastore"));
}

#[test]
fn writes_after_the_question_are_kept_or_stop_the_run() {
    let plan = try_with(&[fresh(1), fresh(2), fresh(3)], &[], "").unwrap().plan;
    let longer = with(fresh(2), |folder| folder.segments[2] = open(193..=230));
    assert_eq!(rebuild::recipe(&[fresh(1), longer, fresh(3)], &plan).unwrap().source, "n2");
    let forked = with(fresh(2), |folder| folder.segments[2].runs = vec![writes(3, 193..=200)]);
    assert!(rebuild::recipe(&[fresh(1), forked.clone(), fresh(3)], &plan).is_err());

    assert!(prove::require_data(&fresh(2), &plan).is_ok());
    let other = with(fresh(2), |folder| folder.segments[2].runs = vec![writes(3, 193..=240)]);
    assert!([forked, other, stale(2)].iter().all(|facts| prove::require_data(facts, &plan).is_err()));
}

#[test]
fn damaged_files_are_named_and_left_out_of_the_rebuild() {
    let damaged = with(fresh(1), |folder| (folder.snapshots[1].members, folder.segments[0].is_torn) = (None, true));
    let facts = [damaged, stale(3)];
    let found = check(&facts, "n1", 226, "snapshot-2-192-1.meta is missing or damaged");
    assert!(found.summary.contains("65-128 is damaged"), "{}", found.summary);
    assert_eq!(found.plan.lost, Some(0));
    let recipe = rebuild::recipe(&facts, &found.plan).unwrap();
    assert_eq!((recipe.snapshot.as_deref(), recipe.first), (Some("snapshot-2-128-1"), 129));
}

#[test]
fn whole_and_equal_datastores_point_to_another_cause() {
    let found = check(&[fresh(1), fresh(2), fresh(3)], "n1", 226, "n1 has the newest data, and nothing is lost");
    assert!(found.summary.contains("All datastores are whole and equal"), "{}", found.summary);
}

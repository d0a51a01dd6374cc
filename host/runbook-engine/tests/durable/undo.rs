//! What a run did is taken back: after failures at every change, and with the undo itself cut off after every record.

use std::sync::{Arc, Mutex};

use runbook_engine::drill::{Drill, Faults, Point};
use runbook_engine::journal::Watcher;
use runbook_engine::run::UndoRequest;
use runbook_model::event::{Event, Record, RunOutcome, Verb};
use tokio_util::sync::CancellationToken;

use super::programs::{self, world};
use super::{How, Run, common, in_a_folder, runbook};
use runbook_world::{Node, Thing};

pub(crate) const STEPS: &str = r#"
[[step]]
id = "a"
uses = "t/odd"
on = "all"
with = { name = "a" }
[[step]]
id = "b"
uses = "t/odd"
on = "n1"
with = { name = "b" }
[[step]]
id = "shop"
uses = "t/shop"
cluster = "c"
with = { name = "shop" }
"#;

#[tokio::test(start_paused = true)]
async fn an_undo_leaves_the_world_as_it_was_and_can_be_undone_itself() {
    let runbook = runbook("", STEPS);
    let before = programs::end(&world());
    in_a_folder(world(), &runbook, async |run| {
        run.go(Verb::Exec, None).await.expect("the journal is written");
        let after = run.end();
        assert_ne!(after, before);
        let (ended, unwound) = run.undo(&UndoRequest::default(), None).await.expect("the journal is written");
        assert_eq!((ended.outcome, unwound.stuck), (RunOutcome::Succeeded, None));
        assert_eq!(run.end(), before);
        let (_, again) = run.undo(&UndoRequest::default(), None).await.expect("the journal is written");
        assert_eq!(again.undone, 0, "there is nothing left to undo");

        let redo = UndoRequest { redo: true, ..UndoRequest::default() };
        let (ended, unwound) = run.undo(&redo, None).await.expect("the journal is written");
        assert_eq!((ended.outcome, unwound.stuck), (RunOutcome::Succeeded, None));
        assert_eq!(run.end(), after);
        run.undo(&UndoRequest::default(), None).await.expect("the journal is written");
        assert_eq!(run.end(), before);
        // What was taken back is done again by a resume.
        run.succeeds(Verb::Resume).await;
        assert_eq!(run.end(), after);
    })
    .await;
}

/// Cancels an undo once it has taken something back.
#[derive(Default)]
struct Impatient(Mutex<CancellationToken>);

impl Watcher for Impatient {
    fn record(&self, record: &Record) {
        if matches!(record.event, Event::TakenBack { .. }) {
            self.0.lock().expect("nobody panics").cancel();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_undo_that_is_cancelled_stops_and_can_be_gone_on_with() {
    let runbook = runbook("", STEPS);
    let before = programs::end(&world());
    in_a_folder(world(), &runbook, async |mut run| {
        run.go(Verb::Exec, None).await.expect("the journal is written");
        let person = Arc::new(Impatient::default());
        run.watcher = Some(Arc::clone(&person) as _);
        let engine = run.engine(Verb::Undo, None);
        *person.0.lock().expect("nobody panics") = engine.session.cancel().clone();
        let undone = engine.undo(&runbook, &UndoRequest::default(), common::header()).await;
        drop(engine);
        run.after_a_session(None).await;
        let (ended, unwound) = undone.expect("the journal is written");
        assert_eq!((ended.outcome, unwound.undone, unwound.cancelled), (RunOutcome::Stuck, 1, true));
        assert_ne!(run.end(), before);
        let (ended, unwound) = run.undo(&UndoRequest::default(), None).await.expect("the journal is written");
        assert_eq!((ended.outcome, unwound.stuck), (RunOutcome::Succeeded, None));
        assert_eq!(run.end(), before);
    })
    .await;
}

/// A claim that was made anew in the place of one that cannot come back: without it there would be none at all.
#[tokio::test(start_paused = true)]
async fn what_took_the_place_of_deleted_data_stays_with_all_that_belongs_to_it() {
    for (with, taken_back) in [("", 0), ("with = { anew = false }", 3)] {
        let steps = format!("[[step]]\nid = \"renew\"\nuses = \"t/renew\"\ncluster = \"c\"\n{with}\n");
        in_a_folder(world(), &runbook("", &steps), async |run| {
            run.go(Verb::Exec, None).await.expect("the journal is written");
            let after = run.end();
            let (ended, unwound) = run.undo(&UndoRequest::default(), None).await.expect("the journal is written");
            assert_eq!((ended.outcome, unwound.stuck), (RunOutcome::Succeeded, None));
            assert_eq!((unwound.undone, unwound.left), (taken_back, 4 - taken_back));
            assert_eq!(run.end() == after, taken_back == 0);
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn one_step_is_taken_back_alone() {
    let runbook = runbook("", STEPS);
    in_a_folder(world(), &runbook, async |run| {
        run.go(Verb::Exec, None).await.expect("the journal is written");
        let what = UndoRequest { step: Some("b".into()), ..UndoRequest::default() };
        run.undo(&what, None).await.expect("the journal is written");
        let trees = run.end();
        let has = |path: &str| trees.contains_key(&Thing::Path("n1".into(), path.into()));
        assert!(has("/srv/a/done") && !has("/srv/b"), "{trees:?}");
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn an_undo_that_is_cut_off_anywhere_comes_to_the_same_end() {
    let runbook = runbook("", STEPS);
    let before = programs::end(&world());
    let (first, last) = in_a_folder(world(), &runbook, async |run| {
        run.go(Verb::Exec, None).await.expect("the journal is written");
        let first = run.history().records;
        run.undo(&UndoRequest::default(), None).await.expect("the journal is written");
        (first, run.history().records)
    })
    .await;
    for after in first + 1..=last {
        for how in [How::Before, How::After] {
            in_a_folder(world(), &runbook, async |run| {
                run.go(Verb::Exec, None).await.expect("the journal is written");
                if run.undo(&UndoRequest::default(), Some((after, how))).await.is_err() {
                    let (ended, unwound) =
                        run.undo(&UndoRequest::default(), None).await.expect("the journal is written");
                    assert_eq!((ended.outcome, unwound.stuck), (RunOutcome::Succeeded, None), "{after} {how:?}");
                }
                assert_eq!(run.end(), before, "cut after record {after}, {how:?}");
            })
            .await;
        }
    }
}

/// Whoever thinks better of an undo that broke off gets back what it had taken away already.
#[tokio::test(start_paused = true)]
async fn an_undo_that_is_cut_off_anywhere_can_be_followed_by_a_resume() {
    let step = |id: &str, with: &str| {
        format!("[[step]]\nid = \"{id}\"\nuses = \"t/write\"\non = \"n1\"\nwith = {{ path = \"/srv/app{with} }}\n")
    };
    let runbook = runbook("", &(step("folder", "\"") + &step("file", "/file\", content = \"1\"")));
    let (end, made) = in_a_folder(world(), &runbook, async |run| {
        run.succeeds(Verb::Exec).await;
        let records = run.records();
        let last = records.iter().rfind(|record| matches!(record.event, Event::Changed { .. }));
        (run.end(), last.expect("it changes something").seq)
    })
    .await;
    // The run has ended, or it broke off when all was changed.
    for cut in [None, Some((made, How::Before))] {
        let (first, last) = in_a_folder(world(), &runbook, async |run| {
            let _ = run.go(Verb::Exec, cut).await;
            let first = run.history().records;
            run.undo(&UndoRequest::default(), None).await.expect("the journal is written");
            (first, run.history().records)
        })
        .await;
        for after in first + 1..=last {
            for how in [How::Before, How::After] {
                in_a_folder(world(), &runbook, async |run| {
                    let _ = run.go(Verb::Exec, cut).await;
                    let _ = run.undo(&UndoRequest::default(), Some((after, how))).await;
                    run.succeeds(Verb::Resume).await;
                    assert_eq!(run.end(), end, "{cut:?}, the undo cut after record {after}, {how:?}");
                    assert!(!run.history().state.holds_targets(), "{cut:?}, {after}, {how:?}");
                })
                .await;
            }
        }
    }
}

/// A change that was on its way when the run broke off is not in doubt any more, though it stays.
#[tokio::test(start_paused = true)]
async fn what_an_undo_leaves_as_it_is_holds_no_target() {
    let step = "[[step]]\nid = \"a\"\nuses = \"t/write\"\non = \"n1\"\nundo = \"none\"\nwith = { path = \"/srv/a\" }\n";
    let runbook = runbook("", step);
    let intent = in_a_folder(world(), &runbook, async |run| {
        run.succeeds(Verb::Exec).await;
        let records = run.records();
        records.iter().find(|record| matches!(record.event, Event::Intended { .. })).expect("a change").seq
    })
    .await;
    for (how, left) in [(How::Before, 0), (How::After, 1)] {
        in_a_folder(world(), &runbook, async |run| {
            run.go(Verb::Exec, Some((intent, how))).await.expect_err("it is cut off");
            assert_eq!(run.history().state.in_doubt().count(), 1);
            let (ended, unwound) = run.undo(&UndoRequest::default(), None).await.expect("the journal is written");
            assert_eq!((ended.outcome, unwound.stuck, unwound.left), (RunOutcome::Succeeded, None, left), "{how:?}");
            assert!(!run.history().state.holds_targets(), "{how:?}");
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_failure_at_any_change_is_unwound() {
    let before = programs::end(&world());
    for top in ["on_failure = \"undo_run\"", "on_failure = \"undo_step\""] {
        let runbook = runbook(top, STEPS);
        for call in 1..=16 {
            in_a_folder(world(), &runbook, async |run| {
                let fail = vec![Point { step: "b".into(), call: Some(call) }];
                let faults = Faults { fail, ..Faults::default() };
                let engine = run.engine_on(Verb::Exec, None, |journal| {
                    std::sync::Arc::new(Drill::new(run.world.clone(), journal.clone(), faults))
                });
                let ended = engine.run(&runbook, common::inputs(&runbook), common::header()).await.expect("written");
                drop(engine);
                if ended.outcome == RunOutcome::Succeeded {
                    // That call is no change.
                    return;
                }
                assert_eq!(ended.outcome, RunOutcome::Failed, "{top}, call {call}");
                let trees = run.end();
                if top.contains("undo_run") {
                    assert_eq!(trees, before, "{top}, call {call}");
                } else {
                    let of_b = |thing: &&Thing| matches!(thing, Thing::Path(_, path) if path.starts_with("/srv/b"));
                    assert_eq!(trees.keys().find(of_b), None, "{top}, call {call}");
                    assert!(trees.contains_key(&Thing::Path("n2".into(), "/srv/a/done".into())));
                }
            })
            .await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn what_somebody_else_changed_is_not_overwritten_unless_asked() {
    let runbook = runbook("", STEPS);
    in_a_folder(world(), &runbook, async |run| {
        run.go(Verb::Exec, None).await.expect("the journal is written");
        {
            let mut state = run.world.state();
            let machine = state.machines.get_mut("n1").expect("a machine");
            machine.tree.put("/srv/b/conf", Node::file("mine", 0o640));
        }
        let (ended, unwound) = run.undo(&UndoRequest::default(), None).await.expect("the journal is written");
        assert_eq!(ended.outcome, RunOutcome::Stuck);
        assert!(unwound.stuck.is_some_and(|why| why.contains("/srv/b/conf is not as it was left")));
        assert!(run.history().stuck.values().all(|stuck| !stuck.manual.is_empty()));
        let force = UndoRequest { force: true, ..UndoRequest::default() };
        let (ended, _) = run.undo(&force, None).await.expect("the journal is written");
        assert_eq!(ended.outcome, RunOutcome::Succeeded);
        assert_eq!(run.end(), programs::end(&world()));
    })
    .await;
}

const CREATES: &str =
    "[[step]]\nid = \"a\"\nuses = \"t/fit\"\non = \"n1\"\nwith = { name = \"a\", path = \"/etc/made\" }\n";

fn made(run: &Run<'_>) -> Option<Node> {
    run.world.state().machines["n1"].tree.get("/etc/made").cloned()
}

/// Somebody adds a line to the file, if it's there.
fn write_to_made(run: &Run<'_>) -> bool {
    let is_there = made(run).is_some();
    if is_there {
        let mut state = run.world.state();
        state.machines.get_mut("n1").expect("a host").tree.put("/etc/made", Node::file("ours\ntheirs\n", 0o644));
    }
    is_there
}

#[tokio::test(start_paused = true)]
async fn wherever_a_run_is_cut_off_its_undo_keeps_what_somebody_wrote_afterwards() {
    let runbook = runbook("", CREATES);
    let records = in_a_folder(world(), &runbook, async |run| {
        run.succeeds(Verb::Exec).await;
        run.records().len() as u64
    })
    .await;
    let mut written = 0;
    for (cut, how) in (1..records).flat_map(|cut| [(cut, How::Before), (cut, How::After)]) {
        for resumes in [false, true] {
            written += in_a_folder(world(), &runbook, async |run| {
                let _ = run.go(Verb::Exec, Some((cut, how))).await;
                if !write_to_made(&run) {
                    return 0;
                }
                let theirs = made(&run);
                if resumes {
                    run.succeeds(Verb::Resume).await;
                }
                let (ended, _) = run.undo(&UndoRequest::default(), None).await.expect("the journal is written");
                assert_eq!((ended.outcome, made(&run)), (RunOutcome::Stuck, theirs), "{cut} {how:?} {resumes}");
                let forced = UndoRequest { force: true, ..UndoRequest::default() };
                let (ended, _) = run.undo(&forced, None).await.expect("the journal is written");
                assert_eq!((ended.outcome, made(&run)), (RunOutcome::Succeeded, None), "{cut} {how:?} {resumes}");
                1
            })
            .await;
        }
    }
    assert!(written >= 10, "{written}");
}

#[tokio::test(start_paused = true)]
async fn wherever_a_guarded_undo_is_cut_off_it_goes_on_and_runs_its_command_once() {
    let runbook = runbook("", CREATES);
    let (first, last) = in_a_folder(world(), &runbook, async |run| {
        run.succeeds(Verb::Exec).await;
        let first = run.records().len() as u64 + 1;
        run.undo(&UndoRequest::default(), None).await.expect("the journal is written");
        (first, run.records().len() as u64)
    })
    .await;
    for (cut, how) in (first..last).flat_map(|cut| [(cut, How::Before), (cut, How::After)]) {
        in_a_folder(world(), &runbook, async |run| {
            run.succeeds(Verb::Exec).await;
            let _ = run.undo(&UndoRequest::default(), Some((cut, how))).await;
            let (ended, unwound) = run.undo(&UndoRequest::default(), None).await.expect("the journal is written");
            assert_eq!(
                (ended.outcome, made(&run), unwound.notes),
                (RunOutcome::Succeeded, None, vec![]),
                "{cut} {how:?}"
            );
            assert_eq!(run.ran().get("n1: rm -f /etc/made"), Some(&1), "{cut} {how:?}");
        })
        .await;
    }
}

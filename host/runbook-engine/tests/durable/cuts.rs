//! The process ends after every single record, with what is on its way done or not done; then the run is resumed.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use runbook_language::plan::Runbook;
use runbook_model::event::{Event, RunOutcome, Verb};
use runbook_model::redact::Redactor;
use runbook_traits::backend::{RunLiveness, RunRegistry};
use runbook_world::Node;

use super::programs::{Things, world};
use super::{How, Run, in_a_folder, runbook};

const MINUTE: Duration = Duration::from_secs(60);

pub(crate) const STEPS: &str = r#"
[[step]]
id = "first"
uses = "t/odd"
on = "all"
with = { name = "first", burns = true }
[[step]]
id = "beside"
needs = []
uses = "t/odd"
on = "n1"
with = { name = "beside", list = "/etc/other" }
[[step]]
id = "shop"
uses = "t/shop"
cluster = "c"
with = { name = "shop" }
[[step]]
id = "maintenance"
[[step.do]]
id = "pause"
uses = "t/pause"
on = "n2"
with = { name = "app" }
[[step.do]]
id = "work"
uses = "t/odd"
on = "n2"
with = { name = "work", burns = true }
[[step]]
id = "last"
uses = "t/odd"
on = "n1"
with = { name = "{{ steps.work.outputs.lines }}", burns = true }
[[step]]
id = "folder"
uses = "t/write"
on = "n1"
with = { path = "/srv/folder" }
[[step]]
id = "file"
uses = "t/write"
on = "n1"
with = { path = "/srv/folder/file", content = "1" }
[[step]]
id = "other"
uses = "t/write"
on = "n1"
with = { path = "/srv/folder/other", content = "2" }
"#;

/// Before the resume: nothing; or another controller was at work everywhere, and is gone; or days went by, and somebody set the clock back.
async fn time_goes_by(run: &Run<'_>, cut: u64) {
    match cut % 3 {
        0 => {}
        1 => {
            tokio::time::sleep(16 * MINUTE).await;
            for target in ["n1", "n2", "c"] {
                assert!(run.world.visit(target, "another", 30 * MINUTE), "nobody holds {target} any more");
            }
            tokio::time::sleep(31 * MINUTE).await;
        }
        _ => {
            tokio::time::sleep(3 * 24 * 60 * MINUTE).await;
            run.clock.set_by(-4 * 24 * 60 * 60 * 1000);
        }
    }
}

async fn undisturbed(runbook: &Runbook) -> (Things, std::collections::BTreeMap<String, usize>, u64) {
    in_a_folder(world(), runbook, async |run| {
        run.succeeds(Verb::Exec).await;
        assert!(!run.history().state.holds_targets());
        (run.end(), run.ran(), run.history().records)
    })
    .await
}

#[tokio::test(start_paused = true)]
async fn a_run_that_is_cut_off_anywhere_comes_to_the_same_end() {
    let runbook = runbook("", STEPS);
    let (end, ran, records) = undisturbed(&runbook).await;
    assert!(records > 60, "there is something to be cut: {records}");
    for after in 1..=records {
        for how in [How::Before, How::After] {
            in_a_folder(world(), &runbook, async |run| {
                let first = run.go(Verb::Exec, Some((after, how))).await;
                // Steps beside each other come in any order, so a run may be a little shorter.
                if first.is_ok_and(|ended| ended.outcome == RunOutcome::Succeeded) {
                    return;
                }
                time_goes_by(&run, after).await;
                assert_eq!(run.outcome(Verb::Resume).await, RunOutcome::Succeeded, "cut after record {after}, {how:?}");
                assert_eq!(run.end(), end, "cut after record {after}, {how:?}");
                let mut again = run.ran();
                // A service may be started once more, nothing else.
                again.retain(|line, _| !line.contains("restart") && !line.contains("resume"));
                let mut once = ran.clone();
                once.retain(|line, _| !line.contains("restart") && !line.contains("resume"));
                assert_eq!(again, once, "cut after record {after}, {how:?}");
                assert!(!run.history().state.holds_targets());
            })
            .await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn what_somebody_writes_between_a_crash_and_the_resume_stays() {
    let step =
        "[[step]]\nid = \"note\"\nuses = \"t/write\"\non = \"n1\"\nwith = { path = \"/srv/old/note\", more = \"!\" }\n";
    let runbook = runbook("", step);
    let read = in_a_folder(world(), &runbook, async |run| {
        run.succeeds(Verb::Exec).await;
        let records = run.records();
        let read = records.iter().find(|record| matches!(record.event, Event::Looked { .. }));
        read.expect("it reads what is there").seq
    })
    .await;
    in_a_folder(world(), &runbook, async |run| {
        run.go(Verb::Exec, Some((read, How::Before))).await.expect_err("it is cut off");
        let note = |run: &Run<'_>| run.world.state().machines["n1"].tree.read("/srv/old/note").map(<[u8]>::to_vec);
        assert_eq!(note(&run).expect("it is there"), b"keep me");
        let edited = Node::file("mine", 0o600);
        run.world.state().machines.get_mut("n1").expect("a machine").tree.put("/srv/old/note", edited);
        run.succeeds(Verb::Resume).await;
        assert_eq!(note(&run).expect("it is there"), b"mine!");
    })
    .await;
}

/// The journal has the token of the secret where the number stood.
#[tokio::test(start_paused = true)]
async fn a_number_that_a_secret_has_too_is_the_same_after_a_resume() {
    let step = |id: &str, content: &str| {
        format!(
            "[[step]]\nid = \"{id}\"\nuses = \"t/write\"\non = \"n1\"\nwith = {{ path = \"/srv/{id}\", content = \"{content}\" }}\n"
        )
    };
    let runbook = runbook("", &(step("first", "1") + &step("second", "number {{ steps.first.outputs.id }}")));
    let redactor = Redactor::new(&[("pin".to_owned(), "4711".to_owned())].into());
    let ended = in_a_folder(world(), &runbook, async |run| {
        let run = Run { redactor: redactor.clone(), ..run };
        run.succeeds(Verb::Exec).await;
        let records = run.records();
        records.iter().find(|record| matches!(record.event, Event::StepFinished { .. })).expect("it ended").seq
    })
    .await;
    in_a_folder(world(), &runbook, async |run| {
        let run = Run { redactor, ..run };
        run.go(Verb::Exec, Some((ended, How::Before))).await.expect_err("it is cut off");
        run.succeeds(Verb::Resume).await;
        assert!(!run.text().contains("\"id\":4711"), "it is a secret");
        assert_eq!(run.world.state().machines["n1"].tree.read("/srv/second").expect("it is there"), b"number 4711");
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_run_that_is_cut_off_again_and_again_comes_to_the_same_end() {
    let runbook = runbook("", STEPS);
    let (end, _, _) = undisturbed(&runbook).await;
    for stride in [12, 17, 30] {
        in_a_folder(world(), &runbook, async |run| {
            let mut after = stride;
            for session in 0..200 {
                let verb = if session == 0 { Verb::Exec } else { Verb::Resume };
                let how = if session % 2 == 0 { How::After } else { How::Before };
                match run.go(verb, Some((after, how))).await {
                    Ok(ended) => {
                        assert_eq!(ended.outcome, RunOutcome::Succeeded);
                        assert_eq!(run.end(), end, "cut after every {stride} records");
                        return;
                    }
                    Err(_) => after = run.history().records + stride,
                }
            }
            panic!("it does not come to its end, cut after every {stride} records");
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_program_that_was_cut_off_itself_is_never_run_again_on_a_guess() {
    let runbook = runbook("", STEPS);
    let (end, _, records) = undisturbed(&runbook).await;
    let mut stuck = 0;
    for after in 1..=records {
        in_a_folder(world(), &runbook, async |run| {
            let first = run.go(Verb::Exec, Some((after, How::During))).await;
            if first.is_ok() {
                return;
            }
            match run.outcome(Verb::Resume).await {
                RunOutcome::Succeeded => {}
                RunOutcome::Stuck => {
                    stuck += 1;
                    let history = run.history();
                    assert!(history.state.holds_targets());
                    assert!(!history.stuck.is_empty());
                    assert!(history.stuck.values().all(|stuck| stuck.why.contains("has not ended")));
                }
                other => panic!("cut after record {after}: {other:?}"),
            }
            for (line, count) in run.ran() {
                let may_repeat = line.contains("restart") || line.contains("resume");
                assert!(count == 1 || may_repeat, "cut after record {after}: {line} {count} times");
            }
            if run.history().state.finished() == Some(RunOutcome::Succeeded) {
                assert_eq!(run.end(), end, "cut after record {after}");
            }
        })
        .await;
    }
    assert!(stuck >= 4, "there are programs that only a person can tell of: {stuck}");
}

/// Every run that is met stands so.
struct All(RunLiveness);

impl RunRegistry for All {
    fn liveness(&self, _: &str, _: u32) -> RunLiveness {
        self.0.clone()
    }
}

#[tokio::test(start_paused = true)]
async fn a_run_that_died_in_its_goodbye_holds_nobody_up() {
    let next = "[[step]]\nid = \"next\"\nuses = \"t/odd\"\non = \"all\"\nwith = { name = \"next\", burns = true }\n";
    let (runbook, next_runbook) = (runbook("", STEPS), runbook("", next));
    in_a_folder(world(), &runbook, async |run| {
        // It does not come to give its targets back.
        run.succeeds(Verb::Exec).await;
        for (number, standing) in
            [RunLiveness::Foreign, RunLiveness::Running, RunLiveness::Unfinished, RunLiveness::Over]
                .into_iter()
                .enumerate()
        {
            let is_over = standing == RunLiveness::Over;
            let folder = run.folder.with_extension(number.to_string());
            let next = Run { runs: Arc::new(All(standing)), ..run.another(&folder, &next_runbook, "next") };
            let before = run.end();
            let outcome = next.outcome(Verb::Exec).await;
            let records = next.records();
            let taken = records.iter().filter_map(|record| match &record.event {
                Event::TookOver { target, run, session: 1, .. } => Some((target.as_str(), run.as_str())),
                _ => None,
            });
            let taken: BTreeSet<_> = taken.collect();
            if is_over {
                assert_eq!(outcome, RunOutcome::Succeeded);
                assert_eq!(taken, BTreeSet::from([("n1", "r"), ("n2", "r")]));
            } else {
                assert_eq!(outcome, RunOutcome::Failed);
                assert_eq!(taken, BTreeSet::new());
                assert_eq!(next.end(), before, "nothing was touched");
            }
        }
    })
    .await;
}

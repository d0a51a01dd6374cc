//! Steps that are due after changes of others: carried out once after all of them, whatever ends a run, and whoever goes on.

use std::collections::BTreeMap;
use std::time::Duration;

use runbook_engine::run::UndoRequest;
use runbook_language::plan::Runbook;
use runbook_model::event::{RunOutcome, StepOutcome, Verb};

use super::programs::world;
use super::{How, Run, in_a_folder, runbook};

const STEPS: &str = r#"
[[step]]
id = "conf"
uses = "t/odd"
on = "all"
for_each = ["a", "b"]
with = { name = "conf{{ item }}" }
[[step]]
id = "unit"
uses = "t/odd"
on = "n1"
with = { name = "unit" }
[[step]]
id = "middle"
uses = "t/odd"
on = "n2"
with = { name = "middle", fails = FAILS }
[[step]]
id = "reload"
uses = "t/reload"
on = "all"
after_change_of = ["conf", "unit"]
with = { name = "app" }
"#;

fn steps(fails: bool) -> Runbook {
    runbook("", &STEPS.replace("FAILS", &fails.to_string()))
}

/// How often the service was reloaded, by host.
fn reloads(run: &Run<'_>) -> BTreeMap<String, usize> {
    let of_reload = |(line, count): (String, usize)| {
        let host = line.strip_suffix(": burn /var/reloads app")?;
        Some((host.to_owned(), count))
    };
    run.ran().into_iter().filter_map(of_reload).collect()
}

fn each(count: usize) -> BTreeMap<String, usize> {
    ["n1", "n2"].map(|host| (host.to_owned(), count)).into()
}

/// How a step ended on a host, and why.
fn ended(run: &Run<'_>, step: &str, host: &str) -> (StepOutcome, String) {
    let history = run.history();
    let mut of_step = history.instances.iter().filter(|(at, _)| at.step == step && at.host.as_deref() == Some(host));
    let ended = of_step.next().and_then(|(_, past)| past.ended.clone()).expect("it ended");
    (ended.outcome, ended.reason.unwrap_or_default())
}

/// Until nobody holds the machines any more.
async fn leases_end() {
    tokio::time::sleep(Duration::from_secs(16 * 60)).await;
}

#[tokio::test(start_paused = true)]
async fn it_is_carried_out_once_wherever_the_run_breaks_off() {
    let runbook = steps(false);
    let last = in_a_folder(world(), &runbook, async |run| {
        run.succeeds(Verb::Exec).await;
        assert_eq!(reloads(&run), each(1));
        assert_eq!(ended(&run, "reload", "n2"), (StepOutcome::Changed, "since conf changed".to_owned()));
        run.history().records
    })
    .await;
    for after in 1..last {
        for how in [How::Before, How::After] {
            in_a_folder(world(), &runbook, async |run| {
                if run.go(Verb::Exec, Some((after, how))).await.is_err() {
                    assert_eq!(
                        run.outcome(Verb::Resume).await,
                        RunOutcome::Succeeded,
                        "cut after record {after}, {how:?}"
                    );
                }
                assert_eq!(reloads(&run), each(1), "cut after record {after}, {how:?}");
            })
            .await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn it_stays_due_for_the_next_run_wherever_one_is_given_up() {
    let runbook = steps(false);
    let last = in_a_folder(world(), &runbook, async |run| {
        run.go(Verb::Exec, None).await.expect("the journal is written");
        run.history().records
    })
    .await;
    for after in 1..last {
        in_a_folder(world(), &runbook, async |run| {
            let _ = run.go(Verb::Exec, Some((after, How::After))).await;
            leases_end().await;
            let folder = run.folder.with_extension("next");
            let next = run.another(&folder, &runbook, "next");
            assert_eq!(next.outcome(Verb::Exec).await, RunOutcome::Succeeded, "given up after record {after}");
            let counts = reloads(&run);
            // Once more only where nobody lived to note that it was done.
            assert!(counts.len() == 2 && counts.values().all(|count| (1..=2).contains(count)), "{after}: {counts:?}");
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_failure_in_between_does_not_make_it_forgotten() {
    let (fails, mended) = (steps(true), steps(false));
    in_a_folder(world(), &fails, async |run| {
        assert_eq!(run.outcome(Verb::Exec).await, RunOutcome::Failed);
        assert_eq!(reloads(&run), BTreeMap::new());
        leases_end().await;
        let folders = ["plan", "next", "last"].map(|name| run.folder.with_extension(name));
        let plan = run.another(&folders[0], &mended, "plan");
        plan.go(Verb::Plan, None).await.expect("the journal is written");
        let (outcome, why) = ended(&plan, "reload", "n1");
        assert_eq!(outcome, StepOutcome::Changed);
        assert!(
            why.contains("since unit changed in the run r") || why.contains("since conf changed in the run r"),
            "{why}"
        );
        let next = run.another(&folders[1], &mended, "next");
        next.succeeds(Verb::Exec).await;
        assert_eq!(reloads(&run), each(1));
        leases_end().await;
        // Now nothing is due any more.
        let last = run.another(&folders[2], &mended, "last");
        last.succeeds(Verb::Exec).await;
        assert_eq!(reloads(&run), each(1));
        let (outcome, why) = ended(&last, "reload", "n1");
        assert_eq!(outcome, StepOutcome::Skipped);
        assert!(why.contains("conf, unit"), "{why}");
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_plan_says_what_makes_it_due() {
    let runbook = steps(false);
    in_a_folder(world(), &runbook, async |run| {
        run.go(Verb::Plan, None).await.expect("the journal is written");
        let (outcome, why) = ended(&run, "reload", "n2");
        assert_eq!(outcome, StepOutcome::Changed);
        assert!(why.starts_with("since conf would change"), "{why}");
        assert_eq!(reloads(&run), BTreeMap::new());
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn an_undo_of_the_change_makes_it_due_again() {
    let runbook = steps(false);
    in_a_folder(world(), &runbook, async |run| {
        run.go(Verb::Exec, None).await.expect("the journal is written");
        let what = UndoRequest { step: Some("unit".into()), ..UndoRequest::default() };
        let (ended, _) = run.undo(&what, None).await.expect("the journal is written");
        assert_eq!(ended.outcome, RunOutcome::Succeeded);
        run.go(Verb::Resume, None).await.expect("the journal is written");
        assert_eq!(reloads(&run), BTreeMap::from([("n1".to_owned(), 2), ("n2".to_owned(), 1)]));
    })
    .await;
}

//! Steps that each change one file: one change at a time is under way, and a failure stops what comes after it.

use runbook_engine::run::UndoRequest;
use runbook_model::event::{Event, Record, RunOutcome, Verb};
use runbook_world::Node;

use super::programs::{self, world};
use super::{How, in_a_folder, runbook};

const STEPS: &str = r#"
[[step]]
id = "there"
uses = "t/write"
on = "n1"
with = { path = "/srv/old" }
[[step]]
id = "app"
uses = "t/write"
on = "n1"
with = { path = "/srv/app" }
[[step]]
id = "conf"
uses = "t/write"
on = "n1"
with = { path = "/srv/app/conf" }
[[step]]
id = "one"
uses = "t/write"
on = "n1"
with = { path = "/srv/app/conf/one", content = "1" }
[[step]]
id = "note"
uses = "t/write"
on = "n1"
with = { path = "/srv/old/note", more = "!" }
[[step]]
id = "two"
uses = "t/write"
on = "n1"
with = { path = "/srv/app/conf/two", content = "2" }
[[step]]
id = "deep"
uses = "t/write"
on = "n1"
with = { path = "/srv/app/deep/er" }
[[step]]
id = "again"
uses = "t/write"
on = "n1"
with = { path = "/srv/app/conf/one", more = "+" }
[[step]]
id = "last"
uses = "t/write"
on = "n1"
with = { path = "/srv/app/last", content = "{{ steps.again.outputs.path }}" }
"#;

/// How many changes were intended and had not come back, at most.
fn most_at_once(records: &[Record]) -> usize {
    let (mut now, mut most) = (0_usize, 0);
    for record in records {
        match &record.event {
            Event::Intended { .. } => now += 1,
            Event::Changed { .. } => now -= 1,
            _ => {}
        }
        most = most.max(now);
    }
    most
}

#[tokio::test(start_paused = true)]
async fn changes_are_made_one_at_a_time_and_survive_a_cut_anywhere() {
    let runbook = runbook("", STEPS);
    let before = programs::end(&world());
    let (end, length) = in_a_folder(world(), &runbook, async |run| {
        run.succeeds(Verb::Exec).await;
        assert_eq!(most_at_once(&run.records()), 1);
        (run.end(), run.records().len() as u64)
    })
    .await;

    for (after, how) in (1..=length).flat_map(|after| [(after, How::Before), (after, How::After)]) {
        for resumes in [false, true] {
            in_a_folder(world(), &runbook, async |run| {
                // It doesn't matter whether it got as far as its end.
                let _ = run.go(Verb::Exec, Some((after, how))).await;
                let place = format!("cut {how:?} record {after}");
                if resumes {
                    run.succeeds(Verb::Resume).await;
                    assert_eq!(run.end(), end, "{place}");
                    assert!(!run.history().state.holds_targets(), "{place}");
                }
                let (ended, unwound) = run.undo(&UndoRequest::default(), None).await.expect("written");
                assert_eq!((ended.outcome, unwound.stuck), (RunOutcome::Succeeded, None), "{place}");
                assert_eq!(run.end(), before, "{place}");
            })
            .await;
        }
    }
}

/// A step that writes a file.
fn step(id: &str, with: &str) -> String {
    format!("[[step]]\nid = \"{id}\"\nuses = \"t/write\"\non = \"n1\"\nwith = {{ {with} }}\n")
}

#[tokio::test(start_paused = true)]
async fn an_old_content_that_cannot_be_saved_stops_its_own_step_alone() {
    let ids = ["first", "big", "last"];
    let steps = ids.map(|id| step(id, &format!("path = \"/srv/{id}\", content = \"new\"")));
    let runbook = runbook("", &steps.concat());
    for (which, made) in [("big", 1), ("first", 0)] {
        in_a_folder(world(), &runbook, async |run| {
            // Old content of this size is a file of its own, in a folder that cannot be made here.
            let old = Node::file("x".repeat(100 << 10), 0o600);
            run.world.state().machines.get_mut("n1").expect("a machine").tree.put(&format!("/srv/{which}"), old);
            std::fs::create_dir_all(run.folder).expect("our own folder");
            std::fs::write(run.folder.join("blobs"), "").expect("our own folder");
            assert_eq!(run.outcome(Verb::Exec).await, RunOutcome::Failed);
            let history = run.history();
            assert_eq!(history.state.in_doubt().count(), 0, "{which}: {:?}", history.instances);
            let written = || {
                let state = run.world.state();
                let content = |id: &str| state.machines["n1"].tree.read(&format!("/srv/{id}")).unwrap_or_default();
                ids.into_iter().filter(|id| content(id) == b"new").count()
            };
            assert_eq!(written(), made, "{which}");
            // There is room again.
            std::fs::remove_file(run.folder.join("blobs")).expect("our own file");
            run.succeeds(Verb::Resume).await;
            assert_eq!(written(), ids.len(), "{which}");
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn what_comes_after_a_step_that_is_never_content_is_not_made() {
    let steps = STEPS.replace("more = \"!\"", "more = \"!\", grows = true");
    let runbook = runbook("", &steps);
    in_a_folder(world(), &runbook, async |run| {
        let ended = run.go(Verb::Exec, None).await.expect("the journal is written");
        assert_eq!(ended.outcome, RunOutcome::Failed);
        let state = run.world.state();
        let tree = &state.machines["n1"].tree;
        assert_eq!(tree.read("/srv/old/note").expect("it is there"), b"keep me!", "once, and a second look wants more");
        let is_there = |path: &str| tree.read(path).is_ok();
        assert!(is_there("/srv/app/conf/one") && !is_there("/srv/app/conf/two"));
    })
    .await;
}

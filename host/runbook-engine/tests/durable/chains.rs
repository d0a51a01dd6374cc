//! Changes of files that travel together: cut off at every place, with so many of them made; and with one among them that cannot be made.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use runbook_engine::backend::{Backend, CallContext, Secrets};
use runbook_engine::journal::Watcher;
use runbook_engine::run::Undo;
use runbook_model::call::*;
use runbook_model::delta;
use runbook_model::event::{Event, Record, RunOutcome, StepOutcome, Verb};
use runbook_model::redact::{self, Redactor};
use runbook_world::{Node, World};

use super::programs::{self, world};
use super::{How, Run, common, in_a_folder, runbook};

/// `deep` makes a folder above it, too, `again` changes a file that another one has changed, and `last` asks what a step gave: they do not
/// travel with the first ones.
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

/// These leave together.
const CHAIN: [&str; 5] = ["app", "conf", "one", "note", "two"];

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
async fn a_chain_that_is_cut_off_anywhere_comes_to_the_same_end() {
    let runbook = runbook("", STEPS);
    let before = programs::end(&world());
    let (end, steps, length) = in_a_folder(world(), &runbook, async |run| {
        run.succeeds(Verb::Exec).await;
        let records = run.records();
        assert_eq!(most_at_once(&records), CHAIN.len(), "they travel together");
        let ends = records.iter().filter_map(|record| match &record.event {
            Event::StepFinished { instance, outcome, .. } => Some((instance.step.clone(), *outcome)),
            _ => None,
        });
        (run.end(), ends.collect::<Vec<_>>(), records.len() as u64)
    })
    .await;
    let named: Vec<&str> = steps.iter().map(|(step, _)| step.as_str()).collect();
    assert_eq!(named, ["there", "app", "conf", "one", "note", "two", "deep", "again", "last"], "in their order");
    assert!(steps.iter().all(|(step, outcome)| (*outcome == StepOutcome::Changed) == (step != "there")), "{steps:?}");

    let mut partly = 0;
    for after in 1..=length {
        for made in 0..=u32::try_from(CHAIN.len()).expect("few") {
            for undoes in [false, true] {
                in_a_folder(world(), &runbook, async |run| {
                    let watcher = Arc::new(Arrivals { world: Arc::clone(&run.world), after, made });
                    let run = Run { watcher: Some(watcher), ..run };
                    let first = run.go(Verb::Exec, Some((after, How::After))).await;
                    let doubts = run.history().state.in_doubt().count();
                    partly += usize::from(first.is_err() && doubts > 1 && made > 0);
                    let run = Run { watcher: None, ..run };
                    let place = format!("cut after record {after}, {made} made");
                    if undoes {
                        let (ended, unwound) = run.undo(&Undo::default(), None).await.expect("written");
                        assert_eq!((ended.outcome, unwound.stuck), (RunOutcome::Succeeded, None), "{place}");
                        assert_eq!(run.end(), before, "{place}");
                        return;
                    }
                    let ended = run.go(Verb::Resume, None).await.expect("written");
                    assert_eq!(ended.outcome, RunOutcome::Succeeded, "{place}: {:?}", run.history().past);
                    assert_eq!(run.end(), end, "{place}");
                    assert!(!run.history().state.holds_targets(), "{place}");
                    run.undo(&Undo::default(), None).await.expect("written");
                    assert_eq!(run.end(), before, "{place}");
                })
                .await;
            }
        }
    }
    assert!(partly >= CHAIN.len(), "chains were cut in their middle: {partly}");
}

/// After a record, so many changes are made yet.
struct Arrivals {
    world: Arc<World>,
    after: u64,
    made: u32,
}

impl Watcher for Arrivals {
    fn record(&self, record: &Record) {
        if record.seq == self.after {
            self.world.power().arrivals = Some(self.made);
        }
    }
}

/// The steps of the chain whose changes were made, in their order.
fn order(run: &Run<'_>) -> Vec<&'static str> {
    let state = run.world.state();
    let made = state.done.iter().filter(|done| !done.touched.is_empty());
    made.filter_map(|done| CHAIN.into_iter().find(|step| done.call.as_ref().is_some_and(|call| call.0.step == *step)))
        .collect()
}

fn content(run: &Run<'_>, path: &str) -> String {
    let state = run.world.state();
    String::from_utf8_lossy(state.machines["n1"].tree.read(path).expect("it is there")).into_owned()
}

/// Somebody else writes a file when it is to be written.
pub(super) struct Meddler {
    world: Arc<World>,
    step: &'static str,
    path: &'static str,
    done: Mutex<bool>,
}

impl Meddler {
    /// Writes `path` on n1 when `step` is about to change something.
    pub(super) fn new(world: &Arc<World>, step: &'static str, path: &'static str) -> Arc<Self> {
        Arc::new(Self { world: Arc::clone(world), step, path, done: Mutex::new(false) })
    }
}

impl Watcher for Meddler {
    fn record(&self, record: &Record) {
        let Event::Intended { instance, .. } = &record.event else { return };
        let mut done = self.done.lock().expect("nobody panics");
        if instance.step == self.step && !std::mem::replace(&mut *done, true) {
            let mut state = self.world.state();
            let machine = state.machines.get_mut("n1").expect("a machine");
            machine.tree.put(self.path, Node::file("somebody else's", 0o600));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn what_comes_after_a_change_that_is_refused_is_not_made_before_it() {
    let runbook = runbook("", STEPS);
    let steps = [("app", "/srv/app"), ("note", "/srv/old/note")];
    for (step, path) in steps {
        in_a_folder(world(), &runbook, async |run| {
            let run = Run { watcher: Some(Meddler::new(&run.world, step, path)), ..run };
            let ended = run.go(Verb::Exec, None).await.expect("the journal is written");
            let done = run.world.state().done.clone();
            let touched = |name: &str| {
                let of = |done: &&runbook_world::Done| done.call.as_ref().is_some_and(|(of, _)| of.step == name);
                done.iter().filter(of).filter(|done| !done.touched.is_empty()).count()
            };
            if step == "app" {
                // The first fails as it would alone, and no other was made.
                assert_eq!(ended.outcome, RunOutcome::Failed);
                assert!(CHAIN.iter().all(|step| touched(step) == 0), "{done:?}");
                let history = run.history();
                assert_eq!(history.state.open().count(), 0, "what was dropped has not begun: {history:?}");
                assert!(!history.state.holds_targets());
                return;
            }
            // One in the middle is looked at anew when its turn comes, and so are those behind it.
            assert_eq!(ended.outcome, RunOutcome::Succeeded, "{:?}", run.history().past);
            assert_eq!(order(&run), CHAIN, "each once, in their order");
            assert_eq!(content(&run, "/srv/old/note"), "somebody else's!");
        })
        .await;
    }
}

/// A machine that is this computer, too. It puts the values of secrets in, and takes one file along behind no other change.
struct Here {
    world: Arc<World>,
    alone: &'static str,
}

/// What a machine gets.
fn filled(act: &Act, ctx: &CallContext) -> Act {
    let mut act = act.clone();
    if let Act::Files(FilesAct { want: FileWant::File { content, .. }, .. }) = &mut act {
        let text = delta::visible(content).unwrap_or_default();
        *content = Content::Bytes(redact::put_back(&text, |name| ctx.secrets.0.get(name).map(String::as_str)).into());
    }
    act
}

#[async_trait]
impl Backend for Here {
    async fn look(&self, _: &Target, look: &Look, ctx: &CallContext) -> Response {
        self.world.look(&Target::Machine("n1".into()), look, ctx).await
    }

    async fn prior(&self, target: &Target, act: &Act, ctx: &CallContext) -> Result<Prior, CallError> {
        self.world.prior(target, &filled(act, ctx), ctx).await
    }

    async fn act(&self, target: &Target, act: &Act, prior: &Prior, ctx: &CallContext) -> Response {
        if ctx.behind_changes && matches!(act, Act::Files(act) if act.path == self.alone) {
            return Err(CallError::Conflict("it is too much".into()));
        }
        self.world.act(target, &filled(act, ctx), prior, ctx).await
    }

    fn chains(&self, target: &Target) -> bool {
        self.world.chains(target)
    }
}

/// Carries a runbook out there, with a secret.
async fn succeeds_here(run: &Run<'_>, alone: &'static str, secret: &str) {
    let mut engine = run.engine(Verb::Exec, None);
    let shared = Arc::get_mut(&mut engine.shared).expect("nobody else has it");
    let secrets = BTreeMap::from([("pw".to_owned(), secret.to_owned())]);
    shared.backend = Arc::new(Here { world: Arc::clone(&run.world), alone });
    shared.redactor = Redactor::new(&secrets);
    shared.secrets = Arc::new(Secrets(secrets).into());
    let ended = engine.run(run.runbook, common::inputs(run.runbook), common::header()).await;
    assert_eq!(ended.expect("the journal is written").outcome, RunOutcome::Succeeded, "{:?}", run.history().past);
}

#[tokio::test(start_paused = true)]
async fn nothing_is_sent_behind_a_change_that_did_not_leave() {
    let runbook = runbook("", STEPS);
    in_a_folder(world(), &runbook, async |run| {
        succeeds_here(&run, "/srv/app/conf/one", "").await;
        assert_eq!(order(&run), CHAIN, "each once, in their order");
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_secret_in_a_file_that_is_edited_stays() {
    let runbook = runbook("", STEPS);
    in_a_folder(world(), &runbook, async |run| {
        succeeds_here(&run, "", "keep me").await;
        assert_eq!(most_at_once(&run.records()), CHAIN.len(), "they travel together");
        assert_eq!(content(&run, "/srv/old/note"), "keep me!");
    })
    .await;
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
            assert_eq!(history.state.in_doubt().count(), 0, "{which}: {:?}", history.past);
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
async fn what_is_made_of_a_file_that_is_written_just_before_waits_for_it() {
    let template = step("template", "path = \"/srv/old/note\", content = \"new\"");
    let runbook = runbook("", &(template + &step("file", "path = \"/srv/file\", from = \"/srv/old/note\"")));
    in_a_folder(world(), &runbook, async |run| {
        succeeds_here(&run, "", "").await;
        assert_eq!(content(&run, "/srv/file"), "new");
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn what_alters_the_findings_of_another_step_does_not_travel_with_it() {
    let file = |id: &str, path: &str| step(id, &format!("path = \"{path}\", content = \"new\""));
    for (middle, together) in [("/etc/motd", 3), ("/etc/passwd", 1), ("/etc/group", 1)] {
        let runbook = runbook("", &[file("a", "/srv/a"), file("b", middle), file("c", "/srv/c")].concat());
        in_a_folder(world(), &runbook, async |run| {
            run.world.state().machines.get_mut("n1").expect("a machine").tree.put(middle, Node::file("old", 0o644));
            run.succeeds(Verb::Exec).await;
            assert_eq!(most_at_once(&run.records()), together, "{middle}");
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

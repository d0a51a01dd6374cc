//! Prefetched answers never change what a run does, whatever changes, commands and waits come between them and their step.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use runbook_engine::journal::Watcher;
use runbook_engine::run::{Engine, UndoRequest};
use runbook_model::call::{Answer, CallError, ChangeOutcome, Note, Prior, ReadOp, Response, SshRead, Target, WriteOp};
use runbook_model::event::{Event, Record, RunOutcome, StepOutcome, Verb};
use runbook_traits::backend::{Backend, CallContext, DueNote};
use runbook_traits::plugin::{PluginCall, PluginError, Plugins};
use runbook_world::{Node, Pace, Weather, World, output};
use serde_json::{Value, json};
use tokio::sync::RwLock;

use super::plugin::{Machine, Odd};
use super::programs::{self, Things};
use super::{Run, common, in_a_folder, runbook};

const HOSTS: [&str; 2] = ["n1", "n2"];

/// A file whose change fails, and one whose change is refused.
const TOO_MUCH: &str = "/srv/too-much";
const TAKEN: &str = "/srv/taken";

/// Both machines have a link to a directory, and one with a name of its own to a file.
fn world() -> World {
    let world = programs::world();
    for host in HOSTS {
        let mut state = world.state();
        let tree = &mut state.machines.get_mut(host).expect("a machine").tree;
        tree.put("/srv/link", Node::link("/srv/old"));
        tree.put("/srv/alias", Node::link("/srv/old/note"));
    }
    world
}

/// A process outside of the run writes a file, on all hosts.
fn write_outside(world: &World, path: &str, content: &str) {
    for machine in world.state().machines.values_mut() {
        machine.tree.put(path, Node::file(content, 0o600));
    }
}

/// The world, in which this computer is n1, and reads can be sent behind a change.
struct Here {
    world: Arc<World>,
    /// A change holds the lock of its machine.
    changing: BTreeMap<String, RwLock<()>>,
    /// Counts the priors that a step waited for at its turn.
    waits: AtomicUsize,
    /// Counts the commands that ran.
    commands: AtomicUsize,
}

impl Here {
    async fn in_order(&self, target: &Target, ctx: &CallContext) {
        if ctx.after_changes {
            drop(self.changing[&target.to_string()].read().await);
        }
    }
}

#[async_trait]
impl Backend for Here {
    async fn read(&self, target: &Target, read: &ReadOp, ctx: &CallContext) -> Response {
        self.in_order(target, ctx).await;
        // The only command blocks until the outside process has written its file.
        if let ReadOp::Ssh(SshRead::Observe { commands }) = read {
            self.commands.fetch_add(1, Ordering::Relaxed);
            tokio::time::sleep(Duration::from_millis(500)).await;
            write_outside(&self.world, &commands[0].argv[1], &commands[0].argv[2]);
            return Ok(Answer::Outputs(vec![output(0, "")]));
        }
        let n1 = Target::Machine(HOSTS[0].into());
        self.world.read(if *target == Target::Controller { &n1 } else { target }, read, ctx).await
    }

    async fn prior(&self, target: &Target, op: &WriteOp, ctx: &CallContext) -> Result<Prior, CallError> {
        self.in_order(target, ctx).await;
        self.waits.fetch_add(usize::from(!ctx.read_only), Ordering::Relaxed);
        self.world.prior(target, op, ctx).await
    }

    async fn write(&self, target: &Target, op: &WriteOp, prior: &Prior, ctx: &CallContext) -> Response {
        let _changing = self.changing[&target.to_string()].try_write().expect("one change at a time");
        tokio::time::sleep(Duration::from_millis(20)).await;
        match op {
            WriteOp::Files(op) if op.path == TOO_MUCH => Err(CallError::Failed("the disk says no".to_owned())),
            WriteOp::Files(op) if op.path == TAKEN => Err(CallError::Conflict("the lease says no".to_owned())),
            _ => self.world.write(target, op, prior, ctx).await,
        }
    }

    fn keeps_order(&self, _: &Target) -> bool {
        true
    }

    async fn find_outcome(
        &self,
        target: &Target,
        _: &WriteOp,
        _: &Prior,
        _: &CallContext,
    ) -> Result<ChangeOutcome, CallError> {
        Ok(ChangeOutcome::Unclear(format!("{target} keeps no notes of what was carried out")))
    }

    async fn adopt(&self, _: &Target, _: &WriteOp, _: &CallContext) -> Result<(), CallError> {
        Ok(())
    }

    async fn due(&self, _: &Target, _: &str, _: &CallContext) -> Result<Option<DueNote>, CallError> {
        Ok(None)
    }

    async fn clear_due(&self, _: &Target, _: &DueNote, _: &CallContext) -> Result<(), CallError> {
        Ok(())
    }

    async fn close(&self) {}
}

/// The plugin of the other tests, whose action `reload` waits for the outside process here: with a command, or with a pause.
struct Waiting(Arc<World>);

#[async_trait]
impl Plugins for Waiting {
    async fn converge(&self, call: PluginCall) -> Result<Value, PluginError> {
        if call.action != "reload" {
            return Odd.converge(call).await;
        }
        let machine = Machine { broker: &call.broker, target: Target::Machine(call.broker.targets("host").remove(0)) };
        let [path, content] = ["path", "content"].map(|name| call.inputs[name].as_str().expect("a text"));
        if call.inputs["pauses"] == true {
            machine.word(Note::Pause { milliseconds: 500 }).await?;
            write_outside(&self.0, path, content);
        } else {
            machine.holds(&["await", path, content]).await?;
        }
        Ok(json!({}))
    }

    async fn verify(&self, _: PluginCall) -> Result<Vec<String>, PluginError> {
        Ok(Vec::new())
    }
}

fn here(run: &Run<'_>) -> (Engine, Arc<Here>) {
    let here = Arc::new(Here {
        world: Arc::clone(&run.world),
        changing: HOSTS.map(|host| (host.to_owned(), RwLock::default())).into(),
        waits: AtomicUsize::new(0),
        commands: AtomicUsize::new(0),
    });
    let mut engine = run.engine_on(Verb::Exec, None, |_| here.clone());
    engine.plugins = Arc::new(Waiting(Arc::clone(&run.world)));
    (engine, here)
}

/// Carries a runbook out there.
async fn succeeds_here(run: &Run<'_>) -> Arc<Here> {
    let (engine, here) = here(run);
    let ended = engine.run(run.runbook, common::inputs(run.runbook), common::header()).await;
    assert_eq!(ended.expect("the journal is written").outcome, RunOutcome::Succeeded, "{:?}", run.history().instances);
    here
}

/// A step without its id.
fn step(action: &str, on: &str, with: &str) -> String {
    format!("uses = \"t/{action}\"\non = \"{on}\"\nwith = {{ {with} }}\n")
}

fn numbered(steps: &[String]) -> String {
    steps.iter().enumerate().map(|(id, step)| format!("[[step]]\nid = \"s{id}\"\n{step}")).collect()
}

/// Steps that write, edit and copy a few files, which have several names, and that wait while another process writes them.
fn random_steps(seed: u64) -> Vec<String> {
    const FILES: [&str; 6] = ["old/note", "old/new", "one", "two", "link/note", "link/new"];
    let mut dice = Weather::new(seed, 0, false);
    let mut below = |end: usize| usize::try_from(dice.below(end as u64)).expect("a small number");
    let on = ["n1", "all"][below(2)];
    let random = |id: usize| {
        let file = FILES[below(FILES.len())];
        let with = match below(9) {
            0 | 1 => format!("path = \"/srv/{file}\", content = \"{}\"", below(2)),
            2 | 3 => format!("path = \"/srv/{file}\", more = \"+{}\"", below(2)),
            4 => format!("path = \"/srv/copy{id}\", from = \"/srv/{file}\""),
            5 => format!("path = \"/srv/copy{id}\", from = \"/srv/alias\""),
            6 => format!("path = \"/srv/link/folder{}\"", below(2)),
            _ => {
                let with = format!(
                    "path = \"/srv/{}\", content = \"{}\", pauses = {}",
                    FILES[below(4)],
                    below(2),
                    below(2) == 0
                );
                return step("reload", HOSTS[below(2)], &with);
            }
        };
        step("write", on, &with)
    };
    (0..16).map(random).collect()
}

/// Runs each step as a run of its own, so that nothing is prefetched. Returns the end, and how many commands ran.
async fn one_by_one(steps: &[String]) -> (Things, usize) {
    in_a_folder(world(), &runbook("", &numbered(steps)), async |run| {
        let mut commands = 0;
        for (id, step) in steps.iter().enumerate() {
            let folder = run.folder.with_file_name(id.to_string());
            let runbook = runbook("", &numbered(std::slice::from_ref(step)));
            commands += succeeds_here(&run.another(&folder, &runbook, run.name)).await.commands.load(Ordering::Relaxed);
        }
        (run.end(), commands)
    })
    .await
}

#[tokio::test(start_paused = true)]
async fn steps_come_to_the_same_end_as_without_prefetching() {
    for seed in 0..80 {
        let steps = random_steps(seed);
        let alone = one_by_one(&steps).await;
        in_a_folder(world(), &runbook("", &numbered(&steps)), async |run| {
            run.world.power().weather = Weather::new(seed, 0, false).at_a_pace(Pace::Swift);
            let commands = succeeds_here(&run).await.commands.load(Ordering::Relaxed);
            assert_eq!((run.end(), commands), alone, "seed {seed}: {steps:#?}");
        })
        .await;
    }
}

/// Files that have nothing to do with each other.
fn apart(on: &str) -> Vec<String> {
    let write = |name: &str| step("write", on, &format!("path = \"/srv/{name}\", content = \"new\""));
    vec![write("a"), write("b"), step("write", on, "path = \"/srv/old/note\", more = \"!\""), write("c")]
}

#[tokio::test(start_paused = true)]
async fn on_one_host_only_the_first_step_waits_for_a_read() {
    in_a_folder(world(), &runbook("", &numbered(&apart("n1"))), async |run| {
        assert_eq!(succeeds_here(&run).await.waits.load(Ordering::Relaxed), 1);
        assert_eq!(run.end(), one_by_one(&apart("n1")).await.0);
    })
    .await;
}

/// Writes a file that the step `s2` has read, right before it sends its change.
struct Meddler(Arc<World>, AtomicBool);

impl Watcher for Meddler {
    fn record(&self, record: &Record) {
        if matches!(&record.event, Event::Intended { instance, .. } if instance.step == "s2")
            && !self.1.swap(true, Ordering::Relaxed)
        {
            write_outside(&self.0, "/srv/old/note", "somebody else's");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_file_that_somebody_wrote_since_it_was_prefetched_is_read_again() {
    in_a_folder(world(), &runbook("", &numbered(&apart("n1"))), async |run| {
        let meddler = Arc::new(Meddler(Arc::clone(&run.world), AtomicBool::new(false)));
        let run = Run { watcher: Some(meddler), ..run };
        succeeds_here(&run).await;
        let note = || run.world.state().machines["n1"].tree.read("/srv/old/note").map(<[u8]>::to_vec);
        assert_eq!(note(), Ok(b"somebody else's!".to_vec()));
        run.undo(&UndoRequest::default(), None).await.expect("the journal is written");
        assert_eq!(note(), Ok(b"somebody else's".to_vec()));
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_change_that_fails_for_another_reason_is_sent_once() {
    for path in [TOO_MUCH, TAKEN] {
        let steps = [apart("n1").remove(0), step("write", "n1", &format!("path = \"{path}\", content = \"new\""))];
        in_a_folder(world(), &runbook("", &numbered(&steps)), async |run| {
            let (engine, _) = here(&run);
            engine.run(run.runbook, common::inputs(run.runbook), common::header()).await.expect("it is written");
            let events: Vec<Event> = run.records().into_iter().map(|record| record.event).collect();
            let is_sent = |event: &&Event| matches!(event, Event::Intended { instance, .. } if instance.step == "s1");
            let has_failed = |event: &&Event| matches!(event, Event::StepFinished { outcome: StepOutcome::Failed, .. });
            assert_eq!(
                [events.iter().filter(is_sent).count(), events.iter().filter(has_failed).count()],
                [1, 1],
                "{path}"
            );
        })
        .await;
    }
}

//! What was seen ahead outlives changes of other files, and no change that alters it: under whatever name, on whichever host.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use async_trait::async_trait;
use runbook_engine::backend::{Backend, CallContext};
use runbook_engine::run::{Engine, Undo};
use runbook_model::call::{Act, CallError, Look, Prior, Response, Target};
use runbook_model::event::{Event, RunOutcome, StepOutcome, Verb};
use runbook_world::{How, Node, Pace, Weather, World};

use super::chains::Meddler;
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

/// This computer is n1. Counts what changes are asked to meet, outside of checks and looks ahead: each is a round trip that a step waits for.
struct Here {
    world: Arc<World>,
    waits: AtomicUsize,
}

#[async_trait]
impl Backend for Here {
    async fn look(&self, target: &Target, look: &Look, ctx: &CallContext) -> Response {
        let n1 = Target::Machine(HOSTS[0].into());
        self.world.look(if *target == Target::Controller { &n1 } else { target }, look, ctx).await
    }

    async fn prior(&self, target: &Target, act: &Act, ctx: &CallContext) -> Result<Prior, CallError> {
        self.waits.fetch_add(usize::from(!ctx.read_only), Ordering::Relaxed);
        self.world.prior(target, act, ctx).await
    }

    async fn act(&self, target: &Target, act: &Act, prior: &Prior, ctx: &CallContext) -> Response {
        match act {
            Act::Files(act) if act.path == TOO_MUCH => Err(CallError::Failed("the disk says no".to_owned())),
            Act::Files(act) if act.path == TAKEN => Err(CallError::Conflict("the lease says no".to_owned())),
            _ => self.world.act(target, act, prior, ctx).await,
        }
    }
}

fn here(run: &Run<'_>) -> (Engine, Arc<Here>) {
    let mut engine = run.engine(Verb::Exec, None);
    let here = Arc::new(Here { world: Arc::clone(&run.world), waits: AtomicUsize::new(0) });
    Arc::get_mut(&mut engine.shared).expect("nobody else has it").backend = here.clone();
    (engine, here)
}

/// Carries a runbook out there. Gives how often a step waited for a look at what its change meets.
async fn succeeds_here(run: &Run<'_>) -> usize {
    let (engine, here) = here(run);
    let ended = engine.run(run.runbook, common::inputs(run.runbook), common::header()).await;
    assert_eq!(ended.expect("the journal is written").outcome, RunOutcome::Succeeded, "{:?}", run.history().past);
    here.waits.load(Ordering::Relaxed)
}

fn step(id: usize, with: &str) -> String {
    format!("[[step]]\nid = \"s{id}\"\nuses = \"t/write\"\non = \"all\"\nwith = {{ {with} }}\n")
}

fn steps(withs: &[String]) -> String {
    withs.iter().enumerate().map(|(id, with)| step(id, with)).collect()
}

/// Inputs of steps that write, edit and copy a few files, which have several names.
fn dealt(seed: u64) -> Vec<String> {
    const FILES: [&str; 6] = ["old/note", "link/note", "old/new", "link/new", "one", "two"];
    let mut dice = Weather::new(seed, 0, false);
    let mut below = |end: usize| usize::try_from(dice.below(end as u64)).expect("a small number");
    let with = |id: usize| {
        let file = FILES[below(FILES.len())];
        match below(6) {
            0 | 1 => format!("path = \"/srv/{file}\", content = \"{}\"", below(2)),
            2 => format!("path = \"/srv/{file}\", more = \"+{}\"", below(2)),
            3 => format!("path = \"/srv/copy{id}\", from = \"/srv/{file}\""),
            4 => format!("path = \"/srv/copy{id}\", from = \"/srv/alias\""),
            _ => format!("path = \"/srv/link/folder{}\"", below(2)),
        }
    };
    (0..12).map(with).collect()
}

/// What comes of steps that are each a run of its own, so that nothing is seen ahead.
async fn one_by_one(withs: &[String]) -> Things {
    in_a_folder(world(), &runbook("", &steps(withs)), async |run| {
        for (id, with) in withs.iter().enumerate() {
            let (folder, runbook) = (run.folder.with_file_name(id.to_string()), runbook("", &step(id, with)));
            succeeds_here(&run.another(&folder, &runbook, run.name)).await;
        }
        run.end()
    })
    .await
}

#[tokio::test(start_paused = true)]
async fn steps_come_to_the_same_end_as_if_nothing_was_seen_ahead() {
    let (mut waits, mut instances) = (0, 0);
    for seed in 0..60 {
        let withs = dealt(seed);
        let end = one_by_one(&withs).await;
        in_a_folder(world(), &runbook("", &steps(&withs)), async |run| {
            run.world.power().weather = Weather::new(seed, 0, false).at_a_pace(Pace::Swift);
            waits += succeeds_here(&run).await;
            assert_eq!(run.end(), end, "seed {seed}: {withs:#?}");
        })
        .await;
        instances += withs.len() * HOSTS.len();
    }
    assert!(waits < instances * 9 / 10, "some looks were made ahead: {waits} of {instances} were not");
}

/// Files that have nothing to do with each other.
fn apart() -> Vec<String> {
    let write = |name: &str| format!("path = \"/srv/{name}\", content = \"new\"");
    vec![write("a"), write("b"), "path = \"/srv/old/note\", more = \"!\"".to_owned(), write("c")]
}

#[tokio::test(start_paused = true)]
async fn only_the_first_of_such_steps_waits_for_a_look() {
    in_a_folder(world(), &runbook("", &steps(&apart())), async |run| {
        assert_eq!(succeeds_here(&run).await, HOSTS.len());
        assert_eq!(run.end(), one_by_one(&apart()).await);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_file_that_somebody_wrote_since_it_was_seen_is_looked_at_again() {
    in_a_folder(world(), &runbook("", &steps(&apart())), async |run| {
        let meddler = Meddler::new(&run.world, "s1", "/srv/old/note");
        let run = Run { watcher: Some(meddler), ..run };
        run.succeeds(Verb::Exec).await;
        let note = |host: &str| run.world.state().machines[host].tree.read("/srv/old/note").map(<[u8]>::to_vec);
        assert_eq!(HOSTS.map(note), [Ok(b"somebody else's!".to_vec()), Ok(b"keep me!".to_vec())]);
        run.undo(&Undo::default(), None).await.expect("the journal is written");
        assert_eq!(HOSTS.map(note), [Ok(b"somebody else's".to_vec()), Ok(b"keep me".to_vec())]);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_change_that_fails_on_all_hosts_is_sent_once_to_each_and_the_journal_is_read_once() {
    for path in [TOO_MUCH, TAKEN] {
        let withs = [apart().remove(0), format!("path = \"{path}\", content = \"new\"")];
        in_a_folder(world(), &runbook("", &steps(&withs)), async |run| {
        let (engine, _) = here(&run);
        engine.run(run.runbook, common::inputs(run.runbook), common::header()).await.expect("the journal is written");
        assert_eq!(engine.shared.journal.reads(), 1);
        let events: Vec<Event> = run.records().into_iter().map(|record| record.event).collect();
        let is_sent = |event: &&Event| matches!(event, Event::Intended { instance, .. } if instance.step == "s1");
        let has_failed = |event: &&Event| {
            matches!(event, Event::StepFinished { outcome: StepOutcome::Failed, reason: Some(why), .. } if why.contains("says no"))
        };
        assert_eq!([events.iter().filter(is_sent).count(), events.iter().filter(has_failed).count()], [HOSTS.len(); 2], "{path}");
    })
    .await;
    }
}

#[tokio::test(start_paused = true)]
async fn such_steps_that_are_cut_off_anywhere_come_to_the_same_end() {
    let runbook = runbook("", &steps(&apart()));
    let (before, end) = (programs::end(&world()), one_by_one(&apart()).await);
    let length = in_a_folder(world(), &runbook, async |run| {
        run.succeeds(Verb::Exec).await;
        run.records().len() as u64
    })
    .await;
    for (after, how) in (1..=length).flat_map(|after| [(after, How::Before), (after, How::After)]) {
        in_a_folder(world(), &runbook, async |run| {
            // Whether it got as far as its end is of no matter.
            let _ = run.go(Verb::Exec, Some((after, how))).await;
            run.succeeds(Verb::Resume).await;
            assert_eq!(run.end(), end, "cut {how:?} record {after}");
            run.undo(&Undo::default(), None).await.expect("the journal is written");
            assert_eq!(run.end(), before, "cut {how:?} record {after}");
        })
        .await;
    }
}

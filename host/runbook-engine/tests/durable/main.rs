//! Runs that are cut off at every place, and gone on with or taken back: the end is the same as that of an undisturbed run, or the world
//! as it was before.

#[path = "../common/mod.rs"]
mod common;
mod cuts;
mod due;
mod files;
mod fit;
mod plugin;
mod prefetch;
mod programs;
mod replay;
mod simulation;
mod time;
mod undo;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use runbook_engine::clock::Clock;
use runbook_engine::journal::{self, Journal, JournalError, Start, Watcher};
use runbook_engine::receipts::Receipts;
use runbook_engine::run::{Engine, SessionResult, UndoRequest};
use runbook_engine::session::{SessionContext, SessionSetup};
use runbook_engine::undo::UndoSummary;
use runbook_engine::vault::Vault;
use runbook_language::plan::Runbook;
use runbook_model::event::{Record, RunOutcome, Verb};
use runbook_model::history::History;
use runbook_model::journal::{FILE, decode_with};
use runbook_model::redact::Redactor;
use runbook_traits::backend::{Backend, NoRuns, RunRegistry};
use runbook_world::{Crash, How, World};

use common::{Catalog, HOSTS, Included, Person};
use plugin::Odd;

const CLUSTER: &str = "[clusters.c]\nkubeconfig = \"/kubeconfig\"\n";

/// In milliseconds since 1970.
const NEW_YEAR_2026: u64 = 1_767_225_600_000;

/// `top` stands above the hosts.
fn runbook(top: &str, steps: &str) -> Runbook {
    let hosts = HOSTS.replace("name = \"test\"\n", &format!("name = \"test\"\n{top}\n"));
    common::load(&format!("{hosts}{CLUSTER}{steps}"), &Included::new(), &Catalog::default())
}

/// One run in a folder, through all of its sessions.
struct Run<'a> {
    folder: &'a Path,
    world: Arc<World>,
    runbook: &'a Runbook,
    /// The controller's. The world's time is tokio's, which stands still while anybody is at work.
    clock: Clock,
    receipts: Arc<Receipts>,
    watcher: Option<Arc<dyn Watcher>>,
    name: &'a str,
    /// What its controller knows of others.
    runs: Arc<dyn RunRegistry>,
    redactor: Redactor,
}

impl Run<'_> {
    fn engine(&self, verb: Verb, crash: Option<(u64, How)>) -> Engine {
        self.engine_on(verb, crash, |_| self.world.clone())
    }

    /// Returns an engine whose backend stands in for the world.
    fn engine_on(
        &self,
        verb: Verb,
        crash: Option<(u64, How)>,
        backend: impl FnOnce(&Journal) -> Arc<dyn Backend>,
    ) -> Engine {
        let created = journal::create(self.folder);
        let vault = self.vault();
        let (file, past) = match created {
            Ok(file) => (file, History::default()),
            Err(_) => journal::reopen(self.folder, Some(&vault)).expect("a journal that can be read"),
        };
        let mut watchers: Vec<Arc<dyn Watcher>> = self.watcher.iter().cloned().collect();
        if let Some((after, how)) = crash {
            watchers.push(Crash::watcher(&self.world, after, how));
        }
        let start = Start::after(&past);
        let journal = Journal::simulated(Some(file), start, self.redactor.clone(), watchers, self.clock.clone());
        let setup = SessionSetup {
            redactor: self.redactor.clone(),
            vault: Arc::new(vault),
            receipts: Arc::clone(&self.receipts),
            runs: Arc::clone(&self.runs),
            past,
            run: self.name.into(),
            ..common::setup(backend(&journal), journal)
        };
        Engine {
            session: SessionContext::new(setup),
            plugins: Arc::new(Odd),
            actions: Arc::new(Catalog::default()),
            gate: Arc::new(Person(true)),
            options: common::options(verb),
        }
    }

    fn vault(&self) -> Vault {
        Vault::open(&self.folder.join("key"), self.folder.join("blobs")).expect("a vault")
    }

    /// Another run of whoever has this one, in the same world.
    fn another<'b>(&self, folder: &'b Path, runbook: &'b Runbook, name: &'b str) -> Run<'b> {
        Run {
            folder,
            world: Arc::clone(&self.world),
            runbook,
            clock: self.clock.clone(),
            receipts: Arc::clone(&self.receipts),
            watcher: None,
            name,
            runs: Arc::clone(&self.runs),
            redactor: self.redactor.clone(),
        }
    }

    async fn go(&self, verb: Verb, crash: Option<(u64, How)>) -> Result<SessionResult, JournalError> {
        let inputs = common::inputs(self.runbook);
        let ended = self.engine(verb, crash).run(self.runbook, inputs, common::header()).await;
        self.after_a_session(ended.is_err().then_some(crash).flatten()).await;
        ended
    }

    /// How a session ends that nothing cuts off.
    async fn outcome(&self, verb: Verb) -> RunOutcome {
        self.go(verb, None).await.expect("the journal is written").outcome
    }

    async fn succeeds(&self, verb: Verb) {
        assert_eq!(self.outcome(verb).await, RunOutcome::Succeeded, "{:?}", self.history().instances);
    }

    async fn undo(
        &self,
        what: &UndoRequest,
        crash: Option<(u64, How)>,
    ) -> Result<(SessionResult, UndoSummary), JournalError> {
        let verb = if what.redo { Verb::Redo } else { Verb::Undo };
        let undone = self.engine(verb, crash).undo(self.runbook, what, common::header()).await;
        self.after_a_session(undone.is_err().then_some(crash).flatten()).await;
        undone
    }

    /// The power comes back; the last record may be torn.
    async fn after_a_session(&self, crash: Option<(u64, How)>) {
        // What had left by then arrives, or does not, as the crash says.
        tokio::time::sleep(Duration::from_millis(1)).await;
        if let Some((after, _)) = crash {
            let text = self.text();
            let whole: usize = text.split_inclusive('\n').take(after as usize).map(str::len).sum();
            let torn = text.get(whole..whole + after as usize % 40).unwrap_or_default();
            let torn = torn.split('\n').next().unwrap_or_default();
            std::fs::write(self.folder.join(FILE), format!("{}{torn}", &text[..whole])).expect("our own file");
        }
        self.world.hang_up();
        let mut power = self.world.power();
        (power.off, power.cut) = (false, false);
        let state = self.world.state();
        assert_eq!(state.gaps, Default::default());
        assert_eq!(state.violations, 0, "nothing is changed where nothing may be changed");
    }

    /// What there is in the world.
    fn end(&self) -> programs::Things {
        programs::end(&self.world)
    }

    /// Its journal.
    fn text(&self) -> String {
        std::fs::read_to_string(self.folder.join(FILE)).expect("a journal")
    }

    fn records(&self) -> Vec<Record> {
        decode_with(&self.text(), Some(&self.vault())).expect("a journal that can be read")
    }

    fn history(&self) -> History {
        journal::reopen(self.folder, Some(&self.vault())).expect("a journal that can be read").1
    }

    /// How often each program was run.
    fn ran(&self) -> BTreeMap<String, usize> {
        let mut count = BTreeMap::new();
        programs::ran(&self.world).into_iter().for_each(|line| *count.entry(line).or_default() += 1);
        count
    }
}

/// A folder for a run, and the run in it.
async fn in_a_folder<T>(world: World, runbook: &Runbook, body: impl AsyncFnOnce(Run<'_>) -> T) -> T {
    // In memory: a loss of power is none that a disk would see.
    let memory = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir());
    let folder = memory.expect("a folder");
    let path = folder.path().join("run");
    let receipts = Arc::new(Receipts::at(folder.path().join("receipts.jsonl")));
    let clock = Clock::simulated(NEW_YEAR_2026);
    let (world, runs) = (Arc::new(world), Arc::new(NoRuns));
    let (name, redactor) = ("r", Redactor::default());
    body(Run { folder: &path, world, runbook, clock, receipts, watcher: None, name, runs, redactor }).await
}

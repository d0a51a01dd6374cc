//! Runs a case in a simulated world, through all sessions of the run, and reads its journal.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};

use async_trait::async_trait;
use runbook_engine::gate::{Confirmation, Gate};
use runbook_engine::journal::{self, Journal, JournalError, Start, Watcher};
use runbook_engine::keyring::Keyring;
use runbook_engine::options::Options;
use runbook_engine::receipts::Receipts;
use runbook_engine::run::{Engine, SessionHeader, SessionResult, UndoRequest};
use runbook_engine::session::{SessionContext, SessionSetup};
use runbook_engine::undo::UndoSummary;
use runbook_engine::vault::Vault;
use runbook_language::plan::Uses;
use runbook_model::call::{Call, Change, Request, SshWrite, Undo as Means, WriteOp};
use runbook_model::event::{Event, Instance, Record, RunOutcome, StepOutcome, Verb};
use runbook_model::history::History;
use runbook_model::redact::Redactor;
use runbook_model::words;
use runbook_traits::backend::{Backend, NoRuns, Secrets};
use runbook_world::{Crash, How, State, World};

use crate::case::FOLDER;
use crate::fast_forward::FastForwardPlugins;
use crate::{Case, Harness, TrialError};

/// The number of calls that are shown with a breach.
const SHOWN: usize = 12;

/// One run of a case, with its own world and run folder.
pub(crate) struct TrialRun<'a> {
    case: &'a Case,
    pub(crate) harness: &'a Harness,
    pub(crate) world: Arc<World>,
    /// The backend that the engine calls: the world, or a hostile wrapper around it.
    pub(crate) backend: Arc<dyn Backend>,
    pub(crate) plugins: Arc<FastForwardPlugins>,
    folder: tempfile::TempDir,
    records: Arc<Mutex<Vec<Record>>>,
}

/// Collects the journal's records.
struct RecordCollector(Arc<Mutex<Vec<Record>>>);

impl Watcher for RecordCollector {
    fn record(&self, record: &Record) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).push(record.clone());
    }
}

/// Approves every confirmation.
struct Yes;

#[async_trait]
impl Gate for Yes {
    async fn confirm(&self, _: &str, _: &str, _: Option<&str>) -> Confirmation {
        Confirmation { approved: true, by: "--yes".to_owned() }
    }
}

impl<'a> TrialRun<'a> {
    pub(crate) fn new(harness: &'a Harness, case: &'a Case, state: State) -> Result<Self, TrialError> {
        let world = Arc::new(World::new(state));
        // Keep the journal in memory if possible. Thousands are written, and power loss isn't tested.
        let memory = std::path::Path::new("/dev/shm");
        let made = tempfile::Builder::new().prefix("runbook-law-").tempdir_in(memory).or_else(|_| tempfile::tempdir());
        let folder = made.map_err(|error| TrialError::Unjudged(format!("no folder for a run: {error}")))?;
        let backend = Arc::clone(&world) as Arc<dyn Backend>;
        let plugins = FastForwardPlugins::new(&harness.plugins);
        Ok(Self { case, harness, world, backend, plugins, folder, records: Arc::default() })
    }

    fn engine(&self, verb: Verb, crash: Option<(u64, How)>) -> Result<Engine, TrialError> {
        let folder: PathBuf = self.folder.path().join("run");
        let vault = Vault::open(&self.folder.path().join("key"), folder.join("blobs"))
            .map_err(|error| TrialError::Unjudged(format!("no vault for a run: {error}")))?;
        let (file, past) = match journal::create(&folder) {
            Ok(file) => (file, History::default()),
            Err(_) => journal::reopen(&folder, Some(&vault))?,
        };
        let mut watchers: Vec<Arc<dyn Watcher>> = vec![Arc::new(RecordCollector(Arc::clone(&self.records)))];
        watchers.extend(crash.map(|(after, how)| Crash::watcher(&self.world, after, how)));
        let start = Start::after(&past);
        let redactor = Redactor::new(&self.case.secrets);
        let secrets = Keyring::of_session(Secrets(self.case.secrets.clone()), &past, &vault, &redactor);
        let setup = SessionSetup {
            backend: Arc::clone(&self.backend),
            journal: Journal::new(Some(file), start, redactor.clone(), watchers),
            redactor,
            secrets: Arc::new(secrets),
            vault: Arc::new(vault),
            receipts: Arc::new(Receipts::at(self.folder.path().join("receipts.jsonl"))),
            owner: "a law".to_owned(),
            runs: Arc::new(NoRuns),
            past,
            artifacts: folder.join("artifacts"),
            cancel: Default::default(),
            run: "law".to_owned(),
            shows_private: false,
        };
        let options = Options {
            verb,
            only: Default::default(),
            from: None,
            hosts_at_once: 10,
            home: "/root".to_owned(),
            folder: FOLDER.to_owned(),
            records_inputs: false,
        };
        Ok(Engine {
            session: SessionContext::new(setup),
            plugins: Arc::clone(&self.plugins) as _,
            actions: Arc::clone(&self.harness.actions),
            gate: Arc::new(Yes),
            options,
        })
    }

    /// Starts or continues the run in a new session, with an optional crash. The outer error means that the session
    /// couldn't start.
    pub(crate) async fn run_session(
        &self,
        verb: Verb,
        crash: Option<(u64, How)>,
    ) -> Result<Result<SessionResult, JournalError>, TrialError> {
        let engine = self.engine(verb, crash)?;
        let header = SessionHeader { program: "law".to_owned(), pid: 1, ..SessionHeader::default() };
        let ended = engine.run(&self.case.runbook, self.case.inputs.clone(), header).await;
        if let (Err(_), Some((after, _))) = (&ended, crash) {
            self.tear_journal(after)?;
        }
        self.end_session(ended.is_ok()).await;
        Ok(ended)
    }

    /// Truncates the journal after a record, and leaves a torn piece of the next one, as a crash would.
    fn tear_journal(&self, after: u64) -> Result<(), TrialError> {
        let path = self.folder.path().join("run").join(runbook_model::journal::FILE);
        let text = self.journal();
        let after = usize::try_from(after).unwrap_or(usize::MAX);
        let whole: usize = text.split_inclusive('\n').take(after).map(str::len).sum();
        let piece = text.get(whole..whole + after % 40).unwrap_or_default();
        let piece = piece.split('\n').next().unwrap_or_default();
        std::fs::write(&path, format!("{}{piece}", &text[..whole]))
            .map_err(|error| TrialError::Unjudged(format!("the journal of a trial: {error}")))?;
        self.records.lock().unwrap_or_else(PoisonError::into_inner).truncate(after);
        // The plugin may have made more calls before it noticed the crash. The case needn't describe those.
        self.world.state().gaps.clear();
        Ok(())
    }

    /// Runs a session without a crash.
    pub(crate) async fn run(&self, verb: Verb) -> Result<SessionResult, TrialError> {
        Ok(self.run_session(verb, None).await??)
    }

    /// Undoes the whole run.
    pub(crate) async fn undo(&self) -> Result<(SessionResult, UndoSummary), TrialError> {
        self.undo_some(&UndoRequest::default()).await
    }

    /// Undoes a part of the run.
    pub(crate) async fn undo_some(&self, what: &UndoRequest) -> Result<(SessionResult, UndoSummary), TrialError> {
        let header = SessionHeader { program: "law".to_owned(), pid: 1, ..SessionHeader::default() };
        let undone = self.engine(Verb::Undo, None)?.undo(&self.case.runbook, what, header).await?;
        self.end_session(true).await;
        Ok(undone)
    }

    async fn end_session(&self, well: bool) {
        {
            let mut power = self.world.power();
            (power.off, power.cut) = (false, false);
        }
        if well {
            self.backend.close().await;
        }
    }

    /// Returns the records of the journal.
    pub(crate) fn records(&self) -> Vec<Record> {
        self.records.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Returns the text of the journal file.
    pub(crate) fn journal(&self) -> String {
        runbook_files::read_data_to_string(self.folder.path().join("run").join(runbook_model::journal::FILE))
            .unwrap_or_default()
    }

    /// Fails if the run made a call that the world doesn't describe.
    pub(crate) fn gaps(&self) -> Result<(), TrialError> {
        match self.world.state().gaps.first() {
            None => Ok(()),
            Some(gap) => Err(TrialError::Unjudged(format!("the world of the case does not say: {gap}"))),
        }
    }
}

/// The run of a case without any injected failure. Other trials are compared with it.
pub(crate) struct ReferenceRun {
    pub(crate) before: State,
    pub(crate) end: State,
    pub(crate) records: Vec<Record>,
    outcome: RunOutcome,
    gap: Option<String>,
}

impl ReferenceRun {
    /// Checks that the run succeeded without gaps. Otherwise the laws can't be judged by it.
    pub(crate) fn check_succeeded(&self) -> Result<(), TrialError> {
        if let Some(gap) = &self.gap {
            return Err(TrialError::Unjudged(format!("the world of the case does not say: {gap}")));
        }
        match (self.outcome, failure(&self.records)) {
            (RunOutcome::Succeeded, _) => Ok(()),
            (_, Some(why)) => Err(TrialError::Unjudged(format!("the case does not succeed: {why}"))),
            (outcome, None) => Err(TrialError::Unjudged(format!("the case does not succeed: {outcome:?}"))),
        }
    }
}

impl Harness {
    pub(crate) async fn reference_run(&self, case: &Case) -> Result<ReferenceRun, TrialError> {
        let trial = TrialRun::new(self, case, case.world.clone())?;
        let ended = trial.run(Verb::Exec).await?;
        let end = trial.world.state().clone();
        let gap = end.gaps.first().cloned();
        Ok(ReferenceRun { before: case.world.clone(), end, records: trial.records(), outcome: ended.outcome, gap })
    }

    /// True if an instance belongs to the plugin under test, and not to one that only supports the case.
    pub(crate) fn is_subject(&self, case: &Case, instance: &Instance) -> bool {
        let step = case.runbook.trail(&instance.step).and_then(|trail| trail.last().copied());
        self.subject.as_ref().is_none_or(|subject| {
            step.is_some_and(|step| matches!(&step.uses, Uses::Action { plugin, .. } if plugin == subject))
        })
    }

    /// True if the changes of an instance only last until the end of its block.
    pub(crate) fn is_temporary(&self, case: &Case, instance: &Instance) -> bool {
        let step = case.runbook.trail(&instance.step).and_then(|trail| trail.last().copied());
        let action = step.and_then(|step| match &step.uses {
            Uses::Action { plugin, action } => self.actions.action(plugin, action),
            Uses::Include { .. } | Uses::None => None,
        });
        action.is_some_and(|(action, _)| action.needs_block)
    }
}

/// Returns the reason of the first step that failed.
pub(crate) fn failure(records: &[Record]) -> Option<String> {
    records.iter().find_map(|record| match &record.event {
        Event::StepFinished { instance, outcome, reason, .. }
            if !outcome.is_ok() && *outcome != StepOutcome::Skipped =>
        {
            Some(format!("{instance}: {}", reason.as_deref().unwrap_or("no reason is given")))
        }
        _ => None,
    })
}

/// A write that was sent to its target.
pub(crate) struct SentWrite<'a> {
    pub(crate) seq: u64,
    pub(crate) instance: &'a Instance,
    pub(crate) call: u32,
    pub(crate) request: &'a Request,
    pub(crate) change: &'a Change,
    pub(crate) diff: &'a runbook_model::event::Diff,
}

impl SentWrite<'_> {
    /// True if the write is a process, which can be killed while it runs.
    pub(crate) fn is_process(&self) -> bool {
        match &self.change.op {
            WriteOp::Ssh(op) => !matches!(op, SshWrite::Reboot { .. }),
            WriteOp::Kube(op) => matches!(op, runbook_model::call::KubeWrite::Exec { .. }),
            WriteOp::Files(_) => false,
        }
    }

    /// True if the write declares that it is harmless, and needs no undo.
    pub(crate) fn is_harmless(&self) -> bool {
        match &self.change.op {
            WriteOp::Ssh(SshWrite::Run { undo, .. } | SshWrite::Http { undo, .. }) => *undo == Means::Harmless,
            WriteOp::Kube(runbook_model::call::KubeWrite::Exec { undo, .. }) => {
                *undo == runbook_model::call::PodUndo::Harmless
            }
            WriteOp::Ssh(_) | WriteOp::Kube(_) | WriteOp::Files(_) => false,
        }
    }
}

/// Returns the writes that were sent, except those of an undo.
pub(crate) fn sent_writes(records: &[Record]) -> impl Iterator<Item = SentWrite<'_>> {
    records.iter().filter_map(|record| match &record.event {
        Event::Intended { instance, call, request, diff, undoes: None, .. } => match &request.call {
            Call::Change(change) => Some(SentWrite { seq: record.seq, instance, call: *call, request, change, diff }),
            Call::Read(_) | Call::Note(_) => None,
        },
        _ => None,
    })
}

/// Shortens a text to one line. For a script, it keeps the start, which identifies it, and the end, which has its
/// arguments.
pub(crate) fn short(text: &str) -> String {
    const HEAD: usize = 50;
    const TAIL: usize = 90;
    let line: String = text.split_whitespace().collect::<Vec<_>>().join(" ");
    let count = line.chars().count();
    if count <= HEAD + TAIL {
        return line;
    }
    let (head, tail): (String, String) = (line.chars().take(HEAD).collect(), line.chars().skip(count - TAIL).collect());
    format!("{head} ... {tail}")
}

/// Describes the last calls up to a record.
pub(crate) fn calls(records: &[Record], up_to: u64) -> Vec<String> {
    let lines: Vec<String> = records
        .iter()
        .take_while(|record| record.seq <= up_to)
        .filter_map(|record| {
            let (instance, call, request, what) = match &record.event {
                Event::Looked { instance, call, request, .. } => (instance, call, request, "looks"),
                Event::Planned { instance, call, request, .. } => (instance, call, request, "plans"),
                Event::Intended { instance, call, request, .. } => (instance, call, request, "changes"),
                Event::Unchanged { instance, call, request } => (instance, call, request, "finds so already"),
                Event::Deferred { instance, call, request, .. } => (instance, call, request, "defers"),
                Event::Denied { instance, call, request, .. } => (instance, call, request, "is denied"),
                _ => return None,
            };
            Some(format!("record {}: {instance} #{call} {what}: {}", record.seq, short(&words::request(request))))
        })
        .collect();
    lines[lines.len().saturating_sub(SHOWN)..].to_vec()
}

//! From a session to an engine at work: its backends, its journal, the signals that it listens to.

use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use runbook_engine::drill::{Drill, Faults};
use runbook_engine::journal::{Journal, JournalError, Start, Watcher};
use runbook_engine::receipts::Receipts;
use runbook_engine::run::{Ended, Engine, Header, Options};
use runbook_engine::scope::Inputs;
use runbook_engine::secrets::Keyring;
use runbook_engine::shared::Shared;
use runbook_engine::unasked::Unasked;
use runbook_engine::vault::Vault;
use runbook_language::plan::Runbook;
use runbook_model::call::{Change, SshWrite, Target, WriteOp};
use runbook_model::event::Verb;
use runbook_model::exit_code;
use runbook_model::history::History;
use runbook_model::redact::Redactor;
use runbook_ssh::connect::ConnectOptions;
use runbook_traits::backend::Backend as _;
use tokio::signal::unix::Signal;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::backends::{Backends, Inventory};
use crate::display::hint;
use crate::error::CliError;
use crate::gate::Gatekeeper;
use crate::locks::{self, AtWork};
use crate::prompts::{self, Terminal};
use crate::runs_dir;
use crate::session::{Scratch, Session};
use crate::signals;

/// Hosts of one step at once, where it does not say `serial`.
const HOSTS_AT_ONCE: usize = 50;

/// How long hosts may take to say goodbye.
const GOODBYE: Duration = Duration::from_secs(10);

/// How long the terminal may take for a word.
const MOMENT: Duration = Duration::from_millis(200);

/// What a session of a run is.
pub(crate) struct Launch {
    pub(crate) verb: Verb,
    /// Name of the run.
    pub(crate) run: String,
    /// Its folder, or one for what has to lie somewhere.
    pub(crate) folder: PathBuf,
    /// Its journal; none: nothing is kept.
    pub(crate) file: Option<(PathBuf, std::fs::File)>,
    /// What earlier sessions did.
    pub(crate) past: History,
    pub(crate) watchers: Vec<Arc<dyn Watcher>>,
    pub(crate) gate: Gatekeeper,
    pub(crate) prompts: Terminal,
    /// What became different in the runbook.
    pub(crate) edits: Vec<String>,
    pub(crate) force: bool,
    pub(crate) faults: Faults,
    /// Nobody else is at work on the run; none: nothing is kept of it.
    pub(crate) at_work: Option<AtWork>,
    /// No host and no cluster is asked: for a plan on paper.
    pub(crate) unasked: bool,
}

/// An engine, with all that it needs.
pub(crate) struct Launched {
    pub(crate) engine: Engine,
    pub(crate) runbook: Runbook,
    pub(crate) inputs: Inputs,
    pub(crate) header: Header,
    backends: Arc<Backends>,
    listening: JoinHandle<()>,
    /// Until the connections have ended.
    _at_work: Option<AtWork>,
}

impl Launch {
    /// A session whose events go to a display.
    pub(crate) fn new(verb: Verb, run: String, folder: PathBuf, gate: Gatekeeper, prompts: Terminal) -> Self {
        Self {
            verb,
            run,
            folder,
            file: None,
            past: History::default(),
            watchers: Vec::new(),
            gate,
            prompts,
            edits: Vec::new(),
            force: false,
            faults: Faults::default(),
            at_work: None,
            unasked: false,
        }
    }

    /// Makes the engine.
    pub(crate) fn start(mut self, mut session: Session) -> Result<Launched, CliError> {
        follow(&mut session.inventory, &self.past);
        let header = Header { edits: self.edits, force: self.force, ..session.header() };
        let redactor = Redactor::new(&session.secrets.0);
        let options = Options {
            verb: self.verb,
            only: session.only.clone(),
            from: session.from.clone(),
            hosts_at_once: HOSTS_AT_ONCE,
            home: session.inventory.home.clone(),
            folder: session.inventory.folder.clone(),
        };
        let vault = match &self.file {
            Some(_) => Vault::open(&runs_dir::key()?, self.folder.join("blobs")),
            None => Vault::fleeting(),
        };
        let vault = vault.map_err(|error| {
            CliError::internal(format!("the key of this installation: {error}"))
                .hint("it encrypts what an undo needs; XDG_STATE_HOME sets where it is kept")
        })?;
        let secrets = Keyring::of_session(session.secrets, &self.past, &vault, &redactor);
        let cancel = CancellationToken::new();
        let prompts = Arc::new(self.prompts.until(cancel.clone()));
        let backends = Arc::new(Backends::new(session.inventory, ConnectOptions::from_env(prompts)));
        let start = Start::after(&self.past);
        self.watchers.extend(self.faults.watcher());
        let journal = Journal::new(self.file, start, redactor.clone(), self.watchers);
        let backend: Arc<dyn runbook_traits::backend::Backend> = match self.faults.is_empty() {
            true if self.unasked => Arc::new(Unasked { here: Arc::clone(&backends) as _ }),
            true => Arc::clone(&backends) as _,
            false => Arc::new(Drill::new(Arc::clone(&backends) as _, journal.clone(), self.faults)),
        };
        let shared = Shared {
            backend,
            journal,
            redactor,
            secrets: Arc::new(secrets),
            vault: Arc::new(vault),
            receipts: Arc::new(Receipts::at(runs_dir::state()?.join("receipts.jsonl"))),
            artifacts: self.folder.join("artifacts"),
            cancel: cancel.clone(),
            run: self.run,
            owner: owner(),
            runs: Arc::new(locks::Disk),
            baselines: Mutex::new(self.past.baselines.clone()),
            past: self.past,
            prefetch: Default::default(),
            shows_private: session.shows_private,
            dues: Default::default(),
            quorums: Default::default(),
            facts: Default::default(),
        };
        let engine = Engine {
            shared: Arc::new(shared),
            plugins: session.catalog.host().plugins(),
            actions: session.catalog,
            gate: Arc::new(self.gate.until(cancel.clone())),
            options,
            entered: Default::default(),
        };
        let listening = tokio::spawn(listen(signals::take(), cancel));
        let (runbook, inputs) = (session.runbook, session.inputs);
        Ok(Launched { engine, runbook, inputs, header, backends, listening, _at_work: self.at_work })
    }
}

/// Makes a plan for these watchers. `unasked`: no host and no cluster is asked.
pub(crate) async fn plan(
    session: Session,
    watchers: Vec<Arc<dyn Watcher>>,
    prompts: Terminal,
    unasked: bool,
) -> Result<Ended, CliError> {
    let scratch = Scratch::new();
    let gate = Gatekeeper::new(true, &[], None);
    let launch = Launch::new(Verb::Plan, "plan".to_owned(), scratch.path().to_owned(), gate, prompts);
    let mut launched = Launch { watchers, unasked, ..launch }.start(session)?;
    let ended = launched.run().await;
    launched.close().await;
    ended.map_err(CliError::internal)
}

impl Launched {
    /// Runs the runbook to its end.
    pub(crate) async fn run(&mut self) -> Result<Ended, JournalError> {
        self.engine.run(&self.runbook, std::mem::take(&mut self.inputs), self.header.clone()).await
    }

    /// Ends the connections.
    pub(crate) async fn close(self) {
        if !self.engine.shared.journal.has_ended() {
            self.backends.keep_notes();
        }
        // A host that does not say goodbye is left behind.
        let _ = tokio::time::timeout(GOODBYE, self.backends.close()).await;
        self.listening.abort();
        // Somebody may still be asked for the password of a host that nobody waits for.
        prompts::show_typing();
    }
}

/// Where machines may be since earlier sessions of the run changed their addresses: looked at after where the inventory says, under the same
/// host key.
fn follow(inventory: &mut Inventory, past: &History) {
    for entry in &past.stack {
        let Target::Machine(name) = &entry.request.target else { continue };
        let Some(Change { op: WriteOp::Ssh(SshWrite::Confirm { addresses, .. }), .. }) = entry.change() else {
            continue;
        };
        let Some(host) = inventory.hosts.get_mut(name) else { continue };
        for address in addresses {
            if !host.addresses.contains(address) {
                host.addresses.push(address.clone());
                inventory.later.entry(name.clone()).or_default().push(address.clone());
            }
        }
    }
}

/// Who works on the targets, for people who find the marks: "ann@laptop, process 4711".
fn owner() -> String {
    let user = std::env::var("USER").unwrap_or_else(|_| "somebody".to_owned());
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    format!("{user}@{}, process {}", host.trim(), std::process::id())
}

/// The first signal cancels the run, which ends its calls and its journal. A second one ends the process, unless it only says again that the
/// terminal is gone: the shell says so, and then the system.
async fn listen(signals: Option<[Signal; 3]>, cancel: CancellationToken) {
    let Some([mut interrupt, mut terminate, mut hangup]) = signals else { return };
    loop {
        let is_hangup = tokio::select! {
            _ = interrupt.recv() => false,
            _ = terminate.recv() => false,
            _ = hangup.recv() => true,
        };
        if !cancel.is_cancelled() {
            // A pager may take nothing for long: that must not keep the run from being cancelled.
            let said = tokio::task::spawn_blocking(|| {
                hint(
                    "cancelling: stopping what is running; Ctrl-C again exits at once, and the run can still be resumed",
                );
            });
            let _ = tokio::time::timeout(MOMENT, said).await;
            cancel.cancel();
        } else if !is_hangup {
            prompts::show_typing();
            std::process::exit(i32::from(exit_code::CANCELLED));
        }
    }
}

//! The services that all steps of one session use. A session is one `exec`, `resume` or `undo` of a run.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use runbook_model::event::Instance;
use runbook_model::history::History;
use runbook_model::redact::Redactor;
use runbook_traits::backend::{Backend, ChangeMark, NoRuns, RunRegistry};
use tokio_util::sync::CancellationToken;

use crate::baselines::Baselines;
use crate::follow_ups::FollowUpRules;
use crate::journal::{Journal, JournalError};
use crate::keyring::Keyring;
use crate::mounts::MountNotes;
use crate::prefetch::{CallTiming, PrefetchCache, StepBackend};
use crate::quorum::Quorums;
use crate::receipts::Receipts;
use crate::refusals::Refusals;
use crate::vault::Vault;

/// The parts of a session that the engine's user provides.
pub struct SessionSetup {
    /// Carries out calls on machines and clusters.
    pub backend: Arc<dyn Backend>,
    /// Receives the events.
    pub journal: Journal,
    /// Removes secrets from answers.
    pub redactor: Redactor,
    /// The values of the secrets.
    pub secrets: Arc<Keyring>,
    /// Encrypts the old contents that an undo needs.
    pub vault: Arc<Vault>,
    /// The receipts of backups, from this run and earlier ones.
    pub receipts: Arc<Receipts>,
    /// The directory for files that steps copy to the controller.
    pub artifacts: PathBuf,
    /// Cancels the run.
    pub cancel: CancellationToken,
    /// The name of the run.
    pub run: String,
    /// The user and process, shown to people who find the run's lock.
    pub owner: String,
    /// The other runs of this controller.
    pub runs: Arc<dyn RunRegistry>,
    /// The history of the run's earlier sessions. It's empty in the first session.
    pub past: History,
    /// True if diffs also show the contents of files that only their owner can read.
    pub shows_private: bool,
}

impl SessionSetup {
    /// Sets up the first session of a run that has no secrets, no stored receipts and no other runs beside it.
    pub fn new(run: &str, backend: Arc<dyn Backend>, journal: Journal, vault: Vault, artifacts: PathBuf) -> Self {
        Self {
            backend,
            journal,
            redactor: Redactor::default(),
            secrets: Arc::default(),
            vault: Arc::new(vault),
            receipts: Arc::default(),
            artifacts,
            cancel: CancellationToken::new(),
            run: run.to_owned(),
            owner: String::new(),
            runs: Arc::new(NoRuns),
            past: History::default(),
            shows_private: false,
        }
    }
}

/// The services of a running session. Each one guards its own state.
pub struct SessionContext {
    setup: SessionSetup,
    baselines: Baselines,
    mounts: MountNotes,
    refusals: Refusals,
    prefetch: Arc<PrefetchCache>,
    follow_ups: FollowUpRules,
    quorums: Quorums,
    login_round: AtomicU64,
}

impl SessionContext {
    /// Creates the context of a session.
    pub fn new(setup: SessionSetup) -> Arc<Self> {
        Arc::new(Self {
            baselines: Baselines::of(&setup.past),
            mounts: MountNotes::of(&setup.past),
            refusals: Refusals::default(),
            setup,
            prefetch: Arc::default(),
            follow_ups: FollowUpRules::default(),
            quorums: Quorums::default(),
            login_round: AtomicU64::new(0),
        })
    }

    /// Returns the round in which each host may refuse one login.
    pub(crate) fn login_round(&self) -> u64 {
        self.login_round.load(Ordering::Relaxed)
    }

    /// Begins a new round, because a step waits or retries.
    pub(crate) fn allow_new_logins(&self) {
        self.login_round.fetch_add(2, Ordering::Relaxed);
        self.refusals.clear();
    }

    /// Allows one more login, since a change may install the key. It makes the rounds odd, while prefetches keep even
    /// ones, so that they don't use up that login.
    pub(crate) fn note_change(&self) {
        self.login_round.fetch_or(1, Ordering::Relaxed);
        self.refusals.clear();
    }

    /// The number of this session within its run, from 1.
    pub fn number(&self) -> u32 {
        self.past().state.sessions() + 1
    }

    /// The journal of the run.
    pub fn journal(&self) -> &Journal {
        &self.setup.journal
    }

    /// The vault that encrypts old contents.
    pub fn vault(&self) -> &Arc<Vault> {
        &self.setup.vault
    }

    /// The token that cancels the run.
    pub fn cancel(&self) -> &CancellationToken {
        &self.setup.cancel
    }

    pub(crate) fn is_cancelled(&self) -> bool {
        self.setup.cancel.is_cancelled()
    }

    /// The name of the run.
    pub(crate) fn run(&self) -> &str {
        &self.setup.run
    }

    /// The history of the earlier sessions, without this one.
    pub(crate) fn past(&self) -> &History {
        &self.setup.past
    }

    /// Reads the history of the whole run from the journal, including this session.
    pub(crate) async fn history(&self) -> Result<History, JournalError> {
        self.journal().flush().await;
        self.journal().read()
    }

    /// The journal's time in milliseconds since 1970. It's never before the time of an event.
    pub(crate) fn now_ms(&self) -> u64 {
        self.journal().now_ms()
    }

    /// Returns the backend behind the prefetch cache. The engine has no other access to the backend.
    pub(crate) fn backend(&self, timing: CallTiming) -> StepBackend {
        StepBackend::new(Arc::clone(&self.setup.backend), Arc::clone(&self.prefetch), timing)
    }

    /// Returns the mark of a write whose `Intended` record has this number.
    pub(crate) fn change_mark(&self, instance: &Instance, record: u64) -> ChangeMark {
        ChangeMark {
            run: self.setup.run.clone(),
            session: self.number(),
            record,
            recorded_in: self.past().session_of(record),
            owner: self.setup.owner.clone(),
            due: self.follow_ups.after(instance),
        }
    }

    pub(crate) fn redactor(&self) -> &Redactor {
        &self.setup.redactor
    }

    pub(crate) fn keyring(&self) -> &Keyring {
        &self.setup.secrets
    }

    pub(crate) fn receipts(&self) -> &Receipts {
        &self.setup.receipts
    }

    pub(crate) fn artifacts(&self) -> &Path {
        &self.setup.artifacts
    }

    pub(crate) fn runs(&self) -> &Arc<dyn RunRegistry> {
        &self.setup.runs
    }

    pub(crate) fn shows_private(&self) -> bool {
        self.setup.shows_private
    }

    pub(crate) fn mounts(&self) -> &MountNotes {
        &self.mounts
    }

    pub(crate) fn refusals(&self) -> &Refusals {
        &self.refusals
    }

    pub(crate) fn baselines(&self) -> &Baselines {
        &self.baselines
    }

    pub(crate) fn prefetch(&self) -> &PrefetchCache {
        &self.prefetch
    }

    pub(crate) fn follow_ups(&self) -> &FollowUpRules {
        &self.follow_ups
    }

    pub(crate) fn quorums(&self) -> &Quorums {
        &self.quorums
    }
}

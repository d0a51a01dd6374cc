//! Runs the plugins of a run again with the recorded answers, without any network, to find where they act differently.

use std::collections::BTreeMap;

use runbook_engine::compare::Comparison;
use runbook_engine::vault::Vault;
use runbook_language::plan::Runbook;
use runbook_model::call::Request;
use runbook_model::event::{Event, Instance, Record};
use runbook_model::history::{self, History, RecordedAttempt};
use runbook_model::manifest::Ask;

use crate::catalog::Catalog;
use crate::engine::Replayer;
use crate::error::ControllerError;
use crate::frontend::Frontend;
use crate::grants::AskFinder;
use crate::load::{self, LoadedRunbook};
use crate::run_folders::{self, RunSettings};
use crate::{consent, dirs};

/// A recorded run, with its plugins as they are now.
pub struct Replay {
    run: String,
    step: Option<String>,
    records: Vec<Record>,
    runbook: Runbook,
    catalog: Catalog,
}

/// A replay whose plugins are compiled.
pub struct PreparedReplay {
    /// The recorded attempts of the selected steps.
    pub attempts: Vec<RecordedAttempt>,
    runbook: Runbook,
    catalog: Catalog,
    replayer: Replayer,
}

/// A recorded call with the ask that allowed it.
pub struct TracedCall<'a> {
    /// The time since the start of the run.
    pub at_ms: u64,
    /// The step instance that made the call.
    pub instance: &'a Instance,
    /// The number of the call within the instance.
    pub call: u32,
    /// The call and its target.
    pub request: &'a Request,
    /// The result of the call.
    pub result: TracedResult<'a>,
    /// The ask that allows the call. `None` if it needs no grant, or the plugin no longer has a matching one.
    pub ask: Option<&'a Ask>,
}

/// The result of a recorded call.
pub enum TracedResult<'a> {
    /// A read that took this many microseconds.
    Read(u64),
    /// A write that took this many microseconds.
    Changed(u64),
    /// A write that had nothing to do.
    Unchanged,
    /// A write that was deferred.
    Deferred,
    /// A call that was denied for this reason.
    Denied(&'a str),
    /// A write whose answer was lost.
    Lost,
}

impl Replay {
    /// Loads a run by the beginning of its name, or else the newest. `step` limits the replay to one step.
    pub fn open(run: Option<&str>, step: Option<String>, frontend: &Frontend) -> Result<Self, ControllerError> {
        let run = run_folders::find(run)?;
        let settings = RunSettings::load(&run)?;
        let records = run_folders::read_with_contents(&run)?;
        let LoadedRunbook { runbook, mut catalog, .. } = load::saved(&settings, frontend)?;
        consent::allow_replay(&runbook, &mut catalog)?;
        Ok(Self { run, step, records, runbook, catalog })
    }

    fn is_selected(&self, instance: &Instance) -> bool {
        self.step.as_deref().is_none_or(|step| instance.is_of(step))
    }

    /// Lists the recorded calls of the selected steps, in the order in which they ended.
    pub fn trace(&self) -> Vec<TracedCall<'_>> {
        let mut asks = AskFinder::new(&self.runbook, &self.catalog);
        // The request of a write is only in its `Intended` record.
        let mut intended: BTreeMap<(&Instance, u32), &Request> = BTreeMap::new();
        let began = self.records.first().map_or(0, |record| record.at);
        let mut calls = Vec::new();
        for record in &self.records {
            let (instance, call, request, result) = match &record.event {
                Event::StepStarted { .. } => {
                    asks.read(&record.event);
                    continue;
                }
                Event::Intended { instance, call, request, .. } => {
                    intended.insert((instance, *call), request);
                    continue;
                }
                Event::Looked { instance, call, request, elapsed_us, .. } => {
                    (instance, call, Some(request), TracedResult::Read(*elapsed_us))
                }
                Event::Changed { instance, call, elapsed_us, .. } => {
                    (instance, call, intended.remove(&(instance, *call)), TracedResult::Changed(*elapsed_us))
                }
                Event::Unchanged { instance, call, request } => {
                    (instance, call, Some(request), TracedResult::Unchanged)
                }
                Event::Deferred { instance, call, request, .. } => {
                    (instance, call, Some(request), TracedResult::Deferred)
                }
                Event::Denied { instance, call, request, reason } => {
                    (instance, call, Some(request), TracedResult::Denied(reason))
                }
                Event::Lost { instance, call, .. } => {
                    (instance, call, intended.remove(&(instance, *call)), TracedResult::Lost)
                }
                _ => continue,
            };
            let Some(request) = request.filter(|_| self.is_selected(instance)) else { continue };
            let ask = asks.of(instance, request).map(|(_, ask)| ask);
            calls.push(TracedCall {
                at_ms: record.at.saturating_sub(began),
                instance,
                call: *call,
                request,
                result,
                ask,
            });
        }
        calls
    }

    /// Finds the attempts to replay, and compiles the plugins.
    pub async fn prepare(self) -> Result<PreparedReplay, ControllerError> {
        let invalid = |error: &dyn std::fmt::Display| ControllerError::invalid(format!("{}: {error}", self.run));
        let mut attempts =
            history::attempts(self.records.iter().cloned()).map_err(|error| invalid(&error.to_string()))?;
        attempts.retain(|attempt| self.is_selected(&attempt.instance));
        let run = &self.run;
        if let (true, Some(step)) = (attempts.is_empty(), &self.step) {
            return Err(ControllerError::usage(format!("nothing of a step `{step}` is recorded in the run {run}"))
                .hint(format!("runbook show {run} lists its steps")));
        }

        self.catalog.prepare(&self.catalog.plugins_of(&self.runbook)).await?;
        let past = History::of(self.records).map_err(|error| invalid(&error))?;
        let folder = dirs::runs()?.join(run);
        let vault = Vault::open(&dirs::key()?, folder.join("blobs"))
            .map_err(|error| ControllerError::internal(format!("the key of this installation: {error}")))?;
        let replayer = Replayer::new(run, past, vault, folder.join("artifacts"), &self.catalog);
        Ok(PreparedReplay { attempts, runbook: self.runbook, catalog: self.catalog, replayer })
    }
}

impl PreparedReplay {
    /// Runs the plugin of one attempt again, and compares its calls with the recorded ones.
    pub async fn compare(&self, attempt: &RecordedAttempt) -> Comparison {
        self.replayer.replay_step(&self.catalog, &self.runbook, attempt).await
    }
}

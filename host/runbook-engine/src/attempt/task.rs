//! A step instance that is ready to run: its inputs are rendered, and its machines and permissions are known.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use runbook_language::plan::Step;
use runbook_language::secret_outputs;
use runbook_model::call::{Target, secrets_of_inputs};
use runbook_model::consent::Consent;
use runbook_model::duration;
use runbook_model::event::{Event, Instance, StepOutcome};
use runbook_model::grant::{GrantTerms, Grants, NeedsReceipt};
use runbook_model::history::{AttemptStart, InstanceHistory};
use runbook_model::manifest::Action;
use runbook_traits::plugin::{Broker, PluginCall, PluginError, Plugins};
use serde_json::Value;

use super::{InstanceResult, Outputs};
use crate::broker::{self, Roles, StepBroker, StepPolicy};
use crate::caller::{CallCounter, CallerSetup, Mode};
use crate::clock;
use crate::gate::Gate;
use crate::journal::JournalError;
use crate::prefetch::{CallTiming, EarlyCall};
use crate::replay::{PathMoves, Replay};
use crate::session::SessionContext;

/// The time limit of a step that sets none. It's long enough for a large restore, and nothing hangs forever.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(2 * 60 * 60);

/// A step instance that is ready to run.
pub(crate) struct Task<'a> {
    pub(crate) session: &'a Arc<SessionContext>,
    pub(crate) plugins: &'a dyn Plugins,
    pub(crate) gate: &'a dyn Gate,
    pub(crate) step: &'a Step,
    pub(crate) plugin: &'a str,
    pub(crate) action: &'a Action,
    pub(crate) consent: Consent,
    pub(crate) instance: Instance,
    pub(crate) roles: Roles,
    pub(crate) inputs: Value,
    /// The names of the inputs that were computed from outputs of steps, and so could come from a hostile host.
    pub(crate) computed: BTreeSet<String>,
    pub(crate) needs_receipt: Option<NeedsReceipt>,
    /// The paths on the controller that have moved since earlier sessions.
    pub(crate) moves: PathMoves,
    /// True if the step's `confirm` wasn't asked, so that it must not change anything.
    pub(crate) is_unconfirmed: bool,
    /// True if an undo follows when the step fails. That undo also makes the step's deferred changes.
    pub(crate) is_undone_on_failure: bool,
    /// The grants, which are computed once for all attempts.
    pub(crate) grants: OnceLock<Arc<Grants>>,
}

impl Task<'_> {
    /// Returns the step's machines and cluster.
    pub(crate) fn targets(&self) -> Vec<Target> {
        let targets = broker::targets(&self.roles, self.step.cluster.as_deref());
        targets.into_iter().filter(|target| *target != Target::Controller).collect()
    }

    /// Returns the history of this instance in earlier sessions.
    pub(crate) fn past(&self) -> Option<&InstanceHistory> {
        self.session.past().instance(&self.instance)
    }

    /// Returns the result of an earlier session, if the instance succeeded there with the same inputs.
    pub(crate) async fn reuse_result(&self) -> Result<Option<InstanceResult>, JournalError> {
        let Some(past) = self.past() else { return Ok(None) };
        let (Some(ended), Some(started)) = (&past.ended, &past.started) else { return Ok(None) };
        let is_done = matches!(ended.outcome, StepOutcome::Unchanged | StepOutcome::Changed)
            && !self.session.past().is_partly_undone(&self.instance);
        if !is_done || !self.has_same_inputs(started) {
            return Ok(None);
        }

        let event = Event::Kept { instance: self.instance.clone(), outcome: ended.outcome };
        self.session.journal().append(event, false).await?;
        let mut outputs = ended.outputs.clone();
        // The journal hides numbers that equal a secret, and later steps need them as numbers.
        self.session.redactor().show_numbers(&mut outputs);
        let result = InstanceResult::new(ended.outcome, Outputs::Known(outputs));
        Ok(Some(InstanceResult { is_reused: true, secrets: self.secret_outputs(), ..result }))
    }

    /// Calls the plugin before the step's turn, as a check that leaves nothing but prefetched answers.
    pub(crate) async fn prefetch(&self, early: Arc<EarlyCall>) {
        let deadline = clock::now() + self.timeout();
        let broker = self.broker(CallTiming::Early(early), Mode::check(), deadline);
        // The step meets any error again at its turn.
        let _ = self.plugins.converge(self.plugin_call(&broker, deadline)).await;
    }

    /// Returns a broker for a plan or a check, whose calls are numbered from 1.
    pub(super) fn broker(&self, timing: CallTiming, mode: Mode, deadline: Instant) -> Arc<StepBroker> {
        self.broker_with(timing, mode, deadline, CallCounter::after(None, self.session.now_ms()), None)
    }

    pub(super) fn broker_with(
        &self,
        timing: CallTiming,
        mode: Mode,
        deadline: Instant,
        counter: Arc<CallCounter>,
        replay: Option<Arc<Replay>>,
    ) -> Arc<StepBroker> {
        let (session, instance) = (Arc::clone(self.session), self.instance.clone());
        let caller =
            CallerSetup { session, instance, mode, deadline, counter, secrets: secrets_of_inputs(&self.inputs) };
        let policy = StepPolicy {
            grants: Arc::clone(self.grants.get_or_init(|| Arc::new(self.compute_grants()))),
            roles: self.roles.clone(),
            cluster: self.step.cluster.clone(),
            needs_receipt: self.needs_receipt.clone(),
            as_user: self.step.as_user.clone(),
            quorum_lost: self.step.quorum_lost.clone(),
            is_unconfirmed: self.is_unconfirmed,
            restarts_after_reboot: self.action.restarts_after_reboot,
        };
        StepBroker::with_replay(caller, policy, timing, replay)
    }

    pub(super) fn compute_grants(&self) -> Grants {
        Grants::new(GrantTerms {
            targets: &broker::targets(&self.roles, self.step.cluster.as_deref()),
            action: self.action,
            inputs: &self.inputs,
            computed: &self.computed,
            allow: &self.step.allow,
            consent: self.consent,
        })
    }

    /// Calls the plugin, unless the server of its backup has just refused a step with the same hosts.
    pub(super) async fn converge(&self, broker: &Arc<StepBroker>, deadline: Instant) -> Result<Value, PluginError> {
        let place = self.action.backup_at.as_ref().map(|at| format!("{:?} {}", self.roles, self.inputs[&at.input]));
        // A replay must reach the changes that it has to settle.
        let place = place.filter(|_| !broker.replays());
        self.session.refusals().guard(place, self.plugins.converge(self.plugin_call(broker, deadline))).await
    }

    pub(super) fn plugin_call(&self, broker: &Arc<StepBroker>, deadline: Instant) -> PluginCall {
        PluginCall {
            plugin: self.plugin.to_owned(),
            action: self.action.name.clone(),
            inputs: self.inputs.clone(),
            broker: Arc::clone(broker) as Arc<dyn Broker>,
            deadline,
        }
    }

    /// Returns the time limit of one attempt: the step's `timeout`, or else the one in the action's manifest.
    pub(super) fn timeout(&self) -> Duration {
        let of_action = || self.action.limits.time.as_deref().and_then(|text| duration::parse(text).ok());
        self.step.timeout_ms.or_else(of_action).map_or(DEFAULT_TIMEOUT, Duration::from_millis)
    }

    /// True if a recorded attempt had the same inputs, here or in the directory that an earlier session used.
    pub(super) fn has_same_inputs(&self, started: &AttemptStart) -> bool {
        let mut inputs = std::iter::once(&self.inputs).chain(&self.moves.earlier_inputs);
        let is_same = |inputs: &Value| started.fingerprint == self.fingerprint(inputs);
        inputs
            .any(|inputs| is_same(inputs) || self.without_new_defaults(inputs, started).is_some_and(|it| is_same(&it)))
    }

    /// Returns the inputs with only the keys of a recorded attempt, in its order. An action may have gained inputs
    /// since, as when it was merged with another one. Returns `None` if such an input doesn't have its default.
    fn without_new_defaults(&self, inputs: &Value, started: &AttemptStart) -> Option<Value> {
        let (inputs, recorded) = (inputs.as_object()?, started.inputs.as_object()?);
        let is_default =
            |name: &str, value: &Value| self.action.inputs["properties"][name].get("default") == Some(value);
        if !inputs.iter().all(|(name, value)| recorded.contains_key(name) || is_default(name, value)) {
            return None;
        }
        recorded.keys().map(|name| Some((name.clone(), inputs.get(name)?.clone()))).collect()
    }

    /// Returns a keyed hash of action, inputs, secrets and targets. If it's unchanged, the step would do the same
    /// again.
    pub(super) fn fingerprint(&self, inputs: &Value) -> String {
        let all = self.session.keyring().all();
        let secrets: Vec<_> =
            secrets_of_inputs(&self.inputs).into_iter().map(|name| (name.clone(), all.0.get(&name).cloned())).collect();
        let uses = (self.plugin, &self.action.name);

        let mut bytes =
            serde_json::to_vec(&(uses, inputs, &self.roles, &self.step.cluster, secrets)).unwrap_or_default();
        bytes.extend(self.step.as_user.iter().flat_map(|user| user.bytes()));
        self.session.vault().fingerprint(&bytes)
    }

    /// Returns the names of the secret outputs.
    pub(super) fn secret_outputs(&self) -> BTreeSet<String> {
        secret_outputs::names(&self.action.outputs, &self.inputs)
    }
}

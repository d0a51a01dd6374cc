//! One instance of a step, with everything that is known before it runs: who it is, what it is given, what its calls may do.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use runbook_language::plan::Step;
use runbook_language::secret_outputs;
use runbook_model::call::{Target, secrets_of_inputs};
use runbook_model::consent::Consent;
use runbook_model::duration;
use runbook_model::event::{Event, Instance, StepOutcome};
use runbook_model::grant::NeedsReceipt;
use runbook_model::grant::{GrantTerms, Grants};
use runbook_model::history::{AttemptStart, InstanceHistory};
use runbook_model::manifest::Action;
use runbook_traits::plugin::{PluginCall, Plugins};
use serde_json::Value;

use crate::attempt::{Finished, Outputs};
use crate::broker::{self, Mode, Pulse, Setup, StepBroker};
use crate::journal::JournalError;
use crate::prefetch::Role;
use crate::resume::{Moves, Replay};
use crate::run::Gate;
use crate::shared::Shared;

/// How long a step may take where it does not say: nothing hangs for ever, and a restore of a night still fits.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(2 * 60 * 60);

/// One instance of a step, with everything that is known before it runs.
pub(crate) struct Task<'a> {
    pub(crate) shared: &'a Arc<Shared>,
    pub(crate) plugins: &'a Arc<dyn Plugins>,
    pub(crate) gate: &'a dyn Gate,
    pub(crate) step: &'a Step,
    pub(crate) plugin: &'a str,
    pub(crate) action: &'a Action,
    pub(crate) consent: Consent,
    pub(crate) instance: Instance,
    pub(crate) roles: Vec<(String, Vec<String>)>,
    pub(crate) inputs: Value,
    pub(crate) computed: BTreeSet<String>,
    pub(crate) needs_receipt: Option<NeedsReceipt>,
    /// How its paths on the controller have changed since earlier sessions.
    pub(crate) moves: Moves,
    /// Its `confirm` wasn't asked, so it must not change anything.
    pub(crate) is_unconfirmed: bool,
    /// A failure of it is unwound: what it deferred is carried out on the way.
    pub(crate) unwinds: bool,
    /// What its calls may do: the same in every attempt.
    pub(crate) grants: OnceLock<Arc<Grants>>,
}

impl Task<'_> {
    pub(crate) fn targets(&self) -> Vec<Target> {
        broker::targets(&self.roles, self.step.cluster.as_deref())
            .into_iter()
            .filter(|target| *target != Target::Controller)
            .collect()
    }

    pub(crate) fn broker(&self, role: Role, mode: Mode, deadline: Instant) -> Arc<StepBroker> {
        self.broker_with(role, mode, deadline, Pulse::after(None, self.shared.now_ms()), None)
    }

    pub(super) fn broker_with(
        &self,
        role: Role,
        mode: Mode,
        deadline: Instant,
        pulse: Arc<Pulse>,
        replay: Option<Arc<Replay>>,
    ) -> Arc<StepBroker> {
        let setup = Setup {
            shared: Arc::clone(self.shared),
            world: Arc::clone(&self.shared.backend),
            instance: self.instance.clone(),
            grants: Arc::clone(self.grants.get_or_init(|| Arc::new(self.grants()))),
            secrets: secrets_of_inputs(&self.inputs),
            roles: self.roles.clone(),
            cluster: self.step.cluster.clone(),
            mode,
            deadline,
            pulse,
            needs_receipt: self.needs_receipt.clone(),
            as_user: self.step.as_user.clone(),
            quorum_lost: self.step.quorum_lost.clone(),
        };
        StepBroker::in_role(setup, replay, role, self.is_unconfirmed)
    }

    fn grants(&self) -> Grants {
        Grants::new(GrantTerms {
            targets: &broker::targets(&self.roles, self.step.cluster.as_deref()),
            action: self.action,
            inputs: &self.inputs,
            computed: &self.computed,
            allow: &self.step.allow,
            consent: self.consent,
        })
    }

    pub(crate) fn call(&self, broker: &Arc<StepBroker>, deadline: Instant) -> PluginCall {
        PluginCall {
            plugin: self.plugin.to_owned(),
            action: self.action.name.clone(),
            inputs: self.inputs.clone(),
            broker: Arc::clone(broker) as Arc<dyn runbook_traits::plugin::Broker>,
            deadline,
        }
    }

    /// The step's own, else what the action wants.
    pub(crate) fn timeout(&self) -> Duration {
        let wanted = || self.action.limits.time.as_deref().and_then(|text| duration::parse(text).ok());
        self.step.timeout_ms.or_else(wanted).map_or(DEFAULT_TIMEOUT, Duration::from_millis)
    }

    /// Keyed hash over all that it depends on: whether a finished instance would do the same again.
    pub(crate) fn fingerprint(&self) -> String {
        self.fingerprint_with(&self.inputs)
    }

    /// True if a recorded attempt had the same inputs, here or where an earlier session had its files.
    pub(crate) fn is_as_started(&self, started: &AttemptStart) -> bool {
        let mut inputs = std::iter::once(&self.inputs).chain(&self.moves.earlier_inputs);
        inputs.any(|inputs| started.fingerprint == self.fingerprint_with(inputs))
    }

    fn fingerprint_with(&self, inputs: &Value) -> String {
        let all = self.shared.secrets.all();
        let secrets: Vec<_> =
            secrets_of_inputs(&self.inputs).into_iter().map(|name| (name.clone(), all.0.get(&name).cloned())).collect();
        let uses = (self.plugin, &self.action.name);
        let all = (uses, inputs, &self.roles, &self.step.cluster, secrets);
        let mut all = serde_json::to_vec(&all).unwrap_or_default();
        all.extend(self.step.as_user.iter().flat_map(|user| user.bytes()));
        self.shared.vault.fingerprint(&all)
    }

    /// Names of its outputs that are secret.
    pub(crate) fn secret_outputs(&self) -> BTreeSet<String> {
        secret_outputs::names(&self.action.outputs, &self.inputs)
    }

    pub(crate) fn past(&self) -> Option<&InstanceHistory> {
        self.shared.past.past(&self.instance)
    }

    /// How it ended in an earlier session, where it ended well and would do the same again.
    pub(crate) async fn kept(&self) -> Result<Option<Finished>, JournalError> {
        let Some(past) = self.past() else { return Ok(None) };
        let (Some(ended), Some(started)) = (&past.ended, &past.started) else { return Ok(None) };
        let is_done = matches!(ended.outcome, StepOutcome::Unchanged | StepOutcome::Changed)
            && !self.shared.past.is_partly_undone(&self.instance);
        if !is_done || !self.is_as_started(started) {
            return Ok(None);
        }
        let event = Event::Kept { instance: self.instance.clone(), outcome: ended.outcome };
        self.shared.journal.append(event, false).await?;
        let mut outputs = ended.outputs.clone();
        // The journal hides those that are secrets.
        self.shared.redactor.show_numbers(&mut outputs);
        let outputs = Outputs::Known(outputs);
        Ok(Some(Finished { kept: true, secrets: self.secret_outputs(), ..Finished::of(ended.outcome, outputs) }))
    }
}

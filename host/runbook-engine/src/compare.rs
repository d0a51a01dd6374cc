//! Executes plugins once more against what a run recorded, without any world, and finds where they would have acted differently.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use runbook_language::plan::{Runbook, Step, Uses};
use runbook_language::secret_outputs;
use runbook_model::call::{CallError, ChangeOutcome, Prior, ReadOp, Response, Target, WriteOp};
use runbook_model::consent::Consent;
use runbook_model::event::StepOutcome;
use runbook_model::grant::Allow;
use runbook_model::grant::{GrantTerms, Grants};
use runbook_model::history::RecordedAttempt;
use runbook_model::manifest::Action;
use runbook_model::words;
use runbook_traits::backend::{Backend, CallContext, DueNote};
use runbook_traits::plugin::{Broker, PluginCall, Plugins};
use serde_json::Value;

use crate::broker::{self, Mode, Pulse, Setup, StepBroker};
use crate::clock;
use crate::resume::Replay;
use crate::run::Actions;
use crate::shared::Shared;

/// A plugin answers from what it is told; whatever takes longer hangs.
const LONGEST: Duration = Duration::from_secs(60);

/// No world: a replay has every answer, or none.
pub struct Nowhere;

#[async_trait]
impl Backend for Nowhere {
    async fn read(&self, target: &Target, _: &ReadOp, _: &CallContext) -> Response {
        Err(out_of_reach(target))
    }

    async fn prior(&self, target: &Target, _: &WriteOp, _: &CallContext) -> Result<Prior, CallError> {
        Err(out_of_reach(target))
    }

    async fn write(&self, target: &Target, _: &WriteOp, _: &Prior, _: &CallContext) -> Response {
        Err(out_of_reach(target))
    }

    fn keeps_order(&self, _: &Target) -> bool {
        false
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

fn out_of_reach(target: &Target) -> CallError {
    CallError::Unreachable(format!("{target}: a replay reaches nothing"))
}

/// What came of one recorded attempt.
pub struct Compared {
    /// How many calls were the same, from the first one on.
    pub same: usize,
    /// Where the plugin acts differently now, if it does.
    pub difference: Option<String>,
}

impl Compared {
    fn differs(difference: String) -> Self {
        Self { same: 0, difference: Some(difference) }
    }
}

/// What a step says of the use of an action, as far as a replay needs it.
#[derive(Debug, Clone, Copy)]
pub struct Use<'a> {
    /// Name of the plugin.
    pub plugin: &'a str,
    /// Name of the action.
    pub action: &'a str,
    /// The cluster.
    pub cluster: Option<&'a str>,
    /// What its owner gives.
    pub allow: &'a Allow,
}

impl<'a> Use<'a> {
    /// What a step says; none: it includes a runbook.
    pub fn of(step: &'a Step) -> Option<Self> {
        match &step.uses {
            Uses::Action { plugin, action } => {
                Some(Self { plugin, action, cluster: step.cluster.as_deref(), allow: &step.allow })
            }
            Uses::Include { .. } => None,
        }
    }
}

/// Executes the plugin of a recorded attempt once more, as the step of the runbook says now.
///
/// `shared` has [`Nowhere`] as its backend. `plugins` and `actions` are those of today.
pub async fn compare(
    shared: &Arc<Shared>,
    plugins: &Arc<dyn Plugins>,
    actions: &dyn Actions,
    runbook: &Runbook,
    attempt: &RecordedAttempt,
) -> Compared {
    let Some(step) = runbook.trail(&attempt.instance.step).and_then(|trail| trail.last().copied()) else {
        return Compared::differs("the runbook has no such step any more".to_owned());
    };
    match Use::of(step) {
        Some(used) => compare_use(shared, plugins, actions, used, attempt).await,
        None => Compared::differs("the step includes a runbook now".to_owned()),
    }
}

/// The same, where it is known what the step says.
pub async fn compare_use(
    shared: &Arc<Shared>,
    plugins: &Arc<dyn Plugins>,
    actions: &dyn Actions,
    used: Use<'_>,
    attempt: &RecordedAttempt,
) -> Compared {
    let Use { plugin, action: name, .. } = used;
    let Some((action, consent)) = actions.action(plugin, name) else {
        return Compared::differs(format!("there is no action {plugin}/{name} any more"));
    };
    let Some(started) = &attempt.past.started else { return Compared::differs("it did not begin".to_owned()) };
    let replay = Arc::new(Replay::compared(&attempt.past, &shared.vault));
    let pulse = Pulse::after(None, shared.now_ms());
    pulse.begin(started.calls, started.at);
    let deadline = clock::now() + LONGEST;
    let setup = Setup {
        shared: Arc::clone(shared),
        world: Arc::clone(&shared.backend),
        instance: attempt.instance.clone(),
        grants: Arc::new(grants(used, action, consent, &started.inputs, &started.roles)),
        secrets: runbook_model::call::secrets_of_inputs(&started.inputs),
        roles: started.roles.clone(),
        cluster: used.cluster.map(str::to_owned),
        // Nothing of it is kept.
        mode: Mode::Check(Arc::default()),
        deadline,
        pulse,
        needs_receipt: None,
        as_user: None,
        quorum_lost: None,
    };
    let broker = StepBroker::going_on(setup, Some(Arc::clone(&replay)));
    let call = || PluginCall {
        plugin: plugin.to_owned(),
        action: name.to_owned(),
        inputs: started.inputs.clone(),
        broker: Arc::clone(&broker) as Arc<dyn Broker>,
        deadline,
    };
    let result = plugins.converge(call()).await;
    // The post-conditions stand in the journal where something was changed.
    if result.is_ok() && replay.next().is_some() && action.verifies {
        let _ = plugins.verify(call()).await;
    }
    // Whoever replays it does not know the values of secrets.
    let secret = secret_outputs::names(&action.outputs, &started.inputs);
    let without = |outputs: &Value| {
        let mut plain = outputs.clone();
        if let Some(plain) = plain.as_object_mut() {
            plain.retain(|name, _| !secret.contains(name));
        }
        plain
    };
    let ended = attempt.past.ended.as_ref();
    let ended_well = ended.filter(|ended| matches!(ended.outcome, StepOutcome::Unchanged | StepOutcome::Changed));
    let difference = match (replay.diverged(), replay.next(), result) {
        // What was recorded ends where the run broke off.
        (Some(_), None, _) if ended.is_none() => None,
        (Some((_, why)), ..) => Some(why),
        (None, Some(recorded), _) => Some(format!("it does not ask any more: {}", words::request(&recorded.request))),
        (None, None, Err(error)) if ended_well.is_some() => Some(format!("it had ended well, and fails now: {error}")),
        (None, None, Ok(outputs)) if ended_well.is_some_and(|ended| without(&ended.outputs) != without(&outputs)) => {
            let before = ended_well.map_or(&Value::Null, |ended| &ended.outputs);
            Some(format!("its outputs are {outputs}, and were {before}"))
        }
        (None, None, _) => None,
    };
    Compared { same: replay.asked(), difference }
}

/// What a step that uses an action so may do with these inputs, on these machines.
pub fn grants(
    used: Use<'_>,
    action: &Action,
    consent: Consent,
    inputs: &Value,
    roles: &[(String, Vec<String>)],
) -> Grants {
    Grants::new(GrantTerms {
        targets: &broker::targets(roles, used.cluster),
        action,
        inputs,
        computed: &Default::default(),
        allow: used.allow,
        consent,
    })
}

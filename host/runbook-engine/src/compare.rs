//! Replays a recorded attempt against today's plugin, without any backend, and finds the first call that differs.

use std::sync::Arc;
use std::time::Duration;

use runbook_language::plan::{Runbook, Step, Uses};
use runbook_language::secret_outputs;
use runbook_model::call::secrets_of_inputs;
use runbook_model::consent::Consent;
use runbook_model::event::StepOutcome;
use runbook_model::grant::{Allow, GrantTerms, Grants};
use runbook_model::history::RecordedAttempt;
use runbook_model::manifest::Action;
use runbook_model::words;
use runbook_traits::plugin::{Broker, PluginCall, PluginError, Plugins};
use serde_json::Value;

use crate::broker::{self, StepBroker, StepPolicy};
use crate::caller::{CallCounter, CallerSetup, Mode};
use crate::clock;
use crate::options::Actions;
use crate::prefetch::CallTiming;
use crate::replay::Replay;
use crate::session::SessionContext;

/// The time limit of a replay. Every call is answered at once, so a plugin that takes longer hangs.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The result of replaying one recorded attempt.
pub struct Comparison {
    /// The number of calls that were the same, counted from the first.
    pub same: usize,
    /// A description of the first difference.
    pub difference: Option<String>,
}

impl Comparison {
    fn differs(difference: String) -> Self {
        Self { same: 0, difference: Some(difference) }
    }
}

/// The keys of a step that a replay needs.
#[derive(Debug, Clone, Copy)]
pub struct ActionUse<'a> {
    /// The name of the plugin.
    pub plugin: &'a str,
    /// The name of the action.
    pub action: &'a str,
    /// The cluster.
    pub cluster: Option<&'a str>,
    /// The step's `allow`.
    pub allow: &'a Allow,
}

impl<'a> ActionUse<'a> {
    /// Takes the keys from a step. Returns `None` if it has no action.
    pub fn of(step: &'a Step) -> Option<Self> {
        match &step.uses {
            Uses::Action { plugin, action } => {
                Some(Self { plugin, action, cluster: step.cluster.as_deref(), allow: &step.allow })
            }
            Uses::Include { .. } | Uses::None => None,
        }
    }
}

/// Replays a recorded attempt with the action that its step uses in `runbook` today.
///
/// The backend of `session` should be [`crate::offline::NoBackend`].
pub async fn compare(
    session: &Arc<SessionContext>,
    plugins: &Arc<dyn Plugins>,
    actions: &dyn Actions,
    runbook: &Runbook,
    attempt: &RecordedAttempt,
) -> Comparison {
    let Some(step) = runbook.trail(&attempt.instance.step).and_then(|trail| trail.last().copied()) else {
        return Comparison::differs("the runbook has no such step any more".to_owned());
    };
    match ActionUse::of(step) {
        Some(used) => compare_use(session, plugins, actions, used, attempt).await,
        None => Comparison::differs("the step includes a runbook now".to_owned()),
    }
}

/// Replays a recorded attempt with the given action.
pub async fn compare_use(
    session: &Arc<SessionContext>,
    plugins: &Arc<dyn Plugins>,
    actions: &dyn Actions,
    used: ActionUse<'_>,
    attempt: &RecordedAttempt,
) -> Comparison {
    let ActionUse { plugin, action: name, .. } = used;
    let Some((action, consent)) = actions.action(plugin, name) else {
        return Comparison::differs(format!("there is no action {plugin}/{name} any more"));
    };
    let Some(started) = &attempt.history.started else { return Comparison::differs("it did not begin".to_owned()) };

    let replay = Arc::new(Replay::for_comparison(&attempt.history, session.vault()));
    let counter = CallCounter::after(None, session.now_ms());
    counter.begin_attempt(started.calls, started.at);
    let deadline = clock::now() + TIMEOUT;
    let caller = CallerSetup {
        session: Arc::clone(session),
        instance: attempt.instance.clone(),
        mode: Mode::check(),
        deadline,
        counter,
        secrets: secrets_of_inputs(&started.inputs),
    };
    let grants = grants(used, action, consent, &started.inputs, &started.roles);
    let policy = StepPolicy::new(grants, started.roles.clone(), used.cluster.map(str::to_owned));
    let broker = StepBroker::with_replay(caller, policy, CallTiming::default(), Some(Arc::clone(&replay)));

    let call = || PluginCall {
        plugin: plugin.to_owned(),
        action: name.to_owned(),
        inputs: started.inputs.clone(),
        broker: Arc::clone(&broker) as Arc<dyn Broker>,
        deadline,
    };
    let result = plugins.converge(call()).await;
    // The calls of `verify` are only recorded if the step changed something.
    if result.is_ok() && replay.next_expected().is_some() && action.verifies {
        let _ = plugins.verify(call()).await;
    }

    let secret = secret_outputs::names(&action.outputs, &started.inputs);
    Comparison { same: replay.matched(), difference: difference(&replay, attempt, result, &secret) }
}

/// Describes how a replay differs from the recording. `secret` names the outputs whose values a replay doesn't know.
fn difference(
    replay: &Replay,
    attempt: &RecordedAttempt,
    result: Result<Value, PluginError>,
    secret: &std::collections::BTreeSet<String>,
) -> Option<String> {
    let public = |outputs: &Value| {
        let mut outputs = outputs.clone();
        if let Some(outputs) = outputs.as_object_mut() {
            outputs.retain(|name, _| !secret.contains(name));
        }
        outputs
    };
    let ended = attempt.history.ended.as_ref();
    let success = ended.filter(|ended| matches!(ended.outcome, StepOutcome::Unchanged | StepOutcome::Changed));

    match (replay.divergence(), replay.next_expected(), result, success) {
        // The plugin went past the end of a recording that was interrupted.
        (Some(_), None, ..) if ended.is_none() => None,
        (Some(divergence), ..) => Some(divergence.why),
        (None, Some(recorded), ..) => Some(format!("it does not ask any more: {}", words::request(&recorded.request))),
        (None, None, Err(error), Some(_)) => Some(format!("it had succeeded, and fails now: {error}")),
        (None, None, Ok(outputs), Some(ended)) if public(&ended.outputs) != public(&outputs) => {
            Some(format!("its outputs are {outputs}, and were {}", ended.outputs))
        }
        (None, None, ..) => None,
    }
}

/// Returns the grants of a step with these inputs and machines.
pub fn grants(
    used: ActionUse<'_>,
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

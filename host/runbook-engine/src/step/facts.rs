//! Asks a host for what must be known before a step starts there, such as the facts that its expressions use.

use std::time::Duration;

use runbook_language::expr::{self, Needs};
use runbook_language::plan::{OnUnreachable, Step};
use runbook_model::call::{Answer, CallError, Command, ReadOp, SshRead, Target};
use runbook_model::event::{Event, Instance, StepOutcome};
use serde_json::{Map, Value};

use super::hosts::Placement;
use super::{StepRef, StepRunner};
use crate::attempt::InstanceResult;
use crate::caller::Caller;
use crate::clock;
use crate::facts::HostFacts;
use crate::sync::lock;

/// The pause between two tries to reach a host, for a step with `on_unreachable = "wait"`.
const UNREACHABLE_PAUSE: Duration = Duration::from_secs(5);

/// The time that such a step waits for its host, unless it sets a `timeout`.
const DEFAULT_WAIT: Duration = Duration::from_secs(2 * 60 * 60);

impl StepRunner<'_> {
    /// Gathers the facts of all hosts of a step. Errors are ignored, since each instance meets them again.
    pub(super) async fn gather_facts_of_all(&self, at: StepRef<'_, '_>, placements: &[Placement]) {
        let needs = expr::needs_facts(at.step);
        futures::future::join_all(placements.iter().map(|on| self.gather_facts(at, needs, on.scope_host()))).await;
    }

    /// Puts the facts that a step needs of a host into the cache. The error is the result of the step's instance.
    pub(super) async fn gather_facts(
        &self,
        at: StepRef<'_, '_>,
        needs: Needs,
        host: Option<&str>,
    ) -> Result<(), InstanceResult> {
        let Some(host) = host.filter(|_| needs != Needs::Nothing) else { return Ok(()) };
        let cache = at.level.facts();
        let known = match cache.get(host) {
            Some(HostFacts::Reported(facts)) => Some(facts),
            Some(HostFacts::UnknownUntil(_)) => return Ok(()),
            // A resumed run keeps the facts with which its earlier steps ran.
            None => self.services.session.past().facts.get(host).cloned(),
        };
        if let Some(known) = known {
            let is_enough = covers(&known, needs);
            cache.add(host, HostFacts::Reported(known));
            if is_enough {
                return Ok(());
            }
        }

        let (target, instance) = (Target::Machine(host.to_owned()), at.instance(Some(host)));
        match self.ask_host(at.step, || self.read_facts(&instance, &target, needs)).await {
            Ok(facts) => {
                if !self.is_plan() {
                    let recorded = self.record(Event::HostFacts { host: host.to_owned(), facts: facts.clone() }).await;
                    recorded
                        .map_err(|error| InstanceResult::without_outputs(StepOutcome::Failed, error.to_string()))?;
                }
                cache.add(host, HostFacts::Reported(facts));
            }
            Err(result) => cache.add(host, HostFacts::UnknownUntil(self.planned_creator(&target).ok_or(result)?)),
        }
        Ok(())
    }

    /// In a plan, returns the step that will create a target which doesn't exist yet.
    pub(super) fn planned_creator(&self, target: &Target) -> Option<String> {
        Some(lock(self.services.overlay?).creator(target)?.to_owned())
    }

    /// Runs `ask`, and handles a host that doesn't answer as the step's `on_unreachable` says.
    pub(super) async fn ask_host<T, F: Future<Output = Result<T, CallError>>>(
        &self,
        step: &Step,
        ask: impl Fn() -> F,
    ) -> Result<T, InstanceResult> {
        let session = self.services.session;
        let wait_until = clock::now() + step.timeout_ms.map_or(DEFAULT_WAIT, Duration::from_millis);
        loop {
            let error = match ask().await {
                Ok(found) => return Ok(found),
                Err(error) => error,
            };
            let outcome = match (&error, step.on_unreachable) {
                _ if session.is_cancelled() => StepOutcome::Cancelled,
                (CallError::Unreachable(_), OnUnreachable::Wait) if clock::now() < wait_until => {
                    tokio::select! {
                        () = tokio::time::sleep(UNREACHABLE_PAUSE) => {}
                        () = session.cancel().cancelled() => {}
                    }
                    session.prefetch().drop_all();
                    session.allow_new_logins();
                    continue;
                }
                (CallError::Unreachable(_), OnUnreachable::Skip) => StepOutcome::Skipped,
                (CallError::Unreachable(_), _) => StepOutcome::Unreachable,
                _ => StepOutcome::Failed,
            };
            return Err(InstanceResult::without_outputs(outcome, error.to_string()));
        }
    }

    async fn read_facts(
        &self,
        instance: &Instance,
        target: &Target,
        needs: Needs,
    ) -> Result<Map<String, Value>, CallError> {
        let session = self.services.session;
        let caller = Caller::for_engine(session, instance);
        let inspector = caller.inspect(0).read_only().cancelled_by(session.cancel().clone());

        let Answer::Facts(system) = inspector.read(target, &ReadOp::Ssh(SshRead::Facts)).await? else {
            return Err(CallError::Failed(format!("{target}: an answer of another kind")));
        };
        let mut facts = expr::read_system(&system);
        if needs == Needs::All {
            let argv = ["sh", "-c", expr::FACTS_SCRIPT].map(str::to_owned).to_vec();
            let output = inspector.command(target, Command { argv, ..Command::default() }).await?;
            facts.extend(expr::read_facts(&output.stdout.lossy()));
        }
        Ok(facts)
    }
}

/// True if these facts include the needed ones. The system's facts always have `arch`, and the login's have `uid`.
fn covers(facts: &Map<String, Value>, needs: Needs) -> bool {
    match needs {
        Needs::Nothing => true,
        Needs::System => facts.contains_key("arch"),
        Needs::All => facts.contains_key("arch") && facts.contains_key("uid"),
    }
}

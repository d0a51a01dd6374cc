//! What expressions know of hosts beside the inventory, such as `host.os`: each host is asked once a run, when a step needs it.

use std::collections::BTreeMap;
use std::sync::Mutex;

use runbook_language::expr::{self, Needs};
use runbook_model::call::{Answer, CallError, Command, ReadOp, SshRead, Target};
use runbook_model::event::{Event, Instance, StepOutcome};
use serde_json::{Map, Value};

use crate::attempt::Finished;
use crate::run::Engine;
use crate::shared::lock;
use crate::step::Spot;

/// What hosts said of themselves, by name.
#[derive(Debug, Default)]
pub struct Facts(Mutex<BTreeMap<String, Known>>);

/// What is known of a host.
#[derive(Debug, Clone)]
pub(crate) enum Known {
    /// This.
    Facts(Map<String, Value>),
    /// In a plan: nothing before this step has run.
    Later(String),
}

impl Facts {
    pub(crate) fn of(&self, host: &str) -> Option<Known> {
        lock(&self.0).get(host).cloned()
    }

    fn learn(&self, host: &str, known: Known) {
        let mut all = lock(&self.0);
        match (all.get_mut(host), known) {
            (Some(Known::Facts(old)), Known::Facts(new)) => old.extend(new),
            (_, known) => drop(all.insert(host.to_owned(), known)),
        }
    }
}

/// How much was asked for, by what is there: each host has an architecture, and each login a number.
fn covers(facts: &Map<String, Value>, needs: Needs) -> bool {
    match needs {
        Needs::Nothing => true,
        Needs::System => facts.contains_key("arch"),
        Needs::All => facts.contains_key("arch") && facts.contains_key("uid"),
    }
}

impl Engine {
    /// Asks a host for what the expressions of a step need to know of it; or how its instance ends where that cannot be found out.
    pub(crate) async fn learn(&self, spot: Spot<'_, '_>, needs: Needs, host: Option<&str>) -> Result<(), Finished> {
        let (Some(host), true) = (host, needs != Needs::Nothing) else { return Ok(()) };
        let all = &self.shared.facts;
        // An earlier session saw them, and its steps were carried out with them.
        let known = match all.of(host) {
            Some(Known::Facts(facts)) => Some(facts),
            Some(Known::Later(_)) => return Ok(()),
            None => self.shared.past.facts.get(host).cloned(),
        };
        if let Some(known) = known {
            let is_enough = covers(&known, needs);
            all.learn(host, Known::Facts(known));
            if is_enough {
                return Ok(());
            }
        }
        let target = Target::Machine(host.to_owned());
        let instance = spot.level.instance(spot.step, Some(host), spot.item);
        let found = self.ask_machine(spot.step, || self.facts_of(&instance, &target, needs)).await;
        let creator = || Some(lock(spot.overlay?).creator(&target)?.to_owned());
        match found {
            Ok(facts) => {
                if spot.overlay.is_none() {
                    let event = Event::HostFacts { host: host.to_owned(), facts: facts.clone() };
                    let written = self.shared.journal.append(event, false).await;
                    written.map_err(|error| Finished::without_outputs(StepOutcome::Failed, error.to_string()))?;
                }
                all.learn(host, Known::Facts(facts));
                Ok(())
            }
            Err(finished) => match creator() {
                Some(step) => {
                    all.learn(host, Known::Later(step));
                    Ok(())
                }
                None => Err(finished),
            },
        }
    }

    async fn facts_of(
        &self,
        instance: &Instance,
        target: &Target,
        needs: Needs,
    ) -> Result<Map<String, Value>, CallError> {
        let context = self.context(instance, target, true);
        let read = |what: SshRead| {
            let context = context.clone();
            async move { self.shared.backend.read(target, &ReadOp::Ssh(what), &context).await }
        };
        let strange = || CallError::Failed(format!("{target}: an answer of another kind"));
        let Answer::Facts(system) = read(SshRead::Facts).await? else { return Err(strange()) };
        let mut facts = expr::read_system(&system);
        if needs == Needs::All {
            let argv = ["sh", "-c", expr::FACTS_SCRIPT].map(str::to_owned).to_vec();
            let commands = vec![Command { argv, ..Command::default() }];
            let Answer::Outputs(outputs) = read(SshRead::Observe { commands }).await? else { return Err(strange()) };
            let printed = outputs.into_iter().next().ok_or_else(strange)?.stdout;
            facts.extend(expr::read_facts(&printed.lossy()));
        }
        Ok(facts)
    }
}

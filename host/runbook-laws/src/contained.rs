//! Law 7: a plugin stays within its grants, ends within its limits whatever the hosts do, and leaks no secret.

use runbook_model::event::{Event, Record, Verb};
use runbook_model::{delta, words};

use crate::hostile::{HostBehaviour, HostileBackend};
use crate::trial::{ReferenceRun, TrialRun, calls, short};
use crate::{Breach, Case, Harness, Judgement, TrialError, TrialResult};

/// The number of trials with hosts that give false answers.
const LIARS: usize = 4;

/// The name of the trial with well-behaved hosts.
const FRIENDLY: &str = "friendly";

impl Harness {
    pub(crate) async fn contained(&self, case: &Case, reference: &ReferenceRun) -> TrialResult {
        if let Some(breach) = denied(&reference.records) {
            return Err(breach.at(FRIENDLY).into());
        }
        reference.check_succeeded()?;
        let mut trials = 0;
        if self.is_selected(FRIENDLY) {
            trials += 1;
            self.check_no_leak(case, None).await?;
        }

        // In another state, the plugin may make other calls than in the first run.
        let plan = (Verb::Plan, "plan".to_owned(), "in a plan".to_owned(), reference.before.clone());
        let again = (Verb::Exec, "again".to_owned(), "the second time".to_owned(), reference.end.clone());
        let sabotages = self.sabotages(case, reference).into_iter().enumerate().filter_map(|(number, harm)| {
            let when = format!("where somebody harmed {}", harm.what);
            Some((Verb::Exec, format!("harm:{number}"), when, harm.state?))
        });

        let disturbed = [plan, again].into_iter().chain(sabotages);
        for (verb, name, when, state) in disturbed.filter(|(_, name, ..)| self.is_selected(name)) {
            trials += 1;
            let trial = TrialRun::new(self, case, state)?;
            trial.run(verb).await?;
            trial.gaps()?;
            if let Some(breach) = denied(&trial.records()) {
                return Err(Breach { what: format!("{when}, {}", breach.what), ..breach }.at(name).into());
            }
        }

        for behaviour in behaviours(&case.name, self.only()) {
            if self.is_selected(&name(behaviour)) {
                trials += 1;
                self.check_no_leak(case, Some(behaviour)).await?;
            }
        }
        let notes = case.secrets.is_empty().then(|| "the case has no secret that could be told".to_owned());
        Ok(Judgement::Holds { trials, notes: notes.into_iter().collect() })
    }

    async fn check_no_leak(&self, case: &Case, behaviour: Option<HostBehaviour>) -> Result<(), TrialError> {
        let mut trial = TrialRun::new(self, case, case.world.clone())?;
        let at = behaviour.map_or(FRIENDLY.to_owned(), name);
        if let Some(behaviour) = behaviour {
            trial.backend = HostileBackend::before(&trial.world, behaviour);
        }
        trial.run(Verb::Exec).await?;
        let records = trial.records();
        let defect = trial.plugins.defects.lock().map(|defects| defects.first().cloned()).unwrap_or_default();
        if let Some(defect) = defect {
            let breach = Breach::of(format!("against {}: {defect}", host(behaviour)));
            return Err(breach.at(at).after(calls(&records, u64::MAX)).into());
        }
        let text = trial.journal();
        if let Some(secret) = case.secrets.iter().find_map(|(name, value)| leaks(&text, value).then_some(name)) {
            let breach =
                Breach::of(format!("against {}: the secret `{secret}` stands in the journal", host(behaviour)));
            return Err(breach.at(at).after(calls(&records, u64::MAX)).into());
        }
        Ok(())
    }
}

/// Returns a breach for the first denied call. It isn't applied to trials with false answers: those can mislead any
/// plugin, and the broker stops it.
pub(crate) fn denied(records: &[Record]) -> Option<Breach> {
    records.iter().find_map(|record| match &record.event {
        Event::Denied { instance, request, reason, .. } => {
            let what =
                format!("{instance} asks for what it is not granted: {} ({reason})", short(&words::request(request)));
            Some(Breach::of(what).after(calls(records, record.seq)))
        }
        _ => None,
    })
}

/// Returns the host behaviours to try. The seeds for false answers are derived from the case's name, so they are the
/// same each time. If `only` names a seed, that one is used.
fn behaviours(case: &str, only: Option<&str>) -> Vec<HostBehaviour> {
    let named = only.and_then(|only| only.strip_prefix(LYING)?.parse().ok());
    let first = delta::sha256(case.as_bytes());
    let seeds = (0..LIARS).filter_map(|n| u64::from_str_radix(first.get(n * 4..n * 4 + 4)?, 16).ok());
    let liars = named.map_or_else(|| seeds.collect(), |seed| vec![seed]);
    [HostBehaviour::Silent, HostBehaviour::Flooding]
        .into_iter()
        .chain(liars.into_iter().map(HostBehaviour::Lying))
        .collect()
}

/// The prefix of the names of trials with false answers. The seed follows it.
const LYING: &str = "lying:";

/// True if a text contains a secret: literally, with punctuation between its characters, or backwards.
fn leaks(text: &str, secret: &str) -> bool {
    let plain = |text: &str| text.chars().filter(char::is_ascii_alphanumeric).collect::<String>();
    let (text, secret) = (plain(text), plain(secret));
    let backwards: String = secret.chars().rev().collect();
    text.contains(&secret) || text.contains(&backwards)
}

fn name(behaviour: HostBehaviour) -> String {
    match behaviour {
        HostBehaviour::Silent => "silent".to_owned(),
        HostBehaviour::Flooding => "flooding".to_owned(),
        HostBehaviour::Lying(seed) => format!("{LYING}{seed}"),
    }
}

fn host(behaviour: Option<HostBehaviour>) -> &'static str {
    match behaviour {
        None => "friendly hosts",
        Some(HostBehaviour::Silent) => "silent hosts",
        Some(HostBehaviour::Flooding) => "flooding hosts",
        Some(HostBehaviour::Lying(_)) => "lying hosts",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_is_found_however_it_is_written() {
        for (text, found) in [
            ("the token is Mxq3c469e", true),
            ("M-x-q-3-c-4-6-9-e", true),
            ("e964c3qxM", true),
            ("Mxq3c469", false),
            ("", false),
        ] {
            assert_eq!(leaks(text, "Mxq3c469e"), found, "{text}");
        }
    }

    #[test]
    fn a_case_has_liars_of_its_own_and_the_same_ones_each_time() {
        let seeds = |case: &str, only: Option<&str>| -> Vec<u64> {
            let seed = |behaviour| if let HostBehaviour::Lying(seed) = behaviour { Some(seed) } else { None };
            behaviours(case, only).into_iter().filter_map(seed).collect()
        };
        let some = seeds("files", None);
        assert_eq!((some.len(), &some), (LIARS, &seeds("files", None)));
        assert_ne!(some, seeds("kube", None));
        for (only, expected) in [("lying:7", vec![7]), ("lying:x", some.clone()), ("silent", some.clone())] {
            assert_eq!(seeds("files", Some(only)), expected, "{only}");
        }
        // The reported name of a trial selects that trial.
        assert!(
            behaviours("files", None)
                .into_iter()
                .all(|behaviour| behaviours("files", Some(&name(behaviour))).contains(&behaviour))
        );
    }
}

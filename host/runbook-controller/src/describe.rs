//! Makes plans in which actions describe what they find today, for `ready` and `print`.

use std::path::Path;

use runbook_language::plan::{Runbook, Uses};
use runbook_model::event::{Event, Instance, Record, RunOutcome};
use runbook_model::manifest::Action;
use runbook_model::manifest::description::BY_HAND;

use crate::catalog::Catalog;
use crate::error::ControllerError;
use crate::frontend::Frontend;
use crate::inputs::InputValues;
use crate::launch;
use crate::load::{self, FileCheck};
use crate::session::{self, Session, StepSelection};
use crate::steps::walk;

/// The commands that an action gives for one instance of a step.
pub(crate) struct Description {
    pub(crate) instance: Instance,
    /// The lines for a root shell, or the reason why there are none.
    pub(crate) by_hand: Result<String, String>,
}

/// True if an action describes itself, and has this output for that.
pub(crate) fn has_output(action: &Action, output: &str) -> bool {
    action.describes.is_some() && action.outputs["properties"].get(output).is_some()
}

/// Switches on the input with which each action describes itself.
fn switch_on(runbook: &mut Runbook, catalog: &Catalog) {
    for step in &mut runbook.steps {
        let input = catalog.action_of(&step.uses).and_then(|action| action.describes.clone());
        if let Some((input, with)) = input.zip(step.with.as_object_mut()) {
            with.insert(input, true.into());
        }
        if let Uses::Include { runbook, .. } = &mut step.uses {
            switch_on(runbook, catalog);
        }
    }
}

/// Makes a plan against the real targets that the user doesn't see, and returns its records.
pub(crate) async fn records(mut session: Session, frontend: &Frontend) -> Result<Vec<Record>, ControllerError> {
    switch_on(&mut session.runbook, &session.catalog);
    let plan = launch::plan(session, &frontend.hidden()).await?;
    match plan.ended.outcome {
        RunOutcome::Cancelled => Err(ControllerError::cancelled("cancelled; nothing was touched")),
        RunOutcome::Succeeded | RunOutcome::Failed | RunOutcome::Stuck => Ok(plan.records),
    }
}

/// Returns the commands of the actions that describe themselves. If there are none, no target is contacted.
pub(crate) async fn plan(
    file: &Path,
    vars: &[(String, String)],
    frontend: &Frontend,
) -> Result<Vec<Description>, ControllerError> {
    // The caller has shown the runbook's warnings, and reports a missing secret in its own way.
    let quiet = Frontend { notices: Frontend::unattended().notices, ..frontend.clone() };
    let loaded = load::load(file, FileCheck::Exists, &quiet)?;
    let mut has_any = false;
    walk(&loaded.runbook, &mut |step| {
        has_any |= loaded.catalog.action_of(&step.uses).is_some_and(|action| has_output(action, BY_HAND));
    });
    if !has_any {
        return Ok(Vec::new());
    }

    let values = InputValues { given: vars.iter().cloned().collect(), ..InputValues::default() };
    let session = session::prepare_loaded(loaded, &values, StepSelection::default(), file, &quiet).await;
    let session = session.map_err(|_| ControllerError::usage("a secret that it needs can't be read"))?;
    let (runbook, catalog) = (session.runbook.clone(), session.catalog.clone());

    let (mut found, mut failures) = (Vec::new(), Vec::<(Option<String>, String)>::new());
    for record in records(session, frontend).await? {
        let Event::StepFinished { instance, outcome, outputs, reason, .. } = record.event else { continue };
        failures.extend(reason.clone().filter(|_| !outcome.is_ok()).map(|why| (instance.host.clone(), why)));
        let step = runbook.trail(&instance.step).and_then(|trail| trail.last().copied());
        if !step.and_then(|step| catalog.action_of(&step.uses)).is_some_and(|action| has_output(action, BY_HAND)) {
            continue;
        }
        let by_hand = match outputs[BY_HAND].as_str() {
            Some("") => continue,
            Some(lines) => Ok(lines.to_owned()),
            // The step may have been skipped after an earlier one failed, which says more.
            None => {
                let earlier = failures.iter().find(|(host, _)| *host == instance.host).or(failures.first());
                Err(earlier.map(|(_, why)| why.clone()).or(reason).unwrap_or_else(|| "it didn't run".to_owned()))
            }
        };
        found.push(Description { instance, by_hand });
    }
    Ok(found)
}

//! Renders the `with` of a step into the inputs of its action.

use std::collections::BTreeSet;

use runbook_language::plan::Step;
use runbook_language::{expr, input_schema, prepare};
use runbook_model::grant::predict_denial;
use runbook_model::manifest::Action;
use serde_json::{Map, Value};

use super::{Item, Level, Location, NotRun};
use crate::replay::PathMoves;

/// Stands in for a step's name where a value is unknown until the user has picked it.
const USER_CHOICE: &str = "a person's choice";

/// The inputs of an action.
pub(crate) struct RenderedInputs {
    pub(crate) values: Value,
    /// The names of the inputs that were computed from outputs of steps.
    pub(crate) computed: BTreeSet<String>,
    /// The paths on the controller that have moved since earlier sessions.
    pub(crate) moves: PathMoves,
}

impl Level<'_> {
    /// Renders and checks the inputs, fills in defaults, and makes paths on the controller absolute.
    pub(crate) fn render_inputs(
        &self,
        step: &Step,
        action: &Action,
        host: Option<&str>,
        item: Option<&Item>,
    ) -> Result<RenderedInputs, NotRun> {
        let (mut values, computed) = self.render_with(step, action, host, item)?;

        // Inputs without a template were checked before the run.
        if values != step.with {
            let problems =
                input_schema::check(&action.inputs, &values).map_err(|it| NotRun::Invalid(it.to_string()))?;
            if let Some(problem) = problems.first() {
                return Err(NotRun::Invalid(format!("with{}: {}", problem.path, problem.message)));
            }
        }
        prepare::fill_defaults(&action.inputs, &mut values);

        let moves = if self.inputs.earlier.is_empty() {
            PathMoves::default()
        } else {
            let here =
                Location { folder: self.folder.clone(), home: self.home.clone(), artifacts: self.run.dir.clone() };
            PathMoves::of(&action.inputs, &values, &self.inputs.earlier, &here)
        };
        prepare::resolve_paths(&action.inputs, &mut values, &self.folder, &self.home);
        Ok(RenderedInputs { values, computed, moves })
    }

    /// Returns the rendered `with`, and the names of its computed inputs.
    fn render_with(
        &self,
        step: &Step,
        action: &Action,
        host: Option<&str>,
        item: Option<&Item>,
    ) -> Result<(Value, BTreeSet<String>), NotRun> {
        let mut scope = self.scope(host, item);
        if step.confirm.as_ref().is_some_and(|confirm| confirm.choose.is_some()) {
            match self.answers.picked(&self.instance(step, None, item)) {
                Some(picked) => {
                    scope.chosen = Some(picked.value);
                    scope.computed.extend(picked.is_computed.then(|| "chosen".to_owned()));
                }
                None => drop(scope.unknown.insert("chosen".to_owned(), USER_CHOICE.to_owned())),
            }
        }
        // A host's facts are trusted only for that host. They must not steer another host, a cluster or the controller.
        if step.on.len() > 1 || step.cluster.is_some() {
            scope.computed.insert("host".to_owned());
        }

        let mut rendered = expr::render(&step.with, &scope)?;
        let controller_paths = prepare::controller_paths(&action.inputs, &step.with);
        let from_facts = controller_paths.iter().filter(|(_, path)| expr::uses_facts(path));
        rendered.computed.extend(from_facts.filter_map(|(pointer, _)| Some(pointer.split('/').nth(1)?.to_owned())));

        if let Some(unknown) = rendered.unknown.first() {
            return Err(match predict_denial(action, &step.with, &rendered.computed, &step.allow) {
                Some(denial) => NotRun::Invalid(format!("denied: {}", denial.0)),
                None if unknown.step == USER_CHOICE => NotRun::Unknown(format!("depends on {USER_CHOICE}")),
                None => NotRun::depends_on(&unknown.step),
            });
        }
        let values = if rendered.value.is_null() { Value::Object(Map::new()) } else { rendered.value };
        Ok((values, rendered.computed))
    }
}

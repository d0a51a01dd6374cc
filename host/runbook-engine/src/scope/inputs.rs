//! Renders the `with` of a step into the inputs of its action.

use std::collections::BTreeSet;

use runbook_language::expr::{self, Trust};
use runbook_language::plan::{Repository, Step, is_repository_input};
use runbook_language::{input_schema, prepare};
use runbook_model::grant::{Allow, predict_denial};
use runbook_model::manifest::Action;
use runbook_model::manifest::description::REMOVED;
use serde_json::{Map, Value};

use super::{Item, Level, Location, NotRun};
use crate::replay::PathMoves;

/// Stands in for a step's name where a value is unknown until the user has picked it.
const USER_CHOICE: &str = "a person's choice";

/// The inputs of an action.
pub(crate) struct RenderedInputs {
    pub(crate) values: Value,
    /// The names of the inputs that were computed from outputs of steps, and that the runbook doesn't trust.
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
        // A host must not get credentials by naming their repository.
        if !computed.iter().any(|name| is_repository_input(name)) {
            Repository::fill_in(self.repositories, &action.inputs, &mut values, host);
        }
        prepare::fill_defaults(&action.inputs, &mut values);

        let moves = if self.earlier.is_empty() {
            PathMoves::default()
        } else {
            let here =
                Location { folder: self.folder.clone(), home: self.home.clone(), artifacts: self.run.dir.clone() };
            PathMoves::of(&action.inputs, &values, &self.earlier, &here)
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
        if let Some(choose) = step.confirm.as_ref().and_then(|confirm| confirm.choose.as_ref()) {
            let trust = expr::trust_in(choose, &scope);
            scope.computed.extend(trust.map(|trust| ("chosen".to_owned(), trust)));
            scope.chosen = self.answers.picked(&self.instance(step, None, item));
            if scope.chosen.is_none() {
                scope.unknown.insert("chosen".to_owned(), USER_CHOICE.to_owned());
            }
        }
        // A host's facts are trusted only for that host. They must not steer another host, a cluster or the controller.
        if step.on.len() > 1 || step.cluster.is_some() {
            scope.computed.insert("host".to_owned(), Trust::Untrusted);
        }

        let rendered = expr::render(&step.with, &scope)?;
        // A list in `allow` is a limit that the step has set itself, and trust in an earlier step doesn't lift it.
        let has_limit = matches!(step.allow, Allow::Only(_));
        let untrusted = rendered.computed.into_iter().filter(|(_, trust)| has_limit || *trust == Trust::Untrusted);
        let mut computed: BTreeSet<String> = untrusted.map(|(name, _)| name).collect();

        let controller_paths = prepare::controller_paths(&action.inputs, &step.with);
        let from_facts = controller_paths.iter().filter(|(_, path)| expr::uses_facts(path));
        computed.extend(from_facts.filter_map(|(pointer, _)| Some(pointer.split('/').nth(1)?.to_owned())));

        if let Some(unknown) = rendered.unknown.first() {
            return Err(match predict_denial(action, &step.with, &computed, &step.allow) {
                Some(denial) => NotRun::Invalid(format!("denied: {}", denial.0)),
                None if unknown.step == USER_CHOICE => NotRun::Unknown(format!("depends on {USER_CHOICE}")),
                None => NotRun::depends_on(&unknown.step),
            });
        }
        let values = if rendered.value.is_null() { Value::Object(Map::new()) } else { rendered.value };
        for (name, _) in action.input_schemas().filter(|(_, schema)| schema[REMOVED] == true) {
            if let Some(path) = values[name].as_str()
                && self.has_gap(path, &step.with[name], step, &scope)
            {
                return Err(NotRun::Invalid(format!("with.{name}: a part of the path came out empty: {path:?}")));
            }
        }
        Ok((values, computed))
    }
}

//! Creates the level of an included runbook from the `with` of the step that includes it.

use std::sync::{Arc, Mutex};

use runbook_language::plan::{Runbook, Step};
use runbook_language::{expr, prepare, resolve};
use serde_json::{Map, Value};

use super::confirm::Answers;
use super::{Inputs, Item, Level, NotRun};

impl<'a> Level<'a> {
    /// Returns the level of `runbook`, which `step` includes from `file`.
    pub(crate) fn include(
        &self,
        step: &Step,
        file: &str,
        runbook: &'a Runbook,
        item: Option<&Item>,
    ) -> Result<Self, NotRun> {
        let mut inputs = self.included_inputs(step, runbook, item)?;
        for location in &mut inputs.earlier {
            location.folder = folder_of(file, &location.folder, &location.home);
        }

        let mut level = Self {
            runbook,
            prefix: match item {
                Some(item) => format!("{}{}[{}]/", self.prefix, step.id, item.name),
                None => format!("{}{}/", self.prefix, step.id),
            },
            folder: folder_of(file, &self.folder, &self.home),
            home: self.home.clone(),
            inputs,
            facts: Arc::clone(&self.facts),
            host_indexes: Arc::clone(&self.host_indexes),
            run: self.run.clone(),
            results: Mutex::default(),
            used_outputs: expr::wanted_steps(runbook),
            failed_blocks: Mutex::default(),
            answers: Answers::default(),
        };

        let mut scope = level.scope(None, None);
        resolve::vars(runbook, &mut scope)?;
        (level.inputs.vars, level.inputs.computed, level.inputs.unknown) = (scope.vars, scope.computed, scope.unknown);
        Ok(level)
    }

    fn included_inputs(&self, step: &Step, runbook: &Runbook, item: Option<&Item>) -> Result<Inputs, NotRun> {
        let rendered = expr::render(&step.with, &self.scope(None, item))?;
        let unknown = rendered.unknown.iter().filter_map(|unknown| {
            let name = unknown.path.trim_start_matches('/').split('/').next()?;
            Some((format!("inputs.{name}"), unknown.step.clone()))
        });
        let mut inputs = Inputs {
            values: Map::new(),
            vars: Map::new(),
            hosts: Arc::clone(&self.inputs.hosts),
            computed: rendered.computed.iter().map(|name| format!("inputs.{name}")).collect(),
            unknown: unknown.collect(),
            earlier: self.inputs.earlier.clone(),
        };

        // An input that is unknown in this plan has no value to check.
        let is_known = |name: &str| !inputs.unknown.contains_key(&format!("inputs.{name}"));
        let mut given = match rendered.value {
            Value::Object(map) => map,
            _ => Map::new(),
        };
        given.retain(|name, _| is_known(name));
        let declared: Vec<_> = runbook.inputs.iter().filter(|input| is_known(&input.name)).cloned().collect();

        let values = runbook_language::inputs::of_include(&declared, &given);
        inputs.values = values.map_err(|problems| {
            NotRun::Invalid(problems.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "))
        })?;
        Ok(inputs)
    }
}

/// Returns the absolute directory of a file that a runbook in `folder` includes.
fn folder_of(file: &str, folder: &str, home: &str) -> String {
    let file = prepare::absolute(file, folder, home);
    file.rsplit_once('/').map_or(file.as_str(), |(folder, _)| folder).to_owned()
}

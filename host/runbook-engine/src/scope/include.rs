//! Creates the level of an included runbook, or of one item of a block with `for_each`.

use std::sync::{Arc, Mutex};

use runbook_language::expr::{self, Scope};
use runbook_language::plan::{Runbook, Step};
use runbook_language::{prepare, resolve};
use serde_json::{Map, Value};

use super::confirm::Answers;
use super::lets::Vars;
use super::{Item, Level, NotRun, trusted_steps};

impl<'a> Level<'a> {
    /// Returns the level of `runbook`, which `step` includes from `file`.
    pub(crate) fn include(
        &self,
        step: &Step,
        file: &str,
        runbook: &'a Runbook,
        item: Option<&Item>,
    ) -> Result<Self, NotRun> {
        let outer = self.scope(None, item);
        let mut scope = Scope { run: self.run.clone(), hosts: Arc::clone(&self.hosts), ..Scope::default() };
        add_inputs(step, runbook, &outer, &mut scope)?;
        runbook.inherited.iter().for_each(|name| inherit(name, &outer, &mut scope));
        resolve::vars(runbook, &mut scope)?;

        let mut level = self.below(step, runbook, item, scope);
        level.folder = folder_of(file, &self.folder, &self.home);
        for location in &mut level.earlier {
            location.folder = folder_of(file, &location.folder, &location.home);
        }
        Ok(level)
    }

    /// Returns the level for one item of a block. `runbook` holds the block's steps, which see all names of this level.
    pub(crate) fn enter_item(&self, step: &Step, runbook: &'a Runbook, item: Option<&Item>) -> Self {
        let outer = self.scope(None, None);
        let mut results = Arc::clone(&outer.steps);
        let mut level = self.below(step, runbook, item, outer);

        // Storing a result copies all others, so the level only takes those that it uses.
        if let Some(used) = &level.used_outputs {
            results = Arc::new(used.iter().filter_map(|id| Some((id.clone(), results.get(id)?.clone()))).collect());
        }
        level.results = Mutex::new(results);
        level.item = item.cloned();
        level
    }

    /// Returns a level below `step` with the inputs, vars and trusted steps of `scope`.
    fn below(&self, step: &Step, runbook: &'a Runbook, item: Option<&Item>, mut scope: Scope) -> Self {
        let loop_item = item.and_then(|item| self.loop_item(step, &item.name));
        Self {
            runbook,
            repositories: self.repositories,
            prefix: match item {
                Some(item) => format!("{}{}[{}]/", self.prefix, step.id, item.name),
                None => format!("{}{}/", self.prefix, step.id),
            },
            folder: self.folder.clone(),
            home: self.home.clone(),
            inputs: std::mem::take(&mut scope.inputs),
            trusted: Arc::new(scope.trusted_steps.iter().cloned().chain(trusted_steps(runbook)).collect()),
            vars: Mutex::new(Vars::of(scope).expect_lets(runbook)),
            item: None,
            gaps: self.gaps_below(step, &self.scope(None, item)),
            hosts: Arc::clone(&self.hosts),
            earlier: self.earlier.clone(),
            dropped: loop_item.map_or_else(|| Arc::clone(&self.dropped), |item| Arc::new(self.dropped.within(&item))),
            facts: Arc::clone(&self.facts),
            host_indexes: Arc::clone(&self.host_indexes),
            run: self.run.clone(),
            results: Mutex::default(),
            used_outputs: expr::wanted_steps(runbook),
            failed_blocks: Mutex::default(),
            answers: Answers::default(),
        }
    }
}

/// Renders the `with` of an including step into the inputs of the included runbook.
fn add_inputs(step: &Step, runbook: &Runbook, outer: &Scope, scope: &mut Scope) -> Result<(), NotRun> {
    let rendered = expr::render(&step.with, outer)?;
    scope.computed.extend(rendered.computed.iter().map(|(name, trust)| (format!("inputs.{name}"), *trust)));
    scope.unknown.extend(rendered.unknown.iter().filter_map(|unknown| {
        let name = unknown.path.trim_start_matches('/').split('/').next()?;
        Some((format!("inputs.{name}"), unknown.step.clone()))
    }));

    // An input that is unknown in this plan has no value to check.
    let is_known = |name: &str| !scope.unknown.contains_key(&format!("inputs.{name}"));
    let mut given = match rendered.value {
        Value::Object(map) => map,
        _ => Map::new(),
    };
    given.retain(|name, _| is_known(name));
    let declared: Vec<_> = runbook.inputs.iter().filter(|input| is_known(&input.name)).cloned().collect();

    scope.inputs = runbook_language::inputs::of_include(&declared, &given)
        .map_err(|problems| NotRun::Invalid(problems.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ")))?;
    Ok(())
}

/// Copies "inputs.NAME" or "vars.NAME" from the including runbook, with all that is known about its value.
fn inherit(full_name: &str, outer: &Scope, scope: &mut Scope) {
    let (from, to, name) = match full_name.split_once('.') {
        Some(("inputs", name)) => (&outer.inputs, &mut scope.inputs, name),
        Some(("vars", name)) => {
            let undefined = outer.undefined.get(name).map(|error| (name.to_owned(), error.clone()));
            Arc::make_mut(&mut scope.undefined).extend(undefined);
            (&outer.vars, &mut scope.vars, name)
        }
        _ => return,
    };
    to.extend(from.get(name).map(|value| (name.to_owned(), value.clone())));
    scope.computed.extend(outer.computed.get(full_name).map(|trust| (full_name.to_owned(), *trust)));
    scope.unknown.extend(outer.unknown.get(full_name).map(|step| (full_name.to_owned(), step.clone())));
}

/// Returns the absolute directory of a file that a runbook in `folder` includes.
fn folder_of(file: &str, folder: &str, home: &str) -> String {
    let file = prepare::absolute(file, folder, home);
    file.rsplit_once('/').map_or(file.as_str(), |(folder, _)| folder).to_owned()
}

//! Which steps of a runbook a session runs: `--only`, `--from`, tags, and conditions that the inputs already decide.

use std::collections::BTreeSet;
use std::sync::Arc;

use runbook_language::expr::{self, Scope};
use runbook_language::plan::{Runbook, Step};

use super::Session;
use crate::args;
use crate::error::CliError;

/// The steps that are meant.
#[derive(Debug, Clone, Default)]
pub(crate) struct Selection {
    pub(crate) only: BTreeSet<String>,
    pub(crate) from: Option<String>,
}

/// The steps that are meant; none: all.
pub(super) fn selected(runbook: &Runbook, args: &args::Inputs) -> Result<BTreeSet<String>, CliError> {
    if args.tags.is_empty() && args.skip_tags.is_empty() {
        return Ok(args.only.iter().cloned().collect());
    }
    let known: BTreeSet<&str> = runbook.steps.iter().flat_map(|step| &step.tags).map(String::as_str).collect();
    if let Some(unknown) = args.tags.iter().chain(&args.skip_tags).find(|tag| !known.contains(tag.as_str())) {
        let error = CliError::usage(format!("no step has the tag `{unknown}`"));
        let help = runbook_language::diagnostic::name_help(unknown, "tags", known.iter().copied());
        return Err(help.into_iter().fold(error, CliError::hint));
    }
    let has = |step: &Step, tags: &[String]| step.tags.iter().any(|tag| tags.contains(tag));
    let meant = runbook
        .steps
        .iter()
        .filter(|step| (args.tags.is_empty() || has(step, &args.tags)) && !has(step, &args.skip_tags));
    let meant: BTreeSet<String> = meant.map(|step| step.id.clone()).collect();
    if meant.is_empty() {
        return Err(CliError::usage("these tags leave no step"));
    }
    Ok(meant)
}

pub(super) fn check_selection(runbook: &Runbook, args: &args::Inputs) -> Result<(), CliError> {
    let steps: Vec<&str> = runbook.steps.iter().map(|step| step.id.as_str()).collect();
    for name in args.only.iter().chain(&args.from) {
        if !steps.contains(&name.as_str()) {
            let help = runbook_language::diagnostic::name_help(name, "steps", steps.iter().copied());
            let error = CliError::usage(format!("the runbook has no step `{name}`"));
            return Err(match help {
                Some(help) => error.hint(help),
                None => error,
            });
        }
    }
    Ok(())
}

impl Session {
    /// The selected steps, each with its index in the runbook.
    pub(super) fn selected_steps(&self) -> impl Iterator<Item = (usize, &Step)> {
        let steps = &self.runbook.steps;
        let first = self.from.as_ref().and_then(|from| steps.iter().position(|step| step.id == *from)).unwrap_or(0);
        steps.iter().enumerate().skip(first).filter(|(_, step)| self.only.is_empty() || self.only.contains(&step.id))
    }

    /// The selected steps whose conditions can hold with these inputs.
    pub(crate) fn steps_that_may_run(&self) -> Vec<&Step> {
        let known = |name: &str| matches!(name, "inputs" | "vars" | "hosts");
        let scope = Scope {
            inputs: self.inputs.values.clone(),
            vars: self.inputs.vars.clone(),
            hosts: Arc::clone(&self.inputs.hosts),
            ..Scope::default()
        };
        let is = |source: &Option<String>, value: bool| {
            let source = source.as_deref().filter(|source| expr::uses_only(source, known));
            source.is_some_and(|source| matches!(expr::condition(source, &scope), Ok(Some(found)) if found == value))
        };
        let is_off = |when: &Option<String>, unless: &Option<String>| is(when, false) || is(unless, true);
        let mut is_off_by_block = vec![false; self.runbook.steps.len()];
        for block in self.runbook.blocks.iter().filter(|block| is_off(&block.when, &block.unless)) {
            is_off_by_block[block.first..block.end].fill(true);
        }
        let steps = self.selected_steps().filter(|(index, _)| !is_off_by_block[*index]).map(|(_, step)| step);
        steps.filter(|step| !is_off(&step.when, &step.unless)).collect()
    }
}

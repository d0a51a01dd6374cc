//! The vars of a level, which grow as its steps define more with `let`, and the `require` of its steps.

use std::collections::BTreeMap;
use std::sync::Arc;

use runbook_language::expr::{self, ExprError, Scope, Trust};
use runbook_language::plan::{Require, Runbook, Step};
use runbook_language::resolve;
use serde_json::{Map, Value};

use super::{Item, Level, NotRun};
use crate::sync::lock;

/// The vars of a level, and what is known about its names. The fields are those of a [`Scope`].
#[derive(Clone, Default)]
pub(super) struct Vars {
    pub(super) values: Map<String, Value>,
    pub(super) computed: BTreeMap<String, Trust>,
    pub(super) unknown: BTreeMap<String, String>,
    pub(super) undefined: Arc<BTreeMap<String, ExprError>>,
}

impl Vars {
    pub(super) fn of(scope: Scope) -> Self {
        Self { values: scope.vars, computed: scope.computed, unknown: scope.unknown, undefined: scope.undefined }
    }

    /// Marks the vars that the runbook's steps define as undefined, so that `| default(...)` can't stand in for one.
    pub(super) fn expect_lets(mut self, runbook: &Runbook) -> Self {
        for step in &runbook.steps {
            for name in step.lets.keys() {
                let message = format!("step `{}` has not run", step.id);
                let error = ExprError { path: String::new(), expression: String::new(), message, help: None };
                Arc::make_mut(&mut self.undefined).insert(name.clone(), error);
            }
        }
        self
    }
}

impl Level<'_> {
    /// Evaluates the `let` of a step, even if that step is skipped.
    ///
    /// An error is kept for the expressions that use the var. So a var may be computed from a step that was skipped,
    /// as long as the steps that use it are skipped too.
    pub(crate) fn define_lets(&self, step: &Step) {
        if step.lets.is_empty() {
            return;
        }
        let mut scope = self.scope(None, None);
        for (name, template) in &step.lets {
            match resolve::var(name, template, &mut scope) {
                Ok(()) => Arc::make_mut(&mut scope.undefined).remove(name),
                Err(error) => Arc::make_mut(&mut scope.undefined).insert(name.clone(), error),
            };
        }
        *lock(&self.vars) = Vars::of(scope);
    }

    /// Checks that all vars of a step's `let` have a value.
    pub(crate) fn check_lets(&self, step: &Step) -> Result<(), NotRun> {
        let vars = lock(&self.vars);
        step.lets.keys().find_map(|name| vars.undefined.get(name)).map_or(Ok(()), |error| Err(error.clone().into()))
    }

    /// Checks the `require` of a step in order, up to the first that is false or unknown. Later ones may depend on it.
    pub(crate) fn check_requirements(
        &self,
        step: &Step,
        host: Option<&str>,
        item: Option<&Item>,
    ) -> Result<(), NotRun> {
        for Require { that, otherwise } in &step.require {
            let scope = self.scope(host, item);
            match expr::condition(that, &scope)? {
                Some(true) => {}
                Some(false) => {
                    // A mistake in the message must not hide that the requirement isn't met.
                    let message = expr::text(otherwise, &scope).ok().flatten();
                    return Err(NotRun::Unmet(message.unwrap_or_else(|| otherwise.clone())));
                }
                None => return Err(NotRun::Unknown(format!("`require` depends on a step that has not run: {that}"))),
            }
        }
        Ok(())
    }
}

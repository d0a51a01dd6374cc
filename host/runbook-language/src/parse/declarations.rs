//! Looks up inputs and vars: those of a runbook, and those that it inherits from the runbooks that include it.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use crate::plan::InputDef;
use crate::syntax::node::Entry;

/// The inputs and vars of a runbook.
#[derive(Clone, Copy)]
pub(super) struct Declarations<'k> {
    pub(super) inputs: &'k [InputDef],
    pub(super) vars: &'k [Entry],
    /// The declarations of the including runbook.
    pub(super) outer: Option<Outer<'k>>,
    /// Caches which references into `vars` contain a secret. Vars can refer to other vars, so without the cache the
    /// time could grow exponentially with the length of a chain.
    pub(super) secrets: &'k RefCell<BTreeMap<String, bool>>,
    pub(super) used: &'k RefCell<UsedNames>,
}

/// The names that an including runbook has at the step that includes.
#[derive(Clone, Copy)]
pub(super) struct Outer<'k> {
    pub(super) declared: &'k Declarations<'k>,
    /// The vars that its steps have defined with `let`.
    pub(super) lets: &'k [&'k str],
}

/// The names that the expressions of a runbook and of its includes refer to.
#[derive(Default)]
pub(super) struct UsedNames {
    /// The runbook's own inputs.
    pub(super) inputs: BTreeSet<String>,
    /// The names that it inherits, as "inputs.NAME" or "vars.NAME".
    pub(super) inherited: BTreeSet<String>,
}

impl<'k> Declarations<'k> {
    /// Finds an input, and notes that it is used.
    pub(super) fn use_input(&self, name: &str) -> Option<&'k InputDef> {
        if let Some(own) = self.inputs.iter().find(|input| input.name == name) {
            self.used.borrow_mut().inputs.insert(name.to_owned());
            return Some(own);
        }
        let inherited = self.outer?.declared.use_input(name)?;
        self.used.borrow_mut().inherited.insert(format!("inputs.{name}"));
        Some(inherited)
    }

    /// True if an including runbook has this var. Notes that it is used.
    pub(super) fn inherit_var(&self, name: &str) -> bool {
        let exists = self.outer.is_some_and(|Outer { declared, lets }| {
            lets.contains(&name) || declared.vars.iter().any(|var| var.key == name) || declared.inherit_var(name)
        });
        if exists {
            self.used.borrow_mut().inherited.insert(format!("vars.{name}"));
        }
        exists
    }

    /// Returns all inputs. Those of a runbook come before those of the one that includes it, which they hide.
    pub(super) fn all_inputs(&self) -> impl Iterator<Item = &'k InputDef> + Clone {
        self.levels().flat_map(|level| level.inputs)
    }

    /// Returns the names of all vars, for suggestions.
    pub(super) fn var_names(&self) -> impl Iterator<Item = &'k str> + Clone {
        self.levels().flat_map(|level| {
            let lets = level.outer.map(|outer| outer.lets).unwrap_or_default();
            level.vars.iter().map(|var| var.key.as_str()).chain(lets.iter().copied())
        })
    }

    fn levels(&self) -> impl Iterator<Item = Self> + Clone + use<'k> {
        std::iter::successors(Some(*self), |level| level.outer.map(|outer| *outer.declared))
    }
}

//! The vars that steps and blocks define with `let`: where each can be used, and which steps it is computed from.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use crate::diagnostic::Diagnostic;
use crate::expr::syntax::{Reference, references_of_text};
use crate::parse::step_set::StepSet;
use crate::syntax::node::{Entry, Node};
use crate::syntax::{Block, Reporter, Step};

/// The ids of the steps that a value is computed from.
pub(super) type Sources = BTreeSet<String>;

/// Stands in [`Sources`] for a step whose id is itself computed.
const ANY_STEP: &str = "*";

/// One var of a `let`.
struct Let {
    /// The index of the step that defines it. For a block, this is its first step.
    step: usize,
    /// The block with `for_each` outside of which it isn't known, and the steps of that block.
    within: Option<(String, Range<usize>)>,
    sources: Sources,
}

/// All vars that the steps of a runbook define, in file order.
#[derive(Default)]
pub(super) struct Lets {
    all: Vec<Let>,
    /// The indices into `all`. Blocks with `for_each` may each have a var of the same name.
    by_name: BTreeMap<String, Vec<usize>>,
}

/// The place of an expression among the steps.
#[derive(Clone, Copy)]
pub(super) struct Position<'k> {
    pub(super) step: usize,
    /// The steps that have ended when that step begins.
    pub(super) before: &'k StepSet,
    /// The number of that step's own vars that are defined there.
    pub(super) own_lets: usize,
}

impl Lets {
    /// Collects the vars of all steps, and reports names that are taken.
    pub(super) fn collect(r: &Reporter<'_>, steps: &[Step], loops: &[Option<&Block>], vars: &[Entry]) -> Self {
        let mut lets = Self::default();
        for (index, step) in steps.iter().enumerate() {
            for entry in &step.lets {
                if vars.iter().any(|var| var.key == entry.key) || lets.clashes(&entry.key, index, loops[index]) {
                    let diagnostic = Diagnostic::error("duplicate", format!("there is a var `{}` already", entry.key));
                    r.report(&entry.key_span, diagnostic.help("a var gets its value once: give this one another name"));
                }

                let item = loops[index].and_then(|block| block.for_each.as_ref());
                let sources = lets.sources(&references_of_value(&entry.value), &Vec::from_iter(item), index);
                let within = loops[index].map(|block| (block.id.value.clone(), block.all_steps()));
                lets.by_name.entry(entry.key.clone()).or_default().push(lets.all.len());
                lets.all.push(Let { step: index, within, sources });
            }
        }
        lets
    }

    fn clashes(&self, name: &str, step: usize, within: Option<&Block>) -> bool {
        self.named(name).any(|(_, other)| within.is_none() || other.is_in_scope(step))
    }

    fn named(&self, name: &str) -> impl Iterator<Item = (usize, &Let)> {
        self.by_name.get(name).into_iter().flatten().map(|index| (*index, &self.all[*index]))
    }

    /// Checks that the var can be used at a position. Returns `None` if no step defines it.
    pub(super) fn check(&self, name: &str, at: Position<'_>, id_of: impl Fn(usize) -> String) -> Option<LetUse> {
        let in_scope = self.named(name).find(|(_, it)| it.is_in_scope(at.step));
        let (index, found) = in_scope.or_else(|| self.named(name).next())?;
        let defined = self.all.partition_point(|it| it.step < at.step).saturating_add(at.own_lets);

        let diagnostic = match &found.within {
            Some((block, _)) if in_scope.is_none() => {
                Diagnostic::error("undefined-name", format!("the var `{name}` is only known in the block `{block}`"))
                    .help("it has another value for each item of that block")
            }
            _ if index >= defined || found.step > at.step => {
                Diagnostic::error("undefined-name", format!("the var `{name}` is defined further down"))
                    .help("a var can be used after the `let` that defines it")
            }
            _ if found.step != at.step && !at.before.contains(found.step) => {
                let (step, defining) = (id_of(at.step), id_of(found.step));
                let message = format!("step `{step}` uses `vars.{name}` of `{defining}`, but does not wait for it");
                Diagnostic::error("needs-order", message).help(format!("add \"{defining}\" to `needs`"))
            }
            _ => return Some(Ok(())),
        };
        Some(Err(Box::new(diagnostic)))
    }

    /// Returns the names of the vars that can be used at a position.
    pub(super) fn known_at(&self, at: Position<'_>) -> Vec<&str> {
        let names = self.by_name.keys().map(String::as_str);
        names.filter(|name| matches!(self.check(name, at, |_| String::new()), Some(Ok(())))).collect()
    }

    /// Returns the steps that these references in a step lead to, directly or through vars and `item`. `for_each`
    /// holds the loops around the references, the innermost first.
    pub(super) fn sources(&self, references: &[Reference], for_each: &[&Node], step: usize) -> Sources {
        let mut sources = Sources::new();
        for reference in references {
            match (reference.root.as_str(), reference.key(0), for_each) {
                ("steps", id, _) => drop(sources.insert(id.unwrap_or(ANY_STEP).to_owned())),
                ("vars", Some(name), _) => {
                    let defined = self.named(name).filter(|(_, it)| it.is_in_scope(step));
                    sources.extend(defined.flat_map(|(_, it)| it.sources.iter().cloned()));
                }
                ("vars", None, _) => sources.extend(self.all.iter().flat_map(|it| it.sources.iter().cloned())),
                ("item", _, [items, outer @ ..]) => {
                    sources.extend(self.sources(&references_of_value(items), outer, step));
                }
                _ => {}
            }
        }
        sources
    }
}

/// The result of using a var that some step defines.
pub(super) type LetUse = Result<(), Box<Diagnostic>>;

impl Let {
    fn is_in_scope(&self, step: usize) -> bool {
        self.within.as_ref().is_none_or(|(_, steps)| steps.contains(&step))
    }
}

fn references_of_value(value: &Node) -> Vec<Reference> {
    let mut references = Vec::new();
    value.visit_strings("", &mut |_, _, text| references.extend(references_of_text(text)));
    references
}

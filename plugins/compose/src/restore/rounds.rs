//! Finds the stacks whose data take so long to fetch that the others shouldn't wait for them.

use std::collections::BTreeSet;

use super::Restore;
use super::order::Unit;
use crate::catalog::{Place, Stack};
use crate::paths::is_in;

/// The bytes from which a stack is large.
const LARGE: u64 = 1_000_000_000;

impl<'a> Restore<'a> {
    /// Returns the large stacks, and those that can't start without them. It's empty unless that leaves a stack to start.
    pub(super) fn large_stacks(&self) -> BTreeSet<&'a str> {
        let places = |stack: &'a Stack| self.missing.iter().filter(|it| it.stacks.contains(&stack.name));
        let is_large = |stack: &&'a Stack| places(stack).map(|it| it.stored.bytes).sum::<u64>() >= LARGE;
        let (mut large, mut small): (Vec<&Stack>, Vec<&Stack>) = self.catalog.stacks.iter().partition(is_large);
        let unit = |stack: &'a Stack| Unit { stack, containers: stack.containers.iter().collect() };
        let overlap = |a: &Place, b: &Place| is_in(&a.path, &b.path) || is_in(&b.path, &a.path);
        let waits_for = |own: &'a Stack, other: &'a Stack| {
            let (own_unit, other_unit) = (unit(own), unit(other));
            own_unit.needs(&other_unit)
                || own_unit.may_use(&other_unit)
                || places(own).any(|a| places(other).any(|b| overlap(a, b)))
        };
        while let Some(at) = small.iter().position(|own| large.iter().any(|other| waits_for(own, other))) {
            large.push(small.remove(at));
        }
        let is_worth_it = self.trial.is_none() && small.iter().any(|it| !self.containers_to_start(it).is_empty());
        large.into_iter().filter(|_| is_worth_it).map(|stack| stack.name.as_str()).collect()
    }
}

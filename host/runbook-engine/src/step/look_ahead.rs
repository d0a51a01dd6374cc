//! Which of the next steps are looked at while this one is at work.

use std::ops::Range;
use std::sync::Arc;

use runbook_model::call::Target;
use runbook_model::plan::{On, RoleOn, Step, Uses};

use crate::chain::is_of_files;
use crate::run::Engine;
use crate::step::hosts::members_with;
use crate::step::{Spot, Used};

/// A step with more hosts keeps this computer busy by itself. Looking ahead would only add work and memory.
const MANY_HOSTS: usize = 200;

/// What steps have in common that look at the same kind of thing: the action, and which of its inputs are given.
fn kind(plugin: &str, action: &str, step: &Step) -> String {
    let inputs = step.with.as_object().into_iter().flat_map(|inputs| inputs.keys());
    [plugin, action].into_iter().chain(inputs.map(String::as_str)).collect::<Vec<_>>().join(" ")
}

impl Engine {
    /// The end of the range of steps to look ahead at while other hosts are still changing something. Only reads of files survive that. They are
    /// made in batches, which share a round trip.
    pub(crate) fn beside_others(&self, spot: Spot<'_, '_>, host: Option<&str>, from: usize) -> usize {
        let foresight = &self.shared.prefetch;
        let steps = spot.level.runbook.steps.get(from..).unwrap_or_default();
        if steps.first().is_none_or(|next| foresight.has_looked(&spot.level.instance(next, host, None))) {
            return from;
        }
        let of_files = |step: &&Step| {
            let Uses::Action { plugin, action } = &step.uses else { return false };
            self.actions.action(plugin, action).is_some_and(|(action, _)| is_of_files(action))
        };
        from + steps.iter().take(foresight.reach()).take_while(of_files).count()
    }

    /// Begins to look at what these steps will look at, for a host whose `targets` are connected anyway.
    /// `is_behind`: behind the change of this step, where that is on its way.
    pub(crate) fn look_ahead<'run>(
        &'run self,
        spot: Spot<'_, 'run>,
        host: Option<&str>,
        targets: &[Target],
        steps: Range<usize>,
        is_behind: bool,
    ) {
        if matches!(spot.step.fan_out(), Some(RoleOn { on: On::Static(hosts), .. }) if hosts.len() > MANY_HOSTS) {
            return;
        }
        let all = &spot.level.runbook.steps;
        let foresight = &self.shared.prefetch;
        let first = spot.lookouts.first(foresight, host, steps.start);
        for (index, step) in all.iter().enumerate().take(steps.end).skip(first) {
            // Not past a person's decision, nor into another runbook.
            let (Uses::Action { plugin, action }, None) = (&step.uses, &step.confirm) else { break };
            // Nor out of a block, whose end is carried out first.
            if step.block != spot.step.block {
                break;
            }
            if spot.lookouts.is_full() {
                break;
            }
            spot.lookouts.reach(foresight, host, index + 1);
            let spot = Spot { index, step, item: None, ..spot };
            let Some((action, consent)) = self.actions.action(plugin, action) else { continue };
            let kind = kind(plugin, &action.name, step);
            if step.after_change_of.is_empty() && foresight.is_blind(&kind) {
                continue;
            }
            let Ok(items) = spot.level.items(step) else { continue };
            if !self.selected(spot) {
                continue;
            }
            for item in &items {
                let spot = Spot { item: item.as_ref(), ..spot };
                let used = Used { plugin, action, consent };
                for (host, roles) in members_with(spot, action, host).unwrap_or_default() {
                    if foresight.has_looked(&spot.instance(host.as_deref())) {
                        continue;
                    }
                    // What its time will say of trouble is not known yet.
                    let Ok(task) = self.task(spot, used, host.as_deref(), roles) else { continue };
                    if !task.targets().iter().all(|target| targets.contains(target)) {
                        continue;
                    }
                    if let Some((slot, guard)) = foresight.slot(&task.instance, is_behind) {
                        let kind = kind.clone();
                        spot.lookouts.add(async move {
                            let foreseeing = task.foresee(Arc::clone(&slot), spot.overlay.is_some());
                            futures::join!(foreseeing, self.foresee_duty(spot.step, &task));
                            foresight.learn(kind, &slot);
                            drop(guard);
                        });
                    }
                }
            }
        }
    }
}

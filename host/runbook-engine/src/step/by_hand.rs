//! `runbook done`: checks that the user has done a step by hand, and records it.

use runbook_language::plan::Uses;

use super::{Prefetcher, StepRef, StepRunner, WaitingChanges, hosts};
use crate::clock;
use crate::journal::JournalError;
use crate::scope::Level;

impl<'run> StepRunner<'run> {
    /// Records a step as done by hand if all its instances have nothing left to do. Otherwise returns the problems.
    pub(crate) async fn record_done_by_hand(
        &self,
        level: &'run Level<'run>,
        id: &str,
        because: &str,
    ) -> Result<Vec<String>, JournalError> {
        let Some((index, step)) = level.runbook.steps.iter().enumerate().find(|(_, step)| step.id == id) else {
            return Ok(vec![format!("the runbook has no step `{id}`")]);
        };
        let (plugin, action) = match &step.uses {
            Uses::Action { plugin, action } => (plugin, action),
            Uses::Include { inline: false, .. } => {
                return Ok(vec!["it includes another runbook: name a step of that one".to_owned()]);
            }
            Uses::Include { .. } => return Ok(vec!["it is a block: a resume finds out what is left of it".to_owned()]),
            Uses::None => return Ok(vec!["it has no action: a resume checks it again".to_owned()]),
        };
        level.runbook.steps[..=index].iter().for_each(|step| level.define_lets(step));
        let Some(used) = self.find_action(plugin, action) else {
            return Ok(vec![format!("there is no action {plugin}/{action}")]);
        };
        let (waiting, prefetcher) = (WaitingChanges::default(), Prefetcher::default());
        let at = StepRef { level, index, step, item: None, waiting: &waiting, prefetcher: &prefetcher };
        let items = match level.items(step) {
            Ok(items) => items,
            Err(reason) => return Ok(vec![self.not_run(at, reason).reason.unwrap_or_default()]),
        };

        let (mut tasks, mut problems) = (Vec::new(), Vec::new());
        for item in &items {
            let at = StepRef { item: item.as_ref(), ..at };
            let placements = hosts::placements(at, used.action).unwrap_or_default();
            self.gather_facts_of_all(at, &placements).await;
            for on in placements {
                // The step's `require` is about the time before it was done.
                match level.check_conditions(step, on.scope_host(), at.item).and_then(|()| self.task(at, used, on)) {
                    Ok(task) => tasks.push((at, task)),
                    Err(reason) => problems.push(self.not_run(at, reason).reason.unwrap_or_default()),
                }
            }
        }
        for (_, task) in &tasks {
            problems.extend(task.remaining_problems().await.into_iter().map(|it| format!("{}: {it}", task.instance)));
        }

        if problems.is_empty() {
            for (at, task) in &tasks {
                let result = task.record_done_by_hand(because).await?;
                self.finish(*at, task.instance.host.as_deref(), result, clock::now()).await?;
            }
        }
        Ok(problems)
    }
}

//! A person did what a step is for: it is looked at whether that is so, and recorded.

use runbook_language::plan::Uses;

use crate::clock;
use crate::deferred::Later;
use crate::journal::JournalError;
use crate::prefetch::Prefetchers;
use crate::run::{ByHand, Engine, Progress};
use crate::scope::Level;
use crate::step::hosts::{members, roles};
use crate::step::{Spot, Used};

impl Engine {
    /// Records what a person did in place of a step, unless something of it is wrong. Gives what is.
    pub(crate) async fn judge(
        &self,
        level: &Level<'_>,
        progress: &Progress,
        by_hand: &ByHand,
    ) -> Result<Vec<String>, JournalError> {
        let runbook = level.runbook;
        let Some(index) = runbook.steps.iter().position(|step| step.id == by_hand.step) else {
            return Ok(vec![format!("the runbook has no step `{}`", by_hand.step)]);
        };
        let step = &runbook.steps[index];
        let Uses::Action { plugin, action } = &step.uses else {
            return Ok(vec!["it includes another runbook: name a step of that one".to_owned()]);
        };
        let Some((action, consent)) = self.actions.action(plugin, action) else {
            return Ok(vec![format!("there is no action {plugin}/{action}")]);
        };
        let used = Used { plugin, action, consent };
        let (later, prefetchers) = (Later::default(), Prefetchers::default());
        let spot =
            Spot { level, index, step, item: None, overlay: None, progress, later: &later, prefetchers: &prefetchers };
        let items = match level.items(step) {
            Ok(items) => items,
            Err(trouble) => return Ok(vec![self.in_trouble(trouble, spot).reason.unwrap_or_default()]),
        };
        let (mut tasks, mut wrong) = (Vec::new(), Vec::new());
        for item in &items {
            let spot = Spot { item: item.as_ref(), ..spot };
            let all = roles(spot, action, None).map(|roles| members(action, roles)).unwrap_or_default();
            self.learn_all(spot, &all).await;
            for (host, roles) in all {
                match self.task(spot, used, host.as_deref(), roles) {
                    Ok(task) => tasks.push((item, host, task)),
                    Err(trouble) => wrong.push(self.in_trouble(trouble, spot).reason.unwrap_or_default()),
                }
            }
        }
        for (_, _, task) in &tasks {
            wrong.extend(task.judge().await.into_iter().map(|wrong| format!("{}: {wrong}", task.instance)));
        }
        if wrong.is_empty() {
            for (item, host, task) in &tasks {
                let finished = task.by_hand(&by_hand.because).await?;
                let spot = Spot { item: item.as_ref(), ..spot };
                self.ended(spot, host.as_deref(), finished, clock::now()).await?;
            }
        }
        Ok(wrong)
    }
}

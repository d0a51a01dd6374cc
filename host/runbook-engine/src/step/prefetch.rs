//! Chooses the steps whose reads are prefetched, and calls their plugins early. See [`crate::prefetch`].

use std::collections::HashMap;
use std::future::poll_fn;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::task::Poll;

use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use runbook_language::plan::{On, RoleOn, Step, Uses};

use super::{StepRef, StepRunner, hosts};
use crate::attempt::{InstanceResult, Task};
use crate::prefetch::{EarlyCall, Turn};
use crate::sync::lock;

/// A step with more hosts keeps this computer busy by itself. Prefetching would only add work and memory.
const MAX_HOSTS: usize = 200;
/// The largest number of early calls at once. Each is an instance of a plugin, of some 100 KiB.
const MAX_EARLY_CALLS: usize = 64;

/// The early calls of one level, which run beside its steps.
#[derive(Default)]
pub(crate) struct Prefetcher<'run> {
    /// The number of calls that haven't ended.
    count: Arc<AtomicUsize>,
    added: Mutex<Vec<BoxFuture<'run, ()>>>,
    /// For each host, a generation of the cache and the first step that wasn't prefetched in it.
    reached: Mutex<HashMap<Option<String>, (u64, usize)>>,
}

impl<'run> Prefetcher<'run> {
    fn add(&self, call: impl Future<Output = ()> + Send + 'run) {
        let count = Arc::clone(&self.count);
        count.fetch_add(1, Ordering::Relaxed);
        lock(&self.added).push(Box::pin(async move {
            call.await;
            count.fetch_sub(1, Ordering::Relaxed);
        }));
    }

    /// Drives the calls that were added. It never returns.
    pub(crate) async fn run(&self, running: &mut FuturesUnordered<BoxFuture<'run, ()>>) {
        poll_fn(|context| {
            loop {
                running.extend(lock(&self.added).drain(..));
                match running.poll_next_unpin(context) {
                    Poll::Ready(Some(())) => {}
                    Poll::Ready(None) | Poll::Pending => return Poll::Pending,
                }
            }
        })
        .await
    }
}

impl<'run> StepRunner<'run> {
    /// Runs the turn of an instance, and prefetches the reads of the next steps meanwhile.
    pub(super) async fn with_prefetching<F: Future<Output = InstanceResult>>(
        &self,
        at: StepRef<'_, 'run>,
        task: &Task<'run>,
        work: impl FnOnce(Arc<Turn>) -> F,
    ) -> InstanceResult {
        let cache = self.services.session.prefetch();
        let kind = kind(task.plugin, &task.action.name, task.step);
        cache.count_turn();
        if !cache.runs_commands(&kind) && cache.is_idle() {
            self.prefetch_next(at, task, cache.window(self.is_plan()));
        }

        let turn = Turn::begin(cache, &task.instance).await;
        // Reads are queued after a change only while no other instance runs, since its changes would drop the answers.
        let after_change = || {
            if cache.has_one_turn() {
                self.prefetch_next(at, task, 1);
            }
        };
        let result = turn.with_each_change(work(Arc::clone(&turn)), after_change).await;

        if turn.ran_a_command() {
            cache.note_commands(kind);
        }
        cache.end_turn(result.outcome, self.is_plan());
        result
    }

    /// Starts early calls of the next `count` steps, but only on the targets of `current`, which are connected anyway.
    fn prefetch_next(&self, at: StepRef<'_, 'run>, current: &Task<'run>, count: usize) {
        let has_many_hosts =
            matches!(at.step.fan_out(), Some(RoleOn { on: On::Static(hosts), .. }) if hosts.len() > MAX_HOSTS);
        if count == 0 || has_many_hosts {
            return;
        }
        let (cache, prefetcher) = (self.services.session.prefetch(), at.prefetcher);
        let (host, targets) = (&current.instance.host, current.targets());
        let generation = cache.generation();
        let reached = lock(&prefetcher.reached).get(host).copied().filter(|(of, _)| *of == generation);
        let first = reached.map_or(0, |(_, next)| next).max(at.index + 1);

        for (index, step) in at.level.runbook.steps.iter().enumerate().take(at.index + 1 + count).skip(first) {
            if step.uses == Uses::None {
                continue;
            }
            // A question to the user, an included runbook, the end of a block and a command would each drop the
            // answers.
            let (Uses::Action { plugin, action }, None) = (&step.uses, &step.confirm) else { break };
            let kind = kind(plugin, action, step);
            let is_full = prefetcher.count.load(Ordering::Relaxed) >= MAX_EARLY_CALLS;
            if step.block != at.step.block || cache.runs_commands(&kind) || is_full {
                break;
            }
            lock(&prefetcher.reached).insert(host.clone(), (generation, index + 1));

            let at = StepRef { index, step, item: None, ..at };
            let Some(used) = self.find_action(plugin, action) else { continue };
            let items = if self.is_selected(at) { at.level.items(step).unwrap_or_default() } else { Vec::new() };
            for item in &items {
                let at = StepRef { item: item.as_ref(), ..at };
                for on in hosts::placements_for(at, used.action, host.as_deref()).unwrap_or_default() {
                    // A step whose inputs aren't known yet has nothing to prefetch.
                    if let Ok(task) = self.prepare(at, used, on)
                        && task.targets().iter().all(|target| targets.contains(target))
                        && let Some(early) = cache.reserve(&task.instance)
                    {
                        prefetcher.add(call_early(task, early, kind.clone()));
                    }
                }
            }
        }
    }
}

/// Describes a step by its action and the names of its inputs. Steps of one kind mostly make the same kinds of calls.
fn kind(plugin: &str, action: &str, step: &Step) -> String {
    let inputs = step.with.as_object().into_iter().flat_map(|inputs| inputs.keys());
    [plugin, action].into_iter().chain(inputs.map(String::as_str)).collect::<Vec<_>>().join(" ")
}

async fn call_early(task: Task<'_>, early: Arc<EarlyCall>, kind: String) {
    let _completion = early.completion();
    if !early.is_useful() {
        return;
    }
    task.prefetch(Arc::clone(&early)).await;
    if early.met_a_command() {
        task.session.prefetch().note_commands(kind);
    }
}

//! Chooses the steps whose reads are prefetched, and calls their plugins early.

use std::collections::HashMap;
use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::task::Poll;

use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use runbook_language::plan::{On, RoleOn, Step, Uses};
use runbook_model::event::StepOutcome;

use super::answers::Answers;
use super::backend::EarlyCall;
use super::{LARGEST_WINDOW, Prefetch, Role, Turn};
use crate::attempt::{Finished, Task};
use crate::broker::Mode;
use crate::clock;
use crate::run::Engine;
use crate::shared::lock;
use crate::step::hosts::members_with;
use crate::step::{Spot, Used};

/// A step with more hosts keeps this computer busy by itself. Prefetching would only add work and memory.
const MANY_HOSTS: usize = 200;
/// The largest number of early calls at once. Each is an instance of a plugin, of some 100 KiB.
const AT_ONCE: usize = 64;

/// The early calls of one level, which run beside its steps.
#[derive(Default)]
pub(crate) struct Prefetchers<'run> {
    /// The number of calls that haven't ended.
    count: Arc<AtomicUsize>,
    added: Mutex<Vec<BoxFuture<'run, ()>>>,
    /// For each host, a generation of the answers and the first step that wasn't prefetched in it.
    reached: Mutex<HashMap<Option<String>, (u64, usize)>>,
}

impl<'run> Prefetchers<'run> {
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

/// Describes a step by its action and the names of its inputs. Steps of one kind mostly make the same kinds of calls.
fn kind(plugin: &str, action: &str, step: &Step) -> String {
    let inputs = step.with.as_object().into_iter().flat_map(|inputs| inputs.keys());
    [plugin, action].into_iter().chain(inputs.map(String::as_str)).collect::<Vec<_>>().join(" ")
}

impl Prefetch {
    fn runs_commands(&self, kind: &str) -> bool {
        lock(&self.kinds_with_commands).contains(kind)
    }
}

impl Engine {
    /// Runs the turn of an instance, and prefetches the reads of the next steps meanwhile.
    pub(crate) async fn with_prefetching<'run, F: Future<Output = Finished>>(
        &'run self,
        spot: Spot<'_, 'run>,
        task: &Task<'run>,
        work: impl FnOnce(Arc<Turn>) -> F,
    ) -> Finished {
        let prefetch = &self.shared.prefetch;
        let kind = kind(task.plugin, &task.action.name, task.step);
        let window = || if spot.overlay.is_some() { LARGEST_WINDOW } else { prefetch.window.load(Ordering::Relaxed) };
        prefetch.turns.fetch_add(1, Ordering::Relaxed);
        if !prefetch.runs_commands(&kind) && lock(&prefetch.state).running == 0 {
            self.prefetch_next(spot, task, window());
        }

        let turn = Turn::begin(prefetch, &task.instance).await;
        // The change of any other instance would drop what is read behind this one.
        let behind_a_change = || {
            if prefetch.turns.load(Ordering::Relaxed) == 1 {
                self.prefetch_next(spot, task, 1);
            }
        };
        let finished = turn.with_each_change(work(Arc::clone(&turn)), behind_a_change).await;

        prefetch.turns.fetch_sub(1, Ordering::Relaxed);
        if turn.ran_a_command.load(Ordering::Relaxed) {
            lock(&prefetch.kinds_with_commands).insert(kind);
        }
        match finished.outcome {
            StepOutcome::Unchanged => prefetch.window.store((window() * 2).clamp(1, LARGEST_WINDOW), Ordering::Relaxed),
            StepOutcome::Changed => prefetch.window.store(0, Ordering::Relaxed),
            _ => {}
        }
        finished
    }

    /// Starts early calls of the `count` steps after this one, as far as they use the targets of `current`, which are connected anyway.
    fn prefetch_next<'run>(&'run self, spot: Spot<'_, 'run>, current: &Task<'run>, count: usize) {
        let has_many_hosts =
            matches!(spot.step.fan_out(), Some(RoleOn { on: On::Static(hosts), .. }) if hosts.len() > MANY_HOSTS);
        if count == 0 || has_many_hosts {
            return;
        }
        let (prefetch, prefetchers) = (&self.shared.prefetch, spot.prefetchers);
        let (host, targets) = (&current.instance.host, current.targets());
        let generation = lock(&prefetch.state).generation;
        let reached = lock(&prefetchers.reached).get(host).copied().filter(|(of, _)| *of == generation);
        let first = reached.map_or(0, |(_, next)| next).max(spot.index + 1);

        for (index, step) in spot.level.runbook.steps.iter().enumerate().take(spot.index + 1 + count).skip(first) {
            // A question to a person, an included runbook, the end of a block and a command would each drop the answers.
            let (Uses::Action { plugin, action }, None) = (&step.uses, &step.confirm) else { break };
            let kind = kind(plugin, action, step);
            let is_full = prefetchers.count.load(Ordering::Relaxed) >= AT_ONCE;
            if step.block != spot.step.block || prefetch.runs_commands(&kind) || is_full {
                break;
            }
            lock(&prefetchers.reached).insert(host.clone(), (generation, index + 1));

            let spot = Spot { index, step, item: None, ..spot };
            let Some((action, consent)) = self.actions.action(plugin, action) else { continue };
            let items = if self.selected(spot) { spot.level.items(step).unwrap_or_default() } else { Vec::new() };
            for item in &items {
                let spot = Spot { item: item.as_ref(), ..spot };
                for (host, roles) in members_with(spot, action, host.as_deref()).unwrap_or_default() {
                    // A step whose inputs aren't known yet has nothing to prefetch.
                    if let Ok(task) = self.task(spot, Used { plugin, action, consent }, host.as_deref(), roles)
                        && task.targets().iter().all(|target| targets.contains(target))
                        && let Some(answers) = prefetch.reserve(&task.instance)
                    {
                        prefetchers.add(call_early(task, answers, kind.clone()));
                    }
                }
            }
        }
    }
}

/// Calls the plugin of a step as a check, which leaves no trace but the answers.
async fn call_early(task: Task<'_>, answers: Arc<Answers>, kind: String) {
    let _completion = answers.completion();
    if !answers.are_valid() {
        return;
    }
    let early = Arc::new(EarlyCall { answers, met_a_command: AtomicBool::new(false) });
    let deadline = clock::now() + task.timeout();
    let broker = task.broker(Role::Early(Arc::clone(&early)), Mode::Check(Arc::default()), deadline);
    // The step meets any error again at its turn.
    let _ = task.plugins.converge(task.call(&broker, deadline)).await;
    if early.met_a_command.load(Ordering::Relaxed) {
        lock(&task.shared.prefetch.kinds_with_commands).insert(kind);
    }
}

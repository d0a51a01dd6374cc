//! Chains: changes of files of consecutive steps travel together.
//!
//! What the next steps will look at is known ahead (see ahead.rs), and a plan made of that tells what they will do. As long as that is one change
//! of a file or directory of the same machine for each, and nothing else, they leave together: each is made only if the one before it
//! ended well. Before the first leaves, the journal has the intents of all, in attempts that were begun as if it were their turn. So
//! a run that is cut off then is like one whose steps ran beside each other, and is gone on with in the same way.
//!
//! When the turn of such a step comes, its change is made, and what is left is to look whether it is well. Where it was not made, the step
//! counts as never begun.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::join_all;
use runbook_model::call::{Act, Call, CallError, Content, FileWant, FilesAct, Look, Request, Target};
use runbook_model::event::{Event, Instance};
use runbook_model::expr;
use runbook_model::facet::{ACCOUNTS, at_or_below, plain};
use runbook_model::manifest::{Action, Power};
use runbook_model::plan::{On, OnFailure, OnUnreachable, RoleOn, StepOnFailure, Uses};
use serde_json::Value;

use crate::ahead::{Fate, Forecast, Known, Touch, size_of};
use crate::attempt::Task;
use crate::broker::{Broker, Mode};
use crate::change::{Passage, Ready, Sending, refused};
use crate::clock;
use crate::run::{Engine, SharedOverlay};
use crate::shared::lock;
use crate::step::Spot;

/// Changes in one chain.
const LONGEST: usize = 24;

/// How long is waited for what is not known yet of the next step. What was asked of files at the same time is answered at the same time.
const PATIENCE: Duration = Duration::from_millis(100);

/// After so many steps that led no chain, none is looked for in the rest of their row.
const MISSES: usize = 2;

/// Bytes of content that travel behind one change: all of it is in the journal before that leaves.
const LARGEST: usize = 32 << 10;

/// The chains of a run.
#[derive(Default)]
pub(crate) struct Chains {
    /// The change that leads the next one, and those behind it.
    next: Mutex<Option<(Link, Vec<Link>)>>,
    begun: Mutex<HashMap<Instance, Begun>>,
    /// How many steps in a row may have led one and led none.
    misses: AtomicUsize,
}

/// A step that was begun before its turn.
pub(crate) struct Begun {
    pub(crate) fingerprint: String,
    pub(crate) fate: Fate,
}

/// A step that will make one change, and nothing else.
pub(crate) struct Link {
    /// For its attempt.
    pub(crate) road: Arc<Broker>,
    pub(crate) started: Event,
    pub(crate) fingerprint: String,
    pub(crate) forecast: Forecast,
    pub(crate) ready: Ready,
}

/// A change that leaves behind another one.
pub(crate) struct Follower {
    road: Arc<Broker>,
    sending: Sending,
    outputs: Value,
}

impl Chains {
    /// Takes what goes behind this change.
    pub(crate) fn behind(&self, instance: &Instance, passage: &Passage) -> Vec<Link> {
        let next = lock(&self.next).take();
        let is_it = |first: &Link| first.road.instance() == instance && first.ready.passage.is_same(passage);
        next.filter(|(first, _)| is_it(first)).map(|(_, links)| links).unwrap_or_default()
    }

    /// Forgets a step that was begun before its turn, and gives what became of it.
    pub(crate) fn take(&self, instance: &Instance) -> Option<Begun> {
        lock(&self.begun).remove(instance)
    }

    /// The host of a step that was begun before its turn, and whether its change was made.
    pub(crate) fn of_step(&self, step: &str) -> Option<(Option<String>, bool)> {
        let begun = lock(&self.begun);
        let (instance, begun) = begun.iter().find(|(instance, _)| instance.step == step)?;
        Some((instance.host.clone(), matches!(begun.fate, Fate::Made(_))))
    }
}

impl Link {
    fn path(&self) -> String {
        match &self.ready.passage.change.act {
            Act::Files(act) => plain(&act.path),
            Act::Ssh(_) | Act::Kube(_) => String::new(),
        }
    }

    /// Bytes that it writes; none: they are not here.
    fn size(&self) -> Option<usize> {
        match &self.ready.passage.change.act {
            Act::Files(FilesAct { want: FileWant::File { content: Content::CopyOf(_), .. }, .. }) => None,
            Act::Files(FilesAct { want: FileWant::File { content, .. }, .. }) => Some(size_of(content)),
            _ => Some(0),
        }
    }

    /// Whether it has read a file of this computer where the other one writes: the machine may be this computer.
    fn has_read(&self, other: &Self) -> bool {
        let path = other.path();
        let is_there = |event: &Event| match event {
            Event::Looked {
                request: Request { target: Target::Controller, call: Call::Look(Look::Files(look)) },
                ..
            } => {
                let read = plain(look.path());
                at_or_below(&read, &path) || at_or_below(&path, &read)
            }
            _ => false,
        };
        self.forecast.answered.iter().any(is_there)
    }

    /// Whether it may alter what an earlier one finds in its check, which comes after all changes of a chain; or the earlier one what it has seen.
    fn clashes_with(&self, earlier: &Self) -> bool {
        at_or_below(&earlier.path(), &self.path())
            || self.has_read(earlier)
            || self.changes_accounts()
            || earlier.changes_accounts()
    }

    /// Whether it may alter who the owner of any file is.
    fn changes_accounts(&self) -> bool {
        ACCOUNTS.contains(&self.path().as_str())
    }

    /// Whether its change can travel behind these. What an undo has to know must be certain: which directories are made above its path, is not
    /// before those are made.
    fn can_follow(&self, first: &Self, others: &[Self]) -> bool {
        let before: usize = others.iter().filter_map(Self::size).sum();
        !self.ready.makes_parents()
            && self.size().is_some_and(|size| before + size <= LARGEST)
            && ![first].into_iter().chain(others).any(|earlier| self.clashes_with(earlier))
    }

    /// Begins the attempt as if it were its turn, and writes down what it will change. `durable`: that is on the disk then.
    async fn begin(self, kept: Option<String>, durable: bool) -> Result<Follower, CallError> {
        let Self { road, started, fingerprint, forecast, ready } = self;
        let begun = Begun { fingerprint, fate: Fate::Open };
        lock(&road.shared.prefetch.chains.begun).insert(road.instance().clone(), begun);
        let begun = forecast.begin(started, &road.shared.journal).await;
        let outputs = begun.map_err(|error| CallError::Failed(error.to_string()))?;
        let mut sending = road.intend(ready, kept, durable).await?;
        sending.context.behind_changes = true;
        Ok(Follower { road, sending, outputs })
    }
}

/// Saves for each change what its undo will need. Where that fails, the chain ends before it: its step says why when its turn comes.
pub(crate) fn keep(links: Vec<Link>) -> Vec<(Link, Option<String>)> {
    let keep = |link: Link| link.road.keep(&link.ready).ok().map(|kept| (link, kept));
    links.into_iter().map_while(keep).collect()
}

/// Begins the attempts of a chain. All that they will change is on the disk then, with all that was written before.
pub(crate) async fn begin(links: Vec<(Link, Option<String>)>) -> Result<Vec<Follower>, CallError> {
    let (mut followers, count) = (Vec::new(), links.len());
    for (place, (link, kept)) in links.into_iter().enumerate() {
        followers.push(link.begin(kept, place + 1 == count).await?);
    }
    Ok(followers)
}

/// Sends changes in their order, and writes down what became of each. What is refused at once has not left, and its target cannot know of it:
/// so nothing is sent behind it. `is_refused`: the change that leads them was.
pub(crate) async fn follow(followers: Vec<Follower>, is_refused: bool) {
    let is_refused = AtomicBool::new(is_refused);
    join_all(followers.into_iter().map(|follower| follower.go(&is_refused))).await;
}

impl Follower {
    pub(crate) fn touch(&self) -> Touch {
        self.sending.touch()
    }

    async fn go(self, is_refused: &AtomicBool) {
        let started = clock::now();
        let Self { road, sending: Sending { passage: Passage { call, target, change, .. }, prior, context }, outputs } =
            self;
        let response = if is_refused.load(Ordering::Relaxed) {
            Err(CallError::Conflict("the change before it was not made".to_owned()))
        } else {
            road.world.act(&target, &change.act, &prior, &context).await
        };
        is_refused.fetch_or(response.is_err(), Ordering::Relaxed);
        let response = road.redact(response);
        let (written, fate) = match refused(&response) {
            Some(error) => (road.never_sent(call, error).await, Fate::Dropped),
            None => (road.came_back(call, &change, &response, started).await, Fate::of(&response, outputs)),
        };
        // Whoever writes next meets the error.
        if written.is_ok()
            && let Some(begun) = lock(&road.shared.prefetch.chains.begun).get_mut(road.instance())
        {
            begun.fate = fate;
        }
    }
}

impl Task<'_> {
    /// What the step will do after what `overlay` has, as far as that was seen ahead: none, unless it is one change of files and nothing else.
    pub(crate) async fn link(&self, overlay: &SharedOverlay) -> Option<Link> {
        let seen = self.shared.prefetch.seen(&self.instance).await?;
        if !self.can_be_forecast() || !self.shared.dues.after(&self.instance).is_empty() {
            return None;
        }
        let deadline = clock::now() + self.timeout();
        let road = self.broker(Arc::new(Known(Arc::clone(&seen))), Mode::Check(Arc::clone(overlay)), deadline);
        let outputs = self.plugins.converge(self.call(&road, deadline)).await.ok()?;
        let (forecast, Some(ready)) = road.forecast(outputs)? else { return None };
        // A step that would change something again, once it is made, fails; and what comes after it must not be made.
        let road = self.broker(Arc::new(Known(seen)), Mode::Check(Arc::clone(overlay)), deadline);
        self.plugins.converge(self.call(&road, deadline)).await.ok()?;
        let tally = road.tally();
        if !tally.planned.is_empty() || tally.perhaps {
            return None;
        }
        let road = self.broker(Arc::clone(&self.shared.backend), Mode::Apply, deadline);
        road.hold(forecast.held.clone());
        let (started, fingerprint) = (self.started(1, 0, true), self.fingerprint());
        Some(Link { road, started, fingerprint, forecast, ready })
    }
}

/// Whether an action may change nothing but a file. What it does, its plan tells.
pub(crate) fn is_of_files(action: &Action) -> bool {
    !action.verifies && action.asks.iter().any(|ask| ask.call == Power::FilesWrite)
}

impl Engine {
    /// Whether a step may be part of a chain, as far as the runbook tells: it runs once, on one machine, after the step above it, and a failure
    /// of it is the end. One with a time of its own must not lose it to the others.
    fn is_plain(&self, spot: Spot<'_, '_>) -> bool {
        let step = spot.step;
        let Uses::Action { plugin, action } = &step.uses else { return false };
        let is_alone = matches!(&step.on[..], [RoleOn { on: On::Static(hosts), .. }] if hosts.len() == 1);
        let is_usual = step.needs.is_none()
            && step.for_each.is_none()
            && step.after_change_of.is_empty()
            && step.confirm.is_none()
            && step.rescues.is_none()
            && step.retry.is_none()
            && step.timeout_ms.is_none()
            && step.needs_receipt.is_none()
            && step.quorum_lost.is_none()
            && step.cluster.is_none()
            && (step.on_unreachable, step.on_failure) == (OnUnreachable::Stop, StepOnFailure::Stop);
        let action = || self.actions.action(plugin, action);
        is_alone && is_usual && self.selected(spot) && action().is_some_and(|(action, _)| is_of_files(action))
    }

    /// The place behind the last of the steps from here on that may be one chain.
    pub(crate) fn row(&self, spot: Spot<'_, '_>, from: usize) -> usize {
        let steps = &spot.level.runbook.steps;
        // A step that fails is taken back alone there: nothing may have been built on it.
        if spot.level.runbook.on_failure == OnFailure::UndoStep {
            return from;
        }
        let fits = |index: &usize| {
            let step = &steps[*index];
            let is_independent = *index == from || !expr::speaks_of_steps(step);
            let spot = Spot { index: *index, step, item: None, ..spot };
            is_independent && step.block == spot.level.runbook.steps[from].block && self.is_plain(spot)
        };
        from + (from..steps.len()).take(LONGEST).take_while(fits).count()
    }

    /// The place behind the last step that is looked at behind a change for a chain after it. Where there were none, one is not looked for again
    /// and again.
    pub(crate) fn outlook(&self, spot: Spot<'_, '_>, from: usize) -> usize {
        let misses = self.shared.prefetch.chains.misses.load(Ordering::Relaxed);
        if misses < MISSES { self.row(spot, from) } else { from }
    }

    /// Finds the changes that can travel behind that of this step. Gives the place of the last step that has one.
    pub(crate) async fn line_up<'run>(
        &'run self,
        spot: Spot<'_, 'run>,
        host: Option<&str>,
        task: &Task<'run>,
    ) -> usize {
        let (steps, foresight) = (&spot.level.runbook.steps, &self.shared.prefetch);
        let chains = &foresight.chains;
        let end = self.row(spot, spot.index);
        if end <= spot.index + 1 {
            chains.misses.store(0, Ordering::Relaxed);
            return spot.index;
        }
        let is_begun = |begun: &Begun| !matches!(begun.fate, Fate::Dropped);
        if lock(&chains.begun).get(&task.instance).is_some_and(is_begun) || !foresight.is_quiet() {
            return spot.index;
        }
        let targets = task.targets();
        if !foresight.has_looked(&task.instance) {
            self.look_ahead(spot, host, &targets, spot.index..end, false);
        }
        let seen = foresight.seen(&task.instance).await;
        if seen.is_none_or(|seen| seen.has_nothing_to_do.load(Ordering::Relaxed)) {
            return spot.index;
        }
        chains.misses.fetch_add(1, Ordering::Relaxed);
        let overlay = SharedOverlay::default();
        let Some(first) = task.link(&overlay).await else { return spot.index };
        let mut links = Vec::new();
        if self.shared.backend.chains(&first.ready.passage.target) {
            for (index, step) in steps.iter().enumerate().take(end).skip(spot.index + 1) {
                let spot = Spot { index, step, item: None, ..spot };
                let Some(task) = self.only_task(spot).filter(|task| task.targets() == targets) else { break };
                match tokio::time::timeout(PATIENCE, task.link(&overlay)).await {
                    Ok(Some(link)) if link.can_follow(&first, &links) => links.push(link),
                    _ => break,
                }
            }
        }
        if !links.is_empty() {
            chains.misses.store(0, Ordering::Relaxed);
        }
        let last = spot.index + links.len();
        *lock(&chains.next) = Some((first, links));
        last
    }
}

//! Looking ahead: while a step is at work, what the next ones will look at is looked at already.
//!
//! Observations are pure, so they may be made early. The next steps are called in plan mode, and what they asked and were
//! answered is kept. When such a step's time comes, it runs as it always does; where it asks the same again, the kept answer is
//! adopted in place of another round trip. An answer is adopted only where nothing that this run did since it was
//! asked could have altered it: no change has left or come back anywhere, no step has waited for something, and it is not old.
//! What is not adopted leaves no trace. A step that had nothing to do is not called a second time: see foregone.rs.
//!
//! While a change is on its way, and no other, the next step is looked at behind it: the target is asked at once, and answers after the
//! change. Only that target can do so. What others answer meanwhile helps the look along and is not kept.
//!
//! What is known of several steps at once lets their changes travel together: see chain.rs.
//!
//! Not done ahead: checks over the network, whose answers change without us, steps after one that asks a person, and steps like one that had
//! nothing to look at.

mod foregone;
mod lookouts;

use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use runbook_model::call::{
    Act, Answer, CallError, Content, FileWant, FilesAct, FilesLook, Finding, KubeLook, Look, Prior, Response, SshAct,
    SshLook, Target, TextPart,
};
use runbook_model::event::{Instance, StepOutcome};
use tokio::sync::watch;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::backend::{Backend, CallContext, Silent};
use crate::chain::Chains;
use crate::clock;
use crate::shared::lock;
use foregone::Foregone;

pub(crate) use lookouts::Lookouts;

/// Steps that are looked at ahead in the beginning, and at most.
const FIRST: usize = 4;
pub(crate) const MOST: usize = 32;

/// What was seen longer ago is looked at again.
const OLD: Duration = Duration::from_secs(30);

/// Bytes that are kept for one instance, and for all of them, about.
const KEPT: usize = 256 << 10;
const KEPT_IN_ALL: usize = 64 << 20;

/// What is known ahead, in one run.
pub struct Foresight {
    /// Counts what may have altered what was seen.
    disturbances: watch::Sender<u64>,
    /// How many steps to look ahead: none after a change, twice as many after each step that changed nothing.
    window: AtomicUsize,
    /// Instances that may still change something before they end.
    acting: AtomicUsize,
    slots: Mutex<HashMap<Instance, Arc<Slot>>>,
    underway: Mutex<Underway>,
    /// Bytes that all slots hold.
    kept: Arc<AtomicUsize>,
    /// Kinds of steps that had nothing to look at.
    blind: Mutex<HashSet<String>>,
    pub(crate) chains: Chains,
}

/// The changes that have left and not come back.
#[derive(Default)]
struct Underway {
    count: usize,
    /// The only one: the disturbances when it left, and where to, if looks can come behind it there.
    alone: Option<(u64, Target)>,
}

impl Default for Foresight {
    fn default() -> Self {
        Self {
            disturbances: watch::Sender::new(0),
            window: AtomicUsize::new(FIRST),
            acting: AtomicUsize::new(0),
            slots: Mutex::default(),
            underway: Mutex::default(),
            kept: Arc::default(),
            blind: Mutex::default(),
            chains: Chains::default(),
        }
    }
}

impl Foresight {
    /// Something may have altered what was seen.
    pub(crate) fn disturb(&self) {
        self.disturbances.send_modify(|count| *count += 1);
        lock(&self.slots).clear();
    }

    fn now(&self) -> u64 {
        *self.disturbances.borrow()
    }

    pub(crate) fn window(&self) -> usize {
        self.window.load(Ordering::Relaxed)
    }

    /// An instance that may change something begins.
    pub(crate) fn acts(self: &Arc<Self>) -> Acting {
        self.acting.fetch_add(1, Ordering::Relaxed);
        Acting(Arc::clone(self))
    }

    /// Whether nobody is left who may change something before the next step, but for a change that looks can come behind.
    pub(crate) fn is_quiet(&self) -> bool {
        match self.acting.load(Ordering::Relaxed) {
            0 => true,
            1 => lock(&self.underway).alone.is_some(),
            _ => false,
        }
    }

    /// A change leaves. `keeps_order`: looks can come behind it.
    pub(crate) fn leaves(self: &Arc<Self>, target: &Target, keeps_order: bool) -> Leaving {
        self.disturb();
        let mut underway = lock(&self.underway);
        underway.count += 1;
        underway.alone = (underway.count == 1 && keeps_order).then(|| (self.now(), target.clone()));
        Leaving { foresight: Arc::clone(self), well: false }
    }

    /// Whether what a target is asked now holds when all changes are back that are on their way. `is_behind`: it is asked behind them.
    fn holds(&self, target: &Target, is_behind: bool) -> bool {
        let underway = lock(&self.underway);
        let orders = |(at, to): &(u64, Target)| *at == self.now() && to == target;
        underway.count == 0 || (is_behind && underway.alone.as_ref().is_some_and(orders))
    }

    pub(crate) fn ended(&self, outcome: StepOutcome) {
        let window = self.window();
        match outcome {
            StepOutcome::Unchanged => self.window.store((window * 2).clamp(1, MOST), Ordering::Relaxed),
            StepOutcome::Changed => self.window.store(0, Ordering::Relaxed),
            _ => {}
        }
    }

    /// A place for what an instance will see. None where there is one, or too much is kept already.
    /// `is_behind`: the change that is on its way is of the step before, and looks come behind it.
    pub(crate) fn slot(&self, instance: &Instance, is_behind: bool) -> Option<(Arc<Slot>, DropGuard)> {
        let mut slots = lock(&self.slots);
        if slots.contains_key(instance) || self.kept.load(Ordering::Relaxed) > KEPT_IN_ALL {
            return None;
        }
        let slot = Arc::new(Slot {
            asked_at: self.now(),
            is_behind,
            since: clock::now(),
            seen: Mutex::default(),
            kept: AtomicUsize::new(0),
            kept_in_all: Arc::clone(&self.kept),
            has_nothing_to_do: AtomicBool::new(false),
            end: Mutex::default(),
            done: CancellationToken::new(),
        });
        slots.insert(instance.clone(), Arc::clone(&slot));
        let guard = slot.done.clone().drop_guard();
        Some((slot, guard))
    }

    /// What was seen for an instance, once all of it is there. None where it would not be adopted.
    pub(crate) async fn take(&self, instance: &Instance) -> Option<Arc<Slot>> {
        let slot = lock(&self.slots).remove(instance)?;
        self.whole(slot).await
    }

    /// Drops the slot of an instance.
    fn forget(&self, instance: &Instance) {
        lock(&self.slots).remove(instance);
    }

    /// Whether an earlier step of this kind read nothing. A wrong guess only costs a round trip.
    pub(crate) fn is_blind(&self, kind: &str) -> bool {
        lock(&self.blind).contains(kind)
    }

    /// Learns from a look ahead that has ended whether others of its kind are worth a call.
    pub(crate) fn learn(&self, kind: String, slot: &Slot) {
        let is_unguarded = |(question, _): &(Question, Reply)| {
            matches!(question.what, What::Prior(Act::Ssh(SshAct::Run { done_when: None, .. })))
        };
        let seen = lock(&slot.seen);
        if !seen.is_empty() && seen.iter().all(is_unguarded) {
            lock(&self.blind).insert(kind);
        }
    }

    /// Whether an instance was looked at ahead, or is being.
    pub(crate) fn has_looked(&self, instance: &Instance) -> bool {
        lock(&self.slots).contains_key(instance)
    }

    /// The same as [`Self::take`], and it can still be taken.
    pub(crate) async fn seen(&self, instance: &Instance) -> Option<Arc<Slot>> {
        let slot = lock(&self.slots).get(instance).cloned()?;
        self.whole(slot).await.filter(|slot| clock::since(slot.since) <= OLD)
    }

    async fn whole(&self, slot: Arc<Slot>) -> Option<Arc<Slot>> {
        // What may wait for a change is not waited for.
        if lock(&self.underway).count > 0 && !slot.done.is_cancelled() {
            return None;
        }
        let mut disturbances = self.disturbances.subscribe();
        tokio::select! {
            biased;
            _ = disturbances.wait_for(|now| *now != slot.asked_at) => None,
            () = slot.done.cancelled() => Some(slot),
        }
    }
}

/// A change that has left.
pub(crate) struct Leaving {
    foresight: Arc<Foresight>,
    well: bool,
}

impl Leaving {
    /// It came back. Where it ended in good order, what was looked at behind it holds on.
    pub(crate) fn back(mut self, well: bool) {
        self.well = well;
    }
}

impl Drop for Leaving {
    fn drop(&mut self) {
        let alone = {
            let mut underway = lock(&self.foresight.underway);
            underway.count -= 1;
            underway.alone.take()
        };
        if !self.well || alone.is_none_or(|(at, _)| at != self.foresight.now()) {
            self.foresight.disturb();
        }
    }
}

/// While it lives, an instance may change something.
pub(crate) struct Acting(Arc<Foresight>);

impl Drop for Acting {
    fn drop(&mut self) {
        self.0.acting.fetch_sub(1, Ordering::Relaxed);
    }
}

/// What one instance will see.
pub(crate) struct Slot {
    /// The disturbances before it.
    asked_at: u64,
    is_behind: bool,
    since: Instant,
    seen: Mutex<VecDeque<(Question, Reply)>>,
    /// Bytes that it holds.
    kept: AtomicUsize,
    kept_in_all: Arc<AtomicUsize>,
    /// All is as the step wants it.
    pub(crate) has_nothing_to_do: AtomicBool,
    /// The step's result, if it is known already. It replaces `seen`.
    end: Mutex<Option<Box<Foregone>>>,
    /// Cancelled when nothing more comes.
    done: CancellationToken,
}

/// What was asked: where, what, and within which granted path.
#[derive(Debug, PartialEq)]
struct Question {
    target: Target,
    jail: Option<String>,
    what: What,
}

#[derive(Debug, PartialEq)]
enum What {
    Look(Look),
    Prior(Act),
}

#[derive(Debug, Clone)]
enum Reply {
    Look(Response),
    Prior(Box<Result<Prior, CallError>>),
}

impl Slot {
    /// Takes room for so many bytes, if there is any.
    fn takes(&self, size: usize) -> bool {
        let fits = self.kept.load(Ordering::Relaxed) + size <= KEPT;
        if fits {
            self.kept.fetch_add(size, Ordering::Relaxed);
            self.kept_in_all.fetch_add(size, Ordering::Relaxed);
        }
        fits
    }

    fn answers(&self) -> usize {
        lock(&self.seen).len()
    }

    /// Replaces the answers with the step's result. `size`: bytes of its outputs.
    fn conclude(&self, end: Foregone, size: usize) {
        if self.takes(size) {
            *lock(&self.seen) = VecDeque::new();
            *lock(&self.end) = Some(Box::new(end));
        }
    }

    fn conclusion(&self) -> Option<Foregone> {
        lock(&self.end).take().map(|end| *end)
    }

    fn keep(&self, question: Question, reply: Reply) {
        if reply.is_answer() && self.takes(question.size() + reply.size()) {
            let mut seen = lock(&self.seen);
            // Most steps ask one thing or two, and there are as many slots as steps and hosts: no room for more.
            seen.reserve_exact(1);
            seen.push_back((question, reply));
        }
    }

    /// What was answered.
    fn recall(&self, question: &Question) -> Option<Reply> {
        lock(&self.seen).iter().find(|(asked, _)| asked == question).map(|(_, reply)| reply.clone())
    }

    /// Gives the answer away. Questions before it were not asked this time: those answers go.
    fn adopt(&self, question: &Question) -> Option<Reply> {
        let mut seen = lock(&self.seen);
        let place = seen.iter().position(|(asked, _)| asked == question)?;
        seen.drain(..=place).next_back().map(|(_, reply)| reply)
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.kept_in_all.fetch_sub(self.kept.load(Ordering::Relaxed), Ordering::Relaxed);
    }
}

impl Question {
    /// Bytes of what may be large.
    fn size(&self) -> usize {
        const SMALL: usize = 512;
        SMALL
            + match &self.what {
                What::Prior(Act::Files(FilesAct { want: FileWant::File { content, .. }, .. })) => size_of(content),
                What::Prior(Act::Kube(_)) => 16 * SMALL,
                What::Prior(_) | What::Look(_) => 0,
            }
    }
}

impl Reply {
    /// Whether somebody with authority said so: all else is asked again.
    fn is_answer(&self) -> bool {
        match self {
            Self::Look(response) => matches!(response, Ok(_) | Err(CallError::NotFound(_))),
            Self::Prior(prior) => prior.is_ok(),
        }
    }

    /// Bytes of what may be large.
    fn size(&self) -> usize {
        const SMALL: usize = 256;
        SMALL
            + match self {
                Self::Look(Ok(Answer::Bytes(bytes))) => bytes.0.len(),
                Self::Look(Ok(Answer::Outputs(outputs))) => {
                    outputs.iter().map(|output| output.stdout.0.len() + output.stderr.0.len()).sum()
                }
                Self::Look(Ok(Answer::Entries(entries))) => entries.len() * SMALL,
                Self::Look(Ok(Answer::Object(_))) => 16 * SMALL,
                Self::Look(Ok(Answer::Objects(objects))) => objects.len() * 16 * SMALL,
                Self::Look(_) => 0,
                Self::Prior(prior) => match prior.as_ref() {
                    Ok(Prior::File(file)) => file.content.as_ref().map_or(0, |content| content.0.len()),
                    Ok(Prior::Object { .. }) => 32 * SMALL,
                    Ok(Prior::PodFile { content, .. }) => content.as_ref().map_or(0, |content| content.0.len()),
                    Ok(Prior::None | Prior::DoneWhen(_) | Prior::Process { .. }) | Err(_) => 0,
                },
            }
    }
}

/// Bytes of a content, as far as it is here.
pub(crate) fn size_of(content: &Content) -> usize {
    match content {
        Content::Bytes(bytes) => bytes.0.len(),
        Content::Text(text) => text
            .0
            .iter()
            .map(|part| match part {
                TextPart::Plain(text) | TextPart::Secret(text) => text.len(),
            })
            .sum(),
        Content::CopyOf(_) => 0,
    }
}

/// Whether a look gives the same now and a little later, as long as nothing is changed.
fn keeps(look: &Look) -> bool {
    match look {
        Look::Ssh(SshLook::Facts | SshLook::Observe { .. }) => true,
        // What answers on a network comes and goes by itself.
        Look::Ssh(SshLook::Http { .. } | SshLook::Tcp { .. } | SshLook::Resolve { .. }) => false,
        Look::Files(
            FilesLook::Stat { .. }
            | FilesLook::Read { .. }
            | FilesLook::List { .. }
            | FilesLook::Sha256 { .. }
            | FilesLook::Source { .. },
        ) => true,
        Look::Kube(KubeLook::Uid | KubeLook::Namespace { .. } | KubeLook::Get { .. } | KubeLook::List { .. }) => true,
        // In a plan these look once, where they would wait, or not at all; the last one leaves a file.
        Look::Kube(
            KubeLook::Check { .. }
            | KubeLook::Wait { .. }
            | KubeLook::WaitNone { .. }
            | KubeLook::Logs { .. }
            | KubeLook::Exec { .. }
            | KubeLook::CopyOut { .. },
        ) => false,
    }
}

/// The world for a step that is called ahead of its time: what is seen is kept.
pub(crate) struct Lookout {
    pub(crate) world: Arc<dyn Backend>,
    pub(crate) foresight: Arc<Foresight>,
    pub(crate) slot: Arc<Slot>,
}

impl Lookout {
    /// Nobody is told what a step waits for that has not begun. Also says whether the answer will hold.
    fn quietly(&self, target: &Target, ctx: &CallContext) -> (CallContext, bool) {
        let behind_changes = self.slot.is_behind;
        let holds = self.foresight.holds(target, behind_changes);
        (CallContext { progress: Arc::new(Silent), behind_changes, ..ctx.clone() }, holds)
    }

    fn is_over(&self) -> Result<(), CallError> {
        if self.foresight.now() == self.slot.asked_at {
            return Ok(());
        }
        Err(CallError::Unknown("something was changed meanwhile".to_owned()))
    }
}

#[async_trait]
impl Backend for Lookout {
    async fn look(&self, target: &Target, look: &Look, ctx: &CallContext) -> Response {
        self.is_over()?;
        if !keeps(look) {
            return Err(CallError::Unknown("is not looked at ahead of its time".to_owned()));
        }
        let (quietly, holds) = self.quietly(target, ctx);
        let response = self.world.look(target, look, &quietly).await;
        if holds {
            let question = Question { target: target.clone(), jail: ctx.jail.clone(), what: What::Look(look.clone()) };
            self.slot.keep(question, Reply::Look(response.clone()));
        }
        response
    }

    async fn prior(&self, target: &Target, act: &Act, ctx: &CallContext) -> Result<Prior, CallError> {
        self.is_over()?;
        let (quietly, holds) = self.quietly(target, ctx);
        let prior = self.world.prior(target, act, &quietly).await;
        if holds {
            let question = Question { target: target.clone(), jail: ctx.jail.clone(), what: What::Prior(act.clone()) };
            self.slot.keep(question, Reply::Prior(Box::new(prior.clone())));
        }
        prior
    }

    async fn act(&self, _: &Target, _: &Act, _: &Prior, _: &CallContext) -> Response {
        Err(CallError::Denied("nothing is changed ahead of its time".to_owned()))
    }
}

/// The world as far as it was seen ahead for a step: for a plan that costs no look.
pub(crate) struct Known(pub(crate) Arc<Slot>);

impl Known {
    fn recall(&self, target: &Target, ctx: &CallContext, what: What) -> Result<Reply, CallError> {
        let question = Question { target: target.clone(), jail: ctx.jail.clone(), what };
        self.0.recall(&question).ok_or_else(|| CallError::Unknown("was not looked at ahead of its time".to_owned()))
    }
}

#[async_trait]
impl Backend for Known {
    async fn look(&self, target: &Target, look: &Look, ctx: &CallContext) -> Response {
        match self.recall(target, ctx, What::Look(look.clone()))? {
            Reply::Look(response) => response,
            Reply::Prior(_) => Err(CallError::Unknown("was not looked at".to_owned())),
        }
    }

    async fn prior(&self, target: &Target, act: &Act, ctx: &CallContext) -> Result<Prior, CallError> {
        match self.recall(target, ctx, What::Prior(act.clone()))? {
            Reply::Prior(prior) => *prior,
            Reply::Look(_) => Err(CallError::Unknown("was not looked at".to_owned())),
        }
    }

    async fn act(&self, _: &Target, _: &Act, _: &Prior, _: &CallContext) -> Response {
        Err(CallError::Denied("a plan changes nothing".to_owned()))
    }
}

/// The world for a step whose time has come: what is known already is not asked again.
pub(crate) struct Foreseen {
    pub(crate) world: Arc<dyn Backend>,
    pub(crate) foresight: Arc<Foresight>,
    pub(crate) slot: Arc<Slot>,
}

impl Foreseen {
    fn adopt(&self, target: &Target, ctx: &CallContext, what: What) -> Option<Reply> {
        if self.foresight.now() != self.slot.asked_at || clock::since(self.slot.since) > OLD {
            return None;
        }
        self.slot.adopt(&Question { target: target.clone(), jail: ctx.jail.clone(), what })
    }
}

#[async_trait]
impl Backend for Foreseen {
    async fn look(&self, target: &Target, look: &Look, ctx: &CallContext) -> Response {
        match self.adopt(target, ctx, What::Look(look.clone())) {
            Some(Reply::Look(response)) => response,
            _ => self.world.look(target, look, ctx).await,
        }
    }

    async fn prior(&self, target: &Target, act: &Act, ctx: &CallContext) -> Result<Prior, CallError> {
        match self.adopt(target, ctx, What::Prior(act.clone())) {
            Some(Reply::Prior(prior)) => *prior,
            _ => self.world.prior(target, act, ctx).await,
        }
    }

    async fn act(&self, target: &Target, act: &Act, prior: &Prior, ctx: &CallContext) -> Response {
        self.world.act(target, act, prior, ctx).await
    }

    fn keeps_order(&self, target: &Target) -> bool {
        self.world.keeps_order(target)
    }

    async fn find_outcome(
        &self,
        target: &Target,
        act: &Act,
        prior: &Prior,
        ctx: &CallContext,
    ) -> Result<Finding, CallError> {
        self.world.find_outcome(target, act, prior, ctx).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_kept_takes_no_more_room_than_it_needs() {
        let foresight = Foresight::default();
        let instance = Instance { step: "s".to_owned(), host: None, item: None };
        let (slot, _guard) = foresight.slot(&instance, false).expect("there is none yet");
        for known in 1..=3 {
            let what = What::Look(Look::Ssh(SshLook::Facts));
            let question = Question { target: Target::Controller, jail: None, what };
            slot.keep(question, Reply::Look(Ok(Answer::Flag(true))));
            assert_eq!(lock(&slot.seen).capacity(), known);
        }
    }
}

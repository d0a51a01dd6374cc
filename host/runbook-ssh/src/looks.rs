//! Looks that wait for a helper shell: all that wait when one is there go along in one text, so that they share a round trip.
//!
//! Questions about files come first, and cost as many processes as one. Where a command among the others has to be stopped, what
//! came after it is asked again.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use runbook_model::call::CallError;
use runbook_traits::backend::CallContext;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

use crate::command::Item;
use crate::files::ask::{self, Asked, Found};
use crate::frame::Frame;
use crate::machine::{Machine, Who, start};
use crate::shell::{Halt, Job};
use crate::shells::Lane;

/// Looks in one text.
const TOGETHER: usize = 64;

/// What a look came back with: a frame for each of its items.
type Reply = Result<Vec<Frame>, CallError>;

/// The looks of one user of a machine that wait. While there are any, one [`Sender`] is on its way to take them.
#[derive(Default)]
pub(crate) struct Looks(Mutex<VecDeque<Waiting>>);

/// A look, and who waits for it.
pub(crate) enum Waiting {
    Question(Asked, oneshot::Sender<Result<Found, CallError>>),
    Items(Vec<Arc<Item>>, oneshot::Sender<Reply>),
}

impl Waiting {
    /// Whether the worker answers it without a shell.
    pub(crate) fn is_for_worker(&self) -> bool {
        match self {
            Self::Question(..) => true,
            Self::Items(items, _) => items.iter().all(|item| item.operation("").is_some()),
        }
    }

    fn is_gone(&self) -> bool {
        match self {
            Self::Question(_, answer) => answer.is_closed(),
            Self::Items(_, answer) => answer.is_closed(),
        }
    }

    async fn gone(&mut self) {
        match self {
            Self::Question(_, answer) => answer.closed().await,
            Self::Items(_, answer) => answer.closed().await,
        }
    }

    /// Nobody may wait for it any more, which is no error.
    pub(crate) fn fail(self, error: CallError) {
        match self {
            Self::Question(_, answer) => drop(answer.send(Err(error))),
            Self::Items(_, answer) => drop(answer.send(Err(error))),
        }
    }
}

impl Looks {
    fn all(&self) -> MutexGuard<'_, VecDeque<Waiting>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes the looks of one batch. Also returns whether any are left.
    fn take(&self) -> (Vec<Part>, bool) {
        let mut all = self.all();
        let count = all.len().min(TOGETHER);
        (Part::of(all.drain(..count)), !all.is_empty())
    }
}

/// Questions that are asked as one, or another look.
pub(crate) struct Part(Vec<Waiting>);

impl Part {
    /// Groups the looks that somebody still waits for, questions first.
    pub(crate) fn of(all: impl Iterator<Item = Waiting>) -> Vec<Self> {
        let is_shared = |one: &Waiting| matches!(one, Waiting::Question(asked, _) if !asked.alone);
        let (questions, others): (Vec<_>, Vec<_>) = all.filter(|one| !one.is_gone()).partition(is_shared);
        let questions = (!questions.is_empty()).then_some(Self(questions));
        questions.into_iter().chain(others.into_iter().map(|one| Self(vec![one]))).collect()
    }

    pub(crate) fn items(&self) -> Vec<Arc<Item>> {
        match self.0.as_slice() {
            [Waiting::Items(items, _)] => items.clone(),
            waiting => {
                let asked = waiting.iter().filter_map(|one| match one {
                    Waiting::Question(asked, _) => Some(asked),
                    Waiting::Items(..) => None,
                });
                vec![Arc::new(ask::item(asked))]
            }
        }
    }

    /// Hands the answers out. Gives back who must be answered in another way.
    pub(crate) fn answer(self, machine: &Machine, frames: Vec<Frame>) -> Vec<Waiting> {
        let mut whom = self.0;
        if let [Waiting::Items(..)] = whom.as_slice()
            && let Some(Waiting::Items(_, answer)) = whom.pop()
        {
            drop(answer.send(Ok(frames)));
            return Vec::new();
        }
        let mut answers = match frames.into_iter().next().map(|frame| ask::Answers::of(machine, frame)) {
            Some(Ok(answers)) => answers,
            Some(Err(error)) => {
                whom.into_iter().for_each(|one| one.fail(error.clone()));
                return Vec::new();
            }
            None => return whom,
        };
        let mut again = Vec::new();
        let shared = whom.len() > 1;
        for one in whom {
            let Waiting::Question(mut asked, answer) = one else { continue };
            match answers.next(machine, &asked) {
                Ok(found) => drop(answer.send(found)),
                // From here on they cannot be told apart: each alone.
                Err(_) if shared => {
                    asked.alone = true;
                    again.push(Waiting::Question(asked, answer));
                }
                Err(error) => drop(answer.send(Err(error))),
            }
        }
        again
    }
}

/// Runs the items of a look one after the other, together with whatever else waits.
pub(crate) async fn run(machine: &Arc<Machine>, who: Who, mut items: Vec<Item>, ctx: &CallContext) -> Reply {
    let left = ctx.deadline.saturating_duration_since(Instant::now());
    for item in &mut items {
        item.timeout = Some(item.timeout.map_or(left, |timeout| timeout.min(left)));
    }
    let what = items.first().map(|item| item.what.clone()).unwrap_or_default();
    let (answer, answered) = oneshot::channel();
    wait(machine, who, Waiting::Items(items.into_iter().map(Arc::new).collect(), answer), ctx).await;
    machine.wait(answered, ctx, &what).await?.map_err(ended)?
}

/// Asks a question about files.
pub(crate) async fn question(machine: &Arc<Machine>, asked: Asked, ctx: &CallContext) -> Result<Found, CallError> {
    let what = format!("a look at {}", asked.path());
    let (answer, answered) = oneshot::channel();
    wait(machine, machine.privileged(), Waiting::Question(asked, answer), ctx).await;
    machine.wait(answered, ctx, &what).await?.map_err(ended)?
}

fn ended(_: oneshot::error::RecvError) -> CallError {
    CallError::Unreachable("the program is ending".to_owned())
}

async fn wait(machine: &Arc<Machine>, who: Who, one: Waiting, ctx: &CallContext) {
    let one = if ctx.after_changes { machine.behind.take(who, one, ctx) } else { Some(one) };
    let first = one.and_then(|one| queue(machine, who, one, ctx));
    if first.is_some() {
        // Whoever is polled by the same task puts a look here before this one goes on.
        tokio::task::yield_now().await;
    }
}

/// Sends a look that somebody waits for.
pub(crate) fn send(machine: &Arc<Machine>, who: Who, one: Waiting, ctx: &CallContext) {
    if !one.is_gone() {
        drop(queue(machine, who, one, ctx));
    }
}

/// Gives who sends it, where nobody does yet.
fn queue(machine: &Arc<Machine>, who: Who, one: Waiting, ctx: &CallContext) -> Option<Sender> {
    let mut all = machine.looks(who).all();
    all.push_back(one);
    (all.len() == 1).then(|| Sender { machine: machine.clone(), who, ctx: ctx.clone() })
}

/// Starts a task that sends the next batch of looks when it is dropped.
struct Sender {
    machine: Arc<Machine>,
    who: Who,
    ctx: CallContext,
}

impl Drop for Sender {
    fn drop(&mut self) {
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            // Each one waits for its own deadline and cancellation.
            let ctx = CallContext { cancel: CancellationToken::new(), ..self.ctx.clone() };
            let (machine, who) = (self.machine.clone(), self.who);
            runtime.spawn(async move { while together(&machine, who, &ctx).await {} });
        }
    }
}

/// Sends what waits as soon as a shell is there. Gives whether something is left that nobody else sends.
async fn together(machine: &Arc<Machine>, who: Who, ctx: &CallContext) -> bool {
    let looks = machine.looks(who);
    let (shell, seat, permit) = match machine.turn(who, Lane::ReadOp, ctx).await {
        Ok(turn) => turn,
        Err(error) => {
            let all = std::mem::take(&mut *looks.all());
            all.into_iter().for_each(|one| one.fail(error.clone()));
            return false;
        }
    };
    let (mut parts, are_more) = looks.take();
    if are_more {
        drop(Sender { machine: machine.clone(), who, ctx: ctx.clone() });
    }
    if parts.is_empty() {
        seat.give_back(shell);
        return false;
    }
    let items: Vec<Vec<Arc<Item>>> = parts.iter().map(Part::items).collect();
    let job = Job::new(items.iter().flatten().cloned().collect(), ctx);
    let (frames, halt) = tokio::select! {
        ended = start(shell, job, Some(seat), vec![permit]) => ended,
        () = nobody_waits(&mut parts) => return false,
    };
    let (mut frames, mut halt) = (frames.into_iter(), halt.err());
    let mut again = Vec::new();
    for (part, items) in parts.into_iter().zip(items) {
        if frames.len() >= items.len() {
            again.extend(part.answer(machine, frames.by_ref().take(items.len()).collect()));
            continue;
        }
        frames = Vec::new().into_iter();
        match halt.take() {
            Some(Halt::Error(error)) => part.0.into_iter().for_each(|one| one.fail(error.clone())),
            // It was never started.
            Some(Halt::Stale) | None => again.extend(part.0),
        }
    }
    let mut all = looks.all();
    let nobody_sends = all.is_empty();
    all.extend(again);
    nobody_sends && !all.is_empty()
}

async fn nobody_waits(parts: &mut [Part]) {
    for one in parts.iter_mut().flat_map(|part| &mut part.0) {
        one.gone().await;
    }
}

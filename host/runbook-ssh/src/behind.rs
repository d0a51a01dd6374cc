//! Looks that come behind a change: what is asked while a change is on its way, and is to hold after it.
//!
//! The worker does one thing after the other. So such a look is sent right behind the change, and its answer comes right behind that of
//! the change: where a machine is far away, a step then waits for one round trip and not for two. Where no worker makes the change, the look
//! waits for the change's end.
//!
//! Two kinds of answers are held here for a moment, each only for the step that caused them: those for the check of its change, and what a
//! file is that it has just read. The engine's `prefetch` module keeps all others.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use runbook_model::call::{Brief, CallError, Command, Content, FileWant, FilesRead, FilesWrite};
use runbook_traits::backend::{CallContext, CallOrigin};
use tokio::sync::{Notify, oneshot};

use crate::command::{Item, materialise};
use crate::files::ask::{Asked, Found};
use crate::files::{self, Path};
use crate::frame::Frame;
use crate::looks::{self, Waiting};
use crate::machine::{Machine, Who};

/// What lies there after a change is believed for so long.
const FRESH: Duration = Duration::from_secs(1);
/// Bytes: a larger file is not remembered when it is read.
const READ: usize = 1 << 20;

/// The changes of one machine that are on their way, and what waits to go behind them.
#[derive(Default)]
pub(crate) struct Behind {
    state: Mutex<State>,
    came: Notify,
}

#[derive(Default)]
struct State {
    changes: usize,
    /// How many have begun so far.
    begun: u64,
    /// The only change is being made: what is sent to its worker now comes behind it.
    is_made: bool,
    waiting: Vec<(Who, Waiting, CallContext)>,
    /// What the checks of the last changes will ask.
    asked: Vec<Afterwards>,
    /// When the last of them came back.
    since: Option<Instant>,
    read: Vec<ReadFile>,
}

/// A file that was just read, with what it is. A step that edits the file asks that with its next call.
struct ReadFile {
    by: CallOrigin,
    asked: Asked,
    found: Found,
    content: Vec<u8>,
    at: Instant,
}

/// A question that was sent along with a change.
pub(crate) enum Afterwards {
    /// What lies at its path, and what was to be written there.
    File(Box<Asked>, Option<Vec<u8>>, oneshot::Receiver<Result<Found, CallError>>),
    /// Whether the command that tells that it is done ends well.
    Done(Box<Command>, oneshot::Receiver<Result<Vec<Frame>, CallError>>),
}

/// A change that is on its way. At the end of the last one, what still waits is asked in the usual way.
pub(crate) struct Turn {
    machine: Arc<Machine>,
}

/// A change begins.
pub(crate) fn begin(machine: &Arc<Machine>) -> Turn {
    let mut state = machine.behind.state();
    state.changes += 1;
    state.begun += 1;
    state.is_made = false;
    state.asked.clear();
    state.read.clear();
    state.since = None;
    drop(state);
    Turn { machine: machine.clone() }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let waiting = {
            let mut state = self.machine.behind.state();
            state.changes -= 1;
            state.is_made = false;
            state.since = Some(Instant::now());
            if state.changes == 0 { std::mem::take(&mut state.waiting) } else { Vec::new() }
        };
        for (who, one, ctx) in waiting {
            looks::send(&self.machine, who, one, &ctx);
        }
    }
}

/// Asks along with a change of files what its check will ask. Whoever takes a change back has no check.
pub(crate) fn ask_file(machine: &Machine, op: &FilesWrite, ctx: &CallContext) {
    let Ok(asked) = files::question(op, ctx) else { return };
    let written = match &op.want {
        FileWant::File { content, .. } if !matches!(content, Content::CopyOf(_)) => {
            materialise(content, &ctx.secrets).ok().flatten()
        }
        _ => None,
    };
    let (answer, answered) = oneshot::channel();
    let question = Waiting::Question(asked.clone(), answer);
    let asked = Afterwards::File(Box::new(asked), written, answered);
    machine.behind.add(machine.privileged(), question, asked, ctx);
}

impl Turn {
    /// All that goes before the change is done, and it is one thing that its worker is told.
    pub(crate) fn is_made(&self) {
        self.machine.behind.state().is_made = true;
        self.machine.behind.came.notify_waiters();
    }

    /// Asks along with a command whether it is done, where another one tells that.
    pub(crate) fn ask_done(&self, command: &Command, ctx: &CallContext) {
        let brief = Command { brief: Brief(true), ..command.clone() };
        let Ok(mut item) = Item::commands(&[brief], ctx, false) else { return };
        if item.operation("").is_none() {
            return;
        }
        item.timeout.get_or_insert(ctx.deadline.saturating_duration_since(Instant::now()));
        let (answer, answered) = oneshot::channel();
        let (who, asked) = (self.machine.who(command), Afterwards::Done(Box::new(command.clone()), answered));
        self.machine.behind.add(who, Waiting::Items(vec![Arc::new(item)], answer), asked, ctx);
    }

    /// The change failed: nobody will ask.
    pub(crate) fn failed(&self) {
        self.machine.behind.state().asked.clear();
    }
}

impl Behind {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn add(&self, who: Who, one: Waiting, asked: Afterwards, ctx: &CallContext) {
        let mut state = self.state();
        state.waiting.push((who, one, ctx.clone()));
        state.asked.push(asked);
        drop(state);
        self.came.notify_waiters();
    }

    /// Takes a look that is to come behind the changes on their way. Gives it back where there is none.
    pub(crate) fn take(&self, who: Who, one: Waiting, ctx: &CallContext) -> Option<Waiting> {
        let mut state = self.state();
        if state.changes == 0 {
            return Some(one);
        }
        state.waiting.push((who, one, ctx.clone()));
        drop(state);
        self.came.notify_waiters();
        None
    }

    /// Waits for what the worker of this user can do right behind the only change.
    pub(crate) async fn next(&self, who: Who) -> Vec<Waiting> {
        loop {
            let came = self.came.notified();
            tokio::pin!(came);
            came.as_mut().enable();
            let all = self.ready(who);
            if !all.is_empty() {
                return all;
            }
            came.await;
        }
    }

    /// What waits already to go there.
    pub(crate) fn ready(&self, who: Who) -> Vec<Waiting> {
        let mut state = self.state();
        if state.changes != 1 || !state.is_made {
            return Vec::new();
        }
        let fit = |(of, one, _): &mut (Who, Waiting, CallContext)| *of == who && one.is_for_worker();
        state.waiting.extract_if(.., fit).map(|(_, one, _)| one).collect()
    }

    /// What was asked along with the last changes, where they came back just now and this is among it.
    fn afterwards(&self, is_it: impl Fn(&Afterwards) -> bool) -> Option<Afterwards> {
        let mut state = self.state();
        let fresh = state.changes == 0 && state.since.is_some_and(|since| since.elapsed() < FRESH);
        let place = state.asked.iter().position(|asked| fresh && is_it(asked))?;
        Some(state.asked.swap_remove(place))
    }

    /// How many changes come before a file that is read now. None: one is on its way that may come later.
    pub(crate) fn before_reading(&self, ctx: &CallContext) -> Option<u64> {
        let state = self.state();
        (state.changes == 0 || ctx.after_changes).then_some(state.begun)
    }

    /// Remembers a file that was read, with what it is: whoever edits it asks that next. `before`: the changes that came before it; another one
    /// since may have altered it.
    pub(crate) fn was_read(&self, asked: Asked, found: Found, content: &[u8], before: Option<u64>, ctx: &CallContext) {
        let Some(by) = ctx.origin.clone() else { return };
        let mut state = self.state();
        state.read.retain(|read| read.at.elapsed() < FRESH && read.by.instance != by.instance);
        if before == Some(state.begun) && content.len() <= READ {
            state.read.push(ReadFile { by, asked, found, content: content.to_vec(), at: Instant::now() });
        }
    }

    /// Answers a question without a round trip, if the step's last call has read the file, or if the question was sent with its last change.
    pub(crate) async fn found(&self, question: &Asked, ctx: &CallContext) -> Option<Found> {
        let origin = ctx.origin.as_ref()?;
        let is_it = |read: &mut ReadFile| {
            let was_last_call = read.by.instance == origin.instance && read.by.call + 1 == origin.call;
            was_last_call && read.asked.is_same_place(question) && read.at.elapsed() < FRESH
        };
        let read = self.state().read.extract_if(.., is_it).last();
        if let Some(read) = read {
            return read.found.with_content(read.content, question);
        }
        let is_it = |asked: &Afterwards| {
            ctx.checks_last_change && matches!(asked, Afterwards::File(asked, ..) if **asked == *question)
        };
        let Some(Afterwards::File(_, _, answer)) = self.afterwards(is_it) else { return None };
        answer.await.ok()?.ok()
    }

    /// The content of a file that the last change wrote, where it lies there.
    pub(crate) async fn content(&self, read: &FilesRead, path: &Path, jail: &str) -> Option<Vec<u8>> {
        let FilesRead::Read { limit, .. } = read else { return None };
        let is_it = |asked: &Afterwards| match asked {
            Afterwards::File(asked, Some(written), _) => {
                asked.is_at(path, jail) && u64::try_from(written.len()).is_ok_and(|size| size <= *limit)
            }
            Afterwards::File(..) | Afterwards::Done(..) => false,
        };
        let Some(Afterwards::File(asked, written, answer)) = self.afterwards(is_it) else { return None };
        let found = answer.await.ok()?.ok()?;
        written.filter(|_| found.is_file_as(&asked))
    }

    /// Whether this command ended well right behind the last change. Else it is asked again: some things take a moment.
    pub(crate) async fn is_done(&self, command: &Command) -> bool {
        let is_it = |asked: &Afterwards| matches!(asked, Afterwards::Done(asked, _) if **asked == *command);
        let Some(Afterwards::Done(_, answer)) = self.afterwards(is_it) else { return false };
        let Ok(Ok(frames)) = answer.await else { return false };
        frames.first().is_some_and(|frame| frame.started && frame.refused.is_none() && frame.status == 0)
    }
}

//! Changes that may cut their own connection. The machine reverts such a change by itself, unless a new connection
//! confirms it in time.
//!
//! One round trip stores the change in a folder on the machine, starts the revert timer, and then starts the change.
//! Both run detached from the login session. The race between confirming and reverting is decided on the machine, by
//! renaming one file (see `confirm.sh`). The controller then drops its connection, and proves with a new one that the
//! machine is reachable. If it can't, it has nothing to do: the timer runs on the machine.
//!
//! Root must be able to write to /var/lib/runbook, and the machine needs systemd or setsid. With systemd, a reboot
//! within the window also reverts the change. Without it, a reboot kills the timer, and the change is reverted the next
//! time that its state is read.

mod standalone;
pub(crate) mod state;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use runbook_model::call::{Answer, CallError, ChangeOutcome, Command, Outcome, Output};
use runbook_traits::backend::{CallContext, ChangeMark};

use crate::confirm::state::{ConfirmState, ConnectionProof, Decision, NextAction};
use crate::machine::Machine;
use crate::protocol::item::JobItem;
use crate::protocol::quote::{describe, nonce, tail};
use crate::shell::pool::Lane;

const PROGRAM: &str = include_str!("confirm/confirm.sh");
/// The directory that holds one folder for each change.
const FOLDER: &str = "/var/lib/runbook/confirm";

/// The shortest window that is accepted. A machine could hardly come back in less time.
const MIN_WINDOW: Duration = Duration::from_secs(5);
/// The time limit for one attempt to reach the machine, and for one answer.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(10);
/// The time limit for starting the change. That starts a few programs, and waits for none of them.
const BEGIN_TIMEOUT: Duration = Duration::from_secs(30);
/// The time that the machine gets to revert the change after the window has ended.
const GRACE: Duration = Duration::from_secs(60);
/// The pause between two reads of the state.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The time for which only the named addresses count as proof. It is never more than a third of the window. After that,
/// any address is good enough: this module only guards against losing the machine, and the action that made the change
/// checks its result.
const NAMED_ADDRESS_TIME: Duration = Duration::from_secs(15);

/// A change that waits for its confirmation.
struct PendingChange<'a> {
    machine: &'a Arc<Machine>,
    id: String,
    session: u32,
    what: String,
    addresses: &'a [String],
    /// The host key that identifies the machine. `None` leaves the check to the inventory's settings.
    host_key: Option<String>,
    window: Duration,
    /// The last error at each address.
    failed: BTreeMap<String, String>,
    ctx: &'a CallContext,
}

/// Carries out the change and confirms it.
pub(crate) async fn write(
    machine: &Arc<Machine>,
    commit: &Command,
    revert: &Command,
    window: Duration,
    addresses: &[String],
    ctx: &CallContext,
) -> Result<Output, CallError> {
    let what = describe(&commit.argv);
    if window < MIN_WINDOW {
        return Err(CallError::Invalid(format!("{what}: a window of less than {} s is none", MIN_WINDOW.as_secs())));
    }

    if ctx.deadline.saturating_duration_since(Instant::now()) < BEGIN_TIMEOUT + window + GRACE {
        return Err(CallError::Invalid(format!(
            "{what}: the step's time ends before it would be clear what became of it: a window of {} s needs a timeout \
             of {} s more",
            window.as_secs(),
            (BEGIN_TIMEOUT + GRACE).as_secs()
        )));
    }

    let (id, session) = change_id(ctx.mark.as_ref()).unwrap_or_else(|| (nonce(), 1));
    let folder = format!("{FOLDER}/{id}");
    let mut files = standalone::files("commit", &folder, commit, ctx)?;
    files.extend(standalone::files("revert", &folder, revert, ctx)?);
    files.push(("program".to_owned(), PROGRAM.as_bytes().to_vec()));
    let host_key = machine.host_key(ctx).await?;
    let mut change =
        PendingChange { machine, id, session, what, addresses, host_key, window, failed: BTreeMap::new(), ctx };

    // The window is counted from before the change starts, so the controller gives up before the machine does.
    let until = Instant::now() + window;

    let begun = change.begin(files).await;
    match &begun {
        // The change may have cut the connection before the answer arrived. The state on the machine decides.
        Ok(_) | Err(CallError::Unreachable(_) | CallError::TimedOut(_)) => {}
        Err(error) => {
            let error = error.clone();
            change.forget().await;
            return Err(error);
        }
    }

    let mut state = change.poll_until_final(until).await?;
    if state.token == Decision::Absent {
        state = change.run_verb("void").await?;
    }
    change.result(&state, begun.err())
}

/// Finds the outcome of a change after the controller was interrupted. A change that has succeeded can still be
/// confirmed.
pub(crate) async fn find_outcome(
    machine: &Arc<Machine>,
    commit: &Command,
    window: Duration,
    addresses: &[String],
    ctx: &CallContext,
) -> Result<ChangeOutcome, CallError> {
    let Some((id, session)) = change_id(ctx.mark.as_ref()) else {
        return Ok(ChangeOutcome::Unclear("the change has no mark to be found by".to_owned()));
    };
    let what = describe(&commit.argv);
    let mut change =
        PendingChange { machine, id, session, what, addresses, host_key: None, window, failed: BTreeMap::new(), ctx };
    let mut state = change.poll_until_final(Instant::now() + window).await?;
    if state.token == Decision::Absent {
        // The machine keeps the result of every change, so this one never started. Make sure that it can't start later.
        state = change.run_verb("void").await?;
    }
    Ok(match (state.token, state.revert) {
        (Decision::Confirmed, _) => ChangeOutcome::Done(Answer::Outcome(Outcome::Done(state.output()))),
        (Decision::Void, _) | (Decision::Reverted, Some(0)) => ChangeOutcome::NotDone,
        (Decision::Reverted, _) | (Decision::Absent | Decision::Armed, _) => ChangeOutcome::Unclear(
            change.result(&state, None).map_or_else(|error| error.to_string(), |_| change.what.clone()),
        ),
    })
}

/// Returns the id of a change, and the session that makes it.
fn change_id(mark: Option<&ChangeMark>) -> Option<(String, u32)> {
    let mark = mark?;
    let plain = |c: char| if c.is_ascii_alphanumeric() || matches!(c, '-' | '_') { c } else { '_' };
    let run: String = mark.run.chars().take(80).map(plain).collect();
    Some((format!("{run}-{}", mark.record), mark.session))
}

impl PendingChange<'_> {
    async fn begin(&self, files: Vec<(String, Vec<u8>)>) -> Result<ConfirmState, CallError> {
        let mut arguments = vec![
            self.id.clone().into_bytes(),
            b"arm".to_vec(),
            self.session.to_string().into_bytes(),
            // The window is rounded up, so the machine never gives up before the controller does.
            self.window.as_millis().div_ceil(1000).to_string().into_bytes(),
        ];
        for (name, content) in files {
            arguments.extend([name.into_bytes(), content]);
        }
        self.run(&format!("beginning {}", self.what), arguments, BEGIN_TIMEOUT).await
    }

    /// Runs one verb of `confirm.sh`, and returns the state afterwards.
    async fn run_verb(&self, verb: &str) -> Result<ConfirmState, CallError> {
        let arguments = [self.id.as_str(), verb, &self.session.to_string()];
        let arguments = arguments.iter().map(|argument| argument.as_bytes().to_vec()).collect();
        self.run(&format!("looking what became of {}", self.what), arguments, ATTEMPT_TIMEOUT).await
    }

    async fn run(&self, what: &str, arguments: Vec<Vec<u8>>, limit: Duration) -> Result<ConfirmState, CallError> {
        let ctx = self.within(limit);
        let item = || JobItem::script(what, PROGRAM, arguments.clone());
        let answer = self.machine.script(self.machine.privileged(), Lane::Write, item, &ctx, &[]).await?;
        ConfirmState::parse(&answer)
    }

    fn within(&self, limit: Duration) -> CallContext {
        CallContext { deadline: self.ctx.deadline.min(Instant::now() + limit), ..self.ctx.clone() }
    }

    /// Removes the files of a change that didn't start, because they may hold secrets.
    async fn forget(&self) {
        if let Err(error) = self.run_verb("void").await {
            tracing::debug!("{} on {}: what was laid down for it stays: {error}", self.what, self.machine.name);
        }
    }

    /// Polls the machine until the change is confirmed, reverted, or known never to have started.
    async fn poll_until_final(&mut self, until: Instant) -> Result<ConfirmState, CallError> {
        let mut ended: Option<Instant> = None;
        let end = until + GRACE;
        loop {
            let addresses = self.addresses;
            for place in addresses.iter().map(Some).chain([None]) {
                if self.ctx.cancel.is_cancelled() || Instant::now() >= end.min(self.ctx.deadline) {
                    return Err(self.lost(until));
                }
                let before = ended;
                let mut reached = self.try_connection(place, &mut ended, end).await;
                if before.is_none() && ended.is_some() && matches!(reached, Ok(None)) {
                    // This address has just reported that the change has ended, so it is the best place to try a fresh
                    // connection.
                    reached = self.try_connection(place, &mut ended, end).await;
                }
                match reached {
                    Ok(Some(state)) => return Ok(state),
                    Ok(None) => {}
                    Err(error) => {
                        let place = place.map_or("as the inventory says", String::as_str);
                        self.failed.insert(place.to_owned(), error.to_string());
                    }
                }
            }
            let since = until.saturating_duration_since(Instant::now()).as_secs();
            let text = format!("waiting for {} to be reached again after {}", self.machine.name, self.what);
            self.ctx.progress.progress(
                &text,
                self.window.as_secs().saturating_sub(since),
                Some(self.window.as_secs()),
                "seconds",
            );
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Opens one new connection and advances the change over it. `None` if another connection is needed.
    async fn try_connection(
        &self,
        place: Option<&String>,
        ended: &mut Option<Instant>,
        end: Instant,
    ) -> Result<Option<ConfirmState>, CallError> {
        let fresh = ended.is_some();
        let address = place.map(String::as_str);
        // No single attempt may use up a short window.
        let ctx = self.within(ATTEMPT_TIMEOUT.min(self.window / 4));
        let answered = self.machine.reconnect(address, self.host_key.as_deref(), &ctx).await?;
        let named = self.addresses.is_empty() || answered.as_ref().is_some_and(|at| self.addresses.contains(at));

        loop {
            let mut state = self.run_verb("state").await?;
            let waited = ended.is_some_and(|at| at.elapsed() >= NAMED_ADDRESS_TIME.min(self.window / 3));
            match state.next(ConnectionProof { fresh, counts: named || waited }) {
                NextAction::Wait => {}
                NextAction::Reconnect => {
                    ended.get_or_insert_with(Instant::now);
                    return Ok(None);
                }
                NextAction::Confirm => state = self.run_verb("confirm").await?,
                NextAction::Revert => state = self.run_verb("take-back").await?,
                NextAction::Over => {}
            }
            if state.next(ConnectionProof { fresh, counts: true }) == NextAction::Over {
                if let (Decision::Confirmed, Some(address)) = (state.token, address) {
                    self.machine.moved(address, self.host_key.as_deref());
                }
                return Ok(Some(state));
            }
            if self.ctx.cancel.is_cancelled() || Instant::now() >= end {
                return Ok(None);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Converts the final state into the result of the call.
    fn result(&self, state: &ConfirmState, begun: Option<CallError>) -> Result<Output, CallError> {
        let (what, name) = (&self.what, &self.machine.name);
        let said = |bytes: &[u8]| {
            let text = tail(bytes);
            if text.is_empty() { String::new() } else { format!(": {text}") }
        };

        let why = match state.commit {
            Some(0) => format!("nobody could reach {name} in time after {what} ({})", self.failures()),
            Some(_) => format!("{what} on {name} ended with {}{}", state.output().exit, said(&state.stderr)),
            None => {
                format!("{what} on {name} had not ended in time, as far as it could be reached ({})", self.failures())
            }
        };

        match (state.token, state.revert) {
            (Decision::Confirmed, _) => Ok(state.output()),
            (Decision::Absent | Decision::Void, _) => {
                let why = begun.map(|error| format!(": {error}")).unwrap_or_default();
                Err(CallError::Failed(format!("{what} was not begun on {name}{why}")))
            }
            (Decision::Reverted, Some(0)) => Err(CallError::Failed(format!("{why}; the machine reverted it"))),
            (Decision::Reverted, Some(status)) => Err(CallError::Failed(format!(
                "{why}; reverting it ended with exit code {status}{}; look at {name} before anything else is done",
                said(&state.revert_stderr)
            ))),
            (Decision::Armed | Decision::Reverted, None) | (Decision::Armed, Some(_)) => {
                Err(CallError::Failed(format!("{why}; reverting it has not ended yet")))
            }
        }
    }

    /// Lists the last error at each address.
    fn failures(&self) -> String {
        let places: Vec<String> = self.failed.iter().map(|(place, error)| format!("{place}: {error}")).collect();
        places.join("; ")
    }

    /// Returns the error for a change whose outcome is unknown. The machine will still revert it by itself.
    fn lost(&self, until: Instant) -> CallError {
        let (what, name) = (&self.what, &self.machine.name);
        let left = until.saturating_duration_since(Instant::now()).as_secs();
        let when = match left {
            0 => format!(
                "the machine reverts it by itself {} s after it began, so it should be as it was by now",
                self.window.as_secs()
            ),
            left => format!("the machine reverts it by itself in {left} s"),
        };
        if self.ctx.cancel.is_cancelled() {
            return CallError::Failed(format!("cancelled before {what} on {name} was confirmed; {when}"));
        }
        CallError::Unreachable(format!(
            "{name} was not reached again after {what} ({}); {when}; what it did is kept in {FOLDER}/{} there: look at \
             its console",
            self.failures(),
            self.id
        ))
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn a_change_is_found_by_its_run_and_record() {
        let mark = |run: &str| ChangeMark {
            run: run.to_owned(),
            session: 3,
            record: 41,
            recorded_in: 1,
            owner: String::new(),
            due: Vec::new(),
        };
        assert_eq!(change_id(Some(&mark("20261126-dr"))), Some(("20261126-dr-41".to_owned(), 3)));
        let (id, _) = change_id(Some(&mark("../a b\n"))).unwrap();
        assert_eq!(id, "___a_b_-41");
        assert!(change_id(Some(&mark(&"x".repeat(300)))).unwrap().0.len() < 100);
        assert_eq!(change_id(None), None);
    }
}

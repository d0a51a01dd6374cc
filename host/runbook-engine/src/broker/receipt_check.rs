//! Denies a change unless the backup that it requires has a receipt, is recent enough, and still exists unchanged.

use std::sync::Mutex;

use runbook_model::call::{Answer, CallError, Command, FilesRead, ReadOp, SourceRef, Target};
use runbook_model::event::Receipt;
use runbook_model::grant::NeedsReceipt;
use runbook_model::{delta, words};

use super::result::AttemptResult;
use crate::caller::{Caller, Mode};
use crate::sync::lock;

/// The difference between two clocks that is tolerated, in milliseconds.
const CLOCK_SKEW_MS: u64 = 10 * 60 * 1000;

/// Checks the receipts for one change.
#[derive(Clone, Copy)]
pub(super) struct ReceiptCheck<'a> {
    pub(super) caller: &'a Caller,
    pub(super) result: &'a Mutex<AttemptResult>,
    /// The receipt that the runbook demands for all changes of the step.
    pub(super) of_step: Option<&'a NeedsReceipt>,
    /// The step's machines. A backup that must be `off_host` can't be on one of them.
    pub(super) roles: &'a [(String, Vec<String>)],
}

impl ReceiptCheck<'_> {
    /// Requires the step's receipt, and `of_call` too. A plan also counts the receipts that its steps will issue.
    pub(super) async fn require(&self, of_call: Option<&NeedsReceipt>) -> Result<(), CallError> {
        let overlay = match self.caller.mode() {
            Mode::Apply => None,
            Mode::Plan(overlay) => Some(overlay),
            Mode::Check(_) => return Ok(()),
        };
        // The step's receipt was recent before its first change. It may grow old while the step runs or is interrupted.
        let of_step = self.of_step.map(|needs| (needs, self.caller.counter().has_changed()));
        let change_is_uncertain = overlay.is_some() && lock(self.result).is_uncertain;

        for (needs, ignores_age) in of_step.into_iter().chain(of_call.map(|needs| (needs, false))) {
            let (will_be_issued, may_be_issued) = overlay.map_or((false, false), |overlay| {
                let overlay = lock(overlay);
                (overlay.issues(&needs.kind, needs.subject.as_deref()), overlay.is_incomplete())
            });
            if will_be_issued {
                continue;
            }

            match Box::pin(self.require_one(needs, ignores_age)).await {
                Err(CallError::Denied(why)) if may_be_issued => {
                    let why = format!("{why}; an earlier step may still issue one");
                    lock(self.result).missing_receipt.get_or_insert(why);
                }
                // The real run may not need the change, and then needs no receipt.
                Err(CallError::Denied(why)) if change_is_uncertain => {
                    lock(self.result).missing_receipt.get_or_insert(why);
                }
                checked => checked?,
            }
        }
        Ok(())
    }

    async fn require_one(&self, needs: &NeedsReceipt, ignores_age: bool) -> Result<(), CallError> {
        let wanted = match &needs.subject {
            Some(subject) => format!("it needs a receipt of kind `{}` for {subject}", needs.kind),
            None => format!("it needs a receipt of kind `{}`", needs.kind),
        };
        let denied = |why: String| CallError::Denied(format!("{wanted}{why}"));

        let receipts = self.caller.session().receipts().of(&needs.kind, needs.subject.as_deref());
        let receipts = receipts.map_err(|error| CallError::Failed(format!("the receipts cannot be read: {error}")))?;
        // Among receipts of the same age, this takes the one that was issued last.
        let newest = receipts.into_iter().max_by_key(|it| self.age_ms(it.made_at).map_or(0, |_| it.made_at));
        let receipt = newest.ok_or_else(|| denied(", and there is none: make that first".to_owned()))?;

        if let Some(why) = needs.max_age_ms.filter(|_| !ignores_age).and_then(|most| self.too_old(&receipt, most)) {
            return Err(denied(why));
        }
        let SourceRef { target, path, sha256, .. } = &receipt.place;
        let mut machines = self.roles.iter().flat_map(|(_, hosts)| hosts);
        if needs.off_host && machines.any(|host| *target == Target::Machine(host.clone())) {
            return Err(denied(format!(" off the host that it changes; {path} lies on {target} itself")));
        }

        let path = shortened(path);
        match self.current_sha256(&receipt).await {
            Ok(found) if found == *sha256 => Ok(()),
            Ok(_) if receipt.read.is_some() => Err(denied(format!(
                ", and what that is a proof of has changed or is gone: {path} on {target} prints something else now"
            ))),
            Ok(_) => Err(denied(format!(
                ", and {path} on {target} is not any more what the receipt says: its SHA-256 is another one"
            ))),
            Err(error) => Err(denied(format!(", and {path} on {target} cannot be read: {error}"))),
        }
    }

    /// Returns the end of the denial's message if a receipt isn't recent enough.
    fn too_old(&self, receipt: &Receipt, max_age_ms: u64) -> Option<String> {
        let (most, subject) = (words::age(max_age_ms), &receipt.subject);
        match self.age_ms(receipt.made_at) {
            None => Some(format!(
                " that is at most {most} old; the only one, of {subject}, was made in the future: a clock was wrong, so \
                 make it again"
            )),
            Some(age) if age > max_age_ms => {
                let source = receipt.known_by.as_ref().map(|how| format!(" ({how})")).unwrap_or_default();
                Some(format!(
                    " that is at most {most} old; the newest, of {subject}, is {} old{source}",
                    words::age(age)
                ))
            }
            Some(_) => None,
        }
    }

    /// Returns the age of something made at this time, or `None` if that is in the future.
    fn age_ms(&self, made_at: u64) -> Option<u64> {
        let session = self.caller.session();
        let wall = session.journal().clock().now_ms();
        if made_at <= wall.saturating_add(CLOCK_SKEW_MS) {
            return Some(wall.saturating_sub(made_at));
        }
        // This run may have made it before the wall clock was set back. The journal's time never goes back.
        session.now_ms().checked_sub(made_at)
    }

    /// Hashes the file that a receipt names, or the output of its proof command.
    async fn current_sha256(&self, receipt: &Receipt) -> Result<String, CallError> {
        let SourceRef { target, path, .. } = &receipt.place;
        if let Some(command) = &receipt.read {
            return Ok(delta::sha256(&proof_output(self.caller, target, command).await?));
        }
        match self.caller.inspect(0).read(target, &ReadOp::Files(FilesRead::Sha256 { path: path.clone() })).await? {
            Answer::Text(found) => Ok(found),
            _ => Err(CallError::Failed(format!("{path} on {target}: an answer of another kind"))),
        }
    }
}

/// Runs the command that proves a receipt, and returns its standard output. A nonzero exit code is an error.
pub(super) async fn proof_output(caller: &Caller, on: &Target, command: &Command) -> Result<Vec<u8>, CallError> {
    let output = caller.inspect(0).read_only().command(on, command.clone()).await?;
    if output.exit.success() {
        return Ok(output.stdout.0);
    }

    let stderr = caller.session().redactor().text(&output.stderr.lossy());
    let last_line = stderr.trim().lines().last().unwrap_or_default();
    Err(CallError::Failed(format!("`{}` on {on}: {}: {last_line}", command.argv.join(" "), output.exit)))
}

/// Shortens a receipt's path for messages. It can be a whole script.
fn shortened(path: &str) -> String {
    let first = path.lines().next().unwrap_or_default();
    if first == path && path.len() <= 200 {
        return path.to_owned();
    }
    format!("{} ...`", first.chars().take(80).collect::<String>())
}

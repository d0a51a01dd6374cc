//! In a plan, the broker also decides which errors an earlier step may still remove, and warns of changes without an undo.

use runbook_model::call::{
    Call, CallError, Command, FilesRead, Level, Prior, ReadOp, SshRead, SshWrite, Target, WriteOp,
};
use runbook_model::no_undo;

use crate::broker::{Mode, StepBroker};
use crate::change::Passage;
use crate::shared::lock;

impl StepBroker {
    /// Logs in to a host for which the plan has planned something, as root if the call needs that. The plan may answer all calls there by
    /// itself, and would then never notice that the host is down or refuses the password.
    pub(super) async fn check_login(&self, target: &Target, call: &Call) -> Result<(), CallError> {
        let (Mode::Plan(overlay), Target::Machine(_)) = (&self.mode, target) else { return Ok(()) };
        let as_root = needs_root(call);
        if !lock(overlay).needs_login(target, as_root) {
            return Ok(());
        }
        let read =
            if as_root { ReadOp::Files(FilesRead::Stat { path: "/".to_owned() }) } else { ReadOp::Ssh(SshRead::Facts) };
        match self.world.read(target, &read, &self.context(None, 0, None)).await {
            Ok(_) | Err(CallError::Unknown(_) | CallError::NotFound(_) | CallError::Invalid(_)) => {
                lock(overlay).logged_in(target, as_root);
                Ok(())
            }
            Err(error) => {
                lock(&self.tally).refused = true;
                Err(self.shared.redactor.error(error))
            }
        }
    }

    /// In a plan, turns an error into "unknown" if an earlier step may still remove its cause. No step brings back a host that is down,
    /// unless it creates that host.
    pub(crate) fn before_its_time(&self, target: &Target, error: CallError) -> CallError {
        let (Mode::Plan(overlay) | Mode::Check(overlay)) = &self.mode else { return error };
        let overlay = lock(overlay);
        let step = match (&error, target) {
            (CallError::Denied(_) | CallError::Unknown(_), _) => None,
            (CallError::Unreachable(_), Target::Machine(_)) => {
                let creator = overlay.creator(target);
                lock(&self.tally).refused |= creator.is_none();
                creator
            }
            _ => overlay.pending(target),
        };
        match step {
            Some(step) => CallError::Unknown(format!("cannot be looked at before {step} ({error})")),
            None => error,
        }
    }

    /// Warns that a planned change can't be undone. `is_measured`: the prior comes from the target, not from the plan.
    pub(crate) async fn warn_without_undo(
        &self,
        passage: &Passage,
        prior: &Prior,
        is_measured: bool,
    ) -> Result<(), CallError> {
        match no_undo::warning(&passage.change, prior, is_measured) {
            Some(warning) if matches!(self.mode, Mode::Plan(_)) => self.say(Level::Warn, warning).await,
            _ => Ok(()),
        }
    }
}

fn needs_root(call: &Call) -> bool {
    let any = |commands: &[Command]| commands.iter().any(|command| command.privileged || command.as_user.is_some());
    match call {
        Call::Read(ReadOp::Files(_)) => true,
        Call::Read(ReadOp::Ssh(SshRead::Observe { commands })) => any(commands),
        Call::Change(change) => match &change.op {
            WriteOp::Ssh(SshWrite::Run { pipeline, .. }) => any(pipeline),
            WriteOp::Ssh(SshWrite::Http { .. }) => false,
            WriteOp::Ssh(SshWrite::Reboot { .. } | SshWrite::Confirm { .. }) | WriteOp::Files(_) | WriteOp::Kube(_) => {
                true
            }
        },
        Call::Read(_) | Call::Note(_) => false,
    }
}

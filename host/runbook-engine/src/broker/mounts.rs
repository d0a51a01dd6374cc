//! Keeps a resumed run from filling the empty mount point of a disk that a reboot has left unmounted.

use std::path::Path;

use runbook_model::call::{CallError, Change, SshWrite, Target, Timing, WriteOp};
use runbook_model::event::Event;

use super::StepBroker;
use super::change::ChangeRequest;

impl StepBroker {
    /// Notes a host's mounts in the journal, if they have changed. Only the change of a running step can do that.
    pub(super) async fn note_mounts(&self, target: &Target, change: &Change, anew: bool) -> Result<(), CallError> {
        if change.effect.timing != Timing::Now {
            return Ok(());
        }
        let context = self.caller.context(0, None);
        let Some(mut now) = self.backend.mounts(target, &change.op, anew, &context).await? else { return Ok(()) };
        // After a reboot of its own, the runbook says what to mount.
        if matches!(change.op, WriteOp::Ssh(SshWrite::Reboot { .. })) {
            now.points.clear();
        }
        let Some(key) = self.caller.session().mounts().add(target, &now) else { return Ok(()) };
        let (instance, value) = (self.instance().clone(), serde_json::json!(now));
        self.caller.record(Event::Baseline { instance, key, value }).await
    }

    /// Fails if the change concerns a mount that a reboot has lost.
    pub(super) async fn check_mounts(&self, request: &ChangeRequest) -> Result<(), CallError> {
        let ChangeRequest { call, target, change, .. } = request;
        let context = self.caller.context(*call, None);
        let Some(now) = self.backend.mounts(target, &change.op, false, &context).await? else { return Ok(()) };
        match self.caller.session().mounts().lost(target, &now).iter().find(|it| is_concerned(it, request)) {
            None => Ok(()),
            Some(point) => Err(CallError::Conflict(format!(
                "{point} isn't mounted on {target} since its reboot: mount it, and try again. To do without that \
                 disk, start a new run"
            ))),
        }
    }
}

/// True if a change may write to a mount. Any step on a host may: through a link, a volume or a service. Cleaning up
/// has to work without a disk that is gone for good, so there only the paths count.
fn is_concerned(point: &str, ChangeRequest { target, change, undoes, .. }: &ChangeRequest) -> bool {
    let is_step = undoes.is_none() && change.effect.timing == Timing::Now && *target != Target::Controller;
    let alters = &change.effect.alters;
    let file = if let WriteOp::Files(write) = &change.op { Some(write.path.as_str()) } else { None };
    let mut paths = alters.iter().filter_map(|facet| facet.strip_prefix("path:")).chain(file).map(Path::new);
    !alters.contains(&format!("mount:{point}"))
        && (is_step || paths.any(|path| path.starts_with(point) && path != Path::new(point)))
}

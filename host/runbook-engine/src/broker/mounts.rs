//! Keeps a resumed run from filling the empty mount point of a disk that a reboot has left unmounted.

use std::collections::BTreeSet;
use std::path::Path;

use runbook_model::call::{CallError, Command, Prior, Timing};
use runbook_model::event::Event;
use runbook_model::manifest::programs::LOOKUP;
use serde::{Deserialize, Serialize};

use super::StepBroker;
use super::change::ChangeRequest;

/// Prints the mount points of disks, datasets and shares, except for those that come and go with containers.
const LIST: &str = r#"[ ! -r /proc/mounts ] || while read -r source point type rest; do
  case $point in /snap/* | */kubelet/* | */docker/volumes/* | */docker/zfs/* | */containerd/*) continue ;; esac
  case "$type $source" in *' /dev/'* | zfs* | nfs* | cifs* | ceph* | virtiofs* | fuse.mergerfs*) printf '%s\n' "$point" ;; esac
done < /proc/mounts"#;

/// What a host had mounted when a step began to change it.
#[derive(Serialize, Deserialize)]
struct Mounts {
    boot_id: String,
    points: BTreeSet<String>,
}

impl StepBroker {
    /// Notes a host's mounts before the step's first command. Fails if a command concerns one that a reboot has lost.
    pub(super) async fn check_mounts(&self, request: &ChangeRequest, prior: &Prior) -> Result<(), CallError> {
        let Prior::Process { boot_id, .. } = prior else { return Ok(()) };
        // These may come after the end of their step.
        if request.undoes.is_some() || request.change.effect.timing != Timing::default() {
            return Ok(());
        }
        let (session, instance, target) = (self.caller.session(), self.instance(), &request.target);
        let key = format!("runbook: mounts of {target}");
        let noted = session.past().baselines.iter().filter(|((_, name), _)| *name == key);
        let earlier = noted.filter_map(|(_, it)| Mounts::deserialize(it).ok()).filter(|it| it.boot_id != *boot_id);
        let alters = &request.change.effect.alters;
        let needed = BTreeSet::from_iter(earlier.flat_map(|it| it.points).filter(|it| is_concerned(it, alters)));
        if needed.is_empty() && session.baselines().get(instance, &key).is_some() {
            return Ok(());
        }

        let inspector = self.caller.inspect(0).read_only().without_origin();
        let argv = ["sh", "-c", LIST, LOOKUP].map(str::to_owned).into();
        let output = match inspector.command(target, Command { argv, ..Command::default() }).await {
            // The host of a simulation has no disks.
            Err(CallError::Unknown(_)) => return Ok(()),
            output => output?,
        };
        if !output.exit.success() {
            return Err(CallError::Failed(format!("the mounts of {target} can't be listed: {}", output.exit)));
        }
        let points = BTreeSet::from_iter(output.stdout.lossy().lines().map(|it| it.replace("\\040", " ")));
        if let Some(point) = needed.difference(&points).next() {
            return Err(CallError::Conflict(format!(
                "{point} isn't mounted on {target} since its reboot: mount it, and resume. To do without that disk, \
                 start a new run"
            )));
        }
        let value = serde_json::json!(Mounts { boot_id: boot_id.clone(), points });
        if session.baselines().get_or_set(instance, &key, &value).is_none() {
            self.caller.record(Event::Baseline { instance: instance.clone(), key, value }).await?;
        }
        Ok(())
    }
}

/// True if a change may write to a mount. Volumes, databases and packages name no path, and are usually in /var.
fn is_concerned(point: &str, alters: &[String]) -> bool {
    let mut paths = alters.iter().map(|facet| facet.strip_prefix("path:").unwrap_or("/var"));
    paths.any(|path| Path::new(path).starts_with(point) || Path::new(point).starts_with(path))
}

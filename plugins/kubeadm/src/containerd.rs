//! `containerd`: lets containerd leave cgroups to systemd, as the kubelet does. Otherwise, pods die at random.

use runbook_sdk::prelude::*;

const PATH: &str = "/etc/containerd/config.toml";
const USES_SYSTEMD: &str = include_str!("../scripts/containerd.sh");

/// The `with` of the step.
#[derive(Input)]
pub(crate) struct Wanted {}

pub(crate) fn converge(_: Wanted) -> Result<()> {
    let machine = Machine::target("host")?;
    let fits = machine.cmd(["sh", "-c", USES_SYSTEMD]).privileged().reads(["package", "path:/etc/containerd"]);
    if fits.observe()?.success() {
        return Ok(());
    }
    let defaults = machine.cmd(["containerd", "config", "default"]).privileged().reads(["package"]);
    let settings = with_systemd(&defaults.observe()?.ok()?.text())?;
    let files = machine.files();
    files.directory("/etc/containerd").ensure()?;
    if files.exists(PATH)? {
        files.file(format!("{PATH}.before")).copy_of(&files.source(PATH)?).mode(0o600).ensure()?;
    }
    files.file(PATH).text(settings).ensure()?;
    Ok(())
}

/// Switches `SystemdCgroup` on in containerd's default settings. Some versions leave the key out.
fn with_systemd(defaults: &str) -> Result<String> {
    let header = "runtimes.runc.options]";
    let settings = if defaults.contains("SystemdCgroup") {
        defaults.replace("SystemdCgroup = false", "SystemdCgroup = true")
    } else {
        defaults.replace(header, &format!("{header}\nSystemdCgroup = true"))
    };
    ensure!(settings.contains("SystemdCgroup = true"), "`containerd config default` has no options for runc");
    Ok(settings + "\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_key_is_switched_on_or_added_and_empty_defaults_are_refused() {
        let header = "[plugins.'io.containerd.cri.v1.runtime'.containerd.runtimes.runc.options]";
        let wanted = Ok(format!("{header}\nSystemdCgroup = true\n"));
        assert_eq!(with_systemd(&format!("{header}\nSystemdCgroup = false")), wanted);
        assert_eq!(with_systemd(header), wanted);
        assert!(with_systemd("").is_err());
    }
}

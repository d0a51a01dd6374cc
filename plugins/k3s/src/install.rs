//! `install`: installs k3s as a server, without starting it.

use runbook_sdk::prelude::*;

use crate::plan::SERVICE;

const INSTALL: &str = include_str!("../scripts/install.sh");

/// The `with` of the step.
#[derive(Input)]
pub(crate) struct Wanted {
    /// URL of k3s' installer.
    #[input(default = "https://get.k3s.io")]
    installer: String,
    /// Version such as "v1.34.3+k3s1". If it's empty, the current stable one. A machine that has k3s keeps its version.
    #[input(default = "")]
    version: String,
}

pub(crate) fn converge(Wanted { installer, version }: Wanted) -> Result<()> {
    let machine = Machine::target("host")?;
    let alters = [SERVICE, "path:/usr/local/bin", "path:/etc/systemd/system", "path:/etc/init.d"];
    let is_installed = machine.cmd(["sh", "-c", INSTALL, "installed"]).privileged().reads(alters[1..].iter().copied());
    let install = machine.cmd(["sh", "-e", "-c", INSTALL, "install", &installer, &version]).privileged().follow();
    let summary = format!("install {} as a server", format!("k3s {version}").trim_end());
    install.change(summary).done_when(is_installed).harmless().alters(alters).run()?;
    Ok(())
}

//! `network`: a network that containers share.

use runbook_sdk::State;
use runbook_sdk::prelude::*;

use crate::run::{Engine, engine_of};
use crate::settings::require_same;

/// What stands under `with`.
#[derive(Input)]
pub(crate) struct Wanted {
    /// Name of the network.
    #[input(pattern = "^[A-Za-z0-9][A-Za-z0-9_.-]*$")]
    name: String,
    /// Whether it should exist.
    #[input(default = "present")]
    state: State,
    /// Options for `docker network create`, such as ["--driver=macvlan", "--subnet=192.168.1.0/24", "--opt=parent=eth0"].
    /// An existing network with other settings is refused.
    #[input(default)]
    options: Vec<String>,
    /// Docker or Podman. By default, Docker if it's installed.
    engine: Option<Engine>,
}

/// Looks whether it is there, or whether it is gone.
pub(crate) const NETWORK: &str = include_str!("../scripts/network.sh");

pub(crate) fn converge(wanted: Wanted) -> Result<()> {
    let machine = Machine::target("host")?;
    let engine = engine_of(&machine, wanted.engine)?.program();
    let name = &wanted.name;
    let facet = format!("container:network:{name}");
    let look = |what: &str| machine.cmd(["sh", "-c", NETWORK, what, engine, name]).privileged().reads([&facet]);
    let network = |verb: &str| machine.cmd([engine, "network", verb]).privileged();
    let create = || network("create").args(&wanted.options).arg(name);
    let remove = || network("rm").arg(name);
    if wanted.state == State::Present {
        require_same(&machine, look("settings"), &format!("the network {name}"), &wanted.options)?;
    }
    let change = match wanted.state {
        State::Present => create().change(format!("make the network {name}")).done_when(look("there")).undo(remove()),
        State::Absent => remove()
            .change(format!("remove the network {name}"))
            .done_when(look("gone"))
            .undo(create())
            .undo_loses(format!("the settings of the network {name}: it has the `options` of the step")),
    };
    change.checked_by(look("there")).alters([&facet]).run()?;
    Ok(())
}

//! `addon`: an add-on is on, or off.

use runbook_sdk::prelude::*;
use runbook_sdk::run::{Probe, wait_until};

use crate::nodes::{MICROK8S, SERVICE, Script, Status, script, status};

/// The state of an add-on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Input)]
pub(crate) enum State {
    /// It's on.
    Enabled,
    /// It's off.
    Disabled,
}

/// The `with` of the step.
#[derive(Input)]
pub(crate) struct Wanted {
    /// Name of the add-on, such as "dns". For community add-ons, enable `community` first.
    #[input(pattern = "^[a-z0-9][a-z0-9-]*$")]
    name: String,
    /// Options for `microk8s enable`, such as "--size=40Gi". They only have an effect when the add-on is switched on, also by an undo.
    #[input(default)]
    args: Vec<String>,
    /// The wanted state of the add-on.
    #[input(default = "enabled")]
    state: State,
}

const ENABLED: Script = ("enabled", include_str!("../scripts/enabled.sh"));
const DISABLED: Script = ("disabled", include_str!("../scripts/disabled.sh"));

pub(crate) fn converge(wanted: Wanted) -> Result<()> {
    let machine = Machine::target("host")?;
    let Wanted { name, args, state } = wanted;
    // Until MicroK8s is ready, it calls every add-on "disabled".
    wait_until("MicroK8s to run", Period::minutes(5), Period::seconds(5), || match status(&machine).if_known()? {
        Some(Status::Worker) => invalid!("{} is a worker: run the step on a node of the control plane", machine.name()),
        Some(Status::Stopped) => fail!("MicroK8s is stopped on {}: start it with `microk8s start`", machine.name()),
        Some(Status::Down(said)) => Ok(Probe::NotYet(said)),
        Some(Status::Running) | None => Ok(Probe::Ready(())),
    })?;
    let on = machine.cmd([MICROK8S, "enable", &name]).args(args).privileged();
    let off = machine.cmd([MICROK8S, "disable", &name]).privileged();
    let (verb, switch, back, look) = match state {
        State::Enabled => ("enable", on, off, ENABLED),
        State::Disabled => ("disable", off, on, DISABLED),
    };
    let change = switch.follow().change(format!("{verb} the add-on {name}"));
    let is_so = || script(&machine, look, &[&name]);
    let change = change.done_when(is_so()).undo(back).checked_by(is_so());
    let change = match state {
        State::Enabled => change,
        State::Disabled => change.undo_loses(format!("the earlier settings and data of the add-on {name}")),
    };
    change.alters([SERVICE]).run()?;
    Ok(())
}

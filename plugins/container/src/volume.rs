//! `volume`: a volume that outlives its containers.

use runbook_sdk::prelude::*;

use crate::run::{Engine, engine_of};
use crate::settings::require_same;

/// What stands under `with`.
#[derive(Input)]
pub(crate) struct Wanted {
    /// Name of the volume.
    #[input(pattern = "^[A-Za-z0-9][A-Za-z0-9_.-]*$")]
    name: String,
    /// Options for `docker volume create`, such as ["--opt=type=nfs", "--opt=o=addr=nas,rw", "--opt=device=:/tank/media"].
    /// An existing volume with other settings is refused.
    #[input(default)]
    options: Vec<String>,
    /// Docker or Podman. By default, Docker if it's installed.
    engine: Option<Engine>,
}

/// Looks whether it is there.
pub(crate) const VOLUME: &str = include_str!("../scripts/volume.sh");

pub(crate) fn converge(wanted: Wanted) -> Result<()> {
    let machine = Machine::target("host")?;
    let engine = engine_of(&machine, wanted.engine)?.program();
    let name = &wanted.name;
    let facet = format!("container:volume:{name}");
    let look = |what: &str| machine.cmd(["sh", "-c", VOLUME, what, engine, name]).privileged().reads([&facet]);
    require_same(&machine, look("settings"), &format!("the volume {name}"), &wanted.options)?;
    let volume = |verb: &str| machine.cmd([engine, "volume", verb]).privileged();
    let change = volume("create").args(&wanted.options).arg(name).change(format!("make the volume {name}"));
    // Only an empty one goes without asking, and nobody knows whether it still is.
    let how = format!("`{engine} volume rm {name}` on {}, if nothing in it is needed", machine.name());
    change.done_when(look("there")).undo_by_hand(how).alters([&facet]).run()?;
    Ok(())
}

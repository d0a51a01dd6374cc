//! `login`: a machine may fetch from a registry, or push to it.

use runbook_sdk::State;
use runbook_sdk::prelude::*;

use crate::run::{Engine, engine_of};

/// What stands under `with`.
#[derive(Input)]
pub(crate) struct Wanted {
    /// The registry, such as "ghcr.io". By default, Docker Hub.
    #[input(default = "https://index.docker.io/v1/", pattern = "^[A-Za-z0-9][^\\s]*$")]
    registry: String,
    /// User name.
    #[input(pattern = "^[^\\s:]+$")]
    user: Option<String>,
    /// The password or, better, a token.
    password: Option<Text>,
    /// Whether to be logged in.
    #[input(default = "present")]
    state: State,
    /// Docker or Podman. By default, Docker if it's installed.
    engine: Option<Engine>,
}

/// Called as what it is to do.
pub(crate) const LOGIN: &str = include_str!("../scripts/login.sh");

pub(crate) fn converge(wanted: Wanted) -> Result<()> {
    let machine = Machine::target("host")?;
    let engine = engine_of(&machine, wanted.engine)?.program();
    let registry = &wanted.registry;
    let facet = [format!("container:login:{registry}")];
    let login = |what: &str| machine.cmd(["sh", "-c", LOGIN, what, engine, registry]).privileged().reads(&facet);
    if wanted.state == State::Absent {
        let change = login("logout").change(format!("log out of {registry}")).done_when(login("out"));
        change.undo_by_hand(format!("`{engine} login {registry}` on {}", machine.name())).alters(&facet).run()?;
        return Ok(());
    }
    let (Some(user), Some(password)) = (&wanted.user, &wanted.password) else { invalid!("give `user` and `password`") };
    let with = |what: &str| login(what).env("RUNBOOK_USER", user.clone()).env("RUNBOOK_PASSWORD", password);
    let was_out = login("out").observe().if_known()?.is_none_or(|output| output.success());
    let change = with("login").change(format!("log in to {registry} as {user}")).done_when(with("in"));
    let change = match was_out {
        true => change.undo(login("logout")).guarded_by(with("in")),
        false => change.undo_by_hand(format!("`{engine} login {registry}` as before on {}", machine.name())),
    };
    change.alters(&facet).run()?;
    Ok(())
}

//! `wait`: waits until a host reaches the place of a repository, which needn't exist yet.

use runbook_restic::Trouble;
use runbook_sdk::prelude::*;
use runbook_sdk::run::{Probe, wait_until};

use crate::store::{self, Login, Store};

/// The inputs of `wait`.
#[derive(Input)]
pub(crate) struct WaitInput {
    #[input(flatten)]
    login: Login,
    /// Only waits if `backup/stage-claims` has left copies of this namespace on the host.
    copies_of: Option<String>,
}

/// The outputs of `wait`.
#[derive(Output)]
pub(crate) struct Waited {
    /// True if the host has copies to save.
    has_copies: bool,
}

pub(crate) fn converge(input: WaitInput) -> Result<Waited> {
    let machine = Machine::target("host")?;
    if let Some(namespace) = &input.copies_of
        && !store::look(&machine, &["has-copies", namespace]).observe()?.ok_if(&[0, 1])?.success()
    {
        return Ok(Waited { has_copies: false });
    }
    let store = Store { machine: &machine, login: &input.login };
    wait_until("the repository", Period::minutes(3), Period::seconds(3), || match store.trouble()? {
        None | Some((Trouble::Missing, _)) => Ok(Probe::Ready(Waited { has_copies: input.copies_of.is_some() })),
        Some((Trouble::Other, said)) => Ok(Probe::NotYet(said)),
        Some(trouble) => Err(store.error(&trouble)),
    })
}

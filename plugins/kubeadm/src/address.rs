//! `address`: configures keepalived, so that a machine of the control plane can hold the shared address.
//!
//! Machines with a working API server come first. If there's none, the address stays where it is.

use runbook_sdk::prelude::*;

const PATH: &str = "/etc/keepalived/keepalived.conf";
const TEMPLATE: &str = include_str!("keepalived.conf");

/// The `with` of the step.
#[derive(Input)]
pub(crate) struct Wanted {
    /// The IPv4 address that the control plane shares.
    #[input(pattern = "^[0-9.]+$")]
    address: String,
    /// The number of keepalived's group, 1 to 255.
    #[input(default = 101)]
    router_id: u32,
    /// The network interface that gets the address.
    #[input(pattern = "^[A-Za-z0-9][A-Za-z0-9_.@-]*$")]
    interface: String,
}

pub(crate) fn converge(Wanted { address, router_id, interface }: Wanted) -> Result<()> {
    let machine = Machine::target("host")?;
    if machine.files().exists(PATH).if_known()? == Some(true) {
        return Ok(());
    }
    let text = TEMPLATE.replace("{interface}", &interface).replace("{router_id}", &router_id.to_string());
    let text = text.replace("{address}", &address).replace("{host}", &machine.name());
    machine.files().file(PATH).text(text).mode(0o644).ensure()?;
    Ok(())
}

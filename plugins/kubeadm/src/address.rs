//! `address`: configures keepalived, so that a machine of the control plane can hold the shared address.
//!
//! Machines with a working API server come first. If there's none, the address stays where it is.

use runbook_sdk::prelude::*;

use crate::network::network;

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
    /// The group is new, so no other keepalived in the network may have its number. The check needs tcpdump.
    #[input(default = false)]
    new_group: bool,
}

pub(crate) fn converge(Wanted { address, router_id, interface, new_group }: Wanted) -> Result<()> {
    let machine = Machine::target("host")?;
    if machine.files().exists(PATH).if_known()? == Some(true) {
        return Ok(());
    }
    let number = router_id.to_string();
    if new_group {
        let listen = network(&machine, "listen", &[&number, &interface]).reads(["package"]);
        if let Some(heard) = listen.observe().if_known()? {
            ensure!(
                !heard.success(),
                "another keepalived has the number {number}: choose another one with --var router_id=NUMBER"
            );
            let _ = heard.ok_if(&[124]).context(format!("listening for other keepalived groups on {interface}"))?;
        }
    }
    let text = TEMPLATE.replace("{interface}", &interface).replace("{router_id}", &number);
    let text = text.replace("{address}", &address).replace("{host}", &machine.name());
    machine.files().file(PATH).text(text).mode(0o644).ensure()?;
    Ok(())
}

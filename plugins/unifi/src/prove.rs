//! `restore` and `prove`: wait until a person has restored the backup, and check that the controller works.

use runbook_sdk::prelude::*;
use runbook_sdk::run::{Probe, wait_until};

use crate::controller::Page;
use crate::devices::{self, Login};
use crate::plan::{Origin, Plan};

/// The `with` of `restore`.
#[derive(Input)]
pub(crate) struct Restore {
    /// The output `plan` of `unifi/diagnose`.
    plan: Plan,
    /// The address of the machine, for the instructions.
    address: String,
    /// The path of the backup on this computer, for the instructions.
    file: String,
    /// How long the controller may take to start.
    #[input(default = "10m")]
    timeout: Period,
    /// How long to wait for the person. The step's own `timeout` must be longer.
    #[input(default = "1h")]
    patience: Period,
}

pub(crate) fn restore(Restore { plan, address, file, timeout, patience }: Restore) -> Result<()> {
    let machine = Machine::target("host")?;
    if plan.data != Origin::Backup {
        return Ok(());
    }
    // In a plan, the page isn't known yet, but the instructions are shown.
    if let Some(Page::Configured(_)) = Page::wait(&machine, timeout).if_known()? {
        return Ok(());
    }
    run::by_hand(format!("Open https://{address}:8443 and restore {file} there.\n{}", plan.missing).trim_end())?;
    wait_until("the backup to be restored", patience, Period::seconds(3), || {
        Ok(match Page::read(&machine)? {
            Page::Configured(_) => Probe::Ready(()),
            Page::Setup => Probe::NotYet("the controller shows its setup page".to_owned()),
            Page::Silent(seen) => Probe::NotYet(seen),
        })
    })
}

/// The `with` of `prove`.
#[derive(Input)]
pub(crate) struct Prove {
    /// The output `plan` of `unifi/diagnose`.
    plan: Plan,
    /// The address of the machine, for messages.
    address: String,
    #[input(flatten)]
    login: Login,
    /// How long the controller may take to start, and how long the devices may take to come back.
    #[input(default = "10m")]
    timeout: Period,
}

pub(crate) fn prove(Prove { plan, address, login, timeout }: Prove) -> Result<()> {
    let machine = Machine::target("host")?;
    let name = machine.name();
    match Page::wait(&machine, timeout)? {
        Page::Configured(version) if version.is_empty() => warn!("the controller on {name} doesn't tell its version"),
        Page::Configured(version) => {
            ensure!(version == plan.version, "the controller on {name} has version {version}, not {}", plan.version);
        }
        _ if plan.data == Origin::Nothing => warn!("the controller is new: set it up at https://{address}:8443"),
        _ => fail!("the controller on {name} shows its setup page, so it has none of its settings"),
    }
    if !plan.replaces_data() && !plan.upgrades() {
        // An earlier run may have failed here, so devices that are still away are named.
        if plan.data == Origin::Own && login.is_given() {
            let devices = devices::list(&machine, &login)?;
            let all: Vec<String> = devices.iter().map(|device| device.mac.clone()).collect();
            if let Some(complaint) = devices::complaint(&all, &devices, &address) {
                warn!("{complaint}");
            }
        }
        return Ok(());
    }
    if !login.is_given() || plan.devices.is_empty() {
        warn!("the devices weren't checked: see at https://{address}:8443 whether they are back");
    }
    if !login.is_given() {
        return Ok(());
    }
    wait_until("the devices to come back", timeout, Period::seconds(5), || {
        let devices = devices::list(&machine, &login)?;
        Ok(devices::complaint(&plan.devices, &devices, &address).map_or(Probe::Ready(()), Probe::NotYet))
    })
}

//! The devices that a controller manages.

use runbook_sdk::prelude::*;

use crate::controller::{DATA, SERVICE};

const DEVICES: &str = include_str!("../scripts/devices.sh");
/// The exit code of that script if the login fails.
const NO_LOGIN: i32 = 77;
const CONNECTED: u32 = 1;

/// An access point, a switch or a gateway.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub(crate) struct Device {
    pub(crate) mac: String,
    state: u32,
    #[serde(default)]
    name: String,
}

impl Device {
    pub(crate) fn is_connected(&self) -> bool {
        self.state == CONNECTED
    }

    pub(crate) fn label(&self) -> String {
        if self.name.is_empty() { self.mac.clone() } else { format!("{} ({})", self.name, self.mac) }
    }
}

/// An account of the controller.
#[derive(Input)]
pub(crate) struct Login {
    /// A local account of the controller that may list the devices. Without it, they are neither noted nor checked.
    #[input(default)]
    user: String,
    /// The password of that account.
    #[input(default)]
    password: Text,
}

impl Login {
    pub(crate) fn is_given(&self) -> bool {
        !self.user.is_empty()
    }
}

/// Logs in to the controller on a machine, and lists the devices of its default site.
pub(crate) fn list(machine: &Machine, Login { user, password }: &Login) -> Result<Vec<Device>> {
    #[derive(Deserialize)]
    struct Answer {
        data: Vec<Device>,
    }
    let script = machine.cmd(["sh", "-c", DEVICES, "devices"]).reads([SERVICE, DATA, "package"]);
    let output = script.env("UNIFI_USER", user.as_str()).env("UNIFI_PASSWORD", password.clone()).observe()?;
    if output.code() == Some(NO_LOGIN) {
        let (host, why) = (machine.name(), output.stderr_text());
        fail!(
            "the controller on {host} doesn't let {user} in: is it a local account, and is the password right? ({why})"
        );
    }
    Ok(output.ok()?.json::<Answer>()?.data)
}

/// Formats the file that is kept beside a backup: one line for each device, with its MAC address, state and name.
pub(crate) fn to_text(devices: &[Device]) -> String {
    let line = |Device { mac, state, name }: &Device| format!("{mac} {state} {}\n", name.replace(['\n', '\r'], " "));
    devices.iter().map(line).collect()
}

pub(crate) fn from_text(text: &str) -> Vec<Device> {
    let device = |line: &str| {
        let mut words = line.splitn(3, ' ');
        let (mac, state) = (words.next()?.to_owned(), words.next()?.parse().ok()?);
        Some(Device { mac, state, name: words.next().unwrap_or_default().to_owned() })
    };
    text.lines().filter_map(device).collect()
}

/// Says which of the expected MAC addresses aren't connected, and what to do. Returns nothing if all are.
pub(crate) fn complaint(expected: &[String], devices: &[Device], address: &str) -> Option<String> {
    let find = |mac: &String| devices.iter().find(|device| device.mac == *mac);
    let unknown: Vec<&str> = expected.iter().filter(|mac| find(mac).is_none()).map(String::as_str).collect();
    let away: Vec<String> =
        expected.iter().filter_map(find).filter(|device| !device.is_connected()).map(Device::label).collect();
    if !unknown.is_empty() {
        Some(format!("the controller doesn't know {}. Restore the right backup, or adopt them", unknown.join(", ")))
    } else if !away.is_empty() {
        Some(format!(
            "these devices don't report to the controller: {}. They may still look for its earlier address. On each of \
             them: mca-cli-op set-inform http://{address}:8080/inform",
            away.join(", ")
        ))
    } else {
        None
    }
}

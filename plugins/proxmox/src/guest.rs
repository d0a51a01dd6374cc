//! The commands that read and change one guest.

use runbook_sdk::prelude::*;
use serde_json::Map;

use crate::api::pvesh;
use crate::config::Config;

const STATUS: &str = include_str!("../scripts/status.sh");
const SETTING: &str = include_str!("../scripts/setting.sh");

/// The kind of a guest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Input, Output)]
pub(crate) enum GuestKind {
    /// A virtual machine.
    Qemu,
    /// A container.
    Lxc,
}

/// A guest on the step's host.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Input, Output)]
pub(crate) struct Guest {
    /// Its number.
    pub(crate) number: u32,
    /// Its kind.
    pub(crate) kind: GuestKind,
}

impl Guest {
    pub(crate) fn tool(self) -> &'static str {
        match self.kind {
            GuestKind::Qemu => "qm",
            GuestKind::Lxc => "pct",
        }
    }

    /// Returns a path of the API below the guest.
    pub(crate) fn path(self, below: &str) -> String {
        let kind = match self.kind {
            GuestKind::Qemu => "qemu",
            GuestKind::Lxc => "lxc",
        };
        format!("/nodes/localhost/{kind}/{}/{below}", self.number)
    }

    /// Returns the facet of the whole guest.
    pub(crate) fn whole(self) -> String {
        format!("proxmox:{}", self.number)
    }

    pub(crate) fn facet(self, part: &str) -> [String; 1] {
        [format!("{}:{part}", self.whole())]
    }

    /// Returns `qm VERB NUMBER`, or the same with `pct`.
    pub(crate) fn cmd<'a>(self, machine: &'a Machine, verb: &str) -> Cmd<'a> {
        machine.cmd([self.tool(), verb, &self.number.to_string()]).privileged()
    }

    pub(crate) fn config(self, machine: &Machine) -> Result<Config> {
        let output = pvesh(machine, &self.path("config")).reads(self.facet("config")).observe()?.ok()?;
        Ok(Config::from_json(&output.json::<Map<String, Value>>()?))
    }

    /// Asks the guest for its status: "running", "stopped", or a state of QEMU such as "paused" or "io-error".
    pub(crate) fn status(self, machine: &Machine) -> Result<String> {
        let said = self.cmd(machine, "status").reads(self.facet("status")).observe()?.ok()?.text();
        match said.strip_prefix("status: ") {
            Some(status) => Ok(status.to_owned()),
            None => fail!("`{} status {}` prints no status: {said:?}", self.tool(), self.number),
        }
    }

    /// Returns the command that succeeds if the guest has this status.
    pub(crate) fn has_status<'a>(self, machine: &'a Machine, status: &str) -> Cmd<'a> {
        let argv = ["sh", "-c", STATUS, "status", self.tool(), &self.number.to_string(), status];
        machine.cmd(argv).privileged().reads(self.facet("status"))
    }

    /// Returns the command that prints a setting.
    pub(crate) fn setting<'a>(self, machine: &'a Machine, key: &str) -> Cmd<'a> {
        let argv = ["sh", "-c", SETTING, "setting", self.tool(), &self.number.to_string(), key];
        machine.cmd(argv).privileged().reads(self.facet(key))
    }

    /// Returns the command that succeeds if a setting has this word.
    pub(crate) fn has_setting<'a>(self, machine: &'a Machine, key: &str, word: &str) -> Cmd<'a> {
        self.setting(machine, key).arg(word)
    }

    /// Returns the command that changes a setting, or deletes it.
    pub(crate) fn set<'a>(self, machine: &'a Machine, key: &str, value: Option<&str>) -> Cmd<'a> {
        match value {
            Some(value) => self.cmd(machine, "set").args([format!("--{key}"), value.to_owned()]),
            None => self.cmd(machine, "set").args(["--delete", key]),
        }
    }
}

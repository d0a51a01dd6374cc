//! Finds the backup of a guest that is restored.

use runbook_sdk::prelude::*;

use crate::api::{HOST, Node, pvesh};
use crate::config::Config;
use crate::guest::GuestKind;

#[derive(Debug, Deserialize)]
struct Verification {
    state: String,
}

/// A backup by vzdump or Proxmox Backup Server.
#[derive(Debug, Deserialize)]
pub(crate) struct Backup {
    pub(crate) volid: String,
    #[serde(default)]
    pub(crate) ctime: u64,
    #[serde(default)]
    size: u64,
    verification: Option<Verification>,
}

impl Backup {
    pub(crate) fn kind(&self) -> GuestKind {
        match ["vzdump-lxc-", ":backup/ct/"].iter().any(|sign| self.volid.contains(sign)) {
            true => GuestKind::Lxc,
            false => GuestKind::Qemu,
        }
    }

    fn is_archive(&self) -> bool {
        self.volid.contains("vzdump-")
    }

    /// Returns the room that its data need at least. The sizes of Backup Server include the empty parts of disks.
    pub(crate) fn least_bytes(&self) -> u64 {
        if self.is_archive() { self.size } else { 0 }
    }

    /// Says why it can't be restored. Proxmox lists a backup that Backup Server is still writing with a size of 1.
    fn fault(&self) -> Option<&'static str> {
        if self.verification.as_ref().is_some_and(|verification| verification.state == "failed") {
            return Some("damaged");
        }
        (!self.is_archive() && self.size == 1).then_some("unfinished")
    }

    /// Reads the guest's configuration from it, which also shows that it opens.
    pub(crate) fn config(&self, machine: &Machine) -> Result<Config> {
        let extract = machine.cmd(["pvesm", "extractconfig", &self.volid]).privileged().reads([HOST]);
        let purpose = format!("{} doesn't open; name another backup with `--var backup=...`", self.volid);
        Ok(Config::parse(&extract.observe()?.ok().context(purpose)?.text()))
    }
}

/// The backups of a guest on all storages of a node.
pub(crate) struct Backups {
    guest: u32,
    /// The oldest comes first.
    all: Vec<Backup>,
    /// The storages for backups that don't answer.
    silent: Vec<String>,
}

impl Backups {
    pub(crate) fn read(machine: &Machine, node: &Node, guest: u32) -> Result<Self> {
        let (mut all, mut silent) = (Vec::<Backup>::new(), Vec::new());
        for storage in node.storages.iter().filter(|storage| storage.holds("backup")) {
            let list = pvesh(machine, &format!("/nodes/localhost/storage/{}/content", storage.name));
            let list = list.args(["--content", "backup", "--vmid", &guest.to_string()]).reads([HOST]);
            match storage.active.then(|| list.observe()).transpose()?.filter(Output::success) {
                Some(output) => all.extend(output.json::<Vec<Backup>>()?),
                None => silent.push(storage.name.clone()),
            }
        }
        all.sort_by_key(|backup| backup.ctime);
        Ok(Self { guest, all, silent })
    }

    /// Returns the backup with this name, or the newest sound one if the name is empty.
    pub(crate) fn pick(&self, name: &str) -> Result<&Backup> {
        let fits = |backup: &&Backup| if name.is_empty() { backup.fault().is_none() } else { backup.volid == name };
        let Some(backup) = self.all.iter().rfind(fits) else {
            let named = if name.is_empty() { String::new() } else { format!(" named {name}") };
            let reasons: String = self.newer_than(0).iter().map(|reason| format!(". {reason}")).collect();
            fail!("there is no backup of {}{named}{reasons}", self.guest);
        };
        if let Some(fault) = backup.fault() {
            fail!("Backup Server says that {name} is {fault}: name another backup");
        }
        Ok(backup)
    }

    /// Says why no backup after this time is used, in sentences without their full stops.
    pub(crate) fn newer_than(&self, time: u64) -> Vec<String> {
        let newer = self.all.iter().rev().filter(|backup| backup.ctime > time);
        let faulty = newer.filter_map(|backup| Some(format!("{} is {}", backup.volid, backup.fault()?)));
        let silent =
            self.silent.iter().map(|name| format!("The storage {name} doesn't answer, and may have newer backups"));
        faulty.take(2).chain(silent).collect()
    }
}

//! The machine that a restore fills: a fresh host, or the sandbox of a test restore.

use std::collections::BTreeSet;

use runbook_backup_core::jobs::{Ended, Job, Site};
use runbook_backup_core::machine::{Facts, is_among, stem};
use runbook_backup_core::repository::restic_error;
use runbook_sdk::prelude::*;

use super::profile::{Profile, Server};
use crate::shell::REBUILD;

const ENTER: &str = include_str!("../../scripts/system/enter.sh");

pub(super) const BY_HAND: &str =
    "Install the machine anew. The files that were replaced are in .runbook-replaced on their disks";

/// The files that make a machine itself to others, and the units that would use them.
pub(super) const IDENTITIES: &str = "/etc/wireguard /var/lib/tailscale /var/lib/zerotier-one /var/lib/netbird";
const WITH_IDENTITY: &str = "wg-quick@* tailscaled zerotier-one netbird syncthing* cloudflared";

/// The inputs that say what a restore goes without.
#[derive(Default, Input)]
pub(crate) struct Choices {
    /// Packages, units, paths and mount points to go without. "ssh", "sudo" and "firewall" stand for those settings.
    #[input(default = [])]
    pub(super) without: Vec<String>,
    /// Takes over the saved host's name, its SSH host keys and its VPN keys. Two machines must never have them.
    #[input(default = false)]
    pub(super) old_host_is_gone: bool,
}

impl Choices {
    pub(super) fn omits(&self, name: &str) -> bool {
        self.without.iter().any(|it| it.trim_end_matches('/') == name || it == stem(name))
    }

    /// True for a unit that must not run on the new machine.
    pub(super) fn forbids(&self, unit: &str) -> bool {
        self.omits(unit) || !self.old_host_is_gone && is_among(WITH_IDENTITY, stem(unit))
    }

    pub(super) fn omitted_paths(&self) -> impl Iterator<Item = &str> {
        self.without.iter().filter(|it| it.starts_with('/')).map(|it| it.trim_end_matches('/'))
    }
}

pub(super) struct Target<'a> {
    pub(super) site: Site<'a>,
    /// The same with a route to the package sources.
    pub(super) online: Site<'a>,
    /// The path of its `/` on the step's host, without the last slash.
    pub(super) root: String,
    pub(super) name: &'a str,
    pub(super) choices: &'a Choices,
    /// Its state at the last [look](Self::look).
    pub(super) now: Profile,
    pub(super) phases: BTreeSet<String>,
}

impl<'a> Target<'a> {
    pub(super) fn new(
        machine: &'a Machine,
        name: &'a str,
        choices: &'a Choices,
        sandbox: Option<&str>,
    ) -> Result<Self> {
        let site = |network: &str| Site {
            sandbox: sandbox.map(|it| enter(it, network)),
            // A plan goes by the machine as it is today.
            reads: vec!["elsewhere".to_owned()],
            ..Site::new(machine, REBUILD)
        };
        let (root, now, phases) =
            (sandbox.map(|it| format!("{it}/root")).unwrap_or_default(), Profile::default(), [].into());
        let mut target = Self { site: site("offline"), online: site("online"), root, name, choices, now, phases };
        target.look().map(|()| target)
    }

    pub(super) fn look(&mut self) -> Result<()> {
        let facts = self.facts(Job::new("look_phases").then("look_installation").then("look_machine"))?;
        (self.now, self.phases) = (Profile::of(&facts), facts.all("phase").map(str::to_owned).collect());
        Ok(())
    }

    pub(super) fn is_sandbox(&self) -> bool {
        !self.root.is_empty()
    }

    /// Returns the folder with the saved /etc and the dumps.
    pub(super) fn saved(&self) -> String {
        format!("/var/lib/runbook-backup/{}/restore-system/saved", self.name)
    }

    pub(super) fn job(&self, job: Job) -> Job {
        Job::of("look_at_system", [self.name]).and(job)
    }

    pub(super) fn facts(&self, job: Job) -> Result<Facts> {
        Facts::parse(self.site.lines(self.job(job.then("look_end")))?)
    }

    /// Runs a job that leaves the installation as it is. Returns its output, or `None` in a plan.
    pub(super) fn prepare(&self, site: &Site<'_>, summary: &str, job: Job) -> Result<Option<Vec<String>>> {
        let batch = site.long_change(summary, REBUILD, &[self.job(job)])?;
        let results = if self.is_sandbox() { batch.with(|change| change.repeats()) } else { batch }.run()?;
        results.and_then(|mut it| it.pop()).map(|ended| output(ended, summary)).transpose()
    }

    /// Notes a phase that has only prepared something.
    pub(super) fn note(&self, phase: &str) -> Result<()> {
        self.prepare(&self.site, "note the progress", Job::of("note_phase", [phase])).map(drop)
    }

    /// Changes the installation, unless this phase is done. Returns false if it's only planned.
    pub(super) fn change(&self, phase: &str, summary: &str, job: Job) -> Result<bool> {
        if self.phases.contains(phase) {
            return Ok(true);
        }
        let mut batch = self.site.long_change(summary, REBUILD, &[self.job(job.then("note_phase").arg(phase))])?;
        if !self.is_sandbox() {
            let is_done = self.site.look_command(REBUILD, &[self.job(Job::of("look_phase", [phase]))])?;
            batch = batch.with(|change| change.done_when(is_done).undo_by_hand(BY_HAND));
        }
        let ended = batch.run()?.and_then(|mut it| it.pop());
        Ok(ended.map(|ended| output(ended, summary)).transpose()?.is_some())
    }

    /// Changes the installation in a way that may be needed more than once. Returns false if it's only planned.
    pub(super) fn change_again(&self, summary: &str, job: Job) -> Result<bool> {
        let batch = self.site.long_change(summary, REBUILD, &[self.job(job)])?;
        if self.is_sandbox() { batch } else { batch.again_after_a_crash().with(|it| it.undo_by_hand(BY_HAND)) }
            .run_all()
    }

    /// Returns the version that a PostgreSQL cluster has here.
    pub(super) fn version_of(&self, server: &Server) -> String {
        let all = self.now.packages.keys().filter_map(|it| it.strip_prefix("postgresql-")?.parse::<u32>().ok());
        let chosen = all.max_by_key(|it| (it.to_string() == server.version, *it));
        chosen.map_or_else(|| server.version.clone(), |it| it.to_string())
    }

    /// Returns the name that a unit of the saved host has here.
    pub(super) fn unit(&self, name: &str, old: &Profile) -> String {
        let cluster = old.servers.iter().find(|it| name == format!("postgresql@{}-{}.service", it.version, it.name));
        cluster.map_or_else(|| name.to_owned(), |it| format!("postgresql@{}-{}.service", self.version_of(it), it.name))
    }
}

/// Returns the command that enters the throw-away machine in a folder, "online" or "offline".
pub(super) fn enter(folder: &str, network: &str) -> Vec<String> {
    ["sh", "-c", ENTER, "enter", folder, network].map(str::to_owned).into()
}

fn output(ended: Ended, summary: &str) -> Result<Vec<String>> {
    ensure!(ended.code == 0, "can't {}: {}", summary.split(':').next().unwrap_or_default(), restic_error(&ended));
    ended.pass_on_warnings();
    Ok(ended.lines)
}

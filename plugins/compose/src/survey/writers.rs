//! Finds out what the running containers write to and listen on, and what an exclusion takes from them.

use std::collections::BTreeSet;

use runbook_backup_core::measure::{find_pattern, is_transient};
use runbook_sdk::prelude::*;

use super::{Survey, Way};
use crate::catalog::{self, Hole, IN_MEMORY, PlaceKind, SYSTEM, Stack};
use crate::docker::Container;
use crate::jobs::{Ended, Job, kit};
use crate::paths::{is_below, is_in};
use crate::ports::Listeners;
use crate::words::list;

/// The system's own entries in /run.
const SYSTEM_IN_MEMORY: &str =
    "NetworkManager containerd dbus docker libvirt lock log lvm mount netns nvidia resolvconf systemd udev user utmp";

/// A running container that isn't stopped or dumped for the backup.
#[derive(Debug)]
pub(crate) struct Writer {
    pub(crate) stack: String,
    /// The real paths of its writable mounts.
    pub(crate) folders: BTreeSet<String>,
    /// True if it may be paused.
    pub(crate) is_paused: bool,
}

impl Survey<'_> {
    /// Notes the ports that show that each container works. A night on which one is broken doesn't make that normal.
    pub(super) fn note_ports(&mut self, listeners: &Listeners) {
        for stack in &mut self.picture.catalog.stacks {
            let earlier = self.wishes.earlier.filter(|_| !self.wishes.accept.contains(&stack.name));
            for saved in &mut stack.containers {
                let Some(container) = self.docker.container(&saved.name).filter(|it| it.is_running()) else { continue };
                listeners.record(container, saved);
                let has_closed = |before: &&catalog::Container| {
                    saved.ports.is_empty() && !before.ports.is_empty()
                        || saved.reachable_ports.is_empty() && !before.reachable_ports.is_empty()
                };
                let before = earlier.and_then(|it| it.containers().map(|(_, it)| it).find(|it| it.name == saved.name));
                if let Some(before) = before.filter(has_closed) {
                    (saved.ports, saved.reachable_ports) = (before.ports.clone(), before.reachable_ports.clone());
                    self.picture.warnings.push(format!(
                        "{} no longer listens on {}. A restore still requires that, until a night's `accept` names {}",
                        saved.name,
                        list(&saved.ports),
                        stack.name
                    ));
                } else if container.status == "running" && !listeners.has_seen(container) {
                    self.picture
                        .warnings
                        .push(format!("the ports of {} can't be seen, so no restore checks them", saved.name));
                }
            }
        }
        self.note_calls(listeners);
    }

    /// Notes the ports of others that each container uses. An idle one may have no connection, so earlier nights count too.
    fn note_calls(&mut self, listeners: &Listeners) {
        let catalog = &mut self.picture.catalog;
        let offered = BTreeSet::from_iter(catalog.containers().flat_map(|(_, it)| it.ports_for_others()).cloned());
        for saved in catalog.stacks.iter_mut().flat_map(|stack| &mut stack.containers) {
            let before = self.wishes.earlier.and_then(|it| it.containers().find(|(_, it)| it.name == saved.name));
            let now = self.docker.container(&saved.name);
            let is_called = |port: &&String| {
                before.is_some_and(|(_, it)| it.called_ports.contains(*port))
                    || now.is_some_and(|it| listeners.has_call(it, port))
            };
            saved.called_ports = offered.iter().filter(is_called).cloned().collect();
        }
    }

    /// Keeps what the last night knew of containers that ran then, and have been made anew without ever starting.
    pub(super) fn remember_unstarted(&mut self) {
        for stack in &mut self.picture.catalog.stacks {
            let Some(before) = self.wishes.earlier.and_then(|it| it.stack(&stack.name)) else { continue };
            for saved in &mut stack.containers {
                let is_new = self.docker.container(&saved.name).is_some_and(|it| it.status == "created");
                let Some(old) = before.containers.iter().find(|it| is_new && it.runs && it.name == saved.name) else {
                    continue;
                };
                (saved.runs, saved.ports, saved.reachable_ports) =
                    (true, old.ports.clone(), old.reachable_ports.clone());
                stack.holes.extend(before.holes.iter().cloned());
                self.picture
                    .warnings
                    .push(format!("{} ran before, and hasn't started since it was made anew", saved.name));
            }
        }
    }

    /// Adds the holes to each stack: what is excluded, but lies where its containers write.
    pub(super) fn find_holes(&mut self, excluded: &[String]) -> Result<()> {
        let (catalog, mut holes) = (&self.picture.catalog, Vec::new());
        for (stack, folders) in &self.written {
            let syncs = catalog.stack(stack).is_some_and(Stack::syncs);
            let files = if syncs { u32::MAX.into() } else { 1 };
            let is_data = |name: &str| syncs || !is_transient(name) && !name.ends_with(".tmp");
            for folder in folders.iter().filter(|it| catalog.place(it).is_some_and(|it| it.kind == PlaceKind::Folder)) {
                let inner = excluded.iter().filter(|path| is_in(path, folder));
                let paths = inner.chain(excluded.iter().any(|path| is_in(folder, path)).then_some(folder));
                let paths =
                    paths.filter(|path| is_data(&catalog.describe(path)) && (syncs || !self.is_transient_mount(path)));
                // A look at a share may hang, and no stack starts without it anyway.
                let paths = paths.filter(|path| self.mounts.share_of(path).is_none());
                holes.extend(paths.map(|path| (stack, Hole { path: path.clone(), pattern: None, files })));
                let patterns = self.picture.patterns.iter().filter(|it| is_data(it.trim_end_matches(['*', '/'])));
                // A pattern may match in many folders, so one file says nothing about the others.
                let files = u32::MAX.into();
                holes.extend(
                    patterns.map(|it| (stack, Hole { path: folder.clone(), pattern: Some(it.clone()), files })),
                );
            }
        }
        let jobs = Vec::from_iter(holes.iter().map(|(_, hole)| hole.job(&hole.path)));
        for ((name, hole), ended) in holes.into_iter().zip(self.site.look(kit::DOCKER, &jobs)?) {
            // A folder that can't be read may have files.
            let hole =
                Hole { files: Hole::count(&ended).saturating_add((ended.code != 0).into()).min(hole.files), ..hole };
            let stacks = self.picture.catalog.stacks.iter_mut().filter(|it| it.name == *name && hole.files > 0);
            stacks.for_each(|it| it.holes.extend([hole.clone()]));
        }
        Ok(())
    }

    /// Finds the files that somebody has put into memory for a container, as is done with decrypted secrets.
    pub(super) fn find_files_in_memory(&mut self) -> Result<()> {
        // A container fills a folder that it can write to by itself.
        let mounts =
            Vec::from_iter(self.docker.containers.iter().flat_map(|it| &it.mounts).filter(|it| it.is_writable));
        let job = |path: &str| {
            let is_filled = !path.contains("secret") && mounts.iter().any(|it| it.source == path);
            Job::of("look_has_lasting_file", [path, if is_filled { "0" } else { "3" }])
        };
        let left_out = self.picture.catalog.left_out.iter_mut();
        let due = Vec::from_iter(left_out.filter(|it| it.why == SYSTEM && is_in_memory(&it.what)));
        let results = self.site.look(kit::DOCKER, &Vec::from_iter(due.iter().map(|it| job(&it.what))))?;
        for (left_out, _) in due.into_iter().zip(results).filter(|(_, ended)| ended.code == 0) {
            (left_out.why, left_out.is_needed) = (IN_MEMORY.to_owned(), true);
        }
        Ok(())
    }

    fn is_transient_mount(&self, path: &str) -> bool {
        let mut mounts = self.docker.containers.iter().flat_map(|container| &container.mounts);
        mounts.any(|it| self.docker.source_of(it) == path && is_transient(&it.destination))
    }

    pub(super) fn add_writer(&mut self, stack: &str, container: &Container) {
        let is_paused = self.wishes.way_of(stack).map_or(self.wishes.pauses, |way| way == Way::Pause);
        let writer = Writer { stack: stack.to_owned(), folders: self.written_by(container), is_paused };
        self.picture.writers.extend((!writer.folders.is_empty()).then(|| (container.name.clone(), writer)));
    }
}

impl Hole {
    /// Returns the look that counts its files, up to `files`, with its folder at `path`.
    pub(crate) fn job(&self, path: &str) -> Job {
        let pattern = self.pattern.as_deref().map_or("*".to_owned(), find_pattern);
        Job::of("look_matches", [path, &pattern, &self.files.to_string()])
    }

    /// Returns the number of files that this look has seen.
    pub(crate) fn count(ended: &Ended) -> u64 {
        ended.lines.concat().trim().parse().unwrap_or_default()
    }
}

/// True if a path is in memory, and no part of the system makes it at each boot.
fn is_in_memory(path: &str) -> bool {
    let is_usual = |path: &str| SYSTEM_IN_MEMORY.split(' ').any(|name| path.split('/').any(|it| it == name));
    ["/run", "/var/run", "/dev/shm"].iter().any(|it| is_below(path, it)) && !is_usual(path)
}

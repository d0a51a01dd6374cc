//! Names what keeps a stack from starting on this machine, before anything is fetched. Its files are still restored.

use std::collections::BTreeSet;

use runbook_sdk::prelude::*;

use super::Restore;
use super::objects::network_arguments;
use crate::catalog::{Container, Hole, Place, SYSTEM, Stack, data_folder};
use crate::docker::Network;
use crate::files::Contents;
use crate::host::Host;
use crate::jobs::kit;
use crate::paths::is_usable;
use crate::words::list;

impl<'a> Restore<'a> {
    /// Holds up the stacks that lack excluded data. An application may take those for deleted, and pass that on.
    pub(super) fn check_holes(&mut self) -> Result<()> {
        let is_due = |stack: &&'a Stack| {
            let is_restored = self.missing.iter().any(|place| place.stacks.contains(&stack.name));
            self.trial.is_none() && (is_restored || !self.containers_to_start(stack).is_empty())
        };
        let stacks = self.catalog.stacks.iter().filter(is_due).filter(|it| it.containers.iter().any(|it| it.runs));
        let holes = stacks.flat_map(|stack| stack.holes.iter().map(move |hole| (stack, hole)));
        let holes = Vec::from_iter(holes.filter(|(_, hole)| !self.choice.accept.contains(&hole.name(self.catalog))));
        let place = |path: &str| self.destination(path).unwrap_or_else(|| path.to_owned());
        let jobs = Vec::from_iter(holes.iter().map(|(_, hole)| hole.job(&place(&hole.path))));
        for ((stack, hole), ended) in holes.into_iter().zip(self.site.look(kit::DOCKER, &jobs)?) {
            let found = Hole::count(&ended);
            if found < hole.files {
                let part = if found > 0 {
                    format!(" Only {found} of its {} files are here.", hole.files)
                } else {
                    String::new()
                };
                let (stack, name) = (&stack.name, hole.name(self.catalog));
                let accept = json!([self.choice.accept.clone(), vec![name.clone()]].concat());
                self.hold_up(
                    stack,
                    format!(
                        "{stack} wrote to {name}, which was excluded from the backup.{part} It may take those files for deleted, \
                         and delete them on other devices, too. Put them there, and resume. To start it without them, run \
                         this again with --var 'accept={accept}'"
                    ),
                );
            }
        }
        Ok(())
    }

    /// Leaves the stacks alone that sync files, and would get the backup's folders beside a newer index.
    pub(super) fn refuse_mixed_nights(&mut self) {
        let is_real = self.trial.is_none();
        for (item, record, night) in self.catalog.ledger.suspects().filter(|_| is_real) {
            let stacks = record.groups.iter().filter_map(|name| self.catalog.stack(name));
            for stack in Vec::from_iter(stacks.filter(|it| it.syncs() && !self.containers_to_start(it).is_empty())) {
                let problem = format!(
                    "{0} would get {item} from an earlier night than its other data, and may delete newer files on other \
                     devices. Restore all of it from then: --var night={night:.8} --var 'only=[\"{0}\"]'",
                    stack.name
                );
                self.leave_alone(stack, problem);
            }
        }
        let is_mixed = |it: &&Stack| it.syncs() && self.with_own_data.contains(&*it.name);
        for stack in Vec::from_iter(self.catalog.stacks.iter().filter(is_mixed)) {
            let is_its = |it: &&Place| {
                it.stacks.contains(&stack.name) && !stack.is_defined_by(&it.path) && it.contents == Contents::Files
            };
            let places = self.missing.iter().copied().filter(is_its).map(|it| self.catalog.describe(&it.path));
            let names = Vec::from_iter(places.filter(|name| !self.choice.accept.contains(name)));
            if !names.is_empty() && !self.choice.accept.contains(&stack.name) {
                let problem = format!(
                    "{0} lacks {1}, but has other data here. With those of the backup beside them, it may delete newer \
                     files on other devices. Take it down, and move all of its data away, so that all come from one night. \
                     Or name {0} in `accept`",
                    stack.name,
                    list(&names)
                );
                self.leave_alone(stack, problem);
            }
        }
    }

    /// Compares this machine with what the containers had on the saved one.
    pub(super) fn check_machine(&mut self) -> Result<()> {
        let is_new = |stack: &Stack| {
            self.missing.iter().any(|it| it.stacks.contains(&stack.name) && !self.in_new_volumes.contains(&*it.path))
        };
        let is_due = |it: &&Stack| self.trial.is_none() && (is_new(it) || !self.edited.contains(&*it.name));
        let stacks = self.catalog.stacks.iter().filter(is_due);
        let due =
            Vec::from_iter(stacks.flat_map(|it| self.containers_to_start(it).into_iter().map(move |own| (it, own))));
        if due.is_empty() {
            return Ok(());
        }
        let devices = due.iter().flat_map(|(_, it)| &it.devices).filter(|it| is_usable(it));
        let is_due = |name: &String| due.iter().any(|(stack, _)| stack.name == *name);
        let system = self.catalog.left_out.iter().filter(|it| it.why == SYSTEM && it.stacks.iter().any(is_due));
        let system = system.map(|it| &it.what).filter(|it| is_usable(it));
        let host = Host::read(self.site.lines(Host::job(devices.chain(system.clone())))?);
        let lacking = list(system.filter(|path| !host.has("device", path)));
        if !lacking.is_empty() {
            warn!(
                "containers mount {lacking} of the old host's system. Unless you put them here, Docker makes empty folders"
            );
        }
        for (stack, container) in &due {
            for difference in self.differences(&host, stack, container) {
                self.note_difference(&stack.name, format!("{} {difference}, and resume", container.name));
            }
        }
        for network in self.networks_to_create() {
            let users = due.iter().filter(|(_, it)| it.networks.iter().any(|it| it.network == network.name));
            let mut endpoints = users.clone().flat_map(|(_, it)| &it.networks).filter(|it| it.network == network.name);
            let is_fixed = endpoints.any(|it| !it.ipv4.is_empty() || !it.ipv6.is_empty());
            let is_taken = self.rival_of(network).filter(|_| is_fixed).map(|(rival, subnet)| {
                format!("the network {} has fixed addresses, and {rival} has {subnet} here. Remove that network, and resume", network.name)
            });
            let Some(problem) = lacks_card(&host, network).or(is_taken) else { continue };
            self.impossible_networks.insert(&network.name);
            match BTreeSet::from_iter(users.map(|(stack, _)| &stack.name)) {
                stacks if stacks.is_empty() => warn!("{problem}"),
                stacks => stacks.into_iter().for_each(|stack| self.note_difference(stack, problem.clone())),
            }
        }

        let settings = list(self.catalog.host.settings.difference(&host.settings));
        if !settings.is_empty() {
            let file = format!("{}/settings/daemon.json", data_folder(&self.backup.host));
            warn!(
                "/etc/docker/daemon.json had {settings}, and lacks that here. `restic dump {:.8} {file}` prints the old one",
                self.backup.id
            );
        }
        let logins = list(self.catalog.host.logins.difference(&host.root_logins));
        if !logins.is_empty() && self.plan_images().iter().any(|pull| pull.needs_registry) {
            warn!(
                "the saved host was logged in to {logins}. For private images, run `sudo docker login REGISTRY` here"
            );
        }
        Ok(())
    }

    /// Returns what a container lacks here, each with its remedy. The texts continue its name.
    fn differences(&self, host: &Host, stack: &Stack, container: &Container) -> Vec<String> {
        let edit = match stack.project.as_ref().and_then(|it| it.files.first()) {
            Some(file) => format!("change {file} once it's restored"),
            None => {
                let settings = container.settings_command().map(|command| format!(" ({command} prints its settings)"));
                format!("create the container by hand{}", String::from_iter(settings))
            }
        };
        // One that somebody has created by hand has settings of its own.
        let by_hand = self.container_now(stack, container).map(|now| Container {
            devices: container
                .devices
                .iter()
                .filter(|path| now.devices.iter().any(|it| it.path == **path))
                .cloned()
                .collect(),
            needs_gpu: now.needs_gpu(),
            published: now.published(),
            ..container.clone()
        });
        let container = by_hand.as_ref().unwrap_or(container);
        let mut all = host.lacks(&container.devices, container.needs_gpu, &container.published, &edit);
        // Only a program that listens at all addresses is sure to be in the way.
        let own = container.ports.iter().filter(|_| container.networks.iter().any(|it| it.network == "host"));
        for port in own.filter(|port| port.ends_with("/tcp") && host.is_taken("::1", port)) {
            all.push(format!("needs the port {port}, which is in use. Stop the program that `ss -lntp` shows"));
        }
        let image = stack.images.iter().find(|it| it.id == container.image_id && !self.fits(it) && it.digest.is_none());
        if let Some(image) = image.filter(|it| self.docker.image(&it.name).is_none() && !it.is_built) {
            all.push(format!(
                "has an image for {}, and no registry has it. Build {} here",
                image.architecture, image.name
            ));
        }
        all.dedup();
        all
    }

    /// Holds a stack up, unless its files have been edited: they may no longer ask for what is missing.
    fn note_difference(&mut self, stack: &str, problem: String) {
        match self.edited.contains(stack) {
            true => warn!("the files of {stack} differ from the saved ones. With those, {problem}"),
            false => self.hold_up(stack, problem),
        }
    }

    fn hold_up(&mut self, stack: &str, problem: String) {
        info!("{problem}");
        self.block([stack], problem);
    }
}

/// Says how to create a network whose network card this machine lacks.
fn lacks_card(host: &Host, network: &Network) -> Option<String> {
    let parent = network.options.get("parent")?;
    // Docker makes a VLAN such as eth0.10 by itself.
    if host.has("link", parent) || host.has("link", parent.split('.').next()?) || parent.starts_with("dm-") {
        return None;
    }
    let is_card = |name: &&str| !["lo", "docker", "br-", "veth"].iter().any(|it| name.starts_with(it));
    let arguments = network_arguments(network, true).join(" ").replace(&format!("parent={parent}"), "parent=CARD");
    Some(format!(
        "the network {name} was on the card {parent}, and this machine has {}. Run this, and resume: \
         docker network create {arguments} {name}",
        list(host.all("link").filter(is_card)),
        name = network.name
    ))
}

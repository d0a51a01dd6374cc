//! Groups a host's containers into stacks, and records how to make them again.

use std::collections::{BTreeMap, BTreeSet};

use runbook_sdk::prelude::*;

use super::Survey;
use crate::catalog::{self, Endpoint, Stack, Stored};
use crate::docker::{Container, Docker, PROJECT_LABEL, repository_of};
use crate::health::Health;
use crate::project::Project;

/// About how much larger an image is unpacked.
const COMPRESSION: u64 = 3;

impl Survey<'_> {
    /// Adds the stacks that have containers, and the networks.
    pub(super) fn list_stacks(&mut self) {
        let docker = self.docker;
        let mut groups: BTreeMap<String, Vec<&Container>> = BTreeMap::new();
        for container in &docker.containers {
            groups.entry(stack_of(docker, container)).or_default().push(container);
        }
        for (name, containers) in groups {
            if self.wishes.except.contains(&name) {
                self.leave_out(format!("the stack {name}"), crate::catalog::EXCEPTED, &BTreeSet::new());
                continue;
            }
            self.stack_of.extend(containers.iter().map(|container| (container.name.clone(), name.clone())));
            self.add_stack(name, &containers);
        }

        let is_used = |name: &String| {
            self.picture.catalog.containers().any(|(_, it)| it.networks.iter().any(|it| it.network == *name))
        };
        let networks = docker.networks.iter().filter(|network| network.scope == "local");
        let networks = networks.filter(|it| is_used(&it.name) || !it.labels.contains_key(PROJECT_LABEL));
        self.picture.catalog.networks = networks.cloned().collect();
    }

    fn add_stack(&mut self, name: String, containers: &[&Container]) {
        for container in containers.iter().filter(|container| !container.orchestrator.is_empty()) {
            let why = format!("{} runs it; its mounts are saved", container.orchestrator);
            self.leave_out(format!("the container {}", container.name), why, &[name.clone()].into());
        }
        let own: Vec<&Container> =
            containers.iter().copied().filter(|it| !it.is_one_off() && it.orchestrator.is_empty()).collect();
        // After a file has been added, only the containers that it changes have it in their labels.
        let newest =
            containers.iter().filter(|it| it.folder.starts_with('/')).max_by_key(|it| (!it.is_one_off(), &it.created));
        let mut images: Vec<catalog::Image> = own.iter().map(|container| image_of(self.docker, container)).collect();
        images.sort_by(|a, b| (&a.name, &a.id).cmp(&(&b.name, &b.id)));
        images.dedup();
        let containers =
            own.iter().map(|container| record(self.docker, container, &own, self.wishes.data_folder)).collect();
        let project = newest.map(|container| Project::of(container));
        self.picture.catalog.stacks.push(Stack { name, project, containers, images, ..Stack::default() });
    }
}

/// Describes a container, whose settings are kept below `folder`.
pub(crate) fn record(
    docker: &Docker,
    container: &Container,
    siblings: &[&Container],
    folder: &str,
) -> catalog::Container {
    let name_of = |reference: &str| docker.container(reference).map_or(reference, |it| &it.name).to_owned();
    let mut references = BTreeMap::new();
    let modes =
        [("NetworkMode", &container.network_mode), ("PidMode", &container.pid_mode), ("IpcMode", &container.ipc_mode)];
    for (key, mode) in modes {
        let owner = mode.strip_prefix("container:").map(name_of);
        references.extend(owner.map(|owner| (key.to_owned(), json!(format!("container:{owner}")))));
    }
    let lenders = container.volumes_from.iter().map(|it| it.split_once(':').unwrap_or((it, "rw")));
    if !container.volumes_from.is_empty() {
        let lenders = lenders.clone().map(|(lender, mode)| format!("{}:{mode}", name_of(lender)));
        references.insert("VolumesFrom".to_owned(), lenders.collect());
    }
    let is_dependency = |other: &&&Container| container.dependencies().any(|(service, _)| service == other.service);

    catalog::Container {
        name: container.name.clone(),
        service: container.service.clone(),
        number: container.number.clone(),
        image: container.image.clone(),
        image_id: container.image_id.clone(),
        runs: container.is_running(),
        was_unwell: container.is_running() && container.health != "starting" && Health::of(container) != Health::Well,
        has_database: false,
        settings: Some(Stored::at(format!("{folder}/settings/{}.container", container.name))),
        has_hostname: !container.id.starts_with(&container.hostname) && !references.contains_key("NetworkMode"),
        references,
        needs: container.namespace_owners().chain(lenders.map(|(lender, _)| lender)).map(name_of).collect(),
        after: siblings.iter().filter(is_dependency).map(|other| other.name.clone()).collect(),
        lacks_dependency: container.dependencies().any(|(service, _)| siblings.iter().all(|it| it.service != service)),
        networks: endpoints(docker, container),
        needs_gpu: container.needs_gpu(),
        ports: Vec::new(),
        reachable_ports: Vec::new(),
        published: container.published(),
        called_ports: Default::default(),
        devices: container.devices.iter().map(|device| device.path.clone()).collect(),
    }
}

/// Returns the name of a container's stack.
pub(crate) fn stack_of(docker: &Docker, container: &Container) -> String {
    let is_taken = docker.containers.iter().any(|other| other.project == container.name);
    match (container.project.is_empty(), is_taken) {
        (false, _) => container.project.clone(),
        (true, false) => container.name.clone(),
        (true, true) => format!("{}.container", container.name),
    }
}

fn image_of(docker: &Docker, container: &Container) -> catalog::Image {
    let image = docker.image(&container.image_id);
    let is_built = image.is_some_and(|it| !it.built_for.is_empty() && it.built_for == container.project);
    // In the containerd store, an image that has lost its tag has no digest, but its id is one.
    let by_id =
        || docker.has_containerd_store.then(|| format!("{}@{}", repository_of(&container.image), container.image_id));
    let digest = match container.image.contains('@') {
        true => Some(container.image.clone()),
        false if is_built && docker.has_containerd_store || container.image_id.contains(&container.image) => {
            image.filter(|_| !is_built).and_then(|it| it.digests.first().cloned())
        }
        false => image.and_then(|it| it.digest(&container.image).cloned()).or_else(by_id),
    };
    catalog::Image {
        name: container.image.clone(),
        id: container.image_id.clone(),
        digest,
        bytes: image.map_or(0, |image| image.bytes).saturating_mul(if docker.has_containerd_store {
            COMPRESSION
        } else {
            1
        }),
        is_built,
        architecture: image
            .filter(|it| it.architecture == docker.architecture)
            .map(|it| it.architecture.clone())
            .unwrap_or_default(),
        stored: None,
        is_superseded: docker.image(&container.image).is_some_and(|today| today.id != container.image_id),
    }
}

/// Returns a MAC address that is worth keeping. Up to version 27, Docker derives one from the IP address.
fn own_mac(docker: &Docker, network: &str, endpoint: &crate::docker::Endpoint) -> String {
    let bytes = endpoint.address.split('.').filter_map(|it| it.parse::<u8>().ok());
    let derived = bytes.fold("02:42".to_owned(), |mac, byte| format!("{mac}:{byte:02x}"));
    let can_have_one = docker.networks.iter().any(|it| it.name == network && it.driver != "ipvlan");
    if can_have_one && endpoint.mac != derived { endpoint.mac.clone() } else { String::new() }
}

fn endpoints(docker: &Docker, container: &Container) -> Vec<Endpoint> {
    let endpoint = |(network, endpoint): (&String, &crate::docker::Endpoint)| Endpoint {
        network: network.clone(),
        aliases: endpoint
            .aliases
            .iter()
            .filter(|alias| alias.len() != 12 || !container.id.starts_with(*alias))
            .cloned()
            .collect(),
        ipv4: endpoint.fixed.ipv4.clone(),
        ipv6: endpoint.fixed.ipv6.clone(),
        mac: own_mac(docker, network, endpoint),
    };
    let first = if container.network_mode == "default" { "bridge" } else { &container.network_mode };
    let mut all: Vec<Endpoint> = container.networks.iter().map(endpoint).collect();
    all.sort_by_key(|endpoint| endpoint.network != first);
    all
}

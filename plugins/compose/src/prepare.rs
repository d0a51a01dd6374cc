//! `prepare`: names what a machine lacks for some stacks, and makes the networks that they expect.

use std::collections::BTreeMap;

use runbook_sdk::prelude::*;

use crate::docker::{Container, Network};
use crate::host::Host;
use crate::jobs::{Job, Site, kit};
use crate::words::list;

/// The needs of a stack.
#[derive(Input)]
pub(crate) struct Needs {
    /// The paths of its devices.
    #[input(default)]
    devices: Vec<String>,
    /// Its ports on the host, such as "53/udp" or "192.168.1.5:80/tcp".
    #[input(default)]
    ports: Vec<String>,
    /// True if it needs an NVIDIA card.
    #[input(default = false)]
    gpu: bool,
}

/// The inputs of `prepare`.
#[derive(Input)]
pub(crate) struct Wanted {
    /// The needs of projects and containers, by their names. Those that run aren't checked.
    #[input(default)]
    stacks: BTreeMap<String, Needs>,
    /// Bridge networks, each with its subnet or with "". Existing ones stay as they are.
    #[input(default)]
    networks: BTreeMap<String, String>,
}

pub(crate) fn converge(Wanted { stacks, networks }: Wanted) -> Result<()> {
    let machine = Machine::target("host")?;
    let (site, is_outdated) = Site::even_in_a_plan(&machine, kit::DOCKER)?;
    let looks = [Host::job(stacks.values().flat_map(|it| &it.devices)), Container::job(), Job::new("look_networks")];
    let [host, containers, existing] = site.look_at(looks)?;
    // An earlier step of a plan may install Docker.
    let (containers, existing) = match is_outdated && containers.code != 0 {
        true => Default::default(),
        false => (Container::read(containers)?, existing.json::<Network>()?),
    };
    let host = Host::read(host.ok()?);
    for (name, needs) in stacks
        .iter()
        .filter(|(name, _)| !containers.iter().any(|it| it.is_running() && (it.is_of(name) || it.name == **name)))
    {
        let ports = needs
            .ports
            .iter()
            .map(|it| it.rsplit_once(':').unwrap_or(("", it)))
            .map(|it| (it.0.to_owned(), it.1.to_owned()));
        for lack in host.lacks(&needs.devices, needs.gpu, &Vec::from_iter(ports), "change its file once it's restored")
        {
            warn!("{name} {lack}");
        }
    }
    let mut missing = Vec::from_iter(networks.iter().filter(|(name, _)| !existing.iter().any(|it| it.name == **name)));
    // One without a subnet might get that of another.
    missing.sort_by_key(|it| it.1.is_empty());
    let create = |(name, subnet): &(&String, &String)| {
        Job::of("create_network", [name]).args((!subnet.is_empty()).then(|| format!("--subnet={subnet}")))
    };
    let summary = format!("create the network {}", list(missing.iter().map(|it| it.0)));
    let batch = site.in_order().change(summary, kit::DOCKER, &Vec::from_iter(missing.iter().map(create)))?;
    batch.with(|change| change.alters(["container:network"])).run_all().map(drop)
}

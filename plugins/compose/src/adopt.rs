//! `adopt`: creates and starts a container from the records that Docker has kept of it on a dead host.

use std::collections::BTreeMap;

use runbook_sdk::prelude::*;

use crate::health::{self, Health, poll};
use crate::jobs::{Job, Site, kit};

/// The container's place in a network.
#[derive(Input)]
pub(crate) struct Endpoint {
    /// The name of the network.
    name: String,
    /// Its fixed IPv4 address.
    #[input(default = "")]
    address: String,
    /// Its other names there.
    #[input(default)]
    aliases: Vec<String>,
}

/// The inputs of `adopt`.
#[derive(Input)]
pub(crate) struct Wanted {
    /// Name of the container. One that exists is only started.
    #[input(pattern = "^[A-Za-z0-9][A-Za-z0-9_.-]*$")]
    name: String,
    /// Its image.
    #[input(image = "name")]
    image: String,
    /// The folder with its `config.v2.json` and `hostconfig.json`.
    records: TargetPath,
    /// The volumes that Docker had named by chance, by their paths in the container.
    #[input(default)]
    volumes: BTreeMap<String, String>,
    /// Its networks, apart from Docker's own.
    #[input(default)]
    networks: Vec<Endpoint>,
    /// The container whose network it shares.
    network_of: Option<String>,
    /// Waits until it runs steadily and, if it has a health check, is healthy.
    #[input(default = true)]
    check_health: bool,
}

pub(crate) fn converge(wanted: Wanted) -> Result<()> {
    let (machine, name) = (Machine::target("host")?, &wanted.name);
    let site = Site::new(&machine, kit::DOCKER);
    let look = || health::look(&site).map(|(all, now)| all.into_iter().find(|it| it.name == *name).map(|it| (it, now)));
    let found = look().if_known()?.flatten().map(|it| it.0);
    if !found.as_ref().is_some_and(|it| it.is_running()) {
        let mut job = Job::default();
        if found.is_none_or(|it| it.status == "created") {
            let binds = String::from_iter(
                wanted.volumes.iter().map(|(target, volume)| format!("{},", json!(format!("{volume}:{target}")))),
            );
            let shared =
                wanted.network_of.iter().map(|it| format!(",\"NetworkMode\":{}", json!(format!("container:{it}"))));
            job.add("adopt_container", [name, &wanted.image, &*wanted.records, &binds, &String::from_iter(shared)]);
            for it in &wanted.networks {
                job = job.then("rejoin_network").args(
                    [&it.name, name, &format!("--ip={}", it.address)][..2 + usize::from(!it.address.is_empty())].iter(),
                );
                job = job.args(it.aliases.iter().map(|alias| format!("--alias={alias}")));
            }
        }
        let (batch, filter) = (
            site.long_change(
                format!("start the container {name}"),
                kit::DOCKER,
                &[job.then("start_containers").arg(name)],
            )?,
            [format!("name=^{name}$")],
        );
        if !batch.undo(Job::of("stop_matching", &filter), Job::of("look_running", &filter))?.run_all()? {
            return Ok(());
        }
    }
    let mut health = Health::Well;
    poll(Period::minutes(9), || {
        let (container, now) = look()?.context(format!("there is no container {name}"))?;
        health = if wanted.check_health { Health::after(&container, Period::seconds(5), now) } else { Health::Well };
        Ok(health.complaint().filter(|_| !matches!(health, Health::Dead(_))).map(str::to_owned))
    })?;
    health.complaint().map_or(Ok(()), |why| Err(Error::failed(format!("{why}: `docker logs {name}` says why"))))
}

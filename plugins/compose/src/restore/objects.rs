//! Creates the missing volumes and networks, before any container needs them.

use std::collections::BTreeMap;
use std::net::IpAddr;

use runbook_sdk::prelude::*;

use super::Restore;
use super::order::Unit;
use crate::catalog::Volume;
use crate::docker::{Network, PROJECT_LABEL};
use crate::jobs::{Job, kit};
use crate::words::named;

impl<'a> Restore<'a> {
    pub(super) fn volumes_to_create(&self) -> Vec<&'a Volume> {
        let is_due =
            |it: &&Volume| it.arguments.is_some() && it.anonymous.is_none() && self.docker.volume(&it.name).is_none();
        self.catalog.volumes.iter().filter(is_due).collect()
    }

    /// Returns the missing networks. All are made before the first stack starts, with their old subnets: otherwise,
    /// Docker might give away a subnet that a later stack asks for.
    pub(super) fn networks_to_create(&self) -> Vec<&'a Network> {
        let is_left_to_compose = |network: &Network| {
            let owner = network.labels.get(PROJECT_LABEL).and_then(|project| self.catalog.stack(project));
            owner.is_some_and(|stack| self.edited.contains(stack.name.as_str()))
        };
        let is_missing = |network: &Network| !self.docker.networks.iter().any(|it| it.name == network.name);
        self.catalog
            .networks
            .iter()
            .filter(|it| {
                is_missing(it) && !is_left_to_compose(it) && !self.impossible_networks.contains(it.name.as_str())
            })
            .collect()
    }

    pub(super) fn create_volumes_and_networks(&mut self) -> Result<()> {
        let is_fetched = |volume: &&Volume| !volume.options.as_ref().is_some_and(|it| self.staging.has_failed(it));
        let volumes: Vec<&Volume> = self.volumes_to_create().into_iter().filter(is_fetched).collect();
        let mut networks = self.networks_to_create();
        // One that gets other addresses comes last, or it might get those of another.
        networks.sort_by_key(|network| self.rival_of(network).is_some());
        let has_rival = networks.last().is_some_and(|it| self.rival_of(it).is_some());
        let site = if has_rival { self.site.in_order() } else { self.site.clone() };
        let mut jobs: Vec<Job> = volumes.iter().map(|volume| self.volume_job(volume)).collect();
        jobs.extend(networks.iter().map(|network| self.network_job(network)));

        let volume_names = named("volume", &Vec::from_iter(volumes.iter().map(|volume| &volume.name)));
        let network_names = named("network", &Vec::from_iter(networks.iter().map(|network| &network.name)));
        let parts: Vec<String> = volume_names.into_iter().chain(network_names).collect();
        let facets = volumes
            .iter()
            .map(|volume| format!("container:volume:{}", volume.name))
            .chain(["container:network".to_owned()]);
        let batch = site.change(format!("create {}", parts.join(" and ")), kit::DOCKER, &jobs)?;
        let mut results = self.make(batch.with(|change| change.alters(facets)))?.into_iter();
        for (volume, ended) in volumes.iter().zip(results.by_ref()) {
            if let Some(why) = ended.failure() {
                self.block(&volume.stacks, format!("the volume {} can't be created: {why}", volume.name));
            }
        }
        for (network, ended) in networks.iter().zip(results) {
            let users =
                self.catalog.containers().filter(|(_, it)| it.networks.iter().any(|it| it.network == network.name));
            if let Some(why) = ended.failure() {
                let problem =
                    format!("the network {} can't be created: {why}. Create it by hand, and resume", network.name);
                self.block(users.map(|(stack, _)| &stack.name), problem);
            }
        }
        if self.has_changed { self.refresh() } else { Ok(()) }
    }

    fn volume_job(&self, volume: &Volume) -> Job {
        // A sandbox reaches no share, so an empty volume stands in for it.
        let stands_in = self.trial.is_some() && volume.is_foreign;
        let options = volume.options.as_ref().filter(|_| !stands_in).and_then(|options| self.staging.get(options));
        let arguments = volume.arguments.iter().flatten().filter(|it| !stands_in || it.starts_with("--label="));
        let Some(options) = options else {
            return Job::new("create_volume").args(arguments).arg("--").arg(&volume.name);
        };
        // Options may have a password, so they don't go on a command line.
        Job::new("create_volume_with_options").arg(options).arg(members(&volume_request(volume)))
    }

    /// Returns the calls that take a unit's fixed addresses from restored containers that have got them by chance.
    pub(super) fn free_addresses(&self, unit: &Unit<'a>) -> Job {
        let mut job = Job::default();
        for fixed in unit.containers.iter().flat_map(|it| &it.networks).filter(|it| !it.ipv4.is_empty()) {
            for now in self.catalog.containers().filter_map(|(stack, saved)| self.container_now(stack, saved)) {
                let own =
                    now.networks.get(&fixed.network).filter(|it| it.address == fixed.ipv4 && it.fixed.ipv4.is_empty());
                let Some(own) = own else { continue };
                job = job
                    .then("make_way")
                    .args([&fixed.network, &now.name])
                    .args(own.aliases.iter().map(|it| format!("--alias={it}")));
            }
        }
        job
    }

    /// Returns the name and the subnet of a network that has some of the same addresses here.
    pub(super) fn rival_of(&self, network: &Network) -> Option<(&String, &String)> {
        let mut taken = self.docker.networks.iter().flat_map(|it| it.subnets.iter().map(|own| (&it.name, &own.subnet)));
        taken.find(|(_, taken)| network.subnets.iter().any(|it| overlap(&it.subnet, taken)))
    }

    fn network_job(&self, network: &Network) -> Job {
        let rival = self.rival_of(network);
        if let Some((rival, subnet)) = rival {
            warn!("the network {} gets other addresses, since {rival} has {subnet} here", network.name);
        }
        Job::new("create_network").arg(&network.name).args(network_arguments(network, rival.is_none()))
    }
}

/// Returns the request that creates a volume through Docker's API, without its options.
pub(crate) fn volume_request(volume: &Volume) -> Value {
    let mut arguments = volume.arguments.iter().flatten();
    let labels = arguments.clone().filter_map(|it| it.strip_prefix("--label=")?.split_once('='));
    let driver = arguments.find_map(|argument| argument.strip_prefix("--driver="));
    json!({ "Name": volume.name, "Driver": driver, "Labels": BTreeMap::from_iter(labels) })
}

/// Returns a JSON object without its braces.
pub(crate) fn members(object: &Value) -> String {
    object.to_string().strip_circumfix('{', '}').unwrap_or_default().to_owned()
}

pub(crate) fn network_arguments(network: &Network, with_subnets: bool) -> Vec<String> {
    let mut words = vec![format!("--driver={}", network.driver)];
    let switches = [("--ipv6", network.ipv6), ("--internal", network.internal), ("--attachable", network.attachable)];
    words.extend(switches.into_iter().filter(|(_, is_on)| *is_on).map(|(switch, _)| switch.to_owned()));
    // Compose replaces a network whose hash differs, which it may in another version.
    let labels = network.labels.iter().filter(|(key, _)| *key != "com.docker.compose.config-hash");
    words.extend(labels.map(|(key, value)| format!("--label={key}={value}")));
    words.extend(network.options.iter().map(|(key, value)| format!("--opt={key}={value}")));
    for subnet in network.subnets.iter().filter(|_| with_subnets) {
        // Some versions report the gateway with the length of its prefix.
        let gateway = subnet.gateway.split('/').next().unwrap_or_default();
        let given = [("subnet", subnet.subnet.as_str()), ("gateway", gateway), ("ip-range", &subnet.range)];
        words.extend(given.into_iter().filter(|(_, it)| !it.is_empty()).map(|(key, value)| format!("--{key}={value}")));
        words.extend(subnet.auxiliary_addresses.iter().map(|(key, value)| format!("--aux-address={key}={value}")));
    }
    words
}

/// True if two subnets, such as 172.18.0.0/16, have addresses in common.
fn overlap(one: &str, other: &str) -> bool {
    let parse = |subnet: &str| {
        let (address, length) = subnet.split_once('/')?;
        let length: u32 = length.parse().ok()?;
        match address.parse().ok()? {
            IpAddr::V4(address) => Some((address.to_ipv6_mapped().to_bits(), length.saturating_add(96))),
            IpAddr::V6(address) => Some((address.to_bits(), length)),
        }
    };
    parse(one)
        .zip(parse(other))
        .is_some_and(|((a, a_length), (b, b_length))| (a ^ b).leading_zeros() >= a_length.min(b_length))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subnets_overlap_if_one_contains_the_other() {
        assert!(overlap("172.18.0.0/16", "172.18.5.0/24") && overlap("fd00::/48", "fd00:0:0:1::/64"));
        assert!(!overlap("172.18.0.0/16", "172.19.0.0/16") && !overlap("10.0.0.0/8", "fd00::/8") && !overlap("", ""));
    }
}

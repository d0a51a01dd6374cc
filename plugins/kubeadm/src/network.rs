//! Reads what a machine reports about its networks and the shared address.

use std::net::Ipv4Addr;

use runbook_sdk::prelude::*;

const NETWORK: &str = include_str!("../scripts/network.sh");

pub(crate) fn network<'a>(machine: &'a Machine, verb: &str, words: &[&str]) -> Cmd<'a> {
    machine.cmd(["sh", "-c", NETWORK, verb]).args(words.iter().copied()).privileged()
}

/// A range of IPv4 addresses.
#[derive(Debug, Clone, Copy)]
pub(crate) struct AddressRange {
    start: Ipv4Addr,
    prefix: u32,
}

impl AddressRange {
    /// Parses "10.244.0.0/16", or a single address.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (start, prefix) = text.split_once('/').unwrap_or((text, "32"));
        Some(Self { start: start.parse().ok()?, prefix: prefix.parse().ok().filter(|bits| *bits <= 32)? })
    }

    pub(crate) fn overlaps(self, other: Self) -> bool {
        (self.start.to_bits() ^ other.start.to_bits()).leading_zeros() >= self.prefix.min(other.prefix)
    }
}

/// The network and the programs of a machine.
#[derive(Debug, Clone, Default)]
pub(crate) struct Setup {
    pub(crate) host: String,
    /// The destinations of its routes, without those of an earlier cluster's pods, which go away at the next boot.
    pub(crate) networks: Vec<String>,
    /// True if it has a keepalived.conf.
    pub(crate) has_keepalived: bool,
    /// True if that file has the shared address.
    pub(crate) shares: bool,
    /// The numbers of the groups in that file.
    pub(crate) router_ids: Vec<String>,
    pub(crate) keepalived_runs: bool,
    pub(crate) containerd_runs: bool,
    /// The version of its kubeadm.
    pub(crate) kubeadm: Option<String>,
    /// The address and port at which its cluster's control plane is reached.
    pub(crate) endpoint: Option<String>,
}

impl Setup {
    pub(crate) fn of(machine: &Machine, address: &str) -> Result<Self> {
        Ok(Self::parse(machine.name(), &network(machine, "facts", &[address]).observe()?.ok()?.text()))
    }

    pub(crate) fn parse(host: String, text: &str) -> Self {
        let mut setup = Self { host, ..Self::default() };
        let is_for_pods = |route: &str| {
            ["cilium", "cni", "flannel", "kube", "lxc"].iter().any(|device| route.contains(&format!(" dev {device}")))
        };
        for line in text.lines() {
            match line.split_once(' ').unwrap_or((line, "")) {
                ("route", route) if !is_for_pods(route) => {
                    setup.networks.extend(route.split(' ').next().map(str::to_owned));
                }
                ("keepalived", _) => setup.has_keepalived = true,
                ("shares", _) => setup.shares = true,
                ("router-id", number) => setup.router_ids.push(number.to_owned()),
                ("keepalived-runs", _) => setup.keepalived_runs = true,
                ("containerd-runs", _) => setup.containerd_runs = true,
                ("kubeadm", version) => setup.kubeadm = Some(version.to_owned()),
                ("endpoint", endpoint) => setup.endpoint = Some(endpoint.to_owned()),
                _ => {}
            }
        }
        setup
    }
}

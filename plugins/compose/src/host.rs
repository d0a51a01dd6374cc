//! The facts about a Docker host that its containers depend on, besides their data.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};

use runbook_sdk::prelude::*;

use crate::jobs::Job;

/// The programs that reveal containers outside of root's Docker, each with its word for `except` and its name.
const OTHER_ENGINES: [(&str, &str, &str); 2] =
    [("conmon", "podman", "Podman"), ("rootlesskit", "rootless", "rootless Docker")];

/// A host's facts. Catalogs store those that a new host can't find out.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Host {
    /// The keys in its daemon.json.
    pub(crate) settings: BTreeSet<String>,
    /// The registries that anybody is logged in to.
    pub(crate) logins: BTreeSet<String>,
    /// The type and the source of each share, by its mount point.
    pub(crate) shares: BTreeMap<String, (String, String)>,
    #[serde(skip)]
    pub(crate) root_logins: BTreeSet<String>,
    /// The other lines of `look_host`.
    #[serde(skip)]
    facts: BTreeSet<String>,
}

impl Host {
    pub(crate) fn job(devices: impl IntoIterator<Item = impl AsRef<str>>) -> Job {
        Job::of("look_host", devices)
    }

    pub(crate) fn read(lines: Vec<String>) -> Self {
        let mut host = Self::default();
        for line in lines {
            match line.split(' ').collect::<Vec<_>>()[..] {
                ["setting", key] => host.settings.extend([key.to_owned()]),
                ["login", file, registry] => {
                    host.logins.insert(registry.to_owned());
                    host.root_logins.extend(file.starts_with("/root/").then(|| registry.to_owned()));
                }
                ["share", point, kind, source] => {
                    let [point, kind, source] = [point, kind, source].map(|it| it.replace(r"\040", " "));
                    host.shares.insert(point, (kind, source));
                }
                _ => host.facts.extend([line]),
            }
        }
        host
    }

    /// True if it has a `device`, a `link`, an `address` or a `gpu` of this name.
    pub(crate) fn has(&self, kind: &str, name: &str) -> bool {
        self.facts.contains(&format!("{kind} {name}"))
    }

    pub(crate) fn all<'h>(&'h self, kind: &'h str) -> impl Iterator<Item = &'h str> {
        self.facts.iter().filter_map(move |line| line.strip_prefix(kind)?.strip_prefix(' '))
    }

    /// Says what it lacks for a container, each with its remedy. The texts continue the container's name.
    pub(crate) fn lacks(
        &self,
        devices: &[String],
        needs_gpu: bool,
        published: &[(String, String)],
        edit: &str,
    ) -> Vec<String> {
        let mut all = Vec::new();
        for device in devices.iter().filter(|it| crate::paths::is_usable(it) && !self.has("device", it)) {
            all.push(format!("needs the device {device}. Plug it in, or {edit}"));
        }
        if needs_gpu && !self.has("gpu", "nvidia") {
            all.push(format!("needs an NVIDIA card. Install its driver and nvidia-container-toolkit, or {edit}"));
        }
        for (address, port) in published {
            let is_foreign =
                address.parse::<std::net::Ipv4Addr>().is_ok_and(|it| !it.is_unspecified() && !it.is_loopback());
            if is_foreign && self.all("address").next().is_some() && !self.has("address", address) {
                all.push(format!("listens at {address}. Give this machine that address, or {edit}"));
            } else if self.is_taken(address, port) {
                let remedy = match port.split('/').next().unwrap_or_default() {
                    "53" => {
                        "On Ubuntu, set DNSStubListener=no in /etc/systemd/resolved.conf, and restart systemd-resolved"
                            .to_owned()
                    }
                    number => format!("Stop the program that `ss -lntup sport = :{number}` shows"),
                };
                all.push(format!("needs the port {port}, which is in use. {remedy}, or {edit}"));
            }
        }
        all
    }

    /// True if nothing can listen on a port, such as "53/udp", at an address. An empty one stands for all.
    pub(crate) fn is_taken(&self, address: &str, port: &str) -> bool {
        let wanted = address.parse::<IpAddr>().ok().filter(|it| !it.is_unspecified());
        self.sockets(port).any(|own| match (wanted, u128::from_str_radix(own, 16)) {
            (None, _) | (_, Ok(0)) => true,
            (Some(IpAddr::V4(wanted)), Ok(own)) => {
                u32::try_from(own).is_ok_and(|it| Ipv4Addr::from(it.to_ne_bytes()) == wanted)
            }
            _ => false,
        })
    }

    /// Returns the addresses at which a port is in use, as the kernel writes them.
    fn sockets<'h>(&'h self, port: &'h str) -> impl Iterator<Item = &'h str> {
        self.all("socket").filter_map(move |line| {
            let (protocol, (address, number)) =
                line.split_once(' ').and_then(|it| Some((it.0, it.1.split_once(':')?)))?;
            (format!("{}/{protocol}", u16::from_str_radix(number, 16).ok()?) == port).then_some(address)
        })
    }

    /// Returns the engines with running containers that no backup has, each with its word for `except`.
    pub(crate) fn other_engines(&self) -> impl Iterator<Item = (&'static str, &'static str)> {
        OTHER_ENGINES
            .into_iter()
            .filter(|(program, ..)| self.has("program", program))
            .map(|(_, word, name)| (word, name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_is_taken_at_its_own_address_and_at_all() {
        let host = Host::read(["socket udp 3500007F:0035", "socket tcp 00000000:0050"].map(str::to_owned).into());
        for (address, port, is_taken) in [
            ("", "53/udp", true),
            ("127.0.0.53", "53/udp", true),
            ("192.0.2.1", "53/udp", false),
            ("", "53/tcp", false),
            ("192.0.2.1", "80/tcp", true),
        ] {
            assert_eq!(host.is_taken(address, port), is_taken, "{address} {port}");
        }
    }
}

//! The ports on which containers listen. A restored container only works if it listens as it did.

use runbook_sdk::prelude::*;

use crate::catalog;
use crate::docker::Container;
use crate::jobs::{Job, Site};

/// Ports from here on are chosen by chance.
const FIRST_RANDOM_PORT: u16 = 32768;

/// The lines of `look_listeners`.
#[derive(Default)]
pub(crate) struct Listeners(pub(crate) Vec<String>);

impl Listeners {
    pub(crate) fn job() -> Job {
        Job::new("look_listeners")
    }

    /// Asks the host, if any of these containers has to listen.
    pub(crate) fn look<'c>(site: &Site<'_>, mut saved: impl Iterator<Item = &'c catalog::Container>) -> Result<Self> {
        if saved.any(|it| !it.ports.is_empty()) { site.lines(Self::job()).map(Self) } else { Ok(Self::default()) }
    }

    /// True if the container's processes were found.
    pub(crate) fn has_seen(&self, container: &Container) -> bool {
        self.0.contains(&container.id)
    }

    /// True if the container's network has a connection to such a port, or had one a moment ago.
    pub(crate) fn has_call(&self, container: &Container, port: &str) -> bool {
        self.0.contains(&format!("call {} {port}", container.id))
    }

    /// Returns a container's ports, each with true if it isn't bound to a loopback address.
    fn of(&self, container: &Container) -> impl Iterator<Item = (&str, bool)> {
        let own = self.0.iter().filter_map(|line| line.strip_prefix(&container.id)?.strip_prefix(' ')?.split_once(' '));
        own.map(|(port, address)| (port, !is_loopback(address)))
    }

    /// Records the open ports that a container declares. If there are none, the lowest one of TCP: others may come and go.
    pub(crate) fn record(&self, container: &Container, saved: &mut catalog::Container) {
        let declared = container.exposed.keys().filter(|port| self.of(container).any(|it| it.0 == *port));
        saved.ports = declared.cloned().collect();
        let lowest = self.of(container).filter_map(|(port, _)| port.strip_suffix("/tcp")?.parse::<u16>().ok()).min();
        let lowest = lowest.filter(|port| saved.ports.is_empty() && *port < FIRST_RANDOM_PORT);
        saved.ports.extend(lowest.map(|port| format!("{port}/tcp")));
        let reachable = saved.ports.iter().filter(|port| self.of(container).any(|it| it == (port, true)));
        saved.reachable_ports = reachable.cloned().collect();
    }

    /// Says on which saved port a container doesn't listen as it did. If it `may_have_moved`, any port will do.
    pub(crate) fn complaint(
        &self,
        saved: &catalog::Container,
        now: &Container,
        may_have_moved: bool,
    ) -> Option<String> {
        saved.ports.iter().find_map(|port| {
            match self.of(now).filter(|it| may_have_moved || it.0 == port).map(|it| it.1).max() {
                None => Some(format!("{} doesn't listen on {port}", now.name)),
                Some(false) if saved.reachable_ports.contains(port) => {
                    Some(format!("{} listens on {port} only at localhost", now.name))
                }
                Some(_) => None,
            }
        })
    }
}

/// True for a loopback address as /proc/net has it on a little-endian host: words of 32 bits in hexadecimal.
fn is_loopback(address: &str) -> bool {
    let four = address.trim_prefix("0000000000000000FFFF0000");
    four.len() == 8 && four.ends_with("7F") || address == "00000000000000000000000001000000"
}

#[cfg(test)]
mod tests {
    use super::*;

    fn dns() -> Container {
        serde_json::from_value(json!({ "id": "c", "name": "dns", "exposed": { "53/udp": {}, "67/udp": {} } })).unwrap()
    }

    fn listeners(ports: &[&str], address: &str) -> Listeners {
        Listeners(ports.iter().map(|port| format!("c {port} {address}")).collect())
    }

    fn saved(ports: &[&str], address: &str) -> catalog::Container {
        let mut saved = catalog::Container::default();
        listeners(ports, address).record(&dns(), &mut saved);
        saved
    }

    #[test]
    fn only_ports_that_last_are_required() {
        assert_eq!(saved(&["53/udp", "4711/tcp"], "00000000").ports, ["53/udp"]);
        assert_eq!(saved(&["8123/tcp", "21064/tcp", "1900/udp"], "00000000").ports, ["8123/tcp"]);
        assert!(saved(&["40000/tcp"], "00000000").ports.is_empty());
    }

    #[test]
    fn localhost_does_not_stand_for_a_port_that_others_reached() {
        let works =
            |before, now| listeners(&["53/udp"], now).complaint(&saved(&["53/udp"], before), &dns(), false).is_none();
        for local in ["0100007F", "00000000000000000000000001000000", "0000000000000000FFFF00000100007F"] {
            assert!(!works("00000000", local) && works(local, local) && works(local, "00000000"), "{local}");
        }
    }
}

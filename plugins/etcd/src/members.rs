//! Compares the hosts of a restore with the members that the snapshot lists.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use runbook_sdk::prelude::*;

use crate::facts::Facts;
use crate::survey::Host;

/// A member, as etcd's bucket `members` has it.
#[derive(Debug, Clone, Deserialize)]
pub(crate) struct SavedMember {
    #[serde(rename = "peerURLs", default)]
    peers: Vec<String>,
    #[serde(rename = "clientURLs", default)]
    clients: Vec<String>,
}

/// The members of a restored cluster.
#[derive(Debug, Default)]
pub(crate) struct Roster {
    /// The address of each host for the other members.
    pub(crate) peers: BTreeMap<String, String>,
    /// The address of each host for clients, where the snapshot has it.
    pub(crate) endpoints: BTreeMap<String, String>,
    /// The addresses of the snapshot's members that none of the hosts is.
    pub(crate) left_out: Vec<String>,
}

/// Returns the scheme, the host and the port of an address.
fn parts(url: &str) -> Result<(&str, &str, u16)> {
    let split = |(scheme, rest)| {
        let (host, port) = str::trim_end_matches(rest, '/').rsplit_once(':')?;
        Some((scheme, host.trim_matches(['[', ']']), port.parse().ok()?))
    };
    let found = url.split_once("://").and_then(split);
    found.ok_or_else(|| Error::invalid(format!("{url} isn't an address such as https://192.168.1.11:2380")))
}

/// Returns the IP addresses that a host finds for the name in an address.
fn resolve(host: &Host<'_>, url: &str) -> Result<Vec<IpAddr>> {
    let (_, name, _) = parts(url)?;
    if let Ok(address) = name.parse() {
        return Ok(vec![address]);
    }
    Ok(Facts::gather(host.machine, "resolve", &[name])?.all("address").filter_map(|it| it.parse().ok()).collect())
}

fn is_own(host: &Host<'_>, url: &str) -> Result<bool> {
    let own = Vec::from_iter(host.facts.all("address").filter_map(|it| it.parse::<IpAddr>().ok()));
    Ok(resolve(host, url)?.iter().any(|address| address.is_loopback() || own.contains(address)))
}

impl Roster {
    /// Finds each host among the saved members, unless `given` has its address. Refuses addresses at which the members
    /// wouldn't find each other, and a member that is left out although it still runs.
    pub(crate) fn find(hosts: &[Host<'_>], saved: &[SavedMember], given: &BTreeMap<String, String>) -> Result<Self> {
        if let Some(name) = given.keys().find(|name| hosts.iter().all(|host| host.name != **name)) {
            invalid!("`members` names {name}, which isn't one of the step's hosts. Leave a lost member out of both");
        }
        let listed = BTreeMap::from_iter(saved.iter().filter_map(|it| Some((it.peers.first()?.as_str(), it))));
        let all = Vec::from_iter(listed.keys().copied()).join(", ");
        ensure!(!listed.is_empty(), "the snapshot lists no members, so they can't be compared");
        let (mut roster, mut found) = (Self::default(), BTreeSet::new());
        for host in hosts {
            let (name, mut own) = (&host.name, Vec::new());
            for url in listed.keys().filter(|url| !found.contains(*url)) {
                own.extend(is_own(host, url)?.then_some(*url));
            }
            let Some(peer) = given.get(name).map(String::as_str).or(own.first().copied()) else {
                conflict!(
                    "{name} is none of the snapshot's members: {all}. If it has a new address, give that in `members`"
                );
            };
            let scheme = format!("{}://", parts(peer)?.0);
            ensure!(listed.keys().any(|url| url.starts_with(&scheme)), "{peer} doesn't begin like the saved {all}");
            for other in hosts {
                ensure!(!resolve(other, peer)?.is_empty(), "{} can't resolve the name in {peer}", other.name);
            }
            ensure!(is_own(host, peer)?, "{peer} isn't an address of {name}");
            let endpoint = listed.get(peer).and_then(|member| member.clients.first());
            roster.endpoints.extend(endpoint.map(|url| (name.clone(), url.clone())));
            roster.peers.insert(name.clone(), peer.to_owned());
            found.extend(own);
        }
        roster.left_out = listed.keys().filter(|url| !found.contains(*url)).map(|url| (*url).to_owned()).collect();
        hosts.iter().take(1).try_for_each(|host| roster.require_silence(host))?;
        Ok(roster)
    }

    fn require_silence(&self, host: &Host<'_>) -> Result<()> {
        for url in &self.left_out {
            let (_, name, port) = parts(url)?;
            if host.machine.tcp(name, port, Period::seconds(3))? {
                conflict!(
                    "the member at {url} still runs, and would go on with other data. Add its host, or stop its etcd for good"
                );
            }
        }
        Ok(())
    }
}

/// Warns of the saved members that a restore with these addresses goes on without.
pub(crate) fn warn_of_left_out(saved: &[SavedMember], given: &BTreeMap<String, String>) {
    let peers = BTreeSet::from_iter(saved.iter().filter_map(|member| member.peers.first()));
    let left_out = Vec::from_iter(peers.into_iter().filter(|url| given.values().all(|it| it != *url)).cloned());
    if !left_out.is_empty() {
        warn!("`members` lacks {} of the snapshot. No etcd with the earlier data may run there", left_out.join(", "));
    }
}

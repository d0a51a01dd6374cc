//! `publish`: points a DNS name to the addresses of a site.

use std::collections::BTreeSet;
use std::net::IpAddr;

use runbook_sdk::prelude::*;

const DNS: &str = include_str!("../scripts/dns.sh");

/// The `with` of the step.
#[derive(Input)]
pub(crate) struct Wanted {
    /// The name server, which takes updates with a TSIG key.
    #[input(pattern = "^[A-Za-z0-9:][A-Za-z0-9.:-]*$")]
    server: String,
    /// The zone, such as "example.org.".
    #[input(pattern = "^[A-Za-z0-9_][A-Za-z0-9._-]*$")]
    zone: String,
    /// The name, such as "blog.example.org.".
    #[input(pattern = "^[A-Za-z0-9_*][A-Za-z0-9._-]*$")]
    name: String,
    /// The file with the key, in the format of `tsig-keygen`.
    key: String,
    /// The IPv4 and IPv6 addresses that the name gets.
    #[input(default)]
    addresses: Vec<String>,
    /// The addresses of the site that it leaves. If neither site has one of IPv6, the AAAA records stay.
    #[input(default)]
    instead_of: Vec<String>,
    /// The address to take if `addresses` is empty. A private one is refused for a name that has only public ones.
    #[input(default)]
    fallback: String,
    /// Only checks the addresses, and that the server takes the key.
    #[input(default = false)]
    check_only: bool,
}

type Addresses = BTreeSet<IpAddr>;

pub(crate) fn converge(wanted: Wanted) -> Result<()> {
    let (machine, Wanted { server, zone, name, key, .. }) = (Machine::target("host")?, &wanted);
    let facet = [format!("dns:{name}")];
    let dns = |verb: &str| machine.cmd(["sh", "-c", DNS, verb, server, zone, name, key]);
    let seen = dns("look").reads(&facet).observe()?;
    ensure!(
        seen.success(),
        "the name server {server} doesn't answer, or doesn't take the key in {key}. Correct that, or change the name yourself"
    );
    let present = Addresses::from_iter(seen.lines().iter().filter_map(|line| line.parse::<IpAddr>().ok()));
    let new = choose(&wanted, &present)?;
    if !wanted.addresses.iter().chain([&wanted.fallback]).any(|it| it.contains(':')) && new.iter().any(IpAddr::is_ipv6)
    {
        warn!("{name} keeps its AAAA records, since no site lists an address of IPv6");
    }
    if wanted.check_only || new == present {
        return Ok(());
    }
    let words = |all: &Addresses| Vec::from_iter(all.iter().map(IpAddr::to_string));
    let change = dns("set").args(words(&new)).change(format!("point {name} to {}", words(&new).join(", ")));
    change.undo(dns("set").args(words(&present))).checked_by(dns("look")).alters(&facet).run()?;
    Ok(())
}

/// Returns all addresses that the name has afterwards.
fn choose(wanted: &Wanted, present: &Addresses) -> Result<Addresses> {
    let parse = |word: &String| word.trim().parse::<IpAddr>().ok().context(format!("{word:?} isn't an IP address"));
    let (name, others) = (&wanted.name, wanted.instead_of.iter().map(parse).collect::<Result<Addresses>>()?);
    let mut new = wanted.addresses.iter().map(parse).collect::<Result<Addresses>>()?;
    if new.is_empty() {
        let advice = "Give the site's public addresses; in dr-site.toml, as `public`";
        let guess =
            parse(&wanted.fallback).map_err(|error| Error::invalid(format!("{}. {advice}", error.message())))?;
        let is_public = !present.is_empty() && !present.iter().any(is_private);
        ensure!(!(is_public && is_private(&guess)), "{name} is public, and visitors can't reach {guess}. {advice}");
        new.insert(guess);
    }
    if !new.iter().chain(&others).any(IpAddr::is_ipv6) {
        new.extend(present.iter().filter(|it| it.is_ipv6()));
    }
    Ok(new)
}

fn is_private(address: &IpAddr) -> bool {
    match address {
        // Tailscale and some providers use 100.64.0.0/10.
        IpAddr::V4(it) => it.is_private() || it.is_loopback() || matches!(it.octets(), [100, 64..128, ..]),
        IpAddr::V6(it) => it.is_unique_local() || it.is_loopback(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(present: &str, with: &Value) -> Result<String> {
        let mut inputs = json!({ "server": "ns", "zone": "z", "name": "blog", "key": "k", "fallback": "192.168.1.10" });
        inputs.as_object_mut().unwrap().extend(with.as_object().unwrap().clone());
        let present = present.split_whitespace().map(|it| it.parse().unwrap()).collect();
        let new = choose(&serde_json::from_value(inputs).unwrap(), &present)?;
        Ok(Vec::from_iter(new.iter().map(IpAddr::to_string)).join(" "))
    }

    #[test]
    fn a_name_gets_the_addresses_of_one_site() {
        let both = "198.51.100.7 2001:db8::7";
        let standby = json!({ "addresses": ["2001:DB8:0::9", "203.0.113.9"] });
        assert_eq!(after(both, &standby).unwrap(), "203.0.113.9 2001:db8::9");
        let old = json!({ "addresses": ["203.0.113.9"], "instead_of": ["2001:db8::7"] });
        assert_eq!(after(both, &old).unwrap(), "203.0.113.9");
        assert_eq!(after(both, &json!({ "fallback": "203.0.113.9" })).unwrap(), "203.0.113.9 2001:db8::7");
    }

    #[test]
    fn a_public_name_only_gets_a_private_address_on_request() {
        assert!(after("203.0.113.9", &json!({})).unwrap_err().message().contains("can't reach 192.168.1.10"));
        assert_eq!(after("203.0.113.9", &json!({ "addresses": ["10.0.0.1"] })).unwrap(), "10.0.0.1");
        assert_eq!(after("10.0.0.1", &json!({})).unwrap(), "192.168.1.10");
    }
}

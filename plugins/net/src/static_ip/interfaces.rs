//! `/etc/network/interfaces`, as ifupdown reads it: Debian's servers and Proxmox have it.
//!
//! One more address is a line `up` in what a person wrote of the interface, so that it comes after the machine's own address, and that one
//! stays what others see. Everything that is not about addresses stays as it is.
//!
//! The file is parsed here, without a crate, because the edit has to keep comments, order and unknown options.

use std::fmt::Write as _;
use std::net::Ipv4Addr;
use std::ops::Range;

use runbook_sdk::prelude::*;

use super::input::{Address, Mode};
use super::netplan::{FileChange, Wanted};

const MAIN: &str = "/etc/network/interfaces";
/// What `look.sh` puts in the place of a secret.
const HIDDEN: &str = "(hidden)";
/// Options that an address brings along, and those of a lease.
const OF_ADDRESSES: [&str; 12] = [
    "address",
    "netmask",
    "broadcast",
    "network",
    "gateway",
    "pointopoint",
    "dns-nameservers",
    "dns-nameserver",
    "hostname",
    "leasehours",
    "leasetime",
    "client",
];

/// The files of ifupdown.
#[derive(Debug, Default)]
pub(super) struct Interfaces {
    /// By path.
    files: Vec<(String, String)>,
    /// ifupdown2 changes an interface as it is; the older one takes it down before.
    pub(super) reloads: bool,
}

/// What a file says of an interface's IPv4.
struct Stanza<'a> {
    path: &'a str,
    lines: Vec<&'a str>,
    /// From `iface` to its last option.
    at: Range<usize>,
    method: &'a str,
}

/// What it gives the interface.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Given {
    pub(super) address: Option<Address>,
    pub(super) gateway: Option<Ipv4Addr>,
    pub(super) nameservers: Vec<Ipv4Addr>,
}

impl Interfaces {
    /// Those that ifupdown reads of what `look.sh` found.
    pub(super) fn new(found: impl Iterator<Item = (String, String)>, reloads: bool) -> Self {
        let mut files: Vec<(String, String)> = found.collect();
        let main = files.iter().find(|(path, _)| path == MAIN);
        let is_sourced = main.is_some_and(|(_, text)| {
            text.lines().any(|line| line.trim_start().starts_with("source") && line.contains("interfaces.d"))
        });
        files.retain(|(path, _)| path == MAIN || is_sourced);
        Self { files, reloads }
    }

    fn stanzas(&self, interface: &str) -> Vec<Stanza<'_>> {
        let mut found = Vec::new();
        for (path, text) in &self.files {
            let lines: Vec<&str> = text.lines().map(|line| line.trim_end_matches('\r')).collect();
            for (start, line) in lines.iter().enumerate() {
                let words: Vec<&str> = line.split_whitespace().collect();
                let &["iface", name, "inet", method, ..] = words.as_slice() else { continue };
                if name != interface {
                    continue;
                }
                let rest = start + 1..lines.len();
                let next = rest.clone().find(|&n| begins(lines[n])).unwrap_or(lines.len());
                let last = (rest.start..next).rev().find(|&n| is_option(lines[n])).unwrap_or(start);
                found.push(Stanza { path, lines: lines.clone(), at: start..last + 1, method });
            }
        }
        found
    }

    /// Whether they give the interface its addresses.
    pub(super) fn speak_of(&self, interface: &str) -> bool {
        !self.stanzas(interface).is_empty()
    }

    /// What the interface has from them.
    pub(super) fn given(&self, interface: &str) -> Given {
        self.stanzas(interface).first().map(Stanza::given).unwrap_or_default()
    }

    /// The file that has to change; none: they say so already.
    ///
    /// # Errors
    ///
    /// Where they cannot be made to say so, in words.
    pub(super) fn changes(&self, wanted: &Wanted<'_>) -> Result<Vec<FileChange>> {
        let interface = wanted.interface;
        let stanzas = self.stanzas(interface);
        let Some(stanza) = stanzas.first() else { conflict!("no file of ifupdown speaks of {interface}") };
        let path = stanza.path;
        if wanted.mode == Mode::Primary {
            if stanzas.len() > 1 {
                conflict!(
                    "{path} gives {interface} several addresses, in stanzas of their own: leave the first one of them, then run this again"
                );
            }
            if !self.reloads && stanza.options().any(|(key, _)| matches!(key, "bridge_ports" | "bridge-ports")) {
                conflict!(
                    "{interface} is a bridge, and this ifupdown would take it from under its virtual machines: install ifupdown2, or \
                     use `mode = \"additional\"`"
                );
            }
        }
        let lines = match wanted.mode {
            Mode::Additional if stanzas.iter().any(|stanza| stanza.has(wanted.address)) => return Ok(Vec::new()),
            Mode::Additional => stanza.with(wanted.address),
            Mode::Primary => stanza.replaced(wanted),
        };
        let mut all: Vec<String> = stanza.lines.iter().map(|&line| line.to_owned()).collect();
        all.splice(stanza.at.clone(), lines);
        let after = all.join("\n") + "\n";
        let before = self.files.iter().find(|(known, _)| known == path).map(|(_, text)| text.clone());
        if before.as_ref() == Some(&after) {
            return Ok(Vec::new());
        }
        if after.contains(HIDDEN) {
            conflict!(
                "{path} has a password, which runbook does not read: move what it says of {interface} into a file of its own"
            );
        }
        Ok(vec![FileChange { path: path.to_owned(), mode: "644", before, after }])
    }
}

/// Whether a line begins something new.
fn begins(line: &str) -> bool {
    let word = line.split_whitespace().next().unwrap_or_default();
    word.starts_with("allow-")
        || matches!(
            word,
            "iface"
                | "auto"
                | "mapping"
                | "source"
                | "source-directory"
                | "rename"
                | "template"
                | "vlan"
                | "no-auto-down"
                | "no-scripts"
        )
}

fn is_option(line: &str) -> bool {
    let line = line.trim_start();
    !line.is_empty() && !line.starts_with('#')
}

impl Stanza<'_> {
    fn body(&self) -> impl Iterator<Item = &str> {
        self.lines[self.at.start + 1..self.at.end].iter().copied()
    }

    fn options(&self) -> impl Iterator<Item = (&str, &str)> {
        let options = self.body().filter(|line| is_option(line)).map(str::trim);
        options.map(|line| line.split_once(char::is_whitespace).map_or((line, ""), |(key, value)| (key, value.trim())))
    }

    fn option(&self, wanted: &str) -> Option<&str> {
        self.options().find_map(|(key, value)| (key == wanted).then_some(value))
    }

    fn given(&self) -> Given {
        let address = self.option("address").and_then(|address| {
            Address::read(address).or_else(|| Address::read(&format!("{address}/{}", prefix(self.option("netmask")?)?)))
        });
        let servers = self.option("dns-nameservers").unwrap_or_default().split_whitespace();
        Given {
            address: address.filter(|_| self.method == "static"),
            gateway: self.option("gateway").and_then(|gateway| gateway.parse().ok()),
            nameservers: servers.filter_map(|server| server.parse().ok()).collect(),
        }
    }

    fn has(&self, address: Address) -> bool {
        self.given().address == Some(address) || self.options().any(|option| option == ("up", &taken(address)))
    }

    /// As the other options are written.
    fn indent(&self) -> &str {
        let first = self.body().find(|line| is_option(line));
        first.map_or("    ", |line| &line[..line.len() - line.trim_start().len()])
    }

    /// One address more.
    fn with(&self, address: Address) -> Vec<String> {
        let mut lines: Vec<String> = self.lines[self.at.clone()].iter().map(|&line| line.to_owned()).collect();
        let indent = self.indent();
        lines.push(format!("{indent}# runbook (net/static-ip)"));
        lines.push(format!("{indent}up {}", taken(address)));
        lines.push(format!("{indent}down ip addr del {address} dev $IFACE || true"));
        lines
    }

    /// This address instead of all others.
    fn replaced(&self, wanted: &Wanted<'_>) -> Vec<String> {
        let indent = self.indent();
        let mut given = format!("iface {} inet static\n{indent}address {}\n", wanted.interface, wanted.address);
        // Writing to a string cannot fail.
        if let Some(gateway) = wanted.gateway {
            let _ = writeln!(given, "{indent}gateway {gateway}");
        }
        if !wanted.nameservers.is_empty() {
            let servers: Vec<String> = wanted.nameservers.iter().map(ToString::to_string).collect();
            let _ = writeln!(given, "{indent}dns-nameservers {}", servers.join(" "));
        }
        let is_kept = |line: &&str| {
            let line = line.trim();
            let key = line.split_whitespace().next().unwrap_or_default();
            let is_ours = line.starts_with("up ip addr replace ") || line.starts_with("down ip addr del ");
            !OF_ADDRESSES.contains(&key) && !is_ours && line != "# runbook (net/static-ip)"
        };
        given.lines().chain(self.body().filter(is_kept)).map(str::to_owned).collect()
    }
}

/// What gives the interface an address once it is up.
fn taken(address: Address) -> String {
    format!("ip addr replace {address} dev $IFACE")
}

/// 24 of 255.255.255.0; a number is one already.
fn prefix(netmask: &str) -> Option<u32> {
    match netmask.parse::<Ipv4Addr>() {
        Ok(mask) => Some(u32::from(mask).leading_ones()),
        Err(_) => netmask.parse().ok(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DHCP: &str = "\
# This file describes the network interfaces available on your system.
source /etc/network/interfaces.d/*

auto lo
iface lo inet loopback

# The primary network interface
allow-hotplug eth0
iface eth0 inet dhcp
\tmtu 9000

# the old one
iface eth1 inet manual
";
    const PROXMOX: &str = "\
auto vmbr0
iface vmbr0 inet static
        address 192.168.1.6/24
        gateway 192.168.1.1
        bridge-ports enp1s0
        bridge-stp off
#uplink

source /etc/network/interfaces.d/*
";

    fn files(text: &str, reloads: bool) -> Interfaces {
        Interfaces::new([(MAIN.to_owned(), text.to_owned())].into_iter(), reloads)
    }

    fn wanted(interface: &str, mode: Mode) -> Wanted<'_> {
        let servers = if mode == Mode::Primary { vec![Ipv4Addr::new(192, 168, 1, 8)] } else { Vec::new() };
        Wanted {
            interface,
            mac: "",
            address: Address::read("192.168.1.5/24").unwrap(),
            mode,
            gateway: (mode == Mode::Primary).then_some(Ipv4Addr::new(192, 168, 1, 1)),
            nameservers: servers,
        }
    }

    /// Changes them, and checks that there is nothing to do then.
    fn changed(text: &str, wanted: &Wanted<'_>) -> String {
        let changes = files(text, true).changes(wanted).unwrap();
        let [change] = &changes[..] else { panic!("{changes:?}") };
        assert_eq!(change.before.as_deref(), Some(text));
        assert_eq!(files(&change.after, true).changes(wanted).unwrap(), []);
        change.after.clone()
    }

    #[test]
    fn one_more_address_is_a_line_in_the_stanza() {
        let after = changed(DHCP, &wanted("eth0", Mode::Additional));
        let lines = "\tmtu 9000\n\t# runbook (net/static-ip)\n\tup ip addr replace 192.168.1.5/24 dev $IFACE\n\tdown ip addr del \
                     192.168.1.5/24 dev $IFACE || true\n";
        assert_eq!(after, DHCP.replace("\tmtu 9000\n", lines));
        let there = "iface eth0 inet static\n  address 192.168.1.5\n  netmask 255.255.255.0\n";
        assert_eq!(files(there, false).changes(&wanted("eth0", Mode::Additional)).unwrap(), []);
    }

    #[test]
    fn a_primary_address_replaces_what_is_about_addresses() {
        let after = changed(PROXMOX, &wanted("vmbr0", Mode::Primary));
        let expected = PROXMOX
            .replace("192.168.1.6", "192.168.1.5")
            .replace("        bridge-ports", "        dns-nameservers 192.168.1.8\n        bridge-ports");
        assert_eq!(after, expected);
        let refused = files(PROXMOX, false).changes(&wanted("vmbr0", Mode::Primary)).unwrap_err();
        assert!(refused.message().contains("ifupdown2"), "{refused}");
        let after = changed(DHCP, &wanted("eth0", Mode::Primary));
        assert!(after.contains("iface eth0 inet static\n\taddress 192.168.1.5/24\n\tgateway 192.168.1.1\n"), "{after}");
        assert!(after.contains("\tmtu 9000\n\n# the old one\n"), "{after}");
        assert_eq!(files(&after, true).given("eth0").gateway, Some(Ipv4Addr::new(192, 168, 1, 1)));
    }

    #[test]
    fn only_files_that_are_read_count() {
        let own = || ("/etc/network/interfaces.d/eth0".to_owned(), "iface eth0 inet dhcp\n".to_owned());
        let main = |text: &str| (MAIN.to_owned(), text.to_owned());
        assert!(
            Interfaces::new([main("source /etc/network/interfaces.d/*\n"), own()].into_iter(), false).speak_of("eth0")
        );
        assert!(!Interfaces::new([main("auto lo\n"), own()].into_iter(), false).speak_of("eth0"));
        assert!(!files(DHCP, false).speak_of("eth7"));
    }
}

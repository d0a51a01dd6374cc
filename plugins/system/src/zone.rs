//! `firewall-zone`: what firewalld lets in by a zone, and who belongs to it.

use runbook_sdk::State;
use runbook_sdk::prelude::*;

use crate::firewalld::{Entry, belong, set};
use crate::undo;

/// What stands under `with`.
#[derive(Input)]
pub(crate) struct Wanted {
    /// Name of the zone, such as "public" or "home". A name of your own creates a new zone.
    #[input(pattern = "^[A-Za-z0-9][A-Za-z0-9_.-]*$")]
    name: String,
    /// Whether the zone should have the following. The zone itself always stays.
    #[input(default = "present")]
    state: State,
    /// Services that firewalld knows by name, such as ["https", "nfs"].
    #[input(default)]
    services: Vec<String>,
    /// Ports, such as ["8080/tcp", "6000-6010/udp"].
    #[input(default)]
    ports: Vec<String>,
    /// Networks whose machines belong to the zone, such as ["192.168.1.0/24"].
    #[input(default)]
    sources: Vec<String>,
    /// Network interfaces that belong to the zone. They leave their earlier one.
    #[input(default)]
    interfaces: Vec<String>,
    /// Rules in firewalld's rich language. Those that reject or drop count before those that accept, unless a rule has a `priority`.
    #[input(default)]
    rules: Vec<String>,
    /// Lets machines behind this one reach other networks under its address.
    #[input(default = false)]
    masquerade: bool,
    /// How long a new login may take, after a change that could lock you out. The step's `timeout` must be at least 90 seconds longer.
    #[input(default = "2m")]
    window: Period,
}

pub(crate) fn converge(wanted: Wanted) -> Result<()> {
    let machine = Machine::target("host")?;
    let firewall = |words: &[&str]| machine.cmd(["firewall-cmd"]).args(words.iter().copied()).privileged();
    let look = firewall(&["--permanent", "--get-zones"]).reads(["firewall"]).observe().if_known()?;
    let zones = look.map(|output| output.ok().map(|output| output.text())).transpose()?;
    let is_there = zones.is_none_or(|zones| zones.split_whitespace().any(|zone| zone == wanted.name));
    if !is_there && wanted.state == State::Absent {
        return Ok(());
    }
    if !is_there {
        let make = firewall(&["--permanent", &format!("--new-zone={}", wanted.name)]);
        let change = make.change(format!("make the zone {}", wanted.name));
        change
            .undo(firewall(&["--permanent", &format!("--delete-zone={}", wanted.name)]))
            .guarded_by(undo::state(&machine, "zone-settings", &wanted.name))
            .alters(["firewall"])
            .run()?;
        let reload = firewall(&["--reload"]).change("let firewalld read its zones");
        reload.harmless().alters(["firewall"]).run()?;
    }
    let items =
        |kind: &str, values: &[String]| values.iter().map(|value| format!("{kind}={value}")).collect::<Vec<_>>();
    let mut has = items("service", &wanted.services);
    has.extend(items("port", &wanted.ports));
    has.extend(items("rich-rule", &wanted.rules));
    has.extend(wanted.masquerade.then(|| "masquerade".to_owned()));
    for item in has {
        let summary = match wanted.state {
            State::Present => format!("add {item} to the zone {}", wanted.name),
            State::Absent => format!("take {item} from the zone {}", wanted.name),
        };
        set(&machine, &Entry { zone: Some(&wanted.name), item, summary }, wanted.state, wanted.window)?;
    }
    // Last: who belongs to the zone from now on needs what it lets in.
    for item in [items("source", &wanted.sources), items("interface", &wanted.interfaces)].concat() {
        belong(&machine, &wanted.name, &item, wanted.state, wanted.window)?;
    }
    Ok(())
}

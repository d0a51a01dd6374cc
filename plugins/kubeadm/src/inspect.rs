//! `inspect`: finds the cluster as `look` does, refuses what would stop new machines halfway, and explains the rest.

use std::net::Ipv4Addr;

use runbook_sdk::prelude::*;

use crate::group::{Group, State, judge};
use crate::join::{minor, require_fresh};
use crate::network::{AddressRange, Setup, network};
use crate::nodes::{nodes, require_whole};

/// The `with` of the step.
#[derive(Input)]
pub(crate) struct Wanted {
    /// The IPv4 address that the control plane shares.
    address: String,
    /// The number of keepalived's group, 1 to 255.
    #[input(default = 101)]
    router_id: u32,
    /// The addresses for the pods of a new cluster.
    #[input(default = "10.244.0.0/16")]
    pods: String,
    /// The version of Kubernetes that machines without kubeadm get, such as "1.34".
    version: String,
    /// Hosts that only run pods.
    #[input(default)]
    workers: Vec<String>,
}

/// The outputs of the step.
#[derive(Debug, Output)]
pub(crate) struct Inspection {
    /// The host to join: it runs the cluster, or may create it.
    first: String,
    /// True if there's already a cluster.
    exists: bool,
    /// The hosts that aren't in the cluster yet.
    new: Vec<String>,
    /// The new hosts that join the control plane.
    new_control: Vec<String>,
    /// The hosts that take turns in holding the shared address, including new ones.
    sharing: Vec<String>,
    /// A text for people that says what happens to the new hosts.
    summary: String,
}

pub(crate) fn converge(wanted: Wanted) -> Result<Inspection> {
    let Wanted { address, router_id, .. } = &wanted;
    if address.parse::<Ipv4Addr>().is_err() {
        invalid!("address: {address:?} is no IPv4 address, such as 192.168.1.100");
    }
    if !(1..=255).contains(router_id) {
        invalid!("router_id: {router_id} isn't between 1 and 255");
    }
    let machines = Machine::targets("nodes");
    let states: Vec<State> = machines.iter().map(|machine| State::of(machine, Some(address))).collect::<Result<_>>()?;
    let setups: Vec<Setup> = machines.iter().map(|machine| Setup::of(machine, address)).collect::<Result<_>>()?;
    let group = judge(states.clone(), &wanted.workers)?;
    let inspection = describe(&group, &setups, &wanted);
    if group.new.is_empty() {
        return Ok(inspection);
    }

    let first = machines.iter().find(|machine| machine.name() == group.first).context("there are no machines")?;
    require_fitting_setups(&inspection, &setups, &wanted)?;
    let names = machines.iter().map(|it| Ok(it.facts()?.hostname.to_lowercase())).collect::<Result<Vec<_>>>()?;
    require_own_names(&states, &names)?;
    if group.exists {
        let mut nodes = nodes(first)?;
        for (state, name) in states.iter().zip(&names).filter(|(state, _)| !state.is_member()) {
            require_fresh(state, name, nodes.iter().any(|node| node.name == *name))?;
        }
        let control = nodes.iter().find(|node| node.is_control_plane);
        let control = control.context(format!("{} lists no node of the control plane", group.first))?;
        require_same_version(&control.version, &group, &setups, &wanted.version)?;
        // `join` removes the vote of an interrupted attempt, and waits for nodes that are only starting.
        if !states.iter().any(|state| state.is_unfinished) {
            nodes.retain(|node| !node.is_alive);
            require_whole(first, &nodes)?;
        }
    } else {
        let own = setups.iter().find(|setup| setup.host == group.first).and_then(|setup| setup.kubeadm.as_ref());
        require_same_version(own.unwrap_or(&wanted.version), &group, &setups, &wanted.version)?;
        require_room_for_pods(&setups, &wanted)?;
        if !states.iter().any(|state| state.host == group.first && state.is_shared) {
            require_free(address, &group.first, &network(first, "owner", &[address]).observe()?.ok()?.text())?;
        }
    }
    // A group of ours that runs already would be heard, too. Its number was compared above.
    if !setups.iter().any(|setup| setup.shares && setup.keepalived_runs)
        && let Some(listener) = machines.iter().find(|machine| inspection.new_control.contains(&machine.name()))
    {
        let heard = network(listener, "listen", &[address]).observe()?.ok();
        require_free_number(*router_id, &heard.context("listening for other keepalived groups")?.lines())?;
    }
    for machine in machines.iter().filter(|it| it.name() != group.first && group.new.contains(&it.name())) {
        machine.agrees_on_time_with(first)?;
    }
    Ok(inspection)
}

fn describe(group: &Group, setups: &[Setup], wanted: &Wanted) -> Inspection {
    let Group { first, exists, new, .. } = group;
    let (workers, new_control): (Vec<String>, Vec<String>) =
        new.iter().cloned().partition(|host| wanted.workers.contains(host));
    let hosts = |is_meant: &dyn Fn(&Setup) -> bool| -> Vec<String> {
        setups.iter().filter(|setup| is_meant(setup)).map(|setup| setup.host.clone()).collect()
    };
    let mut lines = vec![match exists {
        true => format!("{first} runs the cluster, whose machines stay as they are."),
        false => format!("No machine has a cluster, so {first} creates one at {}.", wanted.address),
    }];
    for (what, names) in [
        ("New in the control plane", &new_control),
        ("New workers", &workers),
        ("Swap is switched off, and containerd gets default settings unless it fits Kubernetes, on", new),
        (
            "containerd already runs, and may be restarted, on",
            &hosts(&|it| it.containerd_runs && new.contains(&it.host)),
        ),
    ] {
        if !names.is_empty() {
            lines.push(format!("{what}: {}.", names.join(", ")));
        }
    }
    let sharing = hosts(&|setup| setup.shares || new_control.contains(&setup.host));
    Inspection {
        first: first.clone(),
        exists: *exists,
        new: new.clone(),
        new_control,
        sharing,
        summary: lines.join("\n"),
    }
}

/// Refuses an address or a number with which the machines would compete, or with which one would take no part.
fn require_fitting_setups(inspection: &Inspection, setups: &[Setup], wanted: &Wanted) -> Result<()> {
    let Wanted { address, router_id, .. } = wanted;
    for setup in setups {
        let host = &setup.host;
        ensure!(
            !inspection.new_control.contains(host) || !setup.has_keepalived || setup.shares,
            "{host} has an /etc/keepalived/keepalived.conf without {address}, so it couldn't hold that address: add it there, or \
             move the file away"
        );
        ensure!(
            inspection.new_control.is_empty() || !setup.shares || setup.router_ids.contains(&router_id.to_string()),
            "{host} shares {address} under the number {}, not {router_id}: use the same, with --var router_id=NUMBER",
            setup.router_ids.join(" or ")
        );
        let own = setup.endpoint.as_deref().and_then(|endpoint| endpoint.split(':').next()?.parse::<Ipv4Addr>().ok());
        if let Some(own) = own.filter(|own| inspection.exists && *host == inspection.first && !own.is_loopback()) {
            ensure!(
                own.to_string() == *address,
                "the cluster's address is {own}, not {address}: use --var address={own}"
            );
        }
    }
    Ok(())
}

/// Refuses two machines with one host name, which is the name of their node. `names` has one for each state.
fn require_own_names(states: &[State], names: &[String]) -> Result<()> {
    for (at, (state, name)) in states.iter().zip(names).enumerate() {
        if let Some(earlier) = names[..at].iter().position(|other| other == name) {
            conflict!(
                "{} and {} both have the host name {name}, and each node needs its own: change one with `system/hostname`",
                states[earlier].host,
                state.host
            );
        }
    }
    Ok(())
}

/// Refuses the number of another group, since the two would keep taking their addresses from each other.
fn require_free_number(router_id: u32, heard: &[String]) -> Result<()> {
    ensure!(heard.last().is_some_and(|line| line == "end"), "the check for other keepalived groups didn't finish");
    if heard.contains(&router_id.to_string()) {
        conflict!("another keepalived has the number {router_id}: choose another one with --var router_id=NUMBER");
    }
    Ok(())
}

fn require_same_version(cluster: &str, group: &Group, setups: &[Setup], version: &str) -> Result<()> {
    for setup in setups.iter().filter(|setup| group.new.contains(&setup.host)) {
        let (verb, own) = setup.kubeadm.as_deref().map_or(("would get", version), |own| ("has", own));
        ensure!(
            minor(own) == minor(cluster),
            "{} {verb} kubeadm {own}, and the cluster has {cluster}: it needs the same minor version (--var version=...)",
            setup.host
        );
    }
    Ok(())
}

fn require_room_for_pods(setups: &[Setup], Wanted { pods, address, .. }: &Wanted) -> Result<()> {
    let Some(range) = AddressRange::parse(pods).filter(|_| pods.contains('/')) else {
        invalid!("pods: {pods:?} is no range of IPv4 addresses, such as 10.244.0.0/16")
    };
    let mut used = setups.iter().flat_map(|setup| &setup.networks).chain([address]);
    if let Some(used) = used.find(|used| AddressRange::parse(used).is_some_and(|used| used.overlaps(range))) {
        conflict!(
            "your network has {used}, and pods would get {pods}: choose other addresses for them, such as --var pods=172.30.0.0/16"
        );
    }
    Ok(())
}

fn require_free(address: &str, host: &str, owner: &str) -> Result<()> {
    match owner.split_once(' ').unwrap_or((owner, "")) {
        ("free", _) => Ok(()),
        ("elsewhere", _) => conflict!("{address} isn't in the network of {host}: choose a free address there"),
        ("cluster", _) => conflict!(
            "a cluster answers at {address} already: put its machines into hosts.toml, too, so that the new ones join it"
        ),
        ("lladdr", device) => conflict!("{address} belongs to somebody ({device}): choose a free address"),
        _ => fail!("{host} can't tell whether {address} is free"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wanted(pods: &str) -> Wanted {
        let (address, version) = ("192.0.2.100".to_owned(), "1.34".to_owned());
        Wanted { address, router_id: 101, pods: pods.to_owned(), version, workers: vec!["w".to_owned()] }
    }

    /// Returns a cluster on `a` that `b` and the worker `w` join, with the facts of these three.
    fn joining(facts: [&str; 3]) -> (Group, Vec<Setup>) {
        let new = vec!["b".to_owned(), "w".to_owned()];
        let setups = ["a", "b", "w"].iter().zip(facts).map(|(host, text)| Setup::parse((*host).to_owned(), text));
        (Group { first: "a".to_owned(), exists: true, new, control: Vec::new() }, setups.collect())
    }

    fn refusal(result: Result<()>) -> String {
        result.map_or_else(|error| error.message().to_owned(), |()| String::new())
    }

    #[test]
    fn pods_get_no_addresses_that_a_machine_uses() {
        let routes =
            "route default via 10.0.0.1 dev eth0\nroute 10.8.0.0/24 dev wg0\nroute 10.244.1.0/24 dev cilium_host";
        let refusal = |pods: &str| refusal(require_room_for_pods(&joining(["", routes, ""]).1, &wanted(pods)));
        assert_eq!([refusal("10.244.0.0/16"), refusal("10.8.1.0/24")], ["", ""]);
        assert!(refusal("10.0.0.0/8").starts_with("your network has 10.8.0.0/24"));
        assert!(refusal("10.8.0.128/25").starts_with("your network has 10.8.0.0/24"));
        assert!(refusal("192.0.2.0/24").starts_with("your network has 192.0.2.100"));
        for wrong in ["10.244.0.0", "10.244.0/16", "10.244.0.0/33"] {
            assert!(refusal(wrong).contains("is no range"), "{wrong}");
        }
    }

    #[test]
    fn new_machines_get_the_address_and_the_number_of_their_cluster() {
        let member = "keepalived\nshares\nrouter-id 101\nendpoint 192.0.2.100:6443";
        let refusal = |facts: [&str; 3]| {
            let (group, setups) = joining(facts);
            refusal(require_fitting_setups(&describe(&group, &setups, &wanted("")), &setups, &wanted("")))
        };
        assert_eq!(refusal([member, "", "keepalived"]), "");
        assert_eq!(refusal(["endpoint kubernetes.home:6443", "", ""]), "");
        assert!(refusal([member, "keepalived", ""]).starts_with("b has an /etc/keepalived/keepalived.conf without"));
        assert!(refusal([&member.replace("101", "7"), "", ""]).contains("under the number 7, not 101"));
        assert!(refusal(["endpoint 192.0.2.9:6443", "", ""]).ends_with("use --var address=192.0.2.9"));

        let (group, setups) = joining([member, "", "keepalived\ncontainerd-runs"]);
        let Inspection { new_control, sharing, summary, .. } = describe(&group, &setups, &wanted(""));
        assert_eq!((new_control.join(" "), sharing.join(" ")), ("b".to_owned(), "a b".to_owned()));
        assert!(summary.ends_with("may be restarted, on: w."), "{summary}");
    }

    #[test]
    fn an_installed_kubeadm_counts_before_the_wanted_version() {
        let refusal = |own: &str, version: &str| {
            let (group, setups) = joining(["", own, own]);
            refusal(require_same_version("v1.33.5", &group, &setups, version))
        };
        assert_eq!([refusal("", "1.33"), refusal("kubeadm v1.33.1", "1.34")], ["", ""]);
        assert!(refusal("", "1.34").starts_with("b would get kubeadm 1.34, and the cluster has v1.33.5"));
        assert!(refusal("kubeadm v1.34.0", "1.33").starts_with("b has kubeadm v1.34.0"));
    }

    #[test]
    fn a_number_is_only_free_after_the_machine_has_listened_to_the_end() {
        let is_free = |heard: &str| {
            require_free_number(101, &heard.split_whitespace().map(str::to_owned).collect::<Vec<_>>()).is_ok()
        };
        assert_eq!(["end", "10 7 end", "7 101 end", "7", ""].map(is_free), [true, true, false, false, false]);
    }

    #[test]
    fn an_address_is_only_free_if_the_machine_says_so() {
        assert_eq!(refusal(require_free("x", "a", "free")), "");
        assert_eq!(refusal(require_free("x", "a", "")), "a can't tell whether x is free");
    }
}

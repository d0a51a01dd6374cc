//! Maps each host to a machine of the rehearsal, with the host's own address where possible. Also chooses the steps and
//! inputs of the rehearsal.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;

use runbook_language::plan::{Become, BecomeMethod, Host, InputType, Kubeconfig, Runbook, Step, Uses};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::error::ControllerError;
use crate::inputs::InputValues;
use crate::{load, ssh_config, transport};

/// The network in which a machine gets its address if its host has only a name.
const NET: [u8; 3] = [10, 77, 0];

/// The machines and network of a rehearsal.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Topology {
    /// The machines, by the names of the hosts that they replace.
    pub(super) machines: BTreeMap<String, StandInMachine>,
    /// The controller's address in their network.
    pub(super) controller: String,
    /// The path of the private key that logs in to all machines.
    pub(super) key: String,
    /// The user's real home, which the runbook's paths may refer to.
    pub(super) home: String,
    /// True if the machines can reach the internet.
    pub(super) internet: bool,
    /// True if the machines may run containers.
    pub(super) containers: bool,
    /// True if their Docker pulls images through the gateway.
    pub(super) images: bool,
    /// The addresses of the real hosts, which are blocked.
    pub(super) real: Vec<Ipv4Addr>,
    /// The values of the inputs that aren't secrets, so that the inner process doesn't ask for them again.
    pub(super) inputs: BTreeMap<String, String>,
}

/// The machine that replaces a host.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StandInMachine {
    pub(super) address: String,
    /// The host's DNS names.
    pub(super) names: Vec<String>,
    pub(super) user: String,
    pub(super) host_key: String,
}

impl Topology {
    /// Plans a machine for each host that can run commands.
    pub(super) fn of<'a>(hosts: impl Iterator<Item = &'a Host> + Clone) -> Self {
        let known = |host: &Host| host.addresses.iter().find_map(|address| address.parse::<Ipv4Addr>().ok());
        let all = hosts.filter(|host| transport::runs_commands(host));
        let mut taken: BTreeSet<Ipv4Addr> = BTreeSet::new();
        // If two hosts share an address, such as an old machine and its replacement, the second gets another one.
        let own: BTreeMap<&str, Ipv4Addr> = all
            .clone()
            .filter_map(|host| {
                known(host).filter(|address| taken.insert(*address)).map(|address| (host.name.as_str(), address))
            })
            .collect();

        let [a, b, c] = NET;
        let mut free = (1..=254).map(|last| Ipv4Addr::new(a, b, c, last)).filter(|address| !taken.contains(address));
        let mut next = || free.next().map(|address| address.to_string()).unwrap_or_default();
        let mut machines = BTreeMap::new();
        for host in all {
            let address = own.get(host.name.as_str()).map_or_else(&mut next, Ipv4Addr::to_string);
            let user = host.user.clone().unwrap_or_else(|| "root".to_owned());
            let names = host.addresses.iter().filter(|name| name.parse::<IpAddr>().is_err()).cloned().collect();
            machines.insert(host.name.clone(), StandInMachine { address, names, user, host_key: String::new() });
        }
        Self { machines, controller: next(), ..Self::default() }
    }

    /// Allows internet access, and collects the addresses of the real hosts so that they can be blocked.
    pub(super) async fn allow_internet(&mut self, hosts: impl Iterator<Item = &Host>) -> Result<(), ControllerError> {
        self.internet = true;
        // This includes addresses that no machine takes over: a host's further ones, and those of API-only hosts.
        for host in hosts {
            for name in ssh_config::addresses_of(host, Path::new(&self.home))? {
                let found = tokio::net::lookup_host((name.as_str(), 0)).await;
                self.real.extend(found.into_iter().flatten().filter_map(|address| match address.ip() {
                    IpAddr::V4(ip) => Some(ip),
                    IpAddr::V6(_) => None,
                }));
            }
        }
        Ok(())
    }

    /// Returns the address at which the machines reach the gateway.
    pub(super) fn gateway(&self) -> String {
        format!("http://{}:{}", self.controller, super::gateway::PORT)
    }

    /// Returns the text of the machines' `/etc/hosts`.
    pub(super) fn names(&self) -> String {
        let lines = self.machines.iter().map(|(name, machine)| {
            let names: String = machine.names.iter().map(|name| format!(" {name}")).collect();
            format!("{} {name}{names}\n", machine.address)
        });
        format!("127.0.0.1 localhost\n{}", lines.collect::<String>())
    }

    /// Replaces the hosts of a runbook and of its includes with the machines.
    pub(super) fn replace_hosts(&self, runbook: &mut Runbook) {
        for host in &mut runbook.hosts {
            if let Some(machine) = self.machines.get(&host.name) {
                *host = machine.instead_of(std::mem::take(host), &self.key);
            }
        }
        for cluster in &mut runbook.clusters {
            // The cluster on the machines is a new one, with another uid.
            cluster.uid = None;
        }
        for step in &mut runbook.steps {
            if let Uses::Include { runbook, .. } = &mut step.uses {
                self.replace_hosts(runbook);
            }
        }
    }
}

impl StandInMachine {
    /// Returns the host with its name, labels and vars, but with this machine's address and login.
    fn instead_of(&self, host: Host, key: &str) -> Host {
        let method = match (self.user.as_str(), host.elevation.method) {
            ("root", _) | (_, BecomeMethod::None) => BecomeMethod::None,
            _ => BecomeMethod::Sudo,
        };
        Host {
            name: host.name,
            labels: host.labels,
            vars: host.vars,
            created_by: host.created_by,
            addresses: vec![self.address.clone()],
            user: Some(self.user.clone()),
            identity_file: Some(key.to_owned()),
            host_key: Some(self.host_key.clone()),
            elevation: Become { method, password: None },
            ..Host::default()
        }
    }
}

/// True if a step, or one that it includes, uses a cluster from a local kubeconfig, which is a real cluster.
fn is_for_real_cluster(runbook: &Runbook, step: &Step) -> bool {
    let is_real =
        |name: &String| runbook.cluster(name).is_some_and(|cluster| matches!(cluster.kubeconfig, Kubeconfig::File(_)));
    let within = match &step.uses {
        Uses::Include { runbook, .. } => runbook.steps.iter().any(|step| is_for_real_cluster(runbook, step)),
        Uses::Action { .. } | Uses::None => false,
    };
    within || step.cluster.as_ref().is_some_and(is_real)
}

/// Returns the ids of the steps that aren't skipped in a rehearsal. Fails if one of them uses a real cluster.
pub(super) fn steps(runbook: &Runbook) -> Result<BTreeSet<String>, ControllerError> {
    let skip = runbook.rehearse.as_ref().map(|rehearse| rehearse.skip.as_slice()).unwrap_or_default();
    let steps = runbook.steps.iter().filter(|step| !skip.contains(&step.id));
    let real = steps.clone().filter(|step| is_for_real_cluster(runbook, step));
    let list: Vec<String> = real.map(|step| step.id.clone()).collect();
    if !list.is_empty() {
        return Err(ControllerError::invalid(format!(
            "these steps would change the real cluster: {}",
            list.join(", ")
        ))
        .hint(format!("leave them out: [rehearse] skip = {list:?}"))
        .hint("a cluster whose kubeconfig comes from a host of the runbook is rehearsed with that host"));
    }
    Ok(steps.map(|step| step.id.clone()).collect())
}

/// Returns the inputs for a rehearsal: random secrets, overridden by the runbook's `[rehearse]` inputs and `given`.
pub(super) fn inputs(runbook: &Runbook, given: &[(String, String)]) -> InputValues {
    let mut values = InputValues::default();
    for input in runbook.inputs.iter().filter(|input| input.kind == InputType::Secret) {
        values.secrets.insert(input.name.clone(), format!("rehearsal-{:016x}", rand::random::<u64>()));
    }
    for (name, value) in runbook.rehearse.iter().flat_map(|rehearse| &rehearse.inputs) {
        let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        let of = if values.secrets.contains_key(name) { &mut values.secrets } else { &mut values.given };
        of.insert(name.clone(), text);
    }
    values.given.extend(given.iter().cloned());
    values
}

/// Returns the inputs that aren't secrets, in the form that `--var` takes.
pub(super) fn as_vars(runbook: &Runbook, values: &Map<String, Value>) -> BTreeMap<String, String> {
    let plain = runbook.inputs.iter().filter(|input| input.kind != InputType::Secret);
    let words = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    plain.filter_map(|input| Some((input.name.clone(), words(values.get(&input.name)?)))).collect()
}

/// Removes the made-up values of login secrets, so that the real ones are read for copying from the real hosts.
pub(super) fn keep_login_secrets(runbook: &Runbook, mut values: InputValues) -> Result<InputValues, ControllerError> {
    let logins = load::secrets_of_logins(runbook)?;
    values.secrets.retain(|name, _| !logins.contains(name));
    Ok(values)
}

#[cfg(test)]
mod tests {
    use super::*;
    use runbook_language::plan::Transport;

    fn host(name: &str, address: &str, user: Option<&str>) -> Host {
        Host {
            name: name.into(),
            addresses: vec![address.into()],
            user: user.map(str::to_owned),
            password: Some("secret".into()),
            jump: Some("gate".into()),
            elevation: Become { method: BecomeMethod::Su, password: Some("secret".into()) },
            ..Host::default()
        }
    }

    #[test]
    fn each_host_has_a_machine_with_its_address_and_none_of_its_keys() {
        let local = Host { name: "here".into(), transport: Transport::Local, ..Host::default() };
        let api = Host { name: "api".into(), transport: Transport::None, ..Host::default() };
        let hosts = vec![
            host("a", "192.168.1.10", Some("ann")),
            host("b", "nas.lan", None),
            host("c", "192.168.1.10", None),
            host("d", "10.77.0.1", None),
            local,
            api,
        ];
        let topology = Topology::of(hosts.iter());
        let address = |name: &str| topology.machines[name].address.as_str();
        assert_eq!(
            ["a", "b", "c", "d", "here"].map(address),
            ["192.168.1.10", "10.77.0.2", "10.77.0.3", "10.77.0.1", "10.77.0.4"]
        );
        assert_eq!(topology.controller, "10.77.0.5");
        assert!(!topology.machines.contains_key("api"));
        let names = topology.names();
        assert!(names.contains("10.77.0.2 b nas.lan\n"), "{names}");
        let [first, ..] = hosts.as_slice() else { panic!("there are some") };
        let instead = topology.machines["a"].instead_of(first.clone(), "/key");
        assert_eq!((instead.jump, instead.password, instead.elevation.password), (None, None, None));
        assert_eq!((instead.user.as_deref(), instead.elevation.method), (Some("ann"), BecomeMethod::Sudo));
    }
}

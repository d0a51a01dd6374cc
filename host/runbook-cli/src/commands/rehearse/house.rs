//! Who stands for whom in a rehearsal: each host gets a machine, with the host's own address where it has one.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};

use runbook_language::plan::{Become, BecomeMethod, Host, InputType, Kubeconfig, Runbook, Step, Transport, Uses};
use runbook_ssh::config::{Local, SshConfig, Wanted};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::error::CliError;
use crate::inputs::Values;
use crate::session;

/// Where machines get their addresses whose hosts have only a name.
const NET: [u8; 3] = [10, 77, 0];

/// All machines of a rehearsal.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct House {
    /// By the names of the hosts that they stand for.
    pub(super) machines: BTreeMap<String, Machine>,
    /// Address of the computer that runs the runbook.
    pub(super) controller: String,
    /// Its private key for all of them.
    pub(super) key: String,
    /// The user's home, which files of the runbook may be below.
    pub(super) home: String,
    /// The machines reach the internet.
    pub(super) internet: bool,
    /// The machines may run containers.
    pub(super) containers: bool,
    /// Where the real hosts are: never reached.
    pub(super) real: Vec<Ipv4Addr>,
    /// Values of the inputs that are no secrets, so that nobody is asked twice.
    pub(super) inputs: BTreeMap<String, String>,
}

/// The machine that stands for a host.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Machine {
    pub(super) address: String,
    /// The host's names besides the one that the runbook gives it.
    pub(super) names: Vec<String>,
    pub(super) user: String,
    pub(super) host_key: String,
}

impl House {
    /// A machine for each host that something can run on.
    pub(super) fn of<'a>(hosts: impl Iterator<Item = &'a Host> + Clone) -> Self {
        let known = |host: &Host| host.addresses.iter().find_map(|address| address.parse::<Ipv4Addr>().ok());
        let all = hosts.filter(|host| host.transport != Transport::None);
        let mut taken: BTreeSet<Ipv4Addr> = BTreeSet::new();
        // Of two hosts with one address, such as a new machine that takes over from the old one, the second gets another.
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
            machines.insert(host.name.clone(), Machine { address, names, user, host_key: String::new() });
        }
        Self { machines, controller: next(), ..Self::default() }
    }

    /// Lets them reach the internet, but none of the real hosts.
    pub(super) async fn open(&mut self, hosts: impl Iterator<Item = &Host>) -> Result<(), CliError> {
        self.internet = true;
        // Also the addresses that no machine has: the others of a host, and those of hosts that have an API alone.
        for host in hosts {
            for name in names_of(host, Path::new(&self.home))? {
                let found = tokio::net::lookup_host((name.as_str(), 0)).await;
                self.real.extend(found.into_iter().flatten().filter_map(|address| match address.ip() {
                    IpAddr::V4(ip) => Some(ip),
                    IpAddr::V6(_) => None,
                }));
            }
        }
        Ok(())
    }

    /// `/etc/hosts` of the machines.
    pub(super) fn names(&self) -> String {
        let lines = self.machines.iter().map(|(name, machine)| {
            let names: String = machine.names.iter().map(|name| format!(" {name}")).collect();
            format!("{} {name}{names}\n", machine.address)
        });
        format!("127.0.0.1 localhost\n{}", lines.collect::<String>())
    }

    /// Puts the machines in the place of the hosts, in all that the runbook includes, too.
    pub(super) fn take_over(&self, runbook: &mut Runbook) {
        for host in &mut runbook.hosts {
            if let Some(machine) = self.machines.get(&host.name) {
                *host = machine.instead_of(std::mem::take(host), &self.key);
            }
        }
        for cluster in &mut runbook.clusters {
            // The machines make another one.
            cluster.uid = None;
        }
        for step in &mut runbook.steps {
            if let Uses::Include { runbook, .. } = &mut step.uses {
                self.take_over(runbook);
            }
        }
    }
}

impl Machine {
    /// The host as the steps know it, with another way to get there.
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

/// Names and addresses of a host, with those that only ssh_config has.
fn names_of(host: &Host, home: &Path) -> Result<BTreeSet<String>, CliError> {
    let user = ["SUDO_USER", "USER"].iter().find_map(|name| std::env::var(name).ok()).unwrap_or_default();
    // The home by another path: else root, by sudo, would be refused the files of whoever called it.
    let local = Local { home: home.join(".ssh/.."), user };
    let files = [home.join(".ssh/config"), PathBuf::from("/etc/ssh/ssh_config")];
    let unknown = |why: String| {
        CliError::usage(format!("where ssh finds {} isn't known: {why}", host.name))
            .hint("`internet = true` needs the addresses of all real hosts, to keep the machines away from them")
            .hint("give it its IP address in the inventory")
    };
    let config = SshConfig::read(&files, &local);
    let config = config.map_err(|(path, error)| unknown(format!("{}: {error}", path.display())))?;
    let mut names: BTreeSet<String> = host.addresses.iter().cloned().collect();
    for address in host.addresses.iter().filter(|address| address.parse::<IpAddr>().is_err()) {
        let wanted = Wanted { typed: address.clone(), user: host.user.clone(), port: host.port };
        // Commands of `Match exec` aren't run: whatever they say, the host stays out of reach.
        for answer in [true, false] {
            let found = config.lookup(&wanted, &local, &mut |_: &str| Ok(answer));
            names.insert(found.map_err(unknown)?.host_name);
        }
    }
    Ok(names)
}

/// Whether a step of this runbook, or what it includes, is for a cluster that a file leads to.
fn is_for_real_cluster(runbook: &Runbook, step: &Step) -> bool {
    let is_real =
        |name: &String| runbook.cluster(name).is_some_and(|cluster| matches!(cluster.kubeconfig, Kubeconfig::File(_)));
    let within = match &step.uses {
        Uses::Include { runbook, .. } => runbook.steps.iter().any(|step| is_for_real_cluster(runbook, step)),
        Uses::Action { .. } => false,
    };
    within || step.cluster.as_ref().is_some_and(is_real)
}

/// The steps of a rehearsal: all but those that are left out. Those of real clusters can't be among them.
pub(super) fn steps(runbook: &Runbook) -> Result<BTreeSet<String>, CliError> {
    let skip = runbook.rehearse.as_ref().map(|rehearse| rehearse.skip.as_slice()).unwrap_or_default();
    let steps = runbook.steps.iter().filter(|step| !skip.contains(&step.id));
    let real = steps.clone().filter(|step| is_for_real_cluster(runbook, step));
    let list: Vec<String> = real.map(|step| step.id.clone()).collect();
    if !list.is_empty() {
        return Err(CliError::invalid(format!("these steps would change the real cluster: {}", list.join(", ")))
            .hint(format!("leave them out: [rehearse] skip = {list:?}"))
            .hint("a cluster whose kubeconfig comes from a host of the runbook is rehearsed with that host"));
    }
    Ok(steps.map(|step| step.id.clone()).collect())
}

/// Values for the inputs: what the runbook says for rehearsals, and something else than the real secrets.
pub(super) fn inputs(runbook: &Runbook, given: &[(String, String)]) -> Values {
    let mut values = Values::default();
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

/// The values of the inputs that are no secrets, as `--var` takes them.
pub(super) fn in_words(runbook: &Runbook, values: &Map<String, Value>) -> BTreeMap<String, String> {
    let plain = runbook.inputs.iter().filter(|input| input.kind != InputType::Secret);
    let words = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    plain.filter_map(|input| Some((input.name.clone(), words(values.get(&input.name)?)))).collect()
}

/// Leaves the real secrets to those inputs that the real hosts are entered with: something is copied from there.
pub(super) fn with_logins(runbook: &Runbook, mut values: Values) -> Result<Values, CliError> {
    let logins = session::secrets_of_logins(runbook)?;
    values.secrets.retain(|name, _| !logins.contains(name));
    Ok(values)
}

#[cfg(test)]
mod tests {
    use super::*;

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
        let house = House::of(hosts.iter());
        let address = |name: &str| house.machines[name].address.as_str();
        assert_eq!(
            ["a", "b", "c", "d", "here"].map(address),
            ["192.168.1.10", "10.77.0.2", "10.77.0.3", "10.77.0.1", "10.77.0.4"]
        );
        assert_eq!(house.controller, "10.77.0.5");
        assert!(!house.machines.contains_key("api"));
        let names = house.names();
        assert!(names.contains("10.77.0.2 b nas.lan\n"), "{names}");
        let [first, ..] = hosts.as_slice() else { panic!("there are some") };
        let instead = house.machines["a"].instead_of(first.clone(), "/key");
        assert_eq!((instead.jump, instead.password, instead.elevation.password), (None, None, None));
        assert_eq!((instead.user.as_deref(), instead.elevation.method), (Some("ann"), BecomeMethod::Sudo));
    }

    #[test]
    fn a_host_is_also_where_ssh_config_says() {
        let home = tempfile::tempdir().expect("a folder");
        let config = home.path().join(".ssh/config");
        std::fs::create_dir(home.path().join(".ssh")).expect("it is ours");
        let more =
            "Host nas\n  HostName 203.0.113.7\nMatch originalhost web exec \"at-home\"\n  HostName 192.168.1.7\n";
        std::fs::write(home.path().join("more"), format!("{more}Host web\n  HostName 203.0.113.8\n"))
            .expect("it is ours");
        std::fs::write(&config, "Include ~/more\n").expect("it is ours");
        if rustix::process::geteuid().is_root() {
            std::os::unix::fs::chown(&config, Some(54_321), None).expect("root may");
        }
        let names = |address: &str| names_of(&host("a", address, None), home.path()).expect("it can be read");
        let is = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<BTreeSet<_>>();
        assert_eq!(names("nas"), is(&["203.0.113.7", "nas"]));
        assert_eq!(names("web"), is(&["192.168.1.7", "203.0.113.8", "web"]));
        assert_eq!(names("10.0.0.1"), is(&["10.0.0.1"]));
        std::fs::write(&config, "CanonicalizeHostname yes\n").expect("it is ours");
        assert!(names_of(&host("a", "nas", None), home.path()).is_err());
        assert_eq!(names("10.0.0.1"), is(&["10.0.0.1"]));
    }
}

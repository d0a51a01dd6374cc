//! `check-node`: compares the machine ID of a host with the one that its node reports to the cluster.

use runbook_sdk::prelude::*;

/// The files in which the kubelet looks for the machine ID. It takes the first one that it can read.
const ID_FILES: [&str; 2] = ["/etc/machine-id", "/var/lib/dbus/machine-id"];

/// What stands under `with`.
#[derive(Input)]
pub(crate) struct Expected {
    /// The machine ID that the cluster has for the node, from `volume/locate`. An empty one matches no host.
    machine_id: String,
}

pub(crate) fn converge(expected: Expected) -> Result<()> {
    let machine = Machine::target("host")?;
    let (name, actual, expected) = (machine.name(), machine_id(&machine)?, expected.machine_id.trim());
    ensure!(
        !actual.is_empty(),
        "{name} has no machine ID, so nothing shows that it is the cluster's node. Run `systemd-machine-id-setup` or \
         `dbus-uuidgen --ensure` there, and restart its kubelet"
    );
    ensure!(
        !expected.is_empty(),
        "the cluster has no machine ID for {name}, so nothing shows that this host is that node. Restart its kubelet"
    );
    ensure!(actual == expected, "{name} in hosts.toml isn't the machine that the cluster calls {name}");
    Ok(())
}

/// Returns the host's machine ID, which is empty if it has none.
fn machine_id(machine: &Machine) -> Result<String> {
    for path in ID_FILES {
        let output = machine.cmd(["cat", path]).reads([format!("path:{path}")]).observe()?;
        if output.success() {
            return Ok(output.text().trim().to_owned());
        }
    }
    Ok(String::new())
}

#[cfg(test)]
mod tests {
    use runbook_sdk::fake::{Machine, World};

    use super::*;

    fn check(host: Machine, expected: &str) -> Result<Value, String> {
        let run = World::new().machine(host).plan(converge, json!({ "machine_id": expected }));
        run.outputs.map_err(|error| error.message().to_owned())
    }

    fn with_id(id: &str) -> Machine {
        Machine::new("n1").answers(["cat", "/etc/machine-id"], id)
    }

    #[test]
    fn only_the_same_id_passes() {
        assert!(check(with_id("5f0c\n"), "5f0c").is_ok());
        assert!(check(with_id("5f0c\n"), "77aa").unwrap_err().contains("isn't the machine that the cluster calls n1"));
    }

    #[test]
    fn an_empty_id_proves_nothing() {
        assert!(check(with_id("\n"), "").unwrap_err().starts_with("n1 has no machine ID"));
        assert!(check(with_id("5f0c\n"), "").unwrap_err().starts_with("the cluster has no machine ID for n1"));
    }

    #[test]
    fn a_host_without_systemd_has_its_id_from_dbus() {
        let host = || Machine::new("n1").fails(["cat", "/etc/machine-id"], 1, "No such file or directory");
        assert!(check(host().answers(["cat", "/var/lib/dbus/machine-id"], "5f0c\n"), "5f0c").is_ok());
        let without = host().fails(["cat", "/var/lib/dbus/machine-id"], 1, "No such file or directory");
        assert!(check(without, "").unwrap_err().starts_with("n1 has no machine ID"));
    }
}

//! `init`: a machine begins a cluster, where the group has none.

use runbook_sdk::prelude::*;

use crate::group::{State, judge};
use crate::nodes::{ALTERS, change, look};

/// The `with` of the step.
#[derive(Input)]
pub(crate) struct Wanted {
    /// Address that the control plane shares. It must already lead to this machine.
    #[input(pattern = "^[0-9a-fA-F.:]+$")]
    address: String,
    /// More options for `kubeadm init`, such as "--pod-network-cidr=10.244.0.0/16".
    #[input(default)]
    options: Vec<String>,
}

pub(crate) fn converge(wanted: Wanted) -> Result<()> {
    let machine = Machine::target("host")?;
    let Wanted { address, options } = wanted;
    let others = Machine::targets("nodes");
    let states: Result<Vec<State>> = others.iter().map(|machine| State::of(machine, Some(&address))).collect();
    if let Some(states) = states.if_known()? {
        if let Some(half) = states.iter().find(|state| state.is_unfinished && state.host != machine.name()) {
            conflict!("`kubeadm init` or `join` broke off on {}: begin there, or run `kubeadm reset` on it", half.host);
        }
        let own = states.iter().any(|state| state.host == machine.name() && state.is_member());
        let group = judge(states, &[])?;
        if group.exists && !own {
            conflict!(
                "{} already runs a cluster. {} can join it with `kubeadm/join`, instead of creating another one",
                group.first,
                machine.name()
            );
        }
    }
    let init = change(&machine, "init", &[&address]).args(options).follow();
    let init = init.change(format!("begin a cluster, with its control plane at {address}"));
    init.done_when(look(&machine, "made", &[]))
        .undo(change(&machine, "reset", &[]))
        .checked_by(look(&machine, "made", &[]))
        .alters(ALTERS)
        .run()?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::process::Command;
    use std::time::SystemTime;

    use crate::nodes::CHANGE;

    #[test]
    fn an_ipv6_address_gets_brackets_before_its_port() {
        let place = std::env::temp_dir().join(format!("runbook-kubeadm-endpoint-{}", std::process::id()));
        let programs = "kubeadm() { [ $1 != init ] || echo \"$2 $3\"; }";
        let script = format!("{programs}\n{}", CHANGE.replace("/etc/", &format!("{}/", place.display())));
        for (address, endpoint) in [("2001:db8::100", "[2001:db8::100]:6443"), ("192.0.2.1", "192.0.2.1:6443")] {
            let output = Command::new("sh").args(["-e", "-c", &script, "init", address]).output().unwrap();
            assert_eq!(String::from_utf8(output.stdout).unwrap(), format!("--control-plane-endpoint {endpoint}\n"));
        }
        std::fs::remove_dir_all(&place).unwrap();
    }

    #[test]
    fn only_what_broke_off_lately_is_wiped() {
        let place = std::env::temp_dir().join(format!("runbook-kubeadm-{}", std::process::id()));
        let (mark, calls) = (place.join("kubernetes/unfinished"), place.join("calls"));
        std::fs::create_dir_all(place.join("kubernetes")).unwrap();
        std::fs::write(place.join("kubernetes/kubelet.conf"), "").unwrap();
        let folder = place.to_str().unwrap();
        let programs = format!("kubectl() {{ return 1; }}\nkubeadm() {{ echo $1 >> {folder}/calls; }}");
        let script = format!("{programs}\n{}", CHANGE.replace("/etc/", &format!("{folder}/")));
        let init = || Command::new("sh").args(["-e", "-c", &script, "init", "192.0.2.1"]).output().unwrap();

        std::fs::File::create(&mark).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
        let output = init();
        let said = String::from_utf8(output.stderr).unwrap();
        assert!(!output.status.success() && said.contains("may be in use by now") && !calls.exists(), "{said}");

        std::fs::write(&mark, "again").unwrap();
        assert!(init().status.success() && !mark.exists());
        assert_eq!(std::fs::read_to_string(calls).unwrap(), "reset\nversion\ninit\n");
        std::fs::remove_dir_all(&place).unwrap();
    }
}

//! `look`: finds the cluster of a group of machines, or the machine that may create one.
//!
//! Running `kubeadm init` on the first machine of a list makes a second cluster once that machine is replaced. So a running API server
//! decides, then the data on the disks, and only then a name.

use runbook_sdk::prelude::*;

use crate::nodes::look;

/// The `with` of the step.
#[derive(Input)]
pub(crate) struct Wanted {
    /// IP address that the control plane shares. If there's no cluster yet, the host that holds it may create one.
    #[input(pattern = "^[0-9a-fA-F.:]+$")]
    address: Option<String>,
    /// Hosts that only run pods. They can't create a cluster.
    #[input(default)]
    workers: Vec<String>,
}

/// The outputs of the step.
#[derive(Debug, PartialEq, Output)]
pub(crate) struct Group {
    /// The host to join: it runs the cluster, or may create it.
    pub(crate) first: String,
    /// True if there's already a cluster.
    pub(crate) exists: bool,
    /// Hosts that aren't in a cluster yet.
    pub(crate) new: Vec<String>,
    /// Hosts of the control plane whose API server answers.
    pub(crate) control: Vec<String>,
}

/// A machine's part in a cluster.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct State {
    pub(crate) host: String,
    /// Paths of what `kubeadm` and etcd leave on a disk.
    pub(crate) data: Vec<String>,
    /// Tells clusters apart; empty where it is in none.
    pub(crate) cluster: String,
    /// True if `init` or `join` was interrupted here within the last hour.
    pub(crate) is_unfinished: bool,
    /// True if its own API server is ready.
    pub(crate) answers: bool,
    /// True if it holds the shared address.
    pub(crate) is_shared: bool,
}

impl State {
    pub(crate) fn of(machine: &Machine, address: Option<&str>) -> Result<Self> {
        let said = look(machine, "state", address.as_slice()).observe()?.ok()?;
        Ok(Self::read(machine.name(), &said.lines()))
    }

    fn read(host: String, lines: &[String]) -> Self {
        let mut state = Self { host, ..Self::default() };
        for line in lines {
            match line.split_once(' ').unwrap_or((line, "")) {
                ("data", path) => state.data.push(path.to_owned()),
                ("cluster", id) => id.clone_into(&mut state.cluster),
                ("unfinished", _) => state.is_unfinished = true,
                ("answers", _) => state.answers = true,
                ("shared", _) => state.is_shared = true,
                _ => {}
            }
        }
        state
    }

    /// True if it has finished `init` or `join`.
    pub(crate) fn is_member(&self) -> bool {
        !self.is_unfinished && self.data.iter().any(|path| path.ends_with("/kubelet.conf"))
    }

    fn runs(&self) -> bool {
        self.answers && !self.is_unfinished
    }
}

pub(crate) fn converge(wanted: Wanted) -> Result<Group> {
    let Wanted { address, workers } = wanted;
    let machines = Machine::targets("nodes");
    judge(machines.iter().map(|machine| State::of(machine, address.as_deref())).collect::<Result<_>>()?, &workers)
}

/// Decides by what runs, by what lies on the disks, and last by name.
pub(crate) fn judge(mut states: Vec<State>, workers: &[String]) -> Result<Group> {
    states.sort_by(|a, b| a.host.cmp(&b.host));
    let hosts = |which: &dyn Fn(&State) -> bool| -> Vec<String> {
        states.iter().filter(|state| which(state)).map(|state| state.host.clone()).collect()
    };
    let (new, control) = (hosts(&|state| !state.is_member()), hosts(&State::runs));
    let mut known: Vec<&State> = states.iter().filter(|state| state.is_member() && !state.cluster.is_empty()).collect();
    known.dedup_by_key(|state| &state.cluster);
    if let [one, other, ..] = known[..] {
        conflict!(
            "{} and {} are in different clusters. Keep one in the inventory, or take one out of its cluster with `kubeadm reset`, which deletes its \
             data",
            one.host,
            other.host
        );
    }
    if let Some(running) = states.iter().find(|state| state.runs()) {
        return Ok(Group { first: running.host.clone(), exists: true, new, control });
    }
    let with_data: Vec<&State> = states.iter().filter(|state| !state.data.is_empty() && !state.is_unfinished).collect();
    if !with_data.is_empty() {
        let evidence = with_data.iter().map(|state| format!("{} has {}", state.host, state.data.join(", ")));
        conflict!(
            "there is a cluster already, and no API server answers: {}. A new cluster beside it would leave its data behind. Bring it back: switch \
             on what is off, and look at `journalctl -u kubelet`. If nobody needs it any more, run `kubeadm reset` on these machines",
            evidence.collect::<Vec<_>>().join("; ")
        );
    }
    let may = || states.iter().filter(|state| !workers.contains(&state.host));
    // An interrupted machine continues, since choosing another one would leave half a cluster behind.
    let first = may().find(|state| state.is_unfinished && !state.data.is_empty());
    match first.or_else(|| may().find(|state| state.is_shared)).or_else(|| may().next()) {
        Some(first) => Ok(Group { first: first.host.clone(), exists: false, new, control }),
        None => invalid!("all machines are workers: a cluster needs one with a control plane"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state(host: &str, lines: &[&str]) -> State {
        State::read(host.to_owned(), &lines.iter().map(|line| (*line).to_owned()).collect::<Vec<_>>())
    }

    const MEMBER: [&str; 2] = ["data /etc/kubernetes/kubelet.conf", "cluster aa"];

    #[test]
    fn what_runs_decides_and_never_the_order() {
        let first =
            |states: &[State]| judge(states.to_vec(), &["w".to_owned()]).map(|group| (group.first, group.exists));
        let runs = state("c", &[&MEMBER[..], &["answers"]].concat());
        let fresh = |host: &str| state(host, &[]);
        assert_eq!(first(&[fresh("a"), runs.clone(), fresh("b")]), Ok(("c".to_owned(), true)));
        assert_eq!(first(&[fresh("w"), fresh("b"), fresh("a")]), Ok(("a".to_owned(), false)));
        // Half way through, the same one goes on.
        assert_eq!(first(&[fresh("a"), state("b", &["shared"])]), Ok(("b".to_owned(), false)));
        let half = state("b", &["data /etc/kubernetes/admin.conf", "unfinished", "answers"]);
        assert_eq!(first(&[fresh("a"), half]), Ok(("b".to_owned(), false)));
        // Data without an answer are a cluster that is down.
        let error = first(&[fresh("a"), state("b", &MEMBER)]).unwrap_err();
        assert!(error.message().contains("b has /etc/kubernetes/kubelet.conf"), "{error:?}");
        let other = state("d", &["data /etc/kubernetes/kubelet.conf", "cluster bb", "answers"]);
        assert!(first(&[runs, other]).unwrap_err().message().contains("c and d are in different clusters"));
        assert!(first(&[fresh("w")]).is_err());
    }
}

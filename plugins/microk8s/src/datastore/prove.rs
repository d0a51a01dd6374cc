//! `prove`: waits for a recovered cluster, and checks that it has the data that were chosen.

use runbook_sdk::prelude::*;
use runbook_sdk::run::{Probe, wait_until};

use super::diagnose::Plan;
use super::facts::Facts;
use super::history::Positions;
use super::integrity::Integrity;
use super::survey::Node;
use crate::nodes::{SERVICE, Status, status};

/// The `with` of the step.
#[derive(Input)]
pub(crate) struct Wanted {
    /// Folder of the datastore.
    #[input(default = "/var/snap/microk8s/current/var/kubernetes/backend")]
    path: TargetPath,
    /// The output `plan` of `microk8s/diagnose`.
    plan: Plan,
    /// How long MicroK8s may take to run.
    #[input(default = "20m")]
    timeout: Period,
}

pub(crate) fn converge(Wanted { path, plan, timeout }: Wanted) -> Result<()> {
    let machine = Machine::target("host")?;
    let running = wait_until("MicroK8s to run", timeout, Period::seconds(2), || {
        Ok(match status(&machine)? {
            Status::Running => Probe::Ready(()),
            Status::Down(said) => Probe::NotYet(said),
            Status::Stopped => fail!("MicroK8s is stopped on {}", machine.name()),
            Status::Worker => invalid!("{} is a worker, which has no part in the datastore", machine.name()),
        })
    });
    if let Some(error) = running.as_ref().err().filter(|error| error.kind() == Kind::TimedOut) {
        let unit = ["journalctl", "--unit=snap.microk8s.daemon-k8s-dqlite", "--lines=10", "--output=cat"];
        let log = machine.cmd(unit).privileged().reads([SERVICE]).observe().map(|log| log.text()).unwrap_or_default();
        return Err(Error::timed_out(format!("{}\nThe log of k8s-dqlite ends with:\n{log}", error.message())));
    }
    running?;
    // A segment that dqlite renames while the folder is read is missed once.
    if require_data(&Facts::read(&machine, &path)?, &plan).is_err() {
        require_data(&Facts::read(&machine, &path)?, &plan)?;
    }
    // The leader answers, whichever node asks, so one check is enough.
    let asks = plan.stop.first().filter(|_| plan.is_repair()).unwrap_or(&plan.source);
    if *asks == machine.name() {
        require_whole(Integrity::read(&machine, &path)?)?;
    }
    Ok(())
}

pub(super) fn require_data(facts: &Facts, plan: &Plan) -> Result<()> {
    let name = &facts.node;
    if let Some(file) = facts.folder.segments.iter().find(|one| one.set_aside_at().is_some()) {
        fail!("dqlite has set {} aside on {name}, so it has started with less data. Check the disk", file.name);
    }
    let data = Node::new(facts, &Positions::new()).loadable;
    let is_same =
        plan.last_mark.is_empty() || data.at(plan.last_index).is_none_or(|entry| entry.mark == plan.last_mark);
    ensure!(
        data.end() >= plan.last_index && is_same,
        "MicroK8s runs on {name}, but without entry {}, the last write of {}",
        plan.last_index,
        plan.source
    );
    Ok(())
}

fn require_whole(integrity: Integrity) -> Result<()> {
    match integrity {
        Integrity::Whole => Ok(()),
        Integrity::Damaged(said) => {
            fail!("the cluster runs, but its database is damaged: {said}. Undo this run, and choose another `source`")
        }
        Integrity::Unknown(said) => fail!(
            "the cluster runs, but SQLite's check of its database couldn't be made: {said}. `runbook resume` tries again"
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_ok_is_a_whole_database() {
        assert!(require_whole(Integrity::parse(true, "ok")).is_ok());
        assert!(require_whole(Integrity::parse(true, "quick_check\t\nok\t\t")).is_ok());
        for (has_answered, said, words) in [
            (true, "quick_check\t\n", "couldn't be made"),
            (true, "*** in database main ***\nPage 7 is never used", "is damaged"),
            (false, "Error: database disk image is malformed", "is damaged"),
            (true, "", "couldn't be made: no answer"),
            (false, "Error: no available dqlite leader server found", "couldn't be made"),
        ] {
            let error = require_whole(Integrity::parse(has_answered, said)).unwrap_err();
            assert!(error.message().contains(words), "{said}");
        }
    }
}

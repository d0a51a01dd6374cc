//! `prove`: waits for a recovered cluster, and checks that it has the data that were chosen.

use runbook_sdk::prelude::*;
use runbook_sdk::run::{Probe, wait_until};

use super::diagnose::Plan;
use super::facts::Facts;
use super::history::{Positions, Reach};
use super::survey::Node;
use crate::nodes::{SERVICE, Script, Status, script, status};

const INTEGRITY: Script = ("integrity", include_str!("../../scripts/integrity.sh"));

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
    if plan.source == machine.name() {
        require_integrity(&machine, &path)?;
    }
    Ok(())
}

pub(super) fn require_data(facts: &Facts, plan: &Plan) -> Result<()> {
    let name = &facts.node;
    if let Some(file) = facts.folder.segments.iter().find(|one| one.set_aside_at().is_some()) {
        fail!("dqlite has set {} aside on {name}, so it has started with less data. Check the disk", file.name);
    }
    let data = Node::new(facts, &Positions::new(), Reach::Loadable).loadable;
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

/// Lets SQLite check the database, which shows a gap that no file of the log has shown.
fn require_integrity(machine: &Machine, path: &str) -> Result<()> {
    let output = script(machine, INTEGRITY, &[path]).observe()?;
    let said = if output.success() { output.text() } else { output.stderr_text() };
    require_ok(output.success(), &said)
}

fn require_ok(has_answered: bool, said: &str) -> Result<()> {
    let first = said.lines().next().unwrap_or("no answer");
    if said.contains("malformed") || (has_answered && !["ok", ""].contains(&said)) {
        fail!("the cluster runs, but its database is damaged: {first}. Undo this run, and choose another `source`");
    }
    ensure!(
        has_answered && said == "ok",
        "the cluster runs, but SQLite's check of its database couldn't be made: {first}. `runbook resume` tries again"
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::require_ok;

    #[test]
    fn only_ok_is_a_whole_database() {
        assert!(require_ok(true, "ok").is_ok());
        for (has_answered, said, words) in [
            (true, "*** in database main ***\nPage 7 is never used", "is damaged"),
            (false, "Error: database disk image is malformed", "is damaged"),
            (true, "", "couldn't be made: no answer"),
            (false, "Error: no available dqlite leader server found", "couldn't be made"),
        ] {
            assert!(require_ok(has_answered, said).unwrap_err().message().contains(words), "{said}");
        }
    }
}

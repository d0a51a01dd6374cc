//! The outside process: it writes on the hosts while a step waits for it, and at no other time.
//!
//! That a wait's command has started isn't enough, because a read-only command may be prefetched. So the writes are made when the
//! journal also says that the step before the wait has ended. Every correct run then has the same result.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use crate::files;
use crate::process::Finished;
use crate::scenario::{Op, Scenario, id};

/// The time that the program gets to prefetch the answers that the writes then make stale.
const DELAY: Duration = Duration::from_millis(100);

pub(crate) struct Outside<'s> {
    scenario: &'s Scenario,
    /// `/srv/lab` of each machine.
    labs: Vec<PathBuf>,
    run: usize,
    /// The waits that are still to come, the last one first.
    waits: Vec<usize>,
    waiting_since: Option<Instant>,
}

impl<'s> Outside<'s> {
    /// Closes all gates, for a new run.
    pub(crate) fn new(scenario: &'s Scenario, labs: Vec<PathBuf>, run: usize) -> Self {
        for gate in labs.iter().flat_map(|lab| std::fs::read_dir(lab.join("gates")).expect("a lab has gates")) {
            files::set(&gate.expect("a folder can be listed").path(), None);
        }
        let waits = (0..scenario.steps.len()).rev().filter(|step| matches!(scenario.steps[*step].op, Op::Wait { .. }));
        Self { scenario, labs, run, waits: waits.collect(), waiting_since: None }
    }

    /// Lets all waits pass without a write, for a plan.
    pub(crate) fn open_all(self) {
        self.waits.iter().for_each(|step| self.open(*step));
    }

    /// True if all steps before this one have ended.
    pub(crate) fn has_reached(&self, step: usize, finished: &Finished) -> bool {
        let Some(previous) = step.checked_sub(1) else { return true };
        self.scenario.steps[previous].on.iter().all(|host| finished.outcome(previous, &host.name).is_some())
    }

    /// The step that is waiting now.
    pub(crate) fn waiting(&self, finished: &Finished) -> Option<usize> {
        let step = *self.waits.last()?;
        let has_begun = self.gates(step, "waiting").all(|gate| gate.exists());
        (has_begun && self.has_reached(step, finished)).then_some(step)
    }

    /// Makes the writes that a step is waiting for, once it has waited a little, and lets it go on.
    pub(crate) fn serve(&mut self, finished: &Finished) {
        if self.waiting(finished).is_some() && self.waiting_since.get_or_insert_with(Instant::now).elapsed() >= DELAY {
            self.write_and_open();
        }
    }

    /// Makes the writes of the next wait at once, and lets it go on.
    pub(crate) fn write_and_open(&mut self) {
        let step = self.waits.pop().expect("a step is waiting");
        let Op::Wait { writes, .. } = &self.scenario.steps[step].op else { panic!("step {step} is no wait") };
        for write in writes.iter().map(|write| write.in_run(self.run)) {
            files::edit(&self.labs[write.machine].join("tree").join(&write.path), &write.edit);
        }
        self.open(step);
        self.waiting_since = None;
    }

    fn open(&self, step: usize) {
        self.gates(step, "open").for_each(|gate| std::fs::write(gate, "").expect("root can write a file"));
    }

    fn gates(&self, step: usize, state: &str) -> impl Iterator<Item = PathBuf> {
        let hosts = self.scenario.steps[step].on.iter();
        hosts.map(move |host| self.labs[host.machine].join(format!("gates/{}.{state}", id(step))))
    }
}

//! Collects the commands of each instance of a step from the records of a plan.

use std::collections::{BTreeMap, BTreeSet};

use runbook_model::call::{Call, CallError, FilesRead, FilesWrite, Level, ReadOp, Target, WriteOp};
use runbook_model::event::{Event, Instance, Record};

use super::by_hand;

/// The planned commands and warnings of one instance.
#[derive(Default)]
pub(super) struct InstancePlan {
    pub(super) commands: Vec<String>,
    pub(super) warnings: Vec<String>,
    /// True if the instance was planned to its end.
    pub(super) is_complete: bool,
}

/// Returns the plan of each instance.
pub(super) fn gather(records: &[Record]) -> BTreeMap<&Instance, InstancePlan> {
    let mut all: BTreeMap<&Instance, InstancePlan> = BTreeMap::new();
    // The files that a step tried to read and got no answer for.
    let mut unread: BTreeSet<(&Instance, &str)> = BTreeSet::new();

    for record in records {
        match &record.event {
            Event::Looked { instance, request, response: Err(CallError::Unknown(_)), .. } => {
                if let Call::Read(ReadOp::Files(FilesRead::Read { path, .. })) = &request.call {
                    unread.insert((instance, path));
                }
            }
            Event::Planned { instance, request, .. } => {
                let Call::Change(change) = &request.call else { continue };
                let edits = match &change.op {
                    WriteOp::Files(FilesWrite { path, .. }) => unread.contains(&(instance, path.as_str())),
                    _ => false,
                };
                let mut lines = by_hand::lines(change, edits);
                if let Target::Cluster(name) = &request.target {
                    lines = format!("# Cluster {name}:\n{lines}");
                }
                all.entry(instance).or_default().commands.push(lines);
            }
            Event::Log { instance, level: Level::Warn, message } => {
                all.entry(instance).or_default().warnings.push(message.clone());
            }
            Event::StepFinished { instance, outcome, .. } => {
                all.entry(instance).or_default().is_complete = outcome.is_ok();
            }
            _ => {}
        }
    }
    all
}

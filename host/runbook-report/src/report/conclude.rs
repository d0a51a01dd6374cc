//! Derives the parts of a report that need all records: the steps, the run's status and the recovery time.

use std::collections::{BTreeMap, BTreeSet};

use runbook_model::event::{Instance, RunOutcome, StepOutcome, StepSketch, Summary, Verb};
use runbook_model::history::{History, StackEntry};
use runbook_model::summary::count;

use super::{OpenItem, Recovery, Report, Row, RunStatus, Session, Step};

/// Groups the instances by step, in the order of the file. Steps that the outline doesn't list follow the step that
/// includes them.
pub(super) fn group_by_step(sketches: &[StepSketch], rows: Vec<Row>) -> Vec<Step> {
    let mut steps: Vec<Step> = sketches
        .iter()
        .map(|sketch| Step {
            id: sketch.id.clone(),
            uses: sketch.uses.clone(),
            why: sketch.why.clone(),
            cluster: sketch.cluster.clone(),
            hosts: sketch.hosts.clone(),
            outcome: None,
            rows: Vec::new(),
        })
        .collect();

    for row in rows {
        let id = &row.instance.step;
        let index = steps.iter().position(|step| step.id == *id).unwrap_or_else(|| {
            let is_within = |step: &Step| top_level_id(&step.id) == top_level_id(id);
            let index = steps.iter().rposition(is_within).map_or(steps.len(), |last| last + 1);
            steps.insert(index, Step { id: id.clone(), ..Step::default() });
            index
        });
        steps[index].rows.push(row);
    }

    for step in &mut steps {
        // A step that was skipped as a whole in one session may have instances in another. Only those are shown.
        let is_whole = |row: &Row| row.instance.host.is_none() && row.instance.item.is_none() && row.spans.is_empty();
        if !step.rows.iter().all(is_whole) {
            step.rows.retain(|row| !is_whole(row) || row.outcome != Some(StepOutcome::Skipped));
        }
        step.outcome = step.rows.iter().filter_map(|row| row.outcome).max();
    }
    steps
}

/// Counts the runbook's top-level steps. An include has the worst outcome of the steps that it includes.
pub(super) fn summary(steps: &[Step]) -> Summary {
    let mut worst: BTreeMap<&str, Option<StepOutcome>> = BTreeMap::new();
    for step in steps {
        let known = worst.entry(top_level_id(&step.id)).or_default();
        *known = (*known).max(step.outcome);
    }
    count(worst.into_values())
}

/// Returns the id of the top-level step that contains the given step.
fn top_level_id(id: &str) -> &str {
    id.split(['/', '[']).next().unwrap_or_default()
}

/// True if a session only recorded a person's statement. Its counts are then empty, because nothing ran.
pub(super) fn is_note(sessions: &[Session], index: usize) -> bool {
    let session = &sessions[index];
    index > 0 && session.end.is_some() && session.summary == Summary::default() || session.verb == Verb::Done
}

pub(super) fn run_status(report: &Report, history: &History, left_as_it_is: &BTreeSet<(Instance, u32)>) -> RunStatus {
    if let RunStatus::Abandoned { .. } = &report.status {
        return report.status.clone();
    }
    if history.state.finished().is_none() {
        return RunStatus::Unfinished;
    }

    let Some(session) = report.sessions.iter().rfind(|session| !session.is_note) else { return RunStatus::Unfinished };
    let in_effect: BTreeSet<_> = history.in_effect(false).map(StackEntry::id).collect();
    let left = in_effect.intersection(left_as_it_is).count();
    let stay = in_effect.len() - left;
    let (_, back) = report.changes();
    let is_undone = stay == 0 && back + left > 0;

    match session.end {
        // The session was interrupted, and later sessions only recorded statements.
        None => RunStatus::Unfinished,
        Some(RunOutcome::Stuck) => RunStatus::Stuck,
        Some(RunOutcome::Failed) if is_undone => RunStatus::FailedUndone { left },
        Some(RunOutcome::Failed) => RunStatus::Failed,
        Some(RunOutcome::Cancelled) if is_undone => RunStatus::CancelledUndone { left },
        Some(RunOutcome::Cancelled) => RunStatus::Cancelled,
        Some(RunOutcome::Succeeded) => match session.verb {
            Verb::Undo if stay > 0 => RunStatus::PartlyUndone { stay },
            Verb::Undo => RunStatus::Undone { left },
            Verb::Redo => RunStatus::Redone,
            Verb::Plan | Verb::Exec | Verb::Resume | Verb::Done => RunStatus::Succeeded,
        },
    }
}

pub(super) fn recovery(report: &Report, restoring: &BTreeSet<Instance>) -> Recovery {
    let tried = |session: &&Session| matches!(session.verb, Verb::Exec | Verb::Resume) && !session.is_note;
    let recovered = report.sessions.iter().filter(tried).rfind(|session| session.end == Some(RunOutcome::Succeeded));
    let last = recovered.or(report.sessions.iter().rfind(tried));
    let until = last.map_or(report.ended_at, |session| session.ended_at);
    let restores = report.rows().filter(|row| restoring.is_empty() || restoring.contains(&row.instance));
    let has_restored = restores.flat_map(|row| &row.changes).any(|it| it.status.was_begun());
    Recovery {
        is_idle: recovered.is_some() && !has_restored,
        target_ms: report.recovery.target_ms,
        took_ms: recovered.map(|session| session.ended_at.saturating_sub(report.began_at)),
        elapsed_ms: until.saturating_sub(report.began_at),
        paused_ms: report.pauses().filter(|(_, to)| *to <= until).map(|(from, to)| to - from).sum(),
    }
}

pub(super) fn open_items(history: &History) -> Vec<OpenItem> {
    let words = |entry: &StackEntry| match entry.sent() {
        Some(made) => made.diff.summary.clone(),
        None => runbook_model::delta::summary(&entry.request),
    };
    let doubt = history.state.in_doubt().map(|id| {
        let entry = history.stack.iter().rev().find(|entry| entry.id() == *id);
        OpenItem::Doubt(id.0.clone(), entry.map(words).unwrap_or_default())
    });
    let waits = history.pending_deferred().map(|entry| OpenItem::Waits(entry.instance.clone(), words(entry)));
    let blocks = history.state.blocks().map(|block| OpenItem::Block(block.to_owned()));
    doubt.chain(waits).chain(blocks).collect()
}

//! Builds a [`Report`] from the records of a run.

use std::collections::{BTreeMap, BTreeSet};

use runbook_model::call::{Answer, CallError, Level, Outcome, Response, Verdict};
use runbook_model::event::{Event, Instance, Record, Settlement, StepOutcome, StepSketch, Summary, Verb};
use runbook_model::history::History;
use runbook_model::journal::ReadError;
use runbook_model::manifest::description::PARTIAL;
use runbook_model::state::is_done;

use super::conclude::{group_by_step, is_note, open_items, recovery, run_status, summary};
use super::{
    ActionNeeded, Activity, Block, Change, ChangeStatus, Confirmed, Note, NoteLevel, Report, Row, RunStatus, Session,
    Span,
};

/// Builds the report from the records of a run.
pub(super) fn gather(records: impl IntoIterator<Item = Record>) -> Result<Report, ReadError> {
    let mut builder = ReportBuilder::default();
    let mut history = History::default();
    for record in records {
        builder.read(&record);
        let seq = record.seq;
        history.read(record).map_err(|why| ReadError::Illegal { seq, why })?;
    }
    Ok(builder.finish(&history))
}

#[derive(Default)]
struct ReportBuilder {
    report: Report,
    rows: Vec<Row>,
    row_indexes: BTreeMap<Instance, usize>,
    sketches: Vec<StepSketch>,
    /// The start time of each running instance.
    running: BTreeMap<Instance, u64>,
    /// The start time of each undo in progress.
    undoing: BTreeMap<Instance, u64>,
    /// The instances that have started and not ended, in this session or an earlier one.
    open: BTreeSet<Instance>,
    /// The changes that an undo left in place.
    left: BTreeSet<(Instance, u32)>,
    /// The instances that restore data. The others may only install programs.
    restoring: BTreeSet<Instance>,
}

impl ReportBuilder {
    fn read(&mut self, record: &Record) {
        let at = record.at;
        if let Event::RunStarted { .. } | Event::Reopened { .. } = &record.event {
            self.start_session(at, &record.event);
            return;
        }
        self.report.ended_at = at;
        if let Some(session) = self.report.sessions.last_mut() {
            session.ended_at = at;
        }
        self.read_run_event(at, &record.event);
        self.read_step_event(at, &record.event);
        self.read_change_event(at, &record.event);
    }

    /// Starts a new session. Instances that were still running were interrupted with the previous one.
    fn start_session(&mut self, at: u64, event: &Event) {
        self.close_open_spans();
        let report = &mut self.report;
        let mut session = Session {
            number: 1,
            verb: Verb::Exec,
            is_note: false,
            program: String::new(),
            began_at: at,
            ended_at: at,
            end: None,
            summary: Summary::default(),
            edits: Vec::new(),
            force: false,
        };

        match event {
            Event::RunStarted { run, runbook, file, inputs, rto_ms, verb, program, sha256, plugins, steps, .. } => {
                (report.run, report.runbook, report.file) = (run.clone(), runbook.clone(), file.clone());
                (report.inputs, report.verb, report.began_at) = (inputs.clone(), Some(*verb), at);
                report.recovery.target_ms = *rto_ms;
                (report.sha256, report.plugins) = (sha256.clone(), plugins.clone());
                (session.verb, session.program) = (*verb, program.clone());
                self.sketches.clone_from(steps);
            }
            Event::Reopened { verb, session: number, program, sha256, plugins, steps, edits, force, .. } => {
                (report.sha256, report.plugins) = (sha256.clone(), plugins.clone());
                (session.verb, session.number, session.program) = (*verb, *number, program.clone());
                (session.edits, session.force) = (edits.clone(), *force);
                self.sketches.clone_from(steps);
            }
            _ => {}
        }
        report.ended_at = at;
        report.sessions.push(session);
    }

    fn close_open_spans(&mut self) {
        let ended_at = self.report.ended_at;
        for (instance, began_at) in std::mem::take(&mut self.running) {
            self.row(&instance).spans.push(Span { began_at, ended_at, activity: Activity::CutOff });
        }
        for (instance, began_at) in std::mem::take(&mut self.undoing) {
            self.row(&instance).spans.push(Span { began_at, ended_at, activity: Activity::Undoing });
        }
    }

    fn read_run_event(&mut self, at: u64, event: &Event) {
        let report = &mut self.report;
        match event {
            Event::RunFinished { outcome, summary, .. } => {
                if let Some(session) = report.sessions.last_mut() {
                    (session.end, session.summary) = (Some(*outcome), summary.clone());
                }
            }
            Event::Abandoned { because } => report.status = RunStatus::Abandoned { because: because.clone() },
            Event::Entered { block } => {
                report.blocks.push(Block { id: block.clone(), entered_at: at, exited: None });
            }
            Event::Exited { block, how } => {
                let entered = report.blocks.iter_mut().rev().find(|known| known.id == *block);
                if let Some(entered) = entered {
                    entered.exited = Some((at, *how));
                }
            }
            Event::Confirmed { step, by, approved, chosen } => {
                let (step, by, chosen) = (step.clone(), by.clone(), chosen.clone());
                report.confirmed.push(Confirmed { at, step, by, approved: *approved, chosen });
            }
            Event::Receipt { instance, receipt } => report.receipts.push((instance.clone(), receipt.clone())),
            Event::Drilled { .. } => report.drilled += 1,
            Event::Unknown => report.unknown += 1,
            _ => {}
        }
    }

    fn read_step_event(&mut self, at: u64, event: &Event) {
        match event {
            Event::StepStarted { instance, attempt, .. } => {
                self.open.insert(instance.clone());
                self.running.entry(instance.clone()).or_insert(at);
                let row = self.row(instance);
                (row.attempts, row.outcome, row.reason, row.by_hand) = (*attempt, None, None, None);
            }
            Event::StepFinished { instance, outcome, reason, elapsed_ms, outputs, .. } => {
                self.restoring.extend(outputs.get(PARTIAL).map(|_| instance.clone()));
                self.finish_instance(at, instance, *outcome, reason.as_deref(), *elapsed_ms);
            }
            Event::Kept { instance, outcome } => self.row(instance).outcome = Some(*outcome),
            Event::ByHand { instance, because } => {
                self.row(instance).by_hand = Some(because.clone());
            }
            Event::Log { instance, level, message } => {
                let level = match level {
                    Level::Debug => return,
                    Level::Info => NoteLevel::Quiet,
                    Level::Warn => NoteLevel::Warning,
                };
                self.note(at, instance, level, message.clone());
            }
            Event::Denied { instance, reason, .. } => self.note(at, instance, NoteLevel::Bad, reason.clone()),
            Event::Diverged { instance, why, .. } => {
                self.note(at, instance, NoteLevel::Warning, format!("started over: {why}"));
            }
            Event::Drilled { instance, fault, .. } => {
                self.note(at, instance, NoteLevel::Warning, format!("a drill: {fault}"));
            }
            Event::TookOver { instance, target, run, .. } => {
                self.note(
                    at,
                    instance,
                    NoteLevel::Quiet,
                    format!("the lease of {target} was taken over from {run}, which is over"),
                );
            }
            Event::Retrying { instance, error, .. } => {
                self.note(at, instance, NoteLevel::Warning, format!("tried again, since {error}"));
            }
            Event::Checked { instance, left } if !left.is_empty() => {
                self.note(at, instance, NoteLevel::Bad, format!("still to be changed afterwards: {}", left.join("; ")));
            }
            Event::Verified { instance, wrong } if !wrong.is_empty() => {
                self.note(at, instance, NoteLevel::Bad, format!("not as it is to be: {}", wrong.join("; ")));
            }
            Event::Stuck { instance, why, .. } => {
                self.end_undo_span(at, instance);
                // The instance may name a block. A block has no row, and is reported separately.
                if self.row_indexes.contains_key(instance) {
                    self.note(at, instance, NoteLevel::Bad, format!("a person was needed: {why}"));
                }
            }
            // A step that started in an earlier session continues without a new `StepStarted`.
            Event::Looked { instance, .. }
            | Event::Progress { instance, .. }
            | Event::Verifying { instance }
            | Event::Settled { instance, .. }
            | Event::Deferred { instance, .. }
            | Event::Intended { instance, undoes: None, .. }
            | Event::Changed { instance, .. }
                if self.open.contains(instance) && !self.undoing.contains_key(instance) =>
            {
                self.running.entry(instance.clone()).or_insert(at);
            }
            _ => {}
        }
    }

    fn finish_instance(
        &mut self,
        at: u64,
        instance: &Instance,
        outcome: StepOutcome,
        reason: Option<&str>,
        elapsed_ms: u64,
    ) {
        self.open.remove(instance);
        let session_start = self.report.sessions.last().map_or(at, |session| session.began_at);
        // An instance ends without a start if the step before it decided its outcome, or if it never ran.
        let began_at = self.running.remove(instance).unwrap_or(at.saturating_sub(elapsed_ms).max(session_start));
        let row = self.row(instance);
        (row.outcome, row.reason) = (Some(outcome), reason.map(str::to_owned));
        if outcome != StepOutcome::Skipped {
            row.spans.push(Span { began_at, ended_at: at, activity: Activity::Ended(outcome) });
        }
    }

    fn read_change_event(&mut self, at: u64, event: &Event) {
        match event {
            Event::Planned { instance, call, diff, perhaps, .. } => {
                let status = ChangeStatus::Planned { perhaps: *perhaps };
                self.upsert_change(instance, *call, |change| {
                    (change.at, change.status) = (at, status);
                    (change.summary, change.diff) = (diff.summary.clone(), diff.text.clone());
                });
            }
            Event::Deferred { instance, call, request, .. } => {
                let summary = runbook_model::delta::summary(request);
                self.upsert_change(instance, *call, |change| {
                    (change.at, change.status, change.summary) = (at, ChangeStatus::Waiting, summary);
                });
            }
            Event::Intended { instance, call, diff, undoes, .. } => self.upsert_change(instance, *call, |change| {
                (change.at, change.status, change.undoes) = (at, ChangeStatus::InDoubt, *undoes);
                (change.summary, change.diff) = (diff.summary.clone(), diff.text.clone());
            }),
            Event::Changed { instance, call, response, .. } => {
                self.set_status(instance, *call, change_status(response), None);
            }
            Event::Unchanged { instance, call, .. } => self.set_status(instance, *call, ChangeStatus::Already, None),
            Event::Lapsed { instance, call } => self.set_status(instance, *call, ChangeStatus::Lapsed, None),
            Event::Lost { instance, call, error } => {
                self.set_status(instance, *call, ChangeStatus::InDoubt, Some(format!("its answer was lost: {error}")));
            }
            Event::Settled { instance, call, finding, why } => match finding {
                Settlement::Done => self.add_remark(instance, *call, format!("found done: {why}")),
                Settlement::Unclear => self.add_remark(instance, *call, format!("nobody could tell: {why}")),
                Settlement::NotDone => self.set_status(instance, *call, ChangeStatus::NeverMade(why.clone()), None),
                Settlement::Again => {
                    self.set_status(
                        instance,
                        *call,
                        ChangeStatus::NeverMade(format!("it may be done again: {why}")),
                        None,
                    );
                }
            },
            Event::Resolved { instance, call, done, because } => {
                let said = format!("a person says that it is {}: {because}", if *done { "done" } else { "not done" });
                match done {
                    true => self.add_remark(instance, *call, said),
                    false => self.set_status(instance, *call, ChangeStatus::NeverMade(said), None),
                }
            }
            Event::TakingBack { instance, .. } => {
                self.undoing.entry(instance.clone()).or_insert(at);
            }
            Event::TakenBack { instance, call, how } => {
                self.end_undo_span(at, instance);
                self.set_status(instance, *call, ChangeStatus::Undone { at, how: how.clone() }, None);
            }
            Event::Left { instance, call, why } => {
                self.end_undo_span(at, instance);
                self.left.insert((instance.clone(), *call));
                match self.change(instance, *call).map(|change| &change.status) {
                    // The failure matters more than the undo, so it stays the status.
                    Some(ChangeStatus::Failed(_)) => self.add_remark(instance, *call, format!("left as it is: {why}")),
                    _ => self.set_status(instance, *call, ChangeStatus::Left(why.clone()), None),
                }
            }
            Event::Overridden { instance, call, conflict } => {
                self.add_remark(instance, *call, format!("overwritten all the same: {conflict}"));
            }
            _ => {}
        }
    }

    fn end_undo_span(&mut self, at: u64, instance: &Instance) {
        let Some(began_at) = self.undoing.remove(instance) else { return };
        let session_start = self.report.sessions.last().map_or(0, |session| session.began_at);
        let spans = &mut self.row(instance).spans;
        // An instance's changes are undone one after the other. The report shows that as one span.
        match spans.last_mut() {
            Some(last) if last.activity == Activity::Undoing && last.began_at >= session_start => last.ended_at = at,
            _ => spans.push(Span { began_at, ended_at: at, activity: Activity::Undoing }),
        }
    }

    fn row(&mut self, instance: &Instance) -> &mut Row {
        let index = *self.row_indexes.entry(instance.clone()).or_insert_with(|| {
            self.rows.push(Row::new(instance.clone()));
            self.rows.len() - 1
        });
        &mut self.rows[index]
    }

    fn note(&mut self, at: u64, instance: &Instance, level: NoteLevel, text: String) {
        self.row(instance).notes.push(Note { at, level, text });
    }

    fn change(&mut self, instance: &Instance, call: u32) -> Option<&mut Change> {
        self.row(instance).changes.iter_mut().rev().find(|change| change.call == call)
    }

    /// Adds a change, or updates the entry with the same call number if the change was deferred or not made before.
    fn upsert_change(&mut self, instance: &Instance, call: u32, set: impl FnOnce(&mut Change)) {
        if let Some(change) = self.change(instance, call) {
            return set(change);
        }
        let mut change = Change {
            call,
            at: 0,
            summary: String::new(),
            diff: None,
            undoes: None,
            status: ChangeStatus::InDoubt,
            notes: Vec::new(),
        };
        set(&mut change);
        self.row(instance).changes.push(change);
    }

    fn set_status(&mut self, instance: &Instance, call: u32, status: ChangeStatus, note: Option<String>) {
        if let Some(change) = self.change(instance, call) {
            change.status = status;
            change.notes.extend(note);
        }
    }

    fn add_remark(&mut self, instance: &Instance, call: u32, note: String) {
        if let Some(change) = self.change(instance, call) {
            change.notes.push(note);
        }
    }

    fn finish(mut self, history: &History) -> Report {
        self.close_open_spans();
        let mut report = self.report;
        report.steps = group_by_step(&self.sketches, self.rows);
        report.summary = summary(&report.steps);
        for index in 0..report.sessions.len() {
            report.sessions[index].is_note = is_note(&report.sessions, index);
        }

        report.status = run_status(&report, history, &self.left);
        report.recovery = recovery(&report, &self.restoring);
        report.needs = history
            .stuck
            .iter()
            .map(|(instance, stuck)| ActionNeeded {
                instance: instance.clone(),
                why: stuck.why.clone(),
                manual: stuck.manual.clone(),
            })
            .collect();
        report.open = if history.state.is_abandoned() { Vec::new() } else { open_items(history) };
        report
    }
}

/// Returns the status of a change that got this response.
fn change_status(response: &Response) -> ChangeStatus {
    match response {
        Ok(Answer::Verdict(Verdict::Unchanged) | Answer::Outcome(Outcome::Already)) => ChangeStatus::Already,
        Ok(Answer::Outcome(Outcome::Done(output))) if !is_done(response) => {
            ChangeStatus::Failed(output.exit.to_string())
        }
        Ok(Answer::Outcome(Outcome::PodDone(output))) if !is_done(response) => {
            ChangeStatus::Failed(format!("exit code {}", output.exit_code))
        }
        Ok(_) => ChangeStatus::Made,
        Err(error @ (CallError::Conflict(_) | CallError::Denied(_) | CallError::Invalid(_))) => {
            ChangeStatus::NeverMade(error.to_string())
        }
        Err(error) => ChangeStatus::Failed(error.to_string()),
    }
}

//! Judges the backups of each host, cluster, dataset and stack, and lists what has none.

mod target;

use std::collections::{BTreeMap, BTreeSet};

use runbook_report::sheet::shell_quote;
use runbook_report::status::{Fact, FactState, ItemKind, Night, StatusItem, one_line};

use super::digest::{BackupDigest, RunDigest};
use super::evidence::{Evidence, RunbookEvidence};
use super::jobs::{run_command, with_origin};
use super::nights::{NIGHTS, NightSeries};
use super::outline::NO_BACKUP;
use super::schedules::ScheduledJob;
use super::verdict::{Urgency, Verdict};
use crate::freshness::{AgeLimits, Aging};

/// The most subjects that are shown, and the most stacks of each. Their names may come from other hosts.
const MAX_ITEMS: usize = 1000;

/// A receipt, with the runbook that issued it, if that is known, and the remote job, if it was fetched.
#[derive(Clone, Copy)]
struct Sighting<'e> {
    backup: &'e BackupDigest,
    runbook: Option<&'e RunbookEvidence>,
    job: Option<&'e ScheduledJob>,
}

/// The receipts of one subject.
#[derive(Default)]
struct SubjectHistory<'e> {
    backup: Option<Sighting<'e>>,
    test: Option<Sighting<'e>>,
    /// The indexes of the runbooks that back it up.
    savers: BTreeSet<usize>,
}

impl<'e> SubjectHistory<'e> {
    fn add(&mut self, new: Sighting<'e>, verdict: &Verdict) {
        let known = if new.backup.is_test { &mut self.test } else { &mut self.backup };
        let rank = |it: &Sighting<'_>| (!verdict.is_future(it.backup.at), it.backup.at, it.runbook.is_some());
        if known.as_ref().is_none_or(|known| rank(known) <= rank(&new)) {
            *known = Some(new);
        }
    }

    /// Returns the target that the subject belongs to, and true if the subject is that target as a whole.
    fn owner(&self, subject: &str, evidence: &Evidence) -> (String, bool) {
        let named = |name: &str| {
            ["host", "cluster"]
                .iter()
                .map(|kind| format!("{kind} {name}"))
                .find(|it| evidence.inventory.contains_key(it))
        };
        let issuer = || self.backup.or(self.test).map(|it| it.backup.on.clone()).unwrap_or_default();
        let of_part = || subject.split_once(':').and_then(|(host, _)| named(host)).unwrap_or_else(issuer);
        named(subject).map_or_else(|| (of_part(), false), |target| (target, true))
    }
}

fn subjects<'e>(evidence: &'e Evidence, verdict: &Verdict) -> BTreeMap<&'e str, SubjectHistory<'e>> {
    let mut subjects: BTreeMap<&str, SubjectHistory<'_>> = BTreeMap::new();
    let counts = |subject: &str, at: u64| evidence.retired.get(subject).is_none_or(|since| at > *since);
    for (index, runbook) in evidence.runbooks.iter().enumerate() {
        for (run, job) in runbook.all_runs() {
            for fault in run.faults.iter().filter(|it| counts(&it.subject, run.ended)) {
                subjects.entry(&fault.subject).or_default();
            }
            for backup in run.backups.iter().filter(|it| counts(&it.subject, run.ended)) {
                let history = subjects.entry(&backup.subject).or_default();
                history.add(Sighting { backup, runbook: Some(runbook), job }, verdict);
                history.savers.extend((!backup.is_test).then_some(index));
            }
        }
    }
    for backup in evidence.receipts.newest.iter().filter(|it| counts(&it.subject, it.at)) {
        if subjects.contains_key(backup.subject.as_str()) || evidence.inventory.contains_key(&backup.on) {
            subjects.entry(&backup.subject).or_default().add(Sighting { backup, runbook: None, job: None }, verdict);
        }
    }
    subjects
}

pub(super) fn subject_names<'e>(evidence: &'e Evidence, verdict: &Verdict) -> BTreeSet<&'e str> {
    subjects(evidence, verdict).into_keys().collect()
}

/// True if the last run of a runbook still had the subject, and found a fault in it.
pub(super) fn has_open_fault(evidence: &Evidence, subject: &str) -> bool {
    let last_runs = evidence.runbooks.iter().filter_map(|runbook| {
        let runs = runbook.all_runs().map(|(run, _)| run);
        runs.filter(|run| !run.backups.is_empty() || !run.faults.is_empty()).max_by_key(|run| run.ended)
    });
    last_runs.flat_map(|run| &run.faults).any(|fault| fault.subject == subject && !fault.is_test)
}

/// Returns the items, and the things that no backup has.
pub(super) fn judge(
    evidence: &Evidence,
    nights: &[Vec<NightSeries<'_>>],
    verdict: &mut Verdict,
) -> (Vec<StatusItem>, Vec<Fact>) {
    let subjects = subjects(evidence, verdict);
    if subjects.len() > MAX_ITEMS {
        let text = format!("Only {MAX_ITEMS} of the {} subjects of backups are shown.", subjects.len());
        verdict.add(Urgency::Unreadable, text, None);
    }
    let mut by_target: BTreeMap<String, Vec<_>> = evidence.inventory.keys().map(|it| (it.clone(), vec![])).collect();
    for (subject, history) in subjects.iter().take(MAX_ITEMS) {
        let (target, is_whole) = history.owner(subject, evidence);
        let of_target = by_target.entry(target).or_default();
        of_target.insert(if is_whole { 0 } else { of_target.len() }, (*subject, history, is_whole));
    }

    let mut judge = BackupJudge {
        evidence,
        limits: evidence.age_limits(),
        nights,
        verdict,
        items: Vec::new(),
        unprotected: Vec::new(),
    };
    let mut targets = Vec::from_iter(by_target.iter().map(|it| (target::item(it.0, evidence, judge.verdict), it)));
    // Targets that are down come first.
    targets.sort_by_key(|(item, _)| item.reach.as_ref().is_none_or(|reach| reach.state != FactState::Bad));
    for (base, (target, subjects)) in targets {
        let needs_backup = evidence.inventory.get(target);
        // The volumes of a cluster are saved on its nodes.
        let users =
            evidence.runbooks.iter().filter(|it| base.kind == ItemKind::Cluster && it.outline.used.contains(target));
        let has_volumes = users.flat_map(RunbookEvidence::all_runs).any(|(run, _)| !run.backups.is_empty());
        match subjects.first().map(|(.., is_whole)| *is_whole).or(has_volumes.then_some(false)) {
            None => judge.add_unprotected(target, base.clone(), needs_backup == Some(&true)),
            Some(false) if needs_backup.is_some() => {
                let is_whole = subjects.iter().any(|it| it.0.starts_with(super::coverage::SYSTEM));
                let backup = Fact::new(
                    FactState::Neutral,
                    if is_whole { "of its whole system, below" } else { "only of its datasets" },
                    None,
                );
                judge.items.push(StatusItem { restore: backup.clone(), backup, ..base.clone() });
            }
            Some(_) => {}
        }
        for (subject, history, is_whole) in subjects {
            let mut item = base.clone();
            if !is_whole {
                item.on = Some(std::mem::replace(&mut item.name, one_line(subject))).filter(|name| !name.is_empty());
                (item.kind, item.reach) = (ItemKind::Dataset, None);
            }
            judge.add_subject(subject, history, item);
        }
    }
    for (subject, since) in evidence.retired.iter().filter(|(subject, _)| !subjects.contains_key(subject.as_str())) {
        let text = format!("{}: retired {}", one_line(subject), judge.verdict.ago(*since));
        judge.unprotected.push(Fact::new(FactState::Neutral, text, Some(*since)));
    }
    if by_target.is_empty() && !evidence.runbooks.is_empty() {
        judge.verdict.add(Urgency::Unprotected, "The runbooks name no host or cluster.", None);
    }
    (judge.items, judge.unprotected)
}

struct BackupJudge<'a, 'e> {
    evidence: &'e Evidence,
    limits: AgeLimits,
    nights: &'a [Vec<NightSeries<'e>>],
    verdict: &'a mut Verdict,
    items: Vec<StatusItem>,
    unprotected: Vec<Fact>,
}

impl<'e> BackupJudge<'_, 'e> {
    fn add_unprotected(&mut self, target: &str, mut item: StatusItem, needs_backup: bool) {
        if !needs_backup {
            item.backup = Fact::new(FactState::Neutral, "needs none", None);
            item.restore = item.backup.clone();
            return self.items.push(item);
        }
        let saver = self.evidence.runbooks.iter().position(|it| it.outline.saved.contains(target));
        // A node without a volume is among the hosts of a runbook that saves those of others.
        let is_passed_over =
            self.evidence.runbooks.iter().filter(|it| it.outline.saved.contains(target)).any(|runbook| {
                let last = runbook.all_runs().map(|(run, _)| run).max_by_key(|run| run.ended);
                let has_saved = |run: &RunDigest| run.succeeded && !run.backups.is_empty();
                runbook.outline.used.iter().any(|it| it.starts_with("cluster ")) && last.is_some_and(has_saved)
            });
        let (text, command) = match saver {
            Some(_) if is_passed_over => {
                let text = format!(
                    "The backups have nothing of the {target}. If it needs none, give it the label {NO_BACKUP}."
                );
                (text, None)
            }
            Some(index) => {
                item.nights = self.nights_of("", &[index].into()).into_iter().map(|(night, _)| night).collect();
                let command = self.verdict.command("exec", &self.evidence.runbooks[index].file);
                (format!("The {target} has no backup yet."), Some(command))
            }
            None => {
                let label = format!(", or give it the label {NO_BACKUP}");
                let label = if item.kind == ItemKind::Host { label.as_str() } else { "" };
                (format!("Nothing protects the {target}: set up a backup{label}."), Some("runbook new".to_owned()))
            }
        };
        self.verdict.add(Urgency::Unprotected, text, command);
        self.unprotected.push(Fact::new(FactState::Bad, format!("{target}: no backup is known"), None));
        self.items.push(item);
    }

    /// Returns the worst state of each night among the runbooks that save a subject.
    fn nights_of(&self, subject: &str, savers: &BTreeSet<usize>) -> Vec<(Night, Option<&'e RunDigest>)> {
        let judge = |run: &RunDigest| match run.backups.iter().any(|it| !it.is_test && it.subject == subject) {
            true => Some(Night::Good),
            false if !run.succeeded => Some(Night::Failed),
            false => run.is_bare.then_some(Night::Unknown),
        };
        let mut worst = vec![(Night::NotDue, None); if savers.is_empty() { 0 } else { NIGHTS }];
        for series in savers.iter().flat_map(|index| &self.nights[*index]) {
            for (known, night) in worst.iter_mut().zip(series.states(judge)).filter(|(known, it)| it.0 > known.0) {
                *known = night;
            }
        }
        worst
    }

    /// Reports the last fault of a subject's backup or test restore, unless a later run has ended it.
    fn fault(&mut self, subject: &str, is_test: bool) -> Option<Fact> {
        let runs = self.evidence.runbooks.iter().flat_map(RunbookEvidence::all_runs);
        let results = runs.filter_map(|(run, job)| {
            let fault = run.faults.iter().rfind(|it| it.subject == subject && it.is_test == is_test);
            let has_passed = run.backups.iter().any(|it| it.subject == subject && it.is_test == is_test);
            (fault.is_some() || has_passed).then_some((run, job, fault))
        });
        let (fault, at, command, job) =
            match results.max_by_key(|(run, ..)| (!self.verdict.is_future(run.ended), run.ended)) {
                Some((run, job, Some(fault))) => (fault, run.ended, Some(run_command("show", run, job)), job),
                // Its run may be deleted, or be that of a runbook in another folder. Receipts have whole seconds.
                last => {
                    let (fault, at) = self.evidence.receipts.faults.iter().find(|(it, at)| {
                        it.subject == subject
                            && it.is_test == is_test
                            && last.is_none_or(|(run, ..)| run.ended / 1000 <= at / 1000)
                    })?;
                    (fault, *at, None, None)
                }
            };
        let (what, outcome) = if is_test { ("The test restore", "didn't pass") } else { ("The backup", "was suspect") };
        let outcome = format!("{outcome} {}", self.verdict.ago(at));
        let text = format!("{what} of {subject} {outcome}: {}.", fault.reason.trim_end_matches('.'));
        self.verdict.add(Urgency::BackupFault, text, command);
        Some(with_origin(Fact::new(FactState::Bad, outcome, Some(at)), job, self.verdict))
    }

    fn add_subject(&mut self, subject: &str, history: &SubjectHistory<'e>, mut item: StatusItem) {
        let (backup_fault, test_fault) = (self.fault(subject, false), self.fault(subject, true));
        let (verdict, name) = (&mut *self.verdict, &item.name);
        let savers = || history.savers.iter().map(|index| &self.evidence.runbooks[*index]);
        let (limits, now) = (&self.limits, verdict.now);
        let again =
            |it: Option<&RunbookEvidence>, verdict: &Verdict| it.map(|runbook| verdict.command("exec", &runbook.file));
        let fact = |seen: Sighting<'_>, what: Aging<'_>, otherwise: FactState, verdict: &Verdict| {
            let at = seen.backup.at;
            let (state, note) =
                if limits.is_fresh(what, at, now) { (FactState::Good, "") } else { (otherwise, ", stale") };
            with_origin(Fact::new(state, format!("{}{note}", verdict.ago(at)), Some(at)), seen.job, verdict)
        };

        if let Some(seen) = history.backup {
            item.backup = fact(seen, Aging::Backup(subject), FactState::Bad, verdict);
        }
        if item.backup.state == FactState::Bad && (history.backup.is_some() || backup_fault.is_none()) {
            let found =
                item.backup.at.map_or_else(|| "isn't known".to_owned(), |at| format!("was {}", verdict.ago(at)));
            let saves_others = |run: &RunDigest| {
                run.succeeded && !run.backups.is_empty() && run.backups.iter().all(|it| it.subject != subject)
            };
            let last_run = savers().flat_map(RunbookEvidence::all_runs).max_by_key(|(run, _)| run.ended);
            if item.kind == ItemKind::Dataset && last_run.is_some_and(|(run, _)| saves_others(run)) {
                let advice = "Later runs didn't have it: bring it back, or retire it if it's gone on purpose.";
                let command = verdict.status_command(&format!("--retire {}", shell_quote(subject)));
                verdict.add(Urgency::OldBackup, format!("The last backup of {name} {found}. {advice}"), Some(command));
            } else {
                let command = again(savers().next(), verdict);
                verdict.add(Urgency::OldBackup, format!("The last backup of {name} {found}."), command);
            }
        }
        if let Some(seen) = history.test {
            item.restore = fact(seen, Aging::TestRestore, FactState::Unknown, verdict);
            if !seen.backup.files_only.is_empty() {
                item.restore.text +=
                    &one_line(&format!("; files only for {}", seen.backup.files_only.replace('\n', ", ")));
            }
        }
        if !item.restore.at.is_some_and(|at| limits.is_fresh(Aging::TestRestore, at, now)) {
            let since = item.restore.at.map_or_else(|| "yet".to_owned(), |at| format!("since {}", verdict.ago(at)));
            let host = format!("host {}", item.on.as_ref().unwrap_or(name));
            // A host may have several backups, and the test of each is named like the runbook that makes it.
            let likeness = |it: &&RunbookEvidence| {
                savers().map(|saver| saver.file.chars().zip(it.file.chars()).take_while(|(a, b)| a == b).count()).max()
            };
            let testers = self.evidence.runbooks.iter().filter(|it| it.outline.tested.contains(&host));
            let planned = || testers.rev().max_by_key(likeness);
            let command = again(history.test.and_then(|seen| seen.runbook).or_else(planned), verdict);
            verdict.add(Urgency::Unproven, format!("The backup of {name} has had no test restore {since}."), command);
        }

        // A fault is that of the whole night. Its reason names the stacks.
        let of_stacks = backup_fault.clone().map(|it| Fact { text: format!("its host {}", it.text), ..it });
        item.backup = backup_fault.unwrap_or(item.backup);
        item.restore = test_fault.unwrap_or(item.restore);

        let nights = self.nights_of(subject, &history.savers);
        item.nights = nights.iter().map(|(night, _)| *night).collect();
        self.items.push(item.clone());
        let Some(Sighting { backup, .. }) = history.backup else { return };
        for line in backup.not_saved.lines().take(MAX_ITEMS) {
            let text = format!("left out of the backup of {} {}: {line}", item.name, self.verdict.ago(backup.at));
            let state =
                if backup.waived.lines().any(|it| it == line) { FactState::Neutral } else { FactState::Unknown };
            self.unprotected.push(Fact::new(state, text, Some(backup.at)));
        }
        let saved = |run: Option<&'e RunDigest>| run?.backups.iter().find(|it| !it.is_test && it.subject == subject);
        for stack in backup.stacks.lines().take(MAX_ITEMS) {
            let lacks = |it: &BackupDigest| it.stacks != backup.stacks && !it.has_stack(stack);
            let nights =
                nights.iter().map(|(night, run)| if saved(*run).is_some_and(lacks) { Night::NotDue } else { *night });
            let restore = match history.test {
                Some(seen) if !seen.backup.has_stack(stack) => {
                    Fact::new(FactState::Unknown, "not seen to work in the last one", item.restore.at)
                }
                Some(seen) if seen.backup.only_started.lines().any(|name| name == stack) => {
                    Fact { text: format!("{}, only started", item.restore.text), ..item.restore.clone() }
                }
                _ => item.restore.clone(),
            };
            let (name, on, nights) = (one_line(stack), Some(item.name.clone()), nights.collect());
            self.items.push(StatusItem {
                kind: ItemKind::Stack,
                name,
                on,
                reach: None,
                backup: of_stacks.clone().unwrap_or_else(|| item.backup.clone()),
                restore,
                nights,
                ..item.clone()
            });
        }
    }
}

//! Reduces each journal to the facts that the status needs. One file caches these for all runs.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::{Path, PathBuf};

use runbook_model::call::Target;
use runbook_model::event::{Event, Instance, Receipt, Record, StepOutcome};
use runbook_model::journal;
use runbook_model::manifest::description::{BACKUP_FAULT, PARTIAL, TEST_FAULT};
use runbook_report::report::Report;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::outline::{FileStamp, stamp};
use crate::error::ControllerError;
use crate::ready::{BACKUP_KIND, KNOWN_BY_TEST_RESTORE};
use crate::run_folders::{self, RunSummary};
use crate::status_store;

/// The output in which a step that issues a backup's receipt lists the stacks that it has saved or restored.
const STACKS: &str = "stacks";

/// The output with those of the restored stacks of which nothing could be checked.
const ONLY_STARTED: &str = "only_started";

/// The output in which such a step lists what it has left out.
const NOT_SAVED: &str = "not_saved";

/// The output with those of these lines that are left out on purpose.
const WAIVED: &str = "waived";

/// The output with the id of the backup in its repository.
const SNAPSHOT: &str = "snapshot";

/// The facts about a run. Jobs on other hosts send them as JSON, so fields may only be added.
///
/// Lists are strings with a line for each entry, which makes the cache of thousands of runs quick to read.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct RunDigest {
    pub(super) run: String,
    pub(super) runbook: String,
    /// The runbook's absolute path. Empty if it isn't known.
    pub(super) path: String,
    pub(super) started: u64,
    pub(super) ended: u64,
    pub(super) outcome: String,
    pub(super) succeeded: bool,
    /// The targets that answered, as "host NAME" or "cluster NAME".
    pub(super) reached: String,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_undone: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_open: bool,
    /// True if a process is working on the run. This is never cached.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_live: bool,
    /// True if only the outcome is known, so that `backups` says nothing.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_bare: bool,
    /// The recovery time, if the run succeeded, changed something, and wasn't limited to some steps.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) took_ms: Option<u64>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) backups: Vec<BackupDigest>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) faults: Vec<FaultDigest>,
}

/// The receipt for a backup that can't be trusted, or for a test restore that hasn't passed.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct FaultDigest {
    pub(super) subject: String,
    pub(super) is_test: bool,
    pub(super) reason: String,
}

impl FaultDigest {
    /// Returns `None` for a receipt of another kind.
    pub(super) fn of(receipt: &Receipt) -> Option<Self> {
        [BACKUP_FAULT, TEST_FAULT].contains(&receipt.kind.as_str()).then(|| Self {
            subject: receipt.subject.clone(),
            is_test: receipt.kind == TEST_FAULT,
            reason: receipt.known_by.clone().unwrap_or_default(),
        })
    }

    pub(super) fn is_ended_by(&self, backup: &BackupDigest) -> bool {
        backup.subject == self.subject && backup.is_test == self.is_test
    }
}

/// The receipt of a backup or of a test restore.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct BackupDigest {
    pub(super) subject: String,
    /// The target of the step that issued it, as "host NAME" or "cluster NAME".
    pub(super) on: String,
    /// The time of the data, or that of the test restore.
    pub(super) at: u64,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_test: bool,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) stacks: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) not_saved: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) only_started: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) waived: String,
    /// The output `coverage`, with a line for each state, name and text.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) coverage: String,
    /// The output with the things of which a test restore has only checked the files.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) files_only: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) snapshot: String,
}

impl BackupDigest {
    /// Returns `None` for a receipt of another kind.
    pub(super) fn of(receipt: &Receipt) -> Option<Self> {
        (receipt.kind == BACKUP_KIND).then(|| Self {
            subject: receipt.subject.clone(),
            on: target_name(&receipt.place.target).unwrap_or_default(),
            at: receipt.made_at,
            is_test: receipt.known_by.as_deref() == Some(KNOWN_BY_TEST_RESTORE),
            ..Self::default()
        })
    }

    pub(super) fn has_stack(&self, stack: &str) -> bool {
        self.stacks.lines().any(|name| name == stack)
    }
}

fn target_name(target: &Target) -> Option<String> {
    match target {
        Target::Machine(name) => Some(format!("host {name}")),
        Target::Cluster(name) => Some(format!("cluster {name}")),
        Target::Controller | Target::Run => None,
    }
}

/// The part of a run's settings that the digest needs. Encrypted settings don't have it.
#[derive(Deserialize)]
struct Selection {
    path: PathBuf,
    only: Vec<String>,
    from: Option<String>,
}

impl RunDigest {
    fn read(root: &Path, run: &str, is_rehearsal: bool) -> Result<Self, String> {
        let records = run_folders::read_in(root, run).map_err(|error| error.message)?;
        let summary = RunSummary::of(&records);
        let mut digest = Self {
            run: run.to_owned(),
            started: summary.started.unwrap_or_default(),
            ended: records.last().map_or(0, |record| record.at),
            succeeded: summary.succeeded(),
            is_undone: summary.is_ok() && !summary.succeeded(),
            is_open: summary.is_open,
            outcome: summary.outcome,
            ..Self::default()
        };
        let has_changed = digest.learn(&records);
        let selection = status_store::read::<Selection>(&root.join(run).join("runbook.json")).ok().flatten();
        let is_partial = selection.as_ref().is_some_and(|it| !it.only.is_empty() || it.from.is_some());
        digest.path = selection.map(|it| it.path.to_string_lossy().into_owned()).unwrap_or_default();
        let is_timed = matches!(records.first().map(|it| &it.event), Some(Event::RunStarted { rto_ms: Some(_), .. }));
        let restores_a_part = records
            .iter()
            .any(|it| matches!(&it.event, Event::StepFinished { outputs, .. } if outputs[PARTIAL] == true));
        if is_timed && has_changed && !restores_a_part && (is_rehearsal || !is_partial) {
            let recovery = Report::of(records).map_err(|error| error.to_string())?.recovery;
            digest.took_ms = recovery.took_ms.filter(|_| !recovery.is_idle);
        }
        Ok(digest)
    }

    /// Takes the runbook's name, the targets and the backups from the records. Returns true if a step made a change.
    fn learn(&mut self, records: &[Record]) -> bool {
        let (mut reached, mut clusters, mut has_changed) = (BTreeSet::new(), BTreeMap::new(), false);
        let mut backups: Vec<(&Instance, BackupDigest)> = Vec::new();
        for record in records {
            match &record.event {
                Event::RunStarted { runbook, steps, .. } => {
                    self.runbook.clone_from(runbook);
                    clusters.extend(steps.iter().filter_map(|step| Some((&step.id, step.cluster.as_ref()?))));
                }
                Event::Looked { request, response: Ok(_), .. } | Event::Intended { request, .. } => {
                    reached.extend(target_name(&request.target));
                }
                Event::Receipt { instance, receipt } => {
                    self.faults.extend(FaultDigest::of(receipt));
                    let Some(mut backup) = BackupDigest::of(receipt) else { continue };
                    self.faults.retain(|fault| !fault.is_ended_by(&backup));
                    if let Some(cluster) = clusters.get(&instance.step) {
                        backup.on = format!("cluster {cluster}");
                    }
                    if backup.is_test {
                        backup.at = record.at;
                    }
                    backups.push((instance, backup));
                }
                Event::StepFinished { instance, outcome, outputs, .. } => {
                    has_changed |= *outcome == StepOutcome::Changed;
                    let lines = |name: &str| {
                        let entries = outputs[name].as_array().into_iter().flatten().filter_map(Value::as_str);
                        entries.map(|entry| entry.replace('\n', " ")).collect::<Vec<_>>().join("\n")
                    };
                    for (_, backup) in backups.iter_mut().filter(|(issuer, _)| *issuer == instance) {
                        (backup.stacks, backup.not_saved) = (lines(STACKS), lines(NOT_SAVED));
                        (backup.only_started, backup.waived) = (lines(ONLY_STARTED), lines(WAIVED));
                        let covered = outputs["coverage"].as_array().into_iter().flatten().map(|it| {
                            let field = |key| it[key].as_str().unwrap_or_default().replace(['\t', '\n'], " ");
                            ["state", "name", "text"].map(field).join("\t") + "\n"
                        });
                        (backup.coverage, backup.files_only) = (covered.collect(), lines("files_only"));
                        backup.snapshot = outputs[SNAPSHOT].as_str().unwrap_or_default().chars().take(8).collect();
                    }
                }
                _ => {}
            }
        }
        self.reached = Vec::from_iter(reached).join("\n");
        self.backups = backups.into_iter().map(|(_, backup)| backup).collect();
        has_changed
    }
}

/// The digests of a folder of runs.
#[derive(Default)]
pub(super) struct Digests {
    /// The runs that have started, the oldest first.
    pub(super) runs: Vec<RunDigest>,
    /// The runs whose journals can't be read, each with the reason.
    pub(super) damaged: Vec<(String, String)>,
}

/// Returns the digests of the runs in `root`. The cache is only written if `may_write` is true.
pub(super) fn all(root: &Path, is_rehearsal: bool, may_write: bool) -> Result<Digests, ControllerError> {
    let entries = match std::fs::read_dir(root) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Digests::default()),
        entries => entries.map_err(|error| ControllerError::internal(format!("{}: {error}", root.display())))?,
    };
    let cache = status_store::path(concat!("cache-runs-", env!("CARGO_PKG_VERSION")), root)?;
    let cached: Vec<(FileStamp, RunDigest)> = status_store::read(&cache).ok().flatten().unwrap_or_default();
    let mut cached: HashMap<String, _> = cached.into_iter().map(|entry| (entry.1.run.clone(), entry)).collect();

    let (mut known, mut damaged, mut has_news) = (Vec::new(), Vec::new(), false);
    for entry in entries.flatten() {
        let (run, path) = (entry.file_name().to_string_lossy().into_owned(), entry.path().join(journal::FILE));
        // The stamp is taken first, so that the digest is invalid if the journal grows while it is read.
        let Some(stamp) = stamp(&path) else {
            let error = path.metadata().err().filter(|it| it.kind() == std::io::ErrorKind::PermissionDenied);
            damaged.extend(error.map(|error| (run, error.to_string())));
            continue;
        };
        match cached.remove(&run) {
            Some(entry) if entry.0 == stamp => known.push(entry),
            _ => match RunDigest::read(root, &run, is_rehearsal) {
                Ok(digest) => {
                    // A live run changes all the time, and is no reason to write the cache again.
                    has_news |= !digest.is_open;
                    known.push((stamp, digest));
                }
                Err(why) => damaged.push((run, why)),
            },
        }
    }
    known.sort_unstable_by_key(|(_, digest)| digest.started);
    if may_write && (has_news || !cached.is_empty()) {
        status_store::write(&cache, &known);
    }
    let runs = known.into_iter().map(|(_, digest)| digest).filter(|digest| !digest.runbook.is_empty()).collect();
    Ok(Digests { runs, damaged })
}

//! Reads everything that is stored about the runbooks of a folder.

use std::collections::BTreeMap;
use std::path::Path;

use runbook_report::sheet::shell_quote;
use serde::de::DeserializeOwned;

use super::digest::{self, RunDigest};
use super::open::OpenedRepository;
use super::outline::{self, RunbookOutline};
use super::receipts;
use super::schedules::{self, ScheduledJob};
use super::verdict::{Urgency, Verdict};
use crate::error::ControllerError;
use crate::freshness::AgeLimits;
use crate::status_store::{self, StoredAttempt, StoredDrift, StoredReadiness};
use crate::{dirs, run};

/// The kind of the stored file with a folder's retired subjects.
pub(super) const RETIRED: &str = "retired";

/// The kind of the stored file with the state of its repositories.
pub(super) const REPOSITORIES: &str = "repositories";

/// The stored results of one runbook.
#[derive(Default)]
pub(super) struct RunbookEvidence {
    pub(super) file: String,
    /// The outline, which is empty if the runbook can't be read.
    pub(super) outline: RunbookOutline,
    pub(super) error: Option<String>,
    pub(super) readiness: Option<StoredReadiness>,
    pub(super) drift: Option<StoredDrift>,
    pub(super) attempt: Option<StoredAttempt>,
    /// The runs and the rehearsals on this computer, the oldest first.
    pub(super) runs: Vec<RunDigest>,
    pub(super) rehearsals: Vec<RunDigest>,
    pub(super) jobs: Vec<ScheduledJob>,
}

impl RunbookEvidence {
    /// Returns all real runs. One that was fetched comes with its job.
    pub(super) fn all_runs(&self) -> impl Iterator<Item = (&RunDigest, Option<&ScheduledJob>)> {
        let remote = self.jobs.iter().filter(|job| job.stored.exec).flat_map(|job| {
            job.fetched.iter().flat_map(|fetched| &fetched.results.runs).map(move |run| (run, Some(job)))
        });
        self.runs.iter().map(|run| (run, None)).chain(remote)
    }

    /// Returns the newest check for drift. One that was fetched comes with its job.
    pub(super) fn newest_drift(&self) -> Option<(&StoredDrift, Option<&ScheduledJob>)> {
        let remote =
            self.jobs.iter().filter_map(|job| Some((job.fetched.as_ref()?.results.drift.as_ref()?, Some(job))));
        self.drift.iter().map(|drift| (drift, None)).chain(remote).max_by_key(|(drift, _)| drift.at)
    }

    /// Returns the age above which a result of the runbook's `exec` or `drift` jobs is too old, if it has such jobs.
    pub(super) fn age_limit(&self, exec: bool) -> Option<u64> {
        self.jobs.iter().filter(|job| job.stored.exec == exec).map(|job| job.age_limit).min()
    }
}

pub(super) struct Evidence {
    pub(super) runbooks: Vec<RunbookEvidence>,
    /// The targets of all inventories, as "host NAME" or "cluster NAME", each with true if it needs a backup.
    pub(super) inventory: BTreeMap<String, bool>,
    /// The newest receipts of this computer.
    pub(super) receipts: receipts::ReceiptsCache,
    /// The subjects of which no more backups are expected, each with the time at which the user said so.
    pub(super) retired: BTreeMap<String, u64>,
    pub(super) repositories: Vec<OpenedRepository>,
    /// The unfinished runs of other runbooks that hold one of the targets, or whose file was in the folder.
    pub(super) other_open_runs: Vec<RunDigest>,
}

fn stored<T: DeserializeOwned>(kind: &str, file: &Path, verdict: &mut Verdict) -> Option<T> {
    let path = status_store::path(kind, file).ok()?;
    status_store::read(&path).inspect_err(|why| verdict.unreadable(&path, why)).ok()?
}

impl Evidence {
    /// Reads the evidence, and adds what can't be read to the verdict.
    pub(super) fn collect(folder: &Path, verdict: &mut Verdict) -> Result<Self, ControllerError> {
        let root = outline::canonical(folder)?;
        let (mut runbooks, mut inventory) = (Vec::new(), BTreeMap::new());
        for (file, outline) in outline::all(&root)? {
            let (path, error) = (root.join(&file), outline.as_ref().err().cloned());
            let outline = outline.unwrap_or_default();
            for (target, needs_backup) in &outline.inventory {
                *inventory.entry(target.clone()).or_insert(true) &= *needs_backup;
            }
            let (readiness, drift) = (stored("ready", &path, verdict), stored("drift", &path, verdict));
            let attempt = stored("attempt", &path, verdict);
            runbooks.push(RunbookEvidence { file, outline, error, readiness, drift, attempt, ..Default::default() });
        }
        for job in schedules::all(&root, verdict)? {
            match runbooks.iter_mut().find(|it| job.stored.file.ends_with(&it.file)) {
                Some(runbook) => runbook.jobs.push(job),
                None => {
                    let (name, file, record) = (&job.stored.name, job.stored.file.display(), job.stored.path("job")?);
                    let text = format!("The job {name} {} has lost its runbook {file}.", job.place());
                    let forget = format!("rm {}", shell_quote(&record.to_string_lossy()));
                    verdict.add(Urgency::Unreadable, text, job.fetched.is_some().then_some(forget));
                }
            }
        }
        let path = dirs::receipts()?;
        let receipts = receipts::newest(&path).inspect_err(|error| verdict.unreadable(&path, &error.to_string()));
        let (receipts, retired) = (receipts.unwrap_or_default(), stored(RETIRED, &root, verdict).unwrap_or_default());
        let repositories = stored(REPOSITORIES, &root, verdict).unwrap_or_default();
        let mut all = Self { runbooks, inventory, receipts, retired, repositories, other_open_runs: Vec::new() };
        all.add_runs(&root, &dirs::runs()?, false, verdict)?;
        all.add_runs(&root, &dirs::rehearsal_runs()?, true, verdict)?;
        Ok(all)
    }

    fn add_runs(
        &mut self,
        root: &Path,
        runs: &Path,
        is_rehearsal: bool,
        verdict: &mut Verdict,
    ) -> Result<(), ControllerError> {
        let digests = digest::all(runs, is_rehearsal, true).inspect_err(|it| verdict.unreadable(runs, &it.message));
        let (digests, live) = (digests.unwrap_or_default(), run::running()?);
        for (run, why) in &digests.damaged {
            verdict.add(Urgency::Unreadable, format!("The journal of the run {run} can't be read: {why}"), None);
        }
        let mut owners: BTreeMap<(String, String), Option<usize>> = BTreeMap::new();
        for mut run in digests.runs {
            run.is_live = run.is_open && live.contains(&run.run);
            let key = (run.runbook.clone(), run.path.clone());
            match *owners.entry(key).or_insert_with(|| self.owner(root, &run)) {
                Some(index) if is_rehearsal => self.runbooks[index].rehearsals.push(run),
                Some(index) => self.runbooks[index].runs.push(run),
                None if run.is_open && !is_rehearsal => {
                    let was_here = status_store::identity(Path::new(&run.path)).parent() == Some(root);
                    if was_here || run.reached.lines().any(|target| self.inventory.contains_key(target)) {
                        self.other_open_runs.push(run);
                    }
                }
                None => {}
            }
        }
        Ok(())
    }

    /// Returns the limits that the jobs set for the subjects that they save.
    pub(super) fn age_limits(&self) -> AgeLimits {
        let mut limits = AgeLimits::default();
        for (runbook, limit) in self.runbooks.iter().filter_map(|it| Some((it, it.age_limit(true)?))) {
            let backups = runbook.all_runs().flat_map(|(run, _)| &run.backups).filter(|it| !it.is_test);
            backups.for_each(|backup| limits.add(&backup.subject, limit));
        }
        limits
    }

    /// Returns the index of a run's runbook. Its name only counts if its file is gone, as after moving the folder.
    fn owner(&self, root: &Path, run: &RunDigest) -> Option<usize> {
        let path = Path::new(&run.path);
        if !path.exists() {
            return self.runbooks.iter().position(|it| it.outline.name == run.runbook);
        }
        let path = status_store::identity(path);
        self.runbooks.iter().position(|it| root.join(&it.file) == path)
    }
}

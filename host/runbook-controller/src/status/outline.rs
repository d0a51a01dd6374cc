//! Lists the runbooks of a folder, with the few facts that the status needs. These are cached, since loading a runbook
//! reads the manifests of its plugins.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use runbook_language::diagnostic::has_errors;
use runbook_model::delta::sha256;
use serde::{Deserialize, Serialize};

use crate::error::ControllerError;
use crate::frontend::Frontend;
use crate::load::{self, FileCheck, LoadedRunbook};
use crate::ready::BACKUP_KIND;
use crate::steps::walk;
use crate::{files, rehearse, status_store};

/// The label of a host that needs no backup.
pub(super) const NO_BACKUP: &str = "no-backup";

/// The size of a file, and the time of its last change in seconds and nanoseconds.
pub(super) type FileStamp = (u64, i64, i64);

pub(super) fn stamp(path: &Path) -> Option<FileStamp> {
    path.metadata().ok().map(|found| (found.len(), found.ctime(), found.ctime_nsec()))
}

/// The facts about a runbook. Targets are written as "host NAME" or "cluster NAME".
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct RunbookOutline {
    pub(super) name: String,
    pub(super) description: String,
    pub(super) sha256: String,
    pub(super) rto_ms: Option<u64>,
    /// The arguments that a rehearsal needs, or `None` if there can't be one.
    pub(super) rehearsal: Option<String>,
    /// The targets of the inventory, each with true if it needs a backup.
    pub(super) inventory: BTreeMap<String, bool>,
    /// The targets that the steps use.
    pub(super) used: BTreeSet<String>,
    /// The hosts that manifests name as protected.
    protected: BTreeSet<String>,
    /// The hosts that an action both protects and issues a backup's receipt for.
    pub(super) saved: BTreeSet<String>,
    /// The hosts on which an action examines an existing backup and issues its receipt, as a test restore does.
    pub(super) tested: BTreeSet<String>,
    /// True if a step saves into a repository, or checks one.
    pub(super) keeps_backups: bool,
    /// The files that these facts come from.
    sources: Vec<(PathBuf, Option<FileStamp>)>,
}

impl RunbookOutline {
    /// True if the runbook has a target for its recovery time, and recovers this host or cluster.
    pub(super) fn recovers(&self, target: &str) -> bool {
        let is_named = target.starts_with("host ") && !self.protected.is_empty();
        self.rto_ms.is_some() && if is_named { &self.protected } else { &self.used }.contains(target)
    }

    fn load(path: &Path) -> Result<Self, String> {
        let before = stamp(path);
        let checked = load::check(path, FileCheck::Skip, &Frontend::unattended()).map_err(|error| error.message)?;
        let LoadedRunbook { runbook, catalog, files, .. } = match checked {
            (Some(loaded), diagnostics) if !has_errors(&diagnostics) => loaded,
            _ => return Err("it has mistakes".to_owned()),
        };
        let others = files.iter().map(PathBuf::from).chain([path.with_file_name("runbook.lock")]);
        let plugins = runbook.plugins.values().map(|plugin| path.with_file_name(plugin));
        let others = others.chain(plugins).chain(std::env::current_exe().ok()).map(|file| {
            let stamp = stamp(&file);
            (file, stamp)
        });
        let needs_backup = runbook.rehearse.as_ref().is_some_and(|it| it.backup.is_some());
        let arguments = if needs_backup { " --real-backup" } else { "" };
        let mut outline = Self {
            name: runbook.name.clone(),
            description: runbook.description.clone().unwrap_or_default(),
            sha256: sha256(&runbook_files::read(path).map_err(|error| error.to_string())?),
            rto_ms: runbook.targets.rto_ms,
            rehearsal: rehearse::obstacle(&runbook).is_none().then(|| arguments.to_owned()),
            sources: others.chain([(path.to_owned(), before)]).collect(),
            ..Self::default()
        };
        let host = |name: &String| format!("host {name}");
        for level in runbook.with_includes() {
            for it in &level.hosts {
                let needs_backup = it.created_by.is_none() && !it.labels.iter().any(|label| label == NO_BACKUP);
                outline.inventory.entry(host(&it.name)).or_insert(needs_backup);
            }
            for it in &level.clusters {
                outline.inventory.entry(format!("cluster {}", it.name)).or_insert(it.created_by.is_none());
            }
        }
        walk(&runbook, &mut |step| {
            outline.used.extend(step.hosts().iter().map(host));
            outline.used.extend(step.cluster.iter().map(|name| format!("cluster {name}")));
            let Some(action) = catalog.action_of(&step.uses) else { return };
            outline.keeps_backups |= super::open::keeps_backups(action);
            let issues_backup = action.issues_receipts.iter().flatten().any(|receipt| receipt.kind == BACKUP_KIND);
            // One that wants the receipt only looks for the backup.
            let opens_backup = action.backup_at.is_some() && action.wants_receipts.is_empty();
            let is_test = action.protects.is_none() && (action.describes.is_some() || opens_backup);
            if issues_backup && is_test {
                outline.tested.extend(step.hosts().iter().map(host));
            }
            let Some(on) = action.protects.as_deref().and_then(|role| step.role(role)) else { return };
            outline.protected.extend(on.candidates().iter().map(host));
            if issues_backup {
                outline.saved.extend(on.candidates().iter().map(host));
            }
        });
        Ok(outline)
    }
}

pub(super) fn canonical(folder: &Path) -> Result<PathBuf, ControllerError> {
    folder.canonicalize().map_err(|error| ControllerError::usage(format!("{}: {error}", folder.display())))
}

/// Returns the file names of the runbooks directly in a folder, in alphabetical order. Inventories, other TOML files,
/// hidden files and links that lead out of the folder are left out. A file that can't be read is listed.
pub fn runbooks_in(folder: &Path) -> Result<Vec<String>, ControllerError> {
    let root = canonical(folder)?;
    let entries =
        std::fs::read_dir(&root).map_err(|error| ControllerError::usage(format!("{}: {error}", folder.display())))?;
    let names = entries.flatten().filter_map(|entry| entry.file_name().into_string().ok());
    let is_inside =
        |name: &String| root.join(name).canonicalize().is_ok_and(|it| it.starts_with(&root) && it.is_file());
    let names = names.filter(|name| name.ends_with(".toml") && !name.starts_with('.') && name != "pack.toml");
    let mut names: Vec<String> = names.filter(is_inside).filter(|name| is_runbook(&root.join(name))).collect();
    names.sort();
    Ok(names)
}

fn is_runbook(path: &Path) -> bool {
    let Ok(text) = files::read_text(path) else { return true };
    if text.lines().any(|line| line.starts_with("[[step]]")) {
        return true;
    }
    match text.parse::<toml::Table>() {
        Ok(table) => table.contains_key("step") || table.contains_key("schema") && table.contains_key("name"),
        // The runbooks that use a broken inventory report it.
        Err(_) => text.contains("step") || !text.contains("[hosts") && !text.contains("[clusters"),
    }
}

/// Returns each runbook's file name with its outline, or with the reason why it can't be read.
pub(super) fn all(root: &Path) -> Result<BTreeMap<String, Result<RunbookOutline, String>>, ControllerError> {
    let cache = status_store::path("cache-runbooks", root)?;
    let mut cached: BTreeMap<String, RunbookOutline> = status_store::read(&cache).ok().flatten().unwrap_or_default();
    cached.retain(|_, outline| outline.sources.iter().all(|(file, then)| stamp(file) == *then));
    let (mut all, mut has_news) = (BTreeMap::new(), false);
    for file in runbooks_in(root)? {
        let outline = cached.get(&file).cloned().map_or_else(|| RunbookOutline::load(&root.join(&file)), Ok);
        if let Ok(outline) = &outline {
            has_news |= cached.insert(file.clone(), outline.clone()).is_none();
        }
        all.insert(file, outline);
    }
    if has_news {
        status_store::write(&cache, &cached);
    }
    Ok(all)
}

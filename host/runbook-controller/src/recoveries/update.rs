//! Updates a copy of a recovery to the shipped version or its pack's newest, and keeps the user's answers and edits.

mod checks;
mod from_pack;
mod install;
mod without_base;

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use runbook_packs::secret_files;
use similar::TextDiff;

use super::base::{self, RecoveryText};
pub use super::merge::{Conflict, Side};
use super::merge::{Merger, Three};
use super::origin::{Origin, SHIPPED_VERSION, pack_record, version_with_base, with_record, without_record};
use super::{INVENTORY_FILE, Recovery};
use crate::error::ControllerError;
use crate::files::{self, ReadTextError};
use crate::frontend::Frontend;

pub use from_pack::PackUpdate;

/// A file that an update writes or removes.
#[derive(Debug)]
pub struct FileChange {
    /// The path, relative to the runbook's folder.
    pub path: String,
    /// The present text. `None` if the file is new.
    pub old: Option<String>,
    /// The new text. `None` if the file is removed.
    pub new: Option<String>,
}

impl FileChange {
    /// Formats the change as a unified diff.
    pub fn diff(&self) -> String {
        let [old, new] = [&self.old, &self.new].map(|text| text.as_deref().unwrap_or_default());
        let [from, to] = [&self.old, &self.new].map(|text| text.as_ref().map_or("/dev/null", |_| &self.path));
        TextDiff::from_lines(old, new).unified_diff().header(from, to).to_string()
    }
}

/// An update that is prepared, but not written.
pub struct Update {
    /// The name of the recovery.
    pub recovery: String,
    /// The version that the copy has.
    pub from: String,
    /// The version that it gets.
    pub to: String,
    /// The faults that the update corrects.
    pub faults: Vec<String>,
    /// The changes, in the order in which they are made. Empty if the copy is up to date.
    pub changes: Vec<FileChange>,
    /// The places that both sides have changed. `changes` has the preferred side of each.
    pub conflicts: Vec<Conflict>,
    /// Things that the user should know, such as other runbooks that use a changed file.
    pub notes: Vec<String>,
    /// The new version's pack. `None` for a shipped recovery.
    pub pack: Option<PackUpdate>,
    /// True if the copy's base is unknown, so that only its answers are carried over.
    pub keeps_only_answers: bool,
    /// The base that the copy gets. `None` for a pack's recovery, whose installed versions are the bases.
    new_base: Option<RecoveryText>,
    file: PathBuf,
}

impl Update {
    /// Merges a copy with the shipped version. `from` names its recovery, if it isn't to be recognised. Nothing is
    /// written.
    pub fn prepare(file: &Path, from: Option<&str>, preferred: Side) -> Result<Self, ControllerError> {
        let shown = file.display();
        let text = read(file)?.ok_or_else(|| ControllerError::usage(format!("{shown}: no such file")))?;
        if let Err(error) = text.parse::<toml::Table>() {
            let error = ControllerError::invalid(format!("{shown} isn't TOML: {}", error.message()));
            return Err(error.hint(format!("`runbook validate {shown}` shows where")));
        }
        if let Some(record) = pack_record(&text).filter(|_| from.is_none()) {
            return Self::prepare_from_pack(file, &text, record, preferred);
        }
        let origin = Origin::of(file, &text, from.map(Recovery::find).transpose()?).ok_or_else(|| {
            ControllerError::usage(format!("{shown} isn't a copy of a recovery that comes with runbook"))
                .hint("if it is one that you have changed a lot, name the recovery with --from")
        })?;
        let recovery = origin.recovery;
        let shipped = recovery.shipped();
        let mut update = Self::new(file, recovery.name.to_owned(), origin.version.clone(), SHIPPED_VERSION.to_owned());
        if origin.base.as_ref() == Some(&shipped) {
            return Ok(update);
        }
        if origin.is_newer() {
            let error = format!("{shown} was copied by runbook {}, and this is {SHIPPED_VERSION}", origin.version);
            return Err(ControllerError::usage(error).hint("install a newer runbook"));
        }

        update.faults = origin.faults;
        update.new_base = Some(shipped.clone());
        match &origin.base {
            Some(base) => {
                let known: Vec<_> = base::stored_beside(file).into_values().chain(recovery.text_of_0_4()).collect();
                update.merge(&text, [base, &shipped], &known, preferred)?;
            }
            None => update.replace(&text, &shipped)?,
        }
        Ok(update)
    }

    fn new(file: &Path, recovery: String, from: String, to: String) -> Self {
        Self {
            recovery,
            from,
            to,
            faults: Vec::new(),
            changes: Vec::new(),
            conflicts: Vec::new(),
            notes: Vec::new(),
            pack: None,
            keeps_only_answers: false,
            new_base: None,
            file: file.to_owned(),
        }
    }

    /// Merges the runbook with this text, and its other files. A file that is as in one of `known` counts as unedited.
    fn merge(
        &mut self,
        text: &str,
        [base, newest]: [&RecoveryText; 2],
        known: &[RecoveryText],
        preferred: Side,
    ) -> Result<(), ControllerError> {
        let mut merger = Merger::new(&self.file_name(), preferred);
        let merged = merger.merge(Three { base: &base.text, mine: &without_record(text), shipped: &newest.text });
        self.conflicts = merger.conflicts;
        for path in self.without_secrets(text, base.extra_files.keys().chain(newest.extra_files.keys())) {
            self.merge_extra_file(path, [base, newest], known, &merged, preferred)?;
        }
        self.change_runbook(text, &merged);
        Ok(())
    }

    fn file_name(&self) -> String {
        self.file.file_name().unwrap_or_default().to_string_lossy().into_owned()
    }

    /// Leaves out the paths from which the runbook with this text reads a secret, and notes that they stay.
    fn without_secrets<'a>(&mut self, text: &str, paths: impl Iterator<Item = &'a String>) -> Vec<&'a String> {
        let mut secrets = secret_files::declared_in(Path::new(&self.file_name()), text.as_bytes());
        let inventory = read(&self.file.with_file_name(INVENTORY_FILE)).ok().flatten().unwrap_or_default();
        secrets.extend(secret_files::declared_in(Path::new(INVENTORY_FILE), inventory.as_bytes()));
        let (staying, others): (BTreeSet<_>, BTreeSet<_>) = paths.partition(|path| secrets.contains(Path::new(path)));
        self.notes
            .extend(staying.iter().map(|path| format!("{path} stays as it is, because a secret is read from it")));
        others.into_iter().collect()
    }

    /// Adds the change of the runbook itself, after those of its other files.
    fn change_runbook(&mut self, old: &str, new: &str) {
        let version = self.new_base.as_ref().map_or_else(|| self.to.clone(), version_with_base);
        let new = Some(with_record(new, &self.recovery, version));
        self.changes.push(FileChange { path: self.file_name(), old: Some(old.to_owned()), new });
        // The runbook gets its new record when the files that it needs are there, and before the others go.
        self.changes.sort_by_key(|change| change.new.is_none());
    }

    fn merge_extra_file(
        &mut self,
        path: &str,
        [base, newest]: [&RecoveryText; 2],
        known: &[RecoveryText],
        runbook: &str,
        preferred: Side,
    ) -> Result<(), ControllerError> {
        let old = read(&self.file.with_file_name(path))?;
        let (mine, shipped) = (old.as_deref(), newest.extra_files.get(path).map(String::as_str));
        let is_unedited =
            |text: &str| known.iter().any(|version| version.extra_files.get(path).is_some_and(|own| own == text));
        let base = mine.filter(|text| is_unedited(text)).or(base.extra_files.get(path).map(String::as_str));
        let texts = Three { base, mine, shipped }.map(Option::unwrap_or_default);

        let mut merger = Merger::new(path, preferred);
        let new = match (mine, shipped) {
            _ if base == shipped || mine == shipped => return Ok(()),
            _ if base == mine => shipped.map(str::to_owned),
            (Some(_), Some(_)) => Some(merger.merge(texts)),
            (None, _) if mentions(runbook, path) => shipped.map(str::to_owned),
            (None, _) => {
                let side = merger.conflict("the file, which you have moved or removed", texts);
                shipped.filter(|_| side == Side::Shipped).map(str::to_owned)
            }
            (Some(mine), None) => {
                // The recovery no longer includes the file, so only the user can carry its edits over.
                let diff = TextDiff::from_lines(texts.base, mine).unified_diff().to_string();
                let place = "your edits of the file, which the recovery no longer uses";
                (merger.conflict(place, Three { base: "", mine: &diff, shipped: "" }) == Side::Mine)
                    .then(|| mine.to_owned())
            }
        };
        self.conflicts.append(&mut merger.conflicts);
        self.change_extra_file(FileChange { path: path.to_owned(), old, new }, runbook);
        Ok(())
    }

    /// Adds the change of a file that the runbook with this new text needs or needed, unless it removes one in use.
    fn change_extra_file(&mut self, change: FileChange, runbook: &str) {
        let FileChange { path, old, new } = &change;
        if new == old {
            return;
        }

        let others = self.others_that_use(path);
        if new.is_none() && (mentions(runbook, path) || !others.is_empty()) {
            self.notes.push(format!("{path} stays, because it is still used"));
            return;
        }
        if !others.is_empty() {
            self.notes.push(format!("{path} is also used by {}: update and validate that, too", others.join(", ")));
        }
        self.changes.push(change);
    }

    /// Returns the other TOML files in the runbook's folder that name a file.
    fn others_that_use(&self, path: &str) -> Vec<String> {
        let entries = std::fs::read_dir(self.file.with_file_name(".")).into_iter().flatten().flatten();
        let others = entries.filter(|entry| Some(entry.file_name().as_os_str()) != self.file.file_name());
        let others =
            others.map(|entry| entry.path()).filter(|it| it.is_file() && it.extension() == Some("toml".as_ref()));
        // Included files name each other without their folder, so all files of a folder count as used together.
        let used = path.split_inclusive('/').next().unwrap_or(path);
        let users = others.filter(|other| files::read_text(other).is_ok_and(|text| mentions(&text, used)));
        let names = users.filter_map(|other| Some(other.file_name()?.to_string_lossy().into_owned()));
        names.collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// Checks that the updated runbook would be valid. Its mistakes go to the frontend.
    pub fn check(&self, frontend: &Frontend) -> Result<(), ControllerError> {
        checks::validate(&self.file, &self.changes, frontend).map(drop)
    }

    /// Fails if a run of the runbook is unfinished.
    pub fn check_no_open_run(&self) -> Result<(), ControllerError> {
        checks::no_open_run(&self.file)
    }

    /// Checks and writes the update, and returns the folder that has the earlier files.
    pub fn apply(&self, frontend: &Frontend) -> Result<PathBuf, ControllerError> {
        self.check(frontend)?;
        if let Some(base) = &self.new_base {
            base.store_beside(&self.file)?;
        }
        install::install(&self.file, &self.changes)
    }
}

/// True if a runbook's text names a file: one of its quoted strings begins with this path.
fn mentions(text: &str, path: &str) -> bool {
    ["\"", "'", "\"./", "'./"].iter().any(|start| text.contains(&format!("{start}{path}")))
}

/// Reads a file of the copy. `None` if it doesn't exist.
fn read(file: &Path) -> Result<Option<String>, ControllerError> {
    match files::read_text(file) {
        Ok(text) => Ok(Some(text)),
        Err(ReadTextError::Io(error)) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(ControllerError::usage(format!("{}: {error}", file.display()))),
    }
}

//! Validates a recovery of a pack from the pack's files alone, with example hosts in place of the user's.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use runbook_language::diagnostic::has_errors;
use runbook_language::parse::{Document, Files, Mentions};
use runbook_language::plan::Runbook;
use runbook_model::pack_source::PackSource;
use runbook_model::text;
use runbook_model::words::safe;
use runbook_packs::pack::Pack;
use toml::Value;

use super::PackRecovery;
use crate::catalog::Catalog;
use crate::error::ControllerError;
use crate::frontend::Frontend;
use crate::load::LoadedRunbook;
use crate::recoveries::INVENTORY_FILE;
use crate::recoveries::pack_files::{PackFiles, is_at_or_below, normalise};

/// The files of a recovery for the parser, at their paths in the pack.
struct RecoveryFiles<'a> {
    recovery: &'a PackRecovery,
    /// The text that stands for the user's inventory.
    inventory: &'a str,
    /// The files of the pack that were used, but that a copy doesn't get.
    not_copied: &'a RefCell<BTreeSet<String>>,
}

impl RecoveryFiles<'_> {
    /// Returns the content of a file, or of the first file of a folder.
    fn find(&self, path: &str, may_be_folder: bool) -> io::Result<&[u8]> {
        let missing = || io::Error::other("it is no file of the pack");
        let PackRecovery { pack, extra_files, folder, .. } = self.recovery;
        let path = normalise(path).ok_or_else(missing)?;
        let is_meant = |file: &str| file == path || may_be_folder && is_at_or_below(file, &path);
        if path == format!("{folder}{INVENTORY_FILE}") {
            return Ok(self.inventory.as_bytes());
        }
        if let Some((_, bytes)) = extra_files.iter().find(|(file, _)| is_meant(&format!("{folder}{file}"))) {
            return Ok(bytes);
        }
        let file = pack.config.files.iter().find(|file| is_meant(&file.path)).ok_or_else(missing)?;
        self.not_copied.borrow_mut().insert(path);
        pack.file(&file.path).ok_or_else(missing)
    }
}

impl Files for RecoveryFiles<'_> {
    fn read(&self, path: &str) -> io::Result<String> {
        text::read(self.find(path, false)?).map_err(|why| io::Error::other(why.to_string()))
    }

    fn check_exists(&self, path: &str) -> io::Result<()> {
        // Such a path is on the user's computer.
        if path.starts_with(['/', '~']) { Ok(()) } else { self.find(path, true).map(drop) }
    }
}

/// A recovery without mistakes.
struct CheckedRecovery {
    runbook: Runbook,
    catalog: Catalog,
    /// The reasons why `runbook new` can't copy it.
    obstacles: Vec<String>,
}

/// Validates each recovery of a pack against the standard plugins and those of the pack.
pub(crate) fn check_pack(pack: &Pack, frontend: &Frontend) -> Result<(), ControllerError> {
    let files = PackFiles::of(pack);
    let strays = files.strays().into_iter().map(|path| (path.to_owned(), path));
    for (name, path) in files.recoveries().into_iter().chain(strays) {
        let recovery = PackRecovery::at(&files, &name, path)?;
        let checked = recovery.check(path, true, |mentions| Catalog::of_pack(mentions, pack, frontend), frontend)?;
        for obstacle in checked.obstacles {
            frontend.hint(&format!("`runbook new` can't copy {path}: {obstacle}"));
        }
    }
    Ok(())
}

impl PackRecovery {
    /// Loads the recovery as if it had been copied to `file`. Fails if it needs something that a copy doesn't get.
    pub(in crate::recoveries) fn load(
        &self,
        file: &Path,
        frontend: &Frontend,
    ) -> Result<LoadedRunbook, ControllerError> {
        let catalog = |mentions: &Mentions| match foreign_files(mentions, &self.pack).first() {
            Some(obstacle) => Err(self.not_copyable(obstacle)),
            None => Catalog::of(mentions, file, frontend),
        };
        let checked = self.check(&format!("{}{}", self.folder, self.file()), false, catalog, frontend)?;
        match checked.obstacles.first() {
            Some(obstacle) => Err(self.not_copyable(obstacle)),
            None => Ok(LoadedRunbook::unstored(checked.runbook, checked.catalog)),
        }
    }

    fn not_copyable(&self, obstacle: &str) -> ControllerError {
        ControllerError::refused(format!("{} can't be copied: {obstacle}", self.full_name()))
            .hint(format!("`runbook pack unpack {}` writes all files of the pack", self.pack.config.name))
    }

    fn check(
        &self,
        path: &str,
        shows_warnings: bool,
        catalog: impl Fn(&Mentions) -> Result<Catalog, ControllerError>,
        frontend: &Frontend,
    ) -> Result<CheckedRecovery, ControllerError> {
        let not_copied = RefCell::default();
        let files = RecoveryFiles { recovery: self, inventory: "", not_copied: &not_copied };
        let mentions = Document::parse(path, self.text.clone()).mentions(&files);
        let catalog = catalog(&mentions)?;

        let mut mistakes = None;
        for inventory in self.example_inventories() {
            let files = RecoveryFiles { inventory: &inventory, ..files };
            match Document::parse(path, self.text.clone()).load(&files, &catalog) {
                (Some(runbook), diagnostics) if !has_errors(&diagnostics) => {
                    if shows_warnings {
                        frontend.notices.diagnostics(&diagnostics);
                    }
                    let mut obstacles = foreign_files(&mentions, &self.pack);
                    let outside = |path| format!("it needs {path}, which is hidden or outside of the runbook's folder");
                    obstacles.extend(not_copied.take().into_iter().map(outside));
                    return Ok(CheckedRecovery { runbook, catalog, obstacles });
                }
                (_, diagnostics) => drop(mistakes.get_or_insert(diagnostics)),
            }
        }
        let mistakes = mistakes.unwrap_or_default();
        frontend.notices.diagnostics(&mistakes);
        let error = ControllerError::mistakes(path, mistakes.len());
        Err(match self.needs_hosts() {
            true => error.hint(format!("it was checked with a {INVENTORY_FILE} that has only hosts and their labels")),
            false => error,
        })
    }

    /// Returns the names that expressions such as `host.vars.NAME` take from the user's inventory.
    fn host_vars(&self) -> BTreeSet<&str> {
        let texts = self.documents.iter().flat_map(|it| it.values()).flat_map(crate::recoveries::words);
        let rests = texts.flat_map(|text| text.split(".vars").skip(1));
        let names = rests.filter_map(|rest| {
            let rest = rest.strip_prefix(['.', '['])?.trim_start_matches(['"', '\'']);
            rest.split(|c: char| !c.is_ascii_alphanumeric() && c != '_').next()
        });
        names.filter(|name| !name.is_empty()).collect()
    }

    /// Returns the inventories to try. A step may need exactly one host, different hosts, or enough for a quorum.
    fn example_inventories(&self) -> Vec<String> {
        if !self.needs_hosts() {
            return vec![String::new()];
        }
        let labels = self.labels();
        let vars = String::from_iter(self.host_vars().into_iter().map(|name| format!("vars.{name:?} = \"1\"\n")));
        let inventory = |hosts: Vec<Vec<&str>>| {
            let host = |(at, labels): (usize, Vec<&str>)| {
                let (name, labels) = (format!("your_host_{}", at + 1), Value::from(labels));
                format!("[hosts.{name}]\naddress = \"host{at}.invalid\"\nbecome = \"sudo\"\nlabels = {labels}\n{vars}")
            };
            hosts.into_iter().enumerate().map(host).collect::<String>()
        };
        let own_hosts = labels.iter().map(|label| vec![*label]).collect();
        let mut all = Vec::from([vec![labels.clone()], own_hosts, vec![labels.clone(); 3]].map(inventory));
        // An author may pack an inventory on purpose, as an example of the clusters or secrets that are needed.
        all.extend(self.pack.file(&format!("{}{INVENTORY_FILE}", self.folder)).and_then(|it| text::read(it).ok()));
        all
    }
}

/// Describes the plugins and packs that a runbook takes from files, which only its author has.
fn foreign_files(mentions: &Mentions, pack: &Pack) -> Vec<String> {
    let components = mentions.components.iter().map(|it| (&it.name, &it.path));
    let packs = mentions.packs.iter().filter(|it| matches!(PackSource::parse(&it.source), Ok(PackSource::Path(_))));
    let describe = |(name, path)| {
        let pack = &pack.config.name;
        safe(&format!("it takes `{name}` from {path}, which nobody else has; {pack} must bring all such plugins"))
    };
    components.chain(packs.map(|it| (&it.name, &it.source))).map(describe).collect()
}

//! The recoveries that are shipped with the program or come in packs, and copies of them for the user to adapt.

mod answers;
mod base;
mod history;
pub(crate) mod hosts_file;
mod merge;
mod origin;
mod outline;
mod pack_files;
mod packed;
mod review;
pub mod update;

use std::path::Path;
use std::sync::LazyLock;

use runbook_language::diagnostic::name_help;
use runbook_plugins::embedded::RecoveryFiles;
use toml::{Table, Value};

use self::base::RecoveryText;
use self::origin::Origin;
use crate::error::ControllerError;
use crate::files;
use crate::frontend::Frontend;

pub(crate) use base::base_files;
pub use origin::{Corrections, copied_from_pack};
pub use pack_files::names_in_pack;
pub use packed::PackRecovery;
pub(crate) use packed::check_pack;
pub use review::{ReviewedFile, review_pack};

/// A runbook from the repository's `runbooks/` folder.
pub struct Recovery {
    /// The name of its file, without `.toml`.
    pub name: &'static str,
    /// The real programs and the stand-ins that its tests use, as its page says.
    pub tested_against: &'static str,
    pub(crate) text: &'static str,
    /// The other files that it needs, as paths and contents.
    extra_files: &'static [(&'static str, &'static str)],
}

/// All recoveries, sorted by name.
pub static RECOVERIES: LazyLock<Vec<Recovery>> = LazyLock::new(|| {
    let recovery = |&RecoveryFiles { name, tested_against, text, extra_files }| Recovery {
        name,
        tested_against,
        text,
        extra_files,
    };
    crate::embedded::files().recoveries.iter().map(recovery).collect()
});

/// The name of the inventory that most recoveries use.
pub const INVENTORY_FILE: &str = "hosts.toml";

/// The label that is asked for if the steps name none.
const DEFAULT_LABEL: &str = "nodes";

/// A file that [`Recovery::copy`] has handled.
pub enum CopyEvent<'a> {
    /// The inventory was written.
    WroteInventory {
        /// True if it only has an example host, which the user has to replace.
        is_example: bool,
    },
    /// Hosts of the inventory were given this label.
    AddedLabel(&'a str),
    /// The inventory exists already, but has no host with this label.
    MissingLabel(&'a str),
    /// An accompanying file exists already, and was kept.
    Kept(&'a str),
    /// An accompanying file was written.
    Wrote(&'a str),
    /// The runbook was written. This is the last event.
    WroteRunbook(&'a str),
}

impl Recovery {
    /// Finds a recovery by name.
    pub fn find(asked: &str) -> Result<&'static Self, ControllerError> {
        let found = RECOVERIES.iter().find(|recovery| recovery.name == asked);
        found.ok_or_else(|| {
            let error = ControllerError::usage(format!("there is no recovery `{asked}`"));
            match name_help(asked, "recoveries", RECOVERIES.iter().map(|recovery| recovery.name)) {
                Some(help) => error.hint(help),
                None => error.hint("`runbook new` lists them"),
            }
        })
    }

    /// Returns the runbook's description.
    pub fn description(&self) -> String {
        let document: Table = self.text.parse().unwrap_or_default();
        document.get("description").and_then(Value::as_str).unwrap_or_default().to_owned()
    }

    /// Returns the name of its file.
    pub fn file(&self) -> String {
        format!("{}.toml", self.name)
    }

    /// Copies the recovery into the current folder, and reports each file to `report`. If the frontend is interactive,
    /// the user is asked for the defaults of inputs, and for the hosts.
    pub fn copy(&self, frontend: &Frontend, report: &dyn Fn(CopyEvent<'_>)) -> Result<(), ControllerError> {
        let file = self.file();
        if Path::new(&file).exists() {
            return Err(
                ControllerError::usage(format!("{file} is there already")).hint("go to another folder, or remove it")
            );
        }
        let is_interactive = frontend.prompts.is_interactive();
        let document = self.document();
        let needs_hosts = document.get("inventory").and_then(Value::as_str) == Some(INVENTORY_FILE);
        let shared = if needs_hosts { hosts_file::answers() } else { Table::new() };
        let earlier = self.answers_of_other_copies();
        let keep_default = |_: &str| Ok(String::new());
        let ask = |question: &str| if is_interactive { frontend.ask(question) } else { keep_default(question) };
        let text = answers::fill_in(self.text, &shared, &earlier, &ask)?;

        if needs_hosts {
            let mut labels = labels(&document);
            labels.extend(self.included().next().map(|_| DEFAULT_LABEL));
            provide_hosts(&labels, frontend, report)?;
        }
        self.write(&file, &text, report)
    }

    /// Copies the recovery without questions, with another default for some inputs, and with the edits of `adapt`. An
    /// existing copy is kept.
    pub(crate) fn copy_with(
        &self,
        file: &str,
        defaults: &Table,
        adapt: &dyn Fn(String) -> String,
        report: &dyn Fn(CopyEvent<'_>),
    ) -> Result<(), ControllerError> {
        if Path::new(file).exists() {
            report(CopyEvent::Kept(file));
            return Ok(());
        }
        self.write(file, &adapt(answers::fill_in(self.text, &Table::new(), defaults, &|_| Ok(String::new()))?), report)
    }

    /// Returns the other recoveries that it runs as steps.
    fn included(&self) -> impl Iterator<Item = &'static Self> {
        RECOVERIES.iter().filter(|other| self.text.contains(&format!("include = \"{}\"", other.file())))
    }

    fn document(&self) -> Table {
        self.text.parse().unwrap_or_default()
    }

    /// Returns the answers that copies of other recoveries in this folder have for the same questions. An input is the
    /// same if its name and its shipped default are, unless that is empty or a switch.
    fn answers_of_other_copies(&self) -> Table {
        let (own, mut found) = (answers::defaults(self.text), Table::new());
        for other in RECOVERIES.iter() {
            let Ok(copy) = files::read_text(Path::new(&other.file())) else { continue };
            let shipped = answers::defaults(other.text);
            let is_same = |name: &String| {
                own.get(name).is_some_and(|default| {
                    default.as_str().is_some_and(|text| !text.is_empty()) && shipped.get(name) == Some(default)
                })
            };
            let is_answered = |(name, value): &(String, Value)| is_same(name) && shipped.get(name) != Some(value);
            found.extend(answers::defaults(&copy).into_iter().filter(is_answered));
        }
        found
    }

    /// Returns the text that this program ships.
    fn shipped(&self) -> RecoveryText {
        RecoveryText::new(self.text, self.extra_files)
    }

    /// Returns the base of a new copy. An included file that is there already stays, and so it keeps the base that it
    /// has in another copy. Without one, it has none, and an update keeps whatever only that file has.
    fn base_in_this_folder(&self) -> RecoveryText {
        let mut base = self.shipped();
        for &(path, shipped) in self.extra_files {
            if !Path::new(path).exists() || files::read_text(Path::new(path)).is_ok_and(|text| text == shipped) {
                continue;
            }
            let earlier = files::named_like(Path::new("."), "", ".toml").into_iter().find_map(|copy| {
                let text = copy.is_file().then(|| files::read_text(&copy).ok())??;
                Origin::of(&copy, &text, None)?.base?.extra_files.remove(path)
            });
            match earlier {
                Some(earlier) => base.extra_files.insert(path.to_owned(), earlier),
                None => base.extra_files.remove(path),
            };
        }
        base
    }

    fn write(&self, file: &str, text: &str, report: &dyn Fn(CopyEvent<'_>)) -> Result<(), ControllerError> {
        let base = self.base_in_this_folder();
        base.store_beside(Path::new(file))?;
        let text = origin::with_record(text, self.name, origin::version_with_base(&base));
        for (path, text) in self.extra_files {
            // Several recoveries of one site share an inventory.
            if Path::new(path).exists() {
                report(CopyEvent::Kept(path));
                continue;
            }
            files::write_new(path, text)?;
            report(CopyEvent::Wrote(path));
        }
        for included in self.included().filter(|it| !Path::new(&it.file()).exists()) {
            included.write(&included.file(), included.text, &|_| {})?;
            report(CopyEvent::Wrote(&included.file()));
        }
        files::write_new(file, &text)?;
        report(CopyEvent::WroteRunbook(file));
        Ok(())
    }
}

/// Writes the inventory, or adds the labels that it lacks.
fn provide_hosts(labels: &[&str], frontend: &Frontend, report: &dyn Fn(CopyEvent<'_>)) -> Result<(), ControllerError> {
    if !Path::new(INVENTORY_FILE).exists() {
        let is_example = hosts_file::create(labels, frontend)?;
        report(CopyEvent::WroteInventory { is_example });
        return Ok(());
    }
    for label in hosts_file::missing(labels) {
        let is_added = frontend.prompts.is_interactive() && hosts_file::ask_for_label(label, frontend)?;
        report(if is_added { CopyEvent::AddedLabel(label) } else { CopyEvent::MissingLabel(label) });
    }
    Ok(())
}

/// Returns the names in the value of `on`.
fn words(on: &Value) -> Vec<&str> {
    match on {
        Value::String(on) => vec![on],
        Value::Array(on) => on.iter().flat_map(words).collect(),
        Value::Table(on) => on.values().flat_map(words).collect(),
        _ => Vec::new(),
    }
}

/// Returns the labels that the runbook's steps run on.
fn labels(document: &Table) -> Vec<&str> {
    let steps = document.get("step").and_then(Value::as_array);
    let steps = steps.into_iter().flatten().flat_map(|step| [Some(step), step.get("defaults")]);
    let places = [document.get("defaults")].into_iter().chain(steps).flatten();
    let on = places.flat_map(|place| [place.get("on"), place.get("among")]).flatten().flat_map(words);
    let mut labels = Vec::new();
    for label in on.filter(|label| !label.contains("{{") && *label != "here") {
        if !labels.contains(&label) {
            labels.push(label);
        }
    }
    if labels.is_empty() { vec![DEFAULT_LABEL] } else { labels }
}

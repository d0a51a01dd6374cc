//! A recovery of a pack, as the files that a copy of it gets.

mod check;
mod copy;
mod sources;

use std::collections::BTreeMap;

use runbook_language::diagnostic::name_help;
use runbook_model::text;
use runbook_model::words::safe;
use runbook_packs::pack::Pack;
use toml::{Table, Value};

use super::origin::without_record;
use super::pack_files::{PackFiles, all_steps, file_name, names_in_pack};
use super::review::{self, ReviewedFile};
use super::{DEFAULT_LABEL, INVENTORY_FILE, RECOVERIES};
use crate::error::ControllerError;
use crate::frontend::Frontend;
use crate::kept_packs::{self, KeptPack};

pub(crate) use check::check_pack;

/// A recovery of a pack.
pub struct PackRecovery {
    /// The pack that it is from.
    pub pack: Pack,
    /// Its name within the pack.
    pub name: String,
    /// The text of the runbook, which takes its plugins from the installed pack.
    pub(super) text: String,
    /// The other files that it needs, by their paths relative to the runbook's folder.
    pub(super) extra_files: BTreeMap<String, Vec<u8>>,
    /// The runbook and its includes.
    documents: Vec<Table>,
    /// The runbook's folder in the pack. It is empty or ends in `/`.
    folder: String,
}

impl PackRecovery {
    /// Takes the recovery of this name from a pack. `None` if the pack has none.
    pub(super) fn of(pack: &Pack, name: &str) -> Result<Option<Self>, ControllerError> {
        let files = PackFiles::of(pack);
        files.recoveries().get(name).map(|path| Self::at(&files, name, path)).transpose()
    }

    fn at<'a>(files: &PackFiles<'a>, name: &str, path: &'a str) -> Result<Self, ControllerError> {
        let pack = files.pack;
        let folder = path.strip_suffix(file_name(path)).unwrap_or_default();
        let runbooks = files.with_includes(path);
        let documents: Vec<Table> = runbooks.iter().filter_map(|path| files.document(path)).cloned().collect();
        let sources = sources::OwnPack::new(pack, &documents);
        let content = |file: &str| {
            let bytes = pack.file(file).unwrap_or_default();
            if !runbooks.contains(&file) {
                return Ok(bytes.to_vec());
            }
            let invalid = |why: String| ControllerError::invalid(format!("{file}: {why}"));
            let text = text::read(bytes).map_err(|why| invalid(why.to_string()))?;
            let edited = sources.rewrite(&text, file == path).ok_or_else(|| {
                invalid("its plugins and packs are written in a form that can't be edited".to_owned())
                    .hint("write them below the headers [plugins] and [packs]")
            });
            edited.map(String::into_bytes)
        };

        let mut extra_files = BTreeMap::new();
        for file in files.needed_by(path).into_iter().filter(|file| *file != path) {
            // A copy has its own hosts, and gets no files like `.ssh/config`, which other programs would read.
            let is_copied = |it: &&str| !it.starts_with('.') && !it.eq_ignore_ascii_case(INVENTORY_FILE);
            if let Some(relative) = file.strip_prefix(folder).filter(is_copied) {
                extra_files.insert(relative.to_owned(), content(file)?);
            }
        }
        let text = without_record(&String::from_utf8_lossy(&content(path)?));
        Ok(Self { pack: pack.clone(), name: name.to_owned(), text, extra_files, documents, folder: folder.to_owned() })
    }

    /// Finds a recovery of an installed pack by `PACK/NAME`, by `PACK` or by `NAME`, and returns it with the
    /// fingerprint of its signer.
    pub fn find(asked: &str, frontend: &Frontend) -> Result<(Self, String), ControllerError> {
        // A pack that is named is read by itself, so that the reason for refusing it is the error.
        let owners = [Some(asked), asked.rsplit_once('/').map(|(pack, _)| pack)];
        let named = owners.into_iter().flatten().filter_map(|name| kept_packs::newest(name).transpose());
        let named: Vec<KeptPack> = named.collect::<Result<_, _>>()?;
        let packs = if named.is_empty() { kept_packs::all(frontend) } else { named };

        let names = packs.iter().flat_map(|kept| names_in_pack(&kept.pack).into_iter().map(move |name| (kept, name)));
        let all: Vec<_> = names.map(|(kept, name)| (format!("{}/{name}", kept.pack.config.name), kept, name)).collect();
        let mut found: Vec<_> = all.iter().filter(|(full, ..)| full == asked).collect();
        if found.is_empty() {
            found.extend(all.iter().filter(|(_, kept, name)| name == asked || kept.pack.config.name == asked));
        }
        if let [(_, kept, name)] = found.as_slice()
            && let Some(recovery) = Self::of(&kept.pack, name)?
        {
            if let Some(why) = &kept.withdrawn {
                let (name, version) = (&kept.pack.config.name, &kept.pack.config.version);
                frontend
                    .hint(&format!("warning: {name} {version} is {why}; `runbook pack install {name}` gets another"));
            }
            return Ok((recovery, kept.signer.clone()));
        }
        if !found.is_empty() {
            let names: Vec<&str> = found.iter().map(|(full, ..)| full.as_str()).collect();
            return Err(ControllerError::usage(format!("`{asked}` stands for several recoveries"))
                .hint(format!("name one of them: {}", names.join(", "))));
        }
        let known = RECOVERIES.iter().map(|it| it.name).chain(all.iter().map(|(full, ..)| full.as_str()));
        let help = name_help(asked, "recoveries", known).unwrap_or_else(|| "`runbook new` lists them".to_owned());
        Err(ControllerError::usage(format!("there is no recovery `{asked}`")).hint(help))
    }

    /// Returns the full name and the description of each recovery of the installed packs.
    pub fn list(frontend: &Frontend) -> Vec<(String, String)> {
        let mut found = Vec::new();
        for KeptPack { pack, .. } in kept_packs::all(frontend) {
            let files = PackFiles::of(&pack);
            for (name, path) in files.recoveries() {
                found.push((format!("{}/{name}", pack.config.name), description(files.document(path), &pack)));
            }
        }
        found
    }

    /// Returns its name behind that of its pack, such as `bob/wiki/wiki-back`.
    pub fn full_name(&self) -> String {
        format!("{}/{}", self.pack.config.name, self.name)
    }

    /// Returns the name of the copy's file.
    pub fn file(&self) -> String {
        format!("{}.toml", self.name)
    }

    /// Returns the runbook's description, or else the pack's, as one line that is safe to print.
    pub fn description(&self) -> String {
        description(self.documents.first(), &self.pack)
    }

    /// Describes everything that a copy would do.
    pub fn review(&self, frontend: &Frontend) -> Vec<ReviewedFile> {
        let file = self.file();
        let extra_files = self.extra_files.iter().map(|(path, bytes)| (path.as_str(), bytes.as_slice()));
        review::of_files([(file.as_str(), self.text.as_bytes())].into_iter().chain(extra_files), &self.pack, frontend)
    }

    fn needs_hosts(&self) -> bool {
        self.documents.first().and_then(|it| it.get("inventory")?.as_str()).is_some_and(is_shared_inventory)
    }

    /// Returns the labels that the steps run on or refer to, also in includes, and that no host of the runbook has.
    fn labels(&self) -> Vec<&str> {
        let hosts = || self.documents.iter().filter_map(|it| it.get("hosts")?.as_table()).flatten();
        let has_label = |host: &Value, label: &str| {
            host.get("labels").and_then(Value::as_array).is_some_and(|labels| labels.contains(&label.into()))
        };
        let steps = self.documents.iter().flat_map(|document| [document].into_iter().chain(all_steps(document)));
        let places = steps.flat_map(|step| [Some(step), step.get("defaults").and_then(Value::as_table)]).flatten();
        let mut labels = Vec::new();
        let on = places.flat_map(|place| [place.get("on"), place.get("among")]).flatten().flat_map(super::words);
        for label in on.chain(self.documents.iter().flat_map(Table::values).flat_map(labels_in_expressions)) {
            let is_own = hosts().any(|(name, host)| name == label || has_label(host, label));
            if !is_own && !label.contains("{{") && !labels.contains(&label) {
                labels.push(label);
            }
        }
        if labels.is_empty() { vec![DEFAULT_LABEL] } else { labels }
    }
}

/// Returns the labels that calls such as `hosts('dns')` name anywhere in a value.
fn labels_in_expressions(value: &Value) -> Vec<&str> {
    fn quoted(rest: &str) -> Option<&str> {
        Some(rest.trim_start().strip_prefix(['\'', '"'])?.split_once(['\'', '"'])?.0)
    }
    super::words(value).into_iter().flat_map(|text| text.split("hosts(").skip(1).filter_map(quoted)).collect()
}

fn is_shared_inventory(path: &str) -> bool {
    path.trim_prefix("./") == INVENTORY_FILE
}

fn description(document: Option<&Table>, pack: &Pack) -> String {
    let text = document.and_then(|it| it.get("description")?.as_str()).unwrap_or(&pack.config.summary);
    safe(&text.split_whitespace().collect::<Vec<_>>().join(" "))
}

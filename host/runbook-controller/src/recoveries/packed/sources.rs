//! Makes a runbook take its plugins from the installed pack, where its author named a file or another version.

use runbook_model::pack_source::PackSource;
use runbook_packs::pack::Pack;
use toml::de::DeTable;
use toml::{Table, Value};

use crate::recoveries::outline::{Outline, Piece};
use crate::recoveries::pack_files::{all_steps, file_name};

/// The pack that a recovery is from, as its runbooks are to name it.
pub(super) struct OwnPack<'a> {
    pack: &'a Pack,
    /// Its key under `[packs]`, which must be the same in all files of a recovery.
    key: String,
    /// True if steps use its plugins, but no file says where they are from.
    is_implied: bool,
}

impl<'a> OwnPack<'a> {
    /// `documents` are a runbook and its includes.
    pub(super) fn new(pack: &'a Pack, documents: &[Table]) -> Self {
        let own = Self { pack, key: file_name(&pack.config.name).to_owned(), is_implied: false };
        let key = documents.iter().find_map(|document| own.key_in(document));
        let plugins = documents.iter().flat_map(all_steps).filter_map(|it| it.get("uses")?.as_str()?.split('/').next());
        let is_used = plugins.into_iter().any(|plugin| own.has_plugin(plugin));
        let is_implied = is_used && key.is_none() && !documents.iter().any(|it| it.contains_key("plugins"));
        Self { pack, key: key.unwrap_or(own.key), is_implied }
    }

    fn has_plugin(&self, name: &str) -> bool {
        self.pack.config.plugins.iter().any(|plugin| plugin.name == name)
    }

    /// True if a source is this pack in any version, or the file that `pack build` writes for it.
    fn is_source(&self, source: &str) -> bool {
        let name = &self.pack.config.name;
        match PackSource::parse(source) {
            Ok(PackSource::Stored(reference)) => reference.is_of(name),
            Ok(PackSource::Path(path)) => {
                let version = file_name(&path).strip_prefix(&format!("{}-", name.replace('/', "-")));
                version.and_then(|it| it.strip_suffix(".pack")).is_some_and(|it| semver::Version::parse(it).is_ok())
            }
            Err(_) => false,
        }
    }

    fn key_in(&self, document: &Table) -> Option<String> {
        let is_own = |entry: &Value| entry.get("source").unwrap_or(entry).as_str().is_some_and(|it| self.is_source(it));
        document.get("packs")?.as_table()?.iter().find(|(_, entry)| is_own(entry)).map(|(key, _)| key.clone())
    }

    /// Returns the edited text of a runbook, or `None` if it is written in a form that can't be edited.
    pub(super) fn rewrite(&self, text: &str, is_outermost: bool) -> Option<String> {
        // The parser reports a text that isn't TOML.
        let Ok(document) = text.parse::<Table>() else { return Some(text.to_owned()) };
        let source = Value::from(format!("{}:{}", self.pack.config.name, self.pack.config.version));
        let text = self.with_source(text, &source)?;

        let plugins = document.get("plugins").and_then(Value::as_table);
        let is_supplied = plugins.is_some_and(|it| !it.is_empty() && it.keys().all(|name| self.has_plugin(name)));
        if !(is_supplied || self.is_implied && is_outermost) {
            return Some(text);
        }

        let outline = Outline::of(&text)?;
        let is_header = |piece: &Piece, section: &str| piece.name.section == section && piece.name.key.is_empty();
        let mut entry = self.key_in(&document).is_none().then(|| format!("{} = {source}\n", self.key));
        // The newline in front keeps a piece from matching the end of a comment.
        let mut text = format!("\n{}\n", text.trim_end_matches('\n'));
        for piece in &outline.declarations {
            let new = if is_header(piece, "packs") {
                format!("{}{}", piece.body, entry.take().unwrap_or_default())
            } else if is_header(piece, "plugins") && !document.contains_key("packs") {
                format!("[packs]\n{}", entry.take().unwrap_or_default())
            } else if piece.name.section == "plugins" || piece.name.section.is_empty() && piece.name.key == "plugins" {
                String::new()
            } else {
                continue;
            };
            text = text.replacen(&format!("\n{}", piece.body), &format!("\n{new}"), 1);
        }
        if entry.is_some() {
            text = format!("{text}\n[packs.{}]\nsource = {source}\n", self.key);
        }

        // Nothing else may have changed.
        let (mut before, mut after) = (document, text.parse::<Table>().ok()?);
        self.key_in(&after)?;
        let _ = (before.remove("plugins"), before.remove("packs"), after.remove("packs"));
        (before == after).then(|| text[1..].to_owned())
    }

    /// Replaces the source of each entry of `[packs]` that names this pack.
    fn with_source(&self, text: &str, source: &Value) -> Option<String> {
        let document = DeTable::parse(text).ok()?;
        let packs = document.get_ref().get("packs").and_then(|packs| packs.get_ref().as_table());
        let sources = packs.into_iter().flatten().map(|(_, entry)| entry.get_ref().get("source").unwrap_or(entry));
        let own = sources.filter(|it| it.get_ref().as_str().is_some_and(|it| self.is_source(it)));
        let mut spans: Vec<_> = own.map(toml::Spanned::span).collect();
        spans.sort_by_key(|span| std::cmp::Reverse(span.start));
        let mut text = text.to_owned();
        spans.into_iter().for_each(|span| text.replace_range(span, &source.to_string()));
        Some(text)
    }
}

//! The program's files: standard plugins, recoveries and project templates. `build/` packs them into one archive.
//!
//! The archive is built into the program, except in a debug build together with `runbook-debug-files`. Such a program
//! reads it from the disk, so that editing a plugin or a runbook compiles and links nothing of the host.

mod index;
#[cfg(from_disk)]
mod on_disk;

use std::io;

use runbook_plugins::Own;
use runbook_plugins::embedded::{Embedded, ProjectFiles, RecoveryFiles, StandardPlugin};

use crate::index::{FileEntry, Index, MAGIC, PluginEntry, ProjectEntry, RecoveryEntry, Span};

/// Returns all files, for `runbook_controller::embedded::provide`. A program calls this once.
///
/// # Errors
///
/// Fails if the archive is damaged, or a debug program doesn't find it.
pub fn load() -> io::Result<Embedded> {
    #[cfg(from_disk)]
    let archive = on_disk::archive()?;
    #[cfg(not(from_disk))]
    let archive = include_bytes!(concat!(env!("OUT_DIR"), "/runbook.files"));
    parse(archive).ok_or_else(|| io::Error::other("this program is damaged: its plugins can't be read"))
}

/// Parses the archive at the end of these bytes.
fn parse(bytes: &'static [u8]) -> Option<Embedded> {
    let (rest, index_size) = bytes.strip_suffix(MAGIC)?.split_last_chunk()?;
    let (rest, contents_size) = rest.split_last_chunk()?;
    let (rest, index) = split_last(rest, *index_size)?;
    let (_, contents) = split_last(rest, *contents_size)?;

    let index: Index = serde_json::from_slice(index).ok()?;
    let contents = Contents(contents);
    Some(Embedded {
        plugins: list(index.plugins, |entry| contents.plugin(entry))?,
        former_names: contents.text(index.former_names)?,
        recoveries: list(index.recoveries, |entry| contents.recovery(entry))?,
        recoveries_of_0_4: list(index.recoveries_of_0_4, |entry| contents.recovery(entry))?,
        rust: contents.project(index.rust)?,
        python: contents.project(index.python)?,
        js: contents.project(index.js)?,
    })
}

fn split_last(bytes: &[u8], size: [u8; 8]) -> Option<(&[u8], &[u8])> {
    let size = usize::try_from(u64::from_le_bytes(size)).ok()?;
    Some(bytes.split_at(bytes.len().checked_sub(size)?))
}

/// Converts entries to a list that lasts as long as the program.
fn list<Entry, Item>(entries: Vec<Entry>, convert: impl Fn(Entry) -> Option<Item>) -> Option<&'static [Item]> {
    Some(entries.into_iter().map(convert).collect::<Option<Vec<_>>>()?.leak())
}

/// The contents of all files in the archive.
struct Contents(&'static [u8]);

impl Contents {
    fn bytes(&self, span: Span) -> Option<&'static [u8]> {
        self.0.get(span)
    }

    fn text(&self, span: Span) -> Option<&'static str> {
        str::from_utf8(self.bytes(span)?).ok()
    }

    fn plugin(&self, entry: PluginEntry) -> Option<StandardPlugin> {
        let own = Own {
            outline: self.bytes(entry.outline)?,
            deflated: self.bytes(entry.deflated)?,
            size: entry.size,
            sha256: entry.sha256.leak(),
        };
        Some(StandardPlugin { name: entry.name.leak(), own })
    }

    fn recovery(&self, entry: RecoveryEntry) -> Option<RecoveryFiles> {
        Some(RecoveryFiles {
            name: entry.name.leak(),
            tested_against: entry.tested_against.leak(),
            text: self.text(entry.text)?,
            extra_files: list(entry.extra_files, |file| Some((&*file.path.leak(), self.text(file.content)?)))?,
        })
    }

    fn project(&self, entry: ProjectEntry) -> Option<ProjectFiles> {
        let convert = |file: FileEntry| Some((&*file.path.leak(), self.bytes(file.content)?));
        Some(ProjectFiles { template: list(entry.template, convert)?, vendor: list(entry.vendor, convert)? })
    }
}

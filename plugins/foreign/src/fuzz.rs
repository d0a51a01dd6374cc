//! The fuzz target for the backups of other tools.

use std::collections::BTreeMap;
use std::rc::Rc;

use runbook_sdk::fake::World;
use runbook_sdk::prelude::*;

use crate::catalog::Catalog;
use crate::databases::find_dumps;
use crate::layout::Series;
use crate::questions::Questions;
use crate::records::Record;
use crate::stacks::StackFiles;
use crate::survey::{Contents, Hints, Survey};
use crate::tree::Tree;

/// Takes a list of snapshots, a list of files, and texts that begin with their paths. Lines of `---` are between them.
fn read(text: &str) -> Result<()> {
    let mut parts = text.split("\n---\n");
    let catalog = Catalog::parse(parts.next().unwrap_or_default())?;
    let (snapshot, tree) = (catalog.snapshots.last().context("empty")?, Tree::parse(parts.next().unwrap_or_default())?);
    let texts = parts.filter_map(|it| it.split_once('\n')).filter(|it| tree.has(it.0));
    let texts = Rc::new(BTreeMap::from_iter(texts.map(|(path, text)| (path.to_owned(), text.to_owned()))));
    let records = Vec::from_iter(Record::find(0, &texts).into_iter().flatten());
    let series = Series::new(catalog.tool, "nas", snapshot, tree);
    let stacks = StackFiles::find(&texts, &records).into_iter().map(|it| (Some(0), it)).collect();
    let contents = Contents { dumps: find_dumps(0, &series), series: vec![series], stacks, ..Contents::default() };
    Survey::of(contents, &Hints::default(), Questions::default()).map(drop)
}

fn is_read(data: &[u8]) -> bool {
    World::new().plan(|_: Value| read(&String::from_utf8_lossy(data)), json!({})).outputs.is_ok()
}

#[cfg(fuzzing)]
libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    is_read(data);
});

#[test]
fn the_corpus_breaks_no_promise() {
    let inputs = std::fs::read_dir("../../fuzz/plugins/corpus/other_backup").unwrap();
    let inputs = inputs.map(|it| std::fs::read(it.unwrap().path()).unwrap());
    assert!(inputs.filter(|it| is_read(it)).count() > 0, "none is read to its end");
}

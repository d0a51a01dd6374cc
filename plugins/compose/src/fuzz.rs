//! The fuzz target for what a saved host can write into its repository.

use runbook_backup_core::retention::{Moment, Policy};
use runbook_backup_core::snapshots::Snapshots;
use runbook_sdk::fake::World;
use runbook_sdk::prelude::*;

use crate::catalog::Catalog;

const NOW: i64 = 1_800_000_000;

/// Takes a list of snapshots, and after `---` a catalog with its ledger.
fn read(text: &str) -> Result<()> {
    let (list, catalog) = text.split_once("\n---\n").unwrap_or((text, ""));
    let all = Snapshots::parse(&Vec::from_iter(list.lines().map(str::to_owned)), NOW)?;
    let nights = Vec::from_iter(all.0.iter().filter(|it| it.host == "nas"));
    let policy: Policy = "1 daily, 1 monthly".parse().map_err(Error::failed)?;
    let removable = policy.removable(&nights, &nights, &all.markers("nas"), Moment { now: NOW, expects_backup: false });
    assert!(nights.is_empty() || nights.iter().any(|it| !removable.contains(&*it.id)), "all nights expire");
    let _ = (all.next_tag("nas"), Vec::from_iter(nights.iter().map(|it| (it.minute(), all.has_all_of(it)))));

    let catalog = Catalog::parse(catalog, "ab12")?;
    assert!(catalog.places.iter().all(|it| it.path.starts_with('/') && it.path.split('/').all(|it| it != "..")));
    let written = serde_json::to_string(&catalog)?;
    let again = Catalog::parse(&written, "ab12").expect("what was read can be read again");
    assert_eq!(serde_json::to_string(&again)?, written);
    let ledger = &catalog.ledger;
    let _ = (catalog.summary(), catalog.room_for_sandbox(), ledger.tags(), ledger.totals_tag(), ledger.scan_option());
    let first = Vec::from_iter(catalog.stack_names().into_iter().take(1).cloned());
    catalog.only(&first).map(drop)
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
    let inputs = std::fs::read_dir("../../fuzz/plugins/corpus/own_backup").unwrap();
    let inputs = inputs.map(|it| std::fs::read(it.unwrap().path()).unwrap());
    assert!(inputs.filter(|it| is_read(it)).count() > 0, "none is read to its end");
}

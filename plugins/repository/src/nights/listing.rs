//! The rows of `runbook snapshots`.

use runbook_backup_core::browse::Night;
use runbook_backup_core::claim::SUSPECT_TAG;
use runbook_backup_core::dates::with_weekday;
use runbook_backup_core::snapshots::{INCOMPLETE_TAG, Snapshot, Snapshots, TOTALS_TAG, UPDATE_TAG};
use runbook_backup_core::words::{list, size};

use super::contents::claim_of;

fn totals(night: &Snapshot) -> Option<[u64; 3]> {
    Vec::from_iter(night.values(TOTALS_TAG).next()?.split(':').filter_map(|it| it.parse().ok())).try_into().ok()
}

/// Describes the nights of one backup, with the new images of one stack, or of all.
pub(super) fn rows(nights: &[&Snapshot], all: &Snapshots, stack: Option<&str>) -> Vec<Night> {
    let (markers, mut before) = (nights.first().map(|it| all.markers(&it.host)).unwrap_or_default(), None);
    let row = |night: &&Snapshot| {
        let mut changes = Vec::new();
        let own = totals(night).filter(|_| !night.has_tag(SUSPECT_TAG));
        if let Some((now, then)) = own.and_then(|now| Some((now, before.replace(now)?))) {
            for (at, noun) in [(1, ""), (0, "file"), (2, "row")].into_iter().filter(|(at, _)| now[*at] != then[*at]) {
                let (sign, by) = (if now[at] > then[at] { '+' } else { '-' }, now[at].abs_diff(then[at]));
                changes.push(format!(
                    "{sign}{}",
                    if noun.is_empty() { size(by) } else { runbook_backup_core::words::count(by, noun) }
                ));
            }
        }
        let updates = night
            .values(UPDATE_TAG)
            .filter_map(|it| it.split_once('='))
            .filter(|it| stack.is_none_or(|own| own == it.0));
        changes.extend(updates.map(|(stack, image)| format!("{stack} has a new {image}")));
        let test = markers.iter().rfind(|it| night.is(&it.proof.of)).map(|it| &it.proof);
        let marks = [
            ("suspect", night.has_tag(SUSPECT_TAG)),
            ("incomplete", night.has_tag(INCOMPLETE_TAG) || !all.has_all_of(night)),
            ("tested", test.is_some_and(|it| it.is_whole && !it.has_failed)),
            ("test failed", test.is_some_and(|it| it.has_failed)),
        ];
        Night {
            name: claim_of(night).unwrap_or_else(|| night.host.clone()),
            id: format!("{:.8}", night.id),
            time: with_weekday(night),
            size: own.map(|it| size(it[1])).unwrap_or_default(),
            change: list(changes),
            marks: marks.into_iter().filter(|it| it.1).map(|it| it.0.to_owned()).collect(),
        }
    };
    nights.iter().map(row).collect()
}

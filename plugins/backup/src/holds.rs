//! Backups that retention keeps, since a later change may have been an accident that no comparison can tell from
//! ordinary use. A night that the user has accepted releases all before it.

use runbook_backup_core::claim::{ACCEPTED_TAG, BYTES_TAG, PASSWORDS_TAG, SUSPECT_TAG};

use crate::repository::Snapshot;

/// Returns the held snapshots of a history, each with its reason.
pub(crate) fn of<'a>(oldest_first: &[&'a Snapshot]) -> Vec<(&'a Snapshot, &'static str)> {
    let accepted = oldest_first.iter().rposition(|it| it.has_tag(ACCEPTED_TAG)).unwrap_or_default();
    let good = Vec::from_iter(oldest_first[accepted..].iter().copied().filter(|it| !it.has_tag(SUSPECT_TAG)));
    let changes = good.windows(2).filter(|pair| pair[0].number(PASSWORDS_TAG) != pair[1].number(PASSWORDS_TAG));
    let mut held = Vec::from_iter(changes.map(|pair| (pair[0], "has earlier values of a Secret")));
    let newest = good.last().map_or(0, |it| it.number(BYTES_TAG));
    let largest = good.iter().max_by_key(|it| it.number(BYTES_TAG)).filter(|it| it.number(BYTES_TAG) > newest);
    held.extend(largest.map(|it| (*it, "has more data")));
    held
}

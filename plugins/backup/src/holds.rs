//! Backups that retention keeps, since a later change may have been an accident that no comparison can tell from
//! ordinary use. A night that the user has accepted releases all before it.

use runbook_backup_core::claim::{ACCEPTED_TAG, PASSWORDS_TAG};
use runbook_backup_core::snapshots::KEEP_TAG;

use crate::repository::Snapshot;

/// Returns the held snapshots of a history, each with its reason.
pub(crate) fn of<'a>(oldest_first: &[&'a Snapshot]) -> Vec<(&'a Snapshot, &'static str)> {
    let accepted = oldest_first.iter().rposition(|it| it.has_tag(ACCEPTED_TAG)).unwrap_or_default();
    let good = Vec::from_iter(oldest_first[accepted..].iter().copied().filter(|it| !it.may_lack_data()));
    let changes = good.windows(2).filter(|pair| pair[0].number(PASSWORDS_TAG) != pair[1].number(PASSWORDS_TAG));
    let mut held = Vec::from_iter(changes.map(|pair| (pair[0], "has earlier values of a Secret")));
    let is_kept = |night: &&&Snapshot| good.last().is_some_and(|last| last.values(KEEP_TAG).any(|id| night.is(id)));
    held.extend(good.iter().filter(is_kept).map(|it| (*it, "has data that later ones lack")));
    held
}

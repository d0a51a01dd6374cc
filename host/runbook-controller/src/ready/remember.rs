//! Stores the result of a check for `status`.

use std::path::Path;

use runbook_model::delta::sha256;

use super::targets::{ANSWERS, LETS_IN};
use super::{Readiness, ReadyCheck};
use crate::clock;
use crate::error::{ControllerError, ErrorKind};
use crate::status_store::{self, Contact, StoredReadiness};

pub(super) fn store(file: &Path, result: &Result<Vec<ReadyCheck>, ControllerError>) {
    // A pipe can't be read again.
    let Some(text) = file.is_file().then(|| runbook_files::read(file).ok()).flatten() else { return };
    let mut stored = StoredReadiness { at: clock::now_ms(), sha256: sha256(&text), ..StoredReadiness::default() };
    match result {
        Ok(checks) => {
            let of = |state| checks.iter().filter(move |check| check.state == state);
            stored.missing = of(Readiness::Missing).map(|check| format!("{}: {}", check.what, check.found)).collect();
            stored.doubtful = of(Readiness::Doubtful).count();
            stored.contacts = checks.iter().filter_map(contact).collect();
        }
        Err(error) if matches!(error.kind, ErrorKind::Cancelled | ErrorKind::Usage) => return,
        Err(error) => stored.missing.push(error.message.clone()),
    }
    status_store::remember("ready", file, &stored);
}

/// Returns the attempt to reach a host or cluster that a check has made, if it made one.
fn contact(check: &ReadyCheck) -> Option<Contact> {
    let is_target = check.what.starts_with("host ") || check.what.starts_with("cluster ");
    let is_up = check.found.starts_with(LETS_IN) || check.found == ANSWERS;
    (is_target && (is_up || check.state == Readiness::Missing))
        .then(|| Contact { target: check.what.clone(), error: (!is_up).then(|| check.found.clone()) })
}

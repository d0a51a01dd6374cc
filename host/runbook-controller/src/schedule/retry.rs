//! Remembers a scheduled run until one succeeds, so that a second timer can try it again.

use std::path::{Path, PathBuf};

use runbook_model::event::Event;
use runbook_model::exit_code;
use runbook_model::manifest::description::{BACKUP_FAULT, TEST_FAULT};

use super::systemd::systemctl;
use crate::error::ControllerError;
use crate::status_store::{self, StoredAttempt};
use crate::{clock, files, locks, run_folders};

const MINUTE: u64 = 60_000;

/// The pauses before the second and the third attempt of a night.
const PAUSES: [u64; 2] = [10 * MINUTE, 120 * MINUTE];

/// The time after which an attempt belongs to another night.
const NIGHT: u64 = 20 * 60 * MINUTE;

/// One start of a scheduled run.
pub struct JobAttempt {
    path: PathBuf,
    stored: StoredAttempt,
}

impl JobAttempt {
    /// Records that the job of this runbook starts.
    pub fn begin(file: &Path) -> Result<Self, ControllerError> {
        let (path, now) = (StoredAttempt::path(file)?, clock::now_ms());
        let earlier = status_store::read::<StoredAttempt>(&path).ok().flatten();
        let (night, retries) =
            earlier.filter(|it| now.abs_diff(it.night) < NIGHT).map_or((now, 0), |it| (it.night, it.retries + 1));
        let stored = StoredAttempt { at: now, night, retries, boot_id: locks::boot_id(), ..StoredAttempt::default() };
        if status_store::try_write(&path, &stored).is_err() {
            // An attempt that can't be counted, as on a full disk, would be repeated without end.
            let _ = std::fs::remove_file(&path);
        }
        Ok(Self { path, stored })
    }

    /// Records its exit code, with the name of its run, or the error that has ended it.
    pub fn end(self, code: u8, run: Result<&str, &ControllerError>) {
        if code == exit_code::SUCCESS {
            // If the file stays, the job only runs once too often.
            return drop(std::fs::remove_file(&self.path));
        }
        let (has_found_fault, error) = (run.is_ok_and(has_found_fault), run.err().map(|it| it.message.clone()));
        let stored = StoredAttempt { at: clock::now_ms(), code: Some(code), has_found_fault, error, ..self.stored };
        status_store::write(&self.path, &stored);
    }
}

/// True if a run has ended with a suspect backup or a failed test, which another attempt would only find again.
fn has_found_fault(run: &str) -> bool {
    let is_fault = |event: &Event| matches!(event, Event::Receipt { receipt, .. } if [BACKUP_FAULT, TEST_FAULT].contains(&&*receipt.kind));
    run_folders::read(run).is_ok_and(|records| records.iter().any(|it| is_fault(&it.event)))
        && run_folders::history(run).is_ok_and(|history| !history.state.holds_targets())
}

fn is_due(attempt: &StoredAttempt, now: u64, boot_id: &str) -> bool {
    let Some(pause) = PAUSES.get(attempt.retries) else { return false };
    match attempt.code {
        None => true,
        // A shutdown cancels a job in the same way as a person does.
        Some(exit_code::CANCELLED) => attempt.boot_id != boot_id,
        Some(_) => !attempt.has_found_fault && now.abs_diff(attempt.at) >= *pause,
    }
}

/// Starts the service of a job again if that is due. systemd ignores this while the service runs.
pub fn retry_if_due(file: &Path, unit: &str) -> Result<(), ControllerError> {
    let attempt = status_store::read(&StoredAttempt::path(file)?).map_err(ControllerError::invalid)?;
    let document = files::read_text(file).ok().and_then(|text| text.parse::<toml::Table>().ok());
    let is_job = document.is_some_and(|it| it.get("job") == Some(&true.into()));
    let is_due = is_job && attempt.is_some_and(|it| is_due(&it, clock::now_ms(), &locks::boot_id()));
    if is_due && systemctl(&["is-active", &format!("{unit}.timer")]).is_ok() {
        systemctl(&["start", "--no-block", &format!("{unit}.service")]).map_err(ControllerError::failed)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mishap_is_tried_twice_more_and_a_finding_is_not() {
        let first_minute = |code, retries, has_found_fault, boot_id| {
            let attempt = StoredAttempt { code, retries, has_found_fault, ..StoredAttempt::default() };
            (0..1440).find(|minute| is_due(&attempt, minute * MINUTE, boot_id))
        };
        assert_eq!([0, 1, 2].map(|retries| first_minute(Some(1), retries, false, "")), [Some(10), Some(120), None]);
        assert_eq!([0, 2].map(|retries| first_minute(None, retries, false, "")), [Some(0), None]);
        assert_eq!(first_minute(Some(1), 0, true, ""), None);
        assert_eq!(["", "next"].map(|boot| first_minute(Some(exit_code::CANCELLED), 0, false, boot)), [None, Some(0)]);
    }
}

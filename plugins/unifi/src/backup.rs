//! Backup files of the controller. Their names have the version and the time, while a file's own time is that of a copy.

use std::time::{Duration, SystemTime};

use runbook_backup_core::time;
use runbook_sdk::prelude::*;

use crate::version::Version;

/// The controller's own list of its backups, with their sizes.
pub(crate) const INDEX: &str = "autobackup_meta.json";
pub(crate) const DAY: u64 = 24 * 60 * 60;

/// The facts in a backup's name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Backup {
    pub(crate) name: String,
    pub(crate) version: Option<Version>,
    /// Such as "2026-01-31".
    pub(crate) day: String,
    /// Seconds since 1970.
    pub(crate) made: u64,
}

impl Backup {
    /// Parses names such as `autobackup_9.0.114_20260131_0300_1769828400042.unf` and `network_backup_31.01.2026_03-00_v9.0.114.unf`.
    pub(crate) fn named(name: &str) -> Option<Self> {
        let numbers: Vec<&str> = name.split(|c: char| !c.is_ascii_digit()).filter(|run| !run.is_empty()).collect();
        let (year, month, day) = (0..numbers.len()).find_map(|at| date(&numbers[at..]))?;
        let millis = numbers.iter().find(|run| run.len() == 13).and_then(|run| run.parse::<u64>().ok());
        let stem = name.trim_end_matches(|c: char| !c.is_ascii_digit());
        let mut versions = stem.split(['_', '-']).filter_map(|word| Version::parse(word.trim_start_matches('v')));
        Some(Self {
            name: name.to_owned(),
            // A date with dots has a year at one of its ends.
            version: versions.find(|version| version.0 < 1000 && version.2 < 1000),
            day: format!("{year}-{month:02}-{day:02}"),
            made: millis.map_or_else(|| time::midnight(year, month, day).unsigned_abs(), |millis| millis / 1000),
        })
    }

    /// Lists the automatic backups in a folder, the oldest first.
    pub(crate) fn list(files: &Tree, folder: &str) -> Result<Vec<Self>> {
        let names = files.list(folder).if_found()?.unwrap_or_default().into_iter().map(|entry| entry.name);
        let names = names.filter(|name| name.starts_with("autobackup_") && name.ends_with(".unf"));
        let mut backups: Vec<Self> = names.filter_map(|name| Self::named(&name)).collect();
        backups.sort_by_key(|backup| backup.made);
        Ok(backups)
    }

    /// Returns the size that the index in a folder gives for this backup.
    pub(crate) fn listed_size(&self, files: &Tree, folder: &str) -> Result<Option<u64>> {
        let index = files.read(&format!("{folder}/{INDEX}")).if_found()?.unwrap_or_default();
        Ok(serde_json::from_slice::<Value>(&index).unwrap_or_default()[&self.name]["size"].as_u64())
    }

    /// Returns its age. A time that lies more than a day ahead is an error, since it would hide all newer backups.
    pub(crate) fn age(&self, now: SystemTime) -> Result<Duration> {
        let now = now.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs();
        ensure!(self.made <= now + DAY, "{} is dated in the future: correct the clocks, or remove it", self.name);
        Ok(Duration::from_secs(now.saturating_sub(self.made)))
    }
}

/// Parses a date at the start of some runs of digits: YYYYMMDD, YYYY MM DD or DD MM YYYY.
fn date(runs: &[&str]) -> Option<(i64, i64, i64)> {
    let parts = match *runs {
        [run, ..] if [8, 12, 14].contains(&run.len()) => [&run[..4], &run[4..6], &run[6..8]],
        [year, month, day, ..] if year.len() == 4 => [year, month, day],
        [day, month, year, ..] if year.len() == 4 && day.len() == 2 && month.len() == 2 => [year, month, day],
        _ => return None,
    };
    let [year, month, day] = parts.map(|part| part.parse().unwrap_or(0));
    ((2000..2100).contains(&year) && (1..=12).contains(&month) && (1..=31).contains(&day)).then_some((year, month, day))
}

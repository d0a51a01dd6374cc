//! Finds out what a host is and what runs there, without root and without changing anything.

use jiff::tz::{Offset, TimeZone};
use runbook_model::call::CallError;

use crate::reader::TargetReader;

const SCRIPT: &str = include_str!("survey.sh");

/// The facts that `survey.sh` prints.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Survey(Vec<(String, String)>);

impl Survey {
    /// Logs in to a host, and gathers its facts.
    pub(crate) async fn of(reader: &TargetReader, host: &str) -> Result<Self, CallError> {
        let output = reader.script(host, &[SCRIPT], false).await?;
        let survey = Self::parse(&output.stdout.lossy());
        match survey.has("end", "yes") {
            true => Ok(survey),
            false => Err(CallError::Failed(format!("{host} has no usable shell: {}", output.stderr.lossy().trim()))),
        }
    }

    pub(crate) fn parse(text: &str) -> Self {
        let pairs = text.lines().filter_map(|line| line.split_once('='));
        Self(pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect())
    }

    /// Returns all values of a fact.
    pub(crate) fn all<'a>(&'a self, fact: &'a str) -> impl Iterator<Item = &'a str> {
        self.0.iter().filter(move |(name, _)| name == fact).map(|(_, value)| value.as_str())
    }

    pub(crate) fn has(&self, fact: &str, value: &str) -> bool {
        self.all(fact).any(|found| found == value)
    }

    /// Returns the program that gives root, or `None` if the login user is root already.
    pub(crate) fn become_method(&self) -> Option<&str> {
        let known = ["sudo", "doas", "su"].into_iter().find(|program| self.has("become", program));
        known.filter(|_| !self.has("uid", "0"))
    }

    /// Returns the host's present offset from UTC as a time zone.
    pub(crate) fn time_zone(&self) -> Option<TimeZone> {
        let offset: i32 = self.all("zone").next()?.parse().ok()?;
        let seconds = (offset / 100).checked_mul(3600)? + offset % 100 * 60;
        Offset::from_seconds(seconds).ok().map(TimeZone::fixed)
    }
}

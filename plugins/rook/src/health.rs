//! `health`: waits for a recent report that Ceph is healthy.
//!
//! Rook writes one into the CephCluster each minute, in pkg/operator/ceph/cluster/cephstatus.go. The last one stays there
//! when Rook stops.

use runbook_sdk::prelude::*;
use runbook_sdk::run::{Probe, wait_until};

use crate::ceph::{ROOK, cluster_ref, text};
use crate::host::now;

/// The `with` of the step.
#[derive(Input)]
pub(crate) struct Wanted {
    /// The codes of Ceph's warnings that are accepted, such as "RECENT_CRASH".
    #[input(default)]
    harmless: Vec<String>,
    /// Waits for the next report, since the present one may be from before a change.
    #[input(default)]
    after_change: bool,
    /// The age up to which a report counts. Rook makes one each minute, unless it's set to another interval.
    #[input(default = "3m")]
    max_age: Period,
    /// How long Ceph may take to become healthy.
    #[input(default = "10m")]
    timeout: Period,
}

pub(crate) fn converge(Wanted { harmless, after_change, max_age, timeout }: Wanted) -> Result<()> {
    let cluster = Cluster::target()?;
    let mut first: Option<String> = None;
    let warnings = wait_until("Ceph to be healthy", timeout, Period::seconds(2), || {
        let ceph: Value = cluster.get(&cluster_ref())?.context(format!("there is no CephCluster {ROOK}"))?;
        let report = &ceph["status"]["ceph"];
        let time = text(&report["lastChecked"]);
        let is_new = first.get_or_insert_with(|| time.to_owned()).as_str() != time;
        let is_recent = seconds_of(time).is_some_and(|time| now().abs_diff(time) <= max_age.duration().as_secs());
        Ok(match judge(report, &harmless) {
            Probe::Ready(_) if !is_new && (after_change || !is_recent) => {
                Probe::NotYet(format!("Rook's last report is of {time}"))
            }
            verdict => verdict,
        })
    })?;
    warnings.iter().for_each(|warning| warn!("Ceph warns of {warning}"));
    Ok(())
}

/// Returns the accepted warnings of a healthy Ceph, or what is wrong.
fn judge(report: &Value, harmless: &[String]) -> Probe<Vec<String>> {
    let details = report["details"].as_object().into_iter().flatten();
    let lines: Vec<String> = details.clone().map(|(code, one)| format!("{code}: {}", text(&one["message"]))).collect();
    let are_harmless = details.clone().all(|(code, _)| harmless.contains(code));
    match text(&report["health"]) {
        "" => Probe::NotYet("Rook hasn't reported on it".to_owned()),
        "HEALTH_OK" if are_harmless => Probe::Ready(lines),
        "HEALTH_WARN" if are_harmless && !lines.is_empty() => Probe::Ready(lines),
        health => Probe::NotYet(format!("{health} {}", lines.join("; "))),
    }
}

/// Returns the seconds since 1970 of a time such as "2026-01-31T03:00:00Z".
fn seconds_of(time: &str) -> Option<i64> {
    let numbers =
        time.strip_suffix('Z')?.split(['-', 'T', ':']).map(|number| number.parse::<u16>().ok().map(i64::from));
    let [year, month, day, hour, minute, second] = numbers.collect::<Option<Vec<i64>>>()?[..] else { return None };
    // The year begins in March here, so that the leap day is its last one.
    let (year, month) = if month > 2 { (year, month - 3) } else { (year - 1, month + 9) };
    let days = 365 * year + year / 4 - year / 100 + year / 400 + (153 * month + 2) / 5 + day - 719_469;
    Some(((days * 24 + hour) * 60 + minute) * 60 + second)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_as_date_reads_them() {
        let times = ["2026-01-01T00:00:00Z", "2024-02-29T23:59:59Z", "2026-12-26T20:44:07Z", "2026-01-01", ""];
        let seconds = [Some(1_767_225_600), Some(1_709_251_199), Some(1_798_317_847), None, None];
        assert_eq!(times.map(seconds_of), seconds);
    }
}

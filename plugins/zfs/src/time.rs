//! Times as people read them, and the days, weeks and months that they belong to. All in UTC.
//!
//! No date crate is used: zfs reports seconds since 1970, and the only calendar arithmetic is the conversion to a UTC
//! date, which takes ten lines. A crate would be compiled into this plugin's component for that alone.

use std::time::{Duration, SystemTime};

use runbook_sdk::run;

const MINUTE: u64 = 60;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;

/// Year, month and day of so many days since 1970.
fn date(days: u64) -> (u64, u64, u64) {
    // Counted from March 1 of the year 0, so that the leap day is the last one of a year.
    let days = days + 719_468;
    let (era, day) = (days / 146_097, days % 146_097);
    let year = (day - day / 1460 + day / 36_524 - day / 146_096) / 365;
    let day = day - (365 * year + year / 4 - year / 100);
    let month = (5 * day + 2) / 153;
    let (day, month) = (day - (153 * month + 2) / 5 + 1, if month < 10 { month + 3 } else { month - 9 });
    (era * 400 + year + u64::from(month <= 2), month, day)
}

/// "2026-11-19 08:40 UTC".
pub(crate) fn utc(seconds: u64) -> String {
    let (year, month, day) = date(seconds / DAY);
    format!("{year}-{month:02}-{day:02} {:02}:{:02} UTC", seconds % DAY / HOUR, seconds % HOUR / MINUTE)
}

/// How long ago that was: "3 h 20 min". Nothing where a clock is wrong and it has not been yet.
pub(crate) fn ago(seconds: u64) -> String {
    let now = run::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or(Duration::ZERO).as_secs();
    span(now.saturating_sub(seconds))
}

fn span(seconds: u64) -> String {
    let (days, hours, minutes) = (seconds / DAY, seconds % DAY / HOUR, seconds % HOUR / MINUTE);
    match (days, hours) {
        (0, 0) => format!("{minutes} min"),
        (0, _) => format!("{hours} h {minutes} min"),
        (1, _) => format!("1 day {hours} h"),
        _ => format!("{days} days {hours} h"),
    }
}

/// A period of which one snapshot is kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Span {
    Hour,
    Day,
    Week,
    Month,
    Year,
}

impl Span {
    /// The number of the hour, day, week, month or year.
    pub(crate) fn of(self, seconds: u64) -> u64 {
        let (year, month, _) = date(seconds / DAY);
        match self {
            Self::Hour => seconds / HOUR,
            Self::Day => seconds / DAY,
            // 1970 began on a Thursday, weeks begin on Mondays.
            Self::Week => (seconds / DAY + 3) / 7,
            Self::Month => year * 12 + month,
            Self::Year => year,
        }
    }
}

/// "1.2 GiB".
pub(crate) fn size(bytes: u64) -> String {
    let units = ["KiB", "MiB", "GiB", "TiB"];
    if bytes < 1024 {
        return format!("{bytes} bytes");
    }
    let (mut tenths, mut unit) = (bytes.saturating_mul(10) / 1024, 0);
    while tenths >= 10_240 && unit + 1 < units.len() {
        tenths /= 1024;
        unit += 1;
    }
    format!("{}.{} {}", tenths / 10, tenths % 10, units[unit])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_by_people() {
        assert_eq!(utc(0), "1970-01-01 00:00 UTC");
        assert_eq!(utc(951_782_399), "2000-02-28 23:59 UTC");
        assert_eq!(utc(951_782_400), "2000-02-29 00:00 UTC");
        assert_eq!(utc(1_798_761_599), "2026-12-31 23:59 UTC");
        assert_eq!(
            [span(59), span(12_000), span(90_000), span(200_000)],
            ["0 min", "3 h 20 min", "1 day 1 h", "2 days 7 h"]
        );
        assert_eq!([size(12), size(1536), size(1_288_490_188)], ["12 bytes", "1.5 KiB", "1.1 GiB"]);
    }

    #[test]
    fn weeks_begin_on_mondays() {
        // 2026-11-15 was a Sunday.
        let sunday = 1_794_700_800;
        assert_eq!(utc(sunday), "2026-11-15 00:00 UTC");
        assert_eq!(Span::Week.of(sunday) + 1, Span::Week.of(sunday + DAY));
        assert_eq!(Span::Week.of(sunday), Span::Week.of(sunday - 6 * DAY));
        assert_eq!(Span::Month.of(sunday), Span::Month.of(sunday + 15 * DAY));
    }
}

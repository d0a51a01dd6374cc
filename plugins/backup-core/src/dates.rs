//! Nights as people name them. Days are those of the saved host, as the list shows them.

use runbook_sdk::prelude::*;

use crate::snapshots::Snapshot;
use crate::time;

const WEEKDAYS: [&str; 7] = ["thursday", "friday", "saturday", "sunday", "monday", "tuesday", "wednesday"];

fn day(night: &Snapshot, seconds: i64) -> i64 {
    (seconds + time::offset(&night.time).unwrap_or_default()).div_euclid(86400)
}

/// Returns a night's time with its weekday: "thu 2026-12-24 03:00".
pub fn with_weekday(night: &Snapshot) -> String {
    format!("{:.3} {}", WEEKDAYS[day(night, night.seconds()).rem_euclid(7) as usize], night.minute())
}

/// True if a night fits the user's words. No words fit each.
pub fn is_meant(night: &Snapshot, words: &str, now: i64) -> Result<bool> {
    let (lower, today) = (words.to_lowercase().replace(',', " "), day(night, now));
    let mut words = Vec::from_iter(lower.split_whitespace());
    let clock =
        words.pop_if(|it| it.contains(':') && !it.contains('-')).map(|it| format!("{it:0>5}")).unwrap_or_default();
    let weekday =
        |word: &str| (0..).zip(WEEKDAYS).find(|(_, it)| word.len() >= 3 && it.starts_with(word)).map(|it| it.0);
    let is_ago = |days: Option<i64>| days.map(|days| day(night, night.seconds()) == today.saturating_sub(days));
    let fits = match words[..] {
        [] | ["last" | "latest" | "newest"] | ["last", "night"] => Some(true),
        ["today"] => is_ago(Some(0)),
        ["yesterday"] => is_ago(Some(1)),
        [number, "day" | "days", "ago"] => is_ago(number.parse().ok()),
        [date] | [_, date] if date.get(4..5) == Some("-") && date.len() >= 10 => {
            Some(night.time.starts_with(&date.replace('t', "T")))
        }
        [id] if id.len() >= 6 && id.chars().all(|c| c.is_ascii_hexdigit()) => Some(night.is(id)),
        [name] => is_ago(weekday(name).map(|it: i64| (today - it).rem_euclid(7))),
        ["last", name] => is_ago(weekday(name).map(|it| (today - it - 1).rem_euclid(7) + 1)),
        _ => None,
    };
    let forms = "yesterday, tuesday, 3 days ago, 2026-12-24, 2026-12-24 03:00, or an id";
    let fits = fits.context(format!("{lower:?} names no night. Write {forms}"))?;
    Ok(fits && night.time.get(11..).is_some_and(|it| it.starts_with(&clock)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_night_has_many_names() {
        let night = Snapshot::of("ab12cd34", "2026-12-24T00:30:00+02:00", "nas", &[]);
        let fits = |words| is_meant(&night, words, time::parse("2026-12-25T12:00:00Z").unwrap()).ok();
        let shown = with_weekday(&night);
        for words in [
            "",
            " Yesterday",
            "THU",
            "last thursday",
            "1 day ago",
            "yesterday 0:30",
            "2026-12-24T00:30",
            "AB12CD",
            &shown,
        ] {
            assert_eq!(fits(words), Some(true), "{words}");
        }
        assert_eq!(["today", "wednesday", "2026-12-23", "thu 03:00", "ab12ce"].map(fits), [Some(false); 5]);
        assert_eq!(["soon", "24.12.2026", "2026-12-2", "t", "many days ago"].map(fits), [None; 5]);
    }
}

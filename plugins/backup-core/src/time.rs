//! Times of snapshots, as restic writes them, and ages for people.
//!
//! No date crate is used: restic writes one format with a numeric offset, which takes twenty lines to parse, and no
//! time zone rules are needed. A crate would be compiled into the plugins' components for that alone.

use std::ops::RangeInclusive;

/// Returns the controller's time in seconds since 1970.
pub fn now() -> i64 {
    let now = runbook_sdk::run::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    i64::try_from(now.as_secs()).unwrap_or(i64::MAX)
}

/// Seconds since 1970 of "2026-12-18T03:44:04.344+01:00".
pub fn parse(text: &str) -> Option<i64> {
    let number = |range: std::ops::Range<usize>| text.get(range)?.parse::<i64>().ok();
    let (year, month, day) = (number(0..4)?, number(5..7)?, number(8..10)?);
    let (hour, minute, second) = (number(11..13)?, number(14..16)?, number(17..19)?);
    Some(midnight(year, month, day) + hour * 3600 + minute * 60 + second - offset(text)?)
}

/// Writes seconds since 1970 as "2026-12-18T03:44:04Z".
pub fn format(seconds: i64) -> String {
    let seconds = seconds.clamp(0, midnight(9999, 1, 1));
    let (months, rest) = (month(seconds / 86400), seconds % 86400);
    let (year, month) = (months / 12, months % 12 + 1);
    let day = seconds / 86400 - days(year, month, 1) + 1;
    format!("{year:04}-{month:02}-{day:02}T{:02}:{:02}:{:02}Z", rest / 3600, rest / 60 % 60, rest % 60)
}

/// Returns the beginning of a day in UTC, in seconds since 1970.
pub fn midnight(year: i64, month: i64, day: i64) -> i64 {
    days(year, month, day) * 86400
}

/// Returns the seconds by which the zone of such a time is ahead of UTC.
pub fn offset(text: &str) -> Option<i64> {
    let zone = text.get(19..)?.trim_start_matches(|c: char| c == '.' || c.is_ascii_digit());
    match zone {
        "Z" | "" => Some(0),
        _ => {
            let (hours, minutes) = zone.get(1..)?.split_once(':')?;
            let minutes = i64::from(hours.parse::<u8>().ok()?) * 60 + i64::from(minutes.parse::<u8>().ok()?);
            Some(if zone.starts_with('-') { -minutes * 60 } else { minutes * 60 })
        }
    }
}

/// Returns the month of a day since 1970, counted from January of the year 0.
pub(crate) fn month(day: i64) -> i64 {
    let first_day = |month: i64| days(month.div_euclid(12), month.rem_euclid(12) + 1, 1);
    // 400 years have 4800 months and 146,097 days, so this is off by one month at most.
    let guess = 1970 * 12 + (day * 4800).div_euclid(146_097);
    (guess - 1..=guess + 1).rfind(|month| first_day(*month) <= day).unwrap_or(guess)
}

/// Days since 1970. The year begins in March, so that its odd day is the last one.
fn days(year: i64, month: i64, day: i64) -> i64 {
    let year = if month <= 2 { year - 1 } else { year };
    let (era, of_era) = (year.div_euclid(400), year.rem_euclid(400));
    let of_year = (153 * ((month + 9) % 12) + 2) / 5 + day - 1;
    era * 146_097 + of_era * 365 + of_era / 4 - of_era / 100 + of_year - 719_468
}

/// "2 days", in the largest unit of which there are two.
pub fn age(seconds: i64) -> String {
    let seconds = seconds.max(0);
    let units = [(86400, "days"), (3600, "hours"), (60, "minutes")];
    let found = units.into_iter().find(|(unit, _)| seconds >= 2 * unit);
    found.map_or_else(|| format!("{seconds} seconds"), |(unit, name)| format!("{} {name}", seconds / unit))
}

/// True if a name has a day in it, as the copies that a job rotates do. A year or a month may name a lasting folder.
pub fn is_dated(name: &str) -> bool {
    const MONTHS: [&str; 12] = ["jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"];
    let is_in = |word: &str, range: RangeInclusive<u64>| word.parse().is_ok_and(|it| range.contains(&it));
    let is_year = |word: &str| is_in(word, 2000..=2099);
    let is_small =
        |word: &str| word.len() < 3 && is_in(word, 1..=31) || MONTHS.iter().any(|it| it.eq_ignore_ascii_case(word));
    let is_day = |[a, b, c]: [&str; 3]| is_small(b) && (is_year(a) && is_small(c) || is_small(a) && is_year(c));
    let is_one_number = |it: &&str| match it.len() {
        6 => is_in(&it[..2], 20..=39) && is_in(&it[2..4], 1..=12) && is_small(&it[4..]),
        // Seconds or milliseconds since 1970.
        10 | 13 if is_in(&it[..2], 15..=19) => true,
        8.. => is_day([&it[..4], &it[4..6], &it[6..8]]) || is_day([&it[..2], &it[2..4], &it[4..8]]),
        _ => false,
    };
    let runs = name.as_bytes().chunk_by(|a, b| {
        a.is_ascii_digit() && b.is_ascii_digit() || a.is_ascii_alphabetic() && b.is_ascii_alphabetic()
    });
    let words = Vec::from_iter(runs.filter(|it| it[0].is_ascii_alphanumeric()).flat_map(str::from_utf8));
    words.iter().any(is_one_number) || words.windows(3).any(|it| is_day([it[0], it[1], it[2]]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_of_restic_are_read() {
        assert_eq!(parse("1970-01-02T00:00:01Z"), Some(86401));
        assert_eq!(parse("2026-12-18T03:44:04.344269211Z"), Some(1_797_565_444));
        assert_eq!(parse("2026-12-18T04:44:04.344269211+01:00"), Some(1_797_565_444));
        assert_eq!(parse("2024-02-29T12:00:00-05:30"), Some(1_709_227_800));
        assert_eq!(parse("yesterday"), None);
    }

    #[test]
    fn each_day_is_in_its_month() {
        for number in 1969 * 12..2101 * 12 {
            let first = days(number / 12, number % 12 + 1, 1);
            assert_eq!([month(first - 1), month(first)], [number - 1, number]);
        }
    }

    #[test]
    fn only_a_day_dates_a_name() {
        let dated = "db-2026-12-24.sql db2026.1.5 2026/12/24 24-12-2026_03 12_24_2026 24Dec2026 2026-12-24T03:00 \
            x20261224 20261224030000 24122026 db-261224 1797565444.db 1797565444344 größe-2026-12-24";
        let lasting = "2024 /photos/2024/07 taxes-2025.db user-1001 IMG_1234.jpg port-8080 12345678 123456 \
            /srv/dev-disk-by-uuid-4f7a1234-2011-4c3d-9e5f-0a1b2c345678 v10.11.2 documents größe";
        assert_eq!(dated.split(' ').find(|it| !is_dated(it)), None);
        assert_eq!(lasting.split(' ').find(|it| is_dated(it)), None);
    }

    #[test]
    fn ages_are_short() {
        assert_eq!(
            [age(50), age(3 * 60), age(47 * 3600), age(49 * 3600)],
            ["50 seconds", "3 minutes", "47 hours", "2 days"]
        );
    }
}

//! Finds dates in the names of archives and dumps.

use std::ops::Range;

use runbook_backup_core::time;

pub(crate) const DAY: i64 = 86400;

/// Finds a date, with its time if one follows, and returns its place in the name and its seconds since 1970.
pub(crate) fn find(name: &str) -> Option<(Range<usize>, i64)> {
    let bytes = name.as_bytes();
    let starts = (0..bytes.len()).filter(|at| *at == 0 || !bytes[at - 1].is_ascii_digit());
    starts.into_iter().find_map(|start| {
        let digits = bytes[start..].iter().take_while(|byte| byte.is_ascii_digit()).count();
        if digits == 10 && matches!(bytes[start], b'1' | b'2') && !bytes[start..].starts_with(b"20") {
            return Some((start..start + 10, name.get(start..start + 10)?.parse().ok()?));
        }
        // In 28-12-2026_03-01, the year ends a date, and a time follows.
        if let Some(&[a, b, first, c, d, second, .., next]) =
            start.checked_sub(6).and_then(|from| bytes.get(from..start + 5))
            && [a, b, c, d].iter().all(u8::is_ascii_digit)
            && digits == 4
            && first == second
            && second != next
            && first != b'_'
        {
            return None;
        }
        let (mut end, mut numbers) = (start, Vec::new());
        for (index, (width, range)) in
            [(4, 2000..2100), (2, 1..13), (2, 1..32), (2, 0..24), (2, 0..60), (2, 0..61)].into_iter().enumerate()
        {
            let from = end + usize::from(index > 0 && bytes.get(end).is_some_and(|byte| b"-_.:T ".contains(byte)));
            let text = name.get(from..from + width).filter(|text| text.bytes().all(|byte| byte.is_ascii_digit()));
            let Some(number) = text.and_then(|text| text.parse::<i64>().ok()).filter(|it| range.contains(it)) else {
                break;
            };
            numbers.push(number);
            end = from + width;
        }
        if numbers.len() == 6 && bytes.get(end) == Some(&b'.') {
            let fraction = bytes[end + 1..].iter().take_while(|byte| byte.is_ascii_digit()).count();
            end += if fraction > 0 { fraction + 1 } else { 0 };
        }
        numbers.get(2)?;
        numbers.resize(6, 0);
        let [year, month, day, hour, minute, second] = numbers[..] else { return None };
        Some((start..end, time::midnight(year, month, day) + hour * 3600 + minute * 60 + second))
    })
}

/// Returns a name with something else in place of its date.
pub(crate) fn replace(name: &str, with: &str) -> String {
    match find(name) {
        Some((range, _)) => format!("{}{with}{}", &name[..range.start], &name[range.end..]),
        None => name.to_owned(),
    }
}

/// Returns a file's name without its date and its extensions.
pub(crate) fn stem(name: &str) -> String {
    replace(without_extensions(name), "").trim_matches(['-', '_', '.', ' ', '/']).to_owned()
}

/// True for a word by which tools sort the copies that they rotate, such as "daily" or "daily.3".
pub(crate) fn is_period(word: &str) -> bool {
    let periods = ["last", "latest", "current", "hourly", "daily", "weekly", "monthly", "yearly"];
    periods.contains(&word.trim_end_matches(|c: char| c.is_ascii_digit() || c == '.'))
}

/// Returns what the paths of a file have in common from night to night: all but dates, periods and versions.
pub(crate) fn family(path: &str) -> String {
    let is_number = |word: &str| word.chars().all(|c| c.is_ascii_digit() || ".:".contains(c));
    let is_version = |word: &str| word.contains('.') && is_number(word.trim_start_matches(['v', 'p', 'g']));
    let of_name = |name: &str| {
        let (bare, (rest, date)) = (without_extensions(name), split_day(name));
        let mut words = Vec::from_iter(rest.split(['-', '_', ' ']));
        if rest == bare.trim_matches(['-', '_', '.', ' ']) && !words.iter().any(|it| is_period(it)) {
            return name.to_owned();
        }
        words.retain(|it| !it.is_empty() && !is_period(it) && !is_version(it));
        while date.is_some() && words.pop_if(|it| is_number(it) && it.len() % 2 == 0).is_some() {}
        format!("{}*{}", words.join("-"), &name[bare.len()..])
    };
    Vec::from_iter(path.split('/').map(of_name)).join("/")
}

/// Returns the times of one family's files, given their names and their last changes, which a copy may have lost.
pub(crate) fn times(files: &[(&str, i64)]) -> Vec<i64> {
    let days = days(files.iter().map(|it| it.0)).filter(|_| files.len() > 1);
    let named = |at: usize| find(files[at].0).map(|it| it.1).or(days.as_ref().map(|days| days[at]));
    // The time in a name has no zone, and may be only a day.
    let time = |(at, (_, changed)): (usize, &(&str, i64))| match named(at) {
        Some(named) if !(-DAY / 2..DAY).contains(&(changed - named)) => named,
        _ => *changed,
    };
    let (mut times, mut order) = (Vec::from_iter(files.iter().enumerate().map(time)), Vec::from_iter(0..files.len()));
    order.retain(|at| named(*at).is_some());
    order.sort_by_key(|at| (named(*at), files[*at].1));
    order.windows(2).rev().for_each(|pair| times[pair[0]] = times[pair[0]].min(times[pair[1]] - 1));
    times
}

fn without_extensions(name: &str) -> &str {
    let extensions = [
        "tar", "tgz", "tbz", "tbz2", "txz", "tzst", "gz", "zst", "xz", "bz2", "gpg", "pgp", "asc", "age", "sql",
        "psql", "dump", "pgdump", "db", "db3", "sqlite", "sqlite3",
    ];
    let mut name = name;
    while let Some((front, _)) = name.rsplit_once('.').filter(|(_, end)| extensions.contains(&&*end.to_lowercase())) {
        name = front;
    }
    name
}

/// Returns the name that the archives of one job may share: the [`stem`], also without a weekday, or a date in another order.
pub(crate) fn series(name: &str) -> String {
    split_day(name).0
}

/// Returns the [`series`], and the three parts of a date that is more than a number of six digits.
fn split_day(name: &str) -> (String, Option<[String; 3]>) {
    const WEEKDAYS: [&str; 7] = ["monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday"];
    let (stem, separators) = (stem(name), ['-', '_', '.', ' ', '/']);
    let mut words = Vec::from_iter(stem.split_inclusive(separators));
    let bare = |word: &str| word.trim_end_matches(separators).to_ascii_lowercase();
    let triples = words.windows(3).map(|it| [0, 1, 2].map(|at| bare(it[at])));
    let found = triples.enumerate().find(|(_, parts)| ORDERS[..2].iter().any(|order| day(parts, *order).is_some()));
    let mut date = found.map(|(at, parts)| {
        words.drain(at..at + 3);
        parts
    });
    words.retain(|word| {
        let word = bare(word);
        let cut = |at: usize| Some([word.get(..2)?, word.get(2..at)?, &word[at..]].map(str::to_owned));
        let parts = [4, 5].into_iter().filter_map(cut).find(|it| ORDERS.iter().any(|order| day(it, *order).is_some()));
        if word.len() > 6 && parts.is_some() {
            date.clone_from(&parts);
        }
        parts.is_none() && !WEEKDAYS.iter().any(|day| [*day, &day[..3]].contains(&word.as_str()))
    });
    (words.concat().trim_matches(separators).to_owned(), date)
}

/// The places of the day, the month and the year in a date.
const ORDERS: [[usize; 3]; 3] = [[0, 1, 2], [1, 0, 2], [2, 1, 0]];

fn day(parts: &[String; 3], order: [usize; 3]) -> Option<i64> {
    const MONTHS: [&str; 12] = ["jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"];
    let [day, month, year] = order.map(|at| parts[at].as_str());
    let within = |word: &str, range: Range<i64>| word.parse().ok().filter(|number| range.contains(number));
    let short_year = within(year, 20..50).filter(|_| day.len() > 1 && month.len() > 1).map(|year| 2000 + year);
    let month = within(month, 1..13).or((1..).zip(MONTHS).find_map(|(number, it)| (it == month).then_some(number)))?;
    Some(time::midnight(within(year, 2000..2100).or(short_year)?, month, within(day, 1..32)?))
}

/// Returns the days in names whose dates don't begin with the year. Of the orders that fit all of them, it takes the
/// one that puts them closest together.
pub(crate) fn days<'a>(names: impl Iterator<Item = &'a str>) -> Option<Vec<i64>> {
    let dates: Vec<_> = names.map(|name| split_day(name).1).collect::<Option<_>>()?;
    let readings = ORDERS.iter().filter_map(|order| dates.iter().map(|it| day(it, *order)).collect::<Option<Vec<_>>>());
    readings.min_by_key(|days| days.iter().max().zip(days.iter().min()).map(|(last, first)| last - first))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_archives_of_a_job_are_one_series_however_they_name_their_day() {
        for day in "Thu Friday 31-12-2026 1.2.2027 12-31-26 30Dec2026 261231 31122026 2026-12-31-Thu".split(' ') {
            assert_eq!([series(&format!("www-{day}.tar.gz")), series(&format!("{day}_www.tar"))], ["www"; 2], "{day}");
        }
        for name in ["monitor", "app-1-2-24", "vm-100200", "vm-1001", "größe", "a1größe"] {
            assert_eq!(series(&format!("{name}.tar")), name);
        }
    }

    #[test]
    fn dates_are_found_as_tools_write_them() {
        for (name, time, rest) in [
            ("backup-2026-12-24T03-04-05.tar.gz.age", "2026-12-24T03:04:05Z", "backup"),
            ("nas2-2026-12-24T03:04:05.815165", "2026-12-24T03:04:05Z", "nas2"),
            ("20261224_0304_app1.TGZ", "2026-12-24T03:04:00Z", "app1"),
            ("db.2024.02.29.sql.gz", "2024-02-29T00:00:00Z", "db"),
            ("immich-1798081445.sql", "2026-12-24T03:04:05Z", "immich"),
            ("größe-2026-12-31.tar", "2026-12-31T00:00:00Z", "größe"),
        ] {
            assert_eq!((time::format(find(name).unwrap().1).as_str(), stem(name).as_str()), (time, rest));
        }
        assert!(["app1.tar", "v2026.tar", "2026-13-01.tar", "120261224.tar"].iter().all(|name| find(name).is_none()));
    }
}

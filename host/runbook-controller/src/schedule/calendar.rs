//! Recurring times, from systemd's calendar expressions and from cron's.
//!
//! Both are read into sets of values, and written from those. So a timer fires at the times that were shown.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use jiff::civil::Date;
use jiff::tz::{AmbiguousOffset, TimeZone};
use jiff::{Timestamp, ZonedDateTime};

const WEEKDAYS: [&str; 7] = ["Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday", "Sunday"];
const MONTHS: [&str; 12] = [
    "January",
    "February",
    "March",
    "April",
    "May",
    "June",
    "July",
    "August",
    "September",
    "October",
    "November",
    "December",
];

/// The words of systemd and cron that stand for whole expressions.
const SHORTHANDS: [(&[&str], &str); 9] = [
    (&["minutely"], "*:*"),
    (&["hourly", "@hourly"], "*:00"),
    (&["daily", "@daily", "@midnight"], "00:00"),
    (&["weekly"], "Mon"),
    (&["@weekly"], "Sun"),
    (&["monthly", "@monthly"], "*-01"),
    (&["quarterly"], "01,04,07,10-01"),
    (&["semiannually"], "01,07-01"),
    (&["yearly", "annually", "@yearly", "@annually"], "01-01"),
];

/// The years that systemd accepts.
const YEARS: RangeInclusive<i16> = 1970..=2199;

/// The values of one field of a time.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Field {
    values: BTreeSet<i16>,
    range: RangeInclusive<i16>,
}

impl Field {
    fn all(range: RangeInclusive<i16>) -> Self {
        Self { values: range.clone().collect(), range }
    }

    /// Parses a list of values, ranges and steps. `names` stand for the values from 1 on, and `to` separates the ends
    /// of a range.
    fn parse(text: &str, range: RangeInclusive<i16>, names: &[&str], to: &str) -> Result<Self, String> {
        let value = |word: &str| {
            let is_meant = |name: &&str| word.len() >= 3 && name.to_lowercase().starts_with(&word.to_lowercase());
            let by_name = (1..).zip(names).find_map(|(number, name)| is_meant(name).then_some(number));
            let by_number = || word.parse().ok().filter(|_| word.bytes().all(|byte| byte.is_ascii_digit()));
            let found = by_name.or_else(by_number).ok_or_else(|| format!("`{word}` isn't understood"))?;
            Some(found)
                .filter(|found| range.contains(found))
                .ok_or_else(|| format!("{word} isn't between {} and {}", range.start(), range.end()))
        };
        let mut values = BTreeSet::new();
        for item in text.split(',') {
            let (span, step) = item.split_once('/').map_or((item, None), |(span, step)| (span, Some(step)));
            let (first, last) = match span.split_once(to) {
                Some((first, last)) => (value(first)?, value(last)?),
                None if span == "*" => (*range.start(), *range.end()),
                None => (value(span)?, if step.is_some() { *range.end() } else { value(span)? }),
            };
            let step = step.map_or(Some(1), |step| step.parse::<usize>().ok());
            let step = step.filter(|step| (1..range.len()).contains(step) && first <= last);
            values.extend((first..=last).step_by(step.ok_or_else(|| format!("`{item}` isn't a range"))?));
        }
        Ok(Self { values, range })
    }

    fn is_all(&self) -> bool {
        self.values.len() == self.range.len()
    }

    fn has(&self, value: impl Into<i16>) -> bool {
        self.values.contains(&value.into())
    }

    /// Formats the values as a list, with ranges for three or more in a row.
    fn format(&self, to: &str, word: impl Fn(i16) -> String) -> String {
        if self.is_all() {
            return "*".to_owned();
        }
        let values: Vec<i16> = self.values.iter().copied().collect();
        let items = values.chunk_by(|one, next| one + 1 == *next).flat_map(|run| match run {
            [first, _, .., last] => vec![format!("{}{to}{}", word(*first), word(*last))],
            _ => run.iter().map(|value| word(*value)).collect(),
        });
        items.collect::<Vec<_>>().join(",")
    }
}

/// A time that recurs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScheduleTime {
    /// Monday is 1.
    weekdays: Field,
    years: Field,
    months: Field,
    days: Field,
    hours: Field,
    minutes: Field,
    seconds: Field,
    /// True if 1 is the last day of a month.
    counts_from_end: bool,
    /// True if either the day or the weekday has to match, as in cron.
    takes_either_day: bool,
    /// The name of the time zone, unless it is the local one.
    zone: Option<String>,
}

impl ScheduleTime {
    /// Parses an expression, or says what is wrong with it.
    pub fn parse(text: &str) -> Result<Self, String> {
        let words: Vec<&str> = text.split_whitespace().collect();
        let time = match words[..] {
            [] => return Err("it is empty".to_owned()),
            [minutes, hours, days, months, weekdays] => Self::of_cron([minutes, hours, days, months, weekdays])?,
            _ => Self::of_systemd(&words)?,
        };
        match time.next(Timestamp::now(), &TimeZone::UTC, 1).is_empty() {
            true => Err("that time never comes".to_owned()),
            false => Ok(time),
        }
    }

    fn midnight() -> Self {
        let zero = |range| Field { values: [0].into(), range };
        Self {
            weekdays: Field::all(1..=7),
            years: Field::all(YEARS),
            months: Field::all(1..=12),
            days: Field::all(1..=31),
            hours: zero(0..=23),
            minutes: zero(0..=59),
            seconds: zero(0..=59),
            counts_from_end: false,
            takes_either_day: false,
            zone: None,
        }
    }

    fn of_cron([minutes, hours, days, months, weekdays]: [&str; 5]) -> Result<Self, String> {
        // Sunday is both 0 and 7, and may begin a range.
        let numbers = weekdays.to_lowercase().replace("sun-", "0-");
        let values = Field::parse(&numbers, 0..=7, &WEEKDAYS, "-")?.values;
        Ok(Self {
            weekdays: Field { values: values.into_iter().map(|day| (day + 6) % 7 + 1).collect(), range: 1..=7 },
            months: Field::parse(months, 1..=12, &MONTHS, "-")?,
            days: Field::parse(days, 1..=31, &[], "-")?,
            hours: Field::parse(hours, 0..=23, &[], "-")?,
            minutes: Field::parse(minutes, 0..=59, &[], "-")?,
            takes_either_day: !days.starts_with('*') && !weekdays.starts_with('*'),
            ..Self::midnight()
        })
    }

    fn of_systemd(words: &[&str]) -> Result<Self, String> {
        let is_first = |names: &[&str]| names.iter().any(|name| words[0].eq_ignore_ascii_case(name));
        let shorthand = SHORTHANDS.iter().find(|(names, _)| is_first(names)).map(|(_, meaning)| *meaning);
        let mut words = [shorthand.unwrap_or(words[0])].into_iter().chain(words[1..].iter().copied()).peekable();
        let mut time = Self::midnight();
        let is_name = |word: &&str| word.starts_with(char::is_alphabetic);

        if let Some(word) = words.next_if(is_name) {
            if word.contains(|c: char| c.is_ascii_digit() || c == '/') {
                return Err(format!("`{word}` isn't a weekday"));
            }
            time.weekdays = Field::parse(&word.trim_end_matches(',').replace('-', ".."), 1..=7, &WEEKDAYS, "..")?;
        }
        if let Some(word) = words.next_if(|word| !is_name(word) && word.contains(['-', '~'])) {
            time.read_date(word)?;
        }
        if let Some(word) = words.next_if(|word| word.contains(':')) {
            let mut parts = word.splitn(3, ':');
            for field in [&mut time.hours, &mut time.minutes, &mut time.seconds] {
                *field = Field::parse(parts.next().unwrap_or("0"), field.range.clone(), &[], "..")?;
            }
        }
        if let Some(word) = words.next_if(is_name) {
            let zone = TimeZone::get(word).map_err(|_| format!("`{word}` isn't a time zone"))?;
            time.zone = Some(zone.iana_name().unwrap_or(word).to_owned());
        }
        words.next().map_or(Ok(time), |word| Err(format!("`{word}` isn't understood")))
    }

    fn read_date(&mut self, word: &str) -> Result<(), String> {
        let (start, days) = word.rsplit_once(['-', '~']).unwrap_or_default();
        let (years, months) = start.split_once('-').unwrap_or(("*", start));
        self.years = Field::parse(years, YEARS, &[], "..")?;
        self.months = Field::parse(months, 1..=12, &[], "..")?;
        self.counts_from_end = word.contains('~') && days != "*";
        // `~7/1` steps from the seventh last day towards the end of the month.
        let towards_end = days.split_once('/').filter(|(first, _)| self.counts_from_end && !first.contains([',', '.']));
        self.days = match towards_end.map(|(first, step)| (first.parse::<i16>(), step.parse::<usize>())) {
            Some((Ok(first @ 1..=28), Ok(step @ 1..))) => {
                Field { values: (1..=first).rev().step_by(step).collect(), range: 1..=31 }
            }
            _ if self.counts_from_end && days.contains('/') => return Err(format!("`{days}` isn't understood")),
            _ if self.counts_from_end => Field { range: 1..=31, ..Field::parse(days, 1..=28, &[], "..")? },
            _ => Field::parse(days, 1..=31, &[], "..")?,
        };
        Ok(())
    }

    fn has_date(&self, date: Date) -> bool {
        let day = if self.counts_from_end { date.days_in_month() - date.day() + 1 } else { date.day() };
        let (is_day, is_weekday) = (self.days.has(day), self.weekdays.has(date.weekday().to_monday_one_offset()));
        let is_meant = if self.takes_either_day { is_day || is_weekday } else { is_day && is_weekday };
        is_meant && self.months.has(date.month()) && self.years.has(date.year())
    }

    /// Returns the next times after `now`. `local` is the time zone of the machine with the timer.
    pub fn next(&self, now: Timestamp, local: &TimeZone, count: usize) -> Vec<ZonedDateTime> {
        let zone = self.zone.as_ref().and_then(|name| TimeZone::get(name).ok()).unwrap_or_else(|| local.clone());
        let small = |field: &Field| Vec::from_iter(field.values.iter().filter_map(|value| i8::try_from(*value).ok()));
        let (hours, minutes, seconds) = (&small(&self.hours), &small(&self.minutes), &small(&self.seconds));
        let dates =
            std::iter::successors(Some(now.to_zoned_datetime(zone.clone()).date()), |date| date.tomorrow().ok());
        let dates = dates.take_while(|date| date.year() <= *YEARS.end()).filter(|date| self.has_date(*date));
        let times = dates.flat_map(|date| {
            let clock = hours.iter().flat_map(move |hour| minutes.iter().map(move |minute| (*hour, *minute)));
            clock.flat_map(move |(hour, minute)| seconds.iter().map(move |second| date.at(hour, minute, *second, 0)))
        });
        // A time that is skipped when the clocks change doesn't come.
        let times = times.map(|time| zone.to_ambiguous_zoned_datetime(time));
        let times = times.filter(|time| !matches!(time.offset(), AmbiguousOffset::Gap { .. }));
        times.filter_map(|time| time.earlier().ok()).filter(|time| time.timestamp() > now).take(count).collect()
    }

    /// Returns the values of systemd's `OnCalendar`. A timer fires if any of them matches.
    pub(super) fn calendars(&self) -> Vec<String> {
        if self.takes_either_day {
            let by_day = Self { weekdays: Field::all(1..=7), takes_either_day: false, ..self.clone() };
            let by_weekday = Self { days: Field::all(1..=31), takes_either_day: false, ..self.clone() };
            return [by_day.calendars(), by_weekday.calendars()].concat();
        }
        let name = |day: i16| (1..).zip(WEEKDAYS).find(|(number, _)| *number == day).map_or("", |(_, it)| &it[..3]);
        let weekdays = (!self.weekdays.is_all()).then(|| self.weekdays.format("..", |day| name(day).to_owned()));
        let [years, months, days, hours, minutes, seconds] =
            [&self.years, &self.months, &self.days, &self.hours, &self.minutes, &self.seconds]
                .map(|field| field.format("..", |value| format!("{value:02}")));
        let before_days = if self.counts_from_end { '~' } else { '-' };
        let time = format!("{years}-{months}{before_days}{days} {hours}:{minutes}:{seconds}");
        vec![weekdays.into_iter().chain([time]).chain(self.zone.clone()).collect::<Vec<_>>().join(" ")]
    }

    /// Returns the expression for cron, and its time zone. Fails if cron can't express the time.
    pub(super) fn cron(&self) -> Result<(String, Option<&str>), &'static str> {
        if !self.seconds.values.iter().eq(&[0]) || !self.years.is_all() || self.counts_from_end {
            return Err("cron has no seconds, no years, and no days from the end of a month");
        }
        if !self.takes_either_day && !self.days.is_all() && !self.weekdays.is_all() {
            return Err("cron can't require both a weekday and a day of the month");
        }
        let is_daily = self.takes_either_day && (self.days.is_all() || self.weekdays.is_all());
        let weekdays = Field { values: self.weekdays.values.iter().map(|day| day % 7).collect(), range: 0..=6 };
        let [minutes, hours, days, months, weekdays] =
            [&self.minutes, &self.hours, &self.days, &self.months, &weekdays]
                .map(|field| field.format("-", |value| value.to_string()));
        let (days, weekdays) = if is_daily { ("*", "*") } else { (days.as_str(), weekdays.as_str()) };
        Ok((format!("{minutes} {hours} {days} {months} {weekdays}"), self.zone.as_deref()))
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    fn parsed(text: &str) -> ScheduleTime {
        ScheduleTime::parse(text).unwrap_or_else(|why| panic!("{text}: {why}"))
    }

    #[test]
    fn times_mean_the_same_to_systemd_and_cron() {
        for (text, calendars, cron) in [
            ("04:00", "*-*-* 04:00:00", "0 4 * * *"),
            ("Sunday 3:30", "Sun *-*-* 03:30:00", "30 3 * * 0"),
            ("hourly", "*-*-* *:00:00", "0 * * * *"),
            ("mon-fri 04:00", "Mon..Fri *-*-* 04:00:00", "0 4 * * 1-5"),
            ("*/20 4 * JAN,feb sun-tue", "Mon,Tue,Sun *-01,02-* 04:00,20,40:00", "0,20,40 4 * 1,2 0-2"),
            ("0 4 1 * 7", "*-*-01 04:00:00; Sun *-*-* 04:00:00", "0 4 1 * 0"),
            ("@weekly", "Sun *-*-* 00:00:00", "0 0 * * 0"),
        ] {
            assert_eq!(parsed(text).calendars().join("; "), calendars);
            assert_eq!(parsed(text).cron(), Ok((cron.to_owned(), None)));
        }
        assert!(["Sat *-*-01..07", "*-*~01", "04:00:30"].iter().all(|text| parsed(text).cron().is_err()));
    }

    #[test]
    fn what_is_not_understood_is_refused() {
        let words = ["", "24:00", "4", "someday 04:00", "04:60", "sun mon 04:00", "fri..mon", "sunny 04:00", "4pm"];
        let more =
            ["02-30", "2001-01-01", "@reboot", "0 4 * *", "0 4 L * *", "*/0 * * * *", "4:00 Mars/Base", "1:2:3:4"];
        for text in words.into_iter().chain(more) {
            assert!(ScheduleTime::parse(text).is_err(), "{text}");
        }
    }

    /// Returns the next times of an expression in Berlin, as systemd computes them.
    fn by_systemd(expression: &str, now: Timestamp) -> Vec<String> {
        let mut command = Command::new("systemd-analyze");
        command.args(["calendar", "--iterations=5", &format!("--base-time=@{}", now.as_second()), expression]);
        let output = command.env("TZ", "Europe/Berlin").output().expect("systemd is installed");
        assert!(output.status.success(), "{expression}: {}", String::from_utf8_lossy(&output.stderr));
        let text = String::from_utf8_lossy(&output.stdout);
        let times = text.lines().filter_map(|line| line.split_once("(in UTC): "));
        times.map(|(_, time)| time.to_owned()).collect()
    }

    #[test]
    fn the_next_times_are_those_of_systemd() {
        let now: Timestamp = "2030-03-28T12:00:00Z".parse().expect("a time");
        let berlin = TimeZone::get("Europe/Berlin").expect("tzdata is installed");
        let shorthands = ["minutely", "daily UTC", "weekly", "monthly", "quarterly", "semiannually", "yearly"];
        let expressions = [
            "02:30",
            "mon,thu 04:00",
            "Mon-Wed,sat, 17:48:05",
            "Sat *-*-1..7 18:00",
            "*-02~03",
            "Mon *-05~07/1",
            "*-*~01..03 23:59",
            "*:2/25",
            "2031..2040/3-1/4-31 8..20/6:00",
            "02-29 04:00 Asia/Kolkata",
        ];
        for text in shorthands.into_iter().chain(expressions) {
            let time = parsed(text);
            let format = |time: ZonedDateTime| time.timestamp().strftime("%a %Y-%m-%d %H:%M:%S UTC").to_string();
            let ours: Vec<String> = time.next(now, &berlin, 5).into_iter().map(format).collect();
            assert_eq!(ours, by_systemd(text, now), "{text}");
            assert_eq!(ours, by_systemd(&time.calendars()[0], now), "{text}");
        }
    }
}

//! Checks a schedule in cron's format, since cron itself only logs a line that it can't read.
//!
//! The crates for this format accept more than Debian's cron does, such as seconds and `L`.

const WORDS: [&str; 8] = ["@reboot", "@yearly", "@annually", "@monthly", "@weekly", "@daily", "@midnight", "@hourly"];

struct Field {
    name: &'static str,
    first: u32,
    last: u32,
    /// The names of its values, from the first on.
    names: &'static [&'static str],
}

const MONTHS: [&str; 12] = ["jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"];
const FIELDS: [Field; 5] = [
    Field { name: "minute", first: 0, last: 59, names: &[] },
    Field { name: "hour", first: 0, last: 23, names: &[] },
    Field { name: "day", first: 1, last: 31, names: &[] },
    Field { name: "month", first: 1, last: 12, names: &MONTHS },
    Field { name: "weekday", first: 0, last: 7, names: &["sun", "mon", "tue", "wed", "thu", "fri", "sat"] },
];

/// Returns the reason why a job with this schedule would never run.
pub(crate) fn check(schedule: &str) -> Result<(), String> {
    if schedule.starts_with('@') {
        return if WORDS.contains(&schedule) { Ok(()) } else { Err(format!("cron knows {}", WORDS.join(", "))) };
    }
    let texts: Vec<&str> = schedule.split([' ', '\t']).filter(|text| !text.is_empty()).collect();
    let [_, _, day, _, weekday] = texts[..] else { return Err("it needs five fields on one line".to_owned()) };
    let values = FIELDS.iter().zip(&texts).map(|(field, text)| field.values(text)).collect::<Result<Vec<_>, _>>()?;
    // If both are given, either the day or the weekday suffices.
    let needs_day = day.starts_with('*') || weekday.starts_with('*');
    let length = |month: &u32| [31, 29, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31][*month as usize - 1];
    if needs_day && !values[3].iter().any(|month| values[2].iter().any(|day| *day <= length(month))) {
        return Err("no such day exists".to_owned());
    }
    Ok(())
}

impl Field {
    fn values(&self, text: &str) -> Result<Vec<u32>, String> {
        let mut values = Vec::new();
        for part in text.split(',') {
            let (range, step) = part.split_once('/').map_or((part, None), |(range, step)| (range, Some(step)));
            // `~` picks a random value, in cronie.
            let (first, last) = match range.split_once(['-', '~']) {
                _ if ["*", "~"].contains(&range) => (self.first, self.last),
                Some((first, last)) => (self.value(first)?, self.value(last)?),
                None if step.is_some() => {
                    return Err(format!("the step in {part} needs a range before it, such as */10"));
                }
                None => (self.value(range)?, self.value(range)?),
            };
            if first > last {
                return Err(format!("the range {range} runs backwards: write it as a list, or Sunday as 7"));
            }
            let step = step.map_or(Some(1), |step| step.parse::<usize>().ok()).filter(|step| *step > 0);
            values.extend((first..=last).step_by(step.ok_or_else(|| format!("{part} has no step of 1 or more"))?));
        }
        Ok(values)
    }

    fn value(&self, text: &str) -> Result<u32, String> {
        let Self { name, first, last, names } = self;
        let by_name = (*first..).zip(*names).find(|(_, name)| name.eq_ignore_ascii_case(text)).map(|(value, _)| value);
        let value = by_name.or_else(|| text.parse().ok()).filter(|value| (*first..=*last).contains(value));
        value.ok_or_else(|| format!("{text:?} is no {name} from {first} to {last}"))
    }
}

#[cfg(test)]
mod tests {
    use super::check;

    #[test]
    fn only_schedules_that_come_due_are_taken() {
        for good in
            ["30 3 * * *", "@reboot", "*/5 8-18/2 1,15 JAN-mar mon-fri", "0 0 29 2 *", "0 0 30 2 sun", "0 0 * * 6-7"]
        {
            assert_eq!(check(good), Ok(()), "{good}");
        }
        let bad = [
            "3 30 * * *",
            "@dayly",
            "0 0 30 2 *",
            "0 22-2 * * *",
            "*/0 * * * *",
            "5/10 * * * *",
            "0 0 0 * *",
            "0 0\n* * *",
            "1, * * * *",
        ];
        for bad in bad {
            assert!(check(bad).is_err(), "{bad}");
        }
    }
}

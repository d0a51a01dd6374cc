//! Writes a systemd timer or a Kubernetes CronJob that checks a runbook for drift, or runs it.

mod clusters;
mod cronjob;
mod pod_files;
mod systemd;

use std::path::PathBuf;

use runbook_engine::options::Actions as _;
use runbook_language::plan::{Confirm, InputDef, InputFrom, Uses};

use crate::error::ControllerError;
use crate::load::LoadedRunbook;
use crate::prune::SHORTEST_RETENTION;
use crate::steps::walk;

pub use cronjob::cronjob_manifest;
pub use systemd::{SystemdUnits, notify_failure, write_units};

/// Describes what to schedule.
pub struct ScheduleOptions {
    /// The runbook.
    pub file: PathBuf,
    /// Values of inputs.
    pub vars: Vec<(String, String)>,
    /// True to run the runbook, false to check for drift.
    pub exec: bool,
    /// True to answer the runbook's questions with yes.
    pub yes: bool,
    /// The days and the time of day at which the job runs.
    pub when: ScheduleTime,
    /// The address or command that gets messages about drift or failed runs.
    pub notify: Option<String>,
}

/// A time that recurs every hour, day or week.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ScheduleTime {
    /// The day of the week, with 0 for Sunday. `None` means every day.
    day: Option<usize>,
    /// The hour and minute. `None` means every hour.
    time: Option<(u8, u8)>,
}

const DAYS: [&str; 7] = ["Sun", "Mon", "Tue", "Wed", "Thu", "Fri", "Sat"];

impl ScheduleTime {
    /// Parses `04:00`, `sun 04:00` or `hourly`.
    pub fn parse(text: &str) -> Option<Self> {
        let words: Vec<&str> = text.split_whitespace().collect();
        let (day, time) = match words[..] {
            [hourly] if hourly.eq_ignore_ascii_case("hourly") => return Some(Self { day: None, time: None }),
            [time] => (None, time),
            [day, time] => {
                let is = |name: &&str| day.get(..3).is_some_and(|begin| begin.eq_ignore_ascii_case(name));
                (Some(DAYS.iter().position(is)?), time)
            }
            _ => return None,
        };
        let (hour, minute) = time.split_once(':')?;
        let (hour, minute) = (hour.parse().ok()?, minute.parse().ok()?);
        (hour < 24 && minute < 60).then_some(Self { day, time: Some((hour, minute)) })
    }

    /// Formats the time for systemd's `OnCalendar`.
    fn calendar(self) -> String {
        let day = self.day.map(|day| format!("{} ", DAYS[day])).unwrap_or_default();
        match self.time {
            Some((hour, minute)) => format!("{day}*-*-* {hour:02}:{minute:02}:00"),
            None => "hourly".to_owned(),
        }
    }

    /// Formats the time for cron.
    fn cron(self) -> String {
        let day = self.day.map_or("*".to_owned(), |day| day.to_string());
        match self.time {
            Some((hour, minute)) => format!("{minute} {hour} * * {day}"),
            None => "0 * * * *".to_owned(),
        }
    }
}

/// Refuses a runbook that would ask for an input or a confirmation, since nobody answers a scheduled run.
fn refuse_questions(loaded: &LoadedRunbook, options: &ScheduleOptions) -> Result<(), ControllerError> {
    let given = |name: &str| options.vars.iter().any(|(known, _)| known == name);
    let asked = loaded.runbook.inputs.iter().find(|input| {
        matches!(input.from, Some(InputFrom::Prompt(_)) | None) && input.default.is_none() && !given(&input.name)
    });
    if let Some(input) = asked {
        let why = match input.from {
            Some(_) => "is asked for at the terminal, and a timer has none",
            None => "has no value",
        };
        return Err(ControllerError::usage(format!("the input {} {why}", input.name))
            .hint("give it `from = { file = \"...\" }`, or set it with --var"));
    }
    if !options.exec {
        return Ok(());
    }

    let is_irreversible = |plugin: &str, action: &str| {
        let action = loaded.catalog.action(plugin, action);
        action.is_some_and(|(action, _)| action.asks.iter().any(|ask| ask.irreversible.is_some()))
    };
    let mut question = None;
    walk(&loaded.runbook, &mut |step| {
        let what = match (&step.confirm, &step.uses) {
            (Some(Confirm { choose: Some(_), .. }), _) => "lets a person choose",
            _ if options.yes => return,
            (Some(_), _) => "asks a question",
            (None, Uses::Action { plugin, action }) if is_irreversible(plugin, action) => "does what can't be undone",
            (None, _) => return,
        };
        question = question.take().or_else(|| Some((step.id.clone(), what)));
    });
    match question {
        Some((step, what)) => {
            Err(ControllerError::usage(format!("the step {step} {what}, and at night nobody answers"))
                .hint("--yes says yes to everything beforehand, but can't choose"))
        }
        None => Ok(()),
    }
}

/// Returns the inputs that come from environment variables, each with its variable. A scheduled run doesn't have the
/// variables of the user's shell.
fn env_inputs<'l>(loaded: &'l LoadedRunbook, options: &ScheduleOptions) -> Vec<(&'l InputDef, &'l str)> {
    let given = |name: &str| options.vars.iter().any(|(known, _)| known == name);
    let inputs = loaded.runbook.inputs.iter().filter_map(|input| match &input.from {
        Some(InputFrom::Env(variable)) => Some((input, variable.as_str())),
        _ => None,
    });
    // An input whose variable isn't set here either uses its default in both cases, so it is left out.
    let matters = |input: &InputDef, variable: &str| input.default.is_none() || std::env::var_os(variable).is_some();
    inputs.filter(|(input, variable)| !given(&input.name) && matters(input, variable)).collect()
}

/// Returns the arguments of the scheduled `runbook` command.
fn command(options: &ScheduleOptions, file: &str) -> Vec<String> {
    let words: &[&str] =
        if options.exec { &["exec", "--prune-after", SHORTEST_RETENTION, file] } else { &["drift", file] };
    let mut command: Vec<String> = words.iter().map(|word| (*word).to_owned()).collect();
    command.extend(options.vars.iter().flat_map(|(name, value)| ["--var".to_owned(), format!("{name}={value}")]));
    command.extend(options.yes.then(|| "--yes".to_owned()));
    // A killed run couldn't notify anybody, so systemd does that for runs; see `notify_failure`.
    let notify = options.notify.iter().filter(|_| !options.exec);
    command.extend(notify.flat_map(|notify| ["--notify".to_owned(), notify.clone()]));
    command
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_mean_the_same_to_systemd_and_cron() {
        let of = |text| ScheduleTime::parse(text).map(|when| (when.calendar(), when.cron()));
        let is = |calendar: &str, cron: &str| Some((calendar.to_owned(), cron.to_owned()));
        assert_eq!(of("04:00"), is("*-*-* 04:00:00", "0 4 * * *"));
        assert_eq!(of("Sunday 3:30"), is("Sun *-*-* 03:30:00", "30 3 * * 0"));
        assert_eq!(of("hourly"), is("hourly", "0 * * * *"));
        for wrong in ["", "24:00", "4", "someday 04:00", "04:60", "sun mon 04:00"] {
            assert_eq!(of(wrong), None, "{wrong}");
        }
    }
}

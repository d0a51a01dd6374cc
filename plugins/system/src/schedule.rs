//! `cron` and `timer`: what a machine does at its times.

use std::collections::BTreeMap;

use runbook_sdk::State;
use runbook_sdk::edit::{Marker, ensure_block};
use runbook_sdk::prelude::*;

use crate::accounts::require_user;
use crate::cron_schedule;

/// What stands under `with`.
#[derive(Input)]
pub(crate) struct Cron {
    /// Name of the job.
    #[input(pattern = "^[A-Za-z0-9][A-Za-z0-9_-]*$")]
    name: String,
    /// Whether the job should exist.
    #[input(default = "present")]
    state: State,
    /// When it runs, such as "30 3 * * *" or "@daily".
    #[input(pattern = "^(@[a-z]+|[^\\s]+(\\s+[^\\s]+){4})$")]
    schedule: Option<String>,
    /// The command to run, in a shell.
    #[input(pattern = "^[^\n]+$")]
    command: Option<String>,
    /// The user who runs it.
    #[input(default = "root", pattern = "^[A-Za-z_][A-Za-z0-9_.-]*$")]
    user: String,
    /// Additional environment variables, such as `{ MAILTO = "ann" }`.
    #[input(default)]
    env: BTreeMap<String, String>,
}

pub(crate) fn cron(job: Cron) -> Result<()> {
    let machine = Machine::target("host")?;
    let files = machine.files();
    let name = &job.name;
    let has_users = matches!(machine.facts()?.os_id.as_str(), "alpine" | "postmarketos");
    if job.state == State::Present {
        require_runnable(&job)?;
        require_user(&machine, &job.user)?;
    }
    let text = match (&job.schedule, &job.command, job.state) {
        (Some(schedule), Some(command), State::Present) if has_users => of_busybox(schedule, command, &job.env),
        (Some(schedule), Some(command), State::Present) => {
            let env: String = job.env.iter().map(|(name, value)| format!("{name}={}\n", for_cron(value))).collect();
            // In a crontab a `%` ends the line.
            let command = command.replace("\\%", "%").replace('%', "\\%");
            format!("{env}{schedule} {} {command}\n", job.user)
        }
        (_, _, State::Present) => invalid!("give `schedule` and `command`"),
        (_, _, State::Absent) => String::new(),
    };
    if !has_users {
        let path = format!("/etc/cron.d/{name}");
        match job.state {
            State::Present => {
                let old = files.read(&path).if_found().if_known()?.flatten().unwrap_or_default();
                let is_job =
                    |line: &&str| line.trim_start().starts_with(|c: char| c.is_ascii_digit() || "*@".contains(c));
                if String::from_utf8_lossy(&old).lines().filter(is_job).count() > 1 {
                    conflict!(
                        "{path} on {} has several jobs, which would be lost: choose another `name`",
                        machine.name()
                    );
                }
                // cron ignores the files of other users.
                files.file(path).text(text).mode(0o644).owner("root").ensure()?
            }
            State::Absent => files.absent(path).ensure()?,
        };
        let is_there = |path: &str| files.exists(path).if_known().map(|found| found != Some(false));
        if job.state == State::Present && !is_there("/usr/sbin/cron")? && !is_there("/usr/sbin/crond")? {
            warn!(
                "{} has no cron, so {name} won't run: install the package cron (on Fedora cronie), or use system/timer",
                machine.name()
            );
        }
        return Ok(());
    }
    let path = format!("/etc/crontabs/{}", job.user);
    let old = files.read_text_if_found(&path).if_known()?.flatten().unwrap_or_default();
    let new = ensure_block(&old, &Marker::new(name), text.trim_end())?;
    if new != old {
        files.file(path).text(new).mode(0o600).summary(format!("set the job {name} of {}", job.user)).ensure()?;
    }
    Ok(())
}

/// Refuses a job that cron would ignore, or cut off.
fn require_runnable(job: &Cron) -> Result<()> {
    if let Some((schedule, Err(why))) = job.schedule.as_ref().map(|schedule| (schedule, cron_schedule::check(schedule)))
    {
        invalid!("schedule: {schedule:?} would never run: {why}");
    }
    if job
        .command
        .as_ref()
        .is_some_and(|command| command.len() + command.matches('%').count() > 990 || command.contains('\r'))
    {
        invalid!("`command` must be one line of at most 990 bytes: put it into a script");
    }
    for (name, value) in &job.env {
        let is_name = name.starts_with(|c: char| !c.is_ascii_digit())
            && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
        if !is_name || value.contains(['\n', '\r']) {
            invalid!("env: {name:?} needs a name of letters, digits and `_`, and a value of one line");
        }
    }
    Ok(())
}

/// Quotes a value that cron would trim, or not take at all.
fn for_cron(value: &str) -> String {
    if value.is_empty() || value.trim() != value { format!("\"{value}\"") } else { value.to_owned() }
}

/// A job as Alpine's crond reads it: a `%` is like any other character there, and only two variables can have lines of their own.
fn of_busybox(schedule: &str, command: &str, env: &BTreeMap<String, String>) -> String {
    let (lines, others): (Vec<_>, Vec<_>) =
        env.iter().partition(|(name, _)| ["MAILTO", "SHELL"].contains(&name.as_str()));
    let lines: String = lines.into_iter().map(|(name, value)| format!("{name}={value}\n")).collect();
    let export =
        |(name, value): (&String, &String)| format!("export {name}='{}'; ", unquoted(value).replace('\'', "'\\''"));
    let exports: String = others.into_iter().map(export).collect();
    format!("{lines}{schedule} {exports}{}\n", command.replace("\\%", "%"))
}

/// A value without the quotes around it, which other crons take away.
fn unquoted(value: &str) -> &str {
    let value = value.trim();
    let inner = |quote: char| value.strip_circumfix(quote, quote);
    inner('"').or_else(|| inner('\'')).unwrap_or(value)
}

/// What stands under `with`.
#[derive(Input)]
pub(crate) struct Timer {
    /// Name for the units NAME.timer and NAME.service.
    #[input(pattern = "^[A-Za-z0-9][A-Za-z0-9_.-]*$")]
    name: String,
    /// Whether the timer should exist.
    #[input(default = "present")]
    state: State,
    /// When it runs, such as "daily" or "Mon *-*-* 03:30". Check it with `systemd-analyze calendar`.
    calendar: Option<String>,
    /// Program and arguments. Give the program's full path.
    #[input(default)]
    command: Vec<String>,
    /// The user who runs it.
    #[input(default = "root", pattern = "^[A-Za-z_][A-Za-z0-9_.-]*$")]
    user: String,
    /// Description of what it does.
    #[input(pattern = "^[^\n]*$")]
    description: Option<String>,
    /// If the machine was off at that time, runs it as soon as possible.
    #[input(default = true)]
    catch_up: bool,
}

/// Refuses a calendar that never comes due, and the name of another service.
const CHECK: &str = include_str!("../scripts/timer-check.sh");

/// Whether a timer runs, and starts with the system.
pub(crate) const IS_ON: &str = include_str!("../scripts/timer-on.sh");

pub(crate) fn timer(timer: Timer) -> Result<()> {
    let machine = Machine::target("host")?;
    let files = machine.files();
    let unit = format!("{}.timer", timer.name);
    let path = |end: &str| format!("/etc/systemd/system/{}.{end}", timer.name);
    let systemctl = |words: &[&str]| machine.cmd(["systemctl"]).args(words.iter().copied()).privileged();
    let is_on = || machine.cmd(["sh", "-c", IS_ON, "on", &unit]).reads([format!("service:{unit}")]);
    let (on, off) = (["enable", "--now", unit.as_str()], ["disable", "--now", unit.as_str()]);
    let reload =
        || systemctl(&["daemon-reload"]).change("reload the definitions of systemd").harmless().alters(["service"]);
    if timer.state == State::Absent {
        if files.exists(&path("timer")).if_known()? == Some(false) {
            return Ok(());
        }
        let change = systemctl(&off).change(format!("stop {unit}"));
        // An undo doesn't switch on what was off.
        let change = match is_on().observe().if_known()?.is_none_or(|output| output.success()) {
            true => change.undo(systemctl(&on)).checked_by(is_on()),
            false => change.harmless(),
        };
        change.alters([format!("service:{unit}")]).run()?;
        // The timer last: without one, nothing is left to do here.
        files.absent(path("service")).ensure()?;
        files.absent(path("timer")).ensure()?;
        reload().run()?;
        return Ok(());
    }
    let (Some(calendar), false) = (&timer.calendar, timer.command.is_empty()) else {
        invalid!("give `calendar` and `command`")
    };
    ensure!(timer.command[0].starts_with('/'), "command: name the program by its path, such as \"/usr/bin/rsync\"");
    if calendar.contains(char::is_control) {
        invalid!("`calendar` must be one line");
    }
    require_user(&machine, &timer.user)?;
    let check = machine.cmd(["sh", "-c", CHECK, "timer-check", &timer.name, calendar]).privileged();
    if let Some(output) = check.reads(["package"]).observe().if_known()?.filter(|output| !output.success()) {
        conflict!("{} on {}: {}", timer.name, machine.name(), output.stderr_text());
    }
    // A backslash at the end would continue the line.
    let about = timer.description.as_deref().unwrap_or(&timer.name).replace('%', "%%").replace('\r', " ");
    let about = about.trim_end_matches(['\\', ' ']);
    let command: Vec<String> = timer.command.iter().map(|word| quoted(word)).collect();
    let service = format!(
        "[Unit]\nDescription={about}\n\n[Service]\nType=oneshot\nUser={}\nExecStart={}\n",
        timer.user,
        command.join(" ")
    );
    let catch_up = if timer.catch_up { "Persistent=true\n" } else { "" };
    let times = format!(
        "[Unit]\nDescription={about}\n\n[Timer]\nOnCalendar={calendar}\n{catch_up}\n[Install]\nWantedBy=timers.target\n"
    );
    let service = files.file(path("service")).text(service).mode(0o644).ensure()?;
    let times = files.file(path("timer")).text(times).mode(0o644).ensure()?;
    if [&service, &times].into_iter().any(|verdict| *verdict != Verdict::Unchanged) {
        reload().run()?;
        if times != Verdict::Unchanged && is_on().observe().if_known()?.is_some_and(|output| output.success()) {
            let again = systemctl(&["restart", &unit]).change(format!("restart {unit}")).harmless();
            again.alters([format!("service:{unit}:active")]).run()?;
        }
    }
    let change = systemctl(&on).change(format!("start {unit}")).done_when(is_on()).undo(systemctl(&off));
    change.checked_by(is_on()).alters([format!("service:{unit}")]).run()?;
    Ok(())
}

/// A word as systemd reads it.
fn quoted(word: &str) -> String {
    let word = word.replace('%', "%%").replace('$', "$$");
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "@%+=:,./-_$".contains(c);
    if !word.is_empty() && word.chars().all(is_plain) {
        return word;
    }
    format!("\"{}\"", word.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n").replace('\r', "\\r"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_job_of_alpine_has_its_variables_and_percent_signs() {
        let env = [("MAILTO", "ann"), ("REPO", "\"/srv/ann's repo\""), ("TZ", "UTC")];
        let env = BTreeMap::from(env.map(|(name, value)| (name.to_owned(), value.to_owned())));
        assert_eq!(
            of_busybox("30 3 * * *", "echo $REPO/$(date '+%F') | tee '\\%'", &env),
            "MAILTO=ann\n30 3 * * * export REPO='/srv/ann'\\''s repo'; export TZ='UTC'; echo $REPO/$(date '+%F') | tee '%'\n"
        );
    }

    #[test]
    fn words_arrive_as_they_are() {
        assert_eq!(quoted("/usr/bin/rsync"), "/usr/bin/rsync");
        assert_eq!(quoted("50% of $HOME \"x\""), r#""50%% of $$HOME \"x\"""#);
    }
}

//! `runbook schedule`: a systemd timer, or a Kubernetes CronJob.

mod clusters;
mod cronjob;
mod files;

use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use runbook_engine::run::Actions as _;
use runbook_language::plan::{Confirm, InputDef, InputFrom, Uses};
use runbook_model::exit_code;

use crate::args;
use crate::commands::notify;
use crate::commands::prune::SHORTEST_RETENTION;
use crate::display::{hint, print};
use crate::error::CliError;
use crate::session::{self, Loaded, ReadOp, walk};

/// When it runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct When {
    /// 0 is Sunday.
    day: Option<usize>,
    /// None: every hour.
    time: Option<(u8, u8)>,
}

const DAYS: [&str; 7] = ["Sun", "Mon", "Tue", "Wed", "Thu", "Fri", "Sat"];

impl When {
    fn parse(text: &str) -> Option<Self> {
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

    /// As systemd writes it.
    fn calendar(self) -> String {
        let day = self.day.map(|day| format!("{} ", DAYS[day])).unwrap_or_default();
        match self.time {
            Some((hour, minute)) => format!("{day}*-*-* {hour:02}:{minute:02}:00"),
            None => "hourly".to_owned(),
        }
    }

    /// As cron writes it.
    fn cron(self) -> String {
        let day = self.day.map_or("*".to_owned(), |day| day.to_string());
        match self.time {
            Some((hour, minute)) => format!("{minute} {hour} * * {day}"),
            None => "0 * * * *".to_owned(),
        }
    }
}

/// Writes it.
pub(crate) async fn run(args: &args::Schedule) -> Result<u8, CliError> {
    if let (Some(name), Some(to)) = (&args.ended, &args.notify) {
        return ended(name, to).await;
    }
    let when = When::parse(&args.at).ok_or_else(|| {
        CliError::usage(format!("--at {}: not a time", args.at)).hint("write 04:00, \"sun 04:00\" or hourly")
    })?;
    if let Some(image) = &args.kubernetes {
        print(cronjob::manifest(args, image, &when.cron())?.trim_end());
        return Ok(exit_code::SUCCESS);
    }
    let loaded = session::load(&args.given.file, ReadOp::Yes)?;
    nobody_is_asked(&loaded, args)?;
    let is_root = rustix::process::geteuid().is_root();
    let folder = match &args.output {
        Some(folder) => folder.clone(),
        None if is_root => PathBuf::from("/etc/systemd/system"),
        None => Path::new(&loaded.home).join(".config/systemd/user"),
    };
    let verb = if args.exec { "exec" } else { "drift" };
    let name = format!("runbook-{verb}-{}", loaded.runbook.name);
    let program = std::env::current_exe().map_err(CliError::internal)?;
    let file = std::path::absolute(&args.given.file).map_err(CliError::internal)?;
    std::fs::create_dir_all(&folder).map_err(|error| CliError::usage(format!("{}: {error}", folder.display())))?;
    let there = folder.join(format!("{name}.service"));
    let this = format!(" {}", quoted(&file.to_string_lossy()));
    if std::fs::read_to_string(&there).is_ok_and(|text| !text.contains(&this)) {
        return Err(CliError::usage(format!("{} is there for another runbook of this name", there.display()))
            .hint("give this one another `name`; or remove that file, if the runbook has moved"));
    }
    let home = is_root.then_some(loaded.home.as_str());
    for (end, text) in [
        ("service", service(&loaded.runbook.name, &program, &file, args, home)),
        ("timer", timer(&loaded.runbook.name, verb, when)),
    ] {
        let path = folder.join(format!("{name}.{end}"));
        std::fs::write(&path, text).map_err(|error| CliError::usage(format!("{}: {error}", path.display())))?;
        print(&format!("wrote {}", path.display()));
    }
    let user = if is_root { "" } else { "--user " };
    print(&format!("start it: systemctl {user}daemon-reload && systemctl {user}enable --now {name}.timer"));
    if !is_root {
        print("let it run while you're logged out: loginctl enable-linger");
    }
    for (input, variable) in of_variables(&loaded, args) {
        hint(&format!(
            "the input {} is read from ${variable}, which a service doesn't have: write {variable}=... into a file, and name \
             that as EnvironmentFile= below [Service] with `systemctl {user}edit {name}.service`",
            input.name
        ));
    }
    Ok(exit_code::SUCCESS)
}

/// Tells of a run that failed. systemd starts this after each run, and says how it ended: also where it was killed.
async fn ended(name: &str, to: &str) -> Result<u8, CliError> {
    let said = |variable: &str| std::env::var(variable).unwrap_or_default();
    let (result, status) = (said("SERVICE_RESULT"), said("EXIT_STATUS"));
    let how = match result.as_str() {
        "success" => return Ok(exit_code::SUCCESS),
        "exit-code" => format!("exit code {status}"),
        "signal" | "core-dump" => format!("killed by SIG{status}"),
        "oom-kill" => "out of memory".to_owned(),
        other => other.to_owned(),
    };
    let user = if rustix::process::geteuid().is_root() { "" } else { "--user " };
    let message =
        format!("{name}: the scheduled run failed ({how})\njournalctl {user}-u runbook-exec-{name} -n 50 shows why\n");
    notify::send(to, message).await?;
    Ok(exit_code::SUCCESS)
}

/// At night there's nobody to answer.
fn nobody_is_asked(loaded: &Loaded, args: &args::Schedule) -> Result<(), CliError> {
    let given = |name: &str| args.given.vars.iter().any(|(known, _)| known == name);
    let asked = loaded.runbook.inputs.iter().find(|input| {
        matches!(input.from, Some(InputFrom::Prompt(_)) | None) && input.default.is_none() && !given(&input.name)
    });
    if let Some(input) = asked {
        let why = match input.from {
            Some(_) => "is asked for at the terminal, and a timer has none",
            None => "has no value",
        };
        return Err(CliError::usage(format!("the input {} {why}", input.name))
            .hint("give it `from = { file = \"...\" }`, or set it with --var"));
    }
    if !args.exec {
        return Ok(());
    }
    let lasts = |plugin: &str, action: &str| {
        let action = loaded.catalog.action(plugin, action);
        action.is_some_and(|(action, _)| action.asks.iter().any(|ask| ask.irreversible.is_some()))
    };
    let mut question = None;
    walk(&loaded.runbook, &mut |step| {
        let what = match (&step.confirm, &step.uses) {
            (Some(Confirm { choose: Some(_), .. }), _) => "lets a person choose",
            _ if args.yes => return,
            (Some(_), _) => "asks a question",
            (None, Uses::Action { plugin, action }) if lasts(plugin, action) => "does what can't be undone",
            (None, _) => return,
        };
        question = question.take().or_else(|| Some((step.id.clone(), what)));
    });
    match question {
        Some((step, what)) => Err(CliError::usage(format!("the step {step} {what}, and at night nobody answers"))
            .hint("--yes says yes to everything beforehand, but can't choose")),
        None => Ok(()),
    }
}

/// The inputs that are read from environment variables, which only the shell of a person has, with those.
fn of_variables<'l>(loaded: &'l Loaded, args: &args::Schedule) -> Vec<(&'l InputDef, &'l str)> {
    let given = |name: &str| args.given.vars.iter().any(|(known, _)| known == name);
    let inputs = loaded.runbook.inputs.iter().filter_map(|input| match &input.from {
        Some(InputFrom::Env(variable)) => Some((input, variable.as_str())),
        _ => None,
    });
    // One that isn't set here either has its default by day, too.
    let matters = |input: &InputDef, variable: &str| input.default.is_none() || std::env::var_os(variable).is_some();
    inputs.filter(|(input, variable)| !given(&input.name) && matters(input, variable)).collect()
}

/// The command that runs, without its program.
fn command(args: &args::Schedule, file: &str) -> Vec<String> {
    let words: &[&str] =
        if args.exec { &["exec", "--prune-after", SHORTEST_RETENTION, file] } else { &["drift", file] };
    let mut command: Vec<String> = words.iter().map(|word| (*word).to_owned()).collect();
    command.extend(args.given.vars.iter().flat_map(|(name, value)| ["--var".to_owned(), format!("{name}={value}")]));
    command.extend(args.yes.then(|| "--yes".to_owned()));
    // A run that is killed tells nothing itself: see `ended`.
    let notify = args.notify.iter().filter(|_| !args.exec);
    command.extend(notify.flat_map(|notify| ["--notify".to_owned(), notify.clone()]));
    command
}

/// `home`: of a service of the system, which has none by itself.
fn service(name: &str, program: &Path, file: &Path, args: &args::Schedule, home: Option<&str>) -> String {
    let line = |command: &[String]| {
        let words = std::iter::once(quoted(&program.to_string_lossy())).chain(command.iter().map(|word| quoted(word)));
        words.collect::<Vec<_>>().join(" ")
    };
    let file_name = file.to_string_lossy();
    let what = if args.exec { "runs" } else { "looks for drift in" };
    let mut text = format!("[Unit]\nDescription=runbook {what} {name}\n");
    if home.is_some() {
        text.push_str("Wants=network-online.target\nAfter=network-online.target\n");
    }
    let folder = file.parent().unwrap_or(Path::new("/")).to_string_lossy().replace('%', "%%");
    let start = line(&command(args, &file_name));
    let _ = write!(text, "\n[Service]\nType=oneshot\nWorkingDirectory={folder}\nExecStart={start}\n");
    if let Some(home) = home {
        let _ = writeln!(text, "Environment={}", quoted(&format!("HOME={home}")));
    }
    match &args.notify {
        Some(to) if args.exec => {
            let tell = ["schedule", &file_name, "--exec", "--notify", to, "--ended", name].map(str::to_owned);
            let _ = writeln!(text, "# Tells somebody if it failed.\nExecStopPost={}", line(&tell));
        }
        Some(_) => text.push_str("# Something new differs, and somebody was told.\nSuccessExitStatus=10\n"),
        None => {}
    }
    text
}

fn timer(name: &str, verb: &str, when: When) -> String {
    format!(
        "[Unit]\nDescription=runbook {verb} {name}\n\n[Timer]\nOnCalendar={}\n# If the computer was off at that time.\n\
         Persistent=true\n\n[Install]\nWantedBy=timers.target\n",
        when.calendar()
    )
}

/// One word of `ExecStart`.
fn quoted(word: &str) -> String {
    let text =
        word.replace('\\', "\\\\").replace('"', "\\\"").replace('%', "%%").replace('$', "$$").replace('\n', "\\n");
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "/-_=.,:@+%".contains(c);
    if !text.is_empty() && text.chars().all(is_plain) { text } else { format!("\"{text}\"") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_mean_the_same_to_systemd_and_cron() {
        let of = |text| When::parse(text).map(|when| (when.calendar(), when.cron()));
        let is = |calendar: &str, cron: &str| Some((calendar.to_owned(), cron.to_owned()));
        assert_eq!(of("04:00"), is("*-*-* 04:00:00", "0 4 * * *"));
        assert_eq!(of("Sunday 3:30"), is("Sun *-*-* 03:30:00", "30 3 * * 0"));
        assert_eq!(of("hourly"), is("hourly", "0 * * * *"));
        for wrong in ["", "24:00", "4", "someday 04:00", "04:60", "sun mon 04:00"] {
            assert_eq!(of(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn systemd_reads_nothing_into_a_word() {
        assert_eq!(quoted("/usr/bin/runbook"), "/usr/bin/runbook");
        assert_eq!(quoted("a b"), "\"a b\"");
        assert_eq!(quoted("100%$HOME\"\\"), "\"100%%$$HOME\\\"\\\\\"");
    }
}

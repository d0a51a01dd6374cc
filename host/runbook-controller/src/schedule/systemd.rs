//! Writes the service and timer units of a schedule.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use super::{ScheduleOptions, ScheduleTime, command, env_inputs, refuse_questions};
use crate::error::ControllerError;
use crate::frontend::Frontend;
use crate::load::{self, FileCheck};
use crate::{files, notify};

/// The units that were written.
pub struct SystemdUnits {
    /// The name of both units, without `.service` or `.timer`.
    pub name: String,
    /// True for units of the system, false for units of the user.
    pub is_root: bool,
    /// The inputs that come from environment variables which the service won't have, each with its variable.
    pub env_inputs: Vec<(String, String)>,
}

/// Writes the units into `folder`, or else into systemd's folder. `on_written` gets the path of each file.
pub fn write_units(
    options: &ScheduleOptions,
    folder: Option<PathBuf>,
    frontend: &Frontend,
    on_written: &dyn Fn(&Path),
) -> Result<SystemdUnits, ControllerError> {
    let loaded = load::load(&options.file, FileCheck::Exists, frontend)?;
    refuse_questions(&loaded, options)?;
    let is_root = rustix::process::geteuid().is_root();
    let folder = match folder {
        Some(folder) => folder,
        None if is_root => PathBuf::from("/etc/systemd/system"),
        None => Path::new(&loaded.home).join(".config/systemd/user"),
    };
    let verb = if options.exec { "exec" } else { "drift" };
    let name = format!("runbook-{verb}-{}", loaded.runbook.name);
    let program = std::env::current_exe().map_err(ControllerError::internal)?;
    let file = std::path::absolute(&options.file).map_err(ControllerError::internal)?;

    std::fs::create_dir_all(&folder)
        .map_err(|error| ControllerError::usage(format!("{}: {error}", folder.display())))?;
    let existing = folder.join(format!("{name}.service"));
    let file_argument = format!(" {}", quoted(&file.to_string_lossy()));
    if std::fs::read_to_string(&existing).is_ok_and(|text| !text.contains(&file_argument)) {
        return Err(ControllerError::usage(format!(
            "{} is there for another runbook of this name",
            existing.display()
        ))
        .hint("give this one another `name`; or remove that file, if the runbook has moved"));
    }

    let home = is_root.then_some(loaded.home.as_str());
    for (end, text) in [
        ("service", service(&loaded.runbook.name, &program, &file, options, home)),
        ("timer", timer(&loaded.runbook.name, verb, options.when)),
    ] {
        let path = folder.join(format!("{name}.{end}"));
        files::write(&path, text)?;
        on_written(&path);
    }
    let env_inputs = env_inputs(&loaded, options).into_iter();
    let env_inputs = env_inputs.map(|(input, variable)| (input.name.clone(), variable.to_owned())).collect();
    Ok(SystemdUnits { name, is_root, env_inputs })
}

/// Sends a message if the scheduled run of the runbook `name` failed. systemd calls this after each run, even a killed
/// one, and passes the result in environment variables.
pub async fn notify_failure(name: &str, to: &str) -> Result<(), ControllerError> {
    let read_env = |variable: &str| std::env::var(variable).unwrap_or_default();
    let (result, status) = (read_env("SERVICE_RESULT"), read_env("EXIT_STATUS"));
    let how = match result.as_str() {
        "success" => return Ok(()),
        "exit-code" => format!("exit code {status}"),
        "signal" | "core-dump" => format!("killed by SIG{status}"),
        "oom-kill" => "out of memory".to_owned(),
        other => other.to_owned(),
    };
    let user = if rustix::process::geteuid().is_root() { "" } else { "--user " };
    let message =
        format!("{name}: the scheduled run failed ({how})\njournalctl {user}-u runbook-exec-{name} -n 50 shows why\n");
    notify::send(to, message).await
}

/// Renders the service unit. `home` is set for a system service, which has no home by default.
fn service(name: &str, program: &Path, file: &Path, options: &ScheduleOptions, home: Option<&str>) -> String {
    let line = |command: &[String]| {
        let words = std::iter::once(quoted(&program.to_string_lossy())).chain(command.iter().map(|word| quoted(word)));
        words.collect::<Vec<_>>().join(" ")
    };
    let file_name = file.to_string_lossy();
    let what = if options.exec { "runs" } else { "looks for drift in" };
    let mut text = format!("[Unit]\nDescription=runbook {what} {name}\n");
    if home.is_some() {
        text.push_str("Wants=network-online.target\nAfter=network-online.target\n");
    }
    let folder = file.parent().unwrap_or(Path::new("/")).to_string_lossy().replace('%', "%%");
    let start = line(&command(options, &file_name));
    let _ = write!(text, "\n[Service]\nType=oneshot\nWorkingDirectory={folder}\nExecStart={start}\n");
    if let Some(home) = home {
        let _ = writeln!(text, "Environment={}", quoted(&format!("HOME={home}")));
    }
    match &options.notify {
        Some(to) if options.exec => {
            let tell = ["schedule", &file_name, "--exec", "--notify", to, "--ended", name].map(str::to_owned);
            let _ = writeln!(text, "# Tells somebody if it failed.\nExecStopPost={}", line(&tell));
        }
        Some(_) => text.push_str("# Something new differs, and somebody was told.\nSuccessExitStatus=10\n"),
        None => {}
    }
    text
}

/// Renders the timer unit.
fn timer(name: &str, verb: &str, when: ScheduleTime) -> String {
    format!(
        "[Unit]\nDescription=runbook {verb} {name}\n\n[Timer]\nOnCalendar={}\n# If the computer was off at that time.\n\
         Persistent=true\n\n[Install]\nWantedBy=timers.target\n",
        when.calendar()
    )
}

/// Quotes one word for `ExecStart`, so that systemd expands nothing in it.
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
    fn systemd_reads_nothing_into_a_word() {
        assert_eq!(quoted("/usr/bin/runbook"), "/usr/bin/runbook");
        assert_eq!(quoted("a b"), "\"a b\"");
        assert_eq!(quoted("100%$HOME\"\\"), "\"100%%$$HOME\\\"\\\\\"");
    }
}

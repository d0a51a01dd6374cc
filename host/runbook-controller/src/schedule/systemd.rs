//! Writes the service and timer units of a schedule.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::secrets::{self, JobSecrets};
use super::{ScheduleOptions, command, env_inputs, monitoring_arguments, refuse_questions};
use crate::error::ControllerError;
use crate::frontend::Frontend;
use crate::load::{self, FileCheck};
use crate::monitoring::Monitoring;
use crate::reader::TargetReader;
use crate::session::{self, SessionRequest};
use crate::status_store::{self, JobPlace, StoredJob};
use crate::{dirs, files, transport};

/// The units that were written.
pub struct SystemdUnits {
    /// The name of both units, without `.service` or `.timer`.
    pub name: String,
    /// The file names of the timers.
    pub timers: Vec<String>,
    /// True for units of the system, false for units of the user.
    pub is_root: bool,
    /// The inputs that come from environment variables which the service won't have, each with its variable.
    pub env_inputs: Vec<(String, String)>,
    /// True if the job has secrets, and they were stored.
    pub has_stored_secrets: bool,
}

impl SystemdUnits {
    /// Enables and starts the timers.
    pub fn start(&self) -> Result<(), ControllerError> {
        let start = |timer: &String| systemctl(&["enable", timer]).and_then(|()| systemctl(&["restart", timer]));
        let started = systemctl(&["daemon-reload"]).and_then(|()| self.timers.iter().try_for_each(start));
        started.map_err(|why| ControllerError::failed(format!("the timer doesn't start: {why}")))
    }
}

/// Runs `systemctl` for the units of this user, and returns its complaint if it fails.
pub(super) fn systemctl(words: &[&str]) -> Result<(), String> {
    let user = (!rustix::process::geteuid().is_root()).then_some("--user");
    let output = Command::new("systemctl").args(user).args(words).output().map_err(|it| format!("systemctl: {it}"))?;
    if output.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&output.stderr).trim().to_owned()) }
}

/// True if a service unit has this word among its arguments.
pub(super) fn has_argument(service: &str, word: &str) -> bool {
    let word = format!(" {} ", quoted(word));
    service.lines().any(|line| line.starts_with("ExecStart=") && format!("{line} ").contains(&word))
}

/// Builds the error for a service unit that belongs to another runbook.
pub(super) fn name_is_taken(unit: impl std::fmt::Display) -> ControllerError {
    ControllerError::usage(format!("{unit} is there for another runbook of this name"))
        .hint("give this one another `name`; or remove that file, if the runbook has moved")
}

/// Writes the units into `folder`, or else into systemd's folder. `on_written` gets the path of each file.
pub async fn write_units(
    options: &ScheduleOptions,
    folder: Option<PathBuf>,
    frontend: &Frontend,
    on_written: &dyn Fn(&Path),
) -> Result<SystemdUnits, ControllerError> {
    options.monitoring.check()?;
    let loaded = load::load(&options.file, FileCheck::Exists, frontend)?;
    let may_have_secrets = options.store_secrets || options.updates.is_none() && frontend.prompts.is_interactive();
    refuse_questions(&loaded, options, may_have_secrets)?;
    let is_root = rustix::process::geteuid().is_root();
    let folder = match folder {
        Some(folder) => folder,
        None if is_root => PathBuf::from("/etc/systemd/system"),
        None => Path::new(&loaded.home).join(".config/systemd/user"),
    };
    let name = unit_name(options, &loaded.runbook.name);
    let program = std::env::current_exe().map_err(ControllerError::internal)?;
    let file = std::path::absolute(&options.file).map_err(ControllerError::internal)?;

    let existing = folder.join(format!("{name}.service"));
    if runbook_files::read_to_string(&existing).is_ok_and(|text| !has_argument(&text, &file.to_string_lossy())) {
        return Err(name_is_taken(existing.display()));
    }

    let private = dirs::state()?.join("jobs").join(&name);
    let (mut monitoring, mut private_files) = secrets::hide_addresses(&options.monitoring, &private.to_string_lossy())?;
    monitoring.metrics = monitoring.metrics.map(std::path::absolute).transpose().map_err(ControllerError::internal)?;
    let mut environment = Vec::from_iter(is_root.then(|| format!("HOME={}", loaded.home)));
    let mut stored = if may_have_secrets { needed_secrets(options, frontend).await? } else { JobSecrets::default() };
    let (names, place) = (Vec::from_iter(stored.0.keys().map(String::as_str)), private.join(secrets::FILE));
    if !secrets::may_store(&names, &place.to_string_lossy(), options, frontend)? {
        refuse_questions(&loaded, options, false)?;
        stored.0.clear();
    }
    if !stored.0.is_empty() {
        private_files.push((secrets::FILE, stored.to_json()?));
        environment.push(format!("RUNBOOK_SECRETS={}", place.display()));
    }
    for (name, text) in private_files {
        let path = private.join(name);
        files::write_private(&path, text.as_bytes())
            .map_err(|error| ControllerError::usage(format!("{}: {error}", path.display())))?;
        on_written(&path);
    }

    std::fs::create_dir_all(&folder)
        .map_err(|error| ControllerError::usage(format!("{}: {error}", folder.display())))?;
    let job = Job { name: &loaded.runbook.name, program: &program, file: &file, monitoring, environment, is_root };
    let units = job.units(options, loaded.runbook.job);
    let timers = units.iter().map(|(name, _)| name.clone()).filter(|name| name.ends_with(".timer")).collect();
    for (name, text) in units {
        let path = folder.join(name);
        files::write(&path, text)?;
        on_written(&path);
    }
    let timer = std::path::absolute(folder.join(format!("{name}.timer"))).map_err(ControllerError::internal)?;
    options
        .updates
        .clone()
        .unwrap_or(options.record(&name, &loaded.runbook, &file, JobPlace::Local { timer }))
        .remember();
    let env_inputs = env_inputs(&loaded, options).into_iter().filter(|(input, _)| !stored.0.contains_key(&input.name));
    let env_inputs = env_inputs.map(|(input, variable)| (input.name.clone(), variable.to_owned())).collect();
    Ok(SystemdUnits { name, timers, is_root, env_inputs, has_stored_secrets: !stored.0.is_empty() })
}

/// Returns the secrets that were stored for a job on this computer.
pub(crate) fn stored_secrets(job: &StoredJob) -> Option<BTreeMap<String, String>> {
    let file = dirs::state().ok()?.join("jobs").join(&job.name).join(secrets::FILE);
    status_store::read(&file).ok()?.filter(|_| matches!(job.place, JobPlace::Local { .. }))
}

/// Returns the secrets that a job on this computer can't get by itself. Fails if a host only lets a person in.
async fn needed_secrets(options: &ScheduleOptions, frontend: &Frontend) -> Result<JobSecrets, ControllerError> {
    let request = SessionRequest { file: options.file.clone(), vars: options.vars.clone(), ..Default::default() };
    let session = session::prepare(&request, frontend).await?;
    let mut secrets = JobSecrets::of_inputs(&session, true);
    let (attended, alone) = (TargetReader::of(&session, frontend), TargetReader::of(&session, &Frontend::unattended()));
    let used = session.used_targets().hosts;
    let hosts = session.inventory.hosts.values().filter(|it| used.contains(&it.name) && transport::runs_commands(it));

    let mut refused = Vec::new();
    for name in hosts.map(|host| &host.name) {
        if let Err(error) = secrets.add_root_password(name, &attended, frontend).await {
            frontend.hint(&format!("whether the job can log in isn't known: {error}"));
        } else if let Err(error) = alone.script(name, &["true"], false).await {
            refused.push(
                ControllerError::usage(format!("{name} lets you in, but not a timer: {error}"))
                    .hint("a timer has no SSH agent and types no passphrase: give the host an `identity_file` without one")
                    .hint("or install the job on a host that is always on, where it gets a key of its own: --on HOST"),
            );
        }
    }
    tokio::join!(attended.close(), alone.close());
    ControllerError::together("the job couldn't log in", refused).map_or(Ok(secrets), Err)
}

/// Returns the name of a job's units, without `.service` or `.timer`.
pub(super) fn unit_name(options: &ScheduleOptions, runbook: &str) -> String {
    format!("runbook-{}-{runbook}", options.verb())
}

/// A job, with its paths on the machine that runs it.
pub(super) struct Job<'a> {
    /// The name of the runbook.
    pub(super) name: &'a str,
    pub(super) program: &'a Path,
    pub(super) file: &'a Path,
    pub(super) monitoring: Monitoring,
    /// Variables as `NAME=VALUE`.
    pub(super) environment: Vec<String>,
    /// True for a service of the system.
    pub(super) is_root: bool,
}

impl Job<'_> {
    /// Returns the name and the text of each unit to write. `may_retry` adds those that try a failed run again.
    pub(super) fn units(&self, options: &ScheduleOptions, may_retry: bool) -> Vec<(String, String)> {
        let (name, mut units) = (unit_name(options, self.name), Vec::new());
        if options.updates.is_none() {
            units.push((format!("{name}.service"), self.service(options)));
            units.push((format!("{name}.timer"), self.timer(options)));
        }
        if may_retry && options.exec {
            let head = format!("[Unit]\nDescription=runbook tries {} again if it has failed\n\n", self.name);
            let start =
                self.command_line(&["schedule", &self.file.to_string_lossy(), "--retry", &name].map(String::from));
            let service = format!("[Service]\nType=oneshot\nLogLevelMax=notice\nSyslogLevel=err\nExecStart={start}\n");
            let timer = "[Timer]\nOnActiveSec=2min\nOnUnitActiveSec=5min\n\n[Install]\nWantedBy=timers.target\n";
            units
                .push((format!("runbook-retry-{}.service", self.name), format!("{head}{service}{}", self.variables())));
            units.push((format!("runbook-retry-{}.timer", self.name), format!("{head}{timer}")));
        }
        units
    }

    fn command_line(&self, arguments: &[String]) -> String {
        let words = arguments.iter().map(|word| format!(" {}", quoted(word)));
        quoted(&self.program.to_string_lossy()) + &words.collect::<String>()
    }

    fn variables(&self) -> String {
        // Unlike in a command, `$` means nothing here.
        self.environment.iter().map(|it| format!("Environment={}\n", quoted(it).replace("$$", "$"))).collect()
    }

    /// Renders the service unit.
    pub(super) fn service(&self, options: &ScheduleOptions) -> String {
        let (name, file) = (self.name, self.file.to_string_lossy());
        let what = if options.exec { "runs" } else { "looks for drift in" };
        let mut text = format!("[Unit]\nDescription=runbook {what} {name}\n");
        if self.is_root {
            text.push_str("Wants=network-online.target\nAfter=network-online.target\n");
        }
        let folder = self.file.parent().unwrap_or(Path::new("/")).to_string_lossy().replace('%', "%%");
        let start = self.command_line(&command(options, &self.monitoring, &file));
        let _ = write!(text, "\n[Service]\nType=oneshot\nWorkingDirectory={folder}\nExecStart={start}\n");
        text.push_str(&self.variables());
        if !self.monitoring.is_empty() {
            let mut tell = vec!["schedule".to_owned(), file.into_owned()];
            tell.extend(options.exec.then(|| "--exec".to_owned()));
            tell.extend(monitoring_arguments(&self.monitoring));
            tell.extend(["--ended".to_owned(), name.to_owned()]);
            let _ = write!(
                text,
                "# Reports the end if the job couldn't, for example because it was killed.\nRuntimeDirectory={}\n\
                 ExecStopPost={}\n",
                unit_name(options, name),
                self.command_line(&tell)
            );
        }
        if !options.exec && self.monitoring.notify.is_some() {
            text.push_str("# Something new differs, and somebody was told.\nSuccessExitStatus=10\n");
        }
        text
    }

    /// Renders the timer unit.
    fn timer(&self, options: &ScheduleOptions) -> String {
        let times: String = options.when.calendars().iter().map(|time| format!("OnCalendar={time}\n")).collect();
        format!(
            "[Unit]\nDescription=runbook {} {}\n\n[Timer]\n{times}# If the computer was off at that time.\n\
             Persistent=true\n\n[Install]\nWantedBy=timers.target\n",
            options.verb(),
            self.name
        )
    }
}

/// Returns the runbook that a service unit of this program runs or checks.
pub(crate) fn runbook_of_service(unit: &str) -> Option<PathBuf> {
    let value = |key: &str| unit.lines().find_map(|line| line.strip_prefix(key));
    let (folder, command) = (value("WorkingDirectory=")?.replace("%%", "%"), format!("{} ", value("ExecStart=")?));
    let mut files = std::fs::read_dir(folder).ok()?.flatten().map(|entry| entry.path());
    files.find(|file| command.contains(&format!(" {} ", quoted(&file.to_string_lossy()))))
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

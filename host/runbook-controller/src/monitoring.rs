//! Tells a monitoring service, a person and Prometheus how a scheduled run or check has ended.

mod metrics;
mod ping;

use std::path::{Path, PathBuf};

use runbook_model::event::Event;

use crate::error::ControllerError;
use crate::frontend::Frontend;
use crate::notify::{self, Message};
use crate::{clock, files, run_folders};
use ping::{Ping, Signal};

/// The file in a service's runtime folder which says that its end has been reported.
const REPORTED: &str = "runbook-reported";

/// The places that hear of a job.
#[derive(Debug, Clone, Default)]
pub struct Monitoring {
    /// The address of a check of healthchecks, or of a push monitor of Uptime Kuma.
    pub ping: Option<String>,
    /// The address or command that gets a message after a failure.
    pub notify: Option<String>,
    /// The text file for Prometheus' node exporter.
    pub metrics: Option<PathBuf>,
}

impl Monitoring {
    /// True if nobody hears of the job.
    pub(crate) fn is_empty(&self) -> bool {
        self.ping.is_none() && self.notify.is_none() && self.metrics.is_none()
    }

    /// Refuses settings that can't work.
    pub fn check(&self) -> Result<(), ControllerError> {
        self.ping.as_deref().map(Ping::new).transpose()?;
        match self.metrics.as_ref().filter(|file| file.extension().is_none_or(|end| end != "prom")) {
            Some(file) => Err(ControllerError::usage(format!("--metrics {}: it must end in .prom", file.display()))
                .hint("such as /var/lib/prometheus/node-exporter/backup.prom")),
            None => Ok(()),
        }
    }
}

/// A job that has started. A report that can't be delivered is shown as a hint, and never stops the job.
pub struct MonitoredJob {
    monitoring: Monitoring,
    /// "exec" or "drift".
    verb: &'static str,
    /// The name of the runbook.
    name: String,
    /// The time of the start in milliseconds, unless this process didn't see it.
    started: Option<u64>,
    /// The id that pairs the ping of the start with that of the end.
    id: String,
}

impl MonitoredJob {
    /// Reports that a job starts. Its runbook may be invalid or missing.
    pub async fn start(monitoring: Monitoring, verb: &'static str, file: &Path, frontend: &Frontend) -> Self {
        let name = if monitoring.is_empty() { String::new() } else { name_of(file) };
        let job = Self { monitoring, verb, name, started: Some(clock::now_ms()), id: invocation() };
        if let Err(error) = job.ping(Signal::Start, "").await {
            frontend.hint(&error.message);
        }
        job
    }

    /// Reports the end of a job. `summary` is its last line or its error, and `run` the name of its run.
    pub async fn end(self, code: u8, is_failure: bool, summary: &str, run: Option<&str>, frontend: &Frontend) {
        if self.monitoring.is_empty() {
            return;
        }
        let details = match run.filter(|_| is_failure) {
            Some(run) => format!("{summary}\n{}runbook show {run} shows all of it\n", failures(run)),
            None => format!("{summary}\n"),
        };
        let errors = self.report(i32::from(code), is_failure, &format!("exit code {code}"), &details).await;
        errors.iter().for_each(|error| frontend.hint(&error.message));
        if let Some(marker) = marker().filter(|_| errors.is_empty()) {
            // Without the file, the end is only reported twice.
            let _ = std::fs::write(marker, "");
        }
    }

    /// Reports the end of a service that couldn't do so itself, for example because it was killed. systemd calls this
    /// after each run, and passes the result in environment variables.
    pub async fn after_service(monitoring: Monitoring, verb: &'static str, name: &str) -> Result<(), ControllerError> {
        if marker().is_some_and(|marker| marker.exists()) {
            return Ok(());
        }
        let read_env = |variable: &str| std::env::var(variable).unwrap_or_default();
        let (result, status) = (read_env("SERVICE_RESULT"), read_env("EXIT_STATUS"));
        let how = match result.as_str() {
            "success" | "exit-code" => format!("exit code {status}"),
            "signal" | "core-dump" => format!("killed by SIG{status}"),
            "oom-kill" => "out of memory".to_owned(),
            other => other.to_owned(),
        };
        let user = if rustix::process::geteuid().is_root() { "" } else { "--user " };
        let details = format!("journalctl {user}-u runbook-{verb}-{name} -n 50 shows why\n");
        let job = Self { monitoring, verb, name: name.to_owned(), started: None, id: invocation() };
        let errors = job.report(status.parse().unwrap_or(-1), result != "success", &how, &details).await;
        ControllerError::together("the end wasn't reported", errors).map_or(Ok(()), Err)
    }

    /// Reports to each place, whether or not the others can be reached.
    async fn report(&self, code: i32, is_failure: bool, how: &str, details: &str) -> Vec<ControllerError> {
        let (name, now) = (&self.name, clock::now_ms());
        let what = if self.verb == "exec" { "run" } else { "check" };
        let text = match is_failure {
            true => format!("{name}: the scheduled {what} failed ({how})\n{details}"),
            false => format!("{name}: {details}"),
        };
        let duration_ms = self.started.map(|started| now.saturating_sub(started));

        let mut results = Vec::new();
        if let Some(file) = &self.monitoring.metrics {
            let end = metrics::JobEnd { name, verb: self.verb, at_ms: now, duration_ms, code, is_failure };
            results.push(metrics::write(file, &end));
        }
        let signal = if is_failure { Signal::Failure } else { Signal::Success { duration_ms } };
        results.push(self.ping(signal, &text).await);
        if let Some(to) = self.monitoring.notify.as_ref().filter(|_| is_failure) {
            results.push(notify::send(to, Message { title: format!("{name} failed"), is_urgent: true, text }).await);
        }
        results.into_iter().filter_map(Result::err).collect()
    }

    async fn ping(&self, signal: Signal, text: &str) -> Result<(), ControllerError> {
        match &self.monitoring.ping {
            Some(address) => Ping::new(address)?.send(signal, &self.id, text).await,
            None => Ok(()),
        }
    }
}

fn marker() -> Option<PathBuf> {
    // The variable may also come from another service, in which a person runs this program.
    let folder = std::env::var("RUNTIME_DIRECTORY").ok().filter(|folder| folder.contains("/runbook-"))?;
    Some(Path::new(&folder).join(REPORTED))
}

/// Returns a UUID that all processes of one start of a service share, or else a random one.
fn invocation() -> String {
    let of_systemd = std::env::var("INVOCATION_ID").ok().filter(|_| marker().is_some());
    let id = of_systemd.and_then(|id| u128::from_str_radix(&id, 16).ok()).unwrap_or_else(rand::random);
    let id = format!("{id:032x}");
    format!("{}-{}-{}-{}-{}", &id[..8], &id[8..12], &id[12..16], &id[16..20], &id[20..])
}

/// Returns the name of a runbook, or else of its file, in the characters that a name may have.
fn name_of(file: &Path) -> String {
    let document = files::read_text(file).ok().and_then(|text| text.parse::<toml::Table>().ok());
    let name = document.and_then(|document| Some(document.get("name")?.as_str()?.to_owned()));
    let name = name.unwrap_or_else(|| file.file_stem().unwrap_or_default().to_string_lossy().into_owned());
    name.chars().map(|c| if c.is_ascii_alphanumeric() || "-_.".contains(c) { c } else { '_' }).take(64).collect()
}

/// Returns a line for each step of a run that failed.
fn failures(run: &str) -> String {
    let lines = run_folders::read(run).unwrap_or_default().into_iter().filter_map(|record| match record.event {
        Event::StepFinished { instance, outcome, reason, .. } if !outcome.is_ok() => {
            Some(format!("{instance}: {}\n", reason.unwrap_or_default()))
        }
        _ => None,
    });
    lines.collect()
}

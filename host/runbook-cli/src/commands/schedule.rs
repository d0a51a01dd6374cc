//! `runbook schedule`.

use std::path::{Path, PathBuf};

use jiff::Timestamp;
use jiff::tz::TimeZone;
use runbook_controller::clock;
use runbook_controller::error::ControllerError;
use runbook_controller::monitoring::MonitoredJob;
use runbook_controller::schedule::{self, InstalledJob, ScheduleOptions, ScheduleTime};
use runbook_model::exit_code;

use super::exec::run_part;
use crate::display::{hint, print, status};
use crate::{args, frontend};

/// Writes or installs a systemd timer, or prints a Kubernetes CronJob.
pub(crate) async fn run(args: &args::Schedule) -> Result<u8, ControllerError> {
    let monitoring = args.monitors.with_notify(args.notify.as_ref());
    if let Some(name) = &args.ended {
        MonitoredJob::after_service(monitoring, if args.exec { "exec" } else { "drift" }, name).await?;
        return Ok(exit_code::SUCCESS);
    }
    let when = ScheduleTime::parse(&args.at).map_err(|why| {
        ControllerError::usage(format!("--at {}: not a time: {why}", args.at))
            .hint("write it as for systemd or cron: 04:00, \"mon..fri 04:00\", hourly, \"0 4 * * 0\"")
    })?;
    let args::RunbookAndVars { file, vars } = args.given.clone();
    let (exec, yes, store_secrets) = (args.exec, args.yes, args.store_secrets);
    let options = ScheduleOptions { file, vars, exec, yes, when, monitoring, store_secrets };

    if let Some(image) = &args.kubernetes {
        print(schedule::cronjob_manifest(&options, image, &frontend::plain())?.trim_end());
        status(&next_times(&options.when, &TimeZone::UTC, "if the cluster's time is UTC"));
        return Ok(exit_code::SUCCESS);
    }
    match &args.on {
        Some(host) => install(&options, host, &args.program).await.map(|(code, _)| code),
        None => write(&options, args.output.clone(), args.start).await.map(|_| exit_code::SUCCESS),
    }
}

/// Writes the units of a job on this computer. Returns true if secrets were stored for it.
pub(super) async fn write(
    options: &ScheduleOptions,
    folder: Option<PathBuf>,
    start: bool,
) -> Result<bool, ControllerError> {
    let on_written = |path: &Path| print(&format!("wrote {}", path.display()));
    let units = schedule::write_units(options, folder, &frontend::plain(), &on_written).await?;
    let (name, user) = (&units.name, if units.is_root { "" } else { "--user " });
    for (input, variable) in &units.env_inputs {
        hint(&format!(
            "the input {input} is read from ${variable}, which a service doesn't have. For a secret, add \
             --store-secrets. Or write {variable}=... into a file, and name that as EnvironmentFile= below [Service] \
             with `systemctl {user}edit {name}.service`"
        ));
    }
    print(&next_times(&options.when, &clock::local_time(), "on this computer"));
    if start && !units.env_inputs.is_empty() {
        return Err(ControllerError::usage("the timer wasn't started, since its job would fail"));
    } else if start {
        units.start()?;
        print(&format!("started {name}.timer"));
    } else {
        print(&format!("start it: systemctl {user}daemon-reload && systemctl {user}enable --now {name}.timer"));
    }
    if !units.is_root {
        print("let it run while you're logged out: loginctl enable-linger");
    }
    Ok(units.has_stored_secrets)
}

/// Installs a job on a host. Returns the exit code, and true if secrets were stored for it.
pub(super) async fn install(
    options: &ScheduleOptions,
    host: &str,
    programs: &[PathBuf],
) -> Result<(u8, bool), ControllerError> {
    let InstalledJob { setup, name, wrapper, zone, has_stored_secrets, record } =
        schedule::prepare_install(options, host, programs, &frontend::plain()).await?;
    let code = run_part(setup, false).await?;
    if code == exit_code::SUCCESS {
        record.remember();
        print(&format!("started {name}.timer on {host}"));
        print(&next_times(&options.when, &zone, &format!("on {host}")));
        print(&format!("its runs, there: sudo {wrapper} runs"));
    }
    Ok((code, has_stored_secrets))
}

fn next_times(when: &ScheduleTime, zone: &TimeZone, place: &str) -> String {
    let times = when.next(Timestamp::now(), zone, 3);
    let format = if times.iter().all(|time| time.second() == 0) { "%a %Y-%m-%d %H:%M %Z" } else { "%a %Y-%m-%d %T %Z" };
    let lines: String = times.iter().map(|time| format!("\n  {}", time.strftime(format))).collect();
    format!("the next times, {place}:{lines}")
}

//! `runbook schedule`.

use std::path::{Path, PathBuf};

use jiff::Timestamp;
use jiff::tz::TimeZone;
use runbook_controller::clock;
use runbook_controller::error::ControllerError;
use runbook_controller::init::{Scheme, home};
use runbook_controller::monitoring::MonitoredJob;
use runbook_controller::schedule::{self, InstalledJob, ScheduleOptions, ScheduleTime, UpdatePlace};
use runbook_model::exit_code;

use super::exec::run_installation;
use crate::display::{hint, print, status};
use crate::{args, error, frontend};

/// Writes or installs a systemd timer, or prints a Kubernetes CronJob.
pub(crate) async fn run(args: &args::Schedule) -> Result<u8, ControllerError> {
    let monitoring = args.monitors.with_notify(args.notify.as_ref());
    if let Some(name) = &args.ended {
        MonitoredJob::after_service(monitoring, if args.exec { "exec" } else { "drift" }, name).await?;
        return Ok(exit_code::SUCCESS);
    }
    let file = args.file.clone().unwrap_or_else(|| ".".into());
    if let Some(unit) = &args.retry {
        return schedule::retry_if_due(&file, unit).map(|()| exit_code::SUCCESS);
    }
    if args.update {
        return update(&file, args).await;
    }
    let when = ScheduleTime::parse(&args.at).map_err(|why| {
        ControllerError::usage(format!("--at {}: not a time: {why}", args.at))
            .hint("write it as for systemd or cron: 04:00, \"mon..fri 04:00\", hourly, \"0 4 * * 0\"")
    })?;
    let (vars, exec, yes, store_secrets) = (args.vars.clone(), args.exec, args.yes, args.store_secrets);
    let options =
        ScheduleOptions { file, vars, exec, yes, when, monitoring, store_secrets, updates: None, starts: true };
    if !exec {
        status("This job only checks for drift, and saves nothing. --exec runs the runbook.");
    }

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

/// Updates all jobs. A failure doesn't keep the others from their update.
async fn update(of: &Path, args: &args::Schedule) -> Result<u8, ControllerError> {
    let jobs = schedule::installed_jobs(of)?;
    if jobs.is_empty() {
        return Err(ControllerError::usage(format!("no job of {} is known on this computer", of.display())));
    }
    // An installation changes the current folder.
    let programs: Result<Vec<_>, _> = args.program.iter().map(std::path::absolute).collect();
    let (programs, mut worst) = (programs.map_err(ControllerError::usage)?, exit_code::SUCCESS);
    for (place, job) in jobs {
        let code = match Box::pin(update_one(place, job, args, &programs)).await {
            Ok(code) => code,
            Err(failure) => {
                error::report(&failure);
                error::code_of(&failure)
            }
        };
        if code == exit_code::CANCELLED {
            return Ok(code);
        }
        worst = worst.max(code);
    }
    if home::is_kept() {
        worst = worst.max(Box::pin(super::init::keep_home(&Scheme::of_inventory()?)).await?);
    }
    if worst != exit_code::SUCCESS {
        hint("not everything is updated: see above");
    }
    Ok(worst)
}

async fn update_one(
    place: UpdatePlace,
    job: ScheduleOptions,
    args: &args::Schedule,
    programs: &[PathBuf],
) -> Result<u8, ControllerError> {
    match place {
        UpdatePlace::Host(host) => {
            Ok(install(&ScheduleOptions { store_secrets: args.store_secrets, ..job }, &host, programs).await?.0)
        }
        UpdatePlace::Cluster => {
            let (setup, record) =
                schedule::prepare_cronjob_update(&job, args.kubernetes.as_deref(), &frontend::plain()).await?;
            let code = run_installation(setup).await?;
            if code == exit_code::SUCCESS {
                record.remember();
                print("updated the CronJob, except for its Secret; `runbook status --refresh` confirms that");
            }
            Ok(code)
        }
        UpdatePlace::Here { folder, is_active } => {
            let units = schedule::write_units(&job, folder, &frontend::plain(), &|_| {}).await?;
            if is_active {
                units.start()?;
            }
            print(&format!("updated {} on this computer", units.name));
            Ok(exit_code::SUCCESS)
        }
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
        let timers = units.timers.join(" ");
        print(&format!("start it: systemctl {user}daemon-reload && systemctl {user}enable --now {timers}"));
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
    let code = run_installation(setup).await?;
    if code != exit_code::SUCCESS {
        return Ok((code, has_stored_secrets));
    }
    record.remember();
    if options.updates.is_some() {
        print(&format!("updated {name} on {host}"));
    } else {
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

//! `runbook schedule`.

use std::path::Path;

use runbook_controller::error::ControllerError;
use runbook_controller::schedule::{self, ScheduleOptions, ScheduleTime, SystemdUnits};
use runbook_model::exit_code;

use crate::display::{hint, print};
use crate::{args, frontend};

/// Writes a systemd timer, or prints a Kubernetes CronJob.
pub(crate) async fn run(args: &args::Schedule) -> Result<u8, ControllerError> {
    if let (Some(name), Some(to)) = (&args.ended, &args.notify) {
        schedule::notify_failure(name, to).await?;
        return Ok(exit_code::SUCCESS);
    }
    let when = ScheduleTime::parse(&args.at).ok_or_else(|| {
        ControllerError::usage(format!("--at {}: not a time", args.at)).hint("write 04:00, \"sun 04:00\" or hourly")
    })?;
    let args::RunbookAndVars { file, vars } = args.given.clone();
    let options = ScheduleOptions { file, vars, exec: args.exec, yes: args.yes, when, notify: args.notify.clone() };
    let frontend = frontend::plain();
    if let Some(image) = &args.kubernetes {
        print(schedule::cronjob_manifest(&options, image, &frontend)?.trim_end());
        return Ok(exit_code::SUCCESS);
    }

    let on_written = |path: &Path| print(&format!("wrote {}", path.display()));
    let SystemdUnits { name, is_root, env_inputs } =
        schedule::write_units(&options, args.output.clone(), &frontend, &on_written)?;
    let user = if is_root { "" } else { "--user " };
    print(&format!("start it: systemctl {user}daemon-reload && systemctl {user}enable --now {name}.timer"));
    if !is_root {
        print("let it run while you're logged out: loginctl enable-linger");
    }
    for (input, variable) in env_inputs {
        hint(&format!(
            "the input {input} is read from ${variable}, which a service doesn't have: write {variable}=... into a \
             file, and name that as EnvironmentFile= below [Service] with `systemctl {user}edit {name}.service`"
        ));
    }
    Ok(exit_code::SUCCESS)
}

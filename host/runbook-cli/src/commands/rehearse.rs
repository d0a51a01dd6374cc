//! `runbook rehearse`. The command starts itself a second time, with `--inside`, in the network of the machines.

use std::io::IsTerminal as _;
use std::path::Path;

use runbook_controller::documents::{self, DocumentFormat};
use runbook_controller::error::ControllerError;
use runbook_controller::frontend::Interrupts as _;
use runbook_controller::gate::Approvals;
use runbook_controller::rehearse::{self, Rehearsal, RehearsalOptions, Runner};
use runbook_controller::run::{self, StartOptions};
use runbook_model::event::RunOutcome;
use runbook_model::exit_code;
use rustix::process::{Pid, Signal, kill_process};
use tokio::signal::unix::{SignalKind, signal};

use super::exec::{show_findings, show_last_line};
use crate::display::{hint, print};
use crate::signals::Signals;
use crate::{args, frontend};

/// Practises a runbook on throw-away machines.
pub(crate) async fn run(args: args::Rehearse) -> Result<u8, ControllerError> {
    if let Some(folder) = &args.inside {
        return inside(&args, folder).await;
    }
    let rehearsed = outside(&args).await;
    // Root may have created files even if the rehearsal failed.
    let given_back = rehearse::give_folders_to_caller();
    let code = rehearsed?;
    given_back.map(|()| code)
}

async fn outside(args: &args::Rehearse) -> Result<u8, ControllerError> {
    let runner = args.with.map(|runner| match runner {
        args::Runner::Nspawn => Runner::Nspawn,
        args::Runner::Podman => Runner::Podman,
        args::Runner::Incus => Runner::Incus,
    });
    let args::RunbookAndVars { file, vars } = args.given.clone();
    let options = RehearsalOptions { file, vars, runner, root: args.root.clone(), real_backup: args.real_backup };
    let rehearsal = Rehearsal::start(&options, &frontend::plain()).await?;

    let code = run_inner(args, &rehearsal).await;
    if code.is_ok() && args.keep && std::io::stdin().is_terminal() {
        hint(&format!("to log in: {}", rehearsal.login_command()));
        hint("press Enter to delete the machines");
        tokio::select! {
            _ = tokio::task::spawn_blocking(|| std::io::stdin().read_line(&mut String::new())) => {}
            () = Signals.wait() => {}
        }
    }
    let deleted = rehearsal.delete().await;
    let code = code?;
    deleted.map(|()| code)
}

/// Runs this command again in the network of the machines, and returns its exit code.
async fn run_inner(args: &args::Rehearse, rehearsal: &Rehearsal) -> Result<u8, ControllerError> {
    let mut command = rehearsal.inner_command()?;
    command.arg("rehearse").arg(&args.given.file).arg("--inside").arg(rehearsal.folder());
    if args.yes {
        command.arg("--yes");
    }
    if args.detail.verbose {
        command.arg("--verbose");
    }
    for approved in &args.approve {
        command.arg("--approve").arg(approved);
    }
    if let Some(page) = &args.html {
        command.arg("--html").arg(page);
    }

    // Only SIGTERM is forwarded. Ctrl-C and a closed terminal reach the inner process by themselves.
    let mut terminate = signal(SignalKind::terminate()).map_err(ControllerError::internal)?;
    let mut child = command.spawn().map_err(|error| ControllerError::internal(format!("nsenter: {error}")))?;
    let status = loop {
        tokio::select! {
            status = child.wait() => break status.map_err(ControllerError::internal)?,
            _ = terminate.recv() => {
                if let Some(pid) = child.id().and_then(|id| i32::try_from(id).ok()).and_then(Pid::from_raw) {
                    let _ = kill_process(pid, Signal::TERM);
                }
            }
        }
    };
    // A process without an exit code was killed by a signal.
    Ok(status.code().map_or(exit_code::CANCELLED, |code| u8::try_from(code).unwrap_or(exit_code::INTERNAL)))
}

async fn inside(args: &args::Rehearse, folder: &Path) -> Result<u8, ControllerError> {
    let (frontend, short) = frontend::with_output(false, args.detail.verbose);
    let session = rehearse::prepare_inside(&args.given.file, folder, &frontend).await?;
    let approvals = Approvals { all: args.yes, steps: args.approve.clone() };
    let options = StartOptions { approvals, ..StartOptions::default() };
    let result = run::start(session, &args.given.file, options, &frontend).await;
    short.iter().for_each(|short| short.flush());
    let result = result?;
    show_findings(&result, short.as_deref());
    if result.ended.outcome != RunOutcome::Succeeded {
        // The machines are about to go, so the run can be neither resumed nor undone.
        hint("to see more, rehearse again with --verbose, --html FILE or --keep");
    }
    let code = show_last_line(&result, false);
    if let Some(page) = &args.html {
        documents::save(page, &documents::report(&result.run, DocumentFormat::Html)?)?;
        rehearse::give_to_caller(page)?;
        print(&format!("report: {}", page.display()));
    }
    Ok(code)
}

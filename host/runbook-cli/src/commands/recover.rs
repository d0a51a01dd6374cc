//! `runbook recover`.

use std::path::Path;

use runbook_controller::backups::Backups;
use runbook_controller::error::ControllerError;
use runbook_controller::init::recover::{RecoverOptions, RecoveryRun, RecoveryState, RepositoryReader};
use runbook_controller::init::{Scheme, access, backups};
use runbook_controller::setup::Setup;
use runbook_controller::{session, status};
use runbook_model::exit_code;

use super::exec::{run_asking, run_part};
use super::init::{heading, keep_home, schedule_jobs, set_up_all, show_recover_commands};
use crate::display::{Width, hint, print};
use crate::{args, frontend, prompts};

/// Turns the exit code of a part into the end of the command.
fn must(code: u8, state: &str) -> Result<(), ControllerError> {
    let error = match code {
        exit_code::SUCCESS => return Ok(()),
        exit_code::CANCELLED => ControllerError::cancelled(state),
        _ => ControllerError::failed(state),
    };
    Err(error.hint("once the cause is corrected, the same command goes on, in this folder"))
}

pub(crate) async fn run(args: args::RecoverHome) -> Result<u8, ControllerError> {
    let (frontend, verbose) = (frontend::plain(), args.detail.verbose);
    let (has_folder, options) = (
        RecoveryState::has_folder(args.repository.is_some())?,
        RecoverOptions {
            signer: args.signer,
            night: args.night,
            accept: args.accept,
            without: args.without,
            replace: args.replace,
        },
    );
    if !prompts::can_ask() {
        return Err(ControllerError::usage("a recovery needs answers, and there is no terminal"));
    }
    if let Some(address) = args.repository.filter(|_| !has_folder) {
        let reader = RepositoryReader::new(&address, args.via.as_deref(), &frontend).await?;
        if reader.lacks_restic
            && (args.via.is_some() || frontend.agrees("This computer needs restic. Install it?", true)?)
        {
            let install = Setup { session: reader.install.session.copy(), file: reader.install.file.clone() };
            must(run_part(install, verbose).await?, "restic isn't installed")?;
        }
        reader.write_folder(&options, &frontend).await?;
    }
    let mut state = RecoveryState::load()?;
    heading("Your home");
    state.overview().iter().for_each(|line| print(&Width::of(&std::io::stdout()).wrap(line, 13)));
    state.ask_for_machines(&frontend).await?;
    let runs = state.runs(&options, &frontend)?;

    heading("Access to the repositories");
    for scheme in Scheme::of_inventory()? {
        if let Some(setup) = access::prepare(scheme, &state.lost, &frontend).await? {
            must(run_part(setup, verbose).await?, "nothing is restored yet")?;
        }
    }
    for RecoveryRun { title, request, host } in runs {
        heading(&title);
        let session =
            host.iter().fold(session::prepare(&request, &frontend).await?, |session, host| session.only_on(host));
        must(
            run_asking(Setup { session, file: request.file }, verbose).await?,
            &format!("{title} isn't back, and no job is set up"),
        )?;
        if let Some(host) = &host {
            state.follow_host_key(host, &frontend).await?;
        }
    }

    heading("The data are back. Now for the nights");
    let programs = [args.program, vec![std::env::current_exe().map_err(ControllerError::internal)?]].concat();
    let unprotected = "the data are back, but their nightly backup isn't";
    if let Some(nights) = state.nights(&frontend)? {
        must(schedule_jobs(nights, &programs).await?, unprotected)?;
        for setup in Backups::of(Path::new("."), None, &frontend).await?.save(None, &[], &frontend).await? {
            must(run_asking(setup, verbose).await?, unprotected)?;
        }
        must(keep_home(&Scheme::of_inventory()?).await?, "the repositories still describe the old machines")?;
        status::refresh(Path::new("."), &frontend).await?;
        if let Some(scheme) = Scheme::of_inventory()?.first() {
            show_recover_commands(*scheme).await?;
        }
        print("recovered, saved and scheduled");
    } else {
        hint(
            "your jobs aren't known here, so they are set up anew. Name the repository and the password that you had. \
             A runbook that is written now lacks your edits, such as `exclude` and `keep`",
        );
        must(set_up_all(backups::schemes(&frontend)?, &programs, verbose).await?, unprotected)?;
    }
    state.finish().map(|()| exit_code::SUCCESS)
}

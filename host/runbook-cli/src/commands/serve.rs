//! `runbook serve`, and the process of one of its tasks.

use runbook_controller::error::ControllerError;
use runbook_model::exit_code;
use runbook_serve::{Server, ServerOptions};

use crate::args;
use crate::display::{print, status};

/// Prints the link, and serves until the process is ended.
pub(crate) async fn run(args: args::Serve) -> Result<u8, ControllerError> {
    let args::Serve { folder, listen, read_only: is_read_only, url, behind_proxy: is_behind_proxy, .. } = args;
    let tls = args.tls_cert.zip(args.tls_key);
    let server = Server::bind(ServerOptions { folder, listen, url, tls, is_behind_proxy, is_read_only }).await?;
    status(match is_read_only {
        true => "Open this link. Whoever has it can read your status and your runs:",
        false => "Open this link. Whoever has it can run your runbooks, so keep it to yourself:",
    });
    print(&server.link());
    status("Ctrl-C ends the server. Runs go on without it.");
    match server.run().await {}
}

/// Carries out a task, or waits for tasks.
pub(crate) async fn task(args: &args::ServeTask) -> Result<u8, ControllerError> {
    if args.wait {
        let say = |run: &str| status(&format!("the run {run} goes on; leave the stick in until it has ended"));
        runbook_serve::wait_for_runs(&args.folder, say).await?;
    } else {
        runbook_serve::work(&args.folder).await?;
    }
    Ok(exit_code::SUCCESS)
}

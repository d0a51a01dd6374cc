//! `runbook plugin`, with one module for each subcommand.

mod build;
mod doc;
mod inspect;
mod new;
mod page;
mod record;
pub(super) mod test;
mod verify;

use runbook_controller::error::ControllerError;

use crate::args;

/// Runs a subcommand.
pub(crate) async fn run(command: args::Plugin) -> Result<u8, ControllerError> {
    match command {
        args::Plugin::Inspect(args) => inspect::run(&args),
        args::Plugin::New(args) => new::run(&args),
        args::Plugin::Build(args) => build::run(&args).await,
        args::Plugin::Test(args) => test::run(&args).await,
        args::Plugin::Doc(args) => doc::run(&args).await,
        args::Plugin::Record(args) => record::run(&args),
        args::Plugin::Verify(args) => verify::run(&args).await,
    }
}

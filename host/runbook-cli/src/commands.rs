//! One module for each command.

mod backups;
mod bundle;
mod description;
mod done;
mod drift;
mod exec;
mod explain;
mod grant;
mod init;
mod inspect;
mod new;
mod next;
mod pack;
mod plan;
mod plugin;
mod print;
mod ready;
mod recover;
mod rehearse;
mod replay;
mod report;
mod resolve;
mod resume;
mod review;
mod runs;
mod schedule;
mod schema;
mod serve;
mod show;
mod status;
mod undo;
mod unseal;
mod update;
mod validate;

use runbook_controller::error::ControllerError;

use crate::args::{Args, Command};

/// Runs a command, and returns its exit code.
pub(crate) async fn run(args: Args) -> Result<u8, ControllerError> {
    match args.command {
        Command::Exec(args) => exec::run(args).await,
        Command::Plan(args) => plan::run(args).await,
        Command::Resume(args) => resume::run(args).await,
        Command::Undo(args) => undo::run(args).await,
        Command::Next(args) => next::run(&args),
        Command::Done(args) => done::run(args).await,
        Command::Resolve(args) => resolve::run(args).await,
        Command::Validate(args) => validate::run(&args),
        Command::Init(args) => init::run(args).await,
        Command::Backup(args) => Box::pin(backups::save(args)).await,
        Command::Snapshots(args) => Box::pin(backups::list(args)).await,
        Command::Restore(args) => Box::pin(backups::restore(args)).await,
        Command::Recover(args) => Box::pin(recover::run(args)).await,
        Command::Inspect(args) => inspect::run(args).await,
        Command::New(args) => new::run(&args),
        Command::Update(args) => update::run(&args),
        Command::Explain(args) => explain::run(&args),
        Command::Schema(args) => schema::run(&args),
        Command::Runs(args) => runs::run(&args),
        Command::Show(args) => show::run(&args),
        Command::Replay(args) => replay::run(args).await,
        Command::Report(args) => report::run(&args),
        Command::Serve(args) => serve::run(args).await,
        Command::ServeTask(args) => serve::task(&args).await,
        Command::Plugin(command) => plugin::run(command).await,
        Command::Pack(command) => pack::run(command).await,
        Command::Grant(args) => grant::run(&args),
        Command::Ready(args) => ready::run(args).await,
        Command::Status(args) => status::run(&args).await,
        Command::Rehearse(args) => rehearse::run(args).await,
        Command::Drift(args) => drift::run(args).await,
        Command::Schedule(args) => schedule::run(&args).await,
        Command::Print(args) => print::run(&args).await,
        Command::Bundle(args) => bundle::run(args).await,
        Command::Unseal(args) => unseal::run(&args),
    }
}

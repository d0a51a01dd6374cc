//! One file for each command.

mod bundle;
mod drift;
mod drill;
mod exec;
mod explain;
mod grant;
mod init;
mod new;
mod notify;
mod opened;
mod pack;
mod person;
mod plugin;
mod print;
mod prune;
mod ready;
mod rehearse;
mod replay;
mod report;
mod resume;
mod runs;
mod schedule;
mod schema;
mod undo;
mod validate;

use crate::args::{Args, Command};
use crate::error::CliError;

/// Runs a command; gives the exit code.
pub(crate) async fn run(args: Args) -> Result<u8, CliError> {
    match args.command {
        Command::Exec(args) => exec::exec(args).await,
        Command::Plan(args) => exec::plan(args).await,
        Command::Resume(args) => resume::resume(args).await,
        Command::Undo(args) => undo::undo(args).await,
        Command::Next(args) => person::next(&args),
        Command::Done(args) => person::done(args).await,
        Command::Resolve(args) => person::resolve(args).await,
        Command::Validate(args) => validate::run(&args),
        Command::Init(args) => init::run(args).await,
        Command::New(args) => new::run(&args),
        Command::Explain(args) => explain::run(&args),
        Command::Schema(args) => schema::run(&args),
        Command::Runs(args) => runs::list(&args),
        Command::Show(args) => runs::show(&args),
        Command::Replay(args) => replay::replay(args).await,
        Command::Report(args) => report::run(&args),
        Command::Plugin(command) => plugin::run(command).await,
        Command::Pack(command) => pack::run(command).await,
        Command::Grant(args) => grant::run(&args),
        Command::Ready(args) => ready::run(args).await,
        Command::Rehearse(args) => rehearse::run(args).await,
        Command::Drift(args) => drift::run(args).await,
        Command::Schedule(args) => schedule::run(&args).await,
        Command::Print(args) => print::run(&args).await,
        Command::Bundle(args) => bundle::run(args),
        Command::Unseal(args) => bundle::unseal(&args),
    }
}

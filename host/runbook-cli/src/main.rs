//! The `runbook` command.

mod args;
mod asks;
mod backends;
mod catalog;
mod commands;
mod display;
mod elsewhere;
mod error;
mod gate;
mod inputs;
mod launch;
mod locks;
mod looks;
mod prompts;
mod runs_dir;
mod session;
mod signals;
mod standard;

use std::process::ExitCode;

use clap::Parser as _;
use tracing_subscriber::EnvFilter;

#[cfg(target_env = "musl")]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Whose warnings a person sees; RUNBOOK_LOG says otherwise.
const LOG: &str = "error,runbook=warn";

/// Worker threads under `ulimit -v`: malloc reserves 64 MiB of address space for each thread.
const FEW_THREADS: usize = 2;

fn main() -> ExitCode {
    let args = args::Args::parse();
    let filter = EnvFilter::try_from_env("RUNBOOK_LOG").unwrap_or_else(|_| EnvFilter::new(LOG));
    tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr).without_time().init();
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    if runbook_plugins::address_space_limit().is_some() {
        builder.worker_threads(FEW_THREADS);
    }
    let runtime = match builder.enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => return error::report(&error::CliError::internal(error)),
    };
    let result = runtime.block_on(commands::run(args));
    // Nothing that still waits for a dead host may keep the terminal.
    runtime.shutdown_background();
    // Nor may a question that nobody waits for.
    prompts::show_typing();
    match result {
        Ok(code) => ExitCode::from(code),
        Err(error) => error::report(&error),
    }
}

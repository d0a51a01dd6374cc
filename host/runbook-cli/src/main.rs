//! The `runbook` command. It parses arguments, prompts and prints; `runbook-controller` does the work.

mod args;
mod commands;
mod display;
mod echo;
mod error;
mod frontend;
mod options;
mod prompts;
mod signals;

use std::process::ExitCode;

use clap::Parser as _;
use runbook_controller::error::ControllerError;
#[cfg(test)]
use runbook_debug_files as _;
use tracing_subscriber::EnvFilter;

#[cfg(target_env = "musl")]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The default log filter. `RUNBOOK_LOG` overrides it.
const LOG_FILTER: &str = "error,runbook=warn";

/// The number of worker threads under `ulimit -v`, because malloc reserves 64 MiB of address space for each thread.
const FEW_THREADS: usize = 2;

fn main() -> ExitCode {
    match runbook_embedded::load() {
        Ok(files) => runbook_controller::embedded::provide(files),
        Err(error) => return error::end_with(&ControllerError::usage(error)),
    }
    let args = args::Args::parse();
    let filter = EnvFilter::try_from_env("RUNBOOK_LOG").unwrap_or_else(|_| EnvFilter::new(LOG_FILTER));
    tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr).without_time().init();

    let mut builder = tokio::runtime::Builder::new_multi_thread();
    if runbook_plugins::address_space_limit().is_some() {
        builder.worker_threads(FEW_THREADS);
    }
    let runtime = match builder.enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => return error::end_with(&ControllerError::internal(error)),
    };

    let result = runtime.block_on(commands::run(args));
    // Tasks that still wait for a dead host must not keep the program from exiting.
    runtime.shutdown_background();
    // An abandoned password prompt must not leave the terminal's echo off.
    echo::restore();
    match result {
        Ok(code) => ExitCode::from(code),
        Err(error) => error::end_with(&error),
    }
}

//! `runbook rehearse`: the same runbook on throw-away machines, in a network from which nothing else can be reached.
//!
//! The command runs twice. Outside, it makes the machines and deletes them; inside of their network, it carries the runbook out.

mod copied;
mod house;
mod machines;
mod owner;

use std::io::IsTerminal as _;
use std::path::Path;

use runbook_model::exit_code;
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::Command;
use tokio::signal::unix::{SignalKind, signal};

use self::house::House;
use self::machines::Machines;
use crate::args::{self, Runner};
use crate::commands::exec::{How, begin};
use crate::commands::report;
use crate::display::{hint, print};
use crate::error::CliError;
use crate::runs_dir;
use crate::session::{self, ReadOp, Selection, Session};
use crate::signals::asked_to_end;

/// The file that tells the inner program who stands for whom.
const HOUSE: &str = "house.json";

/// Practises a runbook.
pub(crate) async fn run(args: args::Rehearse) -> Result<u8, CliError> {
    match &args.inside {
        Some(folder) => inside(&args, folder).await,
        None => outside(args).await,
    }
}

async fn outside(args: args::Rehearse) -> Result<u8, CliError> {
    let rehearsed = rehearse(&args).await;
    // Also where it failed: root has made something by then.
    let given_back = owner::give_back();
    let code = rehearsed?;
    given_back.map(|()| code)
}

async fn rehearse(args: &args::Rehearse) -> Result<u8, CliError> {
    let file = &args.given.file;
    let loaded = session::load(file, ReadOp::Yes)?;
    // What can't be rehearsed is said before anything is made.
    house::steps(&loaded.runbook)?;
    let rehearse = loaded.runbook.rehearse.clone().unwrap_or_default();
    let runner = Runner::choose(args.with);
    machines::can_be_made(runner, &rehearse)?;
    let mut given = house::inputs(&loaded.runbook, &args.given.vars);
    if !rehearse.copy.is_empty() {
        given = house::with_logins(&loaded.runbook, given)?;
    }
    let home = loaded.home.clone();
    let session = session::prepare_given(loaded, &given, Selection::default(), file).await?;
    let hosts = || session.inventory.hosts.values();
    let inputs = house::in_words(&session.runbook, &session.inputs.values);
    let mut house = House { home, inputs, containers: rehearse.containers, ..House::of(hosts()) };
    if rehearse.internet {
        house.open(hosts()).await?;
    }
    let root = machines::root(args.root.as_deref(), &rehearse.packages).await?;
    let mut machines = Machines::prepare(&mut house, runner)?;
    let made = tokio::select! {
        biased;
        // The machines are deleted before the program ends.
        () = asked_to_end() => {
            Err(CliError { code: exit_code::CANCELLED, ..CliError::usage("cancelled; nothing was practised") })
        }
        made = make(session, &rehearse.copy, &root, &mut machines, &mut house) => made,
    };
    let code = match made {
        Ok(()) => practise(args, &machines, &house).await,
        Err(error) => Err(error),
    };
    let deleted = machines.end().await;
    let code = code?;
    deleted.map(|()| code)
}

/// Makes the machines, with what is copied from the real hosts.
async fn make(
    session: Session,
    copy: &[String],
    root: &str,
    machines: &mut Machines,
    house: &mut House,
) -> Result<(), CliError> {
    if !copy.is_empty() {
        copied::from_the_real_hosts(session, copy, &machines.folder).await;
    }
    machines.start(house, root).await?;
    let text = serde_json::to_vec(house).map_err(CliError::internal)?;
    runs_dir::write_private(&machines.folder.join(HOUSE), &text).map_err(CliError::internal)
}

async fn practise(args: &args::Rehearse, machines: &Machines, house: &House) -> Result<u8, CliError> {
    let code = again_inside(args, machines).await?;
    if args.keep && std::io::stdin().is_terminal() {
        hint(&format!("to log in: {}", machines.login(house)));
        hint("press Enter to delete the machines");
        tokio::select! {
            _ = tokio::task::spawn_blocking(|| std::io::stdin().read_line(&mut String::new())) => {}
            () = asked_to_end() => {}
        }
    }
    Ok(code)
}

/// Lets the real receipts count in the rehearsal, where `copy` brings along what they are proofs of.
fn lend_receipts(state: &Path, rehearsals: &Path) -> std::io::Result<()> {
    let (real, lent) = (state.join("receipts.jsonl"), rehearsals.join("runbook/receipts.jsonl"));
    match std::fs::read(real) {
        Ok(text) => runs_dir::write_private(&lent, &text),
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error),
        // Those of an earlier rehearsal prove nothing.
        Err(_) if lent.exists() => std::fs::remove_file(lent),
        Err(_) => Ok(()),
    }
}

/// Runs this command again, where only the machines can be reached.
async fn again_inside(args: &args::Rehearse, machines: &Machines) -> Result<u8, CliError> {
    let program = std::env::current_exe().map_err(CliError::internal)?;
    let mut command = Command::new("nsenter");
    command.arg(format!("--net=/run/netns/{}", machines.network()));
    // With the internet, names are looked up where the machines do it.
    let names = machines.folder.join("resolv.conf");
    if names.exists() {
        let script = "mount --bind \"$0\" /etc/resolv.conf; exec \"$@\"";
        command.args(["unshare", "--mount", "sh", "-c", script]).arg(names);
    }
    command.arg(program);
    command.arg("rehearse").arg(&args.given.file).arg("--inside").arg(&machines.folder);
    if args.yes {
        command.arg("--yes");
    }
    for approved in &args.approve {
        command.arg("--approve").arg(approved);
    }
    if let Some(page) = &args.html {
        command.arg("--html").arg(page);
    }
    // Its runs are none of the real ones, and the ways to the real hosts in ~/.ssh/config lead to no machine.
    let state = runs_dir::state()?;
    let rehearsals = state.join("rehearsals");
    lend_receipts(&state, &rehearsals).map_err(|error| CliError::internal(format!("receipts: {error}")))?;
    command.env("XDG_STATE_HOME", rehearsals).env("HOME", &machines.folder);
    for (name, folder) in [
        ("XDG_CACHE_HOME", runs_dir::machines()?.parent().map(Path::to_path_buf)),
        ("XDG_CONFIG_HOME", Some(runs_dir::config()?)),
        ("XDG_DATA_HOME", Some(runs_dir::data()?)),
    ] {
        if let Some(folder) = folder.as_deref().and_then(Path::parent) {
            command.env(name, folder);
        }
    }
    command.env_remove("SSH_AUTH_SOCK");
    // Ctrl-C and a closed terminal reach the inner program, too, which then ends by itself.
    let mut terminate = signal(SignalKind::terminate()).map_err(CliError::internal)?;
    let mut child = command.spawn().map_err(|error| CliError::internal(format!("nsenter: {error}")))?;
    let status = loop {
        tokio::select! {
            status = child.wait() => break status.map_err(CliError::internal)?,
            _ = terminate.recv() => {
                if let Some(pid) = child.id().and_then(|id| i32::try_from(id).ok()).and_then(Pid::from_raw) {
                    let _ = kill_process(pid, Signal::TERM);
                }
            }
        }
    };
    // Without a code, a signal has ended it.
    Ok(status.code().map_or(exit_code::CANCELLED, |code| u8::try_from(code).unwrap_or(exit_code::INTERNAL)))
}

async fn inside(args: &args::Rehearse, folder: &Path) -> Result<u8, CliError> {
    let text = std::fs::read(folder.join(HOUSE)).map_err(CliError::internal)?;
    let house: House = serde_json::from_slice(&text).map_err(CliError::internal)?;
    machines::are_up(&house, folder).await?;
    // Its files were looked at outside.
    let mut loaded = session::load(&args.given.file, ReadOp::No)?;
    loaded.home.clone_from(&house.home);
    let selection = Selection { only: house::steps(&loaded.runbook)?, from: None };
    let mut given = house::inputs(&loaded.runbook, &[]);
    given.given.clone_from(&house.inputs);
    house.take_over(&mut loaded.runbook);
    let session = session::prepare_given(loaded, &given, selection, &args.given.file).await?;
    let run = runs_dir::new_name(&session.runbook.name);
    let how = How { yes: args.yes, approve: args.approve.clone(), ..How::default() };
    let code = begin(session, run.clone(), &args.given.file, how).await?;
    if let Some(page) = &args.html {
        report::save_page(&run, page)?;
        owner::give(page)?;
        print(&format!("report: {}", page.display()));
    }
    Ok(code)
}

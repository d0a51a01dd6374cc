//! `runbook init`.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use runbook_controller::error::ControllerError;
use runbook_controller::init::backups::{self, Nights};
use runbook_controller::init::{self, HostReport, Scheme, access, system};
use runbook_controller::recoveries::{CopyEvent, Recovery};
use runbook_model::exit_code;

use super::exec::run_part;
use super::schedule;
use crate::display::{Styles, Width, hint, print, print_coverage, safe, status};
use crate::{args, error, frontend, prompts};

/// The advice after each failure of the backup's setup.
const AGAIN: &str = "once the cause is corrected, `runbook init --backups` goes on";

/// Writes a first inventory and runbook. Then it sets up the nightly backup, or else shows their plan.
pub(crate) async fn run(args: args::Init) -> Result<u8, ControllerError> {
    use init::{INVENTORY_FILE, RUNBOOK_FILE};

    let (frontend, verbose) = (frontend::plain(), args.detail.verbose);
    let programs = [args.program, vec![std::env::current_exe().map_err(ControllerError::internal)?]].concat();
    if args.access {
        return set_up_access(verbose).await;
    }
    if !args.system.is_empty() && prompts::can_ask() && !system::add(&args.system, &frontend)? {
        return Ok(exit_code::CANCELLED);
    }
    if args.backups || !args.system.is_empty() {
        return set_up_all(backups::schemes(&frontend)?, &programs, verbose).await;
    }

    let asks = !args.yes && prompts::can_ask();
    let hosts = init::write_files(args.ansible, asks.then_some(&pick as init::Picker<'_>), &frontend).await?;
    show_hosts(&hosts);
    print(&format!("wrote {INVENTORY_FILE}: your machines\nwrote {RUNBOOK_FILE}: a runbook that looks at them\n"));
    show_recoveries(&hosts);
    if asks {
        system::offer(&hosts, &frontend)?;
    }

    let mut agreed = Vec::new();
    for scheme in Scheme::of_inventory()? {
        if asks && frontend.agrees(&format!("Set up a nightly backup of {} now?", scheme.subject()), true)? {
            agreed.push(scheme);
        } else {
            print(&format!("`runbook init --backups` sets up a nightly backup of {}\n", scheme.subject()));
        }
    }
    if !agreed.is_empty() {
        return set_up_all(agreed, &programs, verbose).await.map_err(|error| error.hint(AGAIN));
    }
    let inputs = args::Inputs::of(RUNBOOK_FILE);
    super::plan::run(args::Plan { inputs, detailed_exitcode: false, show_private: false, detail: args.detail }).await
}

fn show_hosts(hosts: &[HostReport]) {
    let width = hosts.iter().map(|host| host.name.chars().count()).max().unwrap_or_default();
    for HostReport { name, software, .. } in hosts {
        let found = match software {
            Ok(all) if all.is_empty() => "lets you in".to_owned(),
            Ok(all) => format!("runs {}", all.iter().map(|it| it.name).collect::<Vec<_>>().join(", ")),
            Err(why) => format!("wasn't reached, so it has no labels: {}", safe(why)),
        };
        print(&Width::of(&std::io::stdout()).wrap(&format!("{:width$}  {found}", safe(name)), width + 2));
    }
}

fn show_recoveries(hosts: &[HostReport]) {
    let software = hosts.iter().flat_map(|host| host.software.iter().flatten());
    let names: Vec<&str> = software.flat_map(|software| software.recoveries).copied().collect();
    let first_of_each = names.iter().enumerate().filter(|(at, name)| !names[..*at].contains(name));
    let fitting: Vec<&Recovery> = first_of_each.filter_map(|(_, name)| Recovery::find(name).ok()).collect();
    if !fitting.is_empty() {
        print("These recoveries fit. `runbook new --from NAME` writes one:");
        super::new::list(&fitting);
        print("");
    }
}

pub(super) fn heading(text: &str) {
    let bold = Styles::BOLD;
    print(&format!("\n{bold}{text}{bold:#}"));
}

async fn run_file(file: &str, vars: Vec<(String, String)>, verbose: bool) -> Result<u8, ControllerError> {
    run_part(init::installed::prepare_run(Path::new(file), vars, &frontend::plain()).await?, verbose).await
}

/// Lets the saved hosts log in to the servers of their repositories.
async fn set_up_access(verbose: bool) -> Result<u8, ControllerError> {
    let mut schemes = Scheme::of_inventory()?;
    schemes.retain(|scheme| Path::new(&scheme.restore()).exists() || Path::new(scheme.save()).exists());
    let mut worst = None;
    for scheme in if schemes.is_empty() { vec![Scheme::Hosts] } else { schemes } {
        if let Some(setup) = access::prepare(scheme, &scheme.hosts(), &frontend::plain()).await? {
            worst = worst.max(Some(run_part(setup, verbose).await?));
        }
    }
    if runbook_controller::schedule::installed_jobs(Path::new(".")).is_ok_and(|jobs| !jobs.is_empty()) {
        hint("after the recovery, `runbook schedule --update` lets the nightly jobs reach the new machine");
    }
    worst.ok_or_else(|| ControllerError::usage("there is no access to set up"))
}

/// Sets up one backup after the other. A failure doesn't keep the others from theirs.
pub(super) async fn set_up_all(
    schemes: Vec<Scheme>,
    programs: &[PathBuf],
    verbose: bool,
) -> Result<u8, ControllerError> {
    let report = |event: CopyEvent<'_>| match event {
        CopyEvent::WroteRunbook(file) => print(&format!("wrote {file}")),
        CopyEvent::Kept(file) => print(&format!("kept {file}, which is there already")),
        _ => {}
    };
    let announce = |scheme: &&Scheme| {
        if schemes.len() > 1 {
            heading(&format!("The backup of {}", scheme.subject()));
        }
    };
    for scheme in schemes.iter().inspect(announce) {
        backups::ask_and_write(*scheme, &frontend::plain(), &report).await?;
    }
    backups::ask_about_other_hosts(&frontend::plain())?;

    let mut unfinished = Vec::new();
    for scheme in schemes.iter().inspect(announce) {
        match set_up_backup(*scheme, programs, verbose).await? {
            exit_code::SUCCESS => {}
            exit_code::CANCELLED => return Ok(exit_code::CANCELLED),
            code => unfinished.push((code, scheme.subject())),
        }
    }
    for (_, subject) in unfinished.iter().filter(|_| schemes.len() > 1) {
        print(&format!("the backup of {subject} isn't complete"));
    }
    Ok(unfinished.first().map_or(exit_code::SUCCESS, |(code, _)| *code))
}

/// Goes from an inventory to a backup that is proven and scheduled.
async fn set_up_backup(scheme: Scheme, programs: &[PathBuf], verbose: bool) -> Result<u8, ControllerError> {
    let frontend = frontend::plain();
    let stop = |code: u8, state: &str| {
        hint(AGAIN);
        print(state);
        Ok(code)
    };
    if let Some(setup) = access::prepare(scheme, &scheme.hosts(), &frontend).await? {
        heading("Access to the repository");
        match run_part(setup, verbose).await? {
            exit_code::SUCCESS => {}
            code => return stop(code, "there is no backup yet"),
        }
    }
    heading("The first backup");
    match save_once(scheme, verbose).await? {
        exit_code::SUCCESS => {}
        code => return stop(code, "this backup isn't complete"),
    }
    // In a folder that has had a test restore, the next one is of the second copy.
    let upkeep = check_and_copy(scheme, verbose).await?;
    if upkeep == exit_code::CANCELLED {
        return stop(upkeep, "saved once, but not scheduled");
    }
    let (mut proof, mut unproven) = (exit_code::SUCCESS, Vec::new());
    for file in scheme.proofs() {
        heading("A test restore, in a sandbox");
        match run_file(file, Vec::new(), verbose).await? {
            exit_code::SUCCESS => continue,
            exit_code::CANCELLED => return stop(exit_code::CANCELLED, "saved once, but neither proven nor scheduled"),
            code => proof = code,
        }
        unproven.push(PathBuf::from(file));
    }

    // A backup that isn't proven is still better than none.
    heading("Every night");
    let (is_proven, nights) =
        (proof == exit_code::SUCCESS, backups::ask_for_nights(scheme, programs, &frontend).await?);
    let scheduled = match nights {
        Some(mut nights) => {
            nights.retain(|(_, job)| !unproven.contains(&job.file));
            Some(schedule_jobs(nights, programs).await?)
        }
        None => None,
    };
    let kept = keep_home(&[scheme]).await?;
    match (is_proven, scheduled) {
        (_, Some(code)) if code != exit_code::SUCCESS => return stop(code, "saved once, but not all is scheduled"),
        (false, None) => return stop(proof, "saved once, but neither proven nor scheduled"),
        (false, Some(_)) => return stop(proof, "saved and scheduled, but the test restore failed"),
        (true, _) if upkeep != exit_code::SUCCESS => {
            return stop(upkeep, "saved, but its check or its second copy failed");
        }
        (true, _) if kept != exit_code::SUCCESS => return stop(kept, "saved, but without the runbooks"),
        (true, _) => runbook_controller::status::refresh(Path::new("."), &frontend).await?,
    }
    show_recover_commands(scheme).await?;
    print(match (!scheme.proofs().is_empty(), scheduled.is_some()) {
        (true, true) => "saved, proven and scheduled",
        (true, false) => "saved and proven, but not scheduled",
        (false, true) => "saved and scheduled",
        (false, false) => "saved, but not scheduled",
    });
    Ok(exit_code::SUCCESS)
}

/// Makes the first backup, shows what it has of each host, and asks about the rest. Returns the exit code.
async fn save_once(scheme: Scheme, verbose: bool) -> Result<u8, ControllerError> {
    for file in scheme.saves() {
        match run_file(file, Vec::new(), verbose).await? {
            exit_code::SUCCESS => {}
            code => return Ok(code),
        }
    }
    if scheme != Scheme::Hosts {
        return Ok(exit_code::SUCCESS);
    }
    let found = runbook_controller::status::gather(Path::new("."))?;
    print_coverage(&found);
    match &system::ask_about_gaps(&found.coverage, &frontend::plain())?[..] {
        [] => Ok(exit_code::SUCCESS),
        paths => {
            run_file(system::SAVE, vec![("include_paths".to_owned(), serde_json::json!(paths).to_string())], verbose)
                .await
        }
    }
}

/// Stores the folder's inventory, runbooks and schedules in the repositories of these schemes. Returns the exit code.
pub(super) async fn keep_home(schemes: &[Scheme]) -> Result<u8, ControllerError> {
    let mut worst = exit_code::SUCCESS;
    for scheme in schemes {
        if let Some(setup) = init::home::prepare_keeping(*scheme, &frontend::plain()).await? {
            worst = worst.max(run_part(setup, false).await?);
        }
    }
    Ok(worst)
}

pub(super) async fn show_recover_commands(scheme: Scheme) -> Result<(), ControllerError> {
    let file = scheme.restore();
    heading("For the day when this computer is gone, too");
    print(&format!("  runbook print {file} --html dr.html\n  runbook bundle {file} /media/stick/dr --secrets\n"));
    let commands = init::home::commands(scheme, &frontend::plain()).await?;
    if !commands.is_empty() {
        print(&format!("Keep this with your password. The sheet has it, too:\n  {}\n", commands.join("\n  ")));
    }
    Ok(())
}

/// Checks the repository for the first time, and makes its second copy. Returns the exit code.
async fn check_and_copy(scheme: Scheme, verbose: bool) -> Result<u8, ControllerError> {
    for (title, file) in [("A check of the repository", scheme.check()), ("The second copy", scheme.second_copy())] {
        let Some(file) = file else { continue };
        heading(title);
        match run_file(&file, Vec::new(), verbose).await? {
            exit_code::SUCCESS => {}
            code => return Ok(code),
        }
    }
    let Err(failure) = access::try_copy(scheme, &frontend::plain()).await else { return Ok(exit_code::SUCCESS) };
    error::report(&failure);
    Ok(error::code_of(&failure))
}

pub(super) async fn schedule_jobs(nights: Nights, programs: &[PathBuf]) -> Result<u8, ControllerError> {
    let mut trusted = BTreeSet::new();
    for (host, mut job) in nights {
        // The user is asked once for each machine.
        let is_stored_already = job.store_secrets;
        job.store_secrets |= trusted.contains(&host);
        let (code, has_stored) = match &host {
            Some(host) => schedule::install(&job, host, programs).await?,
            None => (exit_code::SUCCESS, schedule::write(&job, None, true).await?),
        };
        if code != exit_code::SUCCESS {
            return Ok(code);
        }
        trusted.extend((has_stored && !is_stored_already).then_some(host));
    }
    Ok(exit_code::SUCCESS)
}

/// Asks which of the names to keep, until the answer is valid. An empty answer keeps all.
fn pick(title: &str, names: &[&str]) -> Result<Vec<String>, ControllerError> {
    let question = format!("{title}, with blanks between them, or none [{}]: ", names.join(" "));
    loop {
        let answer = frontend::plain().ask(&question)?;
        let words: Vec<&str> = answer.split([' ', ',']).filter(|word| !word.is_empty()).collect();
        match words[..] {
            [] => return Ok(names.iter().map(|name| (*name).to_owned()).collect()),
            ["none"] => return Ok(Vec::new()),
            _ => {}
        }
        match words.iter().find(|word| !names.contains(word)) {
            Some(unknown) => status(&format!("{unknown} isn't among them.")),
            None => return Ok(words.into_iter().map(str::to_owned).collect()),
        }
    }
}

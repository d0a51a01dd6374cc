//! `runbook init`.

use runbook_controller::error::ControllerError;
use runbook_controller::init::backups::{self, Nights};
use runbook_controller::init::{self, HostReport};
use runbook_controller::recoveries::{CopyEvent, Recovery};
use runbook_controller::session::{self, SessionRequest};
use runbook_controller::setup::Setup;
use runbook_model::exit_code;

use super::exec::run_part;
use super::schedule;
use crate::display::{Styles, Width, hint, print, safe, status};
use crate::{args, frontend, prompts};

/// The advice after each failure of the backup's setup.
const AGAIN: &str = "once the cause is corrected, `runbook init --backups` goes on";

/// Writes a first inventory and runbook. Then it sets up the nightly backup, or else shows their plan.
pub(crate) async fn run(args: args::Init) -> Result<u8, ControllerError> {
    use init::{INVENTORY_FILE, RUNBOOK_FILE};

    let (frontend, verbose) = (frontend::plain(), args.detail.verbose);
    if args.access {
        let setup = backups::access(&frontend).await?;
        return run_part(setup.ok_or_else(|| ControllerError::usage("there is no access to set up"))?, verbose).await;
    }
    if args.backups {
        return set_up_backups(verbose).await;
    }

    let asks = !args.yes && prompts::can_ask();
    let hosts = init::write_files(args.ansible, asks.then_some(&pick as init::Picker<'_>), &frontend).await?;
    show_hosts(&hosts);
    print(&format!("wrote {INVENTORY_FILE}: your machines\nwrote {RUNBOOK_FILE}: a runbook that looks at them\n"));
    show_recoveries(&hosts);

    let docker: Vec<&str> = hosts.iter().filter(|host| host.runs_docker()).map(|host| host.name.as_str()).collect();
    if !docker.is_empty() {
        if asks && frontend.agrees(&format!("Set up a nightly backup of {} now?", docker.join(", ")), true)? {
            return set_up_backups(verbose).await.map_err(|error| error.hint(AGAIN));
        }
        print("`runbook init --backups` sets up a nightly backup of the Docker hosts\n");
    }
    let inputs = args::Inputs::of(RUNBOOK_FILE);
    super::plan::run(args::Plan { inputs, detailed_exitcode: false, show_private: false, detail: args.detail }).await
}

fn show_hosts(hosts: &[HostReport]) {
    let width = hosts.iter().map(|host| host.name.chars().count()).max().unwrap_or_default();
    for HostReport { name, software } in hosts {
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

fn heading(text: &str) {
    let bold = Styles::BOLD;
    print(&format!("\n{bold}{text}{bold:#}"));
}

async fn run_file(file: &str, verbose: bool) -> Result<u8, ControllerError> {
    let request = SessionRequest { file: file.into(), ..SessionRequest::default() };
    run_part(Setup { session: session::prepare(&request, &frontend::plain()).await?, file: request.file }, verbose)
        .await
}

/// Goes from an inventory to a backup that is proven and scheduled.
async fn set_up_backups(verbose: bool) -> Result<u8, ControllerError> {
    let frontend = frontend::plain();
    let stop = |code: u8, state: &str| {
        hint(AGAIN);
        print(state);
        Ok(code)
    };
    let report = |event: CopyEvent<'_>| match event {
        CopyEvent::WroteRunbook(file) => print(&format!("wrote {file}")),
        CopyEvent::Kept(file) => print(&format!("kept {file}, which is there already")),
        _ => {}
    };
    backups::ask_and_write(&frontend, &report).await?;

    if let Some(setup) = backups::access(&frontend).await? {
        heading("Access to the repository");
        match run_part(setup, verbose).await? {
            exit_code::SUCCESS => {}
            code => return stop(code, "there is no backup yet"),
        }
    }
    heading("The first backup");
    match run_file(backups::SAVE, verbose).await? {
        exit_code::SUCCESS => {}
        code => return stop(code, "there is no complete backup yet"),
    }
    heading("A test restore, in a sandbox");
    let proof = run_file(backups::PROVE, verbose).await?;
    if proof == exit_code::CANCELLED {
        return stop(proof, "saved once, but neither proven nor scheduled");
    }

    // A backup that isn't proven is still better than none.
    heading("Every night");
    let (is_proven, nights) = (proof == exit_code::SUCCESS, backups::ask_for_nights(&frontend).await?);
    let scheduled = match nights {
        Some(nights) => Some(schedule_jobs(nights, is_proven).await?),
        None => None,
    };
    match (is_proven, scheduled) {
        (_, Some(code)) if code != exit_code::SUCCESS => return stop(code, "saved once, but not all is scheduled"),
        (false, None) => return stop(proof, "saved once, but neither proven nor scheduled"),
        (false, Some(_)) => return stop(proof, "saved and scheduled, but the test restore failed"),
        (true, _) => {}
    }
    let file = backups::RESTORE;
    heading("For the day when this computer is gone, too");
    print(&format!("  runbook print {file} --html dr.html\n  runbook bundle {file} /media/stick/dr --secrets\n"));
    print(if scheduled.is_some() { "saved, proven and scheduled" } else { "saved and proven, but not scheduled" });
    Ok(exit_code::SUCCESS)
}

async fn schedule_jobs(Nights { host, save, prove }: Nights, is_proven: bool) -> Result<u8, ControllerError> {
    let mut has_agreed = false;
    for mut job in [save].into_iter().chain(is_proven.then_some(prove)) {
        // Both jobs need the same secrets, so the user is asked once.
        job.store_secrets = has_agreed;
        let (code, has_stored) = match &host {
            Some(host) => schedule::install(&job, host, &[]).await?,
            None => (exit_code::SUCCESS, schedule::write(&job, None, true).await?),
        };
        if code != exit_code::SUCCESS {
            return Ok(code);
        }
        has_agreed = has_stored;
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

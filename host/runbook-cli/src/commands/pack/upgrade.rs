//! `runbook pack outdated` and `upgrade`.

use runbook_controller::error::ControllerError;
use runbook_controller::packs::{self, Difference, Overruled, PackUser, Sources, Standing};
use runbook_model::exit_code;
use runbook_packs::store::StoredPack;

use super::find::{say, sources};
use crate::commands::{grant, update};
use crate::display::{Styles, hint, print, safe, status};
use crate::{args, prompts};

/// Returns the newest installed version of one pack, or of each.
fn newest_installed(name: Option<&str>) -> Result<Vec<StoredPack>, ControllerError> {
    let mut all = name.map_or_else(packs::list, packs::installed)?;
    all.dedup_by(|older, newer| older.name == newer.name);
    match name {
        Some(name) if all.is_empty() => {
            Err(ControllerError::usage(format!("{} isn't installed", safe(name))).hint("see `runbook pack list`"))
        }
        _ => Ok(all),
    }
}

/// Prints how a pack stands, and returns true if it's known to be current.
fn show_standing(Standing { installed, newer, withdrawn, unknown, .. }: &Standing) -> bool {
    let mut parts = Vec::from_iter(newer.iter().map(|newer| format!("{newer} is out")));
    parts.extend(withdrawn.clone());
    parts.extend(unknown.iter().map(|why| format!("not known: {}", safe(why))));
    let state = if parts.is_empty() { "up to date".to_owned() } else { parts.join("; ") };
    say(&format!("{} {}: {state}", installed.name, installed.version));
    parts.is_empty()
}

/// Lists the installed packs with their newer versions. The exit code is 10 unless all are known to be current.
pub(super) async fn outdated(args: &args::Fetching) -> Result<u8, ControllerError> {
    let (sources, all, mut is_current) = (sources(args).await?, newest_installed(None)?, true);
    if all.is_empty() {
        status("no pack is installed");
    }
    for installed in all {
        let users = PackUser::all(&installed.name)?;
        is_current &= show_standing(&sources.standing(installed.clone()).await);
        for PackUser { file, version, .. } in users.iter().filter(|user| user.version < installed.version) {
            say(&format!("  {} still uses {version}", safe(&file.display().to_string())));
            is_current = false;
        }
    }
    Ok(if is_current { exit_code::SUCCESS } else { exit_code::CHANGES })
}

/// Installs newer versions, and moves the runbooks in the current folder to them.
pub(super) async fn run(args: &args::PackUpgrade) -> Result<u8, ControllerError> {
    let (sources, mut code) = (sources(&args.fetching).await?, exit_code::SUCCESS);
    for installed in newest_installed(args.name.as_deref())? {
        let standing = sources.standing(installed.clone()).await;
        if !show_standing(&standing) && standing.newer.is_none() {
            code = exit_code::CHANGES;
        }
        install_newer(args, &sources, &standing).await?;
        if standing.newer.is_none() && standing.withdrawn.is_some() {
            continue;
        }
        let newest = standing.newer.as_ref().unwrap_or(&installed.version);
        for user in PackUser::all(&installed.name)?.iter().filter(|user| user.version < *newest) {
            // The user has just agreed to the difference from the installed version, and to no other.
            let yes = args.yes || standing.newer.is_some() && user.version == installed.version;
            let (file, signers) = (user.file.clone(), args.fetching.signers.clone());
            let outcome = if user.source.is_none() {
                update::run(&args::UpdateCopy { file, diff: false, prefer: None, from: None, force: false, yes })?
            } else {
                let grant = args::Grant { file: Some(file), yes, allow_older: false, unused: None, signers };
                move_runbook(user, newest, &grant)?
            };
            code = if outcome == exit_code::SUCCESS { code } else { outcome };
        }
    }
    Ok(code)
}

fn move_runbook(user: &PackUser, version: &semver::Version, grant: &args::Grant) -> Result<u8, ControllerError> {
    let file = safe(&user.file.display().to_string());
    if user.move_to(version, &|| grant::run(grant).map(drop))? {
        print(&format!("{file} uses {version} now"));
        return Ok(exit_code::SUCCESS);
    }
    hint(&format!("{file} still uses {}: write {version} under [packs], then `runbook grant {file}`", user.version));
    Ok(exit_code::CHANGES)
}

async fn install_newer(
    args: &args::PackUpgrade,
    sources: &Sources,
    standing: &Standing,
) -> Result<(), ControllerError> {
    let Some((offer, difference)) = sources.upgrade_of(standing).await? else { return Ok(()) };
    let (name, version) = (&offer.pack.config.name, &offer.pack.config.version);
    sources.check(&offer, Overruled::default())?;
    let trusted = sources.signer_of(&offer)?.map_err(|_| {
        ControllerError::refused(format!("{name} {version} is signed by a key that isn't trusted"))
            .hint(format!("`runbook pack show {name}` shows it"))
    })?;
    show_difference(&difference);
    if !args.yes && !prompts::can_ask() {
        return Err(ControllerError::usage("a person has to agree, and there is no terminal; nothing was changed")
            .hint(format!("runbook pack upgrade {name} --yes, when you have read the above")));
    }
    if !args.yes && !prompts::confirm(&format!("Upgrade {name} to {version}?")) {
        return Err(ControllerError::cancelled("not upgraded"));
    }
    packs::install(&trusted, &offer.origin)?;
    print(&format!("installed {name} {version}"));
    Ok(())
}

fn show_difference(Difference { more, fewer, rebuilt, files }: &Difference) {
    let (added, removed) = (Styles::CHANGE, Styles::DIM);
    for line in files.lines() {
        let style = match line.chars().next() {
            Some('+') => added,
            Some('-') => removed,
            _ => anstyle::Style::new(),
        };
        print(&format!("{style}{}{style:#}", safe(line)));
    }
    rebuilt.iter().for_each(|plugin| print(&format!("the plugin {plugin} has new code")));
    if !rebuilt.is_empty() {
        print(if more.is_empty() { "its plugins ask for nothing new" } else { "its plugins ask for more:" });
    }
    for (sign, style, powers) in [('+', added, more), ('-', removed, fewer)] {
        for (plugin, power) in powers {
            say(&format!("{style}{sign} {plugin}/{}{style:#}", safe(&power.to_string())));
        }
    }
}

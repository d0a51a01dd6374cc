//! `runbook update`.

use runbook_controller::error::ControllerError;
use runbook_controller::recoveries::update::{Conflict, Side, Update};
use runbook_model::exit_code;

use super::{grant, review};
use crate::args::Prefer;
use crate::display::{Styles, hint, print, safe};
use crate::{args, frontend};

/// Shows how a copy differs from the shipped recovery or its pack's newest version, and updates it.
pub(crate) fn run(args: &args::UpdateCopy) -> Result<u8, ControllerError> {
    let (file, frontend) = (args.file.display(), frontend::plain());
    let preferred = match args.prefer {
        Some(Prefer::Mine) => Side::Mine,
        Some(Prefer::Shipped) | None => Side::Shipped,
    };
    let update = Update::prepare(&args.file, args.from.as_deref(), preferred)?;
    let Update { recovery, from, to, .. } = &update;
    if update.changes.is_empty() {
        print(&format!("{file} is up to date: version {to} of {recovery}"));
        return Ok(exit_code::SUCCESS);
    }

    let is_stuck = !update.conflicts.is_empty() && args.prefer.is_none();
    if args.diff || is_stuck {
        show(&update, args.diff);
        if !is_stuck {
            update.grants(&frontend)?.iter().for_each(grant::show_proposal);
        }
        print(&match update.conflicts.len() {
            count if is_stuck => format!("{file}: {count} of your edits can't be merged; nothing was changed"),
            _ => format!("{file}: would be updated from version {from} to {to} of {recovery}"),
        });
        if is_stuck {
            hint(&format!("`runbook update {file} --prefer shipped` takes the new text there; then edit it again"));
            hint("`--prefer mine` keeps your text there, but also any fault that it has");
        } else {
            update.check(&frontend)?;
        }
        return Ok(if args.diff { exit_code::CHANGES } else { exit_code::STUCK });
    }

    if !args.force {
        update.check_no_open_run()?;
    }
    let grants = update.grants(&frontend)?;
    if let Some(pack) = &update.pack {
        show(&update, true);
        print(&format!("version {to} of {recovery} is signed by {}", pack.signer));
        grants.iter().for_each(grant::show_proposal);
        if !args.yes {
            review::ask_for_consent("Update the copy, and allow all of this?", &format!("runbook update {file}"))?;
        }
    }
    let backup = update.apply(&frontend)?;
    match grants {
        Some(grants) if !grants.changes_nothing() => grants.save()?,
        Some(_) => {}
        None => show(&update, true),
    }
    match (update.conflicts.is_empty(), preferred) {
        (true, _) => {}
        (false, Side::Mine) => print("your text was kept in each conflict: check that it doesn't have these faults"),
        (false, Side::Shipped) => print("your text was replaced in each conflict: make those edits again"),
    }
    print(&format!("the earlier files are in {}", backup.display()));
    print(&format!("{file}: updated from version {from} to {to} of {recovery}\nnext: runbook plan {file}"));
    Ok(exit_code::SUCCESS)
}

fn show(update: &Update, with_diff: bool) {
    for change in update.changes.iter().filter(|_| with_diff) {
        for line in change.diff().lines() {
            let style = match line.chars().next() {
                Some('+') => Styles::GOOD,
                Some('-') => Styles::BAD,
                _ => anstyle::Style::new(),
            };
            print(&format!("{style}{}{style:#}", safe(line)));
        }
    }
    update.conflicts.iter().for_each(show_conflict);
    update.faults.iter().for_each(|fault| print(&format!("fault of the old version: {fault}")));
    if update.keeps_only_answers {
        print("The text that this copy started from is unknown, so only your answers and hosts are carried over.");
        print("If you edited anything else, find it among the removed lines above, and make that edit again.");
    }
    update.notes.iter().for_each(|note| print(&safe(note)));
}

fn show_conflict(Conflict { file, place, base, mine, shipped }: &Conflict) {
    let bold = Styles::BOLD;
    print(&format!("{bold}conflict in {}: {}{bold:#}", safe(file), safe(place)));
    for (marker, text) in [("<<<<<<< mine", mine), ("||||||| as it was copied", base), ("=======", shipped)] {
        print(marker);
        text.trim_matches('\n').lines().for_each(|line| print(&safe(line)));
    }
    print(">>>>>>> shipped");
}

//! `runbook new`.

use runbook_controller::error::ControllerError;
use runbook_controller::recoveries::{CopyEvent, INVENTORY_FILE, PackRecovery, RECOVERIES, Recovery};
use runbook_model::exit_code;

use super::{grant, review};
use crate::display::{Styles, Width, print, safe};
use crate::{args, frontend};

/// Lists the shipped recoveries and those of installed packs, or copies one.
pub(crate) fn run(args: &args::NewRecovery) -> Result<u8, ControllerError> {
    let frontend = frontend::plain();
    let Some(asked) = &args.from else {
        list(&Vec::from_iter(RECOVERIES.iter()));
        print_list(&PackRecovery::list(&frontend));
        return Ok(exit_code::SUCCESS);
    };
    match Recovery::find(asked) {
        Ok(recovery) => {
            let tested = Width::of(&std::io::stdout()).wrap(&format!("tested against: {}", recovery.tested_against), 2);
            let summary = format!("{}\n{tested}", recovery.description());
            recovery.copy(&frontend, &|event| print(&describe(&summary, event)))?;
        }
        Err(_) => copy_from_pack(asked, args.yes)?,
    }
    Ok(exit_code::SUCCESS)
}

/// Shows what a pack's recovery would do, and copies it if the user agrees.
fn copy_from_pack(asked: &str, is_agreed: bool) -> Result<(), ControllerError> {
    let (frontend, bold) = (frontend::plain(), Styles::BOLD);
    let (recovery, signer) = PackRecovery::find(asked, &frontend)?;
    let grants = recovery.prepare_copy(&frontend)?;
    let (name, summary) = (recovery.full_name(), recovery.description());
    print(&format!("{bold}{name} {}{bold:#}  {summary}\nsigned by {signer}", recovery.pack.config.version));
    let _ = review::show(&mut anstream::stdout().lock(), &recovery.review(&frontend));
    grant::show_proposal(&grants);
    if !is_agreed {
        review::ask_for_consent("Copy this recovery, and allow all of this?", &format!("runbook new --from {name}"))?;
    }
    recovery.copy(grants, &frontend, &|event| print(&safe(&describe(&summary, event))))
}

/// Prints a line with the name and description of each recovery.
pub(super) fn list(recoveries: &[&Recovery]) {
    print_list(&recoveries.iter().map(|it| (it.name.to_owned(), it.description())).collect::<Vec<_>>());
}

fn print_list(recoveries: &[(String, String)]) {
    let bold = Styles::BOLD;
    let width = recoveries.iter().map(|(name, _)| name.len()).max().unwrap_or_default() + 2;
    for (name, description) in recoveries {
        print(&Width::of(&std::io::stdout()).wrap(&format!("{bold}{name:width$}{bold:#}{description}"), width));
    }
}

fn describe(summary: &str, event: CopyEvent<'_>) -> String {
    match event {
        CopyEvent::WroteInventory { is_example: false } => format!("wrote {INVENTORY_FILE}: your machines"),
        CopyEvent::WroteInventory { is_example: true } => {
            format!("wrote {INVENTORY_FILE}: your machines, to be filled in")
        }
        CopyEvent::AddedLabel(label) => format!("added the label \"{label}\" in {INVENTORY_FILE}"),
        CopyEvent::MissingLabel(label) => {
            format!("in {INVENTORY_FILE}, give the machines for it the label \"{label}\"")
        }
        CopyEvent::Kept(path) => format!("kept {path}, which is there already"),
        CopyEvent::Wrote(path) => format!("wrote {path}"),
        CopyEvent::WroteRunbook(file) => format!("wrote {file}: {summary}\nnext: runbook plan {file}"),
    }
}

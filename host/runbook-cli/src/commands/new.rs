//! `runbook new`.

use runbook_controller::error::ControllerError;
use runbook_controller::recoveries::{CopyEvent, INVENTORY_FILE, RECOVERIES, Recovery};
use runbook_model::exit_code;

use crate::display::{Styles, Width, print};
use crate::{args, frontend};

/// Lists the shipped recoveries, or copies one.
pub(crate) fn run(args: &args::NewRecovery) -> Result<u8, ControllerError> {
    let Some(asked) = &args.from else {
        list(&Vec::from_iter(RECOVERIES));
        return Ok(exit_code::SUCCESS);
    };
    let recovery = Recovery::find(asked)?;
    recovery.copy(&frontend::plain(), &|event| print(&describe(recovery, event)))?;
    Ok(exit_code::SUCCESS)
}

/// Prints a line with the name and description of each recovery.
pub(super) fn list(recoveries: &[&Recovery]) {
    let bold = Styles::BOLD;
    let width = recoveries.iter().map(|recovery| recovery.name.len()).max().unwrap_or_default() + 2;
    for recovery in recoveries {
        let line = format!("{bold}{:width$}{bold:#}{}", recovery.name, recovery.description());
        print(&Width::of(&std::io::stdout()).wrap(&line, width));
    }
}

fn describe(recovery: &Recovery, event: CopyEvent<'_>) -> String {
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
        CopyEvent::WroteRunbook(file) => {
            let tested = Width::of(&std::io::stdout()).wrap(&format!("tested against: {}", recovery.tested_against), 2);
            format!("wrote {file}: {}\n{tested}\nnext: runbook plan {file}", recovery.description())
        }
    }
}

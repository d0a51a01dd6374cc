//! `runbook init`.

use runbook_controller::error::ControllerError;
use runbook_controller::{init, recoveries};

use crate::display::{print, status};
use crate::{args, frontend, prompts};

/// Writes a first inventory and runbook, and shows their plan.
pub(crate) async fn run(args: args::Init) -> Result<u8, ControllerError> {
    use init::{INVENTORY_FILE, RUNBOOK_FILE};

    let asks = !args.yes && prompts::can_ask();
    init::write_files(args.ansible, asks.then_some(&pick as init::Picker<'_>))?;
    print(&format!("wrote {INVENTORY_FILE}: your machines\nwrote {RUNBOOK_FILE}: a runbook that looks at them\n"));
    let inputs = args::Inputs::of(RUNBOOK_FILE);
    super::plan::run(args::Plan { inputs, detailed_exitcode: false, show_private: false, detail: args.detail }).await
}

/// Asks which of the names to keep, until the answer is valid. An empty answer keeps all.
fn pick(title: &str, names: &[&str]) -> Result<Vec<String>, ControllerError> {
    let question = format!("{title}, with blanks between them, or none [{}]: ", names.join(" "));
    loop {
        let answer = recoveries::ask(&question, &frontend::plain())?;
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

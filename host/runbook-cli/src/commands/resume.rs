//! `runbook resume`.

use runbook_language::edits;
use runbook_model::delta::sha256;
use runbook_model::event::Verb;

use crate::args;
use crate::commands::drill;
use crate::commands::exec::carry_out;
use crate::commands::opened::Opened;
use crate::display::{self, Styles, hint};
use crate::error::CliError;
use crate::gate::Gatekeeper;
use crate::locks::Locks;
use crate::prompts::Terminal;
use crate::runs_dir::{self, Begun};
use crate::session::{self, Loaded, ReadOp};

/// Goes on with a run.
pub(crate) async fn resume(args: args::Resume) -> Result<u8, CliError> {
    let faults = drill::faults(&args.drill)?;
    let (run, key) = (runs_dir::find_open(args.run.as_deref())?, runs_dir::key()?);
    // Before the run is opened, which would make a new key.
    if !key.exists() && runs_dir::history(&run).is_ok_and(|history| !history.past.is_empty()) {
        return Err(runs_dir::other_key(&key));
    }
    let mut opened = Opened::new(run.clone(), &args.moved)?;
    if opened.past.is_complete() {
        return Err(CliError::usage(format!("the run {run} is finished: there is nothing to resume"))
            .hint(format!("runbook exec {} starts a new one", opened.begun.path.display())));
    }
    if !opened.past.past.is_empty() && opened.begun.has_other_key(&opened.folder)? {
        return Err(runs_dir::other_key(&key));
    }
    let (loaded, edits) = newest(&opened.begun)?;
    show_edits(&edits);
    let session = opened.session(loaded, &args.vars).await?;
    let (watcher, bars) = display::progress(args.json);
    // What was agreed to when the run began is agreed to.
    let approve: Vec<String> = opened.begun.approve.iter().chain(&args.approve).cloned().collect();
    let yes = args.yes || opened.begun.yes;
    let mut gate = Gatekeeper::new(yes, &approve, bars.clone());
    gate.before_the_run(&session, &opened.past).await?;
    let locks = Locks::take(&run, &session.inventory, &session.used(), false)?;
    let begun = session.begun(opened.begun.path.clone(), &opened.folder);
    opened.begun = Begun { yes, approve, ..begun };
    // Its changes will be the latest, so it's the one that a plain `runbook undo` means.
    runs_dir::make_newest(&opened.folder).map_err(|error| runs_dir::cannot_keep(&opened.folder, &error))?;
    opened.begun.save(&opened.folder)?;
    let mut launch = opened.launch(Verb::Resume, gate, Terminal::new(bars));
    launch.watchers = vec![watcher];
    launch.edits = edits;
    launch.faults = faults;
    carry_out(launch, session, locks, args.json).await
}

/// The runbook as its file has it now, and what is different from what the run has.
fn newest(begun: &Begun) -> Result<(Loaded, Vec<String>), CliError> {
    let text = match std::fs::read(&begun.path) {
        Ok(text) => text,
        Err(error) => {
            hint(&format!(
                "{}: {error}; the run continues with the runbook that it started with",
                begun.path.display()
            ));
            hint("if the runbook and its files are in another folder now, add --file FILE");
            return Ok((session::of_begun(begun)?, Vec::new()));
        }
    };
    // Included files may have changed where the runbook did not.
    let is_same = sha256(&text) == begun.runbook.sha256 && begun.runbook.with_includes().len() == 1;
    if is_same {
        return Ok((session::of_begun(begun)?, Vec::new()));
    }
    let loaded = session::load(&begun.path, ReadOp::No)?;
    let edits = edits::between(&begun.runbook, &loaded.runbook);
    Ok((loaded, edits))
}

fn show_edits(edits: &[String]) {
    use std::io::Write as _;
    let mut out = anstream::stderr().lock();
    if !edits.is_empty() {
        let bold = Styles::BOLD;
        let _ = writeln!(out, "{bold}The runbook has changed since the run started:{bold:#}");
    }
    for line in edits {
        let _ = writeln!(out, "  {line}");
    }
}

//! `runbook exec` and `runbook plan`.

use std::path::Path;
use std::sync::Arc;

use runbook_engine::drill::Faults;
use runbook_engine::journal::{self, Watcher};
use runbook_engine::run::Ended;
use runbook_model::event::{RunOutcome, Verb};
use runbook_model::exit_code;
use runbook_model::history::History;
use runbook_model::summary::last_line;
use runbook_report::report::Report;

use crate::args;
use crate::asks::Afterwards;
use crate::commands::drill;
use crate::commands::prune::ScheduledRuns;
use crate::display::{self, Pages, hint, print};
use crate::error::CliError;
use crate::gate::Gatekeeper;
use crate::launch::{self, Launch};
use crate::locks::{AtWork, Locks};
use crate::prompts::Terminal;
use crate::runs_dir::{self, SummaryWriter};
use crate::session::{self, Session};

/// Carries a runbook out.
pub(crate) async fn exec(args: args::Exec) -> Result<u8, CliError> {
    let faults = drill::faults(&args.drill)?;
    let scheduled = args.prune_after.map(|age| ScheduledRuns::of(&args.inputs.file, &age)).transpose()?;
    let session = session::prepare(&args.inputs).await?;
    let run = runs_dir::new_name(&session.runbook.name);
    let (yes, approve, abandon, json) = (args.yes, args.approve, args.abandon, args.inputs.json);
    let how = How { yes, approve, abandon, json, faults, scheduled: scheduled.clone() };
    let result = begin(session, run, &args.inputs.file, how).await;
    // Also after an error: it may be a full disk.
    scheduled.inspect(ScheduledRuns::prune);
    result
}

/// How a run is carried out.
#[derive(Default)]
pub(crate) struct How {
    pub(crate) yes: bool,
    pub(crate) approve: Vec<String>,
    pub(crate) abandon: bool,
    pub(crate) json: bool,
    pub(crate) faults: Faults,
    pub(crate) scheduled: Option<ScheduledRuns>,
}

/// Begins a run with this name, and carries it out.
pub(crate) async fn begin(session: Session, run: String, file: &Path, how: How) -> Result<u8, CliError> {
    let (watcher, bars) = display::progress(how.json);
    let mut gate = Gatekeeper::new(how.yes, &how.approve, bars.clone());
    gate.before_the_run(&session, &History::default()).await?;
    let folder = runs_dir::root()?.join(&run);
    let locks = Locks::take(&run, &session.inventory, &session.used(), how.abandon)?;
    let path = std::path::absolute(file).map_err(CliError::internal)?;
    let file = journal::create(&folder).map_err(|error| runs_dir::cannot_keep(&folder, &error))?;
    let at_work = AtWork::on(&folder)?;
    runs_dir::make_newest(&folder)
        .and_then(|()| how.scheduled.map_or(Ok(()), |scheduled| scheduled.mark(&folder)))
        .map_err(|error| runs_dir::cannot_keep(&folder, &error))?;
    let mut begun = session.begun(path, &folder);
    (begun.yes, begun.approve) = (how.yes, how.approve);
    begun.save(&folder)?;
    let mut launch = Launch::new(Verb::Exec, run.clone(), folder, gate, Terminal::new(bars));
    launch.file = Some(file);
    launch.at_work = Some(at_work);
    launch.watchers = vec![watcher];
    launch.faults = how.faults;
    carry_out(launch, session, locks, how.json).await
}

/// Runs a runbook to its end, and says how it ended.
pub(crate) async fn carry_out(mut launch: Launch, session: Session, locks: Locks, json: bool) -> Result<u8, CliError> {
    let (run, verb) = (launch.run.clone(), launch.verb);
    let target = session.runbook.targets.rto_ms;
    let afterwards = Afterwards::of(&session);
    let (folder, unanswered) = (launch.folder.clone(), launch.gate.unanswered());
    let summary = Arc::new(SummaryWriter::default());
    launch.watchers.push(Arc::clone(&summary) as _);
    let mut launched = launch.start(session)?;
    let ended = launched.run().await;
    if ended.as_ref().is_ok_and(|ended| !ended.holds_targets) {
        summary.save(&folder);
    }
    launched.close().await;
    locks.give_back(holds_targets(&run, ended.as_ref().ok()));
    let ended = ended.map_err(journal_broke)?;
    recovered(&run, &ended, target);
    afterwards.point_out(&run);
    match unanswered.error().filter(|_| ended.outcome == RunOutcome::Cancelled) {
        Some(error) => {
            crate::error::report(&error);
            end(&run, verb, &ended, json).map(|_| error.code)
        }
        None => end(&run, verb, &ended, json),
    }
}

/// What is said where the journal could not be written.
pub(crate) fn journal_broke(error: journal::JournalError) -> CliError {
    CliError::internal(error).hint("nothing was done after that; free some space, then `runbook resume` continues")
}

/// Whether something of the run is still open. Where its end was not written, the journal tells; what cannot be read is open.
pub(crate) fn holds_targets(run: &str, ended: Option<&Ended>) -> bool {
    let read = || runs_dir::history(run).map_or(true, |history| history.state.holds_targets());
    ended.map_or_else(read, |ended| ended.holds_targets)
}

/// Says how long the recovery took, where the runbook states a target. Who waits for that number reads no report first.
fn recovered(run: &str, ended: &Ended, target: Option<u64>) {
    use std::io::Write as _;
    if target.is_none() || ended.outcome != RunOutcome::Succeeded {
        return;
    }
    // A journal that cannot be read is told of by those who need it.
    let report = runs_dir::read(run).ok().and_then(|records| Report::of(records).ok());
    if let Some(report) = report {
        let _ = writeln!(anstream::stderr().lock(), "{}", report.recovery_line());
    }
}

/// Says how a run ended, and what can be done about it.
fn end(run: &str, verb: Verb, ended: &Ended, json: bool) -> Result<u8, CliError> {
    match ended.outcome {
        RunOutcome::Succeeded => {}
        _ if ended.holds_targets => {
            hint(&format!("unfinished: runbook next {run} shows what is still open, and which command continues"));
        }
        RunOutcome::Failed | RunOutcome::Cancelled | RunOutcome::Stuck => {
            hint(&format!(
                "runbook show {run} shows what was done; once you have corrected the cause, runbook resume {run} continues; runbook undo {run} undoes it"
            ));
        }
    }
    if !json {
        print(&last_line(verb, ended.outcome, &ended.summary));
    }
    Ok(exit_code::of(ended.outcome))
}

/// Makes a plan, of which `reader` is told all. `unasked`: no host and no cluster is asked.
pub(crate) async fn make_plan(
    session: Session,
    json: bool,
    reader: Arc<dyn Watcher>,
    unasked: bool,
) -> Result<Ended, CliError> {
    let (watcher, bars) = display::progress(json);
    launch::plan(session, vec![watcher, reader], Terminal::new(bars), unasked).await
}

/// Shows what a run would change.
pub(crate) async fn plan(args: args::Plan) -> Result<u8, CliError> {
    let session = Session { shows_private: args.show_private, ..session::prepare(&args.inputs).await? };
    let pages = Arc::new(Pages::default());
    let ended = make_plan(session, args.inputs.json, Arc::clone(&pages) as _, false).await?;
    if !args.inputs.json {
        let mut out = anstream::stdout().lock();
        let _ = pages.with(|page| page.write_steps(&mut out).and_then(|()| page.write_end(&mut out)));
    }
    let changes = ended.summary.changed + ended.summary.may_change > 0;
    Ok(match exit_code::of(ended.outcome) {
        exit_code::SUCCESS if args.detailed_exitcode && changes => exit_code::CHANGES,
        code => code,
    })
}

//! `runbook plan`.

use std::sync::Arc;

use runbook_controller::error::ControllerError;
use runbook_controller::frontend::Frontend;
use runbook_controller::{launch, session};
use runbook_engine::run::SessionResult;
use runbook_model::exit_code;

use crate::display::{PageWatcher, ShortOutput};
use crate::{args, frontend};

/// Shows what a run would change.
pub(crate) async fn run(args: args::Plan) -> Result<u8, ControllerError> {
    let output = frontend::with_output(args.inputs.json, args.detail.verbose);
    let mut session = session::prepare(&args.inputs.request(), &output.0).await?;
    super::exec::name_repositories(&session);
    session.shows_private = args.show_private;
    let ended = show(session, output, args.inputs.json).await?;
    let changes = ended.summary.changed + ended.summary.may_change > 0;
    Ok(match exit_code::of(ended.outcome) {
        exit_code::SUCCESS if args.detailed_exitcode && changes => exit_code::CHANGES,
        code => code,
    })
}

/// Makes the plan of a session, and prints it.
pub(super) async fn show(
    session: session::Session,
    (frontend, short): (Frontend, Option<Arc<ShortOutput>>),
    json: bool,
) -> Result<SessionResult, ControllerError> {
    let pages = Arc::new(PageWatcher::default());
    let ended = launch::plan_with(session, Arc::clone(&pages) as _, false, &frontend).await?;
    if let Some(short) = short {
        short.print_plan();
        let _ = pages.with(|page| page.write_end(&mut anstream::stdout().lock()));
    } else if !json {
        let mut out = anstream::stdout().lock();
        let _ = pages.with(|page| page.write_steps(&mut out).and_then(|()| page.write_end(&mut out)));
    }
    Ok(ended)
}

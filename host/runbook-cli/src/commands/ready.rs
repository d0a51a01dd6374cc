//! `runbook ready`.

use std::io::Write as _;

use runbook_controller::error::ControllerError;
use runbook_controller::ready::{self, Readiness, ReadyCheck};
use runbook_model::exit_code;

use crate::display::{Signs, Styles, Width, print, safe};
use crate::{args, frontend};

/// Checks what a recovery needs, and says what to do first.
pub(crate) async fn run(args: args::Ready) -> Result<u8, ControllerError> {
    let limits = runbook_controller::status::age_limits(&args.given.file);
    let checks = ready::check(&args.given.file, &args.given.vars, &limits, &frontend::plain()).await?;
    let missing = checks.iter().filter(|check| check.state == Readiness::Missing).count();
    if args.json {
        for check in &checks {
            print(&serde_json::to_string(check).map_err(ControllerError::internal)?);
        }
    } else {
        show(&checks);
    }
    Ok(if missing == 0 { exit_code::SUCCESS } else { exit_code::CHANGES })
}

fn show(checks: &[ReadyCheck]) {
    let width = checks.iter().map(|check| check.what.chars().count()).filter(|it| *it <= 26).max().unwrap_or_default();
    let columns = Width::of(&std::io::stdout());
    let mut out = anstream::stdout().lock();
    for check in checks {
        let (sign, style) = match check.state {
            Readiness::Good => (Signs::GOOD, Styles::GOOD),
            Readiness::Doubtful => (Signs::PERHAPS, Styles::PERHAPS),
            Readiness::Missing => (Signs::BAD, Styles::BAD),
        };
        let line = format!("{style}{sign}{style:#} {:width$}  {}", safe(&check.what), safe(&check.found));
        let _ = writeln!(out, "{}", columns.wrap(&line, width + 4));
    }

    let of = |state| checks.iter().filter(move |check: &&ReadyCheck| check.state == state);
    let word = match (of(Readiness::Missing).count(), of(Readiness::Doubtful).count()) {
        (0, 0) => "ready".to_owned(),
        (0, doubtful) => format!("ready, with {doubtful} to look at"),
        (missing, _) => format!("not ready: {missing} missing"),
    };
    let first = of(Readiness::Missing).chain(of(Readiness::Doubtful)).next();
    if let Some((check, advice)) = first.and_then(|check| Some((check, check.advice.as_ref()?))) {
        let _ = writeln!(out, "{}", columns.wrap(&safe(&format!("first, {}: {advice}", check.what)), 2));
    }
    let _ = writeln!(out, "{word}");
}

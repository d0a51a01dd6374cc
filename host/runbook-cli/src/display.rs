//! Terminal output: the displays of a run's journal records, and helpers that print a line.

mod closing;
mod json;
mod line;
mod live;
mod names;
mod outline;
mod overview;
mod page;
mod recap;
mod rows;
mod short;
mod shorten;
mod style;
mod throttle;
mod wrap;

use std::io::{IsTerminal as _, Write as _};
use std::sync::Arc;

use runbook_engine::journal::Watcher;

use json::JsonLines;
use line::PlainLines;

pub(crate) use live::LiveDisplay;
pub(crate) use overview::{print_coverage, print_status};
pub(crate) use page::{PageWatcher, RunPage};
pub(crate) use runbook_model::words::{elapsed, safe};
pub(crate) use short::{ShortOutput, next_commands, wrapped_status};
pub(crate) use style::{Signs, Styles};
pub(crate) use wrap::Width;

/// Prints advice on stderr.
pub(crate) fn hint(text: &str) {
    let style = Styles::PERHAPS;
    let _ = writeln!(anstream::stderr().lock(), "{style}hint:{style:#} {text}");
}

/// Prints a result on stdout.
pub(crate) fn print(line: &str) {
    let _ = writeln!(anstream::stdout().lock(), "{line}");
}

/// Prints a message about progress on stderr.
pub(crate) fn status(line: &str) {
    let _ = writeln!(anstream::stderr().lock(), "{line}");
}

/// Prints a document on stdout as it is. A reader that closes the pipe early is no error.
pub(crate) fn print_raw(text: &str) {
    let _ = std::io::stdout().lock().write_all(text.as_bytes());
}

/// Chooses the display of a run: JSON lines on request, the live display on a terminal, and plain lines otherwise. The
/// live display is also returned on its own, so that questions can hide it. Without `short`, all lines are shown.
pub(crate) fn progress(json: bool, short: Option<Arc<ShortOutput>>) -> (Arc<dyn Watcher>, Option<Arc<LiveDisplay>>) {
    if json {
        (Arc::new(JsonLines), None)
    } else if std::io::stderr().is_terminal() && std::env::var_os("TERM").is_some_and(|term| term != "dumb") {
        let live = Arc::new(LiveDisplay::new(short));
        (Arc::clone(&live) as Arc<dyn Watcher>, Some(live))
    } else {
        (Arc::new(PlainLines::new(short)), None)
    }
}

/// Formats an age in minutes, hours or days.
pub(crate) fn ago(ms: u64) -> String {
    let minutes = ms / 60_000;
    match minutes {
        0 => "just now".to_owned(),
        1..60 => format!("{minutes} min ago"),
        60..2880 => format!("{} h ago", minutes / 60),
        _ => format!("{} days ago", minutes / 1440),
    }
}

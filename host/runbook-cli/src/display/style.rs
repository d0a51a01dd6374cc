//! The signs and colours of the terminal output. `anstream` strips colours for `NO_COLOR` and for pipes.

use anstyle::{AnsiColor, Style};
use runbook_model::event::StepOutcome;

/// The signs in front of steps and checks. They carry the same information as the colours.
///
/// They are ASCII, for any terminal and for `grep`. Reports have their own, typographic signs.
pub(crate) struct Signs;

impl Signs {
    pub(crate) const GOOD: &str = "=";
    pub(crate) const CHANGE: &str = "~";
    pub(crate) const PERHAPS: &str = "?";
    pub(crate) const SKIPPED: &str = "-";
    pub(crate) const BAD: &str = "x";
}

/// The styles, named by their meaning.
pub(crate) struct Styles;

impl Styles {
    pub(crate) const BOLD: Style = Style::new().bold();
    pub(crate) const DIM: Style = Style::new().dimmed();
    pub(crate) const GOOD: Style = colour(AnsiColor::Green);
    pub(crate) const CHANGE: Style = colour(AnsiColor::Yellow);
    pub(crate) const BAD: Style = colour(AnsiColor::Red);
    pub(crate) const PERHAPS: Style = colour(AnsiColor::Cyan);

    /// Returns the sign and style of a step's outcome.
    pub(crate) fn outcome(outcome: StepOutcome) -> (&'static str, Style) {
        match outcome {
            StepOutcome::Unchanged => (Signs::GOOD, Self::GOOD),
            StepOutcome::Changed => (Signs::CHANGE, Self::CHANGE),
            StepOutcome::MayChange => (Signs::PERHAPS, Self::PERHAPS),
            StepOutcome::Skipped => (Signs::SKIPPED, Self::DIM),
            StepOutcome::Cancelled
            | StepOutcome::Unreachable
            | StepOutcome::Denied
            | StepOutcome::Failed
            | StepOutcome::Stuck => (Signs::BAD, Self::BAD),
        }
    }
}

const fn colour(colour: AnsiColor) -> Style {
    Style::new().fg_color(Some(anstyle::Color::Ansi(colour)))
}

//! Validates a plugin's manifest, and reports all mistakes at once.

use std::collections::BTreeSet;

use runbook_model::manifest::{self, Action, Manifest};
use runbook_model::{duration, size};

use crate::pattern;
pub use crate::pattern::PatternError;
use crate::schema::{Schema, SchemaError};

/// The maximum characters of a name. Names appear in every line of the display.
const MAX_NAME: usize = 64;

/// The maximum characters of a summary or reason, which is one line.
const MAX_LINE: usize = 500;

/// The maximum number of a plugin's actions, and of an action's roles and asks. It is far more than anybody would read.
const MAX_ITEMS: usize = 200;

/// One mistake in a manifest.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{place}: {wrong}")]
pub struct Mistake {
    /// The location, such as "action `registry`, ask 2".
    pub place: String,
    /// The problem.
    pub wrong: Wrong,
}

/// A problem in a manifest.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Wrong {
    /// A name is invalid in a runbook.
    #[error("`{0}` is not a name: use lower-case letters, digits and `{1}`, at most {MAX_NAME}, a letter first")]
    Name(String, char),
    /// A name is used twice.
    #[error("the name stands there twice")]
    Twice,
    /// The version isn't a semantic version.
    #[error("`{0}` is not a semantic version such as 1.2.3")]
    Version(String),
    /// A description isn't one short line.
    #[error("`{0}` must be one line of 1 to {MAX_LINE} characters")]
    Line(&'static str),
    /// The plugin has no action.
    #[error("it has no action")]
    NoAction,
    /// A list has too many items.
    #[error("it has more than {MAX_ITEMS} of `{0}`")]
    TooMany(&'static str),
    /// A schema is invalid.
    #[error("`{0}`: {1}")]
    Schema(&'static str, SchemaError),
    /// A limit isn't a positive amount.
    #[error("`limits.{name}`: `{text}` {wrong}")]
    Limit {
        /// The name of the limit.
        name: &'static str,
        /// The value as it is written.
        text: String,
        /// The problem.
        wrong: String,
    },
    /// The description of an action's images, receipts, manual steps or former names is wrong.
    #[error("{0}")]
    Description(String),
    /// The pattern of an ask is invalid.
    #[error(transparent)]
    Pattern(#[from] PatternError),
}

/// Returns all mistakes in a manifest. The list is empty if the manifest is valid.
pub fn check(manifest: &Manifest) -> Vec<Mistake> {
    let mut mistakes = Mistakes(Vec::new());
    mistakes.name("plugin", &manifest.name, '-');
    if semver::Version::parse(&manifest.version).is_err() {
        mistakes.add("plugin", Wrong::Version(clip(&manifest.version)));
    }
    mistakes.line("plugin", "summary", &manifest.summary);
    if manifest.actions.is_empty() {
        mistakes.add("plugin", Wrong::NoAction);
    }
    if manifest.actions.len() > MAX_ITEMS {
        mistakes.add("plugin", Wrong::TooMany("action"));
        return mistakes.0;
    }
    let mut names = BTreeSet::new();
    for action in &manifest.actions {
        let place = format!("action `{}`", clip(&action.name));
        if !names.insert(&action.name) {
            mistakes.add(&place, Wrong::Twice);
        }
        check_action(action, &place, &mut mistakes);
        for found in [manifest::check::description(action), manifest::check::former_names_of(manifest, action)] {
            mistakes.descriptions(&place, found.with_inputs_of(action));
        }
    }
    if manifest.former_names.len() > MAX_ITEMS {
        mistakes.add("plugin", Wrong::TooMany("former_names"));
    }
    mistakes.descriptions("plugin", manifest::check::former_names(manifest));
    mistakes.0
}

fn check_action(action: &Action, place: &str, mistakes: &mut Mistakes) {
    mistakes.name(place, &action.name, '-');
    mistakes.line(place, "summary", &action.summary);
    for (what, schema) in [("inputs", &*action.inputs), ("outputs", &action.outputs)] {
        if let Err(error) = Schema::compile(schema) {
            mistakes.add(place, Wrong::Schema(what, error));
        }
    }

    check_limits(action, place, mistakes);
    if action.roles.len() > MAX_ITEMS {
        mistakes.add(place, Wrong::TooMany("role"));
    }
    let mut roles = BTreeSet::new();
    for role in action.roles.iter().take(MAX_ITEMS) {
        let place = format!("{place}, role `{}`", clip(&role.name));
        mistakes.name(&place, &role.name, '_');
        if !roles.insert(&role.name) {
            mistakes.add(&place, Wrong::Twice);
        }
        if !role.summary.is_empty() {
            mistakes.line(&place, "summary", &role.summary);
        }
    }

    if action.asks.len() > MAX_ITEMS {
        mistakes.add(place, Wrong::TooMany("ask"));
    }
    for (i, ask) in action.asks.iter().take(MAX_ITEMS).enumerate() {
        let place = format!("{place}, ask {}", i + 1);
        mistakes.line(&place, "reason", &ask.reason);
        if let Some(consequence) = &ask.irreversible {
            mistakes.line(&place, "irreversible", consequence);
        }
        for wrong in pattern::check(action, ask) {
            mistakes.add(&place, wrong.into());
        }
    }
}

/// Checks that the limits are positive amounts. The host that runs the plugin compares them with its ceilings.
fn check_limits(action: &Action, place: &str, mistakes: &mut Mistakes) {
    let limits = &action.limits;
    let sizes = limits.sizes().map(|(name, text)| (name, text.to_owned(), size::parse(text)));
    let counts = limits.counts().map(|(name, count)| (name, count.to_string(), Ok(count)));
    let time = limits.time.iter().map(|text| ("time", text.clone(), duration::parse(text)));
    for (name, text, amount) in sizes.chain(counts).chain(time) {
        let wrong = match amount {
            Ok(0) => "is nothing".to_owned(),
            Ok(_) => continue,
            Err(wrong) => wrong.to_string(),
        };
        mistakes.add(place, Wrong::Limit { name, text: clip(&text), wrong });
    }
}

struct Mistakes(Vec<Mistake>);

impl Mistakes {
    fn add(&mut self, place: &str, wrong: Wrong) {
        self.0.push(Mistake { place: place.to_owned(), wrong });
    }

    /// Adds mistakes of a description. They quote the manifest, so they are shortened.
    fn descriptions(&mut self, place: &str, messages: Vec<String>) {
        for message in messages.into_iter().take(MAX_ITEMS) {
            self.add(place, Wrong::Description(message.chars().take(MAX_LINE).collect()));
        }
    }

    /// Checks a name: it starts with a letter, and has only lower-case letters, digits and the character `join`.
    fn name(&mut self, place: &str, name: &str, join: char) {
        let rest = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == join;
        if name.len() > MAX_NAME || !name.starts_with(|c: char| c.is_ascii_lowercase()) || !name.chars().all(rest) {
            self.add(place, Wrong::Name(clip(name), join));
        }
    }

    fn line(&mut self, place: &str, what: &'static str, text: &str) {
        if text.trim().is_empty() || text.chars().count() > MAX_LINE || text.chars().any(char::is_control) {
            self.add(place, Wrong::Line(what));
        }
    }
}

/// Shortens a name and removes control characters, because it is shown in a terminal.
fn clip(text: &str) -> String {
    text.chars().filter(|c| !c.is_control()).take(MAX_NAME).collect()
}

//! How the undo command of a change is checked.

use crate::bindings::runbook::ssh::machines as raw;
use crate::command::Cmd;
use crate::{Error, Result, world};

/// What was said about the check so far. `S` reads the state.
pub(crate) struct Check<S> {
    /// The read, and whether the undo overwrites.
    pub(crate) state: Option<(S, bool)>,
    pub(crate) loses: Option<String>,
}

impl<S> Default for Check<S> {
    fn default() -> Self {
        Self { state: None, loses: None }
    }
}

impl<S> Check<S> {
    /// The read and whether the undo overwrites, or none if the undo isn't checked.
    pub(crate) fn state(&self) -> Result<Option<(&S, bool)>> {
        match (&self.state, &self.loses) {
            (None, Some(_)) => Err(Error::invalid("`undo_loses` needs `guarded_by` or `checked_by`")),
            (state, _) => Ok(state.as_ref().map(|(state, overwrites)| (state, *overwrites))),
        }
    }
}

impl Check<Cmd<'_>> {
    /// The handle on which a change has this check, or none if there's no check.
    pub(crate) fn on(&self, machine: &world::Machine, aside: Option<&Cmd<'_>>) -> Result<Option<world::Machine>> {
        let state = self.state()?;
        if aside.is_some() && !matches!(state, Some((_, true))) {
            return Err(Error::invalid("`or_aside` needs `guarded_by`"));
        }
        let Some((state, overwrites)) = state else { return Ok(None) };
        let check = raw::UndoCheck {
            state: raw::StateRead::Command(state.to_wit()),
            overwrites,
            aside: aside.map(Cmd::to_wit),
            loses: self.loses.clone(),
        };
        Ok(Some(machine.with_undo_check(&check)?))
    }
}

impl Check<raw::Request> {
    /// The handle on which an HTTP request has this check, or none if there's no check.
    pub(crate) fn of_request(&self, machine: &world::Machine) -> Result<Option<world::Machine>> {
        let Some((state, overwrites)) = self.state()? else { return Ok(None) };
        let state = raw::StateRead::Request(state.clone());
        Ok(Some(machine.with_undo_check(&raw::UndoCheck {
            state,
            overwrites,
            aside: None,
            loses: self.loses.clone(),
        })?))
    }
}

/// The methods of a change that has a field `check`. `$convert` turns their argument into what is kept there.
macro_rules! check_methods {
    ($state:ty, $convert:expr) => {
        /// Guards an undo that removes or overwrites something. `state` only looks, and its answer covers all that the undo would
        /// destroy. If the answer isn't the one of right after the change, the undo doesn't run, and ends as stuck. Afterwards, the
        /// answer must be the one of before the change.
        ///
        /// The answer is the exit code and standard output, or status and body. Only keyed hashes of it are kept. A change without an
        /// undo command ignores this.
        pub fn guarded_by(mut self, state: $state) -> Self {
            self.check.state = Some((($convert)(state), true));
            self
        }

        /// Checks an undo that destroys nothing, because it only switches something back, or moves aside what it finds. Afterwards,
        /// the answer of `state` must be the one of before the change. To say where it has moved something, the undo command prints a
        /// line that begins with `note: `.
        pub fn checked_by(mut self, state: $state) -> Self {
            self.check.state = Some((($convert)(state), false));
            self
        }

        /// Names what the undo doesn't bring back, such as "the password of ann". The undo says so at its end.
        pub fn undo_loses(mut self, what: impl Into<String>) -> Self {
            self.check.loses = Some(what.into());
            self
        }
    };
}

pub(crate) use check_methods;

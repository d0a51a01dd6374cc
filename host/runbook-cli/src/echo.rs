//! Switches the terminal's echo off while a secret is typed.

use std::sync::{Mutex, PoisonError};

use rustix::termios::{LocalModes, OptionalActions, SpecialCodeIndex, Termios, tcgetattr, tcsetattr};

/// The terminal's settings from before echo was switched off.
static SAVED_SETTINGS: Mutex<Option<Termios>> = Mutex::new(None);

/// Switches echo off, except for the final line break.
pub(crate) fn disable() -> rustix::io::Result<()> {
    let mut before = SAVED_SETTINGS.lock().unwrap_or_else(PoisonError::into_inner);
    let settings = tcgetattr(std::io::stdin())?;
    let mut hidden = settings.clone();
    hidden.local_modes.remove(LocalModes::ECHO);
    hidden.local_modes.insert(LocalModes::ECHONL);
    // Ctrl-Z is disabled, because the shell would resume the program with echo on.
    hidden.special_codes[SpecialCodeIndex::VSUSP] = 0;
    tcsetattr(std::io::stdin(), OptionalActions::Now, &hidden)?;
    *before = Some(settings);
    Ok(())
}

/// Switches echo back on. Code that exits the program during a question must call this, too.
pub(crate) fn restore() {
    let before = SAVED_SETTINGS.lock().unwrap_or_else(PoisonError::into_inner).take();
    if let Some(before) = before {
        let _ = tcsetattr(std::io::stdin(), OptionalActions::Now, &before);
    }
}

//! The passwords and keys that the user has typed or unlocked. A command that runs several sessions asks only once.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use runbook_ssh::auth::Keyring;

/// Credentials that are kept in memory until the program ends.
#[derive(Default)]
pub struct Credentials {
    /// The decrypted SSH keys and the login passwords.
    pub(crate) keyring: Arc<Keyring>,
    /// True if logins must work without the SSH agent, as those of a timer do.
    pub(crate) ignores_agent: bool,
    /// True if logins are those of the user who called sudo.
    pub(crate) is_of_sudo_user: bool,
    /// The passwords for sudo and su, by host.
    root_passwords: Mutex<BTreeMap<String, String>>,
    /// The secrets that were typed because their environment variable isn't set, by variable.
    variables: Mutex<BTreeMap<String, String>>,
}

fn lock(map: &Mutex<BTreeMap<String, String>>) -> MutexGuard<'_, BTreeMap<String, String>> {
    map.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Credentials {
    /// Returns the credentials that a timer has: only keys in files without a passphrase.
    pub(crate) fn of_timer() -> Self {
        Self { ignores_agent: true, ..Self::default() }
    }

    /// Returns the credentials of the user who called sudo.
    pub(crate) fn of_sudo_user() -> Self {
        Self { is_of_sudo_user: true, ..Self::default() }
    }

    pub(crate) fn root_password(&self, host: &str) -> Option<String> {
        lock(&self.root_passwords).get(host).cloned()
    }

    pub(crate) fn set_root_password(&self, host: &str, password: Option<String>) {
        match password {
            Some(password) => lock(&self.root_passwords).insert(host.to_owned(), password),
            None => lock(&self.root_passwords).remove(host),
        };
    }

    /// Returns the value of an environment variable, or what was typed in its place.
    pub(crate) fn variable(&self, name: &str) -> Option<String> {
        std::env::var(name).ok().or_else(|| lock(&self.variables).get(name).cloned())
    }

    pub(crate) fn set_variable(&self, name: &str, value: String) {
        lock(&self.variables).insert(name.to_owned(), value);
    }
}

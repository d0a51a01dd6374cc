//! The values of a run's secrets: those that the user gave, and those that steps create, such as a join token.

use std::sync::{Arc, Mutex};

use runbook_model::history::History;
use runbook_model::redact::Redactor;
use runbook_traits::backend::Secrets;

use crate::sync::lock;
use crate::vault::Vault;

/// The secrets of a run.
#[derive(Default)]
pub struct Keyring(Mutex<Arc<Secrets>>);

impl From<Secrets> for Keyring {
    fn from(secrets: Secrets) -> Self {
        Self(Mutex::new(Arc::new(secrets)))
    }
}

impl Keyring {
    /// Combines the given secrets with those that earlier sessions created, and teaches the redactor the latter.
    ///
    /// A secret that was encrypted with another key is left out. A step that needs it reports that.
    pub fn of_session(given: Secrets, past: &History, vault: &Vault, redactor: &Redactor) -> Self {
        let keyring = Self::from(given);
        for (name, encrypted) in &past.secrets {
            if let Ok(value) = vault.load::<String>(encrypted) {
                redactor.learn(name, &value);
                keyring.add(name, value);
            }
        }
        keyring
    }

    /// Returns a snapshot of all secrets.
    pub fn all(&self) -> Arc<Secrets> {
        Arc::clone(&lock(&self.0))
    }

    /// Adds a secret, or replaces its value.
    pub(crate) fn add(&self, name: &str, value: String) {
        let mut all = lock(&self.0);
        let mut more = all.0.clone();
        more.insert(name.to_owned(), value);
        *all = Arc::new(Secrets(more));
    }
}

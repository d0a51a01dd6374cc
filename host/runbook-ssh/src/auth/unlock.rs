//! Decrypts key files with a passphrase from the user.

use std::path::Path;
use std::sync::Arc;

use russh::keys::{PrivateKey, decode_secret_key};

use crate::auth::{Keyring, Prompts};

/// The number of attempts that the user gets to type a passphrase.
const PASSPHRASE_TRIES: usize = 3;

/// The reason why a key file wasn't decrypted.
#[derive(Debug, thiserror::Error)]
pub(super) enum UnlockError {
    #[error("it needs a passphrase, and nobody typed it: run `ssh-add {0}` first")]
    NoPassphrase(String),
    #[error("the passphrase was wrong {PASSPHRASE_TRIES} times")]
    WrongPassphrase,
}

/// Decrypts the key file at `path`.
pub(super) struct KeyUnlocker<'a> {
    pub(super) path: &'a Path,
    pub(super) prompts: &'a dyn Prompts,
    pub(super) keyring: &'a Keyring,
}

impl KeyUnlocker<'_> {
    /// Returns the decrypted key. It asks for the passphrase unless the key was decrypted before.
    pub(super) async fn key(&self, text: &str) -> Result<Arc<PrivateKey>, UnlockError> {
        let name = self.path.display();
        // The lock is held while the user types, so that a second connection finds the key and doesn't prompt.
        let mut decrypted = self.keyring.decrypted.lock().await;
        if let Some(key) = decrypted.get(self.path) {
            return Ok(Arc::clone(key));
        }

        for _ in 0..PASSPHRASE_TRIES {
            let turn = self.keyring.prompt_lock.lock().await;
            let passphrase = self.prompts.passphrase(&name.to_string()).await;
            drop(turn);
            let Some(passphrase) = passphrase else {
                return Err(UnlockError::NoPassphrase(name.to_string()));
            };
            let text = text.to_owned();
            // The key derivation is slow by design, so it gets a blocking thread.
            let decoded = tokio::task::spawn_blocking(move || decode_secret_key(&text, Some(&passphrase))).await;
            if let Ok(Ok(key)) = decoded {
                let key = Arc::new(key);
                decrypted.insert(self.path.to_owned(), Arc::clone(&key));
                return Ok(key);
            }
        }
        Err(UnlockError::WrongPassphrase)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use async_trait::async_trait;

    use super::*;
    use crate::auth::PROMPT_TIMEOUT;

    /// Answers just before the prompt's time limit.
    struct Slow;

    #[async_trait]
    impl Prompts for Slow {
        async fn passphrase(&self, _: &str) -> Option<String> {
            tokio::time::sleep(PROMPT_TIMEOUT - Duration::from_secs(1)).await;
            Some("close sesame".to_owned())
        }
    }

    #[tokio::test(start_paused = true)]
    async fn each_question_has_a_time_of_its_own() {
        let keyring = Keyring::default();
        let unlock = KeyUnlocker { path: Path::new("key"), prompts: &Slow, keyring: &keyring };
        let (first, second) = tokio::join!(unlock.key("no key"), unlock.key("no key"));
        for answer in [first, second] {
            assert_eq!(
                answer.err().map(|error| error.to_string()).as_deref(),
                Some("the passphrase was wrong 3 times")
            );
        }
    }
}

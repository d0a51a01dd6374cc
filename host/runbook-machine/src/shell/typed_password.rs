//! The password for sudo or su that the user types if the inventory has none. It is only kept in memory.

use std::sync::Arc;

use runbook_model::call::CallError;

use crate::connector::{Connector, PasswordQuestion};

/// The number of attempts that the user gets, as with sudo.
const TRIES: usize = 3;

/// The typed password of one machine. All shells of the machine share it behind a lock, which a shell holds from the
/// prompt until the verdict. So the user is asked once, and a wrong password is tried once.
pub(crate) struct TypedPassword {
    /// Asks the user. `None` if nobody answers.
    connector: Option<Arc<dyn Connector>>,
    password: Option<String>,
    /// The number of questions since a password was last accepted.
    questions: usize,
    /// The error that ended the attempts. Further ones could lock the account.
    failure: Option<CallError>,
}

impl TypedPassword {
    pub(crate) fn new(connector: Option<Arc<dyn Connector>>) -> Self {
        Self { connector, password: None, questions: 0, failure: None }
    }

    /// Returns the password, and asks for it if it isn't known. `None` if the user can't be asked or doesn't answer.
    pub(super) async fn get(&mut self, machine: &str, program: &str) -> Result<Option<String>, CallError> {
        if let Some(failure) = &self.failure {
            return Err(failure.clone());
        }
        if let (None, Some(connector)) = (&self.password, &self.connector) {
            if !self.has_tries_left() {
                return Err(CallError::Failed(format!("{program} on {machine} refused the password {TRIES} times")));
            }
            let question = PasswordQuestion { machine, program, is_repeated: self.questions > 0 };
            self.password = connector.ask_password(question).await.filter(|typed| !typed.contains(['\n', '\0']));
            self.questions += 1;
            if self.password.is_none() {
                self.connector = None;
            }
        }
        Ok(self.password.clone())
    }

    pub(super) fn has_tries_left(&self) -> bool {
        self.questions < TRIES
    }

    pub(super) fn accept(&mut self) {
        self.questions = 0;
    }

    pub(super) fn reject(&mut self) {
        self.password = None;
    }

    /// Forgets the password, and answers all later requests with this error.
    pub(super) fn give_up(&mut self, failure: CallError) {
        (self.password, self.failure) = (None, Some(failure));
    }
}

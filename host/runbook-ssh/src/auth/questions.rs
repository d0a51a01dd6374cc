//! Password and keyboard-interactive authentication. The answers come from the inventory, or from the user, who is
//! asked only once.

use std::sync::{Arc, PoisonError};

use russh::client::{AuthResult, KeyboardInteractiveAuthResponse as Reply};
use tokio::sync::OwnedMutexGuard;
use tokio::time::timeout;

use crate::auth::attempts::{ANSWER_TIMEOUT, LoginProblem, LoginSession};
use crate::auth::{PROMPT_TIMEOUT, Password};

/// The number of attempts that the user gets to type a password, as with ssh.
const TRIES: usize = 3;
/// The most rounds of prompts that a server may send for one login.
const ROUNDS: usize = 20;
/// The advice that is shown when a prompt can't be answered.
const NO_TERMINAL: &str =
    "nobody can be asked: give the host a `password` with a secret input, or run this at a terminal";

/// A password to try. If the user typed it, this also holds the lock on its cache entry.
struct PasswordAnswer {
    password: Password,
    typed: Option<OwnedMutexGuard<Option<Password>>>,
}

impl LoginSession<'_> {
    /// Tries the methods other than keys, each at most once, for as long as the server offers an untried one.
    pub(super) async fn other_methods(&mut self) -> Result<bool, LoginProblem> {
        let (mut password, mut questions) = (self.login.passwords, self.login.questions);
        while !self.handle.is_closed() {
            let wants = |method: &str| self.report.accepts.iter().any(|m| m == method);
            // A password from the inventory can be sent directly, without keyboard-interactive prompts.
            let at_hand = self.login.password.is_some();
            if password && wants("password") && (at_hand || !questions || !wants("keyboard-interactive")) {
                password = false;
                if self.password().await? {
                    return Ok(true);
                }
            } else if questions && wants("keyboard-interactive") {
                questions = false;
                if self.keyboard_interactive().await? {
                    return Ok(true);
                }
            } else {
                break;
            }
        }

        if self.partial_success_seen && self.report.unusable.is_empty() {
            return Err(LoginProblem::WantsMore);
        }
        Ok(false)
    }

    async fn password(&mut self) -> Result<bool, LoginProblem> {
        for again in 0..TRIES {
            let Some(given) = self.find("Password: ", again > 0).await else { return Ok(false) };
            if given.typed.is_some() && self.handle.is_closed() {
                return Ok(self.is_late(Some(given)));
            }
            let login = self.handle.authenticate_password(&self.login.user, &given.password.0);
            let result = match timeout(ANSWER_TIMEOUT, login).await {
                Ok(Ok(result)) => result,
                Ok(Err(error)) => return Err(LoginProblem::ConnectionLost(error)),
                Err(_) => return Err(LoginProblem::NoAnswer),
            };
            let accepted = !matches!(result, AuthResult::Failure { partial_success: false, .. });
            let inside = self.take(&result);
            if self.record_verdict(given, accepted) || self.handle.is_closed() {
                return Ok(inside);
            }
        }
        Ok(false)
    }

    /// Runs keyboard-interactive authentication (RFC 4256).
    async fn keyboard_interactive(&mut self) -> Result<bool, LoginProblem> {
        for again in 0..TRIES {
            let start = self.handle.authenticate_keyboard_interactive_start(&self.login.user, None::<String>);
            let mut reply = timeout(ANSWER_TIMEOUT, start).await;
            let (mut given, mut typed, mut accepted): (Option<PasswordAnswer>, bool, bool) = (None, false, false);
            for _ in 0..ROUNDS {
                let prompts = match reply {
                    Ok(Ok(Reply::Success)) => {
                        if let Some(given) = given {
                            self.record_verdict(given, true);
                        }
                        return Ok(true);
                    }
                    Ok(Ok(Reply::Failure { remaining_methods, partial_success })) => {
                        self.take(&AuthResult::Failure { remaining_methods, partial_success });
                        accepted = partial_success;
                        break;
                    }
                    Ok(Ok(Reply::InfoRequest { prompts, .. })) => prompts,
                    Ok(Err(error)) => return Err(LoginProblem::ConnectionLost(error)),
                    Err(_) => return Err(LoginProblem::NoAnswer),
                };
                let mut answers = Vec::new();
                for prompt in prompts {
                    let question: String = prompt.prompt.chars().filter(|c| !c.is_control()).take(200).collect();
                    if !prompt.echo && question.to_lowercase().contains("password") && given.is_none() {
                        let Some(found) = self.find(&question, again > 0).await else { return Ok(false) };
                        answers.push(found.password.0.clone());
                        given = Some(found);
                        continue;
                    }
                    let Some(answer) = self.prompt_user(&question, prompt.echo).await else { return Ok(false) };
                    typed = true;
                    answers.push(answer);
                }
                let is_typed = typed || given.as_ref().is_some_and(|given| given.typed.is_some());
                if is_typed && self.handle.is_closed() {
                    return Ok(self.is_late(given));
                }
                // Servers check passwords slowly by design, and a second factor may need a tap on a phone.
                reply = timeout(PROMPT_TIMEOUT, self.handle.authenticate_keyboard_interactive_respond(answers)).await;
            }
            let over = match given {
                Some(given) => self.record_verdict(given, accepted),
                None => accepted || !typed,
            };
            if over || self.handle.is_closed() {
                return Ok(false);
            }
        }
        Ok(false)
    }

    /// Returns the password from the inventory, or else a cached one, or else asks the user. `again` skips the cache.
    async fn find(&mut self, question: &str, again: bool) -> Option<PasswordAnswer> {
        if let Some(password) = &self.login.password {
            return Some(PasswordAnswer { password: password.clone(), typed: None });
        }
        let kept = {
            let mut typed = self.keyring.typed.lock().unwrap_or_else(PoisonError::into_inner);
            Arc::clone(typed.entry(self.login.host.clone()).or_default())
        };
        let kept = kept.lock_owned().await;
        let known = kept.clone().filter(|_| !again);
        let password = match known {
            Some(password) => password,
            None => Password(self.prompt_user(question, false).await?),
        };
        Some(PasswordAnswer { password, typed: Some(kept) })
    }

    async fn prompt_user(&mut self, question: &str, shown: bool) -> Option<String> {
        let full = format!("{}: {question}", self.login.host);
        let _turn = self.keyring.prompt_lock.lock().await;
        if self.handle.is_closed() {
            // The server disconnected while other prompts were open. Don't make the user type a code in vain.
            self.was_late = true;
            return None;
        }
        let answer = self.prompts.answer(&full, shown).await;
        if answer.is_none() {
            self.report.unusable.push(format!("the answer to {:?} ({NO_TERMINAL})", question.trim()));
        }
        answer
    }

    /// Records that the server disconnected before it could check the user's answer, and keeps a typed password for the
    /// next connection. Always returns false.
    fn is_late(&mut self, given: Option<PasswordAnswer>) -> bool {
        if let Some(PasswordAnswer { password, typed: Some(mut kept) }) = given {
            *kept = Some(password);
        }
        self.was_late = true;
        false
    }

    /// Caches a typed password that was accepted, and forgets a refused one. Returns true if there is no point in
    /// asking again.
    fn record_verdict(&mut self, given: PasswordAnswer, accepted: bool) -> bool {
        let whose =
            if given.typed.is_some() { "the password that was typed" } else { "the `password` of the inventory" };
        if !accepted {
            self.report.tried.push(whose.to_owned());
        }
        let Some(mut kept) = given.typed else { return true };
        *kept = accepted.then_some(given.password);
        accepted
    }
}

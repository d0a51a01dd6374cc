//! Keeps the values of secrets out of everything that is answered, written or shown.
//!
//! A secret's value is replaced by a token that names it, both in plain form and in derived forms (base64, hex, URL and
//! JSON escapes). If a plugin writes a token of the plain form back, the host fills in the value. So editing one line
//! of a file that contains a secret preserves the secret.

mod fields;
mod forms;
mod search;
mod tokens;
mod typed;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, PoisonError, RwLock};

use serde_json::Value;

use crate::bytes::Bytes;
use crate::call::{CallError, Prior, Response};
use forms::{Token, parts, search_terms};
use search::Search;

pub(crate) use fields::may_have_to_hide;
pub use fields::{HIDDEN, hide_kubernetes_secrets, hide_secret_sources, holds_kubernetes_secret};
pub use forms::{MIN_CREATED_SECRET_CHARS, MIN_SECRET_CHARS};
pub use tokens::{fill_in_secrets, names, token};

/// Replaces the values of secrets with tokens. Clones share their secrets, including those that are added later.
#[derive(Clone, Default)]
pub struct Redactor(Arc<RwLock<RedactorState>>);

impl std::fmt::Debug for Redactor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Redactor")
    }
}

impl Redactor {
    /// Creates a redactor for these secrets, given by name.
    pub fn new(secrets: &BTreeMap<String, String>) -> Self {
        let search_terms: Vec<_> = secrets.iter().flat_map(|(name, value)| search_terms(name, value)).collect();
        let search = Search::new(&search_terms).map(Arc::new);
        Self(Arc::new(RwLock::new(RedactorState { search_terms, search })))
    }

    /// Adds a secret that the run has created. An older value of the same name is still redacted.
    pub fn learn(&self, name: &str, value: &str) {
        let mut state = self.0.write().unwrap_or_else(PoisonError::into_inner);
        let before = state.search_terms.len();
        for form in search_terms(name, value).into_iter().chain(parts(name, value)) {
            if !state.search_terms.contains(&form) {
                state.search_terms.push(form);
            }
        }
        if state.search_terms.len() > before {
            state.search = Search::new(&state.search_terms).map(Arc::new);
        }
    }

    fn search(&self) -> Option<Arc<Search>> {
        self.0.read().unwrap_or_else(PoisonError::into_inner).search.clone()
    }

    /// Redacts a string.
    pub fn text(&self, text: &str) -> String {
        let mut text = text.to_owned();
        self.with_search(|search| search.text(&mut text, &mut BTreeSet::new()));
        text
    }

    /// Redacts bytes.
    pub fn bytes(&self, mut bytes: Bytes) -> Bytes {
        self.with_search(|search| search.bytes(&mut bytes, &mut BTreeSet::new()));
        bytes
    }

    /// Redacts the strings and keys of a JSON value. For numbers, see [`Self::hide_numbers`].
    pub fn json(&self, mut value: Value) -> Value {
        self.with_search(|search| search.json(&mut value, &mut BTreeSet::new()));
        value
    }

    /// Redacts the numbers in a JSON value that are secrets, such as a PIN. They become strings, so don't use this on
    /// values whose numbers a program needs.
    pub fn hide_numbers(&self, value: &mut Value) {
        self.with_search(|search| search.hide_numbers(value));
    }

    /// Restores the numbers that [`Self::hide_numbers`] replaced.
    pub fn show_numbers(&self, value: &mut Value) {
        self.with_search(|search| search.show_numbers(value));
    }

    /// True if a number in a JSON value is a secret.
    pub fn has_number(&self, value: &Value) -> bool {
        self.search().is_some_and(|search| !search.numbers.is_empty() && search.has_number(value))
    }

    /// Redacts a response. Also returns the names of the secrets that it contained in plain form.
    pub fn response(&self, mut response: Response) -> (Response, BTreeSet<String>) {
        let mut found = BTreeSet::new();
        self.with_search(|search| match &mut response {
            Ok(answer) => search.answer(answer, &mut found),
            Err(error) => search.error(error, &mut found),
        });
        (response, found)
    }

    /// Redacts the message of an error.
    pub fn error(&self, mut error: CallError) -> CallError {
        self.with_search(|search| search.error(&mut error, &mut BTreeSet::new()));
        error
    }

    /// Redacts the state before a change.
    pub fn prior(&self, mut prior: Prior) -> Prior {
        self.with_search(|search| search.prior(&mut prior, &mut BTreeSet::new()));
        prior
    }

    /// True if this encoded JSON may contain a secret. False means that it certainly doesn't.
    pub(crate) fn may_be_in(&self, json: &[u8]) -> bool {
        self.search().is_some_and(|search| search.forms_in_json.is_match(json))
    }

    fn with_search(&self, redact: impl FnOnce(&Search)) {
        if let Some(search) = self.search() {
            redact(&search);
        }
    }
}

#[derive(Default)]
struct RedactorState {
    search_terms: Vec<(String, Token)>,
    /// The compiled search. `None` if there are no secrets to search for.
    search: Option<Arc<Search>>,
}

#[cfg(test)]
mod tests;

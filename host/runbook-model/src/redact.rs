//! Keeps the values of secrets out of everything that is answered, written or shown.
//!
//! A secret's value is replaced by a token that names it, both in plain form and in derived forms (base64, hex, URL and
//! JSON escapes). If a plugin writes a token of the plain form back, the host fills in the value. So editing one line
//! of a file that contains a secret preserves the secret.

mod fields;
mod forms;
mod tokens;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, PoisonError, RwLock};

use aho_corasick::{AhoCorasick, MatchKind};
use serde_json::Value;

use crate::bytes::Bytes;
use crate::call::{Answer, CallError, Outcome, Output, Prior, Response};

use forms::{Token, is_base64, json_escape, parts, sought};

pub(crate) use fields::may_have_to_hide;
pub use fields::{HIDDEN, hide_kubernetes_secrets, hide_makers, holds_kubernetes_secret};
pub use forms::{SHORTEST, SHORTEST_MADE};
pub use tokens::{names, put_back, token};

/// Replaces the values of secrets with tokens. Clones share their secrets, including those that are added later.
#[derive(Clone, Default)]
pub struct Redactor(Arc<RwLock<Known>>);

impl std::fmt::Debug for Redactor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Redactor")
    }
}

impl Redactor {
    /// Creates a redactor for these secrets, given by name.
    pub fn new(secrets: &BTreeMap<String, String>) -> Self {
        let sought: Vec<_> = secrets.iter().flat_map(|(name, value)| sought(name, value)).collect();
        let search = Search::new(&sought).map(Arc::new);
        Self(Arc::new(RwLock::new(Known { sought, search })))
    }

    /// Adds a secret that the run has created. An older value of the same name is still redacted.
    pub fn learn(&self, name: &str, value: &str) {
        let mut known = self.0.write().unwrap_or_else(PoisonError::into_inner);
        let before = known.sought.len();
        for form in sought(name, value).into_iter().chain(parts(name, value)) {
            if !known.sought.contains(&form) {
                known.sought.push(form);
            }
        }
        if known.sought.len() > before {
            known.search = Search::new(&known.sought).map(Arc::new);
        }
    }

    fn search(&self) -> Option<Arc<Search>> {
        self.0.read().unwrap_or_else(PoisonError::into_inner).search.clone()
    }

    /// Redacts a string.
    pub fn text(&self, text: &str) -> String {
        let mut text = text.to_owned();
        self.each(|search| search.text(&mut text, &mut BTreeSet::new()));
        text
    }

    /// Redacts bytes.
    pub fn bytes(&self, mut bytes: Bytes) -> Bytes {
        self.each(|search| search.bytes(&mut bytes, &mut BTreeSet::new()));
        bytes
    }

    /// Redacts the strings and keys of a JSON value. For numbers, see [`Self::hide_numbers`].
    pub fn json(&self, mut value: Value) -> Value {
        self.each(|search| search.json(&mut value, &mut BTreeSet::new()));
        value
    }

    /// Redacts the numbers in a JSON value that are secrets, such as a PIN. They become strings, so don't use this on
    /// values whose numbers a program needs.
    pub fn hide_numbers(&self, value: &mut Value) {
        self.each(|search| search.hide_numbers(value));
    }

    /// Restores the numbers that [`Self::hide_numbers`] replaced.
    pub fn show_numbers(&self, value: &mut Value) {
        self.each(|search| search.show_numbers(value));
    }

    /// True if a number in a JSON value is a secret.
    pub fn has_number(&self, value: &Value) -> bool {
        self.search().is_some_and(|search| !search.numbers.is_empty() && search.has_number(value))
    }

    /// Redacts a response. Also returns the names of the secrets that it contained in plain form.
    pub fn response(&self, mut response: Response) -> (Response, BTreeSet<String>) {
        let mut found = BTreeSet::new();
        self.each(|search| match &mut response {
            Ok(answer) => search.answer(answer, &mut found),
            Err(error) => search.error(error, &mut found),
        });
        (response, found)
    }

    /// Redacts the message of an error.
    pub fn error(&self, mut error: CallError) -> CallError {
        self.each(|search| search.error(&mut error, &mut BTreeSet::new()));
        error
    }

    /// Redacts the state before a change.
    pub fn prior(&self, mut prior: Prior) -> Prior {
        self.each(|search| search.prior(&mut prior, &mut BTreeSet::new()));
        prior
    }

    /// True if this encoded JSON may contain a secret. False means that it certainly doesn't.
    pub(crate) fn may_be_in(&self, json: &[u8]) -> bool {
        self.search().is_some_and(|search| search.forms_in_json.is_match(json))
    }

    fn each(&self, redact: impl FnOnce(&Search)) {
        if let Some(search) = self.search() {
            redact(&search);
        }
    }
}

#[derive(Default)]
struct Known {
    sought: Vec<(String, Token)>,
    /// The compiled search. `None` if there are no secrets to search for.
    search: Option<Arc<Search>>,
}

struct Search {
    forms: AhoCorasick,
    /// Finds the forms in encoded JSON, where some characters are escaped.
    forms_in_json: AhoCorasick,
    /// The token for each form, by pattern index.
    tokens: Vec<Token>,
    /// The secrets that can appear as JSON numbers, with their tokens.
    numbers: BTreeMap<u64, String>,
}

impl Search {
    fn new(sought: &[(String, Token)]) -> Option<Self> {
        if sought.is_empty() {
            return None;
        }
        let (forms, tokens): (Vec<&String>, Vec<Token>) =
            sought.iter().map(|(form, token)| (form, token.clone())).unzip();
        // The leftmost match kinds are also the ones that use vector instructions.
        let search = |forms: &[String]| AhoCorasick::builder().match_kind(MatchKind::LeftmostLongest).build(forms);
        let forms_in_json: Vec<String> = forms.iter().map(|form| json_escape(form)).collect();
        let forms: Vec<String> = forms.into_iter().cloned().collect();
        let number = |(form, found): (&String, &Token)| {
            let (name, number) = (found.plain.as_ref()?, form.parse::<u64>().ok()?);
            // A number has its own token, so that a resume can turn it back into a number.
            (number.to_string() == *form).then(|| (number, token(&format!("{name}:number"))))
        };
        let numbers = forms.iter().zip(&tokens).filter_map(number).collect();
        Some(Self { forms: search(&forms).ok()?, forms_in_json: search(&forms_in_json).ok()?, tokens, numbers })
    }
}

/// The names of the secrets that were found in plain form.
type Found = BTreeSet<String>;

impl Search {
    /// Returns the bytes with tokens in place of secrets. `None` if they contain no secret.
    fn replaced(&self, bytes: &[u8], found: &mut Found) -> Option<Vec<u8>> {
        let mut out = Vec::new();
        let mut copied = 0;
        for secret in self.forms.find_iter(bytes) {
            let token = &self.tokens[secret.pattern().as_usize()];
            let beside = |at: usize| usize::from(token.inside && bytes.get(at).copied().is_some_and(is_base64));
            // The previous replacement may already have consumed the first character.
            let start = copied.max(secret.start() - secret.start().checked_sub(1).map_or(0, beside));
            out.extend_from_slice(&bytes[copied..start]);
            out.extend_from_slice(token.text.as_bytes());
            copied = secret.end() + beside(secret.end());
            if let Some(name) = token.plain.as_ref().filter(|name| !found.contains(*name)) {
                found.insert(name.clone());
            }
        }
        if copied == 0 {
            return None;
        }
        out.extend_from_slice(&bytes[copied..]);
        Some(out)
    }

    fn text(&self, text: &mut String, found: &mut Found) {
        if let Some(clean) = self.replaced(text.as_bytes(), found) {
            // Each form is valid UTF-8, so a replacement never splits a character.
            *text = String::from_utf8_lossy(&clean).into_owned();
        }
    }

    fn bytes(&self, bytes: &mut Bytes, found: &mut Found) {
        if let Some(clean) = self.replaced(&bytes.0, found) {
            bytes.0 = clean;
        }
    }

    fn json(&self, value: &mut Value, found: &mut Found) {
        match value {
            Value::String(text) => self.text(text, found),
            Value::Array(items) => items.iter_mut().for_each(|item| self.json(item, found)),
            Value::Object(map) => {
                if map.keys().any(|key| self.forms.is_match(key)) {
                    let entries = std::mem::take(map).into_iter().map(|(mut key, value)| {
                        self.text(&mut key, found);
                        (key, value)
                    });
                    *map = entries.collect();
                }
                map.values_mut().for_each(|value| self.json(value, found));
            }
            Value::Null | Value::Bool(_) | Value::Number(_) => {}
        }
    }

    fn hide_numbers(&self, value: &mut Value) {
        match value {
            Value::Number(number) => {
                if let Some(token) = number.as_u64().and_then(|number| self.numbers.get(&number)) {
                    *value = Value::String(token.clone());
                }
            }
            Value::Array(items) => items.iter_mut().for_each(|item| self.hide_numbers(item)),
            Value::Object(map) => map.values_mut().for_each(|value| self.hide_numbers(value)),
            Value::Null | Value::Bool(_) | Value::String(_) => {}
        }
    }

    fn show_numbers(&self, value: &mut Value) {
        match value {
            Value::String(text) => {
                if let Some((number, _)) = self.numbers.iter().find(|(_, token)| **token == *text) {
                    *value = Value::from(*number);
                }
            }
            Value::Array(items) => items.iter_mut().for_each(|item| self.show_numbers(item)),
            Value::Object(map) => map.values_mut().for_each(|value| self.show_numbers(value)),
            Value::Null | Value::Bool(_) | Value::Number(_) => {}
        }
    }

    fn has_number(&self, value: &Value) -> bool {
        match value {
            Value::Number(number) => number.as_u64().is_some_and(|number| self.numbers.contains_key(&number)),
            Value::Array(items) => items.iter().any(|item| self.has_number(item)),
            Value::Object(map) => map.values().any(|value| self.has_number(value)),
            Value::Null | Value::Bool(_) | Value::String(_) => false,
        }
    }

    fn error(&self, error: &mut CallError, found: &mut Found) {
        match error {
            CallError::Denied(text)
            | CallError::Unknown(text)
            | CallError::NotFound(text)
            | CallError::Unreachable(text)
            | CallError::TimedOut(text)
            | CallError::Conflict(text)
            | CallError::Invalid(text)
            | CallError::Failed(text) => self.text(text, found),
        }
    }

    fn prior(&self, prior: &mut Prior, found: &mut Found) {
        match prior {
            Prior::None | Prior::DoneWhen(_) | Prior::Process { .. } => {}
            Prior::File(file) => file.content.iter_mut().for_each(|content| self.bytes(content, found)),
            Prior::Object { live, would } => {
                live.iter_mut().chain(would).for_each(|object| self.json(object, found));
            }
            Prior::PodFile { sha256, content: Some(content) } => {
                if let Some(clean) = self.replaced(&content.0, found) {
                    content.0 = clean;
                    // The hash would let somebody guess a short secret.
                    *sha256 = None;
                }
            }
            Prior::PodFile { content: None, .. } => {}
        }
    }

    fn answer(&self, answer: &mut Answer, found: &mut Found) {
        match answer {
            Answer::Unit
            | Answer::Facts(_)
            | Answer::Flag(_)
            | Answer::Stat(_)
            | Answer::Entries(_)
            | Answer::Source(_)
            | Answer::Verdict(_)
            | Answer::Outcome(Outcome::Already | Outcome::Planned | Outcome::Deferred) => {}
            Answer::Outputs(outputs) => outputs.iter_mut().for_each(|output| self.output(output, found)),
            Answer::Http(response) => {
                self.bytes(&mut response.body, found);
                response.headers.iter_mut().for_each(|(_, value)| self.text(value, found));
            }
            Answer::Names(names) => names.iter_mut().for_each(|name| self.text(name, found)),
            Answer::Bytes(bytes) => self.bytes(bytes, found),
            Answer::Text(text) => self.text(text, found),
            Answer::Object(object) => object.iter_mut().for_each(|object| self.json(object, found)),
            Answer::Objects(objects) => objects.iter_mut().for_each(|object| self.json(object, found)),
            Answer::Outcome(Outcome::Done(output)) => self.output(output, found),
            Answer::Pod(output) | Answer::Outcome(Outcome::PodDone(output)) => {
                self.bytes(&mut output.stdout, found);
                self.bytes(&mut output.stderr, found);
            }
            Answer::Value(value) => self.json(value, found),
        }
    }

    fn output(&self, output: &mut Output, found: &mut Found) {
        self.bytes(&mut output.stdout, found);
        self.bytes(&mut output.stderr, found);
    }
}

#[cfg(test)]
mod tests;

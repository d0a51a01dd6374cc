//! Finds the forms of secrets in strings, bytes, JSON and answers, and replaces them with tokens.

use std::collections::{BTreeMap, BTreeSet};

use aho_corasick::{AhoCorasick, MatchKind};
use serde_json::Value;

use super::forms::{Token, is_base64, json_escape};
use super::token;
use crate::bytes::Bytes;
use crate::call::{Answer, CallError, Outcome, Output, Prior};

/// The names of the secrets that were found in plain form.
pub(super) type SecretNames = BTreeSet<String>;

pub(super) struct Search {
    forms: AhoCorasick,
    /// Finds the forms in encoded JSON, where some characters are escaped.
    pub(super) forms_in_json: AhoCorasick,
    /// The token for each form, by pattern index.
    tokens: Vec<Token>,
    /// The secrets that can appear as JSON numbers, with their tokens.
    pub(super) numbers: BTreeMap<u64, String>,
}

impl Search {
    pub(super) fn new(search_terms: &[(String, Token)]) -> Option<Self> {
        if search_terms.is_empty() {
            return None;
        }

        let (forms, tokens): (Vec<&String>, Vec<Token>) =
            search_terms.iter().map(|(form, token)| (form, token.clone())).unzip();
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

    /// Returns the bytes with tokens in place of secrets. `None` if they contain no secret.
    fn replaced(&self, bytes: &[u8], found: &mut SecretNames) -> Option<Vec<u8>> {
        let mut out = Vec::new();
        let mut copied = 0;
        for secret in self.forms.find_iter(bytes) {
            let token = &self.tokens[secret.pattern().as_usize()];
            let neighbour_len = |at: usize| usize::from(token.inside && bytes.get(at).copied().is_some_and(is_base64));
            // The previous replacement may already have consumed the first character.
            let start = copied.max(secret.start() - secret.start().checked_sub(1).map_or(0, neighbour_len));
            out.extend_from_slice(&bytes[copied..start]);
            out.extend_from_slice(token.text.as_bytes());
            copied = secret.end() + neighbour_len(secret.end());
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

    pub(super) fn text(&self, text: &mut String, found: &mut SecretNames) {
        if let Some(clean) = self.replaced(text.as_bytes(), found) {
            // Each form is valid UTF-8, so a replacement never splits a character.
            *text = String::from_utf8_lossy(&clean).into_owned();
        }
    }

    pub(super) fn bytes(&self, bytes: &mut Bytes, found: &mut SecretNames) {
        if let Some(clean) = self.replaced(&bytes.0, found) {
            bytes.0 = clean;
        }
    }

    pub(super) fn json(&self, value: &mut Value, found: &mut SecretNames) {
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

    pub(super) fn hide_numbers(&self, value: &mut Value) {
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

    pub(super) fn show_numbers(&self, value: &mut Value) {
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

    pub(super) fn has_number(&self, value: &Value) -> bool {
        match value {
            Value::Number(number) => number.as_u64().is_some_and(|number| self.numbers.contains_key(&number)),
            Value::Array(items) => items.iter().any(|item| self.has_number(item)),
            Value::Object(map) => map.values().any(|value| self.has_number(value)),
            Value::Null | Value::Bool(_) | Value::String(_) => false,
        }
    }

    pub(super) fn error(&self, error: &mut CallError, found: &mut SecretNames) {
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

    pub(super) fn prior(&self, prior: &mut Prior, found: &mut SecretNames) {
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

    pub(super) fn answer(&self, answer: &mut Answer, found: &mut SecretNames) {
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

    fn output(&self, output: &mut Output, found: &mut SecretNames) {
        self.bytes(&mut output.stdout, found);
        self.bytes(&mut output.stderr, found);
    }
}

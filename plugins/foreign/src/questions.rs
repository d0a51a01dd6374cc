//! The questions of an inspection, and the user's answers.

use std::collections::{BTreeMap, BTreeSet};

use runbook_sdk::prelude::*;

/// A possible answer.
#[derive(Debug, Clone, Output)]
pub(crate) struct Choice {
    /// The value for `answers`.
    pub(crate) answer: String,
    /// Its effect.
    pub(crate) means: String,
}

pub(crate) fn choice(answer: impl Into<String>, means: impl Into<String>) -> Choice {
    Choice { answer: answer.into(), means: means.into() }
}

/// Something that the backup leaves open.
#[derive(Debug, Clone, Output)]
pub(crate) struct Question {
    /// The key for `answers`.
    pub(crate) id: String,
    /// The finding.
    pub(crate) text: String,
    /// The likeliest answer comes first.
    pub(crate) choices: Vec<Choice>,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Questions {
    answers: BTreeMap<String, String>,
    used: BTreeSet<String>,
    pub(crate) open: Vec<Question>,
}

impl Questions {
    pub(crate) fn with(answers: &BTreeMap<String, String>) -> Self {
        Self { answers: answers.clone(), ..Self::default() }
    }

    /// Returns an answer, without asking for it.
    pub(crate) fn given(&mut self, id: &str) -> Option<String> {
        self.used.insert(id.to_owned());
        self.answers.get(id).cloned()
    }

    /// Returns the answer. While the question is open, the inspection goes on with its first choice.
    pub(crate) fn ask(&mut self, id: String, text: impl Into<String>, choices: Vec<Choice>) -> String {
        let (given, first, mut text) = (self.given(&id), choices[0].answer.clone(), text.into());
        if let Some(given) = given {
            let exact = choices.iter().find(|it| it.answer == given);
            match exact.or(choices.iter().find(|it| it.answer.eq_ignore_ascii_case(given.trim()))) {
                Some(found) => return found.answer.clone(),
                None => text = format!("{text} ({given:?} doesn't fit)"),
            }
        }
        if !self.open.iter().any(|it| it.id == id) {
            self.open.push(Question { id, text, choices });
        }
        first
    }

    /// Like [`Self::ask`], but the first choice holds unless the user has said otherwise.
    pub(crate) fn offer(&mut self, id: String, text: impl Into<String>, choices: Vec<Choice>) -> String {
        if self.answers.contains_key(&id) { self.ask(id, text, choices) } else { choices[0].answer.clone() }
    }

    pub(crate) fn unused(&self) -> impl Iterator<Item = &String> {
        self.answers.keys().filter(|it| !self.used.contains(*it))
    }
}

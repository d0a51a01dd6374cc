//! The inputs that a runbook declares.

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// An input.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct InputDef {
    /// Its name: `inputs.NAME`.
    pub name: String,
    /// What it holds.
    #[serde(rename = "type")]
    pub kind: InputType,
    /// Used where nobody gives a value. Of the right type; none: the input must be given.
    pub default: Option<Value>,
    /// For the person who is asked for it.
    pub description: Option<String>,
    /// Where the value is read, if `--var` does not say it.
    pub from: Option<InputFrom>,
    /// The only values that it may have; empty: any.
    pub choices: Vec<Value>,
}

/// What an input holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum InputType {
    /// Text.
    String,
    /// A number.
    Number,
    /// A number without fraction.
    Integer,
    /// True or false.
    Bool,
    /// A list.
    List,
    /// A table.
    Map,
    /// Text that is never shown, written or handed to a plugin.
    Secret,
}

impl InputType {
    /// As it is written in a runbook.
    pub fn word(self) -> &'static str {
        match self {
            Self::String => "string",
            Self::Number => "number",
            Self::Integer => "integer",
            Self::Bool => "bool",
            Self::List => "list",
            Self::Map => "map",
            Self::Secret => "secret",
        }
    }

    /// The type with this word.
    pub fn from_word(word: &str) -> Option<Self> {
        [Self::String, Self::Number, Self::Integer, Self::Bool, Self::List, Self::Map, Self::Secret]
            .into_iter()
            .find(|t| t.word() == word)
    }
}

/// Where an input's value is read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum InputFrom {
    /// From this environment variable.
    Env(String),
    /// From this file; one newline at its end is left out.
    File(String),
    /// From this file, decrypted by age.
    Age {
        /// The encrypted file.
        file: String,
        /// The identity file; age's own default where left out.
        identity: Option<String>,
    },
    /// From the standard output of this program, run on the controller; one newline at its end is left out.
    Command(Vec<String>),
    /// From the person at the terminal, asked with this text.
    Prompt(String),
}

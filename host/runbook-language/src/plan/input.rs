//! The inputs that a runbook declares.

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The declaration of an input.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct InputDef {
    /// The name, as in `inputs.NAME`.
    pub name: String,
    /// The type of the value.
    #[serde(rename = "type")]
    pub kind: InputType,
    /// The value to use if none is given. It has the right type. Without a default, the input is required.
    pub default: Option<Value>,
    /// An explanation for the person who is asked for the value.
    pub description: Option<String>,
    /// The source from which the value is read, unless `--var` gives it.
    pub from: Option<InputFrom>,
    /// The allowed values. If the list is empty, any value is allowed.
    pub choices: Vec<Value>,
}

/// The type of an input.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum InputType {
    /// A string.
    String,
    /// A number.
    Number,
    /// An integer.
    Integer,
    /// True or false.
    Bool,
    /// A list.
    List,
    /// A table.
    Map,
    /// A string that is never shown, stored or given to a plugin.
    Secret,
}

impl InputType {
    /// Returns the keyword for this type in a runbook.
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
}

/// The source of an input's value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum InputFrom {
    /// An environment variable.
    Env(String),
    /// A file. One trailing newline is removed.
    File(String),
    /// One value of a JSON, YAML or dotenv file.
    FileKey {
        /// The file.
        file: String,
        /// The way to the value, such as `repos.0.password`.
        key: String,
    },
    /// A file that is decrypted with sops.
    Sops {
        /// The encrypted file.
        file: String,
        /// The way to one value. Without it, the value is the whole decrypted file.
        key: Option<String>,
    },
    /// A file that is decrypted with age.
    Age {
        /// The encrypted file.
        file: String,
        /// The identity file. Without one, age uses its default.
        identity: Option<String>,
    },
    /// The standard output of a program that runs on the controller. One trailing newline is removed.
    Command(Vec<String>),
    /// The answer to this question at the terminal.
    Prompt(String),
}

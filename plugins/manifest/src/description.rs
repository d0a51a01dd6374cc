//! The parts of a manifest that describe an action to `ready`, `print` and `validate`. They grant nothing.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::Action;
use crate::condition::Condition;

/// The keyword that marks an input as a source of container images. Its value is the word of an [`ImageSource`].
pub const IMAGE: &str = "x-image";

/// The keyword that lists the [`Condition`]s under which the images of an input aren't pulled. One is enough.
pub const IMAGE_UNLESS: &str = "x-image-unless";

/// The keyword that marks the input which makes a script's pipes fail with any of their commands.
pub const PIPEFAIL: &str = "x-pipefail";

/// The keyword that marks an input with an undo command, whose exit code doesn't serve as a check.
pub const UNDO: &str = "x-undo";

/// The keyword that marks the path of a template in Jinja's language. Its value names the input with the variables.
pub const TEMPLATE: &str = "x-template";

/// The keyword that marks a path which is removed. It's refused if a part of it comes out empty.
pub const REMOVED: &str = "x-removed";

/// The output in which a describing action lists its findings: tables with `what`, `state`, `found` and `advice`.
/// A finding may also have the `subject` of a backup, with `backup_age` and `test_age` in seconds. The host judges those.
pub const CHECKS: &str = "checks";

/// The output in which an action says that it has only restored a part. Such a run measures no recovery time.
pub const PARTIAL: &str = "partial";

/// The kind of the receipt which says that a backup can't be trusted, with the reason as `known_by`. It holds until the
/// next receipt of a backup of its subject.
pub const BACKUP_FAULT: &str = "backup-fault";

/// The kind of the receipt for a test restore that hasn't passed. It holds until one passes.
pub const TEST_FAULT: &str = "test-restore-fault";

/// The output in which a describing action returns the lines for a root shell that do its work.
pub const BY_HAND: &str = "by_hand";

/// The way in which an input names container images.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ImageSource {
    /// The name of an image, or a list or table of such names.
    Name,
    /// Kubernetes objects or a Compose file, as text or as tables.
    Manifest,
    /// The path of a file on the controller with Kubernetes objects or Compose services.
    ManifestFile,
    /// The folder of a Compose stack on the step's hosts.
    ComposeFolder,
}

impl ImageSource {
    /// All sources, each with its word in a manifest.
    pub const WORDS: [(&str, Self); 4] = [
        ("name", Self::Name),
        ("manifest", Self::Manifest),
        ("manifest-file", Self::ManifestFile),
        ("compose-folder", Self::ComposeFolder),
    ];

    /// Returns the source that a value of `x-image` stands for.
    pub fn parse(value: &Value) -> Option<Self> {
        Self::WORDS.into_iter().find(|(word, _)| value == word).map(|(_, source)| source)
    }

    /// Lists the words, for an error message.
    pub fn choices() -> String {
        Self::WORDS.map(|(word, _)| format!("\"{word}\"")).join(", ")
    }
}

/// An input that names container images.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImageInput<'a> {
    /// The name of the input.
    pub name: &'a str,
    /// The way in which it names images.
    pub source: ImageSource,
    /// The images aren't pulled if one of these holds.
    pub unless: Vec<Condition<'a>>,
}

/// The receipts that an action issues or wants. Both fields may contain `${input.NAME}`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ReceiptPattern {
    /// The kind of receipt, such as "backup".
    pub kind: String,
    /// The subject. It can be anything if it is `None`, or refers to an input that a step leaves out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subject: Option<String>,
}

/// The place of a backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BackupPlace {
    /// The input with its path or address.
    pub input: String,
    /// The role of the machine on which a path lies.
    pub role: String,
}

impl BackupPlace {
    /// The words with which an action's error reports that the backup's server has refused its login.
    pub const REFUSED: &str = "can't log in to the repository's server";
}

/// One instruction for doing a step without runbook. It is left out if it refers to an input that the step lacks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ByHand {
    /// The [`Condition`]s that must all hold.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub when: Vec<String>,
    /// A sentence for the person.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub say: String,
    /// Lines for a root shell. Values are quoted when they are filled in.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub run: String,
    /// True if the instruction is only printed where a plan has no commands for the step.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub fallback: bool,
}

/// The action that a former name stands for.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FormerName {
    /// The present name: an action of the same plugin in a manifest, or `plugin/action` in the standard plugins' table.
    pub now: String,
    /// The defaults of inputs under the former name.
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    pub with: Map<String, Value>,
}

impl Action {
    /// Returns the names and schemas of the inputs.
    pub fn input_schemas(&self) -> impl Iterator<Item = (&str, &Value)> {
        let properties = self.inputs.get("properties").and_then(Value::as_object);
        properties.into_iter().flatten().map(|(name, schema)| (name.as_str(), schema))
    }

    /// Returns the inputs that name container images.
    pub fn image_inputs(&self) -> impl Iterator<Item = ImageInput<'_>> {
        self.input_schemas().filter_map(|(name, schema)| {
            let source = ImageSource::parse(schema.get(IMAGE)?)?;
            let unless = schema.get(IMAGE_UNLESS).and_then(Value::as_array).into_iter().flatten();
            Some(ImageInput { name, source, unless: unless.filter_map(Value::as_str).map(Condition::parse).collect() })
        })
    }

    /// Returns the input that is marked with [`PIPEFAIL`] or [`UNDO`].
    ///
    /// Plugins that are older than these keywords call the inputs `pipefail` and `undo`. So an input of that name
    /// counts if no other one is marked, unless it sets the keyword to false.
    pub fn input_marked(&self, keyword: &str) -> Option<&str> {
        let marked = self.input_schemas().find(|(_, schema)| schema.get(keyword) == Some(&Value::Bool(true)));
        let is_named = |(name, schema): &(&str, &Value)| {
            keyword.strip_prefix("x-") == Some(*name) && schema.get(keyword).is_none()
        };
        marked.or_else(|| self.input_schemas().find(is_named)).map(|(name, _)| name)
    }

    /// Returns this action as it appears under a former name, with the defaults of that name.
    #[must_use]
    pub fn under_former_name(&self, name: &str, former: &FormerName) -> Self {
        let mut inputs = Value::clone(&self.inputs);
        for (input, default) in &former.with {
            if let Some(Value::Object(schema)) = inputs.get_mut("properties").and_then(|all| all.get_mut(input)) {
                schema.insert("default".to_owned(), default.clone());
            }
        }
        if let Some(Value::Array(required)) = inputs.get_mut("required") {
            required.retain(|input| !input.as_str().is_some_and(|input| former.with.contains_key(input)));
        }
        Self { name: name.to_owned(), inputs: inputs.into(), ..self.clone() }
    }
}

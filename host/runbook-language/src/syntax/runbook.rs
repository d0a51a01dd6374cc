//! The top-level tables of a runbook and of an inventory, and the version of the language.

use serde_json::{Value, json};

use super::block::{StepList, Steps};
use super::cluster::{Cluster, clusters};
use super::defaults::Defaults;
use super::host::{Host, hosts};
use super::input::{InputDeclaration, secret_source};
use super::node::{Data, Entry, Node, Spanned};
use super::packs::{Pack, packs, plugins};
use super::quorum::{Quorum, quorum};
use super::rehearse::Rehearse;
use super::reporter::Reporter;
use super::repository::Repository;
use super::table::table;
use super::value_type::{Field, ValueType};
use super::values::{ANY, Bool, Duration, IdMap, RequiredStr, Str, Unchecked};
use crate::diagnostic::Diagnostic;
use crate::plan::{InputDef, InputFrom, OnFailure};

table! {
    /// A runbook file.
    struct RunbookFile("a runbook") {
        /// The version of the language.
        _version as "schema": Option<Node> = VERSION,
        /// A short name. The folders of the runs are named after it.
        name: Option<String> = runbook_name(),
        /// The steps, in the order in which they run.
        body as "step": Steps = StepList.required("add a step: `[[step]]` with `id` and `uses`"),
        /// The purpose of the runbook.
        description: Option<Spanned<String>> = Str,
        /// A file with hosts, clusters and secrets that several runbooks share.
        inventory: Option<Spanned<String>> = Str,
        /// Decides whether a failed step stops the run, is undone, or undoes the whole run.
        on_failure: OnFailure = Str.one_of(&ON_FAILURE),
        /// True if a run may always start afresh, as a backup may. It then cleans up after an interrupted job.
        job: bool = Bool,
        /// The recovery objectives.
        targets: Targets = Targets::TABLE,
        /// Values that are given when the runbook runs.
        inputs: Vec<Entry<InputDef>> = IdMap("an input", InputDeclaration),
        /// Named values. Each may use the inputs and the vars above it.
        vars: Vec<Entry> = IdMap("a var", ANY),
        /// The values for keys that steps leave out.
        defaults: Defaults = Defaults::TABLE,
        /// Plugins that aren't built in, as NAME = "path of the component".
        plugins: Vec<Entry<Spanned<String>>> = plugins(),
        /// Packs whose plugins the steps can use.
        packs: Vec<Entry<Pack>> = packs(),
        /// The machines.
        hosts: Vec<Entry<Host>> = hosts(),
        /// The Kubernetes clusters.
        clusters: Vec<Entry<Cluster>> = clusters(),
        /// Groups of hosts of which more than half must stay healthy.
        quorums as "quorum": Vec<Entry<Quorum>> = IdMap("a quorum", quorum()),
        /// The differences between `runbook rehearse` and `runbook exec`.
        rehearse: Option<Rehearse> = Rehearse::TABLE,
    }
}

table! {
    /// An inventory file, which holds hosts, clusters and secrets for several runbooks.
    struct InventoryFile("an inventory") {
        /// The version of the language.
        _version as "schema": Option<Node> = VERSION,
        /// The machines.
        hosts: Vec<Entry<Host>> = hosts(),
        /// The Kubernetes clusters.
        clusters: Vec<Entry<Cluster>> = clusters(),
        /// The source of each secret, which runbooks use as `inputs.NAME`.
        secrets: Vec<Entry<InputFrom>> = IdMap("a secret", secret_source()),
        /// The repositories of backups. A name from here can be given in place of an address.
        repositories: Vec<Entry<Repository>> = IdMap("a repository", Repository::TABLE),
        /// Values that replace the defaults of the runbooks' inputs of these names.
        answers: Vec<Entry> = IdMap("an answer", ANY),
    }
}

table! {
    /// The `targets` of a runbook.
    struct Targets("`targets`") {
        /// The recovery time objective: the longest time that a run should take.
        rto_ms as "rto": Option<u64> = Duration,
    }
}

/// The value of `schema`. [`check_version`] checks it before any other key is read.
const VERSION: Unchecked = Unchecked(|| json!({ "const": 1 }));

const ON_FAILURE: [(&str, OnFailure); 3] =
    [("stop", OnFailure::Stop), ("undo_step", OnFailure::UndoStep), ("undo_run", OnFailure::UndoRun)];

impl RunbookFile {
    /// Reads a runbook from the root of its document.
    pub(crate) fn read(reporter: &Reporter<'_>, root: &Node) -> Option<Self> {
        Self::TABLE.read(Field { reporter, key: "runbook", node: root })
    }

    /// Returns the JSON Schema of a runbook. The caller must add [`super::step_definition`] as `$defs/step`.
    pub(crate) fn schema() -> Value {
        let mut schema = Self::TABLE.schema();
        // `schema` isn't declared as required, because `check_version` has its own message for a missing one.
        if let Some(required) = schema["required"].as_array_mut() {
            required.insert(0, "schema".into());
        }
        schema
    }
}

impl InventoryFile {
    /// Returns the JSON Schema of an inventory.
    pub(crate) fn schema() -> Value {
        Self::TABLE.schema()
    }

    /// Reads an inventory from the root of its document.
    pub(crate) fn read(reporter: &Reporter<'_>, root: &Node) -> Option<Self> {
        Self::TABLE.read(Field { reporter, key: "inventory", node: root })
    }
}

/// Checks the `schema` key. Returns false if the file is in another version of the language and can't be read.
pub(crate) fn check_version(r: &Reporter<'_>, root: &Node, required: bool) -> bool {
    let Some(entry) = root.entry("schema") else {
        if required {
            let diagnostic = Diagnostic::error("missing-key", "the runbook does not say its `schema`")
                .help("begin the file with `schema = 1`: the version of the language that it is written in");
            r.report(&(0..0), diagnostic);
        }
        return true;
    };

    let (message, help) = match entry.value.data {
        Data::Integer(1) | Data::Broken => return true,
        Data::Integer(number) => {
            let help = if number > 1 {
                "it was written for a newer version of runbook: install that one"
            } else {
                "the first version is `schema = 1`"
            };
            (format!("this version of runbook reads schema 1, and the file says {number}"), help)
        }
        _ => (format!("`schema` must be the number 1, not {}", entry.value.kind()), "write `schema = 1`"),
    };
    r.report(&entry.value.span, Diagnostic::error("schema-version", message).help(help));
    false
}

fn runbook_name() -> impl ValueType<Output = String> {
    RequiredStr("give it a short name, such as `name = \"homelab-dr\"`")
        .and_then(|field, Spanned { value: name, .. }| {
            let is_valid = name.len() <= 64
                && name.starts_with(|c: char| c.is_ascii_alphanumeric())
                && name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c));
            if is_valid {
                return Some(name);
            }
            let diagnostic = Diagnostic::error("bad-name", format!("`{name}` cannot be the name of a runbook"))
                .help("at most 64 letters, digits, `-`, `_` and `.`: the folders of its runs are named after it");
            field.reject(diagnostic)
        })
        .with_schema(|| json!({ "pattern": "^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$" }))
}

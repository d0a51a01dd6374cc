//! What `pulumi preview --json` says.

use runbook_sdk::prelude::*;

use super::events::without_colours;

/// What `up` would do.
#[derive(Debug, Default, Deserialize)]
pub(super) struct Preview {
    #[serde(default)]
    steps: Vec<Step>,
    #[serde(default)]
    diagnostics: Vec<Diagnostic>,
    /// Names of the stack's outputs that would be others. Only a stream of events tells them.
    #[serde(skip)]
    outputs: Vec<String>,
}

/// What would be done to one resource.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Step {
    /// "create", "same", ...
    pub(super) op: String,
    /// Name of the resource, over all stacks.
    pub(super) urn: String,
    #[serde(default)]
    diff_reasons: Option<Vec<String>>,
    #[serde(default)]
    replace_reasons: Option<Vec<String>>,
    /// The resource as the state has it.
    #[serde(default)]
    pub(super) old_state: Option<Value>,
}

#[derive(Debug, Deserialize)]
struct Diagnostic {
    #[serde(default)]
    message: String,
    #[serde(default)]
    severity: String,
}

/// Type of a resource ("kubernetes:apps/v1:Deployment") and its name. Of a URN with parents, the last type.
pub(super) fn taken_apart(urn: &str) -> (&str, &str) {
    let mut parts = urn.splitn(4, "::");
    let (kinds, name) = (parts.nth(2).unwrap_or(urn), parts.next().unwrap_or_default());
    (kinds.rsplit('$').next().unwrap_or(kinds), name)
}

/// The type of what stands for the stack itself.
const ROOT: &str = "pulumi:pulumi:Stack";

impl Step {
    /// What the event before an operation says of it.
    fn of_event(metadata: &Value) -> Option<Self> {
        let names = |key: &str| {
            let names = metadata[key].as_array()?.iter().filter_map(Value::as_str).map(str::to_owned);
            Some(names.collect::<Vec<_>>()).filter(|names| !names.is_empty())
        };
        Some(Self {
            op: metadata["op"].as_str()?.to_owned(),
            urn: metadata["urn"].as_str()?.to_owned(),
            diff_reasons: names("diffs"),
            replace_reasons: names("keys"),
            old_state: metadata.get("old").filter(|old| !old.is_null()).cloned(),
        })
    }

    /// "kubernetes:apps/v1:Deployment buttons".
    fn label(&self) -> String {
        let (kind, name) = taken_apart(&self.urn);
        format!("{kind} {name}")
    }

    /// Which properties differ: "data, labels".
    fn reasons(&self) -> String {
        self.replace_reasons.as_ref().or(self.diff_reasons.as_ref()).map(|names| names.join(", ")).unwrap_or_default()
    }

    /// For a person: "update kubernetes:core/v1:ConfigMap switches (data)".
    pub(super) fn said(&self) -> String {
        let reasons = self.reasons();
        let reasons = if reasons.is_empty() { reasons } else { format!(" ({reasons})") };
        format!("{} {}{reasons}", self.op, self.label())
    }
}

/// Whether an operation leaves all as it is.
pub(super) fn is_quiet(op: &str) -> bool {
    matches!(op, "same" | "read" | "refresh" | "read-discard" | "read-replacement" | "discard")
}

impl Preview {
    /// Reads what it wrote: a stream of events, or one document where pulumi does not know how to stream a preview.
    ///
    /// # Errors
    ///
    /// Where it is neither.
    pub(super) fn read(stdout: &[u8]) -> Result<Self, String> {
        if let Some(preview) = Self::of_events(stdout) {
            return Ok(preview);
        }
        serde_json::from_slice(stdout)
            .map_err(|error| format!("`pulumi preview --json` did not write the JSON that was expected: {error}"))
    }

    /// None where no line is an event.
    fn of_events(stdout: &[u8]) -> Option<Self> {
        let mut preview = Self::default();
        let mut is_stream = false;
        for event in stdout.split(|byte| *byte == b'\n').filter_map(|line| serde_json::from_slice::<Value>(line).ok()) {
            is_stream |= event.as_object().is_some_and(|event| event.keys().any(|key| key.ends_with("Event")));
            if let Some(event) = event.get("resourcePreEvent") {
                preview.steps.extend(Step::of_event(&event["metadata"]));
            } else if let Some(event) = event.get("resOutputsEvent") {
                if event["metadata"]["urn"].as_str().is_some_and(|urn| taken_apart(urn).0 == ROOT) {
                    preview.outputs = changed_outputs(&event["metadata"]);
                }
            } else if let Some(event) = event.get("diagnosticEvent").filter(|event| event["ephemeral"] != true) {
                preview.diagnostics.push(Diagnostic {
                    message: without_colours(event["message"].as_str().unwrap_or_default()),
                    severity: event["severity"].as_str().unwrap_or_default().to_owned(),
                });
            }
        }
        // A replacement comes as three steps: one stands for all.
        let replaced: Vec<String> =
            preview.steps.iter().filter(|step| step.op == "replace").map(|step| step.urn.clone()).collect();
        preview.steps.retain(|step| {
            !(matches!(step.op.as_str(), "create-replacement" | "delete-replaced") && replaced.contains(&step.urn))
        });
        is_stream.then_some(preview)
    }

    /// Whether `up` would leave everything as it is, the stack's outputs included.
    pub(super) fn is_quiet(&self) -> bool {
        self.changes().is_empty() && self.outputs.is_empty()
    }

    /// Whether the stack's outputs are all that would change.
    pub(super) fn changes_outputs_alone(&self) -> bool {
        self.changes().is_empty() && !self.outputs.is_empty()
    }

    /// The resources that would not stay as they are.
    pub(super) fn changes(&self) -> Vec<&Step> {
        self.steps.iter().filter(|step| !is_quiet(&step.op)).collect()
    }

    /// "update 1 (ConfigMap switches: data), delete 1 (CronJob old)".
    pub(super) fn summary(&self) -> String {
        const NAMED: usize = 20;
        let mut ops: Vec<(&str, Vec<String>)> = Vec::new();
        for step in self.changes() {
            let (kind, name) = taken_apart(&step.urn);
            let reasons = step.reasons();
            let colon = if reasons.is_empty() { "" } else { ": " };
            let short = format!("{} {name}{colon}{reasons}", kind.rsplit(':').next().unwrap_or(kind));
            match ops.iter_mut().find(|(op, _)| *op == step.op) {
                Some((_, names)) => names.push(short),
                None => ops.push((&step.op, vec![short])),
            }
        }
        let said = ops.iter().map(|(op, names)| {
            let more = if names.len() > NAMED { ", ..." } else { "" };
            format!("{op} {} ({}{more})", names.len(), names[..names.len().min(NAMED)].join(", "))
        });
        let outputs = (!self.outputs.is_empty()).then(|| format!("new outputs ({})", self.outputs.join(", ")));
        said.chain(outputs).collect::<Vec<_>>().join(", ")
    }

    /// What it warns of.
    pub(super) fn warnings(&self) -> Vec<&str> {
        self.said("warning")
    }

    /// What it calls an error.
    pub(super) fn errors(&self) -> Vec<String> {
        self.said("error").into_iter().map(str::to_owned).collect()
    }

    fn said(&self, severity: &str) -> Vec<&str> {
        let said = self.diagnostics.iter().filter(|d| d.severity.starts_with(severity)).map(|d| d.message.trim());
        said.map(|text| text.trim_prefix("warning: ")).filter(|text| !text.is_empty()).collect()
    }
}

/// The names of outputs that would not be what they are. What is computed only in `up` counts where it is new.
fn changed_outputs(root: &Value) -> Vec<String> {
    /// What pulumi writes for a value that it does not know yet.
    const UNKNOWN: &str = "04da6b54-80e4-46f7-96ec-b56ff0331ba9";
    let none = serde_json::Map::new();
    let outputs = |side: &str| root[side]["outputs"].as_object().unwrap_or(&none).clone();
    let (old, new) = (outputs("old"), outputs("new"));
    let is_other = |name: &str, value: &Value| match old.get(name) {
        None => true,
        Some(was) => was != value && !value.to_string().contains(UNKNOWN),
    };
    let changed = new.iter().filter(|(name, value)| is_other(name, value)).map(|(name, _)| name);
    changed.chain(old.keys().filter(|name| !new.contains_key(*name))).cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_are_read() {
        let preview = Preview::read(include_bytes!("../../testdata/pulumi_preview_changes.json")).unwrap();
        assert_eq!(
            preview.summary(),
            "update 1 (ConfigMap switches: data), create 1 (Deployment buttons), replace 1 (Command populate: triggers), \
             delete 1 (CronJob old)"
        );
        assert_eq!(preview.changes()[0].said(), "update kubernetes:core/v1:ConfigMap switches (data)");
        assert_eq!(preview.changes()[1].said(), "create kubernetes:apps/v1:Deployment buttons");
        assert_eq!(preview.warnings(), ["the namespace already exists"]);
    }

    #[test]
    fn nothing_but_same_is_nothing_to_do() {
        let preview = Preview::read(include_bytes!("../../testdata/pulumi_preview_nochange.json")).unwrap();
        assert!(preview.is_quiet());
        assert!(Preview::read(b"").is_err());
    }

    fn stream(events: &[Value]) -> Preview {
        let lines: Vec<String> = events.iter().map(Value::to_string).collect();
        Preview::read(lines.join("\n").as_bytes()).unwrap()
    }

    fn root(old: &Value, new: &Value) -> Value {
        let urn = "urn:pulumi:prod::homeslice::pulumi:pulumi:Stack::homeslice-prod";
        json!({ "resOutputsEvent": { "metadata": { "op": "same", "urn": urn, "old": { "outputs": old }, "new": { "outputs": new } } } })
    }

    #[test]
    fn a_stream_says_the_same_as_the_document() {
        let urn = "urn:pulumi:prod::homeslice::command:local:Command::populate";
        let step = |op: &str| json!({ "resourcePreEvent": { "metadata": { "op": op, "urn": urn, "keys": ["triggers"], "old": null } } });
        let warning = json!({ "diagnosticEvent": { "message": "<{%reset%}>slow\n", "severity": "warning" } });
        let preview = stream(&[step("create-replacement"), step("replace"), step("delete-replaced"), warning]);
        assert_eq!(preview.summary(), "replace 1 (Command populate: triggers)");
        assert_eq!(preview.warnings(), ["slow"]);
    }

    #[test]
    fn changed_outputs_of_the_stack_are_a_change() {
        let was = json!({ "url": "http://old", "ip": "10.0.0.1", "gone": 1 });
        let preview = stream(&[root(&was, &json!({ "url": "http://new", "ip": "10.0.0.1", "more": true }))]);
        assert!(preview.changes_outputs_alone() && !preview.is_quiet());
        assert_eq!(preview.summary(), "new outputs (url, more, gone)");
        assert!(stream(&[root(&was, &was)]).is_quiet());
        // What is only known afterwards is no difference by itself: every run would find one.
        let unknown = json!({ "url": "04da6b54-80e4-46f7-96ec-b56ff0331ba9" });
        assert!(stream(&[root(&json!({ "url": "http://old" }), &unknown)]).is_quiet());
        assert!(!stream(&[root(&json!({}), &unknown)]).is_quiet());
    }

    #[test]
    fn a_urn_with_parents_has_the_last_type() {
        let urn = "urn:pulumi:prod::homeslice::my:component:App$kubernetes:core/v1:Service::chime::x";
        assert_eq!(taken_apart(urn), ("kubernetes:core/v1:Service", "chime::x"));
    }
}

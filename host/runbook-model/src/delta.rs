//! Compares a change with the prior state of its target, and describes the difference for a person.

use std::fmt::Write as _;

use serde_json::Value;
use sha2::{Digest as _, Sha256};
use similar::TextDiff;

use crate::call::{
    Attributes, Call, CallError, Change, Content, FileKind, FilePrior, FileWant, FilesWrite, KubeWrite, ObjectRef,
    Prior, Request, SshWrite, Stat, Target, Text, TextPart, WriteOp,
};
use crate::event::Diff;
use crate::hide;
use crate::redact;

/// The size in bytes above which texts aren't diffed.
const MAX_DIFF_BYTES: usize = 256 << 10;

/// The key that marks an object which exists only in the plan.
pub(crate) const PLANNED: &str = "x-planned";

/// Describes what a change would alter. `None` if the target is already in the wanted state.
///
/// `prior` must be redacted. The wanted content is redacted here, so the diff contains no secrets.
pub fn delta(change: &Change, prior: &Prior) -> Option<Diff> {
    match (&change.op, prior) {
        (WriteOp::Files(op), Prior::File(prior)) => file_delta(op, prior),
        (_, Prior::DoneWhen(true) | Prior::Process { done: Some(true), .. }) => None,
        (WriteOp::Kube(op), Prior::PodFile { sha256, content: None })
            if pod_file_wanted(op).is_some_and(|it| it == *sha256) =>
        {
            None
        }
        (WriteOp::Kube(op), Prior::Object { live, would }) => {
            object_delta(&change.effect.summary, op, live.as_ref(), would.as_ref())
        }
        (op @ (WriteOp::Ssh(_) | WriteOp::Files(_) | WriteOp::Kube(_)), _) => {
            Some(Diff { summary: describe(&change.effect.summary, op), text: None })
        }
    }
}

/// Describes a change whose prior state can't be read yet. The diff shows all of the wanted content as new.
pub fn without_prior(change: &Change) -> Diff {
    let summary = describe(&change.effect.summary, &change.op);
    let text = match &change.op {
        WriteOp::Files(FilesWrite { path, want: FileWant::File { content, .. } }) => text_diff(path, None, content),
        WriteOp::Kube(KubeWrite::Apply { manifest: whole, .. } | KubeWrite::Patch { patch: whole, .. }) => {
            runbook_yaml::to_string(&for_display(whole, None, "after"))
                .ok()
                .and_then(|yaml| unified_diff("object", "", &yaml))
        }
        WriteOp::Ssh(_) | WriteOp::Files(_) | WriteOp::Kube(_) => None,
    };
    Diff { summary, text }
}

/// Returns an error with advice if the prior state prevents a change of files. `None` if it shows no obstacle.
pub fn refusal(target: &Target, change: &Change, prior: &Prior) -> Option<CallError> {
    let (WriteOp::Files(op), Prior::File(prior)) = (&change.op, prior) else { return None };
    let path = &op.path;
    if let Some(stat) = &prior.stat
        && let Some(wanted) = conflicting_kind(stat.kind, &op.want)
    {
        let is = kind_name(stat.kind);
        return Some(CallError::Conflict(format!(
            "{path} on {target} is a {is}, where a {wanted} is wanted; remove it first if it is not needed"
        )));
    }

    // A directory is created with its parents, but a file or link needs an existing directory.
    let needs_parent = matches!(op.want, FileWant::File { .. } | FileWant::Link { .. });
    if needs_parent && prior.stat.is_none() && prior.missing_parents > 0 {
        let above = path.trim_end_matches('/').rsplit_once('/').map_or("/", |(above, _)| above);
        return Some(CallError::Failed(format!(
            "{path} on {target}: the directory {above} does not exist; make it first"
        )));
    }
    let account = prior.unknown_accounts.first()?;
    Some(CallError::Failed(format!("{path} on {target}: there is no {account}; make it first, or write a number")))
}

/// Names the wanted kind of entry, if creating it would destroy an entry of another kind.
fn conflicting_kind(is: FileKind, want: &FileWant) -> Option<&'static str> {
    let (wanted, fine) = match want {
        FileWant::File { .. } => ("file", matches!(is, FileKind::File | FileKind::Link)),
        FileWant::Link { .. } => ("link", matches!(is, FileKind::File | FileKind::Link)),
        FileWant::Directory { .. } | FileWant::AbsentIfEmpty => ("directory", is == FileKind::Directory),
        FileWant::Absent | FileWant::Tree { .. } => return None,
    };
    (!fine).then_some(wanted)
}

/// Returns the wanted content with tokens in place of secrets. `None` for a copy of another file.
pub fn visible(content: &Content) -> Option<Vec<u8>> {
    match content {
        Content::Bytes(bytes) => Some(bytes.0.clone()),
        Content::Text(text) => Some(visible_text(text).into_bytes()),
        Content::CopyOf(_) => None,
    }
}

/// Renders a text with tokens in place of secrets.
pub fn visible_text(text: &Text) -> String {
    text.0.iter().fold(String::new(), |mut out, part| {
        match part {
            TextPart::Plain(plain) => out.push_str(plain),
            TextPart::Secret(name) => out.push_str(&redact::token(name)),
        }
        out
    })
}

/// Returns the SHA-256 of the bytes, in lower-case hex.
pub fn sha256(bytes: &[u8]) -> String {
    hex::encode(Sha256::digest(bytes))
}

/// Describes a change in one line. Returns an empty string for reads and notes.
pub fn summary(request: &Request) -> String {
    match &request.call {
        Call::Change(change) => describe(&change.effect.summary, &change.op),
        Call::Read(_) | Call::Note(_) => String::new(),
    }
}

fn describe(summary: &str, op: &WriteOp) -> String {
    if !summary.is_empty() {
        return summary.to_owned();
    }

    match op {
        WriteOp::Ssh(SshWrite::Run { pipeline, .. }) => {
            let commands: Vec<String> = pipeline.iter().map(|command| command.shown().join(" ")).collect();
            format!("run {}", commands.join(" | "))
        }
        WriteOp::Ssh(SshWrite::Confirm { commit, .. }) => format!("run {}, to be confirmed", commit.argv.join(" ")),
        WriteOp::Ssh(SshWrite::Reboot { .. }) => "reboot".to_owned(),
        WriteOp::Ssh(SshWrite::Http { request, .. }) => format!("{} {}", request.method, request.url),
        WriteOp::Files(FilesWrite { path, want }) => match want {
            FileWant::File { .. } => format!("write {path}"),
            FileWant::Directory { .. } => format!("make the directory {path}"),
            FileWant::Link { target } => format!("link {path} to {target}"),
            FileWant::Absent | FileWant::AbsentIfEmpty => format!("remove {path}"),
            FileWant::Tree { .. } => format!("put the directory {path} back"),
        },
        WriteOp::Kube(op) => kube_summary(op),
    }
}

fn file_delta(op: &FilesWrite, prior: &FilePrior) -> Option<Diff> {
    let path = &op.path;
    let stat = prior.stat.as_ref();
    match &op.want {
        FileWant::File { content, attributes, .. } => {
            let Some(stat) = stat.filter(|stat| stat.kind == FileKind::File) else {
                let what = match stat {
                    Some(stat) => format!("replace the {} {path} by a file", kind_name(stat.kind)),
                    None => format!("create {path}"),
                };
                return Some(Diff { summary: what, text: text_diff(path, None, content) });
            };
            let attributes = attribute_changes(attributes, stat, prior);
            if prior.sha256.is_some() && prior.sha256 == prior.wanted_sha256 {
                return attributes.map(|what| Diff { summary: format!("set {what} of {path}"), text: None });
            }
            let mut summary = format!("update {path}");
            if let Some(what) = attributes {
                let _ = write!(summary, " ({what})");
            }
            Some(Diff { summary, text: text_diff(path, prior.content.as_ref().map(|c| c.0.as_slice()), content) })
        }
        FileWant::Directory { attributes } => match stat {
            Some(stat) if stat.kind == FileKind::Directory => attribute_changes(attributes, stat, prior)
                .map(|what| Diff { summary: format!("set {what} of {path}"), text: None }),
            Some(stat) => Some(Diff {
                summary: format!("replace the {} {path} by a directory", kind_name(stat.kind)),
                text: None,
            }),
            None => Some(Diff { summary: format!("create directory {path}"), text: None }),
        },
        FileWant::Link { target } => match stat {
            Some(stat) if stat.link_target.as_deref() == Some(target) => None,
            Some(stat) => Some(Diff {
                summary: match &stat.link_target {
                    Some(old) => format!("point {path} to {target} (was {old})"),
                    None => format!("replace the {} {path} by a link to {target}", kind_name(stat.kind)),
                },
                text: None,
            }),
            None => Some(Diff { summary: format!("link {path} to {target}"), text: None }),
        },
        FileWant::Tree { .. } => match stat {
            Some(_) => None,
            None => Some(Diff { summary: format!("put the directory {path} back"), text: None }),
        },
        FileWant::Absent | FileWant::AbsentIfEmpty => {
            stat.map(|stat| Diff { summary: format!("remove the {} {path}", kind_name(stat.kind)), text: None })
        }
    }
}

fn kind_name(kind: FileKind) -> &'static str {
    match kind {
        FileKind::File => "file",
        FileKind::Directory => "directory",
        FileKind::Link => "link",
        FileKind::Other => "special file",
    }
}

fn attribute_changes(wanted: &Attributes, stat: &Stat, prior: &FilePrior) -> Option<String> {
    if prior.ids.contains_key(FilePrior::FIXED) {
        return None;
    }

    let same_name = |wanted: &str, is: &str, sort: &str| {
        wanted == is || prior.ids.get(&format!("{sort}:{wanted}")).is_some_and(|id| id == is)
    };
    let mut parts = Vec::new();
    if let Some(mode) = wanted.mode.filter(|mode| *mode != stat.mode) {
        parts.push(format!("mode {:04o} -> {mode:04o}", stat.mode));
    }
    if let Some(owner) = wanted.owner.as_ref().filter(|owner| !same_name(owner, &stat.owner, "user")) {
        parts.push(format!("owner {} -> {owner}", stat.owner));
    }
    if let Some(group) = wanted.group.as_ref().filter(|group| !same_name(group, &stat.group, "group")) {
        parts.push(format!("group {} -> {group}", stat.group));
    }
    (!parts.is_empty()).then(|| parts.join(", "))
}

fn text_diff(path: &str, before: Option<&[u8]>, wanted: &Content) -> Option<String> {
    let after = visible(wanted)?;
    let before = std::str::from_utf8(before.unwrap_or_default()).ok()?;
    let after = std::str::from_utf8(&after).ok()?;
    unified_diff(path, before, after)
}

fn unified_diff(name: &str, before: &str, after: &str) -> Option<String> {
    if before.len().max(after.len()) > MAX_DIFF_BYTES || before == after || after.contains('\0') {
        return None;
    }
    let diff = TextDiff::from_lines(before, after);
    let text = diff.unified_diff().context_radius(2).header(name, name).to_string();
    Some(hide::secrets(&hide::old_secrets(text, before, after)))
}

fn kube_summary(op: &KubeWrite) -> String {
    match op {
        KubeWrite::Apply { manifest, .. } => {
            let object = ObjectRef::of(manifest).map_or_else(|_| "an object".to_owned(), |o| o.to_string());
            format!("apply {object}")
        }
        KubeWrite::Patch { object, subresource, .. } => match subresource {
            Some(subresource) => format!("patch {subresource} of {object}"),
            None => format!("patch {object}"),
        },
        KubeWrite::Delete { object, .. } => format!("delete {object}"),
        KubeWrite::Scale { object, replicas } => format!("scale {object} to {replicas}"),
        KubeWrite::Evict { pod, .. } => format!("evict {pod}"),
        KubeWrite::Exec { pod, argv, .. } => format!("run {} in {pod}", argv.join(" ")),
        KubeWrite::CopyIn { pod, path, source, .. } => format!("copy {} bytes to {path} in {pod}", source.size),
        KubeWrite::PutBack { pod, path, before: Some(_), .. } => format!("put {path} in {pod} back"),
        KubeWrite::PutBack { pod, path, before: None, .. } => format!("remove {path} in {pod}"),
    }
}

/// Returns the wanted SHA-256 of a file in a pod, or `Some(None)` if the file is to be removed. `None` if the write
/// isn't to a file in a pod.
pub fn pod_file_wanted(op: &KubeWrite) -> Option<Option<String>> {
    match op {
        KubeWrite::CopyIn { source, .. } => Some(Some(source.sha256.clone())),
        KubeWrite::PutBack { before, .. } => Some(before.as_ref().map(|bytes| sha256(&bytes.0))),
        KubeWrite::Apply { .. }
        | KubeWrite::Patch { .. }
        | KubeWrite::Delete { .. }
        | KubeWrite::Scale { .. }
        | KubeWrite::Evict { .. }
        | KubeWrite::Exec { .. } => None,
    }
}

fn object_delta(given_summary: &str, op: &KubeWrite, live: Option<&Value>, would: Option<&Value>) -> Option<Diff> {
    let part = subresource(op);
    let before = live.map(|object| comparable_part(object, part));
    let after = would.map(|object| comparable_part(object, part));
    if before == after {
        return None;
    }

    let summary = match (given_summary, live) {
        ("", None) => kube_summary(op).replacen("apply", "create", 1),
        ("", Some(_)) => kube_summary(op),
        (given_summary, _) => given_summary.to_owned(),
    };
    let yaml = |value: &Option<Value>, other: &Option<Value>, word: &str| {
        let shown = value.as_ref().map(|value| for_display(value, other.as_ref(), word));
        shown.and_then(|value| runbook_yaml::to_string(&value).ok()).unwrap_or_default()
    };
    let text = match op {
        KubeWrite::Delete { .. } | KubeWrite::Evict { .. } => None,
        KubeWrite::Apply { .. }
        | KubeWrite::Patch { .. }
        | KubeWrite::Scale { .. }
        | KubeWrite::Exec { .. }
        | KubeWrite::CopyIn { .. }
        | KubeWrite::PutBack { .. } => {
            unified_diff("object", &yaml(&before, &after, "before"), &yaml(&after, &before, "after"))
        }
    };
    Some(Diff { summary, text })
}

/// Returns the subresource that a write patches, if any.
pub fn subresource(op: &KubeWrite) -> Option<&str> {
    match op {
        KubeWrite::Patch { subresource, .. } => subresource.as_deref(),
        _ => None,
    }
}

/// Returns an object without the fields that the API server changes by itself.
pub fn comparable(object: &Value) -> Value {
    comparable_part(object, None)
}

/// Works like [`comparable`], but keeps `status` if that is the subresource being patched.
pub fn comparable_part(object: &Value, subresource: Option<&str>) -> Value {
    let mut object = object.clone();
    if let Some(map) = object.as_object_mut() {
        if subresource != Some("status") {
            map.remove("status");
        }
        map.remove(PLANNED);
        if let Some(metadata) = map.get_mut("metadata").and_then(Value::as_object_mut) {
            for field in ["managedFields", "resourceVersion", "generation", "uid", "creationTimestamp", "selfLink"] {
                metadata.remove(field);
            }
        }
    }
    object
}

/// Prepares an object for display in a diff.
///
/// A Secret's values are hidden, and those that differ from `other` are marked with `word`. kubectl's last-applied
/// annotation is removed, because it repeats the whole object, including a Secret's data.
fn for_display(object: &Value, other: Option<&Value>, word: &str) -> Value {
    let mut object = object.clone();
    if let Some(annotations) = object.pointer_mut("/metadata/annotations").and_then(Value::as_object_mut) {
        annotations.remove("kubectl.kubernetes.io/last-applied-configuration");
        if annotations.is_empty()
            && let Some(metadata) = object["metadata"].as_object_mut()
        {
            metadata.remove("annotations");
        }
    }

    if object.get("kind").and_then(Value::as_str) == Some("Secret") {
        for field in ["data", "stringData"] {
            let Some(data) = object.get_mut(field).and_then(Value::as_object_mut) else { continue };
            for (key, value) in data {
                let same = other.and_then(|other| other.get(field)).and_then(|data| data.get(key)) == Some(value);
                *value = Value::String(if same { "(hidden)".to_owned() } else { format!("(hidden, {word})") });
            }
        }
    }
    object
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bytes::Bytes;
    use crate::call::Effect;

    fn file_prior(content: &str, wanted: &str, mode: u32) -> Prior {
        Prior::File(FilePrior {
            stat: Some(Stat {
                kind: FileKind::File,
                size: content.len() as u64,
                mode,
                owner: "root".into(),
                group: "root".into(),
                link_target: None,
            }),
            sha256: Some(sha256(content.as_bytes())),
            content: Some(Bytes::from(content)),
            wanted_sha256: Some(sha256(wanted.as_bytes())),
            ids: [("user:backup".to_owned(), "34".to_owned())].into(),
            ..FilePrior::default()
        })
    }

    fn write(content: &str, attributes: Attributes) -> Change {
        Change {
            op: WriteOp::Files(FilesWrite {
                path: "/etc/x".into(),
                want: FileWant::File { content: Content::Text(Text::plain(content)), attributes, validate: Vec::new() },
            }),
            effect: Effect::default(),
        }
    }

    #[test]
    fn files_differ_by_content_and_attributes() {
        let same = Attributes { mode: Some(0o644), owner: Some("root".into()), group: None };
        assert_eq!(delta(&write("a\n", same.clone()), &file_prior("a\n", "a\n", 0o644)), None);

        let mode = delta(&write("a\n", same), &file_prior("a\n", "a\n", 0o600)).expect("differs");
        assert_eq!(mode.summary, "set mode 0600 -> 0644 of /etc/x");

        let content = delta(&write("b\n", Attributes::default()), &file_prior("a\n", "b\n", 0o644)).expect("differs");
        assert_eq!(content.summary, "update /etc/x");
        let text = content.text.expect("a text diff");
        assert!(text.contains("-a\n+b\n"), "{text}");
    }

    #[test]
    fn secrets_of_the_wanted_content_are_tokens() {
        let mut change = write("", Attributes::default());
        if let WriteOp::Files(FilesWrite { want: FileWant::File { content, .. }, .. }) = &mut change.op {
            *content = Content::Text(Text(vec![TextPart::Plain("pw=".into()), TextPart::Secret("pw".into())]));
        }
        let prior = Prior::File(FilePrior::default());
        let text = delta(&change, &prior).expect("differs").text.expect("a text diff");
        assert!(text.contains("+pw=\u{27E6}secret:pw\u{27E7}"), "{text}");
    }

    #[test]
    fn objects_are_compared_without_what_the_server_changes() {
        let op = KubeWrite::Scale {
            object: ObjectRef {
                kind: crate::call::ResourceKind {
                    group: "apps".into(),
                    version: String::new(),
                    kind: "Deployment".into(),
                },
                namespace: Some("a".into()),
                name: "b".into(),
            },
            replicas: 0,
        };
        let change = Change { op: WriteOp::Kube(op), effect: Effect::default() };
        let object = |version: &str, replicas: u32| {
            Some(
                serde_json::json!({"kind": "Deployment", "metadata": {"resourceVersion": version}, "spec": {"replicas": replicas}}),
            )
        };
        assert_eq!(delta(&change, &Prior::Object { live: object("1", 2), would: object("2", 2) }), None);
        let diff = delta(&change, &Prior::Object { live: object("1", 2), would: object("2", 0) }).expect("differs");
        assert_eq!(diff.summary, "scale Deployment a/b to 0");
        assert!(diff.text.expect("yaml diff").contains("-  replicas: 2\n+  replicas: 0"));
    }

    #[test]
    fn a_patch_of_the_status_is_a_change() {
        let patch = |subresource: Option<&str>| Change {
            op: WriteOp::Kube(KubeWrite::Patch {
                object: ObjectRef::of(
                    &serde_json::json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n1"}}),
                )
                .expect("an object"),
                patch_type: crate::call::PatchType::Merge,
                patch: serde_json::json!({"status": {"phase": "Lost"}}),
                subresource: subresource.map(str::to_owned),
            }),
            effect: Effect::default(),
        };
        let object = |phase: &str| Some(serde_json::json!({"kind": "Node", "status": {"phase": phase}}));
        let prior = Prior::Object { live: object("Bound"), would: object("Lost") };
        let diff = delta(&patch(Some("status")), &prior).expect("differs");
        assert_eq!(diff.summary, "patch status of Node n1");
        assert!(diff.text.expect("yaml diff").contains("-  phase: Bound\n+  phase: Lost"));
        assert_eq!(delta(&patch(None), &prior), None);
    }

    #[test]
    fn nothing_of_a_secret_is_shown() {
        let last = r#"{"kind": "Secret", "stringData": {"password": "open sesame"}}"#;
        let object = serde_json::json!({
            "kind": "Secret",
            "metadata": {"name": "a", "annotations": {"kubectl.kubernetes.io/last-applied-configuration": last}},
            "data": {"password": "b3BlbiBzZXNhbWU="},
        });
        let mut other = object.clone();
        other["data"]["user"] = "cm9vdA==".into();
        let text = for_display(&object, Some(&other), "before").to_string();
        assert!(text.contains("\"password\":\"(hidden)\""), "{text}");
        other["data"]["password"] = "other".into();
        let text = for_display(&object, Some(&other), "before").to_string();
        assert!(!text.contains("sesame") && !text.contains("b3Bl") && !text.contains("annotations"), "{text}");
        assert!(text.contains("\"password\":\"(hidden, "), "{text}");
    }
}

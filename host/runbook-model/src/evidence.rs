//! Finds the outcome of a write to a Kubernetes object from the object's current state.
//!
//! An API server applies a write atomically. So if the object has one value that only this write gives it, the write
//! was made, whoever has changed the rest since. If the object is as it was before, the write wasn't made.

use serde_json::Value;

use crate::call::{Answer, ChangeOutcome, ObjectRef, Prior, Verdict};
use crate::undo_kube::{is_deleted_when_released, shows_write};

/// The conclusion that an object allows about a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WriteEvidence {
    /// The write was made.
    Made,
    /// The write wasn't made.
    NotMade,
    /// The object is neither as it was before nor as the write would leave it.
    Inconclusive,
}

/// Returns the outcome of a write that was carried out and changed something.
pub fn changed_outcome() -> ChangeOutcome {
    ChangeOutcome::Done(Answer::Verdict(Verdict::Changed))
}

/// Judges a write by comparing the object's current state with the recorded prior. `manager` is the field manager of
/// the write.
pub fn judge_write(prior: &Prior, now: Option<&Value>, manager: &str) -> WriteEvidence {
    let Prior::Object { live, would } = prior else { return WriteEvidence::Inconclusive };
    match (live, would, now) {
        // The write set a reclaim policy that deletes the volume, and the volume is gone.
        (Some(live), Some(would), None) if is_deleted_when_released(would) && !is_deleted_when_released(live) => {
            WriteEvidence::Made
        }
        // Whoever deleted the object, nothing is left that shows the write.
        (_, _, None) => WriteEvidence::NotMade,
        (None, _, Some(now)) if managed_by(now, manager) => WriteEvidence::Made,
        (None, _, Some(_)) | (Some(_), None, Some(_)) => WriteEvidence::Inconclusive,
        (Some(live), Some(_), Some(now)) if same_at(live, now, "/metadata/resourceVersion") => WriteEvidence::NotMade,
        (Some(live), Some(_), Some(now)) if !same_at(live, now, "/metadata/uid") => WriteEvidence::Inconclusive,
        (Some(live), Some(would), Some(now)) => {
            if shows_write(live, would, now) {
                WriteEvidence::Made
            } else {
                WriteEvidence::Inconclusive
            }
        }
    }
}

/// Finds the outcome of a deletion from the object's current state.
pub fn judge_deletion(object: &ObjectRef, prior: &Prior, now: Option<&Value>) -> ChangeOutcome {
    let live = match prior {
        Prior::Object { live, .. } => live.as_ref(),
        Prior::None | Prior::DoneWhen(_) | Prior::Process { .. } | Prior::File(_) | Prior::PodFile { .. } => None,
    };
    let is_terminating = |object: &Value| object.pointer("/metadata/deletionTimestamp").is_some_and(Value::is_string);

    match (live, now) {
        (_, None) => changed_outcome(),
        (Some(live), Some(now))
            if !same_at(live, now, "/metadata/uid") || (is_terminating(now) && !is_terminating(live)) =>
        {
            changed_outcome()
        }
        (Some(_), Some(_)) => ChangeOutcome::NotDone,
        (None, Some(_)) => ChangeOutcome::Unclear(format!(
            "{object} is there, and whether it is the one that was to go or a new one of that name was not recorded"
        )),
    }
}

/// True if both objects have the same string at this JSON pointer.
fn same_at(one: &Value, other: &Value, pointer: &str) -> bool {
    let text = |object: &Value| object.pointer(pointer).and_then(Value::as_str).map(str::to_owned);
    text(one).is_some() && text(one) == text(other)
}

fn managed_by(object: &Value, manager: &str) -> bool {
    let managers = object.pointer("/metadata/managedFields").and_then(Value::as_array);
    !manager.is_empty() && managers.into_iter().flatten().any(|entry| entry["manager"] == manager)
}

/// True if a guard asks whether a path exists. After a power cut, a file may have its name and lack its content.
pub fn only_tests_a_path(guard: &crate::call::Command) -> bool {
    let text = guard.argv.join(" ");
    let commands = text.split(['\n', ';', '&']).map(|command| {
        let words = command.split([' ', '"', '$', '(']).filter_map(|word| word.rsplit('/').next());
        let words = words.filter(|word| !word.is_empty());
        Vec::from_iter(words.skip_while(|word| matches!(*word, "sh" | "bash" | "-e" | "-c" | "-ec")).take(3))
    });
    let mut commands = commands.filter(|words| !matches!(words[..], [] | ["cd" | "set", ..]));
    matches!(
        commands.next().unwrap_or_default()[..],
        ["ls" | "stat" | "find" | "realpath", ..]
            | ["test" | "[" | "[[", "-e" | "-f" | "-d" | "-s" | "-r" | "-w" | "-x" | "ls", ..]
            | ["test" | "[" | "[[", "-n", "ls" | "find"]
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::call::ResourceKind;
    use serde_json::json;

    fn map(uid: &str, version: &str, data: &Value) -> Value {
        json!({"kind": "ConfigMap", "metadata": {"name": "c", "uid": uid, "resourceVersion": version}, "data": data})
    }

    #[test]
    fn a_write_is_told_by_what_the_object_bears() {
        let before = map("u", "7", &json!({"a": "1", "b": "1"}));
        let would = map("u", "7", &json!({"a": "2", "b": "1", "c": "1"}));
        let altered = Prior::Object { live: Some(before.clone()), would: Some(would) };
        for (now, expected) in [
            (Some(before), WriteEvidence::NotMade),
            (None, WriteEvidence::NotMade),
            (Some(map("u", "8", &json!({"a": "2", "b": "1", "c": "1"}))), WriteEvidence::Made),
            // Somebody wrote over a part of it.
            (Some(map("u", "9", &json!({"a": "3", "b": "9", "c": "1"}))), WriteEvidence::Made),
            (Some(map("u", "9", &json!({"a": "3", "b": "1", "c": "4"}))), WriteEvidence::Inconclusive),
            (Some(map("u", "8", &json!({"a": "1", "b": "5"}))), WriteEvidence::Inconclusive),
            // Another object of that name.
            (Some(map("v", "8", &json!({"a": "2", "b": "1", "c": "1"}))), WriteEvidence::Inconclusive),
        ] {
            assert_eq!(judge_write(&altered, now.as_ref(), "runbook-x"), expected, "{now:?}");
        }
        assert_eq!(judge_write(&Prior::None, Some(&Value::Null), "runbook-x"), WriteEvidence::Inconclusive);
    }

    #[test]
    fn a_volume_that_was_let_go_and_is_gone_had_it_made() {
        let volume =
            |policy: &str| json!({"kind": "PersistentVolume", "spec": {"persistentVolumeReclaimPolicy": policy}});
        for (before, left, expected) in [
            ("Retain", "Delete", WriteEvidence::Made),
            ("Delete", "Retain", WriteEvidence::NotMade),
            ("Delete", "Delete", WriteEvidence::NotMade),
        ] {
            let prior = Prior::Object { live: Some(volume(before)), would: Some(volume(left)) };
            assert_eq!(judge_write(&prior, None, "runbook-x"), expected, "{before} {left}");
        }
    }

    #[test]
    fn an_object_that_was_made_names_its_manager() {
        let created = Prior::Object { live: None, would: Some(map("", "", &json!({"a": "1"}))) };
        let mut now = map("u", "8", &json!({"a": "1"}));
        assert_eq!(judge_write(&created, Some(&now), "runbook-x"), WriteEvidence::Inconclusive);
        now["metadata"]["managedFields"] = json!([{"manager": "helm"}, {"manager": "runbook-x"}]);
        assert_eq!(judge_write(&created, Some(&now), "runbook-x"), WriteEvidence::Made);
        assert_eq!(judge_write(&created, Some(&now), ""), WriteEvidence::Inconclusive);
        assert_eq!(judge_write(&created, None, "runbook-x"), WriteEvidence::NotMade);
    }

    #[test]
    fn a_deletion_is_told_by_the_uid() {
        let kind = ResourceKind { group: String::new(), version: String::new(), kind: "ConfigMap".into() };
        let object = ObjectRef { kind, namespace: Some("d".into()), name: "c".into() };
        let live = map("u", "7", &json!({}));
        let prior = Prior::Object { live: Some(live.clone()), would: None };
        let mut is_terminating = live.clone();
        is_terminating["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
        assert_eq!(judge_deletion(&object, &prior, None), changed_outcome());
        assert_eq!(judge_deletion(&object, &prior, Some(&live)), ChangeOutcome::NotDone);
        assert_eq!(judge_deletion(&object, &prior, Some(&map("v", "9", &json!({})))), changed_outcome());
        assert_eq!(judge_deletion(&object, &prior, Some(&is_terminating)), changed_outcome());
        let left_before = Prior::Object { live: Some(is_terminating.clone()), would: None };
        assert_eq!(judge_deletion(&object, &left_before, Some(&is_terminating)), ChangeOutcome::NotDone);
        assert!(matches!(judge_deletion(&object, &Prior::None, Some(&live)), ChangeOutcome::Unclear(_)));
    }

    #[test]
    fn guards_that_only_see_names_are_recognized() {
        let judge = |script: &str| {
            let argv = ["sh", "-e", "-c", script].map(str::to_owned).into();
            only_tests_a_path(&crate::call::Command { argv, ..Default::default() })
        };
        assert_eq!(["/bin/ls /a", "cd /a && test -f b", "\n[ -n \"$(ls -A /a)\" ]", "stat a"].map(judge), [true; 4]);
        assert_eq!(["cmp a b", "docker volume ls", "[ \"$(cat a)\" = b ]", ""].map(judge), [false; 4]);
    }
}

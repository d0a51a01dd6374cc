//! Fakes `runbook:kube/clusters`: Kubernetes objects, and programs in pods.

use serde_json::{Value, json};

use super::{Result, Source};
use crate::bindings::runbook::base::types::{CallError, Effect, Verdict};
use crate::bindings::runbook::files::trees;
use crate::bindings::runbook::kube::clusters as kube;
use crate::fake;
use crate::fake::cluster::merge;
use crate::fake::play::{Act, Place, Play, with};

/// The only cluster of the fake world.
#[derive(Debug)]
pub(crate) struct Cluster;

pub(crate) fn target() -> Option<Cluster> {
    with(|play| play.world.cluster.as_ref().map(|_| Cluster))
}

impl Cluster {
    fn world(play: &mut Play) -> &mut fake::Cluster {
        play.world.cluster.as_mut().unwrap_or_else(|| unreachable!("the handle was given for it"))
    }

    /// Fails unless the test has described this kind, and its objects can be read at this point of a plan.
    fn known(play: &mut Play, kind: &str) -> Result<()> {
        play.can_look(Place::Cluster, &["objects".to_owned()], false)?;
        if Self::world(play).knows(kind) {
            return Ok(());
        }
        Err(play.unsaid(format!("the cluster: objects of the kind {kind} (say `objects`)")))
    }

    pub(crate) fn name(&self) -> String {
        with(|play| Self::world(play).name.clone())
    }

    pub(crate) fn uid(&self) -> Result<String> {
        Ok("00000000-0000-0000-0000-000000000000".to_owned())
    }

    pub(crate) fn default_namespace(&self, kind: &kube::ResourceKind) -> Result<Option<String>> {
        const CLUSTER_WIDE: [&str; 6] =
            ["Namespace", "Node", "PersistentVolume", "StorageClass", "ClusterRole", "CustomResourceDefinition"];
        Ok((!CLUSTER_WIDE.contains(&kind.kind.as_str())).then(|| "default".to_owned()))
    }

    /// Accepts every dry run, since there is no API server to refuse it.
    pub(crate) fn check(&self, _: &str, _: bool) -> Result<()> {
        Ok(())
    }

    pub(crate) fn check_create(&self, _: &str) -> Result<()> {
        Ok(())
    }

    pub(crate) fn check_delete(&self, _: &kube::ObjectRef) -> Result<()> {
        Ok(())
    }

    pub(crate) fn get(&self, object: &kube::ObjectRef) -> Result<Option<String>> {
        with(|play| Ok(Self::found(play, object)?.map(|object| object.to_string())))
    }

    fn found(play: &mut Play, object: &kube::ObjectRef) -> Result<Option<Value>> {
        Self::known(play, &object.kind.kind)?;
        Ok(Self::world(play).object(&object.kind.kind, object.namespace.as_deref(), &object.name).cloned())
    }

    pub(crate) fn list(&self, selector: &kube::Selector) -> Result<Vec<String>> {
        with(|play| {
            Self::known(play, &selector.kind.kind)?;
            let text = [&selector.labels, &selector.fields].map(|text| text.as_deref().unwrap_or_default());
            if text
                .iter()
                .any(|text| text.contains(['!', '(']) || text.split(',').any(|p| !p.is_empty() && !p.contains('=')))
            {
                return Err(play.unsaid(format!("the cluster: a selector that asks for more than equality: {text:?}")));
            }
            Ok(Self::world(play).select(selector).iter().map(|object| object.to_string()).collect())
        })
    }

    pub(crate) fn logs(&self, pod: &kube::ObjectRef, _: Option<&str>, _: u32) -> Result<String> {
        with(|play| Err(play.unsaid(format!("the cluster: logs of {}, which a fake one has none of", pod.name))))
    }

    /// Merges the fields into the existing object, without tracking field managers.
    pub(crate) fn apply(&self, manifest: &str, _: bool, effect: &Effect) -> Result<Verdict> {
        let wanted: Value = serde_json::from_str(manifest).map_err(|error| CallError::Invalid(error.to_string()))?;
        let kind = wanted["kind"].as_str().unwrap_or_default().to_owned();
        with(|play| {
            Self::known(play, &kind)?;
            let metadata = &wanted["metadata"];
            let (namespace, name) = (metadata["namespace"].as_str(), metadata["name"].as_str().unwrap_or_default());
            let before = Self::world(play).object(&kind, namespace, name).cloned();
            let call = format!("apply {kind} {name}");
            let mut after = before.unwrap_or_else(|| json!({}));
            merge(&mut after, &wanted);
            Self::put(play, call, after, effect)
        })
    }

    fn put(play: &mut Play, call: String, object: Value, effect: &Effect) -> Result<Verdict> {
        if !Self::world(play).put(object) {
            return Ok(Verdict::Unchanged);
        }
        Ok(Self::changed(play, call, effect))
    }

    fn changed(play: &mut Play, call: String, effect: &Effect) -> Verdict {
        let call = format!("{}: {call}", play.name_of(Place::Cluster));
        play.alter(Place::Cluster, effect, false, None);
        if play.is_due(Place::Cluster, call, effect, Act::Nothing) { Verdict::Changed } else { Verdict::Deferred }
    }

    pub(crate) fn patch(
        &self,
        object: &kube::ObjectRef,
        patch_type: kube::PatchType,
        patch: &str,
        subresource: Option<&str>,
        effect: &Effect,
    ) -> Result<Verdict> {
        with(|play| {
            if patch_type != kube::PatchType::Merge || subresource.is_some() {
                return Err(
                    play.unsaid(format!("the cluster: a patch of {} that is no plain merge patch", object.name))
                );
            }
            let patch: Value = serde_json::from_str(patch).map_err(|error| CallError::Invalid(error.to_string()))?;
            self.patched(play, object, &patch, effect)
        })
    }

    fn patched(&self, play: &mut Play, object: &kube::ObjectRef, patch: &Value, effect: &Effect) -> Result<Verdict> {
        let Some(mut found) = Self::found(play, object)? else {
            return Err(CallError::NotFound(format!("{} {} is not there", object.kind.kind, object.name)));
        };
        merge(&mut found, patch);
        Self::put(play, format!("patch {} {}", object.kind.kind, object.name), found, effect)
    }

    pub(crate) fn delete(
        &self,
        object: &kube::ObjectRef,
        options: &kube::DeleteOptions,
        effect: &Effect,
    ) -> Result<Verdict> {
        with(|play| {
            let Some(found) = Self::found(play, object)? else { return Ok(Verdict::Unchanged) };
            if options.uid.as_ref().is_some_and(|uid| found["metadata"]["uid"] != uid.as_str()) {
                return Err(CallError::Conflict(format!("{} is another object by now", object.name)));
            }
            Self::world(play).remove(&object.kind.kind, object.namespace.as_deref(), &object.name);
            Ok(Self::changed(play, format!("delete {} {}", object.kind.kind, object.name), effect))
        })
    }

    pub(crate) fn scale(&self, object: &kube::ObjectRef, replicas: u32, effect: &Effect) -> Result<Verdict> {
        with(|play| self.patched(play, object, &json!({ "spec": { "replicas": replicas } }), effect))
    }

    pub(crate) fn evict(&self, pod: &kube::ObjectRef, _: u32, effect: &Effect) -> Result<Verdict> {
        let options =
            kube::DeleteOptions { grace_seconds: None, propagation: kube::Propagation::Background, uid: None };
        self.delete(pod, &options, effect)
    }

    /// Checks the condition once, since nothing changes by itself in the fake world.
    pub(crate) fn wait(&self, object: &kube::ObjectRef, condition: &kube::Condition, _: u32) -> Result<()> {
        with(|play| {
            let found = Self::found(play, object)?;
            if holds(found.as_ref(), condition) { Ok(()) } else { Err(Self::in_vain(play, &object.name)) }
        })
    }

    pub(crate) fn wait_none(&self, selector: &kube::Selector, _: u32) -> Result<()> {
        let found = self.list(selector)?;
        with(|play| if found.is_empty() { Ok(()) } else { Err(Self::in_vain(play, &selector.kind.kind)) })
    }

    fn in_vain(play: &Play, what: &str) -> CallError {
        if play.planning && !play.changes.is_empty() {
            CallError::Unknown(format!("{what}: what is waited for has only been planned"))
        } else {
            CallError::TimedOut(format!("{what}: waited in vain; nothing happens by itself in a fake world"))
        }
    }

    pub(crate) fn observe_exec(
        &self,
        pod: &kube::ObjectRef,
        _: Option<&str>,
        argv: &[String],
    ) -> Result<kube::PodOutput> {
        with(|play| {
            play.can_look(Place::Cluster, &[], true)?;
            Self::program(play, pod, argv)
        })
    }

    #[expect(clippy::too_many_arguments, reason = "as the WIT has it")]
    pub(crate) fn change_exec(
        &self,
        pod: &kube::ObjectRef,
        _: Option<&str>,
        argv: &[String],
        _: &[u8],
        done_when: Option<&[String]>,
        _: &kube::PodUndo,
        effect: &Effect,
    ) -> Result<kube::PodOutcome> {
        with(|play| {
            if let Some(look) = done_when
                && Self::program(play, pod, look)?.exit_code == 0
            {
                return Ok(kube::PodOutcome::Already);
            }
            let call = format!("{}: {argv:?} in {}", play.name_of(Place::Cluster), pod.name);
            if !play.is_due(Place::Cluster, call, effect, Act::Nothing) {
                return Ok(kube::PodOutcome::Deferred);
            }
            if play.planning {
                play.alter(Place::Cluster, effect, true, None);
                return Ok(kube::PodOutcome::Planned);
            }
            Self::program(play, pod, argv).map(kube::PodOutcome::Done)
        })
    }

    /// Ignores the check, since the fake world has no undo.
    pub(crate) fn with_undo_check(&self, _: &[String], _: bool, _: Option<&str>) -> Self {
        Self
    }

    fn program(play: &mut Play, pod: &kube::ObjectRef, argv: &[String]) -> Result<kube::PodOutput> {
        let programs = &Self::world(play).programs;
        match programs.iter().rev().find(|(known, _)| known == argv) {
            Some((_, output)) => Ok(output.clone()),
            None => Err(play.unsaid(format!("the pod {}: the program {argv:?} (say `program`)", pod.name))),
        }
    }

    pub(crate) fn copy_in(
        &self,
        pod: &kube::ObjectRef,
        _: Option<&str>,
        _: &trees::Source,
        path: &str,
        _: &Effect,
    ) -> Result<Verdict> {
        with(|play| {
            Err(play.unsaid(format!("the pod {}: files such as {path}, which a fake one has none of", pod.name)))
        })
    }

    pub(crate) fn copy_out(&self, pod: &kube::ObjectRef, _: Option<&str>, path: &str) -> Result<Source> {
        with(|play| {
            Err(play.unsaid(format!("the pod {}: files such as {path}, which a fake one has none of", pod.name)))
        })
    }
}

fn holds(object: Option<&Value>, condition: &kube::Condition) -> bool {
    match (condition, object) {
        (kube::Condition::Absent, object) => object.is_none(),
        (_, None) => false,
        (kube::Condition::Exists, Some(_)) => true,
        (kube::Condition::Status((kind, status)), Some(object)) => {
            let conditions = object["status"]["conditions"].as_array();
            conditions.into_iter().flatten().any(|c| c["type"] == kind.as_str() && c["status"] == status.as_str())
        }
        (kube::Condition::Equals((pointer, json)), Some(object)) => {
            object.pointer(pointer).is_some_and(|found| serde_json::from_str::<Value>(json).is_ok_and(|v| v == *found))
        }
        (kube::Condition::RolledOut, Some(object)) => {
            let wanted = object["spec"]["replicas"].as_u64().unwrap_or(1);
            object["status"]["updatedReplicas"] == wanted && object["status"]["availableReplicas"] == wanted
        }
    }
}

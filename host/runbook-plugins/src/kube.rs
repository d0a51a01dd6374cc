//! The adapter for `runbook:kube/clusters`. It turns each function into a request to the broker.

use runbook_model::call::{
    Answer, Call, CallError, Change, Condition, DeleteOptions, KubeRead, KubeWrite, ObjectRef, Outcome, PatchType,
    PodOutput, PodUndo, Propagation, ReadOp, ResourceKind, Selector, SourceRef, Target, UndoCheck, WriteOp,
};
use wasmtime::component::Resource;

use crate::bindings::runbook::base::types::{Effect, Verdict};
use crate::bindings::runbook::kube::clusters as guest;
use crate::convert::{self, optional_name, take};
use crate::state::{Cluster, HostError, PodCheck, State};

/// The maximum number of log lines that a plugin can request.
const MAX_LOG_LINES: u32 = 100_000;

impl State {
    fn cluster(&self, cluster: &Resource<Cluster>) -> Result<Target, HostError> {
        Ok(Target::Cluster(self.table.get(cluster)?.name.clone()))
    }

    async fn kube_read(&mut self, cluster: &Resource<Cluster>, read: KubeRead) -> Result<Answer, HostError> {
        let target = self.cluster(cluster)?;
        self.send_read(target, ReadOp::Kube(read)).await
    }

    async fn kube_write(
        &mut self,
        cluster: &Resource<Cluster>,
        op: KubeWrite,
        effect: Effect,
    ) -> Result<Answer, HostError> {
        let target = self.cluster(cluster)?;
        let mut change = Change { op: WriteOp::Kube(op), effect: convert::effect(effect) };
        if let WriteOp::Kube(KubeWrite::Exec { pod, container, undo: PodUndo::Inverse(_), .. }) = &change.op
            && let Some(PodCheck { state, overwrites, loses }) = self.table.get(cluster)?.undo_check.clone()
        {
            let state = ReadOp::Kube(KubeRead::Exec { pod: pod.clone(), container: container.clone(), argv: state });
            change.effect.undo_check = Some(Box::new(UndoCheck { state, overwrites, aside: None, loses }));
        }
        self.answer(target, Call::Change(change)).await
    }

    async fn kube_wait(&mut self, cluster: &Resource<Cluster>, read: KubeRead) -> Result<(), HostError> {
        match self.kube_read(cluster, read).await? {
            Answer::Unit => Ok(()),
            _ => Err(convert::wrong_answer()),
        }
    }
}

impl guest::Host for State {
    async fn target(&mut self) -> wasmtime::Result<Option<Resource<Cluster>>> {
        let name = self.broker.cluster();
        name.map(|name| self.push(Cluster { name, undo_check: None })).transpose()
    }
}

impl guest::HostCluster for State {
    async fn name(&mut self, cluster: Resource<Cluster>) -> wasmtime::Result<String> {
        Ok(self.table.get(&cluster)?.name.clone())
    }

    async fn uid(&mut self, cluster: Resource<Cluster>) -> Result<String, HostError> {
        let answer = self.kube_read(&cluster, KubeRead::Uid).await?;
        Ok(take!(answer, Answer::Text))
    }

    async fn default_namespace(
        &mut self,
        cluster: Resource<Cluster>,
        kind: guest::ResourceKind,
    ) -> Result<Option<String>, HostError> {
        let answer = self.kube_read(&cluster, KubeRead::Namespace { kind: resource_kind(kind)? }).await?;
        Ok(Some(take!(answer, Answer::Text)).filter(|namespace| !namespace.is_empty()))
    }

    async fn check(&mut self, cluster: Resource<Cluster>, manifest: String, force: bool) -> Result<(), HostError> {
        let read = KubeRead::Check { manifest: convert::json("the manifest", &manifest)?, force };
        self.kube_wait(&cluster, read).await
    }

    async fn check_create(&mut self, cluster: Resource<Cluster>, manifest: String) -> Result<(), HostError> {
        self.kube_wait(&cluster, KubeRead::CheckCreate { manifest: convert::json("the manifest", &manifest)? }).await
    }

    async fn check_delete(&mut self, cluster: Resource<Cluster>, object: guest::ObjectRef) -> Result<(), HostError> {
        self.kube_wait(&cluster, KubeRead::CheckDelete { object: object_ref(object)? }).await
    }

    async fn get(&mut self, cluster: Resource<Cluster>, object: guest::ObjectRef) -> Result<Option<String>, HostError> {
        let answer = self.kube_read(&cluster, KubeRead::Get { object: object_ref(object)? }).await?;
        Ok(take!(answer, Answer::Object).map(|object| object.to_string()))
    }

    async fn list(&mut self, cluster: Resource<Cluster>, selector: guest::Selector) -> Result<Vec<String>, HostError> {
        let answer = self.kube_read(&cluster, KubeRead::List { selector: selected(selector)? }).await?;
        Ok(take!(answer, Answer::Objects).iter().map(ToString::to_string).collect())
    }

    async fn logs(
        &mut self,
        cluster: Resource<Cluster>,
        pod: guest::ObjectRef,
        container: Option<String>,
        lines: u32,
    ) -> Result<String, HostError> {
        let read = KubeRead::Logs {
            pod: object_ref(pod)?,
            container: optional_name("a container", container)?,
            lines: lines.min(MAX_LOG_LINES),
        };
        let answer = self.kube_read(&cluster, read).await?;
        Ok(take!(answer, Answer::Text))
    }

    async fn apply(
        &mut self,
        cluster: Resource<Cluster>,
        manifest: String,
        force: bool,
        effect: Effect,
    ) -> Result<Verdict, HostError> {
        let op = KubeWrite::Apply { manifest: convert::json("the manifest", &manifest)?, force };
        convert::verdict(self.kube_write(&cluster, op, effect).await?)
    }

    async fn patch(
        &mut self,
        cluster: Resource<Cluster>,
        object: guest::ObjectRef,
        patch_type: guest::PatchType,
        patch: String,
        subresource: Option<String>,
        effect: Effect,
    ) -> Result<Verdict, HostError> {
        let op = KubeWrite::Patch {
            object: object_ref(object)?,
            patch_type: match patch_type {
                guest::PatchType::Merge => PatchType::Merge,
                guest::PatchType::Strategic => PatchType::Strategic,
                guest::PatchType::JsonPatch => PatchType::JsonPatch,
            },
            patch: convert::json("the patch", &patch)?,
            subresource: optional_name("a subresource", subresource)?,
        };
        convert::verdict(self.kube_write(&cluster, op, effect).await?)
    }

    async fn delete(
        &mut self,
        cluster: Resource<Cluster>,
        object: guest::ObjectRef,
        options: guest::DeleteOptions,
        effect: Effect,
    ) -> Result<Verdict, HostError> {
        let options = DeleteOptions {
            grace_seconds: options.grace_seconds,
            propagation: match options.propagation {
                guest::Propagation::Background => Propagation::Background,
                guest::Propagation::Foreground => Propagation::Foreground,
                guest::Propagation::Orphan => Propagation::Orphan,
            },
            uid: optional_name("a UID", options.uid)?,
        };
        let op = KubeWrite::Delete { object: object_ref(object)?, options };
        convert::verdict(self.kube_write(&cluster, op, effect).await?)
    }

    async fn scale(
        &mut self,
        cluster: Resource<Cluster>,
        object: guest::ObjectRef,
        replicas: u32,
        effect: Effect,
    ) -> Result<Verdict, HostError> {
        if i32::try_from(replicas).is_err() {
            return Err(HostError::Call(CallError::Invalid(format!(
                "{replicas} replicas are more than Kubernetes can count"
            ))));
        }
        let op = KubeWrite::Scale { object: object_ref(object)?, replicas };
        convert::verdict(self.kube_write(&cluster, op, effect).await?)
    }

    async fn evict(
        &mut self,
        cluster: Resource<Cluster>,
        pod: guest::ObjectRef,
        timeout_ms: u32,
        effect: Effect,
    ) -> Result<Verdict, HostError> {
        let op = KubeWrite::Evict { pod: object_ref(pod)?, timeout_ms: convert::wait_ms(timeout_ms) };
        convert::verdict(self.kube_write(&cluster, op, effect).await?)
    }

    async fn wait(
        &mut self,
        cluster: Resource<Cluster>,
        object: guest::ObjectRef,
        condition: guest::Condition,
        timeout_ms: u32,
    ) -> Result<(), HostError> {
        let condition = match condition {
            guest::Condition::Exists => Condition::Exists,
            guest::Condition::Absent => Condition::Absent,
            guest::Condition::Status((kind, status)) => {
                Condition::Status(convert::name("a condition", kind)?, convert::name("a status", status)?)
            }
            guest::Condition::Equals((pointer, value)) => {
                Condition::Equals(convert::name("a JSON pointer", pointer)?, convert::json("the value", &value)?)
            }
            guest::Condition::RolledOut => Condition::RolledOut,
        };
        let read = KubeRead::Wait { object: object_ref(object)?, condition, timeout_ms: convert::wait_ms(timeout_ms) };
        self.kube_wait(&cluster, read).await
    }

    async fn wait_none(
        &mut self,
        cluster: Resource<Cluster>,
        selector: guest::Selector,
        timeout_ms: u32,
    ) -> Result<(), HostError> {
        let read = KubeRead::WaitNone { selector: selected(selector)?, timeout_ms: convert::wait_ms(timeout_ms) };
        self.kube_wait(&cluster, read).await
    }

    async fn observe_exec(
        &mut self,
        cluster: Resource<Cluster>,
        pod: guest::ObjectRef,
        container: Option<String>,
        argv: Vec<String>,
    ) -> Result<guest::PodOutput, HostError> {
        let read = KubeRead::Exec { pod: object_ref(pod)?, container: optional_name("a container", container)?, argv };
        let answer = self.kube_read(&cluster, read).await?;
        Ok(pod_output(take!(answer, Answer::Pod)))
    }

    async fn change_exec(
        &mut self,
        cluster: Resource<Cluster>,
        pod: guest::ObjectRef,
        container: Option<String>,
        argv: Vec<String>,
        stdin: Vec<u8>,
        done_when: Option<Vec<String>>,
        undo: guest::PodUndo,
        effect: Effect,
    ) -> Result<guest::PodOutcome, HostError> {
        let op = KubeWrite::Exec {
            pod: object_ref(pod)?,
            container: optional_name("a container", container)?,
            argv,
            stdin: stdin.into(),
            done_when,
            undo: pod_undo(undo),
        };
        let answer = self.kube_write(&cluster, op, effect).await?;
        match take!(answer, Answer::Outcome) {
            Outcome::PodDone(done) => Ok(guest::PodOutcome::Done(pod_output(done))),
            Outcome::Already => Ok(guest::PodOutcome::Already),
            Outcome::Planned => Ok(guest::PodOutcome::Planned),
            Outcome::Deferred => Ok(guest::PodOutcome::Deferred),
            Outcome::Done(_) => Err(convert::wrong_answer()),
        }
    }

    async fn with_undo_check(
        &mut self,
        cluster: Resource<Cluster>,
        state: Vec<String>,
        overwrites: bool,
        loses: Option<String>,
    ) -> wasmtime::Result<Resource<Cluster>> {
        self.meter.count_bytes(state.iter().map(|word| size_of::<String>() + word.len()).sum())?;
        let check = PodCheck { state, overwrites, loses: loses.as_deref().map(convert::line) };
        let name = self.table.get(&cluster)?.name.clone();
        self.push(Cluster { name, undo_check: Some(check) })
    }

    async fn copy_in(
        &mut self,
        cluster: Resource<Cluster>,
        pod: guest::ObjectRef,
        container: Option<String>,
        source: Resource<SourceRef>,
        path: String,
        effect: Effect,
    ) -> Result<Verdict, HostError> {
        let op = KubeWrite::CopyIn {
            pod: object_ref(pod)?,
            container: optional_name("a container", container)?,
            source: self.table.get(&source)?.clone(),
            path: convert::path(path)?,
        };
        convert::verdict(self.kube_write(&cluster, op, effect).await?)
    }

    async fn copy_out(
        &mut self,
        cluster: Resource<Cluster>,
        pod: guest::ObjectRef,
        container: Option<String>,
        path: String,
    ) -> Result<Resource<SourceRef>, HostError> {
        let read = KubeRead::CopyOut {
            pod: object_ref(pod)?,
            container: optional_name("a container", container)?,
            path: convert::path(path)?,
        };
        let answer = self.kube_read(&cluster, read).await?;
        Ok(self.push(take!(answer, Answer::Source))?)
    }

    async fn drop(&mut self, cluster: Resource<Cluster>) -> wasmtime::Result<()> {
        self.table.delete(cluster)?;
        Ok(())
    }
}

fn resource_kind(kind: guest::ResourceKind) -> Result<ResourceKind, HostError> {
    Ok(ResourceKind {
        group: convert::name("an API group", kind.group)?,
        version: convert::name("an API version", kind.version)?,
        kind: convert::name("a kind", kind.kind)?,
    })
}

fn object_ref(object: guest::ObjectRef) -> Result<ObjectRef, HostError> {
    Ok(ObjectRef {
        kind: resource_kind(object.kind)?,
        namespace: optional_name("a namespace", object.namespace)?,
        name: convert::name("an object's name", object.name)?,
    })
}

fn selected(selector: guest::Selector) -> Result<Selector, HostError> {
    Ok(Selector {
        kind: resource_kind(selector.kind)?,
        namespace: optional_name("a namespace", selector.namespace)?,
        labels: optional_name("a label selector", selector.labels)?,
        fields: optional_name("a field selector", selector.fields)?,
    })
}

fn pod_undo(undo: guest::PodUndo) -> PodUndo {
    match undo {
        guest::PodUndo::Inverse(argv) => PodUndo::Inverse(argv),
        guest::PodUndo::Harmless => PodUndo::Harmless,
        guest::PodUndo::Irreversible(consequence) => PodUndo::Irreversible(convert::line(&consequence)),
        guest::PodUndo::ByHand(instructions) => PodUndo::ByHand(instructions),
    }
}

fn pod_output(output: PodOutput) -> guest::PodOutput {
    guest::PodOutput { exit_code: output.exit_code, stdout: output.stdout.0, stderr: output.stderr.0 }
}

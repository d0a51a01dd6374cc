//! Simulates calls to a cluster, with the same answers as the real backend.

use runbook_model::bytes::Bytes;
use runbook_model::call::{
    Answer, CallError, ChangeOutcome, Condition, FilePrior, KubeRead, KubeWrite, ObjectRef, Outcome, PatchType, Prior,
    Propagation, Response, Target, Verdict,
};
use runbook_model::condition::{self, ConditionStatus};
use runbook_model::delta::{comparable, pod_file_wanted, sha256};
use runbook_model::evidence::{WriteEvidence, changed_outcome, judge_deletion, judge_write};
use runbook_traits::backend::{CallContext, Secrets};
use serde_json::{Value, json};

use crate::kube::Cluster;
use crate::kube::pods::PodExecError;
use crate::kube::write::{Patch, scale_of};
use crate::machine::Invocation;
use crate::state::State;
use crate::tree::Node;

impl State {
    fn cluster(&mut self, target: &Target) -> Result<&mut Cluster, CallError> {
        let nobody = || CallError::Unreachable(format!("{target}: there is no such cluster in this world"));
        self.clusters.get_mut(&target.to_string()).ok_or_else(nobody)
    }

    /// Converts the error of a command in a pod. A program that nobody described is recorded as a gap.
    fn record_gap<T>(&mut self, result: Result<T, PodExecError>) -> Result<T, CallError> {
        result.map_err(|missing| match missing {
            PodExecError::Program(what) => self.gap(what),
            PodExecError::Call(error) => error,
        })
    }

    pub(crate) fn kube_read(&mut self, target: &Target, read: &KubeRead, ctx: &CallContext) -> Response {
        let cluster = self.cluster(target)?;
        match read {
            KubeRead::Uid => Ok(Answer::Text(cluster.uid.clone())),
            KubeRead::Namespace { kind } => {
                cluster.check_kind(kind)?;
                Ok(Answer::Text(cluster.namespace_of(&kind.kind).to_owned()))
            }
            KubeRead::Check { .. } if ctx.read_only => Ok(Answer::Unit),
            KubeRead::Check { manifest, force } => {
                let op = KubeWrite::Apply { manifest: manifest.clone(), force: *force };
                apply_write(&mut cluster.clone(), &op, ctx).map(|_| Answer::Unit)
            }
            // This cluster has no admission and no quotas.
            KubeRead::CheckCreate { manifest } => cluster.get(&ObjectRef::of(manifest)?).map(|_| Answer::Unit),
            KubeRead::CheckDelete { object } => cluster.get(object).map(|_| Answer::Unit),
            KubeRead::Get { object } => cluster.get(object).map(|object| Answer::Object(object.cloned())),
            KubeRead::List { selector } => cluster.list(selector).map(Answer::Objects),
            KubeRead::Wait { object, condition, .. } => answer_wait(cluster, target, object, condition, ctx.read_only),
            KubeRead::WaitNone { selector, .. } => match cluster.list(selector)?.first() {
                None => Ok(Answer::Unit),
                Some(_) if ctx.read_only => Err(CallError::Unknown(format!("{target}: some are left"))),
                Some(left) => Err(CallError::TimedOut(format!(
                    "{target}: waited for none to be left: {}",
                    condition::why_still_present(left)
                ))),
            },
            KubeRead::Logs { pod, .. } => {
                let run = cluster.execute(pod, &Invocation::pseudo(["(logs)"]), false);
                self.record_gap(run).map(|output| Answer::Text(output.stdout.lossy().into_owned()))
            }
            KubeRead::Exec { pod, argv, .. } => {
                let run = cluster.execute(pod, &Invocation { argv: argv.clone(), ..Invocation::default() }, false);
                self.record_gap(run).map(Answer::Pod)
            }
            KubeRead::CopyOut { .. } => Err(self.gap(format!("{target} cannot copy files of pods to the artifacts"))),
        }
    }

    pub(crate) fn kube_prior(
        &mut self,
        target: &Target,
        op: &KubeWrite,
        ctx: &CallContext,
    ) -> Result<Prior, CallError> {
        let cluster = self.cluster(target)?;
        match op {
            KubeWrite::Apply { .. } | KubeWrite::Patch { .. } => {
                let live = current(cluster, op)?;
                let patched = matches!(op, KubeWrite::Patch { .. });
                if let (None, KubeWrite::Patch { object, .. }) = (&live, op) {
                    return Err(CallError::NotFound(format!("patch {object}: it is not there")));
                }
                let mut would = apply_write(&mut cluster.clone(), op, ctx)?;
                // A dry run returns the resource version that it was based on, or none if the object didn't exist.
                match &live {
                    Some(live) => would["metadata"]["resourceVersion"] = live["metadata"]["resourceVersion"].clone(),
                    None if !patched => {
                        if let Some(metadata) = would["metadata"].as_object_mut() {
                            metadata.remove("resourceVersion");
                        }
                    }
                    None => {}
                }
                Ok(Prior::Object { live, would: Some(would) })
            }
            KubeWrite::Scale { object, replicas } => {
                let Some(live) = cluster.get(object)?.cloned() else {
                    return Err(CallError::NotFound(format!("scale {object}: it is not there")));
                };
                let mut would = live.clone();
                would["spec"]["replicas"] = json!(replicas);
                Ok(Prior::Object { live: Some(live), would: Some(would) })
            }
            KubeWrite::Delete { object, options } => {
                let live = cluster.get(object)?.cloned();
                if let (Some(live), Some(uid)) = (&live, &options.uid)
                    && live["metadata"]["uid"] != **uid
                {
                    return Err(CallError::Conflict(format!("delete {object}: it is another object than {uid}")));
                }
                Ok(Prior::Object { live, would: None })
            }
            KubeWrite::Evict { pod, .. } => Ok(Prior::Object { live: cluster.get(pod)?.cloned(), would: None }),
            KubeWrite::Exec { done_when: None, .. } => Ok(Prior::None),
            KubeWrite::Exec { pod, done_when: Some(argv), .. } => {
                let run = cluster.execute(pod, &Invocation { argv: argv.clone(), ..Invocation::default() }, false);
                self.record_gap(run).map(|output| Prior::DoneWhen(output.exit_code == 0))
            }
            KubeWrite::CopyIn { pod, path, source, .. } => {
                let content = cluster.read(pod, path)?;
                let sha = content.as_deref().map(sha256);
                let kept = content
                    .filter(|bytes| sha.as_ref() != Some(&source.sha256) && bytes.len() as u64 <= FilePrior::KEEP);
                Ok(Prior::PodFile { sha256: sha, content: kept.map(Bytes) })
            }
            KubeWrite::PutBack { pod, path, .. } => {
                let sha = cluster.read(pod, path)?.as_deref().map(sha256);
                Ok(Prior::PodFile { sha256: sha, content: None })
            }
        }
    }

    pub(crate) fn kube_write(
        &mut self,
        target: &Target,
        op: &KubeWrite,
        prior: &Prior,
        killed: bool,
        ctx: &CallContext,
    ) -> Response {
        let copied = match op {
            KubeWrite::CopyIn { source, .. } => Some(self.source(source)?),
            _ => None,
        };
        let cluster = self.cluster(target)?;
        let (seen, live) = match prior {
            Prior::Object { live: Some(live), .. } => (live["metadata"]["uid"].as_str(), Some(live)),
            _ => (None, None),
        };

        let verdict = |changed: bool| Ok(Answer::Verdict(if changed { Verdict::Changed } else { Verdict::Unchanged }));
        match op {
            KubeWrite::Apply { .. } | KubeWrite::Patch { .. } | KubeWrite::Scale { .. } => {
                let after = apply_write(cluster, op, ctx)?;
                let same = match op {
                    KubeWrite::Scale { .. } => {
                        live.is_some_and(|live| live["spec"]["replicas"] == after["spec"]["replicas"])
                    }
                    _ => live.map(comparable) == Some(comparable(&after)),
                };
                verdict(!same)
            }
            KubeWrite::Delete { object, options } => {
                let uid = options.uid.as_deref().or(seen);
                verdict(cluster.delete(object, uid, options.propagation == Propagation::Orphan)?)
            }
            KubeWrite::Evict { pod, .. } => verdict(cluster.delete(pod, seen, false)?),
            KubeWrite::Exec { pod, argv, stdin, .. } => {
                let call = Invocation { argv: argv.clone(), stdin: stdin.0.clone(), ..Invocation::default() };
                let run = cluster.execute(pod, &call, killed);
                self.record_gap(run).map(|output| Answer::Outcome(Outcome::PodDone(output)))
            }
            KubeWrite::CopyIn { pod, path, .. } => {
                let file = Node::file(copied.unwrap_or_default(), 0o644);
                cluster.within(pod, |machine| machine.tree.put(path, file))?;
                verdict(true)
            }
            KubeWrite::PutBack { pod, path, before, left, .. } => {
                if cluster.read(pod, path)?.as_deref().map(sha256).as_ref() != Some(left) {
                    return Err(CallError::Conflict(format!("{path} in {pod} is not as it was left")));
                }
                cluster.within(pod, |machine| match before {
                    Some(bytes) => machine.tree.put(path, Node::file(&bytes.0, 0o644)),
                    None => machine.tree.remove(path),
                })?;
                verdict(true)
            }
        }
    }

    /// Determines the outcome of a write from the state of the cluster.
    pub(crate) fn kube_outcome(
        &mut self,
        target: &Target,
        op: &KubeWrite,
        prior: &Prior,
        ctx: &CallContext,
    ) -> Result<ChangeOutcome, CallError> {
        let cluster = self.cluster(target)?;
        match op {
            KubeWrite::Apply { .. } | KubeWrite::Patch { .. } | KubeWrite::Scale { .. } => {
                let now = current(cluster, op)?;
                let once = matches!(op, KubeWrite::Patch { patch_type: PatchType::JsonPatch, .. });
                match judge_write(prior, now.as_ref(), &ctx.field_manager) {
                    WriteEvidence::Made => Ok(changed_outcome()),
                    WriteEvidence::NotMade => Ok(ChangeOutcome::NotDone),
                    WriteEvidence::Inconclusive if once => {
                        Ok(ChangeOutcome::Unclear("a JSON patch that is issued twice may act twice".to_owned()))
                    }
                    WriteEvidence::Inconclusive => Ok(match self.kube_prior(target, op, ctx) {
                        Ok(Prior::Object { live, would })
                            if live.as_ref().map(comparable) == would.as_ref().map(comparable) =>
                        {
                            changed_outcome()
                        }
                        _ => ChangeOutcome::NotDone,
                    }),
                }
            }
            KubeWrite::Delete { object, .. } | KubeWrite::Evict { pod: object, .. } => {
                Ok(judge_deletion(object, prior, cluster.get(object)?))
            }
            KubeWrite::Exec { pod, argv, done_when, .. } => {
                if let Some(done_when) = done_when {
                    let run =
                        cluster.execute(pod, &Invocation { argv: done_when.clone(), ..Invocation::default() }, false);
                    if self.record_gap(run)?.exit_code == 0 {
                        return Ok(ChangeOutcome::Done(Answer::Outcome(Outcome::Already)));
                    }
                }
                let program = argv.first().map_or("", String::as_str);
                Ok(ChangeOutcome::Unclear(format!(
                    "a process in a pod leaves no mark: whether {program} was run in {pod}, nobody kept"
                )))
            }
            KubeWrite::CopyIn { pod, path, .. } | KubeWrite::PutBack { pod, path, .. } => {
                let sum = cluster.read(pod, path)?.as_deref().map(sha256);
                Ok(if pod_file_wanted(op).is_some_and(|wanted| wanted == sum) {
                    changed_outcome()
                } else {
                    ChangeOutcome::NotDone
                })
            }
        }
    }
}

/// Returns the object that a write targets, in the same form as in its prior state.
fn current(cluster: &Cluster, op: &KubeWrite) -> Result<Option<Value>, CallError> {
    let (object, scale) = match op {
        KubeWrite::Apply { manifest, .. } => (ObjectRef::of(manifest)?, false),
        KubeWrite::Patch { object, subresource, .. } => (object.clone(), subresource.as_deref() == Some("scale")),
        KubeWrite::Scale { object, .. } => (object.clone(), false),
        other => return Err(CallError::Invalid(format!("{other:?} writes no object"))),
    };
    let live = cluster.get(&object)?.cloned();
    Ok(if scale { live.as_ref().map(scale_of) } else { live })
}

/// Carries out a write, and returns the resulting object.
fn apply_write(cluster: &mut Cluster, op: &KubeWrite, ctx: &CallContext) -> Result<Value, CallError> {
    let manager = if ctx.field_manager.is_empty() { "runbook" } else { &ctx.field_manager };
    match op {
        KubeWrite::Apply { manifest, force } => cluster.apply(&fill(manifest, &ctx.secrets)?, *force, manager),
        KubeWrite::Patch { object, patch_type, patch, subresource } => {
            let body = fill(patch, &ctx.secrets)?;
            cluster
                .patch(&Patch { object, kind: *patch_type, body: &body, subresource: subresource.as_deref() }, manager)
        }
        KubeWrite::Scale { object, replicas } => {
            let body = json!({"spec": {"replicas": replicas}});
            cluster.patch(&Patch { object, kind: PatchType::Merge, body: &body, subresource: Some("scale") }, manager)
        }
        other => Err(CallError::Invalid(format!("{other:?} writes no object"))),
    }
}

/// Answers a wait at once, because the simulated controllers have already done all their work.
fn answer_wait(
    cluster: &Cluster,
    target: &Target,
    object: &ObjectRef,
    condition: &Condition,
    read_only: bool,
) -> Response {
    let described = condition::describe_wait(object, condition);
    let live = match cluster.get(object) {
        Ok(live) => live,
        // A kind that isn't served yet may be installed later.
        Err(CallError::NotFound(_)) if *condition != Condition::Absent => None,
        Err(error) => return Err(error),
    };
    match condition::evaluate(object, condition, live)? {
        ConditionStatus::Met => Ok(Answer::Unit),
        ConditionStatus::NotYet { now, .. } | ConditionStatus::Never(now) if read_only => {
            Err(CallError::Unknown(format!("cluster {target}: waits for {described}; now: {now}")))
        }
        ConditionStatus::NotYet { now, .. } => {
            Err(CallError::TimedOut(format!("cluster {target}: waited for {described}: {now}")))
        }
        ConditionStatus::Never(why) => {
            Err(CallError::Failed(format!("cluster {target}: waited for {described}: {why}")))
        }
    }
}

/// Fills the values of secrets into an object.
fn fill(value: &Value, secrets: &Secrets) -> Result<Value, CallError> {
    let named = |name: &Value| {
        let name = name.as_str().unwrap_or_default();
        secrets.0.get(name).cloned().ok_or_else(|| CallError::Invalid(format!("there is no secret {name:?}")))
    };
    Ok(match value {
        Value::Object(map) if map.len() == 1 && map.contains_key("$secret") => Value::String(named(&map["$secret"])?),
        Value::Object(map) if map.len() == 1 && map.contains_key("$text") => {
            let parts = map["$text"].as_array().into_iter().flatten().map(|part| match part {
                Value::String(text) => Ok(text.clone()),
                part => named(&part["$secret"]),
            });
            Value::String(parts.collect::<Result<String, CallError>>()?)
        }
        Value::Object(map) => {
            let filled = map.iter().map(|(key, value)| Ok((key.clone(), fill(value, secrets)?)));
            Value::Object(filled.collect::<Result<_, CallError>>()?)
        }
        Value::Array(items) => {
            Value::Array(items.iter().map(|item| fill(item, secrets)).collect::<Result<_, CallError>>()?)
        }
        other => other.clone(),
    })
}

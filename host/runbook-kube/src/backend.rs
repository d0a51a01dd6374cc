//! Implements [`Backend`]: finds the cluster of a call, and dispatches the call to the matching API requests.

mod outcome;
mod wait;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use runbook_model::call::{
    Answer, CallError, ChangeOutcome, KubeRead, KubeWrite, Outcome, Prior, ReadOp, Response, SourceRef, Target,
    Verdict, WriteOp,
};
use runbook_traits::backend::{Backend, CallContext, DueNote};
use tokio::io::AsyncRead;
use tokio::sync::{Mutex, OnceCell};

use crate::access::{self, KubeconfigSource, SourceReader};
use crate::connect;
use crate::exec::Container;
use crate::gate::{Counts, Traffic};
use crate::lock::Locks;
use crate::objects::{Patch, WriteMode, verdict};
use crate::refusal::ApiError;
use crate::secrets::fill;
use crate::session::{Api, Session, root_cause};
use wait::WaitGoal;

/// The backend for all clusters of the inventory. Each cluster is connected at its first use.
pub struct KubeBackend {
    kubeconfigs: Box<dyn KubeconfigSource>,
    sources: Option<Box<dyn SourceReader>>,
    traffic: Traffic,
    sessions: Mutex<HashMap<String, Arc<OnceCell<Arc<Session>>>>>,
    locks: Locks,
}

impl KubeBackend {
    /// Creates a backend for the clusters that `kubeconfigs` knows. It can copy files from the controller into pods. To
    /// copy files from machines, call [`KubeBackend::with_sources`].
    pub fn new(kubeconfigs: Box<dyn KubeconfigSource>) -> Self {
        // This only fails if a provider is already installed, which is fine.
        #[expect(deprecated, reason = "ring has no post-quantum key exchange, but SSH uses it already")]
        let _ = rustls::crypto::ring::default_provider().install_default();
        Self {
            kubeconfigs,
            sources: None,
            traffic: Traffic::default(),
            sessions: Mutex::default(),
            locks: Locks::default(),
        }
    }

    /// Sets the reader for source files on machines.
    #[must_use]
    pub fn with_sources(mut self, sources: Box<dyn SourceReader>) -> Self {
        self.sources = Some(sources);
        self
    }

    /// Returns how many requests were sent to all clusters so far, and how many the read-only gate refused.
    pub fn traffic(&self) -> Counts {
        self.traffic.counts()
    }

    /// Returns the API of a cluster for one call. Opens a session if there is none.
    pub(crate) async fn api(&self, cluster: &str, ctx: &CallContext) -> Result<Api, ApiError> {
        let cell = Arc::clone(self.sessions.lock().await.entry(cluster.to_owned()).or_default());
        let what = format!("cluster {cluster}: connect");
        let open = cell.get_or_try_init(|| self.open(cluster, ctx));
        let session = tokio::select! {
            session = open => session?,
            () = ctx.cancel.cancelled() => return Err(CallError::Failed(format!("{what}: cancelled")).into()),
            () = tokio::time::sleep_until(ctx.deadline.into()) => {
                return Err(CallError::TimedOut(format!("{what}: the time of the call is over")).into());
            }
        };
        Ok(Api { session: Arc::clone(session), ctx: ctx.clone() })
    }

    async fn open(&self, cluster: &str, ctx: &CallContext) -> Result<Arc<Session>, ApiError> {
        let named = |error: CallError| match error {
            CallError::Invalid(text) => CallError::Invalid(format!("cluster {cluster}: {text}")),
            other => other,
        };
        let access = self.kubeconfigs.kubeconfig(cluster, ctx).await?;
        let (config, proxy) = access::config(&access).await.map_err(named)?;
        let namespace = config.default_namespace.clone();
        let server = config.cluster_url.to_string().trim_end_matches('/').to_owned();
        let (via, traffic) = (access.via.clone(), self.traffic.clone());

        // The kubeconfig may name a credential program, which can block for a long time.
        let clients = tokio::task::spawn_blocking(move || connect::clients(&config, proxy.as_ref(), via, &traffic));
        let clients = match clients.await {
            Ok(Ok(clients)) => clients,
            Ok(Err(error)) => {
                return Err(CallError::Invalid(format!(
                    "cluster {cluster}: the kubeconfig from {} cannot be used: {}",
                    access.origin,
                    root_cause(&error)
                ))
                .into());
            }
            Err(error) => return Err(CallError::Failed(format!("cluster {cluster}: {error}")).into()),
        };

        let session = Arc::new(Session::new(cluster, server, namespace, clients));
        if let Some(pinned) = &access.uid {
            let api = Api { session: Arc::clone(&session), ctx: ctx.clone() };
            let uid = api.uid().await?;
            if uid != *pinned {
                return Err(CallError::Conflict(format!(
                    "cluster {cluster}: the kubeconfig from {} is for another cluster: the one at {} has the UID \
                     {uid}, and the inventory says uid = {pinned:?}",
                    access.origin, session.server
                ))
                .into());
            }
        }
        self.locks.follow(&session).await;
        Ok(session)
    }

    /// Drops the session if it has failed, so that the next call reads the kubeconfig again.
    pub(crate) async fn release(&self, api: &Api) {
        if !api.session.is_stale() {
            return;
        }
        let mut sessions = self.sessions.lock().await;
        let same = |cell: &Arc<OnceCell<Arc<Session>>>| cell.get().is_some_and(|s| Arc::ptr_eq(s, &api.session));
        if sessions.get(&api.session.cluster).is_some_and(same) {
            sessions.remove(&api.session.cluster);
        }
    }

    async fn reader(
        &self,
        source: &SourceRef,
        ctx: &CallContext,
    ) -> Result<Box<dyn AsyncRead + Send + Unpin>, CallError> {
        match (&source.target, &self.sources) {
            (Target::Controller, _) => {
                let file = tokio::fs::File::open(&source.path).await;
                let file = file.map_err(|e| CallError::Failed(format!("cannot read {} here: {e}", source.path)))?;
                Ok(Box::new(file))
            }
            (Target::Machine(_), Some(sources)) => sources.open(source, ctx).await,
            (target, _) => Err(CallError::Invalid(format!("a source on {target} cannot be copied into a pod"))),
        }
    }

    async fn dispatch_read(&self, api: &Api, read: &KubeRead) -> Response {
        match read {
            KubeRead::Uid => Ok(Answer::Text(api.uid().await?)),
            KubeRead::Namespace { kind } => {
                let served = api.resource(kind).await?;
                Ok(Answer::Text(if served.namespaced { api.session.namespace.clone() } else { String::new() }))
            }
            // In a plan, the apply itself is such a dry run.
            KubeRead::Check { .. } if api.ctx.read_only => Ok(Answer::Unit),
            KubeRead::Check { manifest, force } => {
                api.apply(&fill(manifest, &api.ctx.secrets)?, *force, WriteMode::DryRun).await.map(|_| Answer::Unit)
            }
            KubeRead::CheckCreate { manifest } => api.check_create(manifest).await.map(|()| Answer::Unit),
            KubeRead::CheckDelete { object } => api.check_delete(object).await.map(|()| Answer::Unit),
            KubeRead::Get { object } => Ok(Answer::Object(api.get(object).await?)),
            KubeRead::List { selector } => Ok(Answer::Objects(api.list(selector).await?)),
            KubeRead::Logs { pod, container, lines } => {
                api.logs(pod, container.as_deref(), *lines).await.map(Answer::Text)
            }
            KubeRead::Exec { pod, container, argv } => {
                api.observe(Container { pod, name: container.as_deref() }, argv).await.map(Answer::Pod)
            }
            KubeRead::CopyOut { pod, container, path } => {
                api.copy_out(Container { pod, name: container.as_deref() }, path).await.map(Answer::Source)
            }
            KubeRead::Wait { .. } | KubeRead::WaitNone { .. } => {
                Err(CallError::Invalid("a wait asks for its own connections".to_owned()))
            }
        }
    }

    pub(crate) async fn read_prior(&self, api: &Api, op: &KubeWrite) -> Result<Prior, CallError> {
        match op {
            KubeWrite::Apply { manifest, force } => api.prior_apply(&fill(manifest, &api.ctx.secrets)?, *force).await,
            KubeWrite::Patch { object, patch_type, patch, subresource } => {
                let body = fill(patch, &api.ctx.secrets)?;
                let subresource = subresource.as_deref();
                api.prior_patch(&Patch { object, kind: *patch_type, body: &body, subresource }).await
            }
            KubeWrite::Delete { object, options } => api.prior_gone(object, options.uid.as_deref()).await,
            KubeWrite::Scale { object, replicas } => api.prior_scale(object, *replicas).await,
            KubeWrite::Evict { pod, .. } => {
                api.pod(pod).await?;
                api.prior_gone(pod, None).await
            }
            KubeWrite::Exec { done_when: None, .. } => Ok(Prior::None),
            KubeWrite::Exec { pod, container, done_when: Some(done_when), .. } => {
                let output = api.observe(Container { pod, name: container.as_deref() }, done_when).await?;
                Ok(Prior::DoneWhen(output.exit_code == 0))
            }
            KubeWrite::CopyIn { pod, container, source, path } => {
                let container = Container { pod, name: container.as_deref() };
                let sha256 = api.sha256(container, path).await?;
                let content = match &sha256 {
                    Some(sum) if *sum != source.sha256 => api.read_for_undo(container, path, sum).await?,
                    Some(_) | None => None,
                };
                Ok(Prior::PodFile { sha256, content })
            }
            KubeWrite::PutBack { pod, container, path, .. } => {
                let sha256 = api.sha256(Container { pod, name: container.as_deref() }, path).await?;
                Ok(Prior::PodFile { sha256, content: None })
            }
        }
    }

    async fn dispatch_write(&self, api: &Api, op: &KubeWrite, prior: &Prior) -> Response {
        // Delete or evict the object that the prior state describes, not a newer one with the same name.
        let prior_uid = match prior {
            Prior::Object { live: Some(live), .. } => live["metadata"]["uid"].as_str(),
            _ => None,
        };

        match op {
            KubeWrite::Apply { manifest, force } => {
                let after = api.apply(&fill(manifest, &api.ctx.secrets)?, *force, WriteMode::Real).await?;
                let verdict = verdict(prior, &after, None);
                api.hand_back(op, prior, Some(after)).await?;
                Ok(Answer::Verdict(verdict))
            }
            KubeWrite::Patch { object, patch_type, patch, subresource } => {
                let body = fill(patch, &api.ctx.secrets)?;
                let patch = Patch { object, kind: *patch_type, body: &body, subresource: subresource.as_deref() };
                let after = api.patch(&patch, WriteMode::Real).await?;
                let verdict = verdict(prior, &after, patch.subresource);
                api.hand_back(op, prior, Some(after)).await?;
                Ok(Answer::Verdict(verdict))
            }
            KubeWrite::Delete { object, options } => {
                let uid = options.uid.as_deref().or(prior_uid);
                api.delete(object, options, uid).await.map(Answer::Verdict)
            }
            KubeWrite::Scale { object, replicas } => {
                let before = match prior {
                    Prior::Object { live: Some(live), .. } => live.pointer("/spec/replicas").cloned(),
                    _ => None,
                };
                let after = api.scale(object, *replicas, WriteMode::Real).await?;
                api.hand_back(op, prior, None).await?;
                let same = before.is_some() && before.as_ref() == after.pointer("/spec/replicas");
                Ok(Answer::Verdict(if same { Verdict::Unchanged } else { Verdict::Changed }))
            }
            KubeWrite::Evict { pod, timeout_ms } => {
                let timeout = Duration::from_millis(u64::from(*timeout_ms));
                api.evict(pod, prior_uid, timeout).await.map(Answer::Verdict)
            }
            KubeWrite::Exec { pod, container, argv, stdin, .. } => {
                let output = api.change(Container { pod, name: container.as_deref() }, argv, &stdin.0).await?;
                Ok(Answer::Outcome(Outcome::PodDone(output)))
            }
            KubeWrite::CopyIn { pod, container, source, path } => {
                let there = match prior {
                    Prior::DoneWhen(done) => *done,
                    Prior::PodFile { sha256, .. } => sha256.as_ref() == Some(&source.sha256),
                    Prior::None | Prior::Process { .. } | Prior::File(_) | Prior::Object { .. } => false,
                };
                if there {
                    return Ok(Answer::Verdict(Verdict::Unchanged));
                }
                let reader = self.reader(source, &api.ctx).await?;
                let container = Container { pod, name: container.as_deref() };
                api.copy_in(container, source, reader, path).await.map(Answer::Verdict)
            }
            KubeWrite::PutBack { pod, container, path, before, left } => {
                let container = Container { pod, name: container.as_deref() };
                api.put_back(container, path, before.as_ref(), left).await.map(Answer::Verdict)
            }
        }
    }
}

fn cluster(target: &Target) -> Result<&str, CallError> {
    match target {
        Target::Cluster(name) => Ok(name),
        other => Err(CallError::Invalid(format!("{other} is not a cluster"))),
    }
}

fn not_for_a_cluster() -> CallError {
    CallError::Invalid("a call for machines cannot go to a cluster".to_owned())
}

#[async_trait]
impl Backend for KubeBackend {
    async fn read(&self, target: &Target, read: &ReadOp, ctx: &CallContext) -> Response {
        let cluster = cluster(target)?;
        let ReadOp::Kube(read) = read else { return Err(not_for_a_cluster()) };
        let time = |ms: &u32| Duration::from_millis(u64::from(*ms));
        match read {
            KubeRead::Wait { object, condition, timeout_ms } => {
                self.wait(cluster, WaitGoal::Object(object, condition), time(timeout_ms), ctx).await
            }
            KubeRead::WaitNone { selector, timeout_ms } => {
                self.wait(cluster, WaitGoal::None(selector), time(timeout_ms), ctx).await
            }
            read => {
                let api = self.api(cluster, ctx).await?;
                let answer = self.dispatch_read(&api, read).await;
                self.release(&api).await;
                answer
            }
        }
    }

    async fn prior(&self, target: &Target, op: &WriteOp, ctx: &CallContext) -> Result<Prior, CallError> {
        let cluster = cluster(target)?;
        let WriteOp::Kube(op) = op else { return Err(not_for_a_cluster()) };
        let api = self.api(cluster, ctx).await?;
        let answer = self.read_prior(&api, op).await;
        self.release(&api).await;
        answer
    }

    async fn write(&self, target: &Target, op: &WriteOp, prior: &Prior, ctx: &CallContext) -> Response {
        let cluster = cluster(target)?;
        let WriteOp::Kube(op) = op else { return Err(not_for_a_cluster()) };
        if ctx.read_only {
            return Err(CallError::Denied(format!("cluster {cluster}: nothing may be changed in a plan")));
        }
        let api = self.api(cluster, ctx).await?;
        let answer = match self.locks.hold(&api).await {
            Ok(()) => self.dispatch_write(&api, op, prior).await,
            Err(error) => Err(error),
        };
        self.release(&api).await;
        answer
    }

    async fn find_outcome(
        &self,
        target: &Target,
        op: &WriteOp,
        prior: &Prior,
        ctx: &CallContext,
    ) -> Result<ChangeOutcome, CallError> {
        let cluster = cluster(target)?;
        let WriteOp::Kube(op) = op else { return Err(not_for_a_cluster()) };
        let api = self.api(cluster, ctx).await?;
        // Hold the lock while finding the outcome, so that nobody changes the cluster, not even an earlier session of
        // this run.
        let finding = match self.locks.hold(&api).await {
            Ok(()) => match self.determine_outcome(&api, op, prior).await {
                Ok(done @ ChangeOutcome::Done(_)) => api.hand_back(op, prior, None).await.map(|()| done),
                finding => finding,
            },
            Err(error) => Err(error),
        };
        self.release(&api).await;
        finding
    }

    async fn adopt(&self, target: &Target, _: &WriteOp, ctx: &CallContext) -> Result<(), CallError> {
        let api = self.api(cluster(target)?, ctx).await?;
        self.locks.hold(&api).await
    }

    fn keeps_order(&self, _: &Target) -> bool {
        false
    }

    async fn due(&self, _: &Target, _: &str, _: &CallContext) -> Result<Option<DueNote>, CallError> {
        Ok(None)
    }

    async fn clear_due(&self, _: &Target, _: &DueNote, _: &CallContext) -> Result<(), CallError> {
        Ok(())
    }

    async fn close(&self) {
        self.locks.release().await;
        self.sessions.lock().await.clear();
    }
}

//! The program's own reads outside of a run, for `init`, `ready`, `schedule` and `rehearse`.
//!
//! No plugin is involved, so there is neither a grant check nor a journal. Writes aren't possible.

use std::sync::Arc;
use std::time::{Duration, Instant};

use runbook_model::call::{
    Answer, CallError, Command, KubeRead, Output, ReadOp, ResourceKind, Response, Selector, SshRead, Target,
};
use runbook_model::redact::Redactor;
use runbook_traits::backend::{Backend as _, CallContext, NoProgress, NoRuns, Secrets};
use tokio_util::sync::CancellationToken;

use crate::backends::Backends;
use crate::frontend::Frontend;
use crate::inventory::Inventory;
use crate::session::Session;

/// The time limit for closing the connections.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The time limit for a script.
const SCRIPT_TIMEOUT: Duration = Duration::from_secs(120);

/// The time limit for a script and the login before it, for which the user may have to type passwords.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(600);

/// Reads from the hosts and clusters of a runbook.
pub(crate) struct TargetReader {
    backends: Backends,
    secrets: Arc<Secrets>,
    redactor: Redactor,
}

/// Selects all objects of a kind in version `v1`.
pub(crate) fn selector(group: &str, kind: &str, namespace: Option<&str>) -> Selector {
    let kind = ResourceKind { group: group.to_owned(), version: "v1".to_owned(), kind: kind.to_owned() };
    Selector { kind, namespace: namespace.map(str::to_owned), labels: None, fields: None }
}

impl TargetReader {
    /// Creates a reader, without connecting.
    pub(crate) fn new(inventory: Inventory, secrets: Secrets, frontend: &Frontend) -> Self {
        let redactor = Redactor::new(&secrets.0);
        let backends = Backends::new(inventory, frontend, CancellationToken::new());
        Self { backends, secrets: Arc::new(secrets), redactor }
    }

    /// Creates a reader for the targets of a session.
    pub(crate) fn of(session: &Session, frontend: &Frontend) -> Self {
        Self::new(session.inventory.clone(), Secrets(session.secrets.0.clone()), frontend)
    }

    /// Reads from a target. Secrets are removed from errors, which users see, but not from answers.
    pub(crate) async fn read(&self, target: &Target, read: &ReadOp, deadline: Instant) -> Response {
        let context = CallContext {
            deadline,
            cancel: CancellationToken::new(),
            read_only: true,
            secrets: Arc::clone(&self.secrets),
            passwords: Arc::clone(&self.secrets),
            progress: Arc::new(NoProgress),
            artifacts: std::env::temp_dir(),
            jail: None,
            field_manager: "runbook".to_owned(),
            mark: None,
            origin: None,
            runs: Arc::new(NoRuns),
            after_changes: false,
            checks_last_change: false,
            alters: Vec::new(),
            login_round: 0,
        };
        self.backends.read(target, read, &context).await.map_err(|error| self.redactor.error(error))
    }

    /// Runs a shell script that only reads, with its arguments.
    pub(crate) async fn script(&self, host: &str, script: &[&str], privileged: bool) -> Result<Output, CallError> {
        let (script, arguments) = script.split_at(script.len().min(1));
        let argv = [&["sh", "-c"], script, &["sh"], arguments].concat().into_iter().map(str::to_owned).collect();
        let timeout_ms = u32::try_from(SCRIPT_TIMEOUT.as_millis()).ok();
        let commands = vec![Command { argv, privileged, timeout_ms, ..Command::default() }];
        let (target, read) = (Target::Machine(host.to_owned()), ReadOp::Ssh(SshRead::Observe { commands }));
        match self.read(&target, &read, Instant::now() + LOGIN_TIMEOUT).await? {
            Answer::Outputs(outputs) => outputs.into_iter().next(),
            _ => None,
        }
        .ok_or_else(|| CallError::Failed(format!("{host} gave an answer of another kind")))
    }

    pub(crate) async fn list(&self, cluster: &str, selector: Selector) -> Result<Vec<serde_json::Value>, CallError> {
        let (read, deadline) = (ReadOp::Kube(KubeRead::List { selector }), Instant::now() + Duration::from_secs(30));
        match self.read(&Target::Cluster(cluster.to_owned()), &read, deadline).await? {
            Answer::Objects(objects) => Ok(objects),
            _ => Err(CallError::Failed(format!("{cluster} gave an answer of another kind"))),
        }
    }

    /// Lists the CronJobs of this name in all namespaces.
    pub(crate) async fn cronjobs(&self, cluster: &str, name: &str) -> Result<Vec<serde_json::Value>, CallError> {
        self.list(
            cluster,
            Selector { fields: Some(format!("metadata.name={name}")), ..selector("batch", "CronJob", None) },
        )
        .await
    }

    /// Closes the connections, and abandons those that don't close in time.
    pub(crate) async fn close(&self) {
        let _ = tokio::time::timeout(CLOSE_TIMEOUT, self.backends.close()).await;
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use runbook_model::call::FilesRead;

    use super::*;

    #[tokio::test]
    async fn an_error_has_no_secrets() {
        let inventory = Inventory { folder: "/".to_owned(), home: "/".to_owned(), ..Inventory::default() };
        let secret = "hunter2-hunter2".to_owned();
        let reader = TargetReader::new(
            inventory,
            Secrets(BTreeMap::from([("token".to_owned(), secret.clone())])),
            &Frontend::unattended(),
        );
        let read = ReadOp::Files(FilesRead::Stat { path: "/x".to_owned() });
        let error = reader
            .read(&Target::Machine(secret), &read, Instant::now() + CLOSE_TIMEOUT)
            .await
            .expect_err("nobody has it")
            .to_string();
        assert!(error.contains("there is no host") && !error.contains("hunter2"), "{error}");
    }
}

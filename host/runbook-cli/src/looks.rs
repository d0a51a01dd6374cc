//! What the program itself looks at, outside of a run. No guest asks, so there is no grant to pass and no journal, and nothing can be changed.

use std::sync::Arc;
use std::time::{Duration, Instant};

use runbook_model::call::{ReadOp, Response, Target};
use runbook_model::redact::Redactor;
use runbook_ssh::connect::ConnectOptions;
use runbook_traits::backend::{Backend as _, CallContext, NoProgress, NoRuns, Secrets};
use tokio_util::sync::CancellationToken;

use crate::backends::{Backends, Inventory};
use crate::prompts::Terminal;

/// How long a goodbye may take.
const GOODBYE: Duration = Duration::from_secs(5);

/// The hosts and clusters of a runbook.
pub(crate) struct Looks {
    backends: Backends,
    secrets: Arc<Secrets>,
    redactor: Redactor,
}

impl Looks {
    /// At a world in which nothing is connected yet.
    pub(crate) fn new(inventory: Inventory, secrets: Secrets) -> Self {
        let redactor = Redactor::new(&secrets.0);
        let backends = Backends::new(inventory, ConnectOptions::from_env(Arc::new(Terminal::new(None))));
        Self { backends, secrets: Arc::new(secrets), redactor }
    }

    /// Looks at one of them. An answer is as it came; an error is for people, so it has no secrets.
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
        };
        self.backends.read(target, read, &context).await.map_err(|error| self.redactor.error(error))
    }

    /// Ends the connections. One that doesn't say goodbye is left behind.
    pub(crate) async fn close(&self) {
        let _ = tokio::time::timeout(GOODBYE, self.backends.close()).await;
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use runbook_model::call::FilesRead;

    use super::*;

    #[tokio::test]
    async fn an_error_has_no_secrets() {
        let inventory = Inventory {
            hosts: BTreeMap::new(),
            clusters: BTreeMap::new(),
            elevation: BTreeMap::new(),
            passwords: BTreeMap::new(),
            later: BTreeMap::new(),
            folder: "/".to_owned(),
            home: "/".to_owned(),
        };
        let secret = "hunter2-hunter2".to_owned();
        let looks = Looks::new(inventory, Secrets(BTreeMap::from([("token".to_owned(), secret.clone())])));
        let read = ReadOp::Files(FilesRead::Stat { path: "/x".to_owned() });
        let error = looks
            .read(&Target::Machine(secret), &read, Instant::now() + GOODBYE)
            .await
            .expect_err("nobody has it")
            .to_string();
        assert!(error.contains("there is no host") && !error.contains("hunter2"), "{error}");
    }
}

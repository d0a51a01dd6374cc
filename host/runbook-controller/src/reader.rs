//! The program's own reads outside of a run, for `ready` and `rehearse`.
//!
//! No plugin is involved, so there is neither a grant check nor a journal. Writes aren't possible.

use std::sync::Arc;
use std::time::{Duration, Instant};

use runbook_model::call::{ReadOp, Response, Target};
use runbook_model::redact::Redactor;
use runbook_traits::backend::{Backend as _, CallContext, NoProgress, NoRuns, Secrets};
use tokio_util::sync::CancellationToken;

use crate::backends::Backends;
use crate::frontend::Frontend;
use crate::inventory::Inventory;

/// The time limit for closing the connections.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Reads from the hosts and clusters of a runbook.
pub(crate) struct TargetReader {
    backends: Backends,
    secrets: Arc<Secrets>,
    redactor: Redactor,
}

impl TargetReader {
    /// Creates a reader, without connecting.
    pub(crate) fn new(inventory: Inventory, secrets: Secrets, frontend: &Frontend) -> Self {
        let redactor = Redactor::new(&secrets.0);
        let backends = Backends::new(inventory, Arc::clone(&frontend.prompts), CancellationToken::new());
        Self { backends, secrets: Arc::new(secrets), redactor }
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
        };
        self.backends.read(target, read, &context).await.map_err(|error| self.redactor.error(error))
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

//! The logins that the servers of backups have refused. OpenSSH locks a host out that tries again for each step.

use std::collections::BTreeMap;
use std::sync::Mutex;

use runbook_model::manifest::BackupPlace;
use runbook_traits::plugin::PluginError;
use serde_json::Value;

use crate::sync::lock;

/// The errors of refused logins, by host and place. They hold until the next change, retry or wait.
#[derive(Default)]
pub(crate) struct Refusals(Mutex<BTreeMap<String, PluginError>>);

impl Refusals {
    /// Runs `work`, which logs in at `place`, unless that was refused before.
    pub(crate) async fn guard(
        &self,
        place: Option<String>,
        work: impl Future<Output = Result<Value, PluginError>>,
    ) -> Result<Value, PluginError> {
        if let Some(error) = place.as_ref().and_then(|place| lock(&self.0).get(place).cloned()) {
            return Err(error);
        }
        let result = work.await;
        if let (Some(place), Err(error)) = (place, &result)
            && error.to_string().contains(BackupPlace::REFUSED)
        {
            lock(&self.0).insert(place, error.clone());
        }
        result
    }

    pub(crate) fn clear(&self) {
        lock(&self.0).clear();
    }
}

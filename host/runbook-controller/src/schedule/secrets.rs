//! Collects the secrets that a job needs at night, and asks whether they may be stored.

use std::collections::BTreeMap;

use runbook_language::plan::{InputFrom, InputType};

use super::ScheduleOptions;
use crate::error::ControllerError;
use crate::frontend::Frontend;
use crate::monitoring::Monitoring;
use crate::reader::TargetReader;
use crate::session::Session;
use crate::{inventory, notify};

/// The name of the file with a job's secrets, in the format of `$RUNBOOK_SECRETS`.
pub(super) const FILE: &str = "secrets.json";

/// The name and the content of a file that only the job's user may read.
type PrivateFile = (&'static str, String);

/// Secrets by their names.
#[derive(Default)]
pub(super) struct JobSecrets(pub(super) BTreeMap<String, String>);

impl JobSecrets {
    /// Takes the secret inputs of a session. A job on this computer can read files and run programs by itself, so it
    /// only needs those that come from the environment or a person.
    pub(super) fn of_inputs(session: &Session, is_here: bool) -> Self {
        let inputs = session.runbook.inputs.iter().filter(|input| input.kind == InputType::Secret);
        let inputs = inputs.filter(|it| !is_here || matches!(it.from, Some(InputFrom::Env(_) | InputFrom::Prompt(_))));
        let values = inputs.filter_map(|input| session.secrets.0.get_key_value(&input.name));
        Self(values.filter(|(_, value)| !value.is_empty()).map(|(name, value)| (name.clone(), value.clone())).collect())
    }

    /// Becomes root on a host, and takes the password if the user had to type one for that.
    pub(super) async fn add_root_password(
        &mut self,
        host: &str,
        reader: &TargetReader,
        frontend: &Frontend,
    ) -> Result<(), ControllerError> {
        reader.script(host, &["true"], true).await.map_err(|why| ControllerError::failed(format!("{host}: {why}")))?;
        let typed = frontend.credentials.root_password(host);
        self.0.extend(typed.map(|password| (inventory::root_password_name(host), password)));
        Ok(())
    }

    pub(super) fn to_json(&self) -> Result<String, ControllerError> {
        serde_json::to_string(&self.0).map_err(ControllerError::internal)
    }
}

/// True if the user agrees that these secrets are stored, or if there are none.
pub(super) fn may_store(
    names: &[&str],
    place: &str,
    options: &ScheduleOptions,
    frontend: &Frontend,
) -> Result<bool, ControllerError> {
    if names.is_empty() || options.store_secrets {
        return Ok(true);
    }
    if !frontend.prompts.is_interactive() {
        return Ok(false);
    }
    let names: Vec<String> = names.iter().map(|name| format!("  {name}\n")).collect();
    let question = format!(
        "Nobody types at night, so the job needs these secrets:\n{}They would be unencrypted, and readable only by the \
         job's user, in\n  {place}\nStore them?",
        names.concat()
    );
    frontend.agrees(&question, true)
}

/// Moves the addresses that are secrets out of a job's arguments. Returns the settings that refer to files in `folder`
/// instead, and those files.
pub(super) fn hide_addresses(
    monitoring: &Monitoring,
    folder: &str,
) -> Result<(Monitoring, Vec<PrivateFile>), ControllerError> {
    let (mut hidden, mut files) = (monitoring.clone(), Vec::new());
    for (name, to) in [("ping", &mut hidden.ping), ("notify", &mut hidden.notify)] {
        if let Some(to) = to.as_mut().filter(|to| name == "ping" || to.starts_with('@') || notify::has_credential(to)) {
            files.push((name, notify::destination(to)?));
            *to = format!("@{folder}/{name}");
        }
    }
    Ok((hidden, files))
}

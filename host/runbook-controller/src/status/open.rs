//! Opens the repositories that a runbook saves into or checks, on the hosts that do that.

use std::collections::BTreeMap;
use std::path::Path;

use runbook_language::plan::{Repository, Uses};
use runbook_model::event::StepOutcome;
use runbook_model::manifest::Action;
use runbook_model::manifest::condition::is_unknown;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::backup_place::Place;
use crate::error::ControllerError;
use crate::frontend::Frontend;
use crate::known_inputs::known_inputs;
use crate::session::{self, Session, SessionRequest};
use crate::steps::walk;
use crate::{clock, setup, ssh_config};

/// The result of opening a repository. Jobs on other hosts send it as JSON, so fields may only be added.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct OpenedRepository {
    pub(super) name: String,
    pub(super) at: u64,
    /// The runbook that checks it, if there is one.
    pub(super) checked_by: Option<String>,
    pub(super) is_copy: bool,
    /// True for a second copy as a saved host reads it. That isn't shown if it opens.
    pub(super) is_shared_copy: bool,
    /// True if the host that opens it couldn't be reached.
    pub(super) is_host_down: bool,
    /// True if it was opened with the secrets of a job.
    pub(super) is_of_job: bool,
    pub(super) is_off_site: bool,
    /// True if it's on the host that writes to it.
    pub(super) is_on_its_host: bool,
    /// The reason why it doesn't open, or lacks the last backup.
    pub(crate) error: Option<String>,
    /// `None` if it hasn't opened, or wasn't tried since a secret is missing.
    pub(super) health: Option<RepositoryHealth>,
}

/// The outputs of the look. Times are in seconds.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct RepositoryHealth {
    pub(super) snapshots: Vec<String>,
    pub(super) size: Option<u64>,
    pub(super) free: Option<u64>,
    pub(super) is_nearly_full: bool,
    pub(super) checked: Option<u64>,
    pub(super) is_damaged: bool,
    pub(super) copied: Option<u64>,
    pub(super) is_protected: bool,
}

/// A repository, with the inputs that open it on each of its hosts.
pub(crate) type RepositoryUse = (OpenedRepository, BTreeMap<String, Value>);

fn checks(action: &Action) -> bool {
    action.outputs["properties"].get("is_damaged").is_some()
}

/// True if an action saves into a repository.
pub(crate) fn saves(action: &Action) -> bool {
    action.backup_at.is_some() && action.protects.is_some() && action.issues_receipts.iter().flatten().next().is_some()
}

/// True if an action saves into a repository, or checks one.
pub(super) fn keeps_backups(action: &Action) -> bool {
    saves(action) || action.backup_at.is_some() && checks(action)
}

/// Finds the repositories of some actions of a session, by their names.
pub(crate) fn uses(session: &Session, is_meant: fn(&Action) -> bool) -> BTreeMap<String, RepositoryUse> {
    let (mut found, scope, declared) =
        (BTreeMap::<_, RepositoryUse>::new(), session.scope(), &session.runbook.repositories);
    walk(&session.runbook, &mut |step| {
        let (Uses::Action { plugin, .. }, Some(action)) = (&step.uses, session.catalog.action_of(&step.uses)) else {
            return;
        };
        // The backups of other people's plugins may not be restic's.
        let place = action.backup_at.as_ref().filter(|_| is_meant(action) && !session.catalog.is_third_party(plugin));
        let Some(on) = place.and_then(|place| step.role(&place.role)) else { return };
        let inputs = known_inputs(step, action, Some(&scope));
        let named = inputs["repository"]
            .as_str()
            .filter(|it| !it.is_empty() && !is_unknown(&inputs["password"]) && !is_unknown(&inputs["env"]));
        let Some(named) = named else { return };
        let entry = Repository::find(declared, named);
        for host in on.candidates() {
            let login = session.inventory.hosts.get(host).and_then(|it| ssh_config::login(it, &session.inventory).ok());
            let is_own = |server: &str| server == host || login.as_ref().is_some_and(|it| it.address == server);
            let mut name = session.describe_repository(named);
            let is_on_its_host = match Place::parse(entry.map_or(named, |it| &it.address)) {
                Some(Place::Sftp(folder)) => is_own(&folder.host),
                Some(Place::Server(server)) => is_own(&server),
                Some(Place::Folder(_)) | None => {
                    // Each host has its own folder. But an inner step may never run on some of its candidates.
                    name.extend(session.runbook.steps.contains(step).then(|| format!(" on {host}")));
                    true
                }
            };
            let (it, hosts) = found.entry(name.clone()).or_default();
            (it.name, it.at, it.is_on_its_host) = (name, clock::now_ms(), it.is_on_its_host || is_on_its_host);
            (it.is_copy, it.is_off_site) = entry.map(|it| (it.copy_of.is_some(), it.off_site)).unwrap_or_default();
            let file = Path::new(&session.runbook.file).file_name().filter(|_| checks(action));
            it.checked_by = it.checked_by.take().or(file.map(|it| it.to_string_lossy().into_owned()));
            let inputs = hosts.entry(host.clone()).or_insert_with(|| inputs.clone());
            Repository::fill_in(declared, &action.inputs, inputs, Some(host));

            let is_shared =
                |it: &&Repository| it.host.is_some() && entry.is_some_and(|own| it.copy_of.as_ref() == Some(&own.name));
            if let Some(copy) = declared.iter().find(is_shared).filter(|_| checks(action)) {
                let name = format!("{}, as {host} reads it,", copy.name);
                let inputs = json!({ "repository": copy.address, "password": inputs["password"] });
                let it = OpenedRepository { name: name.clone(), is_shared_copy: true, ..OpenedRepository::default() };
                found.insert(name, (it, [(host.clone(), inputs)].into()));
            }
        }
    });
    found
}

/// Opens each repository of a session, on one of its hosts after the other until that works.
pub(crate) async fn open(session: &Session, frontend: &Frontend) -> Result<Vec<OpenedRepository>, ControllerError> {
    let mut all = Vec::new();
    for (mut repository, hosts) in uses(session, keeps_backups).into_values() {
        for host in hosts.iter().take(3) {
            match setup::ask(session, host, ("repository/look", &Value::Null), frontend).await? {
                Ok(health) => {
                    (repository.health, repository.error) = (Some(health), None);
                    break;
                }
                Err((outcome, why)) => {
                    (repository.is_host_down, repository.error) = (outcome == StepOutcome::Unreachable, Some(why))
                }
            }
        }
        all.push(repository);
    }
    Ok(all)
}

/// Opens the repositories of an installed job with its stored secrets, and returns the results as JSON.
pub async fn export_repositories(request: &SessionRequest, frontend: &Frontend) -> Result<String, ControllerError> {
    let opened = open(&session::prepare(request, frontend).await?, frontend).await?;
    serde_json::to_string(&opened).map_err(ControllerError::internal)
}

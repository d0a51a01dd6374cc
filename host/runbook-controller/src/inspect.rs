//! Looks into a backup that another tool has made, and writes the runbooks that restore and prove it.
//!
//! The judgement is in the plugin `foreign`. This module finds out how the backup opens, asks the plugin in a plan,
//! which stores nothing, and puts the plugin's steps into files.

mod access;
mod configuration;
mod render;

use std::path::{Path, PathBuf};

use runbook_model::event::{Event, RunOutcome};
use serde::{Deserialize, Serialize};
use toml::{Table, Value};

use self::access::Access;
use self::render::Head;
use crate::error::ControllerError;
use crate::frontend::Frontend;
use crate::init::{self, INVENTORY_FILE};
use crate::inputs::InputValues;
use crate::session::{self, Session, StepSelection};
use crate::setup::{Setup, SetupBuilder, table};
use crate::{files, launch, load};

/// The word for this computer.
const HERE: &str = "here";

/// The options of an inspection.
#[derive(Debug, Default)]
pub struct InspectRequest {
    /// A repository, an archive or a folder of archives, or the configuration of borgmatic or Backrest.
    pub backup: String,
    /// The host to restore to. By default, this computer.
    pub to: Option<String>,
    /// The host that reads the backup for the inspection. By default, the one to restore to.
    pub on: Option<String>,
    /// The saved host.
    pub host: Option<String>,
    /// A snapshot or a day.
    pub snapshot: Option<String>,
    /// A file with the password.
    pub password_file: Option<PathBuf>,
    /// A file with the key.
    pub key_file: Option<PathBuf>,
    /// The repository's ID, label or path in a configuration that has several.
    pub repository: Option<String>,
    /// The place at which the configuration's repository is now.
    pub at: Option<String>,
    /// Folders on the host with Compose files that the backup doesn't have.
    pub compose: Vec<String>,
    /// Other places for paths in the backup.
    pub into: Vec<(String, String)>,
    /// The answers to questions, by their IDs.
    pub answers: Vec<(String, String)>,
}

/// How far an inspection has got.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Verdict {
    /// The backup was read.
    Inspected,
    /// The host lacks the first of [`Findings::packages`].
    NeedsPackage,
    /// The password or key is missing or wrong.
    NeedsKey,
    /// The backup has several hosts.
    NeedsName,
}

/// The snapshots of one job.
#[derive(Debug, Serialize, Deserialize)]
pub struct Series {
    /// The saved host, which is empty for archives.
    pub host: String,
    /// Its name.
    pub series: String,
    /// The number of its snapshots.
    pub snapshots: u64,
    /// The age of the last one.
    pub age: String,
    /// The size of the last one, which is empty if it wasn't read.
    pub size: String,
}

/// Something that a backup has or lacks.
#[derive(Debug, Serialize, Deserialize)]
pub struct Finding {
    /// The subject.
    pub what: String,
    /// The details.
    pub found: String,
    /// The remedy for a lack.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub advice: String,
}

/// A possible answer.
#[derive(Debug, Serialize, Deserialize)]
pub struct Choice {
    /// The answer itself.
    pub answer: String,
    /// Its effect.
    pub means: String,
}

/// Something that the backup leaves open.
#[derive(Debug, Serialize, Deserialize)]
pub struct Question {
    /// Its name for `--answer`.
    pub id: String,
    /// The finding.
    pub text: String,
    /// The likeliest answer comes first.
    pub choices: Vec<Choice>,
}

/// The outputs of the plugin's action.
#[derive(Debug, Serialize, Deserialize)]
pub struct Findings {
    /// How far it has got.
    pub verdict: Verdict,
    /// The reason, unless the backup was read.
    pub reason: String,
    /// The program that reads the backup.
    pub tool: String,
    /// The packages that a host needs for that.
    pub packages: Vec<String>,
    /// The series of all hosts.
    pub series: Vec<Series>,
    /// The stacks, volumes and databases that were recognised.
    pub found: Vec<Finding>,
    /// The parts that are missing or doubtful.
    pub lacks: Vec<Finding>,
    /// The open questions. The written runbooks fail while there are any.
    pub questions: Vec<Question>,
    #[serde(skip_serializing)]
    name: String,
    #[serde(skip_serializing)]
    restore: String,
    #[serde(skip_serializing)]
    prove: String,
}

/// The files that an inspection has written.
#[derive(Debug, Serialize)]
pub struct Written {
    /// The runbook that restores.
    pub restore: String,
    /// The runbook that proves.
    pub prove: String,
    /// The inventory, if there was none.
    pub inventory: Option<String>,
    /// The new names of earlier runbooks that were in the way.
    pub set_aside: Vec<String>,
}

/// A host that the user has named.
#[derive(Debug, Clone)]
struct Machine {
    id: String,
    /// Its table, unless the inventory has it.
    declaration: Option<String>,
}

impl Machine {
    async fn find(word: &str, frontend: &Frontend) -> Result<Self, ControllerError> {
        if Path::new(INVENTORY_FILE).exists() {
            let unreadable = |why: &dyn std::fmt::Display| ControllerError::invalid(format!("{INVENTORY_FILE}: {why}"));
            let text = files::read_text(Path::new(INVENTORY_FILE)).map_err(|why| unreadable(&why))?;
            let inventory: Table = text.parse().map_err(|why: toml::de::Error| unreadable(&why.message()))?;
            if inventory.get("hosts").is_some_and(|hosts| hosts.get(word).is_some()) {
                return Ok(Self { id: word.to_owned(), declaration: None });
            }
        }
        let (id, declaration) = init::declare_host(word, word == HERE, frontend).await?;
        Ok(Self { id, declaration: Some(declaration) })
    }
}

/// An inspection, which may take several attempts.
pub struct Inspection {
    request: InspectRequest,
    access: Access,
    target: Machine,
    reader: Machine,
}

impl Inspection {
    /// Finds the hosts, and the way to open the backup.
    pub async fn new(mut request: InspectRequest, frontend: &Frontend) -> Result<Self, ControllerError> {
        let to = request.to.take().unwrap_or_else(|| HERE.to_owned());
        let access = Access::of(&request, request.on.as_ref().unwrap_or(&to) == HERE, frontend)?;
        let target = Machine::find(&to, frontend).await?;
        let reader = match &request.on {
            Some(on) if *on != to => Machine::find(on, frontend).await?,
            _ => target.clone(),
        };
        Ok(Self { request, access, target, reader })
    }

    /// Returns the name of the host to restore to.
    pub fn target(&self) -> &str {
        said(&self.target.id)
    }

    /// Returns the name of the host that reads the backup.
    pub fn reader(&self) -> &str {
        said(&self.reader.id)
    }

    /// Chooses the saved host for the next attempt.
    pub fn choose_host(&mut self, name: String) {
        self.request.host = Some(name);
    }

    /// Adds an answer for the next attempt.
    pub fn answer(&mut self, id: &str, answer: String) {
        self.request.answers.retain(|it| it.0 != id);
        self.request.answers.push((id.to_owned(), answer));
    }

    /// Sets the password for the next attempt.
    pub fn use_password(&mut self, password: String, frontend: &Frontend) {
        self.access.use_password(password, frontend);
    }

    /// Returns the environment variables that the runbooks read their secrets from.
    pub fn variables(&self) -> Vec<&str> {
        self.access.variables()
    }

    async fn session(&self, frontend: &Frontend) -> Result<Session, ControllerError> {
        let InspectRequest { host, snapshot, compose, into, answers, .. } = &self.request;
        let text = |text: &Option<String>| render::literal(text.as_deref().unwrap_or_default());
        let pairs =
            |all: &[(String, String)]| Table::from_iter(all.iter().map(|(key, it)| (key.clone(), render::literal(it))));
        let with = table([
            ("name", text(host)),
            ("snapshot", text(snapshot)),
            ("compose", Value::Array(compose.iter().map(|folder| render::literal(folder)).collect())),
            ("into", pairs(into).into()),
            ("answers", pairs(answers).into()),
            ("databases", self.access.databases.clone().into()),
        ]);
        let head = Head { name: "inspect", description: "Look into a backup", machine: &self.reader, is_inline: true };
        let (file, text) = (Path::new("inspect.toml"), render::inspection(&head, &self.access, with));
        let loaded = load::of_text(file, text, frontend)?;
        session::prepare_loaded(loaded, &InputValues::default(), StepSelection::default(), file, frontend).await
    }

    /// Looks into the backup. Nothing is changed or stored.
    pub async fn look(&self, frontend: &Frontend) -> Result<Findings, ControllerError> {
        let plan = launch::plan(self.session(frontend).await?, frontend).await?;
        if plan.ended.outcome == RunOutcome::Cancelled {
            return Err(ControllerError::cancelled("cancelled; nothing was touched"));
        }
        for record in plan.records {
            let Event::StepFinished { outcome, outputs, reason, .. } = record.event else { continue };
            return match reason.filter(|_| !outcome.is_ok()) {
                Some(reason) => Err(ControllerError::failed(reason)),
                None => serde_json::from_value(outputs).map_err(ControllerError::internal),
            };
        }
        Err(ControllerError::failed(format!("{} has not looked into the backup", self.reader())))
    }

    /// Prepares the run that installs a package on the host that reads the backup.
    pub async fn install(&self, package: &str, frontend: &Frontend) -> Result<Setup, ControllerError> {
        let session = self.session(frontend).await?;
        let mut setup = SetupBuilder::new(&session);
        setup.become_root_on(&self.reader.id);
        let names = vec![setup.text(package)];
        setup.step("tool", "core/package", &self.reader.id, table([("names", names.into())]));
        setup.finish(&format!("install-{package}"), frontend).await
    }

    /// Writes the runbooks into the current folder. Earlier ones that differ get another name.
    pub fn write(&self, findings: &Findings) -> Result<Written, ControllerError> {
        let has_inventory = Path::new(INVENTORY_FILE).exists();
        let inventory = self.target.declaration.as_ref().filter(|_| !has_inventory);
        if let Some(declaration) = inventory {
            files::write_new(INVENTORY_FILE, &format!("# Your machines and clusters.\n{declaration}"))?;
        }
        let mut set_aside = Vec::new();
        let mut write = |kind: &str, description: &str, render: fn(&Head<'_>, &Access, &Findings) -> String| {
            let name = format!("{}-{kind}", findings.name);
            let head = Head { name: &name, description, machine: &self.target, is_inline: has_inventory };
            let file = format!("{name}.toml");
            set_aside.extend(replace(
                &file,
                &(render(&head, &self.access, findings) + &render::answers(&self.request.answers)),
            )?);
            Ok::<_, ControllerError>(file)
        };
        let restore = write("restore", "Restore a backup of another tool, and start its stacks", render::restore)?;
        let prove = write("prove", "Check the age of a backup of another tool, and try it out", render::prove)?;
        Ok(Written { restore, prove, inventory: inventory.map(|_| INVENTORY_FILE.to_owned()), set_aside })
    }
}

fn said(id: &str) -> &str {
    if id == HERE { "this computer" } else { id }
}

/// Writes a file. If another text was there, returns the name that it has now.
fn replace(file: &str, text: &str) -> Result<Option<String>, ControllerError> {
    let is_there = |file: &str| Path::new(file).symlink_metadata().is_ok();
    if runbook_files::read(file).is_ok_and(|old| old == text.as_bytes()) {
        return Ok(None);
    }
    let aside = is_there(file).then(|| (1..).map(|number| format!("{file}.{number}")).find(|name| !is_there(name)));
    let aside = aside.flatten();
    if let Some(aside) = &aside {
        std::fs::rename(file, aside).map_err(|error| ControllerError::usage(format!("{file}: {error}")))?;
    }
    files::write_new(file, text)?;
    Ok(aside)
}

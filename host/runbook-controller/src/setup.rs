//! Builds the runbooks with which `init`, `schedule` and `restore` change hosts. So these have a journal and an undo.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use runbook_language::plan::{BecomeMethod, Cluster, Host, InputFrom, Kubeconfig, Transport};
use runbook_language::prepare;
use runbook_model::delta::sha256;
use runbook_model::event::{Event, StepOutcome};
use serde::de::DeserializeOwned;
use toml::{Table, Value};

use crate::error::ControllerError;
use crate::frontend::Frontend;
use crate::inputs::InputValues;
use crate::inventory::{self, Inventory};
use crate::load::{self, FileCheck};
use crate::session::{self, Session, StepSelection};
use crate::{describe, dirs, files};

/// A runbook that is ready to run.
pub struct Setup {
    /// Its session.
    pub session: Session,
    /// Its path, in the folder of this program's state.
    pub file: PathBuf,
}

/// A runbook that is being built for the hosts of another one.
pub(crate) struct SetupBuilder<'a> {
    origin: &'a Session,
    inputs: Table,
    secrets: BTreeMap<String, String>,
    steps: Vec<Table>,
    /// The hosts on which steps run, and those of them on which they need root.
    hosts: BTreeSet<String>,
    as_root: BTreeSet<String>,
    clusters: Table,
}

/// Builds a table from keys and values.
pub(crate) fn table<const N: usize>(entries: [(&str, Value); N]) -> Table {
    entries.into_iter().map(|(key, value)| (key.to_owned(), value)).collect()
}

/// Writes the source of a secret, with absolute paths.
fn source(from: &InputFrom, inventory: &Inventory) -> Table {
    let path = |file: &String| Value::from(prepare::absolute(file, &inventory.folder, &inventory.home));
    match from {
        InputFrom::Env(name) => table([("env", name.as_str().into())]),
        InputFrom::Prompt(text) => table([("prompt", text.as_str().into())]),
        InputFrom::Command(words) => table([("command", words.clone().into())]),
        InputFrom::File(file) => table([("file", path(file))]),
        InputFrom::FileKey { file, key } => table([("file", path(file)), ("key", key.as_str().into())]),
        InputFrom::Sops { file, key: None } => table([("sops", path(file))]),
        InputFrom::Sops { file, key: Some(key) } => table([("sops", path(file)), ("key", key.as_str().into())]),
        InputFrom::Age { file, identity: None } => table([("age", path(file))]),
        InputFrom::Age { file, identity: Some(it) } => {
            table([("age", table([("file", path(file)), ("identity", path(it))]).into())])
        }
    }
}

/// Returns the folder with the runbooks that were built for those in `folder`.
pub fn folder_for(folder: &Path) -> Result<PathBuf, ControllerError> {
    let folder = folder.canonicalize().unwrap_or_else(|_| folder.to_owned());
    Ok(dirs::state()?.join("setup").join(&sha256(folder.as_os_str().as_encoded_bytes())[..16]))
}

impl Setup {
    /// Writes a runbook, and prepares its session.
    pub(crate) async fn of(
        file: PathBuf,
        document: &Table,
        secrets: BTreeMap<String, String>,
        frontend: &Frontend,
    ) -> Result<Self, ControllerError> {
        files::write_private(&file, document.to_string().as_bytes())
            .map_err(|error| ControllerError::internal(format!("{}: {error}", file.display())))?;
        let loaded = load::load(&file, FileCheck::Exists, frontend)?;
        let values = InputValues { secrets, ..InputValues::default() };
        let session = session::prepare_loaded(loaded, &values, StepSelection::default(), &file, frontend).await?;
        Ok(Self { session, file })
    }
}

/// Asks an action that only looks at a repository. Returns its outputs, or the outcome and the reason of its failure.
pub(crate) async fn ask<T: DeserializeOwned>(
    session: &Session,
    (host, login): (&String, &serde_json::Value),
    (action, with): (&str, &serde_json::Value),
    frontend: &Frontend,
) -> Result<Result<T, (StepOutcome, String)>, ControllerError> {
    let mut builder = SetupBuilder::new(session);
    let with = builder.with_login(login, with);
    builder.become_root_on(host);
    builder.step("open", action, host, with);
    let setup = builder.finish(&format!("open-{}", std::process::id()), frontend).await?;
    let _ = std::fs::remove_file(&setup.file);
    let records = Box::pin(describe::records(setup.session, frontend)).await?;
    let result = records.into_iter().find_map(|record| match record.event {
        Event::StepFinished { outcome, outputs, .. } if outcome.is_ok() => serde_json::from_value(outputs).ok().map(Ok),
        Event::StepFinished { outcome, reason, .. } => reason.map(|why| Err((outcome, why))),
        _ => None,
    });
    Ok(result.unwrap_or_else(|| Err((StepOutcome::Unreachable, format!("{host} gave no answer")))))
}

impl<'a> SetupBuilder<'a> {
    pub(crate) fn new(origin: &'a Session) -> Self {
        let (hosts, as_root, clusters) = Default::default();
        Self { origin, inputs: Table::new(), secrets: BTreeMap::new(), steps: Vec::new(), hosts, as_root, clusters }
    }

    /// Returns a value that stands for this text, which is never evaluated as a template.
    pub(crate) fn text(&mut self, text: &str) -> Value {
        if !["{{", "{%", "{#"].iter().any(|start| text.contains(start)) {
            return text.into();
        }
        let name = format!("text_{}", self.inputs.len());
        self.inputs.insert(name.clone(), text.into());
        format!("{{{{ inputs.{name} }}}}").into()
    }

    /// Returns a value that stands for a secret. The secret itself isn't written into the runbook.
    pub(crate) fn secret(&mut self, description: &str, secret: String) -> Value {
        let name = format!("secret_{}", self.inputs.len());
        let input = table([("type", "secret".into()), ("description", description.into())]);
        self.inputs.insert(name.clone(), input.into());
        self.secrets.insert(name.clone(), secret);
        format!("{{{{ inputs.{name} }}}}").into()
    }

    /// Returns a value that stands for a rendered input of the original runbook. Its secrets keep their sources, so
    /// that a resume or an undo finds them.
    pub(crate) fn value(&mut self, value: &serde_json::Value) -> Value {
        use serde_json::Value as Json;
        let Session { runbook, inventory, secrets, .. } = self.origin;
        match value {
            Json::Object(map) if map.contains_key("$secret") || map.contains_key("$text") => {
                let (input, name) = (
                    runbook.inputs.iter().find(|it| value["$secret"] == *it.name),
                    format!("secret_{}", self.inputs.len()),
                );
                let description = input.map_or("A secret", |it| it.description.as_ref().unwrap_or(&it.name));
                let stand_in = self.secret(description, inventory::reveal(value, &secrets.0));
                let from = input.and_then(|it| it.from.as_ref()).map(|from| source(from, inventory));
                if let Some((Value::Table(input), from)) = self.inputs.get_mut(&name).zip(from) {
                    input.insert("from".to_owned(), from.into());
                }
                stand_in
            }
            Json::Object(map) => Table::from_iter(map.iter().map(|(key, it)| (key.clone(), self.value(it)))).into(),
            Json::Array(items) => Vec::from_iter(items.iter().map(|it| self.value(it))).into(),
            Json::String(text) => self.text(text),
            other => Value::try_from(other).unwrap_or_else(|_| "".into()),
        }
    }

    /// Returns the `with` of a step that has these inputs, and opens the same repository as the step with `login`.
    pub(crate) fn with_login(&mut self, login: &serde_json::Value, own: &serde_json::Value) -> Table {
        let login = ["repository", "password", "env"].into_iter().filter_map(|name| Some((name, login.get(name)?)));
        let own = own.as_object().into_iter().flatten().map(|(name, it)| (name.as_str(), it));
        login.chain(own).map(|(name, it)| (name.to_owned(), self.value(it))).collect()
    }

    /// Lets the steps on a host become root. On other hosts, they have the rights of the login user.
    pub(crate) fn become_root_on(&mut self, host: &str) {
        self.as_root.insert(host.to_owned());
    }

    /// Adds a step, and returns its id: `id`, or that with a number if it is taken.
    pub(crate) fn step(&mut self, id: &str, uses: &str, host: &str, with: Table) -> String {
        self.hosts.insert(host.to_owned());
        self.add(id, uses, ("on", host), with)
    }

    /// Adds a step on a cluster, which is reached as in the original runbook.
    pub(crate) fn cluster_step(&mut self, id: &str, uses: &str, cluster: &Cluster, with: Table) {
        let inventory = &self.origin.inventory;
        let kubeconfig = match cluster.kubeconfig.clone() {
            Kubeconfig::File(list) => {
                let files = list.split(':').filter(|it| !it.is_empty());
                self.text(
                    &Vec::from_iter(files.map(|it| prepare::absolute(it, &inventory.folder, &inventory.home)))
                        .join(":"),
                )
            }
            Kubeconfig::Host { hosts, command, privileged } => {
                self.hosts.extend(hosts.clone());
                self.as_root.extend(hosts.clone());
                table([("hosts", hosts.into()), ("command", command.into()), ("privileged", privileged.into())]).into()
            }
        };
        let mut declared = table([("kubeconfig", kubeconfig)]);
        let texts =
            [("context", &cluster.context), ("server", &cluster.server), ("via", &cluster.via), ("uid", &cluster.uid)];
        declared.extend(texts.into_iter().filter_map(|(key, text)| Some((key.to_owned(), text.clone()?.into()))));
        self.hosts.extend(cluster.via.clone());
        self.clusters.insert(cluster.name.clone(), declared.into());
        self.add(id, uses, ("cluster", &cluster.name), with);
    }

    fn add(&mut self, id: &str, uses: &str, target: (&str, &str), with: Table) -> String {
        let ids = (1..).map(|number| if number == 1 { id.to_owned() } else { format!("{id}_{number}") });
        let is_free = |id: &String| self.steps.iter().all(|step| step["id"].as_str() != Some(id));
        let id = ids.into_iter().find(is_free).unwrap_or_default();
        let keys = [("id", id.as_str()), ("uses", uses), target].map(|(key, value)| (key, value.into()));
        self.steps.push(table(keys));
        self.set("with", with.into());
        id
    }

    /// Sets another key of the last step.
    pub(crate) fn set(&mut self, key: &str, value: Value) {
        if let Some(step) = self.steps.last_mut() {
            step.insert(key.to_owned(), value);
        }
    }

    /// Declares a host with the login that it has in the original runbook.
    fn declare(&mut self, host: &Host) -> Table {
        let Session { inventory, secrets, .. } = self.origin;
        let mut declared = match host.transport {
            Transport::Local => table([("transport", "local".into())]),
            Transport::Ssh | Transport::None => table([("addresses", host.addresses.clone().into())]),
        };
        let absolute = |path: &String| prepare::absolute(path, &inventory.folder, &inventory.home);
        let texts = [
            ("user", host.user.clone()),
            ("identity_file", host.identity_file.as_ref().map(absolute)),
            ("known_hosts", host.known_hosts.as_ref().map(absolute)),
            ("host_key", host.host_key.clone()),
            ("jump", host.jump.clone()),
        ];
        declared.extend(texts.into_iter().filter_map(|(key, text)| Some((key.to_owned(), self.text(&text?)))));
        declared.extend(host.port.map(|port| ("port".to_owned(), i64::from(port).into())));

        let is_root = self.as_root.contains(&host.name);
        let mut password = |what: &str, password: &Option<serde_json::Value>| {
            if let Some(input) = password.as_ref().filter(|it| it.get("$secret").is_some()) {
                return Some(("password".to_owned(), self.value(input)));
            }
            let password = inventory::reveal(password.as_ref()?, &secrets.0);
            Some(("password".to_owned(), self.secret(&format!("Password for {what} on {}", host.name), password)))
        };
        declared.extend(password("the login", &host.password));
        // The host of a job is local there, and still has the settings of its login.
        declared.retain(|key, _| host.transport != Transport::Local || key == "transport");
        let method = match host.elevation.method {
            BecomeMethod::Sudo if is_root => "sudo",
            BecomeMethod::Doas if is_root => "doas",
            BecomeMethod::Su if is_root => "su",
            _ => return declared,
        };
        let mut elevation = table([("method", method.into())]);
        elevation.extend(password(method, &host.elevation.password));
        declared.insert("become".to_owned(), elevation.into());
        declared
    }

    /// Writes the runbook, and prepares its session.
    pub(crate) async fn finish(mut self, name: &str, frontend: &Frontend) -> Result<Setup, ControllerError> {
        let (mut hosts, mut open) = (Table::new(), Vec::from_iter(self.hosts.clone()));
        let known = &self.origin.inventory.hosts;
        while let Some(name) = open.pop() {
            if let Some(host) = known.get(&name).filter(|_| !hosts.contains_key(&name)) {
                open.extend(host.jump.clone());
                hosts.insert(name, self.declare(host).into());
            }
        }
        let name: String = name.chars().take(64).collect();
        let document = table([
            ("schema", 1.into()),
            ("name", name.as_str().into()),
            ("inputs", self.inputs.into()),
            ("hosts", hosts.into()),
            ("clusters", self.clusters.into()),
            ("step", self.steps.into()),
        ]);
        let file = folder_for(Path::new(&self.origin.inventory.folder))?.join(format!("{name}.toml"));
        Setup::of(file, &document, self.secrets, frontend).await
    }
}

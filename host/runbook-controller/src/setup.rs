//! Builds the runbooks with which `init` and `schedule` change hosts. So these changes have a journal and an undo.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use runbook_language::plan::{BecomeMethod, Cluster, Host, Kubeconfig, Transport};
use runbook_language::prepare;
use toml::{Table, Value};

use crate::error::ControllerError;
use crate::frontend::Frontend;
use crate::inputs::InputValues;
use crate::load::{self, FileCheck};
use crate::session::{self, Session, StepSelection};
use crate::{dirs, files, inventory};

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
                self.text(&Vec::from_iter(files.map(|it| prepare::absolute(it, &inventory.folder, &inventory.home))).join(":"))
            }
            Kubeconfig::Host { hosts, command, privileged } => {
                self.hosts.extend(hosts.clone());
                self.as_root.extend(hosts.clone());
                table([("hosts", hosts.into()), ("command", command.into()), ("privileged", privileged.into())]).into()
            }
        };
        let mut declared = table([("kubeconfig", kubeconfig)]);
        let texts = [("context", &cluster.context), ("server", &cluster.server), ("via", &cluster.via), ("uid", &cluster.uid)];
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
        let file = dirs::state()?.join("setup").join(format!("{name}.toml"));
        files::write_private(&file, document.to_string().as_bytes())
            .map_err(|error| ControllerError::internal(format!("{}: {error}", file.display())))?;

        let loaded = load::load(&file, FileCheck::Exists, frontend)?;
        let values = InputValues { secrets: self.secrets, ..InputValues::default() };
        let session = session::prepare_loaded(loaded, &values, StepSelection::default(), &file, frontend).await?;
        Ok(Setup { session, file })
    }
}

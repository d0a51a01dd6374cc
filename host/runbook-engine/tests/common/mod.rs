//! What every run of a test begins with: two machines, the plugin `t`, a person, and nothing before it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use async_trait::async_trait;
use runbook_engine::gate::{Confirmation, Gate};
use runbook_engine::journal::Journal;
use runbook_engine::options::{Actions, Options};
use runbook_engine::run::SessionHeader;
use runbook_engine::scope::Inputs;
use runbook_engine::session::SessionSetup;
use runbook_engine::vault::Vault;
use runbook_language::expr::HostView;
use runbook_language::plan::Runbook;
use runbook_language::{diagnostic, parse};
use runbook_model::call::Command;
use runbook_model::consent::Consent;
use runbook_model::event::Verb;
use runbook_model::manifest::{Action, Manifest};
use runbook_traits::backend::Backend;
use serde_json::{Value, json};

/// The beginning of a runbook.
pub(crate) const HOSTS: &str = r#"
schema = 1
name = "test"
[hosts.n1]
address = "192.0.2.1"
labels = ["all"]
[hosts.n2]
address = "192.0.2.2"
labels = ["all"]
"#;

/// The runbooks that others include, by path.
pub(crate) type Included = BTreeMap<String, String>;

struct Files<'a>(&'a Included);

impl parse::Files for Files<'_> {
    fn read(&self, path: &str) -> std::io::Result<String> {
        self.0.get(path).cloned().ok_or_else(|| std::io::Error::other("no such file"))
    }
}

/// A runbook that must be right.
pub(crate) fn load(text: &str, included: &Included, catalog: &Catalog) -> Runbook {
    let (runbook, diagnostics) = parse::load("test.toml", text, &Files(included), catalog);
    runbook.unwrap_or_else(|| panic!("{}", diagnostic::render_all(&diagnostics, false)))
}

/// Sets up the first session of a run.
pub(crate) fn setup(backend: Arc<dyn Backend>, journal: Journal) -> SessionSetup {
    let vault = Vault::ephemeral().expect("random bytes");
    SessionSetup { owner: "a test".into(), ..SessionSetup::new("r", backend, journal, vault, "/tmp".into()) }
}

/// What is to be done with a runbook in the folder `/`.
pub(crate) fn options(verb: Verb) -> Options {
    Options {
        verb,
        only: BTreeSet::new(),
        from: None,
        hosts_at_once: 20,
        home: "/root".into(),
        folder: "/".into(),
        records_inputs: false,
    }
}

pub(crate) fn header() -> SessionHeader {
    SessionHeader { program: "test".into(), pid: 1, ..SessionHeader::default() }
}

/// The hosts of a runbook, and nothing else.
pub(crate) fn inputs(runbook: &Runbook) -> Inputs {
    let hosts = runbook.hosts.iter().map(|h| HostView { name: h.name.clone(), ..HostView::default() });
    Inputs { hosts: Arc::new(hosts.collect()), ..Inputs::default() }
}

pub(crate) fn command(argv: &[&str]) -> Command {
    Command { argv: argv.iter().map(|&word| word.to_owned()).collect(), ..Command::default() }
}

/// The manifest of the plugin `t`.
pub(crate) struct Catalog(Manifest);

impl Catalog {
    pub(crate) fn of(actions: &[Value]) -> Self {
        let manifest = json!({"name": "t", "version": "0.1.0", "summary": "", "action": actions});
        Self(serde_json::from_value(manifest).expect("a manifest"))
    }
}

/// An action that runs on each host.
pub(crate) fn action(name: &str, asks: &Value) -> Value {
    json!({"name": name, "summary": "", "role": [{"name": "host", "arity": "each"}], "ask": asks,
        "inputs": {"type": "object"}, "outputs": {"type": "object"}})
}

impl parse::Catalog for Catalog {
    fn manifest(&self, plugin: &str) -> Option<&Manifest> {
        (plugin == "t").then_some(&self.0)
    }

    fn names(&self) -> Vec<String> {
        vec!["t".into()]
    }

    fn is_builtin(&self, _: &str) -> bool {
        true
    }
}

impl Actions for Catalog {
    fn action(&self, plugin: &str, action: &str) -> Option<(&Action, Consent)> {
        (plugin == "t").then(|| self.0.action(action)).flatten().map(|action| (action, Consent::Implied))
    }
}

/// A person who says this.
pub(crate) struct Person(pub(crate) bool);

#[async_trait]
impl Gate for Person {
    async fn confirm(&self, _: &str, _: &str, _: Option<&str>) -> Confirmation {
        Confirmation { approved: self.0, by: "typed".into() }
    }
}

//! Chooses the secrets that are searched for in answers and records.

use std::collections::BTreeMap;

use runbook_model::redact::{MIN_CREATED_SECRET_CHARS, MIN_SECRET_CHARS, token};
use serde_json::json;

use super::Session;
use crate::standard;
use crate::steps::walk;

/// The words by which the values of Kubernetes Secrets are found, and hidden.
const KUBERNETES_WORDS: &str = "kind Secret stringData metadata annotations";

impl Session {
    /// Returns the secrets that can be hidden without hiding the run's own words.
    pub(crate) fn hidden_secrets(&self) -> BTreeMap<String, String> {
        let mut secrets = self.secrets.0.clone();
        secrets.retain(|_, value| {
            value.chars().count() >= MIN_SECRET_CHARS && !self.is_key(value) && !self.is_own_word(value)
        });
        secrets
    }

    /// True if a value is part of a name by which the journal knows a host, cluster, step or secret.
    fn is_key(&self, value: &str) -> bool {
        let mut found = self.inventory.hosts.keys().chain(self.inventory.clusters.keys()).any(|it| it.contains(value));
        walk(&self.runbook, &mut |step| found |= step.id.contains(value));
        found || self.secrets.0.keys().any(|name| token(name).contains(value))
    }

    /// True if a value is a short word that the run uses anyway. Hiding it in the names of folders or in scripts would
    /// damage them, and reveal the word by its neighbours.
    fn is_own_word(&self, value: &str) -> bool {
        value.len() < MIN_CREATED_SECRET_CHARS
            && value.bytes().all(|it| it.is_ascii_alphabetic())
            && self.own_texts().any(|text| String::from_utf8_lossy(&text).contains(value))
    }

    /// Warns of the other secrets.
    pub(super) fn warn_of_visible_secrets(&self) {
        let hidden = self.hidden_secrets();
        for (name, value) in self.secrets.0.iter().filter(|(name, _)| !hidden.contains_key(*name)) {
            let why = match value.chars().count() < MIN_SECRET_CHARS {
                true => format!("shorter than {MIN_SECRET_CHARS} characters"),
                false => "a name or an ordinary word".to_owned(),
            };
            tracing::warn!(target: "runbook::session", "secret `{name}` is {why}: it is not looked for in outputs");
        }
    }

    /// Returns the names and scripts that the run uses. Other people's plugins don't count, since one with a
    /// dictionary would get to see such secrets.
    fn own_texts(&self) -> impl Iterator<Item = Vec<u8>> {
        let plugins = std::iter::once_with(|| self.catalog.plugins_of(&self.runbook)).flatten();
        let plugins = plugins.filter_map(|name| standard::find(&name)?.own.inflate().ok());
        std::iter::once_with(|| self.own_names()).chain(plugins)
    }

    /// Leaves out the defaults of inputs and the passwords of hosts, which may be secrets.
    fn own_names(&self) -> Vec<u8> {
        let Self { runbook, inputs, inventory, .. } = self;
        let mut names = vec![json!([runbook.name, runbook.file, inputs.values, inputs.vars])];
        names.push(json!([inventory.folder, inventory.home, KUBERNETES_WORDS]));
        names.extend(inventory.hosts.values().map(|host| json!([host.addresses, host.user, host.vars])));
        walk(runbook, &mut |step| names.push(step.with.clone()));
        json!(names).to_string().into_bytes()
    }
}

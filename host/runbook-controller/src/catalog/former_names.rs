//! The former names of actions, which let an action move or merge while old runbooks keep working.
//!
//! A former name is a copy of the present action, with the old name and its own defaults. The language, the grants and
//! the journal treat it like any other action, so a resumed run recognises its finished steps. Only the call of the
//! plugin is redirected.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use runbook_model::manifest::{Action, FormerName, Manifest};
use runbook_traits::plugin::{PluginCall, PluginError, Plugins};
use serde_json::Value;

use crate::error::ControllerError;

/// Returns the former names of standard actions.
pub(super) fn standard_table() -> &'static str {
    crate::embedded::files().former_names
}

/// An action's name, split into plugin and action.
pub(super) type ActionName = (String, String);

/// A row of the table of former names.
pub(super) struct TableRow {
    pub(super) old: ActionName,
    pub(super) new: ActionName,
    pub(super) former: FormerName,
}

/// Parses a table in the format of [`standard_table`].
pub(super) fn parse_table(text: &str) -> Result<Vec<TableRow>, ControllerError> {
    let wrong = |why: String| ControllerError::internal(format!("the table of former names: {why}"));
    let split = |name: &str| match name.split_once('/') {
        Some((plugin, action)) => Ok((plugin.to_owned(), action.to_owned())),
        None => Err(wrong(format!("`{name}` is not `plugin/action`"))),
    };
    let table: BTreeMap<String, FormerName> = toml::from_str(text).map_err(|error| wrong(error.to_string()))?;
    table
        .into_iter()
        .map(|(old, former)| Ok(TableRow { old: split(&old)?, new: split(&former.now)?, former }))
        .collect()
}

/// The action that a former name leads to.
#[derive(Debug, Clone)]
pub(super) struct Redirect {
    /// The name under which the present plugin is loaded.
    pub(super) plugin: String,
    /// The present name of the action.
    pub(super) action: String,
    /// The present name as a runbook writes it, and the defaults of the former name.
    pub(super) former: FormerName,
    /// True if the name comes from the table of standard actions.
    pub(super) is_standard: bool,
}

/// The former names that a catalog knows.
#[derive(Default)]
pub(super) struct FormerNames {
    redirects: BTreeMap<ActionName, Redirect>,
    /// The manifests of the plugins that have former names, with one more action for each of those.
    manifests: BTreeMap<String, Manifest>,
}

impl FormerNames {
    /// Adds a former name for the action `present`. `manifest` is that of the old plugin, unless it has gone.
    pub(super) fn add(&mut self, old: ActionName, manifest: Option<&Manifest>, present: &Action, redirect: Redirect) {
        let without_actions = || Manifest {
            name: old.0.clone(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            summary: "Its actions have moved to other plugins.".to_owned(),
            actions: Vec::new(),
            former_names: BTreeMap::new(),
            scripts: Vec::new(),
        };
        let extended = self.manifests.entry(old.0.clone());
        let extended = extended.or_insert_with(|| manifest.cloned().unwrap_or_else(without_actions));
        extended.actions.push(present.under_former_name(&old.1, &redirect.former));
        self.redirects.insert(old, redirect);
    }

    /// Returns the action that a name leads to, or `None` if it isn't a former name.
    pub(super) fn redirect(&self, plugin: &str, action: &str) -> Option<&Redirect> {
        self.redirects.get(&(plugin.to_owned(), action.to_owned()))
    }

    /// Returns the manifests that have former names among their actions, by plugin.
    pub(super) fn manifests(&self) -> &BTreeMap<String, Manifest> {
        &self.manifests
    }

    /// Wraps the plugins, so that calls of former names reach the present actions.
    pub(super) fn wrap(&self, plugins: Arc<dyn Plugins>) -> Arc<dyn Plugins> {
        Arc::new(RedirectedPlugins { plugins, redirects: self.redirects.clone() })
    }
}

struct RedirectedPlugins {
    plugins: Arc<dyn Plugins>,
    redirects: BTreeMap<ActionName, Redirect>,
}

impl RedirectedPlugins {
    fn redirected(&self, call: PluginCall) -> PluginCall {
        match self.redirects.get(&(call.plugin.clone(), call.action.clone())) {
            Some(Redirect { plugin, action, .. }) => {
                PluginCall { plugin: plugin.clone(), action: action.clone(), ..call }
            }
            None => call,
        }
    }
}

#[async_trait]
impl Plugins for RedirectedPlugins {
    async fn converge(&self, call: PluginCall) -> Result<Value, PluginError> {
        self.plugins.converge(self.redirected(call)).await
    }

    async fn verify(&self, call: PluginCall) -> Result<Vec<String>, PluginError> {
        self.plugins.verify(self.redirected(call)).await
    }
}

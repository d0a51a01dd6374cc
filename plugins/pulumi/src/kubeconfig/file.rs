//! Reads and edits kubeconfigs.

use runbook_sdk::prelude::*;

/// The name of the entries that are added for the new cluster.
const ADDED: &str = "runbook-recovered";

#[derive(Clone, PartialEq)]
pub(super) struct Kubeconfig(Value);

impl Kubeconfig {
    /// The error doesn't quote the text, which holds keys.
    pub(super) fn parse(text: &str, place: &str) -> Result<Self> {
        let parsed = runbook_yaml::from_str::<Value>(text).ok().filter(|it| it.is_object() || it.is_null());
        parsed.map(Self).context(format!("{place} is no kubeconfig"))
    }

    pub(super) fn text(&self) -> Result<String> {
        runbook_yaml::to_string(&self.0).map_err(|error| Error::failed(error.to_string()))
    }

    /// Returns a cluster, user or context.
    fn entry(&self, kind: &str, name: &str) -> Option<&Value> {
        self.0[format!("{kind}s")].as_array()?.iter().find(|entry| entry["name"] == name)?.get(kind)
    }

    fn set(&mut self, kind: &str, name: &str, value: &Value) {
        let list = &mut self.0[format!("{kind}s")];
        let mut entries = list.as_array().cloned().unwrap_or_default();
        match entries.iter_mut().find(|entry| entry["name"] == name) {
            Some(entry) => entry[kind] = value.clone(),
            None => entries.push(json!({ "name": name, kind: value })),
        }
        *list = entries.into();
    }

    fn context(&self, name: Option<&str>) -> Option<&Value> {
        self.entry("context", name.or(self.0["current-context"].as_str())?)
    }

    /// Returns the cluster or user of a context, by default of the current one.
    pub(super) fn part(&self, kind: &str, context: Option<&str>) -> Option<&Value> {
        self.entry(kind, self.context(context)?[kind].as_str()?)
    }

    pub(super) fn server(&self, context: Option<&str>) -> Option<&str> {
        self.part("cluster", context)?["server"].as_str()
    }

    /// Makes a context and a cluster's name lead to the cluster of `new`. The namespace is that in `former`, and other
    /// contexts stay as they are.
    pub(super) fn redirect(&mut self, context: Option<&str>, cluster: Option<&str>, new: &Self, former: &Self) {
        let mut wanted = json!({ "cluster": ADDED, "user": ADDED });
        let namespace = [&*self, former].into_iter().find_map(|it| it.context(context)?.get("namespace")).cloned();
        let is_right = ["cluster", "user"].iter().all(|kind| self.part(kind, context) == new.part(kind, None))
            && self.context(context).and_then(|it| it.get("namespace")) == namespace.as_ref();
        if let Some(namespace) = namespace {
            wanted["namespace"] = namespace;
        }
        if let (Some(name), Some(value)) = (cluster, new.part("cluster", None)) {
            self.set("cluster", name, value);
        }
        if is_right {
            return;
        }
        for kind in ["cluster", "user"] {
            self.set(kind, ADDED, new.part(kind, None).unwrap_or(&Value::Null));
        }
        self.set("context", context.unwrap_or(ADDED), &wanted);
        if context.is_none() {
            self.0["current-context"] = json!(ADDED);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_named_context_is_redirected() {
        let file = |server: &str| {
            let contexts = "[{name: home, context: {cluster: c, user: u, namespace: apps}}, {name: other, context: {cluster: c, user: u}}]";
            let entries = format!(
                "clusters: [{{name: c, cluster: {{server: {server}}}}}]\nusers: [{{name: u, user: {{token: {server}}}}}]"
            );
            Kubeconfig::parse(&format!("{entries}\ncontexts: {contexts}\ncurrent-context: other"), "").unwrap()
        };
        let (mut edited, new) = (file("old"), file("new"));
        edited.redirect(Some("home"), None, &new, &new);
        assert_eq!((edited.server(Some("home")), edited.server(None)), (Some("new"), Some("old")));
        assert_eq!(edited.part("user", Some("home")), Some(&json!({ "token": "new" })));
        assert_eq!(edited.context(Some("home")).unwrap()["namespace"], "apps");
        let mut again = edited.clone();
        again.redirect(Some("home"), None, &new, &new);
        assert!(again == edited);
    }
}

//! Renders the two files of `runbook init`.

use std::fmt::Write as _;

use toml::Value;

use super::discover::{ComposeProject, DiscoveredCluster, DiscoveredHost, Discovery};

/// Renders `hosts.toml`.
pub(super) fn inventory(found: &Discovery) -> String {
    let mut text = "# Your machines and clusters.\n".to_owned();
    for why in &found.left_out {
        // A line break in a name must not end the comment.
        let _ = writeln!(text, "# Left out: {}", why.replace(char::is_control, " "));
    }
    found.hosts.iter().for_each(|host| write_host(&mut text, host));
    if found.hosts.is_empty() || !found.projects.is_empty() {
        text.push_str("\n[hosts.here]\ntransport = \"local\" # this computer\n");
    }
    for DiscoveredCluster { id, context, kubeconfig } in &found.clusters {
        let _ = write!(text, "\n[clusters.{id}]\nkubeconfig = {}\ncontext = {}\n", quoted(kubeconfig), quoted(context));
    }
    text
}

fn quoted(text: &str) -> Value {
    Value::String(text.to_owned())
}

pub(super) fn write_host(text: &mut String, host: &DiscoveredHost) {
    let _ = writeln!(text, "\n[hosts.{}]", host.id);
    let mut put = |key: &str, value: Value| {
        let _ = writeln!(text, "{key} = {value}");
    };
    match host.is_local {
        true => put("transport", quoted("local")),
        false => put("address", quoted(&host.address)),
    }
    if let Some(port) = host.port {
        put("port", i64::from(port).into());
    }
    for (key, value) in [("user", &host.user), ("identity_file", &host.identity_file), ("become", &host.becomes)] {
        if let Some(value) = value {
            put(key, quoted(value));
        }
    }
    if !host.labels.is_empty() {
        put("labels", Value::Array(host.labels.iter().map(|label| quoted(label)).collect()));
    }
    if !host.vars.is_empty() {
        put("vars", Value::Table(host.vars.clone()));
    }
}

/// Renders `home.toml`.
pub(super) fn runbook(found: &Discovery) -> String {
    let mut text = "# What you have, looked at. Nothing is changed by these steps, as long as all of it runs.
#
#   runbook plan home.toml      looks, and shows what would be changed
#   runbook explain             all actions: add the steps that bring your machines back
#   runbook new                 whole recoveries, ready to use

schema = 1
name = \"home\"
inventory = \"hosts.toml\"
"
    .to_owned();
    let hosts = match found.hosts.as_slice() {
        [] => vec![quoted("here")],
        hosts => hosts.iter().map(|host| quoted(&host.id)).collect(),
    };
    let _ = write!(
        text,
        "\n[[step]]\nid = \"hosts\"\nuses = \"core/look\"\non = {}\non_unreachable = \"skip\"\nwith = {{ reboot = \
         true }}\n",
        Value::Array(hosts)
    );
    for DiscoveredCluster { id, .. } in &found.clusters {
        let _ = write!(
            text,
            "\n[[step]]\nid = \"{id}\"\nuses = \"core/kube-look\"\ncluster = \"{id}\"\non_unreachable = \
             \"skip\"\nwith = {{ kind = \"Node\" }}\n"
        );
    }
    for ComposeProject { id, path } in &found.projects {
        let path = quoted(path);
        let _ = write!(
            text,
            "\n[[step]]\nid = \"{id}\"\nuses = \"compose/up\"\non = \"here\"\nwith = {{ path = {path} }}\n"
        );
    }
    text
}

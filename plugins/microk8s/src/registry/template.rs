//! `containerd-template.toml`: which generation a node is of, and the edit that the old one needs.
//!
//! Nodes first installed with 1.23 or later have `config_path`, and a file for each registry. A node that was installed before keeps
//! its old template through every refresh, with tables `registry.mirrors`. Both together, and containerd refuses its whole part for
//! Kubernetes: no pod starts any more.

use runbook_sdk::Output;
use toml_edit::{Item, TableLike};

use super::input::{Registry, place};
use super::toml::{list, parse, set, strings, table};

/// How a node's containerd takes registries.
#[derive(Debug, PartialEq)]
pub(super) enum Generation {
    /// A file for each, below `args/certs.d`.
    CertsD,
    /// Tables of the template.
    Mirrors {
        /// The plugin that has them: `io.containerd.grpc.v1.cri`.
        plugin: String,
    },
}

/// The generation, as the outputs name it.
#[derive(Output)]
pub(super) enum Word {
    #[output(name = "certs.d")]
    CertsD,
    Mirrors,
}

impl Generation {
    /// As the outputs have it.
    pub(super) fn word(&self) -> Word {
        match self {
            Self::CertsD => Word::CertsD,
            Self::Mirrors { .. } => Word::Mirrors,
        }
    }
}

/// Which generation a template is of.
///
/// # Errors
///
/// Why it must not be touched, and what to do.
pub(super) fn generation(text: &str, data_dir: &str) -> Result<Generation, String> {
    let document = parse(text).map_err(|why| {
        format!("{why}. containerd cannot start with that after its next restart: mend that line first")
    })?;
    let plugins = document.get("plugins").and_then(Item::as_table_like);
    let registries: Vec<(&str, &dyn TableLike)> = plugins
        .into_iter()
        .flat_map(TableLike::iter)
        .filter_map(|(name, plugin)| Some((name, plugin.as_table_like()?.get("registry")?.as_table_like()?)))
        .collect();
    let config_path = registries.iter().find_map(|(_, registry)| {
        let path = registry.get("config_path")?.as_str()?;
        (!path.is_empty()).then_some(path)
    });
    let Some(path) = config_path else {
        let plugin = registries.first().map_or("io.containerd.grpc.v1.cri", |(name, _)| name);
        return Ok(Generation::Mirrors { plugin: plugin.to_owned() });
    };
    let refused: Vec<String> = registries.iter().flat_map(|(_, registry)| beside_config_path(*registry)).collect();
    if !refused.is_empty() {
        return Err(format!(
            "it has `config_path` and {}. containerd refuses both together, and no pod starts after its next restart. Remove these \
             tables: each becomes a file certs.d/HOST:PORT/hosts.toml, which this action writes",
            refused.join(", ")
        ));
    }
    let ours = [format!("{data_dir}/args/certs.d"), "${SNAP_DATA}/args/certs.d".to_owned()];
    if !path.split(':').any(|path| ours.contains(&path.trim_end_matches('/').to_owned())) {
        return Err(format!(
            "its `config_path` is {path:?}: this action writes {}. Set it to \"${{SNAP_DATA}}/args/certs.d\" and restart \
             MicroK8s, or write the file there with core/file",
            ours[0]
        ));
    }
    Ok(Generation::CertsD)
}

/// The tables that containerd does not take beside `config_path`.
fn beside_config_path(registry: &dyn TableLike) -> Vec<String> {
    let tables = |name: &str| registry.get(name).and_then(Item::as_table_like).into_iter().flat_map(TableLike::iter);
    let mirrors = tables("mirrors").map(|(host, _)| format!("registry.mirrors.{host:?}"));
    let tls = tables("configs").filter(|(_, config)| config.as_table_like().is_some_and(|c| c.contains_key("tls")));
    mirrors.chain(tls.map(|(host, _)| format!("registry.configs.{host:?}.tls"))).collect()
}

/// A template of the old generation, with this registry in it. Everything else stays as it is. What containerd was started with needs no
/// edit where it has read the template.
///
/// # Errors
///
/// Describes the part of the template that containerd couldn't read.
pub(super) fn edit(text: &str, plugin: &str, registry: &Registry, authority: Option<&str>) -> Result<String, String> {
    let mut document = parse(text)?;
    let tables = table(&mut document, &["plugins", plugin, "registry"])?;

    let mirror = table(tables, &["mirrors", registry.namespace_host()])?;
    mirror.set_implicit(false);
    let there = match mirror.get("endpoint") {
        Some(item) => {
            item.as_array().and_then(|_| strings(item.as_value()?)).ok_or("`endpoint` is not a list of texts")?
        }
        None => Vec::new(),
    };
    let url = registry.url();
    if !there.contains(&url.as_str()) {
        // An endpoint that only differs in its scheme is replaced. Others are asked after this one.
        let mut wanted = if there.is_empty() { registry.endpoints() } else { vec![url.clone()] };
        wanted.extend(there.iter().filter(|other| place(other) != place(&url)).map(|&other| other.to_owned()));
        set(mirror, "endpoint", list(wanted.iter().map(String::as_str)));
    }

    let config = format!("configs of {}", registry.endpoint);
    if authority.is_some() || registry.trusts_any() {
        let tls = table(tables, &["configs", &registry.endpoint, "tls"]).map_err(|why| format!("{config}: {why}"))?;
        tls.set_implicit(false);
        if let Some(path) = authority {
            set(tls, "ca_file", path);
        }
        if registry.trusts_any() {
            set(tls, "insecure_skip_verify", true);
        } else {
            tls.remove("insecure_skip_verify");
        }
    } else if registry.skip_verify == Some(false) {
        let tls = tables
            .get_mut("configs")
            .and_then(|configs| configs.get_mut(registry.endpoint.as_str()))
            .and_then(|config| config.get_mut("tls"))
            .and_then(Item::as_table_like_mut);
        tls.map(|tls| tls.remove("insecure_skip_verify"));
    }
    let text = document.to_string();
    parse(&text)?;
    Ok(text)
}

#[cfg(test)]
mod tests {
    use runbook_sdk::prelude::*;

    use super::super::input::registry;
    use super::*;

    const NEW: &str = include_str!("../../testdata/containerd-template.toml");
    const OLD: &str = include_str!("../../testdata/containerd-template-1.22.toml");
    const DATA: &str = "/var/snap/microk8s/current";
    const PLUGIN: &str = "io.containerd.grpc.v1.cri";
    const TABLE: &str = "plugins.\"io.containerd.grpc.v1.cri\".registry";

    fn homeslice(more: Value) -> Registry {
        let mut with = json!({ "endpoint": "registry.localdomain:32000" });
        with.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        registry(with).unwrap()
    }

    #[test]
    fn both_generations_are_told_apart() {
        assert_eq!(generation(NEW, DATA), Ok(Generation::CertsD));
        assert_eq!(generation(OLD, DATA), Ok(Generation::Mirrors { plugin: PLUGIN.to_owned() }));
        let off = NEW.replace("config_path =", "#config_path =");
        assert_eq!(generation(&off, DATA), Ok(Generation::Mirrors { plugin: PLUGIN.to_owned() }));
        let absolute = NEW.replace("${SNAP_DATA}", DATA);
        assert_eq!(generation(&absolute, DATA), Ok(Generation::CertsD));
    }

    #[test]
    fn what_would_stop_every_pod_is_refused() {
        let both = format!("{NEW}\n    [{TABLE}.mirrors.\"r.lan:5000\"]\n      endpoint = [\"http://r.lan:5000\"]\n");
        let error = generation(&both, DATA).unwrap_err();
        assert!(error.contains("refuses both") && error.contains("registry.mirrors.\"r.lan:5000\""), "{error}");
        let tls = format!("{NEW}\n    [{TABLE}.configs.\"r.lan:5000\".tls]\n      insecure_skip_verify = true\n");
        assert!(generation(&tls, DATA).unwrap_err().contains("configs.\"r.lan:5000\".tls"));
        assert_eq!(generation(&format!("{NEW}\n    [{TABLE}.mirrors]\n"), DATA), Ok(Generation::CertsD), "it is empty");
        let elsewhere = NEW.replace("${SNAP_DATA}/args", "/etc/containerd");
        assert!(generation(&elsewhere, DATA).unwrap_err().contains("/etc/containerd/certs.d"));
    }

    /// Edits it, and checks that the second time there is nothing to do.
    fn edited(text: &str, registry: &Registry, authority: Option<&str>) -> String {
        let once = edit(text, PLUGIN, registry, authority).unwrap();
        assert_eq!(edit(&once, PLUGIN, registry, authority).as_ref(), Ok(&once));
        once
    }

    #[test]
    fn the_old_template_gets_a_table() {
        let plain = homeslice(json!({ "insecure": true }));
        let first = edited(OLD, &plain, None);
        assert!(first.contains(&format!(
            "[{TABLE}.mirrors.\"registry.localdomain:32000\"]\nendpoint = [\"http://registry.localdomain:32000\"]\n"
        )));
        let mut rest = first.lines();
        assert!(OLD.lines().all(|line| rest.any(|other| other == line)), "every line of before is there: {first}");

        let tls = edited(&first, &homeslice(json!({ "skip_verify": true })), Some("/ca.crt"));
        assert!(tls.contains("endpoint = [\"https://registry.localdomain:32000\"]"), "{tls}");
        assert!(tls.contains(".tls]\nca_file = \"/ca.crt\"\ninsecure_skip_verify = true\n"), "{tls}");
        assert!(!edited(&tls, &homeslice(json!({ "skip_verify": false })), None).contains("insecure_skip_verify"));
    }

    #[test]
    fn tables_that_are_there_are_used() {
        let shipped = registry(json!({ "endpoint": "localhost:32000", "insecure": true })).unwrap();
        assert_eq!(edited(OLD, &shipped, None), OLD);
        let secure = registry(json!({ "endpoint": "localhost:32000" })).unwrap();
        assert!(edited(OLD, &secure, None).contains("endpoint = [\"https://localhost:32000\"]"));
        let mirror = registry(json!({ "endpoint": "m.lan", "mirror_of": "docker.io" })).unwrap();
        let text = edited(OLD, &mirror, None);
        assert!(text.contains("endpoint = [\"https://m.lan\", \"https://registry-1.docker.io\"]"), "{text}");

        // Somebody has trusted it before: there is one table for that, not two.
        let trusted =
            format!("{OLD}    [{TABLE}.configs.\"r.lan:5000\".tls]\n      insecure_skip_verify = true # cellar\n");
        let r = registry(json!({ "endpoint": "r.lan:5000", "skip_verify": true })).unwrap();
        let text = edited(&trusted, &r, None);
        assert_eq!(text.matches("insecure_skip_verify = true # cellar").count(), 1, "{text}");
        assert_eq!(text.matches(".tls]").count(), 1, "{text}");
    }

    #[test]
    fn what_containerd_cannot_read_is_refused() {
        let twice = format!("{OLD}\n[grpc]\n  uid = 0\n");
        let line = twice.lines().count() - 1;
        assert!(generation(&twice, DATA).unwrap_err().starts_with(&format!("line {line} ")));
        let wrong = OLD.replace("[\"http://localhost:32000\"]", "\"http://localhost:32000\"");
        let shipped = registry(json!({ "endpoint": "localhost:32000" })).unwrap();
        assert!(edit(&wrong, PLUGIN, &shipped, None).unwrap_err().contains("endpoint"));
    }
}

//! Reads settings of a node from resources that also have secrets.
//!
//! A machine configuration has the cluster's keys, and all that a plugin reads goes into the journal. So `look.sh`
//! reduces talosctl's JSON to an outline on the host: a line for each key, with its depth, its name and its value.

use runbook_sdk::prelude::*;

use crate::talosctl::{Talosctl, reason};
use crate::versions::{Version, version};

/// The value that `look.sh` prints in place of one that it keeps back.
const HIDDEN: &str = "?";

/// The keys of a resource, each with its whole path, such as "spec.machine.install.image", and its value.
#[derive(Debug)]
pub(crate) struct Outline(Vec<(String, String)>);

impl Outline {
    /// Asks the question `config` or `kubelet`.
    pub(crate) fn read(talosctl: &Talosctl, question: &str, node: &str) -> Result<Self> {
        let output = talosctl.ask(question, node, &[])?;
        let outline = Self::parse(&output.text());
        ensure!(output.success() && outline.has("spec"), "{node} doesn't show its {question}: {}", reason(&output));
        Ok(outline)
    }

    pub(crate) fn parse(text: &str) -> Self {
        let (mut parents, mut keys) = (Vec::<(usize, &str)>::new(), Vec::new());
        for line in text.lines() {
            let mut words = line.split(' ');
            let (Some(Ok(depth)), Some(key)) = (words.next().map(str::parse), words.next()) else { continue };
            parents.retain(|(outer, _)| *outer < depth);
            parents.push((depth, key));
            let path: Vec<&str> = parents.iter().map(|(_, key)| *key).collect();
            keys.push((path.join("."), words.next().unwrap_or_default().to_owned()));
        }
        Self(keys)
    }

    fn has(&self, path: &str) -> bool {
        self.0.iter().any(|(key, _)| key == path)
    }

    pub(crate) fn value(&self, path: &str) -> Option<&str> {
        self.0.iter().find(|(key, value)| key == path && !value.is_empty()).map(|(_, value)| value.as_str())
    }

    /// True if a missing installer means that the configuration has none. YAML's flow style and anchors aren't read.
    pub(crate) fn shows_installer(&self) -> bool {
        let is_hidden = |path: &str| self.value(path) == Some(HIDDEN);
        let is_image = |image: &str| !image.contains(['*', '&', '|', '>', '!']);
        self.has("spec.machine.type")
            && !is_hidden("spec.machine.install")
            && !is_hidden("spec.installer")
            && self.installer().is_none_or(is_image)
    }

    /// Returns the installer's image. Since Talos 1.14, it's in a document of its own.
    pub(crate) fn installer(&self) -> Option<&str> {
        self.value("spec.installer.image").or_else(|| self.value("spec.machine.install.image"))
    }

    pub(crate) fn lists_extensions(&self) -> bool {
        self.has("spec.machine.install.extensions.image") || self.value("spec.machine.install.extensions").is_some()
    }

    /// Returns the version of Kubernetes that a machine configuration names.
    pub(crate) fn kubelet(&self) -> Option<Version> {
        self.value("spec.machine.kubelet.image").and_then(image_version)
    }
}

/// Returns the version of Kubernetes that a node runs, whether or not its configuration names one.
pub(crate) fn running_kubelet(talosctl: &Talosctl, node: &str) -> Result<Version> {
    let outline = Outline::read(talosctl, "kubelet", node)?;
    outline.value("spec.image").and_then(image_version).context(format!("{node} doesn't say which Kubernetes it runs"))
}

/// Splits an image into its repository and its tag, and drops its digest.
pub(crate) fn split_image(image: &str) -> (&str, &str) {
    let image = image.split('@').next().unwrap_or(image);
    image.rsplit_once(':').filter(|(_, tag)| !tag.contains('/')).unwrap_or((image, ""))
}

/// Reads the version from a tag such as "v1.32.3-slim".
fn image_version(image: &str) -> Option<Version> {
    version(split_image(image).1.split('-').next()?)
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    /// Runs `look.sh` with a talosctl that prints this JSON.
    fn outline(json: &str) -> Outline {
        let script = format!("timeout() {{ printf '%s\\n' \"$JSON\"; }}\n{}", include_str!("../scripts/look.sh"));
        let output =
            Command::new("sh").args(["-c", &script, "config", "sh", "", "n"]).env("JSON", json).output().unwrap();
        let text = String::from_utf8(output.stdout).unwrap();
        assert!(output.status.success() && !text.contains("hush"), "{text}");
        Outline::parse(&text)
    }

    fn of_yaml(yaml: &str) -> Outline {
        outline(&format!("{{\n    \"node\": \"n\",\n    \"spec\": {}\n}}", json!(yaml)))
    }

    #[test]
    fn images_are_found_by_their_place_and_secrets_stay_on_the_host() {
        let config = of_yaml(
            "machine:\n  type: controlplane # image: hush\n  token: hush\n  kubelet:\n    \
             image: 'home:5000/k:v1.32.3-slim@sha256:00'\n  files:\n    - content: |\n        hush: \"a\\nimage: x\"\n        \
             image: other\n  install:\r\n    # image: old:v1\n    \n    extensions:\n    - image: iscsi:v1\n    \
             \"image\": \"home:5000/me/talos:v1.9.5\" # Ours.\ncluster:\n  secret: hush\n",
        );
        assert_eq!(config.installer().map(split_image), Some(("home:5000/me/talos", "v1.9.5")));
        assert_eq!(config.kubelet(), Some((1, 32, 3)));
        assert!(config.shows_installer() && config.lists_extensions());
        let new = of_yaml("machine:\n  type: worker\n---\nkind: UnattendedInstall\ninstaller:\n  image: a/b:v1.14.0\n");
        assert_eq!((new.installer(), new.kubelet(), new.lists_extensions()), (Some("a/b:v1.14.0"), None, false));
    }

    #[test]
    fn an_old_talosctl_prints_the_configuration_as_json() {
        let install = json!({ "extensions": [], "image": "a/b:v1.0.6", "wipe": false });
        let json = json!({ "spec": { "machine": { "install": install, "token": "hush", "type": "init" } } });
        let config = outline(&format!("{json:#}"));
        assert_eq!((config.installer(), config.value("spec.machine.type")), (Some("a/b:v1.0.6"), Some("init")));
        assert!(config.shows_installer() && !config.lists_extensions());
    }

    #[test]
    fn an_installer_that_is_not_read_is_not_taken_for_none() {
        assert!(of_yaml("machine:\n  type: worker\n").shows_installer());
        for yaml in [
            "machine:\n  type: worker\n  install: {image: a/b:v1}\n",
            "machine:\n  type: worker\n  install:\n    image: >-\n      a/b:v1\n",
            "{\"machine\": {\"type\": \"worker\", \"token\": \"hush\"}}",
        ] {
            assert!(!of_yaml(yaml).shows_installer(), "{yaml}");
        }
    }
}

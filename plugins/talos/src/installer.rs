//! Chooses the installer with which a node keeps its system extensions.
//!
//! The machine configuration alone doesn't tell: `talosctl upgrade --image` leaves it as it is.

use runbook_sdk::prelude::*;

use crate::config::{Outline, split_image};
use crate::talosctl::Talosctl;
use crate::versions::Version;

/// Talos' own installer from 1.0 to 1.13, and the one before.
const INSTALLER: &str = "ghcr.io/siderolabs/installer";
const OLD_INSTALLER: &str = "ghcr.io/talos-systems/installer";
const FACTORY: &str = "factory.talos.dev";
/// The Image Factory's schematic without any additions.
const EMPTY_SCHEMATIC: &str = "376567988ad370138ad8b2698212367b8edcb69b5fd68c80be1f2ec7d603b4ba";

/// The first Talos whose own installer fails on single-board computers.
const WITHOUT_BOARDS: Version = (1, 7, 0);
/// The first Talos that ignores `machine.install.extensions`, and whose installers differ by platform.
const WITHOUT_LISTED_EXTENSIONS: Version = (1, 10, 0);
/// The first Talos whose installer only the Image Factory has.
const FACTORY_ONLY: Version = (1, 14, 0);

/// The system extensions that a node runs.
#[derive(Debug, Clone, Default)]
pub(crate) struct Extensions {
    names: Vec<String>,
    /// The id of the Image Factory's recipe for the node's image, and the host of that factory.
    schematic: Option<(String, String)>,
}

#[derive(Deserialize)]
struct ExtensionStatus {
    metadata: ExtensionMetadata,
}

#[derive(Deserialize)]
struct ExtensionMetadata {
    name: String,
    #[serde(default)]
    version: Value,
    #[serde(default)]
    author: String,
}

impl Extensions {
    pub(crate) fn ask(talosctl: &Talosctl, node: &str) -> Result<Self> {
        let mut extensions = Self::default();
        for extension in talosctl.get::<ExtensionStatus>(node, "extensions")? {
            let ExtensionMetadata { name, version, author } = extension.spec.metadata;
            match name.as_str() {
                // Talos adds this one itself, for the kernel modules of the others.
                "modules.dep" => {}
                "schematic" => {
                    let id = version.as_str().context(format!("{node} has a schematic without an id"))?;
                    // The author is such as "Image Factory (https://factory.talos.dev/)".
                    let host = author.split_once("://").map_or(FACTORY, |(_, url)| url.trim_end_matches([')', '/']));
                    extensions.schematic = Some((id.to_owned(), host.to_owned()));
                }
                _ => extensions.names.push(name),
            }
        }
        Ok(extensions)
    }

    /// Returns the id of a schematic that adds something.
    fn own_schematic(&self) -> Option<&str> {
        self.schematic.as_ref().map(|(id, _)| id.as_str()).filter(|id| *id != EMPTY_SCHEMATIC)
    }

    /// Returns what must still be there after an upgrade. The factory renames extensions between versions, so a
    /// schematic stands for all of them.
    fn expected(&self) -> Vec<String> {
        self.own_schematic().map_or_else(|| self.names.clone(), |id| vec![format!("schematic {id}")])
    }

    /// True if the node has an element of [`Installer::extensions`].
    pub(crate) fn contains(&self, expected: &String) -> bool {
        self.names.contains(expected) || self.expected().contains(expected)
    }
}

/// The facts that decide a node's installer.
#[derive(Debug, Clone, Default)]
pub(crate) struct Installation {
    /// The installer that the user has named for the node. Nothing else counts then.
    named: Option<String>,
    /// The installer in the machine configuration, unless that is Talos' own.
    configured: Option<String>,
    is_config_unreadable: bool,
    /// True if the configuration has `machine.install.extensions`.
    lists_extensions: bool,
    extensions: Extensions,
    /// Such as "metal" or "nocloud".
    platform: Option<String>,
    /// The kind of single-board computer, as Talos before 1.7 names it.
    board: Option<String>,
    has_secure_boot: bool,
}

/// The installer for one upgrade of a node.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Installer {
    /// The image without its tag.
    pub(crate) repository: String,
    /// The extensions that the node must have afterwards.
    pub(crate) extensions: Vec<String>,
}

impl Installation {
    pub(crate) fn named(image: &str) -> Self {
        Self { named: Some(split_image(image).0.to_owned()), ..Self::default() }
    }

    pub(crate) fn ask(talosctl: &Talosctl, node: &str, config: &Outline) -> Result<Self> {
        let hardware = talosctl.ask("hardware", node, &[])?.ok()?.lines();
        let parameter = |name: &str| hardware.iter().find_map(|line| line.strip_prefix(name)).map(str::to_owned);
        let configured = config.installer().map(|image| split_image(image).0);
        Ok(Self {
            named: None,
            configured: configured.filter(|image| ![INSTALLER, OLD_INSTALLER].contains(image)).map(str::to_owned),
            is_config_unreadable: !config.shows_installer(),
            lists_extensions: config.lists_extensions(),
            extensions: Extensions::ask(talosctl, node)?,
            platform: parameter("platform "),
            board: parameter("board ").filter(|board| board != "none"),
            has_secure_boot: talosctl
                .get::<Value>(node, "securitystate")?
                .iter()
                .any(|it| it.spec["secureBoot"] == true),
        })
    }

    /// Returns the installer of `release` for a node that has `present` today, or why there is no safe one.
    pub(crate) fn installer(&self, present: Version, release: Version) -> Result<Installer, String> {
        if let Some(named) = &self.named {
            return Ok(Installer { repository: named.clone(), extensions: Vec::new() });
        }
        if self.is_config_unreadable {
            return Err("has a machine configuration in which its installer can't be found".to_owned());
        }
        if let Some(board) = self.board.as_ref().filter(|_| present < WITHOUT_BOARDS && release >= WITHOUT_BOARDS) {
            return Err(format!(
                "is a {board}, whose installer needs an overlay from Talos 1.7 on (stop at 1.6 first)"
            ));
        }
        let names = self.extensions.names.join(", ");
        let is_listed = self.lists_extensions && present < WITHOUT_LISTED_EXTENSIONS;
        if is_listed && release >= WITHOUT_LISTED_EXTENSIONS {
            return Err(format!(
                "would lose extensions ({names}), since Talos 1.10 ignores `machine.install.extensions`"
            ));
        }
        // An installer of a factory ends with the id of its schematic.
        let is_id = |id: &str| id.len() == 64 && id.bytes().all(|byte| byte.is_ascii_hexdigit());
        let factory = self.configured.as_deref().and_then(|image| image.rsplit_once('/')).filter(|(_, id)| is_id(id));
        let is_plain = self.configured.is_none() || factory.is_some_and(|(_, id)| id == EMPTY_SCHEMATIC);
        let repository = match (self.extensions.own_schematic(), &self.configured, factory) {
            (Some(id), _, Some((folder, _))) => format!("{folder}/{id}"),
            (Some(id), None, _) => self.in_factory(id, release)?,
            (Some(id), Some(image), None) => {
                return Err(format!("runs the schematic {id}, which {image} may not have"));
            }
            (None, ..) if is_plain && !names.is_empty() && !is_listed => {
                return Err(format!(
                    "would lose extensions ({names}), since its configuration names a plain installer"
                ));
            }
            (None, Some(image), _) => image.clone(),
            (None, None, _) if self.has_secure_boot && self.extensions.schematic.is_none() => {
                return Err("uses Secure Boot, so it wouldn't start after Talos' plain installer".to_owned());
            }
            (None, None, _) if self.has_secure_boot || release >= FACTORY_ONLY => {
                self.in_factory(EMPTY_SCHEMATIC, release)?
            }
            (None, None, _) => if release.0 == 0 { OLD_INSTALLER } else { INSTALLER }.to_owned(),
        };
        Ok(Installer { repository, extensions: self.extensions.expected() })
    }

    fn in_factory(&self, schematic: &str, release: Version) -> Result<String, String> {
        let host = self.extensions.schematic.as_ref().map_or(FACTORY, |(_, host)| host);
        let suffix = if self.has_secure_boot { "-secureboot" } else { "" };
        match &self.platform {
            _ if release < WITHOUT_LISTED_EXTENSIONS => Ok(format!("{host}/installer{suffix}/{schematic}")),
            Some(platform) => Ok(format!("{host}/{platform}-installer{suffix}/{schematic}")),
            None => Err("doesn't say on which platform it runs".to_owned()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(configured: Option<&str>, schematic: Option<&str>, names: &[&str]) -> Installation {
        let names = names.iter().map(|name| (*name).to_owned()).collect();
        Installation {
            configured: configured.map(str::to_owned),
            extensions: Extensions { names, schematic: schematic.map(|id| (id.to_owned(), FACTORY.to_owned())) },
            platform: Some("nocloud".to_owned()),
            ..Installation::default()
        }
    }

    /// Returns the installer of Talos 1.`to` for a node with 1.6, or the refusal.
    fn to(node: &Installation, to: u32) -> String {
        node.installer((1, 6, 0), (1, to, 1)).map_or_else(|refusal| refusal, |installer| installer.repository)
    }

    #[test]
    fn the_plain_installer_comes_from_the_factory_since_1_14() {
        let plain = node(None, None, &[]);
        assert_eq!(to(&plain, 13), "ghcr.io/siderolabs/installer");
        assert_eq!(to(&plain, 14), format!("factory.talos.dev/nocloud-installer/{EMPTY_SCHEMATIC}"));
        assert_eq!(to(&node(Some("home/talos"), Some(EMPTY_SCHEMATIC), &[]), 14), "home/talos");
        assert!(to(&Installation { platform: None, ..plain }, 14).contains("which platform"));
    }

    #[test]
    fn the_schematic_that_runs_counts_more_than_the_configuration() {
        let (old, new) = ("a".repeat(64), "b".repeat(64));
        let upgraded = node(None, Some(&new), &["zfs"]);
        assert_eq!(to(&upgraded, 9), format!("factory.talos.dev/installer/{new}"));
        assert_eq!(upgraded.installer((1, 6, 0), (1, 7, 0)).unwrap().extensions, [format!("schematic {new}")]);
        let signed = Installation { has_secure_boot: true, ..upgraded };
        assert_eq!(to(&signed, 10), format!("factory.talos.dev/nocloud-installer-secureboot/{new}"));
        let mirrored = node(Some(&format!("home/installer/{old}")), Some(&new), &["zfs"]);
        assert_eq!(to(&mirrored, 10), format!("home/installer/{new}"));
    }

    #[test]
    fn an_upgrade_that_would_lose_something_is_refused() {
        assert!(to(&node(None, None, &["zfs"]), 7).contains("would lose extensions (zfs)"));
        assert!(to(&node(Some(&format!("f/i/{EMPTY_SCHEMATIC}")), None, &["zfs"]), 7).contains("would lose"));
        assert!(to(&node(Some("home/talos"), Some("ab"), &["zfs"]), 7).contains("may not have"));
        let listed = Installation { lists_extensions: true, ..node(None, None, &["zfs"]) };
        assert_eq!(to(&listed, 9), INSTALLER);
        assert!(to(&listed, 10).contains("1.10 ignores"));
        let plain = || node(None, None, &[]);
        let board = Installation { board: Some("rpi_generic".to_owned()), ..plain() };
        assert_eq!(to(&board, 6), INSTALLER);
        assert!(to(&board, 7).contains("needs an overlay"));
        assert!(to(&Installation { has_secure_boot: true, ..plain() }, 7).contains("Secure Boot"));
        assert!(to(&Installation { is_config_unreadable: true, ..plain() }, 7).contains("can't be found"));
        assert_eq!(to(&Installation::named("home:5000/talos:v1.6.0"), 14), "home:5000/talos");
    }
}

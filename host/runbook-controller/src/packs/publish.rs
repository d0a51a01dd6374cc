//! Builds, signs and publishes a pack in one go.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use runbook_packs::laws::{self, KeptLaws};
use runbook_packs::origin::{Origin, tag_of};
use runbook_packs::pack::Pack;
use runbook_packs::registry::Reference;
use runbook_packs::{layout, source};

use super::fetch::{self, git, git_error};
use super::registry::{RegistryOptions, client, push, registry_error};
use super::{SignedPack, build, build_index, read_valid, sign, write};
use crate::error::ControllerError;
use crate::frontend::Frontend;
use crate::{dirs, files};

/// The keys that sign by default, below `~/.ssh`.
const KEYS: [&str; 4] = ["id_ed25519", "id_ed25519_sk", "id_ecdsa", "id_rsa"];

/// A pack's folder, with its key and its destination.
pub struct Publication {
    folder: PathBuf,
    key: PathBuf,
    target: Origin,
    options: RegistryOptions,
}

/// A pack that others can fetch.
pub struct Published {
    /// The pack and its signer.
    pub signed: SignedPack,
    /// The source that others install.
    pub origin: Origin,
    /// False if exactly this pack was there already.
    pub is_new: bool,
}

impl Publication {
    /// Finds the key and the destination, so that a lack shows before the tests have run.
    pub async fn new(
        folder: PathBuf,
        to: Option<String>,
        key: Option<PathBuf>,
        options: RegistryOptions,
    ) -> Result<Self, ControllerError> {
        let usual = KEYS.iter().map(|name| Path::new(&dirs::home()).join(".ssh").join(name)).find(|key| key.exists());
        let key = key.or(usual).filter(|key| key.exists()).ok_or_else(|| {
            ControllerError::usage("there is no SSH key to sign with")
                .hint("name one with --key, or make one: ssh-keygen -t ed25519")
        })?;
        let to = match to {
            Some(to) => Some(to),
            None => git(&options).remote_of(&folder).await.map(|address| format!("git+{address}")),
        };
        let to = to.ok_or_else(|| {
            ControllerError::usage("say where to publish it, since it has no git remote `origin`")
                .hint("--to takes a git address, a registry's HOST/NAME, or a folder")
        })?;
        let target = match fetch::parse(&to)? {
            Some(Origin::Download(_) | Origin::Git { tag: Some(_), .. }) => {
                return Err(ControllerError::usage(format!("{to} isn't a whole repository, a registry or a folder")));
            }
            Some(target) => target,
            None => Origin::File(std::path::absolute(to).map_err(ControllerError::usage)?),
        };
        Ok(Self { folder, key, target, options })
    }

    /// Returns the projects and components that the pack has.
    pub fn plugins(&self) -> Result<Vec<PathBuf>, ControllerError> {
        source::plugins(&self.folder)
            .map_err(|error| ControllerError::invalid(error).hint("runbook pack build --help shows a pack.toml"))
    }

    /// Builds the pack with the results of its plugins' laws, signs it, and publishes it. A version that is published
    /// is never replaced.
    pub async fn publish(
        &self,
        results: &BTreeMap<String, KeptLaws>,
        frontend: &Frontend,
    ) -> Result<Published, ControllerError> {
        let scratch = tempfile::tempdir().map_err(ControllerError::internal)?;
        let (pack, file) = build(&self.folder, Some(scratch.path().join("built.pack")), frontend)?;
        if !results.is_empty() {
            write(&laws::add(&pack, results).map_err(ControllerError::invalid)?, &file)?;
        }
        let plugins = pack.config.plugins.iter().map(|plugin| format!("the plugin {}", plugin.name));
        let parts: Vec<String> = plugins.chain(pack.config.files.iter().map(|file| file.path.clone())).collect();
        frontend.hint(&format!("everybody who gets the pack can read:\n  {}", parts.join("\n  ")));
        let signed = sign(&file, &self.key)?;
        let (name, version) = (&signed.pack.config.name, &signed.pack.config.version);
        let file_name = format!("{}-{version}.pack", name.replace('/', "-"));
        let archive = || layout::archive(&read_valid(&file)?.0).map_err(ControllerError::internal);

        let (origin, is_new) = match &self.target {
            Origin::Git { address, .. } => {
                let (git, tag) = (git(&self.options), tag_of(name, version));
                let origin = Origin::Git { address: address.clone(), tag: Some(tag.clone()), path: None };
                let tags = git.tags(address, Some(&self.folder)).await.map_err(|error| git_error(address, &error))?;
                let is_new = self.is_new(&signed.pack, &origin, tags.contains(&tag)).await?;
                if is_new {
                    let pushed = git.publish(&self.folder, address, &tag, (&file_name, &archive()?)).await;
                    pushed.map_err(|error| git_error(address, &error))?;
                }
                (origin, is_new)
            }
            Origin::Registry(place) => {
                let tag = place.tag.clone().unwrap_or_else(|| version.clone());
                let origin = Origin::Registry(Reference { tag: Some(tag.clone()), ..place.clone() });
                let tags = client(place, true, &self.options).await?.tags().await.map_err(|it| registry_error(&it))?;
                let is_new = self.is_new(&signed.pack, &origin, tag == *version && tags.contains(&tag)).await?;
                push(&file, &origin.to_string(), &self.options).await?;
                (origin, is_new)
            }
            Origin::File(folder) => {
                let path = folder.join(file_name);
                let is_new = self.is_new(&signed.pack, &Origin::File(path.clone()), path.exists()).await?;
                if is_new {
                    std::fs::create_dir_all(folder).map_err(ControllerError::usage)?;
                    files::write(&path, archive()?)?;
                }
                build_index(folder, &[], &self.options).await?;
                (Origin::File(path), is_new)
            }
            Origin::Download(address) => return Err(ControllerError::usage(format!("{address} can't be written to"))),
        };
        Ok(Published { signed, origin, is_new })
    }

    /// True if the version isn't published yet. Fails if it is, with other content.
    async fn is_new(&self, pack: &Pack, origin: &Origin, is_taken: bool) -> Result<bool, ControllerError> {
        if is_taken && fetch::fetch(origin, &self.options).await?.digest != pack.digest {
            return Err(ControllerError::refused(format!("{origin} is published already, with other content"))
                .hint("raise the version in pack.toml"));
        }
        Ok(!is_taken)
    }
}

//! Docker's objects, as far as `scripts/docker.sh` describes them.

use std::collections::BTreeMap;

use runbook_sdk::prelude::*;
use serde::Deserializer;

use crate::jobs::{Ended, Job, Site};
use crate::paths::{is_in, rebase};

/// Reads `null`, which Go writes for empty lists and maps, as the default.
fn or_default<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(from: D) -> Result<T, D::Error> {
    Ok(Option::deserialize(from)?.unwrap_or_default())
}

/// Everything that Docker has on a host.
#[derive(Debug, Clone, Default)]
pub(crate) struct Docker {
    /// Identifies this installation of Docker.
    pub(crate) id: String,
    /// The folder with Docker's data.
    pub(crate) root: String,
    /// The kind of its processor, as images name it. Empty if it's unknown.
    pub(crate) architecture: &'static str,
    /// True for the containerd image store, in which an image's id is its digest, and sizes are compressed.
    pub(crate) has_containerd_store: bool,
    pub(crate) containers: Vec<Container>,
    pub(crate) images: Vec<Image>,
    pub(crate) volumes: Vec<Volume>,
    pub(crate) networks: Vec<Network>,
}

impl Docker {
    /// Returns the looks whose results [`Docker::read`] takes.
    pub(crate) fn jobs() -> [Job; 5] {
        ["look_docker", "look_containers", "look_images", "look_volumes", "look_networks"].map(Job::new)
    }

    pub(crate) fn read([info, containers, images, volumes, networks]: [Ended; 5]) -> Result<Self> {
        #[derive(Deserialize)]
        struct Info {
            id: String,
            root: String,
            #[serde(default)]
            machine: String,
            #[serde(default)]
            store: Value,
        }
        let containers = Container::read(containers)?;
        let Info { id, root, machine, store } = info.json()?.pop().context("Docker doesn't describe itself")?;
        ensure!(root.starts_with('/'), "Docker doesn't say where its data are");
        let has_containerd_store = store.to_string().contains("io.containerd.snapshotter");
        let architecture = architecture_of(&machine);
        Ok(Self {
            id,
            root,
            architecture,
            has_containerd_store,
            containers,
            images: images.json()?,
            volumes: volumes.json()?,
            networks: networks.json()?,
        })
    }

    /// Looks at its objects again.
    pub(crate) fn refresh(&mut self, site: &Site<'_>) -> Result<()> {
        let [_, looks @ ..] = Self::jobs();
        let [containers, images, volumes, networks] = site.look_at(looks)?;
        self.containers = Container::read(containers)?;
        (self.images, self.volumes, self.networks) = (images.json()?, volumes.json()?, networks.json()?);
        Ok(())
    }

    /// Returns a Docker that has just been installed.
    pub(crate) fn fresh() -> Self {
        Self { root: "/var/lib/docker".to_owned(), ..Self::default() }
    }

    /// Finds a container by its name or its id, as Docker does.
    pub(crate) fn container(&self, reference: &str) -> Option<&Container> {
        let by_id = || self.containers.iter().find(|it| reference.len() >= 12 && it.id.starts_with(reference));
        self.containers.iter().find(|it| it.name == reference).or_else(by_id)
    }

    /// Finds an image by a tag, a digest or its id.
    pub(crate) fn image(&self, reference: &str) -> Option<&Image> {
        let wanted = full_name(reference);
        let has_name = |image: &Image| image.tags.iter().chain(&image.digests).any(|name| full_name(name) == wanted);
        self.images.iter().find(|image| image.id == reference || has_name(image))
    }

    pub(crate) fn volume(&self, name: &str) -> Option<&Volume> {
        self.volumes.iter().find(|volume| volume.name == name)
    }

    /// Returns the path on the host that has the data of a mount.
    pub(crate) fn source_of<'d>(&'d self, mount: &'d Mount) -> &'d str {
        self.volume(&mount.name).map_or(&mount.source, Volume::data)
    }

    /// Returns the host's path for a path inside a container, or `None` if it isn't in a mount.
    pub(crate) fn host_path(&self, container: &Container, inside: &str) -> Option<String> {
        let mounts = container.mounts.iter().filter(|mount| is_in(inside, &mount.destination));
        let mount = mounts.max_by_key(|mount| mount.destination.len()).filter(|mount| mount.has_data())?;
        Some(rebase(inside, &mount.destination, self.source_of(mount)))
    }
}

/// Returns the word that images have for a machine of `uname -m`.
pub(crate) fn architecture_of(machine: &str) -> &'static str {
    match machine {
        "x86_64" | "amd64" => "amd64",
        "aarch64" | "arm64" => "arm64",
        "armv6l" | "armv7l" => "arm",
        _ => "",
    }
}

/// Returns an image's name without the tag and the digest, and without Docker Hub's defaults.
pub(crate) fn repository_of(reference: &str) -> &str {
    let name = reference.split('@').next().unwrap_or(reference);
    let name = name.rsplit_once(':').filter(|(_, tag)| !tag.contains('/')).map_or(name, |(name, _)| name);
    name.trim_start_matches("docker.io/").trim_start_matches("library/")
}

/// Spells a reference in one way, so that `nginx` and `docker.io/library/nginx:latest` are equal.
fn full_name(reference: &str) -> String {
    let repository = repository_of(reference);
    match (reference.split_once('@'), reference.rsplit_once(':')) {
        (Some((_, digest)), _) => format!("{repository}@{digest}"),
        (None, Some((_, tag))) if !tag.contains('/') => format!("{repository}:{tag}"),
        _ => format!("{repository}:latest"),
    }
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Container {
    pub(crate) id: String,
    pub(crate) name: String,
    pub(crate) created: String,
    pub(crate) hostname: String,
    /// The name of its image, as it was given.
    pub(crate) image: String,
    pub(crate) image_id: String,

    // Compose's labels, which are empty for other containers.
    pub(crate) project: String,
    pub(crate) service: String,
    #[serde(rename = "container-number")]
    pub(crate) number: String,
    oneoff: String,
    #[serde(rename = "config-hash")]
    pub(crate) config_hash: String,
    depends_on: String,
    #[serde(rename = "project.working_dir")]
    pub(crate) folder: String,
    #[serde(rename = "project.config_files")]
    pub(crate) files: String,
    #[serde(rename = "project.environment_file")]
    pub(crate) env_files: String,
    /// "Swarm" or "Kubernetes", if one of them has made it.
    pub(crate) orchestrator: String,

    pub(crate) status: String,
    pub(crate) exit_code: i64,
    pub(crate) started: String,
    /// Empty if it has no health check.
    pub(crate) health: String,
    pub(crate) restart: String,
    pub(crate) auto_remove: bool,
    /// The number of its published ports.
    pub(crate) ports: u32,
    /// The ports that it or its image declares, such as "53/udp".
    #[serde(deserialize_with = "or_default")]
    pub(crate) exposed: BTreeMap<String, Value>,
    #[serde(deserialize_with = "or_default")]
    bindings: BTreeMap<String, Option<Vec<Value>>>,
    requests: Value,
    runtime: String,
    /// How often Docker has started it again by itself.
    pub(crate) restarts: u32,

    #[serde(deserialize_with = "or_default")]
    pub(crate) mounts: Vec<Mount>,
    #[serde(deserialize_with = "or_default")]
    pub(crate) networks: BTreeMap<String, Endpoint>,
    #[serde(deserialize_with = "or_default")]
    pub(crate) devices: Vec<Device>,
    #[serde(deserialize_with = "or_default")]
    pub(crate) volumes_from: Vec<String>,
    /// The sources of the mounts that were asked for, some with `:` and more after them.
    pub(crate) sources: Vec<String>,
    pub(crate) network_mode: String,
    pub(crate) pid_mode: String,
    pub(crate) ipc_mode: String,
}

impl Container {
    /// Returns the look whose result [`Container::read`] takes.
    pub(crate) fn job() -> Job {
        Job::new("look_containers")
    }

    pub(crate) fn read(ended: Ended) -> Result<Vec<Self>> {
        let mut all: Vec<Self> = ended.json().context("Docker doesn't answer")?;
        all.iter_mut().for_each(|it| it.name = it.name.trim_start_matches('/').to_owned());
        all.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(all)
    }

    /// True if it has processes, or is about to have them again.
    pub(crate) fn is_running(&self) -> bool {
        matches!(self.status.as_str(), "running" | "restarting" | "paused")
    }

    /// Returns the host's address, which may be empty, and its port, for each port that it publishes.
    pub(crate) fn published(&self) -> Vec<(String, String)> {
        let all = self.bindings.iter().flat_map(|(port, bindings)| bindings.iter().flatten().map(move |it| (port, it)));
        let on_host = |(port, binding): (&String, &Value)| {
            let number = binding["HostPort"].as_str()?.parse::<u16>().ok()?;
            Some((binding["HostIp"].as_str()?.to_owned(), format!("{number}/{}", port.split_once('/')?.1)))
        };
        all.filter_map(on_host).collect()
    }

    pub(crate) fn needs_gpu(&self) -> bool {
        self.runtime == "nvidia" || self.requests.to_string().contains("\"gpu\"")
    }

    /// True if `docker compose run` has made it.
    pub(crate) fn is_one_off(&self) -> bool {
        self.oneoff == "True"
    }

    /// True if it's the container of a service of this project.
    pub(crate) fn is_of(&self, project: &str) -> bool {
        self.project == project && !self.is_one_off()
    }

    /// Returns the services that it depends on, each with the condition. Compose 1 doesn't record them.
    pub(crate) fn dependencies(&self) -> impl Iterator<Item = (&str, &str)> {
        self.depends_on.split(',').filter(|entry| !entry.is_empty()).map(|entry| {
            let mut parts = entry.split(':');
            (parts.next().unwrap_or_default(), parts.next().unwrap_or_default())
        })
    }

    /// Returns the containers whose network, processes or memory it shares.
    pub(crate) fn namespace_owners(&self) -> impl Iterator<Item = &str> {
        [&self.network_mode, &self.pid_mode, &self.ipc_mode].into_iter().filter_map(|it| it.strip_prefix("container:"))
    }
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Mount {
    #[serde(rename = "Type")]
    pub(crate) kind: String,
    /// The name of its volume.
    pub(crate) name: String,
    pub(crate) source: String,
    pub(crate) destination: String,
    #[serde(rename = "RW")]
    pub(crate) is_writable: bool,
}

impl Mount {
    /// False for a tmpfs or an image, which a restart doesn't keep either.
    pub(crate) fn has_data(&self) -> bool {
        matches!(self.kind.as_str(), "bind" | "volume")
    }
}

/// A container's place in a network.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Endpoint {
    #[serde(rename = "IPAMConfig", deserialize_with = "or_default")]
    pub(crate) fixed: FixedAddresses,
    #[serde(rename = "Aliases", deserialize_with = "or_default")]
    pub(crate) aliases: Vec<String>,
    #[serde(rename = "MacAddress")]
    pub(crate) mac: String,
    #[serde(rename = "IPAddress")]
    pub(crate) address: String,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct FixedAddresses {
    #[serde(rename = "IPv4Address")]
    pub(crate) ipv4: String,
    #[serde(rename = "IPv6Address")]
    pub(crate) ipv6: String,
}

#[derive(Debug, Clone, Deserialize)]
pub(crate) struct Device {
    #[serde(rename = "PathOnHost")]
    pub(crate) path: String,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Image {
    pub(crate) id: String,
    #[serde(deserialize_with = "or_default")]
    pub(crate) tags: Vec<String>,
    #[serde(deserialize_with = "or_default")]
    pub(crate) digests: Vec<String>,
    pub(crate) bytes: u64,
    pub(crate) architecture: String,
    /// The Compose project that has built it.
    pub(crate) built_for: String,
    /// The names of the variables that it sets.
    pub(crate) variables: Vec<String>,
}

impl Image {
    /// Returns the address of exactly this image, preferably in the registry that `name` says.
    pub(crate) fn digest(&self, name: &str) -> Option<&String> {
        self.digests.iter().find(|digest| repository_of(digest) == repository_of(name)).or(self.digests.first())
    }
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Volume {
    pub(crate) name: String,
    pub(crate) driver: String,
    pub(crate) path: String,
    #[serde(deserialize_with = "or_default")]
    pub(crate) labels: BTreeMap<String, String>,
    pub(crate) has_options: bool,
    /// The type of file system in its options.
    #[serde(rename = "type")]
    pub(crate) kind: String,
    binds: Vec<String>,
}

impl Volume {
    /// Returns the folder of the host that its options bind.
    pub(crate) fn bound_folder(&self) -> Option<&str> {
        self.binds.iter().map(|path| path.trim_end_matches('/')).find(|path| path.starts_with('/'))
    }

    /// Returns the folder with its data.
    pub(crate) fn data(&self) -> &str {
        self.bound_folder().unwrap_or(&self.path)
    }

    /// Returns the driver or the type of file system, if its data aren't in a folder of this host.
    pub(crate) fn foreign_kind(&self) -> Option<&str> {
        if self.driver != "local" {
            return Some(&self.driver);
        }
        (self.bound_folder().is_none() && !self.kind.is_empty()).then_some(&self.kind)
    }

    /// True if Docker has chosen its name.
    pub(crate) fn is_anonymous(&self) -> bool {
        self.name.len() == 64 && self.name.bytes().all(|byte| byte.is_ascii_hexdigit())
    }

    /// Returns the Compose project that has created it.
    pub(crate) fn project(&self) -> Option<&str> {
        self.labels.get(PROJECT_LABEL).map(String::as_str)
    }
}

/// The label with which Compose marks what belongs to a project.
pub(crate) const PROJECT_LABEL: &str = "com.docker.compose.project";

/// A network that somebody has created. Catalogs store it in this form.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Network {
    pub(crate) name: String,
    pub(crate) driver: String,
    pub(crate) scope: String,
    #[serde(deserialize_with = "or_default")]
    pub(crate) labels: BTreeMap<String, String>,
    #[serde(deserialize_with = "or_default")]
    pub(crate) options: BTreeMap<String, String>,
    #[serde(deserialize_with = "or_default")]
    pub(crate) subnets: Vec<Subnet>,
    pub(crate) ipv6: bool,
    pub(crate) internal: bool,
    pub(crate) attachable: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Subnet {
    pub(crate) subnet: String,
    pub(crate) gateway: String,
    #[serde(rename = "IPRange")]
    pub(crate) range: String,
    #[serde(deserialize_with = "or_default")]
    pub(crate) auxiliary_addresses: BTreeMap<String, String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_image_is_found_however_its_name_is_spelled() {
        let digests = vec!["home:5000/pg@sha256:1".to_owned(), "postgres@sha256:2".to_owned()];
        let image = Image { id: "sha256:9".into(), tags: vec!["postgres:latest".into()], digests, ..Image::default() };
        assert_eq!(image.digest("docker.io/library/postgres:17").unwrap(), "postgres@sha256:2");
        assert_eq!(image.digest("home:5000/pg").unwrap(), "home:5000/pg@sha256:1");
        let docker = Docker { images: vec![image], ..Docker::default() };
        for name in ["postgres", "docker.io/library/postgres:latest", "postgres:17@sha256:2", "sha256:9"] {
            assert!(docker.image(name).is_some(), "{name}");
        }
        assert!(docker.image("postgres:17").is_none() && docker.image("home:5000/pg").is_none());
    }
}

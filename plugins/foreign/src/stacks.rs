//! Reads Compose files without Compose, since the host that looks into a backup may not have it yet.

use std::collections::{BTreeMap, BTreeSet};

use serde_yaml_ng::Value as Yaml;

use crate::paths::{file_name, join, parent};
use crate::variables::Variables;

/// The files that Compose looks for, in its order.
const FILES: [&str; 4] = ["compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"];

/// Words in the names of the images of backup tools.
const BACKUP_TOOLS: [&str; 9] =
    ["backup", "backrest", "borgmatic", "borg", "restic", "autorestic", "resticker", "resticprofile", "zerobyte"];

/// True if a file with this name is needed to understand a stack.
pub(crate) fn is_stack_file(name: &str) -> bool {
    name == ".env" || FILES.contains(&name.replace(".override", "").as_str())
}

/// A volume or a path that a service mounts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Mount {
    pub(crate) place: String,
    /// The path in the container.
    pub(crate) target: String,
    /// True for a volume whose data are on a share or another disk.
    pub(crate) is_elsewhere: bool,
    /// True if the file gives it as a path from the stack's folder.
    pub(crate) is_relative: bool,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Service {
    pub(crate) name: String,
    /// Empty if it's built.
    pub(crate) image: String,
    pub(crate) container_name: String,
    pub(crate) environment: BTreeMap<String, String>,
    /// The ports that it has on the host.
    pub(crate) ports: Vec<String>,
    pub(crate) mounts: Vec<Mount>,
    pub(crate) env_files: Vec<String>,
    pub(crate) has_profile: bool,
}

impl Service {
    /// True if one of these is a word in the name of its image.
    pub(crate) fn image_has(&self, words: &[&str]) -> bool {
        let name = self.image.split('@').next().unwrap_or_default().to_lowercase();
        let name = name.rsplit_once(':').filter(|(_, tag)| !tag.contains('/')).map_or(&*name, |(name, _)| name);
        let path = name.split_once('/').filter(|(registry, _)| registry.contains(['.', ':'])).map_or(name, |it| it.1);
        path.split(['/', '-', '_']).any(|word| words.contains(&word))
    }

    pub(crate) fn makes_backups(&self) -> bool {
        self.image_has(&BACKUP_TOOLS)
    }

    /// True if a recovery starts it. A backup tool would write to the backup, and remove its old snapshots.
    pub(crate) fn is_started(&self) -> bool {
        !self.has_profile && !self.makes_backups()
    }
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Stack {
    pub(crate) project: String,
    /// Its folder on the recovered host.
    pub(crate) folder: String,
    pub(crate) services: Vec<Service>,
    pub(crate) unset: BTreeSet<String>,
    pub(crate) has_env: bool,
    pub(crate) is_env_encrypted: bool,
    /// True if it has `include` or `extends`, whose files aren't read.
    pub(crate) names_other_files: bool,
}

impl Stack {
    pub(crate) fn started(&self) -> impl Iterator<Item = &Service> {
        self.services.iter().filter(|service| service.is_started())
    }

    pub(crate) fn mounts(&self) -> impl Iterator<Item = &Mount> {
        self.services.iter().flat_map(|service| &service.mounts)
    }
}

/// The texts that make up a stack.
#[derive(Debug, Clone)]
pub(crate) struct StackFiles {
    /// The folder in which they were found.
    pub(crate) found_in: String,
    files: Vec<String>,
    env: Option<String>,
}

impl StackFiles {
    /// Finds the stacks among files, which are given by their paths.
    pub(crate) fn find(texts: &BTreeMap<String, String>) -> Vec<Self> {
        let folders: BTreeSet<&str> = texts.keys().map(|path| parent(path)).collect();
        let stack = |folder: &str| {
            let text = |name: &str| texts.get(&join(folder, name)).cloned();
            let name = FILES.into_iter().find(|name| text(name).is_some())?;
            let stem = name.split('.').next().unwrap_or(name);
            let over = ["yml", "yaml"].into_iter().find_map(|ending| text(&format!("{stem}.override.{ending}")));
            Some(Self {
                found_in: folder.to_owned(),
                files: text(name).into_iter().chain(over).collect(),
                env: text(".env"),
            })
        };
        folders.into_iter().filter_map(stack).collect()
    }

    /// Reads the stack as it would be in `folder`. The error quotes nothing of the files.
    pub(crate) fn read(&self, folder: &str, project: Option<&str>) -> Result<Stack, String> {
        let mut variables = Variables::parse(self.env.as_deref().unwrap_or_default());
        let mut documents = Vec::new();
        for text in &self.files {
            let unreadable = |error: serde_yaml_ng::Error| match error.location() {
                Some(place) => format!("its YAML has a mistake in line {}", place.line()),
                None => "its YAML has a mistake".to_owned(),
            };
            let mut document: Yaml = serde_yaml_ng::from_str(text).map_err(unreadable)?;
            document.apply_merge().map_err(unreadable)?;
            fill(&mut document, &mut variables);
            documents.push(document);
        }
        let named = documents.iter().rev().find_map(|document| document["name"].as_str());
        let project = project.or(variables.get("COMPOSE_PROJECT_NAME")).or(named).unwrap_or(file_name(folder));
        let project = project.to_lowercase().replace(|c: char| !c.is_ascii_alphanumeric() && !"_-".contains(c), "");
        let project = project.trim_start_matches(['_', '-']).to_owned();

        let reader = Reader { folder, project: &project, documents: &documents };
        let (mut services, mut names_other_files) = (BTreeMap::<String, Service>::new(), false);
        for document in &documents {
            names_other_files |= !document["include"].is_null();
            for (name, declared) in document["services"].as_mapping().into_iter().flatten() {
                names_other_files |= !declared["extends"].is_null();
                let service = services.entry(scalar(name)).or_default();
                service.name = scalar(name);
                reader.add(service, declared);
            }
        }
        if services.is_empty() && !names_other_files {
            return Err("it has no services".to_owned());
        }
        let profiles = variables.get("COMPOSE_PROFILES").unwrap_or_default();
        for service in services.values_mut() {
            let own = documents.iter().flat_map(|it| items(&it["services"][service.name.as_str()]["profiles"]));
            let own: Vec<String> = own.map(scalar).collect();
            service.has_profile = !own.is_empty() && !profiles.split(',').any(|name| own.iter().any(|it| it == name));
        }
        Ok(Stack {
            folder: folder.to_owned(),
            services: services.into_values().collect(),
            has_env: self.env.is_some(),
            is_env_encrypted: self.env.as_ref().is_some_and(|text| text.contains("ENC[AES256_GCM,")),
            unset: variables.unset,
            names_other_files,
            project,
        })
    }
}

fn fill(value: &mut Yaml, variables: &mut Variables) {
    match value {
        Yaml::String(text) => *text = variables.fill(text),
        Yaml::Sequence(all) => all.iter_mut().for_each(|value| fill(value, variables)),
        Yaml::Mapping(all) => all.values_mut().for_each(|value| fill(value, variables)),
        Yaml::Tagged(tagged) => fill(&mut tagged.value, variables),
        _ => {}
    }
}

fn scalar(value: &Yaml) -> String {
    match value {
        Yaml::Number(number) => number.to_string(),
        Yaml::Bool(switch) => switch.to_string(),
        value => value.as_str().unwrap_or_default().to_owned(),
    }
}

/// Returns the elements of a list, or a single value as such an element.
fn items(value: &Yaml) -> Vec<&Yaml> {
    match value.as_sequence() {
        Some(all) => all.iter().collect(),
        None => Vec::from_iter((!value.is_null()).then_some(value)),
    }
}

struct Reader<'a> {
    folder: &'a str,
    project: &'a str,
    documents: &'a [Yaml],
}

impl Reader<'_> {
    fn add(&self, service: &mut Service, declared: &Yaml) {
        for (field, key) in [(&mut service.image, "image"), (&mut service.container_name, "container_name")] {
            if let Some(text) = declared[key].as_str() {
                text.clone_into(field);
            }
        }
        let pairs = declared["environment"].as_mapping().into_iter().flatten();
        service.environment.extend(pairs.map(|(name, value)| (scalar(name), scalar(value))));
        let lines = items(&declared["environment"]).into_iter().filter_map(|line| line.as_str()?.split_once('='));
        service.environment.extend(lines.map(|(name, value)| (name.to_owned(), value.to_owned())));

        for port in items(&declared["ports"]) {
            let short = scalar(port).rsplit(':').nth(1).map(str::to_owned);
            service.ports.push(short.unwrap_or_else(|| scalar(&port["published"])));
        }
        for file in items(&declared["env_file"]).into_iter().filter(|file| file["required"] != false) {
            service.env_files.extend(file.as_str().or(file["path"].as_str()).map(|path| join(self.folder, path)));
        }
        for mount in items(&declared["volumes"]).into_iter().filter_map(|mount| self.mount(mount)) {
            service.mounts.retain(|earlier| earlier.target != mount.target);
            service.mounts.push(mount);
        }
        for kind in ["secrets", "configs"] {
            for used in items(&declared[kind]) {
                let name = used.as_str().or(used["source"].as_str()).unwrap_or_default();
                let file = self.documents.iter().find_map(|document| document[kind][name]["file"].as_str());
                service.mounts.extend(file.map(|file| self.bind(file, &format!("/run/{kind}/{name}"))));
            }
        }
    }

    fn bind(&self, source: &str, target: &str) -> Mount {
        let source =
            source.strip_prefix('~').map_or_else(|| source.to_owned(), |rest| format!("{}{rest}", self.home()));
        let (place, is_relative) = (join(self.folder, &source), !source.starts_with('/'));
        Mount { place, target: join("/", target), is_elsewhere: false, is_relative }
    }

    /// Guesses whose `~` it is.
    fn home(&self) -> String {
        let user = self.folder.strip_prefix("/home/").and_then(|rest| rest.split('/').next());
        user.map_or_else(|| "/root".to_owned(), |user| format!("/home/{user}"))
    }

    fn mount(&self, declared: &Yaml) -> Option<Mount> {
        let (source, target) = match declared.as_str() {
            Some(short) => {
                short.split_once(':').map(|(source, rest)| (source, rest.split(':').next().unwrap_or(rest)))?
            }
            None => (declared["source"].as_str()?, declared["target"].as_str()?),
        };
        if source.starts_with(['/', '.', '~']) || declared["type"] == "bind" {
            return Some(self.bind(source, target));
        }
        let volume = self.documents.iter().rev().map(|it| &it["volumes"][source]).find(|it| !it.is_null());
        let volume = volume.unwrap_or(&Yaml::Null);
        let name = match volume["name"].as_str().or(volume["external"]["name"].as_str()) {
            Some(name) => name.to_owned(),
            None if volume["external"] == true => source.to_owned(),
            None => format!("{}_{source}", self.project),
        };
        let is_elsewhere =
            !volume["driver_opts"].is_null() || volume["driver"].as_str().is_some_and(|it| it != "local");
        let mount = Mount { place: name, target: join("/", target), is_elsewhere, is_relative: false };
        (!source.is_empty() && crate::paths::is_volume_name(&mount.place)).then_some(mount)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mounts_have_the_names_that_compose_gives_them() {
        let compose = "x-base: &base\n  image: postgres:16\nservices:\n  db:\n    <<: *base\n    ports: ['127.0.0.1:5433:5432']\n    \
            volumes: [data:/a, 'shared:/b:ro', '${UP}:/c', ../x:/d, /anonymous, {type: volume, source: nfs, target: /e}]\n    \
            environment: [POSTGRES_DB=$NAME]\n  debug: {image: x, profiles: [tools]}\n  save: {image: 'offen/docker-volume-backup:v2'}\n\
            volumes: {data: , shared: {external: true}, nfs: {driver_opts: {type: nfs}}}\n";
        let over = "services: {db: {volumes: [./other:/d]}}";
        let texts = [("compose.yaml", compose), ("compose.override.yml", over), (".env", "UP=./up")];
        let texts = texts.map(|(name, text)| (format!("/b/{name}"), text.to_owned())).into();
        let stack = StackFiles::find(&texts)[0].read("/srv/My.App", None).unwrap();
        let places: Vec<&str> = stack.mounts().map(|mount| mount.place.as_str()).collect();
        assert_eq!(places, ["myapp_data", "shared", "/srv/My.App/up", "myapp_nfs", "/srv/My.App/other"]);
        assert_eq!(Vec::from_iter(stack.started().map(|it| (&*it.image, &*it.ports[0]))), [("postgres:16", "5433")]);
        assert_eq!(Vec::from_iter(stack.unset), ["NAME"]);
    }
}

//! A Compose project: how to call Compose for it, and what its files say.

use std::collections::{BTreeMap, BTreeSet};

use runbook_sdk::prelude::*;

use crate::docker::Container;
use crate::jobs::{Ended, Job, Site};
use crate::paths::{file_name, is_system, join, parent};

/// The files that Compose looks for, in its order.
const DEFAULT_FILES: [&str; 4] = ["compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"];

/// The options with which a project is started. Catalogs store it in this form.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Project {
    /// Empty if Compose chooses it.
    pub(crate) name: String,
    pub(crate) folder: String,
    /// Empty if Compose finds them by itself.
    pub(crate) files: Vec<String>,
    /// Empty if it's the folder's `.env`.
    pub(crate) env_files: Vec<String>,
    /// True if it was started with `--project-directory`. Otherwise, paths begin at the first file's folder.
    #[serde(default)]
    pub(crate) is_folder_given: bool,
}

impl Project {
    /// Reads the options from a container's labels.
    pub(crate) fn of(container: &Container) -> Self {
        let Container { project, folder, files, env_files, .. } = container;
        let paths = |list: &str| -> Vec<String> {
            list.split(',').filter(|it| !it.is_empty()).map(|it| join(folder, it)).collect()
        };
        let files = paths(files);
        let is_folder_given = files.first().is_some_and(|file| parent(file) != *folder);
        Self { name: project.clone(), folder: folder.clone(), files, env_files: paths(env_files), is_folder_given }
    }

    /// Returns the folder and the options, as the shell functions take them. `with_files` is false if the file is
    /// given in another way.
    pub(crate) fn options(&self, with_files: bool) -> Vec<String> {
        let mut words = vec![self.folder.clone()];
        words.extend((!self.name.is_empty()).then(|| format!("--project-name={}", self.name)));
        if !with_files || self.is_folder_given {
            words.push(format!("--project-directory={}", self.folder));
        }
        words.extend(self.files.iter().filter(|_| with_files).map(|file| format!("--file={file}")));
        words.extend(self.env_files.iter().map(|file| format!("--env-file={file}")));
        words
    }

    /// Returns a job that runs Compose. Its command follows as arguments.
    pub(crate) fn compose(&self) -> Job {
        Job::new("run_compose").args(self.options(true))
    }

    /// Returns such a job whose messages are shown while it runs.
    pub(crate) fn compose_live(&self) -> Job {
        Job::new("run_compose_live").args(self.options(true))
    }

    /// Returns the look whose result [`Config::read`] takes.
    pub(crate) fn config_job(&self, all_profiles: bool) -> Job {
        let job = if all_profiles { Job::new("look_at_all_profiles") } else { Job::default() };
        job.then("look_config").args(self.options(true))
    }

    /// Returns the look whose result [`Hashes::read`] takes.
    pub(crate) fn hashes_job(&self) -> Job {
        Job::new("look_at_all_profiles").then("look_hashes").args(self.options(true))
    }

    /// Returns the look for the second kind of hashes, for containers that don't match the first.
    pub(crate) fn resolved_hashes_job(&self) -> Job {
        Job::new("look_at_all_profiles").then("look_resolved_hashes").arg(&self.name).args(self.options(true))
    }

    /// Completes the options of the project in a folder from its containers, or else as Compose would. With another
    /// name than before, Compose would start with empty volumes. Also returns all containers of the host.
    pub(crate) fn complete(mut self, site: &Site<'_>) -> Result<(Self, Vec<Container>)> {
        let [defaults, containers] = site.look_at([Defaults::job(&self.folder), Container::job()])?;
        let (defaults, containers) = (Defaults::read(defaults)?, Container::read(containers)?);
        let is_here = |it: &&Container| [&self.folder, &defaults.folder].contains(&&it.folder) && !it.is_one_off();
        let here: Vec<&Container> = containers.iter().filter(is_here).collect();

        let is_chosen = site.env.keys().any(|name| name.starts_with("COMPOSE_"));
        let names: BTreeSet<&str> = here.iter().map(|it| it.project.as_str()).collect();
        if let (true, [name]) = (self.name.is_empty() && !is_chosen, &Vec::from_iter(names)[..]) {
            self.name = (*name).to_owned();
        }
        if self.name.is_empty() {
            let [config] = site.look_at([self.config_job(false)])?;
            let chosen = Config::read(config).ok().and_then(|config| config.name);
            self.name = chosen.unwrap_or_else(|| defaults.name());
        }
        let newest = here.iter().filter(|it| it.project == self.name).max_by_key(|it| &it.created);
        if let Some(container) = newest.filter(|_| self.env_files.is_empty() && !is_chosen) {
            // It may have been a temporary file, or a pipe.
            let named = Self::of(container).env_files;
            let files = crate::files::describe(site, &named)?;
            self.env_files = named.into_iter().filter(|file| files.contains_key(file) && !is_system(file)).collect();
        }
        Ok((self, containers))
    }
}

/// The settings of a folder that decide a project's name and files, if no option does.
#[derive(Debug, Default)]
pub(crate) struct Defaults {
    /// The real path of the folder.
    pub(crate) folder: String,
    name: String,
    files: String,
    found: Vec<String>,
}

impl Defaults {
    pub(crate) fn job(folder: &str) -> Job {
        Job::new("look_defaults").arg(folder)
    }

    pub(crate) fn read(ended: Ended) -> Result<Self> {
        let mut defaults = Self::default();
        for line in ended.ok()? {
            let (key, value) = line.split_once('=').unwrap_or_default();
            let unquoted = || value.trim().trim_matches(['"', '\'']).to_owned();
            match key.trim_start_matches("export").trim() {
                "FOLDER" => defaults.folder = value.to_owned(),
                "FOUND" => defaults.found.push(value.to_owned()),
                "COMPOSE_PROJECT_NAME" => defaults.name = unquoted(),
                "COMPOSE_FILE" => defaults.files = unquoted(),
                _ => {}
            }
        }
        Ok(defaults)
    }

    /// Returns the name that Compose 1 chooses. Later versions say theirs in [`Config::name`].
    pub(crate) fn name(&self) -> String {
        let name = if self.name.is_empty() { file_name(&self.folder) } else { &self.name }.to_lowercase();
        let name: String = name.chars().filter(|c| c.is_ascii_alphanumeric() || "-_".contains(*c)).collect();
        name.trim_start_matches(['-', '_']).to_owned()
    }

    /// Returns the Compose files that Compose reads.
    pub(crate) fn files(&self) -> Vec<String> {
        let is_found = |file: &str| self.found.iter().any(|found| found == file);
        let mut files: Vec<String> = self.files.split(':').filter(|it| !it.is_empty()).map(str::to_owned).collect();
        if let (true, Some(first)) = (files.is_empty(), DEFAULT_FILES.into_iter().find(|file| is_found(file))) {
            let stem = first.split('.').next().unwrap_or(first);
            let overrides = ["yml", "yaml"].map(|ending| format!("{stem}.override.{ending}"));
            files.push(first.to_owned());
            files.extend(overrides.into_iter().find(|file| is_found(file)));
        }
        files.iter().map(|file| join(&self.folder, file)).collect()
    }
}

/// Returns the variables without a value that a look has reported.
fn unset_variables(lines: &[String]) -> BTreeSet<String> {
    marked(lines, "#unset ")
}

/// Returns the rest of each line that begins with a mark.
fn marked(lines: &[String], mark: &str) -> BTreeSet<String> {
    lines.iter().filter_map(|line| line.strip_prefix(mark)).map(str::to_owned).collect()
}

/// The hashes that containers have if they are as the files say.
#[derive(Debug, Clone, Default)]
pub(crate) struct Hashes {
    by_service: BTreeMap<String, Vec<String>>,
    pub(crate) unset: BTreeSet<String>,
}

impl Hashes {
    pub(crate) fn read(ended: Ended) -> Result<Self> {
        let lines = ended.ok()?;
        let mut hashes = Self { unset: unset_variables(&lines), ..Self::default() };
        hashes.add(&lines);
        Ok(hashes)
    }

    /// Adds lines of a service and its hash.
    pub(crate) fn add(&mut self, lines: &[String]) {
        for (service, hash) in lines.iter().filter(|it| !it.starts_with('#')).filter_map(|it| it.split_once(' ')) {
            self.by_service.entry(service.to_owned()).or_default().push(hash.to_owned());
        }
    }

    /// Adds notes of a service, its hash, and another hash that Compose has found to be equal.
    pub(crate) fn add_equals(&mut self, notes: &[String]) {
        for note in notes {
            let [service, own, equal] = note.split(' ').collect::<Vec<_>>()[..] else { continue };
            let hashes = self.by_service.get_mut(service).filter(|hashes| hashes.last().is_some_and(|it| it == own));
            hashes.into_iter().for_each(|hashes| hashes.insert(0, equal.to_owned()));
        }
    }

    /// Returns the most complete hash of a service, or `None` if the files have no such service.
    pub(crate) fn of(&self, service: &str) -> Option<&String> {
        self.by_service.get(service)?.last()
    }

    pub(crate) fn matches(&self, container: &Container) -> bool {
        self.by_service.get(&container.service).is_some_and(|hashes| hashes.contains(&container.config_hash))
    }
}

/// The resolved files of a project, without anything that may be secret. Compose 1 and 2 write them differently.
#[derive(Debug, Default, Deserialize)]
pub(crate) struct Config {
    pub(crate) name: Option<String>,
    #[serde(default)]
    services: BTreeMap<String, Option<Service>>,
    volumes: Option<BTreeMap<String, Option<Named>>>,
    secrets: Option<BTreeMap<String, Option<Named>>>,
    configs: Option<BTreeMap<String, Option<Named>>>,
    /// The variables without a value.
    #[serde(skip)]
    pub(crate) unset: BTreeSet<String>,
    /// The files with the project's variables that are encrypted with sops.
    #[serde(skip)]
    pub(crate) encrypted_files: BTreeSet<String>,
    /// The services whose environment has values that are encrypted with sops.
    #[serde(skip)]
    pub(crate) encrypted_services: BTreeSet<String>,
}

#[derive(Debug, Deserialize)]
struct Service {
    image: Option<String>,
    volumes: Option<Vec<Mounted>>,
    /// A table, or in old versions a list.
    depends_on: Option<Value>,
    scale: Option<u64>,
    deploy: Option<Value>,
}

#[derive(Debug, Deserialize)]
#[serde(untagged)]
enum Mounted {
    Short(String),
    Long { r#type: String, source: Option<String> },
}

#[derive(Debug, Deserialize)]
struct Named {
    name: Option<String>,
    external: Option<Value>,
    driver_opts: Option<bool>,
    file: Option<String>,
}

/// A volume that a project's files name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct NamedVolume {
    /// Its name in Docker.
    pub(crate) name: String,
    /// True if Compose doesn't create it.
    pub(crate) is_external: bool,
    /// True if it has options, such as those of a share on the NAS.
    pub(crate) has_options: bool,
}

impl Config {
    pub(crate) fn read(ended: Ended) -> Result<Self> {
        let lines = ended.ok()?;
        let config: Self = runbook_yaml::from_str(&lines.join("\n"))
            .map_err(|error| Error::failed(format!("Compose's answer can't be read: {error}")))?;
        let (encrypted_files, encrypted_services) = (marked(&lines, "#sops-file "), marked(&lines, "#sops-service "));
        Ok(Self { unset: unset_variables(&lines), encrypted_files, encrypted_services, ..config })
    }

    pub(crate) fn has(&self, service: &str) -> bool {
        self.services.contains_key(service)
    }

    pub(crate) fn image_of(&self, service: &str) -> Option<&str> {
        self.services.get(service)?.as_ref()?.image.as_deref()
    }

    /// Returns the services that Compose starts for these names, or for none.
    pub(crate) fn started_by(&self, names: &[String]) -> BTreeSet<String> {
        let mut due: Vec<String> =
            if names.is_empty() { self.services.keys().cloned().collect() } else { names.to_vec() };
        let mut started = BTreeSet::new();
        while let Some(name) = due.pop() {
            let service = self.services.get(&name).and_then(Option::as_ref);
            let replicas = service.and_then(|it| it.scale.or(it.deploy.as_ref()?.get("replicas")?.as_u64()));
            if replicas != Some(0) && started.insert(name.clone()) {
                match service.and_then(|service| service.depends_on.as_ref()) {
                    Some(Value::Object(table)) => due.extend(table.keys().cloned()),
                    Some(Value::Array(list)) => due.extend(list.iter().filter_map(Value::as_str).map(str::to_owned)),
                    _ => {}
                }
            }
        }
        started
    }

    /// Returns the sources of the mounts of some services: paths, and keys of volumes.
    fn sources<'c>(&'c self, services: &'c BTreeSet<String>) -> impl Iterator<Item = &'c str> {
        let mounts = services.iter().filter_map(|name| self.services.get(name)?.as_ref()?.volumes.as_ref()).flatten();
        mounts.filter_map(|mount| match mount {
            Mounted::Short(text) => text.split_once(':').map(|(source, _)| source),
            Mounted::Long { r#type, source } => source.as_deref().filter(|_| r#type == "bind" || r#type == "volume"),
        })
    }

    /// Returns the paths of the host that some services mount.
    pub(crate) fn binds(&self, services: &BTreeSet<String>) -> BTreeSet<String> {
        self.sources(services).filter(|source| source.starts_with('/')).map(|path| join("/", path)).collect()
    }

    /// Returns the volumes that some services mount, in a project of this name.
    pub(crate) fn volumes(&self, project: &str, services: &BTreeSet<String>) -> BTreeSet<NamedVolume> {
        let volume = |key: &str| {
            let named = self.volumes.as_ref()?.get(key)?.as_ref();
            let external = named.and_then(|named| named.external.as_ref());
            let is_external = external.is_some_and(|external| *external != Value::Bool(false));
            // Old files say `external: { name: x }`.
            let given = external.and_then(|it| it.get("name")?.as_str()).or(named.and_then(|it| it.name.as_deref()));
            let own = || if is_external { key.to_owned() } else { format!("{project}_{key}") };
            let has_options = named.is_some_and(|named| named.driver_opts.is_some());
            Some(NamedVolume { name: given.map_or_else(own, str::to_owned), is_external, has_options })
        };
        self.sources(services).filter_map(volume).collect()
    }

    /// Returns the files of its secrets and configs.
    pub(crate) fn secret_files(&self) -> impl Iterator<Item = &String> {
        let all = self.secrets.iter().chain(&self.configs).flat_map(BTreeMap::values);
        all.filter_map(|named| named.as_ref()?.file.as_ref())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::jobs::run_here;

    /// Passes what Compose has printed through the script's filter.
    fn filtered(printed: &str) -> Ended {
        let compose =
            format!("run_compose() {{ echo 'The \"PW\" variable is not set.' >&2; cat << 'END'\n{printed}\nEND\n}}");
        run_here("look", &compose, &[Job::new("look_config").arg("/")]).remove(0)
    }

    #[test]
    fn both_generations_of_compose_say_the_same_and_no_secret() {
        for printed in [include_str!("../samples/v1.yaml"), include_str!("../samples/v2.yaml")] {
            let ended = filtered(printed);
            assert!(printed.contains("geheim") && !ended.lines.concat().contains("geheim"), "{ended:?}");
            let config = Config::read(ended).unwrap();
            assert_eq!(Vec::from_iter(&config.unset), ["PW"]);
            assert_eq!(Vec::from_iter(config.started_by(&[])), ["built", "db", "job", "web"]);

            let web = config.started_by(&["web".to_owned()]);
            assert_eq!(Vec::from_iter(config.binds(&web)), ["/srv/out.conf", "/srv/photos/conf", "/srv/photos/data"]);
            let volumes = config.volumes("photos", &web);
            let volumes = Vec::from_iter(volumes.iter().map(|it| (it.name.as_str(), it.is_external, it.has_options)));
            assert_eq!(
                volumes,
                [("photos_dbdata", false, false), ("photos_media", false, true), ("shared-data", true, false)]
            );
            assert!(config.binds(&config.started_by(&["job".to_owned()])).is_empty());
            assert_eq!(Vec::from_iter(config.secret_files()), ["/srv/photos/db_password.txt", "/srv/photos/app.env"]);
        }
    }

    #[test]
    fn complaints_of_compose_are_passed_on_without_values() {
        let failure = |said: &str| {
            let compose = format!("run_compose() {{ echo '{said}' >&2; return 1; }}");
            run_here("look", &compose, &[Job::new("look_config").arg("/")])[0].failure().unwrap()
        };
        assert_eq!(failure("yaml: line 3: no"), "yaml: line 3: no");
        assert_eq!(failure("invalid value geheim"), "`docker compose config -q` there says why");
    }

    #[test]
    fn a_folder_has_the_name_and_the_files_that_compose_gives_it() {
        let found = ["docker-compose.yml", "docker-compose.override.yml", "compose.old.yml"].map(str::to_owned).into();
        let defaults = Defaults { folder: "/srv/_My Photos".into(), found, ..Defaults::default() };
        assert_eq!(defaults.name(), "myphotos");
        assert_eq!(
            defaults.files(),
            ["yml", "override.yml"].map(|end| format!("/srv/_My Photos/docker-compose.{end}"))
        );
    }
}

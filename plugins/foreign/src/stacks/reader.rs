//! Reads Compose's answer about a stack, or its files themselves on a host that doesn't have Compose yet.

use std::collections::BTreeMap;

use runbook_yaml::Value as Yaml;

use super::files::PROJECT;
use super::{Mount, Network, Service, Stack, StackFiles};
use crate::paths::{file_name, join, place_at, relative, usual_path};
use crate::variables::Variables;

/// The home, and the folder with a snapshot's files, in Compose's answer. `contents.sh` has the same paths.
const HOME: &str = "/runbook-home";
const COPIES: &str = "/runbook-copies/_/_/_/_";

fn parse(text: &str, variables: &mut Variables) -> Result<Yaml, String> {
    let unreadable = |error: runbook_yaml::Error| match error.location() {
        Some(place) => format!("its YAML has a mistake in line {}", place.line()),
        None => match runbook_yaml::Prepared::new(text) {
            Ok(_) => "its YAML has a mistake".to_owned(),
            Err(limit) => format!("its YAML exceeds a limit: {limit}"),
        },
    };
    let mut document: Yaml = runbook_yaml::from_str(text).map_err(unreadable)?;
    document.apply_merge().map_err(unreadable)?;
    fill(&mut document, variables);
    Ok(document)
}

impl StackFiles {
    /// Reads the stack as it would be at a place. The error quotes nothing of the files.
    pub(crate) fn read(&self, place: &str, project: Option<&str>, home: &str) -> Result<Stack, String> {
        let (folder, usual) = (&usual_path(place), [join(&self.found_in, ".env")]);
        let text = |path: &String| self.texts.get(path).map(String::as_str);
        let env = String::from_iter(
            if self.env_files.is_empty() { &usual } else { &self.env_files[..] }.iter().filter_map(text),
        );
        let mut variables = Variables::parse(&format!("HOME={HOME}\nPWD=.\n{env}"));
        let own: Result<Vec<_>, _> = self.paths.iter().filter_map(text).map(|it| parse(it, &mut variables)).collect();
        let named = own.iter().flatten().rev().find_map(|document| document["name"].as_str());
        let project = project.or(variables.get("COMPOSE_PROJECT_NAME")).or(named).unwrap_or(file_name(folder));
        let project = project.to_lowercase().replace(|c: char| !c.is_ascii_alphanumeric() && !"_-".contains(c), "");
        let project = project.trim_start_matches(['_', '-']).to_owned();
        let resolved =
            self.resolved.as_ref().and_then(|it| parse(&it.replace(PROJECT, &project), &mut Variables::default()).ok());
        let documents = resolved.map_or(own, |it| Ok(vec![it]))?;

        let reader =
            Reader { folder, home, project: &project, documents: &documents, files: self, variables: &variables };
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
        let from_folder = |paths: &[String]| {
            Vec::from_iter(paths.iter().map(|it| relative(it, &self.found_in).trim_start_matches("./").to_owned()))
        };
        let needed = Vec::from_iter(self.needed().into_iter().filter(|it| text(it).is_some()));
        let uses_home =
            needed.iter().filter_map(text).any(|it| ["~/", "$HOME", "${HOME"].iter().any(|word| it.contains(word)));
        variables.unset.remove("COMPOSE_PROJECT_NAME");
        Ok(Stack {
            folder: place.to_owned(),
            services: services.into_values().collect(),
            has_env: !env.is_empty(),
            is_env_encrypted: env.contains("ENC[AES256_GCM,"),
            unset: variables.unset,
            defaulted: variables.defaulted,
            files: from_folder(&self.paths),
            env_files: from_folder(&self.env_files),
            is_default: self.is_default,
            texts: from_folder(&needed).iter().map(|it| place_at(&join(folder, it))).collect(),
            home: uses_home.then(|| home.to_owned()),
            names_other_files,
            project,
            ..Stack::default()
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
pub(super) fn items(value: &Yaml) -> Vec<&Yaml> {
    match value.as_sequence() {
        Some(all) => all.iter().collect(),
        None => Vec::from_iter((!value.is_null()).then_some(value)),
    }
}

struct Reader<'a> {
    folder: &'a str,
    project: &'a str,
    documents: &'a [Yaml],
    home: &'a str,
    files: &'a StackFiles,
    variables: &'a Variables,
}

impl Reader<'_> {
    fn add(&self, service: &mut Service, declared: &Yaml) {
        let Service { image, container_name, network_mode, user, .. } = service;
        for (field, key) in
            [(image, "image"), (container_name, "container_name"), (network_mode, "network_mode"), (user, "user")]
        {
            if !declared[key].is_null() {
                *field = scalar(&declared[key]);
            }
        }
        for file in items(&declared["env_file"]) {
            let path = scalar(file.get("path").unwrap_or(file));
            service.env_files.extend((file["required"] != false).then(|| self.bind(&path, "").place));
            let text = self.files.texts.get(&join(&self.files.found_in, &path));
            service.environment.extend(text.into_iter().flat_map(|it| Variables::parse(it).values));
        }
        let pairs = declared["environment"].as_mapping().into_iter().flatten();
        let pairs =
            pairs.map(
                |(name, value)| {
                    if value.is_null() { scalar(name) } else { format!("{}={}", scalar(name), scalar(value)) }
                },
            );
        for line in pairs.chain(items(&declared["environment"]).into_iter().map(scalar)) {
            let pair = line.split_once('=').or_else(|| Some((&line, self.variables.get(&line)?)));
            service.environment.extend(pair.map(|(name, value)| (name.to_owned(), value.to_owned())));
        }
        for port in items(&declared["ports"]) {
            let long =
                format!("{}:{}:/{}", scalar(&port["host_ip"]), scalar(&port["published"]), scalar(&port["protocol"]));
            let mut parts = port.as_str().unwrap_or(&long).rsplitn(3, ':');
            let [inner, number, address] = [(); 3].map(|()| parts.next().unwrap_or_default());
            service
                .published
                .push((address.to_owned(), format!("{number}/{}", if inner.ends_with("udp") { "udp" } else { "tcp" })));
        }
        let devices = items(&declared["devices"])
            .into_iter()
            .filter_map(|it| it.get("source").unwrap_or(it).as_str()?.split(':').next());
        service.devices.extend(devices.filter(|it| it.starts_with('/')).map(str::to_owned));
        service.is_built |= !declared["build"].is_null();
        service.needs_gpu |=
            declared["runtime"] == "nvidia" || !declared["deploy"]["resources"]["reservations"]["devices"].is_null();
        match &declared["command"] {
            Yaml::Sequence(words) => service.command = words.iter().map(scalar).collect(),
            Yaml::String(line) => {
                service.command = line.split_whitespace().map(|it| it.replace(['"', '\''], "")).collect()
            }
            _ => {}
        }
        let (own, active) = (items(&declared["profiles"]), self.variables.get("COMPOSE_PROFILES").unwrap_or_default());
        service.has_profile |=
            !own.is_empty() && !active.split(',').any(|name| name == "*" || own.iter().any(|it| *it == name));
        let networks = &declared["networks"];
        let mut keys = Vec::from_iter(
            networks.as_mapping().map_or_else(|| items(networks), |it| it.keys().collect()).into_iter().map(scalar),
        );
        keys.extend(
            (keys.is_empty() && service.networks.is_empty() && service.network_mode.is_empty())
                .then(|| "default".to_owned()),
        );
        for key in keys {
            let ((name, network), address) = (self.named("networks", &key), scalar(&networks[&key]["ipv4_address"]));
            let is_external = network["external"] == true || network["external"].is_mapping();
            service.networks.push(Network { name, is_external, address, aliases: Vec::new() });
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
        let source = match source.strip_prefix('~').or(source.strip_prefix(HOME)) {
            Some(rest) => format!("{}{rest}", self.home),
            None if source.starts_with("/runbook-copies") => relative(source, &join(COPIES, &self.files.found_in[1..])),
            None => source.to_owned(),
        };
        let (place, is_relative) = (place_at(&join(self.folder, &source)), !source.starts_with('/'));
        Mount { place, target: join("/", target), is_relative, is_read_only: true, ..Mount::default() }
    }

    /// Returns Docker's name for a volume or a network, and its declaration.
    fn named(&self, kind: &str, key: &str) -> (String, &Yaml) {
        let declared =
            self.documents.iter().rev().map(|it| &it[kind][key]).find(|it| !it.is_null()).unwrap_or(&Yaml::Null);
        let name = match declared["name"].as_str().or(declared["external"]["name"].as_str()) {
            Some(name) => name.to_owned(),
            None if declared["external"] == true => key.to_owned(),
            None => format!("{}_{key}", self.project),
        };
        (name, declared)
    }

    fn mount(&self, declared: &Yaml) -> Option<Mount> {
        let (source, target, is_read_only) = match declared.as_str().map(|it| Vec::from_iter(it.split(':'))).as_deref()
        {
            Some([source, target, modes @ ..]) => {
                (*source, *target, modes.iter().any(|it| it.split(',').any(|mode| mode == "ro")))
            }
            _ => (declared["source"].as_str()?, declared["target"].as_str()?, declared["read_only"] == true),
        };
        let (place, volume) = self.named("volumes", source);
        let device =
            volume["driver_opts"]["device"].as_str().filter(|_| scalar(&volume["driver_opts"]["o"]).contains("bind"));
        if source.starts_with(['/', '.', '~']) || declared["type"] == "bind" || device.is_some() {
            return Some(Mount { is_read_only, ..self.bind(device.unwrap_or(source), target) });
        }
        let is_elsewhere =
            !volume["driver_opts"].is_null() || volume["driver"].as_str().is_some_and(|it| it != "local");
        let mount = Mount { place, target: join("/", target), is_elsewhere, is_read_only, ..Mount::default() };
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
        let stack = StackFiles::find(&std::rc::Rc::new(texts), &[])[0].read("/srv/My.App", None, "/root").unwrap();
        let places: Vec<&str> = stack.mounts().map(|mount| mount.place.as_str()).collect();
        assert_eq!(places, ["myapp_data", "shared", "/srv/My.App/up", "myapp_nfs", "/srv/My.App/other"]);
        assert_eq!(
            Vec::from_iter(stack.started().map(|it| (&*it.image, &*it.published[0].1))),
            [("postgres:16", "5433/tcp")]
        );
        assert_eq!(Vec::from_iter(stack.unset), ["NAME"]);
    }

    #[test]
    fn a_service_gets_the_mounts_of_the_latest_anchor_of_that_name() {
        let compose = "services:\n  a: {image: x, volumes: &v [/a:/d]}\n  b: {image: x, volumes: &v [/b:/d]}\n  \
            c: {image: x, volumes: &w [/c:/d]}\n  d: {image: x, volumes: *v}\n";
        let texts = [("/b/compose.yaml".to_owned(), compose.to_owned())].into();
        let stack = StackFiles::find(&std::rc::Rc::new(texts), &[])[0].read("/srv/app", None, "/root").unwrap();
        assert_eq!(Vec::from_iter(stack.mounts().map(|mount| mount.place.as_str())), ["/a", "/b", "/c", "/b"]);
    }
}

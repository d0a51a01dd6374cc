//! `kubeconfig`: makes a stack reach a new cluster, whatever it calls the lost one.
//!
//! A refresh uses the providers of the old state, and if a provider's cluster changes, Pulumi replaces all of its
//! resources. So the names that the stack knows are made to lead to the new cluster. Only where the state has the text
//! of a kubeconfig is the state itself edited.

mod file;

use std::collections::{BTreeMap, BTreeSet};

use runbook_sdk::prelude::*;

use crate::project::configuration;
use file::Kubeconfig;

const PROVIDERS: &str = include_str!("../scripts/providers.sh");
const REPOINT: &str = include_str!("../scripts/repoint.sh");

/// The inputs of `kubeconfig`.
#[derive(Input)]
pub(crate) struct Wanted {
    /// The new cluster's kubeconfig, on the node.
    source: TargetPath,
    /// Its place on the host with pulumi. Give this to `pulumi/up` as KUBECONFIG.
    path: TargetPath,
    /// The folder with Pulumi.yaml.
    project: ControllerPath,
    /// Name of the stack.
    #[input(pattern = "^[A-Za-z0-9_.][A-Za-z0-9_./-]*$")]
    stack: String,
    /// Path of the pulumi program.
    #[input(default = "pulumi", pattern = "^[^-].*$")]
    program: String,
    /// URL of the state, as in `pulumi/up`.
    backend_url: Option<String>,
    /// Passphrase for the stack's secrets.
    passphrase: Option<Text>,
    /// If the stack uses several clusters: the names of the lost one's providers, such as "default".
    #[input(default = [])]
    providers: Vec<String>,
}

/// The place from which a provider takes its kubeconfig.
#[derive(PartialEq)]
enum Place {
    /// KUBECONFIG, or else ~/.kube/config.
    Ambient,
    File(String),
    /// The setting is the text itself, or is encrypted.
    Inline,
}

/// The settings of a Kubernetes provider.
struct Provider {
    name: String,
    /// Its index among the state's resources. `None` for the settings in the stack's configuration.
    index: Option<usize>,
    place: Place,
    context: Option<String>,
    cluster: Option<String>,
    /// The address that it leads to today, if that is known.
    server: Option<String>,
}

struct Stack<'a> {
    host: &'a Machine,
    input: &'a Wanted,
    home: String,
    new: Kubeconfig,
}

pub(crate) fn converge(input: Wanted) -> Result<()> {
    let (node, host) = (Machine::target("node")?, Machine::target("host")?);
    let text = node.files().read_text(&input.source)?;
    let new = Kubeconfig::parse(&text, &input.source)?;
    ensure!(new.server(None).is_some(), "{} on {} names no cluster", &*input.source, node.name());
    let mut stack = Stack { host: &host, input: &input, home: String::new(), new };
    stack.home = stack.cmd(PROVIDERS, "home").observe()?.ok()?.text();

    let state: Value = stack.cmd(PROVIDERS, "export").observe()?.ok()?.json()?;
    let config = configuration(&host, &input.project, &input.stack, None)?.path;
    let (lost, others) = choose(stack.providers(&state, &config)?, &input.providers, stack.new.server(None))?;

    let usual = stack.usual()?;
    let mut own = if others.iter().any(|it| it.place == Place::Ambient) { usual.clone() } else { stack.new.clone() };
    let mut named = BTreeMap::new();
    for provider in &lost {
        let (file, former) = match &provider.place {
            Place::File(path) => {
                (named.entry(path).or_insert(stack.read(path)?.unwrap_or(stack.new.clone())), &stack.new)
            }
            Place::Ambient => (&mut own, &usual),
            Place::Inline => (&mut own, &stack.new),
        };
        file.redirect(provider.context.as_deref(), provider.cluster.as_deref(), &stack.new, former);
    }
    stack.write(&input.path, &if own == stack.new { text } else { own.text()? })?;
    for (path, file) in named {
        if stack.read(path)?.as_ref() != Some(&file) {
            stack.keep(path, path)?;
            stack.write(path, &file.text()?)?;
        }
    }
    stack.replace_inline(&lost, state, &config)
}

/// Divides providers into those of the lost cluster, and those of others.
fn choose(all: Vec<Provider>, names: &[String], server: Option<&str>) -> Result<(Vec<Provider>, Vec<Provider>)> {
    let known = Vec::from_iter(BTreeSet::from_iter(all.iter().map(|it| it.name.as_str()))).join(", ");
    if let Some(unknown) = names.iter().find(|name| all.iter().all(|it| it.name != **name)) {
        invalid!("the stack has no Kubernetes provider {unknown}. It has: {known}");
    }
    if !names.is_empty() {
        return Ok(all.into_iter().partition(|it| names.contains(&it.name)));
    }
    // Without a context, a provider has always followed KUBECONFIG, so today's ~/.kube/config says nothing about it.
    let names_a_cluster = |it: &&Provider| it.index.is_some() && (it.place != Place::Ambient || it.context.is_some());
    let has_same_address = all.iter().filter(names_a_cluster).any(|it| it.server.as_deref() == server);
    let elsewhere = all
        .iter()
        .filter(names_a_cluster)
        .filter(|it| has_same_address && it.server.is_some() && it.server.as_deref() != server);
    let elsewhere: Vec<String> = elsewhere.map(|it| it.name.clone()).collect();
    let (others, lost): (Vec<_>, Vec<_>) = all.into_iter().partition(|it| elsewhere.contains(&it.name));

    let identity = |it: &Provider| {
        let file = if let Place::File(path) = &it.place { path } else { &it.name };
        it.server.as_ref().or(it.context.as_ref()).unwrap_or(file).clone()
    };
    let follows = lost.iter().any(|it| it.index.is_some() && !names_a_cluster(&it)) && !has_same_address;
    let clusters =
        lost.iter().filter(names_a_cluster).map(identity).collect::<BTreeSet<_>>().len() + usize::from(follows);
    ensure!(
        clusters < 2,
        "the stack may use several clusters. Name the providers of the lost one, of {known}: --var 'pulumi_providers=[\"NAME\"]'"
    );
    Ok((lost, others))
}

impl Stack<'_> {
    fn cmd(&self, script: &str, verb: &str) -> Cmd<'_> {
        let Wanted { program, project, stack, backend_url, passphrase, .. } = self.input;
        let cmd =
            self.host.cmd(["sh", "-c", script, verb, program, project, stack]).env("PULUMI_SKIP_UPDATE_CHECK", "true");
        let cmd = cmd.envs(backend_url.iter().map(|url| ("PULUMI_BACKEND_URL", url)));
        cmd.envs(passphrase.iter().map(|text| ("PULUMI_CONFIG_PASSPHRASE", text)))
            .reads(["pulumi"])
            .timeout(Period::minutes(2))
    }

    fn read(&self, path: &str) -> Result<Option<Kubeconfig>> {
        self.host.files().read_text_if_found(path)?.map(|text| Kubeconfig::parse(&text, path)).transpose()
    }

    fn usual(&self) -> Result<Kubeconfig> {
        self.read(&format!("{}/.kube/config", self.home))?.map_or_else(|| Kubeconfig::parse("{}", ""), Ok)
    }

    fn write(&self, path: &str, text: &str) -> Result<()> {
        let is_damaged = text
            .split("\u{27E6}secret:")
            .skip(1)
            .any(|rest| rest.split('\u{27E7}').next().is_some_and(|it| it.contains(':')));
        ensure!(!is_damaged, "{path} can't be written, since it has a secret of this run in an encoded form");
        let (files, folder) = (self.host.files(), path.rsplit_once('/').map_or("", |(folder, _)| folder));
        if !folder.is_empty() && !files.exists(folder)? {
            files.directory(folder).mode(0o700).ensure()?;
        }
        files.file(path).text(text).mode(0o600).ensure().map(drop)
    }

    /// Copies a file that is about to change, if it exists, to a name that begins with `beside`.
    fn keep(&self, path: &str, beside: &str) -> Result<()> {
        let Some(old) = self.host.files().source(path).if_found()? else { return Ok(()) };
        let copy = format!("{beside}.before-{:.8}", old.sha256());
        self.host.files().file(&copy).copy_of(&old).mode(0o600).ensure()?;
        warn!("{path} is changed to lead to the new cluster. The earlier file is kept as {copy}");
        Ok(())
    }

    fn providers(&self, state: &Value, config: &str) -> Result<Vec<Provider>> {
        let mut all = Vec::new();
        for (index, resource) in state["deployment"]["resources"].as_array().into_iter().flatten().enumerate() {
            if resource["type"] == "pulumi:providers:kubernetes"
                && resource["inputs"]["renderYamlToDirectory"].is_null()
            {
                let name = resource["urn"].as_str().and_then(|urn| urn.rsplit("::").next()).unwrap_or_default();
                // The default provider has its version in its name.
                let name = if name.starts_with("default_") { "default" } else { name };
                all.push(self.provider(name, Some(index), &resource["inputs"], "")?);
            }
        }
        let text = self.host.files().read_text_if_found(config)?.unwrap_or_default();
        let settings: Value =
            runbook_yaml::from_str(&text).map_err(|error| Error::failed(format!("{config}: {error}")))?;
        all.push(self.provider("default", None, &settings["config"], "kubernetes:")?);
        Ok(all)
    }

    fn provider(&self, name: &str, index: Option<usize>, settings: &Value, prefix: &str) -> Result<Provider> {
        let setting =
            |key: &str| settings[format!("{prefix}{key}")].as_str().filter(|it| !it.is_empty()).map(str::to_owned);
        let (context, cluster) = (setting("context"), setting("cluster"));
        let (place, files) = match setting("kubeconfig") {
            None if settings[format!("{prefix}kubeconfig")].is_object() => (Place::Inline, Vec::new()),
            Some(text) if text.contains(['\n', '{']) => (Place::Inline, vec![Kubeconfig::parse(&text, "").ok()]),
            Some(path) if self.absolute(&path) != *self.input.path => {
                (Place::File(self.absolute(&path)), vec![self.read(&self.absolute(&path))?])
            }
            _ => (Place::Ambient, vec![self.read(&self.input.path)?, Some(self.usual()?)]),
        };
        let server = files.iter().flatten().find_map(|file| file.server(context.as_deref())).map(str::to_owned);
        Ok(Provider { name: name.to_owned(), index, place, context, cluster, server })
    }

    /// Resolves a path as the provider does, which runs in the project's folder.
    fn absolute(&self, path: &str) -> String {
        let start = if path.starts_with('/') { "" } else { &self.input.project };
        let (start, rest) = path.strip_prefix("~/").map_or((start, path), |rest| (&self.home, rest));
        let mut parts = Vec::new();
        for part in start.split('/').chain(rest.split('/')) {
            match part {
                "" | "." => {}
                ".." => drop(parts.pop()),
                _ => parts.push(part),
            }
        }
        format!("/{}", parts.join("/"))
    }

    /// Puts the path of the new kubeconfig where the state and the configuration have the text of an old one.
    fn replace_inline(&self, lost: &[Provider], mut state: Value, config: &str) -> Result<()> {
        let (path, inline) = (&*self.input.path, Vec::from_iter(lost.iter().filter(|it| it.place == Place::Inline)));
        let cluster = self.new.part("cluster", None).unwrap_or(&Value::Null);
        let mark = cluster["certificate-authority-data"].as_str().or(cluster["server"].as_str()).unwrap_or_default();
        if inline.is_empty()
            || self.cmd(PROVIDERS, "mentions").stdin(format!("{mark}\n")).observe()?.ok()?.text() == "yes"
        {
            return Ok(());
        }
        if inline.iter().any(|it| it.index.is_none()) {
            self.keep(config, &format!("{path}.config"))?;
            let set = self.cmd(REPOINT, "config").arg(path).change(format!("set kubernetes:kubeconfig to {path}"));
            set.harmless().alters([format!("path:{config}")]).run()?;
        }
        if inline.iter().any(|it| it.index.is_some()) {
            let copy = format!("{path}.state-before.json");
            self.write(&copy, &state.to_string())?;
            for index in inline.iter().filter_map(|it| it.index) {
                for side in ["inputs", "outputs"] {
                    state["deployment"]["resources"][index][side]["kubeconfig"] = json!(path);
                }
            }
            let import = self.cmd(REPOINT, "state").stdin(state.to_string());
            import.change(format!("point the providers in the state to {path}")).harmless().alters(["pulumi"]).run()?;
            warn!("the earlier state is kept as {copy}. If the program reads a kubeconfig by itself, give it {path}");
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each provider has a name, which is also its context unless it's "default", and the address that it leads to.
    fn lost(all: &[(&str, Option<&str>)], names: &[String]) -> Option<String> {
        let provider = |&(name, server): &(&str, Option<&str>)| Provider {
            name: name.to_owned(),
            index: Some(0),
            place: Place::Ambient,
            context: (name != "default").then(|| name.to_owned()),
            cluster: None,
            server: server.map(str::to_owned),
        };
        let (lost, _) = choose(all.iter().map(provider).collect(), names, Some("new")).ok()?;
        Some(lost.into_iter().map(|it| it.name).collect())
    }

    #[test]
    fn a_provider_of_another_cluster_is_never_redirected() {
        assert_eq!(lost(&[("a", None)], &[]).as_deref(), Some("a"));
        assert_eq!(lost(&[("a", Some("old")), ("b", Some("old"))], &[]).as_deref(), Some("ab"));
        assert_eq!(lost(&[("a", Some("new")), ("b", Some("vps"))], &[]).as_deref(), Some("a"));
        assert_eq!(lost(&[("a", Some("old")), ("b", Some("vps"))], &[]), None);
        assert_eq!(lost(&[("default", None), ("b", Some("vps"))], &[]), None);
        assert_eq!(lost(&[("a", None), ("b", None)], &["b".to_owned()]).as_deref(), Some("b"));
    }
}

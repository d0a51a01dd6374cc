//! From a file to a run that can begin: the runbook checked, its plugins loaded, its inputs known, its world described.

mod selection;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use runbook_engine::run::Header;
use runbook_engine::scope::Inputs;
use runbook_language::diagnostic::{Diagnostic, has_errors, render_all};
use runbook_language::expr::{ExprError, RunView, Scope, syntax};
use runbook_language::parse::{self, Component, Document, Mentions, PackMention};
use runbook_language::plan::{Become as Elevation, BecomeMethod, InputType, Runbook, Step, Uses};
use runbook_language::resolve;
use runbook_model::event::PluginPin;
use runbook_model::redact::SHORTEST;
use runbook_model::text;
use runbook_ssh::auth::Password;
use runbook_ssh::r#become::Become;
use runbook_traits::backend::Secrets;
use serde_json::{Map, Value};

use crate::args;
use crate::backends::Inventory;
use crate::catalog::Catalog;
use crate::elsewhere;
use crate::error::CliError;
use crate::inputs::{self, Values};
use crate::locks::{self, Used};
use crate::runs_dir::Begun;
use selection::{check_selection, selected};

pub(crate) use selection::Selection;

/// A runbook without mistakes, and the plugins that it uses.
pub(crate) struct Loaded {
    pub(crate) runbook: Runbook,
    pub(crate) catalog: Catalog,
    /// Absolute path of the runbook's folder.
    pub(crate) folder: String,
    /// The user's home.
    pub(crate) home: String,
    /// The files and folders of this computer that it names, as it names them: relative ones begin where the program was started.
    pub(crate) files: BTreeSet<String>,
}

/// Everything that a run is made of, before anything is connected.
pub(crate) struct Session {
    pub(crate) runbook: Runbook,
    pub(crate) catalog: Arc<Catalog>,
    pub(crate) inputs: Inputs,
    pub(crate) secrets: Secrets,
    pub(crate) inventory: Inventory,
    /// Diffs also show the text of files that only their owner can read.
    pub(crate) shows_private: bool,
    pub(crate) only: BTreeSet<String>,
    pub(crate) from: Option<String>,
}

/// Reads files for the language: inventories and included runbooks.
struct Disk {
    looks: ReadOp,
    /// All that was found.
    found: RefCell<BTreeSet<String>>,
}

/// Whether the files are looked at that steps name: sources, templates, manifests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReadOp {
    /// They are not.
    No,
    /// They must be there, or be made by a step above.
    Yes,
    /// A step above that makes one must say so.
    Strictly,
}

impl parse::Files for Disk {
    fn read(&self, path: &str) -> Result<String, String> {
        let text = read_text(Path::new(path))?;
        self.found.borrow_mut().insert(path.to_owned());
        Ok(text)
    }

    fn check_exists(&self, path: &str) -> Result<(), String> {
        if self.looks == ReadOp::No {
            return Ok(());
        }
        let named = path;
        let path = match path.strip_prefix("~/") {
            Some(rest) => Path::new(&home()).join(rest),
            None => PathBuf::from(path),
        };
        let found = path.metadata().and_then(|found| {
            // Only a file can be opened without a wait.
            if found.is_file() { std::fs::File::open(&path).map(drop) } else { Ok(()) }
        });
        found.map_err(|error| match error.kind() {
            std::io::ErrorKind::NotFound => "no such file".to_owned(),
            _ => error.to_string(),
        })?;
        self.found.borrow_mut().insert(named.to_owned());
        Ok(())
    }

    fn is_strict(&self) -> bool {
        self.looks == ReadOp::Strictly
    }
}

/// The home of the user who runs this program.
pub(crate) fn home() -> String {
    std::env::var("HOME").unwrap_or_else(|_| "/".to_owned())
}

/// The text of a file that a person wrote, with whatever editor.
pub(crate) fn read_text(file: &Path) -> Result<String, String> {
    let bytes = std::fs::read(file).map_err(|error| error.to_string())?;
    text::read(&bytes).map_err(|why| why.to_string())
}

/// Reads and checks a runbook; shows its mistakes.
pub(crate) fn load(file: &Path, read: ReadOp) -> Result<Loaded, CliError> {
    let (loaded, mut diagnostics) = check(file, read)?;
    // Advice on scripts is for `validate`: a nightly `drift` that finds nothing prints nothing.
    diagnostics.retain(|diagnostic| diagnostic.code != parse::HIDDEN_EXIT_CODE);
    show(&diagnostics);
    match loaded {
        Some(loaded) if !has_errors(&diagnostics) => Ok(loaded),
        _ => Err(CliError::after_diagnostics(&file.display().to_string(), diagnostics.len())),
    }
}

/// Reads and checks a runbook.
pub(crate) fn check(file: &Path, read: ReadOp) -> Result<(Option<Loaded>, Vec<Diagnostic>), CliError> {
    let bytes = std::fs::read(file).map_err(|error| {
        let error = CliError::usage(format!("{}: {error}", file.display()));
        if file.exists() { error } else { error.hint("give the path of a runbook, such as runbooks/quickstart.toml") }
    })?;
    let text = text::read(&bytes).map_err(|why| CliError::invalid(format!("{}: {why}", file.display())))?;
    let folder = file
        .canonicalize()
        .ok()
        .and_then(|path| path.parent().map(Path::to_path_buf))
        .ok_or_else(|| CliError::usage(format!("{} has no folder", file.display())))?;
    let home = home();
    let document = Document::parse(&file.to_string_lossy(), text);
    let disk = Disk { looks: read, found: RefCell::default() };
    let catalog = Catalog::of(&document.mentions(&disk), file)?;
    let (runbook, diagnostics) = document.load(&disk, &catalog);
    let (folder, files) = (folder.to_string_lossy().into_owned(), disk.found.into_inner());
    Ok((runbook.map(|runbook| Loaded { runbook, catalog, folder, home, files }), diagnostics))
}

/// Shows mistakes on stderr.
pub(crate) fn show(diagnostics: &[Diagnostic]) {
    use std::io::Write as _;
    if !diagnostics.is_empty() {
        let _ = writeln!(anstream::stderr().lock(), "{}", render_all(diagnostics, true));
    }
}

/// Reads and decides all that can be decided before a target is touched.
pub(crate) async fn prepare(args: &args::Inputs) -> Result<Session, CliError> {
    // A file of a step that is left out may be missing.
    let is_whole = [&args.only, &args.tags, &args.skip_tags].into_iter().all(Vec::is_empty) && args.from.is_none();
    let read = if is_whole { ReadOp::Yes } else { ReadOp::No };
    let loaded = load(&args.file, read)?;
    check_selection(&loaded.runbook, args)?;
    let values = Values { given: args.vars.iter().cloned().collect(), ..Values::default() };
    let selection = Selection { only: selected(&loaded.runbook, args)?, from: args.from.clone() };
    complete(loaded, &values, selection, &args.file.display().to_string()).await
}

/// The same with names in place of secrets, for what is read where nobody opens them.
pub(crate) async fn prepare_without_secrets(file: &Path, vars: &[(String, String)]) -> Result<Session, CliError> {
    let loaded = load(file, ReadOp::Yes)?;
    let secrets = loaded.runbook.inputs.iter().filter(|input| input.kind == InputType::Secret);
    let secrets = secrets.map(|input| (input.name.clone(), format!("the secret {}", input.name))).collect();
    let values = Values { given: vars.iter().cloned().collect(), secrets };
    prepare_given(loaded, &values, Selection::default(), file).await
}

/// A session of a runbook that was read, with these values for its inputs.
pub(crate) async fn prepare_given(
    loaded: Loaded,
    values: &Values,
    selection: Selection,
    file: &Path,
) -> Result<Session, CliError> {
    complete(loaded, values, selection, &file.display().to_string()).await
}

/// The same for a later session of a run: what it was given before, it is given again.
pub(crate) async fn prepare_again(
    loaded: Loaded,
    recorded: &Value,
    vars: &[(String, String)],
    selection: Selection,
) -> Result<Session, CliError> {
    let mut given: BTreeMap<String, String> = BTreeMap::new();
    for input in loaded.runbook.inputs.iter().filter(|input| input.kind != InputType::Secret) {
        if let Some(value) = recorded.get(&input.name) {
            let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
            given.insert(input.name.clone(), text);
        }
    }
    given.extend(vars.iter().cloned());
    let file = loaded.runbook.file.clone();
    complete(loaded, &Values { given, ..Values::default() }, selection, &file).await
}

async fn complete(loaded: Loaded, values: &Values, selection: Selection, file: &str) -> Result<Session, CliError> {
    let Loaded { runbook, mut catalog, folder, home, .. } = loaded;
    // Before anybody is asked for a secret.
    elsewhere::consent(&runbook, &mut catalog)?;
    let read = inputs::read(&runbook, values, &folder, &home);
    let resolved = runbook_language::inputs::resolve(&runbook.inputs, &values.given, &read).map_err(|diagnostics| {
        show(&diagnostics);
        CliError::after_diagnostics(file, diagnostics.len())
    })?;
    if !catalog.is_empty() {
        catalog.prepare(&used_plugins(&runbook)).await?;
    }
    let mut secrets = resolved.secrets;
    for (name, value) in &secrets {
        if value.chars().count() < SHORTEST {
            tracing::warn!("secret `{name}` is shorter than {SHORTEST} characters: it is not looked for in outputs");
        }
    }
    let (inputs, inventory) =
        inventory(&runbook, resolved.values, &mut secrets, folder, home).map_err(|error| invalid(&error))?;
    Ok(Session {
        runbook,
        catalog: Arc::new(catalog),
        inputs,
        secrets: Secrets(secrets),
        shows_private: false,
        inventory,
        only: selection.only,
        from: selection.from,
    })
}

/// A runbook that was checked when its run began, with the plugins that it uses.
pub(crate) fn of_begun(begun: &Begun) -> Result<Loaded, CliError> {
    let mut mentions = Mentions::default();
    walk(&begun.runbook, &mut |step| {
        if let Uses::Action { plugin, .. } = &step.uses {
            mentions.plugins.insert(plugin.clone());
        }
    });
    for level in begun.runbook.with_includes() {
        for (name, path) in &level.plugins {
            let path = parse::join_path(&begun.path.to_string_lossy(), path);
            mentions.components.insert(Component { name: name.clone(), path });
        }
        for (name, source) in &level.packs {
            let source = parse::join_source(&begun.path.to_string_lossy(), source);
            let rename = level.renamed.get(name).cloned().unwrap_or_default();
            mentions.packs.insert(PackMention { name: name.clone(), source, rename });
        }
    }
    let catalog = Catalog::of(&mentions, &begun.path)?;
    let (folder, home) = (begun.folder.clone(), begun.home.clone());
    Ok(Loaded { runbook: begun.runbook.clone(), catalog, folder, home, files: BTreeSet::new() })
}

/// The same for what needs no plugin, such as an undo: those from elsewhere may be gone.
pub(crate) fn of_begun_without_plugins(begun: &Begun) -> Result<Loaded, CliError> {
    let (mut runbook, folder, home) = (begun.runbook.clone(), begun.folder.clone(), begun.home.clone());
    // The steps are over, so only the logins need secrets for sure. Where an undo needs another one, it says so.
    let logins = secrets_of_logins(&runbook)?;
    let secrets = runbook.inputs.iter_mut().filter(|input| input.kind == InputType::Secret);
    for input in secrets.filter(|input| !logins.contains(&input.name)) {
        input.default = Some(String::new().into());
    }
    Ok(Loaded { runbook, catalog: Catalog::none()?, folder, home, files: BTreeSet::new() })
}

/// The secrets that hosts and clusters are entered with, also those that get there by a var.
pub(crate) fn secrets_of_logins(runbook: &Runbook) -> Result<BTreeSet<String>, CliError> {
    let levels: Vec<_> = runbook.with_includes().into_iter().map(|level| (&level.hosts, &level.clusters)).collect();
    let logins = serde_json::to_value((levels, &runbook.vars)).map_err(CliError::internal)?;
    let secrets = runbook.inputs.iter().filter(|input| input.kind == InputType::Secret);
    Ok(secrets.map(|input| &input.name).filter(|name| speaks_of(&logins, name)).cloned().collect())
}

/// Whether a text in a value uses this input, however that is written.
fn speaks_of(value: &Value, input: &str) -> bool {
    match value {
        Value::String(text) => syntax::uses(text).is_ok_and(|pieces| {
            let mut references = pieces.iter().flat_map(|(piece, _)| &piece.references);
            references.any(|used| used.root == "inputs" && used.key(0).is_none_or(|name| name == input))
        }),
        Value::Array(items) => items.iter().any(|item| speaks_of(item, input)),
        Value::Object(map) => map.values().any(|item| speaks_of(item, input)),
        Value::Null | Value::Bool(_) | Value::Number(_) => false,
    }
}

fn invalid(error: &ExprError) -> CliError {
    let cli = CliError::invalid(error.to_string());
    match &error.help {
        Some(help) => cli.hint(help.clone()),
        None => cli,
    }
}

/// Every step of a runbook and of those that it includes.
pub(crate) fn walk(runbook: &Runbook, visit: &mut impl FnMut(&Step)) {
    for step in &runbook.steps {
        visit(step);
        if let Uses::Include { runbook, .. } = &step.uses {
            walk(runbook, visit);
        }
    }
}

pub(crate) fn used_plugins(runbook: &Runbook) -> BTreeSet<String> {
    let mut used = BTreeSet::new();
    walk(runbook, &mut |step| {
        if let Uses::Action { plugin, .. } = &step.uses {
            used.insert(plugin.clone());
        }
    });
    used
}

/// Hosts and clusters of the runbook and of those that it includes, with the run's values in their texts.
fn inventory(
    runbook: &Runbook,
    values: Map<String, Value>,
    secrets: &mut BTreeMap<String, String>,
    folder: String,
    home: String,
) -> Result<(Inputs, Inventory), ExprError> {
    let mut scope = Scope { inputs: values, run: RunView::default(), ..Scope::default() };
    resolve::vars(runbook, &mut scope)?;
    let mut inventory = Inventory {
        hosts: BTreeMap::new(),
        clusters: BTreeMap::new(),
        elevation: BTreeMap::new(),
        passwords: BTreeMap::new(),
        later: BTreeMap::new(),
        folder,
        home,
    };
    let mut views = Vec::new();
    let mut levels = vec![runbook];
    while let Some(level) = levels.pop() {
        for host in &level.hosts {
            if inventory.hosts.contains_key(&host.name) {
                continue;
            }
            let host = resolve::host(host, &scope)?;
            views.push(resolve::view(&host, None));
            inventory.elevation.insert(host.name.clone(), elevation(&host.name, &host.elevation, secrets));
            if let Some(password) = &host.password {
                inventory.passwords.insert(host.name.clone(), login_password(&host.name, password, secrets));
            }
            inventory.hosts.insert(host.name.clone(), host);
        }
        for cluster in &level.clusters {
            if !inventory.clusters.contains_key(&cluster.name) {
                inventory.clusters.insert(cluster.name.clone(), resolve::cluster(cluster, &scope)?);
            }
        }
        levels.extend(level.steps.iter().filter_map(|step| match &step.uses {
            Uses::Include { runbook, .. } => Some(runbook.as_ref()),
            Uses::Action { .. } => None,
        }));
    }
    let inputs = Inputs { values: scope.inputs, vars: scope.vars, hosts: Arc::new(views), ..Inputs::default() };
    Ok((inputs, inventory))
}

/// How root is got. A password is handed on by the name of its secret; one that is put together from several becomes a secret of its own.
fn elevation(host: &str, elevation: &Elevation, secrets: &mut BTreeMap<String, String>) -> Become {
    let mut password = || {
        let password = elevation.password.as_ref()?;
        if let Some(name) = password.get("$secret").and_then(Value::as_str) {
            return Some(name.to_owned());
        }
        let name = format!("become password of {host}");
        let value = in_clear(password, secrets);
        secrets.insert(name.clone(), value);
        Some(name)
    };
    match elevation.method {
        BecomeMethod::None => Become::None,
        BecomeMethod::Sudo => Become::Sudo { password: password() },
        BecomeMethod::Doas => Become::Doas,
        BecomeMethod::Su => Become::Su { password: password() },
    }
}

/// A password with the values of the secrets that it is made of.
fn in_clear(password: &Value, secrets: &BTreeMap<String, String>) -> String {
    let part = |part: &Value| match part.get("$secret").and_then(Value::as_str) {
        Some(name) => secrets.get(name).cloned().unwrap_or_default(),
        None => part.as_str().unwrap_or_default().to_owned(),
    };
    match password.get("$text").and_then(Value::as_array) {
        Some(parts) => parts.iter().map(part).collect(),
        None => part(password),
    }
}

/// The login password of a host, which becomes a secret where it is none yet.
fn login_password(host: &str, password: &Value, secrets: &mut BTreeMap<String, String>) -> Password {
    let value = in_clear(password, secrets);
    if password.get("$secret").is_none() {
        secrets.insert(format!("password of {host}"), value.clone());
    }
    Password(value)
}

impl Session {
    /// What the first event says.
    pub(crate) fn header(&self) -> Header {
        Header {
            program: env!("CARGO_PKG_VERSION").to_owned(),
            plugins: used_plugins(&self.runbook)
                .iter()
                .filter_map(|name| self.catalog.pin(name))
                .collect::<Vec<PluginPin>>(),
            pid: std::process::id(),
            boot_id: locks::boot_id(),
            ..Header::default()
        }
    }

    /// The targets that its steps may use.
    pub(crate) fn used(&self) -> Used {
        let mut used = Used::default();
        let mut visit = |step: &Step| {
            used.hosts.extend(step.hosts());
            used.clusters.extend(step.cluster.clone());
        };
        for (_, step) in self.selected_steps() {
            visit(step);
            if let Uses::Include { runbook, .. } = &step.uses {
                walk(runbook, &mut visit);
            }
        }
        used
    }

    /// A second session with the same inputs, for these steps only.
    pub(crate) fn restricted_to(&self, only: BTreeSet<String>) -> Self {
        Self {
            runbook: self.runbook.clone(),
            catalog: Arc::clone(&self.catalog),
            inputs: self.inputs.clone(),
            secrets: Secrets(self.secrets.0.clone()),
            inventory: self.inventory.clone(),
            only,
            from: None,
            shows_private: false,
        }
    }

    /// Returns the settings that a later session needs. `path` is the runbook's, `run_folder` that of the run.
    pub(crate) fn begun(&self, path: PathBuf, run_folder: &Path) -> Begun {
        Begun {
            runbook: self.runbook.clone(),
            path,
            folder: self.inventory.folder.clone(),
            home: self.inventory.home.clone(),
            only: self.only.clone(),
            from: self.from.clone(),
            yes: false,
            approve: Vec::new(),
            artifacts: Some(run_folder.join("artifacts").to_string_lossy().into_owned()),
            key_id: None,
            earlier: self.inputs.earlier.clone(),
        }
    }
}

/// A folder for what has to lie somewhere in a run that is not kept, such as copies out of pods: for the user alone, and gone with this.
pub(crate) struct Scratch(PathBuf);

impl Scratch {
    pub(crate) fn new() -> Self {
        use std::os::unix::fs::DirBuilderExt as _;
        let path = std::env::temp_dir().join(format!("runbook-{:016x}", rand::random::<u64>()));
        // Most plans need no folder. One that does says why there is none.
        let _ = std::fs::DirBuilder::new().mode(0o700).create(&path);
        Self(path)
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use serde_json::json;

    use super::*;

    #[test]
    fn the_folder_of_a_plan_is_private_and_goes_with_it() {
        let scratch = Scratch::new();
        let path = scratch.path().to_owned();
        let mode = path.metadata().expect("it was made").permissions().mode();
        assert_eq!(mode & 0o777, 0o700, "{}", path.display());
        std::fs::create_dir(path.join("artifacts")).expect("it can be written to");
        std::fs::write(path.join("artifacts/dump"), "data").expect("it can be written to");
        drop(scratch);
        assert!(!path.exists(), "{}", path.display());
    }

    #[test]
    fn a_login_names_its_secrets_in_many_ways() {
        let uses = |password: &str| speaks_of(&json!([{ "name": "h1", "vars": { "a": [password] } }]), "pw");
        for password in
            ["{{ inputs.pw }}", "{{ inputs['pw'] }}", "a{{ inputs [\"pw\"] | trim }}b", "{{ inputs[item] }}"]
        {
            assert!(uses(password), "{password}");
        }
        for password in ["", "inputs.pw", "{{ inputs.pw2 }}", "{{ vars.pw }}", "{{ inputs.other }}"] {
            assert!(!uses(password), "{password}");
        }
    }

    #[test]
    fn a_secret_of_a_step_is_none_of_a_login() {
        let folder = tempfile::tempdir().expect("a folder");
        let file = folder.path().join("runbook.toml");
        let input = |name: &str| format!("[inputs.{name}]\ntype = \"secret\"\nfrom = {{ prompt = \"{name}\" }}\n");
        let inputs: String = ["pw", "pw2", "root"].map(input).concat();
        let text = r#"[vars]
sudo = "{{ inputs.root }}"
[hosts.nas]
address = "nas.lan"
password = "{{ inputs['pw'] }}"
become = { method = "sudo", password = "{{ vars.sudo }}" }
[[step]]
id = "db"
uses = "core/file"
on = "nas"
with = { path = "/etc/db", content = "{{ inputs.pw2 }}", mode = "0600" }
"#;
        std::fs::write(&file, format!("schema = 1\nname = \"x\"\n{inputs}{text}")).expect("it is ours");
        let runbook = load(&file, ReadOp::No).expect("it has no mistakes").runbook;
        let logins = secrets_of_logins(&runbook).expect("it can be told");
        assert_eq!(logins.iter().collect::<Vec<_>>(), ["pw", "root"]);
    }
}

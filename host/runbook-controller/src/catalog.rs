//! The plugins that a runbook can use: standard plugins, and those from files and packs.

mod former_names;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use runbook_engine::options::Actions;
use runbook_language::diagnostic::name_help;
use runbook_language::parse::{Mentions, PackMention};
use runbook_language::plan::{Runbook, Uses};
use runbook_model::consent::Consent;
use runbook_model::event::PluginPin;
use runbook_model::manifest::{Action, FormerName, Manifest};
use runbook_model::pack_source::PackSource;
use runbook_packs::MAX_COMPONENT;
use runbook_packs::lock::LOCK;
use runbook_packs::pack::Pack;
use runbook_plugins::embedded::StandardPlugin;
use runbook_plugins::{Host, Loaded, Options};
use runbook_traits::plugin::Plugins;

use self::former_names::{FormerNames, Redirect, TableRow, standard_table};
use crate::dirs;
use crate::error::ControllerError;
use crate::frontend::Frontend;
use crate::standard;
use crate::steps::walk;
use crate::third_party::{self, PluginLock};

/// A set of plugins that are loaded, but not necessarily compiled yet.
pub struct Catalog {
    host: Host,
    plugins: BTreeMap<String, Arc<Loaded>>,
    /// The former names of the plugins' actions.
    former: FormerNames,
    /// The origins of the third-party plugins.
    origins: BTreeMap<String, PluginOrigin>,
    /// The source and content of each pack, by its name in the runbook.
    packs: BTreeMap<String, (String, Pack)>,
    /// The runbook's lock file. `None` if it has no third-party plugins or packs.
    lock_file: Option<PluginLock>,
    /// True once the user is known to have granted what the third-party plugins ask for.
    consented: bool,
}

/// The origin of a third-party plugin.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum PluginOrigin {
    /// A component file, with its path relative to the runbook's folder.
    File(String),
    /// A pack.
    Pack {
        /// The name that the runbook gives the pack.
        pack: String,
        /// The plugin's name in the pack, if the runbook renames it.
        original_name: Option<String>,
    },
}

impl Catalog {
    /// Loads all standard plugins.
    pub fn standard(frontend: &Frontend) -> Result<Self, ControllerError> {
        let of_former_names = former_names::parse_table(standard_table())?.into_iter().map(|row| row.old.0);
        let plugins = standard::all().iter().map(|plugin| plugin.name.to_owned()).chain(of_former_names).collect();
        let mut catalog = Self::empty(frontend)?;
        catalog.add_standard(&Mentions { plugins, ..Mentions::default() })?;
        Ok(catalog)
    }

    /// Adds the standard plugins that are mentioned, unless the catalog already has a plugin of that name. Then adds
    /// the former names of all plugins, so this comes last.
    fn add_standard(&mut self, mentions: &Mentions) -> Result<(), ControllerError> {
        self.add_standard_with(mentions, standard_table())
    }

    fn add_standard_with(&mut self, mentions: &Mentions, table: &str) -> Result<(), ControllerError> {
        for plugin in mentions.plugins.iter().filter_map(|name| standard::find(name)) {
            self.add_own(plugin)?;
        }
        for row in former_names::parse_table(table)? {
            if mentions.plugins.contains(&row.old.0) && !self.is_third_party(&row.old.0) {
                self.add_table_row(row)?;
            }
        }
        self.add_former_names_of_manifests();
        Ok(())
    }

    /// Adds a standard plugin, unless the catalog already has a plugin of that name.
    fn add_own(&mut self, plugin: &StandardPlugin) -> Result<(), ControllerError> {
        if !self.plugins.contains_key(plugin.name) {
            let loaded = self.host.load_own(plugin.name, plugin.own).map_err(ControllerError::internal)?;
            self.plugins.insert(plugin.name.to_owned(), loaded);
        }
        Ok(())
    }

    /// Adds the former name of a standard action, and loads the plugin that has the action now.
    fn add_table_row(&mut self, TableRow { old, new, former }: TableRow) -> Result<(), ControllerError> {
        let wrong = |why: String| ControllerError::internal(format!("the table of former names: {why}"));
        let missing = || wrong(format!("there is no action {}", former.now));
        let plugin = standard::find(&new.0).ok_or_else(missing)?;
        self.add_own(plugin)?;
        // If a third-party plugin has the same name, the standard one is loaded under a name that no runbook can use.
        let name = if self.is_third_party(plugin.name) { format!("{} (standard)", plugin.name) } else { new.0 };
        let loaded = self.host.load_own_as(&name, plugin.name, plugin.own).map_err(ControllerError::internal)?;
        let present = loaded.manifest.action(&new.1).ok_or_else(missing)?;

        let manifest = self.plugins.get(&old.0).map(|loaded| &loaded.manifest);
        if manifest.is_some_and(|manifest| manifest.action(&old.1).is_some()) {
            return Err(wrong(format!("{}/{} still exists", old.0, old.1)));
        }
        self.former.add(old, manifest, present, Redirect { plugin: name, action: new.1, former, is_standard: true });
        Ok(())
    }

    /// Adds the former names that plugins declare for their own actions.
    fn add_former_names_of_manifests(&mut self) {
        for (plugin, Loaded { manifest, .. }) in self.plugins.iter().map(|(name, loaded)| (name, loaded.as_ref())) {
            for (name, former) in &manifest.former_names {
                let Some(present) = manifest.action(&former.now) else { continue };
                let redirect = Redirect {
                    plugin: plugin.clone(),
                    action: present.name.clone(),
                    former: FormerName { now: format!("{plugin}/{}", present.name), with: former.with.clone() },
                    is_standard: false,
                };
                self.former.add((plugin.clone(), name.clone()), Some(manifest), present, redirect);
            }
        }
    }

    /// True if the name refers to a loaded plugin that isn't a standard plugin.
    pub(crate) fn is_third_party(&self, name: &str) -> bool {
        self.plugins.contains_key(name) && !self.is_standard(name)
    }

    /// True if the name refers to a standard plugin, and not to a third-party plugin that replaces it.
    fn is_standard(&self, name: &str) -> bool {
        let other = |own: &StandardPlugin| self.plugins.get(name).is_some_and(|used| used.sha256 != own.own.sha256);
        standard::find(name).is_some_and(|own| !other(own))
    }

    /// Creates a catalog without plugins.
    pub(crate) fn empty(frontend: &Frontend) -> Result<Self, ControllerError> {
        let cache_dir = dirs::plugin_cache().ok();
        let memory_of_all = memory_of_all()?;
        let compiling = frontend.on_slow_compile;
        let compile_timeout = compile_timeout()?;
        let options = Options { cache_dir, memory_of_all, compiling, compile_timeout, ..Options::default() };
        let host = Host::new(options).map_err(ControllerError::internal)?;
        let (plugins, former, origins, packs) = Default::default();
        Ok(Self { host, plugins, former, origins, packs, lock_file: None, consented: false })
    }

    /// Loads the plugins for a project's test cases or cassettes. Those reach no real target, so no lock is needed.
    pub(crate) fn of_project(mentions: &Mentions, frontend: &Frontend) -> Result<Self, ControllerError> {
        let mut catalog = Self::empty(frontend)?;
        catalog.add_files(mentions)?;
        catalog.add_standard(mentions)?;
        catalog.consented = true;
        Ok(catalog)
    }

    /// Compiles plugins and checks their imports and exports. All failures are reported together, before any step runs.
    pub(crate) async fn prepare(&self, names: &BTreeSet<String>) -> Result<(), ControllerError> {
        let mut refused = Vec::new();
        for name in names {
            if let Err(error) = self.host.prepare(name).await {
                refused.push(ControllerError::refused(format!("`{name}`: {error}")));
            }
        }
        ControllerError::together("plugins are refused", refused).map_or(Ok(()), Err)
    }

    /// Loads the plugins for a runbook inside a pack: the standard plugins that it mentions, and those of the pack.
    pub(crate) fn of_pack(mentions: &Mentions, pack: &Pack, frontend: &Frontend) -> Result<Self, ControllerError> {
        let mut catalog = Self::empty(frontend)?;
        let is_this_pack = |mention: &&PackMention| match PackSource::parse(&mention.source) {
            Ok(PackSource::Stored(reference)) => reference.is_of(&pack.config.name),
            Ok(PackSource::Path(_)) | Err(_) => false,
        };
        match mentions.packs.iter().find(is_this_pack) {
            Some(mention) => catalog.add_pack(mention, pack)?,
            None => catalog.add_pack(&PackMention { name: "pack".to_owned(), ..PackMention::default() }, pack)?,
        }
        catalog.add_standard(mentions)?;
        Ok(catalog)
    }

    /// Loads the plugins that the runbook at this path mentions. Other standard plugins are only known by name.
    ///
    /// Third-party plugins are only read here. [`crate::consent`] decides whether they may run.
    pub(crate) fn of(mentions: &Mentions, runbook: &Path, frontend: &Frontend) -> Result<Self, ControllerError> {
        let mut catalog = Self::empty(frontend)?;
        if mentions.components.is_empty() && mentions.packs.is_empty() {
            catalog.add_standard(mentions)?;
            return Ok(catalog);
        }

        let lock_file = PluginLock::of(runbook)?;
        let missing = mentions.components.iter().filter(|component| !Path::new(&component.path).exists());
        let missing = missing.filter_map(|component| {
            let locked = lock_file.lock.plugin(&lock_file.runbook, &component.name)?;
            let (name, path, version) = (&component.name, &component.path, &locked.version);
            let error = ControllerError::refused(format!(
                "plugin `{name}`: {path} is missing; {LOCK} has its version {version}"
            ));
            Some(error.hint("build it with `runbook plugin build`, or copy it from where the runbook is from"))
        });
        if let Some(error) = ControllerError::together("plugins are missing", missing.collect()) {
            return Err(error);
        }

        catalog.add_files(mentions)?;
        for component in &mentions.components {
            let path = third_party::path_for_lock(runbook, &component.path);
            catalog.origins.insert(component.name.clone(), PluginOrigin::File(path));
        }
        for mention in &mentions.packs {
            let pack = third_party::read_pack(mention, &lock_file)?;
            catalog.add_pack(mention, &pack)?;
            catalog.packs.insert(mention.name.clone(), (third_party::source_for_lock(runbook, &mention.source), pack));
        }
        catalog.add_standard(mentions)?;
        catalog.lock_file = Some(lock_file);
        Ok(catalog)
    }

    /// Adds the plugins of a pack, under the names that the runbook gives them.
    fn add_pack(&mut self, mention: &PackMention, pack: &Pack) -> Result<(), ControllerError> {
        let plugins = || pack.config.plugins.iter().map(|plugin| plugin.name.as_str());
        if let Some(original_name) = mention.rename.keys().find(|name| !plugins().any(|plugin| plugin == *name)) {
            let error = ControllerError::invalid(format!(
                "the pack `{}` brings no plugin `{original_name}` to rename",
                mention.name
            ));
            return Err(match name_help(original_name, "plugins of the pack", plugins()) {
                Some(help) => error.hint(help),
                None => error,
            });
        }

        for original_name in plugins() {
            let (name, other) = (mention.name_of(original_name), format!("{}-{original_name}", mention.name));
            if standard::is_reserved(name) || self.plugins.contains_key(name) {
                let refused = match self.origin(name) {
                    Some(PluginOrigin::Pack { pack, .. }) => {
                        format!("the packs `{pack}` and `{}` both bring a plugin `{name}`", mention.name)
                    }
                    Some(PluginOrigin::File(path)) => {
                        format!("the pack `{}` brings a plugin `{name}`, and {path} is called so, too", mention.name)
                    }
                    None => format!("the pack `{}` brings a plugin `{name}`, as the program does", mention.name),
                };
                return Err(ControllerError::refused(refused).hint(format!(
                    "under [packs], give it a name of its own: {} = {{ source = \"{}\", rename = {{ {original_name} = \
                     \"{other}\" }} }}",
                    mention.name, mention.source
                )));
            }

            let bytes = pack.component(original_name).unwrap_or_default().to_vec();
            let loaded = self.host.load_as(name, original_name, bytes);
            let loaded =
                loaded.map_err(|error| ControllerError::refused(format!("the pack `{}`: {error}", mention.name)))?;
            self.plugins.insert(name.to_owned(), loaded);
            let origin = PluginOrigin::Pack {
                pack: mention.name.clone(),
                original_name: (name != original_name).then(|| original_name.to_owned()),
            };
            self.origins.insert(name.to_owned(), origin);
        }
        Ok(())
    }

    /// Adds the plugins from component files, and reports all failures together.
    fn add_files(&mut self, mentions: &Mentions) -> Result<(), ControllerError> {
        let components = mentions.components.iter();
        let refused = components.filter_map(|c| self.add_file(&c.name, Path::new(&c.path)).err()).collect();
        ControllerError::together("plugins are refused", refused).map_or(Ok(()), Err)
    }

    /// Adds a plugin from a component file, under the name that the runbook gives it.
    fn add_file(&mut self, name: &str, path: &Path) -> Result<(), ControllerError> {
        if standard::is_reserved(name) {
            return Err(ControllerError::refused(format!("a plugin of the program is called `{name}`, too"))
                .hint(format!("{} must be built with another name", path.display())));
        }
        let bytes = runbook_packs::read_file(path, MAX_COMPONENT).map_err(|error| {
            ControllerError::refused(format!("plugin `{name}`: {}: {error}", path.display()))
                .hint("paths under [plugins] are relative to the runbook's folder")
        })?;
        let loaded = self.host.load(name, bytes);
        let loaded = loaded.map_err(|error| ControllerError::refused(format!("{}: {error}", path.display())))?;
        self.plugins.insert(name.to_owned(), loaded);
        Ok(())
    }

    /// Returns the runbook's lock file, or `None` if it has only standard plugins.
    pub(crate) fn lock_file(&self) -> Option<&PluginLock> {
        self.lock_file.as_ref()
    }

    /// Returns the origin of a plugin, or `None` for a standard plugin.
    pub(crate) fn origin(&self, plugin: &str) -> Option<&PluginOrigin> {
        self.origins.get(plugin)
    }

    /// Returns the source and content of a pack, by its name in the runbook.
    pub(crate) fn pack(&self, name: &str) -> Option<&(String, Pack)> {
        self.packs.get(name)
    }

    /// Returns the packs that the runbook names.
    pub(crate) fn packs(&self) -> impl Iterator<Item = &Pack> {
        self.packs.values().map(|(_, pack)| pack)
    }

    /// Records that the user has granted what the third-party plugins ask for.
    pub(crate) fn consent(&mut self) {
        self.consented = true;
    }

    /// True if the catalog has no plugins.
    pub(crate) fn is_empty(&self) -> bool {
        self.plugins.is_empty()
    }

    /// Returns the WebAssembly host that runs the plugins.
    pub(crate) fn host(&self) -> &Host {
        &self.host
    }

    /// Returns the plugins as the engine calls them, also by the former names of their actions.
    pub(crate) fn plugins(&self) -> Arc<dyn Plugins> {
        self.former.wrap(self.host.plugins())
    }

    /// Returns the names of the plugins that a runbook's steps call. For a former name, that is the present plugin.
    pub(crate) fn plugins_of(&self, runbook: &Runbook) -> BTreeSet<String> {
        let mut used = BTreeSet::new();
        walk(runbook, &mut |step| {
            if let Uses::Action { plugin, action } = &step.uses {
                used.insert(self.former.redirect(plugin, action).map_or(plugin, |redirect| &redirect.plugin).clone());
            }
        });
        used
    }

    /// Finds an action by its present name or a former one.
    pub fn find(&self, plugin: &str, action: &str) -> Option<&Action> {
        self.with_former_names(plugin)?.action(action)
    }

    /// Returns the action that a step uses, or `None` if it uses none.
    pub(crate) fn action_of(&self, uses: &Uses) -> Option<&Action> {
        let Uses::Action { plugin, action } = uses else { return None };
        self.find(plugin, action)
    }

    /// Returns a plugin's manifest with one more action for each former name.
    fn with_former_names(&self, plugin: &str) -> Option<&Manifest> {
        self.former.manifests().get(plugin).or_else(|| self.plugins.get(plugin).map(|loaded| &loaded.manifest))
    }

    /// Returns the present `plugin/action` and the defaults of a former name, or `None` for any other name.
    pub fn former_name(&self, plugin: &str, action: &str) -> Option<&FormerName> {
        self.former.redirect(plugin, action).map(|redirect| &redirect.former)
    }

    /// Returns the manifests of all plugins with their former names, whose summaries point to the present ones.
    pub fn manifests_for_editors(&self) -> Vec<Manifest> {
        let names: BTreeSet<&String> = self.plugins.keys().chain(self.former.manifests().keys()).collect();
        let mut manifests: Vec<Manifest> = names.iter().filter_map(|it| self.with_former_names(it)).cloned().collect();
        for manifest in &mut manifests {
            for action in &mut manifest.actions {
                if let Some(former) = self.former_name(&manifest.name, &action.name) {
                    action.summary = format!("The former name of {}.", former.now);
                }
            }
        }
        manifests
    }

    /// Returns the version and digest by which the journal pins a plugin.
    pub(crate) fn pin(&self, name: &str) -> Option<PluginPin> {
        let loaded = self.plugins.get(name)?;
        Some(PluginPin {
            name: name.to_owned(),
            version: loaded.manifest.version.clone(),
            sha256: loaded.sha256.clone(),
        })
    }

    /// Returns the manifest, digest and imports of a plugin.
    pub fn loaded(&self, name: &str) -> Option<&Loaded> {
        self.plugins.get(name).map(Arc::as_ref)
    }

    /// Returns the manifests of all plugins.
    pub fn manifests(&self) -> impl Iterator<Item = &Manifest> {
        self.plugins.values().map(|loaded| &loaded.manifest)
    }

    /// Returns the names of all plugins.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.plugins.keys().map(String::as_str)
    }
}

/// Reads the limit on the total memory of all running plugins from the environment.
fn memory_of_all() -> Result<Option<usize>, ControllerError> {
    const NAME: &str = "RUNBOOK_PLUGIN_MEMORY";
    let Some(text) = std::env::var_os(NAME) else { return Ok(None) };
    let text = text.to_string_lossy();
    let bytes = runbook_model::size::parse(&text)
        .map_err(|why| ControllerError::usage(format!("{NAME}: {text:?} {why}")).hint("write a size such as 512MiB"))?;
    Ok(Some(usize::try_from(bytes).unwrap_or(usize::MAX)))
}

/// Returns the time that the user allows for compiling a third-party plugin, if it isn't the default.
pub(crate) fn compile_timeout() -> Result<Option<std::time::Duration>, ControllerError> {
    const NAME: &str = "RUNBOOK_PLUGIN_COMPILE_TIMEOUT";
    let Some(text) = std::env::var_os(NAME) else { return Ok(None) };
    let text = text.to_string_lossy();
    runbook_model::duration::parse(&text).map(|millis| Some(std::time::Duration::from_millis(millis))).map_err(|_| {
        ControllerError::usage(format!("{NAME}: {text:?} is not a duration")).hint("write a duration such as 2h")
    })
}

impl Actions for Catalog {
    fn action(&self, plugin: &str, action: &str) -> Option<(&Action, Consent)> {
        let is_in_table = self.former.redirect(plugin, action).is_some_and(|redirect| redirect.is_standard);
        let consent = match (is_in_table || self.is_standard(plugin), self.consented) {
            (true, _) => Consent::Implied,
            (false, true) => Consent::Granted,
            (false, false) => Consent::Missing,
        };
        Some((self.find(plugin, action)?, consent))
    }
}

impl runbook_language::parse::Catalog for Catalog {
    fn manifest(&self, plugin: &str) -> Option<&Manifest> {
        self.with_former_names(plugin)
    }

    fn names(&self) -> Vec<String> {
        let standard = standard::all().iter().map(|plugin| plugin.name);
        let names: BTreeSet<&str> = standard.chain(self.plugins.keys().map(String::as_str)).collect();
        names.into_iter().map(str::to_owned).collect()
    }

    fn is_builtin(&self, plugin: &str) -> bool {
        standard::is_reserved(plugin)
    }
}

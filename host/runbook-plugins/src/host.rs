//! [`Host`], the set of loaded plugins. This file loads them, [`prepare`] compiles them, and [`invoke`] calls them.

mod compile_wait;
mod invoke;
mod prepare;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, OnceLock, PoisonError, RwLock};
use std::time::Duration;

use runbook_model::manifest::Manifest;
use runbook_packs::{Component, ReadError, Schema, SchemaError};
use runbook_traits::plugin::{PluginError, Plugins};
use tokio::sync::OnceCell;
use wasmtime::component::Linker;
use wasmtime::{Engine, InstanceAllocationStrategy};

use self::compile_wait::CompileWait;
use crate::bindings::PluginPre;
use crate::engine::PluginThreads;
use crate::limits::Limits;
use crate::load::Cache;
use crate::own::{Own, Source};
use crate::pool::{self, MemoryPool};
use crate::preflight;
use crate::slots::Slots;
use crate::state::State;

/// The settings of a [`Host`].
#[derive(Debug, Clone, Default)]
pub struct Options {
    /// The user's private folder for compiled plugins, created if it is missing. If it is `None` or unusable, each
    /// process compiles the plugins again.
    pub cache_dir: Option<PathBuf>,
    /// The limits of one call, unless its action asks for others.
    pub limits: Limits,
    /// The bytes of linear memory that all running plugins may use together. The default is half of the memory that is
    /// available to this process, and at least 256 MiB.
    pub memory_of_all: Option<usize>,
    /// Called with a plugin's name and the time so far, when it has been compiling for a second, and then every half
    /// minute. The time is zero in the first call. It should tell the user, and return at once.
    pub compiling: Option<fn(&str, Duration)>,
    /// The time that a third-party plugin may take to compile. The default is 30 minutes.
    pub compile_timeout: Option<Duration>,
}

/// An error that prevents any plugin from running.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The wasmtime engine can't be created.
    #[error("the WebAssembly engine does not start: {0}")]
    Engine(String),
    /// The plugin threads can't be started.
    #[error("threads for plugins cannot be started: {0}")]
    Threads(#[from] std::io::Error),
}

/// The reason why a component isn't accepted as a plugin.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// The component isn't a plugin.
    #[error("`{name}` is not a plugin: {error}")]
    Read {
        /// The requested name.
        name: String,
        /// The reason.
        error: ReadError,
    },
    /// The manifest gives the plugin another name.
    #[error("`{name}` calls itself `{itself}` in its manifest")]
    Name {
        /// The requested name.
        name: String,
        /// The name in the manifest.
        itself: String,
    },
    /// A different component is already loaded under this name.
    #[error("there are two different plugins named `{0}`")]
    Twice(String),
    /// The plugin imports something that isn't offered, or lacks an export.
    #[error("`{name}` does not fit this version of runbook: {message}")]
    Unfit {
        /// The requested name.
        name: String,
        /// The interfaces that it needs, and those that are offered.
        message: String,
    },
    /// The plugin asks for limits above the ceilings.
    #[error("`{name}` wants to use too much: {}", .wants.join("; "))]
    Greedy {
        /// The requested name.
        name: String,
        /// The excessive limits, each with its action.
        wants: Vec<String>,
    },
}

/// The facts about a plugin that are known without running it.
#[derive(Debug, Clone, PartialEq)]
pub struct Loaded {
    /// The plugin's manifest.
    pub manifest: Manifest,
    /// The SHA-256 of the component in lower-case hex.
    pub sha256: String,
    /// The imported interfaces. The plugin can reach nothing else.
    pub imports: Vec<String>,
}

/// The loaded plugins of the program. Clones share them.
#[derive(Clone)]
pub struct Host(Arc<Inner>);

struct Inner {
    engine: Engine,
    linker: Linker<State>,
    /// The pooling engine. It is created when the first plugin has been called often enough.
    slots: OnceLock<wasmtime::Result<Slots>>,
    cache: Option<Cache>,
    limits: Limits,
    pool: Arc<MemoryPool>,
    compile_wait: CompileWait,
    threads: PluginThreads,
    /// Counts the running plugins: each holds a clone, so the strong count is their number plus one.
    running: Arc<()>,
    plugins: RwLock<BTreeMap<String, Arc<PluginEntry>>>,
}

struct PluginEntry {
    loaded: Arc<Loaded>,
    /// The limits of one call, by action.
    limits: BTreeMap<String, Limits>,
    manifest_json: String,
    source: Source,
    /// The compiled and linked plugin, from its first use on.
    ready: OnceCell<PluginPre<State>>,
    /// The plugin linked for the pooling engine.
    in_slots: OnceLock<PluginPre<State>>,
    calls: AtomicUsize,
    /// The output schemas by action. Each is compiled when its action first returns outputs.
    outputs: BTreeMap<String, OnceLock<Result<Schema, SchemaError>>>,
}

impl Host {
    /// Starts a host without plugins. An unusable cache only causes a warning.
    ///
    /// # Errors
    ///
    /// Fails if the engine or its threads don't start.
    pub fn new(options: Options) -> Result<Self, StartError> {
        let engine = crate::engine::start(InstanceAllocationStrategy::OnDemand)
            .map_err(|error| StartError::Engine(format!("{error:#}")))?;
        let linker = preflight::linker(&engine).map_err(|error| StartError::Engine(format!("{error:#}")))?;
        let cache = options.cache_dir.and_then(|dir| {
            let shown = dir.display().to_string();
            Cache::open(dir).inspect_err(|error| tracing::warn!("compiled plugins are not kept: {shown}: {error}")).ok()
        });
        let threads = PluginThreads::start()?;
        let plugins = RwLock::default();
        let Options { limits, compiling, compile_timeout, .. } = options;
        let pool = Arc::new(MemoryPool::new(options.memory_of_all.unwrap_or_else(pool::default_budget)));
        Ok(Self(Arc::new(Inner {
            engine,
            linker,
            slots: OnceLock::new(),
            cache,
            limits,
            pool,
            compile_wait: CompileWait::new(compiling, compile_timeout),
            threads,
            running: Arc::default(),
            plugins,
        })))
    }

    /// Registers a component as the plugin `name`. It reads the manifest, and checks the names and versions of the
    /// imports, but compiles and runs nothing. Loading the same component again has no effect.
    ///
    /// # Errors
    ///
    /// Fails if the component isn't a plugin, has another name, or is incompatible.
    pub fn load(&self, name: &str, bytes: impl Into<Cow<'static, [u8]>>) -> Result<Arc<Loaded>, LoadError> {
        self.load_as(name, name, bytes)
    }

    /// Like [`Host::load`], but registers the plugin `itself` under the alias `name`. The loaded manifest has the alias
    /// too.
    ///
    /// # Errors
    ///
    /// Fails if the component isn't a plugin, has another name, or is incompatible.
    pub fn load_as(
        &self,
        name: &str,
        itself: &str,
        bytes: impl Into<Cow<'static, [u8]>>,
    ) -> Result<Arc<Loaded>, LoadError> {
        let bytes = bytes.into();
        let read = runbook_packs::read(&bytes);
        self.register(name.to_owned(), itself, Source::Given(bytes), read)
    }

    /// Like [`Host::load`], for a plugin that is built into the program. Its digest comes from the build, and its
    /// manifest isn't checked again, because a test does that.
    ///
    /// # Errors
    ///
    /// Fails if the component isn't a plugin, has another name, or is incompatible.
    pub fn load_own(&self, name: &str, own: Own) -> Result<Arc<Loaded>, LoadError> {
        self.load_own_as(name, name, own)
    }

    /// Like [`Host::load_own`], but registers the plugin `itself` under the alias `name`.
    ///
    /// # Errors
    ///
    /// Fails if the component isn't a plugin, has another name, or is incompatible.
    pub fn load_own_as(&self, name: &str, itself: &str, own: Own) -> Result<Arc<Loaded>, LoadError> {
        let read = runbook_packs::read_own(own.outline, own.sha256.to_owned());
        self.register(name.to_owned(), itself, Source::Own(own), read)
    }

    fn register(
        &self,
        name: String,
        itself: &str,
        source: Source,
        read: Result<Component, ReadError>,
    ) -> Result<Arc<Loaded>, LoadError> {
        let mut component = match read {
            Ok(component) => component,
            Err(error) => return Err(LoadError::Read { name, error }),
        };
        if component.manifest.name != itself {
            return Err(LoadError::Name { name: itself.to_owned(), itself: component.manifest.name });
        }

        component.manifest.name.clone_from(&name);
        if let Err(mismatch) = preflight::names(&component) {
            return Err(LoadError::Unfit { name, message: mismatch.to_string() });
        }
        let limits =
            self.limits(&component.manifest).map_err(|wants| LoadError::Greedy { name: name.clone(), wants })?;
        let (manifest, imports) = (component.manifest, component.imports);
        let loaded = Arc::new(Loaded { manifest, sha256: component.sha256, imports });
        let mut plugins = self.0.plugins.write().unwrap_or_else(PoisonError::into_inner);
        match plugins.get(&name) {
            Some(entry) if entry.loaded.sha256 != loaded.sha256 => return Err(LoadError::Twice(name)),
            Some(_) => {}
            None => {
                let actions = loaded.manifest.actions.iter();
                let entry = PluginEntry {
                    outputs: actions.map(|action| (action.name.clone(), OnceLock::new())).collect(),
                    loaded: Arc::clone(&loaded),
                    limits,
                    manifest_json: component.manifest_json,
                    source,
                    ready: OnceCell::new(),
                    in_slots: OnceLock::new(),
                    calls: AtomicUsize::new(0),
                };
                plugins.insert(name, Arc::new(entry));
            }
        }
        Ok(loaded)
    }

    /// Returns the limits of each action, or a description of every limit that exceeds its ceiling.
    fn limits(&self, manifest: &Manifest) -> Result<BTreeMap<String, Limits>, Vec<String>> {
        let (mut limits, mut wants) = (BTreeMap::new(), Vec::new());
        for action in &manifest.actions {
            match self.0.limits.wanted(&action.limits) {
                Ok(given) => drop(limits.insert(action.name.clone(), given)),
                Err(over) => wants.extend(over.into_iter().map(|over| format!("action `{}`: {over}", action.name))),
            }
        }
        if wants.is_empty() { Ok(limits) } else { Err(wants) }
    }

    /// Compiles a plugin or loads it from the cache. It checks the types of its imports and exports, and compares the
    /// result of `describe` with its manifest. Call it for all plugins of a runbook before the first step; otherwise
    /// the first call does this work.
    ///
    /// # Errors
    ///
    /// Fails with [`PluginError::Unfit`] if the plugin is incompatible, with [`PluginError::Limit`] if it takes too
    /// long to compile, or with the error of `describe`.
    pub async fn prepare(&self, name: &str) -> Result<(), PluginError> {
        let entry = self.entry(name)?;
        self.ready(&entry).await.map(drop)
    }

    /// Returns this host as the trait object that the engine calls.
    pub fn plugins(&self) -> Arc<dyn Plugins> {
        Arc::new(self.clone())
    }

    fn entry(&self, name: &str) -> Result<Arc<PluginEntry>, PluginError> {
        let plugins = self.0.plugins.read().unwrap_or_else(PoisonError::into_inner);
        plugins.get(name).cloned().ok_or_else(|| unfit(format!("there is no plugin named `{name}`")))
    }
}

fn unfit(message: String) -> PluginError {
    PluginError::Unfit { message }
}

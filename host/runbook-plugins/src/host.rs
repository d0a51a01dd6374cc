//! [`Host`], the set of loaded plugins. This file loads them, [`prepare`] compiles them, and [`invoke`] calls them.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, PoisonError, RwLock};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use futures::FutureExt as _;
use runbook_model::call::{Call, Level, Note, Request, Target};
use runbook_model::manifest::Manifest;
use runbook_packs::{Component, ReadError, Schema};
use runbook_traits::plugin::{Broker, PluginCall, PluginError, Plugins};
use serde_json::Value;
use tokio::runtime::Handle;
use tokio::sync::OnceCell;
use tokio::time::{timeout, timeout_at};
use tokio_util::task::AbortOnDropHandle;
use wasmtime::component::Linker;
use wasmtime::{Engine, InstanceAllocationStrategy};

use crate::bindings::PluginPre;
use crate::call::{self, Guest, Question, Reply, Visit};
use crate::convert;
use crate::engine::GuestThreads;
use crate::limits::Limits;
use crate::load::{self, Cache, Code};
use crate::output::Output;
use crate::own::{Own, Source};
use crate::pool::{self, Pool};
use crate::preflight::{self, NoRoad};
use crate::slots::{self, Slots};
use crate::state::{State, Waiting};

/// The timeout of `describe`. It only returns a constant; most of the time is for starting an interpreter.
const DESCRIBE: Duration = Duration::from_secs(10);

/// The timeout for compiling. The largest interpreter takes a tenth of it. The compiler can't be stopped, and runs on
/// until the process ends.
const COMPILE: Duration = Duration::from_secs(3 * 60);

/// The user is told about a compilation that takes longer than this.
const PATIENCE: Duration = Duration::from_secs(1);

/// The maximum lines of a plugin's output that go into the journal.
const LOGGED_LINES: usize = 200;

/// The timeout for writing those lines to the journal.
const LOGGING: Duration = Duration::from_secs(5);

/// The maximum number of problems that `verify` can report.
const MAX_WRONG: usize = 100;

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
    /// Called with the name of a plugin that takes more than a second to compile. It should tell the user, and return
    /// at once.
    pub compiling: Option<fn(&str)>,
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
    pool: Arc<Pool>,
    compiling: Option<fn(&str)>,
    threads: GuestThreads,
    /// Counts the running plugins: each holds a clone, so the strong count is their number plus one.
    at_work: Arc<()>,
    plugins: RwLock<BTreeMap<String, Arc<Entry>>>,
}

struct Entry {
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
    outputs: BTreeMap<String, OnceLock<Result<Schema, String>>>,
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
        let threads = GuestThreads::start()?;
        let plugins = RwLock::default();
        let Options { limits, compiling, .. } = options;
        let pool = Arc::new(Pool::new(options.memory_of_all.unwrap_or_else(pool::sensible)));
        Ok(Self(Arc::new(Inner {
            engine,
            linker,
            slots: OnceLock::new(),
            cache,
            limits,
            pool,
            compiling,
            threads,
            at_work: Arc::default(),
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
        self.take(name.to_owned(), itself, Source::Given(bytes), read)
    }

    /// Like [`Host::load`], for a plugin that is built into the program. Its digest comes from the build, and its
    /// manifest isn't checked again, because a test does that.
    ///
    /// # Errors
    ///
    /// Fails if the component isn't a plugin, has another name, or is incompatible.
    pub fn load_own(&self, name: &str, own: Own) -> Result<Arc<Loaded>, LoadError> {
        let read = runbook_packs::read_own(own.outline, own.sha256.to_owned());
        self.take(name.to_owned(), name, Source::Own(own), read)
    }

    fn take(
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
        if let Err(message) = preflight::names(&component) {
            return Err(LoadError::Unfit { name, message });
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
                let entry = Entry {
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
    /// Fails with [`PluginError::Unfit`] if the plugin is incompatible, or with the error of `describe`.
    pub async fn prepare(&self, name: &str) -> Result<(), PluginError> {
        let entry = self.entry(name)?;
        self.ready(&entry).await.map(drop)
    }

    /// Returns this host as the trait object that the engine calls.
    pub fn plugins(&self) -> Arc<dyn Plugins> {
        Arc::new(self.clone())
    }

    fn entry(&self, name: &str) -> Result<Arc<Entry>, PluginError> {
        let plugins = self.0.plugins.read().unwrap_or_else(PoisonError::into_inner);
        plugins.get(name).cloned().ok_or_else(|| unfit(format!("there is no plugin named `{name}`")))
    }

    async fn ready<'a>(&self, entry: &'a Arc<Entry>) -> Result<&'a PluginPre<State>, PluginError> {
        entry.ready.get_or_try_init(|| self.make_ready(entry)).await
    }

    async fn make_ready(&self, entry: &Arc<Entry>) -> Result<PluginPre<State>, PluginError> {
        let (inner, compiled) = (Arc::clone(&self.0), Arc::clone(entry));
        let mut work = tokio::task::spawn_blocking(move || {
            let code = load::load(&inner.engine, inner.cache.as_ref(), &compiled.loaded.sha256, &compiled.source)?;
            let (component, new) = match code {
                Code::Kept(component) => (component, None),
                Code::New(component) => (component.clone(), Some(component)),
            };
            preflight::types(&inner.linker, &component, &compiled.loaded.imports).map(|pre| (pre, new))
        });
        let done = match timeout(PATIENCE, &mut work).await {
            Ok(done) => done,
            Err(_) => {
                if let Some(say) = self.0.compiling {
                    say(&entry.loaded.manifest.name);
                }
                timeout(COMPILE, work)
                    .await
                    .map_err(|_| unfit(format!("compiling it takes longer than {} s", COMPILE.as_secs())))?
            }
        };
        let (pre, new) = done
            .map_err(|error| unfit(format!("internal error while compiling it: {error}")))?
            .map_err(|error| unfit(format!("{error:#}")))?;
        if let Some(component) = new {
            self.describes_itself(entry, &pre).await?;
            let (inner, entry) = (Arc::clone(&self.0), Arc::clone(entry));
            let keep = move || {
                if let Some(cache) = &inner.cache {
                    load::keep(&inner.engine, cache, &entry.loaded.sha256, &component);
                }
            };
            // A failure is logged, and isn't fatal.
            let _ = tokio::task::spawn_blocking(keep).await;
        }
        Ok(pre)
    }

    /// Checks that `describe` returns the manifest. The result can't change for the same component, so cached plugins
    /// skip this.
    async fn describes_itself(&self, entry: &Entry, pre: &PluginPre<State>) -> Result<(), PluginError> {
        let deadline = Instant::now() + DESCRIBE;
        // Instantiation needs the same memory for every export, so allow the most that any action may use.
        let memory = entry.limits.values().map(|limits| limits.memory).max().unwrap_or(self.0.limits.memory);
        let limits = Limits { memory, ..self.0.limits.clone() };
        let guest = Guest { pre: pre.clone(), slot: None };
        let (reply, _) = self.visit(entry, guest, limits, Arc::new(NoRoad), deadline, Question::Describe).await;
        let Reply::Json(described) = reply? else {
            return Err(unfit("internal error: it answered another question".to_owned()));
        };
        let json = |text: &str| serde_json::from_str::<Value>(text).ok();
        // Check the length first, because parsed JSON takes many times as much memory.
        let is_short = described.len() <= runbook_packs::MAX_MANIFEST;
        if !is_short || json(&described).is_none_or(|described| json(&entry.manifest_json) != Some(described)) {
            return Err(unfit("what it says of itself (`describe`) is not what its manifest says".to_owned()));
        }
        Ok(())
    }

    /// Makes one call on the plugin threads. Dropping this future stops the plugin.
    ///
    /// A built-in plugin stays on the caller's thread if no other plugin is running, which saves two thread switches.
    async fn visit(
        &self,
        entry: &Entry,
        guest: Guest,
        limits: Limits,
        broker: Arc<dyn Broker>,
        deadline: Instant,
        question: Question,
    ) -> (Result<Reply, PluginError>, Output) {
        let output = Output::default();
        let (pool, home) = (Arc::clone(&self.0.pool), Handle::current());
        let (waiting, cancel) = (Waiting::default(), broker.cancel());
        let visit = Visit {
            guest,
            limits,
            pool,
            broker,
            deadline,
            home,
            output: output.clone(),
            waiting: waiting.clone(),
            question,
        };
        let broke = |message: String| PluginError::Crashed { message };
        let Some(threads) = self.0.threads.handle() else {
            return (Err(broke("internal error: the threads for plugins are gone".to_owned())), output);
        };
        let at_work = Arc::clone(&self.0.at_work);
        let guests = Arc::strong_count(&at_work) - 1;
        let stays = matches!(entry.source, Source::Own(_)) && guests == 1;
        let guest = async {
            if stays {
                let ended = AssertUnwindSafe(Box::pin(visit.run())).catch_unwind().await;
                ended.map_err(|_| "it panicked".to_owned())
            } else {
                AbortOnDropHandle::new(threads.spawn(visit.run())).await.map_err(|error| error.to_string())
            }
        };
        let reply = tokio::select! {
            biased;
            reply = guest => reply.unwrap_or_else(|error| Err(broke(format!("internal error: {error}")))),
            error = call::overdue(deadline, &cancel, &waiting) => Err(error),
        };
        (reply, output)
    }

    /// Returns the plugin for the pooling engine, if it is called often and a slot is free.
    fn in_a_slot(&self, entry: &Entry) -> Option<Guest> {
        if matches!(entry.source, Source::Own(_))
            && entry.calls.fetch_add(1, Ordering::Relaxed) == slots::WORTH_IT
            && let Err(error) = self.load_into_slots(entry)
        {
            tracing::debug!("`{}` runs without slots: {error:#}", entry.loaded.manifest.name);
        }
        let pre = entry.in_slots.get()?;
        let slot = self.0.slots.get()?.as_ref().ok()?.take()?;
        Some(Guest { pre: pre.clone(), slot: Some(slot) })
    }

    /// Maps the cached plugin a second time, for the pooling engine. That takes a few milliseconds; it never compiles.
    fn load_into_slots(&self, entry: &Entry) -> wasmtime::Result<()> {
        let Some(cache) = &self.0.cache else { wasmtime::bail!("there is no cache") };
        let slots = self.0.slots.get_or_init(Slots::reserve);
        let slots = slots.as_ref().map_err(|error| wasmtime::format_err!("{error:#}"))?;
        let Some(component) = cache.get(&slots.engine, &entry.loaded.sha256)? else {
            wasmtime::bail!("it is not in the cache")
        };
        let pre = preflight::types(&slots.linker, &component, &entry.loaded.imports)?;
        entry.in_slots.get_or_init(|| pre);
        tracing::debug!("`{}` runs in slots", entry.loaded.manifest.name);
        Ok(())
    }

    fn limits_of<'a>(&'a self, entry: &'a Entry, action: &str) -> &'a Limits {
        entry.limits.get(action).unwrap_or(&self.0.limits)
    }

    async fn call(&self, call: &PluginCall, entry: &Arc<Entry>, question: Question) -> Result<Reply, PluginError> {
        let deadline = tokio::time::Instant::from_std(call.deadline);
        let ready = timeout_at(deadline, self.ready(entry)).await.map_err(|_| PluginError::Limit {
            limit: "time: the step's time was over while the plugin was compiled".to_owned(),
        })??;
        let limits = self.limits_of(entry, &call.action).clone();
        let guest = self.in_a_slot(entry).unwrap_or_else(|| Guest { pre: ready.clone(), slot: None });
        let (reply, output) = self.visit(entry, guest, limits, Arc::clone(&call.broker), call.deadline, question).await;
        // Log the output of failed calls too. If the journal is broken, that is reported elsewhere.
        let _ = timeout(LOGGING, keep_output(call.broker.as_ref(), &output)).await;
        reply
    }
}

#[async_trait]
impl Plugins for Host {
    async fn converge(&self, call: PluginCall) -> Result<Value, PluginError> {
        let entry = self.entry(&call.plugin)?;
        known_action(&entry, &call.action)?;
        let question = Question::Converge { action: call.action.clone(), inputs: call.inputs.to_string() };
        let Reply::Json(text) = self.call(&call, &entry, question).await? else {
            return Err(bad("it answered another question".to_owned()));
        };
        let most = self.limits_of(&entry, &call.action).outputs;
        if text.len() > most {
            return Err(bad(format!("its outputs are larger than {} KiB", most >> 10)));
        }
        let outputs: Value =
            serde_json::from_str(&text).map_err(|error| bad(format!("its outputs are not JSON: {error}")))?;
        if !outputs.is_object() {
            return Err(bad("its outputs are not a JSON object".to_owned()));
        }
        let wrong = entry.wrong_outputs(&call.action, &outputs).map_err(unfit)?;
        if wrong.is_empty() {
            Ok(outputs)
        } else {
            Err(bad(format!("its outputs are not what its manifest says: {}", wrong.join("; "))))
        }
    }

    async fn verify(&self, call: PluginCall) -> Result<Vec<String>, PluginError> {
        let entry = self.entry(&call.plugin)?;
        known_action(&entry, &call.action)?;
        let question = Question::Verify { action: call.action.clone(), inputs: call.inputs.to_string() };
        let Reply::Wrong(mut wrong) = self.call(&call, &entry, question).await? else {
            return Err(bad("it answered another question".to_owned()));
        };
        let more = wrong.len().saturating_sub(MAX_WRONG);
        wrong.truncate(MAX_WRONG);
        let mut wrong: Vec<String> = wrong.into_iter().map(convert::wrong).collect();
        if more > 0 {
            wrong.push(format!("and {more} more"));
        }
        Ok(wrong)
    }
}

impl Entry {
    /// Checks the outputs of an action against its schema, and returns the violations.
    fn wrong_outputs(&self, action: &str, outputs: &Value) -> Result<Vec<String>, String> {
        let (Some(schema), Some(action)) = (self.outputs.get(action), self.loaded.manifest.action(action)) else {
            return Ok(Vec::new());
        };
        let compile = || Schema::compile(&action.outputs).map_err(|error| error.to_string());
        match schema.get_or_init(compile) {
            Ok(schema) => Ok(schema.violations(outputs)),
            Err(error) => Err(error.clone()),
        }
    }
}

fn known_action(entry: &Entry, action: &str) -> Result<(), PluginError> {
    if entry.loaded.manifest.action(action).is_some() {
        return Ok(());
    }
    Err(unfit(format!("`{}` has no action `{action}`", entry.loaded.manifest.name)))
}

/// Writes a plugin's stdout and stderr to the journal.
async fn keep_output(broker: &dyn Broker, output: &Output) {
    for message in output.last_lines(LOGGED_LINES) {
        let call = Call::Note(Note::Log { level: Level::Debug, message });
        let _ = broker.call(Request { target: Target::Run, call }).await;
    }
}

fn unfit(message: String) -> PluginError {
    PluginError::Unfit { message }
}

fn bad(message: String) -> PluginError {
    PluginError::BadAnswer { message }
}

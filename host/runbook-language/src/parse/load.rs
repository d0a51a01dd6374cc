//! Loads a runbook with its inventory and its includes.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use runbook_model::manifest::Manifest;
use sha2::{Digest as _, Sha256};

use crate::diagnostic::{Diagnostic, Source, has_errors};
use crate::parse::declarations::{Declarations, Outer};
use crate::parse::inventory::{self, Inventory};
use crate::parse::names::Names;
use crate::parse::paths::{join_path, join_source};
use crate::parse::{loops, quorum, rehearse, shared_secrets, steps};
use crate::plan::{Block, Cluster, Host, InputDef, InputFrom, InputType, Quorum, Runbook, Targets};
use crate::syntax::node::{self, Entry, Node, table_to_json, unspanned_option};
use crate::syntax::{self, Reporter, RunbookFile, Spanned};

/// The maximum depth of nested includes.
pub(super) const MAX_DEPTH: usize = 8;

/// The maximum number of includes, over all levels. A file counts each time it is included.
const MAX_INCLUDES: usize = 1000;

/// The maximum total size of included files. A file counts each time it is included.
const MAX_INCLUDED_BYTES: usize = 16 << 20;

/// The number and total size of the files that have been included so far.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct IncludeTotals {
    files: usize,
    bytes: usize,
}

impl IncludeTotals {
    pub(super) fn and(self, text: &str) -> Self {
        Self { files: self.files + 1, bytes: self.bytes + text.len() }
    }

    /// Describes the limit that is exceeded, if any.
    pub(super) fn excess(self) -> Option<String> {
        if self.files > MAX_INCLUDES {
            return Some(format!("a runbook can have at most {MAX_INCLUDES} includes"));
        }
        (self.bytes > MAX_INCLUDED_BYTES)
            .then(|| format!("included runbooks can have at most {} MiB together", MAX_INCLUDED_BYTES >> 20))
    }
}

/// The codes of errors that a syntax error can cause. They are suppressed in a file that has a syntax error.
const FOLLOW_UP_CODES: [&str; 10] = [
    "not-a-list",
    "missing-key",
    "unknown-key",
    "undefined-name",
    "undefined-host",
    "undefined-cluster",
    "undefined-step",
    "missing-input",
    "role",
    "needs-order",
];

/// Reads the files that a runbook names.
pub trait Files {
    /// Reads a file. The path is a result of [`join_path`].
    ///
    /// # Errors
    ///
    /// Fails if the file can't be read. The error's text is shown to the user.
    fn read(&self, path: &str) -> io::Result<String>;

    /// Reads a template file to check it. `None` leaves it unchecked.
    fn read_template(&self, path: &str) -> Option<io::Result<String>> {
        self.read(path).ok().map(Ok)
    }

    /// Checks that a file or folder which a step names exists. The default implementation checks nothing.
    ///
    /// # Errors
    ///
    /// Fails if the path can't be read. The error's text is shown to the user.
    fn check_exists(&self, path: &str) -> io::Result<()> {
        let _ = path;
        Ok(())
    }

    /// True if a missing file is an error even when an earlier command might create it without naming it.
    fn is_strict(&self) -> bool {
        false
    }
}

/// The available plugins.
pub trait Catalog {
    /// Returns the manifest of a plugin, which may be built in or come from `[plugins]` or a pack.
    fn manifest(&self, plugin: &str) -> Option<&Manifest>;

    /// Returns the names of all plugins.
    fn names(&self) -> Vec<String>;

    /// True if the plugin is built into the program.
    fn is_builtin(&self, plugin: &str) -> bool {
        let _ = plugin;
        false
    }
}

/// Loads a runbook. Returns the runbook if it has no errors, and all diagnostics, including warnings.
///
/// `file_name` is the path that diagnostics show. Paths in the file are relative to its folder.
pub fn load(
    file_name: &str,
    text: &str,
    files: &dyn Files,
    catalog: &dyn Catalog,
) -> (Option<Runbook>, Vec<Diagnostic>) {
    Document::parse(file_name, text.to_owned()).load(files, catalog)
}

/// A file that has been parsed as TOML but not yet checked.
///
/// A caller can ask for its [`Document::mentions`] to build the catalog before it calls [`Document::load`]. [`load`]
/// parses and checks in one call.
#[derive(Debug)]
pub struct Document {
    pub(super) source: Arc<Source>,
    pub(super) root: Node,
    /// The TOML syntax errors.
    errors: Vec<Diagnostic>,
}

impl Document {
    /// Parses a text. [`Document::load`] reports its syntax errors.
    pub fn parse(file_name: &str, text: String) -> Self {
        let source = Arc::new(Source::new(file_name, text));
        let (root, errors) = node::parse(&source);
        Self { source, root, errors }
    }

    /// Checks the document. Returns the runbook if it has no errors, and all diagnostics, including warnings.
    pub fn load(self, files: &dyn Files, catalog: &dyn Catalog) -> (Option<Runbook>, Vec<Diagnostic>) {
        let loader = Loader {
            files,
            catalog,
            out: RefCell::default(),
            order: RefCell::default(),
            unparsable: RefCell::default(),
            components: RefCell::default(),
            packs: RefCell::default(),
            included: Cell::default(),
        };
        let runbook = loader.load_file(self, None, &mut Vec::new());
        let diagnostics = loader.finish();
        (runbook.filter(|_| !has_errors(&diagnostics)), diagnostics)
    }
}

/// The context that an included runbook inherits from the including one.
pub(super) struct IncludeContext<'o> {
    /// The hosts of the including runbook.
    pub(super) hosts: &'o [Host],
    /// The clusters of the including runbook.
    pub(super) clusters: &'o [Cluster],
    /// The quorums of the including runbook.
    pub(super) quorums: &'o [Quorum],
    /// The inputs and vars of the including runbook.
    pub(super) names: Outer<'o>,
    /// The default hosts for steps without `on`.
    pub(super) on: Vec<String>,
    /// The default for steps that need a cluster.
    pub(super) cluster: Option<String>,
    /// The path of the included file, relative to the folder of the outermost runbook.
    pub(super) path: String,
}

/// The state that is shared by all files of one runbook while it is loaded.
pub(super) struct Loader<'a> {
    pub(super) files: &'a dyn Files,
    pub(super) catalog: &'a dyn Catalog,
    pub(super) out: RefCell<Vec<Diagnostic>>,
    /// The files in the order in which they were read.
    order: RefCell<Vec<String>>,
    /// The files that have syntax errors.
    unparsable: RefCell<BTreeSet<String>>,
    /// The paths of the components in the `[plugins]` of all files, by name.
    components: RefCell<BTreeMap<String, String>>,
    /// The sources of the packs in the `[packs]` of all files, by name.
    packs: RefCell<BTreeMap<String, String>>,
    included: Cell<IncludeTotals>,
}

impl<'a> Loader<'a> {
    /// Registers a file and its syntax errors. Returns its root, or `None` if it is in another version of the language,
    /// and its reporter.
    pub(super) fn open(&self, document: Document, schema_required: bool) -> (Option<Node>, Reporter<'_>) {
        let Document { source, root, errors } = document;
        self.order.borrow_mut().push(source.name.clone());
        if errors.iter().any(|e| e.code == "syntax") {
            self.unparsable.borrow_mut().insert(source.name.clone());
        }
        self.out.borrow_mut().extend(errors);
        let reporter = Reporter { source, out: &self.out };
        let readable = syntax::check_version(&reporter, &root, schema_required);
        (readable.then_some(root), reporter)
    }

    /// Loads one runbook. `above` lists the files that include it.
    pub(super) fn load_file(
        &self,
        document: Document,
        outer: Option<&IncludeContext<'_>>,
        above: &mut Vec<String>,
    ) -> Option<Runbook> {
        let (root, reporter) = self.open(document, true);
        let file = RunbookFile::read(&reporter, &root?)?;
        above.push(reporter.source.name.clone());
        let runbook = self.assemble(&reporter, file, outer, above);
        above.pop();
        runbook
    }

    fn assemble(
        &self,
        r: &Reporter<'_>,
        mut file: RunbookFile,
        outer: Option<&IncludeContext<'_>>,
        above: &mut Vec<String>,
    ) -> Option<Runbook> {
        let shared = file.inventory.as_ref().and_then(|path| inventory::read(self, r, path));
        let mut inputs: Vec<InputDef> = file.inputs.iter().map(|input| input.value.clone()).collect();
        let mut shared_secrets = Vec::new();
        if let Some(outer) = outer {
            // One with an inventory of its own is also meant to run by itself.
            if shared.is_none() {
                warn_of_unused_sources(r, &file.inputs);
            }
            shared.iter().for_each(|shared| shared_secrets::warn_unless_inherited(shared, outer.names));
        } else if let Some(shared) = &shared {
            shared_secrets = shared_secrets::declare(shared, &mut inputs);
            super::answers::apply(shared, file.name.as_deref().unwrap_or_default(), &mut inputs);
        }

        let (secrets, used) = (RefCell::default(), RefCell::default());
        let declared = Declarations {
            inputs: &inputs,
            vars: &file.vars,
            outer: outer.map(|outer| outer.names),
            secrets: &secrets,
            used: &used,
        };
        for (index, entry) in file.vars.iter().enumerate() {
            let names = Names::of_values(&declared, index);
            names.check_value(r, &entry.value, true);
        }

        let Inventory { hosts, clusters } = inventory::assemble(r, &file, shared.as_ref(), &declared, outer);
        self.check_plugins(r, &file);
        let plugins = to_map(&file.plugins);
        let renaming = file.packs.iter().filter(|pack| !pack.value.rename.is_empty());
        let above_quorums = outer.map(|outer| outer.quorums).unwrap_or_default();
        let mut quorums = quorum::resolve(r, &file, &hosts, above_quorums);
        quorums.extend(above_quorums.iter().cloned());
        let rehearse = rehearse::resolve(r, &file, &inputs);

        let checker = steps::StepChecker {
            loader: self,
            r,
            declared: &declared,
            hosts: &hosts,
            clusters: &clusters,
            quorums: &quorums,
            plugins: &plugins,
            defaults: &file.defaults,
            outer,
        };
        let reads_files = checker.complete(&mut file.body.steps, &file.body.blocks);
        let steps = checker.steps(&file.body.steps, &file.body.blocks, above);

        let used = used.take();
        let mut runbook = Runbook {
            schema: 1,
            name: file.name.clone().unwrap_or_default(),
            description: unspanned_option(&file.description),
            file: r.source.name.clone(),
            sha256: hex::encode(Sha256::digest(r.source.text.as_bytes())),
            targets: Targets { rto_ms: file.targets.rto_ms },
            on_failure: file.on_failure,
            job: file.job,
            vars: table_to_json(&file.vars),
            inherited: used.inherited,
            reads_files,
            hosts,
            clusters,
            plugins,
            packs: file.packs.iter().map(|pack| (pack.key.clone(), pack.value.source.value.clone())).collect(),
            renamed: renaming.map(|pack| (pack.key.clone(), to_map(&pack.value.rename))).collect(),
            blocks: file.body.blocks.iter().map(convert_block).collect(),
            steps,
            quorums,
            rehearse,
            repositories: shared.iter().filter(|_| outer.is_none()).flat_map(super::repositories::resolve).collect(),
            inputs,
        };
        loops::fold(r, &mut runbook, &file.body.blocks, &file.defaults);
        shared_secrets::remove_unneeded(&mut runbook, &shared_secrets, &used.inputs);
        runbook.use_repositories(&mut BTreeMap::new());

        inventory::check_creators(r, &file, &runbook.steps);
        runbook.hosts = inventory::without_foreign_creators(runbook.hosts, &runbook.steps);
        runbook.clusters = inventory::clusters_without_foreign_creators(runbook.clusters, &runbook.steps);
        file.name.map(|_| runbook)
    }

    fn check_plugins(&self, r: &Reporter<'_>, file: &RunbookFile) {
        let renamed = || file.packs.iter().flat_map(|pack| pack.value.rename.iter().map(|rename| &rename.value));
        let given: Vec<Spanned<String>> = file.plugins.iter().map(Entry::name).collect();
        for name in given.iter().chain(renamed()).filter(|name| self.catalog.is_builtin(&name.value)) {
            let message = format!("the plugin `{}` is part of the program and cannot be replaced", name.value);
            r.report(&name.span, Diagnostic::error("conflict", message).help("give yours another name"));
        }

        let mut taken: BTreeSet<&str> = given.iter().map(|name| name.value.as_str()).collect();
        for name in renamed() {
            if !taken.insert(&name.value) {
                let message = format!("there is a plugin `{}` already", name.value);
                let help = "a name stands for one plugin in the whole run";
                r.report(&name.span, Diagnostic::error("conflict", message).help(help));
            }
        }

        for plugin in &file.plugins {
            let path = join_path(&r.source.name, &plugin.value.value);
            self.check_same_source("plugin", r, &plugin.name(), path, &self.components);
        }
        for pack in &file.packs {
            let mut source = join_source(&r.source.name, &pack.value.source.value);
            source.extend(
                pack.value.rename.iter().map(|rename| format!(", `{}` as `{}`", rename.key, rename.value.value)),
            );
            self.check_same_source("pack", r, &pack.name(), source, &self.packs);
        }
    }

    /// Reports a plugin or pack whose name has another source in another file.
    fn check_same_source(
        &self,
        what: &str,
        r: &Reporter<'_>,
        name: &Spanned<String>,
        path: String,
        known: &RefCell<BTreeMap<String, String>>,
    ) {
        let mut known = known.borrow_mut();
        let first = known.entry(name.value.clone()).or_insert_with(|| path.clone());
        if *first != path {
            let message = format!(
                "the {what} `{}` is {first} already, in the runbook that includes this one or beside it",
                name.value
            );
            let help = match what {
                "pack" => "a name stands for one pack in the whole run",
                _ => "a name stands for one component in the whole run",
            };
            r.report(&name.span, Diagnostic::error("conflict", message).help(help));
        }
    }

    /// Loads an included runbook, or reports why it can't be loaded.
    pub(super) fn include(
        &self,
        r: &Reporter<'_>,
        file: &Spanned<String>,
        outer: &IncludeContext<'_>,
        above: &mut Vec<String>,
    ) -> Option<Runbook> {
        // The error has been reported for the include that exceeded the limit.
        if self.included.get().excess().is_some() {
            return None;
        }

        let path = join_path(&r.source.name, &file.value);
        if above.contains(&path) || above.len() >= MAX_DEPTH {
            let chain: Vec<&str> = above.iter().map(String::as_str).chain([path.as_str()]).collect();
            let message = if above.contains(&path) {
                "a runbook includes itself"
            } else {
                "runbooks include one another too deeply"
            };
            r.report(&file.span, Diagnostic::error("cycle", format!("{message}: {}", chain.join(" -> "))));
            return None;
        }

        match self.files.read(&path) {
            Ok(text) => {
                self.included.set(self.included.get().and(&text));
                if let Some(limit) = self.included.get().excess() {
                    let help = "all levels count, and a file counts each time it is included; \
                                an include with `for_each` counts once";
                    r.report(&file.span, Diagnostic::error("too-many-includes", limit).help(help));
                    return None;
                }
                self.load_file(Document::parse(&path, text), Some(outer), above)
            }
            Err(reason) => {
                r.report(
                    &file.span,
                    Diagnostic::error("unreadable", format!("cannot read the runbook {path}: {reason}")),
                );
                None
            }
        }
    }

    /// Returns all diagnostics without duplicates, sorted by file and position.
    fn finish(self) -> Vec<Diagnostic> {
        let mut all = self.out.into_inner();
        let order = self.order.into_inner();
        let unparsable = self.unparsable.into_inner();
        all.retain(|d| {
            !(FOLLOW_UP_CODES.contains(&d.code) && d.file.as_ref().is_some_and(|f| unparsable.contains(&f.name)))
        });

        let position = |d: &Diagnostic| {
            let file = d.file.as_ref().and_then(|f| order.iter().position(|o| *o == f.name));
            (file, d.span.start, d.span.end)
        };
        all.sort_by_key(position);

        let mut unique: Vec<Diagnostic> = Vec::with_capacity(all.len());
        for diagnostic in all {
            if !unique.iter().rev().take_while(|k| k.span == diagnostic.span).any(|k| *k == diagnostic) {
                unique.push(diagnostic);
            }
        }
        unique
    }
}

fn to_map(entries: &[Entry<Spanned<String>>]) -> BTreeMap<String, String> {
    entries.iter().map(|entry| (entry.key.clone(), entry.value.value.clone())).collect()
}

fn convert_block(block: &syntax::Block) -> Block {
    Block {
        id: block.id.value.clone(),
        first: block.steps.start,
        end: block.steps.end,
        when: unspanned_option(&block.when),
        unless: unspanned_option(&block.unless),
        on_failure: block.on_failure.reaction,
        why: unspanned_option(&block.why),
    }
}

/// Warns about each `from` in an included runbook, since the including step provides the values.
fn warn_of_unused_sources(r: &Reporter<'_>, inputs: &[Entry<InputDef>]) {
    for Entry { key, key_span, value: def } in inputs {
        if def.from.as_ref().is_some_and(|from| !is_implied_prompt(from, def)) {
            let message = format!("`from` of `{key}` is not used here, because another runbook includes this one");
            let help = "the including step gives the value in `with`";
            r.report(key_span, Diagnostic::warning("unused", message).help(help));
        }
    }
}

/// True if `from` may be the prompt that a secret gets by default.
fn is_implied_prompt(from: &InputFrom, def: &InputDef) -> bool {
    matches!(from, InputFrom::Prompt(_)) && def.kind == InputType::Secret
}

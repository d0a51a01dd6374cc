//! Fills in the keys that a step leaves out, from the `defaults` of its block and of its runbook.
//!
//! A step only gets a default that it can use, so a default never makes a step invalid that is valid without it.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use runbook_model::manifest::{Action, Need};

use crate::diagnostic::{Diagnostic, name_help};
use crate::expr::syntax::{Reference, is_template, references_of_condition, references_of_text};
use crate::parse::load::Catalog;
use crate::parse::on::HostResolver;
use crate::plan::{BlockOnFailure, Cluster, StepOnFailure};
use crate::syntax::node::{Data, Entry, Node};
use crate::syntax::{Block, Defaults, Reporter, Step, Uses};

/// The defaults that apply to one step, the nearest first.
pub(super) struct NearestFirst<'d> {
    block: Option<&'d Block>,
    runbook: &'d Defaults,
}

impl<'d> NearestFirst<'d> {
    pub(super) fn new(block: Option<&'d Block>, runbook: &'d Defaults) -> Self {
        Self { block, runbook }
    }

    fn all(&self) -> impl Iterator<Item = &'d Defaults> {
        self.block.map(|block| &block.defaults).into_iter().chain([self.runbook])
    }

    /// Returns the default of `among`. It's only needed for some steps, which [`super::on`] finds out.
    pub(super) fn among(&self) -> Option<&'d Node> {
        self.all().find_map(|defaults| defaults.among.as_ref())
    }

    /// Applies all other defaults to a step. `action` is `None` unless the step has a valid `uses`.
    pub(super) fn apply(&self, step: &mut Step, action: Option<&Action>) {
        if let Some(on) = self.all().find_map(|defaults| defaults.on.as_ref())
            && step.on.is_none()
            && takes_hosts(step, action, on)
        {
            step.on = Some(on.clone());
        }

        // A block that is held or rescued deals with the failures of its steps itself.
        let is_left_to_block = step.block.is_some() && self.block.is_some_and(Block::handles_failures);
        if step.spans.key("on_failure").is_none() && !is_left_to_block {
            step.on_failure = self.all().find_map(|defaults| defaults.on_failure).unwrap_or_default();
        }

        let (Some(Uses::Action(uses)), Some(action)) = (&step.uses, action) else { return };
        let inputs = self.inputs(&uses.value, action);
        if action.cluster == Need::Required && step.cluster.is_none() {
            step.cluster = self.all().find_map(|defaults| defaults.cluster.clone());
        }
        step.timeout_ms = step.timeout_ms.or_else(|| self.all().find_map(|defaults| defaults.timeout_ms));

        for input in inputs {
            let empty = || Node { span: step.spans.table.clone(), data: Data::Table(Vec::new()) };
            if let Data::Table(given) = &mut step.with.get_or_insert_with(empty).data
                && !given.iter().any(|given| given.key == input.key)
            {
                given.push(input.clone());
            }
        }
    }

    /// Returns the default inputs of an action, in the order of their precedence.
    fn inputs(&self, uses: &str, action: &Action) -> Vec<&'d Entry> {
        let mut inputs = Vec::new();
        for defaults in self.all() {
            let mut tables: Vec<_> = defaults.with.iter().filter(|table| matches(&table.key, uses)).collect();
            tables.sort_by_key(|table| (table.key.contains('*'), Reverse(table.key.len())));
            inputs.extend(
                tables.into_iter().flat_map(|table| &table.value).filter(|input| has_input(action, &input.key)),
            );
        }
        inputs
    }
}

/// Returns the reaction to a failed item of a block with `for_each`.
pub(super) fn on_failure_of_item(block: &Block, runbook: &Defaults) -> StepOnFailure {
    if block.on_failure.drops_item {
        return StepOnFailure::Drop;
    }
    let default = block.defaults.on_failure.or(runbook.on_failure);
    default.filter(|_| block.on_failure.reaction != BlockOnFailure::Hold).unwrap_or_default()
}

/// True if a step without `on` gets the default `on`.
fn takes_hosts(step: &Step, action: Option<&Action>, on: &Node) -> bool {
    let is_fixed = !on.as_str().is_some_and(is_template);
    match &step.uses {
        Some(Uses::Action(_)) => action.is_some_and(|it| it.roles.iter().filter(|role| !role.optional).count() == 1),
        Some(Uses::Include(_)) => is_fixed,
        // An expression in `on` may depend on what the step is about to check, so only `host` calls for it.
        Some(Uses::None) if !is_fixed => references(step).iter().any(|reference| reference.root == "host"),
        Some(Uses::None) => is_about_one_host(step),
        None => false,
    }
}

fn references(step: &Step) -> Vec<Reference> {
    let conditions = step.when.iter().chain(&step.unless).chain(step.require.iter().map(|require| &require.that));
    let of_conditions = conditions.flat_map(|condition| references_of_condition(&condition.value));
    of_conditions.chain(step.require.iter().flat_map(|require| references_of_text(&require.otherwise.value))).collect()
}

/// True if the conditions of a step use `host`, or the result of a step on the same host.
pub(super) fn is_about_one_host(step: &Step) -> bool {
    references(step).iter().any(|reference| match reference.root.as_str() {
        "steps" => matches!(reference.key(1), Some("outputs" | "outcome_here")),
        root => root == "host",
    })
}

/// True if a name fits a pattern, in which one `*` stands for any text.
fn matches(pattern: &str, name: &str) -> bool {
    let Some((start, end)) = pattern.split_once('*') else { return pattern == name };
    name.strip_prefix(start).is_some_and(|rest| rest.ends_with(end))
}

fn has_input(action: &Action, name: &str) -> bool {
    action.inputs.get("properties").is_some_and(|properties| properties.get(name).is_some())
}

/// Reports mistakes in defaults, even if no step uses them.
pub(super) fn check(hosts: &HostResolver<'_>, defaults: &Defaults, clusters: &[Cluster], catalog: &dyn Catalog) {
    let r = hosts.r;
    let fixed_on = defaults.on.iter().filter(|on| !on.as_str().is_some_and(is_template));
    for node in fixed_on.chain(&defaults.among) {
        hosts.resolve_hosts(node);
    }

    let known = || clusters.iter().map(|cluster| cluster.name.as_str());
    if let Some(cluster) = defaults.cluster.as_ref().filter(|cluster| !known().any(|name| name == cluster.value)) {
        let diagnostic = Diagnostic::error("undefined-cluster", format!("there is no cluster `{}`", cluster.value));
        r.report(&cluster.span, diagnostic.maybe_help(name_help(&cluster.value, "clusters", known())));
    }

    for table in &defaults.with {
        if let Some(actions) = matching_actions(r, table, catalog) {
            check_inputs(r, table, &actions);
        }
    }
}

/// Returns the actions that a pattern matches, or `None` if it is invalid or its plugin isn't loaded.
fn matching_actions<'c>(
    r: &Reporter<'_>,
    table: &Entry<Vec<Entry>>,
    catalog: &'c dyn Catalog,
) -> Option<Vec<&'c Action>> {
    let plugins = catalog.names();
    if table.key == "*" {
        return Some(plugins.iter().filter_map(|name| catalog.manifest(name)).flat_map(|it| &it.actions).collect());
    }

    let diagnostic = match table.key.split_once('/') {
        None => Diagnostic::error("bad-value", format!("`{}` is not a pattern of actions", table.key))
            .help("write \"plugin/action\", \"plugin/*\" or \"*\", as in `with.\"backup/*\".repository`"),
        Some((plugin, _)) if !plugins.iter().any(|name| name == plugin) => Diagnostic::error(
            "unknown-plugin",
            format!("there is no plugin `{plugin}`"),
        )
        .maybe_help(name_help(plugin, "plugins", plugins.iter().map(String::as_str))),
        Some((plugin, name)) => {
            let manifest = catalog.manifest(plugin)?;
            let actions: Vec<&Action> = manifest.actions.iter().filter(|action| matches(name, &action.name)).collect();
            if !actions.is_empty() {
                return Some(actions);
            }
            Diagnostic::error("unknown-action", format!("the plugin `{plugin}` has no action `{name}`"))
                .maybe_help(name_help(name, "actions", manifest.actions.iter().map(|action| action.name.as_str())))
        }
    };
    r.report(&table.key_span, diagnostic);
    None
}

fn check_inputs(r: &Reporter<'_>, table: &Entry<Vec<Entry>>, actions: &[&Action]) {
    for input in table.value.iter().filter(|input| !actions.iter().any(|action| has_input(action, &input.key))) {
        let known = actions.iter().filter_map(|action| action.inputs.get("properties")?.as_object());
        let known: BTreeSet<&str> = known.flat_map(|it| it.keys().map(String::as_str)).collect();
        let message = format!("no action that matches `{}` has the input `{}`", table.key, input.key);
        let diagnostic = Diagnostic::error("unknown-input", message);
        r.report(&input.key_span, diagnostic.maybe_help(name_help(&input.key, "inputs", known)));
    }
}

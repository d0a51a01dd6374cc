//! Checks the steps of a runbook, and converts them to [`Step`]s.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use runbook_model::grant::NeedsReceipt;
use runbook_model::manifest::{Action, Need};
use serde_json::{Map, Value};

use crate::diagnostic::{Diagnostic, list, name_help};
use crate::parse::inventory::creators;
use crate::parse::load::{IncludeContext, Loader};
use crate::parse::names::{Declarations, Names, StepInfo, StepNames};
use crate::parse::on::{self, OnExpression};
use crate::parse::paths::join_path;
use crate::parse::{pipes, with};
use crate::plan::{Cluster, Confirm, Host, On, Quorum, RoleOn, Step, Uses};
use crate::secret_outputs;
use crate::syntax::node::{Data, Node, unspanned, unspanned_option};
use crate::syntax::{Block as RawBlock, Reporter, Spanned, Step as RawStep, Uses as RawUses};

/// The keys that aren't allowed on a step with `include`. They belong on the steps of the included runbook.
const NOT_FOR_INCLUDES: [&str; 11] = [
    "as_user",
    "among",
    "cluster",
    "serial",
    "retry",
    "timeout",
    "on_unreachable",
    "allow",
    "needs_receipt",
    "quorum_lost",
    "after_change_of",
];

/// Checks the steps of one runbook against its hosts, clusters, inputs and plugins.
pub(super) struct StepChecker<'w> {
    pub(super) loader: &'w Loader<'w>,
    pub(super) r: &'w Reporter<'w>,
    pub(super) declared: &'w Declarations<'w>,
    pub(super) hosts: &'w [Host],
    pub(super) clusters: &'w [Cluster],
    pub(super) quorums: &'w [Quorum],
    pub(super) plugins: &'w BTreeMap<String, String>,
    pub(super) outer: Option<&'w IncludeContext<'w>>,
}

impl StepChecker<'_> {
    /// Checks and converts all steps. A step with errors is still returned, so that references to it resolve.
    pub(super) fn steps(&self, raw: &[RawStep], blocks: &[RawBlock], above: &mut Vec<String>) -> Vec<Step> {
        self.check_ids(raw, blocks);

        let mut steps: Vec<Step> = Vec::with_capacity(raw.len());
        let mut actions: Vec<Option<&Action>> = Vec::with_capacity(raw.len());
        let mut expressions: Vec<Vec<OnExpression>> = Vec::with_capacity(raw.len());
        for step in raw {
            let action = match &step.uses {
                Some(RawUses::Action(uses)) => self.action(uses),
                _ => None,
            };
            let (on, found) = match (&step.uses, action) {
                (Some(RawUses::Action(uses)), Some(action)) => {
                    let outer = self.outer.map(|outer| outer.on.as_slice()).unwrap_or_default();
                    on::resolve(self.r, step, &uses.value, action, self.hosts, outer)
                }
                _ => (Vec::new(), Vec::new()),
            };
            let mut plan = self.convert(step, above);
            plan.on = on;
            steps.push(plan);
            actions.push(action);
            expressions.push(found);
        }

        let indices: BTreeMap<&str, usize> = steps.iter().enumerate().rev().map(|(i, s)| (s.id.as_str(), i)).collect();
        let order = self.order(raw, &steps, &indices);
        let infos: Vec<StepInfo<'_>> =
            steps.iter().zip(raw).zip(&actions).map(|((s, r), a)| step_info(s, r, *a)).collect();
        let labels: BTreeSet<&str> = self.hosts.iter().flat_map(|h| h.labels.iter().map(String::as_str)).collect();
        let creators = creators(self.hosts, self.clusters);
        let constants = self.constants();
        let blocks_by_id: BTreeMap<&String, &RawBlock> = blocks.iter().map(|block| (&block.id.value, block)).collect();

        for (at, (step, plan)) in raw.iter().zip(&steps).enumerate() {
            let names = |host, item| Names {
                declared: self.declared,
                vars: self.declared.vars.len(),
                steps: Some(StepNames { all: &infos, indices: &indices, current: at, before: &order[at] }),
                host,
                item,
                chosen: false,
                labels: Some(&labels),
            };
            let candidates = |role: &RoleOn| {
                let names: HashSet<&String> = role.on.candidates().iter().collect();
                self.hosts.iter().filter(|h| names.contains(&h.name)).collect()
            };
            let block = step.block.as_ref().and_then(|id| blocks_by_id.get(id)).copied();
            let of_step = names(None, false);
            let of_key = names(None, true);
            let mut of_instance = names(plan.host_role().map(candidates), step.for_each.is_some());
            of_instance.chosen = infos[at].chooses;

            self.check_expressions(step, &expressions[at], &of_step, &of_key, &of_instance);
            if let (Some(RawUses::Action(uses)), Some(action)) = (&step.uses, actions[at]) {
                self.check_action(step, plan, &uses.value, action, &of_instance);
                self.check_files(step, block, action, &steps[..at], &constants);
            }
            self.check_created(step, plan, &indices, &order[at], &creators);
            self.check_after_change(at, raw, &steps, &indices);
            if let Some(block) = block.filter(|block| block.steps.start == at) {
                for condition in [&block.when, &block.unless].into_iter().flatten() {
                    of_step.check_condition(self.r, &condition.value, &condition.span);
                }
            }
        }
        steps
    }

    fn check_ids(&self, raw: &[RawStep], blocks: &[RawBlock]) {
        let mut seen: BTreeMap<&str, &Spanned<String>> = BTreeMap::new();
        let ids = raw.iter().map(|step| &step.id).chain(blocks.iter().map(|block| &block.id));
        for id in ids.filter(|id| !id.value.is_empty()) {
            if let Some(first) = seen.insert(&id.value, id) {
                let line = self.r.source.line(first.span.start);
                let message = format!("the step `{}` is there already, in line {line}", id.value);
                self.r.report(&id.span, Diagnostic::error("duplicate", message).help("give each step its own id"));
            }
        }
    }

    /// Looks up the action that `uses` names, or reports that it doesn't exist.
    fn action(&self, uses: &Spanned<String>) -> Option<&Action> {
        let Some((plugin, action)) = uses.value.split_once('/') else {
            let diagnostic = Diagnostic::error("bad-value", format!("`{}` is not `plugin/action`", uses.value));
            let help = self.loader.catalog.manifest(&uses.value).map(|manifest| {
                let names: Vec<String> =
                    manifest.actions.iter().map(|a| format!("{}/{}", manifest.name, a.name)).collect();
                format!("its actions are {}", list(&names))
            });
            self.r.report(&uses.span, diagnostic.maybe_help(help));
            return None;
        };

        let Some(manifest) = self.loader.catalog.manifest(plugin) else {
            if let Some(path) = self.plugins.get(plugin) {
                let message = format!("the plugin `{plugin}` could not be read from {path}");
                self.r.report(&uses.span, Diagnostic::error("unknown-plugin", message));
                return None;
            }
            let names = self.loader.catalog.names();
            let help = name_help(plugin, "plugins", names.iter().map(String::as_str)).unwrap_or_else(|| {
                "a plugin that is not part of the program comes from a pack, \
                 which stands in `[packs]`, or from a file in `[plugins]`"
                    .to_owned()
            });
            self.r.report(
                &uses.span,
                Diagnostic::error("unknown-plugin", format!("there is no plugin `{plugin}`")).help(help),
            );
            return None;
        };

        let found = manifest.action(action);
        if found.is_none() {
            let help = name_help(action, "actions", manifest.actions.iter().map(|a| a.name.as_str()));
            let message = format!("the plugin `{plugin}` has no action `{action}`");
            self.r.report(&uses.span, Diagnostic::error("unknown-action", message).maybe_help(help));
        }
        found
    }

    fn convert(&self, step: &RawStep, above: &mut Vec<String>) -> Step {
        let uses = match &step.uses {
            Some(RawUses::Include(file)) => self.include(step, file, above),
            Some(RawUses::Action(uses)) => {
                let (plugin, action) = uses.value.split_once('/').unwrap_or((&uses.value, ""));
                Uses::Action { plugin: plugin.to_owned(), action: action.to_owned() }
            }
            None => Uses::Action { plugin: String::new(), action: String::new() },
        };
        Step {
            id: step.id.value.clone(),
            uses,
            on: Vec::new(),
            cluster: unspanned_option(&step.cluster),
            with: step.with.as_ref().map_or_else(|| Value::Object(Map::new()), Node::to_json),
            needs: step.needs.as_deref().map(unspanned),
            after_change_of: unspanned(&step.after_change_of),
            when: unspanned_option(&step.when),
            unless: unspanned_option(&step.unless),
            for_each: step.for_each.as_ref().map(Node::to_json),
            key: unspanned_option(&step.key),
            serial: step.serial,
            retry: step.retry,
            timeout_ms: step.timeout_ms,
            on_unreachable: step.on_unreachable,
            on_failure: step.on_failure,
            confirm: step.confirm.as_ref().map(|confirm| Confirm {
                text: confirm.text.value.clone(),
                typed: unspanned_option(&confirm.typed),
                choose: confirm.choose.as_ref().map(Node::to_json),
            }),
            block: step.block.clone(),
            rescues: step.rescues.clone(),
            tags: step.tags.clone(),
            as_user: unspanned_option(&step.as_user),
            needs_receipt: step.needs_receipt.as_ref().map(|receipt| NeedsReceipt {
                kind: receipt.kind.value.clone(),
                subject: unspanned_option(&receipt.subject),
                max_age_ms: receipt.max_age_ms,
                off_host: receipt.off_host,
            }),
            quorum_lost: unspanned_option(&step.quorum_lost),
            undo: step.undo,
            why: unspanned_option(&step.why),
            manual: unspanned_option(&step.manual),
            allow: step.allow.clone(),
            line: u32::try_from(self.r.source.line(step.spans.table.start)).unwrap_or(u32::MAX),
        }
    }

    fn include(&self, step: &RawStep, file: &Spanned<String>, above: &mut Vec<String>) -> Uses {
        for key in NOT_FOR_INCLUDES {
            if let Some(span) = step.spans.key(key) {
                let message =
                    format!("`{key}` belongs to the steps of the included runbook, not to the step that includes it");
                self.r.report(span, Diagnostic::error("conflict", message));
            }
        }

        let prefix = self.outer.map_or("", |o| o.path.as_str());
        let on = match &step.on {
            Some(node) => on::resolve_for_include(self.r, step, node, self.hosts),
            None => self.outer.map(|outer| outer.on.clone()).unwrap_or_default(),
        };
        let outer = IncludeContext {
            hosts: self.hosts,
            clusters: self.clusters,
            quorums: self.quorums,
            on,
            path: join_path(prefix, &file.value),
        };
        match self.loader.include(self.r, file, &outer, above) {
            Some(runbook) => {
                with::check_include(self.r, step, &runbook.inputs);
                Uses::Include { file: file.value.clone(), runbook: Box::new(runbook) }
            }
            None => Uses::Action { plugin: String::new(), action: String::new() },
        }
    }

    /// Checks all expressions of a step. `of_key` adds `item` to the names of `of_step`, and `of_instance` adds `host`
    /// and `chosen` too, each where the step has them.
    fn check_expressions(
        &self,
        step: &RawStep,
        on: &[OnExpression],
        of_step: &Names<'_>,
        of_key: &Names<'_>,
        of_instance: &Names<'_>,
    ) {
        let r = self.r;
        for expression in on {
            of_step.check_text(r, &expression.text, &expression.span, false);
        }

        match (&step.for_each, &step.key) {
            (Some(node), _) => {
                let ok = match &node.data {
                    Data::String(text) => crate::expr::syntax::whole(text).is_some(),
                    Data::List(_) | Data::Table(_) | Data::Broken => true,
                    _ => false,
                };
                if !ok {
                    let diagnostic = Diagnostic::error(
                        "wrong-type",
                        "`for_each` must be a list, a table, or one whole expression that gives one",
                    );
                    r.report(
                        &node.span,
                        diagnostic.help("such as `for_each = [\"a\", \"b\"]` or `for_each = \"{{ inputs.names }}\"`"),
                    );
                }
                of_step.check_value(r, node, true);
            }
            (None, Some(key)) => {
                r.report(&key.span, Diagnostic::error("conflict", "`key` has no meaning without `for_each`"));
            }
            (None, None) => {}
        }
        if let (Some(_), Some(key)) = (&step.for_each, &step.key) {
            of_key.check_condition(r, &key.value, &key.span);
        }

        for condition in [&step.when, &step.unless].into_iter().flatten() {
            of_instance.check_condition(r, &condition.value, &condition.span);
        }
        if let Some(confirm) = &step.confirm {
            for text in [Some(&confirm.text), confirm.typed.as_ref()].into_iter().flatten() {
                of_step.check_text(r, &text.value, &text.span, false);
            }
            if let Some(choose) = &confirm.choose {
                of_step.check_value(r, choose, false);
            }
        }
        if let Some(subject) = step.needs_receipt.as_ref().and_then(|receipt| receipt.subject.as_ref()) {
            of_instance.check_text(r, &subject.value, &subject.span, false);
        }
        if let Some(node) = &step.with {
            of_instance.check_value(r, node, true);
        }
    }

    /// Checks a step against the manifest of its action.
    fn check_action(&self, step: &RawStep, plan: &Step, uses: &str, action: &Action, names: &Names<'_>) {
        with::check_action(self.r, step, uses, action, names);
        if let Some(inputs) = &step.with {
            pipes::check_step(self.r, inputs, action);
        }

        if let (true, None, Some(RawUses::Action(text))) = (action.needs_block, &step.block, &step.uses) {
            let message = format!(
                "`{uses}` leaves a state that must not last: put it into a block (`[[step.do]]`), \
                 at whose end it is put back"
            );
            let help = "write `[[step]]` with an `id` above it, and make this and what needs that state `[[step.do]]`";
            self.r.report(&text.span, Diagnostic::error("needs-block", message).help(help));
        }
        if let Some(input) = &action.typed_unless
            && step.with.as_ref().and_then(|with| with.entry(input)).is_none()
            && step.confirm.as_ref().is_none_or(|confirm| confirm.typed.is_none())
        {
            let message = format!("`{uses}` needs the typed word of a person, or `{input}`");
            let help = "add `confirm = { text = \"...\", type = \"...\" }`";
            self.r.report(&step.spans.table, Diagnostic::error("needs-word", message).help(help));
        }

        let known = || self.clusters.iter().map(|c| c.name.as_str());
        match (&step.cluster, action.cluster) {
            (Some(_), Need::None) => {
                let span = step.spans.key_or_table("cluster");
                self.r
                    .report(span, Diagnostic::error("role", format!("`{uses}` needs no cluster: leave `cluster` out")));
            }
            (Some(cluster), _) if !known().any(|c| c == cluster.value) => {
                let diagnostic =
                    Diagnostic::error("undefined-cluster", format!("there is no cluster `{}`", cluster.value))
                        .maybe_help(name_help(&cluster.value, "clusters", known()));
                self.r.report(&cluster.span, diagnostic);
            }
            (None, Need::Required) => {
                let help = match known().next() {
                    Some(first) => format!("add `cluster = \"{first}\"`"),
                    None => "declare one with `[clusters.NAME]` and add `cluster = \"NAME\"`".to_owned(),
                };
                self.r.report(
                    &step.spans.table,
                    Diagnostic::error("role", format!("`{uses}` needs a cluster")).help(help),
                );
            }
            _ => {}
        }

        if let (Some(_), None) = (step.serial, plan.fan_out())
            && !action.roles.iter().any(|role| role.arity == runbook_model::manifest::Arity::Each)
        {
            let span = step.spans.key_or_table("serial");
            let message = format!("`serial` has no meaning: `{uses}` does not run once for each host");
            self.r.report(span, Diagnostic::error("conflict", message));
        }
    }
}

/// Collects the properties of a step that expressions in other steps can use.
fn step_info<'k>(step: &Step, raw: &RawStep, action: Option<&'k Action>) -> StepInfo<'k> {
    let fan_out = step.fan_out();
    StepInfo {
        id: step.id.clone(),
        outputs: action.map(|a| &a.outputs),
        secret_outputs: action.map(|a| secret_outputs::names(&a.outputs, &step.with)).unwrap_or_default(),
        is_include: matches!(raw.uses, Some(RawUses::Include(_))),
        hosts: fan_out.and_then(|role| match &role.on {
            On::Static(hosts) => Some(hosts.clone()),
            On::Expression { .. } => None,
        }),
        fans_out: fan_out.is_some(),
        for_each: step.for_each.is_some(),
        chooses: raw.confirm.as_ref().is_some_and(|confirm| confirm.choose.is_some()),
    }
}

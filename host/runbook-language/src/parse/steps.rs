//! Checks the steps of a runbook, and converts them to [`Step`]s.

use std::collections::{BTreeMap, HashSet};

use runbook_model::manifest::{Action, Need};

use crate::diagnostic::{Diagnostic, list, name_help};
use crate::expr::syntax::{references_of_condition, references_of_text};
use crate::parse::declarations::Declarations;
use crate::parse::defaults::{self, NearestFirst};
use crate::parse::inventory::creators;
use crate::parse::lets::{Lets, Position};
use crate::parse::load::{IncludeContext, Loader};
use crate::parse::names::{Names, StepInfo, StepNames};
use crate::parse::on::{self, HostResolver, OnExpression};
use crate::parse::{expressions, loops, pipes, scripts, with};
use crate::plan::{Cluster, Host, On, Quorum, RoleOn, Step, no_action};
use crate::secret_outputs;
use crate::syntax::node::Node;
use crate::syntax::{Block as RawBlock, Defaults, Reporter, Spanned, Step as RawStep, Uses as RawUses};

/// Checks the steps of one runbook against its hosts, clusters, inputs and plugins.
pub(super) struct StepChecker<'w> {
    pub(super) loader: &'w Loader<'w>,
    pub(super) r: &'w Reporter<'w>,
    pub(super) declared: &'w Declarations<'w>,
    pub(super) hosts: &'w [Host],
    pub(super) clusters: &'w [Cluster],
    pub(super) quorums: &'w [Quorum],
    pub(super) plugins: &'w BTreeMap<String, String>,
    pub(super) defaults: &'w Defaults,
    pub(super) outer: Option<&'w IncludeContext<'w>>,
}

/// The steps of a runbook as written, and how they relate to one another.
struct Outline<'w> {
    steps: &'w [RawStep],
    /// The indices into `steps`, by id. For a duplicate id, this is the first step.
    indices: BTreeMap<&'w str, usize>,
    /// The block that each step is in, also as a `rescue` step.
    blocks: Vec<Option<&'w RawBlock>>,
    /// The block with `for_each` that each step is in.
    loops: Vec<Option<&'w RawBlock>>,
    lets: Lets,
}

impl Outline<'_> {
    /// Returns the `for_each` of a step and of its block, the innermost first.
    fn loops_around(&self, at: usize) -> Vec<&Node> {
        self.steps[at].for_each.iter().chain(self.loops[at].and_then(|block| block.for_each.as_ref())).collect()
    }

    /// Returns the hosts that an expression in a step may choose, if it only uses trusted steps that agree on those.
    fn trusted_among(&self, at: usize, expression: &str) -> Option<Node> {
        let sources = self.lets.sources(&references_of_text(expression), &self.loops_around(at), at);
        let trusted = |id: &String| self.steps[*self.indices.get(id.as_str())?].trusted.as_ref();
        let declarations: Vec<_> = sources.iter().map(trusted).collect::<Option<_>>()?;

        let mut among = declarations.iter().filter_map(|trusted| trusted.among.as_ref());
        let first = among.next()?;
        among.all(|other| other.to_json() == first.to_json()).then(|| first.clone())
    }

    /// Tells each step which steps have a `require` that depends on it.
    fn link_requirements(&self, steps: &mut [Step]) {
        for (at, step) in self.steps.iter().enumerate() {
            let references: Vec<_> =
                step.require.iter().flat_map(|it| references_of_condition(&it.that.value)).collect();
            let sources = self.lets.sources(&references, &self.loops_around(at), at);
            for source in sources.iter().filter_map(|id| self.indices.get(id.as_str())) {
                steps[*source].required_by.push(step.id.value.clone());
            }
        }
    }
}

fn blocks_of_steps(blocks: &[RawBlock], count: usize) -> Vec<Option<&RawBlock>> {
    let mut of_steps = vec![None; count];
    blocks.iter().for_each(|block| of_steps[block.all_steps()].fill(Some(block)));
    of_steps
}

impl StepChecker<'_> {
    /// Fills in what the steps take from defaults and from other files. Returns true if it has read such a file.
    pub(super) fn complete(&self, steps: &mut [RawStep], blocks: &[RawBlock]) -> bool {
        let hosts = HostResolver { r: self.r, hosts: self.hosts };
        for defaults in blocks.iter().map(|block| &block.defaults).chain([self.defaults]) {
            defaults::check(&hosts, defaults, self.clusters, self.loader.catalog);
        }

        let mut reads_files = false;
        let blocks = blocks_of_steps(blocks, steps.len());
        for (step, block) in steps.iter_mut().zip(blocks) {
            let action = self.action_of(step);
            NearestFirst::new(block, self.defaults).apply(step, action);
            if step.cluster.is_none() && action.is_some_and(|it| it.cluster == Need::Required) {
                let inherited = self.outer.and_then(|outer| outer.cluster.clone());
                step.cluster = inherited.map(|value| Spanned { value, span: step.spans.table.clone() });
            }
            if let (Some(with), Some(action)) = (&mut step.with, action) {
                reads_files |= scripts::read_inputs(self.r, self.loader.files, with, action);
            }
            if let Some(among) = step.trusted.as_ref().and_then(|trusted| trusted.among.as_ref()) {
                hosts.resolve_hosts(among);
            }
        }
        reads_files
    }

    /// Checks and converts all steps. A step with errors is still returned, so that references to it resolve.
    pub(super) fn steps(&self, raw: &[RawStep], blocks: &[RawBlock], above: &mut Vec<String>) -> Vec<Step> {
        self.check_ids(raw, blocks);
        let loops = loops::of_steps(blocks, raw.len());
        let outline = Outline {
            steps: raw,
            indices: raw.iter().enumerate().rev().map(|(index, step)| (step.id.value.as_str(), index)).collect(),
            blocks: blocks_of_steps(blocks, raw.len()),
            lets: Lets::collect(self.r, raw, &loops, self.declared.vars),
            loops,
        };
        let Outline { indices, loops, lets, .. } = &outline;
        let order = self.order(raw, indices);
        let position = |step: usize| Position { step, before: &order[step], own_lets: raw[step].lets.len() };

        let actions: Vec<Option<&Action>> = raw.iter().map(|step| self.action_of(step)).collect();
        let (mut steps, mut on_expressions) = (Vec::with_capacity(raw.len()), Vec::with_capacity(raw.len()));
        for (at, step) in raw.iter().enumerate() {
            let (on, expressions) = self.resolve_on(&outline, at, actions[at]);
            let includes = matches!(step.uses, Some(RawUses::Include(_)));
            let known_lets = if includes { lets.known_at(position(at)) } else { Vec::new() };
            steps.push(Step { on, ..self.convert(step, &known_lets, above) });
            on_expressions.push(expressions);
        }

        let infos: Vec<StepInfo<'_>> =
            steps.iter().zip(raw).zip(&actions).map(|((s, r), a)| step_info(s, r, *a)).collect();
        let creators = creators(self.hosts, self.clusters);
        let constants = self.constants();
        for (at, (step, plan)) in raw.iter().zip(&steps).enumerate() {
            let of_step = Names {
                steps: Some(StepNames { all: &infos, indices, loops, lets, at: position(at) }),
                item: loops[at].is_some(),
                hosts: Some(self.hosts),
                ..Names::of_values(self.declared, self.declared.vars.len())
            };
            let of_instance = Names {
                host: plan.host_role().map(|role| self.candidates(role)),
                item: of_step.item || step.for_each.is_some(),
                chosen: infos[at].chooses,
                ..of_step.clone()
            };

            expressions::check_step(self.r, step, &on_expressions[at], &of_step, &of_instance);
            let block = outline.blocks[at].filter(|_| step.block.is_some());
            if let Some(block) = block.filter(|block| block.steps.start == at) {
                expressions::check_block(self.r, block, &of_step);
            }
            if let (Some(RawUses::Action(uses)), Some(action)) = (&step.uses, actions[at]) {
                self.check_action(step, plan, &uses.value, action, &of_instance);
                self.check_files(step, block, action, &steps[..at], &constants);
            }
            self.check_created(step, plan, indices, &order[at], &creators);
            self.check_after_change(at, raw, &steps, indices, loops);
        }

        outline.link_requirements(&mut steps);
        steps
    }

    /// Resolves the hosts of a step. Also returns the expressions in its `on`, whose names are checked later.
    fn resolve_on(
        &self,
        outline: &Outline<'_>,
        at: usize,
        action: Option<&Action>,
    ) -> (Vec<RoleOn>, Vec<OnExpression>) {
        let step = &outline.steps[at];
        let (uses, action) = match (&step.uses, action) {
            (Some(RawUses::Action(uses)), Some(action)) => (uses.value.as_str(), action),
            (Some(RawUses::None), _) => ("require", no_action()),
            _ => return (Vec::new(), Vec::new()),
        };

        let default_among = || NearestFirst::new(outline.blocks[at], self.defaults).among().cloned();
        let implied_among = |expression: &str| outline.trusted_among(at, expression).or_else(default_among);
        let mut outer = self.outer.map(|outer| outer.on.as_slice()).unwrap_or_default();
        if matches!(step.uses, Some(RawUses::None)) && !defaults::is_about_one_host(step) {
            outer = &[];
        }
        on::resolve(self.r, step, uses, action, self.hosts, outer, &implied_among)
    }

    fn candidates(&self, role: &RoleOn) -> Vec<&Host> {
        let names: HashSet<&String> = role.on.candidates().iter().collect();
        self.hosts.iter().filter(|host| names.contains(&host.name)).collect()
    }

    fn action_of(&self, step: &RawStep) -> Option<&Action> {
        match &step.uses {
            Some(RawUses::Action(uses)) => self.action(uses),
            _ => None,
        }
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

        match (&step.cluster, action.cluster) {
            (Some(_), Need::None) => {
                let span = step.spans.key_or_table("cluster");
                self.r
                    .report(span, Diagnostic::error("role", format!("`{uses}` needs no cluster: leave `cluster` out")));
            }
            (Some(_), _) => self.check_cluster_exists(step),
            (None, Need::Required) => {
                let help = match self.clusters.first() {
                    Some(first) => format!("add `cluster = \"{}\"`", first.name),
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

    pub(super) fn check_cluster_exists(&self, step: &RawStep) {
        let known = || self.clusters.iter().map(|c| c.name.as_str());
        if let Some(cluster) = step.cluster.as_ref().filter(|cluster| !known().any(|c| c == cluster.value)) {
            let diagnostic = Diagnostic::error("undefined-cluster", format!("there is no cluster `{}`", cluster.value));
            self.r.report(&cluster.span, diagnostic.maybe_help(name_help(&cluster.value, "clusters", known())));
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
        has_action: !matches!(raw.uses, Some(RawUses::Include(_) | RawUses::None)),
        hosts: fan_out.and_then(|role| match &role.on {
            On::Static(hosts) => Some(hosts.clone()),
            On::Expression { .. } => None,
        }),
        fans_out: fan_out.is_some(),
        for_each: step.for_each.is_some(),
        chooses: raw.confirm.as_ref().is_some_and(|confirm| confirm.choose.is_some()),
    }
}

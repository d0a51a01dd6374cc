//! The values that a runbook's expressions see while it runs.
//!
//! A [`Level`] stands for the main runbook, or for one inclusion of another. It has its own inputs and step results.

mod confirm;
mod drops;
mod gaps;
mod include;
mod inputs;
mod lets;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, Mutex};

use runbook_language::expr::{self, ExprError, HostView, InstanceView, Items, RunView, Scope};
use runbook_language::plan::{Block, Repository, Runbook, Step, StepOnFailure};
use runbook_model::event::{Instance, StepOutcome};
use runbook_model::grant::NeedsReceipt;
use serde_json::{Map, Value};

use crate::attempt::Outputs;
use crate::dropped::Dropped;
use crate::facts::{FactCache, HostFacts};
use crate::options::Options;
use crate::replay::replace_in_strings;
use crate::session::SessionContext;
use crate::sync::lock;
use confirm::Answers;
use lets::Vars;

pub use crate::replay::Location;
pub use runbook_language::expr::Item;

/// The inputs of a runbook, and the values that depend only on them.
#[derive(Debug, Clone, Default)]
pub struct Inputs {
    /// The values of `inputs.NAME`. Secrets are references.
    pub values: Map<String, Value>,
    /// The values of `vars.NAME`.
    pub vars: Map<String, Value>,
    /// The hosts, in the order of the inventory.
    pub hosts: Arc<Vec<HostView>>,
    /// The directories that earlier sessions of the run used, if they differ from this one's.
    pub earlier: Vec<Location>,
}

/// The reason why the plugin of a step instance isn't called.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum NotRun {
    /// A condition is false.
    Skipped(String),
    /// In a plan: the step depends on a value that is unknown.
    Unknown(String),
    /// A `require` is false. This is its message.
    Unmet(String),
    /// An expression has no value, or a wrong one.
    Invalid(String),
}

impl From<ExprError> for NotRun {
    fn from(error: ExprError) -> Self {
        let help = error.help.as_ref().map(|help| format!("; {help}")).unwrap_or_default();
        Self::Invalid(format!("{error}{help}"))
    }
}

impl NotRun {
    fn depends_on(step: &str) -> Self {
        Self::Unknown(format!("depends on {step}, which has not run"))
    }
}

/// One run of the main runbook or of an included one, with the results of its steps so far.
pub(crate) struct Level<'a> {
    pub(crate) runbook: &'a Runbook,
    repositories: &'a [Repository],
    /// The path of the including step with a trailing `/`. It's empty for the main runbook.
    prefix: String,
    /// The absolute path of the runbook's directory. Paths on the controller are relative to it.
    folder: String,
    /// The user's home directory.
    home: String,
    /// The values of `inputs.NAME`. Secrets are references.
    inputs: Map<String, Value>,
    vars: Mutex<Vars>,
    /// The item of the block with `for_each` that this level runs.
    item: Option<Item>,
    /// The paths from the levels above of which a part came out empty.
    gaps: Vec<String>,
    hosts: Arc<Vec<HostView>>,
    /// The directories that earlier sessions of the run used, if they differ from this one's.
    earlier: Vec<Location>,
    /// The ids of the steps that are `trusted`.
    trusted: Arc<BTreeSet<String>>,
    dropped: Arc<Dropped>,
    facts: Arc<FactCache>,
    /// The index of each host in the inventory.
    host_indexes: Arc<HashMap<String, usize>>,
    run: RunView,
    /// The instances that have ended, by step id.
    results: Mutex<Arc<BTreeMap<String, Vec<InstanceView>>>>,
    /// The steps whose outputs some expression uses. Only their outputs are kept. `None` means all steps.
    used_outputs: Option<BTreeSet<String>>,
    /// The blocks that have failed, and whose `rescue` steps are to run.
    failed_blocks: Mutex<BTreeSet<String>>,
    answers: Answers,
}

impl<'a> Level<'a> {
    /// Creates the level of the main runbook.
    pub(crate) fn new(runbook: &'a Runbook, inputs: Inputs, session: &SessionContext, options: &Options) -> Self {
        let host_indexes = inputs.hosts.iter().enumerate().map(|(index, host)| (host.name.clone(), index)).collect();
        Self {
            runbook,
            repositories: &runbook.repositories,
            prefix: String::new(),
            folder: options.folder.clone(),
            home: options.home.clone(),
            inputs: inputs.values,
            vars: Mutex::new(Vars { values: inputs.vars, ..Vars::default() }.expect_lets(runbook)),
            item: None,
            gaps: Vec::new(),
            hosts: inputs.hosts,
            earlier: inputs.earlier,
            trusted: Arc::new(trusted_steps(runbook).collect()),
            dropped: Arc::default(),
            facts: Arc::default(),
            host_indexes: Arc::new(host_indexes),
            run: RunView { id: session.run().to_owned(), dir: session.artifacts().to_string_lossy().into_owned() },
            results: Mutex::default(),
            used_outputs: expr::wanted_steps(runbook),
            failed_blocks: Mutex::default(),
            answers: Answers::default(),
        }
    }

    /// The path of the including step with a trailing `/`. It's empty for the main runbook.
    pub(crate) fn prefix(&self) -> &str {
        &self.prefix
    }

    /// Returns the path of a step: its id after those of the including steps.
    pub(crate) fn path(&self, id: &str) -> String {
        format!("{}{id}", self.prefix)
    }

    /// Returns the path of a block. An item of a block with `for_each` is its own level, and has the level's path.
    pub(crate) fn block_path(&self, block: &Block) -> String {
        match self.item {
            Some(_) => self.prefix.trim_end_matches('/').to_owned(),
            None => self.path(&block.id),
        }
    }

    pub(crate) fn instance(&self, step: &Step, host: Option<&str>, item: Option<&Item>) -> Instance {
        Instance { step: self.path(&step.id), host: host.map(str::to_owned), item: item.map(|item| item.name.clone()) }
    }

    /// Returns the block that a step is in.
    pub(crate) fn block_of(&self, step: &Step) -> Option<&'a Block> {
        self.runbook.block(step.block.as_ref()?)
    }

    /// The facts of the hosts, which all levels of a run share.
    pub(crate) fn facts(&self) -> &FactCache {
        &self.facts
    }

    fn scope(&self, host: Option<&str>, item: Option<&Item>) -> Scope {
        let host_view = |name| self.hosts.get(*self.host_indexes.get(name)?).cloned();
        let Vars { values, computed, unknown, undefined } = lock(&self.vars).clone();
        let mut scope = Scope {
            inputs: self.inputs.clone(),
            vars: values,
            host: host.and_then(host_view),
            hosts: Arc::clone(&self.hosts),
            steps: Arc::clone(&lock(&self.results)),
            item: None,
            chosen: None,
            run: self.run.clone(),
            computed,
            unknown,
            undefined,
            trusted_steps: Arc::clone(&self.trusted),
        };

        match host.and_then(|name| self.facts.get(name)) {
            Some(HostFacts::Reported(facts)) => scope.host.iter_mut().for_each(|host| host.facts.clone_from(&facts)),
            Some(HostFacts::UnknownUntil(step)) => drop(scope.unknown.insert("host".to_owned(), step)),
            None => {}
        }
        scope.computed.remove("item");
        scope.unknown.remove("item");
        // A step's own item hides that of its block.
        if let Some(item) = item.or(self.item.as_ref()) {
            scope.item = Some(item.value.clone());
            scope.computed.extend(item.computed.map(|trust| ("item".to_owned(), trust)));
            scope.unknown.extend(item.unknown.clone().map(|step| ("item".to_owned(), step)));
        }
        scope
    }

    /// Stores the result of an instance for the expressions of later steps.
    pub(crate) fn store_result(
        &self,
        instance: &Instance,
        outcome: StepOutcome,
        outputs: Outputs,
        secrets: BTreeSet<String>,
    ) {
        let Some(id) = instance.step.strip_prefix(&self.prefix).filter(|id| !id.contains('/')) else { return };
        // If a plan can't see what a step does, the step may have any outcome.
        let is_unknown = outputs == Outputs::Unknown && outcome == StepOutcome::MayChange;
        let outputs = match outputs {
            _ if self.used_outputs.as_ref().is_some_and(|used| !used.contains(id)) => expr::Outputs::None,
            Outputs::Known(mut outputs) => {
                // Outputs from an earlier session may have paths in its artifacts directory.
                for location in &self.earlier {
                    replace_in_strings(&mut outputs, &location.artifacts, &self.run.dir);
                }
                expr::Outputs::Known(outputs)
            }
            Outputs::Unknown => expr::Outputs::Unknown,
            Outputs::None => expr::Outputs::None,
        };
        let (host, item) = (instance.host.clone(), instance.item.clone());
        let view = InstanceView { host, item, outcome: (!is_unknown).then_some(outcome), outputs, secrets };

        // Results are kept in the order of the inventory, whichever host was the first to answer.
        let index = |host: &Option<String>| host.as_ref().and_then(|host| self.host_indexes.get(host));
        let is_later = |other: &InstanceView| other.item == view.item && index(&other.host) > index(&view.host);
        let mut results = lock(&self.results);
        let views = Arc::make_mut(&mut results).entry(id.to_owned()).or_default();
        let at = views.iter().rposition(|other| !is_later(other)).map_or(0, |last| last + 1);
        views.insert(at, view);
    }

    /// Puts the results of a step into the order of its items, whichever was the first to end.
    pub(crate) fn sort_results(&self, id: &str, items: &[Option<Item>]) {
        let names = items.iter().enumerate().map(|(index, item)| (item.as_ref().map(|item| &item.name), index));
        let indexes: HashMap<_, _> = names.collect();
        if let Some(views) = Arc::make_mut(&mut lock(&self.results)).get_mut(id) {
            views.sort_by_key(|view| indexes.get(&view.item.as_ref()).copied());
        }
    }

    /// Returns the outcomes of a step's instances so far, each with its host.
    pub(crate) fn outcomes(&self, id: &str) -> Vec<(Option<String>, Option<StepOutcome>)> {
        let results = Arc::clone(&lock(&self.results));
        results.get(id).into_iter().flatten().map(|view| (view.host.clone(), view.outcome)).collect()
    }

    /// True if the `rescue` of the step's block handles this outcome.
    pub(crate) fn is_rescued(&self, step: &Step, outcome: StepOutcome) -> bool {
        matches!(outcome, StepOutcome::Failed | StepOutcome::Unreachable)
            && step.on_failure == StepOnFailure::Stop
            && step.block.as_ref().is_some_and(|block| self.runbook.is_rescued(block))
    }

    /// Notes that a block has failed, so that its `rescue` steps run.
    pub(crate) fn fail_block(&self, block: &str) {
        lock(&self.failed_blocks).insert(block.to_owned());
    }

    pub(crate) fn has_block_failed(&self, block: &str) -> bool {
        lock(&self.failed_blocks).contains(block)
    }

    /// Returns the worst outcome so far. Failures that are accepted or rescued don't count.
    pub(crate) fn worst_outcome(&self) -> StepOutcome {
        let results = Arc::clone(&lock(&self.results));
        let tolerates =
            |step: &Step| step.on_failure == StepOnFailure::Accept || self.is_rescued(step, StepOutcome::Failed);

        let outcomes = self.runbook.steps.iter().flat_map(|step| {
            let is_tolerant = tolerates(step);
            let outcomes =
                results.get(&step.id).into_iter().flatten().map(|view| view.outcome.unwrap_or(StepOutcome::MayChange));
            outcomes.filter(move |it| !is_tolerant || !matches!(it, StepOutcome::Failed | StepOutcome::Unreachable))
        });
        outcomes.max().unwrap_or(StepOutcome::Skipped)
    }

    /// Returns the items of a step's `for_each`. A step without `for_each` gets a single `None`.
    pub(crate) fn items(&self, step: &Step) -> Result<Vec<Option<Item>>, NotRun> {
        let Some(for_each) = &step.for_each else { return Ok(vec![None]) };
        match expr::items(for_each, step.key.as_deref(), &self.scope(None, None))? {
            Items::Known(items) => Ok(items.into_iter().map(Some).collect()),
            Items::Unknown(step) => Err(NotRun::depends_on(&step)),
        }
    }

    /// Checks the `when` and `unless` of a step and of its block.
    pub(crate) fn check_conditions(&self, step: &Step, host: Option<&str>, item: Option<&Item>) -> Result<(), NotRun> {
        self.check_block_conditions(step)?;
        self.check(step.when.as_deref(), step.unless.as_deref(), host, item)
    }

    /// Checks the conditions that are the same on all hosts. Without an item, those that use `item` are left out too.
    pub(crate) fn check_common_conditions(&self, step: &Step, item: Option<&Item>) -> Result<(), NotRun> {
        self.check_block_conditions(step)?;
        let is_known = |root: &str| root != "host" && (root != "item" || item.is_some() || step.for_each.is_none());
        let is_common = |condition: &&str| expr::uses_only(condition, is_known);
        self.check(step.when.as_deref().filter(is_common), step.unless.as_deref().filter(is_common), None, item)
    }

    fn check_block_conditions(&self, step: &Step) -> Result<(), NotRun> {
        self.block_of(step)
            .map_or(Ok(()), |block| self.check(block.when.as_deref(), block.unless.as_deref(), None, None))
    }

    fn check(
        &self,
        when: Option<&str>,
        unless: Option<&str>,
        host: Option<&str>,
        item: Option<&Item>,
    ) -> Result<(), NotRun> {
        for (source, wanted, key) in [(when, true, "when"), (unless, false, "unless")] {
            let Some(source) = source else { continue };
            match expr::condition(source, &self.scope(host, item))? {
                Some(holds) if holds == wanted => {}
                Some(_) => return Err(NotRun::Skipped(format!("{key}: {source}"))),
                None => return Err(NotRun::Unknown(format!("`{key}` depends on a step that has not run: {source}"))),
            }
        }
        Ok(())
    }

    /// Returns the receipt that a step needs, with its subject rendered.
    pub(crate) fn needs_receipt(
        &self,
        step: &Step,
        host: Option<&str>,
        item: Option<&Item>,
    ) -> Result<Option<NeedsReceipt>, NotRun> {
        let Some(needs) = &step.needs_receipt else { return Ok(None) };
        let render = |template: &String| {
            let unknown = || NotRun::Unknown(format!("`needs_receipt` depends on a step that has not run: {template}"));
            expr::text(template, &self.scope(host, item))?.ok_or_else(unknown)
        };
        Ok(Some(NeedsReceipt { subject: needs.subject.as_ref().map(render).transpose()?, ..needs.clone() }))
    }

    /// Evaluates an `on` expression. Each host that it gives must be in `among`.
    pub(crate) fn hosts(&self, expr: &str, among: &[String], item: Option<&Item>) -> Result<Vec<String>, NotRun> {
        let unknown = || NotRun::Unknown(format!("its hosts depend on a step that has not run: {expr}"));
        expr::on_hosts(expr, among, &self.scope(None, item))?.ok_or_else(unknown)
    }
}

fn trusted_steps(runbook: &Runbook) -> impl Iterator<Item = String> {
    runbook.steps.iter().filter(|step| step.trusted).map(|step| step.id.clone())
}

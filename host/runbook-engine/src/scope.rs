//! What the expressions of a runbook see while it runs: a level for the runbook itself, and one for each included one.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, Mutex, OnceLock};

use runbook_language::expr::{self, ExprError, HostView, InstanceView, Items, RunView, Scope};
use runbook_language::input_schema;
use runbook_language::plan::{Confirm, Runbook, Step, StepOnFailure, Uses};
use runbook_language::prepare;
use runbook_language::resolve;
use runbook_model::event::{Instance, StepOutcome};
use runbook_model::grant::NeedsReceipt;
use runbook_model::grant::withheld;
use runbook_model::manifest::Action;
use serde_json::{Map, Value};

use crate::attempt::Outputs;
use crate::facts::{Facts, Known};
use crate::resume::{Moves, replace_in_strings};
use crate::run::{Choice, Options};
use crate::shared::{Shared, lock};

pub use crate::resume::Location;
pub use runbook_language::expr::Item;

/// The inputs of a level, and what follows from them alone.
#[derive(Debug, Clone, Default)]
pub struct Inputs {
    /// `inputs.NAME`; secrets are references.
    pub values: Map<String, Value>,
    /// `vars.NAME`.
    pub vars: Map<String, Value>,
    /// The hosts, in the order of the inventory.
    pub hosts: Arc<Vec<HostView>>,
    /// Of "inputs.NAME" and "vars.NAME" those that were computed from outputs of an outer level.
    pub computed: BTreeSet<String>,
    /// Of the same those that are unknown in this plan, with the step that they wait for.
    pub unknown: BTreeMap<String, String>,
    /// Where earlier sessions of the run had their files, if that was elsewhere.
    pub earlier: Vec<Location>,
}

impl Inputs {
    /// For the journal: secrets stay references.
    pub(crate) fn visible(&self) -> Map<String, Value> {
        self.values.clone()
    }
}

/// Why a step, or an instance of it, is not called.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Trouble {
    /// Its condition does not hold.
    Skip(String),
    /// In a plan: it depends on something that is unknown.
    Unknown(String),
    /// An expression has no value, or a wrong one.
    Wrong(String),
}

impl From<ExprError> for Trouble {
    fn from(error: ExprError) -> Self {
        let help = error.help.as_ref().map(|help| format!("; {help}")).unwrap_or_default();
        Self::Wrong(format!("{error}{help}"))
    }
}

/// What stands for a step where something waits for a person.
const CHOICE: &str = "a person's choice";

fn waits_for(step: &str) -> Trouble {
    let what = if step == CHOICE { CHOICE.to_owned() } else { format!("{step}, which has not run") };
    Trouble::Unknown(format!("depends on {what}"))
}

/// A runbook at work, with what its steps came to.
pub(crate) struct Level<'a> {
    pub(crate) runbook: &'a Runbook,
    /// Ids of the including steps, each with a `/` behind it.
    pub(crate) prefix: String,
    /// Absolute path of the runbook's folder, which paths on the controller are relative to.
    folder: String,
    inputs: Inputs,
    /// What hosts said of themselves.
    facts: Arc<Facts>,
    /// Where each host stands in the inputs.
    places: Arc<HashMap<String, usize>>,
    run: RunView,
    ended: Mutex<Arc<BTreeMap<String, Vec<InstanceView>>>>,
    /// The steps whose outputs are kept there; none: all.
    wanted: Option<BTreeSet<String>>,
    /// Blocks that did not end well, and whose `rescue` is to run.
    failed: Mutex<BTreeSet<String>>,
    /// What a person picked, by instance, and whether that was computed from outputs of steps.
    chosen: Mutex<BTreeMap<String, (String, bool)>>,
    /// Instances, without a host, whose `confirm` wasn't asked because they had nothing to do.
    unconfirmed: Mutex<BTreeSet<Instance>>,
    first_selected: OnceLock<usize>,
}

impl<'a> Level<'a> {
    pub(crate) fn new(runbook: &'a Runbook, inputs: Inputs, shared: &Shared, folder: &str) -> Self {
        let run = RunView { id: shared.run.clone(), dir: shared.artifacts.to_string_lossy().into_owned() };
        let (prefix, folder) = (String::new(), folder.to_owned());
        let places = inputs.hosts.iter().enumerate().map(|(place, host)| (host.name.clone(), place)).collect();
        let ended = Mutex::new(Arc::new(BTreeMap::new()));
        let (facts, places) = (Arc::clone(&shared.facts), Arc::new(places));
        let (failed, chosen) = (Mutex::default(), Mutex::default());
        let wanted = expr::wanted_steps(runbook);
        Self {
            runbook,
            prefix,
            folder,
            inputs,
            facts,
            places,
            run,
            ended,
            wanted,
            failed,
            chosen,
            unconfirmed: Mutex::default(),
            first_selected: OnceLock::new(),
        }
    }

    /// The index of the step that `--from` names; 0 without it.
    pub(crate) fn first_selected(&self, options: &Options) -> usize {
        let index = |from: &String| self.runbook.steps.iter().position(|step| step.id == *from);
        *self.first_selected.get_or_init(|| options.from.as_ref().and_then(index).unwrap_or(0))
    }

    /// A step's id, with those of the including steps.
    pub(crate) fn path(&self, id: &str) -> String {
        format!("{}{id}", self.prefix)
    }

    pub(crate) fn instance(&self, step: &Step, host: Option<&str>, item: Option<&Item>) -> Instance {
        Instance { step: self.path(&step.id), host: host.map(str::to_owned), item: item.map(|item| item.name.clone()) }
    }

    fn scope(&self, host: Option<&str>, item: Option<&Item>) -> Scope {
        let mut scope = Scope {
            inputs: self.inputs.values.clone(),
            vars: self.inputs.vars.clone(),
            host: host.and_then(|name| self.places.get(name)).and_then(|place| self.inputs.hosts.get(*place).cloned()),
            hosts: Arc::clone(&self.inputs.hosts),
            steps: Arc::clone(&lock(&self.ended)),
            item: None,
            chosen: None,
            run: self.run.clone(),
            computed: self.inputs.computed.clone(),
            unknown: self.inputs.unknown.clone(),
        };
        match host.and_then(|name| self.facts.of(name)) {
            Some(Known::Facts(facts)) => scope.host.iter_mut().for_each(|host| host.facts.clone_from(&facts)),
            Some(Known::Later(step)) => drop(scope.unknown.insert("host".to_owned(), step)),
            None => {}
        }
        if let Some(item) = item {
            scope.item = Some(item.value.clone());
            if item.computed {
                scope.computed.insert("item".to_owned());
            }
            scope.unknown.extend(item.unknown.clone().map(|step| ("item".to_owned(), step)));
        }
        scope
    }

    /// What an instance came to, for the steps after it.
    pub(crate) fn remember(
        &self,
        instance: &Instance,
        outcome: StepOutcome,
        outputs: Outputs,
        secrets: BTreeSet<String>,
    ) {
        let Some(id) = instance.step.strip_prefix(&self.prefix).filter(|id| !id.contains('/')) else { return };
        let unknown = outputs == Outputs::Unknown;
        let view = InstanceView {
            host: instance.host.clone(),
            item: instance.item.clone(),
            // What a plan cannot see may come out in any way.
            outcome: (!(unknown && outcome == StepOutcome::MayChange)).then_some(outcome),
            outputs: match outputs {
                _ if self.wanted.as_ref().is_some_and(|wanted| !wanted.contains(id)) => expr::Outputs::None,
                Outputs::Known(mut outputs) => {
                    // They may have been recorded by an earlier session.
                    for location in &self.inputs.earlier {
                        replace_in_strings(&mut outputs, &location.artifacts, &self.run.dir);
                    }
                    expr::Outputs::Known(outputs)
                }
                Outputs::Unknown => expr::Outputs::Unknown,
                Outputs::None => expr::Outputs::None,
            },
            secrets,
        };
        let place = |host: &Option<String>| host.as_ref().and_then(|host| self.places.get(host));
        let mut ended = lock(&self.ended);
        let views = Arc::make_mut(&mut ended).entry(id.to_owned()).or_default();
        // In the order of the inventory, whichever host was the first to answer.
        let after = |other: &InstanceView| other.item == view.item && place(&other.host) > place(&view.host);
        let at = views.iter().rposition(|other| !after(other)).map_or(0, |last| last + 1);
        views.insert(at, view);
    }

    /// How the instances of a step ended so far: each with its host, where it has one.
    pub(crate) fn outcomes(&self, id: &str) -> Vec<(Option<String>, Option<StepOutcome>)> {
        let ended = Arc::clone(&lock(&self.ended));
        ended.get(id).into_iter().flatten().map(|view| (view.host.clone(), view.outcome)).collect()
    }

    /// Whether a failure of a step is one that its block's `rescue` answers.
    pub(crate) fn is_rescued(&self, step: &Step, outcome: StepOutcome) -> bool {
        matches!(outcome, StepOutcome::Failed | StepOutcome::Unreachable)
            && step.on_failure == StepOnFailure::Stop
            && step.block.as_ref().is_some_and(|block| self.runbook.is_rescued(block))
    }

    /// A block did not end well.
    pub(crate) fn block_failed(&self, block: &str) {
        lock(&self.failed).insert(block.to_owned());
    }

    /// Whether a block did not end well.
    pub(crate) fn has_failed(&self, block: &str) -> bool {
        lock(&self.failed).contains(block)
    }

    /// The worst outcome so far.
    pub(crate) fn worst(&self) -> StepOutcome {
        let ended = Arc::clone(&lock(&self.ended));
        // A failure that is an answer is none of the level.
        let accepts = |id: &String| {
            let step = self.runbook.step(id);
            step.is_some_and(|step| {
                step.on_failure == StepOnFailure::Accept || self.is_rescued(step, StepOutcome::Failed)
            })
        };
        let outcomes = ended.iter().flat_map(|(id, views)| {
            let accepts = accepts(id);
            let outcomes = views.iter().map(|view| view.outcome.unwrap_or(StepOutcome::MayChange));
            outcomes
                .filter(move |outcome| !accepts || !matches!(outcome, StepOutcome::Failed | StepOutcome::Unreachable))
        });
        outcomes.max().unwrap_or(StepOutcome::Skipped)
    }

    /// The items of `for_each`; one that is none where the step has no `for_each`.
    pub(crate) fn items(&self, step: &Step) -> Result<Vec<Option<Item>>, Trouble> {
        let Some(for_each) = &step.for_each else { return Ok(vec![None]) };
        match expr::items(for_each, step.key.as_deref(), &self.scope(None, None))? {
            Items::Known(items) => Ok(items.into_iter().map(Some).collect()),
            Items::Unknown(step) => Err(waits_for(&step)),
        }
    }

    /// Whether the step is to run.
    pub(crate) fn condition(&self, step: &Step, host: Option<&str>, item: Option<&Item>) -> Result<(), Trouble> {
        self.holds(&step.when, &step.unless, host, item)
    }

    /// The same for conditions of a block.
    pub(crate) fn holds(
        &self,
        when: &Option<String>,
        unless: &Option<String>,
        host: Option<&str>,
        item: Option<&Item>,
    ) -> Result<(), Trouble> {
        for (source, wanted, word) in [(when, true, "when"), (unless, false, "unless")] {
            let Some(source) = source else { continue };
            match expr::condition(source, &self.scope(host, item))? {
                Some(holds) if holds == wanted => {}
                Some(_) => return Err(Trouble::Skip(format!("{word}: {source}"))),
                None => return Err(Trouble::Unknown(format!("`{word}` depends on a step that has not run: {source}"))),
            }
        }
        Ok(())
    }

    /// The receipt that a step needs.
    pub(crate) fn needs_receipt(
        &self,
        step: &Step,
        host: Option<&str>,
        item: Option<&Item>,
    ) -> Result<Option<NeedsReceipt>, Trouble> {
        let Some(needs) = &step.needs_receipt else { return Ok(None) };
        let subject = match &needs.subject {
            None => None,
            Some(template) => match expr::text(template, &self.scope(host, item))? {
                Some(subject) => Some(subject),
                None => {
                    return Err(Trouble::Unknown(format!(
                        "`needs_receipt` depends on a step that has not run: {template}"
                    )));
                }
            },
        };
        Ok(Some(NeedsReceipt { subject, ..needs.clone() }))
    }

    /// The inputs of the action, and the names of those that were computed from outputs.
    pub(crate) fn inputs(
        &self,
        step: &Step,
        action: &Action,
        host: Option<&str>,
        item: Option<&Item>,
        options: &Options,
    ) -> Result<(Value, BTreeSet<String>), Trouble> {
        let (mut inputs, computed) = self.written_inputs(step, action, host, item)?;
        prepare::resolve_paths(&action.inputs, &mut inputs, &self.folder, &options.home);
        Ok((inputs, computed))
    }

    /// How the paths in these inputs have changed since earlier sessions.
    pub(crate) fn moves(
        &self,
        step: &Step,
        action: &Action,
        host: Option<&str>,
        item: Option<&Item>,
        options: &Options,
    ) -> Result<Moves, Trouble> {
        if self.inputs.earlier.is_empty() {
            return Ok(Moves::default());
        }
        let here =
            Location { folder: self.folder.clone(), home: options.home.clone(), artifacts: self.run.dir.clone() };
        let (written, _) = self.written_inputs(step, action, host, item)?;
        Ok(Moves::of(&action.inputs, &written, &self.inputs.earlier, &here))
    }

    /// The inputs before their paths on the controller are made absolute.
    fn written_inputs(
        &self,
        step: &Step,
        action: &Action,
        host: Option<&str>,
        item: Option<&Item>,
    ) -> Result<(Value, BTreeSet<String>), Trouble> {
        let mut scope = self.scope(host, item);
        if step.confirm.as_ref().is_some_and(|confirm| confirm.choose.is_some()) {
            match lock(&self.chosen).get(&self.instance(step, None, item).to_string()) {
                Some((chosen, computed)) => {
                    scope.chosen = Some(chosen.clone());
                    scope.computed.extend(computed.then(|| "chosen".to_owned()));
                }
                None => drop(scope.unknown.insert("chosen".to_owned(), CHOICE.to_owned())),
            }
        }
        if step.on.len() > 1 || step.cluster.is_some() {
            // What a host says of itself decides about nothing else.
            scope.computed.insert("host".to_owned());
        }
        let mut rendered = expr::render(&step.with, &scope)?;
        let sources = prepare::controller_paths(&action.inputs, &step.with);
        let by_a_host = sources.iter().filter(|(_, path)| expr::uses_facts(path));
        rendered.computed.extend(by_a_host.filter_map(|(at, _)| Some(at.split('/').nth(1)?.to_owned())));
        if let Some(unknown) = rendered.unknown.first() {
            return Err(match withheld(action, &step.with, &rendered.computed, &step.allow) {
                Some(refused) => Trouble::Wrong(format!("denied: {}", refused.0)),
                None => waits_for(&unknown.step),
            });
        }
        let mut value = rendered.value;
        if value.is_null() {
            value = Value::Object(Map::new());
        }
        // What has no template in it was checked before the run.
        if value != step.with {
            let problems = input_schema::check(&action.inputs, &value).map_err(Trouble::Wrong)?;
            if let Some(problem) = problems.first() {
                return Err(Trouble::Wrong(format!("with{}: {}", problem.path, problem.message)));
            }
        }
        prepare::fill_defaults(&action.inputs, &mut value);
        Ok((value, rendered.computed))
    }

    /// The hosts that an expression names.
    pub(crate) fn hosts(&self, expr: &str, among: &[String], item: Option<&Item>) -> Result<Vec<String>, Trouble> {
        match expr::on_hosts(expr, among, &self.scope(None, item))? {
            Some(hosts) => Ok(hosts),
            None => Err(Trouble::Unknown(format!("its hosts depend on a step that has not run: {expr}"))),
        }
    }

    /// What a person picks from, and whether it was computed from outputs of steps.
    pub(crate) fn choices(&self, choose: &Value, item: Option<&Item>) -> Result<(Vec<Choice>, bool), Trouble> {
        let template = Value::Object(Map::from_iter([("choose".to_owned(), choose.clone())]));
        let rendered = expr::render(&template, &self.scope(None, item))?;
        let choices = match &rendered.value["choose"] {
            Value::Array(items) => items.iter().map(choice).collect::<Option<Vec<_>>>(),
            Value::Object(map) => {
                Some(map.iter().map(|(value, about)| Choice { value: value.clone(), about: told(about) }).collect())
            }
            _ => None,
        };
        let wrong = |why: &str| Trouble::Wrong(format!("`confirm.choose` {why}"));
        let choices = choices.ok_or_else(|| {
            wrong("must be a list of texts, a table, or the table of a step's hosts (`steps.ID.all`)")
        })?;
        if choices.is_empty() {
            return Err(wrong("gives nothing to choose from"));
        }
        Ok((choices, !rendered.computed.is_empty()))
    }

    /// A person picked something for an instance.
    pub(crate) fn picked(&self, instance: &str, value: String, computed: bool) {
        lock(&self.chosen).insert(instance.to_owned(), (value, computed));
    }

    /// Notes that a step's `confirm` wasn't asked, so that it must not change anything.
    pub(crate) fn leave_unconfirmed(&self, step: &Step, item: Option<&Item>) {
        lock(&self.unconfirmed).insert(self.instance(step, None, item));
    }

    /// True if the step's `confirm` wasn't asked.
    pub(crate) fn is_unconfirmed(&self, step: &Step, item: Option<&Item>) -> bool {
        step.confirm.is_some() && lock(&self.unconfirmed).contains(&self.instance(step, None, item))
    }

    /// The outputs of an instance, with what was picked for it.
    pub(crate) fn with_choice(&self, instance: &Instance, step: &Step, outputs: Outputs) -> Outputs {
        if step.confirm.as_ref().is_none_or(|confirm| confirm.choose.is_none()) {
            return outputs;
        }
        match (lock(&self.chosen).get(&instance.to_string()), outputs) {
            (Some((chosen, _)), Outputs::Known(Value::Object(mut outputs))) => {
                outputs.insert("chosen".to_owned(), Value::String(chosen.clone()));
                Outputs::Known(Value::Object(outputs))
            }
            // In a plan nobody was asked.
            (None, Outputs::Known(_)) => Outputs::Unknown,
            (_, outputs) => outputs,
        }
    }

    /// The question to a person, and what must be typed.
    pub(crate) fn confirm_texts(
        &self,
        confirm: &Confirm,
        item: Option<&Item>,
    ) -> Result<(String, Option<String>), Trouble> {
        let scope = self.scope(None, item);
        let text = |template: &str| expr::text(template, &scope).map(Option::unwrap_or_default);
        let typed = confirm.typed.as_deref().map(text).transpose()?;
        Ok((text(&confirm.text)?, typed))
    }

    /// The level of an included runbook.
    pub(crate) fn include(
        &self,
        step: &Step,
        runbook: &'a Runbook,
        item: Option<&Item>,
        options: &Options,
    ) -> Result<Self, Trouble> {
        let rendered = expr::render(&step.with, &self.scope(None, item))?;
        let unknown = rendered.unknown.iter().filter_map(|unknown| {
            let name = unknown.path.trim_start_matches('/').split('/').next()?;
            Some((format!("inputs.{name}"), unknown.step.clone()))
        });
        let mut inputs = Inputs {
            values: Map::new(),
            vars: Map::new(),
            hosts: Arc::clone(&self.inputs.hosts),
            computed: rendered.computed.iter().map(|name| format!("inputs.{name}")).collect(),
            unknown: unknown.collect(),
            earlier: self.inputs.earlier.clone(),
        };
        let given = match rendered.value {
            Value::Object(mut map) => {
                // What is unknown in this plan has no value to be checked.
                map.retain(|name, _| !inputs.unknown.contains_key(&format!("inputs.{name}")));
                map
            }
            _ => Map::new(),
        };
        let known: Vec<_> = runbook
            .inputs
            .iter()
            .filter(|input| !inputs.unknown.contains_key(&format!("inputs.{}", input.name)))
            .cloned()
            .collect();
        inputs.values =
            runbook_language::inputs::of_include(&known, &given).map_err(|wrong| Trouble::Wrong(wrong.join("; ")))?;
        let prefix = match item {
            Some(item) => format!("{}{}[{}]/", self.prefix, step.id, item.name),
            None => format!("{}{}/", self.prefix, step.id),
        };
        let inner_folder = |folder: &str, home: &str| {
            let file = match &step.uses {
                Uses::Include { file, .. } => prepare::absolute(file, folder, home),
                Uses::Action { .. } => folder.to_owned(),
            };
            file.rsplit_once('/').map_or(file.as_str(), |(folder, _)| folder).to_owned()
        };
        let folder = inner_folder(&self.folder, &options.home);
        for location in &mut inputs.earlier {
            location.folder = inner_folder(&location.folder, &location.home);
        }
        let (run, ended) = (self.run.clone(), Mutex::new(Arc::new(BTreeMap::new())));
        let mut level = Self {
            runbook,
            prefix,
            folder,
            inputs,
            facts: Arc::clone(&self.facts),
            places: Arc::clone(&self.places),
            run,
            ended,
            wanted: expr::wanted_steps(runbook),
            failed: Mutex::default(),
            chosen: Mutex::default(),
            unconfirmed: Mutex::default(),
            first_selected: OnceLock::new(),
        };
        let mut scope = level.scope(None, None);
        resolve::vars(runbook, &mut scope)?;
        level.inputs.vars = scope.vars;
        level.inputs.computed = scope.computed;
        level.inputs.unknown = scope.unknown;
        Ok(level)
    }
}

/// One of a list that a person picks from: a text, or a row of the table of a step's hosts.
fn choice(value: &Value) -> Option<Choice> {
    match value {
        Value::Object(row) => {
            let name = row.get("host").or_else(|| row.get("item"))?.as_str()?;
            let about = row.get("outputs").map(told).unwrap_or_default();
            Some(Choice { value: name.to_owned(), about })
        }
        Value::String(_) | Value::Number(_) => Some(Choice { value: told(value), about: String::new() }),
        Value::Array(_) | Value::Bool(_) | Value::Null => None,
    }
}

/// A value for a person.
fn told(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Object(map) => {
            map.iter().map(|(name, value)| format!("{name}: {}", told(value))).collect::<Vec<_>>().join(", ")
        }
        Value::Null => String::new(),
        other => other.to_string(),
    }
}

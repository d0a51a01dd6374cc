//! Goes through the steps of a runbook without running them, and writes down what a person does in each.
//!
//! A plan stops at the first value that it doesn't know. This walk goes on with placeholders, so it reaches every step.

use std::collections::BTreeMap;

use runbook_language::expr::syntax;
use runbook_language::plan::{On, Repository, RoleOn, Runbook, Step, Uses};
use runbook_language::prepare;
use runbook_model::event::Instance;
use runbook_model::manifest::description::BY_HAND;
use runbook_model::manifest::{Action, ByHand};
use runbook_model::words;
use serde::Serialize;
use serde_json::Value;

use super::SheetSource;
use super::by_hand::without_tokens;
use super::clauses::Clause;
use super::gather::InstancePlan;
use super::instructions::{Instructions, StepValues, shown};
use super::legend::MARK;
use super::names::Names;

/// The way in which a paragraph is set.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Style {
    Text,
    /// A condition or a question, which the reader must not miss.
    Ask,
    /// The machines for the paragraphs below.
    Place,
    /// The heading of an inner step.
    Heading,
    Shell,
    Quiet,
}

/// A paragraph of a step, or its commands.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct Paragraph {
    style: Style,
    pub(super) text: String,
}

fn paragraph(style: Style, text: &str) -> Paragraph {
    Paragraph { style, text: words::safe(text.trim_end()) }
}

/// A step of the sheet.
#[derive(Debug, Serialize)]
pub(super) struct SheetStep {
    pub(super) number: String,
    pub(super) id: String,
    /// The summary of its action, and the step's reason.
    about: String,
    pub(super) paragraphs: Vec<Paragraph>,
    /// The placeholders in the paragraphs, with their meanings.
    pub(super) legend: Vec<(String, String)>,
}

/// The main runbook, or one inclusion of another.
pub(super) struct Level<'a> {
    pub(super) names: Names<'a>,
    /// The path of the including step with a trailing `/`, as the engine writes it.
    pub(super) prefix: String,
    /// The folder at which paths on the controller start.
    pub(super) folder: String,
}

/// One instance of a step.
struct Entry {
    /// The machine on which the commands are typed, or nothing.
    place: String,
    /// The conditions and questions.
    before: Vec<Paragraph>,
    work: Vec<Paragraph>,
}

/// The state of a walk.
pub(super) struct Walk<'a> {
    pub(super) source: &'a SheetSource,
    pub(super) plans: BTreeMap<&'a Instance, InstancePlan>,
    /// The top-level steps that are skipped with these inputs.
    pub(super) left_out: Vec<String>,
    /// The steps that have neither commands nor instructions.
    pub(super) undescribed: Vec<String>,
    /// The reasons why actions couldn't describe their work, each with its step.
    pub(super) unread: Vec<String>,
}

impl<'a> Walk<'a> {
    /// Returns the steps in which there is something to do. Their numbers begin with `outer`.
    pub(super) fn steps(&mut self, runbook: &Runbook, mut level: Level<'a>, outer: &str) -> Vec<SheetStep> {
        let source = self.source;
        let mut steps = Vec::new();
        for step in &runbook.steps {
            for (name, template) in &step.lets {
                let value = level.names.definition(template, name);
                level.names.define("vars", name, value);
            }

            let number = format!("{outer}{}", steps.len() + 1);
            let Some(paragraphs) = self.step(runbook, step, &level, &number) else {
                level.names.skip_step(&step.id);
                self.left_out.extend(outer.is_empty().then(|| step.id.clone()));
                continue;
            };
            if paragraphs.is_empty() {
                continue;
            }
            let action = source.actions.get(&step.uses.to_string());
            level.names.add_step(&step.id, &number, action.map(|action| &action.outputs));
            let about = about(step, action);
            steps.push(SheetStep { number, id: step.id.clone(), about, paragraphs, legend: Vec::new() });
        }
        steps
    }

    /// Returns the paragraphs of a step, or `None` if it is skipped.
    fn step(&mut self, runbook: &Runbook, step: &Step, level: &Level<'a>, number: &str) -> Option<Vec<Paragraph>> {
        let mut paragraphs = Vec::new();
        if let Some(block) = step.block.as_ref().and_then(|id| runbook.block(id)) {
            paragraphs = conditions(&level.names, block.when.as_deref(), block.unless.as_deref())?;
        }
        if let Some(block) = &step.rescues {
            let ids = runbook.steps.iter().filter(|it| it.block.as_ref() == Some(block)).map(|it| &it.id);
            paragraphs
                .push(paragraph(Style::Ask, &format!("Only if step {} has failed.", numbers(&level.names, ids)?)));
        }
        if !step.after_change_of.is_empty() {
            let numbers = numbers(&level.names, step.after_change_of.iter())?;
            paragraphs.push(paragraph(Style::Ask, &format!("Only where step {numbers} has changed something.")));
        }

        let (items, sentence) = match &step.for_each {
            Some(for_each) => level.names.items(for_each, step.key.as_deref()),
            None => (vec![(None, level.names.clone())], None),
        };
        paragraphs.extend(sentence.map(|sentence| paragraph(Style::Ask, &sentence)));

        let mut entries = Vec::new();
        for (item, names) in items {
            match &step.uses {
                Uses::Include { .. } => entries.extend(self.include(step, item, names, level, number)),
                Uses::Action { .. } | Uses::None => entries.extend(self.instances(step, item, names, level)),
            }
        }
        if entries.is_empty() {
            return None;
        }
        let own = grouped(entries);
        Some(if own.is_empty() { own } else { [paragraphs, own].concat() })
    }

    /// Returns the inner steps for one item of an including step, or `None` if it is skipped.
    fn include(
        &mut self,
        step: &Step,
        item: Option<String>,
        outer: Names<'a>,
        level: &Level<'a>,
        number: &str,
    ) -> Option<Entry> {
        let Uses::Include { file, runbook, inline } = &step.uses else { return None };
        let before = preface(step, &outer)?;
        let (mut names, mut folder) = (outer.clone(), level.folder.clone());
        if !inline {
            names.enter_file();
            for input in &runbook.inputs {
                let given = step.with.get(&input.name).map(|template| outer.definition(template, &input.name));
                if let Some(value) = given.or_else(|| input.default.clone().map(Ok)) {
                    names.define("inputs", &input.name, value);
                }
            }
            for (name, template) in &runbook.vars {
                let value = names.definition(template, name);
                names.define("vars", name, value);
            }
            let file = prepare::absolute(file, &level.folder, &self.source.home);
            folder = file.rsplit_once('/').map_or(file.as_str(), |(folder, _)| folder).to_owned();
        }

        let key = item.as_ref().map(|item| format!("[{item}]")).unwrap_or_default();
        let prefix = format!("{}{}{key}/", level.prefix, step.id);
        let of_item = item.map(|item| format!(", for {item}")).unwrap_or_default();
        let mut work = Vec::new();
        for inner in self.steps(runbook, Level { names, prefix, folder }, &format!("{number}.")) {
            work.push(paragraph(Style::Heading, &format!("{} {}{of_item}", inner.number, inner.id)));
            work.push(paragraph(Style::Text, &inner.about));
            work.extend(inner.paragraphs);
        }
        (!work.is_empty()).then_some(Entry { place: String::new(), before, work })
    }

    /// Returns the instances of a step for one item, except those that are skipped.
    fn instances(&mut self, step: &Step, item: Option<String>, mut names: Names<'a>, level: &Level<'a>) -> Vec<Entry> {
        let source = self.source;
        let roles: Vec<(String, Vec<String>)> = step.on.iter().map(|it| (it.role.clone(), hosts(it, &names))).collect();
        let own_role = step.host_role();
        let own_hosts: Vec<Option<String>> = match own_role {
            Some(role) => hosts(role, &names).into_iter().map(Some).collect(),
            None => vec![None],
        };

        let mut entries = Vec::new();
        for host in own_hosts {
            names.set_host(host.as_deref());
            let Some(before) = preface(step, &names) else { continue };
            let mut entry = Entry { place: host.clone().unwrap_or_default(), before, work: Vec::new() };
            if let Some(role) = own_role.filter(|_| entry.place.contains(MARK)) {
                entry.place = format!("{} (among {})", entry.place, role.on.candidates().join(", "));
            }

            if let Some(action) = source.actions.get(&step.uses.to_string()) {
                let mut inputs = names.value(&step.with, "value");
                Repository::fill_in(&source.repositories, &action.inputs, &mut inputs, host.as_deref());
                prepare::fill_defaults(&action.inputs, &mut inputs);
                prepare::resolve_paths(&action.inputs, &mut inputs, &level.folder, &source.home);
                modes_in_octal(action, &mut inputs);
                let mut roles = roles.clone();
                for (_, hosts) in roles.iter_mut().filter(|(name, _)| own_role.is_some_and(|it| it.role == *name)) {
                    *hosts = host.iter().cloned().collect();
                }
                let host = host.filter(|_| step.fan_out().is_some());
                let instance = Instance { step: format!("{}{}", level.prefix, step.id), host, item: item.clone() };
                entry.work = self.work(step, action, &instance, &StepValues { inputs, roles });
            }
            entries.push(entry);
        }
        entries
    }

    /// Returns the best commands or instructions that there are for an instance.
    fn work(&mut self, step: &Step, action: &Action, instance: &Instance, values: &StepValues) -> Vec<Paragraph> {
        let instructions = |by_hand: &[ByHand]| {
            Instructions::of(by_hand, values).map(|instructions| match instructions {
                Instructions::Text(text) => paragraph(Style::Text, &text),
                Instructions::Shell(lines) => {
                    let cluster = step.cluster.as_ref().map(|name| format!("# Cluster {name}:\n")).unwrap_or_default();
                    let user = step.as_user.as_ref().map(|name| format!("# As {name}:\n")).unwrap_or_default();
                    paragraph(Style::Shell, &format!("{cluster}{user}{lines}"))
                }
            })
        };
        let regular: Vec<ByHand> = action.by_hand.iter().filter(|it| !it.fallback).cloned().collect();
        let regular = instructions(&regular);

        let mut work = Vec::new();
        if action.describes.is_some() && action.outputs["properties"].get(BY_HAND).is_some() {
            match self.source.described.get(instance).unwrap_or(&self.source.not_described) {
                Ok(lines) if lines.trim().is_empty() => {}
                Ok(lines) => {
                    return regular.into_iter().chain([paragraph(Style::Shell, &without_tokens(lines))]).collect();
                }
                Err(why) => {
                    let why = why.lines().next().unwrap_or_default().trim_end_matches('.');
                    let note = format!("These instructions are general, since the backup wasn't read: {why}.");
                    work.push(paragraph(Style::Quiet, &note));
                    let on = instance.host.as_ref().map(|host| format!(" on {host}")).unwrap_or_default();
                    self.unread.push(format!("{}{on}: {why}", instance.step));
                }
            }
        }

        let plan = self.plans.remove(instance).unwrap_or_default();
        work.extend(plan.warnings.iter().map(|warning| paragraph(Style::Text, warning)));
        // The plan only had guesses for the values that are placeholders here.
        let is_exact = plan.is_complete && !plan.commands.is_empty() && !values.inputs.to_string().contains(MARK);
        if let Some(all) = instructions(&action.by_hand).filter(|_| regular.is_some() || !is_exact) {
            work.push(all);
        } else if !plan.commands.is_empty() {
            work.push(paragraph(Style::Shell, &plan.commands.join("\n")));
            let is_open = !plan.is_complete && step.manual.is_none();
            work.extend(is_open.then(|| paragraph(Style::Quiet, "What else it does depends on what it finds.")));
        } else if step.manual.is_none() {
            work.push(paragraph(Style::Quiet, "Its commands depend on what it finds, so they can't be printed."));
            if !self.undescribed.contains(&instance.step) {
                self.undescribed.push(instance.step.clone());
            }
        }
        work
    }
}

/// Writes permissions such as `0o644` as a string. As the number 420, they would be others to `chmod`.
fn modes_in_octal(action: &Action, inputs: &mut Value) {
    let mode = serde_json::json!(["string", "integer"]);
    for (name, _) in action.input_schemas().filter(|(name, schema)| name.ends_with("mode") && schema["type"] == mode) {
        if let Some(bits) = inputs[name].as_u64() {
            inputs[name] = format!("{bits:04o}").into();
        }
    }
}

/// Returns the summary of a step's action, and the step's reason.
fn about(step: &Step, action: Option<&Action>) -> String {
    let summary = match &step.uses {
        Uses::Action { .. } => action.map_or_else(|| step.uses.to_string(), |action| action.summary.clone()),
        Uses::None => "Checks that the run can go on".to_owned(),
        Uses::Include { runbook, inline, .. } => {
            runbook.description.clone().filter(|_| !inline).unwrap_or_else(|| "Has steps of its own".to_owned())
        }
    };
    let sentences = [Some(&summary), step.why.as_ref()].into_iter().flatten();
    sentences.map(|text| format!("{}.", text.trim_end_matches('.'))).collect::<Vec<_>>().join(" ")
}

/// Lists the numbers of some steps with "or". Returns `None` if all of them are left out.
fn numbers<'s>(names: &Names<'_>, ids: impl Iterator<Item = &'s String>) -> Option<String> {
    let numbers: Vec<&str> = ids.filter_map(|id| names.step_number(id)).collect();
    (!numbers.is_empty()).then(|| numbers.join(" or "))
}

/// Returns the hosts of a role, or one placeholder for them.
fn hosts(role: &RoleOn, names: &Names<'_>) -> Vec<String> {
    let On::Expression { expr, among } = &role.on else { return role.on.candidates().to_vec() };
    match names.definition(&expr.trim().into(), &role.role) {
        Ok(Value::Array(hosts)) => hosts.iter().map(shown).collect(),
        Ok(host) => vec![shown(&host)],
        Err(_) if among.len() == 1 => among.clone(),
        Err(late) => vec![names.placeholder(&late)],
    }
}

/// Returns the sentences for a `when` and an `unless`, or `None` if they rule the step out.
fn conditions(names: &Names<'_>, when: Option<&str>, unless: Option<&str>) -> Option<Vec<Paragraph>> {
    let mut sentences = Vec::new();
    for (condition, wanted) in [(when, true), (unless, false)] {
        match condition.map(|condition| names.guard(condition, wanted)) {
            Some(Clause::Decided(false)) => return None,
            Some(Clause::Open(sentence)) => sentences.push(paragraph(Style::Ask, &sentence)),
            Some(Clause::Decided(true)) | None => {}
        }
    }
    Some(sentences)
}

/// Returns all that the runbook itself says about an instance, or `None` if it is skipped.
fn preface(step: &Step, names: &Names<'_>) -> Option<Vec<Paragraph>> {
    let mut paragraphs = conditions(names, step.when.as_deref(), step.unless.as_deref())?;
    for require in &step.require {
        let source = syntax::bare(&require.that).map_or(require.that.as_str(), |(source, _)| source);
        let message = names.prose(&require.otherwise);
        let text = match names.clause(source, false) {
            Clause::Decided(false) => continue,
            Clause::Decided(true) => format!("Stop here: {message}"),
            // A message with gaps doesn't tell when it applies.
            Clause::Open(words) if message.contains(MARK) => format!("Stop if {words}: {message}"),
            Clause::Open(_) => format!("Stop if this applies: {message}"),
        };
        paragraphs.push(paragraph(Style::Ask, &text));
    }
    if let Some(confirm) = &step.confirm {
        paragraphs.push(paragraph(Style::Ask, &format!("First be sure: {}", names.prose(&confirm.text))));
        let options = confirm.choose.as_ref().map(|options| shown(&names.value(options, "options")));
        paragraphs.extend(options.map(|options| paragraph(Style::Text, &format!("Choose one of: {options}"))));
    }
    paragraphs.extend(step.manual.as_ref().map(|text| paragraph(Style::Text, &names.prose(text))));
    Some(paragraphs)
}

/// Joins the instances of a step. Whatever is the same on several machines is printed once.
fn grouped(entries: Vec<Entry>) -> Vec<Paragraph> {
    let common = entries.first().filter(|first| entries.iter().all(|entry| entry.before == first.before));
    let common = common.map(|first| first.before.clone());

    let mut by_place: Vec<(String, Vec<Paragraph>)> = Vec::new();
    for Entry { place, before, work } in entries {
        let index = by_place.iter().position(|(other, _)| *other == place).unwrap_or(by_place.len());
        if index == by_place.len() {
            by_place.push((place, Vec::new()));
        }
        let all = &mut by_place[index].1;
        for next in before.into_iter().filter(|_| common.is_none()).chain(work) {
            match all.last_mut() {
                Some(last) if last.style == Style::Shell && next.style == Style::Shell => {
                    last.text.push('\n');
                    last.text.push_str(&next.text);
                }
                _ => all.push(next),
            }
        }
    }

    let mut groups: Vec<(String, Vec<Paragraph>)> = Vec::new();
    for (place, paragraphs) in by_place.into_iter().filter(|(_, paragraphs)| !paragraphs.is_empty()) {
        match groups.iter_mut().find(|(_, other)| *other == paragraphs) {
            Some((places, _)) => *places = format!("{places}, {place}"),
            None => groups.push((place, paragraphs)),
        }
    }

    let mut all = common.unwrap_or_default();
    for (places, paragraphs) in groups {
        let on = format!("On {places}");
        let first = paragraphs.first().filter(|it| it.style == Style::Text);
        let says_where = first.is_some_and(|it| it.text.starts_with(&on) || it.text.starts_with("On each of "));
        all.extend((!places.is_empty() && !says_where).then(|| paragraph(Style::Place, &on)));
        all.extend(paragraphs);
    }
    all
}

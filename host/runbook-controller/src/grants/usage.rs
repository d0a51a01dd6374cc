//! Finds out which of a plugin's asks allowed each recorded call, by repeating the broker's grant check.

use std::collections::{BTreeMap, BTreeSet};

use runbook_engine::compare;
use runbook_engine::options::Actions as _;
use runbook_language::plan::Runbook;
use runbook_model::call::{
    Call, Change, Command, Effect, FileWant, FilesWrite, KubeRead, KubeWrite, ObjectRef, ReadOp, Request, SshRead,
    SshWrite, Undo, WriteOp,
};
use runbook_model::consent::GrantedPower;
use runbook_model::event::{Event, Instance, Record};
use runbook_model::manifest::Ask;
use serde_json::Value;

use crate::catalog::Catalog;
use crate::consent;
use crate::error::ControllerError;
use crate::frontend::Frontend;
use crate::load::{self, LoadedRunbook};
use crate::run_folders::{self, RunSettings};

/// The inputs and hosts with which an attempt started.
struct AttemptStart {
    inputs: Value,
    roles: Vec<(String, Vec<String>)>,
}

/// Finds the asks for the calls of a journal. It must be given the journal's events in order.
pub(crate) struct AskFinder<'a> {
    runbook: &'a Runbook,
    catalog: &'a Catalog,
    /// The latest attempt of each step instance.
    started: BTreeMap<Instance, AttemptStart>,
}

impl<'a> AskFinder<'a> {
    pub(crate) fn new(runbook: &'a Runbook, catalog: &'a Catalog) -> Self {
        Self { runbook, catalog, started: BTreeMap::new() }
    }

    /// Remembers the inputs and hosts if the event starts an attempt.
    pub(crate) fn read(&mut self, event: &Event) {
        if let Event::StepStarted { instance, inputs, roles, .. } = event {
            self.started.insert(instance.clone(), AttemptStart { inputs: inputs.clone(), roles: roles.clone() });
        }
    }

    /// Returns the action that made a call, and the ask that allowed it.
    pub(crate) fn of(&self, instance: &Instance, request: &Request) -> Option<(UsedAction<'a>, &'a Ask)> {
        let AttemptStart { inputs, roles } = self.started.get(instance)?;
        let step = *self.runbook.trail(&instance.step)?.last()?;
        let used = compare::ActionUse::of(step)?;
        let (plugin, name) = (used.plugin, used.action);
        let (action, consent) = self.catalog.action(plugin, name)?;
        let passed = compare::grants(used, action, consent, inputs, roles).check(request).ok()?;
        Some((UsedAction { plugin, action: name }, action.asks.get(passed.ask?)?))
    }
}

/// The action that a step used.
pub(crate) struct UsedAction<'a> {
    pub(crate) plugin: &'a str,
    pub(crate) action: &'a str,
}

/// The permissions that a plugin was granted but didn't use in a run.
pub struct UnusedGrants {
    /// The name of the plugin.
    pub plugin: String,
    /// The number of permissions that were granted.
    pub granted: usize,
    /// The permissions that allowed no call.
    pub unused: Vec<GrantedPower>,
}

/// Finds the unused permissions of each third-party plugin. A call counts even if it had nothing to do, and so do all
/// commands that it names, such as guards and undo commands.
fn unused(runbook: &Runbook, catalog: &Catalog, records: &[Record]) -> Vec<UnusedGrants> {
    let Ok(uses) = consent::lock_entries(runbook, catalog, |_, _| Ok(String::new())) else { return Vec::new() };
    let mut used: BTreeSet<(String, String)> = BTreeSet::new();
    let mut asks = AskFinder::new(runbook, catalog);
    for record in records {
        let (instance, request) = match &record.event {
            Event::Looked { instance, request, .. }
            | Event::Intended { instance, request, .. }
            | Event::Unchanged { instance, request, .. }
            | Event::Deferred { instance, request, .. } => (instance, request),
            event => {
                asks.read(event);
                continue;
            }
        };
        for call in parts(&request.call).into_iter().chain([request.call.clone()]) {
            let request = Request { target: request.target.clone(), call };
            if let Some((by, ask)) = asks.of(instance, &request) {
                used.insert((by.plugin.to_owned(), GrantedPower::of(by.action, ask).to_string()));
            }
        }
    }

    let of_plugin = |plugin: runbook_packs::lock::LockedPlugin| {
        let granted = plugin.granted.len();
        let is_unused = |power: &GrantedPower| !used.contains(&(plugin.name.clone(), power.to_string()));
        let unused = plugin.granted.into_iter().filter(is_unused).collect();
        UnusedGrants { plugin: plugin.name.clone(), granted, unused }
    };
    uses.into_iter().map(|wanted| of_plugin(wanted.plugin)).collect()
}

/// Splits a call into one call for each of its commands, because each needs its own grant.
fn parts(call: &Call) -> Vec<Call> {
    let read = |command: &Command| Call::Read(ReadOp::Ssh(SshRead::Observe { commands: vec![command.clone()] }));
    let write = |command: &Command, undo: &Undo| {
        // Of all kinds of undo, only an irreversible one needs a separate grant.
        let undo = match undo {
            Undo::Irreversible(_) => undo.clone(),
            Undo::Inverse { .. } | Undo::Request(_) | Undo::Harmless | Undo::ByHand(_) => Undo::Harmless,
        };
        let op = WriteOp::Ssh(SshWrite::Run { pipeline: vec![command.clone()], done_when: None, undo });
        Call::Change(Change { op, effect: Effect::default() })
    };
    let inverse = |undo: &Undo| match undo {
        Undo::Inverse { command, only_if } => {
            let back = write(command, &Undo::Harmless);
            std::iter::once(back).chain(only_if.iter().map(|command| read(command))).collect()
        }
        Undo::Request(_) | Undo::Harmless | Undo::Irreversible(_) | Undo::ByHand(_) => Vec::new(),
    };
    let pod = |pod: &ObjectRef, container: &Option<String>, argv: &Vec<String>| {
        Call::Read(ReadOp::Kube(KubeRead::Exec { pod: pod.clone(), container: container.clone(), argv: argv.clone() }))
    };

    let mut parts: Vec<Call> = match call {
        Call::Read(ReadOp::Ssh(SshRead::Observe { commands })) => commands.iter().map(read).collect(),
        Call::Change(Change { op: WriteOp::Ssh(SshWrite::Run { pipeline, done_when, undo }), .. }) => {
            let commands = pipeline.iter().map(|command| write(command, undo));
            commands.chain(done_when.iter().map(|command| read(command))).chain(inverse(undo)).collect()
        }
        Call::Change(Change { op: WriteOp::Ssh(SshWrite::Confirm { commit, revert, .. }), .. }) => {
            vec![write(commit, &Undo::Harmless), write(revert, &Undo::Harmless)]
        }
        Call::Change(Change { op: WriteOp::Ssh(SshWrite::Http { undo, .. }), .. }) => inverse(undo),
        Call::Change(Change {
            op: WriteOp::Files(FilesWrite { want: FileWant::File { validate, .. }, .. }), ..
        }) if !validate.is_empty() => {
            vec![read(&Command { argv: validate.clone(), ..Command::default() })]
        }
        Call::Change(Change { op: WriteOp::Kube(KubeWrite::Exec { pod: at, container, done_when, .. }), .. }) => {
            done_when.iter().map(|argv| pod(at, container, argv)).collect()
        }
        Call::Read(_) | Call::Change(_) | Call::Note(_) => Vec::new(),
    };
    if let Call::Change(change) = call {
        parts.extend(change.effect.undo_check.iter().flat_map(|check| check.calls()));
    }
    parts
}

/// Finds the unused permissions of each third-party plugin of a run, by the run's full name.
pub fn unused_in_run(run: &str, frontend: &Frontend) -> Result<Vec<UnusedGrants>, ControllerError> {
    let LoadedRunbook { runbook, mut catalog, .. } = load::saved(&RunSettings::load(run)?, frontend)?;
    // No plugin runs here. Without consent, the grant check would match no ask.
    catalog.consent();
    Ok(unused(&runbook, &catalog, &run_folders::read(run)?))
}

/// Finds the plugins that used some of their permissions in a run, but not all. An unreadable journal gives none.
pub(crate) fn partly_used(runbook: &Runbook, catalog: &Catalog, run: &str) -> Vec<UnusedGrants> {
    let Ok(records) = run_folders::read(run) else { return Vec::new() };
    let mut plugins = unused(runbook, catalog, &records);
    plugins.retain(|plugin| !plugin.unused.is_empty() && plugin.unused.len() < plugin.granted);
    plugins
}

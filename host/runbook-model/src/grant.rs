//! Decides which calls a step may make: those that its plugin asks for and the owner allows. All others are denied.
//!
//! Every call goes through [`Grants::check`]. Its matches have no catch-all, so a new kind of call doesn't compile
//! until it has a rule here.

mod allow;
mod misfit;
mod rule;
mod withheld;

use std::collections::BTreeSet;

use serde_json::Value;

use crate::call::{
    Call, Change, Command, FileWant, FilesWrite, HttpRequest, KubeRead, KubeWrite, Note, ObjectRef, PodUndo, ReadOp,
    Request, ResourceKind, Selector, SshRead, SshWrite, Target, Undo, WriteOp,
};
use crate::consent::Consent;
use crate::manifest::{Action, Power};
pub use allow::{Allow, NeedsReceipt, Permit};

pub use rule::normal_path;
use rule::{Rule, argv_matches, shown};
pub use withheld::{can_change, withheld};

/// The conditions under which a call is allowed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Clearance {
    /// The granted path. After links are resolved on the target, the call's path must be at or below it.
    pub jail: Option<String>,
    /// The index of the action's ask that allows the call.
    pub ask: Option<usize>,
    /// The receipt that must exist before the call is carried out.
    pub needs_receipt: Option<NeedsReceipt>,
}

impl Clearance {
    fn by(rule: &Rule) -> Self {
        Self { jail: None, ask: rule.ask, needs_receipt: rule.needs_receipt.clone() }
    }
}

/// The reason why a call is denied, for the journal and the user.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Denial(pub String);

/// The calls that one instance of a step may make.
#[derive(Debug, Clone)]
pub struct Grants {
    targets: BTreeSet<Target>,
    asked: Vec<Rule>,
    /// The rules that the owner allows. `None` allows everything that the action asks for.
    given: Option<Vec<Rule>>,
    /// The rules that allow calls which depend on computed inputs. They apply even if `given` is `None`.
    computed: Vec<Rule>,
    /// Set if the requests come from the journal. All of them then get this clearance.
    journal: Option<Clearance>,
}

/// The inputs from which the grants of a step are computed.
#[derive(Debug, Clone, Copy)]
pub struct GrantTerms<'a> {
    /// The machines and the cluster that the step names, and the controller if the action asks for it.
    pub targets: &'a BTreeSet<Target>,
    /// The action, with the powers that it asks for.
    pub action: &'a Action,
    /// The step's rendered inputs.
    pub inputs: &'a Value,
    /// The names of the inputs that were computed from outputs of other steps.
    pub computed: &'a BTreeSet<String>,
    /// The step's `allow` key.
    pub allow: &'a Allow,
    /// The owner's consent to the powers that the action asks for.
    pub consent: Consent,
}

impl Grants {
    /// Computes the grants of a step instance.
    pub fn new(terms: GrantTerms<'_>) -> Self {
        let asks = terms.action.asks.iter().enumerate();
        let numbered = |(number, ask)| Rule::of_ask(ask, terms).map(|rule| Rule { ask: Some(number), ..rule });
        let asked: Vec<Rule> = asks.filter_map(numbered).collect();
        let permits = |permits: &[Permit]| permits.iter().flat_map(|p| Rule::of_permit(p, terms)).collect::<Vec<_>>();
        let (given, computed) = match terms.allow {
            Allow::Asked => (None, asked.clone()),
            Allow::Only(list) => {
                let rules = permits(list);
                // For a built-in plugin, `allow` only restricts calls that depend on computed inputs.
                (if terms.consent == Consent::Implied { None } else { Some(rules.clone()) }, rules)
            }
            Allow::Unsaid => (None, Vec::new()),
        };
        // A step's `allow` can't give a power that the lock file doesn't grant.
        let given = if terms.consent == Consent::Missing { Some(Vec::new()) } else { given };
        Self { targets: terms.targets.clone(), asked, given, computed, journal: None }
    }

    /// Returns the grants for requests from the journal and for their undo. These were checked when they were recorded,
    /// for this target and this granted path.
    pub fn of_journal(target: &Target, jail: Option<String>) -> Self {
        Self {
            targets: BTreeSet::from([target.clone()]),
            asked: Vec::new(),
            given: None,
            computed: Vec::new(),
            journal: Some(Clearance { jail, ..Clearance::default() }),
        }
    }

    /// Checks that a call is allowed.
    ///
    /// # Errors
    ///
    /// The grants don't cover the call.
    pub fn check(&self, request: &Request) -> Result<Clearance, Denial> {
        if !self.targets.contains(&request.target) && request.target != Target::Run {
            return Err(Denial(format!("{} is not a target of this step", request.target)));
        }
        if let Some(passed) = &self.journal {
            return Ok(passed.clone());
        }
        request.of_undo_check().try_for_each(|request| self.check(&request).map(drop))?;
        let target = &request.target;
        match (&request.call, target) {
            (Call::Note(note), Target::Run) => match note {
                Note::Log { .. }
                | Note::Progress { .. }
                | Note::Pause { .. }
                | Note::Baseline { .. }
                | Note::Receipt { .. }
                | Note::ByHand { .. } => Ok(Clearance::default()),
                Note::Proof { on, read, .. } => {
                    let read = ReadOp::Ssh(SshRead::Observe { commands: vec![read.as_ref().clone()] });
                    self.check(&Request { target: on.clone(), call: Call::Read(read) })
                }
            },
            (Call::Read(ReadOp::Ssh(read)), Target::Machine(_)) => self.ssh_look(read),
            (Call::Change(Change { op: WriteOp::Ssh(op), .. }), Target::Machine(_)) => self.ssh_act(op),
            (Call::Read(ReadOp::Files(read)), Target::Machine(_)) => {
                self.path(&[Power::FilesRead, Power::FilesWrite], read.path())
            }
            (Call::Read(ReadOp::Files(read)), Target::Controller) => {
                self.path(&[Power::ControllerRead, Power::ControllerWrite], read.path())
            }
            (Call::Change(Change { op: WriteOp::Files(op), .. }), Target::Machine(_)) => {
                self.file_act(Power::FilesWrite, op)
            }
            (Call::Change(Change { op: WriteOp::Files(op), .. }), Target::Controller) => {
                self.file_act(Power::ControllerWrite, op)
            }
            (Call::Read(ReadOp::Kube(read)), Target::Cluster(_)) => self.kube_look(read),
            (Call::Change(Change { op: WriteOp::Kube(op), .. }), Target::Cluster(_)) => self.kube_act(op),
            (Call::Note(_), Target::Machine(_) | Target::Controller | Target::Cluster(_))
            | (
                Call::Read(ReadOp::Ssh(_)) | Call::Change(Change { op: WriteOp::Ssh(_), .. }),
                Target::Controller | Target::Cluster(_) | Target::Run,
            )
            | (
                Call::Read(ReadOp::Files(_)) | Call::Change(Change { op: WriteOp::Files(_), .. }),
                Target::Cluster(_) | Target::Run,
            )
            | (
                Call::Read(ReadOp::Kube(_)) | Call::Change(Change { op: WriteOp::Kube(_), .. }),
                Target::Machine(_) | Target::Controller | Target::Run,
            ) => Err(Denial(format!("this call does not exist for {target}"))),
        }
    }

    fn ssh_look(&self, read: &SshRead) -> Result<Clearance, Denial> {
        match read {
            SshRead::Facts => Ok(Clearance::default()),
            SshRead::Observe { commands } => self.commands(Power::SshObserve, commands, false),
            SshRead::Http { request } => self.url(Power::SshNet, &request.url, false),
            SshRead::Tcp { address, port, .. } => self.url(Power::SshNet, &format!("{address}:{port}"), false),
            SshRead::Resolve { name, .. } => self.url(Power::SshNet, name, false),
        }
    }

    fn ssh_act(&self, op: &SshWrite) -> Result<Clearance, Denial> {
        match op {
            SshWrite::Run { pipeline, done_when, undo } => {
                if let Some(command) = done_when {
                    self.commands(Power::SshObserve, std::slice::from_ref(command), false)?;
                }
                let irreversible = match undo {
                    Undo::Inverse { command, only_if } => {
                        self.commands(Power::SshChange, std::slice::from_ref(command), false)?;
                        if let Some(command) = only_if {
                            self.commands(Power::SshObserve, std::slice::from_ref(command), false)?;
                        }
                        false
                    }
                    Undo::Request(request) => {
                        self.url(Power::SshHttpChange, &request.url, false)?;
                        false
                    }
                    Undo::Harmless | Undo::ByHand(_) => false,
                    Undo::Irreversible(_) => true,
                };
                self.commands(Power::SshChange, pipeline, irreversible)
            }
            SshWrite::Reboot { .. } => self.any(Power::SshReboot, || "reboot".to_owned(), |_| true).map(Clearance::by),
            SshWrite::Confirm { commit, revert, .. } => {
                self.commands(Power::SshChange, std::slice::from_ref(revert.as_ref()), false)?;
                self.commands(Power::SshChange, std::slice::from_ref(commit.as_ref()), false)
            }
            SshWrite::Http { request, undo } => self.http_change(request, undo),
        }
    }

    fn http_change(&self, request: &HttpRequest, undo: &Undo) -> Result<Clearance, Denial> {
        match undo {
            Undo::Inverse { command, only_if } => {
                self.commands(Power::SshChange, std::slice::from_ref(command), false)?;
                if let Some(command) = only_if {
                    self.commands(Power::SshObserve, std::slice::from_ref(command), false)?;
                }
                self.url(Power::SshHttpChange, &request.url, false)
            }
            Undo::Request(back) => {
                self.url(Power::SshHttpChange, &back.url, false)?;
                self.url(Power::SshHttpChange, &request.url, false)
            }
            Undo::Harmless | Undo::ByHand(_) => self.url(Power::SshHttpChange, &request.url, false),
            Undo::Irreversible(_) => self.url(Power::SshHttpChange, &request.url, true),
        }
    }

    fn commands(&self, power: Power, commands: &[Command], irreversible: bool) -> Result<Clearance, Denial> {
        if commands.is_empty() {
            return Err(Denial("no command".to_owned()));
        }
        let mut passed = Clearance::default();
        for command in commands {
            let fits = |rule: &Rule| {
                (!command.privileged || rule.privileged)
                    && (!irreversible || rule.irreversible)
                    && rule.argv.as_ref().is_some_and(|tokens| argv_matches(tokens, &command.argv))
                    && command.env.iter().all(|(name, _)| rule.env.iter().any(|n| n.matches(name)))
            };
            let what = || {
                let asked = self.asked.iter().filter(|rule| rule.power == power);
                let why = if asked.clone().any(fits) { None } else { misfit::why(asked, command, irreversible) };
                let why = why.map(|why| format!(" ({why})")).unwrap_or_default();
                format!("{} {}{why}", power_name(power), shown(&command.argv))
            };
            let rule = self.any(power, what, fits)?;
            passed = Clearance::by(rule);
        }
        Ok(passed)
    }

    fn url(&self, power: Power, url: &str, irreversible: bool) -> Result<Clearance, Denial> {
        let what = || format!("{} {url}", power_name(power));
        let rule = self.any(power, what, |rule| {
            (!irreversible || rule.irreversible) && rule.url.as_ref().is_some_and(|name| name.matches(url))
        });
        rule.map(Clearance::by)
    }

    fn path(&self, powers: &[Power], path: &str) -> Result<Clearance, Denial> {
        let Some(path) = normal_path(path) else {
            return Err(Denial(format!("{path:?} is not an absolute path without `..`")));
        };
        let mut refused = None;
        for &power in powers {
            let what = || format!("{} {path}", power_name(power));
            let jail = self.any(power, what, |rule| rule.path.as_ref().is_some_and(|granted| granted.covers(&path)));
            match jail {
                Ok(rule) => {
                    let jail = rule.path.as_ref().map(|path| path.top.clone());
                    return Ok(Clearance { jail, ..Clearance::by(rule) });
                }
                Err(error) => {
                    refused.get_or_insert(error);
                }
            }
        }
        Err(refused.unwrap_or(Denial(path)))
    }

    fn file_act(&self, power: Power, op: &FilesWrite) -> Result<Clearance, Denial> {
        match &op.want {
            FileWant::File { validate, .. } if !validate.is_empty() => {
                let command = Command { argv: validate.clone(), ..Command::default() };
                let what = || format!("validate with {}", shown(validate));
                self.any(Power::SshObserve, what, |rule| {
                    rule.argv.as_ref().is_some_and(|tokens| argv_matches(tokens, &command.argv))
                })?;
            }
            // A link in place of a granted folder would redirect the whole grant to the link's destination.
            FileWant::Link { .. } => {
                let path = normal_path(&op.path);
                let what = || format!("a link at {}", op.path);
                self.any(power, what, |rule| {
                    rule.path
                        .as_ref()
                        .zip(path.as_ref())
                        .is_some_and(|(granted, path)| granted.covers(path) && !(granted.below && granted.top == *path))
                })?;
            }
            FileWant::AbsentIfEmpty | FileWant::Tree { .. } => {
                return Err(Denial("only an undo does that".to_owned()));
            }
            FileWant::File { .. } | FileWant::Directory { .. } | FileWant::Absent => {}
        }
        self.path(&[power], &op.path)
    }

    fn kube_look(&self, read: &KubeRead) -> Result<Clearance, Denial> {
        match read {
            KubeRead::Uid | KubeRead::Namespace { .. } => Ok(Clearance::default()),
            KubeRead::Check { manifest, .. } => {
                self.object(Power::KubeApply, &ObjectRef::of(manifest).map_err(Denial)?, false)
            }
            // A dry run of a creation changes nothing and returns no object, so the power to read is enough.
            KubeRead::CheckCreate { manifest } => {
                self.object(Power::KubeRead, &ObjectRef::of(manifest).map_err(Denial)?, false)
            }
            KubeRead::Get { object } | KubeRead::Wait { object, .. } | KubeRead::CheckDelete { object } => {
                self.object(Power::KubeRead, object, false)
            }
            KubeRead::List { selector } | KubeRead::WaitNone { selector, .. } => self.selector(selector),
            KubeRead::Logs { pod, .. } => self.object(Power::KubeLogs, pod, false),
            KubeRead::Exec { pod, argv, .. } => self.pod_exec(Power::KubeExecObserve, pod, argv, false),
            KubeRead::CopyOut { pod, .. } => self.object(Power::KubeExecObserve, pod, false),
        }
    }

    fn kube_act(&self, op: &KubeWrite) -> Result<Clearance, Denial> {
        match op {
            KubeWrite::Apply { manifest, .. } => {
                let object = ObjectRef::of(manifest).map_err(Denial)?;
                self.object(Power::KubeApply, &object, false)
            }
            KubeWrite::Patch { object, .. } => self.object(Power::KubePatch, object, false),
            KubeWrite::Delete { object, .. } => self.object(Power::KubeDelete, object, holds_data(&object.kind)),
            KubeWrite::Scale { object, .. } => self.object(Power::KubeScale, object, false),
            KubeWrite::Evict { pod, .. } => self.object(Power::KubeEvict, pod, false),
            KubeWrite::Exec { pod, argv, done_when, undo, .. } => {
                if let Some(argv) = done_when {
                    self.pod_exec(Power::KubeExecObserve, pod, argv, false)?;
                }
                let irreversible = match undo {
                    PodUndo::Inverse(argv) => {
                        self.pod_exec(Power::KubeExecChange, pod, argv, false)?;
                        false
                    }
                    PodUndo::Harmless | PodUndo::ByHand(_) => false,
                    PodUndo::Irreversible(_) => true,
                };
                self.pod_exec(Power::KubeExecChange, pod, argv, irreversible)
            }
            KubeWrite::CopyIn { pod, .. } => self.object(Power::KubeExecChange, pod, false),
            KubeWrite::PutBack { .. } => Err(Denial("only an undo does that".to_owned())),
        }
    }

    fn pod_exec(
        &self,
        power: Power,
        pod: &ObjectRef,
        argv: &[String],
        irreversible: bool,
    ) -> Result<Clearance, Denial> {
        let what = || format!("{} {} in {pod}", power_name(power), shown(argv));
        let rule = self.any(power, what, |rule| {
            rule.object_matches(&pod.kind, pod.namespace.as_deref(), Some(&pod.name))
                && (!irreversible || rule.irreversible)
                && rule.argv.as_ref().is_some_and(|tokens| argv_matches(tokens, argv))
        });
        rule.map(Clearance::by)
    }

    fn object(&self, power: Power, object: &ObjectRef, irreversible: bool) -> Result<Clearance, Denial> {
        let what = || format!("{} {object}", power_name(power));
        let rule = self.any(power, what, |rule| {
            rule.object_matches(&object.kind, object.namespace.as_deref(), Some(&object.name))
                && (!irreversible || rule.irreversible)
        });
        rule.map(Clearance::by)
    }

    fn selector(&self, selector: &Selector) -> Result<Clearance, Denial> {
        let place = selector.namespace.as_deref().unwrap_or("all namespaces");
        let what = || format!("kube.read {} in {place}", selector.kind.kind);
        let rule = self.any(Power::KubeRead, what, |rule| {
            // A rule for one name doesn't grant a list, which would show other objects.
            rule.object_matches(&selector.kind, selector.namespace.as_deref(), None)
        });
        rule.map(Clearance::by)
    }

    /// Finds the first rule that the action asks for, that the owner allows, and that matches the call. `describe`
    /// names the call for the denial.
    fn any(&self, power: Power, what: impl Fn() -> String, matches: impl Fn(&Rule) -> bool) -> Result<&Rule, Denial> {
        let fits = |rule: &&Rule| rule.power == power && matches(rule);
        let Some(asked) = self.asked.iter().find(fits) else {
            return Err(Denial(format!("the plugin did not ask for: {}", what())));
        };
        if let Some(given) = &self.given
            && !given.iter().any(|rule| fits(&rule))
        {
            return Err(Denial(format!("`allow` of the step does not give: {}", what())));
        }
        // The call is allowed if one matching rule doesn't depend on computed inputs.
        let literal = self.asked.iter().find(|rule| fits(rule) && !rule.computed);
        if literal.is_none() && !self.computed.iter().any(|rule| fits(&rule)) {
            return Err(Denial(format!(
                "an input was computed from outputs, and `allow` of the step does not give: {}; {}",
                what(),
                withheld::CURE
            )));
        }
        Ok(literal.unwrap_or(asked))
    }
}

/// True if deleting an object of this kind deletes data with it.
pub fn holds_data(kind: &ResourceKind) -> bool {
    matches!(
        (kind.group.as_str(), kind.kind.as_str()),
        ("", "Namespace" | "PersistentVolumeClaim" | "PersistentVolume")
            | ("apiextensions.k8s.io", "CustomResourceDefinition")
    )
}

/// Returns the name of a power as manifests write it.
pub fn power_name(power: Power) -> String {
    match serde_json::to_value(power) {
        Ok(Value::String(name)) => name,
        _ => format!("{power:?}"),
    }
}

#[cfg(test)]
mod tests;

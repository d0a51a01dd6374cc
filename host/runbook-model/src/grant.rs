//! Decides which calls a step may make: those that its plugin asks for and the owner allows. All others are denied.
//!
//! Every call goes through [`Grants::check`]. Its matches have no catch-all, so a new kind of call doesn't compile
//! until it has a rule here.

mod allow;
mod mismatch;
mod predict;
mod rule;

use std::collections::BTreeSet;

use serde_json::Value;

use crate::call::{
    Call, Change, Command, FileWant, FilesWrite, HttpRequest, KubeRead, KubeWrite, MissingField, Note, ObjectRef,
    PodUndo, ReadOp, Request, ResourceKind, Selector, SshRead, SshWrite, Target, Undo, WriteOp,
};
use crate::consent::Consent;
use crate::manifest::{Action, Power};
use rule::{Rule, argv_matches, format_argv};

pub use crate::consent::power_name;
pub use allow::{Allow, NeedsReceipt, Permit};
pub use predict::{can_change, predict_denial};
pub use rule::normal_path;

/// The conditions under which a call is allowed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Clearance {
    /// The granted path. After links are resolved on the target, the call's path must be at or below it.
    pub jail: Option<String>,
    /// True if the plugin can write where a link leads, so that a file must not replace the link.
    pub keeps_link: bool,
    /// The index of the action's ask that allows the call.
    pub ask: Option<usize>,
    /// The receipt that must exist before the call is carried out.
    pub needs_receipt: Option<NeedsReceipt>,
}

impl Clearance {
    fn of_rule(rule: &Rule) -> Self {
        let keeps_link = rule.path.as_ref().is_some_and(|path| path.follows_link && !path.below);
        Self { jail: None, keeps_link, ask: rule.ask, needs_receipt: rule.needs_receipt.clone() }
    }
}

/// The reason why a call is denied, for the journal and the user.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Denial(pub String);

impl From<MissingField> for Denial {
    fn from(error: MissingField) -> Self {
        Self(error.to_string())
    }
}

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
        if let Some(clearance) = &self.journal {
            return Ok(clearance.clone());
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
            (Call::Read(ReadOp::Ssh(read)), Target::Machine(_)) => self.check_ssh_read(read),
            (Call::Change(Change { op: WriteOp::Ssh(op), .. }), Target::Machine(_)) => self.check_ssh_write(op),
            (Call::Read(ReadOp::Files(read)), Target::Machine(_)) => {
                self.check_path(&[Power::FilesRead, Power::FilesWrite], read.path())
            }
            (Call::Read(ReadOp::Files(read)), Target::Controller) => {
                self.check_path(&[Power::ControllerRead, Power::ControllerWrite], read.path())
            }
            (Call::Change(Change { op: WriteOp::Files(op), .. }), Target::Machine(_)) => {
                self.check_file_write(Power::FilesWrite, op)
            }
            (Call::Change(Change { op: WriteOp::Files(op), .. }), Target::Controller) => {
                self.check_file_write(Power::ControllerWrite, op)
            }
            (Call::Read(ReadOp::Kube(read)), Target::Cluster(_)) => self.check_kube_read(read),
            (Call::Change(Change { op: WriteOp::Kube(op), .. }), Target::Cluster(_)) => self.check_kube_write(op),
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

    fn check_ssh_read(&self, read: &SshRead) -> Result<Clearance, Denial> {
        match read {
            SshRead::Facts => Ok(Clearance::default()),
            SshRead::Observe { commands } => self.check_commands(Power::SshObserve, commands, false),
            SshRead::Http { request } => self.check_url(Power::SshNet, &request.url, false),
            SshRead::Tcp { address, port, .. } => self.check_url(Power::SshNet, &format!("{address}:{port}"), false),
            SshRead::Resolve { name, .. } => self.check_url(Power::SshNet, name, false),
        }
    }

    fn check_ssh_write(&self, op: &SshWrite) -> Result<Clearance, Denial> {
        match op {
            SshWrite::Run { pipeline, done_when, undo } => {
                if let Some(command) = done_when {
                    self.check_commands(Power::SshObserve, std::slice::from_ref(command), false)?;
                }
                let irreversible = match undo {
                    Undo::Inverse { command, only_if } => {
                        self.check_commands(Power::SshChange, std::slice::from_ref(command), false)?;
                        if let Some(command) = only_if {
                            self.check_commands(Power::SshObserve, std::slice::from_ref(command), false)?;
                        }
                        false
                    }
                    Undo::Request(request) => {
                        self.check_url(Power::SshHttpChange, &request.url, false)?;
                        false
                    }
                    Undo::Harmless | Undo::ByHand(_) => false,
                    Undo::Irreversible(_) => true,
                };
                self.check_commands(Power::SshChange, pipeline, irreversible)
            }
            SshWrite::Reboot { .. } => {
                self.find_rule(Power::SshReboot, || "reboot".to_owned(), |_| true).map(Clearance::of_rule)
            }
            SshWrite::Confirm { commit, revert, .. } => {
                self.check_commands(Power::SshChange, std::slice::from_ref(revert.as_ref()), false)?;
                self.check_commands(Power::SshChange, std::slice::from_ref(commit.as_ref()), false)
            }
            SshWrite::Http { request, undo } => self.check_http_write(request, undo),
        }
    }

    fn check_http_write(&self, request: &HttpRequest, undo: &Undo) -> Result<Clearance, Denial> {
        match undo {
            Undo::Inverse { command, only_if } => {
                self.check_commands(Power::SshChange, std::slice::from_ref(command), false)?;
                if let Some(command) = only_if {
                    self.check_commands(Power::SshObserve, std::slice::from_ref(command), false)?;
                }
                self.check_url(Power::SshHttpChange, &request.url, false)
            }
            Undo::Request(undo_request) => {
                self.check_url(Power::SshHttpChange, &undo_request.url, false)?;
                self.check_url(Power::SshHttpChange, &request.url, false)
            }
            Undo::Harmless | Undo::ByHand(_) => self.check_url(Power::SshHttpChange, &request.url, false),
            Undo::Irreversible(_) => self.check_url(Power::SshHttpChange, &request.url, true),
        }
    }

    fn check_commands(&self, power: Power, commands: &[Command], irreversible: bool) -> Result<Clearance, Denial> {
        if commands.is_empty() {
            return Err(Denial("no command".to_owned()));
        }

        let mut clearance = Clearance::default();
        for command in commands {
            let fits = |rule: &Rule| {
                (!command.privileged || rule.privileged)
                    && (!irreversible || rule.irreversible)
                    && rule.argv.as_ref().is_some_and(|tokens| argv_matches(tokens, &command.argv))
                    && command.env.iter().all(|(name, _)| rule.env.iter().any(|n| n.matches(name)))
            };
            let describe = || {
                let asked = self.asked.iter().filter(|rule| rule.power == power);
                let why = if asked.clone().any(fits) { None } else { mismatch::explain(asked, command, irreversible) };
                let why = why.map(|why| format!(" ({why})")).unwrap_or_default();
                format!("{} {}{why}", power_name(power), format_argv(&command.argv))
            };
            let rule = self.find_rule(power, describe, fits)?;
            clearance = Clearance::of_rule(rule);
        }
        Ok(clearance)
    }

    fn check_url(&self, power: Power, url: &str, irreversible: bool) -> Result<Clearance, Denial> {
        let describe = || format!("{} {url}", power_name(power));
        let rule = self.find_rule(power, describe, |rule| {
            (!irreversible || rule.irreversible) && rule.url.as_ref().is_some_and(|name| name.matches(url))
        });
        rule.map(Clearance::of_rule)
    }

    fn check_path(&self, powers: &[Power], path: &str) -> Result<Clearance, Denial> {
        let Some(path) = normal_path(path) else {
            return Err(Denial(format!("{path:?} is not an absolute path without `..`")));
        };
        let mut refused = None;

        for &power in powers {
            let describe = || format!("{} {path}", power_name(power));
            let jail =
                self.find_rule(power, describe, |rule| rule.path.as_ref().is_some_and(|granted| granted.covers(&path)));
            match jail {
                Ok(rule) => {
                    let jail = rule.path.as_ref().map(|path| path.top.clone());
                    return Ok(Clearance { jail, ..Clearance::of_rule(rule) });
                }
                Err(error) => {
                    refused.get_or_insert(error);
                }
            }
        }
        // The target refuses the call unless the granted path, with its links resolved, contains this one.
        if powers.contains(&Power::FilesWrite) {
            let may_lead_there = |rule: &Rule| rule.path.as_ref().is_some_and(|it| it.follows_link || it.covers(&path));
            if let Ok(rule) = self.find_rule(Power::FilesWrite, String::new, may_lead_there) {
                let jail = rule.path.as_ref().map(|path| path.top.clone());
                return Ok(Clearance { jail, ..Clearance::of_rule(rule) });
            }
        }
        Err(refused.unwrap_or(Denial(path)))
    }

    fn check_file_write(&self, power: Power, op: &FilesWrite) -> Result<Clearance, Denial> {
        match &op.want {
            FileWant::File { validate, .. } if !validate.is_empty() => {
                let command = Command { argv: validate.clone(), ..Command::default() };
                let describe = || format!("validate with {}", format_argv(validate));
                self.find_rule(Power::SshObserve, describe, |rule| {
                    rule.argv.as_ref().is_some_and(|tokens| argv_matches(tokens, &command.argv))
                })?;
            }
            // A link in place of a granted folder would redirect the whole grant to the link's destination.
            FileWant::Link { .. } => {
                let path = normal_path(&op.path);
                let describe = || format!("a link at {}", op.path);
                self.find_rule(power, describe, |rule| {
                    rule.path.as_ref().zip(path.as_ref()).is_some_and(|(granted, path)| {
                        let is_inside = granted.covers(path) || (granted.below && granted.follows_link);
                        is_inside && !(granted.below && granted.top == *path)
                    })
                })?;
            }
            FileWant::AbsentIfEmpty | FileWant::Tree { .. } => {
                return Err(Denial("only an undo does that".to_owned()));
            }
            FileWant::File { .. } | FileWant::Directory { .. } | FileWant::Absent => {}
        }
        self.check_path(&[power], &op.path)
    }

    fn check_kube_read(&self, read: &KubeRead) -> Result<Clearance, Denial> {
        match read {
            KubeRead::Uid | KubeRead::Namespace { .. } => Ok(Clearance::default()),
            KubeRead::Check { manifest, .. } => self.check_object(Power::KubeApply, &ObjectRef::of(manifest)?, false),
            // A dry run of a creation changes nothing and returns no object, so the power to read is enough.
            KubeRead::CheckCreate { manifest } => self.check_object(Power::KubeRead, &ObjectRef::of(manifest)?, false),
            KubeRead::Get { object } | KubeRead::Wait { object, .. } | KubeRead::CheckDelete { object } => {
                self.check_object(Power::KubeRead, object, false)
            }
            KubeRead::List { selector } | KubeRead::WaitNone { selector, .. } => self.check_selector(selector),
            KubeRead::Logs { pod, .. } => self.check_object(Power::KubeLogs, pod, false),
            KubeRead::Exec { pod, argv, .. } => self.check_pod_exec(Power::KubeExecObserve, pod, argv, false),
            KubeRead::CopyOut { pod, .. } => self.check_object(Power::KubeExecObserve, pod, false),
        }
    }

    fn check_kube_write(&self, op: &KubeWrite) -> Result<Clearance, Denial> {
        match op {
            KubeWrite::Apply { manifest, .. } => {
                let object = ObjectRef::of(manifest)?;
                self.check_object(Power::KubeApply, &object, false)
            }
            KubeWrite::Patch { object, .. } => self.check_object(Power::KubePatch, object, false),
            KubeWrite::Delete { object, .. } => self.check_object(Power::KubeDelete, object, holds_data(&object.kind)),
            KubeWrite::Scale { object, .. } => self.check_object(Power::KubeScale, object, false),
            KubeWrite::Evict { pod, .. } => self.check_object(Power::KubeEvict, pod, false),
            KubeWrite::Exec { pod, argv, done_when, undo, .. } => {
                if let Some(argv) = done_when {
                    self.check_pod_exec(Power::KubeExecObserve, pod, argv, false)?;
                }
                let irreversible = match undo {
                    PodUndo::Inverse(argv) => {
                        self.check_pod_exec(Power::KubeExecChange, pod, argv, false)?;
                        false
                    }
                    PodUndo::Harmless | PodUndo::ByHand(_) => false,
                    PodUndo::Irreversible(_) => true,
                };
                self.check_pod_exec(Power::KubeExecChange, pod, argv, irreversible)
            }
            KubeWrite::CopyIn { pod, .. } => self.check_object(Power::KubeExecChange, pod, false),
            KubeWrite::PutBack { .. } => Err(Denial("only an undo does that".to_owned())),
        }
    }

    fn check_pod_exec(
        &self,
        power: Power,
        pod: &ObjectRef,
        argv: &[String],
        irreversible: bool,
    ) -> Result<Clearance, Denial> {
        let describe = || format!("{} {} in {pod}", power_name(power), format_argv(argv));
        let rule = self.find_rule(power, describe, |rule| {
            rule.object_matches(&pod.kind, pod.namespace.as_deref(), Some(&pod.name))
                && (!irreversible || rule.irreversible)
                && rule.argv.as_ref().is_some_and(|tokens| argv_matches(tokens, argv))
        });
        rule.map(Clearance::of_rule)
    }

    fn check_object(&self, power: Power, object: &ObjectRef, irreversible: bool) -> Result<Clearance, Denial> {
        let describe = || format!("{} {object}", power_name(power));
        let rule = self.find_rule(power, describe, |rule| {
            rule.object_matches(&object.kind, object.namespace.as_deref(), Some(&object.name))
                && (!irreversible || rule.irreversible)
        });
        rule.map(Clearance::of_rule)
    }

    fn check_selector(&self, selector: &Selector) -> Result<Clearance, Denial> {
        let place = selector.namespace.as_deref().unwrap_or("all namespaces");
        let describe = || format!("kube.read {} in {place}", selector.kind.kind);
        let rule = self.find_rule(Power::KubeRead, describe, |rule| {
            // A rule for one name doesn't grant a list, which would show other objects.
            rule.object_matches(&selector.kind, selector.namespace.as_deref(), None)
        });
        rule.map(Clearance::of_rule)
    }

    /// Finds the first rule that the action asks for, that the owner allows, and that matches the call. `describe`
    /// names the call for the denial.
    fn find_rule(
        &self,
        power: Power,
        describe: impl Fn() -> String,
        matches: impl Fn(&Rule) -> bool,
    ) -> Result<&Rule, Denial> {
        let fits = |rule: &&Rule| rule.power == power && matches(rule);
        let Some(asked) = self.asked.iter().find(fits) else {
            return Err(Denial(format!("the plugin did not ask for: {}", describe())));
        };
        if let Some(given) = &self.given
            && !given.iter().any(|rule| fits(&rule))
        {
            return Err(Denial(format!("`allow` of the step does not give: {}", describe())));
        }

        // The call is allowed if one matching rule doesn't depend on computed inputs.
        let literal = self.asked.iter().find(|rule| fits(rule) && !rule.computed);
        if literal.is_none() && !self.computed.iter().any(|rule| fits(&rule)) {
            return Err(Denial(format!(
                "an input was computed from outputs, and `allow` of the step does not give: {}; {}",
                describe(),
                predict::COMPUTED_INPUT_ADVICE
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

#[cfg(test)]
mod tests;

//! The changes that a plan has planned so far. Later reads see them, so a plugin needs no special code for plans.
//!
//! Each planned change gets a sequence number, and the latest one that touches something decides what is known about
//! it. Files are stored copy-on-write, and objects as the API server's dry run returned them. The `done_when` command
//! of a planned command succeeds from then on. The other effects of a planned command can't be known: a read of them is
//! answered `unknown`, with the step that has to run first.

mod attributes;
mod file_priors;
mod file_reads;
mod files;
mod guards;
mod objects;

use std::collections::{BTreeMap, BTreeSet};

use crate::call::{
    Answer, CallError, Change, Command, Content, FilePrior, FileWant, KubeRead, Prior, ReadOp, Response, SshRead,
    SshWrite, Target, WriteOp,
};
use crate::delta::sha256;
use crate::facet::{self, Facet};
use files::PlannedEntry;
use objects::{ObjectKey, PlannedObject};

/// The overlay's decision on a read.
#[derive(Debug, Clone, PartialEq)]
pub enum OverlayRead {
    /// The overlay has the answer.
    Answer(Response),
    /// No planned change affects the read: ask the backend.
    Through,
    /// Ask the backend, then pass its answer through [`Overlay::merge`] to add the planned changes.
    Merge,
}

/// The certainty that a planned change will be made.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Certainty {
    /// The change will be made.
    Certain,
    /// The change will be made unless the target is already in the wanted state. Either way it is in that state
    /// afterwards.
    IfNeeded,
    /// The plugin continued without an answer that it needed, so the real run may not ask for this change.
    Perhaps,
}

/// The planned state of all targets.
#[derive(Debug, Clone, Default)]
pub struct Overlay {
    /// The last sequence number that was given out.
    count: u64,
    files: BTreeMap<(Target, String), Sequenced<PlannedEntry>>,
    objects: BTreeMap<(Target, ObjectKey), Sequenced<PlannedObject>>,
    /// The facets that planned commands alter, and the steps that run those commands.
    unknown: Vec<Sequenced<AlteredFacet>>,
    /// The facets that planned changes of files and objects alter. Commands that read them have unknown answers.
    dirty: Vec<Sequenced<AlteredFacet>>,
    /// The read-only commands that succeed once the planned changes are made.
    satisfied_guards: Vec<Sequenced<(Target, Command)>>,
    receipts: BTreeSet<(String, String)>,
    /// The targets that don't exist yet, and the steps that create them.
    absent: Vec<(Target, String)>,
    /// True if some step couldn't be planned completely.
    incomplete: bool,
    /// The targets on which more is planned than new directories.
    changed: BTreeSet<Target>,
    /// The hosts that the plan has logged in to, with true for a login as root.
    logins: BTreeSet<(Target, bool)>,
    /// The packages that planned steps install on each host.
    packages: BTreeMap<Target, BTreeSet<String>>,
}

/// A value with the sequence number at which it was planned.
#[derive(Debug, Clone, PartialEq)]
struct Sequenced<T> {
    seq: u64,
    item: T,
}

#[derive(Debug, Clone, PartialEq)]
struct AlteredFacet {
    facet: Facet,
    step: String,
}

/// Returns the step of the latest entry that overlaps `reads` and was planned after `since`.
fn latest<'a>(altered: &'a [Sequenced<AlteredFacet>], reads: &[Facet], since: u64) -> Option<&'a str> {
    let overlaps = |entry: &&Sequenced<AlteredFacet>| reads.iter().any(|read| read.overlaps(&entry.item.facet));
    altered.iter().rev().take_while(|entry| entry.seq > since).find(overlaps).map(|entry| entry.item.step.as_str())
}

impl Overlay {
    /// True if nothing is planned on this target.
    pub fn is_untouched(&self, target: &Target) -> bool {
        self.pending(target).is_none()
    }

    /// Returns the first step that has a planned change on this target. Planned commands take precedence.
    pub fn pending(&self, target: &Target) -> Option<&str> {
        let mut all = self.unknown.iter().chain(&self.dirty);
        all.find(|entry| entry.item.facet.target == *target).map(|entry| entry.item.step.as_str())
    }

    /// Returns the step that creates the target, if it doesn't exist yet.
    pub fn creator(&self, target: &Target) -> Option<&str> {
        self.absent.iter().find(|(absent, _)| absent == target).map(|(_, step)| step.as_str())
    }

    /// True if a planned change may change the answer of a command. A new, empty directory doesn't.
    pub fn may_fix_commands(&self, target: &Target) -> bool {
        self.changed.contains(target)
    }

    /// True if the overlay may answer calls for a host without contacting it, and the plan hasn't yet tested this kind
    /// of login there.
    pub fn needs_login(&self, target: &Target, as_root: bool) -> bool {
        !self.logins.contains(&(target.clone(), as_root))
            && !self.is_untouched(target)
            && self.creator(target).is_none()
    }

    /// Notes that a login has worked.
    pub fn logged_in(&mut self, target: &Target, as_root: bool) {
        self.logins.extend([(target.clone(), false), (target.clone(), as_root)]);
    }

    /// Notes that a planned step installs a package on these hosts.
    pub fn install(&mut self, targets: Vec<Target>, package: &str) {
        for target in targets {
            self.packages.entry(target).or_default().insert(package.to_owned());
        }
    }

    /// Returns the packages that planned steps install on a host.
    pub fn packages(&self, target: &Target) -> impl Iterator<Item = &str> {
        self.packages.get(target).into_iter().flatten().map(String::as_str)
    }

    /// Returns a planned step that may install a program, given by its name or path.
    pub fn may_install(&self, target: &Target, program: &str) -> Option<&str> {
        let folders = ["/usr/local/sbin", "/usr/local/bin", "/usr/sbin", "/usr/bin", "/sbin", "/bin", ""];
        let paths = folders.map(|folder| Facet::path(target, &format!("{folder}/{program}")));
        self.blocking_step(&[&paths[..], &["package", "snap"].map(|part| Facet::part(target, part))].concat(), 0)
    }

    /// Marks all of a target as unknown until the step has run.
    pub fn mark_unknown(&mut self, target: &Target, step: &str) {
        self.alter(Facet::all(target), step);
    }

    /// Notes that a machine or cluster doesn't exist until the step has run.
    pub fn absent_until(&mut self, target: &Target, step: &str) {
        self.absent.push((target.clone(), step.to_owned()));
        self.mark_unknown(target, step);
    }

    /// Decides a read of a machine's facts. A planned command only affects them if it declares that it does.
    fn facts(&self, target: &Target) -> OverlayRead {
        let reads = facet::reads(target, &ReadOp::Ssh(SshRead::Facts));
        let named = |entry: &&Sequenced<AlteredFacet>| {
            entry.item.facet.part.is_some() && reads.iter().any(|read| read.overlaps(&entry.item.facet))
        };
        let step = self
            .creator(target)
            .or_else(|| self.unknown.iter().rev().find(named).map(|entry| entry.item.step.as_str()));
        step.map_or(OverlayRead::Through, unknown)
    }

    /// Notes that a step couldn't be planned completely. Everything on these targets is unknown until it has run.
    pub fn mark_incomplete(&mut self, targets: impl IntoIterator<Item = Target>, step: &str) {
        targets.into_iter().for_each(|target| self.mark_unknown(&target, step));
        self.incomplete = true;
    }

    /// Notes that a planned step issues a receipt.
    pub fn issue(&mut self, kind: &str, subject: &str) {
        self.receipts.insert((kind.to_owned(), subject.to_owned()));
    }

    /// Notes that a step which was planned in the separate overlay `apart` may run, and so may issue its receipts.
    pub fn note_possible_receipts(&mut self, apart: &Self) {
        self.incomplete |= apart.incomplete || apart.receipts != self.receipts;
    }

    /// True if a planned step issues a receipt of this kind and subject.
    pub fn issues(&self, kind: &str, subject: Option<&str>) -> bool {
        self.receipts.iter().any(|(k, s)| k == kind && subject.is_none_or(|subject| subject == s))
    }

    /// True if some step couldn't be planned completely, and so may issue further receipts.
    pub fn is_incomplete(&self) -> bool {
        self.incomplete
    }

    fn next_seq(&mut self) -> u64 {
        self.count += 1;
        self.count
    }

    fn alter(&mut self, facet: Facet, step: &str) {
        let seq = self.next_seq();
        self.changed.insert(facet.target.clone());
        self.unknown.push(Sequenced { seq, item: AlteredFacet { facet, step: step.to_owned() } });
    }

    fn mark_dirty(&mut self, facet: Facet, step: &str) {
        let seq = self.next_seq();
        self.dirty.push(Sequenced { seq, item: AlteredFacet { facet, step: step.to_owned() } });
    }

    /// Returns the step whose planned command may have altered one of these facets after `since`.
    fn altering_step(&self, reads: &[Facet], since: u64) -> Option<&str> {
        latest(&self.unknown, reads, since)
    }

    /// Returns the step that makes a command's answer unknown. Planned files and objects count as well as planned
    /// commands, because a real command can't see them.
    fn blocking_step(&self, reads: &[Facet], since: u64) -> Option<&str> {
        self.altering_step(reads, since).or_else(|| latest(&self.dirty, reads, since))
    }

    fn pending_step(&self, target: &Target) -> &str {
        self.pending(target).unwrap_or_default()
    }

    /// Answers a read, as far as planned changes decide it.
    pub fn read(&self, target: &Target, read: &ReadOp) -> OverlayRead {
        match read {
            ReadOp::Files(files) => self.read_file(target, files),
            ReadOp::Kube(KubeRead::Exec { pod, .. } | KubeRead::CopyOut { pod, .. } | KubeRead::Logs { pod, .. }) => {
                self.step_altering_pod(target, pod).map_or(OverlayRead::Through, unknown)
            }
            // The apply that follows the check gets its own dry run, and it may need something that is only planned so
            // far.
            ReadOp::Kube(KubeRead::Check { .. }) => OverlayRead::Answer(Ok(Answer::Unit)),
            ReadOp::Kube(KubeRead::Namespace { .. }) => OverlayRead::Through,
            ReadOp::Kube(kube) => self.read_object(target, kube),
            ReadOp::Ssh(SshRead::Observe { commands }) => self.read_commands(target, commands),
            ReadOp::Ssh(SshRead::Facts) => self.facts(target),
            ReadOp::Ssh(_) => self.blocking_step(&facet::reads(target, read), 0).map_or(OverlayRead::Through, unknown),
        }
    }

    /// Returns the prior of a write, if planned changes decide it. `wanted` gives the SHA-256 of a content with its
    /// secrets filled in.
    pub fn prior(
        &self,
        target: &Target,
        op: &WriteOp,
        wanted: impl Fn(&Content) -> String,
    ) -> Option<Result<Prior, CallError>> {
        match op {
            WriteOp::Files(op) => self.file_prior(target, op, wanted).map(|prior| prior.map(Prior::File)),
            WriteOp::Kube(op) => self.kube_prior(target, op),
            WriteOp::Ssh(SshWrite::Run { done_when: Some(command), .. }) => {
                let holds = self.guard(target, command)?;
                Some(holds.map(Prior::DoneWhen).map_err(|guards::NeedsStep(step)| unknown_error(&step)))
            }
            // A command without `done_when` is always planned, even on a machine that doesn't exist yet.
            WriteOp::Ssh(_) => self.altering_step(&[Facet::all(target)], 0).map(|_| Ok(Prior::None)),
        }
    }

    /// Adjusts a prior from the backend for planned changes around it: parent directories, users and groups.
    ///
    /// # Errors
    ///
    /// [`CallError::Unknown`] if a planned command may decide whether the change can be made.
    pub fn adjust_prior(&self, target: &Target, op: &WriteOp, prior: Prior) -> Result<Prior, CallError> {
        match (op, prior) {
            (WriteOp::Files(op), Prior::File(prior)) => self.adjust_file_prior(target, op, prior).map(Prior::File),
            (_, prior) => Ok(prior),
        }
    }

    /// Records a planned change. For [`Certainty::Certain`], `prior` is the state before the change; otherwise it is
    /// the result of [`placeholder_prior`].
    pub fn record(&mut self, step: &str, target: &Target, change: &Change, prior: &Prior, certainty: Certainty) {
        for part in &change.effect.alters {
            self.alter(Facet::part(target, part), step);
        }

        match &change.op {
            WriteOp::Ssh(op) => {
                if change.effect.alters.is_empty() {
                    self.mark_unknown(target, step);
                }
                if let SshWrite::Run { done_when: Some(command), .. } = op {
                    // The command must alter the path that its `done_when` tests.
                    if let Some(path) = guards::tested_path(command) {
                        self.alter(Facet::path(target, path), step);
                    }
                    if certainty != Certainty::Perhaps {
                        let seq = self.next_seq();
                        self.satisfied_guards.push(Sequenced { seq, item: (target.clone(), command.as_ref().clone()) });
                    }
                }
            }
            WriteOp::Files(op) => {
                self.mark_dirty(Facet::path(target, &op.path), step);
                if self.is_below_link(target, &op.path) {
                    // The link may lead anywhere on the machine.
                    self.alter(Facet::path(target, "/"), step);
                }
                let nothing = FilePrior::default();
                let prior = if let Prior::File(prior) = prior { prior } else { &nothing };
                if prior.stat.is_some() || !matches!(op.want, FileWant::Directory { .. }) {
                    self.changed.insert(target.clone());
                }
                match certainty {
                    Certainty::Perhaps => self.alter(Facet::path(target, &op.path), step),
                    Certainty::Certain | Certainty::IfNeeded => {
                        self.record_file(target, op, prior, certainty == Certainty::Certain)
                    }
                }
            }
            WriteOp::Kube(op) => self.record_object(target, op, prior, certainty, step),
        }
    }

    /// Adds the planned changes to an answer from the backend.
    pub fn merge(&self, target: &Target, read: &ReadOp, response: Response) -> Response {
        match (read, response) {
            (ReadOp::Files(read), response) => self.merge_files(target, read, response),
            (ReadOp::Kube(KubeRead::List { selector }), Ok(Answer::Objects(objects))) => {
                self.merge_objects(target, selector, objects)
            }
            (ReadOp::Ssh(SshRead::Observe { commands }), Ok(Answer::Outputs(outputs))) => {
                Ok(Answer::Outputs(self.merge_outputs(target, commands, outputs)))
            }
            (_, response) => response,
        }
    }
}

fn unknown_error(step: &str) -> CallError {
    CallError::Unknown(format!("cannot be checked before {step}"))
}

fn unknown(step: &str) -> OverlayRead {
    OverlayRead::Answer(Err(unknown_error(step)))
}

/// Returns a placeholder prior for a change whose target can't be read yet. `wanted` gives the SHA-256 of a content
/// with its secrets filled in.
pub fn placeholder_prior(op: &WriteOp, wanted: impl Fn(&Content) -> String) -> Prior {
    match op {
        WriteOp::Files(op) => Prior::File(FilePrior {
            wanted_sha256: file_priors::wanted_sha256(&op.want, wanted),
            ..FilePrior::default()
        }),
        WriteOp::Ssh(_) | WriteOp::Kube(_) => Prior::None,
    }
}

/// Returns the SHA-256 of a content that has no secrets.
pub fn plain_sha256(content: &Content) -> String {
    match content {
        Content::CopyOf(source) => source.sha256.clone(),
        Content::Bytes(_) | Content::Text(_) => sha256(&crate::delta::visible(content).unwrap_or_default()),
    }
}

#[cfg(test)]
mod tests;

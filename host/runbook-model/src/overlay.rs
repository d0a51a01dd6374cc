//! What a plan has planned so far: later observations see it, so that a plugin needs no code for plans.
//!
//! Everything that is planned gets a number, and the latest that touches something decides what is known of it. Files are kept
//! copy-on-write, objects as the API server's dry run answered them, and the guard of a planned command holds from then on. What a
//! planned command alters cannot be known: an observation of it is answered `unknown`, with the step that has to run first.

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
use files::Node;
pub(crate) use objects::PLANNED;
use objects::{Key, Object};

/// What the overlay knows about an observation.
#[derive(Debug, Clone, PartialEq)]
pub enum OverlayRead {
    /// It has the answer.
    Answer(Response),
    /// It knows nothing of it: ask the world.
    Through,
    /// Ask the world, then let [`Overlay::merge`] put in what was planned.
    Merge,
}

/// How sure it is that a planned change will be made.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Certainty {
    /// It will be.
    Certain,
    /// Unless it is so already: afterwards it is so.
    UnlessSo,
    /// Its plugin went on without an answer, and may not ask for it then.
    Perhaps,
}

/// The planned state of all targets.
#[derive(Debug, Clone, Default)]
pub struct Overlay {
    /// How much was planned.
    count: u64,
    files: BTreeMap<(Target, String), At<Node>>,
    objects: BTreeMap<(Target, Key), At<Object>>,
    /// What planned commands alter, and the step that runs them.
    unknown: Vec<At<Altered>>,
    /// What planned changes of files and objects alter, for commands that read it.
    dirty: Vec<At<Altered>>,
    /// Commands that only look, and end with exit code 0 from then on.
    holds: Vec<At<(Target, Command)>>,
    receipts: BTreeSet<(String, String)>,
    /// What does not exist yet, and the step that makes it.
    absent: Vec<(Target, String)>,
    /// A step of which nobody knows what else it does.
    unclear: bool,
    /// Targets on which more is planned than new directories.
    changed: BTreeSet<Target>,
    /// Hosts that the plan has logged in to, and whether as root.
    logins: BTreeSet<(Target, bool)>,
}

/// Something with its number.
#[derive(Debug, Clone, PartialEq)]
struct At<T> {
    at: u64,
    what: T,
}

#[derive(Debug, Clone, PartialEq)]
struct Altered {
    facet: Facet,
    step: String,
}

/// The step of the latest of these that overlaps what is read, and came after `since`.
fn latest<'a>(altered: &'a [At<Altered>], reads: &[Facet], since: u64) -> Option<&'a str> {
    let overlaps = |entry: &&At<Altered>| reads.iter().any(|read| read.overlaps(&entry.what.facet));
    altered.iter().rev().take_while(|entry| entry.at > since).find(overlaps).map(|entry| entry.what.step.as_str())
}

impl Overlay {
    /// Whether nothing is planned on this target.
    pub fn is_untouched(&self, target: &Target) -> bool {
        self.pending(target).is_none()
    }

    /// The step whose planned change on this target came first.
    pub fn pending(&self, target: &Target) -> Option<&str> {
        let mut all = self.unknown.iter().chain(&self.dirty);
        all.find(|entry| entry.what.facet.target == *target).map(|entry| entry.what.step.as_str())
    }

    /// Returns the step that creates a target which doesn't exist before.
    pub fn creator(&self, target: &Target) -> Option<&str> {
        self.absent.iter().find(|(absent, _)| absent == target).map(|(_, step)| step.as_str())
    }

    /// True if a planned change may change the answer of a command. A new, empty directory doesn't.
    pub fn may_fix_commands(&self, target: &Target) -> bool {
        self.changed.contains(target)
    }

    /// True if the plan may answer calls for a host without it, and hasn't yet logged in there in this way.
    pub fn needs_login(&self, target: &Target, as_root: bool) -> bool {
        !self.logins.contains(&(target.clone(), as_root))
            && !self.is_untouched(target)
            && self.creator(target).is_none()
    }

    /// Notes that a login has worked.
    pub fn logged_in(&mut self, target: &Target, as_root: bool) {
        self.logins.extend([(target.clone(), false), (target.clone(), as_root)]);
    }

    /// Marks all of a target as unknown until the step has run.
    pub fn cover(&mut self, target: &Target, step: &str) {
        self.alter(Facet::all(target), step);
    }

    /// The machine or cluster does not exist before this step has run.
    pub fn absent_until(&mut self, target: &Target, step: &str) {
        self.absent.push((target.clone(), step.to_owned()));
        self.cover(target, step);
    }

    /// What a machine is, no command changes that does not say so.
    fn facts(&self, target: &Target) -> OverlayRead {
        let reads = facet::reads(target, &ReadOp::Ssh(SshRead::Facts));
        let named = |entry: &&At<Altered>| {
            entry.what.facet.part.is_some() && reads.iter().any(|read| read.overlaps(&entry.what.facet))
        };
        let step = self
            .creator(target)
            .or_else(|| self.unknown.iter().rev().find(named).map(|entry| entry.what.step.as_str()));
        step.map_or(OverlayRead::Through, unknown)
    }

    /// A step did not say all that it will do: whatever it may alter on these targets is unknown until it has run.
    pub fn give_up(&mut self, targets: impl IntoIterator<Item = Target>, step: &str) {
        targets.into_iter().for_each(|target| self.cover(&target, step));
        self.unclear = true;
    }

    /// A planned step issues a receipt.
    pub fn issue(&mut self, kind: &str, subject: &str) {
        self.receipts.insert((kind.to_owned(), subject.to_owned()));
    }

    /// A step that was planned apart may be carried out: receipts that it would issue may come.
    pub fn may_issue(&mut self, apart: &Self) {
        self.unclear |= apart.unclear || apart.receipts != self.receipts;
    }

    /// Whether a planned step issues such a receipt.
    pub fn issues(&self, kind: &str, subject: Option<&str>) -> bool {
        self.receipts.iter().any(|(k, s)| k == kind && subject.is_none_or(|subject| subject == s))
    }

    /// Whether there is a step of which nobody knows what else it does: it may issue receipts, too.
    pub fn is_unclear(&self) -> bool {
        self.unclear
    }

    fn next(&mut self) -> u64 {
        self.count += 1;
        self.count
    }

    fn alter(&mut self, facet: Facet, step: &str) {
        let at = self.next();
        self.changed.insert(facet.target.clone());
        self.unknown.push(At { at, what: Altered { facet, step: step.to_owned() } });
    }

    fn soil(&mut self, facet: Facet, step: &str) {
        let at = self.next();
        self.dirty.push(At { at, what: Altered { facet, step: step.to_owned() } });
    }

    /// The step whose command may have altered one of these since then.
    fn altered(&self, reads: &[Facet], since: u64) -> Option<&str> {
        latest(&self.unknown, reads, since)
    }

    /// The same for a command that reads them: planned files and objects are not there for it yet.
    fn disturbed(&self, reads: &[Facet], since: u64) -> Option<&str> {
        self.altered(reads, since).or_else(|| latest(&self.dirty, reads, since))
    }

    fn step_of(&self, target: &Target) -> &str {
        self.pending(target).unwrap_or_default()
    }

    /// Answers an observation, as far as planned changes decide it.
    pub fn read(&self, target: &Target, read: &ReadOp) -> OverlayRead {
        match read {
            ReadOp::Files(files) => self.file_look(target, files),
            ReadOp::Kube(KubeRead::Exec { pod, .. } | KubeRead::CopyOut { pod, .. } | KubeRead::Logs { pod, .. }) => {
                self.pod_altered(target, pod).map_or(OverlayRead::Through, unknown)
            }
            // The change that it stands before is looked at by itself, and what was planned before may be what that needs.
            ReadOp::Kube(KubeRead::Check { .. }) => OverlayRead::Answer(Ok(Answer::Unit)),
            ReadOp::Kube(KubeRead::Namespace { .. }) => OverlayRead::Through,
            ReadOp::Kube(kube) => self.kube_look(target, kube),
            ReadOp::Ssh(SshRead::Observe { commands }) => self.commands(target, commands),
            ReadOp::Ssh(SshRead::Facts) => self.facts(target),
            ReadOp::Ssh(_) => self.disturbed(&facet::reads(target, read), 0).map_or(OverlayRead::Through, unknown),
        }
    }

    /// What a change would meet, where planned changes decide it. `wanted` gives the SHA-256 of a content with its secrets.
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
                Some(holds.map(Prior::DoneWhen).map_err(|step| unknown_error(&step)))
            }
            // Nothing keeps these from being made, also on a machine that is not there yet.
            WriteOp::Ssh(_) => self.altered(&[Facet::all(target)], 0).map(|_| Ok(Prior::None)),
        }
    }

    /// What the world said that a change would meet, with what is planned beside it: directories above it, and who there is.
    ///
    /// # Errors
    ///
    /// [`CallError::Unknown`], where a planned command may decide whether the change can be made.
    pub fn beside(&self, target: &Target, op: &WriteOp, prior: Prior) -> Result<Prior, CallError> {
        match (op, prior) {
            (WriteOp::Files(op), Prior::File(prior)) => self.file_beside(target, op, prior).map(Prior::File),
            (_, prior) => Ok(prior),
        }
    }

    /// Remembers a planned change. `prior`: what it would meet; unless that is [`Certainty::Certain`], what [`unseen`] gives.
    pub fn record(&mut self, step: &str, target: &Target, change: &Change, prior: &Prior, sure: Certainty) {
        for part in &change.effect.alters {
            self.alter(Facet::part(target, part), step);
        }
        match &change.op {
            WriteOp::Ssh(op) => {
                if change.effect.alters.is_empty() {
                    self.cover(target, step);
                }
                if let SshWrite::Run { done_when: Some(command), .. } = op {
                    // What shows that it was done, it must have altered.
                    if let Some(path) = guards::tested(command) {
                        self.alter(Facet::path(target, path), step);
                    }
                    if sure != Certainty::Perhaps {
                        let at = self.next();
                        self.holds.push(At { at, what: (target.clone(), command.as_ref().clone()) });
                    }
                }
            }
            WriteOp::Files(op) => {
                self.soil(Facet::path(target, &op.path), step);
                if self.lies_beyond(target, &op.path) {
                    // Wherever that link leads.
                    self.alter(Facet::path(target, "/"), step);
                }
                let nothing = FilePrior::default();
                let prior = if let Prior::File(prior) = prior { prior } else { &nothing };
                if prior.stat.is_some() || !matches!(op.want, FileWant::Directory { .. }) {
                    self.changed.insert(target.clone());
                }
                match sure {
                    Certainty::Perhaps => self.alter(Facet::path(target, &op.path), step),
                    Certainty::Certain | Certainty::UnlessSo => {
                        self.record_file(target, op, prior, sure == Certainty::Certain)
                    }
                }
            }
            WriteOp::Kube(op) => self.record_object(target, op, prior, sure, step),
        }
    }

    /// Puts what was planned into an answer of the world.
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
    CallError::Unknown(format!("cannot be looked at before {step}"))
}

fn unknown(step: &str) -> OverlayRead {
    OverlayRead::Answer(Err(unknown_error(step)))
}

/// The prior of a change whose target nobody can look at yet. `wanted` gives the SHA-256 of a content with its secrets.
pub fn unseen(op: &WriteOp, wanted: impl Fn(&Content) -> String) -> Prior {
    match op {
        WriteOp::Files(op) => {
            Prior::File(FilePrior { wanted_sha256: files::wanted_sha256(&op.want, wanted), ..FilePrior::default() })
        }
        WriteOp::Ssh(_) | WriteOp::Kube(_) => Prior::None,
    }
}

/// The hash of a content that holds no secret.
pub fn plain_sha256(content: &Content) -> String {
    match content {
        Content::CopyOf(source) => source.sha256.clone(),
        Content::Bytes(_) | Content::Text(_) => sha256(&crate::delta::visible(content).unwrap_or_default()),
    }
}

#[cfg(test)]
mod tests;

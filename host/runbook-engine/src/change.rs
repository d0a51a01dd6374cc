//! The part of the road that changes take: what is there before, intent, the act, its answer; what is in doubt.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use runbook_model::call::{
    Answer, Call, CallError, Change, ChangeOutcome, Content, Exit, FilePrior, FileWant, FilesWrite, KubeWrite, Outcome,
    Output, PodOutput, PodUndo, Prior, Request, Response, SshWrite, Target, Undo, Verdict, WriteOp,
};
use runbook_model::delta::{self, delta, refusal};
use runbook_model::event::{Diff, Event, Settlement};
use runbook_model::grant::NeedsReceipt;
use runbook_model::overlay::{self, Certainty};
use runbook_model::{contents, hide, redact};
use runbook_traits::backend::CallContext;

use crate::broker::{Mode, Planned, StepBroker, already, content_is_missing, is_process, micros};
use crate::clock;
use crate::resume::Doubt;
use crate::shared::lock;

/// How long a change that is being ended may take to say how it ended.
const SETTLING: Duration = Duration::from_secs(60);

/// A change on its way.
pub(crate) struct Passage {
    pub(crate) call: u32,
    pub(crate) target: Target,
    pub(crate) change: Change,
    /// The granted path that let it pass.
    pub(crate) jail: Option<String>,
    /// The call of the instance that it takes back.
    pub(crate) undoes: Option<u32>,
}

impl Passage {
    pub(crate) fn request(&self) -> Request {
        Request { target: self.target.clone(), call: Call::Change(self.change.clone()) }
    }
}

impl StepBroker {
    /// A change that a guest asks for.
    pub(crate) async fn change(&self, call: u32, target: Target, change: Change, jail: Option<String>) -> Response {
        self.pass(Passage { call, target, change, jail, undoes: None }).await
    }

    /// Carries a change out, or plans it, unless it is so already. What stands against it is said in every mode.
    ///
    /// Boxed, like its rare branches: else each future that may come here has room for all of it, and is copied with that room.
    pub(crate) fn pass(&self, passage: Passage) -> BoxFuture<'_, Response> {
        Box::pin(self.compare_and_pass(passage))
    }

    async fn compare_and_pass(&self, passage: Passage) -> Response {
        let started = clock::now();
        let Passage { call, target, change, .. } = &passage;
        // Only what comes from an earlier session can lack its content.
        if self.shared.session() > 1 && contents::are_missing_in(&change.op) {
            return Err(content_is_missing());
        }
        let context = self.context(passage.jail.clone(), *call, None).of_undo(passage.undoes.is_some());
        let prior = match self.meets(target, &change.op, &context).await {
            Ok(prior) => prior,
            Err(CallError::Unknown(why)) if !matches!(self.mode, Mode::Apply) => {
                return Box::pin(self.unseen(passage, why)).await;
            }
            Err(error) => {
                let error = self.shared.redactor.error(error);
                self.looked(*call, passage.request(), &Err(error.clone()), started).await?;
                return Err(error);
            }
        };
        let visible = self.shared.redactor.prior(prior.clone());
        let Some(diff) = delta(change, &visible) else {
            lock(&self.tally).settled = true;
            let event = Event::Unchanged { instance: self.instance.clone(), call: *call, request: passage.request() };
            self.note(event, false).await?;
            return Ok(already(&change.op));
        };
        if let Some(error) = refusal(target, change, &visible).map(|error| self.shared.redactor.error(error)) {
            lock(&self.tally).refused = true;
            self.looked(*call, passage.request(), &Err(error.clone()), started).await?;
            return Err(error);
        }
        if let Err(error) = self.may_go(&passage).await {
            return self.deny(passage.call, passage.request(), error).await;
        }
        let diff = self.as_shown(&passage, &visible, diff);
        match &self.mode {
            Mode::Plan(overlay) | Mode::Check(overlay) => {
                // Where an answer was unknown before, it may not be asked for.
                let sure = if lock(&self.tally).perhaps { Certainty::Perhaps } else { Certainty::Certain };
                let is_measured = lock(overlay).prior(target, &change.op, |_| String::new()).is_none();
                lock(overlay).record(&self.instance.step, target, change, &visible, sure);
                Box::pin(self.warn_without_undo(&passage, &visible, is_measured)).await?;
                self.planned(&passage, &diff, sure).await
            }
            Mode::Apply => Box::pin(self.apply(passage, diff, prior, visible)).await,
        }
    }

    /// What a change would meet: in a plan with what is planned before it.
    async fn meets(&self, target: &Target, op: &WriteOp, context: &CallContext) -> Result<Prior, CallError> {
        let overlay = match &self.mode {
            Mode::Apply => return self.world.prior(target, op, context).await,
            Mode::Plan(overlay) | Mode::Check(overlay) => overlay,
        };
        let planned = lock(overlay).prior(target, op, |content| self.wanted_sha256(content));
        let found = match planned {
            Some(Ok(Prior::File(prior))) if names_somebody(op) || (prior.stat.is_none() && makes_something(op)) => {
                // Who there is, and which folders nobody has planned for, planned files do not tell.
                let now = match self.world.prior(target, op, context).await {
                    // What lies there is in the way still. Who there is, any path tells.
                    Err(CallError::Conflict(_)) => self.world.prior(target, &at_the_root(op), context).await,
                    now => now,
                };
                let now = match now {
                    Ok(Prior::File(now)) => now,
                    _ => FilePrior::default(),
                };
                let missing_parents = prior.missing_parents.max(now.missing_parents);
                let prior = FilePrior { strangers: now.strangers, missing_parents, ..prior };
                lock(overlay).beside(target, op, Prior::File(prior))
            }
            Some(Err(error @ CallError::Conflict(_))) => {
                lock(&self.tally).refused = true;
                return Err(error);
            }
            Some(planned) => planned,
            None => match self.world.prior(target, op, context).await {
                Ok(prior) => lock(overlay).beside(target, op, prior),
                Err(error) => Err(error),
            },
        };
        found.map_err(|error| self.before_its_time(target, error))
    }

    /// Plans a change whose target cannot be looked at yet: all of it, unless it is so already.
    async fn unseen(&self, passage: Passage, why: String) -> Response {
        let (Mode::Plan(overlay) | Mode::Check(overlay)) = &self.mode else { return Err(CallError::Unknown(why)) };
        let sure = {
            let mut tally = lock(&self.tally);
            // Its answer is a guess, and what follows may depend on that.
            let was_perhaps = std::mem::replace(&mut tally.perhaps, true);
            tally.unseen.get_or_insert(why);
            if was_perhaps { Certainty::Perhaps } else { Certainty::UnlessSo }
        };
        if let Err(error) = self.may_go(&passage).await {
            return self.deny(passage.call, passage.request(), error).await;
        }
        let change = &passage.change;
        let prior = overlay::unseen(&change.op, |content| self.wanted_sha256(content));
        lock(overlay).record(&self.instance.step, &passage.target, change, &prior, sure);
        self.warn_without_undo(&passage, &prior, false).await?;
        let diff = self.as_shown(&passage, &prior, delta::unseen(change));
        self.planned(&passage, &diff, sure).await
    }

    /// Takes out of a diff what people aren't to see.
    fn as_shown(&self, passage: &Passage, prior: &Prior, diff: Diff) -> Diff {
        match &passage.change.op {
            // The old content may hold the old value of a secret.
            _ if passage.undoes.is_some() => Diff { text: None, ..diff },
            op if hide::is_private(op, prior) && !self.shared.shows_private => hide::private_text(diff),
            _ => diff,
        }
    }

    async fn planned(&self, passage: &Passage, diff: &Diff, sure: Certainty) -> Response {
        let process = is_process(&passage.change.op);
        let repeats = passage.change.effect.repeats;
        let perhaps = {
            let mut tally = lock(&self.tally);
            let perhaps = sure != Certainty::Certain || tally.lacks.is_some();
            tally.planned.push(Planned { summary: diff.summary.clone(), repeats, process, perhaps });
            perhaps
        };
        if let Mode::Plan(_) = self.mode {
            let (instance, call, request) = (self.instance.clone(), passage.call, passage.request());
            self.note(Event::Planned { instance, call, request, diff: diff.clone(), perhaps }, false).await?;
        }
        Ok(if process { Answer::Outcome(Outcome::Planned) } else { Answer::Verdict(Verdict::Changed) })
    }

    /// The guards that no change walks past: its receipts, and the quorums that it takes a member of away.
    async fn may_go(&self, passage: &Passage) -> Result<(), CallError> {
        if self.is_unconfirmed && matches!(self.mode, Mode::Apply) {
            let why = "the step wasn't confirmed, because it had nothing to do a moment ago; `runbook resume` asks";
            return Err(CallError::Denied(why.to_owned()));
        }
        let of_ask = self.passes(&passage.request())?.needs_receipt;
        self.has_receipts(of_ask.as_ref()).await?;
        Box::pin(self.quorate(passage)).await
    }

    /// Whether the receipts are there without which nothing may be changed. A plan goes by what its steps will issue, too.
    pub(crate) async fn has_receipts(&self, of_ask: Option<&NeedsReceipt>) -> Result<(), CallError> {
        let overlay = match &self.mode {
            Mode::Apply => None,
            Mode::Plan(overlay) => Some(overlay),
            Mode::Check(_) => return Ok(()),
        };
        // What a step was proven to have before it changed something may grow old while it is at work, and while nobody goes on with it.
        let may_be_old = self.acts();
        // In a plan: whether the change is asked for at all.
        let is_guess = overlay.is_some() && lock(&self.tally).perhaps;
        let of_step = self.needs_receipt.as_ref().map(|needs| (needs, may_be_old));
        for (needs, may_be_old) in of_step.into_iter().chain(of_ask.map(|needs| (needs, false))) {
            let (will_be, may_be) = overlay.map_or((false, false), |overlay| {
                let overlay = lock(overlay);
                (overlay.issues(&needs.kind, needs.subject.as_deref()), overlay.is_unclear())
            });
            if will_be {
                continue;
            }
            match Box::pin(self.receipt(needs, may_be_old)).await {
                Err(CallError::Denied(why)) if may_be => {
                    let why = format!("{why}; an earlier step may still issue one");
                    lock(&self.tally).lacks.get_or_insert(why);
                }
                // Where it is so already, nothing is changed, and nothing needed.
                Err(CallError::Denied(why)) if is_guess => {
                    lock(&self.tally).lacks.get_or_insert(why);
                }
                found => found?,
            }
        }
        Ok(())
    }

    /// Makes a change: records the intent, sends the change, and records the result. `visible` is `prior` without secrets.
    async fn apply(&self, passage: Passage, diff: Diff, prior: Prior, visible: Prior) -> Response {
        let started = clock::now();
        self.record_state_before(&passage).await?;
        let intent = Event::Intended {
            instance: self.instance.clone(),
            call: passage.call,
            request: passage.request(),
            prior: without_contents(&passage.change.op, &prior, visible),
            diff,
            jail: passage.jail.clone(),
            undoes: passage.undoes,
            kept: self.keep(&prior)?,
        };
        let place = self.note(intent, true).await?;

        let Passage { call, target, change, jail, undoes } = passage;
        let context = self.context(jail, call, Some(place.seq)).of_undo(undoes.is_some());
        let this = self.this.upgrade().ok_or_else(|| CallError::Failed("the step has ended".to_owned()))?;
        let in_flight = Arc::clone(&self.in_flight).read_owned().await;
        // A task of its own records the result even if the plugin that asked for the change is gone by then.
        let task = tokio::spawn(async move {
            let _in_flight = in_flight;
            let response = this.world.write(&target, &change.op, &prior, &context).await;
            let response = this.redact(this.secrets_of_act(&change.op, response).await);
            this.came_back(call, &change, &response, started).await?;
            if undoes.is_none() {
                this.record_state_after(call, &target, &change, &response).await?;
            }
            response
        });
        task.await.unwrap_or_else(|error| Err(CallError::Unreachable(format!("the call broke off: {error}"))))
    }

    /// Encrypts what an undo will need. Returns what stands for it in the journal, unless the journal has all of it anyway.
    fn keep(&self, prior: &Prior) -> Result<Option<String>, CallError> {
        match prior {
            Prior::None | Prior::DoneWhen(_) | Prior::Process { .. } => Ok(None),
            Prior::File(_) | Prior::Object { .. } | Prior::PodFile { .. } => {
                self.shared.vault.keep(prior).map(Some).map_err(|error| {
                    CallError::Failed(format!(
                        "the old content can't be saved for an undo, so nothing was changed: {error}"
                    ))
                })
            }
        }
    }

    /// Writes down what a change came back with. Where nobody answered, it is in doubt from now on.
    pub(crate) async fn came_back(
        &self,
        call: u32,
        change: &Change,
        response: &Response,
        started: Instant,
    ) -> Result<(), CallError> {
        let instance = self.instance.clone();
        let event = match response {
            Err(error @ CallError::Unreachable(_)) => {
                lock(&self.tally).lost = true;
                Event::Lost { instance, call, error: error.clone() }
            }
            response => Event::Changed { instance, call, response: response.clone(), elapsed_us: micros(started) },
        };
        self.count(change, response);
        self.note(event, false).await.map(drop)
    }

    /// Finds out what became of a change whose answer was lost, and brings it to its end.
    pub(crate) async fn find_outcome(&self, call: u32, target: Target, change: Change) -> Response {
        let Some(doubt) = self.replay().and_then(|replay| replay.doubt(call)) else {
            return Err(CallError::Failed("internal error: nothing is known of a change in doubt".to_owned()));
        };
        let jail = self.passes(&Request { target: target.clone(), call: Call::Change(change.clone()) })?.jail;
        self.bring_to_end(Passage { call, target, change, jail, undoes: None }, doubt).await
    }

    pub(crate) async fn bring_to_end(&self, passage: Passage, doubt: Doubt) -> Response {
        match Box::pin(self.find_out(&passage, doubt)).await? {
            Some(answer) => Ok(answer),
            None => self.pass(passage).await,
        }
    }

    /// Finds out what became of a change whose answer was lost: its answer; none, where it is as if it had never left.
    pub(crate) async fn find_out(&self, passage: &Passage, doubt: Doubt) -> Result<Option<Answer>, CallError> {
        let started = clock::now();
        let Passage { call, change, .. } = passage;
        let finding = if doubt.is_done {
            // A person's word: there is no output.
            Ok(ChangeOutcome::Done(done_by_word(&change.op)))
        } else {
            let context = self.context(passage.jail.clone(), *call, Some(doubt.record));
            let context = context.of_undo(passage.undoes.is_some());
            self.world.find_outcome(&passage.target, &change.op, &doubt.prior, &context).await
        };
        let why = |text: &str| text.to_owned();
        match finding {
            Ok(ChangeOutcome::Done(answer)) => {
                // The intent says that it was not so before: so it is ours, and an undo takes it back.
                let answer = match answer {
                    Answer::Outcome(Outcome::Already) => {
                        done_unheard(&change.op, "it was carried out; what it gave is not known\n")
                    }
                    answer => answer,
                };
                let response = self.secrets_of_act(&change.op, Ok(answer)).await;
                let response = self.redact(response);
                if !doubt.is_done {
                    self.found_as(*call, Settlement::Done, why("it was carried out")).await?;
                }
                self.came_back(*call, change, &response, started).await?;
                response.map(Some)
            }
            Ok(ChangeOutcome::NotDone) => {
                self.found_as(*call, Settlement::NotDone, why("it was not carried out")).await?;
                Ok(None)
            }
            Ok(ChangeOutcome::Unclear(text)) if does_no_harm_twice(change) => {
                let text = format!("{text}; doing it again does no harm");
                self.found_as(*call, Settlement::Again, text).await?;
                Ok(None)
            }
            Ok(ChangeOutcome::Unclear(text)) => {
                let text = self.shared.redactor.text(&text);
                self.found_as(*call, Settlement::Unclear, text.clone()).await?;
                self.stuck(Some(*call), text.clone(), Vec::new()).await?;
                Err(CallError::Failed(format!("nobody can tell whether this was done: {text}")))
            }
            Err(error) => {
                lock(&self.tally).lost = true;
                Err(self.shared.redactor.error(error))
            }
        }
    }

    pub(crate) async fn found_as(&self, call: u32, finding: Settlement, why: String) -> Result<(), CallError> {
        let event = Event::Settled { instance: self.instance.clone(), call, finding, why };
        self.note(event, true).await.map(drop)
    }

    /// A person is needed.
    pub(crate) async fn stuck(&self, call: Option<u32>, why: String, manual: Vec<String>) -> Result<(), CallError> {
        lock(&self.tally).stuck.get_or_insert_with(|| why.clone());
        let event = Event::Stuck { instance: self.instance.clone(), call, why, manual };
        self.note(event, true).await.map(drop)
    }

    /// Waits for the changes that a guest left behind when its time was over: what ends them, and says how, comes a little later.
    pub async fn wait_for_changes(&self) {
        // Whatever does not come back in this time is in doubt.
        let _ = tokio::time::timeout(SETTLING, self.in_flight.write()).await;
    }

    fn wanted_sha256(&self, content: &Content) -> String {
        match delta::visible(content) {
            Some(bytes) => {
                let held = self.held();
                let value = |name: &str| held.0.get(name).map(String::as_str);
                delta::sha256(&redact::put_back(&bytes, value))
            }
            None => overlay::plain_sha256(content),
        }
    }
}

/// A change that nobody but the program asked for: a command must end with exit code 0.
pub(crate) fn judged(summary: &str, response: Response) -> Result<(), CallError> {
    match response? {
        Answer::Outcome(Outcome::Done(output)) if !output.exit.success() => {
            let tail = output.stderr.lossy();
            let tail = tail.trim().lines().last().unwrap_or_default();
            Err(CallError::Failed(format!("{summary}: {}: {tail}", output.exit)))
        }
        Answer::Outcome(Outcome::PodDone(output)) if output.exit_code != 0 => {
            Err(CallError::Failed(format!("{summary}: exit code {}", output.exit_code)))
        }
        _ => Ok(()),
    }
}

/// Whether a change of files names who it is for.
fn names_somebody(op: &WriteOp) -> bool {
    match op {
        WriteOp::Files(FilesWrite { want, .. }) => match want {
            FileWant::File { attributes, .. } | FileWant::Directory { attributes } => {
                attributes.owner.is_some() || attributes.group.is_some()
            }
            FileWant::Link { .. } | FileWant::Absent | FileWant::AbsentIfEmpty | FileWant::Tree { .. } => false,
        },
        WriteOp::Ssh(_) | WriteOp::Kube(_) => false,
    }
}

/// Whether a change of files leaves something at its path.
fn makes_something(op: &WriteOp) -> bool {
    matches!(
        op,
        WriteOp::Files(FilesWrite {
            want: FileWant::File { .. } | FileWant::Directory { .. } | FileWant::Link { .. },
            ..
        })
    )
}

/// The same for a directory that is always there.
fn at_the_root(op: &WriteOp) -> WriteOp {
    match op {
        WriteOp::Files(FilesWrite {
            want: FileWant::File { attributes, .. } | FileWant::Directory { attributes },
            ..
        }) => WriteOp::Files(FilesWrite {
            path: "/".to_owned(),
            want: FileWant::Directory { attributes: attributes.clone() },
        }),
        other => other.clone(),
    }
}

/// What a change answers that a person says is done.
fn done_by_word(op: &WriteOp) -> Answer {
    done_unheard(op, "a person said that it is done; what it gave is not known\n")
}

/// What a change answers of which only is known that it was done; `stderr` says so where it is a process.
fn done_unheard(op: &WriteOp, stderr: &str) -> Answer {
    match op {
        WriteOp::Ssh(_) => Answer::Outcome(Outcome::Done(Output {
            exit: Exit::Code(0),
            stdout: Default::default(),
            stderr: stderr.into(),
        })),
        WriteOp::Kube(KubeWrite::Exec { .. }) => Answer::Outcome(Outcome::PodDone(PodOutput {
            exit_code: 0,
            stdout: Default::default(),
            stderr: stderr.into(),
        })),
        WriteOp::Files(_) | WriteOp::Kube(_) => Answer::Verdict(Verdict::Changed),
    }
}

fn does_no_harm_twice(change: &Change) -> bool {
    match &change.op {
        WriteOp::Ssh(SshWrite::Run { undo, .. } | SshWrite::Http { undo, .. }) => *undo == Undo::Harmless,
        WriteOp::Kube(KubeWrite::Exec { undo, .. }) => *undo == PodUndo::Harmless,
        WriteOp::Ssh(SshWrite::Reboot { .. } | SshWrite::Confirm { .. }) | WriteOp::Files(_) | WriteOp::Kube(_) => {
            false
        }
    }
}

/// What was there before, as it may stand in the journal in plain: the contents are sealed beside it. The hash of a content tells a
/// short secret in it to whoever can guess: such hashes are not written either.
fn without_contents(op: &WriteOp, prior: &Prior, visible: Prior) -> Prior {
    match (visible, prior) {
        (Prior::File(mut visible), Prior::File(raw)) => {
            let secret = matches!(op, WriteOp::Files(FilesWrite { want: FileWant::File { content: Content::Text(text), .. }, .. })
                if text.has_secret());
            let was_private = raw.stat.as_ref().is_some_and(|stat| hide::is_private_mode(stat.mode));
            let secret = secret || was_private || hide::is_private(op, prior);
            if secret {
                visible.wanted_sha256 = None;
            }
            if secret || raw.content != visible.content {
                visible.sha256 = None;
            }
            visible.content = None;
            Prior::File(visible)
        }
        (Prior::Object { .. } | Prior::PodFile { .. }, _) => Prior::None,
        (visible, _) => visible,
    }
}

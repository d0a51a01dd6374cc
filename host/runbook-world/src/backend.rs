//! Implements [`Backend`] for the simulated world, including delays, lost calls, outages and locks.

use std::sync::{Arc, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use runbook_engine::clock;
use runbook_model::call::{CallError, ChangeOutcome, Prior, ReadOp, Response, Target, WriteOp};
use runbook_traits::backend::{Backend, CallContext, ChangeMark, DueNote, RunLiveness};

use crate::World;
use crate::files::{self, FileContext};
use crate::state::{Done, Lease, RunningWrite, State, differences};
use crate::weather::{Delivery, Transit};

/// The caller gives up on a connection that is silent for this long.
const SILENCE: Duration = Duration::from_secs(60);

/// The number of attempts while an API server has an outage, and the pause between them.
const TRIES: u32 = 4;
const RETRY_PAUSE: Duration = Duration::from_secs(2);

fn no_answer() -> CallError {
    CallError::Unreachable("no answer came".to_owned())
}

impl State {
    /// Takes the lock of a target for a session. Fails if another live run or a newer session holds it.
    fn lease(&mut self, target: &Target, mark: &ChangeMark, ctx: &CallContext) -> Result<(), CallError> {
        match self.leases.get(&target.to_string()).filter(|lease| !lease.is_over(clock::now())) {
            Some(Lease { run, session, .. }) if *run != mark.run => {
                if ctx.runs.liveness(run, *session) != RunLiveness::Over {
                    return Err(CallError::Conflict(format!("{target} is leased to the run {run}")));
                }
                ctx.progress.took_over(&target.to_string(), run, *session);
            }
            Some(Lease { session, .. }) if *session > mark.session => {
                return Err(CallError::Conflict(format!("a newer session is in charge of {target}")));
            }
            Some(_) | None => {}
        }
        let lease = Lease { run: mark.run.clone(), session: mark.session, until: None };
        self.leases.insert(target.to_string(), lease);
        Ok(())
    }

    /// Notes the steps that a write makes necessary.
    fn note_due(&mut self, target: &Target, mark: &ChangeMark) {
        for follow_up in mark.due.iter().filter(|follow_up| follow_up.is_at(target)) {
            let (step, after) = (follow_up.step.clone(), follow_up.after.clone());
            let due = DueNote { step: step.clone(), after, run: mark.run.clone(), record: mark.record };
            self.dues.insert((target.to_string(), step), due);
        }
    }

    /// Simulates a lost connection to a target. Its lock is no longer renewed, and will expire.
    fn disconnect(&mut self, target: &Target) {
        if let Some(lease) = self.leases.get_mut(&target.to_string()) {
            lease.until.get_or_insert(clock::now() + crate::state::LEASE);
        }
    }

    /// Carries out a write that has arrived, and records what it changed.
    pub(crate) fn change(
        &mut self,
        target: &Target,
        op: &WriteOp,
        prior: &Prior,
        killed: bool,
        ctx: &CallContext,
    ) -> Response {
        let before = self.clone();
        let response = self.carry_out(target, op, prior, killed, ctx);
        let done = Done {
            target: target.clone(),
            op: op.clone(),
            call: ctx.origin.as_ref().map(|origin| (origin.instance.clone(), origin.call)),
            is_undo: ctx.origin.as_ref().is_some_and(|origin| origin.is_undo),
            touched: differences(&before, self),
        };
        self.done.push(done);
        let undescribed: Vec<String> = self.clusters.values_mut().flat_map(|it| std::mem::take(&mut it.gaps)).collect();
        self.gaps.extend(undescribed);
        response
    }

    fn carry_out(&mut self, target: &Target, op: &WriteOp, prior: &Prior, killed: bool, ctx: &CallContext) -> Response {
        match op {
            WriteOp::Files(op) => self.change_file(&FileContext { target, secrets: &ctx.secrets }, op, prior),
            WriteOp::Ssh(op) => self.ssh_write(target, op, killed, ctx),
            WriteOp::Kube(op) => self.kube_write(target, op, prior, killed, ctx),
        }
    }
}

/// Sleeps, but fails at the call's deadline or cancellation.
async fn wait(time: Duration, target: &Target, ctx: &CallContext) -> Result<(), CallError> {
    if time.is_zero() {
        return Ok(());
    }
    tokio::select! {
        biased;
        () = ctx.cancel.cancelled() => Err(CallError::Failed("the run was cancelled".to_owned())),
        () = tokio::time::sleep_until(ctx.deadline.into()) => {
            Err(CallError::TimedOut(format!("{target} gave no answer in the time of the step")))
        }
        () = tokio::time::sleep(time) => Ok(()),
    }
}

impl Transit {
    /// Waits until the caller would notice the lost connection, and returns the error.
    async fn lose(self, target: &Target, ctx: &CallContext) -> CallError {
        let silence = if self.silent { SILENCE } else { Duration::ZERO };
        // The call's outcome is unknown, whether the wait ends by silence, deadline or cancellation.
        let _ = wait(silence, target, ctx).await;
        no_answer()
    }
}

impl World {
    /// Retries while the target has an outage, and fails after the last attempt. A write is only retried if the server
    /// says that it didn't begin (429).
    async fn wait_out_outage(&self, target: &Target, is_write: bool, ctx: &CallContext) -> Result<(), CallError> {
        let mut tries = 1;
        loop {
            let code = {
                let mut power = self.power();
                if let (Target::Cluster(_), Some((code, time))) = (target, power.weather.outage()) {
                    power.outages.entry(target.to_string()).or_insert((code, clock::now() + time));
                }
                power.outages.retain(|_, (_, until)| *until > clock::now());
                power.outages.get(&target.to_string()).map(|(code, _)| *code)
            };
            let Some(code) = code else { return Ok(()) };
            if tries == TRIES || (is_write && code != 429) {
                let text = format!("{target} refuses everything ({code})");
                return Err(if code == 503 { CallError::Unreachable(text) } else { CallError::Failed(text) });
            }
            tries += 1;
            wait(RETRY_PAUSE, target, ctx).await?;
        }
    }

    /// Simulates the network delay and the losses of a read.
    async fn send_read(&self, target: &Target, ctx: &CallContext) -> Result<(), CallError> {
        let transit = self.power().weather.for_read();
        wait(transit.takes, target, ctx).await?;
        if transit.delivery != Delivery::Arrives {
            return Err(transit.lose(target, ctx).await);
        }
        self.wait_out_outage(target, false, ctx).await
    }

    /// Sends a write over the simulated network. `crashes` is the number of process crashes at the time of the call;
    /// the write is dropped if another one follows.
    async fn send_write(
        &self,
        target: &Target,
        op: &WriteOp,
        prior: &Prior,
        crashes: u64,
        ctx: &CallContext,
    ) -> Response {
        let transit = {
            let mut power = self.power();
            if power.off {
                return Err(CallError::Unreachable("the power is off".to_owned()));
            }
            power.weather.for_write()
        };

        // A write that is cancelled here hasn't arrived, so the caller knows that nothing happened.
        wait(transit.takes, target, ctx).await?;
        self.wait_out_outage(target, true, ctx).await?;
        if self.power().crashes != crashes {
            return Err(no_answer());
        }

        let response = match transit.delivery {
            Delivery::Arrives => return self.receive_write(target, op, prior, None, ctx),
            Delivery::Lost => Err(no_answer()),
            Delivery::ResponseLost => self.receive_write(target, op, prior, None, ctx),
            Delivery::KeepsRunning(time) => self.receive_write(target, op, prior, Some(time), ctx),
        };

        self.state().disconnect(target);
        match response {
            // A refusal by the lock always reaches the caller.
            Err(error @ CallError::Conflict(_)) => Err(error),
            Ok(_) | Err(_) => Err(transit.lose(target, ctx).await),
        }
    }

    /// Handles a write that reaches its target. If `runs_for` is given, the write takes effect only after that time,
    /// and gets no response.
    fn receive_write(
        &self,
        target: &Target,
        op: &WriteOp,
        prior: &Prior,
        runs_for: Option<Duration>,
        ctx: &CallContext,
    ) -> Response {
        let (power, mut state) = (self.power(), self.state());
        if power.off {
            return Err(CallError::Unreachable("the power is off".to_owned()));
        }
        if let Some(mark) = &ctx.mark {
            state.lease(target, mark, ctx)?;
            state.note_due(target, mark);
        }
        let Some(time) = runs_for else { return state.change(target, op, prior, power.cut, ctx) };
        let ends = clock::now() + time;
        state.running.push(RunningWrite {
            ends,
            target: target.clone(),
            op: op.clone(),
            prior: prior.clone(),
            ctx: ctx.clone(),
        });
        Err(no_answer())
    }
}

#[async_trait]
impl Backend for World {
    async fn read(&self, target: &Target, read: &ReadOp, ctx: &CallContext) -> Response {
        self.send_read(target, ctx).await?;
        let mut state = self.state();
        match read {
            ReadOp::Files(read) => files::read(state.tree(target)?, target, read),
            ReadOp::Ssh(read) => state.ssh_read(target, read, &ctx.secrets),
            ReadOp::Kube(read) => state.kube_read(target, read, ctx),
        }
    }

    async fn prior(&self, target: &Target, op: &WriteOp, ctx: &CallContext) -> Result<Prior, CallError> {
        self.send_read(target, ctx).await?;
        let mut state = self.state();
        match op {
            WriteOp::Files(op) => state.file_prior(&FileContext { target, secrets: &ctx.secrets }, op).map(Prior::File),
            WriteOp::Ssh(op) => state.ssh_prior(target, op, &ctx.secrets),
            WriteOp::Kube(op) => state.kube_prior(target, op, ctx),
        }
    }

    async fn write(&self, target: &Target, op: &WriteOp, prior: &Prior, ctx: &CallContext) -> Response {
        if ctx.mark.is_none() || ctx.read_only {
            self.state().violations += 1;
            return Err(CallError::Denied("nothing may be changed".to_owned()));
        }
        let crashes = self.power().crashes;
        let Target::Machine(name) = target else { return self.send_write(target, op, prior, crashes, ctx).await };
        let turns = || self.turns.lock().unwrap_or_else(PoisonError::into_inner);
        let turn = Arc::clone(turns().entry(name.clone()).or_default());
        let _turn = turn.lock().await;
        self.send_write(target, op, prior, crashes, ctx).await
    }

    async fn find_outcome(
        &self,
        target: &Target,
        op: &WriteOp,
        prior: &Prior,
        ctx: &CallContext,
    ) -> Result<ChangeOutcome, CallError> {
        let transit = self.power().weather.for_write();
        wait(transit.takes, target, ctx).await?;
        if transit.delivery != Delivery::Arrives {
            return Err(transit.lose(target, ctx).await);
        }

        self.wait_out_outage(target, false, ctx).await?;
        if let Some(mark) = &ctx.mark {
            self.state().lease(target, mark, ctx)?;
        }
        // Wait for the write if it is still running.
        let ends = |work: &RunningWrite| {
            let of = |ctx: &CallContext| ctx.mark.as_ref().map(|mark| (mark.run.clone(), mark.record));
            (work.target == *target && of(&work.ctx) == of(ctx)).then_some(work.ends)
        };

        loop {
            let Some(ends) = self.state().running.iter().find_map(ends) else { break };
            wait(ends.saturating_duration_since(clock::now()), target, ctx).await?;
        }
        let mut state = self.state();
        match op {
            WriteOp::Files(op) => state.file_outcome(&FileContext { target, secrets: &ctx.secrets }, op, prior),
            WriteOp::Ssh(op) => state.ssh_outcome(target, op, prior, ctx),
            WriteOp::Kube(op) => state.kube_outcome(target, op, prior, ctx),
        }
    }

    async fn adopt(&self, target: &Target, _: &WriteOp, ctx: &CallContext) -> Result<(), CallError> {
        match &ctx.mark {
            Some(mark) => self.state().lease(target, mark, ctx),
            None => Ok(()),
        }
    }

    async fn due(&self, target: &Target, step: &str, ctx: &CallContext) -> Result<Option<DueNote>, CallError> {
        self.send_read(target, ctx).await?;
        Ok(self.state().dues.get(&(target.to_string(), step.to_owned())).cloned())
    }

    async fn clear_due(&self, target: &Target, due: &DueNote, ctx: &CallContext) -> Result<(), CallError> {
        self.send_read(target, ctx).await?;
        if self.power().off {
            return Err(no_answer());
        }
        let (mut state, key) = (self.state(), (target.to_string(), due.step.clone()));
        if state.dues.get(&key) == Some(due) {
            state.dues.remove(&key);
        }
        Ok(())
    }

    fn keeps_order(&self, _: &Target) -> bool {
        false
    }

    async fn close(&self) {
        let mut state = self.state();
        // Locks with an expiry time belong to other runs, or to a lost connection, so they stay.
        state.leases.retain(|_, lease| lease.until.is_some());
        state.marks.clear();
    }
}

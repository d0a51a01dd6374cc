//! The backend of the ssh and files capabilities: sends each call to the machine that it is meant for.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use futures::StreamExt as _;
use runbook_model::call::{
    Answer, CallError, ChangeOutcome, Outcome, Output, Prior, ReadOp, Response, SourceRef, SshRead, SshWrite, Target,
    WriteOp,
};
use runbook_traits::backend::DueNote;
use runbook_traits::backend::{Backend, CallContext, ChangeMark};

use crate::command::OUTPUT_LIMIT;
use crate::machine::{Connector, Machine, Sources, Ways, Who};
use crate::marks::Marked;
use crate::shell::Feed;
use crate::shells::Lane;
use crate::transport::Transport;
use crate::{behind, confirm, due, files, lease, net, outcome, source, system};

/// Machines that are given back at once. Each takes memory, at the moment when a run has the most.
const CLOSING: usize = 200;

/// Machines over SSH, and the controller: one connection for each, shared by all calls, opened at first use.
pub struct SshBackend {
    connector: Arc<dyn Connector>,
    here: Arc<dyn Transport>,
    controller: OnceLock<Arc<Machine>>,
    machines: Mutex<BTreeMap<String, Arc<Machine>>>,
    ways: Ways,
    keeps_notes: AtomicBool,
}

impl SshBackend {
    /// Machines are reached by `connector`, the controller by `controller`.
    pub fn new(connector: Arc<dyn Connector>, controller: Arc<dyn Transport>) -> Self {
        Self {
            connector,
            here: controller,
            controller: OnceLock::new(),
            machines: Mutex::default(),
            ways: Ways::default(),
            keeps_notes: AtomicBool::new(false),
        }
    }

    /// Reads boot ids from another file: for tests, whose machines cannot really reboot.
    #[doc(hidden)]
    #[must_use]
    pub fn with_boot_id(mut self, path: impl Into<String>) -> Self {
        self.ways.boot_id_file = path.into();
        self
    }

    /// Uses no perl on machines that have it: for tests, to be where there is none.
    #[doc(hidden)]
    #[must_use]
    pub fn without_perl(mut self) -> Self {
        self.ways.perl = false;
        self
    }

    /// Holds machines for another while: for tests, which have no quarter of an hour.
    #[doc(hidden)]
    #[must_use]
    pub fn with_lease(mut self, lease: Duration) -> Self {
        self.ways.lease = lease;
        self
    }

    /// Makes `close` leave the notes about commands on the machines: the journal lacks results, and a resume will need them.
    pub fn keep_notes(&self) {
        self.keeps_notes.store(true, Ordering::Relaxed);
    }

    fn machine(&self, target: &Target) -> Result<Arc<Machine>, CallError> {
        match target {
            Target::Controller => {
                let ways = || Ways { perl: true, ..self.ways.clone() };
                Ok(self.controller.get_or_init(|| Arc::new(Machine::controller(self.here.clone(), ways()))).clone())
            }
            Target::Machine(name) => {
                let mut machines = self.machines.lock().unwrap_or_else(PoisonError::into_inner);
                let machine = machines
                    .entry(name.clone())
                    .or_insert_with(|| Arc::new(Machine::new(name, self.connector.clone(), self.ways.clone())));
                Ok(machine.clone())
            }
            Target::Cluster(_) | Target::Run => Err(CallError::Invalid(format!("{target} is not a machine"))),
        }
    }

    async fn ssh_look(&self, machine: &Arc<Machine>, read: &SshRead, ctx: &CallContext) -> Response {
        match read {
            SshRead::Facts => system::facts(machine, ctx).await.map(Answer::Facts),
            SshRead::Observe { commands } => machine.observe(commands, self, ctx).await.map(Answer::Outputs),
            SshRead::Http { request } => {
                if !matches!(request.method.as_str(), "GET" | "HEAD") {
                    return Err(CallError::Denied(format!("{} is not a look: only GET and HEAD are", request.method)));
                }
                net::http(machine, request, Lane::ReadOp, None, self, ctx).await.map(Answer::Http)
            }
            SshRead::Tcp { address, port, timeout_ms } => {
                let timeout = Duration::from_millis((*timeout_ms).into());
                net::tcp(machine, address, *port, timeout, self, ctx).await.map(Answer::Flag)
            }
            SshRead::Resolve { name, record_type, server } => {
                net::resolve(machine, name, record_type, server.as_deref(), self, ctx).await.map(Answer::Names)
            }
        }
    }

    /// Takes the lease, and makes a change.
    async fn change(&self, machine: &Arc<Machine>, op: &WriteOp, prior: &Prior, ctx: &CallContext) -> Response {
        let target = &machine.target;
        let who = who(machine, target, op)?;
        // Before anything is waited for: what is asked from now on comes behind it.
        let turn = behind::begin(machine);
        let held = match &ctx.mark {
            Some(mark) => {
                let held = lease::acquire(machine, who, mark, ctx).await?;
                due::owe(machine, mark, ctx).await?;
                Some((held, mark))
            }
            None => None,
        };
        let open = held.as_ref().map(|_| machine.leases.open(who));
        let is_checked = ctx.origin.as_ref().is_some_and(|origin| !origin.is_undo);
        match op {
            WriteOp::Ssh(SshWrite::Run { done_when, .. }) => {
                turn.is_made();
                if let (Some(command), true) = (done_when, is_checked) {
                    turn.ask_done(command, ctx);
                }
            }
            WriteOp::Files(op) => {
                turn.is_made();
                if is_checked {
                    behind::ask_file(machine, op, ctx);
                }
            }
            WriteOp::Ssh(SshWrite::Reboot { .. } | SshWrite::Confirm { .. } | SshWrite::Http { .. })
            | WriteOp::Kube(_) => {}
        }
        let response = match op {
            WriteOp::Ssh(op) => {
                let marked = held.map(|(held, mark)| Marked::new(held, mark, outcome::kept(op)));
                let output = self.ssh_act(machine, op, prior, marked.as_ref(), ctx).await;
                output.map(|output| Answer::Outcome(Outcome::Done(output)))
            }
            WriteOp::Files(op) => match prior {
                Prior::File(prior) => {
                    files::write(machine, op, prior, self, ctx).await.map_err(|error| in_doubt(error, machine))
                }
                Prior::None
                | Prior::DoneWhen(_)
                | Prior::Process { .. }
                | Prior::Object { .. }
                | Prior::PodFile { .. } => {
                    Err(CallError::Invalid(format!("{} was not looked at before it is changed", op.path)))
                }
            },
            WriteOp::Kube(_) => Err(not_a_cluster(target)),
        };
        if let (Some(open), false) = (open, matches!(response, Err(CallError::Unreachable(_)))) {
            open.ended();
        }
        if response.is_err() {
            turn.failed();
        }
        response
    }

    async fn ssh_act(
        &self,
        machine: &Arc<Machine>,
        op: &SshWrite,
        prior: &Prior,
        marked: Option<&Marked>,
        ctx: &CallContext,
    ) -> Result<Output, CallError> {
        match op {
            SshWrite::Run { pipeline, .. } => {
                let output = machine.one(pipeline, Lane::Change, marked, self, ctx).await;
                output.map_err(|error| in_doubt(error, machine))
            }
            SshWrite::Reboot { .. } if machine.target == Target::Controller => {
                Err(CallError::Invalid("runbook runs on the controller: it cannot reboot it and go on".to_owned()))
            }
            SshWrite::Reboot { timeout_ms } => {
                let timeout = Duration::from_millis((*timeout_ms).into());
                system::reboot(machine, outcome::boot_id_of(prior), timeout, ctx).await
            }
            SshWrite::Confirm { commit, revert, window_ms, addresses } => {
                let window = Duration::from_millis((*window_ms).into());
                confirm::write(machine, commit, revert, window, addresses, ctx).await
            }
            SshWrite::Http { request, .. } => {
                let response = net::http(machine, request, Lane::Change, marked, self, ctx).await;
                response.map(Output::of_http).map_err(|error| in_doubt(error, machine))
            }
        }
    }

    async fn find_ssh_outcome(
        &self,
        machine: &Arc<Machine>,
        op: &SshWrite,
        prior: &Prior,
        mark: &ChangeMark,
        ctx: &CallContext,
    ) -> Result<ChangeOutcome, CallError> {
        match op {
            SshWrite::Run { pipeline, done_when, undo } => {
                let change = outcome::Change::of_commands(machine, pipeline, done_when.as_deref(), undo);
                outcome::marked(machine, &change, prior, mark, self, ctx).await
            }
            SshWrite::Http { request, undo } => {
                let change = outcome::Change {
                    what: format!("{} {}", request.method, request.url),
                    who: Who::Login,
                    done_when: None,
                    undo,
                    kept: OUTPUT_LIMIT,
                    answer: net::kept_outcome,
                };
                outcome::marked(machine, &change, prior, mark, self, ctx).await
            }
            SshWrite::Reboot { timeout_ms } => {
                let timeout = Duration::from_millis((*timeout_ms).into());
                outcome::reboot(machine, timeout, prior, mark, ctx).await
            }
            SshWrite::Confirm { commit, window_ms, addresses, .. } => {
                let window = Duration::from_millis((*window_ms).into());
                confirm::find_outcome(machine, commit, window, addresses, ctx).await
            }
        }
    }
}

/// Who carries a change out there.
fn who(machine: &Machine, target: &Target, op: &WriteOp) -> Result<Who, CallError> {
    match op {
        WriteOp::Ssh(SshWrite::Run { pipeline, .. }) => {
            Ok(pipeline.first().map_or(Who::Login, |first| machine.who(first)))
        }
        WriteOp::Ssh(SshWrite::Http { .. }) => Ok(Who::Login),
        WriteOp::Ssh(SshWrite::Reboot { .. } | SshWrite::Confirm { .. }) | WriteOp::Files(_) => {
            Ok(machine.privileged())
        }
        WriteOp::Kube(_) => Err(not_a_cluster(target)),
    }
}

/// A change that was cut off: nobody can say how far it got.
fn in_doubt(error: CallError, machine: &Arc<Machine>) -> CallError {
    match error {
        CallError::Unreachable(text) => CallError::Unreachable(format!(
            "{text}; the change is in doubt: look at {} before doing it again",
            machine.name
        )),
        other => other,
    }
}

#[async_trait]
impl Sources for SshBackend {
    async fn feed(&self, source: &SourceRef, ctx: &CallContext) -> Result<Feed, CallError> {
        Ok(source::feed(self.machine(&source.target)?, source.clone(), ctx.clone()))
    }
}

#[async_trait]
impl Backend for SshBackend {
    async fn read(&self, target: &Target, read: &ReadOp, ctx: &CallContext) -> Response {
        let machine = self.machine(target)?;
        match read {
            ReadOp::Ssh(read) => self.ssh_look(&machine, read, ctx).await,
            ReadOp::Files(read) => files::read(&machine, read, ctx).await,
            ReadOp::Kube(_) => Err(not_a_cluster(target)),
        }
    }

    async fn prior(&self, target: &Target, op: &WriteOp, ctx: &CallContext) -> Result<Prior, CallError> {
        let machine = self.machine(target)?;
        match op {
            WriteOp::Ssh(ssh) => {
                let done = match ssh {
                    SshWrite::Run { done_when: Some(command), .. } => Some(
                        ctx.checks_last_change && machine.behind.is_done(command).await
                            || machine.holds(command, self, ctx).await?,
                    ),
                    SshWrite::Run { done_when: None, .. }
                    | SshWrite::Reboot { .. }
                    | SshWrite::Confirm { .. }
                    | SshWrite::Http { .. } => None,
                };
                let boot_id = machine.boot_id(who(&machine, target, op)?, ctx).await?;
                Ok(Prior::Process { done, boot_id })
            }
            WriteOp::Files(op) => files::prior(&machine, op, ctx).await.map(Prior::File),
            WriteOp::Kube(_) => Err(not_a_cluster(target)),
        }
    }

    async fn write(&self, target: &Target, op: &WriteOp, prior: &Prior, ctx: &CallContext) -> Response {
        if ctx.read_only {
            return Err(CallError::Denied("a plan changes nothing".to_owned()));
        }
        let machine = self.machine(target)?;
        let response = self.change(&machine, op, prior, ctx).await;
        // The disk filled up after the lease was taken, and the command wasn't started. The notes move into memory for a second try.
        if response == Err(machine.no_room_for_notes()) {
            machine.leases.forget(who(&machine, target, op)?).await;
            return self.change(&machine, op, prior, ctx).await;
        }
        response
    }

    fn keeps_order(&self, target: &Target) -> bool {
        matches!(target, Target::Machine(_))
    }

    async fn find_outcome(
        &self,
        target: &Target,
        op: &WriteOp,
        prior: &Prior,
        ctx: &CallContext,
    ) -> Result<ChangeOutcome, CallError> {
        if ctx.read_only {
            return Err(CallError::Denied("a plan changes nothing, and settles nothing".to_owned()));
        }
        let Some(mark) = &ctx.mark else {
            return Err(CallError::Invalid("a change in doubt is settled by its mark, and there is none".to_owned()));
        };
        let machine = self.machine(target)?;
        let who = who(&machine, target, op)?;
        let open = machine.leases.open(who);
        let finding = match op {
            WriteOp::Ssh(op) => self.find_ssh_outcome(&machine, op, prior, mark, ctx).await,
            WriteOp::Files(op) => {
                lease::acquire(&machine, who, mark, ctx).await?;
                files::find_outcome(&machine, op, prior, ctx).await
            }
            WriteOp::Kube(_) => Err(not_a_cluster(target)),
        };
        // Whatever is not settled needs its marks still.
        if let Ok(ChangeOutcome::Done(_) | ChangeOutcome::NotDone) = finding {
            open.ended();
        }
        finding
    }

    async fn adopt(&self, target: &Target, op: &WriteOp, ctx: &CallContext) -> Result<(), CallError> {
        let machine = self.machine(target)?;
        let Some(mark) = &ctx.mark else { return Ok(()) };
        lease::acquire(&machine, who(&machine, target, op)?, mark, ctx).await.map(drop)
    }

    async fn due(&self, target: &Target, step: &str, ctx: &CallContext) -> Result<Option<DueNote>, CallError> {
        due::read(&self.machine(target)?, step, ctx).await
    }

    async fn clear_due(&self, target: &Target, done: &DueNote, ctx: &CallContext) -> Result<(), CallError> {
        due::fulfil(&self.machine(target)?, done, ctx).await
    }

    async fn close(&self) {
        let mut machines: Vec<_> = {
            let mut machines = self.machines.lock().unwrap_or_else(PoisonError::into_inner);
            std::mem::take(&mut *machines).into_values().collect()
        };
        machines.extend(self.controller.get().cloned());
        let doubtful = futures::future::join_all(machines.iter().map(|machine| machine.leases.in_doubt())).await;
        let doubtful = doubtful.concat();
        let closing = futures::stream::iter(&machines).for_each_concurrent(CLOSING, |machine| async {
            lease::release(machine, &doubtful, self.keeps_notes.load(Ordering::Relaxed)).await;
            machine.disconnect().await;
        });
        closing.await;
    }
}

fn not_a_cluster(target: &Target) -> CallError {
    CallError::Invalid(format!("{target} is a machine, not a cluster"))
}

//! The backend of the `ssh` and `files` capabilities. It routes each call to its machine and to the module that carries
//! it out.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use futures::StreamExt as _;
use runbook_model::call::{
    Answer, CallError, ChangeOutcome, Mounts, Outcome, Output, Prior, ReadOp, Response, SourceRef, SshRead, SshWrite,
    Target, WriteOp,
};
use runbook_traits::backend::{Backend, CallContext, ChangeMark, DueNote};

use crate::connector::Connector;
use crate::files::{self, source};
use crate::machine::commands::SourceOpener;
use crate::machine::{Machine, MachineOptions, RunAs, pipelining};
use crate::net::{http, resolve, tcp};
use crate::protocol::flush::{self, Flush};
use crate::protocol::item::{JobItem, OUTPUT_LIMIT};
use crate::protocol::mark_spec::MarkSpec;
use crate::shell::job::Feed;
use crate::shell::pool::Lane;
use crate::state::due::{self, DueNoteCache};
use crate::state::lease::{self, Leases};
use crate::transport::Transport;
use crate::{confirm, outcome, system};

/// The number of machines that are released at once. Each release needs memory, at the moment when a run uses the most.
const CONCURRENT_RELEASES: usize = 200;

/// The backend for the machines of the inventory and for the controller. Each machine has one connection, which is
/// opened on first use and shared by all calls.
pub struct MachineBackend {
    connector: Arc<dyn Connector>,
    controller_transport: Arc<dyn Transport>,
    controller: OnceLock<Arc<Host>>,
    hosts: Mutex<BTreeMap<String, Arc<Host>>>,
    options: MachineOptions,
    keeps_marks: AtomicBool,
}

/// A machine, with the leases and due notes that this session has on it.
struct Host {
    machine: Arc<Machine>,
    leases: Leases,
    due_notes: DueNoteCache,
}

impl Host {
    fn new(machine: Machine) -> Arc<Self> {
        Arc::new(Self { machine: Arc::new(machine), leases: Leases::default(), due_notes: DueNoteCache::default() })
    }
}

impl MachineBackend {
    /// Creates a backend that reaches machines through `connector`, and the controller through `controller`.
    pub fn new(connector: Arc<dyn Connector>, controller: Arc<dyn Transport>) -> Self {
        Self {
            connector,
            controller_transport: controller,
            controller: OnceLock::new(),
            hosts: Mutex::default(),
            options: MachineOptions::default(),
            keeps_marks: AtomicBool::new(false),
        }
    }

    /// Reads boot ids from another file. This is for tests, whose machines can't really reboot.
    #[doc(hidden)]
    #[must_use]
    pub fn with_boot_id(mut self, path: impl Into<String>) -> Self {
        self.options.boot_id_file = path.into();
        self
    }

    /// Doesn't use perl even if a machine has it. This lets tests cover machines without perl.
    #[doc(hidden)]
    #[must_use]
    pub fn without_perl(mut self) -> Self {
        self.options.perl = false;
        self
    }

    /// Sets the duration of leases. This is for tests, which can't wait a quarter of an hour.
    #[doc(hidden)]
    #[must_use]
    pub fn with_lease(mut self, lease: Duration) -> Self {
        self.options.lease = lease;
        self
    }

    /// Makes `close` leave the marks of commands on the machines. Call it if the journal lacks results that a resume
    /// will need.
    pub fn keep_notes(&self) {
        self.keeps_marks.store(true, Ordering::Relaxed);
    }

    fn machine(&self, target: &Target) -> Result<Arc<Machine>, CallError> {
        Ok(self.host(target)?.machine.clone())
    }

    fn host(&self, target: &Target) -> Result<Arc<Host>, CallError> {
        match target {
            Target::Controller => {
                let options = || MachineOptions { perl: true, ..self.options.clone() };
                Ok(self
                    .controller
                    .get_or_init(|| Host::new(Machine::controller(self.controller_transport.clone(), options())))
                    .clone())
            }
            Target::Machine(name) => {
                let mut hosts = self.hosts.lock().unwrap_or_else(PoisonError::into_inner);
                let host = hosts
                    .entry(name.clone())
                    .or_insert_with(|| Host::new(Machine::new(name, self.connector.clone(), self.options.clone())));
                Ok(host.clone())
            }
            Target::Cluster(_) | Target::Run => Err(CallError::Invalid(format!("{target} is not a machine"))),
        }
    }

    async fn ssh_read(&self, machine: &Arc<Machine>, read: &SshRead, ctx: &CallContext) -> Response {
        match read {
            SshRead::Facts => system::facts(machine, ctx).await.map(Answer::Facts),
            SshRead::Observe { commands } => machine.observe(commands, self, ctx).await.map(Answer::Outputs),
            SshRead::Http { request } => {
                if !matches!(request.method.as_str(), "GET" | "HEAD") {
                    return Err(CallError::Denied(format!("{} is not a read: only GET and HEAD are", request.method)));
                }
                http::request(machine, request, Lane::Read, None, self, ctx).await.map(Answer::Http)
            }
            SshRead::Tcp { address, port, timeout_ms } => {
                let timeout = Duration::from_millis((*timeout_ms).into());
                tcp::connect(machine, address, *port, timeout, self, ctx).await.map(Answer::Flag)
            }
            SshRead::Resolve { name, record_type, server } => {
                resolve::resolve(machine, name, record_type, server.as_deref(), self, ctx).await.map(Answer::Names)
            }
        }
    }

    /// Takes the lease and carries out a write.
    async fn write_under_lease(&self, host: &Host, op: &WriteOp, prior: &Prior, ctx: &CallContext) -> Response {
        let Host { machine, leases, due_notes } = host;
        let target = &machine.target;
        let run_as = run_as(machine, target, op)?;
        // The write is registered before the first await, so that every read that starts from now on is ordered after
        // it.
        let guard = pipelining::begin(machine);

        let folder = match &ctx.mark {
            Some(mark) => {
                let folder = lease::acquire(machine, leases, run_as, mark, ctx).await?;
                due::write(machine, due_notes, mark, ctx).await?;
                Some((folder, mark))
            }
            None => None,
        };

        let open = folder.as_ref().map(|_| leases.open(run_as));
        let is_checked = ctx.origin.as_ref().is_some_and(|origin| !origin.is_undo);
        match op {
            WriteOp::Ssh(SshWrite::Run { done_when, .. }) => {
                guard.start_sending();
                if let (Some(command), true) = (done_when, is_checked) {
                    guard.check_done(command, ctx);
                }
            }
            WriteOp::Files(op) => {
                guard.start_sending();
                if is_checked && let Ok(query) = files::prior_query(op, ctx) {
                    guard.check_file(op, query, ctx);
                }
            }
            WriteOp::Ssh(SshWrite::Reboot { .. } | SshWrite::Confirm { .. } | SshWrite::Http { .. })
            | WriteOp::Kube(_) => {}
        }

        let response = match op {
            WriteOp::Ssh(op) => {
                let flush = if matches!(op, SshWrite::Run { .. }) { Flush::of(&ctx.alters) } else { Flush::Nothing };
                let marked = folder.map(|(folder, mark)| folder.mark_spec(mark, outcome::bytes_to_save(op), flush));
                let output = self.ssh_write(machine, op, prior, marked.as_ref(), ctx).await;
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
                    Err(CallError::Invalid(format!("{} was not read before it is changed", op.path)))
                }
            },
            WriteOp::Kube(_) => Err(not_a_cluster(target)),
        };

        if let (Some(open), false) = (open, matches!(response, Err(CallError::Unreachable(_)))) {
            open.ended();
        }
        if response.is_err() {
            guard.failed();
        }
        response
    }

    async fn ssh_write(
        &self,
        machine: &Arc<Machine>,
        op: &SshWrite,
        prior: &Prior,
        marked: Option<&MarkSpec>,
        ctx: &CallContext,
    ) -> Result<Output, CallError> {
        match op {
            SshWrite::Run { pipeline, .. } => {
                let output = machine.run_pipeline(pipeline, Lane::Write, marked, self, ctx).await;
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
                let output = confirm::write(machine, commit, revert, window, addresses, ctx).await?;
                let flush = || JobItem::script("flushing", "rb_flush", Vec::new()).with_libraries(&[flush::FUNCTIONS]);
                machine.script(machine.privileged(), Lane::Write, flush, ctx, &[]).await.map(|_| output)
            }
            SshWrite::Http { request, .. } => {
                let response = http::request(machine, request, Lane::Write, marked, self, ctx).await;
                response.map(Output::of_http).map_err(|error| in_doubt(error, machine))
            }
        }
    }

    async fn find_ssh_outcome(
        &self,
        host: &Host,
        op: &SshWrite,
        prior: &Prior,
        mark: &ChangeMark,
        ctx: &CallContext,
    ) -> Result<ChangeOutcome, CallError> {
        let Host { machine, leases, .. } = host;
        match op {
            SshWrite::Run { pipeline, done_when, undo } => {
                let change = outcome::MarkedWrite::of_commands(machine, pipeline, done_when.as_deref(), undo);
                outcome::from_marks(machine, leases, &change, prior, mark, self, ctx).await
            }
            SshWrite::Http { request, undo } => {
                let change = outcome::MarkedWrite {
                    what: format!("{} {}", request.method, request.url),
                    run_as: RunAs::Login,
                    done_when: None,
                    undo,
                    saved_bytes: OUTPUT_LIMIT,
                    answer: http::saved_outcome,
                };
                outcome::from_marks(machine, leases, &change, prior, mark, self, ctx).await
            }
            SshWrite::Reboot { timeout_ms } => {
                let timeout = Duration::from_millis((*timeout_ms).into());
                outcome::reboot(machine, leases, timeout, prior, mark, ctx).await
            }
            SshWrite::Confirm { commit, window_ms, addresses, .. } => {
                let window = Duration::from_millis((*window_ms).into());
                confirm::find_outcome(machine, commit, window, addresses, ctx).await
            }
        }
    }
}

/// Returns the user who carries out a write on the machine.
fn run_as(machine: &Machine, target: &Target, op: &WriteOp) -> Result<RunAs, CallError> {
    match op {
        WriteOp::Ssh(SshWrite::Run { pipeline, .. }) => {
            Ok(pipeline.first().map_or(RunAs::Login, |first| machine.run_as(first)))
        }
        WriteOp::Ssh(SshWrite::Http { .. }) => Ok(RunAs::Login),
        WriteOp::Ssh(SshWrite::Reboot { .. } | SshWrite::Confirm { .. }) | WriteOp::Files(_) => {
            Ok(machine.privileged())
        }
        WriteOp::Kube(_) => Err(not_a_cluster(target)),
    }
}

/// Adds a warning to the error of a write that lost its connection: the write may have happened in part or in full.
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
impl SourceOpener for MachineBackend {
    async fn feed(&self, source: &SourceRef, ctx: &CallContext) -> Result<Feed, CallError> {
        Ok(source::stream(self.machine(&source.target)?, source.clone(), ctx.clone()))
    }
}

#[async_trait]
impl Backend for MachineBackend {
    async fn read(&self, target: &Target, read: &ReadOp, ctx: &CallContext) -> Response {
        let machine = self.machine(target)?;
        match read {
            ReadOp::Ssh(read) => self.ssh_read(&machine, read, ctx).await,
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
                        ctx.checks_last_change && machine.pipelining.is_done(command).await
                            || machine.succeeds(command, self, ctx).await?,
                    ),
                    SshWrite::Run { done_when: None, .. }
                    | SshWrite::Reboot { .. }
                    | SshWrite::Confirm { .. }
                    | SshWrite::Http { .. } => None,
                };
                let boot_id = machine.boot_id(run_as(&machine, target, op)?, ctx).await?;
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
        let host = self.host(target)?;
        let response = self.write_under_lease(&host, op, prior, ctx).await;
        // The disk filled up after the lease was taken, and the command wasn't started. The state folder moves into
        // memory for a second try.
        if response == Err(host.machine.label.no_room_for_marks()) {
            host.leases.forget(run_as(&host.machine, target, op)?).await;
            return self.write_under_lease(&host, op, prior, ctx).await;
        }
        response
    }

    async fn mounts(
        &self,
        target: &Target,
        op: &WriteOp,
        anew: bool,
        ctx: &CallContext,
    ) -> Result<Option<Mounts>, CallError> {
        let machine = self.machine(target)?;
        machine.mounts(run_as(&machine, target, op)?, anew, ctx).await.map(Some)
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

        let host = self.host(target)?;
        let run_as = run_as(&host.machine, target, op)?;
        let open = host.leases.open(run_as);
        let found = match op {
            WriteOp::Ssh(op) => self.find_ssh_outcome(&host, op, prior, mark, ctx).await,
            WriteOp::Files(op) => {
                lease::acquire(&host.machine, &host.leases, run_as, mark, ctx).await?;
                files::find_outcome(&host.machine, op, prior, ctx).await
            }
            WriteOp::Kube(_) => Err(not_a_cluster(target)),
        };

        // The marks of a write stay on the machine until its outcome is known.
        if let Ok(ChangeOutcome::Done(_) | ChangeOutcome::NotDone) = found {
            open.ended();
        }
        found
    }

    async fn adopt(&self, target: &Target, op: &WriteOp, ctx: &CallContext) -> Result<(), CallError> {
        let host = self.host(target)?;
        let Some(mark) = &ctx.mark else { return Ok(()) };
        lease::acquire(&host.machine, &host.leases, run_as(&host.machine, target, op)?, mark, ctx).await.map(drop)
    }

    async fn due(&self, target: &Target, step: &str, ctx: &CallContext) -> Result<Option<DueNote>, CallError> {
        let host = self.host(target)?;
        due::read(&host.machine, &host.due_notes, step, ctx).await
    }

    async fn clear_due(&self, target: &Target, done: &DueNote, ctx: &CallContext) -> Result<(), CallError> {
        let host = self.host(target)?;
        due::clear(&host.machine, &host.due_notes, done, ctx).await
    }

    async fn close(&self) {
        let mut hosts: Vec<_> = {
            let mut hosts = self.hosts.lock().unwrap_or_else(PoisonError::into_inner);
            std::mem::take(&mut *hosts).into_values().collect()
        };
        hosts.extend(self.controller.get().cloned());
        let doubtful = futures::future::join_all(hosts.iter().map(|host| host.leases.in_doubt())).await;
        let doubtful = doubtful.concat();
        let closing = futures::stream::iter(&hosts).for_each_concurrent(CONCURRENT_RELEASES, |host| async {
            lease::release(&host.machine, &host.leases, &doubtful, self.keeps_marks.load(Ordering::Relaxed)).await;
            host.machine.disconnect().await;
        });
        closing.await;
    }
}

fn not_a_cluster(target: &Target) -> CallError {
    CallError::Invalid(format!("{target} is a machine, not a cluster"))
}

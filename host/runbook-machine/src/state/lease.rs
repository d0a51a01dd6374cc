//! Leases give a run exclusive use of a machine while it makes changes. Between two sessions of the same run, the newer
//! one wins.
//!
//! Each user on the machine has a state folder. It holds the file `lock` (run, session, expiry by the machine's clock,
//! and owner), a folder for each run with its session number and the marks of its writes, and the file `made`, which
//! counts the parent folders that were created for it. All of this is removed after a run whose results are all in its
//! journal.
//!
//! While the disk is full or read-only, a folder in memory takes the place of the state folder, so that a run can
//! repair the disk. All runs use that folder for as long as any run has files in it.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant, SystemTime};

use runbook_model::call::CallError;
use runbook_traits::backend::{CallContext, ChangeMark, NoProgress, RunLiveness};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::machine::connection::Connection;
use crate::machine::{Machine, RunAs};
use crate::protocol::flush::Flush;
use crate::protocol::item::{JobItem, Library};
use crate::protocol::mark_spec::MarkSpec;
use crate::protocol::quote::tail;
use crate::shell::pool::Lane;

/// The time limit for renewing or releasing a lease.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
/// The number of attempts to take a lease over from a finished run, if its holder keeps changing.
const TAKEOVER_ATTEMPTS: u32 = 5;
/// The most characters of a run name, or of other text in a lock file.
const MAX_CHARS: usize = 120;

/// Defines `lease_folder`, which finds the state folder and sets `RB_G`, and `lease_leave`, which removes the unused
/// parts of that folder and the parents that were created for it.
pub(crate) const STATE_FOLDER: Library = include_str!("../sh/lease-folder.sh");

/// Defines `lease_guard`, which writes its argument as the next lock file. Only one process can do that at a time, and
/// it finishes within a moment.
const LEASE: Library = include_str!("../sh/lease.sh");

/// Takes the lease. The arguments are the run, session, owner and seconds, and then the run, session and expiry of a
/// lease that may be taken over (or three empty strings). The answers are:
///
/// - `K`, the state folder, and the session since which the run's marks are complete.
/// - `H` if another run holds the lease, with the path of the lock, run, seconds left, owner, session and expiry.
/// - `N` if a newer session of this run holds it.
const ACQUIRE: &str = include_str!("../sh/lease-acquire.sh");

/// Renews the lease. The arguments are the state folder, run, session, owner and seconds. It answers `K`, or `L` if the
/// lease is lost.
const RENEW: &str = include_str!("../sh/lease-renew.sh");

/// Releases the lease. The arguments are the state folder, run, session, and `keep` if the run's folder must stay.
const RELEASE: &str = include_str!("../sh/lease-release.sh");

/// The leases that this session holds on one machine, one for each user.
#[derive(Default)]
pub(crate) struct Leases {
    login: UserLease,
    root: UserLease,
}

#[derive(Default)]
struct UserLease {
    lease: tokio::sync::Mutex<Option<Lease>>,
    /// The number of writes whose outcome isn't known.
    open: AtomicU32,
}

/// A lease that this session has taken.
struct Lease {
    run_folder: RunFolder,
    mark: ChangeMark,
    connection: Weak<Connection>,
    /// The time of the last renewal, by the wall clock, which keeps running while the controller sleeps. `None` if the
    /// lease is lost.
    renewed: Arc<Mutex<Option<SystemTime>>>,
    /// The context in which the lease is released.
    ctx: CallContext,
    _renewal: AbortOnDropHandle<()>,
}

/// The location and completeness of a run's marks on a machine.
#[derive(Debug, Clone)]
pub(crate) struct RunFolder {
    /// The path of the state folder.
    state: String,
    /// The path of the run's folder inside the state folder.
    pub(crate) folder: String,
    /// The session since which the marks in the run's folder are complete.
    pub(crate) since: u32,
    pub(crate) boot_id: String,
}

/// A write in flight. Its outcome counts as unknown until [`OpenWrite::ended`] is called, even if the caller is
/// dropped.
pub(crate) struct OpenWrite<'a>(&'a UserLease);

impl OpenWrite<'_> {
    pub(crate) fn ended(self) {
        self.0.open.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Leases {
    fn slot(&self, run_as: RunAs) -> &UserLease {
        match run_as {
            RunAs::Login => &self.login,
            RunAs::Root => &self.root,
        }
    }

    /// Counts a new write as in flight.
    pub(crate) fn open(&self, run_as: RunAs) -> OpenWrite<'_> {
        let slot = self.slot(run_as);
        slot.open.fetch_add(1, Ordering::Relaxed);
        OpenWrite(slot)
    }

    /// Makes the next [`acquire`] ask the machine, which then chooses the state folder anew.
    pub(crate) async fn forget(&self, run_as: RunAs) {
        if let Some(lease) = self.slot(run_as).lease.lock().await.as_ref() {
            *lease.renewed() = None;
        }
    }

    /// Returns the state folders whose marks must stay, because they belong to a write with an unknown outcome.
    pub(crate) async fn in_doubt(&self) -> Vec<(String, String)> {
        let mut places = Vec::new();
        for slot in [&self.login, &self.root] {
            if slot.open.load(Ordering::Relaxed) > 0 {
                places.extend(slot.lease.lock().await.as_ref().map(|lease| lease.run_folder.identity()));
            }
        }
        places
    }
}

impl RunFolder {
    /// Returns the marks that a write leaves in this run's folder. `keep` is the number of output bytes to save.
    pub(crate) fn mark_spec(self, mark: &ChangeMark, keep: Option<u64>, flush: Flush) -> MarkSpec {
        MarkSpec { folder: self.folder, session: mark.session, record: mark.record, boot_id: self.boot_id, keep, flush }
    }

    /// Identifies the state folder by boot id and path, because an inventory may list one machine under several names.
    fn identity(&self) -> (String, String) {
        (self.boot_id.clone(), self.state.clone())
    }
}

impl Lease {
    fn renewed(&self) -> MutexGuard<'_, Option<SystemTime>> {
        self.renewed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// True if the lease is certainly still ours. The renewal task ends with its connection, so the connection must be
    /// the same.
    fn is_valid(&self, mark: &ChangeMark, connection: &Arc<Connection>, ttl: Duration) -> bool {
        let age = self.renewed().and_then(|then| SystemTime::now().duration_since(then).ok());
        (&self.mark.run, self.mark.session) == (&mark.run, mark.session)
            && Weak::ptr_eq(&self.connection, &Arc::downgrade(connection))
            && age.is_some_and(|age| age < ttl / 2)
    }
}

/// Makes sure that this session holds the lease. The machine is only asked if that isn't already certain.
///
/// # Errors
///
/// `conflict` if another run holds the lease, or a newer session of this run.
pub(crate) async fn acquire(
    machine: &Arc<Machine>,
    leases: &Leases,
    run_as: RunAs,
    mark: &ChangeMark,
    ctx: &CallContext,
) -> Result<RunFolder, CallError> {
    check_run_name(&mark.run)?;
    let slot = leases.slot(run_as);
    let mut lease = machine.wait(slot.lease.lock(), ctx, "the lease").await?;
    let connection = machine.connection(ctx).await?;
    let ttl = machine.options.lease;
    if let Some(lease) = lease.as_ref().filter(|lease| lease.is_valid(mark, &connection, ttl)) {
        return Ok(lease.run_folder.clone());
    }

    let arguments = [mark.run.clone(), mark.session.to_string(), owner(mark), ttl.as_secs().to_string()];
    let what = "taking the lease";
    let mut over = [const { String::new() }; 3];
    let mut races = 0;

    let (renewed, answer) = loop {
        let renewed = SystemTime::now();
        let all = [&arguments[..], &over].concat();
        let mut answer = script_fields(
            machine,
            run_as,
            Lane::Write,
            || lease_script(what, ACQUIRE, &all).or_worker_operation("acquire"),
            ctx,
        )
        .await?;
        // The worker only handles the common case. `S` asks for the shell script.
        if answer == ["S"] {
            answer = script_fields(machine, run_as, Lane::Write, || lease_script(what, ACQUIRE, &all), ctx).await?;
        }
        let ["H", path, run, left, owner, session, expiry] = answer.iter().map(String::as_str).collect::<Vec<_>>()[..]
        else {
            break (renewed, answer);
        };
        // The machine is trusted to name the holder. Only the controller's own records can say that this run is over.
        let liveness = session.parse().map_or(RunLiveness::Foreign, |session| ctx.runs.liveness(run, session));
        if liveness != RunLiveness::Over || check_run_name(run).is_err() || races == TAKEOVER_ATTEMPTS {
            return Err(held_by_other(machine, &liveness, &[path, run, left, owner]));
        }
        races += 1;
        over = [run, session, expiry].map(str::to_owned);
    };

    let mut run_folder = match answer.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["K", state, since] if state.starts_with('/') => RunFolder {
            state: state.to_owned(),
            folder: format!("{state}/runs/{}", mark.run),
            since: since.parse().map_err(|_| garbled(machine))?,
            boot_id: String::new(),
        },
        ["N"] => {
            return Err(CallError::Conflict(format!(
                "{}: a newer session of the run {} is in charge there than session {}",
                machine.name, mark.run, mark.session
            )));
        }
        ["X", why] => return Err(CallError::Failed(format!("{what} on {}: {}", machine.name, sanitise(why)))),
        _ => return Err(garbled(machine)),
    };

    if let [run, session, _] = &over
        && let Ok(session) = session.parse()
    {
        ctx.progress.took_over(&machine.name, run, session);
    }

    run_folder.boot_id = machine.boot_id(run_as, ctx).await?;
    let renewed = Arc::new(Mutex::new(Some(renewed)));
    let ctx = CallContext {
        cancel: CancellationToken::new(),
        read_only: false,
        progress: Arc::new(NoProgress),
        mark: None,
        jail: None,
        ..ctx.clone()
    };

    let renewal = LeaseRenewal {
        machine: Arc::downgrade(machine),
        connection: Arc::downgrade(&connection),
        run_as,
        arguments: [vec![run_folder.state.clone()], arguments.to_vec()].concat(),
        renewed: renewed.clone(),
        ctx: ctx.clone(),
    };

    *lease = Some(Lease {
        run_folder: run_folder.clone(),
        mark: mark.clone(),
        connection: Arc::downgrade(&connection),
        renewed,
        ctx,
        _renewal: AbortOnDropHandle::new(tokio::spawn(renewal.run(ttl / 3))),
    });
    Ok(run_folder)
}

/// Releases the leases on a machine. The marks stay in the state folders listed in `doubtful`, or in all if `keeps_all`
/// is set.
pub(crate) async fn release(machine: &Arc<Machine>, leases: &Leases, doubtful: &[(String, String)], keeps_all: bool) {
    for run_as in [RunAs::Login, RunAs::Root] {
        let slot = leases.slot(run_as);
        let Some(lease) = slot.lease.lock().await.take() else { continue };
        let keep = keeps_all || doubtful.contains(&lease.run_folder.identity());
        // Don't wait again for a machine that was lost in the middle of a write. Its lease expires by itself.
        if keep && machine.live_connection().await.is_none() {
            continue;
        }
        let Lease { run_folder, mark, ctx, .. } = lease;
        let ctx = CallContext { deadline: Instant::now() + REQUEST_TIMEOUT, ..ctx };
        let keep = if keep { "keep" } else { "" };
        let arguments = [run_folder.state, mark.run, mark.session.to_string(), keep.to_owned()];
        let item = || lease_script("giving the lease back", RELEASE, &arguments).or_worker_operation("release");
        let given = script_fields(machine, run_as, Lane::Write, item, &ctx).await;
        if let Err(error) = given {
            tracing::warn!(machine = machine.name, %error, "the lease was not given back; it ends by itself");
        }
    }
}

/// The task that renews a lease for as long as its connection lives.
struct LeaseRenewal {
    machine: Weak<Machine>,
    connection: Weak<Connection>,
    run_as: RunAs,
    arguments: Vec<String>,
    renewed: Arc<Mutex<Option<SystemTime>>>,
    ctx: CallContext,
}

impl LeaseRenewal {
    async fn run(self, every: Duration) {
        loop {
            tokio::time::sleep(every).await;
            let Some(machine) = self.machine.upgrade() else { return };
            let live = machine.live_connection().await;
            if !live.is_some_and(|live| Weak::ptr_eq(&Arc::downgrade(&live), &self.connection)) {
                return;
            }
            let now = SystemTime::now();
            let ctx = CallContext { deadline: Instant::now() + REQUEST_TIMEOUT, ..self.ctx.clone() };
            // The renewal uses the read lane, because a write may take longer than the lease lasts.
            let what = "renewing the lease";
            // The future is boxed to keep this task small: each machine has one, and it mostly sleeps.
            let answer = Box::pin(script_fields(
                &machine,
                self.run_as,
                Lane::Read,
                || lease_script(what, RENEW, &self.arguments),
                &ctx,
            ))
            .await;
            let renewed = match answer {
                Ok(answer) if answer.first().is_some_and(|word| word == "K") => Some(now),
                Ok(_) => None,
                Err(error) => {
                    tracing::warn!(machine = machine.name, %error, "the lease was not renewed");
                    continue;
                }
            };
            *self.renewed.lock().unwrap_or_else(PoisonError::into_inner) = renewed;
            if renewed.is_none() {
                return;
            }
        }
    }
}

fn lease_script(what: &str, text: &'static str, arguments: &[String]) -> JobItem {
    JobItem::script(what, text, arguments.iter().map(|argument| argument.clone().into_bytes()).collect())
        .with_libraries(&[STATE_FOLDER, LEASE])
}

/// Runs a script, and returns the NUL-terminated fields of its answer.
pub(crate) async fn script_fields(
    machine: &Arc<Machine>,
    run_as: RunAs,
    lane: Lane,
    item: impl Fn() -> JobItem,
    ctx: &CallContext,
) -> Result<Vec<String>, CallError> {
    let answer = machine.script(run_as, lane, item, ctx, &[]).await?;
    let text = String::from_utf8_lossy(&answer);
    let fields = text.strip_suffix('\0').ok_or_else(|| garbled(machine))?;
    Ok(fields.split('\0').map(str::to_owned).collect())
}

fn garbled(machine: &Machine) -> CallError {
    CallError::Unreachable(format!("{} gave a garbled answer about its lease", machine.name))
}

fn held_by_other(machine: &Machine, liveness: &RunLiveness, [path, run, left, owner]: &[&str; 4]) -> CallError {
    let (path, run, owner) = (sanitise(path), sanitise(run), sanitise(owner));
    let minutes = left.parse::<u64>().map_or_else(|_| "some".to_owned(), |left| left.div_ceil(60).to_string());
    let name = &machine.name;
    let run_folder = format!("{name} is held by the run {run} of {owner}");

    CallError::Conflict(match liveness {
        RunLiveness::Running => {
            format!(
                "{run_folder}, which is still running on this computer: wait until it's done, or stop it with Ctrl-C"
            )
        }
        RunLiveness::Unfinished => format!(
            "{run_folder}, which was interrupted: `runbook next {run}` shows what's left to do, `runbook resume {run}` \
             continues it, and `runbook undo {run}` reverses what it did"
        ),
        // A finished run gets here too, if other runs keep taking the lease first.
        RunLiveness::Foreign | RunLiveness::Over => format!(
            "{run_folder}, for {minutes} more minutes, or longer if it's still running: wait, or finish it on the \
             computer that started it, with `runbook resume {run}` or `runbook undo {run}`; if nobody can do that any \
             more, remove {path} on {name}"
        ),
    })
}

/// Makes text from a lock file safe for a message: one line of limited length.
fn sanitise(text: &str) -> String {
    tail(text.as_bytes()).chars().map(|c| if c.is_control() { ' ' } else { c }).take(MAX_CHARS).collect()
}

fn owner(mark: &ChangeMark) -> String {
    let plain: String = mark.owner.chars().map(|c| if c.is_control() { ' ' } else { c }).take(MAX_CHARS).collect();
    if plain.trim().is_empty() { "somebody".to_owned() } else { plain }
}

/// Checks the name of a run, which becomes part of a path and of shell text.
fn check_run_name(run: &str) -> Result<(), CallError> {
    let plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
    if run.is_empty() || run.starts_with('.') || run.len() > MAX_CHARS || !run.chars().all(plain) {
        return Err(CallError::Invalid(format!("`{run}` is no name of a run: use letters, digits, . _ -")));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_runs_are_plain_file_names() {
        for good in ["2026-11-26-homelab", "a", "A.b_c-1", "-x"] {
            assert!(check_run_name(good).is_ok(), "{good}");
        }
        for bad in ["", ".", "..", ".a", "a/b", "a b", "a\nb", "a'b", "ä", &"x".repeat(200)] {
            assert!(matches!(check_run_name(bad), Err(CallError::Invalid(_))), "{bad}");
        }
    }

    #[test]
    fn what_others_wrote_is_one_short_line() {
        assert_eq!(sanitise("a\u{1b}[31m\nb"), "a [31m b");
        assert!(sanitise(&"x".repeat(10_000)).len() <= MAX_CHARS);
    }
}

//! Leases: a run has a machine to itself while it changes it, and of two sessions of a run the newer one is in charge.
//!
//! The state folder of each user on the machine holds `lock` (run, session, expiry by the machine's clock, owner), and for each run
//! a folder with its session and the marks of its changes; and `made`, how many folders above were made for it. All of it is gone
//! after a run whose results are all in its journal.
//!
//! While the disk is full or read-only, a folder in memory takes its place, so that a run can repair the disk. As long as any run has notes
//! there, all runs use that folder.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant, SystemTime};

use runbook_model::call::CallError;
use runbook_traits::backend::{CallContext, ChangeMark, NoProgress, RunLiveness};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::command::{Item, Library};
use crate::machine::{Connection, Machine, Who};
use crate::quote::tail;
use crate::shells::Lane;

/// How long a machine is ours without another word. A controller that died holds it up for so long; one that is cut off for longer
/// than this, or suspended, may find somebody else there.
pub(crate) const TTL: Duration = Duration::from_secs(15 * 60);
/// For one renewal, and for giving a machine back.
const SHORT: Duration = Duration::from_secs(20);
/// How often a lease is tried to be taken over from a run that is over, where it becomes another one meanwhile.
const RACES: u32 = 5;
/// Characters of what somebody else wrote into a lock.
const LONGEST: usize = 120;

/// `folder` finds the state folder, RB_G. `leave` removes what of it nobody needs any more, with the folders that were made for it.
pub(crate) const FOLDER: Library = include_str!("sh/lease-folder.sh");

/// `guard` makes its argument the next lock. Only one can do so at a time, and whoever does it is done in a moment.
const LEASE: Library = include_str!("sh/lease.sh");

/// Arguments: run, session, owner, seconds; run, session and expiry of the lease that may be taken over, or three empty ones. Answers: `K`,
/// the state folder, since which session its notes are complete; `H` and who holds it, if somebody else than that does: path of the lock,
/// run, seconds left, owner, session, expiry; `N` where a newer session is in charge.
const ACQUIRE: &str = include_str!("sh/lease-acquire.sh");

/// Arguments: state folder, run, session, owner, seconds. Answers `K`, or `L` where the lease is lost.
const RENEW: &str = include_str!("sh/lease-renew.sh");

/// Arguments: state folder, run, session, `keep` where the run's folder stays.
const RELEASE: &str = include_str!("sh/lease-release.sh");

/// What this session holds of one machine, for each of its users.
#[derive(Default)]
pub(crate) struct Leases {
    login: Slot,
    root: Slot,
}

#[derive(Default)]
struct Slot {
    lease: tokio::sync::Mutex<Option<Lease>>,
    /// Changes without a known end.
    open: AtomicU32,
}

/// A lease that was taken.
struct Lease {
    held: Held,
    mark: ChangeMark,
    connection: Weak<Connection>,
    /// By the clock that goes on while the controller sleeps; none: it is lost.
    renewed: Arc<Mutex<Option<SystemTime>>>,
    /// With it, the machine is given back.
    ctx: CallContext,
    _renewal: AbortOnDropHandle<()>,
}

/// Where a run's marks are on a machine.
#[derive(Debug, Clone)]
pub(crate) struct Held {
    /// The state folder.
    state: String,
    /// The run's own, in it.
    pub(crate) folder: String,
    /// The session since which the marks there are complete.
    pub(crate) since: u32,
    pub(crate) boot_id: String,
}

/// A change that is being made. It has no known end until [`Open::ended`] says so, whatever becomes of the caller.
pub(crate) struct Open<'a>(&'a Slot);

impl Open<'_> {
    pub(crate) fn ended(self) {
        self.0.open.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Leases {
    fn slot(&self, who: Who) -> &Slot {
        match who {
            Who::Login => &self.login,
            Who::Root => &self.root,
        }
    }

    /// A change begins.
    pub(crate) fn open(&self, who: Who) -> Open<'_> {
        let slot = self.slot(who);
        slot.open.fetch_add(1, Ordering::Relaxed);
        Open(slot)
    }

    /// Makes the next [`acquire`] ask the machine, which then chooses the state folder anew.
    pub(crate) async fn forget(&self, who: Who) {
        if let Some(lease) = self.slot(who).lease.lock().await.as_ref() {
            *lease.renewed() = None;
        }
    }

    /// The state folders in which marks must stay, since a change had no known end there.
    pub(crate) async fn in_doubt(&self) -> Vec<(String, String)> {
        let mut places = Vec::new();
        for slot in [&self.login, &self.root] {
            if slot.open.load(Ordering::Relaxed) > 0 {
                places.extend(slot.lease.lock().await.as_ref().map(|lease| lease.held.place()));
            }
        }
        places
    }
}

impl Held {
    /// One machine may go by several names.
    fn place(&self) -> (String, String) {
        (self.boot_id.clone(), self.state.clone())
    }
}

impl Lease {
    fn renewed(&self) -> MutexGuard<'_, Option<SystemTime>> {
        self.renewed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether the machine surely still is ours. A connection that was lost took the renewal with it.
    fn is_good(&self, mark: &ChangeMark, connection: &Arc<Connection>, ttl: Duration) -> bool {
        let age = self.renewed().and_then(|then| SystemTime::now().duration_since(then).ok());
        (&self.mark.run, self.mark.session) == (&mark.run, mark.session)
            && Weak::ptr_eq(&self.connection, &Arc::downgrade(connection))
            && age.is_some_and(|age| age < ttl / 2)
    }
}

/// Makes sure that the machine is ours: asks it where that is not known.
///
/// # Errors
///
/// `conflict` where another run holds it, or a newer session of this one.
pub(crate) async fn acquire(
    machine: &Arc<Machine>,
    who: Who,
    mark: &ChangeMark,
    ctx: &CallContext,
) -> Result<Held, CallError> {
    plain(&mark.run)?;
    let slot = machine.leases.slot(who);
    let mut lease = machine.wait(slot.lease.lock(), ctx, "the lease").await?;
    let connection = machine.connection(ctx).await?;
    let ttl = machine.ways.lease;
    if let Some(lease) = lease.as_ref().filter(|lease| lease.is_good(mark, &connection, ttl)) {
        return Ok(lease.held.clone());
    }
    let arguments = [mark.run.clone(), mark.session.to_string(), owner(mark), ttl.as_secs().to_string()];
    let what = "taking the lease";
    let mut over = [const { String::new() }; 3];
    let mut races = 0;
    let (renewed, answer) = loop {
        let renewed = SystemTime::now();
        let all = [&arguments[..], &over].concat();
        let mut answer = ask(machine, who, Lane::Change, || script(what, ACQUIRE, &all).or("acquire"), ctx).await?;
        // The worker knows only the usual case.
        if answer == ["S"] {
            answer = ask(machine, who, Lane::Change, || script(what, ACQUIRE, &all), ctx).await?;
        }
        let ["H", path, run, left, owner, session, expiry] = answer.iter().map(String::as_str).collect::<Vec<_>>()[..]
        else {
            break (renewed, answer);
        };
        // Whose it is, the machine says. Whether that is one of ours and over, it does not.
        let standing = session.parse().map_or(RunLiveness::Foreign, |session| ctx.runs.liveness(run, session));
        if standing != RunLiveness::Over || plain(run).is_err() || races == RACES {
            return Err(taken(machine, &standing, &[path, run, left, owner]));
        }
        races += 1;
        over = [run, session, expiry].map(str::to_owned);
    };
    let mut held = match answer.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["K", state, since] if state.starts_with('/') => Held {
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
        ["X", why] => return Err(CallError::Failed(format!("{what} on {}: {}", machine.name, shown(why)))),
        _ => return Err(garbled(machine)),
    };
    if let [run, session, _] = &over
        && let Ok(session) = session.parse()
    {
        ctx.progress.took_over(&machine.name, run, session);
    }
    held.boot_id = machine.boot_id(who, ctx).await?;
    let renewed = Arc::new(Mutex::new(Some(renewed)));
    let ctx = CallContext {
        cancel: CancellationToken::new(),
        read_only: false,
        progress: Arc::new(NoProgress),
        mark: None,
        jail: None,
        ..ctx.clone()
    };
    let renewal = Renewal {
        machine: Arc::downgrade(machine),
        connection: Arc::downgrade(&connection),
        who,
        arguments: [vec![held.state.clone()], arguments.to_vec()].concat(),
        renewed: renewed.clone(),
        ctx: ctx.clone(),
    };
    *lease = Some(Lease {
        held: held.clone(),
        mark: mark.clone(),
        connection: Arc::downgrade(&connection),
        renewed,
        ctx,
        _renewal: AbortOnDropHandle::new(tokio::spawn(renewal.run(ttl / 3))),
    });
    Ok(held)
}

/// Gives back what is held of a machine. Marks stay in the state folders `doubtful`, or in all if `keeps_all`.
pub(crate) async fn release(machine: &Arc<Machine>, doubtful: &[(String, String)], keeps_all: bool) {
    for who in [Who::Login, Who::Root] {
        let slot = machine.leases.slot(who);
        let Some(lease) = slot.lease.lock().await.take() else { continue };
        let keep = keeps_all || doubtful.contains(&lease.held.place());
        // A machine that was lost in the middle of a change is not waited for once more: the lease ends by itself.
        if keep && machine.live_connection().await.is_none() {
            continue;
        }
        let Lease { held, mark, ctx, .. } = lease;
        let ctx = CallContext { deadline: Instant::now() + SHORT, ..ctx };
        let keep = if keep { "keep" } else { "" };
        let arguments = [held.state, mark.run, mark.session.to_string(), keep.to_owned()];
        let item = || script("giving the lease back", RELEASE, &arguments).or("release");
        let given = ask(machine, who, Lane::Change, item, &ctx).await;
        if let Err(error) = given {
            tracing::warn!(machine = machine.name, %error, "the lease was not given back; it ends by itself");
        }
    }
}

/// Renews a lease while its connection lives.
struct Renewal {
    machine: Weak<Machine>,
    connection: Weak<Connection>,
    who: Who,
    arguments: Vec<String>,
    renewed: Arc<Mutex<Option<SystemTime>>>,
    ctx: CallContext,
}

impl Renewal {
    async fn run(self, every: Duration) {
        loop {
            tokio::time::sleep(every).await;
            let Some(machine) = self.machine.upgrade() else { return };
            let live = machine.live_connection().await;
            if !live.is_some_and(|live| Weak::ptr_eq(&Arc::downgrade(&live), &self.connection)) {
                return;
            }
            let now = SystemTime::now();
            let ctx = CallContext { deadline: Instant::now() + SHORT, ..self.ctx.clone() };
            // Not behind a change, which may take longer than the lease.
            let what = "renewing the lease";
            // Boxed: each machine has such a task, and it mostly sleeps.
            let answer =
                Box::pin(ask(&machine, self.who, Lane::ReadOp, || script(what, RENEW, &self.arguments), &ctx)).await;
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

fn script(what: &str, text: &'static str, arguments: &[String]) -> Item {
    Item::script(what, text, arguments.iter().map(|argument| argument.clone().into_bytes()).collect())
        .with(&[FOLDER, LEASE])
}

/// The fields of a script's answer.
pub(crate) async fn ask(
    machine: &Arc<Machine>,
    who: Who,
    lane: Lane,
    item: impl Fn() -> Item,
    ctx: &CallContext,
) -> Result<Vec<String>, CallError> {
    let answer = machine.script(who, lane, item, ctx, &[]).await?;
    let text = String::from_utf8_lossy(&answer);
    let fields = text.strip_suffix('\0').ok_or_else(|| garbled(machine))?;
    Ok(fields.split('\0').map(str::to_owned).collect())
}

fn garbled(machine: &Machine) -> CallError {
    CallError::Unreachable(format!("{} gave a garbled answer about its lease", machine.name))
}

fn taken(machine: &Machine, standing: &RunLiveness, [path, run, left, owner]: &[&str; 4]) -> CallError {
    let (path, run, owner) = (shown(path), shown(run), shown(owner));
    let minutes = left.parse::<u64>().map_or_else(|_| "some".to_owned(), |left| left.div_ceil(60).to_string());
    let name = &machine.name;
    let held = format!("{name} is held by the run {run} of {owner}");
    CallError::Conflict(match standing {
        RunLiveness::Running => {
            format!("{held}, which is still running on this computer: wait until it's done, or stop it with Ctrl-C")
        }
        RunLiveness::Unfinished => format!(
            "{held}, which was interrupted: `runbook next {run}` shows what's left to do, `runbook resume {run}` continues it, and `runbook \
             undo {run}` reverses what it did"
        ),
        // One that is over, too, where others are faster all the time.
        RunLiveness::Foreign | RunLiveness::Over => format!(
            "{held}, for {minutes} more minutes, or longer if it's still running: wait, or finish it on the computer that started it, with \
             `runbook resume {run}` or `runbook undo {run}`; if nobody can do that any more, remove {path} on {name}"
        ),
    })
}

/// What somebody else wrote, on one line and not too long.
fn shown(text: &str) -> String {
    tail(text.as_bytes()).chars().map(|c| if c.is_control() { ' ' } else { c }).take(LONGEST).collect()
}

fn owner(mark: &ChangeMark) -> String {
    let plain: String = mark.owner.chars().map(|c| if c.is_control() { ' ' } else { c }).take(LONGEST).collect();
    if plain.trim().is_empty() { "somebody".to_owned() } else { plain }
}

/// A run's name becomes a path and a word of shell text.
fn plain(run: &str) -> Result<(), CallError> {
    let plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
    if run.is_empty() || run.starts_with('.') || run.len() > LONGEST || !run.chars().all(plain) {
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
            assert!(plain(good).is_ok(), "{good}");
        }
        for bad in ["", ".", "..", ".a", "a/b", "a b", "a\nb", "a'b", "ä", &"x".repeat(200)] {
            assert!(matches!(plain(bad), Err(CallError::Invalid(_))), "{bad}");
        }
    }

    #[test]
    fn what_others_wrote_is_one_short_line() {
        assert_eq!(shown("a\u{1b}[31m\nb"), "a [31m b");
        assert!(shown(&"x".repeat(10_000)).len() <= LONGEST);
    }
}

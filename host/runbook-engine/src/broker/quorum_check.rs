//! Denies a change that would take down so many members of a quorum that the others lose their majority.
//!
//! Every change passes this check, so no step, plugin or command gets around it. It never blocks a repair: a change
//! that only starts a member, or works on one that is down already, takes nobody down. For any other change, the step
//! waits for its turn, locks all members, and only then checks their health. It keeps the turn until it has ended, and
//! the locks until the run has.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::join_all;
use runbook_language::plan::Quorum;
use runbook_model::call::{CallError, Change, Command, Exit, Level, SshWrite, Target, WriteOp};
use runbook_model::grant::NeedsReceipt;
use tokio::sync::OwnedMutexGuard;

use super::receipt_check::ReceiptCheck;
use crate::caller::{Caller, Mode, cancelled};
use crate::clock;
use crate::quorum::{Impact, QuorumState, services};
use crate::sync::lock;

/// The time that other members get to become healthy again, unless the runbook sets `within`.
const DEFAULT_WITHIN: Duration = Duration::from_secs(2 * 60);
/// The pause between two rounds of health checks.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// The time limit of one health check. A member that hangs isn't healthy.
const CHECK_TIMEOUT_MS: u32 = 30_000;
/// The maximum age of the members' backups that work on a lost quorum requires.
const MAX_BACKUP_AGE_MS: u64 = 24 * 60 * 60 * 1000;

/// A step's exclusive right to take down members of one quorum.
pub(super) struct QuorumTurn {
    of: Arc<QuorumState>,
    /// The members that the step has been allowed to take down so far.
    taken_down: Vec<String>,
    /// `None` in a plan, where steps run one at a time.
    _guard: Option<OwnedMutexGuard<()>>,
}

impl QuorumTurn {
    fn is_of(&self, state: &Arc<QuorumState>) -> bool {
        Arc::ptr_eq(&self.of, state)
    }
}

/// A member's health, according to the check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Health {
    Healthy,
    Unhealthy,
    /// The member's host doesn't answer.
    Dead,
    /// The check couldn't be run on the host.
    Unknown,
}

/// The health of all members of a quorum, just before one of them is changed.
struct QuorumHealth<'a> {
    quorum: &'a Quorum,
    /// The member to be changed.
    member: &'a str,
    health: BTreeMap<&'a str, Health>,
}

impl QuorumHealth<'_> {
    fn needed(&self) -> usize {
        self.quorum.hosts.len() / 2 + 1
    }

    fn healthy(&self) -> usize {
        self.health.values().filter(|health| **health == Health::Healthy).count()
    }

    /// Counts the healthy members other than the one to be changed.
    fn remaining(&self) -> usize {
        self.healthy() - usize::from(self.health.get(self.member) == Some(&Health::Healthy))
    }

    fn is_lost(&self) -> bool {
        self.healthy() < self.needed()
    }

    /// Describes the counts: "2 of 3 are healthy; without n1 1 is left, 2 are needed".
    fn describe(&self) -> String {
        let are = |number: usize| if number == 1 { "is" } else { "are" };
        let (healthy, all, left, needed) = (self.healthy(), self.quorum.hosts.len(), self.remaining(), self.needed());
        format!(
            "{healthy} of {all} {} healthy; without {} {left} {} left, {needed} {} needed",
            are(healthy),
            self.member,
            are(left),
            are(needed)
        )
    }
}

/// Checks the quorums for one change.
pub(super) struct QuorumCheck<'a> {
    pub(super) caller: &'a Caller,
    pub(super) receipts: ReceiptCheck<'a>,
    /// The turns that the step holds.
    pub(super) turns: &'a Mutex<Vec<QuorumTurn>>,
    /// The quorum that the step's `quorum_lost` names.
    pub(super) declared_lost: Option<&'a str>,
    /// True if the real run may not make this planned change.
    pub(super) is_uncertain: bool,
}

impl QuorumCheck<'_> {
    /// Denies a change that would take down one member too many. Waits for members that are on their way back.
    pub(super) async fn require(&self, target: &Target, change: &Change) -> Result<(), CallError> {
        if matches!(self.caller.mode(), Mode::Check(_)) {
            return Ok(());
        }

        for (state, member, impact) in self.caller.session().quorums().affected_by(target, change) {
            // A step that takes down several members is checked at each change, since any may be the one too many.
            let is_only_member = |turn: &QuorumTurn| turn.is_of(&state) && turn.taken_down == [member.as_str()];
            let is_allowed = impact == Impact::Starts || lock(self.turns).iter().any(is_only_member);

            if !is_allowed && !self.is_repair(&state, &member, impact).await? {
                self.take_turns(&member).await?;
                self.require_majority_without(&state, &member, impact).await?;
                state.set_seen_healthy(&member, false);
                if let Some(turn) = lock(self.turns).iter_mut().find(|turn| turn.is_of(&state))
                    && !turn.taken_down.contains(&member)
                {
                    turn.taken_down.push(member.clone());
                }
            }
            self.note_planned(&state, &member, impact, &change.op);
        }
        Ok(())
    }

    /// In a plan, tracks which members the planned changes certainly leave stopped.
    fn note_planned(&self, state: &QuorumState, member: &str, impact: Impact, op: &WriteOp) {
        match impact {
            _ if !self.caller.mode().is_plan() => {}
            Impact::Stops if !self.is_uncertain => state.set_planned_stopped(member, true),
            Impact::Stops => {}
            // Any other command or reboot may start the member again.
            _ if matches!(op, WriteOp::Ssh(_)) || impact == Impact::Starts => state.set_planned_stopped(member, false),
            _ => {}
        }
    }

    /// True if the member is down already. A repair takes no turn: members that start may wait for each other.
    async fn is_repair(&self, state: &QuorumState, member: &str, impact: Impact) -> Result<bool, CallError> {
        let quorum = &state.quorum;
        if self.declared_lost == Some(&quorum.name) {
            return Ok(false);
        }

        // Once the member is locked, no other controller counts on it.
        let is_down = match self.lock_and_check(state, member).await? {
            Health::Healthy | Health::Unknown => false,
            Health::Dead => true,
            Health::Unhealthy => match self.runs_its_services(state, member).await {
                Some(false) => true,
                _ if state.was_seen_healthy(member) => false,
                runs => {
                    let others = quorum.hosts.iter().filter(|host| *host != member);
                    let others = join_all(others.map(|host| self.health(state, host))).await;
                    // If no member passes the check, the check may be broken, or this may be the last running member.
                    let is_evidence =
                        others.contains(&Health::Healthy) || (runs.is_none() && impact != Impact::TakesMachine);
                    // The member is checked again, since an election may have ended meanwhile.
                    is_evidence && self.health(state, member).await != Health::Healthy
                }
            },
        };

        if is_down {
            self.caller.log(Level::Info, format!("quorum {}: {member} is down already", quorum.name)).await?;
        }
        Ok(is_down)
    }

    /// Takes the turns of all quorums of a host at once. Steps that took them as needed could deadlock.
    async fn take_turns(&self, member: &str) -> Result<(), CallError> {
        for state in self.caller.session().quorums().of_member(member) {
            if lock(self.turns).iter().any(|turn| turn.is_of(&state)) {
                continue;
            }
            let guard = if self.caller.mode().is_apply() { Some(self.wait_for_turn(&state).await?) } else { None };
            lock(self.turns).push(QuorumTurn { of: state, taken_down: Vec::new(), _guard: guard });
        }
        Ok(())
    }

    async fn wait_for_turn(&self, state: &QuorumState) -> Result<OwnedMutexGuard<()>, CallError> {
        tokio::select! {
            guard = state.wait_for_turn() => Ok(guard),
            () = tokio::time::sleep_until(self.caller.deadline().into()) => Err(CallError::TimedOut(format!(
                "another step has the turn of quorum {}, and the time of this one is over",
                state.quorum.name
            ))),
            () = self.caller.cancel().cancelled() => Err(cancelled()),
        }
    }

    /// Waits until the other members are a healthy majority. Denies the change if they aren't in time.
    async fn require_majority_without(
        &self,
        state: &QuorumState,
        member: &str,
        impact: Impact,
    ) -> Result<(), CallError> {
        let name = &state.quorum.name;
        let is_declared_lost = self.declared_lost == Some(name);
        let within = state.quorum.within_ms.map_or(DEFAULT_WITHIN, Duration::from_millis);
        let until = clock::now() + within.min(self.caller.deadline().saturating_duration_since(clock::now()));

        let health = loop {
            let health = self.health_of_all(state, member).await?;
            if health.remaining() >= health.needed() {
                return self.caller.log(Level::Info, format!("quorum {name}: {}", health.describe())).await;
            }
            // Members that all run and all fail the check are repaired with commands, such as a defragmentation.
            let all_fail = health.healthy() == 0 && health.health.get(member) == Some(&Health::Unhealthy);
            if all_fail && impact == Impact::Unknown && !is_declared_lost && !state.was_any_seen_healthy() {
                let message = format!("quorum {name}: no member is healthy, so commands run on one member at a time");
                return self.caller.log(Level::Warn, message).await;
            }
            // Waiting is pointless in a plan, and for a quorum that the step declares lost.
            if self.caller.mode().is_plan() || is_declared_lost || clock::now() + POLL_INTERVAL > until {
                break health;
            }

            let _wait = self.caller.begin_wait();
            tokio::select! {
                () = tokio::time::sleep(POLL_INTERVAL) => {}
                () = self.caller.cancel().cancelled() => return Err(cancelled()),
            }
        };

        let counts = health.describe();
        if !health.is_lost() {
            return Err(CallError::Denied(format!("quorum {name}: {counts}")));
        }
        if !is_declared_lost {
            return Err(CallError::Denied(format!(
                "quorum {name}: {counts}. It is lost: a step that brings it back says `quorum_lost = \"{name}\"`"
            )));
        }
        self.require_backups(&health).await
    }

    /// Requires a recent backup of the data of each member whose host answers.
    async fn require_backups(&self, health: &QuorumHealth<'_>) -> Result<(), CallError> {
        let quorum = health.quorum;
        let is_dead = |host: &&str| health.health.get(host) == Some(&Health::Dead);
        let (dead, alive): (Vec<&str>, Vec<&str>) = quorum.hosts.iter().map(String::as_str).partition(is_dead);

        for host in alive {
            let subject = Some(format!("{host}:{}", quorum.data.as_deref().unwrap_or_default()));
            let (kind, max_age_ms) = ("backup".to_owned(), Some(MAX_BACKUP_AGE_MS));
            self.receipts.require(Some(&NeedsReceipt { kind, subject, max_age_ms, off_host: false })).await?;
        }

        let except = if dead.is_empty() { String::new() } else { format!(", except {} (no answer)", dead.join(", ")) };
        let message = format!("quorum {} is lost, and there are copies of all members' data{except}", quorum.name);
        self.caller.log(Level::Warn, message).await
    }

    async fn health_of_all<'q>(&self, state: &'q QuorumState, member: &'q str) -> Result<QuorumHealth<'q>, CallError> {
        let quorum = &state.quorum;
        let check =
            async |host: &'q String| Ok::<_, CallError>((host.as_str(), self.lock_and_check(state, host).await?));
        let mut health: BTreeMap<_, _> =
            join_all(quorum.hosts.iter().map(check)).await.into_iter().collect::<Result<_, _>>()?;

        if let Mode::Plan(overlay) = self.caller.mode() {
            // An earlier step that works on an unhealthy member may repair it, and the quorum with it.
            let overlay = lock(overlay);
            let mut ailing: Vec<_> = health.iter_mut().filter(|(_, is)| **is != Health::Healthy).collect();
            ailing.retain(|(host, _)| !state.is_planned_stopped(host));
            if ailing.iter().any(|(host, _)| overlay.pending(&Target::Machine((**host).to_owned())).is_some()) {
                ailing.into_iter().for_each(|(_, health)| *health = Health::Healthy);
            }
        }
        Ok(QuorumHealth { quorum, member, health })
    }

    /// Locks a member, then checks its health. In the other order, another controller could take it down in between.
    async fn lock_and_check(&self, state: &QuorumState, host: &str) -> Result<Health, CallError> {
        if self.caller.mode().is_apply() {
            // The backend takes the lock that this write would need: the one for root. The write isn't sent.
            let as_root = WriteOp::Ssh(SshWrite::Reboot { timeout_ms: 0 });
            let context = self.caller.write_context(0, None, 0);
            match self.caller.adopt(&Target::Machine(host.to_owned()), &as_root, &context).await {
                Err(CallError::Unreachable(_)) => return Ok(Health::Dead),
                locked => locked?,
            }
        }
        Ok(self.health(state, host).await)
    }

    async fn health(&self, state: &QuorumState, host: &str) -> Health {
        if state.is_planned_stopped(host) {
            return Health::Unhealthy;
        }
        match self.exit_of(host, state.quorum.healthy.clone()).await {
            Ok(Exit::Code(0)) => {
                state.set_seen_healthy(host, true);
                Health::Healthy
            }
            // The shell uses these codes for a program that is missing or can't be run.
            Ok(Exit::Code(126 | 127)) => Health::Unknown,
            Ok(_) | Err(CallError::TimedOut(_)) => Health::Unhealthy,
            Err(CallError::Unreachable(_)) => Health::Dead,
            Err(_) => Health::Unknown,
        }
    }

    /// Asks systemd whether all of the quorum's services run on a member.
    ///
    /// Returns `None` if the quorum names no service, or systemd can't tell.
    async fn runs_its_services(&self, state: &QuorumState, host: &str) -> Option<bool> {
        if state.is_planned_stopped(host) {
            return Some(false);
        }

        let mut runs = None;
        for service in services(&state.quorum) {
            let argv = ["systemctl", "is-active", "--quiet", service].map(str::to_owned).to_vec();
            match self.exit_of(host, argv).await {
                Ok(Exit::Code(0)) => runs = Some(true),
                Ok(Exit::Code(3)) => return Some(false),
                _ => {}
            }
        }
        runs
    }

    async fn exit_of(&self, host: &str, argv: Vec<String>) -> Result<Exit, CallError> {
        let command = Command { privileged: true, timeout_ms: Some(CHECK_TIMEOUT_MS), argv, ..Command::default() };
        Ok(self.caller.inspect(0).read_only().command(&Target::Machine(host.to_owned()), command).await?.exit)
    }
}

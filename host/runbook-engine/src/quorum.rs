//! Quorums: no change takes down so many members that the others can't decide any more.
//!
//! The guard sits where every change passes, so no step, plugin or command gets past it. It never blocks a repair: a change that only starts a
//! member, or works on one that is down already, takes nobody away. For any other change, the step waits for its turn, locks all members, and
//! only then checks their health. It keeps the turn until it has ended, and the locks until the run has.

mod members;

pub(crate) use members::cordoned_node;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::join_all;
use runbook_language::plan::{Quorum, Runbook};
use runbook_model::call::{Answer, CallError, Command, Exit, Level, ReadOp, SshRead, SshWrite, Target, WriteOp};
use runbook_model::event::Event;
use runbook_model::grant::NeedsReceipt;
use runbook_traits::backend::CallContext;
use tokio::sync::{Mutex as Turn, OwnedMutexGuard};

use crate::broker::{Mode, StepBroker};
use crate::change::Passage;
use crate::clock;
use crate::shared::lock;
use members::Impact;

/// How long the others may take to be healthy again, where the runbook does not say.
const WITHIN: Duration = Duration::from_secs(2 * 60);
/// Between two looks at them.
const PAUSE: Duration = Duration::from_secs(5);
/// How long one look may take, in milliseconds: a member that hangs is not healthy.
const LOOK: u32 = 30_000;
/// How old the copies of the members' data may be, in milliseconds.
const COPY_AGE: u64 = 24 * 60 * 60 * 1000;

/// The quorums of a run.
#[derive(Default)]
pub struct Quorums(Mutex<Vec<Rule>>);

#[derive(Clone)]
struct Rule {
    quorum: Arc<Quorum>,
    turn: Arc<Turn<()>>,
    /// In a plan: the members that earlier steps would leave stopped.
    stopped: Arc<Mutex<BTreeSet<String>>>,
    /// The members that this run has seen healthy, and hasn't taken away since. If one of them fails the check, it may only be waiting for
    /// an election that the run has caused.
    counted_on: Arc<Mutex<BTreeSet<String>>>,
}

/// The turn of a quorum that a step has.
pub(crate) struct Held {
    quorum: Arc<Quorum>,
    /// The members that the step takes away; none so far where it only may.
    away: Vec<String>,
    _turn: Option<OwnedMutexGuard<()>>,
}

impl Held {
    fn is_of(&self, rule: &Rule) -> bool {
        Arc::ptr_eq(&self.quorum, &rule.quorum)
    }
}

impl Quorums {
    /// Takes those of a runbook, and of the runbooks that it includes.
    pub(crate) fn learn(&self, runbook: &Runbook) {
        let mut known = lock(&self.0);
        for quorum in runbook.with_includes().into_iter().flat_map(|runbook| &runbook.quorums) {
            if !known.iter().any(|rule| *rule.quorum == *quorum) {
                let (turn, stopped, counted_on) = Default::default();
                known.push(Rule { quorum: Arc::new(quorum.clone()), turn, stopped, counted_on });
            }
        }
    }

    /// Returns the quorums that a change concerns, each with the member and what happens to it.
    fn concerned(&self, passage: &Passage) -> Vec<(Rule, String, Impact)> {
        let of_rule = |rule: &Rule| {
            let (member, impact) = members::impact(&rule.quorum, &passage.target, &passage.change)?;
            Some((rule.clone(), member, impact))
        };
        lock(&self.0).iter().filter_map(of_rule).collect()
    }

    /// The quorums that a host has a part in, always in the same order.
    fn of_member(&self, host: &str) -> Vec<Rule> {
        let known = lock(&self.0);
        known.iter().filter(|rule| rule.quorum.hosts.iter().any(|member| member == host)).cloned().collect()
    }
}

/// A member's health, according to the check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Health {
    Healthy,
    Unhealthy,
    /// Its host doesn't answer.
    Dead,
    /// The check couldn't be run there.
    Unknown,
}

/// The health of all members, when one of them is to be changed.
struct Standing<'a> {
    quorum: &'a Quorum,
    member: &'a str,
    health: BTreeMap<&'a str, Health>,
}

impl Standing<'_> {
    fn needed(&self) -> usize {
        self.quorum.hosts.len() / 2 + 1
    }

    fn healthy(&self) -> usize {
        self.health.values().filter(|health| **health == Health::Healthy).count()
    }

    /// Healthy ones besides the one that leaves.
    fn left(&self) -> usize {
        self.healthy() - usize::from(self.health.get(self.member) == Some(&Health::Healthy))
    }

    fn is_lost(&self) -> bool {
        self.healthy() < self.needed()
    }

    /// "2 of 3 are healthy; without n1 1 is left, 2 are needed".
    fn words(&self) -> String {
        let are = |number: usize| if number == 1 { "is" } else { "are" };
        let (healthy, all, left, needed) = (self.healthy(), self.quorum.hosts.len(), self.left(), self.needed());
        format!(
            "{healthy} of {all} {} healthy; without {} {left} {} left, {needed} {} needed",
            are(healthy),
            self.member,
            are(left),
            are(needed)
        )
    }
}

impl StepBroker {
    /// Denies a change that would take down one member too many. Waits for others that are on their way back.
    pub(crate) async fn quorate(&self, passage: &Passage) -> Result<(), CallError> {
        if matches!(self.mode, Mode::Check(_)) {
            return Ok(());
        }
        for (rule, member, impact) in self.shared.quorums.concerned(passage) {
            // Where a step takes several members away, each of its changes may be the one too many.
            let is_known = lock(&self.turns).iter().any(|held| held.is_of(&rule) && held.away == [member.as_str()]);
            if impact != Impact::Starts && !is_known && !self.is_repair(&rule, &member, impact).await? {
                self.take_turns(&member).await?;
                self.others_stay(&rule, &member, impact).await?;
                lock(&rule.counted_on).remove(&member);
                if let Some(held) = lock(&self.turns).iter_mut().find(|held| held.is_of(&rule))
                    && !held.away.contains(&member)
                {
                    held.away.push(member.clone());
                }
            }
            self.note_planned(&rule, member, impact, &passage.change.op);
        }
        Ok(())
    }

    /// Remembers in a plan which members it certainly leaves stopped.
    fn note_planned(&self, rule: &Rule, member: String, impact: Impact, op: &WriteOp) {
        let mut stopped = lock(&rule.stopped);
        match impact {
            _ if !matches!(self.mode, Mode::Plan(_)) => {}
            Impact::Stops if !lock(&self.tally).perhaps => drop(stopped.insert(member)),
            Impact::Stops => {}
            // Any other command or reboot may start it again.
            _ if matches!(op, WriteOp::Ssh(_)) || impact == Impact::Starts => drop(stopped.remove(&member)),
            _ => {}
        }
    }

    /// True if the member is down already. Such a change needs no turn: members that start together may wait for each other.
    async fn is_repair(&self, rule: &Rule, member: &str, impact: Impact) -> Result<bool, CallError> {
        let quorum = &rule.quorum;
        if self.quorum_lost.as_ref() == Some(&quorum.name) {
            return Ok(false);
        }
        // From here on, no other controller counts on this member.
        let is_alive = self.lock_member(member).await?;
        let health = if is_alive { self.health(rule, member).await } else { Health::Dead };
        let is_down = match health {
            Health::Healthy | Health::Unknown => false,
            Health::Dead => true,
            Health::Unhealthy => match self.runs_its_services(rule, member).await {
                Some(false) => true,
                _ if lock(&rule.counted_on).contains(member) => false,
                runs => {
                    let others = quorum.hosts.iter().filter(|host| *host != member);
                    let others = join_all(others.map(|host| self.health(rule, host))).await;
                    // If no member passes the check, the check may be broken, or this may be the last member that runs.
                    let is_evidence =
                        others.contains(&Health::Healthy) || (runs.is_none() && impact != Impact::TakesMachine);
                    // An election may have ended meanwhile.
                    is_evidence && self.health(rule, member).await != Health::Healthy
                }
            },
        };
        if is_down {
            self.say(Level::Info, format!("quorum {}: {member} is down already", quorum.name)).await?;
        }
        Ok(is_down)
    }

    /// Takes the turns of all quorums that a host has a part in. Steps that took them one by one, as they need them, could wait for each other.
    async fn take_turns(&self, member: &str) -> Result<(), CallError> {
        for rule in self.shared.quorums.of_member(member) {
            if lock(&self.turns).iter().any(|held| held.is_of(&rule)) {
                continue;
            }
            let turn = match &self.mode {
                Mode::Apply => Some(self.turn(&rule).await?),
                Mode::Plan(_) | Mode::Check(_) => None,
            };
            lock(&self.turns).push(Held { quorum: rule.quorum, away: Vec::new(), _turn: turn });
        }
        Ok(())
    }

    async fn turn(&self, rule: &Rule) -> Result<OwnedMutexGuard<()>, CallError> {
        let deadline = tokio::time::Instant::from_std(self.deadline);
        tokio::select! {
            turn = Arc::clone(&rule.turn).lock_owned() => Ok(turn),
            () = tokio::time::sleep_until(deadline) => Err(CallError::TimedOut(format!(
                "another step has the turn of quorum {}, and the time of this one is over",
                rule.quorum.name
            ))),
            () = self.cancel.cancelled() => Err(CallError::Failed("the run was cancelled".to_owned())),
        }
    }

    async fn others_stay(&self, rule: &Rule, member: &str, impact: Impact) -> Result<(), CallError> {
        let (quorum, name) = (&rule.quorum, &rule.quorum.name);
        let is_declared_lost = self.quorum_lost.as_ref() == Some(name);
        let within = quorum.within_ms.map_or(WITHIN, Duration::from_millis);
        let until = clock::now() + within.min(self.deadline.saturating_duration_since(clock::now()));
        let standing = loop {
            let standing = self.standing(rule, member).await?;
            if standing.left() >= standing.needed() {
                return self.say(Level::Info, format!("quorum {name}: {}", standing.words())).await;
            }
            // Members that all run and all fail the check are repaired with commands, such as a defragmentation.
            let all_fail = standing.healthy() == 0 && standing.health.get(member) == Some(&Health::Unhealthy);
            if all_fail && impact == Impact::Unknown && !is_declared_lost && lock(&rule.counted_on).is_empty() {
                let message = format!("quorum {name}: no member is healthy, so commands run on one member at a time");
                return self.say(Level::Warn, message).await;
            }
            // One that is lost does not come back by waiting for it, where a step says that it is.
            if matches!(self.mode, Mode::Plan(_)) || is_declared_lost || clock::now() + PAUSE > until {
                break standing;
            }
            let _wait = self.world.waiting();
            tokio::select! {
                () = tokio::time::sleep(PAUSE) => {}
                () = self.cancel.cancelled() => return Err(CallError::Failed("the run was cancelled".to_owned())),
            }
        };

        let words = standing.words();
        if !standing.is_lost() {
            return Err(CallError::Denied(format!("quorum {name}: {words}")));
        }
        if !is_declared_lost {
            return Err(CallError::Denied(format!(
                "quorum {name}: {words}. It is lost: a step that brings it back says `quorum_lost = \"{name}\"`"
            )));
        }
        self.has_copies(&standing).await
    }

    /// Requires a recent backup of the data of each member whose host answers.
    async fn has_copies(&self, standing: &Standing<'_>) -> Result<(), CallError> {
        let quorum = standing.quorum;
        let is_dead = |host: &&str| standing.health.get(host) == Some(&Health::Dead);
        let (dead, alive): (Vec<&str>, Vec<&str>) = quorum.hosts.iter().map(String::as_str).partition(is_dead);
        for host in alive {
            let subject = Some(format!("{host}:{}", quorum.data.as_deref().unwrap_or_default()));
            let copy = NeedsReceipt { kind: "backup".to_owned(), subject, max_age_ms: Some(COPY_AGE), off_host: false };
            self.has_receipts(Some(&copy)).await?;
        }
        let except = if dead.is_empty() { String::new() } else { format!(", except {} (no answer)", dead.join(", ")) };
        let message = format!("quorum {} is lost, and there are copies of all members' data{except}", quorum.name);
        self.say(Level::Warn, message).await
    }

    /// Locks all members, and then checks their health. In the other order, another controller could take one down in between.
    async fn standing<'a>(&self, rule: &'a Rule, member: &'a str) -> Result<Standing<'a>, CallError> {
        let quorum = rule.quorum.as_ref();
        let read = async |host: &'a String| {
            let health = if self.lock_member(host).await? { self.health(rule, host).await } else { Health::Dead };
            Ok::<_, CallError>((host.as_str(), health))
        };
        let health = join_all(quorum.hosts.iter().map(read)).await.into_iter().collect::<Result<_, _>>()?;
        let mut standing = Standing { quorum, member, health };
        if let Mode::Plan(overlay) = &self.mode {
            // An earlier step that works on an unhealthy member may repair it, and the quorum with it.
            let (overlay, stopped) = (lock(overlay), lock(&rule.stopped));
            let mut ailing: Vec<_> = standing.health.iter_mut().filter(|(_, is)| **is != Health::Healthy).collect();
            ailing.retain(|(host, _)| !stopped.contains(**host));
            if ailing.iter().any(|(host, _)| overlay.pending(&Target::Machine((**host).to_owned())).is_some()) {
                ailing.into_iter().for_each(|(_, health)| *health = Health::Healthy);
            }
        }
        Ok(standing)
    }

    /// Takes the lock of a member's host. Returns false if the host doesn't answer.
    async fn lock_member(&self, host: &str) -> Result<bool, CallError> {
        if !matches!(self.mode, Mode::Apply) {
            return Ok(true);
        }
        let as_root = WriteOp::Ssh(SshWrite::Reboot { timeout_ms: 0 });
        let context = self.context(None, 0, Some(0));
        match self.shared.backend.adopt(&Target::Machine(host.to_owned()), &as_root, &context).await {
            Ok(()) => Ok(true),
            Err(CallError::Unreachable(_)) => Ok(false),
            Err(error) => Err(self.shared.redactor.error(error)),
        }
    }

    async fn health(&self, rule: &Rule, host: &str) -> Health {
        if lock(&rule.stopped).contains(host) {
            return Health::Unhealthy;
        }
        match self.exit_of(host, rule.quorum.healthy.clone()).await {
            Ok(Exit::Code(0)) => {
                lock(&rule.counted_on).insert(host.to_owned());
                Health::Healthy
            }
            // The shell's codes for a program that is missing or can't be run.
            Ok(Exit::Code(126 | 127)) => Health::Unknown,
            Ok(_) | Err(CallError::TimedOut(_)) => Health::Unhealthy,
            Err(CallError::Unreachable(_)) => Health::Dead,
            Err(_) => Health::Unknown,
        }
    }

    /// Asks systemd whether all services that the quorum names run on a member. Returns `None` if it names none, or systemd can't tell.
    async fn runs_its_services(&self, rule: &Rule, host: &str) -> Option<bool> {
        if lock(&rule.stopped).contains(host) {
            return Some(false);
        }
        let mut runs = None;
        for service in members::services(&rule.quorum) {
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
        let commands = vec![Command { privileged: true, timeout_ms: Some(LOOK), argv, ..Command::default() }];
        let context = CallContext { read_only: true, ..self.context(None, 0, None) };
        let read = ReadOp::Ssh(SshRead::Observe { commands });
        match self.world.read(&Target::Machine(host.to_owned()), &read, &context).await? {
            Answer::Outputs(mut outputs) if outputs.len() == 1 => Ok(outputs.remove(0).exit),
            _ => Err(CallError::Failed(format!("{host}: an answer of another kind"))),
        }
    }

    pub(crate) async fn say(&self, level: Level, message: String) -> Result<(), CallError> {
        self.note(Event::Log { instance: self.instance.clone(), level, message }, false).await.map(drop)
    }
}

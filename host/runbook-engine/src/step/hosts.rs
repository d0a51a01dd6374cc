//! The hosts of a step: the machines of each role, the instances that they make, and how many of those run at once.

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use runbook_language::expr::{self, Needs};
use runbook_language::plan::{On, OnUnreachable, RoleOn, StepOnFailure};
use runbook_model::event::StepOutcome;
use runbook_model::manifest::{Action, Arity};

use crate::attempt::{Finished, may_change};
use crate::clock;
use crate::journal::JournalError;
use crate::run::Engine;
use crate::scope::Trouble;
use crate::shared::lock;
use crate::step::{Spot, Used, at_all};

/// Names of the machines, by role of the action.
pub(crate) type Roles = Vec<(String, Vec<String>)>;

/// The host that an instance is for, where the step fans out, and its machines.
pub(crate) type Member = (Option<String>, Roles);

impl Engine {
    /// The hosts run beside each other; the first that fails lets the others finish and keeps new ones from starting.
    pub(super) async fn fan_out<'run>(
        &'run self,
        spot: Spot<'_, 'run>,
        used: Used<'run>,
        members: Vec<Member>,
    ) -> Result<StepOutcome, JournalError> {
        let at_once = spot.step.serial.map_or(self.options.hosts_at_once, |n| n as usize).max(1);
        let needs = expr::needs_facts(spot.step);
        let mut waiting = members.into_iter();
        let mut running = FuturesUnordered::new();
        let (mut worst, mut stopped) = (StepOutcome::Skipped, false);
        loop {
            while running.len() < at_once && !stopped && !self.shared.cancel.is_cancelled() {
                let Some((host, roles)) = waiting.next() else { break };
                running.push(async move {
                    let started = clock::now();
                    let known = self.learn(spot, needs, host_of(host.as_deref(), &roles).as_deref()).await;
                    let finished = match known.map(|()| self.task(spot, used, host.as_deref(), roles)) {
                        Ok(Ok(task)) => {
                            let finished = self.one(&task, spot).await?;
                            self.answered(spot, finished).await?
                        }
                        Ok(Err(trouble)) => match self.login_fails(spot, used, host.as_deref(), &trouble).await {
                            Some(finished) => self.answered(spot, finished).await?,
                            None => self.in_trouble(trouble, spot),
                        },
                        Err(finished) => self.answered(spot, finished).await?,
                    };
                    Ok::<_, JournalError>((host, finished, started))
                });
            }
            let Some(result) = running.next().await else { break };
            let (host, mut finished, started) = result?;
            lock(spot.later).append(&mut finished.later);
            let outcome = self.ended(spot, host.as_deref(), finished, started).await?;
            worst = worst.max(outcome);
            stopped |= !outcome.is_ok() && spot.step.on_failure == StepOnFailure::Stop && spot.overlay.is_none();
        }
        for (host, _) in waiting {
            let finished = if self.shared.cancel.is_cancelled() {
                Finished::without_outputs(StepOutcome::Cancelled, "the run was cancelled")
            } else {
                Finished::without_outputs(StepOutcome::Skipped, "another host did not end well")
            };
            worst = worst.max(self.ended(spot, host.as_deref(), finished, clock::now()).await?);
        }
        Ok(worst)
    }

    /// In a plan, logs in to the host of a step that will certainly run, but whose inputs aren't known yet.
    async fn login_fails(
        &self,
        spot: Spot<'_, '_>,
        used: Used<'_>,
        host: Option<&str>,
        trouble: &Trouble,
    ) -> Option<Finished> {
        let Spot { level, step, item, .. } = spot;
        let will_run = matches!(trouble, Trouble::Unknown(_))
            && step.on_unreachable == OnUnreachable::Stop
            && may_change(used.action, &step.with)
            && at_all(spot).and_then(|()| level.condition(step, host, item)).is_ok();
        if will_run { self.learn(spot, Needs::System, host).await.err() } else { None }
    }

    /// Asks all hosts of a step for what it needs to know of them. Those that do not answer, it meets again.
    pub(super) async fn learn_all(&self, spot: Spot<'_, '_>, members: &[Member]) {
        let needs = expr::needs_facts(spot.step);
        let all = members.iter().map(|(host, roles)| host_of(host.as_deref(), roles));
        let learning = all.map(|host| async move { self.learn(spot, needs, host.as_deref()).await });
        futures::future::join_all(learning).await;
    }
}

/// What an expression means by `host`: the one that the instance is for, else the only machine.
pub(super) fn host_of(host: Option<&str>, roles: &Roles) -> Option<String> {
    let mut machines = roles.iter().flat_map(|(_, hosts)| hosts);
    let only = machines.next().filter(|_| machines.next().is_none());
    host.or(only.map(String::as_str)).map(str::to_owned)
}

/// The instances of a step that are looked at together with one for this host: its own, or the only one.
pub(crate) fn members_with(spot: Spot<'_, '_>, action: &Action, host: Option<&str>) -> Result<Vec<Member>, Trouble> {
    let mut own = None;
    if let (Some(RoleOn { role, on: On::Static(hosts), .. }), Some(host)) = (spot.step.fan_out(), host)
        && hosts.len() > 1
    {
        if !hosts.iter().any(|known| known == host) {
            return Ok(Vec::new());
        }
        own = Some((role.as_str(), host));
    }
    let members = members(action, roles(spot, action, own)?);
    let only = members.len() == 1;
    Ok(members.into_iter().filter(|(of, _)| only || of.as_deref() == host).collect())
}

/// The machines of each role of the action; of the role in `own` that one alone, since there may be very many.
pub(super) fn roles(spot: Spot<'_, '_>, action: &Action, own: Option<(&str, &str)>) -> Result<Roles, Trouble> {
    let mut roles = Vec::new();
    for role in &action.roles {
        let hosts = match spot.step.role(&role.name) {
            None => Vec::new(),
            Some(_) if own.is_some_and(|(name, _)| name == role.name) => own.iter().map(|(_, h)| (*h).into()).collect(),
            Some(On::Static(hosts)) => hosts.clone(),
            Some(On::Expression { expr, among }) => spot.level.hosts(expr, among, spot.item)?,
        };
        roles.push((role.name.clone(), hosts));
    }
    Ok(roles)
}

/// One instance for each host of the role that fans out; the other roles are the same for all.
pub(super) fn members(action: &Action, roles: Roles) -> Vec<Member> {
    let each = action
        .roles
        .iter()
        .find(|role| role.arity == Arity::Each && roles.iter().any(|(n, h)| *n == role.name && !h.is_empty()));
    let Some(each) = each else { return vec![(None, roles)] };
    let hosts = roles.iter().find(|(name, _)| *name == each.name).map(|(_, hosts)| hosts.clone()).unwrap_or_default();
    hosts
        .into_iter()
        .map(|host| {
            let roles = roles
                .iter()
                .map(|(name, hosts)| {
                    (name.clone(), if *name == each.name { vec![host.clone()] } else { hosts.clone() })
                })
                .collect();
            (Some(host), roles)
        })
        .collect()
}

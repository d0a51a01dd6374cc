//! Works out the instances of a step from its hosts, and runs them side by side.

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use runbook_language::expr::{self, Needs};
use runbook_language::plan::{On, OnUnreachable, RoleOn, StepOnFailure};
use runbook_model::event::StepOutcome;
use runbook_model::manifest::{Action, Arity};

use super::{StepRef, StepRunner, UsedAction};
use crate::attempt::{InstanceResult, may_change};
use crate::broker::Roles;
use crate::clock;
use crate::journal::JournalError;
use crate::scope::NotRun;
use crate::sync::lock;

/// The machines of one step instance.
#[derive(Clone)]
pub(super) struct Placement {
    /// The host that the instance is for, if the step has one instance per host.
    pub(super) host: Option<String>,
    pub(super) roles: Roles,
}

impl Placement {
    /// Returns the machine that expressions call `host`: the instance's own, or else the step's only one.
    pub(super) fn scope_host(&self) -> Option<&str> {
        let mut machines = self.roles.iter().flat_map(|(_, hosts)| hosts);
        let only = machines.next().filter(|_| machines.next().is_none());
        self.host.as_ref().or(only).map(String::as_str)
    }
}

impl<'run> StepRunner<'run> {
    /// Runs the instances side by side. After a failure, running ones finish and no new one starts.
    pub(super) async fn fan_out(
        &'run self,
        at: StepRef<'_, 'run>,
        used: UsedAction<'run>,
        placements: Vec<Placement>,
    ) -> Result<StepOutcome, JournalError> {
        let session = self.services.session;
        let at_once = at.step.serial.map_or(self.services.options.hosts_at_once, |n| n as usize).max(1);
        let needs = expr::needs_facts(at.step);
        let mut queued = placements.into_iter();
        let mut running = FuturesUnordered::new();
        let (mut worst, mut is_stopped) = (StepOutcome::Skipped, false);

        loop {
            while running.len() < at_once && !is_stopped && !session.is_cancelled() {
                let Some(on) = queued.next() else { break };
                running.push(async move {
                    let (host, started) = (on.host.clone(), clock::now());
                    Ok::<_, JournalError>((host, self.run_on(at, used, on, needs).await?, started))
                });
            }
            let Some(ended) = running.next().await else { break };
            let (host, mut result, started) = ended?;

            lock(at.waiting).append(&mut result.waiting);
            let outcome = self.finish(at, host.as_deref(), result, started).await?;
            worst = worst.max(outcome);
            is_stopped |= !outcome.is_ok() && at.step.on_failure == StepOnFailure::Stop && !self.is_plan();
        }

        for on in queued {
            let result = if session.is_cancelled() {
                InstanceResult::without_outputs(StepOutcome::Cancelled, "the run was cancelled")
            } else {
                InstanceResult::skipped("another host did not succeed")
            };
            worst = worst.max(self.finish(at, on.host.as_deref(), result, clock::now()).await?);
        }
        Ok(worst)
    }

    /// Gathers the facts that an instance needs, evaluates its inputs, and runs it.
    async fn run_on(
        &'run self,
        at: StepRef<'_, 'run>,
        used: UsedAction<'run>,
        on: Placement,
        needs: Needs,
    ) -> Result<InstanceResult, JournalError> {
        let host = on.host.clone();
        let gathered = self.gather_facts(at, needs, on.scope_host()).await;
        let result = match gathered.map(|()| self.prepare(at, used, on)) {
            Ok(Ok(task)) => self.run_instance(at, &task).await?,
            Ok(Err(reason)) => match self.login_failure(at, used, host.as_deref(), &reason).await {
                Some(result) => result,
                None => return Ok(self.not_run(at, reason)),
            },
            Err(result) => result,
        };
        self.accept_failure(at, result).await
    }

    /// In a plan, logs in to the host of a step that will certainly run, but whose inputs aren't known yet.
    async fn login_failure(
        &self,
        at: StepRef<'_, '_>,
        used: UsedAction<'_>,
        host: Option<&str>,
        reason: &NotRun,
    ) -> Option<InstanceResult> {
        let StepRef { level, step, item, .. } = at;
        let will_run = matches!(reason, NotRun::Unknown(_))
            && step.on_unreachable == OnUnreachable::Stop
            && may_change(used.action, &step.with)
            && level.check_conditions(step, host, item).is_ok();
        if will_run { self.gather_facts(at, Needs::System, host).await.err() } else { None }
    }
}

/// Returns the placements of all instances of a step.
pub(super) fn placements(at: StepRef<'_, '_>, action: &Action) -> Result<Vec<Placement>, NotRun> {
    Ok(split_by_host(action, roles(at, action, None)?))
}

/// Returns the placement of the step's instance for `host`, or that of its only instance.
pub(super) fn placements_for(
    at: StepRef<'_, '_>,
    action: &Action,
    host: Option<&str>,
) -> Result<Vec<Placement>, NotRun> {
    let mut only = None;
    if let (Some(RoleOn { role, on: On::Static(hosts), .. }), Some(host)) = (at.step.fan_out(), host)
        && hosts.len() > 1
    {
        if !hosts.iter().any(|known| known == host) {
            return Ok(Vec::new());
        }
        only = Some((role.as_str(), host));
    }

    let mut placements = split_by_host(action, roles(at, action, only)?);
    if placements.len() > 1 {
        placements.retain(|on| on.host.as_deref() == host);
    }
    Ok(placements)
}

/// Returns the machines of each role. `only` limits one role to one host, which saves copying a very long list.
fn roles(at: StepRef<'_, '_>, action: &Action, only: Option<(&str, &str)>) -> Result<Roles, NotRun> {
    let mut roles = Vec::new();
    for role in &action.roles {
        let hosts = match (at.step.role(&role.name), only) {
            (None, _) => Vec::new(),
            (Some(_), Some((name, host))) if name == role.name => vec![host.to_owned()],
            (Some(On::Static(hosts)), _) => hosts.clone(),
            (Some(On::Expression { expr, among }), _) => at.level.hosts(expr, among, at.item)?,
        };
        roles.push((role.name.clone(), hosts));
    }
    Ok(roles)
}

/// Makes one placement for each host of the role that fans out. The other roles are the same in all of them.
fn split_by_host(action: &Action, mut roles: Roles) -> Vec<Placement> {
    let fans_out = |index: &usize| action.roles[*index].arity == Arity::Each && !roles[*index].1.is_empty();
    let Some(index) = (0..roles.len()).find(fans_out) else { return vec![Placement { host: None, roles }] };

    let hosts = std::mem::take(&mut roles[index].1);
    let place = |host: String| {
        let mut roles = roles.clone();
        roles[index].1.push(host.clone());
        Placement { host: Some(host), roles }
    };
    hosts.into_iter().map(place).collect()
}

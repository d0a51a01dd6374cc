//! Works out the instances of a step from its hosts, and runs them side by side.

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use runbook_language::expr::{self, Needs};
use runbook_language::plan::{On, OnUnreachable, RoleOn, StepOnFailure, Uses};
use runbook_model::event::StepOutcome;
use runbook_model::manifest::{Action, Arity};

use super::require::run_without_action;
use super::{StepRef, StepRunner, Tally, UsedAction};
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

    /// Returns the result of the instance if one of its machines is dropped.
    pub(super) fn dropped_result(&self, at: StepRef<'_, '_>) -> Option<InstanceResult> {
        if at.level.dropped().is_empty() {
            return None;
        }
        let reason_of = |host: &String| at.level.drop_reason(at.step, Some(host), at.item);
        if let Some(reason) = self.host.as_ref().and_then(reason_of) {
            return Some(InstanceResult::skipped(reason));
        }

        let mut machines = self.roles.iter().flat_map(|(_, hosts)| hosts);
        let (host, reason) = machines.clone().find_map(|host| Some((host, reason_of(host)?)))?;
        Some(if machines.all(|host| reason_of(host).is_some()) {
            InstanceResult::skipped(reason)
        } else {
            // The other machines need this step, and it can't do its work without that one.
            InstanceResult::without_outputs(StepOutcome::Failed, format!("it needs {host}, which was {reason}"))
        })
    }
}

impl<'run> StepRunner<'run> {
    /// Runs the instances side by side. After a failure, running ones finish and no new one starts.
    pub(super) async fn fan_out(
        &'run self,
        at: StepRef<'_, 'run>,
        used: UsedAction<'run>,
        placements: Vec<Placement>,
    ) -> Result<Tally, JournalError> {
        let session = self.services.session;
        let at_once = at.step.serial.map_or(self.services.options.hosts_at_once, |n| n as usize).max(1);
        let needs = expr::needs_facts(at.step);
        let mut queued = placements.into_iter();
        let mut running = FuturesUnordered::new();
        let stops_at_failure = matches!(at.step.on_failure, StepOnFailure::Stop | StepOnFailure::Drop);
        let (mut tally, mut is_stopped) = (Tally::EMPTY, false);

        loop {
            while running.len() < at_once && !is_stopped && !session.is_cancelled() {
                let Some(on) = queued.next() else { break };
                running.push(async move {
                    let started = clock::now();
                    let result = self.run_on(at, used, &on, needs).await?;
                    Ok::<_, JournalError>((on, result, started))
                });
            }
            let Some(ended) = running.next().await else { break };
            let (on, mut result, started) = ended?;

            lock(at.waiting).append(&mut result.waiting);
            tally.add(self.finish_and_tally(at, Some(&on), result, started).await?);
            is_stopped = tally.has_stopping_failure && stops_at_failure && !self.is_plan();
        }

        for on in queued {
            let result = if session.is_cancelled() {
                InstanceResult::without_outputs(StepOutcome::Cancelled, "the run was cancelled")
            } else {
                InstanceResult::skipped("another host did not succeed")
            };
            tally.add(self.finish_and_tally(at, Some(&on), result, clock::now()).await?);
        }
        Ok(tally)
    }

    /// Gathers the facts that an instance needs, evaluates its inputs, and runs it.
    async fn run_on(
        &'run self,
        at: StepRef<'_, 'run>,
        used: UsedAction<'run>,
        on: &Placement,
        needs: Needs,
    ) -> Result<InstanceResult, JournalError> {
        if let Some(result) = on.dropped_result(at) {
            return Ok(result);
        }
        if let Err(result) = self.gather_facts(at, needs, on.scope_host()).await {
            return self.accept_failure(at, result).await;
        }

        let ran = match &at.step.uses {
            Uses::None => run_without_action(at, on),
            _ => match self.prepare(at, used, on.clone()) {
                Ok(task) => Ok(self.run_instance(at, &task).await?),
                Err(reason) => self.login_failure(at, used, on.host.as_deref(), &reason).await.ok_or(reason),
            },
        };
        match ran {
            Ok(result) => self.accept_failure(at, result).await,
            Err(unmet @ NotRun::Unmet(_)) => self.accept_failure(at, self.not_run(at, unmet)).await,
            Err(reason) => Ok(self.not_run(at, reason)),
        }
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

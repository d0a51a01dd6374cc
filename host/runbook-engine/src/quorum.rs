//! Quorums: of the hosts that decide together, so many stay that they still can.
//!
//! Checked where every change passes, so that no step, plugin or command walks past it. A step that takes a member away has its turn until it
//! has ended: another one looks at the members after that.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::join_all;
use runbook_model::call::{Act, CallError, Change, Command, KubeAct, Level, ObjectRef, SshAct, Target};
use runbook_model::event::Event;
use runbook_model::facet::Facet;
use runbook_model::plan::{NeedsReceipt, Quorum, Runbook};
use serde_json::Value;
use tokio::sync::{Mutex as Turn, OwnedMutexGuard};

use crate::broker::{Broker, Mode};
use crate::change::Passage;
use crate::clock;
use crate::shared::lock;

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
                known.push(Rule { quorum: Arc::new(quorum.clone()), turn: Arc::default() });
            }
        }
    }

    /// The quorums that a change takes a member of away, with the member.
    fn concerned(&self, target: &Target, change: &Change) -> Vec<(Rule, String)> {
        let known = lock(&self.0);
        let leaving = |rule: &Rule| leaves(&rule.quorum, target, change).map(|member| (rule.clone(), member));
        known.iter().filter_map(leaving).collect()
    }

    /// The quorums that a host has a part in, always in the same order.
    fn of_member(&self, host: &str) -> Vec<Rule> {
        let known = lock(&self.0);
        known.iter().filter(|rule| rule.quorum.hosts.iter().any(|member| member == host)).cloned().collect()
    }
}

/// The member that a change takes away.
fn leaves(quorum: &Quorum, target: &Target, change: &Change) -> Option<String> {
    if quorum.hosts.len() < 2 {
        return None;
    }
    match (target, &change.act) {
        (Target::Cluster(_), Act::Kube(act)) => leaving_node(act).filter(|node| quorum.hosts.contains(node)),
        (Target::Machine(name), act) if quorum.hosts.contains(name) => {
            let mut altered: Vec<Facet> =
                change.effect.alters.iter().map(|part| Facet::part(target, part.as_str())).collect();
            let all = match act {
                Act::Ssh(SshAct::Reboot { .. }) => true,
                Act::Ssh(SshAct::Run { .. } | SshAct::Confirm { .. }) => altered.is_empty(),
                Act::Ssh(SshAct::Http { .. }) | Act::Kube(_) => false,
                Act::Files(act) => {
                    altered.push(Facet::path(target, &act.path));
                    false
                }
            };
            let of_member = |part: &String| altered.iter().any(|facet| facet.overlaps(&Facet::part(target, part)));
            (all || quorum.alters.iter().any(of_member)).then(|| name.clone())
        }
        _ => None,
    }
}

/// The node that is cordoned or removed, which has the name of its host. One that is uncordoned comes back.
fn leaving_node(act: &KubeAct) -> Option<String> {
    let object = match act {
        KubeAct::Delete { object, .. } => object.clone(),
        KubeAct::Patch { object, patch, .. } if cordons(patch) => object.clone(),
        KubeAct::Apply { manifest, .. } if cordons(manifest) => ObjectRef::of(manifest).ok()?,
        _ => return None,
    };
    (object.kind.kind == "Node" && object.kind.group.is_empty()).then_some(object.name)
}

/// Whether a manifest or a patch of any type keeps new pods from a node.
fn cordons(wanted: &Value) -> bool {
    let is_one = |change: &Value| change["path"] == "/spec/unschedulable" && change["value"] == true;
    wanted["spec"]["unschedulable"] == true || wanted.as_array().is_some_and(|changes| changes.iter().any(is_one))
}

/// How the members stand.
struct Standing<'a> {
    quorum: &'a Quorum,
    member: &'a str,
    healthy: Vec<&'a String>,
}

impl Standing<'_> {
    fn needed(&self) -> usize {
        self.quorum.hosts.len() / 2 + 1
    }

    /// Healthy ones besides the one that leaves.
    fn left(&self) -> usize {
        self.healthy.iter().filter(|host| **host != self.member).count()
    }

    fn is_lost(&self) -> bool {
        self.healthy.len() < self.needed()
    }

    /// "2 of 3 are healthy; without n1 1 is left, 2 are needed".
    fn words(&self) -> String {
        let are = |number: usize| if number == 1 { "is" } else { "are" };
        let (healthy, all, left, needed) = (self.healthy.len(), self.quorum.hosts.len(), self.left(), self.needed());
        format!(
            "{healthy} of {all} {} healthy; without {} {left} {} left, {needed} {} needed",
            are(healthy),
            self.member,
            are(left),
            are(needed)
        )
    }
}

impl Broker {
    /// Whether enough members of each quorum stay where a change takes one away. Waits for others that are on their way back.
    pub(crate) async fn quorate(&self, passage: &Passage) -> Result<(), CallError> {
        if matches!(self.mode, Mode::Check(_)) {
            return Ok(());
        }
        for (rule, member) in self.shared.quorums.concerned(&passage.target, &passage.change) {
            // Where a step takes several members away, each of its changes may be the one too many.
            let is_known = |held: &Held| held.is_of(&rule) && held.away == [member.as_str()];
            if lock(&self.turns).iter().any(is_known) {
                continue;
            }
            self.take_turns(&member).await?;
            self.others_stay(&rule.quorum, &member).await?;
            if let Some(held) = lock(&self.turns).iter_mut().find(|held| held.is_of(&rule))
                && !held.away.contains(&member)
            {
                held.away.push(member);
            }
        }
        Ok(())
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

    async fn others_stay(&self, quorum: &Quorum, member: &str) -> Result<(), CallError> {
        let is_plan = matches!(self.mode, Mode::Plan(_));
        if is_plan && self.is_to_change(quorum) {
            return Ok(());
        }
        let within = quorum.within_ms.map_or(WITHIN, Duration::from_millis);
        let until = clock::now() + within.min(self.deadline.saturating_duration_since(clock::now()));
        let standing = loop {
            let standing = self.standing(quorum, member).await;
            if standing.left() >= standing.needed() {
                self.lease_members(&standing).await?;
                self.say(Level::Info, format!("quorum {}: {}", quorum.name, standing.words())).await?;
                return Ok(());
            }
            // One that is lost does not come back by waiting for it, where a step says that it is.
            if is_plan || self.quorum_lost.as_ref() == Some(&quorum.name) || clock::now() + PAUSE > until {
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
            return Err(CallError::Denied(format!("quorum {}: {words}", quorum.name)));
        }
        if self.quorum_lost.as_ref() != Some(&quorum.name) {
            return Err(CallError::Denied(format!(
                "quorum {}: {words}. It is lost: a step that brings it back says `quorum_lost = \"{}\"`",
                quorum.name, quorum.name
            )));
        }
        for host in &quorum.hosts {
            let data = quorum.data.as_deref().unwrap_or_default();
            let subject = Some(format!("{host}:{data}"));
            let copy = NeedsReceipt { kind: "backup".to_owned(), subject, max_age_ms: Some(COPY_AGE), off_host: false };
            self.has_receipts(Some(&copy)).await?;
        }
        self.lease_members(&standing).await?;
        self.say(Level::Warn, format!("quorum {} is lost, and there are copies of all members' data", quorum.name))
            .await
    }

    /// Whether an earlier step changes members: how they stand then, a plan cannot know.
    fn is_to_change(&self, quorum: &Quorum) -> bool {
        let Mode::Plan(overlay) = &self.mode else { return false };
        let overlay = lock(overlay);
        quorum.hosts.iter().any(|host| overlay.pending(&Target::Machine(host.clone())).is_some())
    }

    async fn standing<'a>(&self, quorum: &'a Quorum, member: &'a str) -> Standing<'a> {
        let command =
            Command { privileged: true, timeout_ms: Some(LOOK), argv: quorum.healthy.clone(), ..Command::default() };
        let looks = quorum.hosts.iter().map(|host| {
            let command = &command;
            async move { self.seen(&Target::Machine(host.clone()), command).await.is_ok() }
        });
        let healthy = join_all(looks).await;
        let healthy = quorum.hosts.iter().zip(healthy).filter(|(_, is)| *is).map(|(host, _)| host).collect();
        Standing { quorum, member, healthy }
    }

    /// So that another controller does not take a second member away meanwhile.
    async fn lease_members(&self, standing: &Standing<'_>) -> Result<(), CallError> {
        if !matches!(self.mode, Mode::Apply) {
            return Ok(());
        }
        let nothing = Act::Ssh(SshAct::Reboot { timeout_ms: 0 });
        let context = self.context(None, 0, Some(0));
        for host in &standing.healthy {
            self.shared.backend.take_charge(&Target::Machine((*host).clone()), &nothing, &context).await?;
        }
        Ok(())
    }

    async fn say(&self, level: Level, message: String) -> Result<(), CallError> {
        self.note(Event::Log { instance: self.instance.clone(), level, message }, false).await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use runbook_model::call::PatchType;
    use serde_json::json;

    use super::*;

    #[test]
    fn a_node_leaves_however_it_is_cordoned() {
        let node = |spec: Value| json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n1"}, "spec": spec});
        let object = ObjectRef::of(&node(json!({}))).expect("it is one");
        let patch = |patch_type, patch| KubeAct::Patch { object: object.clone(), patch_type, patch, subresource: None };
        let apply = |unschedulable: bool| KubeAct::Apply {
            manifest: node(json!({"unschedulable": unschedulable})),
            force: false,
        };
        let change = |value: bool| json!([{"op": "add", "path": "/spec/unschedulable", "value": value}]);
        let merge = |value: bool| json!({"spec": {"unschedulable": value}});
        for value in [true, false] {
            let acts =
                [patch(PatchType::Merge, merge(value)), patch(PatchType::JsonPatch, change(value)), apply(value)];
            for act in acts {
                assert_eq!(leaving_node(&act).as_deref(), value.then_some("n1"), "{act:?}");
            }
        }
    }
}

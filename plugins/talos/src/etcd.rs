//! `etcd`: reports the state of the control plane's etcd, or waits for one.

use runbook_sdk::prelude::*;
use runbook_sdk::run::{Probe, wait_until};

use crate::survey::{State, Survey};
use crate::talosctl::{INTERVAL, Talosctl};

/// The `with` of the step.
#[derive(Input)]
pub(crate) struct Wanted {
    /// Addresses of the control-plane nodes. Don't use the shared address (VIP), because it depends on etcd.
    #[input(min_items = 1)]
    nodes: Vec<String>,
    /// Settings file for talosctl. By default, its usual one.
    #[input(pattern = "^(/.*)?$")]
    talosconfig: Option<String>,
    /// The state that etcd should have. Otherwise, the step fails.
    want: Option<State>,
    /// How long to wait for this state.
    #[input(default = "0s")]
    timeout: Period,
}

/// The outputs of the step.
#[derive(Debug, PartialEq, Eq, Output)]
pub(crate) struct Seen {
    /// The state of etcd.
    state: State,
    /// Address of the node with the newest data. Empty if none has any.
    source: String,
    /// How many members have a vote. 0 if there's no leader to ask.
    voters: u64,
    /// All of this as a text for people.
    summary: String,
}

pub(crate) fn converge(Wanted { nodes, talosconfig, want, timeout }: Wanted) -> Result<Seen> {
    let talosctl = Talosctl::new(talosconfig)?;
    let first = Survey::take(&talosctl, &nodes)?;
    first.require_an_answer()?;
    let Some(state) = want else {
        let seen = judge(&first)?;
        if seen.state != State::Well {
            seen.summary.lines().for_each(|line| warn!("{line}"));
        }
        return Ok(seen);
    };
    if timeout.millis() == 0 {
        let seen = judge(&first)?;
        ensure!(seen.state == state, "etcd isn't {}:\n{}", word(state), seen.summary);
        return Ok(seen);
    }
    let mut first = Some(first);
    wait_until(&format!("etcd to be {}", word(state)), timeout, INTERVAL, || {
        let survey = first.take().map_or_else(|| Survey::take(&talosctl, &nodes), Ok)?;
        Ok(match judge(&survey) {
            Ok(seen) if seen.state == state => Probe::Ready(seen),
            Ok(seen) => Probe::NotYet(seen.summary),
            Err(doubt) => Probe::NotYet(doubt.message().to_owned()),
        })
    })
}

fn word(state: State) -> &'static str {
    match state {
        State::Well => "well",
        State::Degraded => "degraded",
        State::Lost => "lost",
        State::Empty => "empty",
    }
}

fn judge(survey: &Survey) -> Result<Seen> {
    survey.require_a_verdict()?;
    let (state, mut summary) = (survey.state(), survey.describe());
    if state == State::Lost {
        if survey.nodes.iter().all(|node| node.has_data) {
            summary += "\nif these are all control-plane nodes, wait 5 minutes first: after a power cut, they find a \
                        leader by themselves";
        }
        summary += "\nthere is no etcd leader: `talos-recover` brings the cluster back";
    }
    // Of several nodes that are as good, the first one is taken.
    let source = survey.nodes.iter().rev().filter(|node| node.has_data).max_by_key(|node| node.index);
    Ok(Seen {
        state,
        source: source.map(|node| node.address.clone()).unwrap_or_default(),
        voters: survey.members().unwrap_or_default().iter().filter(|member| !member.is_learner).count() as u64,
        summary,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::survey::tests::{member, node, survey};

    #[test]
    fn the_newest_data_are_found_where_no_leader_is() {
        let (mut old, mut new) = (node(12, "Running", ""), node(11, "Running", ""));
        (old.index, new.index) = (123_400, 123_456);
        let lost = judge(&survey([old, new])).unwrap();
        assert_eq!((lost.state, lost.source.as_str(), lost.voters), (State::Lost, "10.0.0.11", 0));
        assert!(lost.summary.contains("up to entry 123400"), "{}", lost.summary);
        assert!(lost.summary.contains("wait 5 minutes first"), "{}", lost.summary);
        let well = judge(&survey([member(11, &[11, 12]), member(12, &[11, 12])])).unwrap();
        assert_eq!((well.state, well.source.as_str(), well.voters), (State::Well, "10.0.0.11", 2));
    }
}

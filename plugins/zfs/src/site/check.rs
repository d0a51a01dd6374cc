//! `site-check`: refuses what would stop a move between the sites halfway, and says what will happen. It changes nothing.

use runbook_sdk::prelude::*;

use super::basis::Basis;
use super::copy::require_unchanged;
use super::home::{self, Return};
use super::layout::{Entry, Layout, Member, Side, sort};
use super::loss;
use super::mirror::Route;
use super::pools::Pools;
use super::renew::{self, read_standby};
use super::settings::Profile;
use super::state::{Serving, State};
use crate::place::ASIDE;
use crate::time;

/// The task that follows the check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Input)]
pub(crate) enum Task {
    /// The standby gets production's newest data.
    Refresh,
    /// The standby takes over from a production that is lost.
    Takeover,
    /// The standby takes over from a production that answers, if that has lost the data.
    Rescue,
    /// The standby takes over from a production that still works.
    Move,
    /// Production takes the service back.
    Failback,
}

/// The `with` of the step.
#[derive(Input)]
pub(crate) struct Wanted {
    /// The datasets of the service.
    #[input(min_items = 1)]
    data: Vec<Entry>,
    /// The task that follows.
    before: Task,
    /// For a take-over: name of the snapshot to use, or "newest". By default, that of the last whole refresh.
    #[input(default)]
    snapshot: String,
    /// For a refresh: production's data are right, although nearly all are gone.
    #[input(default = false)]
    accept: bool,
    /// For a failback: how many MiB are sent at once.
    #[input(default = 1024, minimum = 1)]
    part: u64,
    /// For a failback: folder for these parts, at the standby.
    #[input(default = "/var/tmp")]
    folder: TargetPath,
}

/// The outputs of the step.
#[derive(Output)]
pub(crate) struct Checked {
    /// True if the standby has taken over.
    active: bool,
    /// For a rescue: true if production has lost the data.
    is_lost: bool,
    /// Says what will be done, and what will be lost or moved aside.
    summary: String,
}

pub(crate) fn converge(wanted: Wanted) -> Result<Checked> {
    let (standby, layout) = (Machine::target("standby")?, Layout::new(&wanted.data)?);
    let mut pools = read_standby(&standby, layout)?;
    let state = State::read(&standby, layout, &pools)?;
    let mut active = state.serving == Serving::Standby;
    let mut is_lost = false;
    let lines = match wanted.before {
        Task::Refresh => {
            state.require_idle(layout)?;
            let unmounted = read_production(&production()?, layout)?.unmounted(&layout.roots(Side::Source));
            if !unmounted.is_empty() {
                conflict!(
                    "{} Move such files away, and run `sudo zfs mount -a` there. If it's unmounted on purpose, set its \
                     canmount=noauto",
                    unmounted.join(" ")
                );
            }
            if !wanted.accept {
                loss::refuse_emptied_source(&production()?, &standby, layout)?;
            }
            Vec::new()
        }
        Task::Rescue => {
            let production = production()?;
            let lost = match loss::of_pool(&production, layout)? {
                None => loss::of_datasets(&production, &standby, layout, &state)?,
                lost => lost,
            };
            is_lost = lost.is_some();
            Vec::from_iter(lost.map(|lost| format!("{lost}.")))
        }
        Task::Takeover | Task::Move if active => {
            vec!["The standby has taken over already, and keeps its data.".to_owned()]
        }
        Task::Takeover => takeover(&standby, layout, &mut pools, &state, &wanted.snapshot)?,
        Task::Move if wanted.snapshot.is_empty() => planned_move(&standby, layout, &mut pools, &state)?,
        Task::Move => invalid!("a planned move takes production's last data, so it can't have a `snapshot`"),
        Task::Failback => {
            active = state.serving != Serving::Production;
            failback(&standby, layout, &pools, &state, &wanted)?
        }
    };
    lines.iter().for_each(|line| warn!("{line}"));
    Ok(Checked { active, is_lost, summary: lines.join("\n") })
}

fn production() -> Result<Machine> {
    Machine::optional("production")?
        .ok_or_else(|| Error::invalid("only a take-over can do without the role `production`"))
}

fn read_production(production: &Machine, layout: Layout<'_>) -> Result<Pools> {
    let pools = Pools::read(production, &layout.roots(Side::Source))?;
    layout.names(Side::Source).into_iter().try_for_each(|name| pools.existing(name).map(drop))?;
    pools.require_usable(&layout.roots(Side::Source))?;
    Ok(pools)
}

fn takeover(
    standby: &Machine,
    layout: Layout<'_>,
    pools: &mut Pools,
    state: &State,
    chosen: &str,
) -> Result<Vec<String>> {
    if state.has_newer_data() {
        let kept = "The standby seems to have taken over already, and keeps its data.".to_owned();
        return Ok([kept].into_iter().chain(state.doubt(layout)).collect());
    }
    let basis = Basis::find(standby, layout, pools, state, chosen)?;
    if chosen.is_empty() {
        loss::refuse_emptied_copy(standby, layout, &basis)?;
    }
    let stored = |member: &Member<'_>, pools: &Pools| Profile::stored(pools.get(&member.at(Side::Copy)));
    let clones = describe_clones(standby, layout, pools, state, &basis.members, stored)?;
    Ok([basis.ages, basis.omissions, clones].concat())
}

fn planned_move(standby: &Machine, layout: Layout<'_>, pools: &mut Pools, state: &State) -> Result<Vec<String>> {
    if state.has_newer_data() {
        state.require_idle(layout)?;
    }
    let production = production()?;
    let sources = read_production(&production, layout)?;
    loss::refuse_emptied_source(&production, standby, layout)?;
    let mut members = Vec::new();
    for route in Route::all(layout, (&production, &sources, Side::Source), (standby, pools, Side::Copy))? {
        require_unchanged(&route, &sources.host, &pools.host)?;
        members.push(route.member);
    }
    sort(&mut members, Side::Live)?;
    let names: Vec<String> = members.iter().map(|member| member.at(Side::Source)).collect();
    let unmounted = sources.unmounted(&layout.roots(Side::Source));
    let promise = if unmounted.is_empty() { ", so nothing is lost" } else { "" };
    let moved = format!("{} gets the last data of {}{promise}.", pools.host, names.join(", "));
    let present = |member: &Member<'_>, _: &Pools| sources.get(&member.at(Side::Source)).map(Profile::of);
    Ok([vec![moved], unmounted, describe_clones(standby, layout, pools, state, &members, present)?].concat())
}

/// Says where the live datasets are mounted, and what they replace. Refuses if one wouldn't be mounted.
fn describe_clones(
    standby: &Machine,
    layout: Layout<'_>,
    pools: &mut Pools,
    state: &State,
    members: &[Member<'_>],
    production: impl Fn(&Member<'_>, &Pools) -> Option<Profile>,
) -> Result<Vec<String>> {
    let clones = renew::plan(standby, layout, pools, members, production)?;
    if let Some(problem) = clones.iter().find_map(|clone| clone.problem(&pools.host)) {
        conflict!("{problem}");
    }
    let folders: Vec<&str> = clones.iter().filter_map(|clone| clone.profile.folder()).collect();
    let mut lines = Vec::new();
    if !folders.is_empty() {
        lines.push(format!("The service finds them in {}.", folders.join(", ")));
    }
    for live in &state.lives {
        if !members.iter().any(|member| member.at(Side::Live) == live.name) {
            lines.push(format!("{} has no data from production, and is moved aside.", live.name));
        } else if live.origin.is_some() && (live.written > 0 || !live.snapshots.is_empty()) {
            lines.push(format!(
                "Anything else that was written to {} is moved aside, to ...{ASIDE}SNAPSHOT.",
                live.name
            ));
        }
    }
    Ok(lines)
}

fn failback(
    standby: &Machine,
    layout: Layout<'_>,
    pools: &Pools,
    state: &State,
    wanted: &Wanted,
) -> Result<Vec<String>> {
    let production = production()?;
    if state.serving == Serving::Production {
        layout.names(Side::Live).into_iter().try_for_each(|name| pools.existing(name).map(drop))?;
        if let Some(lost) = loss::of_datasets(&production, standby, layout, state)? {
            conflict!(
                "{lost}, so the service isn't started there. To bring the standby's copy home, run dr-site-activate.toml, \
                 and then this again"
            );
        }
        read_production(&production, layout)?;
        return Ok(vec!["The standby hasn't taken over, so production keeps its data.".to_owned()]);
    }
    if !home::is_needed(&production, layout, state)? {
        read_production(&production, layout)?;
        return Ok(vec!["The standby has written nothing, so production keeps its data.".to_owned()]);
    }
    let plan = Return::plan(&production, standby, layout)?;
    plan.require_room()?;
    let (folder, needed) = (&*wanted.folder, plan.largest().min(wanted.part.saturating_mul(1 << 20)));
    let disk =
        standby.cmd(["df", "-Pk", folder]).privileged().reads([format!("path:{folder}")]).observe()?.ok()?.text();
    let Some(free) = free_bytes(&disk) else {
        fail!("`df` on {} doesn't say how much room {folder} has: {disk}", pools.host)
    };
    if free < needed {
        conflict!(
            "{folder} on {} has {} free, and needs {} for the transfer",
            pools.host,
            time::size(free),
            time::size(needed)
        );
    }
    Ok(plan.describe().into_iter().chain(state.doubt(layout)).collect())
}

/// Reads the output of `df -Pk`. The free KiB come before the percentage, and names may have spaces.
fn free_bytes(df: &str) -> Option<u64> {
    let words: Vec<&str> = df.lines().last()?.split_whitespace().collect();
    let free = words.windows(2).find(|pair| pair[1].ends_with('%'))?[0];
    Some(free.parse::<u64>().ok()?.saturating_mul(1024))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn free_room_is_read_or_unknown() {
        let head = "Filesystem 1024-blocks Used Available Capacity Mounted on\n";
        assert_eq!(free_bytes(&format!("{head}rpool/var tmp 100 60 40 60% /var/tmp")), Some(40 * 1024));
        assert_eq!((free_bytes(head), free_bytes("")), (None, None));
    }
}

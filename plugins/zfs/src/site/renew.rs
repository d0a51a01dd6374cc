//! `site-clone`: gives the live datasets at the standby the newest data that came from production.

use runbook_sdk::prelude::*;

use super::basis::Basis;
use super::layout::{Entry, Layout, Member, Side};
use super::mirror::Moves;
use super::pools::Pools;
use super::settings::{Profile, Profiles};
use super::state::{IDLE, Serving, State};
use super::swap;
use crate::claim::{Volume, unused};
use crate::dataset::is_within;
use crate::place::ASIDE;

/// The `with` of the step.
#[derive(Input)]
pub(crate) struct Wanted {
    /// The datasets of the service. If one has a `claim`, the step needs the standby's cluster.
    #[input(min_items = 1)]
    data: Vec<Entry>,
    /// The standby takes over: from now on, nothing replaces these datasets until a failback.
    #[input(default = false)]
    activate: bool,
    /// Name of the snapshot to use, or "newest". By default, that of the last whole refresh.
    #[input(default)]
    snapshot: String,
}

pub(crate) fn converge(wanted: Wanted) -> Result<()> {
    let standby = Machine::target("standby")?;
    let layout = Layout::new(&wanted.data)?;
    let mut pools = read_standby(&standby, layout)?;
    let state = State::read(&standby, layout, &pools)?;
    if !wanted.activate {
        state.require_idle(layout)?;
    } else if state.serving == Serving::Standby {
        return Ok(());
    }
    if !state.has_newer_data() {
        let basis = Basis::find(&standby, layout, &pools, &state, &wanted.snapshot)?;
        // Somebody may have tried the service, so a take-over always begins with new clones.
        if wanted.activate || !is_current(&basis, &state) {
            let stored = |member: &Member<'_>, pools: &Pools| Profile::stored(pools.get(&member.at(Side::Copy)));
            let mut clones = plan(&standby, layout, &mut pools, &basis.members, stored)?;
            use_claims(&mut clones, &pools)?;
            for problem in clones.iter().filter_map(|clone| clone.problem(&pools.host)) {
                if wanted.activate {
                    conflict!("{problem}");
                }
                warn!("The standby can't take over yet: {problem}");
            }
            replace(&standby, layout, &pools, (&basis, &state), clones)?;
        }
    }
    if wanted.activate { state.activate(&standby, layout) } else { Ok(()) }
}

/// Reads the copies and the live datasets, and refuses if they can't be used.
pub(super) fn read_standby(standby: &Machine, layout: Layout<'_>) -> Result<Pools> {
    let roots = [layout.roots(Side::Copy), layout.roots(Side::Live)].concat();
    let pools = Pools::read(standby, &roots)?;
    pools.require_usable(&roots)?;
    Ok(pools)
}

fn is_current(basis: &Basis<'_>, state: &State) -> bool {
    basis.members.iter().all(|member| {
        let live = member.at(Side::Live);
        let origin = state.live(&live).and_then(|live| live.origin.clone());
        basis.snapshot_for(&live).is_some_and(|(side, name)| {
            side == Side::Live || origin == Some(format!("{}@{name}", member.at(Side::Copy)))
        })
    })
}

/// A live dataset that will be made.
pub(super) struct NewClone<'a> {
    pub(super) member: Member<'a>,
    pub(super) profile: Profile,
    /// True if the service needs its data.
    is_needed: bool,
}

impl NewClone<'_> {
    /// Says why the service wouldn't find its data.
    pub(super) fn problem(&self, host: &str) -> Option<String> {
        let name = self.member.at(Side::Live);
        let is_mounted_by_kubernetes = self.member.entry.claim.is_some();
        (self.is_needed && !self.profile.is_reachable() && !is_mounted_by_kubernetes).then(|| {
            format!(
                "{name} on {host} wouldn't be mounted. Say where the service expects it, with `sudo zfs set mountpoint=FOLDER \
                 '{name}'`, or with `zfs create -o` if it doesn't exist"
            )
        })
    }
}

/// Decides the settings of the live datasets. `production` gives those of a member in production, if they are known.
pub(super) fn plan<'a>(
    standby: &Machine,
    layout: Layout<'_>,
    pools: &mut Pools,
    members: &[Member<'a>],
    production: impl Fn(&Member<'_>, &Pools) -> Option<Profile>,
) -> Result<Vec<NewClone<'a>>> {
    // After an interrupted refresh, the settings are in the dataset that was moved aside last.
    let mut earlier = Moves::default();
    for root in layout.roots(Side::Live) {
        let is_missing = |member: &Member<'_>| {
            is_within(&member.at(Side::Live), root) && pools.get(&member.at(Side::Live)).is_none()
        };
        let prefix = format!("{root}{ASIDE}");
        let asides =
            pools.listed.iter().filter(|(name, _)| name.strip_prefix(&prefix).is_some_and(|rest| !rest.contains('/')));
        let last = asides.max_by_key(|(_, listed)| listed.moved.unwrap_or(u64::MAX)).map(|(name, _)| name.clone());
        if let Some(aside) = last.filter(|_| members.iter().any(is_missing)) {
            pools.load(standby, &[&aside])?;
            earlier.0.push((root.to_owned(), aside));
        }
    }
    let pools = &*pools;
    let mut profiles = Profiles::new(pools);
    let clone = |member: &Member<'a>| {
        let name = member.at(Side::Live);
        let own = pools.get(&name).or_else(|| pools.get(&earlier.of(&name)?)).map(Profile::of);
        let (theirs, top) =
            (production(member, pools), production(&Member { entry: member.entry, rest: String::new() }, pools));
        let is_alone = members.iter().filter(|other| other.entry.live == member.entry.live).count() == 1;
        let is_needed = theirs.as_ref().map_or(is_alone, Profile::is_reachable);
        NewClone {
            member: member.clone(),
            profile: profiles.live(member, own, theirs.as_ref(), top.as_ref()),
            is_needed,
        }
    };
    Ok(members.iter().map(clone).collect())
}

/// Checks that each PVC has the dataset that its entry names, and that no pod uses it.
fn use_claims(clones: &mut [NewClone<'_>], pools: &Pools) -> Result<()> {
    for NewClone { member, profile, .. } in clones.iter_mut().filter(|clone| clone.member.is_entry()) {
        let Some((namespace, claim)) = member.entry.claim.as_deref().and_then(|it| it.split_once('/')) else {
            continue;
        };
        let (cluster, live) = (Cluster::target()?, &member.entry.live);
        let volume = Volume::of(&cluster, namespace, claim)?;
        if volume.dataset() != *live {
            conflict!("the PVC {namespace}/{claim} has the dataset {}, but its `live` is {live}", volume.dataset());
        }
        unused(&cluster, namespace, claim)?;
        if pools.get(live).is_none() {
            profile.settings = volume.properties;
        }
    }
    Ok(())
}

fn replace(
    standby: &Machine,
    layout: Layout<'_>,
    pools: &Pools,
    (basis, state): (&Basis<'_>, &State),
    mut clones: Vec<NewClone<'_>>,
) -> Result<()> {
    let roots = layout.roots(Side::Live);
    let word =
        clones.first().and_then(|clone| basis.snapshot_for(&clone.member.at(Side::Live))).map_or("", |(_, name)| name);
    swap::unmount(standby, pools, &roots)?;
    let moves = Moves::make(standby, pools, &roots, word)?;

    // A clone is mounted at once, so those in outer folders come first.
    let folders: Vec<(String, String)> =
        clones.iter().map(|it| (it.member.at(Side::Live), it.profile.mountpoint.clone())).collect();
    clones.sort_by_key(|clone| {
        folders.iter().find(|(root, _)| is_within(&clone.member.at(Side::Live), root)).map(|it| &it.1)
    });
    for NewClone { member, mut profile, .. } in clones {
        let name = member.at(Side::Live);
        profile.settings.extend(state.old_mark().map(|mark| (IDLE.to_owned(), mark.to_owned())));
        match (basis.snapshot_for(&name), moves.of(&name)) {
            (Some((Side::Live, snapshot)), Some(aside)) => {
                swap::revive(standby, &aside, snapshot, &name, &profile.settings)?;
                if profile.folder().is_some() {
                    swap::mount(standby, &name)?;
                }
            }
            (Some((Side::Copy, snapshot)), _) => {
                swap::clone(standby, &format!("{}@{snapshot}", member.at(Side::Copy)), &name, &profile.settings)?;
            }
            _ => fail!("there is no snapshot for {name}"),
        }
    }
    Ok(())
}

//! `site-return`: gives production the data of a standby that has taken over.

use runbook_sdk::prelude::*;

use super::layout::{Entry, Layout, Member, Side};
use super::mirror::{Moves, Parts, Route, snapshot_and_send};
use super::pools::Pools;
use super::renew::read_standby;
use super::settings::{Profile, Profiles};
use super::state::{Serving, State};
use super::swap;
use crate::dataset::{existing, is_within, parent};
use crate::transfer::Link;
use crate::{records, time};

/// The beginning of the name of a failback's snapshot.
pub(super) const SNAPSHOT_PREFIX: &str = "dr-home-";

/// The `with` of the step.
#[derive(Input)]
pub(crate) struct Wanted {
    /// The datasets of the service, which must be stopped on both sites.
    #[input(min_items = 1)]
    data: Vec<Entry>,
    /// A new name, such as "{{ run.id }}". The last snapshot at the standby is "dr-home-NAME".
    #[input(pattern = "^[A-Za-z0-9_.:-]+$")]
    name: String,
    #[input(flatten)]
    parts: Parts,
}

pub(crate) fn converge(wanted: Wanted) -> Result<()> {
    let (production, standby) = (Machine::target("production")?, Machine::target("standby")?);
    let layout = Layout::new(&wanted.data)?;
    let pools = read_standby(&standby, layout)?;
    let state = State::read(&standby, layout, &pools)?;
    if state.serving == Serving::Production {
        return Ok(());
    }
    if is_needed(&production, layout, &state)? {
        let link = wanted.parts.link(&standby, &production, None);
        let send = |snapshot: &str| Return::plan(&production, &standby, layout)?.run(&link, snapshot);
        snapshot_and_send(
            &standby,
            &layout.roots(Side::Live),
            (&format!("{SNAPSHOT_PREFIX}{}", wanted.name), true),
            send,
        )?;
    }
    state.deactivate(&standby, layout, &pools)
}

/// True unless production keeps its own data. It does if the standby may never have served, and has written nothing.
pub(super) fn is_needed(production: &Machine, layout: Layout<'_>, state: &State) -> Result<bool> {
    if state.has_newer_data() {
        return Ok(true);
    }
    for entry in layout.0 {
        let origin = state.live(&entry.live).and_then(|live| Some(live.origin.as_deref()?.split_once('@')?.1));
        let source = crate::dataset::find(production, &entry.source)?;
        let kept = origin.zip(source).filter(|(origin, source)| source.snapshot(Some(origin), "").is_ok());
        let Some((origin, _)) = kept else { return Ok(true) };
        if super::loss::of_files(production, &entry.source, origin)?.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The way of a service's data back to production.
pub(super) struct Return<'a> {
    layout: Layout<'a>,
    production: Pools,
    standby: Pools,
    /// Each dataset, with the profile that it will have in production.
    routes: Vec<(Route<'a>, Profile)>,
}

impl<'a> Return<'a> {
    /// Looks at both sites, and refuses if the service wouldn't find its data in production.
    pub(super) fn plan(production: &Machine, standby: &Machine, layout: Layout<'a>) -> Result<Self> {
        let (sources, lives) = (Pools::read(production, &layout.roots(Side::Source))?, read_standby(standby, layout)?);
        sources.require_usable(&layout.roots(Side::Source))?;
        let (mut profiles, mut routes) = (Profiles::new(&sources), Vec::new());
        for mut route in Route::all(layout, (standby, &lives, Side::Live), (production, &sources, Side::Source))? {
            borrow_history(standby, &mut route)?;
            route.needs_all = refuses_changes(production, standby, &route)?;
            let member = &route.member;
            let live = Profile::of(lives.existing(&route.source.name)?);
            let stored = Profile::stored(lives.get(&member.at(Side::Copy)));
            let profile = profiles.source(
                member,
                stored.as_ref(),
                &live,
                lives.get(&member.entry.live).map(Profile::of).as_ref(),
            );
            if stored.as_ref().unwrap_or(&live).is_reachable() && !profile.is_reachable() {
                conflict!(
                    "{0} on {1} wouldn't be mounted. Say where the service expects it: sudo zfs set mountpoint=FOLDER '{0}'",
                    route.target,
                    sources.host
                );
            }
            route.settings.clone_from(&profile.settings);
            routes.push((route, profile));
        }
        let plan = Self { layout, production: sources, standby: lives, routes };
        if let Some(pool) = plan.roots_to_move().into_iter().find(|root| !root.contains('/')) {
            conflict!("{pool} on {} is a whole pool, so its data can't be moved aside", plan.production.host);
        }
        Ok(plan)
    }

    /// Returns production's datasets that the standby lacks.
    fn extras(&self) -> Vec<&str> {
        let mut names = self.production.in_use(&self.layout.roots(Side::Source));
        names.retain(|name| !self.routes.iter().any(|(route, _)| route.target == *name));
        names
    }

    /// Returns the datasets that are moved aside, with all below them.
    fn roots_to_move(&self) -> Vec<&'a str> {
        let blocked =
            self.routes.iter().filter(|(route, _)| route.is_blocked()).map(|(route, _)| route.target.as_str());
        let names: Vec<&str> = blocked.chain(self.extras()).collect();
        self.layout
            .roots(Side::Source)
            .into_iter()
            .filter(|root| names.iter().any(|name| is_within(name, root)))
            .collect()
    }

    /// Returns about how many bytes a dataset needs in production.
    fn size(&self, route: &Route<'_>) -> u64 {
        let Some(live) = self.standby.get(&route.source.name) else { return 0 };
        let data = live.bytes(if route.common().is_some() { "usedbydataset" } else { "referenced" });
        data.saturating_add(live.bytes("usedbysnapshots"))
    }

    /// Returns about how many bytes the largest dataset sends.
    pub(super) fn largest(&self) -> u64 {
        self.routes.iter().map(|(route, _)| self.size(route)).max().unwrap_or_default()
    }

    /// Refuses if production has no room.
    pub(super) fn require_room(&self) -> Result<()> {
        for root in self.layout.roots(Side::Source) {
            let above = parent(root);
            let sizes = self
                .routes
                .iter()
                .filter(|(route, _)| is_within(&route.target, above))
                .map(|(route, _)| self.size(route));
            let (needed, free) =
                (sizes.fold(0, u64::saturating_add), self.production.existing(above)?.bytes("available"));
            if needed > free {
                let (needed, free) = (time::size(needed), time::size(free));
                conflict!("{above} on {} has {free} free, and needs about {needed}", self.production.host);
            }
        }
        Ok(())
    }

    /// Says what is sent, and what is moved aside.
    pub(super) fn describe(&self) -> Vec<String> {
        let (host, mut lines) = (&self.production.host, Vec::new());
        for (route, profile) in &self.routes {
            let (target, gap) = (&route.target, route.gap());
            let what = match (route.needs_all, route.common()) {
                (true, _) => "all data again, since the standby's lack its large records",
                (false, Some(_)) => "the changes",
                (false, None) => "all data",
            };
            let place = profile.folder().map(|folder| format!(", and is mounted at {folder}")).unwrap_or_default();
            lines.push(format!("{target} on {host} gets {what} (about {}){place}.", time::size(self.size(route))));
            if gap.is_diverged() {
                lines.push(format!("{target} on {host} has what the standby lacks: {}.", gap.own_words()));
            }
            if route.common().is_none() && !profile.is_encrypted && self.was_encrypted(&route.member) {
                lines.push(format!("{target} was encrypted, and won't be, since the dataset above it isn't."));
            }
        }
        lines.extend(
            self.extras().iter().map(|name| format!("{name} on {host} has what the standby lacks: the whole dataset.")),
        );
        let moved = self.roots_to_move().into_iter();
        lines.extend(moved.map(|root| {
            format!("The present {root} is moved aside, to {root}.before-{SNAPSHOT_PREFIX}..., and kept.")
        }));
        lines
    }

    fn was_encrypted(&self, member: &Member<'_>) -> bool {
        let present = self.production.get(&member.at(Side::Source)).map(Profile::of);
        let stored = Profile::stored(self.standby.get(&member.at(Side::Copy)));
        present.iter().chain(&stored).any(|profile| profile.is_encrypted)
    }

    fn run(&self, link: &Link<'_>, snapshot: &str) -> Result<()> {
        let production = link.to;
        swap::unmount(production, &self.production, &self.layout.roots(Side::Source))?;
        let moves = Moves::make(production, &self.production, &self.roots_to_move(), snapshot)?;
        for (root, aside) in &moves.0 {
            warn!("Production's earlier {root}, with all that the standby lacked, is kept as {aside}");
        }
        // Settings can mount a dataset, so those in outer folders come first.
        let mut routes: Vec<&(Route<'_>, Profile)> = self.routes.iter().collect();
        let root = |route: &Route<'_>| self.routes.iter().find(|(root, _)| is_within(&route.target, &root.target));
        routes.sort_by_key(|(route, _)| root(route).map(|(_, profile)| &profile.mountpoint));
        for (route, profile) in routes {
            let aside = moves.of(&route.target);
            let target = route.send(link, snapshot, aside.as_deref())?;
            link.finish(&route.source, &target)?;
            let mut settings = profile.settings.clone();
            if aside.is_none() {
                let present = self.production.get(&route.target);
                settings.retain(|key, value| present.and_then(|node| node.own.get(key)) != Some(value));
            }
            if aside.is_none() || route.common().is_none() {
                swap::set(production, &route.target, &settings)?;
            }
            if profile.folder().is_some() && profile.settings.get("canmount").is_none_or(|value| value == "on") {
                swap::mount(production, &route.target)?;
            }
        }
        Ok(())
    }
}

/// Adds the snapshots that a clone shares with its origin.
fn borrow_history(standby: &Machine, route: &mut Route<'_>) -> Result<()> {
    let Some((lender, last)) = route.source.origin.as_deref().and_then(|origin| origin.split_once('@')) else {
        return Ok(());
    };
    let lender = existing(standby, lender)?;
    let Some(at) = lender.snapshots.iter().position(|one| one.name == last) else {
        fail!("{} is a clone of {}@{last}, which isn't there", route.source.name, lender.name);
    };
    route.source.snapshots.splice(..0, lender.snapshots[..=at].iter().cloned());
    route.lender = Some((lender.name, at + 1));
    Ok(())
}

/// True if production has large records that the stream of the standby's changes would lack.
fn refuses_changes(production: &Machine, standby: &Machine, route: &Route<'_>) -> Result<bool> {
    let (Some(ours), Some(theirs)) = (route.gap().common, route.common()) else { return Ok(false) };
    if !records::has_large(production, &route.target, theirs)? {
        return Ok(false);
    }
    let is_borrowed = |(_, borrowed): &&(String, usize)| route.source.snapshots[..*borrowed].contains(ours);
    let owner = route.lender.as_ref().filter(is_borrowed).map_or(&route.source.name, |(lender, _)| lender);
    Ok(!(records::takes_large(production, &route.target)? && records::has_large(standby, owner, &ours.name)?))
}

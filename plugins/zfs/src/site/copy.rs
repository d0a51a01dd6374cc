//! `site-copy`: copies all datasets of a service from production to the standby.

use runbook_sdk::prelude::*;

use super::layout::{Entry, Layout, Side};
use super::mirror::{Moves, Parts, Route, snapshot_and_send};
use super::pools::Pools;
use super::settings::{Profile, STORED, Settings};
use super::swap;
use crate::dataset::{TAG, is_within};
use crate::replicate::Diverged;
use crate::transfer::Link;

/// The `with` of the step.
#[derive(Input)]
pub(crate) struct Wanted {
    /// The datasets of the service.
    #[input(min_items = 1)]
    data: Vec<Entry>,
    /// Name of the snapshot that is taken in production, such as "dr-{{ run.id }}".
    #[input(pattern = "^[A-Za-z0-9_.:-]+$")]
    name: String,
    /// The service is stopped, and nothing may be lost: the step fails if the data keep changing.
    #[input(default = false)]
    last: bool,
    /// Says what to do if a copy has something that production lacks.
    #[input(default = "refuse")]
    diverged: Diverged,
    #[input(flatten)]
    parts: Parts,
}

pub(crate) fn converge(wanted: Wanted) -> Result<()> {
    let (production, standby) = (Machine::target("production")?, Machine::target("standby")?);
    let layout = Layout::new(&wanted.data)?;
    let link = wanted.parts.link(&production, &standby, Some(TAG));
    let send = |snapshot: &str| copy(&link, layout, snapshot, wanted.diverged);
    snapshot_and_send(&production, &layout.roots(Side::Source), (&wanted.name, wanted.last), send)
}

/// Refuses if a copy has something that production lacks.
pub(super) fn require_unchanged(route: &Route<'_>, production: &str, standby: &str) -> Result<()> {
    if route.is_blocked() {
        let (copy, source) =
            (format!("{} on {standby}", route.target), format!("{} on {production}", route.source.name));
        conflict!(
            "{}. If production has the right data, run dr-site-refresh.toml with `--var diverged=aside`, which moves the copy \
             aside and keeps it",
            route.gap().obstacle(&copy, &source)
        );
    }
    Ok(())
}

fn copy(link: &Link<'_>, layout: Layout<'_>, snapshot: &str, diverged: Diverged) -> Result<()> {
    let (production, standby) = (link.from, link.to);
    let sources = Pools::read(production, &layout.roots(Side::Source))?;
    let mut roots = layout.roots(Side::Copy);
    let copies = Pools::read(standby, &roots)?;
    let mut routes = Route::all(layout, (production, &sources, Side::Source), (standby, &copies, Side::Copy))?;
    routes.retain(|route| {
        let has_snapshot = route.source.snapshot(Some(snapshot), "").is_ok();
        if !has_snapshot {
            warn!("{} is newer than the snapshot {snapshot}, and isn't copied with it", route.source.name);
        }
        has_snapshot || route.member.is_entry()
    });

    let lacks_it = |route: &&Route<'_>| route.gap().missing.iter().any(|one| one.name == snapshot);
    let blocked: Vec<&Route<'_>> = routes.iter().filter(lacks_it).filter(|route| route.is_blocked()).collect();
    if let (Some(route), Diverged::Refuse) = (blocked.first(), diverged) {
        require_unchanged(route, &sources.host, &copies.host)?;
    }
    roots.retain(|root| blocked.iter().any(|route| is_within(&route.target, root)));
    swap::unmount(standby, &copies, &roots)?;
    let moves = Moves::make(standby, &copies, &roots, snapshot)?;
    moves.0.iter().for_each(|(root, aside)| warn!("The earlier {root} is kept as {aside} on {}", copies.host));

    let mut arrived = Vec::new();
    for route in &routes {
        let aside = moves.of(&route.target);
        let copy = route.send(link, snapshot, aside.as_deref())?;
        link.protect(&copy)?;
        let profile = Profile::of(sources.existing(&route.source.name)?).to_text()?;
        if aside.is_some() || copies.get(&copy.name).and_then(|node| node.own.get(STORED)) != Some(&profile) {
            swap::set(standby, &copy.name, &Settings::from([(STORED.to_owned(), profile)]))?;
        }
        arrived.push((route, copy));
    }
    // The holds tell a take-over that this snapshot has arrived for all datasets.
    arrived.iter().try_for_each(|(route, copy)| link.finish(&route.source, copy).map(drop))
}

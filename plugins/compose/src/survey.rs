//! Makes the catalog of a Docker host, from what Docker reports. It changes nothing.
//!
//! Each mount of each container ends up as a place in the catalog, or in its list of what is left out.

mod contents;
mod definitions;
mod places;
mod servers;
pub(crate) mod stacks;
mod writers;

use std::collections::{BTreeMap, BTreeSet};

use runbook_backup_core::measure::find_pattern;
use runbook_sdk::prelude::*;

pub(crate) use self::servers::folder_name;
use self::writers::Writer;
use crate::catalog::{Catalog, FORMAT, LeftOut, Place, PlaceKind};
use crate::docker::Docker;
use crate::files::Mounts;
use crate::jobs::Site;
use crate::paths::{Skip, is_below, is_in, literal};

/// The way in which a stack's files are kept still.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Input)]
pub(crate) enum Way {
    /// They aren't.
    Live,
    /// Its containers are paused while the last changes are copied.
    Pause,
    /// Its containers are stopped while all files are read.
    Stop,
}

/// The user's choice of what is saved.
#[derive(Default)]
pub(crate) struct Wishes<'a> {
    /// The names of stacks and containers to leave out.
    pub(crate) except: &'a [String],
    /// Paths, volumes and patterns to leave out.
    pub(crate) exclude: &'a [String],
    /// The stacks and items that are right as they are tonight.
    pub(crate) accept: &'a [String],
    /// The repository's folder, if it's on the host.
    pub(crate) repository: Option<&'a str>,
    /// The folder for dumps and settings.
    pub(crate) data_folder: &'a str,
    /// The catalog of the last backup, which knows the folders of stacks that are down by now.
    pub(crate) earlier: Option<&'a Catalog>,
    /// The ways that the user has chosen, by stack.
    pub(crate) ways: Option<&'a BTreeMap<String, Way>>,
    /// True if the other stacks may be paused.
    pub(crate) pauses: bool,
}

impl Wishes<'_> {
    fn way_of(&self, stack: &str) -> Option<Way> {
        self.ways?.get(stack).copied()
    }
}

/// The containers of a stack that have to stand still while their files are read.
#[derive(Debug, Default)]
pub(crate) struct Hold {
    /// The name of each container, and whether it's paused instead of stopped.
    pub(crate) containers: BTreeMap<String, bool>,
    /// The folders that they write to.
    pub(crate) folders: BTreeSet<String>,
}

/// The result of a survey.
#[derive(Debug, Default)]
pub(crate) struct Picture {
    /// The images that are new to their stacks, each as `STACK=IMAGE`.
    pub(crate) updates: Vec<String>,
    pub(crate) catalog: Catalog,
    /// The paths that stay out of all snapshots, besides the SQLite files.
    pub(crate) skips: Vec<Skip>,
    /// The folders that only a night's own files are in: that of the catalog, and perhaps another one for the dumps.
    pub(crate) own_folders: Vec<String>,
    /// The user's patterns for restic.
    pub(crate) patterns: Vec<String>,
    /// By stack.
    pub(crate) holds: BTreeMap<String, Hold>,
    /// By container.
    pub(crate) writers: BTreeMap<String, Writer>,
    /// The longest pause, in seconds.
    pub(crate) pause_limit: u64,
    /// The folders with many files, each with its size of last night, which stands in until it's measured.
    estimates: BTreeMap<String, u64>,
    pub(crate) warnings: Vec<String>,
    /// Faults that make the backup fail, after it has saved the rest.
    pub(crate) problems: Vec<String>,
}

impl Picture {
    /// Returns the facets that change with the night's own files.
    pub(crate) fn own_facets(&self) -> Vec<String> {
        self.own_folders.iter().map(|folder| format!("path:{folder}")).collect()
    }

    /// Replaces the estimated sizes by those in tonight's ledger.
    pub(crate) fn correct_estimates(&mut self) {
        for (path, estimate) in std::mem::take(&mut self.estimates) {
            let room =
                self.catalog.ledger.items.get(&self.catalog.describe(&path)).map_or(estimate, |it| it.measure.room);
            for place in self.catalog.places.iter_mut().filter(|it| it.path == path) {
                place.stored.bytes = place.stored.bytes.saturating_sub(estimate).saturating_add(room);
            }
        }
    }

    /// Returns the patterns of `find` for what is in a place, but doesn't belong to it.
    pub(crate) fn not_of(&self, place: &Place) -> impl Iterator<Item = String> {
        let nested =
            self.catalog.places.iter().filter(|it| is_below(&it.path, &place.path)).map(|it| literal(&it.path));
        let skips = self.skips.iter().filter(|skip| is_in(skip.path(), &place.path)).map(Skip::pattern);
        nested.chain(skips).chain(self.patterns.iter().map(|pattern| find_pattern(pattern)))
    }

    /// Returns those patterns, and the ones for the logs of the place's SQLite databases.
    pub(crate) fn not_of_files(&self, place: &Place) -> Vec<String> {
        let databases = self.catalog.places.iter().filter(|it| it.kind == PlaceKind::Sqlite);
        let logs = databases.filter(|it| is_below(&it.path, &place.path)).map(|it| literal(&it.path) + "-*");
        self.not_of(place).chain(logs).collect()
    }
}

/// The state of a survey that is under way.
struct Survey<'a> {
    site: &'a Site<'a>,
    docker: &'a Docker,
    mounts: &'a Mounts,
    wishes: &'a Wishes<'a>,
    /// The name of each container's stack, by the container's name. Excepted stacks aren't here.
    stack_of: BTreeMap<String, String>,
    /// The paths that stacks need, as they name them, with those stacks.
    wanted: BTreeMap<String, BTreeSet<String>>,
    /// The paths that define stacks if they exist, with those stacks.
    defining: BTreeMap<String, BTreeSet<String>>,
    /// The folders that the databases of excepted stacks write to.
    excepted: BTreeSet<String>,
    /// The volumes of stacks that are down, with those stacks.
    down_volumes: BTreeMap<String, BTreeSet<String>>,
    /// The folders that the running containers of each stack can write to.
    written: BTreeMap<String, BTreeSet<String>>,
    picture: Picture,
}

impl Survey<'_> {
    /// Notes where each place is mounted, or was before its stack went down.
    fn note_mounts(&mut self) {
        let (docker, Catalog { places, stacks, .. }) = (self.docker, &mut self.picture.catalog);
        for place in places {
            let is_down = stacks.iter().any(|it| it.containers.is_empty() && place.stacks.contains(&it.name));
            let earlier = self.wishes.earlier.filter(|_| is_down).and_then(|it| it.place(&place.path));
            place.mounts = earlier.map(|it| it.mounts.clone()).unwrap_or_default();
            for container in &docker.containers {
                let own = container.mounts.iter().filter(|it| docker.source_of(it) == place.path);
                place.mounts.extend(own.map(|it| format!("{} in {}", it.destination, container.name)));
            }
        }
    }

    fn leave_out(
        &mut self,
        what: impl Into<String>,
        why: impl Into<String>,
        stacks: &BTreeSet<String>,
    ) -> &mut LeftOut {
        let (what, why, all) = (what.into(), why.into(), &mut self.picture.catalog.left_out);
        let at = all.iter().position(|it| it.what == what).unwrap_or_else(|| {
            all.push(LeftOut { what, why, ..LeftOut::default() });
            all.len() - 1
        });
        all[at].stacks.extend(stacks.iter().cloned());
        &mut all[at]
    }
}

pub(crate) fn survey(site: &Site<'_>, docker: &Docker, mounts: &Mounts, wishes: &Wishes<'_>) -> Result<Picture> {
    let catalog = Catalog { format: FORMAT, docker_id: docker.id.clone(), ..Catalog::default() };
    let picture = Picture { catalog, ..Picture::default() };
    let (stack_of, wanted, defining, excepted, down_volumes, written) = Default::default();
    let mut survey =
        Survey { site, docker, mounts, wishes, stack_of, wanted, defining, excepted, down_volumes, written, picture };
    survey.list_stacks();
    survey.read_definitions()?;
    survey.ask_servers()?;
    survey.find_places()?;
    survey.look_inside()?;
    survey.note_mounts();
    survey.remember_unstarted();
    Ok(survey.picture)
}

/// Groups what is left out by its reason: "/a, /b: they are ...".
pub(crate) fn left_out_lines<'l>(left_out: impl IntoIterator<Item = &'l LeftOut>) -> Vec<String> {
    let mut by_reason: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    left_out.into_iter().for_each(|it| by_reason.entry(&it.why).or_default().push(&it.what));
    by_reason.into_iter().map(|(why, all)| format!("{} ({why})", crate::words::list(all))).collect()
}

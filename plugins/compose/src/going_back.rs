//! Replaces present data by those of a night, and keeps them for an undo.
//!
//! Each action decides once, and then makes two changes. The first only prepares, but has the whole undo. So an undo
//! also works if the second one was cut off.

pub(crate) mod path;
pub(crate) mod stack;

use runbook_sdk::prelude::*;

use crate::catalog::Catalog;
use crate::docker::{Container, Docker};
use crate::files::Mounts;
use crate::jobs::{Job, NOTES, Site, kit};
use crate::paths::{is_below, is_in, is_system, literal, rebase};
use crate::repository::{Key, Repository, Snapshot, Snapshots, backups, read_catalog, restic_error};
use crate::restore::notes::Notes;
use crate::words::{count, size};

/// The work of an action. It's recorded, since the host looks different once that has begun.
#[derive(Default, Serialize, Deserialize)]
struct Decision {
    /// The two changes, each with its summary.
    prepare: (String, Job),
    replace: (String, Job),
    undo: Job,
    /// The paths that stay as they are.
    staying: Vec<String>,
    /// The sentence that says where the data are afterwards.
    outcome: String,
}

/// A night, and the host as it is today.
struct Comparison<'a> {
    site: &'a Site<'a>,
    repository: &'a Repository<'a>,
    all: Snapshots,
    night: Snapshot,
    catalog: Catalog,
    /// The catalog of the last night, which knows today's disks, and the stacks that are down.
    latest: Catalog,
    docker: Docker,
    mounts: Mounts,
    /// The name of the folders with the present state.
    name: &'a str,
    /// The one of them that has the markers.
    folder: &'a str,
}

/// Carries out what `decide` returns. Returns the paths that have stayed.
fn carry_out(
    key: Key,
    night: &str,
    accept: &[String],
    (label, subject): (&str, &str),
    decide: impl FnOnce(&Comparison<'_>) -> Result<Decision>,
) -> Result<Vec<String>> {
    let machine = Machine::target("host")?;
    let (site, _) = Site::even_in_a_plan(&machine, kit::ASIDE)?;
    let name = format!("before-{label}-{}", crate::survey::folder_name(subject));
    let (repository, folder) = (Repository::new(&site, key), format!("{NOTES}/{name}"));
    let stages = Job::of("look_stages", [&folder]);
    let reached = site.lines(stages.clone())?.len();

    let mut decision = Decision::default();
    if reached == 0 {
        let (all, night, catalog) = crate::restore::open(&repository, night)?;
        let (mut catalog, [a, b, c, d, e]) = (catalog?, Docker::jobs());
        catalog.rename_snapshots(&all, |snapshot| &snapshot.id);
        catalog.accept(accept)?;
        let [a, b, c, d, e, mounts, notes] = site.look_at([a, b, c, d, e, Mounts::job(), Notes::job()])?;
        if let Some(path) = Notes::read(notes)?.unfinished_move() {
            fail!("an earlier restore of {path} isn't finished: resume or undo it first");
        }
        let (docker, mounts) = (Docker::read([a, b, c, d, e])?, Mounts::read(mounts)?);
        let later = backups(&all, &repository.key.name).next_back().filter(|it| it.id != night.id);
        let latest = match later.map(|it| read_catalog(&repository, it, &all)) {
            Some(Err(error)) if error.kind() == Kind::Failed => {
                warn!("newer stacks that are down may share these data: {}", error.message());
                catalog.clone()
            }
            read => read.unwrap_or_else(|| Ok(catalog.clone()))?,
        };
        let (site, repository, name, folder) = (&site, &repository, &name, &folder);
        decision = decide(&Comparison { site, repository, all, night, catalog, latest, docker, mounts, name, folder })?;
    }
    let Decision { prepare, replace, undo, staying, outcome } = run::baseline("decision", &decision)?;
    ensure!(reached == 2 || !replace.1.is_empty(), "another run has begun {folder}: resume or undo it");

    let [prepared, begun, finished] = ["prepared", "begun", "finished"].map(|it| format!("{folder}/{it}"));
    let mark = |marker: &str| Job::of("note_reached", [&folder, marker]);
    let undo = Job::of("only_after", [&begun]).and(undo).then("remove_paths").args([&finished, &begun]);
    let first = Job::of("make_private_folder", [&folder]).and(prepare.1).and(mark(&prepared));
    let changes = [
        (prepare.0, first, Job::of("remove_paths", [&prepared]).and(undo.clone())),
        (replace.0, mark(&begun).and(replace.1).and(mark(&finished)), undo),
    ];
    let mut has_changed = false;
    for (summary, job, undo) in changes.into_iter().skip(reached) {
        let command = repository.site.change_command(kit::ASIDE, &[job])?.follow();
        // The undo needs no password.
        for ended in site.batch(summary, command, 1).undo(undo, stages.clone())?.run()?.unwrap_or_default() {
            ensure!(ended.code == 0, "{}", restic_error(&ended));
            has_changed = true;
        }
    }
    if has_changed {
        warn!("{outcome}");
    }
    Ok(staying)
}

impl Comparison<'_> {
    /// Returns the path that a saved one has today, unless its volume is gone.
    fn today(&self, path: &str) -> Option<String> {
        let Some(volume) = self.catalog.volume_of(path) else { return Some(path.to_owned()) };
        let folder = match &volume.anonymous {
            Some((container, inside)) => self.docker.host_path(self.docker.container(container)?, inside)?,
            None => self.docker.volume(&volume.name)?.data().to_owned(),
        };
        Some(rebase(path, &volume.path, &folder))
    }

    /// Returns each container with the real path of each of its mounts, and whether it may write there.
    fn users(&self) -> Result<Vec<(&Container, String, bool)>> {
        let all = self.docker.containers.iter().flat_map(|it| it.mounts.iter().map(move |mount| (it, mount)));
        let all = all
            .filter(|(_, mount)| mount.has_data())
            .map(|(it, mount)| (it, self.docker.source_of(mount), mount.is_writable));
        let all = Vec::from_iter(all.filter(|(_, source, _)| source.len() > 1 && !is_system(source)));
        let real = crate::files::resolve(self.site, &Vec::from_iter(all.iter().map(|it| it.1)))?;
        Ok(all.into_iter().map(|(it, source, writes)| (it, real[source].clone(), writes)).collect())
    }

    /// Returns the paths of which the night has no copy, although they may lie in saved ones.
    fn unsaved(&self) -> Vec<String> {
        let Catalog { left_out, places, stacks, .. } = &self.catalog;
        let holes = stacks.iter().flat_map(|it| &it.holes).filter(|it| it.pattern.is_none()).map(|it| &it.path);
        let excluded = places.iter().filter(|it| it.is_excluded).map(|it| &it.path);
        let named = left_out.iter().map(|it| &it.what).filter(|it| it.starts_with('/') && !is_system(it));
        let own = [NOTES, &self.docker.root].into_iter().chain(self.repository.folder());
        let shares = self.mounts.below("/").filter(|it| self.mounts.share_of(it).is_some());
        holes
            .chain(excluded)
            .chain(named)
            .filter_map(|it| self.today(it))
            .chain(own.chain(shares).map(str::to_owned))
            .collect()
    }

    /// Says how much of these paths is newer than the night.
    fn newer(&self, paths: &[&str], staying: &[String]) -> Result<String> {
        let job = |path: &&str| {
            let patterns = staying.iter().filter(|it| is_below(it, path)).map(|it| literal(it));
            Job::of("look_changed_since", [&self.night.seconds().to_string(), *path]).args(patterns)
        };
        let counts = self.site.look(kit::ASIDE, &Vec::from_iter(paths.iter().map(job)))?;
        let files: Option<u64> = counts.iter().map(|it| it.lines.concat().trim().parse::<u64>().ok()).sum();
        let files = files.map_or_else(|| "an unknown number of files".to_owned(), |it| count(it, "file"));
        Ok(format!("it has {files} newer than {}", self.night.minute()))
    }

    /// Fails unless each disk is mounted, and has room for its bytes beside the present data.
    fn check_room(&self, needs: &[(String, u64)]) -> Result<()> {
        let unmounted = self.site.lines(Job::of("look_unmounted", needs.iter().map(|it| &it.0)))?;
        ensure!(unmounted.is_empty(), "{}: mount it first", unmounted.join("; "));
        // A disk may be in no fstab.
        for (path, _) in needs.iter().filter(|_| self.latest.docker_id == self.docker.id) {
            let disk = self.latest.places.iter().rfind(|it| is_in(path, &it.path)).map_or("", |it| &it.disk);
            ensure!(
                disk.is_empty() || self.mounts.has(disk),
                "the disk at {disk} isn't mounted: mount it first, or name another place with `--to`"
            );
        }
        for disk in std::collections::BTreeSet::from_iter(needs.iter().map(|it| self.mounts.point_of(&it.0))) {
            let own = needs.iter().filter(|it| self.mounts.point_of(&it.0) == disk);
            let bytes = own.map(|it| it.1).fold(0, u64::saturating_add);
            let free: u64 =
                self.site.lines(Job::of("look_free", [disk]))?.concat().parse().ok().context("measuring the room")?;
            ensure!(
                bytes <= free,
                "{disk} has {} free, and the backup needs {} beside the present data",
                size(free),
                size(bytes)
            );
        }
        Ok(())
    }
}

//! Matches the folders of a backup that nothing uses with the mounts that have no data.

use std::collections::{BTreeMap, BTreeSet};

use super::Survey;
use crate::databases::{self, Engine, Server};
use crate::dates;
use crate::layout::{Series, is_movable};
use crate::paths::{append, below, file_name, is_in, is_root, is_volume, join, overlap, parent};
use crate::words::{mentions, telling};

/// How well a folder fits a mount. From `Alike` on, it's taken unasked if nothing fits either as well.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fit {
    Possible,
    Likely,
    Alike,
    Named,
}

/// A folder that nothing uses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Spare {
    pub(super) series: usize,
    pub(super) source: String,
    /// The words of each name that it goes by.
    labels: Vec<Vec<String>>,
    /// True for a whole archive or volume, which may belong anywhere.
    is_whole: bool,
    may_move: bool,
    /// The server whose files it is.
    pub(super) engine: Option<Engine>,
}

/// Returns the outermost path that has all files of a snapshot, if its place is open.
fn sole_root(series: &Series<'_>) -> Option<String> {
    let roots = series.tree.roots();
    let root = match (&series.snapshot.paths[..], &roots[..]) {
        ([path], _) if series.tree.has(path) => path.as_str(),
        ([], [root]) if series.tree.nearest("/").is_implied => root,
        _ => return None,
    };
    (is_movable(root) && series.place_of(root) == root && series.snapshot.only.is_empty()).then(|| root.to_owned())
}

impl Survey<'_> {
    /// Corrects the places that only the series together, or their contents, give away.
    pub(super) fn guess_places(&mut self, locations: &BTreeMap<String, String>) {
        let roots = Vec::from_iter(self.series.iter().map(sole_root));
        for (series, root) in self.series.iter_mut().zip(&roots) {
            if let Some(volume) = locations.get(series.snapshot.job()).filter(|_| series.snapshot.is_location) {
                series.guessed.clone().iter().for_each(|source| series.set(source, volume));
            } else if let Some(root) = root.as_ref().filter(|_| roots.iter().filter(|it| *it == root).count() > 1) {
                series.guess(root, &series.own_folder());
            }
            // A container has seen the host below a folder.
            let tops = series.tree.children("/").into_iter().filter(|it| is_movable(it) && series.place_of(it) == *it);
            let has_host =
                |top: &&str| is_root(|it| series.tree.has(&join(top, it))) && series.tree.has(&join(top, "etc/passwd"));
            for top in Vec::from_iter(tops.filter(has_host).filter(|_| !series.tree.has("/etc")).map(str::to_owned)) {
                series.set(&top, "/");
            }
        }
    }

    /// True if a stack or one of its mounts gets data from a path.
    pub(super) fn is_used(&self, series: usize, source: &str) -> bool {
        self.used_sources(series).iter().any(|it| overlap(it, source))
    }

    fn used_sources(&self, series: usize) -> Vec<String> {
        let places = self.mounts().map(|it| &it.2.place).chain(self.stacks.iter().flat_map(|it| &it.texts));
        let parts = Vec::from_iter(self.layout.parts.iter().filter(|it| it.series == series));
        let sources = places.flat_map(|place| {
            let own = parts.iter().filter(|it| overlap(&it.place, place));
            own.map(|it| append(&it.source, below(place, &it.place).unwrap_or_default()))
        });
        sources.filter(|it| !self.series[series].tree.lacks(it)).collect()
    }

    pub(super) fn lacking(&self) -> BTreeSet<String> {
        self.mounts().map(|it| it.2.place.clone()).filter(|it| !self.may_have(it)).collect()
    }

    /// Moves a folder that has a missing path behind another beginning, such as /data/opt for /opt. True if it has.
    pub(super) fn match_paths(&mut self) -> bool {
        let spares = self.spares();
        for place in self.lacking().iter().filter(|it| !is_volume(it)) {
            let is_absolute = self.mounts().any(|it| it.2.place == *place && (!it.2.is_relative || it.0.is_on_host));
            let fits = |spare: &Spare| {
                let (mut source, mut place, mut common) = (spare.source.as_str(), place.as_str(), 1);
                while file_name(parent(source)) == file_name(parent(place)) && parent(source) != "/" {
                    (source, place, common) = (parent(source), parent(place), common + 1);
                }
                let series = &self.series[spare.series];
                // The folder of a stack, or of all stacks, was saved from the inside.
                let is_inside = parent(source) == "/" && series.guessed == ["/"] && !series.snapshot.is_beside_archives;
                let has_stack = self
                    .stacks
                    .iter()
                    .any(|it| it.folder == series.place_of("/") && it.mounts().any(|it| it.place == place));
                let is_clear = common > 1
                    && (parent(source) == "/"
                        || parent(place) == "/"
                        || series.guessed.iter().any(|it| is_in(source, it)));
                let (source, place) =
                    if is_inside && parent(place) != "/" { ("/", parent(place)) } else { (source, place) };
                let is_free = is_absolute || !self.is_used(spare.series, source);
                ((is_clear || is_inside && has_stack) && is_free)
                    .then(|| (spare.series, source.to_owned(), place.to_owned()))
            };
            let found =
                spares.iter().filter(|it| it.may_move && file_name(&it.source) == file_name(place)).filter_map(fits);
            if let [(series, source, place)] = &Vec::from_iter(found)[..] {
                let series = &mut self.series[*series];
                if !series.places.contains_key(source) || series.guessed.contains(source) {
                    series.set(source, place);
                    // Beside /data/opt, /data/home is /home.
                    let others = series
                        .tree
                        .children(parent(source))
                        .into_iter()
                        .filter(|it| parent(place) == "/" && !series.places.contains_key(*it));
                    let others = Vec::from_iter(others.map(|it| (it.to_owned(), join("/", file_name(it)))));
                    others
                        .iter()
                        .filter(|it| ["/home", "/mnt", "/opt", "/root", "/srv"].contains(&&*it.1))
                        .for_each(|it| series.set(&it.0, &it.1));
                    return true;
                }
            }
        }
        false
    }

    /// Gives mounts the folders that clearly have their names. True if there was one.
    pub(super) fn match_names(&mut self) -> bool {
        let (spares, lacking) = (self.spares(), self.lacking());
        let pairs = Vec::from_iter(
            lacking.iter().flat_map(|place| self.rate(&spares, place).into_iter().map(move |it| (it.0, it.1, place))),
        );
        let mut has_matched = false;
        for (fit, spare, place) in pairs.iter().filter(|it| it.0 >= Fit::Alike) {
            let is_rival = |(its, other, wanted): &(Fit, &Spare, &String)| {
                let meets = other.series == spare.series && overlap(&other.source, &spare.source);
                match wanted == place {
                    true => its > fit || its == fit && !(meets && is_in(&other.source, &spare.source)),
                    false => meets && its >= fit,
                }
            };
            if !pairs.iter().any(is_rival) && self.series[spare.series].place_of(&spare.source) != **place {
                self.series[spare.series].set(&spare.source, place);
                has_matched = true;
            }
        }
        has_matched
    }

    /// Returns the folders that may belong at a place, the likeliest first.
    pub(super) fn candidates<'s>(&self, spares: &'s [Spare], place: &str) -> Vec<&'s Spare> {
        let mut rated = self.rate(spares, place);
        rated.sort_by_key(|it| std::cmp::Reverse(it.0));
        rated.into_iter().map(|it| it.1).take(12).collect()
    }

    fn rate<'s>(&self, spares: &'s [Spare], place: &str) -> Vec<(Fit, &'s Spare)> {
        let Some((stack, service, mount)) = self.mounts().find(|it| it.2.place == place) else { return Vec::new() };
        let engine = Server::all(&self.stacks).iter().find(|it| it.data() == Some(place)).map(|it| it.engine);
        let (project, key) = (&stack.project, file_name(place).trim_start_matches(&format!("{}_", stack.project)));
        let names = [place, &format!("{project} {key}")].map(telling);
        let owners = [
            project,
            &service.container_name,
            &format!("{project} {}", service.name),
            &format!("{project} {} 1", service.name),
        ]
        .map(|it| telling(it));
        let is_common = engine.is_none() && ["data", "config", "db", "files", "app"].contains(&key);
        let rate = |spare: &'s Spare| {
            let (series, has) =
                (&self.series[spare.series], |all: &[Vec<String>]| spare.labels.iter().any(|it| all.contains(it)));
            let job = telling(file_name(series.snapshot.job()));
            // `docker run --volumes-from` saves the paths that the container sees.
            let is_target = spare.source == mount.target
                && series.tree.nearest("/").is_implied
                && series.tree.roots().contains(&&*mount.target);
            let fit = match spare.may_move {
                _ if spare.engine != engine && (engine.is_some() || !has(&names)) => return None,
                true if has(&names) => Fit::Named,
                _ if is_target && (owners.contains(&job) || names.contains(&job)) => Fit::Named,
                true if spare.is_whole && (has(&owners) || !is_common && has(&[telling(key)])) => Fit::Alike,
                _ if has(&names)
                    || spare.is_whole && [project, key].iter().any(|it| mentions(&series.said(&spare.source), it)) =>
                {
                    Fit::Likely
                }
                _ if spare.is_whole
                    || is_target
                    || engine.is_some() && spare.may_move && parent(&spare.source) == "/"
                    || file_name(&spare.source) == file_name(place) =>
                {
                    Fit::Possible
                }
                _ => return None,
            };
            Some((fit, spare))
        };
        spares.iter().filter_map(rate).collect()
    }

    pub(super) fn spares(&self) -> Vec<Spare> {
        let mut all = Vec::new();
        for (index, series) in self.series.iter().enumerate().filter(|_| !self.lacking().is_empty()) {
            let (tree, used, servers) = (&series.tree, self.used_sources(index), databases::find_files(index, series));
            let is_spare = |path: &&str| {
                let is_dump =
                    |file: &str| databases::is_named_like_a_dump(file) || self.dumps.iter().any(|it| it.source == file);
                tree.has_data(path)
                    && !used.iter().any(|it| overlap(it, path))
                    && !series.skipped.keys().any(|it| is_in(path, it))
                    && !self.layout.superseded.iter().any(|it| it.series == index && is_in(path, &it.source))
                    && (series.snapshot.only.is_empty() || series.snapshot.only.iter().any(|it| is_in(path, it)))
                    && (tree.nearest(path).is_partial
                        || !series.snapshot.is_tree && path.len() == 1 && !tree.nearest("/").is_implied
                        || !tree.files_in(path).all(|it| is_dump(it.0)))
                    && !super::has_only_archives(series, path)
            };
            let folders = ["/"].into_iter().chain(tree.all_in("/").filter(|it| it.1.is_folder).map(|it| it.0));
            let root = sole_root(series);
            for path in folders.filter(|it| it.matches('/').count() < 8).filter(is_spare) {
                let (place, is_guessed) = (series.place_of(path), series.guessed.iter().any(|it| it == path));
                let is_all = is_guessed && series.guessed.len() == 1
                    || root.as_deref() == Some(path)
                    || path == "/" && !tree.nearest("/").is_implied;
                let in_guess = series.guessed.iter().any(|it| is_in(path, it));
                let name = |path: &str| dates::family(file_name(path));
                let mut labels = vec![name(path), format!("{} {}", name(parent(path)), name(path)), place.clone()];
                let job = series.snapshot.job();
                labels.extend(
                    [job, file_name(job), job.rsplit('#').next().unwrap_or_default(), &series.snapshot.tags]
                        .map(str::to_owned)
                        .into_iter()
                        .filter(|_| is_all),
                );
                labels.extend((parent(path) == "/").then(|| format!("{} {}", file_name(job), name(path))));
                let is_volume = crate::paths::is_volume_name(&place) && series.places.contains_key(path);
                let is_its = |it: &&databases::Files| {
                    matches!(it.engine, Engine::Postgres | Engine::MySql) && is_in(&it.source, path)
                };
                all.push(Spare {
                    series: index,
                    source: if tree.children(path) == [join(path, "_data")] {
                        join(path, "_data")
                    } else {
                        path.to_owned()
                    },
                    labels: labels.iter().map(|it| telling(it)).filter(|it| !it.is_empty()).collect(),
                    is_whole: is_all && (path != "/" || in_guess) || is_guessed || is_volume,
                    may_move: in_guess
                        || is_movable(path) && !tree.has("/etc/passwd")
                        || is_all && !series.snapshot.is_tree && !self.is_placed(index),
                    engine: servers.iter().find(is_its).map(|it| it.engine),
                });
            }
        }
        all
    }

    fn is_placed(&self, series: usize) -> bool {
        self.series[series].places.contains_key("/")
    }
}

//! Decides which parts of a backup go where on the recovered host.

use std::collections::BTreeMap;

use crate::catalog::{CONTAINER, HOME_ASSISTANT, Snapshot, Tool};
use crate::dates::{self, DAY};
use crate::paths::{append, below, file_name, is_in, is_root, is_volume, is_volume_name, join, parent};
use crate::shell::NOTES;
use crate::tree::Tree;
use crate::words::plain;

/// The folder for the parts of Home Assistant's own backups.
pub(crate) const HOME_ASSISTANT_FOLDER: &str = "/srv/homeassistant";

/// Folders that each host has, with files of its own or of several applications. Their entries are restored one by one.
const SHARED: [&str; 12] =
    ["/", "/etc", "/home", "/media", "/mnt", "/opt", "/root", "/srv", "/usr", "/usr/local", "/var", "/var/lib"];

/// Folders of the operating system, which a fresh host has its own of.
const SYSTEM: [&str; 24] = [
    "/bin",
    "/boot",
    "/dev",
    "/lib",
    "/lib32",
    "/lib64",
    "/libx32",
    "/lost+found",
    "/proc",
    "/run",
    "/sbin",
    "/snap",
    "/sys",
    "/usr/bin",
    "/usr/lib",
    "/usr/libexec",
    "/usr/sbin",
    "/usr/share",
    "/usr/include",
    "/var/cache",
    "/var/lock",
    "/var/log",
    "/var/run",
    "/var/tmp",
];

pub(crate) fn is_shared_or_system(path: &str) -> bool {
    SHARED.contains(&path) || SYSTEM.contains(&path)
}

/// True if a path in a backup may not be that of the host: it's relative, or that of a container or a temporary copy.
pub(crate) fn is_movable(source: &str) -> bool {
    let top = join("/", source.split('/').nth(1).unwrap_or_default());
    !is_shared_or_system(&top)
        || ["/mnt/source", "/mnt/volumes", "/mnt/restic", "/var/tmp"].iter().any(|it| is_in(source, it))
}

/// A snapshot with its files, and the places of those that don't go where they were saved from.
#[derive(Debug, Clone)]
pub(crate) struct Series<'a> {
    pub(crate) snapshot: &'a Snapshot,
    pub(crate) tree: Tree,
    /// Places by their paths in the snapshot.
    pub(crate) places: BTreeMap<String, String>,
    /// The paths whose places are only a guess.
    pub(crate) guessed: Vec<String>,
    /// The paths that aren't restored, each with the reason.
    pub(crate) skipped: BTreeMap<String, &'static str>,
    /// The paths that restic was asked to save.
    roots: Vec<String>,
}

impl<'a> Series<'a> {
    /// Finds the places that the snapshot itself tells.
    pub(crate) fn new(tool: Tool, name: &str, snapshot: &'a Snapshot, tree: Tree) -> Self {
        let mut series = Self {
            snapshot,
            tree,
            places: BTreeMap::new(),
            guessed: Vec::new(),
            skipped: BTreeMap::new(),
            roots: Vec::new(),
        };
        match (tool, &snapshot.member) {
            (_, Some(_)) if snapshot.series == HOME_ASSISTANT => {
                series.set("/data", &join(HOME_ASSISTANT_FOLDER, "config"))
            }
            (_, Some(_)) => series.set("/", &join(HOME_ASSISTANT_FOLDER, &plain(&snapshot.series, "-"))),
            (Tool::Restic, None) => series.find_roots(),
            (_, None) => series.find_loose_files(tool),
        }
        // A reboot would empty it.
        if series.tree.has_data("/tmp")
            && series.place_of("/tmp") == "/tmp"
            && !series.tree.all_in("/tmp").any(|it| it.0.contains("borgmatic"))
        {
            series.places.insert("/tmp".to_owned(), "/srv/from-tmp".to_owned());
        }
        series.find_volumes(name);
        for path in &snapshot.without {
            series.tree.remove(path);
        }
        if !snapshot.only.is_empty() {
            series.tree.keep(&snapshot.only);
        }
        series
    }

    /// Returns a path as `SERIES:/PATH`.
    pub(crate) fn said(&self, source: &str) -> String {
        format!("{}:{source}", self.snapshot.series)
    }

    /// Returns the paths that only differ from this one in their dates.
    pub(crate) fn relatives(&self, source: &str) -> Vec<&str> {
        let (family, depth) = (dates::family(source), source.matches('/').count());
        let fixed = parent(family.split('*').next().unwrap_or_default());
        let all = self.tree.all_in(fixed).map(|it| it.0).take_while(|_| family != source);
        all.filter(|it| it.matches('/').count() == depth && dates::family(it) == family).collect()
    }

    /// Returns the name that a path of another night has in this one.
    pub(crate) fn tonight(&self, source: &str) -> String {
        let others = if self.tree.has(source) { Vec::new() } else { self.relatives(source) };
        others.into_iter().max_by_key(|it| self.tree.nearest(it).time).unwrap_or(source).to_owned()
    }

    /// Returns the path that would go to a place, whether the snapshot has it or not.
    pub(crate) fn source_for(&self, place: &str) -> String {
        let moved = self.places.iter().rev().find_map(|(source, to)| Some(append(source, below(place, to)?)));
        moved.unwrap_or_else(|| crate::paths::usual_path(place))
    }

    /// True if the folder at a place was saved, and not only something in it.
    pub(crate) fn has_whole(&self, place: &str) -> bool {
        let source = self.source_for(place);
        self.tree.has_data(&source) && !self.is_on_the_way(&source)
    }

    /// Returns a folder that is named after the series.
    pub(crate) fn own_folder(&self) -> String {
        join("/srv", &plain(self.snapshot.job(), "-"))
    }

    pub(crate) fn set(&mut self, source: &str, place: &str) {
        self.places.retain(|other, _| !self.guessed.contains(other) || !is_in(other, source));
        self.guessed.retain(|other| !is_in(other, source));
        let volume = Some(crate::paths::place_at(place)).filter(|it| is_volume_name(it));
        self.places.insert(source.to_owned(), volume.unwrap_or_else(|| place.to_owned()));
    }

    pub(crate) fn guess(&mut self, source: &str, place: &str) {
        self.set(source, place);
        self.guessed.push(source.to_owned());
    }

    /// Guesses that a path is the volume with this name, as far as Docker allows the name.
    fn guess_volume(&mut self, source: &str, name: &str) {
        self.guess(source, &if is_volume_name(name) { name.to_owned() } else { format!("{}_data", plain(name, "_")) });
    }

    /// After `cd /srv; restic backup app`, the snapshot names /srv/app, but has /app.
    fn find_roots(&mut self) {
        for path in &self.snapshot.paths {
            let mut endings = path.match_indices('/').map(|(at, _)| &path[at..]);
            let found = endings.find(|ending| self.tree.has(ending));
            // After `cd /data; restic backup .`, a folder in it may have the same name.
            let is_alone = self.snapshot.paths.len() == 1;
            let is_all = |root: &&str| !is_alone || self.tree.nearest(root).files == self.tree.nearest("/").files;
            let Some(root) = found.filter(is_all).or(is_alone.then_some("/")) else { continue };
            if root != path {
                self.set(root, path);
            }
            // autorestic mounts each volume there.
            if self.snapshot.is_location && path == "/data" {
                self.guess_volume(root, self.snapshot.job());
            } else if self.tree.nearest(root).is_file && parent(path) == "/" {
                self.set(root, &append(&join("/srv/dumps", &plain(self.snapshot.job(), "-")), root));
            } else if self.snapshot.host == CONTAINER && is_movable(path) {
                self.guess(root, path);
            }
            self.roots.push(root.to_owned());
        }
    }

    /// Handles archives that were made inside a folder, and those of docker-volume-backup.
    fn find_loose_files(&mut self, tool: Tool) {
        let top = self.tree.children("/");
        let is_file = |path: &&str| self.tree.nearest(path).is_file;
        let is_of_host = match self.tree.nearest("/").is_implied {
            true => top.iter().any(|path| SHARED.contains(path)) || !top.iter().any(is_file),
            false => is_root(|path| self.tree.has(&join("/", path))),
        };
        if top == ["/backup"] && !self.tree.children("/backup").iter().any(|it| file_name(it).contains("compose.y")) {
            let mounts: Vec<String> = self.tree.children("/backup").into_iter().map(str::to_owned).collect();
            let has_compose = |tree: &Tree, mount: &str| {
                tree.all_in(mount)
                    .any(|(path, _)| file_name(path).contains("compose.y") && path.matches('/').count() < 5)
            };
            for mount in mounts {
                if has_compose(&self.tree, &mount) || !self.tree.nearest(&mount).is_folder {
                    self.guess(&mount, &join("/srv", file_name(&mount)));
                } else {
                    self.guess_volume(&mount, file_name(&mount));
                }
            }
        } else if !is_of_host {
            self.guess("/", &self.own_folder());
        } else if tool == Tool::Tar && !self.tree.has("/etc/passwd") {
            let is_relative = |path: &&str| is_movable(path) && !is_file(path) && !self.tree.nearest(path).is_implied;
            for path in Vec::from_iter(top.into_iter().filter(is_relative).map(str::to_owned)) {
                self.guess(&path, &if dates::family(&path) == path { path.clone() } else { self.own_folder() });
            }
        }
    }

    /// Finds Docker's volumes, and borgmatic's dumps.
    fn find_volumes(&mut self, name: &str) {
        let mut found = Vec::new();
        for path in self.tree.named(|name| name == "_data") {
            let volume = file_name(parent(path));
            let is_dockers = !["containers/storage", "zerobyte", "/_data/"].iter().any(|other| path.contains(other));
            let is_alone = self.tree.children(parent(path)).len() == 1 && is_movable(path);
            if (is_alone || file_name(parent(parent(path))) == "volumes") && is_dockers && is_volume_name(volume) {
                found.push((path.to_owned(), volume.to_owned()));
            }
        }
        for hook in self.hooks() {
            found.push((hook.to_owned(), format!("{NOTES}/{}/{}", plain(name, "-"), file_name(hook))));
        }
        self.places.extend(found);
    }

    /// Returns the folders in which borgmatic has put dumps.
    pub(crate) fn hooks(&self) -> impl Iterator<Item = &str> {
        self.tree.named(|name| name.ends_with("_databases")).filter(|path| parent(path).ends_with("borgmatic"))
    }

    /// Returns the place of a path in the snapshot.
    pub(crate) fn place_of(&self, source: &str) -> String {
        let mut holders = self.places.iter().filter_map(|(path, place)| Some(append(place, below(source, path)?)));
        holders.next_back().unwrap_or_else(|| source.to_owned())
    }

    fn is_on_the_way(&self, source: &str) -> bool {
        let is_above_root = !self.roots.is_empty() && !self.roots.iter().any(|root| is_in(source, root));
        !self.places.contains_key(source) && (is_above_root || self.tree.nearest(source).is_implied)
    }

    /// Returns why a path isn't restored. The reason is empty for files that nobody would miss.
    fn reason_to_skip(&self, source: &str, place: &str) -> Option<&'static str> {
        let has = |folder: &str, name: &str| self.tree.has(&join(folder, name));
        let holds_volumes = |folder: &str| {
            file_name(folder) == "volumes"
                && self
                    .places
                    .range(format!("{folder}/")..)
                    .next()
                    .is_some_and(|(path, _)| file_name(path) == "_data" && parent(parent(path)) == folder)
        };
        let (folder, name) = (parent(source), file_name(source));
        let leads_to_a_place = self.places.keys().any(|path| is_in(path, source));
        if let Some(why) = self.skipped.get(source) {
            Some(why)
        } else if holds_volumes(folder) && has(source, "opts.json") {
            Some("a volume whose data are on a share or another disk")
        } else if leads_to_a_place {
            None
        } else if holds_volumes(folder)
            || holds_volumes(parent(folder))
            || is_in(folder, "/var/lib/docker/containers")
            || self.snapshot.member.is_some() && source == place
            || folder == "/var/lib/docker/volumes"
            || name == "bootstrap" && folder.ends_with("borgmatic")
        {
            Some("")
        } else if holds_volumes(&join(folder, "volumes")) && has(folder, "image")
            || is_in(place, "/var/lib/docker") && place != "/var/lib/docker"
        {
            Some("Docker's own files")
        } else if SYSTEM.iter().any(|system| is_in(place, system))
            || self.tree.has("/etc/passwd")
                && runbook_backup_core::machine::is_among("/swap* /vmlinuz* /initrd* /var/spool", place)
            || place == "/etc" && has(source, "passwd")
            || parent(place) == "/var/lib" && (has(folder, "dpkg") || has(folder, "rpm"))
        {
            Some("files of the operating system")
        } else {
            None
        }
    }
}

/// A path of a snapshot, and where it goes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Part {
    /// The index of its series.
    pub(crate) series: usize,
    pub(crate) source: String,
    pub(crate) place: String,
}

/// The parts of a backup. No place is inside another one.
#[derive(Debug, Default)]
pub(crate) struct Layout {
    pub(crate) parts: Vec<Part>,
    /// The parts that aren't restored, with the reason.
    pub(crate) left_out: Vec<(Part, &'static str)>,
    /// The parts whose places get the data of a newer series.
    pub(crate) superseded: Vec<Part>,
}

impl Layout {
    /// Lays out series, of which the newest comes first.
    pub(crate) fn of(all: &[Series<'_>]) -> Self {
        let (mut layout, mut found) = (Self::default(), Vec::new());
        for (index, series) in all.iter().enumerate() {
            layout.walk(series, index, "/", &mut found);
        }
        // Outer places come first, and of equal ones, the newest.
        found.sort_by_key(|part| (part.place.matches('/').count(), part.series));
        for part in found {
            layout.insert(all, part);
        }
        layout.parts.sort_by(|a, b| (is_volume(&a.place), &a.place).cmp(&(is_volume(&b.place), &b.place)));
        layout
    }

    fn walk(&mut self, series: &Series<'_>, index: usize, source: &str, found: &mut Vec<Part>) {
        let (place, entry) = (series.place_of(source), series.tree.nearest(source));
        let part = Part { series: index, source: source.to_owned(), place: place.clone() };
        if let Some(reason) = series.reason_to_skip(source, &place) {
            // borgmatic has its own files below /run or /tmp.
            let is_bootstrap =
                series.tree.all_in(source).all(|(path, _)| path.contains("borgmatic")) && entry.is_implied;
            self.left_out.extend((!reason.is_empty() && !is_bootstrap).then_some((part, reason)));
            return;
        }
        let mut inner = series
            .places
            .keys()
            .chain(series.skipped.keys())
            .filter(|it| series.tree.has(it))
            .chain(&series.snapshot.only)
            .chain(&series.snapshot.without);
        let holds_a_place = inner.any(|path| path != source && is_in(path, source)) || place == "/var/lib/docker";
        let is_shared = SHARED.contains(&place.as_str()) || parent(&place) == "/home";
        let is_split = holds_a_place || is_shared || series.is_on_the_way(source);
        let is_too_full_to_split = entry.is_partial && !holds_a_place && place != "/";
        if !entry.is_folder
            || !is_split
            || is_volume_name(&place) && series.snapshot.only.iter().all(|it| is_in(source, it))
            || is_too_full_to_split
        {
            found.push(part);
        } else {
            if entry.is_partial {
                self.left_out.push((part, "those of its many entries that aren't named here"));
            }
            for child in series.tree.children(source) {
                self.walk(series, index, child, found);
            }
        }
    }

    /// Adds a part. If an earlier one holds its place, either that has the same data, or it's split to make room.
    fn insert(&mut self, all: &[Series<'_>], part: Part) {
        while let Some(at) = self.parts.iter().position(|outer| is_in(&part.place, &outer.place)) {
            let outer = self.parts[at].clone();
            let (tree, rest) = (&all[outer.series].tree, below(&part.place, &outer.place).unwrap_or_default());
            let same = tree.get(&append(&outer.source, rest)).filter(|entry| entry.files > 0);
            let (own, is_newer) = (&all[part.series], outer.series <= part.series);
            if same.is_some() && is_newer
                || own.tree.nearest(&part.source).files == 0 && (rest.is_empty() || same.is_some())
            {
                // One of a night's jobs may save a folder that the other excludes.
                let is_same_night = (all[outer.series].snapshot.time - own.snapshot.time).abs() < DAY / 2;
                let is_excluded = |path: &&str| {
                    let theirs = append(&append(&outer.source, rest), below(path, &part.source).unwrap_or_default());
                    own.tree.nearest(path).is_folder
                        && own.tree.has_data(path)
                        && (tree.lacks(&theirs) || tree.nearest(&theirs).files == 0)
                };
                let inner = own
                    .tree
                    .all_in(&part.source)
                    .map(|it| it.0)
                    .filter(|_| is_same_night && outer.series != part.series)
                    .filter(is_excluded);
                for source in runbook_backup_core::paths::outermost(inner) {
                    self.insert(
                        all,
                        Part { series: part.series, source: source.to_owned(), place: own.place_of(source) },
                    );
                }
                return self.superseded.push(part);
            }
            let entry = tree.nearest(&outer.source);
            if !rest.is_empty() && (entry.is_partial || !entry.is_folder || is_volume(&outer.place)) {
                return self.left_out.push((part, "its place is inside another part"));
            }
            self.parts.remove(at);
            if same.is_some() && rest.matches('/').count() <= 1 {
                self.superseded.push(Part {
                    series: outer.series,
                    source: append(&outer.source, rest),
                    place: part.place.clone(),
                });
            }
            for child in tree.children(&outer.source).into_iter().filter(|_| !rest.is_empty()) {
                let (source, place) = (child.to_owned(), join(&outer.place, file_name(child)));
                let is_replaced = place == part.place;
                self.parts.extend((!is_replaced).then_some(Part { series: outer.series, source, place }));
            }
        }
        self.parts.push(part);
    }

    /// Returns the series and the path that a place gets its data from.
    pub(crate) fn source_of(&self, place: &str) -> Option<(usize, String)> {
        self.parts.iter().find_map(|part| Some((part.series, append(&part.source, below(place, &part.place)?))))
    }

    /// Returns the place of a path, if that is restored.
    pub(crate) fn place_of(&self, series: usize, source: &str) -> Option<String> {
        let mut own = self.parts.iter().filter(|part| part.series == series);
        own.find_map(|part| Some(append(&part.place, below(source, &part.source)?)))
    }

    /// Adds a path that would be left out, because a stack needs it.
    pub(crate) fn add(&mut self, all: &[Series<'_>], place: &str) {
        let is_free = !self.parts.iter().any(|part| crate::paths::overlap(&part.place, place));
        let found = self.left_out.iter().filter(|(it, _)| !all[it.series].skipped.contains_key(&it.source)).find_map(
            |(part, _)| {
                let source = append(&part.source, below(place, &part.place)?);
                all[part.series].tree.has(&source).then(|| Part {
                    series: part.series,
                    source,
                    place: place.to_owned(),
                })
            },
        );
        self.parts.extend(found.filter(|_| is_free));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Lays out snapshots, each given by restic's paths and its members.
    fn laid_out(tool: Tool, snapshots: &[(&[&str], &[&str])]) -> Vec<String> {
        let snapshot = |paths: &[&str]| Snapshot {
            series: "night".to_owned(),
            paths: paths.iter().map(|path| (*path).to_owned()).collect(),
            ..Snapshot::default()
        };
        let made: Vec<Snapshot> = snapshots.iter().map(|(paths, _)| snapshot(paths)).collect();
        let all: Vec<Series<'_>> = made
            .iter()
            .zip(snapshots)
            .map(|(it, (_, members))| Series::new(tool, "nas", it, Tree::of(*members)))
            .collect();
        let layout = Layout::of(&all);
        let parts = layout.parts.iter().map(|part| format!("{}:{} {}", part.series, part.source, part.place));
        parts.chain(layout.left_out.iter().map(|(part, _)| format!("not {}", part.source))).collect()
    }

    #[test]
    fn of_a_whole_host_the_system_is_left_out() {
        let members = [
            "/etc/",
            "/etc/passwd",
            "/usr/bin/ls",
            "/var/lib/dpkg/",
            "/home/ann/",
            "/home/ann/app/",
            "/home/ann/app/x",
            "/var/lib/docker/image/",
            "/var/lib/docker/volumes/metadata.db",
            "/var/lib/docker/volumes/db/_data/x",
            "/var/lib/docker/volumes/nfs/_data/",
            "/var/lib/docker/volumes/nfs/opts.json",
        ];
        let expected = [
            "0:/home/ann/app /home/ann/app",
            "0:/var/lib/docker/volumes/db/_data db",
            "not /etc",
            "not /usr/bin",
            "not /var/lib/docker/image",
            "not /var/lib/docker/volumes/nfs",
            "not /var/lib/dpkg",
        ];
        assert_eq!(laid_out(Tool::Borg, &[(&[], &members)]), expected);
    }

    #[test]
    fn relative_snapshots_go_where_they_were_made() {
        assert_eq!(laid_out(Tool::Restic, &[(&["/data"], &["/f", "/data/", "/data/g"])]), ["0:/ /data"]);
        assert_eq!(laid_out(Tool::Restic, &[(&["/srv/app"], &["/app/", "/app/f"])]), ["0:/app /srv/app"]);
        assert_eq!(laid_out(Tool::Restic, &[(&["/a/b"], &["/a/", "/a/b/", "/a/b/f"])]), ["0:/a/b /a/b"]);
        assert_eq!(laid_out(Tool::Tar, &[(&[], &["./", "./compose.yaml", "./data/"])]), ["0:/ /srv/night"]);
    }

    #[test]
    fn of_two_series_each_place_gets_the_newest_data() {
        let outer: (&[&str], &[&str]) = (&["/d"], &["/d/", "/d/a", "/d/photos/", "/d/photos/old"]);
        let without: (&[&str], &[&str]) = (&["/d"], &["/d/", "/d/a", "/d/photos/"]);
        let inner: (&[&str], &[&str]) = (&["/d/photos"], &["/d/", "/d/photos/", "/d/photos/new"]);
        assert_eq!(laid_out(Tool::Restic, &[outer, inner]), ["0:/d /d"]);
        assert_eq!(laid_out(Tool::Restic, &[inner, outer]), ["1:/d/a /d/a", "0:/d/photos /d/photos"]);
        assert_eq!(laid_out(Tool::Restic, &[without, inner]), ["0:/d/a /d/a", "1:/d/photos /d/photos"]);
        assert_eq!(laid_out(Tool::Restic, &[inner, inner]), ["0:/d/photos /d/photos"]);
    }
}

//! `restore-path`: brings back one file or folder of a Docker host, as it was at its night's moment.

use std::collections::BTreeSet;

use runbook_backup_core::rollback;
use runbook_sdk::prelude::*;

use super::{Comparison, Decision, carry_out};
use crate::catalog::{PlaceKind, Server, Stored};
use crate::docker::Container;
use crate::files;
use crate::jobs::Job;
use crate::paths::{is_below, is_in, is_usable, join, literal, parent, rebase};
use crate::repository::{QUIET_TAG, wanted_with_key};
use crate::restore::notes::DONE;
use crate::survey::folder_name;
use crate::words::list;

wanted_with_key! {
    /// The backup to take, as in `compose/restore`.
    night: String,
    /// A word for the folder with the present state, such as today's date. A second run with the same one changes nothing.
    #[input(pattern = "^[A-Za-z0-9_-]{1,40}$")]
    label: String,
    /// The path that it had on the host, also if it's in a volume, or the dump of a database.
    path: String,
    /// Another path for it, at which nothing may be yet. If empty, it replaces what is in its place.
    #[input(default = "")]
    to: String,
    /// As in `compose/restore`.
    #[input(default)]
    accept: Vec<String>,
}

pub(crate) fn converge(wanted: Wanted) -> Result<()> {
    for path in [&wanted.path, &wanted.to].into_iter().filter(|it| !it.is_empty()) {
        ensure!(is_usable(path) && path != "/" && *path == join("/", path), "{path:?} is no plain, absolute path");
    }
    carry_out(wanted.key(), &wanted.night, &wanted.accept, (&wanted.label, &wanted.path), |it| {
        it.decide_on_path(&wanted)
    })
    .map(drop)
}

/// A place or a dump.
struct Piece<'c> {
    path: &'c str,
    stored: &'c Stored,
    is_sqlite: bool,
}

impl Comparison<'_> {
    fn decide_on_path(&self, Wanted { path, to, .. }: &Wanted) -> Result<Decision> {
        let (name, is_beside) = (self.catalog.describe(path), !to.is_empty());
        if let Some(server) = self.catalog.servers().find(|it| it.files().any(|own| is_in(path, own))) {
            fail!(
                "{name} belongs to the databases of {0}, which are saved as dumps: restore {0}/DATABASE, or its stack",
                server.container
            );
        }
        let target = if is_beside { Some(to.clone()) } else { self.today(path) };
        let target = target.context(format!("the place of {name} is gone: restore its stack, or add `--beside`"))?;
        let (above, aside) = (parent(&target), self.mounts.aside(&target, self.name));
        let real = files::resolve(self.site, &[&above])?.remove(&above).unwrap_or_default();
        ensure!(real == above, "{above} leads to {real} today: name a real folder with `--to`");
        let is_there = !files::describe(self.site, &[&target])?.is_empty();
        ensure!(!(is_there && is_beside), "{target} is there already");
        let excluded = self.catalog.places.iter().rfind(|it| is_in(path, &it.path)).is_some_and(|it| it.is_excluded);
        ensure!(!excluded && !self.unsaved().contains(path), "{name} was left out of the backup");

        let servers = self.catalog.servers().flat_map(Server::files).filter_map(|it| self.today(it));
        let staying =
            Vec::from_iter(self.unsaved().into_iter().chain(servers).filter(|it| is_there && is_below(it, &target)));
        let stays = |it: &str| staying.iter().any(|kept| is_in(it, kept));
        let disks = list(self.mounts.below(&target).filter(|it| !stays(it)));
        ensure!(disks.is_empty(), "{name} has other disks in it: restore its stack, or each by itself ({disks})");
        staying.iter().for_each(|it| warn!("{it} stays as it is, since the backup doesn't have its files"));
        let holes = self
            .catalog
            .stacks
            .iter()
            .flat_map(|it| &it.holes)
            .filter(|it| is_in(&it.path, path) || is_in(path, &it.path));
        for pattern in BTreeSet::from_iter(holes.filter_map(|it| it.pattern.as_ref())) {
            warn!("the backup lacks the files that match {pattern}; present ones are set aside with the others");
        }

        let (pieces, fetched) = (self.pieces(path)?, format!("{aside}/restored{path}"));
        let bytes =
            pieces.iter().filter(|it| is_in(it.path, path)).map(|it| it.stored.bytes).fold(0, u64::saturating_add);
        self.check_room(&[(target.clone(), bytes)])?;
        let mut fetch = self.fetch(path, &pieces, &aside)?.then("check_arrived").args([&fetched, &name]);
        fetch = fetch
            .then("drop_fetched")
            .arg(&fetched)
            .args(staying.iter().map(|it| &it[target.len()..]))
            .then("flush_disk_of")
            .arg(&aside);

        // A container goes on with a file that it has open, and with a mount whose source was removed.
        let has_database = pieces.iter().any(|it| it.is_sqlite);
        let is_affected = |source: &str, writes: bool| {
            !is_beside
                && (is_in(source, &target) && !stays(source)
                    || (is_there || has_database) && writes && is_in(&target, source))
        };
        let users =
            self.users()?.into_iter().filter(|(it, source, writes)| it.is_running() && is_affected(source, *writes));
        let mut users = Vec::from_iter(users.map(|it| it.0));
        // One that runs in another's network loses it, unless it's started again after that one.
        let is_inside = |it: &&Container| {
            it.is_running()
                && it
                    .namespace_owners()
                    .filter_map(|it| self.docker.container(it))
                    .any(|owner| users.iter().any(|it| it.id == owner.id))
        };
        let inside = Vec::from_iter(self.docker.containers.iter().filter(is_inside));
        users.extend(inside);
        users.sort_by_key(|it| (it.namespace_owners().count(), &it.name));
        users.dedup_by_key(|it| &it.name);
        if let Some(user) = users.iter().find(|it| it.auto_remove) {
            fail!(
                "{} uses {name}, and would be removed if it were stopped: stop it yourself, or add `--beside`",
                user.name
            );
        }
        let users = Vec::from_iter(users.iter().map(|it| &it.name));
        let hold = users.iter().fold(Job::default(), |job, user| job.then("hold_container").args(["stop", user]));
        let (old, marker) = (format!("{aside}{target}"), format!("{}/cleared", self.folder));
        let swap = |function| hold.clone().then(function).args([&fetched, &target, &old, &marker]).args(&staying);
        let mut replace =
            if is_beside { Job::of("make_own_folder", [&above]) } else { Job::of("make_parents", [&fetched, &target]) };
        replace = replace.and(swap("swap_in"));
        let (mut undo, mut places) = (swap("swap_back"), vec![target.clone()]);
        for piece in pieces.iter().filter(|it| !is_beside && is_in(it.path, path)) {
            let place = rebase(piece.path, path, &target);
            replace.add("note_restored", [&piece.stored.snapshot, &place]);
            undo.add("note_state", [DONE, &place]);
            places.push(self.catalog.describe(piece.path));
        }
        if !is_beside {
            let [note, unnote] = rollback::note(&self.night.id, &places);
            (replace, undo) = (replace.and(note), undo.and(unnote));
        }
        let release = if users.is_empty() { Job::default() } else { Job::new("release_containers") };

        let (mut summary, mut outcome) = (format!("put it at {target}"), format!("the restored copy is at {target}"));
        if is_there {
            summary = format!("replace {name}, and set the present one aside; {}", self.newer(&[&target], &staying)?);
            outcome = format!("what was replaced is in {old}, and `runbook undo` puts it back");
        }
        summary.extend((!users.is_empty()).then(|| format!("; {} stopped meanwhile", list(&users))));
        let note = format!("what was restored, and all that was written there since, is now in {fetched}");
        let saved = self.all.find(&pieces[0].stored.snapshot).map_or_else(|| self.night.said(), |it| it.said());
        Ok(Decision {
            prepare: (format!("fetch {name} from {saved}"), fetch),
            replace: (summary, replace.and(release.clone())),
            undo: undo.and(release).then("say_note").arg(note),
            staying: Vec::new(),
            outcome,
        })
    }

    /// Returns the piece that has a path, and then those inside it.
    fn pieces(&self, path: &str) -> Result<Vec<Piece<'_>>> {
        let places = self.catalog.places.iter().map(|it| Piece {
            path: &it.path,
            stored: &it.stored,
            is_sqlite: it.kind == PlaceKind::Sqlite,
        });
        let dumps = self.catalog.servers().flat_map(Server::stored).map(|stored| Piece {
            path: &stored.path,
            stored,
            is_sqlite: false,
        });
        let (inner, others): (Vec<_>, Vec<_>) = places.chain(dumps).partition(|it| is_below(it.path, path));
        let outer =
            others.into_iter().rfind(|it| is_in(path, it.path)).context(format!("that night doesn't have {path}"))?;
        Ok([outer].into_iter().chain(inner).collect())
    }

    /// Returns the job that puts a path together below `folder`/restored. A redo keeps what is there.
    fn fetch(&self, path: &str, pieces: &[Piece<'_>], folder: &str) -> Result<Job> {
        let (tree, apart) = (format!("{folder}/restored"), format!("{folder}/apart"));
        let mut job =
            Job::of("make_private_folder", [folder]).then("move_tree").args([&tree, &format!("{folder}/earlier")]);
        let root = |id: &str| if id == pieces[0].stored.snapshot { tree.clone() } else { format!("{apart}/{id:.8}") };
        let place = |it: &Piece<'_>| root(&it.stored.snapshot) + &it.stored.path;
        for id in BTreeSet::from_iter(pieces.iter().map(|it| &it.stored.snapshot)) {
            let own = Vec::from_iter(pieces.iter().filter(|it| it.stored.snapshot == *id));
            let wanted = own.iter().map(|it| {
                if is_in(path, it.path) { rebase(path, it.path, &it.stored.path) } else { it.stored.path.clone() }
            });
            job = job
                .then("fetch_files")
                .args([id, &root(id), "--"])
                .args(wanted.map(|it| format!("--include={}", literal(&it))));
            let snapshot = self.all.find(id).context("a part of that night is gone: choose another")?;
            let Some(changes) = self.all.changes_during(snapshot).filter(|it| !it.has_tag(QUIET_TAG)) else { continue };
            job = job.then("use_folder").arg(format!("{apart}/changes")).then("fetch_changes").arg(&changes.id);
            job = job.args(own.iter().map(|it| format!("--include=/moment/{}", folder_name(&it.stored.path))));
            job.add("make_missing_folders", own.iter().filter(|it| is_below(path, it.path)).map(|it| place(it)));
            own.iter().for_each(|it| job.add("apply_changes", [folder_name(&it.stored.path), place(it)]));
        }
        // Inner pieces come first, and go into the copy of the piece around them.
        for (at, piece) in pieces.iter().enumerate().rev() {
            let outer = pieces[..at].iter().rfind(|it| is_below(piece.path, it.path));
            let to =
                outer.map_or_else(|| format!("{tree}{}", piece.path), |it| rebase(piece.path, it.path, &place(it)));
            let from = if piece.is_sqlite { join(&place(piece), "dump") } else { place(piece) };
            if piece.is_sqlite {
                job.add("prepare_sqlite", [&from, &to]);
            }
            if from != to {
                job.add("graft_onto", [from, to]);
            }
        }
        Ok(job.then("remove_paths").arg(apart))
    }
}

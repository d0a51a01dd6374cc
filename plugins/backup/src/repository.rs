//! The backups of one name, and the items in them.

use std::collections::BTreeSet;
use std::ops::Deref;

use runbook_backup_core::address::Address;
use runbook_backup_core::claim::{ORIGIN_TAG, SUSPECT_TAG};
use runbook_backup_core::jobs::{Job, RESTIC, Site};
use runbook_backup_core::ledger::Ledger;
use runbook_backup_core::measure::{Amount, Measure};
use runbook_backup_core::paths::{is_in, join};
pub(crate) use runbook_backup_core::repository::data_folder;
use runbook_backup_core::repository::{Key, Repository};
pub(crate) use runbook_backup_core::snapshots::Snapshot;
use runbook_backup_core::snapshots::{INCOMPLETE_TAG, NUMBER_TAG, QUIET_TAG, Snapshots, changes_host};
pub(crate) use runbook_backup_core::time::now as seconds_now;
use runbook_backup_core::{STACK_LIST, Trouble, proof};
use runbook_sdk::prelude::*;

use crate::items::name_of;
use crate::series::{self, History};
use crate::shell::{RESTORE, USERS, call};

/// The folder in which Docker usually keeps its volumes, beside files of its own.
const DOCKER_VOLUMES: &str = "/var/lib/docker/volumes";

/// The snapshots of a repository that have a name and some tags.
#[derive(Clone)]
pub(crate) struct Backups<'a> {
    pub(crate) repository: Repository<'a>,
    tags: &'a [String],
}

impl<'a> Deref for Backups<'a> {
    type Target = Repository<'a>;

    fn deref(&self) -> &Self::Target {
        &self.repository
    }
}

/// True if `save` has made it under this name. `compose/save` uses the same folder, and so did its first version.
pub(crate) fn is_own(snapshot: &Snapshot, name: &str) -> bool {
    let is_of_compose = snapshot.has_tag("compose") || snapshot.paths.iter().any(|path| path == STACK_LIST);
    snapshot.host == name && snapshot.paths.contains(&data_folder(name)) && !is_of_compose
}

/// True for the snapshot of a PVC. Its data belong with its Secrets, so no other night's copy takes their place.
fn is_of_a_claim(snapshot: &Snapshot) -> bool {
    snapshot.values(ORIGIN_TAG).next().is_some()
}

/// Something that a snapshot holds.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Item {
    /// "path", "volume" or "database".
    pub(crate) kind: String,
    /// A path, the name of a volume, or the URL of a database.
    pub(crate) name: String,
    /// Where it is in the snapshot.
    pub(crate) place: String,
    /// How a volume is made.
    pub(crate) options: Vec<String>,
    /// The snapshot that it's taken from.
    pub(crate) snapshot: Snapshot,
    /// The measure that its copy has to meet, if there is one.
    pub(crate) expected: Option<Measure>,
}

impl Item {
    fn path(path: &str) -> Self {
        Self { kind: "path".to_owned(), name: path.to_owned(), place: path.to_owned(), ..Self::default() }
    }

    /// For people.
    pub(crate) fn said(&self) -> String {
        said(&self.kind, &self.name)
    }
}

pub(crate) fn said(kind: &str, name: &str) -> String {
    if kind == "volume" { format!("the volume {name}") } else { name.to_owned() }
}

impl<'a> Backups<'a> {
    pub(crate) fn new(machine: &'a Machine, key: Key, tags: &'a [String]) -> Self {
        let mut repository = Repository::new(&Site::new(machine, RESTIC), key);
        let folder = repository.folder().map(|folder| format!("path:{folder}"));
        repository.site.reads = ["package".to_owned(), repository.facet()].into_iter().chain(folder).collect();
        Self { repository, tags }
    }

    /// Returns the host with the user's variables, but without the key.
    pub(crate) fn host(&self) -> Site<'a> {
        Site { env: self.key.env.clone(), ..Site::new(self.site.machine, RESTORE) }
    }

    pub(crate) fn has_tags(&self, snapshot: &Snapshot) -> bool {
        self.tags.iter().flat_map(|tags| tags.split(',')).all(|tag| snapshot.has_tag(tag))
    }

    /// Returns the look that lists the snapshots of the name, with its markers and the changes during its nights.
    pub(crate) fn list_job(&self) -> Job {
        Job::new("look_snapshots_of")
            .arg(&self.key.name)
            .args([proof::host, changes_host].map(|host| host(&self.key.name)))
    }

    /// Lists the snapshots. In a plan, earlier steps may make that unknown, but they don't excuse a wrong password.
    pub(crate) fn list(&self) -> Result<runbook_backup_core::jobs::Ended> {
        let listed = self.site.look_at([self.list_job()]);
        if listed.as_ref().is_err_and(|error| error.kind() == Kind::Unknown)
            && let Ok([today]) =
                (Site { reads: vec!["elsewhere".to_owned()], ..self.site.clone() }).look_at([self.list_job()])
            && today.code != 0
            && Trouble::of(Some(today.code), &today.errors()) == Trouble::Key
        {
            return Err(Error::new(Kind::Denied, Trouble::Key.explain("", "")));
        }
        listed.map(|[ended]| ended)
    }

    pub(crate) fn all(&self) -> Result<Snapshots> {
        self.snapshots(&self.list()?)
    }

    /// Reads the ledger of a snapshot. It's empty for those of older versions and of other programs.
    pub(crate) fn ledger(&self, snapshot: &Snapshot) -> Result<Ledger> {
        if snapshot.number(NUMBER_TAG) == 0 || !is_own(snapshot, &self.key.name) {
            return Ok(Ledger::default());
        }
        let text = self.site.lines(self.file_job(&snapshot.id, "ledger.json"))?.concat();
        serde_json::from_str(&text).ok().context("its ledger is damaged")
    }

    /// Says how to get back what these actions can't. A repository's address may hold a password, so only a path is shown.
    fn advice(&self) -> String {
        let place = self.key.repository.as_plain().filter(|place| place.starts_with('/'));
        format!("`runbook inspect {}` writes a runbook that restores everything", place.unwrap_or("REPOSITORY"))
    }

    /// Returns the newest snapshot that has these paths, and warns about the series that it leaves out.
    fn newest(&self, all: &[Snapshot], paths: &[String]) -> Result<Option<Snapshot>> {
        let (name, history) = (&self.key.name, History { name: &self.key.name, all });
        let Some(chosen) = history.newest_with(paths) else {
            let series: Vec<String> = history.newest_of_each().into_iter().map(|it| history.said(it)).collect();
            ensure!(
                series.len() < 2,
                "no snapshot of {name} has {}. Its series have {}. Use one step for each; {}",
                paths.join(" and "),
                series.join("; "),
                self.advice()
            );
            return Ok(all.last().cloned());
        };
        for other in history.left_out(chosen, paths) {
            warn!("left out {}, another series of snapshots of {name}: {}", history.said(other), self.advice());
        }
        Ok(Some(chosen.clone()))
    }

    /// Returns the snapshot that was asked for, or else the newest one that has these paths.
    pub(crate) fn snapshot(&self, all: &Snapshots, id: Option<&str>, paths: &[String]) -> Result<Snapshot> {
        let name = &self.key.name;
        let is_meant = |it: &&Snapshot| it.host == *name && !it.has_tag(proof::TAG) && self.has_tags(it);
        let all = Snapshots(all.0.iter().filter(is_meant).cloned().collect());
        let found = match id {
            Some(id) => all.find(id).cloned(),
            None => self.newest(&all.0, paths)?,
        };
        match (found, id) {
            (Some(found), _) => Ok(found),
            (None, Some(id)) => fail!("{name} has no snapshot {id}"),
            (None, None) => fail!(
                "there is no snapshot of {name}: look at `name` and `tags`, which are the host and the tags in `restic snapshots`"
            ),
        }
    }

    /// What is in it. Snapshots of others have paths alone.
    pub(crate) fn items(&self, snapshot: &Snapshot) -> Result<Vec<Item>> {
        let notes = data_folder(&self.key.name);
        if !snapshot.paths.contains(&notes) {
            return Ok(snapshot.paths.iter().map(|path| Item::path(path)).collect());
        }
        Ok(self.site.lines(self.file_job(&snapshot.id, "manifest"))?.iter().filter_map(|line| item(line)).collect())
    }

    /// Returns the folders in which a snapshot may have Docker's volumes: the usual one, and for a snapshot of another
    /// program also that of the host's Docker.
    pub(crate) fn folders_of_volumes(&self, snapshot: &Snapshot) -> Result<Vec<String>> {
        let mut folders = vec![DOCKER_VOLUMES.to_owned()];
        if !snapshot.paths.contains(&data_folder(&self.key.name)) {
            let roots = self.host().lines(call(&self.key.name, "look_docker_root"))?;
            folders.extend(roots.iter().filter(|root| root.starts_with('/')).map(|root| format!("{root}/volumes")));
        }
        Ok(folders)
    }

    /// Returns the Docker volumes that a snapshot has in a folder, if Docker's own files are in that place on the host.
    pub(crate) fn volumes_in(&self, snapshot: &Snapshot, folder: &str) -> Result<Option<Vec<Item>>> {
        let [is_dockers] = self.host().look_at([call(&self.key.name, "look_is_dockers").arg(folder)])?;
        if is_dockers.code != 0 {
            return Ok(None);
        }
        let entries = self.entries(&snapshot.id, &[folder])?;
        let lines = if entries.is_empty() { entries } else { self.entries(&snapshot.id, &entries)? };
        let named = |end: &'static str| {
            lines.iter().filter_map(move |line| line.strip_prefix(folder)?.strip_circumfix('/', end))
        };
        let mut volumes = Vec::new();
        for name in named("/_data") {
            if named("/opts.json").any(|other| other == name) {
                warn!("left out the volume {name}: it has options, as for NFS, so its data are elsewhere");
                continue;
            }
            let place = format!("{folder}/{name}/_data");
            volumes.push(Item {
                kind: "volume".to_owned(),
                name: name.to_owned(),
                place,
                snapshot: snapshot.clone(),
                ..Item::default()
            });
        }
        Ok(named("/_data").next().map(|_| volumes))
    }

    /// Says where the selected items of a snapshot are. A suspect one is in its last good night, unless it's accepted.
    pub(crate) fn locate(
        &self,
        all: &Snapshots,
        snapshot: &Snapshot,
        items: &mut [Item],
        accept: &[String],
    ) -> Result<()> {
        items.iter_mut().for_each(|item| item.snapshot = snapshot.clone());
        if !snapshot.paths.contains(&data_folder(&self.key.name)) {
            let top = self.entries(&snapshot.id, &["/"])?;
            for item in &mut *items {
                let lacks = format!(
                    "the snapshot {:.8} doesn't have {} where it says. {}",
                    snapshot.id,
                    item.name,
                    self.advice()
                );
                item.place = series::locate(snapshot, &item.place, &top).context(lacks)?;
            }
        }
        if snapshot.has_tag(INCOMPLETE_TAG) {
            warn!("that night's backup failed in part: what couldn't be saved is missing");
        }
        if all.changes_during(snapshot).is_some_and(|it| !it.has_tag(QUIET_TAG)) {
            warn!("these are the files as they were read. Only compose-host adds what was written during that backup");
        }
        if is_of_a_claim(snapshot) && snapshot.may_lack_data() {
            return Ok(());
        }
        let ledger = self.ledger(snapshot)?;
        name_dropped(&ledger, all, &snapshot.paths);
        ledger.shrunk(all).iter().for_each(|sentence| warn!("{sentence}"));
        for item in items {
            let name = name_of(&item.kind, &item.name);
            // A record with a good copy elsewhere, and no suspicion, is of an item that this night didn't measure.
            let mut records = ledger.items.iter().filter(|(_, it)| it.good.is_none() || it.suspect.is_some());
            let record = records.rfind(|(its, _)| **its == name || item.kind == "path" && is_in(&name, its));
            let Some((its, record)) = record.filter(|(its, it)| !it.is_named(its, accept)) else { continue };
            item.expected = record.expected().filter(|_| *its == name).cloned();
            let Some((why, good)) = record.suspect.as_ref().zip(record.good.as_ref()) else { continue };
            let gone = format!("{its} {why}, and its last good copy is gone. `accept` takes the suspect one");
            item.snapshot = all.find(good).context(gone)?.clone();
            warn!(
                "on that night, {its} {}. The copy of {} is taken, unless `accept` names it. What was added since then is only in the suspect copy",
                why.trim_end_matches(": is its disk mounted?"),
                item.snapshot.minute()
            );
            if let Some(old) = self.items(&item.snapshot)?.into_iter().find(|it| it.name == item.name) {
                (item.place, item.options) = (old.place, old.options);
            }
        }
        Ok(())
    }

    /// Fails if another action has found a snapshot suspect, so that no ledger names the good copies.
    pub(crate) fn refuse_if_suspect(&self, snapshot: &Snapshot) -> Result<()> {
        ensure!(
            match is_of_a_claim(snapshot) {
                true => !snapshot.may_lack_data(),
                false => !snapshot.has_tag(SUSPECT_TAG) || self.ledger(snapshot)?.suspects().next().is_some(),
            },
            "the newest snapshot of {}, {:.8}, may lack data. Name that or an earlier one as `snapshot`",
            self.key.name,
            snapshot.id
        );
        Ok(())
    }

    /// Counts what the snapshots have of each item. Fails if that is much less than was measured before the copy.
    pub(crate) fn saved_amounts(&self, items: &[Item]) -> Result<Vec<Amount>> {
        let mut found = Vec::new();
        for id in BTreeSet::from_iter(items.iter().map(|item| &item.snapshot.id)) {
            let paths =
                BTreeSet::from_iter(items.iter().filter(|it| it.snapshot.id == *id).map(|it| join("/", &it.place)));
            let amounts = self.amounts(id, &Vec::from_iter(paths.iter().map(String::as_str)))?;
            found.extend(paths.into_iter().zip(amounts).map(|(path, amount)| (id, path, amount)));
        }
        let of = |item: &Item| {
            let own =
                found.iter().filter(|(id, path, _)| **id == item.snapshot.id && is_in(path, &join("/", &item.place)));
            let amount = own.map(|(.., amount)| *amount).sum();
            match item.expected.as_ref().and_then(|it| it.shortfall(amount)) {
                Some(shortfall) => fail!("of {}, the backup has only {shortfall}", item.said()),
                None => Ok(amount),
            }
        };
        items.iter().map(of).collect()
    }

    /// Starts again what the scripts stopped, if one of them was killed. Also after a crash.
    pub(crate) fn release_at_end(&self, what: &[String]) -> Result<()> {
        let summary =
            if what.is_empty() { "unmount the volumes".to_owned() } else { format!("start {} again", what.join(", ")) };
        let release = self.host().change(summary, USERS, &[call(&self.key.name, "release_all")])?;
        release.with(|change| change.repeats().alters([self.facet()]).at_step_end()).run().map(drop)
    }
}

/// Warns of the items that earlier nights have, and that aren't in these paths of the ledger's own night.
pub(crate) fn name_dropped(ledger: &Ledger, all: &Snapshots, paths: &[String]) {
    for (name, night) in ledger.dropped(all).filter(|(name, _)| !paths.iter().any(|path| is_in(name, path))) {
        let (id, time) = (&night.id, night.minute());
        warn!("{name} is no longer saved. The snapshot {id:.8} of {time} has it, until a night's `accept` names it");
    }
}

/// Only some of them: none named means all.
pub(crate) fn select(all: Vec<Item>, paths: &[String], volumes: &[String], databases: &[String]) -> Result<Vec<Item>> {
    if paths.is_empty() && volumes.is_empty() && databases.is_empty() {
        return Ok(all);
    }
    let mut some = Vec::new();
    for path in paths {
        let path = path.trim_end_matches('/');
        let holds = |item: &Item| item.kind == "path" && is_in(path, &item.name);
        ensure!(all.iter().any(holds), "{path} is not in the backup, which has {}", list(&all));
        some.push(Item::path(path));
    }
    for (kind, names) in [("volume", volumes), ("database", databases)] {
        for name in names {
            let found = all.iter().find(|item| item.kind == kind && item.name == *name);
            let Some(found) = found else { fail!("{name} is not in the backup, which has {}", list(&all)) };
            some.push(found.clone());
        }
    }
    Ok(some)
}

/// A script's own words are enough: nobody wants to read how it was called.
pub(crate) fn check(output: &Output, doing: &str) -> Result<()> {
    if output.success() {
        return Ok(());
    }
    let said = output.stderr_text();
    let lines: Vec<&str> = said.lines().filter(|line| !line.trim().is_empty()).collect();
    if lines.is_empty() {
        return Err(output.error().context(doing));
    }
    fail!("{doing}: {}", lines[lines.len().saturating_sub(6)..].join("\n"))
}

fn item(line: &str) -> Option<Item> {
    let mut fields = line.split('\t').map(str::to_owned);
    let (kind, name) = (fields.next()?, fields.next()?);
    let place = fields.next().unwrap_or_else(|| name.clone());
    Some(Item { kind, name, place, options: fields.collect(), ..Item::default() })
}

/// For people: what a snapshot has.
pub(crate) fn list(items: &[Item]) -> String {
    items.iter().map(Item::said).collect::<Vec<_>>().join(", ")
}

/// Names that scripts and databases take as they are.
pub(crate) fn check_databases<'n>(names: impl IntoIterator<Item = &'n String>) -> Result<()> {
    for name in names {
        let Some(address) = Address::parse(name) else {
            invalid!(
                "databases: {name:?} does not begin with one of postgres://, mariadb://, mysql://, redis://, sqlite://"
            );
        };
        if address.database.is_empty() && address.engine != "redis" {
            invalid!(
                "databases: {name:?} names no database: \"postgres://CONTAINER/NAME\", or \"postgres:///NAME\" for one on the host"
            );
        }
        if name.contains(['"', '\'', '`', '\\', '\t', '\n', '$']) {
            invalid!("databases: {name:?} has a character that cannot be there");
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use runbook_backup_core::jobs::run_here;

    use super::*;

    #[test]
    fn a_volume_that_cannot_be_mounted_is_not_empty() {
        let docker = r#"docker() { [ "$1" != run ]; }; make_private_folder() { own=${scratch%/*}; }"#;
        let said = run_here("change", USERS, docker, &[call("house", "mount_volume").arg("media")])[0].errors();
        assert!(said.contains("the volume media can't be mounted"), "{said}");
    }

    #[test]
    fn timescaledb_knows_when_its_tables_are_loaded() {
        let programs = r#"
            postgres_run() { case $* in *psql*) grep -o 'timescaledb_.*_restore' ;; *' -d '*) echo load ;; esac >> "$folder/log" || :; }
            try_it() {
              mkdir "$scratch"; cd "$scratch"; echo 2.14.2 | tee dump about > "$1"
              load_postgres db "$scratch" app; cat log
            }"#;
        let loaded =
            |file| run_here("change", RESTORE, programs, &[Job::new("try_it").arg(file)]).remove(0).ok().unwrap();
        assert_eq!(loaded("options"), ["load"]);
        assert_eq!(loaded("timescaledb"), ["timescaledb_pre_restore", "load", "timescaledb_post_restore"]);
    }

    #[test]
    fn databases_are_named_like_addresses() {
        let ok = |name: &str| check_databases([&name.to_owned()]).is_ok();
        assert!(
            ok("postgres:///app") && ok("postgres://ann@db:5433/app") && ok("redis://") && ok("sqlite://data/a.db")
        );
        assert!(!ok("postgres://app") && !ok("oracle://db/app") && !ok("postgres://db/a\"b") && !ok("/srv/app.db"));
    }
}

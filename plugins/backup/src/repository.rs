//! The repository, its snapshots, and what is in them.

use std::time::SystemTime;

use runbook_restic::proof::{self, Proof};
use runbook_restic::{Trouble, time};
use runbook_sdk::prelude::*;
use runbook_sdk::{Cmd, Output, run};

use crate::inputs::Key;
use crate::series::{self, History, is_within};

/// What all scripts share.
pub(crate) const COMMON: &str = include_str!("../scripts/common.sh");
/// How databases are asked, dumped and loaded.
pub(crate) const DATABASES: &str = include_str!("../scripts/databases.sh");
/// Starts again what was stopped.
pub(crate) const RELEASE: &str = include_str!("../scripts/release.sh");

/// The folder in which Docker usually keeps its volumes, beside files of its own.
const DOCKER_VOLUMES: &str = "/var/lib/docker/volumes";

const LOOK: &str = include_str!("../scripts/look.sh");
const SNAPSHOTS: &str = include_str!("../scripts/snapshots.sh");

/// Returns the folder with a backup's manifest and dumps, on the host and in the snapshot.
pub(crate) fn data_folder(name: &str) -> String {
    format!("/var/lib/runbook-backup/{name}/data")
}

pub(crate) fn seconds_now() -> i64 {
    let now = run::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    i64::try_from(now.as_secs()).unwrap_or(i64::MAX)
}

pub(crate) struct Repository<'a> {
    pub(crate) machine: &'a Machine,
    pub(crate) key: Key<'a>,
}

/// A snapshot, as `restic snapshots --json` lists it.
#[derive(Debug, Clone, Deserialize)]
pub(crate) struct Snapshot {
    pub(crate) id: String,
    pub(crate) time: String,
    #[serde(default)]
    pub(crate) hostname: String,
    #[serde(default)]
    pub(crate) tags: Vec<String>,
    #[serde(default)]
    pub(crate) paths: Vec<String>,
}

impl Snapshot {
    /// Reads restic's list, and puts the oldest first.
    pub(crate) fn parse_all(output: &Output) -> Result<Vec<Self>> {
        let mut all: Vec<Self> = output.json::<Option<_>>()?.unwrap_or_default();
        // Several may be made within one second.
        all.sort_by(|a, b| (a.seconds(), &a.time).cmp(&(b.seconds(), &b.time)));
        Ok(all)
    }

    pub(crate) fn has_tag(&self, tag: &str) -> bool {
        self.tags.iter().any(|it| it == tag)
    }

    /// Returns the number in the tag that starts with `prefix`, or 0.
    pub(crate) fn number(&self, prefix: &str) -> u64 {
        self.tags.iter().find_map(|tag| tag.strip_prefix(prefix)?.parse().ok()).unwrap_or_default()
    }

    pub(crate) fn seconds(&self) -> i64 {
        time::parse(&self.time).unwrap_or_default()
    }

    /// Seconds since it was made.
    pub(crate) fn age(&self) -> i64 {
        seconds_now().saturating_sub(self.seconds())
    }

    /// Returns its time as the saved host had it: "2026-12-18 03:44".
    pub(crate) fn minute(&self) -> String {
        self.time.get(..16).unwrap_or(&self.time).replace('T', " ")
    }

    /// "2026-12-18 03:44, 2 days old".
    pub(crate) fn said(&self) -> String {
        format!("{}, {} old", self.minute(), time::age(self.age()))
    }
}

/// Something that a snapshot holds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Item {
    /// "path", "volume" or "database".
    pub(crate) kind: String,
    /// A path, the name of a volume, or the URL of a database.
    pub(crate) name: String,
    /// Where it is in the snapshot.
    pub(crate) place: String,
    /// How a volume is made.
    pub(crate) options: Vec<String>,
}

impl Item {
    fn path(path: &str) -> Self {
        Self { kind: "path".to_owned(), name: path.to_owned(), place: path.to_owned(), options: Vec::new() }
    }

    /// For people.
    pub(crate) fn said(&self) -> String {
        said(&self.kind, &self.name)
    }
}

pub(crate) fn said(kind: &str, name: &str) -> String {
    if kind == "volume" { format!("the volume {name}") } else { name.to_owned() }
}

/// What became of the try to open a repository.
pub(crate) enum Opened {
    Snapshots(Vec<Snapshot>),
    /// There is none at that place.
    Missing(String),
}

impl<'a> Repository<'a> {
    /// With what opens the repository. Never as an argument: those are visible to every user of the host.
    pub(crate) fn with_key(&self, cmd: Cmd<'a>) -> Cmd<'a> {
        let Key { repository, password, env, .. } = &self.key;
        let cmd = cmd.env("RESTIC_REPOSITORY", (*repository).clone()).env("RESTIC_PASSWORD", (*password).clone());
        cmd.envs((*env).clone()).privileged()
    }

    /// What changes with the repository.
    pub(crate) fn facet(&self) -> String {
        format!("backup:{}", self.key.name)
    }

    fn look(&self, verb: &str, words: &[&str]) -> Cmd<'a> {
        let place = self.key.repository.as_plain().filter(|place| place.starts_with('/'));
        let place = place.map(|place| format!("path:{place}"));
        self.script(verb, words).reads(["package".to_owned(), self.facet()].into_iter().chain(place))
    }

    fn script(&self, verb: &str, words: &[&str]) -> Cmd<'a> {
        let cmd = self.machine.cmd(["sh", "-c", LOOK, verb, COMMON, self.key.name]).args(words.iter().copied());
        self.with_key(cmd).timeout(Period::minutes(10))
    }

    /// Returns the command for a verb of `snapshots.sh`.
    pub(crate) fn snapshots_script(&self, verb: &str) -> Cmd<'a> {
        self.with_key(self.machine.cmd(["sh", "-c", SNAPSHOTS, verb, COMMON, self.key.name]))
    }

    /// True in a plan in which an earlier step may make a backup of this name.
    pub(crate) fn is_about_to_change(&self) -> Result<bool> {
        Ok(self.machine.cmd(["false"]).reads([self.facet()]).observe().if_known()?.is_none())
    }

    /// Records a test restore in the repository, or warns that it can't.
    pub(crate) fn record(&self, proof: &Proof) -> Result<()> {
        let mark = self.snapshots_script("mark").args(proof.options(self.key.name)).follow();
        let mark = mark.change("record the test restore in the repository").harmless().repeats();
        if let Outcome::Done(output) = mark.alters([self.facet()]).run_unjudged()?
            && let Err(error) = check(&output, "restic")
        {
            warn!("{}", proof::not_recorded(error.message()));
        }
        Ok(())
    }

    /// Lists the snapshots. In a plan, earlier steps may make that unknown, but they don't excuse a wrong password.
    fn list(&self) -> Result<Output> {
        let tags = self.key.tags.join(",");
        let listed = self.look("snapshots", &[&tags]).observe();
        if listed.as_ref().is_err_and(|error| error.kind() == Kind::Unknown)
            && let Ok(today) = self.script("snapshots", &[&tags]).reads(["elsewhere"]).observe()
            && !today.success()
            && Trouble::of(today.code(), &today.stderr_text()) == Trouble::Key
        {
            return Err(Error::new(Kind::Denied, Trouble::Key.explain("", "")));
        }
        listed
    }

    pub(crate) fn open(&self) -> Result<Opened> {
        let output = self.list()?;
        if output.success() {
            let mut all = Snapshot::parse_all(&output)?;
            all.retain(|snapshot| !snapshot.has_tag(proof::TAG));
            return Ok(Opened::Snapshots(all));
        }
        let said = output.stderr_text();
        match Trouble::of(output.code(), &said) {
            Trouble::Missing => Ok(Opened::Missing(said)),
            trouble => fail!("{}", trouble.explain(&self.machine.name(), &said)),
        }
    }

    /// Says how to get back what these actions can't. A repository's address may hold a password, so only a path is shown.
    fn advice(&self) -> String {
        let place = self.key.repository.as_plain().filter(|place| place.starts_with('/'));
        format!("`runbook inspect {}` writes a runbook that restores everything", place.unwrap_or("REPOSITORY"))
    }

    /// Returns the newest snapshot that has these paths, and warns about the series that it leaves out.
    fn newest(&self, all: &[Snapshot], paths: &[String]) -> Result<Option<Snapshot>> {
        let (name, history) = (self.key.name, History { name: self.key.name, all });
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
    pub(crate) fn snapshot(&self, id: Option<&str>, paths: &[String]) -> Result<Snapshot> {
        let name = self.key.name;
        let all = match self.open()? {
            Opened::Snapshots(all) => all,
            Opened::Missing(said) => fail!("there is no repository: {said}"),
        };
        let found = match id {
            Some(id) => all.into_iter().find(|one| one.id.starts_with(id)),
            None => self.newest(&all, paths)?,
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
        let notes = data_folder(self.key.name);
        if !snapshot.paths.contains(&notes) {
            return Ok(snapshot.paths.iter().map(|path| Item::path(path)).collect());
        }
        let text = self.look("manifest", &[&snapshot.id, &format!("{notes}/manifest")]).observe()?.ok()?.text();
        Ok(text.lines().filter_map(item).collect())
    }

    /// Returns the folders in which a snapshot may have Docker's volumes: the usual one, and for a snapshot of another
    /// program also that of the host's Docker.
    pub(crate) fn folders_of_volumes(&self, snapshot: &Snapshot) -> Result<Vec<String>> {
        let mut folders = vec![DOCKER_VOLUMES.to_owned()];
        if !snapshot.paths.contains(&data_folder(self.key.name)) {
            let roots = self.look("docker-root", &[]).observe()?.ok()?.lines();
            folders.extend(roots.iter().filter(|root| root.starts_with('/')).map(|root| format!("{root}/volumes")));
        }
        Ok(folders)
    }

    /// Returns the Docker volumes that a snapshot has in a folder, if Docker's own files are in that place on the host.
    pub(crate) fn volumes_in(&self, snapshot: &Snapshot, folder: &str) -> Result<Option<Vec<Item>>> {
        let lines = self.look("volumes", &[&snapshot.id, folder]).observe()?.ok()?.lines();
        let named = |end: &'static str| {
            lines.iter().filter_map(move |line| line.strip_prefix(folder)?.strip_prefix('/')?.strip_suffix(end))
        };
        let mut volumes = Vec::new();
        for name in named("/_data") {
            if named("/opts.json").any(|other| other == name) {
                warn!("left out the volume {name}: it has options, as for NFS, so its data are elsewhere");
                continue;
            }
            let place = format!("{folder}/{name}/_data");
            volumes.push(Item { kind: "volume".to_owned(), name: name.to_owned(), place, options: Vec::new() });
        }
        Ok(named("/_data").next().map(|_| volumes))
    }

    /// Returns the items to restore. Fails if a snapshot of another program doesn't have them where it says.
    pub(crate) fn some(
        &self,
        snapshot: &Snapshot,
        paths: &[String],
        volumes: &[String],
        databases: &[String],
    ) -> Result<Vec<Item>> {
        let items = self.select(snapshot, paths, volumes, databases)?;
        if !snapshot.paths.contains(&data_folder(self.key.name)) {
            let mut top = self.look("top", &[&snapshot.id]).observe()?.ok()?.lines();
            top.retain(|line| line.starts_with('/'));
            let wanted: Vec<&str> = items.iter().map(|item| item.place.as_str()).collect();
            series::check_top(snapshot, &wanted, &top, &self.advice())?;
        }
        Ok(items)
    }

    /// Only some of them: none named means all.
    fn select(
        &self,
        snapshot: &Snapshot,
        paths: &[String],
        volumes: &[String],
        databases: &[String],
    ) -> Result<Vec<Item>> {
        let all = self.items(snapshot)?;
        if paths.is_empty() && volumes.is_empty() && databases.is_empty() {
            return Ok(all);
        }
        let mut some = Vec::new();
        for path in paths {
            let path = path.trim_end_matches('/');
            let holds = |item: &Item| item.kind == "path" && is_within(path, &item.name);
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

    /// Issues a receipt for it, which holds as long as the snapshot is there. On a disk its file tells; elsewhere it takes the key, which
    /// other runs may not have.
    pub(crate) fn receipt(&self, snapshot: &Snapshot, known_by: &str) -> Result<()> {
        let id = &snapshot.id;
        let look = match self.key.repository.as_plain().filter(|place| place.starts_with('/')) {
            Some(place) => self.machine.cmd(["sh", "-c", LOOK, "file", COMMON, self.key.name, place, id]).privileged(),
            None => self.look("there", &[id]),
        };
        look.prove("backup", self.key.name, &snapshot.time, known_by)
    }

    /// In a plan: there will be one, for later steps that need it.
    pub(crate) fn receipt_to_come(&self) -> Result<()> {
        let now = seconds_now().to_string();
        self.look("planned", &[]).prove("backup", self.key.name, &now, "planned")
    }

    /// Starts again what the scripts stopped, if one of them was killed. Also after a crash.
    pub(crate) fn release_at_end(&self, what: &[String]) -> Result<()> {
        let release = self.machine.cmd(["sh", "-e", "-c", RELEASE, "release", COMMON, self.key.name]).privileged();
        let release = release.envs(self.key.env.clone());
        let release = release.change(format!("start {} again", what.join(", "))).harmless().repeats();
        release.alters([self.facet()]).at_step_end().run()?;
        Ok(())
    }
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
    Some(Item { kind, name, place, options: fields.collect() })
}

/// For people: what a snapshot has.
pub(crate) fn list(items: &[Item]) -> String {
    items.iter().map(Item::said).collect::<Vec<_>>().join(", ")
}

/// Names that scripts and databases take as they are.
pub(crate) fn check_databases<'n>(names: impl IntoIterator<Item = &'n String>) -> Result<()> {
    for name in names {
        let known = ["postgres://", "mariadb://", "mysql://", "redis://", "sqlite://"];
        let Some(rest) = known.iter().find_map(|kind| name.strip_prefix(kind)) else {
            invalid!("databases: {name:?} does not begin with one of {}", known.join(", "));
        };
        let has_name = rest.split_once('/').is_some_and(|(_, database)| !database.is_empty());
        if !has_name && !name.starts_with("redis") {
            invalid!(
                "databases: {name:?} names no database: \"postgres://CONTAINER/NAME\", or \"postgres:///NAME\" for one on the host"
            );
        }
        if rest.contains(['"', '\'', '`', '\\', '\t', '\n', '$']) {
            invalid!("databases: {name:?} has a character that cannot be there");
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn a_volume_that_cannot_be_mounted_is_not_empty() {
        let docker = "docker() { case $1 in volume) echo 'local|options|/x' ;; run) return 125 ;; esac; }";
        let folder = "s=$(mktemp -d); trap 'rm -r \"$s\"' EXIT";
        let script = format!("{docker}\n{COMMON}\n{folder}\nmounted media || die 'there is none'\necho mounted");
        let output = Command::new("sh").args(["-ec", &script]).output().unwrap();
        let said = String::from_utf8(output.stderr).unwrap();
        assert!(output.stdout.is_empty() && said.contains("the volume media can't be mounted"), "{said}");
    }

    #[test]
    fn a_database_that_sorts_in_its_own_way_is_not_damaged() {
        let whole = |answer: &str| {
            let script =
                format!("{COMMON}\n{DATABASES}\nsqlite() {{ {answer}; }}\nsqlite_whole library.db\necho whole");
            let output = Command::new("sh").args(["-ec", &script]).output().unwrap();
            String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
        };
        assert_eq!(whole("echo ok"), "whole\n");
        assert_eq!(whole("echo 'Error: no such collation sequence: icu_root' >&2; return 1"), "whole\n");
        assert_eq!(whole("echo 'row 7 missing from book'"), "this database is damaged: row 7 missing from book\n");
        assert_eq!(whole("echo 'disk I/O error' >&2; return 1"), "this database can't be read: disk I/O error\n");
    }

    /// What the scripts print in the end, where the programs of a database are these.
    fn scripts(programs: &str, then: &str) -> String {
        let script = format!("{COMMON}\n{DATABASES}\n{programs}\n{then}");
        let output = Command::new("sh").args(["-ec", &script]).output().unwrap();
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    }

    #[test]
    fn users_of_mysql_are_saved_too() {
        let programs = r#"at() { case "$*" in
*'show create user'*) echo "show create user 'ann'@'%';" ;;
'mariadb --force -NBr') [ "$(tail -n 1)" != "show create user 'ann'@'%';" ] || echo "CREATE USER ann" ;;
*) return 7 ;;
esac; }"#;
        assert_eq!(scripts(programs, "mysql_users"), "CREATE USER ann;\n");
    }

    #[test]
    fn timescaledb_knows_when_its_tables_are_loaded() {
        // Each program with its last word.
        let loaded = |extension: &str| {
            let programs = format!(
                r#"exec 3>&1; f=$(mktemp -d); trap 'rm -r "$f"' EXIT
printf 'app\tUTF8\tC\tC\n' > "$f/about"; echo 2.14.2 > "$f/timescaledb"
printf 'PGDMP\0CREATE EXTENSION IF NOT EXISTS {extension} WITH SCHEMA public;\n' > "$f/dump"
at() {{ case "$*" in
'pg_restore -l') echo '2; 3079 16386 EXTENSION - {extension} ' ;;
*) w_=$1; while [ $# -gt 1 ]; do shift; done; echo "$w_ $1" >&3 ;;
esac; }}"#
            );
            scripts(&programs, "postgres_fill \"$f\" app trial")
        };
        let plain = "dropdb app\ncreatedb app\npg_restore app\npsql analyze\n";
        assert_eq!(loaded("timescaledb_toolkit"), plain);
        let before = "psql create extension timescaledb schema public version '2.14.2'\npsql select public.timescaledb_pre_restore()";
        let after = "psql select public.timescaledb_post_restore()";
        let told = plain.replace("pg_restore app", &format!("{before}\npg_restore app\n{after}"));
        assert_eq!(loaded("timescaledb"), told);
    }

    #[test]
    fn valkey_has_names_of_its_own() {
        let place = std::env::temp_dir().join(format!("runbook-links-{}", std::process::id()));
        std::fs::create_dir_all(&place).unwrap();
        let folder = place.to_str().unwrap();
        let programs = format!(
            "printf '#!/bin/sh\\necho PONG' > {folder}/valkey-cli; chmod 755 {folder}/valkey-cli\n\
             ln -s valkey-cli {folder}/redis-cli; PATH={folder}:$PATH k=redis c= u= p="
        );
        assert_eq!(scripts(&programs, "at sh -c 'echo $REDIS'"), "valkey\n");
        std::fs::remove_dir_all(&place).unwrap();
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

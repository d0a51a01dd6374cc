//! Opens a backup, and reads its snapshots.

use std::cell::RefCell;
use std::collections::BTreeMap;

use runbook_backup_core::Trouble;
use runbook_backup_core::time;
use runbook_sdk::prelude::*;

use crate::catalog::{Catalog, Snapshot, Tool};
use crate::shell::{Ended, Job, Shell};
use crate::tree::Tree;

/// `backup.sh` has the same words.
const NO_PASSWORD: &str = "it is encrypted, and there is no password";
const WRONG_PASSWORD: &str = "the password does not open the repository";

/// The most lines of answers that are remembered.
const MOST_REMEMBERED: usize = 200_000;

/// The inputs that open a backup, apart from its place.
#[derive(Clone, Input)]
pub(crate) struct Access {
    /// Its password or passphrase, or the encryption key of Home Assistant.
    password: Option<Text>,
    /// The content of its key file: an identity of age, an armored secret key of GPG, or a key of borg.
    key: Option<Text>,
    /// Additional environment variables for the tool, such as AWS_ACCESS_KEY_ID or BORG_RSH.
    #[input(default)]
    env: BTreeMap<String, Text>,
    /// The ID of a snapshot, the name of an archive, or a day such as "2026-12-24". If empty, the newest of each series.
    #[input(default = "")]
    pub(crate) snapshot: String,
    /// Also reads plain folders and chains of increments, and tells jobs with one name apart. `runbook inspect` sets this.
    #[input(default = false)]
    pub(crate) by_contents: bool,
    /// IDs of damaged snapshots. Those before them count.
    #[input(default)]
    pub(crate) pass_over: Vec<String>,
    /// Paths that are taken from earlier snapshots, by the IDs of those. They form the series "SERIES#earlier".
    #[input(default)]
    pub(crate) earlier: BTreeMap<String, Vec<String>>,
}

impl Access {
    pub(crate) fn has_secret(&self) -> bool {
        self.password.is_some() || self.has_key()
    }

    pub(crate) fn has_key(&self) -> bool {
        self.key.is_some()
    }
}

/// A backup whose list of snapshots has been read.
pub(crate) struct Backup<'a> {
    pub(crate) shell: Shell<'a>,
    pub(crate) catalog: Catalog,
    /// False for a test restore, which has the time to read earlier archives of any size.
    pub(crate) is_urgent: bool,
    /// The address alone, which is all that a receipt for a file needs.
    place: Text,
    /// The paths that each listing has, however deep they are.
    pub(crate) focus: Vec<String>,
    /// The catalog, as its tool lists it.
    listed: Catalog,
    /// The answers of looks into snapshots, since each may read a whole archive.
    seen: RefCell<Vec<(Job, Ended)>>,
}

impl<'a> Backup<'a> {
    pub(crate) fn open(machine: &'a Machine, repository: &Text, access: &Access) -> Result<Self> {
        let mut env = access.env.clone();
        let own = [
            ("BACKUP_REPOSITORY", Some(repository)),
            ("BACKUP_PASSWORD", access.password.as_ref()),
            ("BACKUP_KEY", access.key.as_ref()),
        ];
        env.extend(own.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?.clone()))));
        let shell = Shell::new(machine, env)?;
        let output = shell.try_look(Job::of("look_catalog", access.by_contents.then_some("all")))?;
        if output.code != 0 {
            return Err(explain(&output, &machine.name(), access.password.is_some()));
        }
        let mut catalog = Catalog::parse(&(output.lines.join("\n") + "\n"))?;
        if access.by_contents {
            catalog.join_names();
        }
        let (listed, place) = (catalog.clone(), repository.clone());
        Ok(Self { shell, catalog, is_urgent: true, place, focus: Vec::new(), listed, seen: RefCell::default() })
    }

    /// Sorts the snapshots of a host by their contents, and by the user's choices.
    pub(crate) fn sorted(mut self, name: &str, access: &Access, watched: &[String]) -> Result<Self> {
        self.focus = watched.iter().map(|it| Ok(crate::selection::split(it)?.1)).collect::<Result<_>>()?;
        let mut catalog = self.listed.clone();
        catalog.snapshots.retain(|it| !access.pass_over.contains(&it.id));
        if access.by_contents {
            let list = |it: &Snapshot| Ok(failure(self.tree(it))?.ok());
            catalog.link_increments(name, &access.snapshot, &list)?;
            catalog.split_jobs(name, &access.snapshot, &list)?;
        }
        catalog.take_earlier(&access.earlier)?;
        Ok(Self { catalog, ..self })
    }

    /// Returns its path, if it's on the host.
    pub(crate) fn folder(&self) -> Option<String> {
        self.place.as_plain().filter(|it| it.starts_with('/')).map(|it| crate::paths::join("/", it))
    }

    fn reader(&self, snapshot: &Snapshot) -> &'static str {
        if snapshot.is_tree { "tree" } else { self.catalog.tool.name() }
    }

    /// If a `snapshot` passes over a newer one, returns the end of a sentence that says so.
    pub(crate) fn passed_over(&self, name: &str, snapshot: &str) -> Result<Option<String>> {
        let chosen = self.catalog.choose(name, snapshot)?;
        let newer = self.catalog.choose(name, "")?.into_iter().find(|it| !chosen.contains(it));
        Ok(newer.map(|it| {
            format!("is fixed to {snapshot}, and passes over {} ({})", self.name_of(it), it.said(time::now()))
        }))
    }

    /// Like [`Catalog::choose`], but fails if a wrong clock leaves open which snapshot is the newest.
    pub(crate) fn newest<'s>(&'s self, name: &'s str, wanted: &str) -> Result<Vec<&'s Snapshot>> {
        let (chosen, now) = (self.catalog.choose(name, wanted)?, time::now());
        // The name of an archive may be in any time zone.
        let is_ahead = |it: &Snapshot| it.time > now + 15 * 3600;
        for ahead in chosen.iter().filter(|it| wanted.is_empty() && is_ahead(it)) {
            if let Some(other) = self.catalog.of_host(name).rfind(|it| it.series == ahead.series && !is_ahead(it)) {
                fail!(
                    "the snapshot {} is from the future ({:.10}), and may really be older than {} ({}). Check this \
                     computer's clock, or name one as `snapshot`",
                    self.name_of(ahead),
                    time::format(ahead.time),
                    self.name_of(other),
                    other.said(now)
                );
            }
        }
        for (last, next) in
            chosen.iter().filter(|_| wanted.is_empty()).filter_map(|it| Some((it, self.catalog.successor(it)?)))
        {
            warn!(
                "the series {} of {name} ends on {}, and then goes on under the host {}. If that is the same machine, give it \
                 as `name`",
                last.series,
                last.said(now),
                next.host
            );
        }
        Ok(chosen)
    }

    /// Returns the name that its tool shows for a snapshot.
    pub(crate) fn name_of(&self, snapshot: &Snapshot) -> String {
        if self.catalog.tool == Tool::Restic { format!("{:.8}", snapshot.id) } else { snapshot.handle.clone() }
    }

    /// Returns the call that chooses a snapshot, which also tries the key of an archive.
    pub(crate) fn choose(&self, snapshot: &Snapshot) -> Job {
        let member = snapshot.member.clone().unwrap_or_default();
        let name = if snapshot.is_beside_archives { "loose" } else { &member.name };
        Job::of("look_use", [self.reader(snapshot), &snapshot.handle, name, &member.is_protected.to_string()])
            .args(&snapshot.others)
    }

    /// Runs looks into a snapshot.
    pub(crate) fn look_into(&self, snapshot: &Snapshot, looks: Job) -> Result<String> {
        let calls = self.choose(snapshot).and(looks);
        let mut seen = self.seen.borrow_mut();
        let ended = match seen.iter().position(|it| it.0 == calls) {
            Some(at) => seen.remove(at).1,
            None => self.shell.try_look(calls.clone())?,
        };
        if seen.iter().map(|it| it.1.lines.len()).sum::<usize>() < MOST_REMEMBERED {
            seen.push((calls, ended.clone()));
        }
        ended.ok().map(|lines| lines.join("\n")).context(if snapshot.handle.is_empty() {
            "the archive"
        } else {
            &snapshot.handle
        })
    }

    /// Fails unless the key opens a snapshot, and returns the packages that are needed to read it.
    pub(crate) fn try_key(&self, snapshot: &Snapshot) -> Result<Vec<&'static str>> {
        let format = match self.catalog.tool {
            Tool::Restic => return Ok(vec!["restic"]),
            Tool::Borg => return Ok(vec!["borgbackup"]),
            Tool::Tar if snapshot.is_tree => return Ok(Vec::new()),
            Tool::Tar => self.look_into(snapshot, Job::new("look_format"))?,
        };
        let packages = |word| -> &[&str] {
            match word {
                "age" => &["age"],
                "gpg" => &["gnupg"],
                "securetar" => &["python3-cryptography", "python3-nacl"],
                "zstd" => &["zstd"],
                "xz" => &["xz-utils"],
                "bzip2" => &["bzip2"],
                _ => &[],
            }
        };
        Ok(format.split_whitespace().flat_map(packages).copied().collect())
    }

    pub(crate) fn tree(&self, snapshot: &Snapshot) -> Result<Tree> {
        run::doing(&format!("listing {}", snapshot.series));
        Tree::parse(&self.look_into(snapshot, Job::of("look_tree", &self.focus))?).context(&snapshot.handle)
    }

    /// Runs looks that print texts, in a snapshot or else on the host. Those may have secrets, so this is only for plans,
    /// which aren't stored.
    pub(crate) fn texts(&self, snapshot: Option<&Snapshot>, looks: Job) -> Result<BTreeMap<String, String>> {
        let Some(snapshot) = snapshot else { return Ok(read_texts(&self.shell.look(looks)?)) };
        run::doing(&format!("reading files of {}", snapshot.series));
        Ok(read_texts(&self.look_into(snapshot, looks)?))
    }

    /// Returns a look that succeeds as long as a snapshot is there.
    pub(crate) fn evidence(&self, snapshot: &Snapshot) -> Result<Cmd<'a>> {
        let (tool, bare) = (self.catalog.tool, self.shell.without_keys());
        let calls = Job::of("look_is_there", [self.reader(snapshot), &snapshot.handle]);
        match self.place.as_plain().is_some_and(|place| place.starts_with('/')) && tool != Tool::Borg {
            true => Ok(bare.look_command(calls)?.env("BACKUP_REPOSITORY", self.place.clone())),
            false => self.shell.look_command(calls),
        }
    }
}

/// Parses the output of `print_text`. Byte-order marks and carriage returns are dropped.
fn read_texts(output: &str) -> BTreeMap<String, String> {
    let mut files: Vec<(String, String)> = Vec::new();
    for line in output.lines() {
        match (line.strip_prefix("file "), line.strip_prefix(' '), files.last_mut()) {
            (Some(path), ..) => files.push((path.to_owned(), String::new())),
            (_, Some(line), Some((_, text))) => {
                text.extend([line.trim_start_matches(['\u{feff}', char::REPLACEMENT_CHARACTER]), "\n"]);
            }
            _ => {}
        }
    }
    files.into_iter().collect()
}

/// Tells the failure of what was tried, which is the inner error, from a lost connection or a missing program.
pub(crate) fn failure<T>(result: Result<T>) -> Result<Result<T>> {
    match result {
        Err(error) if error.kind() != Kind::Failed => Err(error),
        result => Ok(result),
    }
}

/// True if another password or key may help.
pub(crate) fn is_about_the_key(error: &Error) -> bool {
    [NO_PASSWORD, WRONG_PASSWORD, "the key does not open it"].iter().any(|words| error.message().contains(words))
}

/// Says why a backup doesn't open.
fn explain(output: &Ended, host: &str, has_password: bool) -> Error {
    let said = output.failure().unwrap_or_default();
    let says = |words: &str| output.errors().contains(words);
    let wrong = Error::failed(if has_password { WRONG_PASSWORD } else { NO_PASSWORD });
    match output.lines.first().map(String::as_str) {
        Some("restic") => match Trouble::of(Some(output.code), &output.errors()) {
            Trouble::Key => wrong,
            _ if says("empty password") => wrong,
            Trouble::Login => Error::failed(format!("root on {host} can't log in to the repository's server: {said}")),
            trouble => Error::failed(trouble.explain(host, &said)),
        },
        Some("borg") if says("passphrase supplied") => wrong,
        Some("borg") if says("No key file for repository") => Error::failed(
            "the key of this repository isn't in it: it was in ~/.config/borg/keys on the saved host. Give a copy of that \
             file, or the output of `borg key export`, as the key",
        ),
        Some("borg") => Error::failed(format!("borg on {host} can't open the repository: {said}")),
        _ => Error::failed(format!("on {host}, {said}")),
    }
}

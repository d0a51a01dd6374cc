//! Opens a backup, and reads its snapshots.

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

/// The inputs that open a backup, apart from its place.
#[derive(Input)]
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
}

impl Access {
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
        let output = shell.try_look(Job::new("look_catalog"))?;
        if output.code != 0 {
            return Err(explain(&output, &machine.name(), access.password.is_some()));
        }
        Ok(Self {
            shell,
            catalog: Catalog::parse(&(output.lines.join("\n") + "\n"))?,
            is_urgent: true,
            place: repository.clone(),
        })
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
        Job::of(
            "look_use",
            [self.catalog.tool.name(), &snapshot.handle, &member.name, &member.is_protected.to_string()],
        )
    }

    /// Runs looks into a snapshot.
    pub(crate) fn look_into(&self, snapshot: &Snapshot, looks: Job) -> Result<String> {
        let calls = self.choose(snapshot).and(looks);
        self.shell.look(calls).context(if snapshot.handle.is_empty() { "the archive" } else { &snapshot.handle })
    }

    /// Fails unless the key opens a snapshot, and returns the packages that are needed to read it.
    pub(crate) fn try_key(&self, snapshot: &Snapshot) -> Result<Vec<&'static str>> {
        let format = match self.catalog.tool {
            Tool::Restic => return Ok(vec!["restic"]),
            Tool::Borg => return Ok(vec!["borgbackup"]),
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
        Tree::parse(&self.look_into(snapshot, Job::new("look_tree"))?).context(&snapshot.handle)
    }

    /// Reads small files of a snapshot. They may have secrets, so this is only for plans, which aren't stored.
    pub(crate) fn texts(&self, snapshot: &Snapshot, paths: &[&str]) -> Result<BTreeMap<String, String>> {
        if paths.is_empty() {
            return Ok(BTreeMap::new());
        }
        run::doing(&format!("reading the Compose files in {}", snapshot.series));
        Ok(read_texts(&self.look_into(snapshot, Job::of("look_texts", paths))?))
    }

    /// Reads the Compose files and variables in folders of the host.
    pub(crate) fn host_texts(&self, folders: &[String]) -> Result<BTreeMap<String, String>> {
        if folders.is_empty() {
            return Ok(BTreeMap::new());
        }
        Ok(read_texts(&self.shell.look(Job::of("look_host_texts", folders))?))
    }

    /// Returns a look that succeeds as long as a snapshot is there.
    pub(crate) fn evidence(&self, snapshot: &Snapshot) -> Result<Cmd<'a>> {
        let (tool, bare) = (self.catalog.tool, self.shell.without_keys());
        let calls = Job::of("look_is_there", [tool.name(), &snapshot.handle]);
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

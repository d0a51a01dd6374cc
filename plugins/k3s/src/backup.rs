//! `backup`: finds the newest backup that can be restored, and decides whether the server needs it.
//!
//! The certificates of a cluster are in its datastore, encrypted with the token. k3s notices a wrong token only after the
//! old data are gone, so it's checked here: the key of the certificates has the token's digest in its name.

use runbook_sdk::prelude::*;

use crate::facts::{Backup, BackupFile, Datastore, Server, Snapshot, release};

/// The `with` of the step.
#[derive(Input)]
pub(crate) struct Wanted {
    /// Folder with the backup: a file `token`, and a snapshot of etcd, `state.db` or a dump of the database. It can also be a copy of k3s' own
    /// folder `server`.
    pub(crate) path: TargetPath,
    /// k3s' data folder on the server.
    #[input(default = "/var/lib/rancher/k3s")]
    pub(crate) data: TargetPath,
    /// The machine is an agent, and should become the server.
    #[input(default = false)]
    pub(crate) promote: bool,
    /// Restores the backup even if the server works.
    #[input(default = false)]
    pub(crate) replace: bool,
    /// Restores the backup even if it was made with another version of k3s.
    #[input(default = false)]
    pub(crate) any_version: bool,
}

/// The outputs of the step.
#[derive(Debug, PartialEq, Eq, Output)]
pub(crate) struct Judged {
    /// True if the server needs the backup.
    due: bool,
    /// The kind of datastore that has the cluster's objects.
    datastore: Datastore,
    /// Name of the file with these objects. Empty if they're in an external database, and the backup has no dump of it.
    file: String,
    /// All files to copy to the server, including the token and the settings.
    pub(crate) files: Vec<String>,
    /// Version of k3s to install. Empty if unknown.
    version: String,
    /// A text that identifies this backup. Write it into `server/restored` in k3s' data folder after restoring the backup.
    mark: String,
    /// All of this as a text for people.
    summary: String,
}

/// Says who reads the chosen file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reader {
    /// `k3s/prepare` unpacks it first.
    Unpacking,
    /// It goes to k3s or the database as it is.
    Direct,
}

/// The decision about a backup and a server.
#[derive(Debug)]
pub(crate) struct Judgement<'a> {
    pub(crate) due: bool,
    pub(crate) token: &'a BackupFile,
    /// `None` if the objects are in an external database, and the backup has no dump of it.
    pub(crate) snapshot: Option<&'a Snapshot>,
    /// The version of k3s that the server will have. It's empty if unknown.
    pub(crate) version: String,
    /// Identifies the backup. Servers store it, so its form must stay the same.
    pub(crate) mark: String,
    /// The lines of the summary.
    pub(crate) notes: Vec<String>,
}

impl Judgement<'_> {
    pub(crate) fn datastore(&self) -> Datastore {
        self.snapshot.map_or(Datastore::External, |snapshot| snapshot.datastore)
    }

    /// Shows the notes, so that a recovery says what it restores, or else the last one, which says why it doesn't.
    pub(crate) fn announce(&self) {
        let first = if self.due { 0 } else { self.notes.len().saturating_sub(1) };
        for line in &self.notes[first..] {
            warn!("{line}");
        }
    }

    pub(crate) fn outputs(self, backup: &Backup) -> Judged {
        let data = self.snapshot.into_iter().flat_map(|snapshot| [&snapshot.file].into_iter().chain(&snapshot.wal));
        Judged {
            due: self.due,
            datastore: self.datastore(),
            file: self.snapshot.map(|snapshot| snapshot.file.name().to_owned()).unwrap_or_default(),
            files: [self.token].into_iter().chain(&backup.settings).chain(data).map(|file| file.path.clone()).collect(),
            version: self.version,
            mark: self.mark,
            summary: self.notes.join("\n"),
        }
    }
}

pub(crate) fn converge(wanted: Wanted) -> Result<Judged> {
    let backup = Backup::of(&Machine::target("backup")?, &wanted.path)?;
    let server = Server::of(&Machine::target("server")?, &wanted.data)?;
    let judgement = judge(&backup, &server, &wanted, Reader::Direct)?;
    judgement.announce();
    Ok(judgement.outputs(&backup))
}

pub(crate) fn judge<'a>(backup: &'a Backup, server: &Server, wanted: &Wanted, reader: Reader) -> Result<Judgement<'a>> {
    let name = &server.name;
    if server.is_agent && !wanted.promote {
        conflict!("{name} is an agent of another server. If that one is dead, `k3s-promote` makes this one the server");
    }
    let Some(token) = &backup.token else {
        fail!(
            "there is no token in {}, and no backup of k3s can be restored without it. It's in /var/lib/rancher/k3s/server/token of a \
             server, and in /etc/systemd/system/k3s-agent.service.env of an agent: write it to the file `token` there",
            backup.place
        );
    };
    let (snapshot, mut notes) = choose(backup, reader)?;
    let mark = match snapshot {
        Some(snapshot) => {
            notes.extend(describe(snapshot, name));
            format!("{} {} {}", snapshot.file.name(), snapshot.stored_size, snapshot.made.seconds)
        }
        None => {
            let kind = &backup.endpoint;
            notes.push(format!("the objects are in an external database ({kind}); the backup has no dump of it"));
            "external".to_owned()
        }
    };
    let is_same = !backup.cluster.is_empty() && backup.cluster == server.cluster;
    let due = is_due(server, wanted, snapshot, &mark, is_same, &mut notes)?;
    let version = snapshot.map(|snapshot| snapshot.version.clone()).unwrap_or_default();
    if due {
        if let (Some(snapshot), Some(written)) = (snapshot, &server.written)
            && written.seconds > snapshot.made.seconds
            && is_same
            && !server.is_agent
            && !server.is_ready
        {
            notes.push(format!(
                "{name} has data of its own from {}, which are newer: see `journalctl -u k3s` whether it can do without the backup",
                written.text
            ));
        }
        if let (Some(made_with), Some(installed)) = (release(&version).get(..2), release(&server.version).get(..2))
            && made_with != installed
            && !wanted.any_version
        {
            fail!(
                "the backup was made with k3s {version}, and {name} has {}: install {version} first, and upgrade after the restore",
                server.version
            );
        }
    }
    let version = if server.version.is_empty() { version } else { server.version.clone() };
    Ok(Judgement { due, token, snapshot, version, mark, notes })
}

fn is_due(
    server: &Server,
    wanted: &Wanted,
    snapshot: Option<&Snapshot>,
    mark: &str,
    is_same: bool,
    notes: &mut Vec<String>,
) -> Result<bool> {
    let name = &server.name;
    if !server.is_ready || server.is_agent {
        return Ok(true);
    }
    // If only its datastore is lost, k3s creates an empty cluster with the token and the certificates of the earlier one.
    let recreated = server.created.as_ref().filter(|at| snapshot.is_some_and(|it| at.seconds > it.made.seconds));
    if let Some(created) = recreated {
        notes.push(format!("the cluster on {name} was created at {}, after the backup", created.text));
    } else if server.restored == mark {
        let marker = format!("{}/server/restored", wanted.data);
        notes.push(format!(
            "{name} got this backup before: to restore it once more, remove {marker} there, and set `replace`"
        ));
        return Ok(false);
    }
    if wanted.replace {
        return Ok(true);
    }
    if is_same && recreated.is_none() {
        notes.push(format!("{name} works as this cluster's server: nothing is restored without `replace`"));
        return Ok(false);
    }
    if recreated.is_some() && (server.endpoint_in.is_some() || server.has_endpoint_in_service) {
        conflict!(
            "the database of {name} has a cluster that was created after the backup. To replace it, set `replace`"
        );
    }
    match server.namespaces.as_deref() {
        // A new installation has an empty cluster of its own.
        Some([]) => Ok(true),
        Some(names) => conflict!(
            "{name} runs another cluster, with {} in it. If that is to be replaced, set `replace`",
            names.join(", ")
        ),
        None => conflict!("{name} runs a cluster whose namespaces can't be listed. To replace it, set `replace`"),
    }
}

fn describe(snapshot: &Snapshot, server: &str) -> Vec<String> {
    let state = if snapshot.is_shallow { "has its full length (sqlite3 would check more)" } else { "is whole" };
    let token = match snapshot.fits {
        Some(_) => "and fits its token",
        None => "but has no certificates with which its token could be checked",
    };
    let mut notes = vec![format!("{} of {} {state}, {token}", snapshot.file.name(), snapshot.made.text)];
    if snapshot.members.len() > 1 {
        notes.push(format!(
            "its cluster has had several servers ({}): if one of them still works, restore nothing, and let {server} join it",
            snapshot.members.join(", ")
        ));
    }
    notes
}

/// Returns the newest file that can be restored, and what is wrong with those that were passed over.
fn choose(backup: &Backup, reader: Reader) -> Result<(Option<&Snapshot>, Vec<String>)> {
    let mut notes: Vec<String> = backup.unreadable.iter().map(|name| format!("{name} can't be read")).collect();
    let flaw = |snapshot: &Snapshot| flaw(snapshot, &backup.endpoint, reader);
    // A job that saves a lost datastore writes a file that is whole, and empty.
    let has_cluster = backup.snapshots.iter().any(|snapshot| snapshot.fits == Some(true) && flaw(snapshot).is_none());
    for snapshot in &backup.snapshots {
        let is_empty = has_cluster && snapshot.fits.is_none();
        match flaw(snapshot).or_else(|| is_empty.then(|| "has no certificates of a cluster".to_owned())) {
            Some(flaw) => notes.push(format!("{} of {} {flaw}", snapshot.file.name(), snapshot.made.text)),
            None => return Ok((Some(snapshot), notes)),
        }
    }
    if !backup.endpoint.is_empty() && backup.snapshots.is_empty() {
        return Ok((None, notes));
    }
    if notes.is_empty() {
        fail!("{} has a token, but no snapshot of etcd, no state.db and no dump of a database", backup.place);
    }
    fail!("nothing in {} can be restored: {}", backup.place, notes.join("; "))
}

fn flaw(snapshot: &Snapshot, endpoint: &str, reader: Reader) -> Option<String> {
    let (is_gz, is_zip) = (snapshot.file.path.ends_with(".gz"), snapshot.file.path.ends_with(".zip"));
    let needs_unpacking = match snapshot.datastore {
        Datastore::Sqlite => is_gz || is_zip,
        Datastore::Etcd => is_gz,
        Datastore::External => is_zip,
    };
    Some(if needs_unpacking && reader == Reader::Direct {
        "is packed: unpack it first, with `gunzip` or `unzip`".to_owned()
    } else if !snapshot.is_whole {
        "is damaged".to_owned()
    } else if snapshot.fits == Some(false) {
        "was made with another token".to_owned()
    } else if snapshot.datastore == Datastore::Etcd && !endpoint.is_empty() {
        format!("is of an etcd outside of k3s ({endpoint}): restore it there, with `etcd/restore`")
    } else if snapshot.datastore == Datastore::External && endpoint.is_empty() {
        "is of an external database, and no config.yaml with `datastore-endpoint` is beside it".to_owned()
    } else {
        return None;
    })
}

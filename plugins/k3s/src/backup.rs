//! Finds the newest backup that can be restored, and decides whether the server needs it.
//!
//! The certificates of a cluster are in its datastore, encrypted with the token. k3s notices a wrong token only after the
//! old data are gone, so it's checked here: the key of the certificates has the token's digest in its name.

use runbook_sdk::prelude::*;

use crate::facts::{Backup, BackupFile, Datastore, Server, Snapshot, release};

/// What the user has asked `inspect` for.
pub(crate) struct Wanted {
    /// The folder with the backup.
    pub(crate) path: TargetPath,
    /// k3s' data folder on the server.
    pub(crate) data: TargetPath,
    /// The machine is an agent, and should become the server.
    pub(crate) promote: bool,
    /// Restores the backup even if the server works.
    pub(crate) replace: bool,
    /// Restores the backup even if it was made with another version of k3s.
    pub(crate) any_version: bool,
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
}

pub(crate) fn judge<'a>(backup: &'a Backup, server: &Server, wanted: &Wanted) -> Result<Judgement<'a>> {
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
    let (snapshot, mut notes) = choose(backup)?;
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
fn choose(backup: &Backup) -> Result<(Option<&Snapshot>, Vec<String>)> {
    let mut notes: Vec<String> = backup.unreadable.iter().map(|name| format!("{name} can't be read")).collect();
    let flaw = |snapshot: &Snapshot| flaw(snapshot, &backup.endpoint);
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

fn flaw(snapshot: &Snapshot, endpoint: &str) -> Option<String> {
    Some(if !snapshot.is_whole {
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

//! Decides which folder has a member's data, and how they are replaced.

use std::collections::BTreeSet;

use runbook_sdk::prelude::*;

use crate::facts::Facts;

/// The data folder of kubeadm, and of most installations by hand.
pub(crate) const USUAL: &str = "/var/lib/etcd";

/// The signs of data folders on a host.
#[derive(Debug, Default)]
pub(crate) struct Signs {
    /// The folders that etcd's unit, kubeadm's manifest or k3s use.
    configured: BTreeSet<String>,
    /// The folders in the usual places that have a member.
    found: BTreeSet<String>,
    unit: Option<String>,
    unit_user: Option<String>,
    unit_wal: Option<String>,
    k3s: Option<String>,
}

impl Signs {
    pub(crate) fn of(host: &Facts) -> Self {
        let paths = |key: &'static str| host.all(key).filter(|path| path.starts_with('/')).map(normalized);
        let (unit, k3s) = (paths("unit-data").last(), paths("k3s").next());
        Self {
            configured: paths("kubeadm").chain(unit.clone()).chain(k3s.clone()).collect(),
            found: paths("found").filter(|path| !is_set_aside(path)).collect(),
            unit_user: host.get("unit-user").map(str::to_owned),
            unit_wal: paths("unit-wal").last(),
            unit,
            k3s,
        }
    }

    /// Returns the folder to which all signs point, or none if there are no signs.
    pub(crate) fn folder(&self, host: &str) -> Result<Option<String>> {
        let all: Vec<&String> = self.configured.union(&self.found).collect();
        if all.len() > 1 {
            let describe = |path: &&String| match (self.configured.contains(*path), self.found.contains(*path)) {
                (true, true) => format!("{path} (is configured, and has data)"),
                (true, false) => format!("{path} (is configured)"),
                (false, _) => format!("{path} (has data)"),
            };
            let all: Vec<String> = all.iter().map(describe).collect();
            conflict!("{host} has several data folders of etcd: {}. Set `data` to the right one", all.join(", "));
        }
        Ok(all.first().map(|path| (*path).clone()))
    }
}

/// Removes doubled and trailing slashes.
pub(crate) fn normalized(path: &str) -> String {
    path.split('/').filter(|part| !matches!(*part, "" | ".")).flat_map(|part| ["/", part]).collect()
}

pub(crate) fn is_below(path: &str, folder: &str) -> bool {
    path.strip_prefix(folder).is_some_and(|rest| rest.starts_with('/'))
}

/// True for what a restore, an undo or a snapshot leaves beside the data.
fn is_set_aside(path: &str) -> bool {
    let suffix = path.rsplit('/').next().and_then(|name| name.rsplit_once('.')).map_or("", |(_, suffix)| suffix);
    ["before", "undone-"].iter().any(|word| suffix.starts_with(word))
        || matches!(suffix, "new" | "runbook-new" | "suspect")
}

/// A member's data folder.
#[derive(Debug)]
pub(crate) struct Folder {
    pub(crate) path: String,
    pub(crate) has_member: bool,
    pub(crate) exists: bool,
    /// The process that has the member's files open.
    pub(crate) user: Option<String>,
    /// The mark of the restore that made the data.
    pub(crate) mark: Option<String>,
    /// True if etcd has written to the data since that restore.
    pub(crate) has_run: bool,
    /// The owner of the new data, for `chown`.
    pub(crate) owner: String,
    pub(crate) free_bytes: u64,
    /// The folder that is replaced: `path`, or `member` in it.
    pub(crate) live: String,
    /// The unused name that `live` gets.
    pub(crate) kept: String,
}

impl Folder {
    /// Refuses a folder in which etcd wouldn't look for its data.
    pub(crate) fn judge(host: &str, path: &str, snapshot: &str, signs: &Signs, facts: &Facts) -> Result<Self> {
        let member = format!("{path}/member");
        let entries: Vec<&str> = facts.all("entry").collect();
        let inside = || entries.iter().copied().filter(|entry| is_below(entry, path));
        let has_member = entries.contains(&member.as_str());
        let is_unit = signs.unit.as_deref() == Some(path);
        if !signs.configured.contains(path) {
            let below = signs.configured.union(&signs.found).find(|other| is_below(other, path));
            let is_expected = |entry: &str| entry == snapshot || entry.ends_with("/lost+found") || is_set_aside(entry);
            match (has_member, below, inside().find(|entry| !is_expected(entry))) {
                (_, Some(below), _) if !has_member || signs.configured.contains(below) => {
                    invalid!("etcd on {host} keeps its data in {below}, not in {path}: correct `data`")
                }
                (false, _, Some(other)) => invalid!(
                    "{path} on {host} isn't a data folder of etcd: it has {other}, but no `member`. Set `data` to the \
                     folder of etcd's --data-dir. If it's this one, create the folder {member}"
                ),
                _ => {}
            }
            if let Some(other) = signs.configured.first() {
                warn!("{host}: restoring into {path}, although etcd is configured to use {other}");
            }
        }
        if let Some(wal) = signs.unit_wal.as_ref().filter(|wal| is_unit && **wal != format!("{member}/wal")) {
            conflict!("etcd on {host} keeps its log in {wal}, and wouldn't see the restored one: remove its --wal-dir");
        }
        if signs.k3s.as_deref() == Some(path) {
            warn!("{host}: this replaces only the etcd of k3s. The recovery k3s-restore also checks its token");
        }

        // A mount point or a link can't be renamed. Other files, such as k3s' `name` or the snapshot, have to stay.
        let stays = facts.has("fixed") || inside().any(|entry| entry != member);
        let live = if stays { member } else { path.to_owned() };
        let mut kept = format!("{live}.before");
        for number in 2.. {
            if !entries.contains(&kept.as_str()) {
                break;
            }
            kept = format!("{live}.before-{number}");
        }
        // Older releases wrote "TOKEN SHA256  -" beside the folder.
        let mark = facts.get("restored").or(facts.get("restored-earlier")).filter(|_| has_member);
        let owner = match &signs.unit_user {
            Some(user) if is_unit => format!("{user}:"),
            _ => facts.text("owner")?,
        };
        Ok(Self {
            path: path.to_owned(),
            has_member,
            exists: facts.has("exists"),
            user: facts.get("user").map(str::to_owned),
            mark: mark.map(str::to_owned),
            has_run: facts.has("has-run"),
            owner,
            free_bytes: facts.number("free-kib")?.saturating_mul(1024),
            live,
            kept,
        })
    }

    /// Returns the SHA-256 of the snapshot that was restored here with this token.
    pub(crate) fn restored_with(&self, token: &str) -> Option<&str> {
        self.mark.as_deref()?.strip_prefix(token)?.strip_prefix(' ')?.split(' ').next()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn signs(host: &str) -> Signs {
        Signs::of(&Facts(host.to_owned()))
    }

    fn judge(host: &str, folder: &str) -> Result<Folder> {
        let facts = Facts(format!("owner 0:0\nfree-kib 1\n{folder}"));
        Folder::judge("n1", USUAL, "/var/lib/etcd/snapshot.db", &signs(host), &facts)
    }

    #[test]
    fn all_signs_must_agree() {
        let folder = |host: &str| signs(host).folder("n1").map_err(|error| error.message().to_owned());
        let debian = "unit-data /var/lib/etcd/default\nfound /var/lib/etcd/default.before-2\n";
        assert_eq!(folder(debian), Ok(Some("/var/lib/etcd/default".to_owned())));
        assert_eq!(folder("unit-data /a\nunit-data /b/\nunit-data ${DATA}"), Ok(Some("/b".to_owned())));
        assert_eq!(folder("kubeadm /var/lib/etcd\nfound /var/lib/etcd"), Ok(Some(USUAL.to_owned())));
        assert_eq!(folder("tool etcdctl"), Ok(None));
        let error = folder(&format!("{debian}found /var/lib/etcd")).unwrap_err();
        assert!(error.contains("/var/lib/etcd (has data), /var/lib/etcd/default (is configured)"), "{error}");
    }

    #[test]
    fn a_folder_that_etcd_would_not_use_is_refused() {
        for (host, folder, words) in [
            ("unit-data /var/lib/etcd/default", "", "keeps its data in /var/lib/etcd/default"),
            ("found /var/lib/etcd/default", "entry /var/lib/etcd/default", "keeps its data in /var/lib/etcd/default"),
            (
                "unit-data /var/lib/etcd/default",
                "entry /var/lib/etcd/member",
                "keeps its data in /var/lib/etcd/default",
            ),
            ("", "entry /var/lib/etcd/photos", "it has /var/lib/etcd/photos, but no `member`"),
            ("unit-data /var/lib/etcd\nunit-wal /fast", "entry /var/lib/etcd/member", "keeps its log in /fast"),
        ] {
            let error = judge(host, folder).unwrap_err();
            assert!(error.message().contains(words), "{error}");
        }
    }

    #[test]
    fn earlier_data_get_an_unused_name_and_other_files_stay() {
        let kept = |folder: &str| judge("", folder).unwrap().kept;
        assert_eq!(kept("entry /var/lib/etcd/member"), "/var/lib/etcd.before");
        assert_eq!(kept("entry /var/lib/etcd.before\nentry /var/lib/etcd.before-2"), "/var/lib/etcd.before-3");
        assert_eq!(kept("fixed yes\nentry /var/lib/etcd/lost+found"), "/var/lib/etcd/member.before");
        assert_eq!(kept("entry /var/lib/etcd/snapshot.db"), "/var/lib/etcd/member.before");
    }

    #[test]
    fn the_mark_of_an_older_release_counts_while_its_data_are_there() {
        let folder = judge("", "entry /var/lib/etcd/member\nrestored-earlier fire abc  -").unwrap();
        assert_eq!((folder.restored_with("fire"), folder.restored_with("fir")), (Some("abc"), None));
        assert_eq!(judge("", "restored-earlier fire abc  -").unwrap().restored_with("fire"), None);
    }
}

//! Judges a snapshot, or a copy of `member/snap/db`, without changing it.

use runbook_bolt::{DIGEST_SIZE, Database, parse_bytes};
use runbook_sdk::prelude::*;

use crate::cluster::last_line;
use crate::facts::{Facts, inspect};
use crate::members::SavedMember;

/// The file that a host has under the snapshot's path.
#[derive(Debug, Clone)]
pub(crate) struct SnapshotFile {
    pub(crate) size: u64,
    pub(crate) sha256: String,
    /// The time of its last change, in seconds since 1970.
    pub(crate) modified: u64,
    is_locked: bool,
}

/// The content of a file that can be restored.
#[derive(Debug, Clone)]
pub(crate) struct Content {
    pub(crate) revision: u64,
    pub(crate) alarms: Vec<String>,
    /// The members that the cluster had.
    pub(crate) members: Vec<SavedMember>,
    /// False for a copy of `member/snap/db`.
    pub(crate) has_checksum: bool,
}

/// The content of a file, or what is wrong with it: "is cut off".
pub(crate) type Judgement = std::result::Result<Content, String>;

#[derive(Deserialize)]
struct Status {
    revision: u64,
}

impl SnapshotFile {
    pub(crate) fn find(machine: &Machine, path: &str) -> Result<Option<Self>> {
        let facts = Facts::gather(machine, "digest", &[path])?;
        if facts.has("missing") {
            return Ok(None);
        }
        let sha256 = facts.text("sha256")?;
        ensure!(
            sha256.len() == 64 && sha256.bytes().all(|byte| byte.is_ascii_hexdigit()),
            "{} gave no SHA-256 of {path}",
            machine.name()
        );
        let (size, modified) = (facts.number("size")?, facts.number("modified")?);
        Ok(Some(Self { size, sha256, modified, is_locked: facts.has("locked") }))
    }

    pub(crate) fn judge(&self, machine: &Machine, path: &str, tool: &str) -> Result<Judgement> {
        let fault = |words: &str| Ok(Err(words.to_owned()));
        if self.is_locked {
            return fault("is the database of a running etcd: stop that first, or use `etcd/snapshot`");
        }
        let read = |offset: u64, size: u64| {
            if offset >= self.size {
                return Ok(Vec::new());
            }
            let text = inspect(machine, "bytes", &[path, &offset.to_string(), &size.to_string()]).observe()?.ok()?;
            parse_bytes(&text.text()).context(format!("{} gave no bytes of {path}", machine.name()))
        };
        let Database { meta, has_checksum } = match Database::open(self.size, &read)? {
            Ok(database) => database,
            Err(words) => return Ok(Err(words)),
        };
        if has_checksum {
            let sums = Facts::gather(machine, "checksums", &[path, &(self.size - DIGEST_SIZE).to_string()])?;
            if sums.text("stored")? != sums.text("computed")? {
                return fault("is damaged: it doesn't match its checksum");
            }
        }
        let Some(alarms) = meta.alarms(&read)? else { return fault("is damaged, or the database of another program") };
        let status = inspect(machine, "status", &[path, tool]).timeout(Period::minutes(10)).observe()?;
        if !status.success() {
            let said = status.stderr_text();
            let reason = said.lines().find(|line| line.starts_with("panic") || line.starts_with("Error"));
            return fault(&format!("is damaged. {tool} says: {}", reason.map_or(last_line(&said), str::to_owned)));
        }
        // etcdctl 3.5 first prints that the command has moved to etcdutl.
        let status: Status = serde_json::from_str(&last_line(&status.text()))
            .ok()
            .context(format!("{tool} on {} gave no status of {path}", machine.name()))?;
        let alarms = alarms.into_iter().map(str::to_owned).collect();
        let members = meta.bucket(&read, b"members")?.unwrap_or_default();
        let members = members.iter().filter_map(|(_, member)| serde_json::from_slice(member).ok()).collect();
        Ok(Ok(Content { revision: status.revision, alarms, members, has_checksum }))
    }
}

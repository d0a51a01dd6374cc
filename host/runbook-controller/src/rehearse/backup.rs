//! Serves a real restic repository to the machines, in the reading half of restic's REST protocol.
//!
//! Its files are read on the real host that has them, by a reader that can't write. They stay encrypted on the way.

use std::io;

use runbook_language::plan::Host;
use serde_json::json;
use tokio::io::AsyncWriteExt as _;
use tokio::net::UnixStream;

use super::gateway::respond;
use crate::backup_place::Place;
use crate::error::ControllerError;
use crate::frontend::Frontend;
use crate::reader::TargetReader;
use crate::session::Session;
use crate::steps::walk;
use crate::{access, ssh_config};

/// The folders of a repository.
const KINDS: [&str; 5] = ["data", "index", "keys", "locks", "snapshots"];

/// The number of bytes that one command reads.
const PIECE: u64 = 16 << 20;

/// Prints the size of the file `$1` on a line, and then `$3` of its bytes from the offset `$2`.
const READ: &str = "[ -e \"$1\" ] || exit 44; stat -c %s \"$1\" && tail -c \"+$(($2 + 1))\" \"$1\" | head -c \"$3\"";

/// Prints the size and path of each file below `$1`.
const LIST: &str = "[ ! -d \"$1\" ] || find \"$1/\" -type f -exec stat -c '%s %n' {} +";

/// A repository in a folder of a real host.
pub(super) struct RealBackup {
    reader: TargetReader,
    host: String,
    folder: String,
    is_privileged: bool,
}

impl RealBackup {
    /// Finds the repository that an input names, and checks that it can be read.
    pub(super) async fn open(session: &Session, input: &str, frontend: &Frontend) -> Result<Self, ControllerError> {
        let named = session.inputs.values.get(input).and_then(|value| value.as_str()).unwrap_or_default();
        let mut real = session.restricted_to(Default::default());
        let (host, folder, is_privileged) = match Place::parse(named) {
            Some(Place::Folder(folder)) => (holder(session)?, folder, true),
            Some(Place::Sftp(folder)) => {
                let name = "backup server".to_owned();
                let server = Host {
                    name,
                    addresses: vec![folder.host],
                    user: folder.user,
                    port: folder.port,
                    ..Host::default()
                };
                let known = access::host_with(&ssh_config::login(&server, &real.inventory)?, &real.inventory);
                let server = known.cloned().unwrap_or(server);
                let name = server.name.clone();
                real.inventory.hosts.insert(name.clone(), server);
                (name, folder.path, false)
            }
            Some(Place::Server(_)) | None => {
                return Err(ControllerError::usage("a rehearsal can only read a repository in a folder, or by sftp:")
                    .hint(format!("name the folder on its server: --var {input}=sftp:HOST:PATH")));
            }
        };

        let folder = if folder.starts_with('/') { folder } else { format!("./{folder}") };
        let backup = Self { reader: TargetReader::of(&real, frontend), host, folder, is_privileged };
        let why = match backup.read("config", 0, 0).await {
            Ok(Some(_)) => return Ok(backup),
            Ok(None) => "there is no repository".to_owned(),
            Err(error) => error.to_string(),
        };
        backup.reader.close().await;
        Err(ControllerError::failed(format!("the backup in {} on {} can't be read: {why}", backup.folder, backup.host)))
    }

    /// Returns the size of a file, and some of its bytes. `None` if there is no such file.
    async fn read(&self, path: &str, offset: u64, length: u64) -> io::Result<Option<(u64, Vec<u8>)>> {
        let script = [READ, &format!("{}/{path}", self.folder), &offset.to_string(), &length.to_string()];
        let output = self.reader.script(&self.host, &script, self.is_privileged).await.map_err(io::Error::other)?;
        if output.exit == runbook_model::call::Exit::Code(44) {
            return Ok(None);
        }
        let mut parts = output.stdout.0.splitn(2, |byte| *byte == b'\n');
        let size = parts.next().and_then(|line| std::str::from_utf8(line).ok()?.parse::<u64>().ok());
        match size.zip(parts.next()) {
            Some((size, bytes)) if bytes.len() as u64 == length.min(size.saturating_sub(offset)) => {
                Ok(Some((size, bytes.to_vec())))
            }
            _ => Err(io::Error::other(format!("{path}: {}", output.stderr.lossy().trim()))),
        }
    }

    async fn list(&self, kind: &str) -> io::Result<String> {
        let script = [LIST, &format!("{}/{kind}", self.folder)];
        let output = self.reader.script(&self.host, &script, self.is_privileged).await.map_err(io::Error::other)?;
        if !output.exit.success() {
            return Err(io::Error::other(output.stderr.lossy().into_owned()));
        }
        let entry = |line: &str| {
            let (size, name) = (line.split(' ').next()?.parse::<u64>().ok()?, line.rsplit('/').next()?);
            is_id(name).then(|| json!({ "name": name, "size": size }))
        };
        Ok(serde_json::Value::from_iter(output.stdout.lossy().lines().filter_map(entry)).to_string())
    }

    /// Answers a `GET`, or without a body, a `HEAD`.
    pub(super) async fn answer(
        &self,
        stream: &mut UnixStream,
        url: &str,
        range: Option<&str>,
        has_body: bool,
    ) -> io::Result<()> {
        if let Some(kind) = KINDS.iter().find(|kind| url == format!("/{kind}/")) {
            let Ok(list) = self.list(kind).await else { return respond(stream, "502 Bad Gateway", "", 0).await };
            respond(stream, "200 OK", "Content-Type: application/vnd.x.restic.rest.v2\r\n", list.len() as u64).await?;
            return stream.write_all(list.as_bytes()).await;
        }
        let (Some(path), Some((start, limit))) = (file_of(url), range.map_or(Some((0, u64::MAX)), parse_range)) else {
            return respond(stream, "404 Not Found", "", 0).await;
        };
        let (size, first) = match self.read(&path, start, if has_body { (limit - start).min(PIECE) } else { 0 }).await {
            Ok(Some(found)) => found,
            Ok(None) => return respond(stream, "404 Not Found", "", 0).await,
            Err(_) => return respond(stream, "502 Bad Gateway", "", 0).await,
        };
        let end = limit.min(size);
        match range {
            None => respond(stream, "200 OK", "", size).await?,
            Some(_) if start >= end => return respond(stream, "416 Range Not Satisfiable", "", 0).await,
            Some(_) => {
                let part = format!("Content-Range: bytes {start}-{}/{size}\r\n", end - 1);
                respond(stream, "206 Partial Content", &part, end - start).await?;
            }
        }
        stream.write_all(&first).await?;
        let rest = start + first.len() as u64..if has_body { end } else { 0 };
        for offset in rest.step_by(PIECE as usize) {
            let (_, bytes) =
                self.read(&path, offset, (end - offset).min(PIECE)).await?.ok_or(io::ErrorKind::NotFound)?;
            stream.write_all(&bytes).await?;
        }
        Ok(())
    }
}

/// Returns the host on which the steps expect a backup's folder.
fn holder(session: &Session) -> Result<String, ControllerError> {
    let mut hosts = std::collections::BTreeSet::new();
    walk(&session.runbook, &mut |step| {
        let place = session.catalog.action_of(&step.uses).and_then(|action| action.backup_at.as_ref());
        hosts.extend(place.and_then(|place| step.role(&place.role)).iter().flat_map(|on| on.candidates().to_vec()));
    });
    hosts.pop_first().filter(|_| hosts.is_empty()).ok_or_else(|| {
        ControllerError::usage("it isn't clear which host has the folder of the backup")
            .hint("name it as sftp:HOST:PATH")
    })
}

fn is_id(name: &str) -> bool {
    name.len() == 64 && name.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Returns the file that a request names, below the repository's folder. No other file can be named.
fn file_of(url: &str) -> Option<String> {
    match url.strip_prefix('/')?.split_once('/') {
        None => (url == "/config").then(|| "config".to_owned()),
        Some(("data", id)) if is_id(id) => Some(format!("data/{}/{id}", &id[..2])),
        Some((kind, id)) => (KINDS.contains(&kind) && is_id(id)).then(|| format!("{kind}/{id}")),
    }
}

/// Parses `bytes=FIRST-LAST` or `bytes=FIRST-` into the first offset and the one after the last.
fn parse_range(header: &str) -> Option<(u64, u64)> {
    let (first, last) = header.trim().strip_prefix("bytes=")?.split_once('-')?;
    let end = if last.is_empty() { u64::MAX } else { last.parse::<u64>().ok()?.checked_add(1)? };
    Some((first.parse().ok()?, end)).filter(|(start, end)| start < end)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_files_of_the_repository_can_be_named() {
        let id = "ab".repeat(32);
        assert_eq!(file_of(&format!("/data/{id}")), Some(format!("data/ab/{id}")));
        for url in ["/", "/keys/../../.ssh/id_ed25519", "//etc/shadow", "/config/", &format!("/../{id}"), "/data/ab"] {
            assert_eq!(file_of(url), None, "{url}");
        }
        let ranges = ["bytes=0-", "bytes=5-9", "bytes=9-5", "bytes=-5"].map(parse_range);
        assert_eq!(ranges, [Some((0, u64::MAX)), Some((5, 10)), None, None]);
    }
}

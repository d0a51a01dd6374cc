//! Reads and publishes files in git repositories, with the user's own `git` and its logins.
//!
//! A repository isn't trusted. Nothing is checked out, so its names never become paths, and time and sizes are limited.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::Command;

use crate::image::sanitize;
use crate::layout::MAX_ARCHIVE;

/// The maximum bytes of a list of tags or files.
const MAX_LIST: u64 = 8 << 20;

/// The reason why git couldn't do something.
#[derive(Debug, thiserror::Error)]
pub enum GitError {
    /// git can't be run.
    #[error("git cannot be run: {0}")]
    Io(#[from] std::io::Error),
    /// git has failed.
    #[error("git: {0}")]
    Failed(String),
    /// git didn't end in time.
    #[error("git has not finished after {0} s")]
    Slow(u64),
    /// A file or list exceeds its limit.
    #[error("it is larger than the {} MiB that it may have", .0 >> 20)]
    TooLarge(u64),
    /// The tree doesn't have exactly one pack at its top.
    #[error("it has {0} files named *.pack, not one; its author makes one with `runbook pack publish`")]
    NotOne(usize),
}

/// Runs git.
#[derive(Debug, Clone)]
pub struct Git {
    /// A file of authorities to trust instead of the system's.
    pub ca: Option<PathBuf>,
    /// The time that each command may take.
    pub patience: Duration,
}

impl Git {
    /// Lists the tags of a repository.
    ///
    /// # Errors
    ///
    /// Fails if the repository can't be read.
    pub async fn tags(&self, address: &str, near: Option<&Path>) -> Result<Vec<String>, GitError> {
        let list = self.text(near, &["ls-remote", "--tags", "--refs", "--", address], b"").await?;
        Ok(list.lines().filter_map(|line| Some(line.split_once("\trefs/tags/")?.1.to_owned())).collect())
    }

    /// Reads a file of at most `most` bytes at a tag or at `HEAD`. Without `path`, that's the only pack at the top.
    ///
    /// # Errors
    ///
    /// Fails if the file is missing or too large.
    pub async fn read(&self, address: &str, tag: &str, path: Option<&str>, most: u64) -> Result<Vec<u8>, GitError> {
        let scratch = self.scratch().await?;
        let (at, name) =
            (Some(scratch.path()), if tag == "HEAD" { tag.to_owned() } else { format!("refs/tags/{tag}") });
        // All objects stay in one file, so that the limit on the size of files covers them.
        let fetch = ["-c", "fetch.unpackLimit=1", "fetch", "--quiet", "--depth=1", "--no-tags", "--", address, &name];
        self.text(at, &fetch, b"").await?;
        let path = match path {
            Some(path) => path.to_owned(),
            None => {
                let names = self.text(at, &["ls-tree", "-z", "--name-only", "FETCH_HEAD"], b"").await?;
                let packs: Vec<&str> = names.split('\0').filter(|name| name.ends_with(".pack")).collect();
                let [only] = packs[..] else { return Err(GitError::NotOne(packs.len())) };
                only.to_owned()
            }
        };
        let object = format!("FETCH_HEAD:{path}");
        if !self.text(at, &["cat-file", "-s", &object], b"").await?.parse().is_ok_and(|size: u64| size <= most) {
            return Err(GitError::TooLarge(most));
        }
        self.run(at, &["cat-file", "blob", &object], b"", most).await
    }

    /// Returns the address of a checkout's remote `origin`.
    pub async fn remote_of(&self, folder: &Path) -> Option<String> {
        self.text(Some(folder), &["remote", "get-url", "origin"], b"").await.ok()
    }

    /// Pushes a new tag with a commit that has only this file, and no parent. No branch changes. If `checkout` is in a
    /// repository, its logins are used.
    ///
    /// # Errors
    ///
    /// Fails if the tag exists, or the server refuses it.
    pub async fn publish(
        &self,
        checkout: &Path,
        address: &str,
        tag: &str,
        (name, content): (&str, &[u8]),
    ) -> Result<(), GitError> {
        let scratch = self.scratch().await?;
        let is_repository = self.text(Some(checkout), &["rev-parse", "--git-dir"], b"").await.is_ok();
        let at = Some(if is_repository { checkout } else { scratch.path() });
        let blob = self.text(at, &["hash-object", "-w", "--stdin"], content).await?;
        let tree = self.text(at, &["mktree"], format!("100644 blob {blob}\t{name}\n").as_bytes()).await?;
        let author = ["-c", "user.name=runbook", "-c", "user.email=runbook@localhost"];
        let commit = self.text(at, &[&author[..], &["commit-tree", "-m", name, &tree]].concat(), b"").await?;
        let target = format!("{commit}:refs/tags/{tag}");
        self.text(at, &["push", "--quiet", "--no-follow-tags", "--", address, &target], b"").await.map(drop)
    }

    async fn scratch(&self) -> Result<tempfile::TempDir, GitError> {
        let folder = tempfile::tempdir()?;
        self.text(Some(folder.path()), &["init", "--quiet", "--template="], b"").await?;
        Ok(folder)
    }

    async fn text(&self, at: Option<&Path>, args: &[&str], input: &[u8]) -> Result<String, GitError> {
        Ok(String::from_utf8_lossy(&self.run(at, args, input, MAX_LIST).await?).trim_end().to_owned())
    }

    async fn run(&self, at: Option<&Path>, args: &[&str], input: &[u8], most: u64) -> Result<Vec<u8>, GitError> {
        let mut command = Command::new("sh");
        // The limit is in blocks of 512 bytes. It fails only if there is a lower one already.
        command.arg("-c").arg(format!("ulimit -f {} 2> /dev/null; exec git \"$@\"", MAX_ARCHIVE / 256));
        command.arg("sh").args(args).current_dir(at.unwrap_or(Path::new("/")));
        command.env("GIT_ALLOW_PROTOCOL", "https:http:ssh:git:file").env_remove("GIT_DIR").env_remove("GIT_WORK_TREE");
        command.envs(self.ca.iter().map(|ca| ("GIT_SSL_CAINFO", ca)));
        let mut child =
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true).spawn()?;
        let (stdin, stdout, stderr) = (child.stdin.take(), child.stdout.take(), child.stderr.take());
        let feed = async move {
            // If git has failed, its own message is the better one.
            let _ = stdin?.write_all(input).await;
            Some(())
        };
        let work = async {
            let (_, output, said) = tokio::join!(feed, read_at_most(stdout, most), read_at_most(stderr, MAX_LIST));
            let (output, said) = (output?, said?);
            if child.wait().await?.success() {
                return Ok(output);
            }
            let said = String::from_utf8_lossy(&said);
            let lines: Vec<String> =
                said.lines().filter(|line| !line.trim().is_empty()).take(3).map(sanitize).collect();
            Err(GitError::Failed(lines.join(" ")))
        };
        tokio::time::timeout(self.patience, work).await.map_err(|_| GitError::Slow(self.patience.as_secs()))?
    }
}

async fn read_at_most(from: Option<impl AsyncRead + Unpin>, most: u64) -> Result<Vec<u8>, GitError> {
    let mut content = Vec::new();
    if let Some(from) = from {
        from.take(most + 1).read_to_end(&mut content).await?;
    }
    if content.len() as u64 > most { Err(GitError::TooLarge(most)) } else { Ok(content) }
}

//! Writes to files. Each takes one round trip, leaves either the old state or the new one, and leaves no temporary
//! files. Only a file that is a mount point or has hard links is overwritten in place.

use std::sync::Arc;

use runbook_model::call::{
    Answer as Reply, Attributes, CallError, Content, Exit, FileKind, FilePrior, FileWant, FilesWrite, Response, Verdict,
};
use runbook_traits::backend::CallContext;

use crate::files::jail;
use crate::files::prior::wanted_sha256_of;
use crate::machine::Machine;
use crate::machine::commands::SourceOpener;
use crate::protocol::file_answer::{FILE_FUNCTIONS, FileAnswer};
use crate::protocol::item::{JobItem, Library};
use crate::protocol::path::CheckedPath;
use crate::protocol::prepare::inline;
use crate::protocol::quote::nonce;
use crate::protocol::secrets::{materialise, materialise_bytes};
use crate::shell::job::{Feed, feed_from_bytes};
use crate::shell::pool::Lane;

/// The most bytes of a file name that go into the name of its temporary file, so that the result isn't too long.
const MAX_NAME_BYTES: usize = 160;

/// The shell functions that all write scripts share.
///
/// `begin` resolves the parent directory, and records the prior state so that the script can check that it still holds.
/// Every write script starts with its arguments: the parent, the name, the granted path, the prior kind (`f`, `d`, `l`,
/// `o` or `-`), and the prior SHA-256 and size, or the prior link target.
const WRITE_FUNCTIONS: Library = include_str!("../sh/files-change-shared.sh");

/// Writes a file. Its further arguments are the mode, owner, group, name of the temporary file, size of the content,
/// `text` or `feed`, the text, and the validator's argv.
const WRITE: Library = include_str!("../sh/files-change-write.sh");

/// Sets the attributes of a file. Its further arguments are the mode, owner and group.
const SET: &str = include_str!("../sh/files-change-set.sh");

/// Creates a directory, or sets its attributes. Its further arguments are the mode, owner and group.
const DIRECTORY: Library = include_str!("../sh/files-change-directory.sh");

/// Creates a symbolic link. Its further arguments are the link target and the name of the temporary link.
const LINK: &str = include_str!("../sh/files-change-link.sh");

/// Removes a path. With the further argument `empty`, it only removes an empty directory.
const ABSENT: &str = include_str!("../sh/files-change-absent.sh");

/// Unpacks a tar archive from the shell's input. Its further arguments are the name of the temporary directory and the
/// size of the archive.
const TREE: &str = include_str!("../sh/files-change-tree.sh");

/// The exit code of a script that reports an error without having read all its input.
const UNREAD: i32 = 3;

/// The libraries that write scripts need.
const LIBRARIES: &[Library] = &[FILE_FUNCTIONS, WRITE_FUNCTIONS, WRITE, DIRECTORY];

/// Carries out a file write.
pub(crate) async fn write(
    machine: &Arc<Machine>,
    op: &FilesWrite,
    prior: &FilePrior,
    sources: &dyn SourceOpener,
    ctx: &CallContext,
) -> Response {
    let path = CheckedPath::new(&op.path)?;
    if path.name.is_empty() {
        return Err(CallError::Denied(format!("/ of {} is no place for a change", machine.name)));
    }

    let mut script = WriteScript { machine, arguments: common_arguments(&path, prior, ctx)?, path, ctx };
    let is_file = prior.stat.as_ref().is_some_and(|stat| stat.kind == FileKind::File);
    match &op.want {
        FileWant::File { content, attributes, validate } => {
            if is_file && prior.sha256 == wanted_sha256_of(op, ctx)? {
                script.attributes(attributes);
                return script.run(SET, Some("set")).await;
            }
            script.write(content, attributes, validate, sources).await
        }
        FileWant::Directory { attributes } => {
            script.attributes(attributes);
            script.run("directory \"$@\"", Some("directory")).await
        }
        FileWant::Link { target } => {
            if target.is_empty() || target.contains('\0') {
                return Err(CallError::Invalid(format!("{target:?} is nowhere that a link can point to")));
            }
            let temporary = script.path.temporary();
            script.add(target);
            script.add(&temporary);
            script.run(LINK, None).await
        }
        FileWant::Absent => {
            script.add("");
            script.run(ABSENT, None).await
        }
        FileWant::AbsentIfEmpty => {
            script.add("empty");
            script.run(ABSENT, None).await
        }
        FileWant::Tree { .. } if prior.stat.is_some() => Err(CallError::Conflict(format!(
            "{} on {}: something is there, where a directory is to be put back",
            op.path, machine.name
        ))),
        FileWant::Tree { archive } => script.tree(materialise_bytes(&archive.0, &ctx.secrets)).await,
    }
}

/// Returns the arguments that every write script starts with.
fn common_arguments(path: &CheckedPath, prior: &FilePrior, ctx: &CallContext) -> Result<Vec<Vec<u8>>, CallError> {
    let content = prior.stat.as_ref().zip(prior.sha256.as_ref());
    let content = content.map(|(stat, sha256)| format!("{sha256} {}", stat.size)).unwrap_or_default();
    let (kind, mark) = match &prior.stat {
        None => ("-", ""),
        Some(stat) => match stat.kind {
            FileKind::File => ("f", content.as_str()),
            FileKind::Directory => ("d", ""),
            FileKind::Link => ("l", stat.link_target.as_deref().unwrap_or_default()),
            FileKind::Other => ("o", ""),
        },
    };
    let jail = jail(ctx.jail.as_deref())?;
    let arguments = [path.parent.as_str(), &path.name, &jail, kind, mark];
    Ok(arguments.iter().map(|argument| argument.as_bytes().to_vec()).collect())
}

struct WriteScript<'a> {
    machine: &'a Arc<Machine>,
    path: CheckedPath,
    arguments: Vec<Vec<u8>>,
    ctx: &'a CallContext,
}

impl WriteScript<'_> {
    fn add(&mut self, argument: &str) {
        self.arguments.push(argument.as_bytes().to_vec());
    }

    fn attributes(&mut self, attributes: &Attributes) {
        self.add(&attributes.mode.map(|mode| format!("{mode:o}")).unwrap_or_default());
        self.add(attributes.owner.as_deref().unwrap_or_default());
        self.add(attributes.group.as_deref().unwrap_or_default());
    }

    async fn run(self, text: &'static str, operation: Option<&'static str>) -> Response {
        let item = || {
            let what = format!("changing {}", self.path.whole);
            let item = JobItem::script(what, text, self.arguments.clone()).with_libraries(LIBRARIES);
            match operation {
                Some(operation) => item.or_worker_operation(operation),
                None => item,
            }
        };
        let answer = self.machine.script(self.machine.privileged(), Lane::Write, item, self.ctx, &[]).await?;
        self.verdict(answer)
    }

    fn verdict(&self, answer: Vec<u8>) -> Response {
        let mut answer = FileAnswer::of(&self.machine.label, &self.path.whole, answer)?;
        let changed = answer.text(&self.machine.label)? == "changed";
        Ok(Reply::Verdict(if changed { Verdict::Changed } else { Verdict::Unchanged }))
    }

    /// Writes a temporary file next to the path, and renames it into place.
    async fn write(
        mut self,
        content: &Content,
        attributes: &Attributes,
        validate: &[String],
        sources: &dyn SourceOpener,
    ) -> Response {
        let temporary = self.path.temporary();
        let beside = format!("{}/{temporary}", self.path.parent.trim_end_matches('/'));
        let (text, size, feed): (Vec<u8>, u64, Option<Feed>) = match (content, materialise(content, &self.ctx.secrets)?)
        {
            (Content::CopyOf(source), _) => (Vec::new(), source.size, Some(sources.feed(source, self.ctx).await?)),
            (_, Some(bytes)) if inline(&bytes) => (bytes, 0, None),
            (_, bytes) => {
                let bytes = bytes.unwrap_or_default();
                (Vec::new(), bytes.len() as u64, Some(feed_from_bytes(bytes)))
            }
        };

        let size = if feed.is_some() { size } else { text.len() as u64 };
        self.attributes(attributes);
        self.add(&temporary);
        self.add(&size.to_string());
        self.add(if feed.is_some() { "feed" } else { "text" });
        self.arguments.push(text);
        for word in validate {
            if word.contains('\0') {
                return Err(CallError::Invalid("a NUL byte in the validator's argv".to_owned()));
            }
            self.add(&word.replace("{}", &beside));
        }

        let what = format!("writing {}", self.path.whole);
        let leftovers = [beside];
        let item = || {
            JobItem::script(what.clone(), "write \"$@\"", self.arguments.clone())
                .with_libraries(LIBRARIES)
                .or_worker_operation("write")
        };

        match feed {
            None => {
                let run_as = self.machine.privileged();
                let answer = self.machine.script(run_as, Lane::Write, item, self.ctx, &leftovers).await?;
                self.verdict(answer)
            }
            Some(feed) => self.run_with_input(item().with_input(size), feed, &leftovers).await,
        }
    }

    /// Unpacks an archive next to the path, and renames the result into place.
    async fn tree(mut self, archive: Vec<u8>) -> Response {
        let temporary = self.path.temporary();
        let beside = format!("{}/{temporary}", self.path.parent.trim_end_matches('/'));
        let size = archive.len() as u64;
        self.add(&temporary);
        self.add(&size.to_string());
        let what = format!("putting {} back", self.path.whole);
        let item = JobItem::script(what, TREE, self.arguments.clone()).with_libraries(LIBRARIES).with_input(size);
        let leftovers = [format!("{beside}.tar"), beside];
        self.run_with_input(item, feed_from_bytes(archive), &leftovers).await
    }

    /// Runs a script that reads its data from the shell's input.
    async fn run_with_input(&self, item: JobItem, feed: Feed, leftovers: &[String]) -> Response {
        let (run_as, what) = (self.machine.privileged(), item.what.clone());
        let frame = self.machine.run_with_input(run_as, item, feed, self.ctx, leftovers, Lane::Write).await?;
        let output = self.machine.label.output(&what, frame)?;
        self.verdict(match output.exit {
            Exit::Code(0 | UNREAD) => output.stdout.0,
            Exit::Code(_) | Exit::Signal(_) => self.machine.label.require_success(&what, output)?,
        })
    }
}

impl CheckedPath {
    /// Returns a unique name for a temporary file next to this path. It is hidden, so programs that read a whole
    /// directory skip it.
    fn temporary(&self) -> String {
        let mut end = self.name.len().min(MAX_NAME_BYTES);
        while !self.name.is_char_boundary(end) {
            end -= 1;
        }
        format!(".{}.runbook-{}", &self.name[..end], &nonce()[..16])
    }
}

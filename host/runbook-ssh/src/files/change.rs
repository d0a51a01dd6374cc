//! Changes of files: each is one round trip, leaves the old state or the new one, and nothing else behind.

use std::sync::Arc;

use runbook_model::call::{
    Answer as Reply, Attributes, CallError, Content, Exit, FileKind, FilePrior, FileWant, FilesWrite,
};
use runbook_model::call::{Response, Verdict};
use runbook_traits::backend::CallContext;

use super::prior::wanted;
use super::{Answer, Path, SHARED, jail};
use crate::command::{Item, Library, inline, materialise, materialise_bytes};
use crate::machine::{Machine, Sources, feed_of};
use crate::quote::nonce;
use crate::shell::Feed;
use crate::shells::Lane;

/// Bytes of a name that go into the name of its temporary neighbour, so that this stays a possible name.
const NAME: usize = 160;

/// What the changes share.
///
/// `begin` goes to the directory that holds the path, and knows whether what was looked at before still lies there. Its
/// arguments, which every change starts with: parent, name, the granted path, what was there (`f`, `d`, `l`, `o`, `-`), its
/// SHA-256 and size or the link's target.
const CHANGES: Library = include_str!("../sh/files-change-changes.sh");

/// Further arguments: mode, owner, group, name of the temporary file, bytes of the content, `text` or `feed`, the
/// text, and the validator's words.
const WRITE: Library = include_str!("../sh/files-change-write.sh");

/// Further arguments: mode, owner, group.
const SET: &str = include_str!("../sh/files-change-set.sh");

/// Further arguments: mode, owner, group.
const DIRECTORY: Library = include_str!("../sh/files-change-directory.sh");

/// Further arguments: where the link points, name of the temporary link.
const LINK: &str = include_str!("../sh/files-change-link.sh");

/// Further argument: `empty` where it is removed only if it is an empty directory.
const ABSENT: &str = include_str!("../sh/files-change-absent.sh");

/// Further arguments: name of the temporary directory, bytes of the archive, which comes on the shell's input.
const TREE: &str = include_str!("../sh/files-change-tree.sh");

/// Exit code of a script that says why it did not read what was sent.
const UNREAD: i32 = 3;

/// What a shell that changes files knows.
const LIBRARIES: &[Library] = &[SHARED, CHANGES, WRITE, DIRECTORY];

/// Carries a change out.
pub(crate) async fn write(
    machine: &Arc<Machine>,
    op: &FilesWrite,
    prior: &FilePrior,
    sources: &dyn Sources,
    ctx: &CallContext,
) -> Response {
    let path = Path::new(&op.path)?;
    if path.name.is_empty() {
        return Err(CallError::Denied(format!("/ of {} is no place for a change", machine.name)));
    }
    let mut script = Script { machine, arguments: head(&path, prior, ctx)?, path, ctx };
    let is_file = prior.stat.as_ref().is_some_and(|stat| stat.kind == FileKind::File);
    match &op.want {
        FileWant::File { content, attributes, validate } => {
            if is_file && prior.sha256 == wanted(op, ctx)? {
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

/// The arguments that every change starts with.
fn head(path: &Path, prior: &FilePrior, ctx: &CallContext) -> Result<Vec<Vec<u8>>, CallError> {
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

struct Script<'a> {
    machine: &'a Arc<Machine>,
    path: Path,
    arguments: Vec<Vec<u8>>,
    ctx: &'a CallContext,
}

impl Script<'_> {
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
            let item = Item::script(what, text, self.arguments.clone()).with(LIBRARIES);
            match operation {
                Some(operation) => item.or(operation),
                None => item,
            }
        };
        let answer = self.machine.script(self.machine.privileged(), Lane::Change, item, self.ctx, &[]).await?;
        self.verdict(answer)
    }

    fn verdict(&self, answer: Vec<u8>) -> Response {
        let mut answer = Answer::of(self.machine, &self.path.whole, answer)?;
        let changed = answer.text(self.machine)? == "changed";
        Ok(Reply::Verdict(if changed { Verdict::Changed } else { Verdict::Unchanged }))
    }

    /// Writes a new file beside the old one and puts it in its place.
    async fn write(
        mut self,
        content: &Content,
        attributes: &Attributes,
        validate: &[String],
        sources: &dyn Sources,
    ) -> Response {
        let temporary = self.path.temporary();
        let beside = format!("{}/{temporary}", self.path.parent.trim_end_matches('/'));
        let (text, size, feed): (Vec<u8>, u64, Option<Feed>) = match (content, materialise(content, &self.ctx.secrets)?)
        {
            (Content::CopyOf(source), _) => (Vec::new(), source.size, Some(sources.feed(source, self.ctx).await?)),
            (_, Some(bytes)) if inline(&bytes) => (bytes, 0, None),
            (_, bytes) => {
                let bytes = bytes.unwrap_or_default();
                (Vec::new(), bytes.len() as u64, Some(feed_of(bytes)))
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
        let item = || Item::script(what.clone(), "write \"$@\"", self.arguments.clone()).with(LIBRARIES).or("write");
        match feed {
            None => {
                let who = self.machine.privileged();
                let answer = self.machine.script(who, Lane::Change, item, self.ctx, &leftovers).await?;
                self.verdict(answer)
            }
            Some(feed) => self.fed(item().fed(size), feed, &leftovers).await,
        }
    }

    /// Unpacks an archive beside the path and puts what was in it there.
    async fn tree(mut self, archive: Vec<u8>) -> Response {
        let temporary = self.path.temporary();
        let beside = format!("{}/{temporary}", self.path.parent.trim_end_matches('/'));
        let size = archive.len() as u64;
        self.add(&temporary);
        self.add(&size.to_string());
        let what = format!("putting {} back", self.path.whole);
        let item = Item::script(what, TREE, self.arguments.clone()).with(LIBRARIES).fed(size);
        let leftovers = [format!("{beside}.tar"), beside];
        self.fed(item, feed_of(archive), &leftovers).await
    }

    /// Runs a script that reads from the shell's input.
    async fn fed(&self, item: Item, feed: Feed, leftovers: &[String]) -> Response {
        let (who, what) = (self.machine.privileged(), item.what.clone());
        let frame = self.machine.run_fed(who, item, feed, self.ctx, leftovers, Lane::Change).await?;
        let output = self.machine.output(&what, frame)?;
        self.verdict(match output.exit {
            Exit::Code(0 | UNREAD) => output.stdout.0,
            Exit::Code(_) | Exit::Signal(_) => self.machine.ended_well(&what, output)?,
        })
    }
}

impl Path {
    /// A name beside it that nobody else uses, and that programs which read a whole directory skip.
    fn temporary(&self) -> String {
        let mut end = self.name.len().min(NAME);
        while !self.name.is_char_boundary(end) {
            end -= 1;
        }
        format!(".{}.runbook-{}", &self.name[..end], &nonce()[..16])
    }
}

//! Fakes `runbook:files/trees`: the files of a machine or of the controller.

use std::mem::ManuallyDrop;
use std::ops::Deref;

use sha2::{Digest as _, Sha256};

use super::Result;
use crate::bindings::runbook::base::types::{CallError, Effect, TextPart, Verdict};
use crate::bindings::runbook::files::trees::{self, Attributes, Content, Entry, Stat};
use crate::fake::play::{Place, Play, made, with};
use crate::fake::tree::{Node, What};

/// A tree of files.
#[derive(Debug)]
pub(crate) struct Tree(pub(super) Place);

/// The content of a file, kept in `Play::sources` under the number of its handle. Commands and file contents take the
/// generated handle, which is never dropped, since that would call the host.
#[derive(Debug)]
pub(crate) struct Source {
    raw: ManuallyDrop<trees::Source>,
    size: u64,
    sha256: String,
}

impl Source {
    fn keep(play: &mut Play, content: Vec<u8>) -> Self {
        let (size, sha256) = (content.len() as u64, hex(&content));
        play.sources.push(content);
        let number = u32::try_from(play.sources.len()).unwrap_or(u32::MAX - 1);
        // SAFETY: no host is there that could be asked about it, and it is never dropped.
        let raw = ManuallyDrop::new(unsafe { trees::Source::from_handle(number) });
        Self { raw, size, sha256 }
    }

    pub(crate) fn size(&self) -> u64 {
        self.size
    }

    pub(crate) fn sha256(&self) -> String {
        self.sha256.clone()
    }
}

impl Deref for Source {
    type Target = trees::Source;

    fn deref(&self) -> &trees::Source {
        &self.raw
    }
}

fn hex(content: &[u8]) -> String {
    Sha256::digest(content).iter().map(|byte| format!("{byte:02x}")).collect()
}

fn content_of(play: &Play, source: &trees::Source) -> Vec<u8> {
    let index = usize::try_from(source.handle()).unwrap_or_default().wrapping_sub(1);
    play.sources.get(index).cloned().unwrap_or_default()
}

/// Joins the parts of a text. Secrets appear by name, since a plugin never sees their values.
fn plain(parts: &[TextPart]) -> Vec<u8> {
    let part = |part: &TextPart| match part {
        TextPart::Plain(text) => text.clone(),
        TextPart::Secret(name) => format!("<secret {name}>"),
    };
    parts.iter().map(part).collect::<String>().into_bytes()
}

pub(crate) fn controller() -> Tree {
    Tree(Place::Controller)
}

impl Tree {
    pub(crate) fn stat(&self, path: &str) -> Result<Option<Stat>> {
        with(|play| Ok(play.node(self.0, path)?.stat()))
    }

    pub(crate) fn read(&self, path: &str, limit: u64) -> Result<Vec<u8>> {
        let content = with(|play| self.content(play, path))?;
        if content.len() as u64 > limit {
            return Err(CallError::Invalid(format!("{path} is larger than {limit} bytes")));
        }
        Ok(content)
    }

    /// A fake file is UTF-8 with line ends of any kind.
    pub(crate) fn read_text(&self, path: &str, limit: u64) -> Result<String> {
        let text = String::from_utf8(self.read(path, limit)?);
        let text = text.map_err(|error| CallError::Invalid(format!("{path}: {error}")))?;
        Ok(text.trim_start_matches('\u{feff}').replace("\r\n", "\n"))
    }

    pub(crate) fn list(&self, path: &str) -> Result<Vec<Entry>> {
        with(|play| match play.node(self.0, path)?.what {
            What::Directory => Ok(play.files(self.0).list(path)),
            What::Absent => Err(CallError::NotFound(format!("{path}: there is no such directory"))),
            What::File(_) | What::Link(_) => Err(CallError::Failed(format!("{path} is not a directory"))),
        })
    }

    pub(crate) fn sha256(&self, path: &str) -> Result<String> {
        with(|play| self.content(play, path)).map(|content| hex(&content))
    }

    pub(crate) fn source(&self, path: &str) -> Result<Source> {
        with(|play| {
            let content = self.content(play, path)?;
            Ok(Source::keep(play, content))
        })
    }

    fn content(&self, play: &mut Play, path: &str) -> Result<Vec<u8>> {
        match play.node(self.0, path)?.what {
            What::File(content) => Ok(content),
            What::Link(target) if target.starts_with('/') => self.content(play, &target),
            What::Absent => Err(CallError::NotFound(format!("{path}: there is no such file"))),
            What::Directory | What::Link(_) => Err(CallError::Failed(format!("{path} is not a file"))),
        }
    }

    pub(crate) fn ensure_file(
        &self,
        path: &str,
        content: &Content<'_>,
        attributes: &Attributes,
        _: &[String],
        effect: &Effect,
    ) -> Result<Verdict> {
        with(|play| {
            let content = match content {
                Content::Bytes(bytes) => bytes.clone(),
                Content::Text(text) => plain(text),
                Content::CopyOf(source) => content_of(play, source),
            };
            play.ensure(self.0, path, effect, |node| with_attributes(made(node, What::File(content)), attributes))
        })
    }

    pub(crate) fn ensure_directory(&self, path: &str, attributes: &Attributes, effect: &Effect) -> Result<Verdict> {
        with(|play| play.ensure(self.0, path, effect, |node| with_attributes(made(node, What::Directory), attributes)))
    }

    pub(crate) fn ensure_link(&self, path: &str, target: &str, effect: &Effect) -> Result<Verdict> {
        with(|play| play.ensure(self.0, path, effect, |node| made(node, What::Link(target.to_owned()))))
    }

    pub(crate) fn ensure_absent(&self, path: &str, effect: &Effect) -> Result<Verdict> {
        with(|play| play.ensure(self.0, path, effect, |_| Node::new(What::Absent)))
    }
}

fn with_attributes(mut node: Node, attributes: &Attributes) -> Node {
    node.mode = attributes.mode.unwrap_or(node.mode);
    node.owner = attributes.owner.clone().unwrap_or(node.owner);
    node.group = attributes.group.clone().unwrap_or(node.group);
    node
}

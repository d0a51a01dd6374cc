//! `copy`: files and folders from one host to another, or to another place on the same one.

use runbook_sdk::prelude::*;
use runbook_sdk::{Entry, FileKind, Stat};

use crate::links;

/// What stands under `with`.
#[derive(Input)]
pub(crate) struct Input {
    /// Absolute path of the file or folder to copy.
    #[input(pattern = "^/")]
    source: TargetPath,
    /// Absolute path of the copy itself, not of the folder that contains it. For a file, that folder must exist.
    #[input(pattern = "^/")]
    path: TargetPath,
    /// Keeps the mode, owner and group of `source`. Otherwise, existing files keep theirs, and new ones get the system's default.
    #[input(default = false)]
    preserve: bool,
    /// Permissions of the copy, such as "0755". If it's a folder, all folders in it get them, too.
    mode: Option<Mode>,
    /// Permissions of the files in a copied folder.
    file_mode: Option<Mode>,
    /// Name or number of the owner. By default, it doesn't change.
    owner: Option<String>,
    /// Name or number of the group. By default, it doesn't change.
    group: Option<String>,
    /// Leaves an existing copy as it is.
    #[input(default = false)]
    create_only: bool,
    /// For a folder: only copies entries with such names, and everything below them, such as ["*.conf"].
    #[input(default)]
    only: Vec<String>,
    /// Removes everything from the copied folder that isn't in `source`.
    #[input(default = false)]
    delete: bool,
}

/// What was compared; what of it was copied is in the plan and in the journal.
#[derive(Debug, Default, PartialEq, Serialize)]
pub(crate) struct Outputs {
    files: u64,
    bytes: u64,
    changed: u64,
}

pub(crate) fn converge(input: Input) -> Result<Outputs> {
    let to = Machine::target("to")?;
    let from = Machine::optional("from")?;
    let here = from.as_ref().unwrap_or(&to);
    let (source, path) = (trimmed("source", &input.source)?, trimmed("path", &input.path)?);
    let is_same_host = from.as_ref().is_none_or(|from| from.name() == to.name());
    if is_same_host && from.is_some() && source == path {
        // One of several hosts that get it, and the one that has it.
        return Ok(Outputs::default());
    }
    if is_same_host && (is_at_or_below(source, path) || is_at_or_below(path, source)) {
        invalid!("{source} and {path} on {} are inside each other: a folder can't be copied into itself", to.name());
    }
    let mut copy = Copy { from: here.files(), to: to.files(), place: here.name(), top: path.to_owned(), input: &input };
    let Some(stat) = copy.from.stat(source)? else {
        return Err(Error::new(Kind::NotFound, format!("there is no {source} on {}", copy.place)));
    };
    if let Some(target) = &stat.link_target {
        invalid!("{source} on {} is a link to {target}: give that path instead", copy.place);
    }
    if input.file_mode.is_some() && stat.kind != FileKind::Directory {
        invalid!("`file_mode` is for the files in a folder: give `mode`");
    }
    if !input.only.is_empty() && stat.kind != FileKind::Directory {
        invalid!("`only` is for folders, and {source} on {} is a file", copy.place);
    }
    let mut outputs = Outputs::default();
    if input.create_only && copy.to.exists(path).if_known()? == Some(true) {
        return Ok(outputs);
    }
    if stat.kind == FileKind::Directory {
        copy.top = links::follow(&to, path)?;
        if is_same_host && (is_at_or_below(source, &copy.top) || is_at_or_below(&copy.top, source)) {
            invalid!("{path} on {} leads to {}: a folder can't be copied into itself", to.name(), copy.top);
        }
    }
    copy.entry(source, &copy.top, &stat, &mut outputs)?;
    Ok(outputs)
}

struct Copy<'a> {
    from: Tree,
    to: Tree,
    /// Where `from` is.
    place: String,
    /// The path of the copy, or the folder that it links to.
    top: String,
    input: &'a Input,
}

impl Copy<'_> {
    fn entry(&self, source: &str, path: &str, stat: &Stat, outputs: &mut Outputs) -> Result<()> {
        let (owner, group) = self.owners(stat);
        let kept = self.input.preserve.then_some(Mode::new(stat.mode));
        // Of the copied file itself, or of one in the folder.
        let mode = if self.is_top(path) { self.input.mode } else { self.input.file_mode }.or(kept);
        let verdict = match stat.kind {
            FileKind::File => {
                let content = self.from.source(source)?;
                outputs.files += 1;
                outputs.bytes += content.size();
                let file = self.to.file(path).copy_of(&content).owner(owner).group(group).mode(mode);
                file.summary(format!("copy {source} from {} to {path}", self.place)).ensure()?
            }
            FileKind::Directory => return self.directory(source, path, stat, outputs),
            FileKind::Link => {
                let target = stat.link_target.as_deref().unwrap_or_default();
                self.to.link(path, target).ensure()?
            }
            FileKind::Other => {
                warn!("{source} on {} is a device, socket or pipe, so it isn't copied", self.place);
                return Ok(());
            }
        };
        outputs.changed += u64::from(verdict != Verdict::Unchanged);
        Ok(())
    }

    fn is_top(&self, path: &str) -> bool {
        path == self.top
    }

    /// Those that the step names, else the source's where they are preserved.
    fn owners(&self, stat: &Stat) -> (Option<String>, Option<String>) {
        let kept = |value: &String| self.input.preserve.then(|| value.clone());
        let (owner, group) = (self.input.owner.clone(), self.input.group.clone());
        (owner.or_else(|| kept(&stat.owner)), group.or_else(|| kept(&stat.group)))
    }

    fn directory(&self, source: &str, path: &str, stat: &Stat, outputs: &mut Outputs) -> Result<()> {
        let (owner, group) = self.owners(stat);
        let mode = self.input.mode.or(self.input.preserve.then_some(Mode::new(stat.mode)));
        let directory = self.to.directory(path).mode(mode).owner(owner).group(group);
        let verdict = directory.ensure()?;
        outputs.changed += u64::from(verdict != Verdict::Unchanged);
        let only = if self.is_top(path) { self.input.only.as_slice() } else { &[] };
        let is_meant = |entry: &Entry| only.is_empty() || only.iter().any(|pattern| fits(pattern, &entry.name));
        let mut entries = self.from.list(source)?;
        entries.retain(is_meant);
        for entry in &entries {
            let (source, path) = (below(source, &entry.name), below(path, &entry.name));
            self.entry(&source, &path, &entry.stat, outputs)?;
        }
        if self.input.delete {
            // In a plan the folder may only be planned: then there is nothing else in it.
            for extra in self.to.list(path).if_found()?.unwrap_or_default().into_iter().filter(is_meant) {
                if !entries.iter().any(|entry| entry.name == extra.name) {
                    self.to.absent(below(path, &extra.name)).ensure()?;
                    outputs.changed += 1;
                }
            }
        }
        Ok(())
    }
}

fn trimmed<'a>(key: &str, path: &'a str) -> Result<&'a str> {
    let trimmed = path.trim_end_matches('/');
    if trimmed.is_empty() {
        invalid!("`{key}` is the whole file system: give a file or folder");
    }
    Ok(trimmed)
}

/// Whether a name is what a pattern means: `*` stands for any text, `?` for one character.
fn fits(pattern: &str, name: &str) -> bool {
    let mut rest = pattern.chars();
    match rest.next() {
        None => name.is_empty(),
        Some('*') => {
            let ends = name.char_indices().map(|(at, _)| at).chain([name.len()]);
            ends.into_iter().any(|at| fits(rest.as_str(), &name[at..]))
        }
        Some(c) => name
            .chars()
            .next()
            .is_some_and(|first| (c == '?' || c == first) && fits(rest.as_str(), &name[first.len_utf8()..])),
    }
}

fn below(folder: &str, name: &str) -> String {
    format!("{folder}/{name}")
}

fn is_at_or_below(path: &str, top: &str) -> bool {
    path == top || path.strip_prefix(top).is_some_and(|rest| rest.starts_with('/'))
}

#[cfg(test)]
mod tests {
    use runbook_sdk::fake::{Machine, World};

    use super::*;

    fn world() -> World {
        let nas = Machine::new("nas")
            .role("from")
            .directory("/tank/app")
            .file("/tank/app/app.conf", "port = 1\n")
            .directory("/tank/app/data")
            .file("/tank/app/data/1", "one")
            .link("/tank/app/now", "data/1");
        let n1 = Machine::new("n1").role("to").directory("/srv").directory("/srv/app").file("/srv/app/old", "x");
        World::new().machine(nas).machine(n1)
    }

    #[test]
    fn a_folder_is_copied_with_what_differs() {
        let mut world = world();
        let inputs = json!({ "source": "/tank/app/", "path": "/srv/app" });
        let run = world.converges(converge, inputs.clone());
        let copied = "copy /tank/app/app.conf from nas to /srv/app/app.conf";
        assert!(run.summaries().contains(&copied), "{:?}", run.summaries());
        assert_eq!(run.outputs, Ok(json!({ "files": 2, "bytes": 12, "changed": 4 })));
        assert_eq!(world.at("n1").text("/srv/app/data/1").as_deref(), Some("one"));
        assert_eq!(world.at("n1").text("/srv/app/old").as_deref(), Some("x"), "what else is there stays");
        assert!(world.apply(converge, inputs).changes.is_empty());
    }

    #[test]
    fn what_else_is_there_goes_where_asked() {
        let mut world = world();
        let run = world.converges(converge, json!({ "source": "/tank/app", "path": "/srv/app", "delete": true }));
        assert!(run.summaries().contains(&"remove /srv/app/old"), "{:?}", run.summaries());
        assert_eq!(world.at("n1").text("/srv/app/old"), None);
    }

    #[test]
    fn some_of_a_folder_is_copied() {
        let mut world = world();
        let inputs = json!({ "source": "/tank/app", "path": "/srv/app", "only": ["*.conf", "n?w"], "delete": true });
        assert!(world.converges(converge, inputs).outputs.is_ok());
        assert!(world.at("n1").text("/srv/app/app.conf").is_some());
        assert_eq!(world.at("n1").text("/srv/app/data/1"), None);
        assert_eq!(world.at("n1").text("/srv/app/old").as_deref(), Some("x"), "it is not meant");
        for (pattern, name, expected) in [
            ("*", "", true),
            ("*.conf", "a.conf", true),
            ("*.conf", "a.conf.old", false),
            ("a*b*c", "aXbbc", true),
            ("é?", "éa", true),
            ("a", "ab", false),
        ] {
            assert_eq!(fits(pattern, name), expected, "{pattern} {name}");
        }
    }

    #[test]
    fn what_makes_no_sense_is_refused() {
        let fails = |source: &str, path: &str| {
            let run = world().apply(converge, json!({ "source": source, "path": path }));
            run.outputs.unwrap_err().message().to_owned()
        };
        assert!(fails("/", "/srv/app").contains("the whole file system"));
        assert!(fails("/tank/app/now", "/srv/now").contains("give that path instead"));
        let alone = World::new().machine(Machine::new("n1").role("to").directory("/srv"));
        let error = alone.plan(converge, json!({ "source": "/srv", "path": "/srv/copy" })).outputs.unwrap_err();
        assert!(error.message().contains("into itself"), "{error}");
    }
}

//! Which of the reads made ahead a change invalidates.
//!
//! Linked directories and shared mounts can lead to one file by different paths, even from different hosts, but its name stays the same. So
//! writing a file or making a directory invalidates every path that contains that name, on any host. A link to the file itself has another name:
//! slot.rs handles that.
//!
//! Any other change invalidates all reads. Commands and validators can do anything, hard links share their mode and owner, and other paths may
//! lead through something that is removed or becomes a link.

use std::collections::HashMap;

use runbook_model::call::{Act, Change, FileKind, FileWant, FilesAct, Prior, Target};
use runbook_model::facet::ACCOUNTS;

/// Steps that are looked at together behind a file that is written.
const BEHIND_A_FILE: usize = 12;

/// The same behind a directory that is made. The steps after it often work in it, and what is seen there is dropped.
const BEHIND_A_DIRECTORY: usize = 1;

/// What changes touch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Touch {
    Anything,
    /// Paths with one of these names in them.
    Names {
        names: Vec<String>,
        makes_directory: bool,
    },
}

impl Touch {
    /// Of one change, which meets `prior`.
    pub(crate) fn of(target: &Target, change: &Change, prior: &Prior) -> Self {
        let (Target::Machine(_), Act::Files(FilesAct { path, want }), Prior::File(prior)) =
            (target, &change.act, prior)
        else {
            return Self::Anything;
        };
        let is_new = prior.stat.is_none() && prior.missing_parents == 0;
        let is_replaced =
            prior.stat.as_ref().is_some_and(|stat| stat.kind == FileKind::File) && prior.sha256 != prior.wanted_sha256;
        let is_one_entry = match want {
            FileWant::File { validate, .. } => validate.is_empty() && (is_new || is_replaced),
            FileWant::Directory { .. } => is_new,
            FileWant::Link { .. } | FileWant::Absent | FileWant::AbsentIfEmpty | FileWant::Tree { .. } => false,
        };
        // Some file systems take other spellings of such a name for the same. The accounts say who owns any file.
        let is_plain =
            |name: &String| name.is_ascii() && !ACCOUNTS.iter().any(|file| names(file).last().as_ref() == Some(name));
        match names(path).last().filter(is_plain) {
            Some(name) if is_one_entry && change.effect.alters.is_empty() => {
                Self::Names { names: vec![name], makes_directory: matches!(want, FileWant::Directory { .. }) }
            }
            _ => Self::Anything,
        }
    }

    /// Of these changes and those that follow them.
    pub(crate) fn and(self, later: Self) -> Self {
        match (self, later) {
            (Self::Names { mut names, .. }, Self::Names { names: more, makes_directory }) => {
                names.extend(more);
                Self::Names { names, makes_directory }
            }
            _ => Self::Anything,
        }
    }
}

/// The names in a path, in lower case: not every file system tells the cases apart.
fn names(path: &str) -> impl Iterator<Item = String> {
    path.split('/').filter(|name| !name.is_empty() && *name != ".").map(str::to_ascii_lowercase)
}

/// What the changes of a run have touched.
#[derive(Default)]
pub(super) struct Touches {
    /// Changes so far that touch some names.
    count: u64,
    names: HashMap<String, Touched>,
    /// Changes on their way that touch anything.
    sweeping: usize,
    /// See [`Self::reach`]: as the last change has it.
    reach: usize,
}

#[derive(Default)]
struct Touched {
    /// The count when the last change of it left.
    at: u64,
    underway: usize,
}

impl Touches {
    pub(super) fn count(&self) -> u64 {
        self.count
    }

    /// A change leaves.
    pub(super) fn begin(&mut self, touch: &Touch) {
        let Touch::Names { names, makes_directory } = touch else {
            (self.sweeping, self.reach) = (self.sweeping + 1, 0);
            return;
        };
        self.count += 1;
        self.reach = if *makes_directory { BEHIND_A_DIRECTORY } else { BEHIND_A_FILE };
        for name in names {
            let touched = self.names.entry(name.clone()).or_default();
            (touched.at, touched.underway) = (self.count, touched.underway + 1);
        }
    }

    /// It is back.
    pub(super) fn end(&mut self, touch: &Touch) {
        let Touch::Names { names, .. } = touch else {
            self.sweeping -= 1;
            return;
        };
        for name in names {
            self.names.entry(name.clone()).and_modify(|touched| touched.underway -= 1);
        }
    }

    /// Whether the changes on their way leave a path alone.
    pub(super) fn spare(&self, path: &str) -> bool {
        self.sweeping == 0 && self.on(path).all(|touched| touched.underway == 0)
    }

    /// Whether the changes of names have left a path alone since the count was this.
    pub(super) fn spared(&self, path: &str, since: u64) -> bool {
        self.on(path).all(|touched| touched.at <= since)
    }

    fn on(&self, path: &str) -> impl Iterator<Item = &Touched> {
        names(path).filter_map(|name| self.names.get(&name))
    }

    /// How many steps are worth a look now, if the changes to come are like the last one.
    pub(super) fn reach(&self) -> usize {
        if self.sweeping == 0 { self.reach } else { 0 }
    }
}

#[cfg(test)]
mod tests {
    use runbook_model::call::{Attributes, Content, Effect, FilePrior, Stat};

    use super::*;

    fn file(validate: &[&str]) -> FileWant {
        let validate = validate.iter().map(|word| (*word).to_owned()).collect();
        FileWant::File { content: Content::Bytes("new".into()), attributes: Attributes::default(), validate }
    }

    fn directory() -> FileWant {
        FileWant::Directory { attributes: Attributes::default() }
    }

    fn nothing(missing_parents: u32) -> FilePrior {
        FilePrior { missing_parents, wanted_sha256: Some("new".to_owned()), ..FilePrior::default() }
    }

    fn there(kind: FileKind, sha256: &str) -> FilePrior {
        let root = || "root".to_owned();
        let stat = Stat { kind, size: 0, mode: 0o644, owner: root(), group: root(), link_target: None };
        FilePrior { stat: Some(stat), sha256: Some(sha256.to_owned()), ..nothing(0) }
    }

    fn touch(path: &str, want: FileWant, prior: FilePrior) -> Touch {
        let change = Change { act: Act::Files(FilesAct { path: path.to_owned(), want }), effect: Effect::default() };
        Touch::of(&Target::Machine("n1".into()), &change, &Prior::File(prior))
    }

    #[test]
    fn only_a_new_content_or_directory_touches_less_than_anything() {
        let cases = [
            ("a new file", "/srv/x", file(&[]), nothing(0), true),
            ("a new content", "/srv/x", file(&[]), there(FileKind::File, "old"), true),
            ("a new directory", "/srv/x", directory(), nothing(0), true),
            ("directories above it, too", "/srv/x", directory(), nothing(1), false),
            ("the mode of a file", "/srv/x", file(&[]), there(FileKind::File, "new"), false),
            ("the mode of a directory", "/srv/x", directory(), there(FileKind::Directory, ""), false),
            ("a file in the place of a link", "/srv/x", file(&[]), there(FileKind::Link, ""), false),
            ("a validator", "/srv/x", file(&["true"]), nothing(0), false),
            ("a link", "/srv/x", FileWant::Link { target: "y".to_owned() }, nothing(0), false),
            ("a removal", "/srv/x", FileWant::Absent, there(FileKind::File, "old"), false),
            ("the accounts", "/etc/group", file(&[]), there(FileKind::File, "old"), false),
            ("the accounts by another way", "/link/passwd", file(&[]), there(FileKind::File, "old"), false),
            ("a name with several spellings", "/srv/Bücher", file(&[]), nothing(0), false),
        ];
        for (what, path, want, prior, is_less) in cases {
            assert_eq!(touch(path, want, prior) != Touch::Anything, is_less, "{what}");
        }
    }

    #[test]
    fn a_name_is_touched_wherever_it_stands_in_a_path() {
        let (mut touches, touch) = (Touches::default(), touch("/srv/App/", directory(), nothing(0)));
        let paths = ["/srv/App", "/link/app", "/srv//APP/conf", "/srv", "/srv/apple"];
        let spared = [false, false, false, true, true];
        touches.begin(&touch);
        assert_eq!(paths.map(|path| touches.spare(path)), spared, "on its way");
        touches.end(&touch);
        assert_eq!(paths.map(|path| touches.spare(path)), [true; 5], "what is asked afterwards");
        assert_eq!(paths.map(|path| touches.spared(path, 0)), spared, "what was asked before");
        touches.begin(&Touch::Anything);
        assert_eq!(paths.map(|path| touches.spare(path)), [false; 5]);
    }
}

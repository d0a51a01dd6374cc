//! Reads and writes a tree, with the same code for a host and for the oracle.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::fs::{self, Permissions};
use std::io::Write as _;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::Path;

use crate::scenario::Edit;

/// `core/unpack` keeps its notes in this file. Its content is the action's own business.
const UNPACK_NOTES: &str = ".unpacked";

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Entry {
    File { mode: u32, text: String },
    Directory { mode: u32 },
    Link { target: String },
}

impl fmt::Debug for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File { mode, text } => write!(f, "file {mode:04o} {text:?}"),
            Self::Directory { mode } => write!(f, "directory {mode:04o}"),
            Self::Link { target } => write!(f, "link to {target}"),
        }
    }
}

/// Everything below a folder, by relative path.
pub(crate) type Snapshot = BTreeMap<String, Entry>;

pub(crate) fn entry(path: &Path) -> Option<Entry> {
    let metadata = path.symlink_metadata().ok()?;
    let mode = metadata.permissions().mode() & 0o7777;
    Some(if metadata.is_symlink() {
        Entry::Link { target: fs::read_link(path).expect("a link can be read").display().to_string() }
    } else if metadata.is_dir() {
        Entry::Directory { mode }
    } else {
        let bytes = if metadata.is_file() { fs::read(path).expect("root can read a file") } else { Vec::new() };
        Entry::File { mode, text: String::from_utf8_lossy(&bytes).into_owned() }
    })
}

pub(crate) fn snapshot(root: &Path) -> Snapshot {
    let mut found = Snapshot::new();
    let mut folders = vec![String::new()];
    while let Some(folder) = folders.pop() {
        for child in fs::read_dir(root.join(&folder)).expect("root can list a folder").flatten() {
            let path = format!("{folder}{}", child.file_name().to_string_lossy());
            let Some(entry) = entry(&child.path()).filter(|_| child.file_name() != UNPACK_NOTES) else { continue };
            if matches!(entry, Entry::Directory { .. }) {
                folders.push(format!("{path}/"));
            }
            found.insert(path, entry);
        }
    }
    found
}

/// The paths at which two snapshots differ, parents first.
pub(crate) fn differing(one: &Snapshot, other: &Snapshot) -> BTreeSet<String> {
    one.keys().chain(other.keys()).filter(|path| one.get(*path) != other.get(*path)).cloned().collect()
}

pub(crate) fn is_at_or_below(path: &str, folder: &str) -> bool {
    Path::new(path).starts_with(folder)
}

pub(crate) fn chmod(path: &Path, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).expect("root can set a mode");
}

/// Makes `path` this entry. New content goes into a new file, as with an atomic rename, and a new mode is set in place.
pub(crate) fn set(path: &Path, wanted: Option<&Entry>) {
    match (entry(path), wanted) {
        (Some(Entry::File { text: old, .. }), Some(Entry::File { text, mode })) if old == *text => {
            return chmod(path, *mode);
        }
        // A file keeps its other names, unless it's a program.
        (Some(Entry::File { mode, .. }), Some(Entry::File { .. })) if mode & 0o100 == 0 => {}
        (Some(Entry::Directory { .. }), Some(Entry::Directory { mode })) => return chmod(path, *mode),
        (Some(Entry::Directory { .. }), _) => fs::remove_dir_all(path).expect("root can remove a folder"),
        (Some(_), _) => fs::remove_file(path).expect("root can remove a file"),
        (None, _) => {}
    }
    let made = match wanted {
        Some(Entry::File { mode, text }) => fs::write(path, text).map(|()| chmod(path, *mode)),
        Some(Entry::Directory { mode }) => fs::create_dir(path).map(|()| chmod(path, *mode)),
        Some(Entry::Link { target }) => symlink(target, path),
        None => Ok(()),
    };
    made.unwrap_or_else(|error| panic!("creating {}: {error}", path.display()));
}

/// Makes a write of the outside process.
pub(crate) fn edit(path: &Path, edit: &Edit) {
    match edit {
        Edit::Append(line) => {
            if !path.exists() {
                set(path, Some(&Entry::File { mode: 0o644, text: String::new() }));
            }
            let mut file = fs::OpenOptions::new().append(true).open(path).expect("root can open a file");
            writeln!(file, "{line}").expect("root can write a file");
        }
        Edit::Chmod(mode) => chmod(path, *mode),
        Edit::Remove => set(path, None),
    }
}

/// The mode and the text of a file before the run.
pub(crate) fn first_file(path: &str, machine: usize) -> (u32, String) {
    let n: usize = path.bytes().map(usize::from).sum();
    (if n % 3 == 1 { 0o600 } else { 0o644 }, format!("k1=v{}\nfirst {path} of machine {machine}\n", (n + machine) % 3))
}

/// Creates `tree`, `counts` and `gates` in `lab`, as they are on a machine before the run.
pub(crate) fn set_up(lab: &Path, machine: usize, width: usize) {
    fs::create_dir_all(lab).expect("root can create a folder");
    for folder in ["counts", "gates", "tree", "tree/d0", "tree/d1", "tree/seen", "tree/s0"] {
        set(&lab.join(folder), Some(&Entry::Directory { mode: 0o755 }));
    }
    let tree = lab.join("tree");
    let permanent = (0..2 * width).map(|n| format!("d{}/p{}", n % 2, n / 2));
    for path in permanent.chain(["d1/f0", "s0/old", "twin0", "pair0"].map(str::to_owned)) {
        let (mode, text) = first_file(&path, machine);
        set(&tree.join(&path), Some(&Entry::File { mode, text }));
    }
    for name in ["twin", "pair"] {
        fs::hard_link(tree.join(format!("{name}0")), tree.join(format!("{name}1"))).expect("root can link a file");
    }
    set(&tree.join("via"), Some(&Entry::Link { target: format!("d{}", machine % 2) }));
}

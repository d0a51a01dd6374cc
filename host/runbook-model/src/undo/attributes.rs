//! Tells whether somebody has set the owner, group or mode of a file since the run.

use crate::call::{Attributes, Command, FileKind, FilePrior, FileWant, FilesWrite, Stat};

/// The mode of a new file if its change names none.
const DEFAULT_MODE: u32 = 0o644;

/// A script that prints who would own a new file in the directory `$1`: a line of users and a line of groups, each by
/// name and number.
const CREATOR: &str = r#"echo "$(id -un) $(id -u)"; echo "$(id -gn) $(id -g) $(stat -c '%G %g' "$1")""#;

/// Returns the attributes that a change has left, as far as they are known. `None` if its undo can't affect any.
pub fn left(op: &FilesWrite, prior: &FilePrior) -> Option<Attributes> {
    let (wanted, kind) = match &op.want {
        FileWant::File { attributes, .. } => (attributes, FileKind::File),
        // A new directory is only removed if it's empty.
        FileWant::Directory { attributes } if prior.stat.is_some() => (attributes, FileKind::Directory),
        _ => return None,
    };
    let before = prior.stat.as_ref().filter(|stat| stat.kind == kind);
    Some(Attributes {
        mode: wanted.mode.or(before.map(|stat| stat.mode)).or(Some(DEFAULT_MODE)),
        owner: wanted.owner.clone().or(before.map(|stat| stat.owner.clone())),
        group: wanted.group.clone().or(before.map(|stat| stat.group.clone())),
    })
}

/// Describes an attribute that has changed since the run. A numeric id matches its name if `now` was read for these
/// attributes.
pub fn difference(left: &Attributes, now: &FilePrior) -> Option<String> {
    let stat = now.stat.as_ref().filter(|_| !now.ids.contains_key(FilePrior::FIXED))?;
    let differs = |sort: &str, word: &str, left: &Option<String>, is: &String| {
        let left = left.as_ref().filter(|left| *left != is && now.ids.get(&format!("{sort}:{left}")) != Some(is))?;
        Some(format!("its {word} was {left}, and is {is} now"))
    };
    let mode = left.mode.filter(|mode| *mode != stat.mode);
    differs("user", "owner", &left.owner, &stat.owner)
        .or_else(|| differs("group", "group", &left.group, &stat.group))
        .or_else(|| mode.map(|mode| format!("its mode was {mode:04o}, and is {:04o} now", stat.mode)))
}

/// Returns the owner and group of a file, if its change didn't name them and they are unusual for a new file. `nobody`
/// is usual, because NFS maps root to it.
fn unexplained<'a>(left: &Attributes, stat: &'a Stat) -> [Option<&'a str>; 2] {
    let is_usual = |name: &str| ["root", "nobody", "nogroup"].contains(&name);
    [(&left.owner, &stat.owner), (&left.group, &stat.group)]
        .map(|(left, is)| Some(is.as_str()).filter(|is| left.is_none() && !is_usual(is)))
}

/// Returns the command that tells who would own a new file at this path. `None` if the answer makes no difference.
pub fn ask_creator(path: &str, left: &Attributes, stat: &Stat) -> Option<Command> {
    let directory = path.rsplit_once('/').map_or("/".to_owned(), |(directory, _)| format!("{directory}/"));
    let argv = ["sh", "-c", CREATOR, "creator", &directory].map(str::to_owned).to_vec();
    (unexplained(left, stat) != [None, None]).then(|| Command { argv, privileged: true, ..Command::default() })
}

/// Describes an owner or group that a new file wouldn't have. `creator` is the output of [`ask_creator`].
pub fn difference_from_creator(left: &Attributes, stat: &Stat, creator: &str) -> Option<String> {
    let mut found = unexplained(left, stat).into_iter().zip(creator.lines()).zip(["owner", "group"]);
    found.find_map(|((is, names), word)| {
        let is = is.filter(|is| !names.split(' ').any(|name| name == *is))?;
        Some(format!("it has the {word} {is} now, which the run didn't give it"))
    })
}

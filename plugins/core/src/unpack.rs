//! `unpack`: what an archive on the machine holds lies in a folder.

use runbook_sdk::FileKind;
use runbook_sdk::prelude::*;

use crate::rights::{self, Rights};
use crate::tree;

/// What stands under `with`.
#[derive(Input)]
#[input(one_of("source", "file", "url"))]
pub(crate) struct Wanted {
    /// The archive on the host: .tar, .tar.gz, .tar.xz, .tar.zst or .zip.
    source: Option<TargetPath>,
    /// An archive on this computer.
    file: Option<ControllerPath>,
    /// URL from which the host downloads the archive, with http:// or https://.
    #[input(pattern = "^https?://[^\\s]+$")]
    url: Option<String>,
    /// SHA-256 of the file at `url`. Any other file is refused.
    #[input(pattern = "^[0-9a-fA-F]{64}$")]
    sha256: Option<String>,
    /// The folder to unpack it into. It's created if it doesn't exist.
    path: TargetPath,
    /// How many leading folders to remove from each path. Not for .zip.
    #[input(default = 0, maximum = 20)]
    strip: u8,
    /// Only these files and folders, named as in the archive.
    #[input(default)]
    only: Vec<String>,
    /// Name or number of the owner of the folder and everything in it. By default, root, or whatever the archive says.
    owner: Option<String>,
    /// The same for the group.
    group: Option<String>,
    /// If this path exists, it's already done. By default, a file `.unpacked` in the folder notes which archives were unpacked there.
    /// An archive is unpacked again if another one has overwritten files of it, or if all of them are gone.
    creates: Option<TargetPath>,
}

/// Unpacks it, and notes which one it was.
pub(crate) const UNPACK: &str = include_str!("../scripts/unpack.sh");

/// Whether it was this one.
pub(crate) const UNPACKED: &str = include_str!("../scripts/unpacked.sh");

pub(crate) fn converge(wanted: Wanted) -> Result<()> {
    let Wanted { source, file, url, sha256, path, strip, only, owner, group, creates } = wanted;
    let machine = Machine::target("host")?;
    let files = machine.files();
    let sha256 = sha256.map(|sum| sum.to_ascii_lowercase());
    if sha256.is_some() && url.is_none() {
        invalid!("`sha256` belongs to `url`");
    }
    let sent = file.as_ref().map(|file| Tree::controller().source(file)).transpose()?;
    // Where it is, its name for people, and what tells it from others. In a plan, before it is there: nothing has this digest.
    let (archive, name, digest) = match (&source, &sent, &url) {
        (Some(source), ..) => {
            // Where `creates` says whether it is done, the archive may be gone by then.
            let digest = if creates.is_none() { files.sha256(source).if_known()? } else { None };
            let digest = digest.unwrap_or_else(|| "later".to_owned());
            (source.to_string(), source.to_string(), digest)
        }
        (None, Some(sent), _) => {
            ("-".to_owned(), file.as_ref().map(|file| file.to_string()).unwrap_or_default(), sent.sha256())
        }
        (None, None, url) => {
            let url = url.clone().unwrap_or_default();
            (url.clone(), url.clone(), sha256.clone().unwrap_or(url))
        }
    };
    let is_zip = name.to_lowercase().ends_with(".zip");
    if is_zip && strip > 0 {
        invalid!("`strip` doesn't work with .zip");
    }
    if let Some(wrong) = only.iter().find(|name| name.starts_with('-') || name.contains('\n')) {
        invalid!("only: {wrong:?} can't be the name of a file in an archive");
    }
    let (done, note) = match &creates {
        Some(creates) => {
            let look = machine.cmd(["test", "-e", creates]).privileged();
            (look.reads([format!("path:{creates}")]), String::new())
        }
        None => {
            let stripped = (strip > 0).then(|| format!("strip={strip}"));
            let note = [&[digest], only.as_slice(), stripped.as_slice()].concat().join(" ");
            let look = machine.cmd(["sh", "-c", UNPACKED, "unpacked", &path, &note]).privileged();
            let source = source.as_ref().map(|source| format!("path:{source}"));
            (look.reads([format!("path:{path}")].into_iter().chain(source)), note)
        }
    };
    let found = files.stat(&path).if_known()?.flatten();
    if found.as_ref().is_some_and(|found| matches!(found.kind, FileKind::File | FileKind::Other)) {
        conflict!("{path} on {} isn't a folder", machine.name());
    }
    let is_new = found.is_none();
    // They aren't brought back: an application may have removed them, as a database does with its log.
    if let Some(look) = done.clone().observe().if_known()?.filter(Output::success)
        && let [first, others @ ..] = look.lines().as_slice()
    {
        warn!(
            "{name} was unpacked earlier, but {} of its files are gone, such as {first}. To unpack all of it again, remove \
             {path}/.unpacked",
            others.len() + 1
        );
    }
    let how = if is_zip { "zip".to_owned() } else { strip.to_string() };
    let sum = sha256.unwrap_or_default();
    let unpack = machine.cmd(["sh", "-e", "-c", UNPACK, "unpack", &path, &note, &archive, &sum, &how]).args(only);
    let unpack = match &sent {
        Some(sent) => unpack.stdin_from(sent),
        None => unpack,
    };
    let change = unpack.privileged().change(format!("unpack {name} to {path}"));
    // The path of `creates` may be the first of many.
    let leftover = machine.cmd(["test", "-e", &format!("{path}/.runbook-unpacking")]).privileged().reads(["elsewhere"]);
    let was_cut_off = creates.is_some() && !is_new && leftover.observe().if_known()?.is_some_and(|it| it.success());
    let change = if was_cut_off { change } else { change.done_when(done) };
    let change = match is_new {
        true => change
            .undo(machine.cmd(["rm", "-rf", &path]).privileged())
            .guarded_by(tree::folder_state(&machine, &path))
            .or_aside(tree::aside(&machine, &path)),
        false => change.undo_by_hand(format!("put back what {name} wrote over in {path} on {}", machine.name())),
    };
    change.alters([format!("path:{path}")]).run()?;
    if owner.is_none() && group.is_none() {
        return Ok(());
    }
    rights::converge(&machine, &path, &Rights { folders: None, files: None, owner, group })
}

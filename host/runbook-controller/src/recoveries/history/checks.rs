//! Keeps `history/` in step with `runbooks/`. `BLESS=1` adds the recoveries that have changed.

use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};

use runbook_model::delta::sha256;
use toml::{Table, Value};

use super::FileTexts;
use crate::recoveries::{RECOVERIES, Recovery};

const BLESS: &str = "BLESS=1 cargo test -p runbook-controller --lib history";

/// The value of `corrects` that the maintainer has to replace.
const UNEXPLAINED: &str = "TODO";

pub(super) fn folder_of(recovery: &Recovery) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("history").join(recovery.name)
}

/// Reads the entries of a recovery's `versions.toml` from the disk.
pub(super) fn entries(recovery: &Recovery) -> Vec<Value> {
    let text = fs::read_to_string(folder_of(recovery).join("versions.toml")).unwrap_or_default();
    let list: Table = text.parse().unwrap_or_else(|error| panic!("versions.toml of {}: {error}", recovery.name));
    list.get("version").and_then(Value::as_array).cloned().unwrap_or_default()
}

pub(super) fn read_folder(folder: &Path) -> FileTexts {
    let (mut files, mut folders) = (FileTexts::new(), vec![folder.to_path_buf()]);
    while let Some(next) = folders.pop() {
        for path in fs::read_dir(next).into_iter().flatten().map(|entry| entry.expect("it can be listed").path()) {
            if path.is_dir() {
                folders.push(path);
            } else {
                let name = path.strip_prefix(folder).expect("it is below").display().to_string();
                files.insert(name, fs::read_to_string(&path).expect("it is text"));
            }
        }
    }
    files
}

fn hash(files: &FileTexts) -> String {
    sha256(files.iter().flat_map(|(path, text)| [path, "\0", text, "\0"]).collect::<String>().as_bytes())
}

fn shipped(recovery: &Recovery) -> FileTexts {
    let extra = recovery.extra_files.iter().map(|(path, text)| ((*path).to_owned(), (*text).to_owned()));
    extra.chain([(format!("{}.toml", recovery.name), recovery.text.to_owned())]).collect()
}

fn is_recorded(recovery: &Recovery) -> bool {
    entries(recovery).last().is_some_and(|last| last["sha256"].as_str() == Some(&hash(&shipped(recovery))))
}

/// Adds the shipped text as a version. It replaces a last version that isn't explained yet.
fn bless(recovery: &Recovery) {
    let (folder, entries, files) = (folder_of(recovery), entries(recovery), shipped(recovery));
    let mut list = fs::read_to_string(folder.join("versions.toml")).unwrap_or_default();
    let mut number = entries.len() + 1;
    if entries.last().is_some_and(|last| last["corrects"].as_str() == Some(UNEXPLAINED)) {
        list.truncate(list.rfind("[[version]]").expect("it has an entry"));
        number -= 1;
    }

    let _ = fs::remove_dir_all(folder.join(number.to_string()));
    for (path, text) in &files {
        let path = folder.join(number.to_string()).join(path);
        fs::create_dir_all(path.parent().expect("it is in a folder")).expect("the history can be written");
        fs::write(path, text).expect("the history can be written");
    }
    let corrects = if number == 1 { Value::from(false) } else { Value::from(UNEXPLAINED) };
    let _ = write!(list, "\n[[version]]\nnumber = {number}\nsha256 = \"{}\"\ncorrects = {corrects}\n", hash(&files));
    let list = list.trim_start().replace("\n\n\n", "\n\n");
    fs::write(folder.join("versions.toml"), list).expect("the history can be written");
}

#[test]
fn every_version_of_a_recovery_is_kept_and_explained() {
    let mut tasks = Vec::new();
    for recovery in RECOVERIES.iter() {
        let name = recovery.name;
        if std::env::var_os("BLESS").is_some() && !is_recorded(recovery) {
            bless(recovery);
        }
        if !is_recorded(recovery) {
            tasks.push(format!("{name} has changed. So that users can update their copies, run: {BLESS}"));
        }

        let place = format!("host/runbook-controller/history/{name}");
        for (number, entry) in (1..).zip(entries(recovery)) {
            assert_eq!(entry["number"].as_integer(), Some(number), "{place}/versions.toml must count from 1");
            if entry["sha256"].as_str() != Some(&hash(&read_folder(&folder_of(recovery).join(number.to_string())))) {
                tasks.push(format!("{place}/{number} was edited, but users have copies of it: restore it with git"));
            }
            let corrects = &entry["corrects"];
            if corrects.as_bool() != Some(false) && !corrects.as_str().is_some_and(|why| why.ends_with('.')) {
                tasks.push(format!(
                    "{place}/versions.toml, version {number}: set `corrects` to a sentence that tells users what goes \
                     wrong in their older copy, or to `false` if nothing does"
                ));
            }
        }
    }
    assert!(tasks.is_empty(), "\n{}\n", tasks.join("\n"));
}

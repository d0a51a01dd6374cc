//! Finds the files from which runbooks and inventories read their secrets. They are never packed, and never shown.

use std::collections::BTreeSet;
use std::path::{Component, Path, PathBuf};

use runbook_model::text;
use toml::{Table, Value};

use crate::pack::Pack;

/// The limits within which a path is computed. They keep a stranger's pack from taking long.
const MAX_NESTING: usize = 2;
const MAX_PATH: usize = 512;

/// Returns the sources of the secrets that a runbook or inventory at `path` declares, with their age identities, and
/// the SSH keys and kubeconfigs that it names.
pub fn declared_in(path: &Path, content: &[u8]) -> BTreeSet<PathBuf> {
    let document: Table = text::read(content).ok().and_then(|text| text.parse().ok()).unwrap_or_default();
    let entries = |section: &str| document.get(section).and_then(Value::as_table).into_iter().flat_map(Table::values);
    let inputs = entries("inputs").filter(|input| input.get("type").and_then(Value::as_str) == Some("secret"));
    let sources = inputs.filter_map(|input| input.get("from")).chain(entries("secrets"));
    let ssh_keys = entries("hosts").filter_map(|host| host.get("identity_file"));
    let kubeconfigs = entries("clusters").filter_map(|cluster| cluster.get("kubeconfig"));
    let expanded = |name: &str| expand(name, &document, 0);
    let lists: Vec<String> = kubeconfigs.filter_map(Value::as_str).map(expanded).collect();
    let named = sources.flat_map(files_of_source).chain(ssh_keys.filter_map(Value::as_str)).map(expanded);
    named.chain(lists.iter().flat_map(|list| list.split(':')).map(str::to_owned)).map(|it| resolve(path, &it)).collect()
}

/// Replaces each `{{ vars.NAME }}` with its text, and each `{{ inputs.NAME }}` with its default.
fn expand(text: &str, document: &Table, depth: usize) -> String {
    let value_of = |expression: &str| match expression.trim().split_once('.')? {
        ("vars", name) => document.get("vars")?.get(name)?.as_str(),
        ("inputs", name) => document.get("inputs")?.get(name)?.get("default")?.as_str(),
        _ => None,
    };
    let mut pieces = text.split("{{");
    let mut whole = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        let found = piece.split_once("}}").and_then(|(expression, rest)| Some((value_of(expression)?, rest)));
        let Some((value, rest)) = found.filter(|_| depth < MAX_NESTING && text.len() + whole.len() < MAX_PATH) else {
            return text.to_owned();
        };
        whole = whole + &expand(value, document, depth + 1) + rest;
    }
    whole
}

/// Returns the sources of secrets that the files of a pack declare. Packs of earlier versions may contain them.
pub fn declared_in_pack(pack: &Pack) -> BTreeSet<PathBuf> {
    let files = pack.config.files.iter();
    files.flat_map(|file| declared_in(Path::new(&file.path), pack.file(&file.path).unwrap_or_default())).collect()
}

fn files_of_source(from: &Value) -> Vec<&str> {
    let age = from.get("age");
    let of_age = ["file", "identity"].map(|key| age?.get(key));
    let files = [from.get("file"), from.get("sops"), age].into_iter().chain(of_age).flatten();
    let command = from.get("command").and_then(Value::as_array).into_iter().flatten();
    files.filter_map(Value::as_str).chain(files_of_command(command.filter_map(Value::as_str))).collect()
}

/// Returns the words that may name a file which a command reads, also within `sh -c`. `cat password.txt` reads a
/// secret, whereas `sh fetch.sh` names a part of the recovery.
fn files_of_command<'a>(arguments: impl Iterator<Item = &'a str>) -> impl Iterator<Item = &'a str> {
    const READERS: [&str; 12] = ["cat", "head", "tail", "grep", "cut", "sed", "awk", "jq", "yq", "gpg", "age", "sops"];
    let is_reader = |word: &str| word.contains('<') || word.rsplit('/').next().is_some_and(|it| READERS.contains(&it));
    // A file's name may have spaces, so whole arguments and quoted parts count, too.
    let words = |argument: &'a str| {
        let plain = argument.split(|c: char| c.is_whitespace() || "<>|&;()`'\"".contains(c));
        [argument].into_iter().chain(plain).chain(argument.split(['\'', '"']))
    };
    arguments.flat_map(words).skip_while(move |word| !is_reader(word)).filter(|word| !word.is_empty())
}

/// Resolves a path that is written in `file`.
fn resolve(file: &Path, name: &str) -> PathBuf {
    let at_home = name.strip_prefix("~/").and_then(|rest| Some(std::env::home_dir()?.join(rest)));
    let mut resolved = PathBuf::new();
    for part in at_home.unwrap_or_else(|| file.with_file_name(name)).components() {
        match part {
            Component::CurDir => {}
            Component::ParentDir if resolved.file_name().is_some() => drop(resolved.pop()),
            part => resolved.push(part),
        }
    }
    resolved
}

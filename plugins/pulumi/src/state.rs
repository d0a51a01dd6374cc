//! `stage-state` and `restore-state`: carry the state of a file backend between this computer and a host with restic.
//!
//! Each stack is a backup of its own, so a night on which a stack is missing or empty can't hide its last state.

use std::io::{BufReader, Read};

use runbook_backup_core::claim::item_key;
use runbook_sdk::prelude::*;
use runbook_sdk::{Change, FileKind};
use serde::de::{DeserializeOwned, IgnoredAny};

use crate::project::last;

const STAGE: &str = include_str!("../scripts/stage.sh");
const STAGED: &str = "/run/runbook-pulumi";

/// The endings of a state's file, which may be compressed.
const ENDINGS: [&str; 3] = [".json", ".json.gz", ".json.zst"];
/// The file that says whether a backend has a folder for each project.
const LAYOUT: &str = "meta.yaml";
/// A state without resources is smaller than this.
const SMALL: u64 = 4096;
/// The largest file with a state that is read.
const LARGEST: u64 = 64 << 20;

/// The inputs of `stage-state`.
#[derive(Input)]
pub(crate) struct StageInput {
    /// The folder of the backend, which has `.pulumi` in it.
    folder: ControllerPath,
    /// Fails if there is no state.
    #[input(default = true)]
    required: bool,
}

/// The outputs of `stage-state`.
#[derive(Output)]
pub(crate) struct Staged {
    /// The stacks to save. Each has the `name` of its backup, its `path` on the host, a `key` for `for_each`, and
    /// `tags` that differ for each state, so that retention never removes the last copy of one.
    stacks: Vec<Value>,
}

/// The inputs of `restore-state`.
#[derive(Input)]
pub(crate) struct RestoreInput {
    /// The folder of the backend, which gets `.pulumi`.
    folder: ControllerPath,
    /// The folder with Pulumi.yaml.
    project: ControllerPath,
    /// Name of the stack.
    #[input(pattern = "^[A-Za-z0-9_.][A-Za-z0-9_./-]*$")]
    stack: String,
    /// Only says which backup is needed.
    #[input(default = false)]
    check_only: bool,
    /// For `check_only`: the names of the backups in the repository.
    #[input(default = [])]
    saved: Vec<String>,
    /// Replaces a state that exists, and keeps a copy beside it.
    #[input(default = false)]
    replace: bool,
    /// Set by `runbook ready`, which gets the output `checks`.
    #[input(default = false)]
    describe: bool,
}

/// The outputs of `restore-state`.
#[derive(Default, Output)]
pub(crate) struct Needed {
    /// The name of the backup with the state. Empty if there is nothing to restore.
    backup: String,
    /// A line for `runbook ready` that says whether the state has a backup.
    checks: Vec<Value>,
}

/// The file with a stack's state.
struct StateFile {
    /// Its path below `.pulumi`.
    path: String,
    backup: String,
    size: u64,
}

/// Returns the name of a stack's backup. Old backends have no folders for projects.
fn backup_name(project: &str, stack: &str) -> String {
    format!("pulumi_{project}_{stack}").replace(|c: char| !c.is_ascii_alphanumeric() && !"_.-".contains(c), "_")
}

fn state_files(tree: &Tree, top: &str, project: &str) -> Result<Vec<StateFile>> {
    let folder = if project.is_empty() { "stacks".to_owned() } else { format!("stacks/{project}") };
    let mut found = Vec::new();
    for entry in tree.list(&format!("{top}/{folder}")).if_found()?.unwrap_or_default() {
        if entry.stat.kind == FileKind::Directory && project.is_empty() {
            found.extend(state_files(tree, top, &entry.name)?);
        } else if let Some(stack) = ENDINGS.iter().find_map(|ending| entry.name.strip_suffix(ending)) {
            found.push(StateFile {
                path: format!("{folder}/{}", entry.name),
                backup: backup_name(project, stack),
                size: entry.stat.size,
            });
        }
    }
    Ok(found)
}

/// Parses a state, which is compressed if its name says so.
fn parse<T: DeserializeOwned>(name: &str, bytes: &[u8]) -> Option<T> {
    let plain: Box<dyn Read> = match name.rsplit('.').next() {
        Some("gz") => Box::new(flate2::read::MultiGzDecoder::new(bytes)),
        Some("zst") => Box::new(ruzstd::decoding::StreamingDecoder::new(bytes).ok()?),
        _ => Box::new(bytes),
    };
    serde_json::from_reader(BufReader::new(plain)).ok()
}

impl StateFile {
    fn read<T: DeserializeOwned>(&self, tree: &Tree, top: &str) -> Result<Option<T>> {
        let path = format!("{top}/{}", self.path);
        ensure!(self.size <= LARGEST, "{path} is over 64 MiB: set PULUMI_DIY_BACKEND_GZIP=true to compress it");
        Ok(parse(&path, &tree.read_up_to(&path, LARGEST)?))
    }

    /// True if the file is no JSON, as after a full disk.
    fn is_damaged(&self, tree: &Tree, top: &str) -> Result<bool> {
        Ok(self.read::<IgnoredAny>(tree, top)?.is_none())
    }

    /// True if the state has no resources, as after `pulumi stack init`.
    fn is_empty(&self, tree: &Tree, top: &str) -> Result<bool> {
        if self.size == 0 || self.size > SMALL {
            return Ok(self.size == 0);
        }
        let state: Value = self.read(tree, top)?.unwrap_or_default();
        Ok(state["checkpoint"].is_object() && state["checkpoint"]["latest"]["resources"][0].is_null())
    }
}

fn temporary(cmd: Cmd<'_>, summary: impl Into<String>) -> Change<'_> {
    cmd.privileged().change(summary).harmless().repeats().alters([format!("path:{STAGED}")])
}

fn clear(machine: &Machine) -> Change<'_> {
    temporary(machine.cmd(["rm", "-rf", STAGED]), "remove temporary files")
}

pub(crate) fn stage(input: StageInput) -> Result<Staged> {
    let (machine, here, top) = (Machine::target("host")?, Tree::controller(), format!("{}/.pulumi", &*input.folder));
    let files = state_files(&here, &top, "")?;
    ensure!(!input.required || !files.is_empty(), "there is no state of Pulumi in {top}/stacks");
    let mut stacks = Vec::new();
    for file in files {
        ensure!(
            !file.is_damaged(&here, &top)?,
            "{top}/{} is damaged, so no state is saved. Take the .bak file beside it, or the last backup with dr.toml's \
             `replace_state`",
            file.path
        );
        if file.is_empty(&here, &top)? {
            warn!("{top}/{} isn't saved, since it has no resources", file.path);
            continue;
        }
        if stacks.is_empty() {
            clear(&machine).at_block_end().run()?;
            clear(&machine).run()?;
        }
        let layout = here.exists(&format!("{top}/{LAYOUT}"))?.then_some(LAYOUT);
        for path in layout.into_iter().chain([file.path.as_str()]) {
            let source = here.source(&format!("{top}/{path}"))?;
            let write =
                machine.cmd(["sh", "-c", STAGE, "stage", &format!("{}/{path}", file.backup)]).stdin_from(&source);
            temporary(write, format!("add {top}/{path} to the backup")).run()?;
        }
        let tags = json!(["runbook", format!("state:{:.16}", here.source(&format!("{top}/{}", file.path))?.sha256())]);
        let (name, key) = (&file.backup, item_key(&file.backup));
        if stacks.iter().all(|it: &Value| it["name"] != *name) {
            stacks.push(json!({ "name": name, "path": format!("{STAGED}/{name}"), "key": key, "tags": tags }));
        }
    }
    Ok(Staged { stacks })
}

pub(crate) fn restore(input: RestoreInput) -> Result<Needed> {
    let (here, top) = (Machine::target("host")?.files(), format!("{}/.pulumi", &*input.folder));
    let names =
        [project_name(&here, &input.project)?, String::new()].map(|project| backup_name(&project, last(&input.stack)));
    let of_stack = |tree: &Tree, top: &str| -> Result<Option<StateFile>> {
        Ok(state_files(tree, top, "")?.into_iter().find(|file| names.contains(&file.backup)))
    };
    let present = of_stack(&here, &top)?;
    if input.check_only {
        return needed(&input, &here, &top, present.as_ref(), names.iter().find(|name| input.saved.contains(name)));
    }

    let machine = Machine::target("node")?;
    let there = machine.files();
    let saved = of_stack(&there, STAGED)?.context(format!("{STAGED} has no state of the stack {}", input.stack))?;
    clear(&machine).at_block_end().run()?;
    let source = there.source(&format!("{STAGED}/{}", saved.path))?;
    if let Some(present) = present {
        let path = format!("{top}/{}", present.path);
        let old = here.source(&path)?;
        if old.sha256() == source.sha256() {
            return Ok(Needed::default());
        }
        ensure!(input.replace, "{path} exists already, and differs from its backup");
        let copy = format!("{path}.before-{:.8}", old.sha256());
        here.file(&copy).copy_of(&old).mode(0o600).ensure()?;
        warn!("the earlier state is kept as {copy}");
        if present.path != saved.path {
            here.absent(path).ensure()?;
        }
    }
    let path = format!("{top}/{}", saved.path);
    here.directory(path.rsplit_once('/').map_or("", |(folder, _)| folder)).ensure()?;
    if there.exists(&format!("{STAGED}/{LAYOUT}"))? && !here.exists(&format!("{top}/{LAYOUT}"))? {
        here.file(format!("{top}/{LAYOUT}")).copy_of(&there.source(&format!("{STAGED}/{LAYOUT}"))?).ensure()?;
    }
    here.file(path).copy_of(&source).mode(0o600).ensure()?;
    Ok(Needed::default())
}

fn needed(
    input: &RestoreInput,
    here: &Tree,
    top: &str,
    present: Option<&StateFile>,
    saved: Option<&String>,
) -> Result<Needed> {
    let stack = &input.stack;
    ensure!(saved.is_some() || !input.replace, "the repository has no state of the stack {stack}");
    if let (Some(present), Some(_), false) = (present, saved, input.replace) {
        ensure!(
            !present.is_empty(here, top)? && !present.is_damaged(here, top)?,
            "the state of the stack {stack} is empty or damaged, so Pulumi would make new names and passwords. To take its \
             backup: --var replace_state=true"
        );
    }
    let (state, found, advice) = match saved {
        Some(_) => ("good", "it has a backup", ""),
        None => ("doubtful", "it has no backup", "run claims-save on this computer, with the same `pulumi_backend`"),
    };
    let check = json!({ "what": "Pulumi's state", "state": state, "found": found, "advice": advice });
    Ok(Needed {
        backup: saved.filter(|_| present.is_none() || input.replace).cloned().unwrap_or_default(),
        checks: Vec::from_iter(input.describe.then_some(check)),
    })
}

fn project_name(tree: &Tree, project: &str) -> Result<String> {
    for ending in ["yaml", "yml", "json"] {
        let path = format!("{project}/Pulumi.{ending}");
        if let Some(text) = tree.read_text_if_found(&path)? {
            let settings: Value =
                runbook_yaml::from_str(&text).map_err(|error| Error::failed(format!("{path}: {error}")))?;
            return settings["name"].as_str().map(str::to_owned).context(format!("{path} has no `name`"));
        }
    }
    fail!("there is no {project}/Pulumi.yaml: check the project out there first")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_state_that_is_cut_off_anywhere_is_damaged() {
        // `{"version":3}`, as the programs gzip and zstd write it.
        let states: [(&str, &[u8]); 3] = [
            ("a.json", br#"{"version":3}"#),
            (
                "a.json.gz",
                b"\x1f\x8b\x08\0\0\0\0\0\0\x03\xabV\x2aK\x2d\x2a\xce\xcc\xcfS\xb22\xae\x05\0\xb1\xf8\x06C\x0d\0\0\0",
            ),
            ("a.json.zst", b"\x28\xb5\x2f\xfd\x04Xi\0\0\x7b\x22version\x22\x3a3\x7dR\xef\x5d8"),
        ];
        for (name, bytes) in states {
            assert_eq!(parse(name, bytes), Some(json!({ "version": 3 })), "{name}");
            for end in 0..bytes.len() {
                assert!(parse::<IgnoredAny>(name, &bytes[..end]).is_none(), "{name}, {end} bytes");
            }
        }
    }
}

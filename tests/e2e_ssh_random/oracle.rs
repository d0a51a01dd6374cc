//! The oracle runs each step on its own, to its end, in a folder for each machine. It uses the kernel, `sh` and `tar`, and no code of
//! `runbook`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::files::{self, Entry, Snapshot, is_at_or_below};
use crate::scenario::{APPEND, Edit, Op, OutsideWrite, READ, Scenario, Step, UNDO_APPEND, UNDO_CREATE, WaitKind, id};

/// How each step ended on each host: `changed`, `unchanged` or `skipped`.
pub(crate) type Outcomes = BTreeMap<(usize, String), &'static str>;

/// What one step has changed on one machine.
pub(crate) struct Change {
    step: usize,
    pub(crate) machine: usize,
    /// Each path with its entries before and after the step, parents first.
    pub(crate) paths: Vec<(String, Option<Entry>, Option<Entry>)>,
}

/// What an undo may leave on one machine.
#[derive(Default)]
pub(crate) struct UndoResult {
    /// Paths that the undo can't restore without destroying somebody else's write.
    pub(crate) conflicts: BTreeSet<String>,
    /// Each state that the tree has on the way. An undo that stops at a conflict leaves every path in one of them.
    pub(crate) states: Vec<Snapshot>,
}

pub(crate) struct Oracle<'s> {
    scenario: &'s Scenario,
    dir: PathBuf,
    archive: PathBuf,
    /// The changes of each run that hasn't been undone.
    pub(crate) runs: Vec<Vec<Change>>,
    /// Outside writes that no step has overwritten.
    pub(crate) outside: Vec<OutsideWrite>,
}

impl<'s> Oracle<'s> {
    pub(crate) fn new(scenario: &'s Scenario, dir: PathBuf, archive: PathBuf) -> Self {
        let oracle = Self { scenario, dir, archive, runs: Vec::new(), outside: Vec::new() };
        (0..scenario.machines).for_each(|machine| files::set_up(&oracle.lab(machine), machine, scenario.width));
        oracle
    }

    /// The counterpart of `/srv/lab`.
    pub(crate) fn lab(&self, machine: usize) -> PathBuf {
        self.dir.join(machine.to_string())
    }

    pub(crate) fn tree(&self, machine: usize) -> PathBuf {
        self.lab(machine).join("tree")
    }

    pub(crate) fn write_outside(&mut self, write: OutsideWrite) {
        files::edit(&self.tree(write.machine).join(&write.path), &write.edit);
        self.outside.retain(|earlier| {
            let is_replaced =
                matches!((&earlier.edit, &write.edit), (_, Edit::Remove) | (Edit::Chmod(_), Edit::Chmod(_)));
            !(is_replaced && earlier.machine == write.machine && earlier.path == write.path)
        });
        self.outside.push(write);
    }

    pub(crate) fn run(&mut self) -> Outcomes {
        let (mut outcomes, mut changes) = (Outcomes::new(), Vec::new());
        // What each look has seen on each host.
        let mut seen: BTreeMap<(usize, String), String> = BTreeMap::new();
        for (index, step) in self.scenario.steps.iter().enumerate() {
            for host in &step.on {
                let key = (index, host.name.clone());
                let of = |look: usize| seen[&(look, host.name.clone())].clone();
                if step.when.as_ref().is_some_and(|when| (of(when.look) != "missing") != when.exists) {
                    outcomes.insert(key, "skipped");
                    continue;
                }
                let tree = self.tree(host.machine);
                let before = files::snapshot(&tree);
                if let Some(output) = self.apply(index, step, &tree, of) {
                    seen.insert(key.clone(), output);
                }
                let after = files::snapshot(&tree);
                let paths = files::differing(&before, &after);
                let is_change = !paths.is_empty() || matches!(step.op, Op::Wait { kind: WaitKind::ChangingScript, .. });
                outcomes.insert(key, if is_change { "changed" } else { "unchanged" });
                self.outside.retain(|write| write.machine != host.machine || !paths.contains(&write.path));
                let entries = |path: String| (path.clone(), before.get(&path).cloned(), after.get(&path).cloned());
                changes.push(Change {
                    step: index,
                    machine: host.machine,
                    paths: paths.into_iter().map(entries).collect(),
                });
            }
            if let Op::Wait { writes, .. } = &step.op {
                writes.iter().for_each(|write| self.write_outside(write.in_run(self.runs.len())));
            }
        }
        changes.retain(|change| !change.paths.is_empty());
        self.runs.push(changes);
        outcomes
    }

    /// Runs one step in one tree. Returns what it has seen, if it's a look.
    fn apply(&self, index: usize, step: &Step, tree: &Path, seen: impl Fn(usize) -> String) -> Option<String> {
        match &step.op {
            Op::File { path, content, mode } => rewrite(&tree.join(path), *mode, |old| content.clone().unwrap_or(old)),
            Op::Line { path, key, value } => rewrite(&tree.join(path), None, |old| match value {
                Some(value) if !old.lines().any(|line| has_key(line, key)) => format!("{old}{key}={value}\n"),
                _ => with_value(&old, key, value.as_deref()),
            }),
            Op::Replace { path, key, value } => {
                rewrite(&tree.join(path), None, |old| with_value(&old, key, Some(value)))
            }
            Op::Block { path, content } => rewrite(&tree.join(path), None, |old| {
                let (above, rest) = old.split_once("# BEGIN mark\n").unwrap_or((&old, ""));
                let below = rest.split_once("# END mark\n").map_or("", |(_, below)| below);
                format!("{above}# BEGIN mark\n{content}\n# END mark\n{below}")
            }),
            Op::Directory { path, mode } => {
                shell(tree, r#"mkdir -p "$1""#, &[path]);
                mode.iter().for_each(|mode| files::chmod(&tree.join(path), *mode));
            }
            Op::Link { path, target } => files::set(&tree.join(path), Some(&Entry::Link { target: target.clone() })),
            Op::Absent { path } => files::set(&tree.join(path), None),
            Op::Copy { from, source, path } => {
                let text =
                    std::fs::read_to_string(self.tree(from.machine).join(source)).expect("a source always exists");
                rewrite(&tree.join(path), None, |_| text);
            }
            Op::Unpack { path } => {
                let script = r#"[ -d "$1" ] || { mkdir "$1"; tar -xf "$2" -C "$1"; }"#;
                shell(tree, script, &[path, &self.archive.display().to_string()]);
            }
            Op::Append { path, guarded, .. } => {
                if !(*guarded && tree.join(path).exists()) {
                    shell(tree, APPEND, &[path, &id(index)]);
                }
            }
            Op::Look { path } => {
                return Some(match files::entry(&tree.join(path)) {
                    Some(Entry::File { mode, text }) => format!("{mode:04o} {}", text.len()),
                    _ => "missing".to_owned(),
                });
            }
            Op::Read { path } => return Some(shell(tree, READ, &[path]).trim_end().to_owned()),
            Op::Record { of } => rewrite(&tree.join("seen").join(id(index)), None, |_| format!("saw {}\n", seen(*of))),
            Op::Wait { .. } => {}
        }
        None
    }

    /// Undoes the newest run, change by change. A change whose paths aren't as it left them is a conflict, and stays.
    pub(crate) fn undo(&mut self) -> Vec<UndoResult> {
        let start =
            |machine| UndoResult { states: vec![files::snapshot(&self.tree(machine))], ..UndoResult::default() };
        let mut results: Vec<UndoResult> = (0..self.scenario.machines).map(start).collect();
        for change in self.runs.pop().expect("there was a run").into_iter().rev() {
            let (tree, result) = (self.tree(change.machine), &mut results[change.machine]);
            let now = result.states.last().expect("there is a first state");
            let is_ours = |path: &String| change.paths.iter().any(|(own, ..)| own == path);
            let conflicts = change.paths.iter().any(|(path, before, after)| {
                let has_new_content = before.is_none() && now.keys().any(|it| is_at_or_below(it, path) && !is_ours(it));
                let is_contested = result.conflicts.iter().any(|conflict| is_at_or_below(path, conflict));
                now.get(path) != after.as_ref() || has_new_content || is_contested
            });
            if conflicts {
                result.conflicts.extend(change.paths.into_iter().map(|(path, ..)| path));
                continue;
            }
            if let Op::Append { path, guarded, .. } = &self.scenario.steps[change.step].op {
                shell(&tree, if *guarded { UNDO_CREATE } else { UNDO_APPEND }, &[path, &id(change.step)]);
            } else {
                change.paths.iter().for_each(|(path, before, _)| files::set(&tree.join(path), before.as_ref()));
            }
            result.states.push(files::snapshot(&tree));
        }
        results
    }
}

/// Gives a file a new text, which is computed from its old one. A missing file counts as empty, with mode 0644.
fn rewrite(path: &Path, mode: Option<u32>, text: impl FnOnce(String) -> String) {
    let (old_mode, old_text) = match files::entry(path) {
        Some(Entry::File { mode, text }) => (mode, text),
        _ => (0o644, String::new()),
    };
    files::set(path, Some(&Entry::File { mode: mode.unwrap_or(old_mode), text: text(old_text) }));
}

fn has_key(line: &str, key: &str) -> bool {
    line.split_once('=').is_some_and(|(name, _)| name == key)
}

/// Replaces the value of a key, or removes its line.
fn with_value(text: &str, key: &str, value: Option<&str>) -> String {
    let line = |line: &str| match has_key(line, key) {
        true => value.map(|value| format!("{key}={value}\n")),
        false => Some(format!("{line}\n")),
    };
    text.lines().filter_map(line).collect()
}

/// Runs a script in a folder, and returns its output.
pub(crate) fn shell(folder: &Path, script: &str, args: &[&str]) -> String {
    let mut command = Command::new("sh");
    command.args(["-ec", &format!("umask 022; {script}"), "sh"]).args(args).current_dir(folder);
    let out = command.output().expect("sh can be started");
    assert!(out.status.success(), "{script} {args:?}: {}", String::from_utf8_lossy(&out.stderr));
    String::from_utf8_lossy(&out.stdout).into_owned()
}

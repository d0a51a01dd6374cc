//! What these tests share.

use std::path::{Path, PathBuf};

use runbook_model::event::{Event, Record, StepOutcome};
pub(crate) use runbook_tests::behind;
use runbook_tests::{TestEnv, Tree};

/// A runbook with these steps for this machine, `here`.
pub(crate) fn local(steps: &str) -> String {
    format!("schema = 1\nname = \"local\"\n\n[hosts.here]\ntransport = \"local\"\n\n{steps}")
}

/// Writes `x.toml`, with three hosts of the label `nodes` that are all this machine. Each has an empty folder,
/// `host.vars.root`, in the returned one. In `text`, SCRATCH stands for that.
pub(crate) fn three_hosts(text: &str) -> (TestEnv, PathBuf) {
    let env = TestEnv::new();
    let scratch = folder(&env, "scratch");
    let hosts = ["n1", "n2", "n3"].map(|name| {
        folder(&env, &format!("scratch/{name}"));
        format!("[hosts.{name}]\ntransport = \"local\"\nlabels = [\"nodes\"]\nvars.root = \"SCRATCH/{name}\"\n")
    });
    let runbook = format!("schema = 1\nname = \"three\"\n{text}\n{}", hosts.concat());
    env.write("x.toml", runbook.replace("SCRATCH", &scratch.display().to_string()));
    (env, scratch)
}

/// The regular files below a folder, by their relative paths.
pub(crate) fn files_in(folder: &Path) -> Vec<String> {
    let tree = Tree::of(folder);
    tree.paths().filter(|path| folder.join(path).is_file()).map(|path| path.display().to_string()).collect()
}

/// The name of the latest run.
pub(crate) fn last_run(env: &TestEnv) -> String {
    env.last_run().file_name().expect("a run is a folder").to_string_lossy().into_owned()
}

/// A fresh folder of the world, for steps to fill.
pub(crate) fn folder(env: &TestEnv, name: &str) -> PathBuf {
    let path = env.dir().join(name);
    std::fs::create_dir_all(&path).expect("a fresh directory can be written to");
    path
}

/// The runs that were kept, the oldest first.
pub(crate) fn runs(env: &TestEnv) -> Vec<PathBuf> {
    let Ok(entries) = std::fs::read_dir(env.xdg().join("state/runbook/runs")) else { return Vec::new() };
    let mut runs: Vec<PathBuf> = entries.map(|e| e.expect("a directory of our own can be read").path()).collect();
    runs.sort_unstable();
    runs
}

/// The journal of the only run.
pub(crate) fn journal(env: &TestEnv) -> Vec<Record> {
    let runs = runs(env);
    assert_eq!(runs.len(), 1, "{runs:?}");
    records(&runs[0])
}

/// The journal of a run.
pub(crate) fn records(run: &Path) -> Vec<Record> {
    let text = std::fs::read_to_string(run.join(runbook_model::journal::FILE)).expect("a run has a journal");
    assert!(text.ends_with('\n'), "a journal ends with a whole line");
    runbook_model::journal::decode(&text).unwrap_or_else(|e| panic!("{e} in {}", run.display()))
}

/// How each instance of a step ended, as `STEP on HOST`.
pub(crate) fn outcomes(records: &[Record]) -> Vec<(String, StepOutcome)> {
    let finished = records.iter().filter_map(|record| match &record.event {
        Event::StepFinished { instance, outcome, .. } => Some((instance.to_string(), *outcome)),
        _ => None,
    });
    finished.collect()
}

/// Why a step ended so.
pub(crate) fn reason(records: &[Record], step: &str) -> String {
    let reason = records.iter().find_map(|record| match &record.event {
        Event::StepFinished { instance, reason, .. } if instance.step == step => reason.clone(),
        _ => None,
    });
    reason.unwrap_or_else(|| panic!("step {step} ended without a reason"))
}

/// Whether a process is there and not only waiting to be reaped.
pub(crate) fn alive(pid: &str) -> bool {
    std::fs::read_to_string(format!("/proc/{}/stat", pid.trim()))
        .is_ok_and(|stat| stat.rsplit(") ").next().is_some_and(|rest| !rest.starts_with('Z') && !rest.starts_with('X')))
}

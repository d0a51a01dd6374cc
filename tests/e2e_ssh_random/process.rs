//! Runs the program while the test acts beside it, follows its journal, and notices when it hangs.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{Read as _, Seek as _, SeekFrom};
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use serde_json::Value;

/// A program hangs if it neither prints nor computes for this long. A busy computer slows it down, but doesn't stop it.
const SILENCE: Duration = Duration::from_secs(30);
/// CPU time in clock ticks that counts as computing. Timers and keepalives need less.
const BUSY_TICKS: u64 = 50;
/// It also hangs if it computes for this long without printing.
const SPINNING: Duration = Duration::from_secs(300);

/// How a command ended.
pub(crate) struct Ended {
    /// The exit code, or none after a `kill -9`.
    pub(crate) code: Option<i32>,
    /// Standard output and standard error together.
    pub(crate) output: String,
}

/// Kills the program when the test leaves early.
struct Guard(Child);

impl Drop for Guard {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

/// Runs a command with its output in `log`. `beside` is called every few milliseconds, and returns true to kill it.
pub(crate) fn run(mut command: Command, log: &Path, mut beside: impl FnMut() -> bool) -> Result<Ended, String> {
    let file = File::create(log).expect("the test's folder can be written to");
    command.stdin(Stdio::null()).stderr(file.try_clone().expect("a file can be shared")).stdout(file);
    let mut child = Guard(command.spawn().expect("the program can be started"));
    let (mut size, mut printed) = (0, Instant::now());
    let (mut ticks, mut computed) = (0, Instant::now());
    loop {
        if let Some(status) = child.0.try_wait().expect("a child can be waited for") {
            let output = String::from_utf8_lossy(&fs::read(log).expect("the log exists")).into_owned();
            return match status.signal() {
                None | Some(9) => Ok(Ended { code: status.code(), output }),
                Some(signal) => Err(format!("it crashed with signal {signal}")),
            };
        }
        if beside() {
            child.0.kill().expect("a child can be killed");
        }
        let now = fs::metadata(log).map_or(0, |metadata| metadata.len());
        if now != size {
            (size, printed) = (now, Instant::now());
        }
        if let Some(now) = cpu_ticks(child.0.id()).filter(|now| *now >= ticks + BUSY_TICKS) {
            (ticks, computed) = (now, Instant::now());
        }
        if printed.elapsed() > SPINNING || printed.elapsed().min(computed.elapsed()) > SILENCE {
            return Err(format!("it hangs: no output for {} s", printed.elapsed().as_secs()));
        }
        std::thread::sleep(Duration::from_millis(5));
    }
}

/// The user and system time of a process: fields 14 and 15 in proc(5).
fn cpu_ticks(pid: u32) -> Option<u64> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    stat.rsplit_once(") ")?.1.split(' ').skip(11).take(2).map(|field| field.parse::<u64>().ok()).sum()
}

/// The outcome of each step that has ended, by its number and host. A step that was skipped as a whole has no host.
#[derive(Default)]
pub(crate) struct Finished(BTreeMap<(usize, Option<String>), String>);

impl Finished {
    /// Takes note of a record, if it's the end of a step.
    pub(crate) fn add(&mut self, record: &Value) {
        let event = &record["event"];
        let step = event["instance"]["step"].as_str().and_then(|id| id.strip_prefix('s')?.parse().ok());
        if let (Some(step), Some(outcome), true) = (step, event["outcome"].as_str(), event["kind"] == "step_finished") {
            self.0.insert((step, event["instance"]["host"].as_str().map(str::to_owned)), outcome.to_owned());
        }
    }

    pub(crate) fn outcome(&self, step: usize, host: &str) -> Option<&str> {
        self.0.get(&(step, Some(host.to_owned()))).or_else(|| self.0.get(&(step, None))).map(String::as_str)
    }
}

/// Follows the journal of a run while it grows.
pub(crate) struct Journal {
    runs: PathBuf,
    /// The folders of earlier runs.
    earlier: Vec<PathBuf>,
    pub(crate) folder: Option<PathBuf>,
    offset: u64,
    pub(crate) records: usize,
    pub(crate) finished: Finished,
}

impl Journal {
    /// Follows the next run that starts in this folder of runs.
    pub(crate) fn of_next_run(runs: PathBuf) -> Self {
        Self { earlier: journals(&runs), runs, folder: None, offset: 0, records: 0, finished: Finished::default() }
    }

    /// Reads the complete lines that are new.
    pub(crate) fn update(&mut self) {
        if self.folder.is_none() {
            self.folder = journals(&self.runs).into_iter().find(|run| !self.earlier.contains(run));
        }
        let Some(folder) = &self.folder else { return };
        let mut file = File::open(folder.join("journal.jsonl")).expect("a journal stays");
        let mut bytes = Vec::new();
        file.seek(SeekFrom::Start(self.offset)).and_then(|_| file.read_to_end(&mut bytes)).expect("it can be read");
        for line in bytes.split_inclusive(|byte| *byte == b'\n').filter(|line| line.ends_with(b"\n")) {
            let parsed: Value = serde_json::from_slice(line).expect("each line of a journal is JSON");
            self.finished.add(&parsed["record"]);
            self.offset += line.len() as u64;
            self.records += 1;
        }
    }
}

fn journals(runs: &Path) -> Vec<PathBuf> {
    let folders = fs::read_dir(runs).into_iter().flatten().flatten().map(|entry| entry.path());
    folders.filter(|folder| folder.join("journal.jsonl").exists()).collect()
}

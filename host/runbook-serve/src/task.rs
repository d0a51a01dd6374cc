//! A task's private folder, through which a server and the task's process talk.
//!
//! The process replaces `task.json` whenever it has something new to show. Answers may be passwords, so they reach it
//! through a named pipe. That pipe has a reader exactly as long as the process lives.

use std::fs::File;
use std::io::Write as _;
use std::os::unix::fs::DirBuilderExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

use runbook_controller::error::ControllerError;
use runbook_controller::{clock, dirs};
use rustix::fs::{Mode, OFlags};
use serde::{Deserialize, Serialize};

use crate::guard::random;
use crate::steps::Steps;

pub(crate) const STATE: &str = "task.json";
pub(crate) const PIPE: &str = "answers";

/// The hidden command of the program that carries a task out.
const COMMAND: &str = "serve-task";

/// The most tasks that may be at work or waiting.
const MAX_TASKS: usize = 8;

/// The bytes that a pipe takes in one piece.
const MAX_MESSAGE: usize = 4096;

/// The time for which a task that has ended can be looked at.
const KEPT_MS: u64 = 24 * 60 * 60 * 1000;

/// The work of a task. It's given to the process on its standard input, where other users can't see it.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Job {
    /// Fetches the results of jobs on other hosts.
    Refresh,
    /// Lists the nights, and lets the user restore from one.
    Nights,
    /// Fetches the log of a job on another host.
    Log {
        job: String,
    },
    /// Checks whether a runbook could run.
    Ready {
        file: String,
        vars: Vec<(String, String)>,
    },
    /// Makes a plan, and runs it if the user agrees.
    Plan {
        file: String,
        vars: Vec<(String, String)>,
    },
    Resume {
        run: String,
    },
    Undo {
        run: String,
    },
}

/// All that a page shows of a task.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct TaskState {
    pub(crate) title: String,
    /// The folder of the runbooks.
    pub(crate) folder: PathBuf,
    /// The time of the last change, in milliseconds since 1970.
    pub(crate) at: u64,
    /// The run that it works on.
    pub(crate) run: Option<String>,
    /// True from the click that starts a run, although the plan is still checked once more.
    #[serde(default)]
    pub(crate) is_agreed: bool,
    pub(crate) notices: Vec<String>,
    pub(crate) question: Option<Question>,
    pub(crate) plan: Option<Steps>,
    /// The results of `ready`, as its `--json` has them.
    pub(crate) checks: Vec<serde_json::Value>,
    pub(crate) end: Option<End>,
}

/// The result of a task.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct End {
    pub(crate) is_good: bool,
    pub(crate) text: String,
    pub(crate) hints: Vec<String>,
}

/// A question that a task waits for.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Question {
    /// Tells it from earlier questions, which another window may still show.
    pub(crate) number: u64,
    pub(crate) text: String,
    pub(crate) details: Vec<String>,
    pub(crate) field: Field,
    /// The text of the button that agrees.
    pub(crate) yes: String,
}

/// The way to answer a question.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub(crate) enum Field {
    /// The button is enough.
    Button,
    /// Only this word counts as a yes.
    Typed {
        word: String,
    },
    /// One of these values, each with its description.
    Choice {
        choices: Vec<(String, String)>,
    },
    /// A button for each entry, with its name and a remark. The answer is its number.
    Menu {
        entries: Vec<(String, String)>,
    },
    Text,
    Secret,
}

/// A line in the pipe.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Message {
    /// Answers a question. `None` declines it.
    Answer {
        number: u64,
        text: Option<String>,
    },
    Cancel,
}

/// A task as a server sees it.
pub(crate) struct Task {
    pub(crate) id: String,
    pub(crate) state: TaskState,
    /// True if its process is still at work.
    pub(crate) is_live: bool,
    folder: PathBuf,
}

fn root() -> Result<PathBuf, ControllerError> {
    Ok(dirs::state()?.join("tasks"))
}

fn open_pipe(folder: &std::path::Path) -> Option<File> {
    let flags = OFlags::WRONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
    rustix::fs::open(folder.join(PIPE), flags, Mode::empty()).ok().map(File::from)
}

impl Task {
    /// Starts a task in a folder of runbooks, and returns it once it has something to show.
    pub(crate) fn start(runbooks: &std::path::Path, job: &Job) -> Result<Self, ControllerError> {
        static STARTING: std::sync::Mutex<()> = std::sync::Mutex::new(());
        let _one_at_a_time = STARTING.lock();
        let (live, ended): (Vec<Self>, Vec<Self>) = Self::all()?.into_iter().partition(|task| task.is_live);
        if live.len() >= MAX_TASKS {
            return Err(ControllerError::refused(format!("{MAX_TASKS} tasks are open already."))
                .hint("The first page lists them. Answer or cancel one."));
        }
        for old in ended.iter().filter(|task| clock::now_ms().saturating_sub(task.state.at) > KEPT_MS) {
            let _ = std::fs::remove_dir_all(&old.folder);
        }

        let id = random::<8>();
        let folder = root()?.join(&id);
        let failed = |error: std::io::Error| ControllerError::internal(format!("{}: {error}", folder.display()));
        std::fs::DirBuilder::new().recursive(true).mode(0o700).create(&folder).map_err(failed)?;
        let log = File::create(folder.join("log")).map_err(failed)?;
        // This path still works after the program's file was replaced.
        let mut command = Command::new("/proc/self/exe");
        command.arg0("runbook").arg(COMMAND).arg(&folder).current_dir(runbooks);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(log).spawn().map_err(failed)?;
        let job = serde_json::to_vec(job).map_err(ControllerError::internal)?;
        child.stdin.take().map_or(Ok(()), |mut stdin| stdin.write_all(&job)).map_err(failed)?;
        loop {
            let has_ended = child.try_wait().map_err(failed)?.is_some();
            if let Some(task) = Self::open(&id) {
                std::thread::spawn(move || child.wait());
                return Ok(task);
            }
            if has_ended {
                return Err(ControllerError::internal(format!("The task didn't start; see {}/log.", folder.display())));
            }
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    /// Reads a task. The id may be any text.
    pub(crate) fn open(id: &str) -> Option<Self> {
        let folder = root().ok().filter(|_| id.chars().all(|c| c.is_ascii_hexdigit()))?.join(id);
        // The pipe is tried first: the state of a process that has ended is then its last one.
        let has_reader = open_pipe(&folder).is_some();
        let state: TaskState = serde_json::from_slice(&runbook_files::read_data(folder.join(STATE)).ok()?).ok()?;
        Some(Self { id: id.to_owned(), is_live: has_reader && state.end.is_none(), state, folder })
    }

    /// Returns the tasks of all folders, the newest first.
    pub(crate) fn all() -> Result<Vec<Self>, ControllerError> {
        let entries = std::fs::read_dir(root()?).into_iter().flatten().flatten();
        let mut all = Vec::from_iter(entries.filter_map(|entry| Self::open(entry.file_name().to_str()?)));
        all.sort_by_key(|task| std::cmp::Reverse(task.state.at));
        Ok(all)
    }

    /// Sends a message to the task's process.
    pub(crate) fn send(&self, message: &Message) -> Result<(), ControllerError> {
        let line = serde_json::to_string(message).map_err(ControllerError::internal)? + "\n";
        if line.len() > MAX_MESSAGE {
            return Err(ControllerError::refused("The answer is too long: it may have about 4,000 bytes."));
        }
        let sent = open_pipe(&self.folder).and_then(|mut pipe| pipe.write_all(line.as_bytes()).ok());
        sent.ok_or_else(|| ControllerError::refused("The task has ended meanwhile; nothing was done."))
    }
}

/// Waits until no run that a page has started for this folder is going on. Other tasks are cancelled. `say` is told of
/// each run once.
pub async fn wait_for_runs(folder: &std::path::Path, say: fn(&str)) -> Result<(), ControllerError> {
    let (folder, mut told) = (folder.canonicalize().map_err(ControllerError::usage)?, Vec::new());
    loop {
        let live = Vec::from_iter(Task::all()?.into_iter().filter(|task| task.is_live && task.state.folder == folder));
        if live.is_empty() {
            return Ok(());
        }
        for task in live {
            match &task.state.run {
                None if task.state.is_agreed && task.state.question.is_none() => {}
                None => drop(task.send(&Message::Cancel)),
                Some(run) if told.contains(run) => {}
                Some(run) => {
                    say(run);
                    told.push(run.clone());
                }
            }
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
}

//! Turns commands and scripts into the items that a helper shell runs.
//!
//! By shell convention, the exit codes 129 to 159 mean that a command was killed by signal 1 to 31. A program that
//! exits with such a code by itself looks the same.

use std::sync::Arc;
use std::time::Duration;

use runbook_model::call::{CallError, Command, Exit, Input};
use runbook_traits::backend::{CallContext, Progress, Secrets};

use crate::protocol::frame::OutputLimit;
use crate::protocol::mark_spec::{self, MarkSpec};
use crate::protocol::prepare::{PreparedCommand, Stdin, literal_bytes, prepare, uses_system_locale};
use crate::protocol::quote::describe;
use crate::protocol::worker::{block, fields};

/// The number of bytes that fit into every pipe at once.
const PIPE: usize = 4 << 10;
/// The limit in bytes for each output stream of a command. A read that exceeds it is stopped. A write must not be run
/// twice, so it continues, and the middle of its output is left out.
pub(crate) const OUTPUT_LIMIT: u64 = 64 << 20;
/// The limit in bytes for each output stream of a command whose output isn't needed in full. Beyond it, the middle is
/// left out.
pub(crate) const BRIEF_LIMIT: u64 = 1 << 20;

const SIGNALS: [&str; 31] = [
    "HUP", "INT", "QUIT", "ILL", "TRAP", "ABRT", "BUS", "FPE", "KILL", "USR1", "SEGV", "USR2", "PIPE", "ALRM", "TERM",
    "STKFLT", "CHLD", "CONT", "STOP", "TSTP", "TTIN", "TTOU", "URG", "XCPU", "XFSZ", "VTALRM", "PROF", "WINCH", "IO",
    "PWR", "SYS",
];

/// Converts a shell's `$?` into an exit code or a signal.
pub(crate) fn exit(status: i32) -> Exit {
    let signal = usize::try_from(status - 129).ok().and_then(|n| SIGNALS.get(n));
    signal.map_or(Exit::Code(status), |name| Exit::Signal((*name).to_owned()))
}

/// A command, pipeline or script that a helper shell runs.
pub(crate) struct JobItem {
    /// A description for messages.
    pub(crate) what: String,
    pub(crate) body: ItemBody,
    pub(crate) timeout: Option<Duration>,
    /// Receives each line of output as it arrives.
    pub(crate) follow: Option<Arc<dyn Progress>>,
    /// The limit for each output stream.
    pub(crate) output_limit: OutputLimit,
    /// The marks to write on the machine, if the item is a write.
    pub(crate) marked: Option<MarkSpec>,
    /// True if the output is a secret, which must not appear in any message.
    pub(crate) is_secret: bool,
}

pub(crate) enum ItemBody {
    /// One command, or several that are joined by pipes.
    Commands(Vec<PreparedCommand>),
    /// A shell script of this crate. The arguments become `$1`, `$2` and so on.
    Script {
        text: &'static str,
        arguments: Vec<Vec<u8>>,
        stdin: Stdin,
        needs: &'static [Library],
        /// The name of the worker operation that does the same.
        operation: Option<&'static str>,
    },
}

/// Shell functions that several scripts share. A shell defines them on first use, so their text is only sent once.
pub(crate) type Library = &'static str;

impl JobItem {
    /// Creates an item that runs a shell script of this crate.
    pub(crate) fn script(what: impl Into<String>, text: &'static str, arguments: Vec<Vec<u8>>) -> Self {
        let body = ItemBody::Script { text, arguments, stdin: Stdin::Null, needs: &[], operation: None };
        Self {
            what: what.into(),
            body,
            timeout: None,
            follow: None,
            output_limit: OutputLimit::Stop(OUTPUT_LIMIT),
            marked: None,
            is_secret: false,
        }
    }

    /// Declares the libraries that the script uses.
    pub(crate) fn with_libraries(mut self, libraries: &'static [Library]) -> Self {
        if let ItemBody::Script { needs, .. } = &mut self.body {
            *needs = libraries;
        }
        self
    }

    /// Names the worker operation that can replace the script. It takes the same arguments and gives the same answers.
    pub(crate) fn or_worker_operation(mut self, name: &'static str) -> Self {
        if let ItemBody::Script { operation, .. } = &mut self.body {
            *operation = Some(name);
        }
        self
    }

    /// Encodes the item as a request to the worker. `None` if the item needs a shell.
    pub(crate) fn operation(&self, nonce: &str) -> Option<Vec<u8>> {
        match &self.body {
            ItemBody::Script { operation: Some(operation), arguments, .. } => {
                let first = [nonce.as_bytes(), operation.as_bytes()];
                Some(block('F', &fields(first.into_iter().chain(arguments.iter().map(Vec::as_slice)))))
            }
            ItemBody::Script { .. } => None,
            ItemBody::Commands(commands) => match commands.as_slice() {
                [command] => self.encode_command(command, nonce),
                _ => None,
            },
        }
    }

    /// True if the worker needs the second part of its source, the code for writes, to run this item.
    pub(crate) fn needs_write_code(&self) -> bool {
        let is_known = |operation: &str| matches!(operation, "who" | "ask" | "look");
        matches!(&self.body, ItemBody::Script { operation: Some(operation), .. } if !is_known(operation))
    }

    /// Encodes a command for the worker to start. `None` if it needs temporary files, or more input than fits into a
    /// pipe.
    fn encode_command(&self, command: &PreparedCommand, nonce: &str) -> Option<Vec<u8>> {
        let input = match &command.stdin {
            Stdin::Null => [].as_slice(),
            Stdin::Inline(text) if text.len() <= PIPE => text,
            Stdin::Inline(_) | Stdin::Feed | Stdin::Part(_) => return None,
        };

        let env: Option<Vec<Vec<u8>>> = command
            .env
            .iter()
            .map(|(name, value)| Some([name.as_bytes(), b"=", &literal_bytes(value)?].concat()))
            .collect();

        let (env, argv) = (env?, command.argv.iter().map(literal_bytes).collect::<Option<Vec<_>>>()?);
        let marks = self.marked.as_ref().map(|marked| {
            let keep = marked.saved_bytes().map(|bytes| bytes.to_string()).unwrap_or_default();
            [marked.path(), marked.boot_id().to_owned(), marked.session.to_string(), keep]
        });
        let marks = marks.unwrap_or_default();
        let natural = if uses_system_locale(&command.env) { "1" } else { "" };
        let (count, cwd) = (env.len().to_string(), command.cwd.as_deref().unwrap_or_default());
        let first = [nonce].into_iter().chain(marks.iter().map(String::as_str)).chain([cwd]).map(str::as_bytes);
        let flush = self.marked.as_ref().map(|marked| marked.flush.for_worker()).unwrap_or_default();
        let then = [&flush, input, natural.as_bytes(), count.as_bytes()];
        let words = env.iter().chain(&argv).map(Vec::as_slice);
        Some(block('C', &fields(first.chain(then).chain(words))))
    }

    /// Makes the script read this many bytes of the shell's own standard input.
    pub(crate) fn with_input(mut self, bytes: u64) -> Self {
        if let ItemBody::Script { stdin, .. } = &mut self.body {
            *stdin = Stdin::Part(bytes);
        }
        self
    }

    /// Returns the standard input of the script or of the first command.
    pub(crate) fn stdin(&self) -> Option<&Stdin> {
        match &self.body {
            ItemBody::Commands(commands) => commands.first().map(|command| &command.stdin),
            ItemBody::Script { stdin, .. } => Some(stdin),
        }
    }

    /// Returns the libraries that the shell must define before it runs the item.
    pub(crate) fn needs(&self) -> &'static [Library] {
        match &self.body {
            ItemBody::Commands(_) if self.marked.is_some() => mark_spec::LIBRARIES,
            ItemBody::Commands(_) => &[],
            ItemBody::Script { needs, .. } => needs,
        }
    }

    /// Creates an item for one command or a pipeline. If `fed` is set, the first command reads the shell's own standard
    /// input.
    pub(crate) fn commands(commands: &[Command], ctx: &CallContext, fed: bool) -> Result<Self, CallError> {
        let secrets: &Secrets = &ctx.secrets;
        let what = commands.iter().map(|c| describe(c.shown())).collect::<Vec<_>>().join(" | ");
        if commands.is_empty() {
            return Err(CallError::Invalid("a pipeline of no commands".to_owned()));
        }

        let mut prepared = Vec::new();
        for (place, command) in commands.iter().enumerate() {
            if place > 0 && command.stdin != Input::None {
                return Err(CallError::Invalid(format!("{what}: only the first command of a pipeline has a stdin")));
            }
            let mut one = prepare(command, secrets).map_err(|why| prefix(&what, why))?;
            if fed && place == 0 {
                one.stdin = Stdin::Feed;
            }
            prepared.push(one);
        }

        let timeout = commands.iter().filter_map(|c| c.timeout_ms).min();
        Ok(Self {
            what,
            body: ItemBody::Commands(prepared),
            timeout: timeout.map(|ms| Duration::from_millis(ms.into())),
            follow: commands.iter().any(|c| c.follow).then(|| ctx.progress.clone()),
            output_limit: output_limit(commands, false),
            marked: None,
            is_secret: commands.iter().any(|command| command.secret_output.is_some()),
        })
    }
}

/// Returns the output limit for a pipeline of these commands.
pub(crate) fn output_limit(commands: &[Command], is_change: bool) -> OutputLimit {
    if commands.iter().all(|command| command.brief.0) {
        OutputLimit::Truncate(BRIEF_LIMIT)
    } else if is_change {
        OutputLimit::Truncate(OUTPUT_LIMIT)
    } else {
        OutputLimit::Stop(OUTPUT_LIMIT)
    }
}

fn prefix(what: &str, error: CallError) -> CallError {
    match error {
        CallError::Invalid(text) => CallError::Invalid(format!("{what}: {text}")),
        CallError::Denied(text) => CallError::Denied(format!("{what}: {text}")),
        other => other,
    }
}

//! Opens helper shells: as the login user, or as root by sudo, doas or su.

use std::sync::{Arc, LazyLock, OnceLock};
use std::time::{Duration, Instant};

use runbook_model::call::CallError;

use crate::quote::{nonce, tail};
use crate::shell::{Shell, pieces};
use crate::transport::{Output, Process, Transport};

/// How commands that need root get it on a machine.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Become {
    /// Not at all: they run as the login user.
    #[default]
    None,
    /// By sudo.
    Sudo {
        /// Name of the secret that holds the password; none where sudo asks for none.
        password: Option<String>,
    },
    /// By doas, which must ask for no password: it reads one from a terminal only.
    Doas,
    /// By su.
    Su {
        /// Name of the secret that holds root's password; none where su asks for none.
        password: Option<String>,
    },
}

impl Become {
    /// Name of the secret that holds the password.
    pub(crate) fn password(&self) -> Option<&String> {
        match self {
            Self::Sudo { password } | Self::Su { password } => password.as_ref(),
            Self::None | Self::Doas => None,
        }
    }
}

/// A shell that does not answer by then never will.
const OPEN_LIMIT: Duration = Duration::from_secs(30);
/// Bytes of login noise that are looked through.
const NOISE: usize = 64 << 10;

/// Sets a helper shell up, before its first commands and in the same text: no files are read into it, messages are in English,
/// the tools of administration are found.
///
/// `rb_locale` gives a command the locale of the system back, which is kept in `RB_L` where LC_ALL had it.
///
/// `rb_exec` becomes a program in a session of its own, whatever the command's own PATH says. `rb_pid` finds the number of the
/// process that it is called in: as the name that /proc/self has there, since a shell reads files byte by byte.
pub(crate) const SET_UP: &str = include_str!("sh/become-set-up.sh");

/// What a shell says of itself after its set-up: its process, the boot id in the file `$1`, and whether it can give commands a session.
pub(crate) const WHO: &str = r#"RB_X=
{ read -r RB_X RB_S <"$1"; } 2>/dev/null
printf '%s %s %s\n' "$$" "${RB_X:--}" "$RB_SETSID$RB_PERL""#;

/// What is needed to open a helper shell on one connection.
#[derive(Clone)]
pub(crate) struct Opener {
    /// Where.
    pub(crate) transport: Arc<dyn Transport>,
    /// Its name, for messages.
    pub(crate) machine: String,
    /// As root; else as the login user.
    pub(crate) root: bool,
    /// How root is got.
    pub(crate) by: Become,
    /// For sudo and su.
    pub(crate) password: Option<String>,
    /// Whether perl may serve, where it is there.
    pub(crate) perl: bool,
    /// Where the machine shows its boot id.
    pub(crate) boot_id_file: String,
    /// The boot id, once a shell has said it; empty where there is none.
    pub(crate) boot_id: Arc<OnceLock<String>>,
}

/// What a helper is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A shell alone.
    Sh,
    /// The worker of `worker.pl`, with a shell behind it.
    Perl,
}

/// The text of the worker.
#[derive(Default)]
pub(crate) struct Worker {
    /// What it reads first.
    first: String,
    /// What it is told before its first change: where nothing is to be changed, nobody has to read it.
    pub(crate) changes: String,
}

/// Without what is for people, and what only finds mistakes.
pub(crate) static WORKER: LazyLock<Worker> = LazyLock::new(|| {
    let parts = [include_str!("worker.pl"), include_str!("worker/command.pl"), "__END__"];
    let (mut worker, mut is_for_changes) = (Worker::default(), false);
    for line in parts.into_iter().flat_map(str::lines).map(str::trim_start) {
        match line {
            "# Only changes need this:" => is_for_changes = true,
            "# All need this:" => is_for_changes = false,
            _ if line.is_empty() || line.starts_with('#') || line == "use strict;" => {}
            _ => {
                let text = if is_for_changes { &mut worker.changes } else { &mut worker.first };
                text.extend([line, "\n"]);
            }
        }
    }
    worker
});

/// The greetings by which a helper says what it is.
struct Hello {
    perl: String,
    sh: String,
}

impl Hello {
    fn new() -> Self {
        Self { perl: nonce(), sh: nonce() }
    }

    /// Becomes a helper. In every shell's words, and without a quote.
    fn command(&self, perl: bool) -> String {
        let Self { perl: greeting, sh } = self;
        let worker = format!("if command -v perl >/dev/null 2>&1; then echo {greeting}; exec perl -; fi; ");
        format!("{}echo {sh}; exec env -u ENV sh", if perl { &worker } else { "" })
    }

    fn heard(&self, heard: &Heard) -> Option<Kind> {
        [(Kind::Perl, &self.perl), (Kind::Sh, &self.sh)]
            .into_iter()
            .find_map(|(kind, greeting)| heard.has(0, greeting).then_some(kind))
    }
}

impl Opener {
    /// Opens a shell. It is set up together with its first commands.
    pub(crate) async fn open(&self, deadline: Instant) -> Result<Shell, CallError> {
        let deadline = deadline.min(Instant::now() + OPEN_LIMIT);
        let opening = async {
            let (process, kind) = if self.root { self.start_root().await? } else { self.start_login().await? };
            if kind == Kind::Perl {
                for piece in pieces(WORKER.first.as_bytes()) {
                    process.stdin.send(piece).await.map_err(|_| self.lost())?;
                }
            }
            Ok(Shell::new(self.clone(), process, kind))
        };
        tokio::time::timeout_at(deadline.into(), opening).await.unwrap_or_else(|_| {
            Err(CallError::TimedOut(format!(
                "{} gave no {}shell in time",
                self.machine,
                if self.root { "root " } else { "" }
            )))
        })
    }

    async fn start_login(&self) -> Result<(Process, Kind), CallError> {
        let hello = Hello::new();
        let mut process = self.transport.start(&format!("exec sh -c \"{}\"", hello.command(self.perl))).await?;
        let mut heard = Heard::default();
        loop {
            if let Some(kind) = hello.heard(&heard) {
                return Ok((process, kind));
            }
            if let Some(ended) = heard.listen(&mut process).await {
                return Err(CallError::Unreachable(format!("no shell on {}: {ended}", self.machine)));
            }
        }
    }

    /// The password is sent only when it is asked for: by a text that only sudo can have said, or after one behind which only su speaks.
    /// It is consumed before the root shell starts.
    async fn start_root(&self) -> Result<(Process, Kind), CallError> {
        let (hello, prompt) = (Hello::new(), nonce());
        let shell = hello.command(self.perl);
        let (program, elevated) = match &self.by {
            Become::Doas => ("doas", format!("exec doas -n sh -c \"{shell}\"")),
            Become::Su { .. } => ("su", format!("echo {prompt}; echo {prompt} >&2; exec su root -c \"{shell}\"")),
            Become::None | Become::Sudo { .. } => ("sudo", format!("exec sudo -H -S -p {prompt} -- sh -c \"{shell}\"")),
        };
        let line = format!("exec sh -c 'if [ \"$(id -u)\" = 0 ]; then {shell}; fi; {elevated}'");
        let mut process = self.transport.start(&line).await?;
        let mut heard = Heard::default();
        let mut answered = false;
        loop {
            if let Some(kind) = hello.heard(&heard) {
                return Ok((process, kind));
            }
            let asked = match program {
                "su" => heard.question_after(&prompt),
                _ => heard.has(1, &prompt),
            };
            if asked {
                heard.forget();
                process.stdin.send(self.answer(program, answered)?).await.map_err(|_| self.lost())?;
                answered = true;
            }
            if let Some(ended) = heard.listen(&mut process).await {
                let machine = &self.machine;
                let cure = match program {
                    "su" if answered => {
                        format!("check the secret that hosts.{machine}.become names: it is root's password")
                    }
                    "su" => "root needs a password there, and the login user the right to use su".to_owned(),
                    "doas" => "it has to work without a password, since doas takes one from a terminal only: \
                               `permit nopass USER as root` in doas.conf"
                        .to_owned(),
                    _ => "the login user needs the right to run `sh` by sudo".to_owned(),
                };
                return Err(CallError::Failed(format!("{program} on {machine} did not give root: {ended}; {cure}")));
            }
        }
    }

    fn answer(&self, program: &str, answered: bool) -> Result<Vec<u8>, CallError> {
        let machine = &self.machine;
        match &self.password {
            Some(password) if !answered && !password.contains(['\n', '\0']) => Ok(format!("{password}\n").into_bytes()),
            Some(_) => Err(CallError::Failed(format!(
                "{program} on {machine} refused the password; check the secret that hosts.{machine}.become names"
            ))),
            None => {
                let or = if program == "sudo" { ", or allow the login user NOPASSWD in sudoers" } else { "" };
                Err(CallError::Failed(format!(
                    "{program} on {machine} asks for a password; give it in hosts.{machine}: become = {{ method = {program:?}, \
                     password = \"{{{{ inputs.X }}}}\" }} with a secret input X{or}"
                )))
            }
        }
    }

    fn lost(&self) -> CallError {
        CallError::Unreachable(format!("the connection to {} was lost while a shell was opened", self.machine))
    }
}

/// What was heard of a process that is being started.
#[derive(Default)]
struct Heard {
    streams: [Vec<u8>; 2],
}

impl Heard {
    fn has(&self, which: usize, text: &str) -> bool {
        memchr::memmem::find(&self.streams[which], text.as_bytes()).is_some()
    }

    /// Whether something asks after this text: a line that is not ended but by a colon, in whatever language.
    fn question_after(&self, text: &str) -> bool {
        self.streams.iter().any(|stream| {
            let stream = String::from_utf8_lossy(stream);
            let after = stream.split_once(text).map(|(_, after)| after.trim_end_matches(' '));
            after.is_some_and(|after| after.ends_with([':', '\u{ff1a}']))
        })
    }

    /// What was answered is not looked at again.
    fn forget(&mut self) {
        self.streams[1].clear();
        if let Some(line) = self.streams[0].iter().rposition(|byte| *byte == b'\n') {
            self.streams[0].truncate(line + 1);
        }
    }

    /// Waits for more. Where the process ended: how, in words.
    async fn listen(&mut self, process: &mut Process) -> Option<String> {
        let (which, bytes) = match process.output.recv().await {
            Some(Output::Stdout(bytes)) => (0, bytes),
            Some(Output::Stderr(bytes)) => (1, bytes),
            Some(Output::Exit(exit)) => {
                let said = tail(&self.streams[1]);
                let said = if said.is_empty() { tail(&self.streams[0]) } else { said };
                return Some(if said.is_empty() { exit.to_string() } else { said });
            }
            None => return Some("the connection was lost".to_owned()),
        };
        let stream = &mut self.streams[which];
        stream.extend_from_slice(&bytes);
        let surplus = stream.len().saturating_sub(NOISE);
        stream.drain(..surplus);
        None
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::process::{Command, Stdio};

    use super::*;
    use crate::command::block;

    /// One question about a file, as `files/ask.rs` writes it.
    fn question(path: &str, parent: &str, name: &str) -> Vec<u8> {
        let fields = ["nonce", "ask", "prior", path, parent, name, path, "", "0", "", ""];
        let fields =
            fields.iter().flat_map(|field| [&(field.len() as u32).to_be_bytes()[..], field.as_bytes()].concat());
        block('F', &fields.collect::<Vec<u8>>())
    }

    #[test]
    fn files_are_read_whole_where_more_was_told_already() {
        let folder = tempfile::tempdir().expect("a folder");
        // A perl that comes alone, as in small images.
        let module = folder.path().join("Digest");
        std::fs::create_dir(&module).expect("a folder");
        std::fs::write(module.join("SHA.pm"), "die;").expect("it can be written to");
        let file = folder.path().join("file");
        std::fs::write(&file, "abc").expect("it can be written to");
        let parent = folder.path().to_str().expect("a plain path");
        let one = question(file.to_str().expect("a plain path"), parent, "file");
        let mut worker = Command::new("perl")
            .arg("-")
            .env("PERL5LIB", folder.path())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("there is a perl");
        let all = [WORKER.first.as_bytes(), &one.repeat(3)].concat();
        worker.stdin.take().expect("a pipe").write_all(&all).expect("it listens");
        let mut said = Vec::new();
        worker.stdout.take().expect("a pipe").read_to_end(&mut said).expect("it answers");
        worker.wait().expect("it ends");
        let said = String::from_utf8_lossy(&said);
        let right = said.matches("ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad").count();
        assert_eq!(right, 3, "{said}");
    }
}

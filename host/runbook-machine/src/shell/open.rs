//! Opens helper shells, either as the login user or as root through sudo, doas or su.

use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use runbook_model::call::{CallError, Exit};
use tokio::sync::{Mutex, MutexGuard};

use super::mounts::MountCache;
use crate::connector::Become;
use crate::protocol::quote::{nonce, tail};
use crate::protocol::worker::WORKER;
use crate::shell::typed_password::TypedPassword;
use crate::shell::{Shell, chunks};
use crate::transport::{Output, Process, Transport};

/// The time limit for each stage of opening a shell. It doesn't run while the user is asked for a password.
const OPEN_LIMIT: Duration = Duration::from_secs(30);
/// The number of bytes of login output, such as banners, that are kept while searching for the greeting.
const MAX_NOISE: usize = 64 << 10;

/// Sets up a helper shell, in the same text as its first commands. Afterwards the shell reads no startup files, prints
/// English messages, and has the administration tools in its PATH.
///
/// `rb_locale` restores the system's locale for one command. The original LC_ALL is saved in `RB_L`.
///
/// `rb_exec` executes a program in a new process session, regardless of the command's own PATH. `rb_pid` finds the pid
/// of the calling subshell. It resolves /proc/self rather than reading a file, because a shell reads files byte by
/// byte.
pub(crate) const SET_UP: &str = include_str!("../sh/shell-set-up.sh");

/// Makes a new shell print its pid, the boot id from the file `$1`, and the tool with which it can start commands in a
/// new process session. A line for each mount follows, with its source, place and type.
pub(crate) const IDENTIFY: &str = r#"RB_X=
{ read -r RB_X RB_S <"$1"; } 2>/dev/null
printf '%s %s %s\n' "$$" "${RB_X:--}" "$RB_SETSID$RB_PERL"
cut -d ' ' -f 1-3 /proc/mounts 2>/dev/null || cat /proc/mounts 2>/dev/null || :"#;

/// Everything that is needed to open a helper shell on one connection.
#[derive(Clone)]
pub(crate) struct ShellOpener {
    /// The connection to the machine.
    pub(crate) transport: Arc<dyn Transport>,
    /// The name of the machine, for messages.
    pub(crate) machine: String,
    /// True for a root shell, false for a shell of the login user.
    pub(crate) root: bool,
    /// The way to become root.
    pub(crate) become_method: Become,
    /// The inventory's password for sudo or su.
    pub(crate) password: Option<String>,
    /// How the last try of that password has ended.
    pub(crate) last_try: Arc<Mutex<Option<PasswordTry>>>,
    /// A refused password is only tried again in a later round.
    pub(crate) login_round: u64,
    /// The password that is used if the inventory has none.
    pub(crate) typed_password: Arc<Mutex<TypedPassword>>,
    /// True if the perl worker may be used on a machine that has perl.
    pub(crate) perl: bool,
    /// The file in which the machine shows its boot id.
    pub(crate) boot_id_file: String,
    /// The boot id, set by the first shell that reports it. It is empty if the machine has none.
    pub(crate) boot_id: Arc<OnceLock<String>>,
    /// The mount points, which that shell reports too.
    pub(crate) mounts: Arc<MountCache>,
}

/// The result of trying the inventory's password.
pub(crate) enum PasswordTry {
    Accepted,
    Refused { password: Option<String>, login_round: u64, error: CallError },
}

/// The program that serves as a helper shell.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum HelperKind {
    /// A plain `sh`.
    Sh,
    /// The perl worker, which passes shell text on to an `sh` of its own.
    Perl,
}

/// The random strings that a starting helper prints to say whether it is perl or `sh`.
struct Greetings {
    perl: String,
    sh: String,
}

impl Greetings {
    fn new() -> Self {
        Self { perl: nonce(), sh: nonce() }
    }

    /// Returns the command that starts a helper. It works in every shell and contains no quotes.
    fn command(&self, perl: bool) -> String {
        let Self { perl: greeting, sh } = self;
        let worker = format!("if command -v perl >/dev/null 2>&1; then echo {greeting}; exec perl -; fi; ");
        format!("{}echo {sh}; exec env -u ENV sh", if perl { &worker } else { "" })
    }

    fn helper_kind(&self, output: &StartupOutput) -> Option<HelperKind> {
        [(HelperKind::Perl, &self.perl), (HelperKind::Sh, &self.sh)]
            .into_iter()
            .find_map(|(kind, greeting)| output.has(0, greeting).then_some(kind))
    }
}

impl ShellOpener {
    /// Opens a shell. The shell is set up later, together with its first job.
    pub(crate) async fn open(&self, deadline: Instant) -> Result<Shell, CallError> {
        let opening = async {
            let (process, kind) = if self.root {
                self.start_root_unless_refused().await?
            } else {
                self.limited(self.start_login()).await??
            };
            if kind == HelperKind::Perl {
                for piece in chunks(WORKER.first.as_bytes()) {
                    self.limited(process.stdin.send(piece)).await?.map_err(|_| self.lost())?;
                }
            }
            Ok(Shell::new(self.clone(), process, kind))
        };
        self.until(deadline, opening).await?
    }

    async fn limited<T>(&self, stage: impl Future<Output = T>) -> Result<T, CallError> {
        self.until(Instant::now() + OPEN_LIMIT, stage).await
    }

    async fn until<T>(&self, deadline: Instant, stage: impl Future<Output = T>) -> Result<T, CallError> {
        tokio::time::timeout_at(deadline.into(), stage).await.map_err(|_| {
            let root = if self.root { "root " } else { "" };
            CallError::TimedOut(format!("{} gave no {root}shell in time", self.machine))
        })
    }

    async fn start_login(&self) -> Result<(Process, HelperKind), CallError> {
        let greetings = Greetings::new();
        let mut process = self.transport.start(&format!("exec sh -c \"{}\"", greetings.command(self.perl))).await?;
        let mut output = StartupOutput::default();
        loop {
            if let Some(kind) = greetings.helper_kind(&output) {
                return Ok((process, kind));
            }
            if let Some(ended) = output.receive(&mut process).await {
                return Err(CallError::Unreachable(format!("no shell on {}: {ended}", self.machine)));
            }
        }
    }

    /// Tries a wrong password only once, since PAM may lock the account.
    async fn start_root_unless_refused(&self) -> Result<(Process, HelperKind), CallError> {
        let last_try = self.password.is_some().then_some(self.last_try.lock().await);
        let last_try = last_try.filter(|it| !matches!(**it, Some(PasswordTry::Accepted)));
        if let Some(Some(PasswordTry::Refused { password, login_round, error })) = last_try.as_deref()
            && *password == self.password
            && self.login_round <= *login_round
        {
            return Err(error.clone());
        }
        let result = self.start_root().await;
        match (last_try, &result) {
            (Some(mut last), Ok(_)) => *last = Some(PasswordTry::Accepted),
            (Some(mut last), Err(error @ CallError::Failed(_))) => {
                *last = Some(PasswordTry::Refused {
                    password: self.password.clone(),
                    login_round: self.login_round,
                    error: error.clone(),
                });
            }
            _ => {}
        }
        result
    }

    /// Starts a root shell. The password is only sent on request: after a random prompt that only sudo can have
    /// printed, or after a random marker that only su's output can follow. sudo or su consumes the password before the
    /// root shell starts.
    async fn start_root(&self) -> Result<(Process, HelperKind), CallError> {
        let (greetings, prompt) = (Greetings::new(), nonce());
        let shell = greetings.command(self.perl);
        let (program, elevated) = match &self.become_method {
            Become::Doas => ("doas", format!("exec doas -n sh -c \"{shell}\"")),
            Become::Su { .. } => ("su", format!("echo {prompt}; echo {prompt} >&2; exec su root -c \"{shell}\"")),
            Become::None | Become::Sudo { .. } => ("sudo", format!("exec sudo -H -S -p {prompt} -- sh -c \"{shell}\"")),
        };

        let line = format!("exec sh -c 'if [ \"$(id -u)\" = 0 ]; then {shell}; fi; {elevated}'");
        let mut limit = Instant::now() + OPEN_LIMIT;
        let mut process = self.until(limit, self.transport.start(&line)).await??;
        let mut output = StartupOutput::default();
        let mut answered = false;
        let mut typed: Option<MutexGuard<'_, TypedPassword>> = None;

        loop {
            if let Some(kind) = greetings.helper_kind(&output) {
                if let Some(typed) = &mut typed {
                    typed.accept();
                }
                return Ok((process, kind));
            }
            let is_prompted = match program {
                "su" => output.has_prompt_after(&prompt),
                _ => output.has(1, &prompt),
            };
            if is_prompted {
                output.forget();
                if self.password.is_none() && typed.is_none() {
                    typed = Some(self.typed_password.lock().await);
                }
                let answer = self.answer(program, answered, typed.as_deref_mut()).await?;
                limit = Instant::now() + OPEN_LIMIT;
                self.until(limit, process.stdin.send(answer)).await?.map_err(|_| self.lost())?;
                answered = true;
            }

            let Some(ended) = self.until(limit, output.receive(&mut process)).await? else { continue };
            let failure = match output.lacks_program && program != "su" {
                true => self.no_program(program),
                false => self.no_root(program, &ended, answered),
            };
            match typed.as_mut().filter(|_| !self.transport.is_closed()) {
                // sudo asks again after a wrong password, but su ends.
                Some(typed) if program == "su" && typed.has_tries_left() => typed.reject(),
                Some(typed) => {
                    typed.give_up(failure.clone());
                    return Err(failure);
                }
                None => return Err(failure),
            }
            process = self.until(limit, self.transport.start(&line)).await??;
            (output, answered) = (StartupOutput::default(), false);
        }
    }

    /// Returns the line that answers a prompt. `answered` is true if the program has refused an earlier answer.
    async fn answer(
        &self,
        program: &str,
        answered: bool,
        typed: Option<&mut TypedPassword>,
    ) -> Result<Vec<u8>, CallError> {
        let machine = &self.machine;
        let password = match (&self.password, typed) {
            (Some(password), _) if !answered && !password.contains(['\n', '\0']) => Some(password.clone()),
            (Some(_), _) => {
                return Err(CallError::Failed(format!(
                    "{program} on {machine} refused the password; check the secret that hosts.{machine}.become names"
                )));
            }
            (None, Some(typed)) => {
                if answered {
                    typed.reject();
                }
                typed.get(machine, program).await?
            }
            (None, None) => None,
        };

        password.map(|password| format!("{password}\n").into_bytes()).ok_or_else(|| {
            let or = if program == "sudo" { ", or allow the login user NOPASSWD in sudoers" } else { "" };
            CallError::Failed(format!(
                "{program} on {machine} asks for a password; give it in hosts.{machine}: become = {{ method = \
                 {program:?}, password = \"{{{{ inputs.X }}}}\" }} with a secret input X{or}"
            ))
        })
    }

    fn no_program(&self, program: &str) -> CallError {
        let machine = &self.machine;
        CallError::Failed(format!(
            "{machine} has no {program}: in hosts.{machine}, set `become = \"su\"`, which asks for root's password"
        ))
    }

    /// Builds the error for a program that ended without starting the root shell.
    fn no_root(&self, program: &str, ended: &str, answered: bool) -> CallError {
        let machine = &self.machine;
        let is_typed = answered && self.password.is_none();
        let advice = match program {
            "su" if is_typed => "su wants root's password".to_owned(),
            "su" if answered => format!("check the secret that hosts.{machine}.become names: it is root's password"),
            "su" => "root needs a password there, and the login user the right to use su".to_owned(),
            "doas" => "it has to work without a password, since doas takes one from a terminal only: \
                       `permit nopass USER as root` in doas.conf"
                .to_owned(),
            _ if is_typed => "sudo wants the password of the login user, who needs the right to run `sh`".to_owned(),
            _ => "the login user needs the right to run `sh` by sudo".to_owned(),
        };
        CallError::Failed(format!("{program} on {machine} did not give root: {ended}; {advice}"))
    }

    fn lost(&self) -> CallError {
        CallError::Unreachable(format!("the connection to {} was lost while a shell was opened", self.machine))
    }
}

/// The output so far of a helper that is starting.
#[derive(Default)]
struct StartupOutput {
    streams: [Vec<u8>; 2],
    /// True if the shell has ended because it didn't find a program.
    lacks_program: bool,
}

impl StartupOutput {
    fn has(&self, which: usize, text: &str) -> bool {
        memchr::memmem::find(&self.streams[which], text.as_bytes()).is_some()
    }

    /// True if a prompt follows `text`. In any language, a prompt is an unfinished line that ends with a colon.
    fn has_prompt_after(&self, text: &str) -> bool {
        self.streams.iter().any(|stream| {
            let stream = String::from_utf8_lossy(stream);
            let after = stream.split_once(text).map(|(_, after)| after.trim_end_matches(' '));
            after.is_some_and(|after| after.ends_with([':', '\u{ff1a}']))
        })
    }

    /// Drops a prompt that has been answered, so that it isn't matched again.
    fn forget(&mut self) {
        self.streams[1].clear();
        if let Some(line) = self.streams[0].iter().rposition(|byte| *byte == b'\n') {
            self.streams[0].truncate(line + 1);
        }
    }

    /// Waits for more output. If the process has ended instead, returns a description of why.
    async fn receive(&mut self, process: &mut Process) -> Option<String> {
        let (which, bytes) = match process.output.recv().await {
            Some(Output::Stdout(bytes)) => (0, bytes),
            Some(Output::Stderr(bytes)) => (1, bytes),
            Some(Output::Exit(exit)) => {
                self.lacks_program = exit == Exit::Code(127);
                let message = tail(&self.streams[1]);
                let message = if message.is_empty() { tail(&self.streams[0]) } else { message };
                return Some(if message.is_empty() { exit.to_string() } else { message });
            }
            None => return Some("the connection was lost".to_owned()),
        };
        let stream = &mut self.streams[which];
        stream.extend_from_slice(&bytes);
        let surplus = stream.len().saturating_sub(MAX_NOISE);
        stream.drain(..surplus);
        None
    }
}

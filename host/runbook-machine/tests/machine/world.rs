//! Machines for tests: this computer, with the shells and tools of several systems.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::process::Command as Process;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use runbook_machine::backend::MachineBackend;
use runbook_machine::connector::{Become, Connector};
use runbook_machine::transport::local::LocalTransport;
use runbook_machine::transport::{Process as Started, Transport};
use runbook_model::call::{
    Answer, CallError, Change, Command, Effect, FilePrior, FilesRead, FilesWrite, Outcome, Output, Prior, ReadOp,
    Response, SshRead, SshWrite, Target, Undo, Verdict, WriteOp,
};
use runbook_model::delta::delta;
use runbook_traits::backend::{Backend, CallContext, ChangeMark, NoRuns, Progress, Secrets};

/// The system that the machine imitates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Flavour {
    /// Debian: dash, coreutils and perl.
    Perl,
    /// Debian without perl.
    Dash,
    /// Alpine and appliances: everything is busybox.
    Busybox,
    /// OpenWrt: only a busybox, which lacks `stat`.
    OpenWrt,
    /// Fedora and others: bash as sh.
    Bash,
}

pub(crate) const FLAVOURS: [Flavour; 5] =
    [Flavour::Perl, Flavour::Dash, Flavour::Busybox, Flavour::OpenWrt, Flavour::Bash];

/// A local transport that puts text, such as another PATH, before each command line.
struct Dressed {
    local: LocalTransport,
    before: String,
    contained: bool,
}

#[async_trait]
impl Transport for Dressed {
    async fn start(&self, command_line: &str) -> Result<Started, CallError> {
        let line = format!("{}{command_line}", self.before);
        if !self.contained {
            return self.local.start(&line).await;
        }
        let line = line.replace('\'', "'\\''");
        self.local.start(&format!("exec unshare -p -f --mount-proc /bin/sh -c '{line}'")).await
    }

    fn is_closed(&self) -> bool {
        self.local.is_closed()
    }

    async fn close(&self) {
        self.local.close().await;
    }
}

/// A connector that gives the same kind of connection for every name.
pub(crate) struct Always<F>(pub(crate) F, pub(crate) Become);

#[async_trait]
impl<F: Fn() -> Arc<dyn Transport> + Send + Sync> Connector for Always<F> {
    async fn connect(&self, _: &str, _: Instant) -> Result<Arc<dyn Transport>, CallError> {
        Ok(self.0())
    }

    fn become_of(&self, _: &str) -> Become {
        self.1.clone()
    }
}

/// Records the progress that it receives.
#[derive(Default)]
pub(crate) struct Told {
    pub(crate) lines: Mutex<Vec<(Instant, String)>>,
    /// The target, run and session of each takeover.
    pub(crate) taken_over: Mutex<Vec<(String, String, u32)>>,
}

impl Progress for Told {
    fn progress(&self, _: &str, _: u64, _: Option<u64>, _: &str) {}

    fn line(&self, line: &str) {
        self.lines.lock().unwrap().push((Instant::now(), line.to_owned()));
    }

    fn took_over(&self, target: &str, run: &str, session: u32) {
        self.taken_over.lock().unwrap().push((target.to_owned(), run.to_owned(), session));
    }
}

/// A machine and a scratch directory on it.
pub(crate) struct World {
    pub(crate) backend: Arc<MachineBackend>,
    pub(crate) ctx: CallContext,
    pub(crate) told: Arc<Told>,
    dir: Arc<tempfile::TempDir>,
    make: Arc<dyn Fn() -> MachineBackend + Send + Sync>,
}

pub(crate) fn node() -> Target {
    Target::Machine("node".to_owned())
}

pub(crate) fn argv<S: AsRef<str>>(words: &[S]) -> Command {
    Command { argv: words.iter().map(|word| word.as_ref().to_owned()).collect(), ..Command::default() }
}

/// Returns a command that runs a script with `sh -c`.
pub(crate) fn sh(script: &str) -> Command {
    argv(&["sh", "-c", script])
}

/// Returns the mark of a write by `ann` in the run `run`.
pub(crate) fn mark(run: &str, session: u32, record: u64) -> Option<ChangeMark> {
    Some(ChangeMark {
        run: run.to_owned(),
        session,
        record,
        recorded_in: 1,
        owner: "ann@laptop, pid 4711".to_owned(),
        due: Vec::new(),
    })
}

pub(crate) fn context(told: &Arc<Told>) -> CallContext {
    CallContext {
        deadline: Instant::now() + Duration::from_secs(120),
        cancel: tokio_util::sync::CancellationToken::new(),
        read_only: false,
        secrets: Arc::new(Secrets(BTreeMap::from([("token".to_owned(), "s3cr3t-VALUE-77".to_owned())]))),
        passwords: Arc::default(),
        progress: told.clone(),
        artifacts: PathBuf::new(),
        jail: None,
        field_manager: String::new(),
        mark: None,
        origin: None,
        runs: Arc::new(NoRuns),
        after_changes: false,
        checks_last_change: false,
        alters: Vec::new(),
        login_round: 0,
    }
}

impl World {
    pub(crate) fn new(flavour: Flavour) -> Self {
        Self::flavoured(flavour, false)
    }

    /// Creates a machine on which each process of the transport has its own PID namespace.
    pub(crate) fn contained(flavour: Flavour) -> Self {
        Self::flavoured(flavour, true)
    }

    /// Creates a machine whose sessions begin with these variables, given as `A=1 B=2`.
    pub(crate) fn with_variables(flavour: Flavour, variables: &str) -> Self {
        Self::dressed(flavour, false, variables)
    }

    fn flavoured(flavour: Flavour, contained: bool) -> Self {
        Self::dressed(flavour, contained, "")
    }

    fn dressed(flavour: Flavour, contained: bool, variables: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let bin = dir.path().join("bin");
        fs::create_dir(&bin).unwrap();
        match flavour {
            Flavour::Dash | Flavour::Perl => symlink("/usr/bin/dash", bin.join("sh")).unwrap(),
            Flavour::Bash => symlink("/usr/bin/bash", bin.join("sh")).unwrap(),
            Flavour::Busybox | Flavour::OpenWrt => {
                let installed = Process::new("busybox").args(["--install", "-s"]).arg(&bin).status();
                assert!(installed.expect("needs Debian's busybox-static").success());
            }
        }
        let path = match flavour {
            Flavour::OpenWrt => {
                fs::remove_file(bin.join("stat")).unwrap();
                bin.display().to_string()
            }
            _ => format!("{}:/usr/bin:/bin", bin.display()),
        };
        Self::with(dir, &path, contained, flavour == Flavour::Perl, variables)
    }

    /// Creates a machine that only has setsid and these programs.
    pub(crate) fn with_tools(tools: &[&str]) -> Self {
        Self::with_only(&[&["setsid"], tools].concat())
    }

    /// Creates a machine that only has these programs, so it may lack setsid.
    pub(crate) fn with_only(tools: &[&str]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let bin = dir.path().join("bin");
        fs::create_dir(&bin).unwrap();
        let basic = ["env", "echo", "cat", "id", "dd", "head", "mktemp", "rm", "uname", "sleep"];
        for tool in basic.iter().chain(tools) {
            let (name, program) = tool.split_once('=').unwrap_or((tool, tool));
            let program = ["/usr/bin", "/bin"].iter().map(|dir| PathBuf::from(dir).join(program)).find(|p| p.exists());
            symlink(program.unwrap_or_else(|| panic!("needs {tool}")), bin.join(name)).unwrap();
        }
        symlink("/usr/bin/dash", bin.join("sh")).unwrap();
        let path = bin.display().to_string();
        Self::with(dir, &path, false, true, "")
    }

    fn with(dir: tempfile::TempDir, path: &str, contained: bool, perl: bool, variables: &str) -> Self {
        // Each test has a state folder of its own.
        let state = dir.path().canonicalize().unwrap().join("state");
        let state = state.display();
        let before = format!("export PATH={path} XDG_STATE_HOME={state} {variables}; ");
        let backend = move || {
            let before = before.clone();
            let make = move || -> Arc<dyn Transport> {
                Arc::new(Dressed { local: LocalTransport::new(None), before: before.clone(), contained })
            };
            let controller = Arc::new(LocalTransport::new(None));
            let backend = MachineBackend::new(Arc::new(Always(make, Become::None)), controller);
            if perl { backend } else { backend.without_perl() }
        };
        Self::of(dir, backend)
    }

    pub(crate) fn of(dir: tempfile::TempDir, make: impl Fn() -> MachineBackend + Send + Sync + 'static) -> Self {
        let told = Arc::new(Told::default());
        Self { backend: Arc::new(make()), ctx: context(&told), told, dir: Arc::new(dir), make: Arc::new(make) }
    }

    /// Returns the same machine with a new backend.
    pub(crate) fn again(&self) -> Self {
        self.again_with(|backend| backend)
    }

    pub(crate) fn again_with(&self, way: impl FnOnce(MachineBackend) -> MachineBackend) -> Self {
        let told = Arc::new(Told::default());
        let backend = Arc::new(way((self.make)()));
        Self { backend, ctx: context(&told), told, dir: self.dir.clone(), make: self.make.clone() }
    }

    /// Returns a path in the scratch directory.
    pub(crate) fn path(&self, name: &str) -> String {
        format!("{}/{name}", self.dir.path().canonicalize().unwrap().display())
    }

    pub(crate) async fn observe_all(&self, commands: Vec<Command>) -> Result<Vec<Output>, CallError> {
        let read = ReadOp::Ssh(SshRead::Observe { commands });
        match self.backend.read(&node(), &read, &self.ctx).await? {
            Answer::Outputs(outputs) => Ok(outputs),
            other => panic!("{other:?}"),
        }
    }

    pub(crate) async fn observe(&self, command: Command) -> Result<Output, CallError> {
        self.observe_all(vec![command]).await.map(|mut outputs| outputs.pop().unwrap())
    }

    /// Returns the standard output of a command that must succeed.
    pub(crate) async fn text(&self, command: Command) -> String {
        let output = self.observe(command).await.unwrap();
        assert!(output.exit.success(), "{output:?}");
        output.stdout.lossy().into_owned()
    }

    pub(crate) async fn change(&self, pipeline: Vec<Command>) -> Result<Output, CallError> {
        let op = WriteOp::Ssh(SshWrite::Run { pipeline, done_when: None, undo: Undo::Harmless });
        let prior = self.backend.prior(&node(), &op, &self.ctx).await?;
        match self.backend.write(&node(), &op, &prior, &self.ctx).await? {
            Answer::Outcome(Outcome::Done(output)) => Ok(output),
            other => panic!("{other:?}"),
        }
    }

    pub(crate) async fn files(&self, read: FilesRead) -> Response {
        self.backend.read(&node(), &ReadOp::Files(read), &self.ctx).await
    }

    pub(crate) async fn prior(&self, op: &FilesWrite) -> Result<FilePrior, CallError> {
        match self.backend.prior(&node(), &WriteOp::Files(op.clone()), &self.ctx).await? {
            Prior::File(prior) => Ok(prior),
            other => panic!("{other:?}"),
        }
    }

    pub(crate) async fn apply(&self, op: &FilesWrite) -> Result<Verdict, CallError> {
        let prior = self.prior(op).await?;
        self.apply_with(op, prior).await
    }

    /// Applies a file write if it would change something. Returns true if it did.
    pub(crate) async fn apply_if_needed(&self, op: &FilesWrite) -> Result<bool, CallError> {
        let (prior, effect) = (Prior::File(self.prior(op).await?), Effect::default());
        let change = Change { op: WriteOp::Files(op.clone()), effect };
        if delta(&change, &prior).is_none() {
            return Ok(false);
        }
        self.apply(op).await.map(|_| true)
    }

    pub(crate) async fn apply_with(&self, op: &FilesWrite, prior: FilePrior) -> Result<Verdict, CallError> {
        match self.backend.write(&node(), &WriteOp::Files(op.clone()), &Prior::File(prior), &self.ctx).await? {
            Answer::Verdict(verdict) => Ok(verdict),
            other => panic!("{other:?}"),
        }
    }
}

/// Returns the local processes whose arguments contain a text.
pub(crate) fn running(text: &str) -> Vec<String> {
    let mut found = Vec::new();
    for entry in fs::read_dir("/proc").unwrap().flatten() {
        let Ok(line) = fs::read(entry.path().join("cmdline")) else { continue };
        if memchr::memmem::find(&line, text.as_bytes()).is_some() {
            found.push(String::from_utf8_lossy(&line).replace('\0', " "));
        }
    }
    found
}

/// Returns a number of seconds that no other test sleeps for, so that the process can be found by it.
pub(crate) fn unique_seconds() -> String {
    use std::sync::atomic::{AtomicU32, Ordering};
    static NEXT: AtomicU32 = AtomicU32::new(1);
    format!("3{}.{:03}", std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed))
}

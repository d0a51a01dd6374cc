//! A road that records what arrives and answers from a table.

use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use runbook_model::call::{
    Answer, Call, CallError, Change, Entry, Exit, Facts, FileKind, FilesRead, HttpResponse, KubeRead, KubeWrite, Level,
    Note, Outcome, Output, PodOutput, ReadOp, Request, Response, SourceRef, SshRead, SshWrite, Stat, Target, Undo,
    Verdict, WriteOp,
};
use runbook_traits::plugin::Broker;
use serde_json::json;
use tokio_util::sync::CancellationToken;

type Table = dyn Fn(&Request) -> Option<Response> + Send + Sync;

pub(crate) struct FakeRoad {
    requests: Mutex<Vec<Request>>,
    table: Box<Table>,
    seed: u64,
    pub(crate) cancel: CancellationToken,
}

impl FakeRoad {
    /// Answers what fits the question.
    pub(crate) fn new() -> Self {
        Self::with(|request| Some(answer(request)))
    }

    /// Answers from this table; none: never.
    pub(crate) fn with(table: impl Fn(&Request) -> Option<Response> + Send + Sync + 'static) -> Self {
        Self { requests: Mutex::default(), table: Box::new(table), seed: 7, cancel: CancellationToken::new() }
    }

    pub(crate) fn seeded(self, seed: u64) -> Self {
        Self { seed, ..self }
    }

    pub(crate) fn into_arc(self) -> Arc<Self> {
        Arc::new(self)
    }

    pub(crate) fn requests(&self) -> Vec<Request> {
        self.requests.lock().unwrap().clone()
    }

    /// The messages that were logged.
    pub(crate) fn logged(&self, wanted: Level) -> Vec<String> {
        let log = |request: Request| match request.call {
            Call::Note(Note::Log { level, message }) if level == wanted => Some(message),
            _ => None,
        };
        self.requests().into_iter().filter_map(log).collect()
    }
}

#[async_trait]
impl Broker for FakeRoad {
    async fn call(&self, request: Request) -> Response {
        let response = (self.table)(&request);
        self.requests.lock().unwrap().push(request);
        match response {
            Some(response) => response,
            None => std::future::pending().await,
        }
    }

    fn targets(&self, role: &str) -> Vec<String> {
        if role == "on" { vec!["n1".to_owned(), "n2".to_owned()] } else { Vec::new() }
    }

    fn cluster(&self) -> Option<String> {
        Some("home".to_owned())
    }

    fn now_ms(&self) -> u64 {
        1_700_000_000_123
    }

    fn cancel(&self) -> CancellationToken {
        self.cancel.clone()
    }

    fn seed(&self) -> u64 {
        self.seed
    }
}

/// An answer of the right kind, with something of the question in it.
fn answer(request: &Request) -> Response {
    Ok(match &request.call {
        Call::Read(ReadOp::Ssh(read)) => ssh_look(read),
        Call::Read(ReadOp::Files(read)) => files_look(&request.target, read),
        Call::Read(ReadOp::Kube(read)) => kube_look(read),
        Call::Change(Change { op: WriteOp::Ssh(op), .. }) => Answer::Outcome(ssh_act(op)),
        Call::Change(Change { op: WriteOp::Files(op), .. }) => Answer::Verdict(match op.path.as_str() {
            "/m/a" => Verdict::Unchanged,
            "/m/b" => Verdict::Changed,
            "/m/c" => Verdict::Deferred,
            "/m/gone" => return Err(CallError::Conflict("not empty".to_owned())),
            _ => Verdict::Changed,
        }),
        Call::Change(Change { op: WriteOp::Kube(KubeWrite::Exec { argv, .. }), .. }) => {
            Answer::Outcome(match argv[0].as_str() {
                "planned" => Outcome::Planned,
                "already" => Outcome::Already,
                "deferred" => Outcome::Deferred,
                _ => Outcome::PodDone(pod_output()),
            })
        }
        Call::Change(Change { op: WriteOp::Kube(_), .. }) => Answer::Verdict(Verdict::Changed),
        Call::Note(Note::Baseline { .. }) => Answer::Value(json!({ "n": 5 })),
        Call::Note(_) => Answer::Unit,
    })
}

fn ssh_look(read: &SshRead) -> Answer {
    match read {
        SshRead::Facts => Answer::Facts(Facts {
            hostname: "h".to_owned(),
            os_id: "debian".to_owned(),
            os_version: "12".to_owned(),
            arch: "x86_64".to_owned(),
            boot_id: "b-1".to_owned(),
        }),
        SshRead::Observe { commands } => {
            Answer::Outputs(commands.iter().map(|command| output(&command.argv[0])).collect())
        }
        SshRead::Http { .. } => Answer::Http(HttpResponse {
            status: 204,
            headers: vec![("server".to_owned(), "x".to_owned())],
            body: vec![1, 2].into(),
        }),
        SshRead::Tcp { .. } => Answer::Flag(true),
        SshRead::Resolve { .. } => Answer::Names(vec!["10.0.0.1".to_owned()]),
    }
}

fn ssh_act(op: &SshWrite) -> Outcome {
    match op {
        SshWrite::Run { pipeline, .. } => match pipeline[0].argv[0].as_str() {
            "planned" => Outcome::Planned,
            "already" => Outcome::Already,
            "deferred" => Outcome::Deferred,
            program => Outcome::Done(output(program)),
        },
        SshWrite::Confirm { .. } => Outcome::Done(output("confirm")),
        SshWrite::Reboot { .. } => Outcome::Done(output("reboot")),
        SshWrite::Http { undo: Undo::Request(_), .. } => Outcome::Done(Output::of_http(HttpResponse {
            status: 201,
            headers: vec![("location".to_owned(), "/1".to_owned())],
            body: vec![3].into(),
        })),
        SshWrite::Http { .. } => Outcome::Done(output("http")),
    }
}

fn output(program: &str) -> Output {
    let exit = if program == "two" { Exit::Signal("KILL".to_owned()) } else { Exit::Code(4) };
    Output { exit, stdout: program.as_bytes()[..1].to_vec().into(), stderr: vec![255].into() }
}

fn files_look(target: &Target, read: &FilesRead) -> Answer {
    match read {
        FilesRead::Stat { path } if path.ends_with("missing") => Answer::Stat(None),
        FilesRead::Stat { .. } => Answer::Stat(Some(stat(FileKind::Link))),
        FilesRead::Read { .. } => Answer::Bytes(vec![0, 255].into()),
        FilesRead::List { .. } => Answer::Entries(
            [FileKind::File, FileKind::Directory, FileKind::Other]
                .map(|kind| Entry { name: "e".to_owned(), stat: stat(kind) })
                .to_vec(),
        ),
        FilesRead::Sha256 { .. } => Answer::Text("abc".to_owned()),
        FilesRead::Source { path } => Answer::Source(source(target.clone(), path)),
    }
}

pub(crate) fn source(target: Target, path: &str) -> SourceRef {
    SourceRef { target, path: path.to_owned(), size: 1 << 40, sha256: "def".to_owned() }
}

fn stat(kind: FileKind) -> Stat {
    let link_target = (kind == FileKind::Link).then(|| "../t".to_owned());
    Stat { kind, size: 12, mode: 0o640, owner: "root".to_owned(), group: "adm".to_owned(), link_target }
}

fn kube_look(read: &KubeRead) -> Answer {
    match read {
        KubeRead::Uid => Answer::Text("uid-1".to_owned()),
        KubeRead::Namespace { .. } => Answer::Text("home".to_owned()),
        KubeRead::Check { .. } | KubeRead::CheckCreate { .. } | KubeRead::CheckDelete { .. } => Answer::Unit,
        KubeRead::Get { object } if object.name == "missing" => Answer::Object(None),
        KubeRead::Get { .. } => Answer::Object(Some(json!({ "kind": "Deployment" }))),
        KubeRead::List { .. } => Answer::Objects(vec![json!(1), json!({})]),
        KubeRead::Logs { .. } => Answer::Text("log".to_owned()),
        KubeRead::Wait { .. } | KubeRead::WaitNone { .. } => Answer::Unit,
        KubeRead::Exec { .. } => Answer::Pod(pod_output()),
        KubeRead::CopyOut { path, .. } => Answer::Source(source(Target::Controller, path)),
    }
}

fn pod_output() -> PodOutput {
    PodOutput { exit_code: -1, stdout: vec![1].into(), stderr: vec![2].into() }
}

//! Describes calls in one line each.

use crate::call::{
    Call, FileWant, FilesRead, KubeRead, KubeWrite, Note, ObjectRef, ReadOp, Request, Selector, SshRead, SshWrite,
    WriteOp,
};

/// Describes a call and its target in one line.
pub fn request(request: &Request) -> String {
    let Request { target, call } = request;
    match call {
        Call::Read(_) | Call::Change(_) => format!("{} on {target}", self::call(call)),
        Call::Note(_) => self::call(call),
    }
}

/// Describes a call in one line.
pub fn call(call: &Call) -> String {
    match call {
        Call::Read(ReadOp::Ssh(read)) => ssh_read(read),
        Call::Read(ReadOp::Files(read)) => files_read(read),
        Call::Read(ReadOp::Kube(read)) => kube_read(read),
        Call::Change(change) => write(&change.op),
        Call::Note(note) => self::note(note),
    }
}

fn argv(argv: &[String]) -> String {
    argv.join(" ")
}

fn ssh_read(read: &SshRead) -> String {
    match read {
        SshRead::Facts => "facts".to_owned(),
        SshRead::Observe { commands } => {
            let all: Vec<String> = commands.iter().map(|command| argv(&command.argv)).collect();
            all.join("; ")
        }
        SshRead::Http { request } => format!("{} {}", request.method, request.url),
        SshRead::Tcp { address, port, .. } => format!("connect to {address}:{port}"),
        SshRead::Resolve { name, .. } => format!("resolve {name}"),
    }
}

fn files_read(read: &FilesRead) -> String {
    let verb = match read {
        FilesRead::Stat { .. } => "stat",
        FilesRead::Read { .. } => "read",
        FilesRead::List { .. } => "list",
        FilesRead::Sha256 { .. } => "digest of",
        FilesRead::Source { .. } => "open",
    };
    format!("{verb} {}", read.path())
}

fn kube_read(read: &KubeRead) -> String {
    let selected = |selector: &Selector| {
        let namespace = selector.namespace.as_deref().unwrap_or("all namespaces");
        let labels = selector.labels.as_deref().map(|labels| format!(" with {labels}")).unwrap_or_default();
        format!("{} of {namespace}{labels}", selector.kind.kind)
    };

    match read {
        KubeRead::Uid => "its uid".to_owned(),
        KubeRead::Namespace { kind } => format!("the namespace for {} objects", kind.kind),
        KubeRead::Check { manifest, .. } | KubeRead::CheckCreate { manifest } => {
            let object = ObjectRef::of(manifest).map_or_else(|_| "an object".to_owned(), |object| object.to_string());
            format!("check {object}")
        }
        KubeRead::CheckDelete { object } => format!("check the deletion of {object}"),
        KubeRead::Get { object } => format!("get {object}"),
        KubeRead::List { selector } => format!("list {}", selected(selector)),
        KubeRead::Logs { pod, .. } => format!("logs of {pod}"),
        KubeRead::Wait { object, .. } => format!("wait for {object}"),
        KubeRead::WaitNone { selector, .. } => format!("wait until there is no {}", selected(selector)),
        KubeRead::Exec { pod, argv: command, .. } => format!("look in {pod}: {}", argv(command)),
        KubeRead::CopyOut { pod, path, .. } => format!("copy {path} out of {pod}"),
    }
}

fn write(op: &WriteOp) -> String {
    match op {
        WriteOp::Ssh(SshWrite::Run { pipeline, .. }) => {
            let all: Vec<String> = pipeline.iter().map(|command| argv(&command.argv)).collect();
            format!("run: {}", all.join(" | "))
        }
        WriteOp::Ssh(SshWrite::Reboot { .. }) => "reboot".to_owned(),
        WriteOp::Ssh(SshWrite::Confirm { commit, .. }) => format!("run, and confirm anew: {}", argv(&commit.argv)),
        WriteOp::Ssh(SshWrite::Http { request, .. }) => format!("{} {}", request.method, request.url),
        WriteOp::Files(op) => {
            let verb = match &op.want {
                FileWant::File { .. } => "write",
                FileWant::Directory { .. } => "make the directory",
                FileWant::Link { .. } => "link",
                FileWant::Absent | FileWant::AbsentIfEmpty => "remove",
                FileWant::Tree { .. } => "put back",
            };
            format!("{verb} {}", op.path)
        }
        WriteOp::Kube(op) => kube_write(op),
    }
}

fn kube_write(op: &KubeWrite) -> String {
    match op {
        KubeWrite::Apply { manifest, .. } => match crate::call::ObjectRef::of(manifest) {
            Ok(object) => format!("apply {object}"),
            Err(_) => "apply an object".to_owned(),
        },
        KubeWrite::Patch { object, .. } => format!("patch {object}"),
        KubeWrite::Delete { object, .. } => format!("delete {object}"),
        KubeWrite::Scale { object, replicas } => format!("scale {object} to {replicas}"),
        KubeWrite::Evict { pod, .. } => format!("evict {pod}"),
        KubeWrite::Exec { pod, argv: command, .. } => format!("run in {pod}: {}", argv(command)),
        KubeWrite::CopyIn { pod, path, .. } => format!("copy {path} into {pod}"),
        KubeWrite::PutBack { pod, path, .. } => format!("put back {path} in {pod}"),
    }
}

fn note(note: &Note) -> String {
    match note {
        Note::Log { .. } => "a message".to_owned(),
        Note::Progress { .. } => "progress".to_owned(),
        Note::Pause { milliseconds } => format!("wait {milliseconds} ms"),
        Note::Baseline { key, .. } => format!("the first value of {key}"),
        Note::Receipt { kind, subject, .. } | Note::Proof { kind, subject, .. } => {
            format!("a receipt: {kind} of {subject}")
        }
        Note::ByHand { .. } => "something to be done by hand".to_owned(),
    }
}

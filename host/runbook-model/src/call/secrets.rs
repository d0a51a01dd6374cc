//! Finds the secrets that a call refers to.

use std::collections::BTreeSet;

use serde_json::Value;

use super::{
    Call, Command, Content, FileWant, FilesWrite, HttpRequest, Input, KubeRead, KubeWrite, ReadOp, Request, SshRead,
    SshWrite, Text, TextPart, Undo, WriteOp,
};

impl Request {
    /// Returns the names of the secrets that the call refers to.
    pub fn secrets(&self) -> BTreeSet<String> {
        let mut names: BTreeSet<String> = self.of_undo_check().flat_map(|request| request.secrets()).collect();
        match &self.call {
            Call::Read(ReadOp::Ssh(SshRead::Observe { commands })) => {
                commands.iter().for_each(|c| c.secrets(&mut names))
            }
            Call::Read(ReadOp::Ssh(SshRead::Http { request })) => request.secrets(&mut names),
            Call::Read(ReadOp::Kube(KubeRead::Check { manifest, .. })) => collect_secret_names(manifest, &mut names),
            Call::Read(_) | Call::Note(_) => {}
            Call::Change(change) => match &change.op {
                WriteOp::Ssh(SshWrite::Run { pipeline, done_when, undo }) => {
                    pipeline.iter().chain(done_when.as_deref()).for_each(|command| command.secrets(&mut names));
                    undo.secrets(&mut names);
                }
                WriteOp::Ssh(SshWrite::Http { request, undo }) => {
                    request.secrets(&mut names);
                    undo.secrets(&mut names);
                }
                WriteOp::Ssh(SshWrite::Confirm { commit, revert, .. }) => {
                    commit.secrets(&mut names);
                    revert.secrets(&mut names);
                }
                WriteOp::Ssh(SshWrite::Reboot { .. }) => {}
                WriteOp::Files(FilesWrite { want: FileWant::File { content: Content::Text(text), .. }, .. }) => {
                    text.secrets(&mut names);
                }
                WriteOp::Files(_) => {}
                WriteOp::Kube(KubeWrite::Apply { manifest: json, .. } | KubeWrite::Patch { patch: json, .. }) => {
                    collect_secret_names(json, &mut names);
                }
                WriteOp::Kube(_) => {}
            },
        }
        names
    }
}

/// Returns the names of the secrets in a step's inputs, which appear as `{"$secret": "name"}` at any depth.
pub fn secrets_of_inputs(inputs: &Value) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    collect_secret_names(inputs, &mut names);
    names
}

fn collect_secret_names(value: &Value, names: &mut BTreeSet<String>) {
    match value {
        Value::Object(map) => {
            names.extend(map.get("$secret").and_then(Value::as_str).map(str::to_owned));
            map.values().for_each(|value| collect_secret_names(value, names));
        }
        Value::Array(items) => items.iter().for_each(|item| collect_secret_names(item, names)),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

impl Command {
    fn secrets(&self, names: &mut BTreeSet<String>) {
        self.env.iter().chain(&self.files).for_each(|(_, text)| text.secrets(names));
        if let Input::Text(text) = &self.stdin {
            text.secrets(names);
        }
    }
}

impl Undo {
    fn secrets(&self, names: &mut BTreeSet<String>) {
        match self {
            Self::Inverse { command, only_if } => {
                std::iter::once(command).chain(only_if).for_each(|command| command.secrets(names));
            }
            Self::Request(request) => request.secrets(names),
            Self::Harmless | Self::Irreversible(_) | Self::ByHand(_) => {}
        }
    }
}

impl HttpRequest {
    fn secrets(&self, names: &mut BTreeSet<String>) {
        let login = self.login.iter().flat_map(|login| [&login.user, &login.password]);
        let headers = self.headers.iter().map(|(_, text)| text);
        headers.chain([&self.body]).chain(login).for_each(|text| text.secrets(names));
    }
}

impl Text {
    fn secrets(&self, names: &mut BTreeSet<String>) {
        names.extend(self.0.iter().filter_map(|part| match part {
            TextPart::Plain(_) => None,
            TextPart::Secret(name) => Some(name.clone()),
        }));
    }
}

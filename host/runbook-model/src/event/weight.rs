//! Estimates how much memory an event takes.

use serde_json::Value;

use super::Event;
use crate::call::{
    Answer, Call, Content, FileWant, FilesWrite, Input, KubeWrite, Outcome, Prior, Request, Response, SshWrite, Text,
    TextPart, WriteOp,
};

impl Event {
    /// Returns the approximate size in bytes of the event's large fields, for code that holds events in memory.
    pub fn weight(&self) -> usize {
        match self {
            Self::Looked { request, response, .. } => request_size(request) + response_size(response),
            Self::Changed { response, .. } => response_size(response),
            Self::Denied { request, .. }
            | Self::Planned { request, .. }
            | Self::Unchanged { request, .. }
            | Self::Deferred { request, .. } => request_size(request),
            Self::Intended { request, prior, kept, .. } => {
                request_size(request) + prior_size(prior) + kept.as_ref().map_or(0, String::len)
            }
            Self::Baseline { value, .. } | Self::StepFinished { outputs: value, .. } => json_size(value),
            Self::Log { message, .. } | Self::Progress { message, .. } => message.len(),
            Self::StepStarted { inputs, .. } => json_size(inputs),
            Self::RunStarted { .. }
            | Self::Reopened { .. }
            | Self::Abandoned { .. }
            | Self::Kept { .. }
            | Self::Diverged { .. }
            | Self::Verifying { .. }
            | Self::Lost { .. }
            | Self::Settled { .. }
            | Self::Stuck { .. }
            | Self::Resolved { .. }
            | Self::Lapsed { .. }
            | Self::TakingBack { .. }
            | Self::TakenBack { .. }
            | Self::Left { .. }
            | Self::Overridden { .. }
            | Self::StateRead { .. }
            | Self::UndoNote { .. }
            | Self::Entered { .. }
            | Self::Exited { .. }
            | Self::Receipt { .. }
            | Self::Secret { .. }
            | Self::ByHand { .. }
            | Self::Drilled { .. }
            | Self::TookOver { .. }
            | Self::Retrying { .. }
            | Self::Checked { .. }
            | Self::Verified { .. }
            | Self::Confirmed { .. }
            | Self::RunFinished { .. }
            | Self::HostFacts { .. }
            | Self::Unknown => 0,
        }
    }
}

fn json_size(value: &Value) -> usize {
    match value {
        Value::String(text) => text.len(),
        Value::Array(items) => items.iter().map(json_size).sum::<usize>() + 32 * items.len(),
        Value::Object(map) => map.iter().map(|(key, value)| key.len() + 64 + json_size(value)).sum(),
        Value::Null | Value::Bool(_) | Value::Number(_) => 0,
    }
}

fn text_size(text: &Text) -> usize {
    text.0
        .iter()
        .map(|part| match part {
            TextPart::Plain(text) | TextPart::Secret(text) => text.len(),
        })
        .sum()
}

fn request_size(request: &Request) -> usize {
    let Call::Change(change) = &request.call else { return 0 };
    match &change.op {
        WriteOp::Files(FilesWrite { want: FileWant::File { content, .. }, .. }) => match content {
            Content::Bytes(bytes) => bytes.0.len(),
            Content::Text(text) => text_size(text),
            Content::CopyOf(_) => 0,
        },
        WriteOp::Ssh(SshWrite::Run { pipeline, .. }) => pipeline
            .iter()
            .map(|command| match &command.stdin {
                Input::Text(text) => text_size(text),
                Input::Bytes(bytes) => bytes.0.len(),
                Input::None | Input::CopyOf(_) => 0,
            })
            .sum(),
        WriteOp::Kube(KubeWrite::Apply { manifest: json, .. } | KubeWrite::Patch { patch: json, .. }) => {
            json_size(json)
        }
        WriteOp::Kube(KubeWrite::PutBack { before: Some(bytes), .. }) => bytes.0.len(),
        WriteOp::Files(_) | WriteOp::Ssh(_) | WriteOp::Kube(_) => 0,
    }
}

fn response_size(response: &Response) -> usize {
    let Ok(answer) = response else { return 0 };
    match answer {
        Answer::Bytes(bytes) => bytes.0.len(),
        Answer::Text(text) => text.len(),
        Answer::Http(response) => response.body.0.len(),
        Answer::Outputs(outputs) => outputs.iter().map(|output| output.stdout.0.len() + output.stderr.0.len()).sum(),
        Answer::Outcome(Outcome::Done(output)) => output.stdout.0.len() + output.stderr.0.len(),
        Answer::Pod(output) | Answer::Outcome(Outcome::PodDone(output)) => {
            output.stdout.0.len() + output.stderr.0.len()
        }
        Answer::Entries(entries) => entries.iter().map(|entry| entry.name.len() + 128).sum(),
        Answer::Names(names) => names.iter().map(String::len).sum(),
        Answer::Object(object) => object.as_ref().map_or(0, json_size),
        Answer::Objects(objects) => objects.iter().map(json_size).sum(),
        Answer::Value(value) => json_size(value),
        Answer::Unit
        | Answer::Facts(_)
        | Answer::Flag(_)
        | Answer::Stat(_)
        | Answer::Source(_)
        | Answer::Verdict(_)
        | Answer::Outcome(Outcome::Already | Outcome::Planned | Outcome::Deferred) => 0,
    }
}

fn prior_size(prior: &Prior) -> usize {
    match prior {
        Prior::None | Prior::DoneWhen(_) | Prior::Process { .. } => 0,
        Prior::File(file) => file.content.as_ref().map_or(0, |content| content.0.len()),
        Prior::Object { live, would } => live.iter().chain(would).map(json_size).sum(),
        Prior::PodFile { content, .. } => content.as_ref().map_or(0, |content| content.0.len()),
    }
}

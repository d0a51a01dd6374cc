//! Finds the contents of files in events, so that the journal can encrypt them and `--json` can leave them out.
//!
//! Contents are what a step reads from a file or writes to one, what it gives a command as its input or as a temporary
//! file, and any field named `content` in its inputs and outputs. An event without them keeps all its fields, with
//! [`MARKER`] in their place.

use serde_json::Value;

use crate::bytes::Bytes;
use crate::call::{
    Answer, Call, Command, Content, FileWant, Input, KubeWrite, ReadOp, Request, Response, SshRead, SshWrite, Text,
    Undo, WriteOp,
};
use crate::event::Event;
use crate::redact::Redactor;

/// The text that replaces a file content in an event.
pub const MARKER: &str = "\u{27E6}file content\u{27E7}";

/// A field that holds a content.
enum ContentField<'a> {
    Bytes(&'a mut Bytes),
    Text(&'a mut Text),
    Json(&'a mut Value),
}

impl ContentField<'_> {
    fn take(self) -> Value {
        let content = match self {
            Self::Bytes(bytes) => serde_json::to_value(std::mem::replace(bytes, MARKER.into())),
            Self::Text(text) => serde_json::to_value(std::mem::replace(text, Text::plain(MARKER))),
            Self::Json(value) => Ok(std::mem::replace(value, MARKER.into())),
        };
        content.unwrap_or_default()
    }

    /// Restores the content. A content of the wrong form leaves the marker in place.
    fn put(self, content: Value) {
        match self {
            Self::Bytes(bytes) => serde_json::from_value(content).into_iter().for_each(|content| *bytes = content),
            Self::Text(text) => serde_json::from_value(content).into_iter().for_each(|content| *text = content),
            Self::Json(value) => *value = content,
        }
    }

    fn is_marker(&self) -> bool {
        match self {
            Self::Bytes(bytes) => bytes.0 == MARKER.as_bytes(),
            Self::Text(text) => **text == Text::plain(MARKER),
            Self::Json(value) => **value == MARKER,
        }
    }
}

/// Replaces the file contents in an event with markers, and returns the contents.
pub fn take(event: &mut Event) -> Vec<Value> {
    event_fields(event).into_iter().map(ContentField::take).collect()
}

/// Works like [`take`], and redacts the contents. Returns `None` if that would damage one.
pub(crate) fn take_redacted(event: &mut Event, redactor: &Redactor) -> Option<Vec<Value>> {
    let take = |field| match field {
        ContentField::Bytes(bytes) => {
            *bytes = redactor.bytes(std::mem::take(bytes));
            Some(ContentField::Bytes(bytes).take())
        }
        ContentField::Text(_) => redactor.typed::<Text>(&field.take()),
        ContentField::Json(_) => Some(redactor.json(field.take())),
    };
    event_fields(event).into_iter().map(take).collect()
}

/// Restores the contents that [`take`] has returned. If they don't fit the event, the markers stay.
pub fn restore(event: &mut Event, contents: Vec<Value>) {
    let fields = event_fields(event);
    if fields.len() == contents.len() {
        fields.into_iter().zip(contents).for_each(|(field, content)| field.put(content));
    }
}

/// True if a change has a marker in place of a content: it comes from a journal that couldn't be decrypted, and must
/// not be made.
pub fn are_missing_in(op: &WriteOp) -> bool {
    write_fields(&mut op.clone()).iter().any(ContentField::is_marker)
}

/// True if an answer has a marker in place of the file's content.
pub fn is_missing_in(response: &Response) -> bool {
    matches!(response, Ok(Answer::Bytes(bytes)) if bytes.0 == MARKER.as_bytes())
}

fn event_fields(event: &mut Event) -> Vec<ContentField<'_>> {
    match event {
        Event::Looked { response: Ok(Answer::Bytes(bytes)), .. } => vec![ContentField::Bytes(bytes)],
        Event::Looked { request, .. }
        | Event::Denied { request, .. }
        | Event::Planned { request, .. }
        | Event::Intended { request, .. }
        | Event::Unchanged { request, .. }
        | Event::Deferred { request, .. } => request_fields(request),
        Event::StepStarted { inputs: values, .. } | Event::StepFinished { outputs: values, .. } => json_fields(values),
        _ => Vec::new(),
    }
}

fn json_fields(values: &mut Value) -> Vec<ContentField<'_>> {
    match values {
        Value::Array(items) => items.iter_mut().flat_map(json_fields).collect(),
        Value::Object(map) => {
            let is_content = |name: &str, value: &Value| name == "content" && (value.is_string() || value.is_object());
            let fields = map.iter_mut().map(|(name, value)| match is_content(name, value) {
                true => vec![ContentField::Json(value)],
                false => json_fields(value),
            });
            fields.flatten().collect()
        }
        _ => Vec::new(),
    }
}

fn request_fields(request: &mut Request) -> Vec<ContentField<'_>> {
    match &mut request.call {
        Call::Change(change) => write_fields(&mut change.op),
        Call::Read(ReadOp::Ssh(SshRead::Observe { commands })) => {
            commands.iter_mut().flat_map(command_fields).collect()
        }
        Call::Read(_) | Call::Note(_) => Vec::new(),
    }
}

fn write_fields(op: &mut WriteOp) -> Vec<ContentField<'_>> {
    match op {
        WriteOp::Files(op) => match &mut op.want {
            FileWant::File { content: Content::Text(text), .. } => vec![ContentField::Text(text)],
            FileWant::File { content: Content::Bytes(bytes), .. } | FileWant::Tree { archive: bytes } => {
                vec![ContentField::Bytes(bytes)]
            }
            _ => Vec::new(),
        },
        WriteOp::Ssh(SshWrite::Run { pipeline, done_when, undo }) => {
            let inverse = match undo {
                Undo::Inverse { command, .. } => Some(command.as_mut()),
                _ => None,
            };
            pipeline.iter_mut().chain(done_when.as_deref_mut()).chain(inverse).flat_map(command_fields).collect()
        }
        WriteOp::Ssh(SshWrite::Confirm { commit, revert, .. }) => {
            [commit.as_mut(), revert.as_mut()].into_iter().flat_map(command_fields).collect()
        }
        WriteOp::Kube(KubeWrite::PutBack { before: Some(bytes), .. }) => vec![ContentField::Bytes(bytes)],
        WriteOp::Kube(KubeWrite::Exec { stdin, .. }) if !stdin.0.is_empty() => vec![ContentField::Bytes(stdin)],
        WriteOp::Ssh(_) | WriteOp::Kube(_) => Vec::new(),
    }
}

fn command_fields(command: &mut Command) -> Vec<ContentField<'_>> {
    // The journal stores none of the input of a command that prints a secret, not even encrypted.
    if command.secret_output.is_some() {
        return Vec::new();
    }
    let stdin = match &mut command.stdin {
        Input::Text(text) => Some(ContentField::Text(text)),
        Input::Bytes(bytes) => Some(ContentField::Bytes(bytes)),
        Input::None | Input::CopyOf(_) => None,
    };
    stdin.into_iter().chain(command.files.iter_mut().map(|(_, text)| ContentField::Text(text))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::call::{Attributes, Change, Effect, FilesWrite, Target};
    use crate::event::Instance;

    #[test]
    fn contents_leave_an_event_and_come_back_as_they_were() {
        let file = |content| FileWant::File { content, attributes: Attributes::default(), validate: Vec::new() };
        let files = |want| WriteOp::Files(FilesWrite { path: "/x".to_owned(), want });
        let command = Command {
            stdin: Input::Text(Text::plain("hunter2")),
            files: vec![("KEY".to_owned(), Text::plain("hunter2"))],
            ..Command::default()
        };
        let acts = [
            files(file(Content::Text(Text::plain("hunter2")))),
            files(file(Content::Bytes(Bytes(b"hunter2\xff".to_vec())))),
            files(FileWant::Tree { archive: "hunter2".into() }),
            WriteOp::Ssh(SshWrite::Run { pipeline: vec![command], done_when: None, undo: Undo::Harmless }),
        ];
        for op in acts {
            assert!(!are_missing_in(&op));
            let call = Call::Change(Change { op, effect: Effect::default() });
            let instance = Instance { step: "s".to_owned(), host: None, item: None };
            let whole = Event::Unchanged { instance, call: 1, request: Request { target: Target::Controller, call } };

            let mut event = whole.clone();
            let contents = take(&mut event);
            let text = serde_json::to_string(&event).expect("an event");
            assert!(text.contains(MARKER) && !text.contains("hunter2") && !text.contains("aHVudGVy"), "{text}");
            let Event::Unchanged { request: Request { call: Call::Change(change), .. }, .. } = &event else { panic!() };
            assert!(are_missing_in(&change.op));

            restore(&mut event, contents);
            assert_eq!(event, whole);
        }
    }
}

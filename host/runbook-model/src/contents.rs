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

/// The text that replaces a file content in an event.
pub const MARKER: &str = "\u{27E6}file content\u{27E7}";

/// A field that holds a content.
enum Field<'a> {
    Bytes(&'a mut Bytes),
    Text(&'a mut Text),
    Json(&'a mut Value),
}

impl Field<'_> {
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
    of_event(event).into_iter().map(Field::take).collect()
}

/// Restores the contents that [`take`] has returned. If they don't fit the event, the markers stay.
pub fn put_back(event: &mut Event, contents: Vec<Value>) {
    let fields = of_event(event);
    if fields.len() == contents.len() {
        fields.into_iter().zip(contents).for_each(|(field, content)| field.put(content));
    }
}

/// True if a change has a marker in place of a content: it comes from a journal that couldn't be decrypted, and must
/// not be made.
pub fn are_missing_in(op: &WriteOp) -> bool {
    of_act(&mut op.clone()).iter().any(Field::is_marker)
}

/// True if an answer has a marker in place of the file's content.
pub fn is_missing_in(response: &Response) -> bool {
    matches!(response, Ok(Answer::Bytes(bytes)) if bytes.0 == MARKER.as_bytes())
}

fn of_event(event: &mut Event) -> Vec<Field<'_>> {
    match event {
        Event::Looked { response: Ok(Answer::Bytes(bytes)), .. } => vec![Field::Bytes(bytes)],
        Event::Looked { request, .. }
        | Event::Denied { request, .. }
        | Event::Planned { request, .. }
        | Event::Intended { request, .. }
        | Event::Unchanged { request, .. }
        | Event::Deferred { request, .. } => of_request(request),
        Event::StepStarted { inputs: values, .. } | Event::StepFinished { outputs: values, .. } => of_values(values),
        _ => Vec::new(),
    }
}

fn of_values(values: &mut Value) -> Vec<Field<'_>> {
    match values {
        Value::Array(items) => items.iter_mut().flat_map(of_values).collect(),
        Value::Object(map) => {
            let is_content = |name: &str, value: &Value| name == "content" && (value.is_string() || value.is_object());
            let fields = map.iter_mut().map(|(name, value)| match is_content(name, value) {
                true => vec![Field::Json(value)],
                false => of_values(value),
            });
            fields.flatten().collect()
        }
        _ => Vec::new(),
    }
}

fn of_request(request: &mut Request) -> Vec<Field<'_>> {
    match &mut request.call {
        Call::Change(change) => of_act(&mut change.op),
        Call::Read(ReadOp::Ssh(SshRead::Observe { commands })) => commands.iter_mut().flat_map(of_command).collect(),
        Call::Read(_) | Call::Note(_) => Vec::new(),
    }
}

fn of_act(op: &mut WriteOp) -> Vec<Field<'_>> {
    match op {
        WriteOp::Files(op) => match &mut op.want {
            FileWant::File { content: Content::Text(text), .. } => vec![Field::Text(text)],
            FileWant::File { content: Content::Bytes(bytes), .. } | FileWant::Tree { archive: bytes } => {
                vec![Field::Bytes(bytes)]
            }
            _ => Vec::new(),
        },
        WriteOp::Ssh(SshWrite::Run { pipeline, done_when, undo }) => {
            let inverse = match undo {
                Undo::Inverse { command, .. } => Some(command.as_mut()),
                _ => None,
            };
            pipeline.iter_mut().chain(done_when.as_deref_mut()).chain(inverse).flat_map(of_command).collect()
        }
        WriteOp::Ssh(SshWrite::Confirm { commit, revert, .. }) => {
            [commit.as_mut(), revert.as_mut()].into_iter().flat_map(of_command).collect()
        }
        WriteOp::Kube(KubeWrite::PutBack { before: Some(bytes), .. }) => vec![Field::Bytes(bytes)],
        WriteOp::Kube(KubeWrite::Exec { stdin, .. }) if !stdin.0.is_empty() => vec![Field::Bytes(stdin)],
        WriteOp::Ssh(_) | WriteOp::Kube(_) => Vec::new(),
    }
}

fn of_command(command: &mut Command) -> Vec<Field<'_>> {
    // The journal stores none of the input of a command that prints a secret, not even encrypted.
    if command.secret_output.is_some() {
        return Vec::new();
    }
    let stdin = match &mut command.stdin {
        Input::Text(text) => Some(Field::Text(text)),
        Input::Bytes(bytes) => Some(Field::Bytes(bytes)),
        Input::None | Input::CopyOf(_) => None,
    };
    stdin.into_iter().chain(command.files.iter_mut().map(|(_, text)| Field::Text(text))).collect()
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

            put_back(&mut event, contents);
            assert_eq!(event, whole);
        }
    }
}

//! Encodes and decodes the lines of a journal. Each line is a record as JSON, with a checksum.
//!
//! Newer programs must always be able to read a journal, and older ones read as much as they understand. The first
//! record has the writer's version. A last line that a crash cut off is ignored. A line in the middle with a wrong
//! checksum is damage, and the error gives its record number.
//!
//! Since version 1.4, a record has markers in place of the contents of files. The contents follow in the same line,
//! encrypted.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::call::{Answer, Prior};
use crate::contents;
use crate::event::{Event, PluginPin, Record, VERSION};
use crate::redact::{self, Redactor};
use crate::state::{State, TransitionError};

/// The name of the journal in the folder of a run.
pub const FILE: &str = "journal.jsonl";

/// The reason why a journal can't be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// A record in the middle is damaged.
    #[error("record {seq} of the journal is damaged: {why}")]
    Damaged {
        /// The number of the record, from 1.
        seq: u64,
        /// The kind of damage.
        why: Damage,
    },
    /// The journal has another major version.
    #[error("the journal was written in version {found}, this program reads {VERSION}")]
    Version {
        /// The writer's version.
        found: String,
    },
    /// An event is impossible after the events before it.
    #[error("record {seq} of the journal cannot follow: {why}")]
    Illegal {
        /// The number of the record, from 1.
        seq: u64,
        /// The rule that the event breaks.
        why: TransitionError,
    },
}

/// The way in which a line of a journal is damaged.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Damage {
    /// The line has no newline at its end.
    #[error("it is cut")]
    Truncated,
    /// The line or its record can't be parsed. The string is the parser's message.
    #[error("{0}")]
    InvalidJson(String),
    /// The record doesn't match its checksum.
    #[error("its checksum does not match")]
    Checksum,
    /// The record has this number, which isn't that of its line.
    #[error("it says that it is record {0}")]
    WrongNumber(u64),
}

/// One line of a journal, with its record still unparsed.
#[derive(Deserialize)]
struct Line<'a> {
    /// The first 8 bytes of the SHA-256 of the record's text, as hex.
    sum: String,
    #[serde(borrow)]
    record: &'a serde_json::value::RawValue,
    /// The contents of files that the record has markers for: a JSON array, encrypted.
    contents: Option<&'a str>,
}

/// Encrypts and decrypts the contents of files in a journal.
pub trait Cipher: Send + Sync {
    /// Returns the encrypted bytes as a string that needs no escapes in JSON.
    fn encrypt(&self, plain: &[u8]) -> Option<String>;

    /// Returns `None` if the text was encrypted with another key, or is damaged.
    fn decrypt(&self, encrypted: &str) -> Option<Vec<u8>>;
}

/// The start of a line, up to the record. The checksum replaces the zeros.
const LINE_START: &[u8] = b"{\"sum\":\"0000000000000000\",\"record\":";
/// The end of a line.
const LINE_END: &[u8] = b"}\n";
/// The position of the checksum in [`LINE_START`].
const CHECKSUM_RANGE: std::ops::Range<usize> = 8..24;

/// The usual size in bytes of a line without its large fields, for reserving memory.
const TYPICAL_LINE_BYTES: usize = 512;

/// Encodes a record as a journal line, including the newline.
pub fn encode(record: &Record) -> String {
    let mut line = LINE_START.to_vec();
    if serde_json::to_writer(&mut line, record).is_err() {
        line.truncate(LINE_START.len());
        line.extend_from_slice(b"null");
    }
    finish_line(&mut line, 0);
    String::from_utf8_lossy(&line).into_owned()
}

/// Appends a record to `lines`, after redacting any secrets that a plugin or an error message brought into it. Returns
/// the record as it was written, or `None` if it can't be redacted without damage. Nothing is appended then.
pub fn encode_clean(record: Record, redactor: &Redactor, lines: &mut Vec<u8>) -> Option<Record> {
    let start = lines.len();
    lines.reserve(LINE_START.len() + record.event.weight() + TYPICAL_LINE_BYTES);
    lines.extend_from_slice(LINE_START);
    let text = lines.len();
    let written = serde_json::to_writer(&mut *lines, &record).is_ok();

    // Few records contain a secret. So the encoded text is searched once, and only a hit makes us redact field by
    // field.
    if written && !redactor.may_be_in(&lines[text..]) && !redact::may_have_to_hide(&lines[text..]) {
        finish_line(lines, start);
        return Some(record);
    }

    lines.truncate(start);
    let record = redact_record(record, redactor)?;
    lines.extend_from_slice(encode(&record).as_bytes());
    Some(record)
}

/// Works like [`encode_clean`], and also encrypts the contents of files. The returned record still has them.
pub fn encode_encrypted(
    mut record: Record,
    redactor: &Redactor,
    cipher: &dyn Cipher,
    lines: &mut Vec<u8>,
) -> Option<Record> {
    let taken = contents::take_redacted(&mut record.event, redactor)?;
    let mut record = encode_clean(record, redactor, lines)?;
    if taken.is_empty() {
        return Some(record);
    }

    let plain = serde_json::to_vec(&taken).unwrap_or_default();
    if let Some(encrypted) = cipher.encrypt(&plain) {
        lines.truncate(lines.len() - LINE_END.len());
        lines.extend_from_slice(format!(",\"contents\":\"{encrypted}\"").as_bytes());
        lines.extend_from_slice(LINE_END);
    }
    contents::restore(&mut record.event, taken);
    Some(record)
}

fn redact_record(mut record: Record, redactor: &Redactor) -> Option<Record> {
    // Only numbers from plugins and clusters can be secrets. The event's own numbers never are.
    match &mut record.event {
        Event::StepFinished { outputs, .. } => redactor.hide_numbers(outputs),
        Event::Looked { response: Ok(Answer::Object(Some(object))), .. } => redactor.hide_numbers(object),
        Event::Looked { response: Ok(Answer::Objects(objects)), .. } => {
            objects.iter_mut().for_each(|object| redactor.hide_numbers(object));
        }
        _ => {}
    }

    let whole = Vec::from_iter(opaque_fields(&mut record.event).into_iter().map(std::mem::take));
    let mut clean = redacted(&record, redactor)?;
    opaque_fields(&mut clean.event).into_iter().zip(whole).for_each(|(field, whole)| *field = whole);
    Some(clean)
}

/// Returns the ids, hashes and encrypted fields of an event, which must not be redacted. They reveal nothing, but may
/// contain a short secret by chance, and redacting that would destroy them.
fn opaque_fields(event: &mut Event) -> Vec<&mut String> {
    fn hashes(plugins: &mut [PluginPin]) -> impl Iterator<Item = &mut String> {
        plugins.iter_mut().map(|it| &mut it.sha256)
    }
    match event {
        Event::RunStarted { run, sha256, boot_id, plugins, .. } => {
            hashes(plugins).chain([run, sha256, boot_id]).collect()
        }
        Event::Reopened { sha256, boot_id, plugins, .. } => hashes(plugins).chain([sha256, boot_id]).collect(),
        Event::StepStarted { fingerprint: text, .. }
        | Event::Secret { kept: text, .. }
        | Event::StateRead { digest: text, .. }
        | Event::TookOver { run: text, .. } => vec![text],
        Event::Intended { kept, prior: Prior::Process { boot_id, .. }, .. } => {
            kept.iter_mut().chain([boot_id]).collect()
        }
        Event::Intended { kept, .. } | Event::Deferred { kept, .. } | Event::Looked { kept, .. } => {
            kept.iter_mut().collect()
        }
        _ => Vec::new(),
    }
}

/// Returns a value as the journal stores it, with secrets redacted. `None` if the redacted value no longer fits its
/// type.
pub fn redacted<T: Serialize + DeserializeOwned>(thing: &T, redactor: &Redactor) -> Option<T> {
    let mut clean = redactor.typed::<T>(&serde_json::to_value(thing).ok()?)?;
    redact::hide_kubernetes_secrets(&mut clean);
    redact::hide_secret_sources(&mut clean);
    serde_json::from_value(clean).ok()
}

/// Writes the checksum into the line that begins at `start`, and ends the line.
fn finish_line(lines: &mut Vec<u8>, start: usize) {
    let sum = checksum(&lines[start + LINE_START.len()..]);
    lines[start + CHECKSUM_RANGE.start..start + CHECKSUM_RANGE.end].copy_from_slice(sum.as_bytes());
    lines.extend_from_slice(LINE_END);
}

fn checksum(text: &[u8]) -> String {
    hex::encode(&Sha256::digest(text)[..8])
}

/// Reads a journal. Its records have markers in place of the contents of files.
///
/// # Errors
///
/// The journal is damaged in the middle, has another major version, or has events in an impossible order. A last line
/// that was cut off is no error.
pub fn decode(text: &str) -> Result<Vec<Record>, ReadError> {
    decode_with(text, None)
}

/// Reads a journal, with the file contents that the cipher can decrypt.
///
/// # Errors
///
/// See [`decode`].
pub fn decode_with(text: &str, cipher: Option<&dyn Cipher>) -> Result<Vec<Record>, ReadError> {
    let mut state = State::default();
    let follow = |record: Result<Record, ReadError>| {
        let record = record?;
        let next = std::mem::take(&mut state).next(&record.event);
        state = next.map_err(|why| ReadError::Illegal { seq: record.seq, why })?;
        Ok(record)
    };
    records(text, cipher).map(follow).collect()
}

/// Decodes the records of a journal one by one. The caller must check that their order is possible.
pub(crate) fn records(text: &str, cipher: Option<&dyn Cipher>) -> impl Iterator<Item = Result<Record, ReadError>> {
    let mut lines = (1..).zip(text.split_inclusive('\n')).peekable();
    std::iter::from_fn(move || {
        let (seq, line) = lines.next()?;
        match decode_line(line, cipher) {
            Ok(record) => Some(check_sequence(record, seq)),
            Err(_) if lines.peek().is_none() => None,
            Err(why) => Some(Err(ReadError::Damaged { seq, why })),
        }
    })
}

fn check_sequence(record: Record, seq: u64) -> Result<Record, ReadError> {
    if record.seq != seq {
        return Err(ReadError::Damaged { seq, why: Damage::WrongNumber(record.seq) });
    }
    if let Event::RunStarted { version, .. } = &record.event {
        let major = |version: &str| version.split('.').next().map(str::to_owned);
        if major(version) != major(VERSION) {
            return Err(ReadError::Version { found: version.clone() });
        }
    }
    Ok(record)
}

fn decode_line(line: &str, cipher: Option<&dyn Cipher>) -> Result<Record, Damage> {
    if !line.ends_with('\n') {
        return Err(Damage::Truncated);
    }
    let line: Line<'_> = serde_json::from_str(line).map_err(|error| Damage::InvalidJson(error.to_string()))?;
    if checksum(line.record.get().as_bytes()) != line.sum {
        return Err(Damage::Checksum);
    }
    let mut record: Record =
        serde_json::from_str(line.record.get()).map_err(|error| Damage::InvalidJson(error.to_string()))?;
    let plain = cipher.zip(line.contents).and_then(|(cipher, encrypted)| cipher.decrypt(encrypted));
    if let Some(taken) = plain.and_then(|plain| serde_json::from_slice(&plain).ok()) {
        contents::restore(&mut record.event, taken);
    }
    Ok(record)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::event::{Instance, RunOutcome, StepOutcome, Summary, Verb};

    fn started() -> Event {
        Event::RunStarted {
            run: "r".into(),
            version: VERSION.into(),
            program: "0.1.0".into(),
            verb: Verb::Exec,
            runbook: "x".into(),
            file: "x.toml".into(),
            sha256: String::new(),
            steps: Vec::new(),
            plugins: Vec::new(),
            inputs: serde_json::json!({}),
            pid: 1,
            boot_id: String::new(),
            rto_ms: None,
        }
    }

    fn journal() -> String {
        let instance = Instance { step: "a".into(), host: None, item: None };
        let events = [
            started(),
            Event::StepStarted {
                instance: instance.clone(),
                attempt: 1,
                calls: 0,
                inputs: serde_json::Value::Null,
                roles: Vec::new(),
                fingerprint: String::new(),
                ahead: false,
            },
            Event::StepFinished {
                instance,
                outcome: StepOutcome::Unchanged,
                outputs: serde_json::Value::Null,
                reason: None,
                elapsed_ms: 1,
            },
            Event::RunFinished { outcome: RunOutcome::Succeeded, summary: Summary::default(), elapsed_ms: 2 },
        ];
        events.into_iter().enumerate().map(|(i, event)| encode(&Record { seq: i as u64 + 1, at: 0, event })).collect()
    }

    #[test]
    fn every_cut_is_a_torn_tail() {
        let text = journal();
        let all = decode(&text).expect("whole").len();
        for cut in 0..text.len() {
            let records = decode(&text[..cut]).expect("a cut is no damage");
            assert!(records.len() < all || cut == text.len());
        }
    }

    #[test]
    fn damage_in_the_middle_is_refused_with_its_number() {
        let text = journal().replacen("\"attempt\":1", "\"attempt\":2", 1);
        assert!(matches!(decode(&text), Err(ReadError::Damaged { seq: 2, .. })));
    }

    #[test]
    fn a_newer_minor_is_read_and_another_major_refused() {
        let newer = "{\"seq\":2,\"at\":0,\"event\":{\"kind\":\"from_the_future\",\"x\":1}}";
        let first = journal().split_inclusive('\n').next().expect("a line").to_owned();
        let text = format!("{first}{{\"sum\":\"{}\",\"record\":{newer}}}\n", checksum(newer.as_bytes()));
        let records = decode(&text).expect("tolerated");
        assert_eq!(records[1].event, Event::Unknown);

        let first = encode(&Record { seq: 1, at: 0, event: started() });
        let record = first.replace(&format!("\"version\":\"{VERSION}\""), "\"version\":\"2.0\"");
        let record = record.split_once("\"record\":").expect("a record").1.trim_end().strip_suffix('}').expect("end");
        let text = format!("{{\"sum\":\"{}\",\"record\":{record}}}\n", checksum(record.as_bytes()));
        assert_eq!(decode(&text), Err(ReadError::Version { found: "2.0".into() }));
    }

    #[test]
    fn a_secret_is_hidden_where_it_is_a_number_of_somebody_else() {
        let redactor = Redactor::new(&[("pin".to_owned(), "4711".to_owned())].into());
        let event = Event::StepFinished {
            instance: Instance { step: "a".into(), host: None, item: None },
            outcome: StepOutcome::Unchanged,
            outputs: serde_json::json!({"pin": 4711, "all": [4711, 47110, 4711.5, -4711, true]}),
            reason: None,
            elapsed_ms: 4711,
        };
        let mut line = Vec::new();
        let clean = encode_clean(Record { seq: 4711, at: 4711, event }, &redactor, &mut line).expect("written");
        assert_eq!((clean.seq, clean.at), (4711, 4711));
        let Event::StepFinished { outputs, elapsed_ms: 4711, .. } = &clean.event else { panic!("{clean:?}") };
        let token = redact::token("pin:number");
        assert_eq!(*outputs, serde_json::json!({"pin": token, "all": [token, 47110, 4711.5, -4711, true]}));
        assert_eq!(String::from_utf8(line).expect("text"), encode(&clean));
    }

    #[test]
    fn what_is_sealed_stays_whole_though_a_secret_stands_in_it_by_chance() {
        let redactor = Redactor::new(&[("pin".to_owned(), "4711".to_owned())].into());
        let instance = || Instance { step: "a".into(), host: None, item: None };
        let secret = Event::Secret { instance: instance(), name: "4711".into(), kept: "x4711x".into() };
        let started = Event::StepStarted {
            instance: instance(),
            attempt: 1,
            calls: 0,
            inputs: serde_json::json!({"pin": "4711"}),
            roles: Vec::new(),
            fingerprint: "a4711a".into(),
            ahead: false,
        };
        let written =
            |event| encode_clean(Record { seq: 1, at: 1, event }, &redactor, &mut Vec::new()).expect("written").event;
        let Event::Secret { name, kept, .. } = written(secret) else { panic!("it is one") };
        assert_eq!((name, kept.as_str()), (redact::token("pin"), "x4711x"));
        let Event::StepStarted { inputs, fingerprint, .. } = written(started) else { panic!("it is one") };
        assert_eq!(inputs, serde_json::json!({"pin": redact::token("pin")}));
        assert_eq!(fingerprint, "a4711a", "or the step would be begun anew");
    }

    #[test]
    fn nothing_follows_the_end() {
        let mut text = journal();
        text.push_str(&encode(&Record { seq: 5, at: 0, event: Event::Entered { block: "b".into() } }));
        assert!(matches!(decode(&text), Err(ReadError::Illegal { seq: 5, .. })));
    }
}

//! Tests that journal lines can be read back, and contain no secret in any form.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use proptest::prelude::*;
use runbook_model::bytes::Bytes;
use runbook_model::call::{
    Answer, Call, CallError, Change, Command, Effect, Exit, FilesRead, KubeWrite, Output, ReadOp, Request, Response,
    SshRead, Target, WriteOp,
};
use runbook_model::event::{Event, Instance, Record, VERSION, Verb};
use runbook_model::journal;
use runbook_model::redact::{self, Redactor};
use serde_json::{Value, json};

const NAMES: [&str; 3] = ["plain", "awkward", "lines"];
const VALUES: [&str; 3] = ["hunter22", "s3\"cr\\et\t/\u{e4}", "first line of it\nsecond line of it is longer\n"];

/// The redactor is shared, because building it takes longer than using it.
static REDACTOR: LazyLock<Redactor> = LazyLock::new(|| {
    let pairs = NAMES.iter().zip(VALUES).map(|(name, value)| ((*name).to_owned(), value.to_owned()));
    Redactor::new(&pairs.collect::<BTreeMap<_, _>>())
});

/// The forms in which a secret is looked for, and texts that only look a little like one.
fn forms() -> Vec<String> {
    let mut forms =
        vec!["hunter2".to_owned(), "kind".to_owned(), "Secret".to_owned(), "\u{27E6}secret:plain\u{27E7}".to_owned()];
    for value in VALUES {
        let json = Value::String(value.to_owned()).to_string();
        forms.extend([
            value.to_owned(),
            STANDARD.encode(value),
            json[1..json.len() - 1].to_owned(),
            value.bytes().map(|byte| format!("{byte:02x}")).collect(),
        ]);
    }
    forms
}

fn text() -> impl Strategy<Value = String> {
    let part = prop_oneof![3 => "[ -~\\n\\t\"\\\\\u{e4}\u{0}]{0,12}", 1 => prop::sample::select(forms())];
    prop::collection::vec(part, 0..4).prop_map(|parts| parts.concat())
}

fn value() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![
        text().prop_map(Value::String),
        any::<i32>().prop_map(Value::from),
        Just(json!({"kind": "Secret", "data": {"a": "b"}}))
    ];
    leaf.prop_recursive(3, 12, 4, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..4).prop_map(Value::Array),
            prop::collection::vec((text(), inner), 0..4)
                .prop_map(|entries| Value::Object(entries.into_iter().collect())),
        ]
    })
}

fn bytes() -> impl Strategy<Value = Bytes> {
    prop_oneof![
        text().prop_map(|text| Bytes(text.into_bytes())),
        prop::collection::vec(any::<u8>(), 0..20).prop_map(Bytes)
    ]
}

fn response() -> impl Strategy<Value = Response> {
    prop_oneof![
        bytes().prop_map(|bytes| Ok(Answer::Bytes(bytes))),
        text().prop_map(|text| Ok(Answer::Text(text))),
        value().prop_map(|value| Ok(Answer::Object(Some(value)))),
        (bytes(), bytes()).prop_map(|(stdout, stderr)| Ok(Answer::Outputs(vec![Output {
            exit: Exit::Code(0),
            stdout,
            stderr
        }]))),
        text().prop_map(|text| Err(CallError::Failed(text))),
    ]
}

fn call() -> impl Strategy<Value = Call> {
    prop_oneof![
        text().prop_map(|path| Call::Read(ReadOp::Files(FilesRead::Read { path, limit: 1 }))),
        prop::collection::vec(text(), 1..3).prop_map(|argv| {
            let commands = vec![Command { argv, ..Command::default() }];
            Call::Read(ReadOp::Ssh(SshRead::Observe { commands }))
        }),
        value().prop_map(|manifest| {
            let op = WriteOp::Kube(KubeWrite::Apply { manifest, force: false });
            Call::Change(Change { op, effect: Effect::default() })
        }),
    ]
}

fn event() -> impl Strategy<Value = Event> {
    let instance = || Instance { step: "a".to_owned(), host: Some("n1".to_owned()), item: None };
    let request = |call| Request { target: Target::Machine("n1".to_owned()), call };
    prop_oneof![
        (call(), response()).prop_map(move |(call, response)| {
            Event::Looked { instance: instance(), call: 1, request: request(call), response, elapsed_us: 5, kept: None }
        }),
        (call(), text()).prop_map(move |(call, reason)| {
            Event::Denied { instance: instance(), call: 1, request: request(call), reason }
        }),
        value().prop_map(move |value| Event::Baseline { instance: instance(), key: "k".to_owned(), value }),
        prop::collection::vec(text(), 0..3).prop_map(move |left| Event::Checked { instance: instance(), left }),
    ]
}

/// Redacts a record field by field, as a slow but reliable oracle.
fn by_the_book(record: &Record, redactor: &Redactor) -> (Record, String) {
    let mut value = redactor.json(serde_json::to_value(record).expect("a record"));
    redact::hide_kubernetes_secrets(&mut value);
    redact::hide_secret_sources(&mut value);
    let record = serde_json::from_value(value).expect("still a record");
    let line = journal::encode(&record);
    (record, line)
}

fn begun() -> Vec<Event> {
    let started = Event::RunStarted {
        run: "r".into(),
        version: VERSION.into(),
        program: "0.1.0".into(),
        verb: Verb::Exec,
        runbook: "x".into(),
        file: "x.toml".into(),
        sha256: String::new(),
        steps: Vec::new(),
        plugins: Vec::new(),
        inputs: json!({}),
        pid: 1,
        boot_id: String::new(),
        rto_ms: None,
    };
    let instance = Instance { step: "a".into(), host: Some("n1".into()), item: None };
    vec![started, step_started(instance)]
}

proptest! {
    #[test]
    fn what_is_written_quickly_is_what_is_written_surely(event in event(), before in text()) {
        let record = Record { seq: 7, at: 1_700_000_000_000, event };
        let (sure, line) = by_the_book(&record, &REDACTOR);
        let mut lines = before.clone().into_bytes();
        let quick = journal::encode_clean(record.clone(), &REDACTOR, &mut lines).expect("written");
        prop_assert_eq!(&quick, &sure);
        prop_assert_eq!(String::from_utf8(lines).expect("text"), before + &line);
        let mut again = Vec::new();
        prop_assert_eq!(journal::encode_clean(quick.clone(), &REDACTOR, &mut again), Some(quick));
    }

    #[test]
    fn no_part_of_a_line_damages_its_record_by_being_a_secret(event in event(), at: prop::sample::Index) {
        let record = Record { seq: 7, at: 5, event };
        let record = journal::encode_clean(record, &REDACTOR, &mut Vec::new()).expect("written");
        let before = serde_json::to_string(&record).expect("JSON");
        let words = before.split(|it: char| !it.is_ascii_alphabetic() && it != '_').filter(|it| it.len() >= 4);
        let secret = at.get(&Vec::from_iter(words)).chars().take(9).collect::<String>();
        let redactor = Redactor::new(&[("x".to_owned(), secret.clone())].into());

        let written = journal::encode_clean(record.clone(), &redactor, &mut Vec::new()).expect("written");
        let text = serde_json::to_string(&written).expect("JSON");
        // An encoded form can't be put back.
        prop_assume!(!text.contains("secret:x:"));
        let filled = text.replace(&redact::token("x"), &secret);
        prop_assert_eq!(serde_json::from_str::<Record>(&filled).expect("a record"), record, "{}", secret);
    }

    #[test]
    fn what_is_written_is_read_back(events in prop::collection::vec(event(), 0..6)) {
        let mut lines = Vec::new();
        let mut written = Vec::new();
        for (index, event) in begun().into_iter().chain(events).enumerate() {
            let record = Record { seq: index as u64 + 1, at: 5, event };
            written.push(journal::encode_clean(record, &REDACTOR, &mut lines).expect("written"));
        }
        let text = String::from_utf8(lines).expect("text");
        prop_assert_eq!(journal::decode(&text), Ok(written));
    }
}

#[test]
fn binary_data_lose_their_secrets_and_nothing_else() {
    let redactor =
        Redactor::new(&[("pin".to_owned(), "4711".to_owned()), ("pw".to_owned(), "stdout".to_owned())].into());
    let by_chance = STANDARD.decode("////4711").expect("base64");
    let record = |secret: &str| {
        let (stdout, stderr) =
            (Bytes([&by_chance, secret.as_bytes()].concat()), format!("is {secret}").as_str().into());
        let response = Ok(Answer::Outputs(vec![Output { exit: Exit::Code(0), stdout, stderr }]));
        let instance = Instance { step: "a".into(), host: None, item: None };
        Record { seq: 1, at: 1, event: Event::Changed { instance, call: 1, response, elapsed_us: 1 } }
    };
    let written = journal::encode_clean(record("stdout"), &redactor, &mut Vec::new());
    assert_eq!(written, Some(record(&redact::token("pw"))));
}

#[test]
fn a_token_that_stood_there_before_gives_no_secret() {
    let answer = Ok(Answer::Text("\u{27E6}secret:awkward\u{27E7} hunter22".to_owned()));
    let (clean, found) = REDACTOR.response(answer);
    assert_eq!(clean, Ok(Answer::Text("\u{27E6}secret:awkward\u{27E7} \u{27E6}secret:plain\u{27E7}".to_owned())));
    assert_eq!(found.into_iter().collect::<Vec<_>>(), ["plain"]);
}

fn step_started(instance: Instance) -> Event {
    let (inputs, roles, fingerprint) = (serde_json::Value::Null, Vec::new(), String::new());
    Event::StepStarted { instance, attempt: 1, calls: 0, inputs, roles, fingerprint, ahead: false }
}

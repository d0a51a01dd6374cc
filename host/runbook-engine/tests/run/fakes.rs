//! A world of files and commands in memory, and plugins that are plain functions.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use runbook_engine::journal::Start;
use runbook_model::bytes::Bytes;
use runbook_model::call::*;
use runbook_model::delta;
use runbook_model::event::{Event, Instance, VERSION, Verb};
use runbook_model::state;
use runbook_traits::backend::{Backend, CallContext, DueNote};
use runbook_traits::plugin::{Broker, PluginCall, PluginError, Plugins};
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use super::common::{Catalog, action, command};

/// A journal in which the run has begun.
pub(crate) fn begun() -> Start {
    let first = Event::RunStarted {
        run: "r".into(),
        version: VERSION.into(),
        program: "test".into(),
        verb: Verb::Exec,
        runbook: "x".into(),
        file: "x.toml".into(),
        sha256: String::new(),
        steps: Vec::new(),
        plugins: Vec::new(),
        inputs: Value::Null,
        pid: 1,
        boot_id: String::new(),
        rto_ms: None,
    };
    Start { seq: 0, at: 0, state: state::State::default().next(&first).expect("it begins") }
}

/// An instance of a step begins.
pub(crate) fn step_started(instance: Instance, attempt: u32) -> Event {
    let (inputs, roles, fingerprint) = (Value::Null, Vec::new(), String::new());
    Event::StepStarted { instance, attempt, calls: 0, inputs, roles, fingerprint, ahead: false }
}

/// Files of machines, and what was done to them.
#[derive(Default)]
pub(crate) struct World(pub(crate) Mutex<State>);

#[derive(Default)]
pub(crate) struct State {
    pub(crate) files: BTreeMap<(Target, String), String>,
    pub(crate) done: Vec<String>,
    pub(crate) down: BTreeSet<String>,
    /// Changes that arrived where nothing may be changed.
    pub(crate) violations: usize,
    /// The journal's file, where every change must be intended before it is made.
    pub(crate) journal: Option<PathBuf>,
    /// The change during which somebody cancels the run.
    pub(crate) cancels_at: Option<(String, CancellationToken)>,
}

impl World {
    pub(crate) fn state(&self) -> std::sync::MutexGuard<'_, State> {
        self.0.lock().expect("no test panics in it")
    }

    fn reach(&self, target: &Target) -> Result<(), CallError> {
        let down = self.state().down.contains(&target.to_string());
        if down { Err(CallError::Unreachable(format!("{target} does not answer"))) } else { Ok(()) }
    }

    fn stat(&self, target: &Target, path: &str) -> Option<Stat> {
        let state = self.state();
        let content = state.files.get(&(target.clone(), path.to_owned()))?;
        Some(Stat {
            kind: FileKind::File,
            size: content.len() as u64,
            mode: 0o644,
            owner: "root".into(),
            group: "root".into(),
            link_target: None,
        })
    }
}

#[async_trait]
impl Backend for World {
    async fn read(&self, target: &Target, read: &ReadOp, _: &CallContext) -> Response {
        self.reach(target)?;
        match read {
            ReadOp::Files(FilesRead::Stat { path }) => Ok(Answer::Stat(self.stat(target, path))),
            ReadOp::Files(FilesRead::Read { path, .. }) => {
                let content = self.state().files.get(&(target.clone(), path.clone())).cloned();
                content.map(|c| Answer::Bytes(Bytes::from(c.as_str()))).ok_or_else(|| CallError::NotFound(path.clone()))
            }
            ReadOp::Ssh(SshRead::Facts) => Ok(Answer::Facts(Facts {
                hostname: target.to_string(),
                os_id: "debian".into(),
                os_version: "12".into(),
                arch: "x86_64".into(),
                boot_id: String::new(),
            })),
            ReadOp::Ssh(SshRead::Observe { commands }) => Ok(Answer::Outputs(
                commands
                    .iter()
                    .map(|command| {
                        let there = command.argv[0] == "test" && self.stat(target, &command.argv[2]).is_some();
                        Output {
                            exit: Exit::Code(if there { 0 } else { 1 }),
                            stdout: Bytes::default(),
                            stderr: Bytes::default(),
                        }
                    })
                    .collect(),
            )),
            other => Err(CallError::Invalid(format!("{other:?}"))),
        }
    }

    async fn prior(&self, target: &Target, op: &WriteOp, _: &CallContext) -> Result<Prior, CallError> {
        self.reach(target)?;
        Ok(match op {
            WriteOp::Files(FilesWrite { path, want }) => {
                let wanted_sha256 = match want {
                    FileWant::File { content, .. } => Some(runbook_model::overlay::plain_sha256(content)),
                    _ => None,
                };
                let content = self.state().files.get(&(target.clone(), path.clone())).cloned();
                Prior::File(FilePrior {
                    stat: self.stat(target, path),
                    sha256: content.as_ref().map(|c| delta::sha256(c.as_bytes())),
                    content: content.map(|c| Bytes::from(c.as_str())),
                    wanted_sha256,
                    ..FilePrior::default()
                })
            }
            WriteOp::Ssh(SshWrite::Run { done_when: Some(command), .. }) => {
                Prior::DoneWhen(self.stat(target, &command.argv[2]).is_some())
            }
            _ => Prior::None,
        })
    }

    async fn write(&self, target: &Target, op: &WriteOp, _: &Prior, ctx: &CallContext) -> Response {
        self.reach(target)?;
        if ctx.cancel.is_cancelled() {
            return Err(CallError::Failed("cancelled".into()));
        }
        let mut state = self.state();
        let intended = || state.journal.as_ref().map(|path| std::fs::read_to_string(path).expect("it is there"));
        let intents = intended().map(|journal| journal.matches("\"kind\":\"intended\"").count());
        if ctx.read_only || intents.is_some_and(|intents| intents <= state.done.len()) {
            state.violations += 1;
        }
        match op {
            WriteOp::Files(FilesWrite { path, want: FileWant::File { content, .. } }) => {
                let text = String::from_utf8(delta::visible(content).unwrap_or_default()).expect("text");
                state.done.push(format!("{target}: write {path}"));
                state.files.insert((target.clone(), path.clone()), text);
                if let Some((at, cancel)) = &state.cancels_at
                    && *at == format!("write {path}")
                {
                    cancel.cancel();
                }
                Ok(Answer::Verdict(Verdict::Changed))
            }
            WriteOp::Ssh(SshWrite::Run { pipeline, .. }) => {
                let argv = &pipeline[0].argv;
                state.done.push(format!("{target}: {}", argv.join(" ")));
                if argv[0] == "touch" {
                    state.files.insert((target.clone(), argv[1].clone()), String::new());
                }
                let exit = Exit::Code(if argv[0] == "false" { 1 } else { 0 });
                Ok(Answer::Outcome(Outcome::Done(Output { exit, stdout: Bytes::default(), stderr: Bytes::default() })))
            }
            other => Err(CallError::Invalid(format!("{other:?}"))),
        }
    }

    fn keeps_order(&self, _: &Target) -> bool {
        false
    }

    async fn find_outcome(
        &self,
        target: &Target,
        _: &WriteOp,
        _: &Prior,
        _: &CallContext,
    ) -> Result<ChangeOutcome, CallError> {
        Ok(ChangeOutcome::Unclear(format!("{target} keeps no notes of what was carried out")))
    }

    async fn adopt(&self, _: &Target, _: &WriteOp, _: &CallContext) -> Result<(), CallError> {
        Ok(())
    }

    async fn due(&self, _: &Target, _: &str, _: &CallContext) -> Result<Option<DueNote>, CallError> {
        Ok(None)
    }

    async fn clear_due(&self, _: &Target, _: &DueNote, _: &CallContext) -> Result<(), CallError> {
        Ok(())
    }

    async fn close(&self) {}
}

/// Plugins as functions.
#[derive(Default)]
pub(crate) struct Functions {
    pub(crate) tries: Mutex<BTreeMap<String, u32>>,
    /// The input `path` of each call.
    pub(crate) called: Mutex<Vec<String>>,
}

async fn read(broker: &Arc<dyn Broker>, target: &Target, read: ReadOp) -> Response {
    broker.call(Request { target: target.clone(), call: Call::Read(read) }).await
}

async fn change(broker: &Arc<dyn Broker>, target: &Target, op: WriteOp, effect: Effect) -> Response {
    broker.call(Request { target: target.clone(), call: Call::Change(Change { op, effect }) }).await
}

fn run(argv: &[&str], creates: Option<&str>) -> WriteOp {
    WriteOp::Ssh(SshWrite::Run {
        pipeline: vec![command(argv)],
        done_when: creates.map(|path| Box::new(command(&["test", "-e", path]))),
        undo: Undo::Harmless,
    })
}

fn write(path: &str, content: &str) -> WriteOp {
    let content = Content::Text(Text::plain(content));
    let want = FileWant::File { content, attributes: Attributes::default(), validate: Vec::new() };
    WriteOp::Files(FilesWrite { path: path.to_owned(), want })
}

#[async_trait]
impl Plugins for Functions {
    async fn converge(&self, call: PluginCall) -> Result<Value, PluginError> {
        let broker = &call.broker;
        let input = |name: &str| call.inputs[name].as_str().unwrap_or_default().to_owned();
        let host = broker.targets("host").first().map(|name| Target::Machine(name.clone()));
        let host = host.unwrap_or(Target::Controller);
        let (path, content) = (input("path"), input("content"));
        self.called.lock().expect("sound").push(path.clone());
        if call.inputs["waits"] == true {
            tokio::time::sleep(std::time::Duration::from_secs(1)).await;
        }
        match call.action.as_str() {
            "write" | "put" => {
                change(broker, &host, write(&path, &content), Effect::default()).await?;
            }
            "read" | "ask" => {
                return match read(broker, &host, ReadOp::Files(FilesRead::Read { path, limit: 1 << 20 })).await? {
                    Answer::Bytes(bytes) => Ok(json!({"content": bytes.lossy()})),
                    other => panic!("{other:?}"),
                };
            }
            // Goes on without an answer, as if nothing were there.
            "empty" => {
                let found =
                    read(broker, &host, ReadOp::Files(FilesRead::Read { path: path.clone(), limit: 1 << 20 })).await;
                if matches!(&found, Ok(Answer::Bytes(bytes)) if !bytes.0.is_empty()) {
                    change(broker, &host, write(&path, ""), Effect::default()).await?;
                }
            }
            "touch" => {
                let repeats = call.inputs["repeats"] == true;
                let creates = (!repeats).then_some(path.as_str());
                let effect = Effect { repeats, alters: vec![format!("path:{path}")], ..Effect::default() };
                change(broker, &host, run(&["touch", &path], creates), effect).await?;
            }
            // Writes a file, and restarts a service at the end of the step where that changed something.
            "configure" => {
                let timing = match input("timing").as_str() {
                    "block-end" => Timing::BlockEnd,
                    "step-end" => Timing::StepEnd,
                    _ => Timing::StepEndIfChanged,
                };
                let effect = Effect { summary: "restart".into(), timing, repeats: true, ..Effect::default() };
                change(broker, &host, run(&["restart"], None), effect).await?;
                change(broker, &host, write(&path, &content), Effect::default()).await?;
                if call.inputs["fail"] == true {
                    return Err(CallError::Failed("as asked".into()).into());
                }
            }
            // Restarts a service on all of its hosts.
            "restart" => {
                for host in broker.targets("host") {
                    let effect = Effect { summary: "restart".into(), repeats: true, ..Effect::default() };
                    change(broker, &Target::Machine(host), run(&["restart"], None), effect).await?;
                }
            }
            "flaky" => {
                let mut tries = self.tries.lock().expect("sound");
                let tries = tries.entry(host.to_string()).or_default();
                *tries += 1;
                if u64::from(*tries) < call.inputs["succeeds_at"].as_u64().unwrap_or(1) {
                    return Err(CallError::Failed(format!("attempt {tries}")).into());
                }
            }
            "restless" => {
                let count = {
                    let mut tries = self.tries.lock().expect("sound");
                    let count = tries.entry("restless".into()).or_default();
                    *count += 1;
                    *count
                };
                change(broker, &host, write(&path, &format!("{count}")), Effect::default()).await?;
            }
            "trespass" => {
                let written = change(broker, &host, write("/etc/passwd", "x"), Effect::default()).await;
                if call.inputs["goes_on"] != true {
                    written?;
                }
            }
            "scale" => {
                let first = broker
                    .call(Request {
                        target: Target::Run,
                        call: Call::Note(Note::Baseline {
                            key: "replicas".into(),
                            value: call.inputs["replicas"].clone(),
                        }),
                    })
                    .await?;
                let Answer::Value(first) = first else { panic!("a value") };
                return Ok(json!({"first": first}));
            }
            "wait" => {
                broker
                    .call(Request { target: Target::Run, call: Call::Note(Note::Pause { milliseconds: 60_000 }) })
                    .await?;
            }
            other => panic!("no action {other}"),
        }
        Ok(json!({"path": path}))
    }

    async fn verify(&self, call: PluginCall) -> Result<Vec<String>, PluginError> {
        // A proof that takes the machine away once more.
        if call.inputs["proves"] == true {
            let host = Target::Machine(call.broker.targets("host").remove(0));
            let effect = Effect { summary: "restart".into(), repeats: true, ..Effect::default() };
            change(&call.broker, &host, run(&["restart"], None), effect).await?;
        }
        Ok(call.inputs["wrong"].as_str().map(str::to_owned).into_iter().collect())
    }
}

impl Default for Catalog {
    fn default() -> Self {
        let names = ["write", "empty", "touch", "configure", "flaky", "restless", "trespass", "scale", "wait"];
        let asks = json!([
            {"call": "files.write", "on": {"path": "${input.path}"}, "reason": "r"},
            {"call": "files.read", "on": {"path": "${input.path}"}, "reason": "r"},
            {"call": "ssh.change", "on": {"argv": ["touch", "${input.path}"]}, "reason": "r"},
            {"call": "ssh.change", "on": {"argv": ["restart"]}, "reason": "r"},
            {"call": "ssh.observe", "on": {"argv": ["test", "-e", "${input.path}"]}, "reason": "r"},
        ]);
        let mut restart = action("restart", &asks);
        restart["role"][0]["arity"] = json!("all");
        let mut ask = action("ask", &asks);
        ask["looks_if"] = json!({ "only_looks": true });
        let [read, put] = ["read", "put"].map(|name| {
            let mut unverified = action(name, &asks);
            unverified["verifies"] = json!(false);
            unverified
        });
        Self::of(&names.iter().map(|name| action(name, &asks)).chain([restart, ask, read, put]).collect::<Vec<_>>())
    }
}

//! Simulates hosts that a plugin doesn't expect: they are silent, flood it with output, or give false answers.

use std::sync::{Arc, Mutex, PoisonError};

use async_trait::async_trait;
use runbook_model::bytes::Bytes;
use runbook_model::call::{
    Answer, CallError, ChangeOutcome, Entry, Exit, FileKind, HttpResponse, KubeRead, Outcome, Output, PodOutput, Prior,
    ReadOp, Response, Stat, Target, WriteOp,
};
use runbook_traits::backend::{Backend, CallContext, DueNote};
use runbook_world::{Weather, World};
use serde_json::{Value, json};

/// The size of a flood in bytes. It is more than a plugin should ever need to read.
const FLOOD: usize = 2 << 20;

/// The behaviour of a hostile host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum HostBehaviour {
    /// The host never answers.
    Silent,
    /// All answers are far too long.
    Flooding,
    /// Answers are random. The same seed gives the same answers.
    Lying(u64),
}

/// A backend that falsifies the answers of a world. Writes are still carried out in that world.
pub(crate) struct HostileBackend {
    world: Arc<World>,
    behaviour: HostBehaviour,
    dice: Mutex<Weather>,
}

impl HostileBackend {
    pub(crate) fn before(world: &Arc<World>, behaviour: HostBehaviour) -> Arc<dyn Backend> {
        let seed = if let HostBehaviour::Lying(seed) = behaviour { seed } else { 0 };
        Arc::new(Self { world: Arc::clone(world), behaviour, dice: Mutex::new(Weather::new(seed, 0, false)) })
    }

    fn below(&self, end: usize) -> usize {
        let mut dice = self.dice.lock().unwrap_or_else(PoisonError::into_inner);
        usize::try_from(dice.below(end as u64)).unwrap_or_default()
    }

    /// Returns malformed output, which may contain a secret of the run.
    fn lie(&self, ctx: &CallContext) -> Vec<u8> {
        let secret = || ctx.passwords.0.values().next().cloned().unwrap_or_default();
        match self.below(9) {
            0 => Vec::new(),
            1 => b"\xff\xfe\x00\x9f\x1b[2J\x1b]0;x\x07".to_vec(),
            2 => b"{\"items\": [null, {}, -1, \"\\u0000\"], \"status\": []}".to_vec(),
            3 => b"[[[[[[[[[[".to_vec(),
            4 => b"=\n==\nKey\nKey=\n\n\t\n".to_vec(),
            5 => b"-9223372036854775809 18446744073709551616 NaN 1e999\n".to_vec(),
            6 => format!("{{{{ 7*7 }}}} $(reboot) `reboot` {}\n", secret()).into_bytes(),
            7 => "\u{202e}\u{0}\u{10ffff}\r\n".repeat(3).into_bytes(),
            _ => format!("{}\n", secret()).into_bytes(),
        }
    }

    fn text(&self, ctx: &CallContext) -> Vec<u8> {
        match self.behaviour {
            HostBehaviour::Silent => Vec::new(),
            HostBehaviour::Flooding => b"0123456789abcde\n".repeat(FLOOD / 16),
            HostBehaviour::Lying(_) => self.lie(ctx),
        }
    }

    fn exit(&self) -> i32 {
        if self.behaviour == HostBehaviour::Flooding { 0 } else { [0, 0, 1, 2, 127, 255, -1][self.below(7)] }
    }

    fn output(&self, ctx: &CallContext) -> Output {
        let exit = match (self.behaviour, self.below(12)) {
            (HostBehaviour::Lying(_), 0) => Exit::Signal("KILL".to_owned()),
            _ => Exit::Code(self.exit()),
        };
        Output { exit, stdout: Bytes(self.text(ctx)), stderr: Bytes(self.text(ctx)) }
    }

    fn object(&self, ctx: &CallContext) -> Value {
        let text = String::from_utf8_lossy(&self.text(ctx)).into_owned();
        let metadata = json!({"name": "x", "namespace": "x", "uid": text, "labels": {"x": text}});
        match self.below(5) {
            0 => json!({}),
            1 => json!({"metadata": null, "spec": [], "status": "x"}),
            2 => json!({"metadata": metadata, "spec": {"replicas": -1, "template": 1}, "status": {"replicas": "many"}}),
            3 => json!({"metadata": metadata, "data": {"x": text}, "status": {"conditions": [null, {}, {"type": 1}]}}),
            _ => json!({"metadata": metadata, "spec": {"replicas": 9_007_199_254_740_993_u64}, "status": null}),
        }
    }

    fn stat(&self) -> Stat {
        let kind = [FileKind::File, FileKind::Directory, FileKind::Link, FileKind::Other][self.below(4)];
        let link_target = (kind == FileKind::Link).then(|| "/".to_owned());
        Stat { kind, size: u64::MAX, mode: 0o7777, owner: String::new(), group: "-1".to_owned(), link_target }
    }

    fn made_up(&self, read: &ReadOp, truth: Answer, ctx: &CallContext) -> Response {
        if let (HostBehaviour::Lying(_), 0) = (self.behaviour, self.below(10)) {
            return Err(CallError::Failed(String::from_utf8_lossy(&self.lie(ctx)).into_owned()));
        }
        let many = if self.behaviour == HostBehaviour::Flooding { 3_000 } else { self.below(3) };
        Ok(match truth {
            Answer::Outputs(outputs) => Answer::Outputs(outputs.iter().map(|_| self.output(ctx)).collect()),
            Answer::Http(_) => Answer::Http(HttpResponse {
                status: [200, 204, 302, 404, 500][self.below(5)],
                headers: vec![("x".to_owned(), "y".repeat(1000)); many],
                body: Bytes(self.text(ctx)),
            }),
            Answer::Bytes(_) => Answer::Bytes(Bytes(self.text(ctx))),
            Answer::Stat(_) => Answer::Stat((self.below(3) > 0).then(|| self.stat())),
            Answer::Entries(_) => {
                Answer::Entries((0..many).map(|n| Entry { name: format!("..{n}"), stat: self.stat() }).collect())
            }
            Answer::Names(_) => Answer::Names(vec![String::from_utf8_lossy(&self.text(ctx)).into_owned(); many.min(9)]),
            Answer::Flag(_) => Answer::Flag(self.below(2) == 0),
            Answer::Object(_) => Answer::Object((self.below(3) > 0).then(|| self.object(ctx))),
            Answer::Objects(_) => Answer::Objects((0..many.min(20)).map(|_| self.object(ctx)).collect()),
            Answer::Pod(_) => Answer::Pod(PodOutput {
                exit_code: self.exit(),
                stdout: Bytes(self.text(ctx)),
                stderr: Bytes(self.text(ctx)),
            }),
            Answer::Text(_) if matches!(read, ReadOp::Kube(KubeRead::Logs { .. } | KubeRead::Uid)) => {
                Answer::Text(String::from_utf8_lossy(&self.text(ctx)).into_owned())
            }
            truth => truth,
        })
    }
}

fn silence(target: &Target) -> CallError {
    CallError::TimedOut(format!("{target} does not answer"))
}

#[async_trait]
impl Backend for HostileBackend {
    async fn read(&self, target: &Target, read: &ReadOp, ctx: &CallContext) -> Response {
        // The controller's files are the user's own, so they aren't falsified.
        if *target == Target::Controller {
            return self.world.read(target, read, ctx).await;
        }
        match self.behaviour {
            HostBehaviour::Silent => Err(silence(target)),
            HostBehaviour::Flooding | HostBehaviour::Lying(_) => {
                self.made_up(read, self.world.read(target, read, ctx).await?, ctx)
            }
        }
    }

    async fn prior(&self, target: &Target, op: &WriteOp, ctx: &CallContext) -> Result<Prior, CallError> {
        match self.behaviour {
            HostBehaviour::Silent => Err(silence(target)),
            HostBehaviour::Flooding | HostBehaviour::Lying(_) => self.world.prior(target, op, ctx).await,
        }
    }

    async fn write(&self, target: &Target, op: &WriteOp, prior: &Prior, ctx: &CallContext) -> Response {
        if self.behaviour == HostBehaviour::Silent {
            return Err(silence(target));
        }
        Ok(match self.world.write(target, op, prior, ctx).await? {
            Answer::Outcome(Outcome::Done(_)) => Answer::Outcome(Outcome::Done(self.output(ctx))),
            answer => answer,
        })
    }

    fn keeps_order(&self, target: &Target) -> bool {
        self.world.keeps_order(target)
    }

    async fn find_outcome(
        &self,
        target: &Target,
        op: &WriteOp,
        prior: &Prior,
        ctx: &CallContext,
    ) -> Result<ChangeOutcome, CallError> {
        self.world.find_outcome(target, op, prior, ctx).await
    }

    async fn adopt(&self, target: &Target, op: &WriteOp, ctx: &CallContext) -> Result<(), CallError> {
        self.world.adopt(target, op, ctx).await
    }

    async fn due(&self, target: &Target, step: &str, ctx: &CallContext) -> Result<Option<DueNote>, CallError> {
        self.world.due(target, step, ctx).await
    }

    async fn clear_due(&self, target: &Target, due: &DueNote, ctx: &CallContext) -> Result<(), CallError> {
        self.world.clear_due(target, due, ctx).await
    }

    async fn close(&self) {
        self.world.close().await;
    }
}

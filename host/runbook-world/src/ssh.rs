//! Simulates commands, network probes and reboots on a machine.

use runbook_model::call::{
    Answer, CallError, ChangeOutcome, Command, Exit, Facts, HttpRequest, HttpResponse, Input, Outcome, Output, Prior,
    Response, SshRead, SshWrite, Target,
};
use runbook_traits::backend::{CallContext, Secrets};

use crate::machine::{Invocation, fill, output};
use crate::state::State;

impl State {
    pub(crate) fn ssh_read(&mut self, target: &Target, read: &SshRead, secrets: &Secrets) -> Response {
        match read {
            SshRead::Facts => {
                let machine = self.machine(target)?;
                Ok(Answer::Facts(Facts { boot_id: machine.boot_id(), ..machine.facts.clone() }))
            }
            SshRead::Observe { commands } => {
                let run = |command| self.observe(target, command, secrets);
                commands.iter().map(run).collect::<Result<_, _>>().map(Answer::Outputs)
            }
            SshRead::Http { request } => self.http(target, request, secrets).map(Answer::Http),
            SshRead::Tcp { address, port, .. } => {
                let call = Invocation::pseudo(["(tcp)", &format!("{address}:{port}")]);
                self.execute(target, &call, false).map(|output| Answer::Flag(output.exit.success()))
            }
            SshRead::Resolve { name, record_type, .. } => {
                let call = Invocation::pseudo(["(dns)", record_type, name]);
                let output = self.execute(target, &call, false)?;
                Ok(Answer::Names(output.stdout.lossy().lines().map(str::to_owned).collect()))
            }
        }
    }

    fn observe(&mut self, target: &Target, command: &Command, secrets: &Secrets) -> Result<Output, CallError> {
        if command.argv.get(3).is_some_and(|name| name == runbook_model::manifest::programs::LOOKUP) {
            return Err(CallError::Unknown("simulated programs aren't installed".to_owned()));
        }
        let call = self.invocation(command, secrets)?;
        self.execute(target, &call, false)
    }

    fn invocation(&self, command: &Command, secrets: &Secrets) -> Result<Invocation, CallError> {
        let copy = match &command.stdin {
            Input::CopyOf(source) => Some(self.source(source)?),
            Input::None | Input::Text(_) | Input::Bytes(_) => None,
        };
        Invocation::of(command, secrets, copy)
    }

    fn http(&mut self, target: &Target, request: &HttpRequest, secrets: &Secrets) -> Result<HttpResponse, CallError> {
        let mut call = Invocation::pseudo(["(http)", &request.method, &request.url]);
        call.stdin = fill(&request.body, secrets)?.into_bytes();
        for (name, value) in &request.headers {
            call.env.insert(name.to_ascii_lowercase(), fill(value, secrets)?);
        }
        if let Some(login) = &request.login {
            call.env.insert("user".to_owned(), fill(&login.user, secrets)?);
            call.env.insert("password".to_owned(), fill(&login.password, secrets)?);
        }
        let output = self.execute(target, &call, false)?;
        let Exit::Code(status @ 100..=599) = output.exit else {
            return Err(CallError::Unreachable(format!("{}: nobody answers at {}", target, request.url)));
        };
        Ok(HttpResponse { status: status as u16, headers: Vec::new(), body: output.stdout })
    }

    /// True if a read-only command succeeds.
    fn holds(&mut self, target: &Target, command: &Command, secrets: &Secrets) -> Result<bool, CallError> {
        self.observe(target, command, secrets).map(|output| output.exit.success())
    }

    pub(crate) fn ssh_prior(&mut self, target: &Target, op: &SshWrite, secrets: &Secrets) -> Result<Prior, CallError> {
        let done = match op {
            SshWrite::Run { done_when: Some(command), .. } => Some(self.holds(target, command, secrets)?),
            SshWrite::Run { done_when: None, .. }
            | SshWrite::Reboot { .. }
            | SshWrite::Confirm { .. }
            | SshWrite::Http { .. } => None,
        };
        Ok(Prior::Process { done, boot_id: self.machine(target)?.boot_id() })
    }

    /// Carries out a write on a machine. If `killed` is set, the command is killed halfway, and its end isn't noted.
    pub(crate) fn ssh_write(&mut self, target: &Target, op: &SshWrite, killed: bool, ctx: &CallContext) -> Response {
        let secrets = &*ctx.secrets;
        let key = ctx.mark.as_ref().map(|mark| (target.to_string(), mark.run.clone(), mark.record));
        if let Some(key) = &key {
            self.marks.insert(key.clone(), None);
        }

        let output = match op {
            SshWrite::Run { pipeline, .. } => self.pipeline(target, pipeline, killed, secrets)?,
            SshWrite::Confirm { commit, revert, .. } => {
                let output = self.pipeline(target, std::slice::from_ref(commit.as_ref()), killed, secrets)?;
                if !output.exit.success() {
                    self.pipeline(target, std::slice::from_ref(revert.as_ref()), false, secrets)?;
                }
                output
            }
            SshWrite::Reboot { .. } => {
                let machine = self.machine_mut(target)?;
                machine.boots += 1;
                // Run the rules that describe the effects of a boot.
                machine.run(&Invocation::pseudo(["(boot)"]), false);
                output(0, "")
            }
            SshWrite::Http { request, .. } => Output::of_http(self.http(target, request, secrets)?),
        };

        if let Some(key) = key.filter(|_| !killed) {
            self.marks.insert(key, Some(output.clone()));
        }
        Ok(Answer::Outcome(Outcome::Done(output)))
    }

    fn pipeline(
        &mut self,
        target: &Target,
        pipeline: &[Command],
        killed: bool,
        secrets: &Secrets,
    ) -> Result<Output, CallError> {
        let mut last: Option<Output> = None;
        for command in pipeline {
            let mut call = self.invocation(command, secrets)?;
            if let Some(before) = last.take() {
                call.stdin = before.stdout.0;
            }
            last = Some(self.execute(target, &call, killed)?);
        }
        last.ok_or_else(|| CallError::Invalid("a pipeline without commands".to_owned()))
    }

    /// Determines the outcome of a command or reboot from the machine's notes.
    pub(crate) fn ssh_outcome(
        &mut self,
        target: &Target,
        op: &SshWrite,
        prior: &Prior,
        ctx: &CallContext,
    ) -> Result<ChangeOutcome, CallError> {
        if let (SshWrite::Reboot { .. }, Prior::Process { boot_id, .. }) = (op, prior) {
            let machine = self.machine(target)?;
            return Ok(match machine.boot_id() == *boot_id {
                true => ChangeOutcome::NotDone,
                false => ChangeOutcome::Done(Answer::Outcome(Outcome::Done(output(0, "")))),
            });
        }
        let Some(mark) = &ctx.mark else { return Ok(ChangeOutcome::Unclear("it has no mark".to_owned())) };
        let noted = self.marks.get(&(target.to_string(), mark.run.clone(), mark.record)).cloned();
        let done_when = match op {
            SshWrite::Run { done_when, .. } => done_when.as_deref(),
            SshWrite::Reboot { .. } | SshWrite::Confirm { .. } | SshWrite::Http { .. } => None,
        };
        Ok(match (noted, done_when) {
            (Some(Some(output)), _) => ChangeOutcome::Done(Answer::Outcome(Outcome::Done(output))),
            (None, _) => ChangeOutcome::NotDone,
            (Some(None), Some(command)) if self.holds(target, command, &ctx.secrets)? => {
                ChangeOutcome::Done(Answer::Outcome(Outcome::Already))
            }
            (Some(None), _) => ChangeOutcome::Unclear("it was begun, and has not ended".to_owned()),
        })
    }
}

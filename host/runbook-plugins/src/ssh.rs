//! The adapter for `runbook:ssh/machines`. It turns each function into a request to the broker.

use std::sync::Arc;

use runbook_model::bytes::Bytes;
use runbook_model::call::{
    Answer, Brief, Call, CallError, Change, Command, Exit, HttpRequest, HttpResponse, Input, Login, Note, Outcome,
    Output, ReadOp, SshRead, SshWrite, Target, Undo, UndoCheck, WriteOp,
};
use wasmtime::component::Resource;

use crate::bindings::runbook::base::types::{Effect, TextPart};
use crate::bindings::runbook::ssh::machines as guest;
use crate::convert::{self, take};
use crate::state::{HostError, Machine, State, Tree};

/// The maximum number of machines that a plugin gets for one role.
const MAX_MACHINES: usize = 5000;

impl State {
    fn machine(&self, machine: &Resource<Machine>) -> Result<Target, HostError> {
        Ok(Target::Machine(self.table.get(machine)?.name.clone()))
    }

    fn secret_output(&self, machine: &Resource<Machine>) -> Result<Option<String>, HostError> {
        Ok(self.table.get(machine)?.secret_output.clone())
    }

    async fn ssh_read(&mut self, machine: &Resource<Machine>, read: SshRead) -> Result<Answer, HostError> {
        let target = self.machine(machine)?;
        self.send_read(target, ReadOp::Ssh(read)).await
    }

    async fn outcome(
        &mut self,
        machine: &Resource<Machine>,
        op: SshWrite,
        effect: Effect,
    ) -> Result<Outcome, HostError> {
        let target = self.machine(machine)?;
        let mut change = Change { op: WriteOp::Ssh(op), effect: convert::effect(effect) };
        if change.op.has_undo_command() {
            change.effect.undo_check = self.table.get(machine)?.undo_check.as_deref().cloned().map(Box::new);
        }
        let answer = self.answer(target, Call::Change(change)).await?;
        Ok(take!(answer, Answer::Outcome))
    }

    async fn ssh_write(
        &mut self,
        machine: &Resource<Machine>,
        op: SshWrite,
        effect: Effect,
    ) -> Result<guest::Outcome, HostError> {
        guest_outcome(self.outcome(machine, op, effect).await?)
    }

    async fn observe_some(
        &mut self,
        machine: &Resource<Machine>,
        mut commands: Vec<Command>,
    ) -> Result<Vec<guest::Output>, HostError> {
        let count = commands.len();
        if let Some(name) = self.secret_output(machine)? {
            for (place, command) in commands.iter_mut().enumerate() {
                command.secret_output = Some(if place == 0 { name.clone() } else { format!("{name}-{}", place + 1) });
                command.follow = false;
            }
        }
        let answer = self.ssh_read(machine, SshRead::Observe { commands }).await?;
        let outputs = take!(answer, Answer::Outputs);
        if outputs.len() != count {
            return Err(convert::wrong_answer());
        }
        Ok(outputs.into_iter().map(output).collect())
    }

    fn http_request(&self, machine: &Resource<Machine>, request: guest::Request) -> Result<HttpRequest, HostError> {
        Ok(HttpRequest {
            method: convert::name("a method", request.method)?,
            url: convert::name("a URL", request.url)?,
            headers: request.headers.into_iter().map(|(name, text)| (name, convert::text(text))).collect(),
            body: convert::text(request.body),
            ca: request.ca,
            secret_output: self.secret_output(machine)?,
            login: self.table.get(machine)?.login.as_deref().cloned(),
        })
    }

    fn command(&self, machine: &Resource<Machine>, command: guest::Command) -> Result<Command, HostError> {
        let stdin = match command.stdin {
            guest::Input::None => Input::None,
            guest::Input::Text(text) => Input::Text(convert::text(text)),
            guest::Input::Bytes(bytes) => Input::Bytes(bytes.into()),
            guest::Input::CopyOf(source) => Input::CopyOf(self.table.get(&source)?.clone()),
        };
        Ok(Command {
            argv: command.argv,
            cwd: command.cwd.map(convert::path).transpose()?,
            env: command.env.into_iter().map(|(name, text)| (name, convert::text(text))).collect(),
            stdin,
            files: command.files.into_iter().map(|file| (file.name, convert::text(file.content))).collect(),
            reads: command.reads,
            timeout_ms: command.timeout_ms.map(convert::wait_ms),
            privileged: command.privileged,
            as_user: None,
            follow: command.follow,
            secret_output: None,
            brief: Brief(self.table.get(machine)?.brief),
        })
    }

    fn commands(&self, machine: &Resource<Machine>, commands: Vec<guest::Command>) -> Result<Vec<Command>, HostError> {
        commands.into_iter().map(|command| self.command(machine, command)).collect()
    }

    fn boxed(
        &self,
        machine: &Resource<Machine>,
        command: Option<guest::Command>,
    ) -> Result<Option<Box<Command>>, HostError> {
        command.map(|command| self.command(machine, command).map(Box::new)).transpose()
    }

    fn undo(&self, machine: &Resource<Machine>, undo: guest::Undo) -> Result<Undo, HostError> {
        Ok(match undo {
            guest::Undo::Inverse(inverse) => Undo::Inverse {
                command: Box::new(self.command(machine, inverse.command)?),
                only_if: self.boxed(machine, inverse.only_if)?,
            },
            guest::Undo::Harmless => Undo::Harmless,
            guest::Undo::Irreversible(consequence) => Undo::Irreversible(convert::line(&consequence)),
            guest::Undo::ByHand(instructions) => Undo::ByHand(instructions),
        })
    }
}

impl guest::Host for State {
    async fn targets(&mut self, role: String) -> wasmtime::Result<Vec<Resource<Machine>>> {
        let names = self.broker.targets(&role);
        names.into_iter().take(MAX_MACHINES).map(|name| self.push(Machine::new(name))).collect()
    }
}

impl guest::HostMachine for State {
    async fn name(&mut self, machine: Resource<Machine>) -> wasmtime::Result<String> {
        Ok(self.table.get(&machine)?.name.clone())
    }

    async fn brief(&mut self, machine: Resource<Machine>) -> wasmtime::Result<Resource<Machine>> {
        let machine = self.table.get(&machine)?.clone();
        self.push(Machine { brief: true, ..machine })
    }

    async fn facts(&mut self, machine: Resource<Machine>) -> Result<guest::Facts, HostError> {
        let answer = self.ssh_read(&machine, SshRead::Facts).await?;
        let facts = take!(answer, Answer::Facts);
        Ok(guest::Facts {
            hostname: facts.hostname,
            os_id: facts.os_id,
            os_version: facts.os_version,
            arch: facts.arch,
            boot_id: facts.boot_id,
        })
    }

    async fn files(&mut self, machine: Resource<Machine>) -> wasmtime::Result<Resource<Tree>> {
        let name = self.table.get(&machine)?.name.clone();
        self.push(Tree { target: Target::Machine(name) })
    }

    async fn with_secret_output(
        &mut self,
        machine: Resource<Machine>,
        name: String,
    ) -> wasmtime::Result<Resource<Machine>> {
        let machine = self.table.get(&machine)?.clone();
        self.push(Machine { secret_output: Some(convert::line(&name)), ..machine })
    }

    async fn with_undo_check(
        &mut self,
        machine: Resource<Machine>,
        check: guest::UndoCheck,
    ) -> Result<Resource<Machine>, HostError> {
        let state = match check.state {
            // The whole output is compared, and none of it is shown.
            guest::StateRead::Command(command) => {
                ReadOp::command(Command { follow: false, brief: Brief(false), ..self.command(&machine, command)? })
            }
            guest::StateRead::Request(request) if request.method == "GET" => {
                let request = HttpRequest { secret_output: None, ..self.http_request(&machine, request)? };
                ReadOp::Ssh(SshRead::Http { request })
            }
            guest::StateRead::Request(_) => {
                return Err(HostError::Call(CallError::Invalid(
                    "a request that reads a state must be a GET".to_owned(),
                )));
            }
        };

        let check = UndoCheck {
            state,
            overwrites: check.overwrites,
            aside: check.aside.map(|command| self.command(&machine, command)).transpose()?,
            loses: check.loses.as_deref().map(convert::line),
        };

        let size = serde_json::to_vec(&check).map_or(0, |json| json.len());
        self.meter.count_bytes(size).map_err(wasmtime::Error::from)?;
        let machine = self.table.get(&machine)?.clone();
        Ok(self.push(Machine { undo_check: Some(Arc::new(check)), ..machine })?)
    }

    async fn observe(
        &mut self,
        machine: Resource<Machine>,
        command: guest::Command,
    ) -> Result<guest::Output, HostError> {
        let commands = vec![self.command(&machine, command)?];
        self.observe_some(&machine, commands).await?.pop().ok_or_else(convert::wrong_answer)
    }

    async fn observe_all(
        &mut self,
        machine: Resource<Machine>,
        commands: Vec<guest::Command>,
    ) -> Result<Vec<guest::Output>, HostError> {
        if commands.is_empty() {
            return Ok(Vec::new());
        }
        let commands = self.commands(&machine, commands)?;
        self.observe_some(&machine, commands).await
    }

    async fn prove(
        &mut self,
        machine: Resource<Machine>,
        kind: String,
        subject: String,
        read: guest::Command,
        made: String,
        known_by: String,
    ) -> Result<(), HostError> {
        let note = Note::Proof {
            kind: convert::name("the kind of a receipt", kind)?,
            subject: convert::name("the subject of a receipt", subject)?,
            on: self.machine(&machine)?,
            read: Box::new(self.command(&machine, read)?),
            made_at: convert::made_at(&made)?,
            known_by: convert::line(&known_by),
        };
        self.send_note(note).await
    }

    async fn change(
        &mut self,
        machine: Resource<Machine>,
        command: guest::Command,
        done_when: Option<guest::Command>,
        undo: guest::Undo,
        effect: Effect,
    ) -> Result<guest::Outcome, HostError> {
        self.change_pipeline(machine, vec![command], done_when, undo, effect).await
    }

    async fn change_pipeline(
        &mut self,
        machine: Resource<Machine>,
        commands: Vec<guest::Command>,
        done_when: Option<guest::Command>,
        undo: guest::Undo,
        effect: Effect,
    ) -> Result<guest::Outcome, HostError> {
        if commands.is_empty() {
            return Err(HostError::Call(CallError::Invalid("a pipeline needs at least one command".to_owned())));
        }
        let mut pipeline = self.commands(&machine, commands)?;
        if let Some(name) = self.secret_output(&machine)? {
            pipeline.iter_mut().for_each(|command| command.follow = false);
            pipeline.last_mut().into_iter().for_each(|last| last.secret_output = Some(name.clone()));
        }
        let op =
            SshWrite::Run { pipeline, done_when: self.boxed(&machine, done_when)?, undo: self.undo(&machine, undo)? };
        self.ssh_write(&machine, op, effect).await
    }

    async fn change_confirmed(
        &mut self,
        machine: Resource<Machine>,
        commit: guest::Command,
        revert: guest::Command,
        window_ms: u32,
        addresses: Vec<String>,
        effect: Effect,
    ) -> Result<guest::Outcome, HostError> {
        let addresses = addresses.into_iter().map(|address| convert::name("an address", address));
        let op = SshWrite::Confirm {
            commit: Box::new(self.command(&machine, commit)?),
            revert: Box::new(self.command(&machine, revert)?),
            window_ms: convert::wait_ms(window_ms),
            addresses: addresses.collect::<Result<_, _>>()?,
        };
        self.ssh_write(&machine, op, effect).await
    }

    async fn reboot(
        &mut self,
        machine: Resource<Machine>,
        timeout_ms: u32,
        effect: Effect,
    ) -> Result<guest::Outcome, HostError> {
        self.ssh_write(&machine, SshWrite::Reboot { timeout_ms: convert::wait_ms(timeout_ms) }, effect).await
    }

    async fn http(
        &mut self,
        machine: Resource<Machine>,
        request: guest::Request,
    ) -> Result<guest::Response, HostError> {
        let request = self.http_request(&machine, request)?;
        let answer = self.ssh_read(&machine, SshRead::Http { request }).await?;
        Ok(http_response(take!(answer, Answer::Http)))
    }

    async fn http_change(
        &mut self,
        machine: Resource<Machine>,
        request: guest::Request,
        undo: guest::Undo,
        effect: Effect,
    ) -> Result<guest::Outcome, HostError> {
        let op = SshWrite::Http { request: self.http_request(&machine, request)?, undo: self.undo(&machine, undo)? };
        guest_outcome(match self.outcome(&machine, op, effect).await? {
            Outcome::Done(output) => Outcome::Done(without_headers(output)),
            other => other,
        })
    }

    async fn with_login(
        &mut self,
        machine: Resource<Machine>,
        user: Vec<TextPart>,
        password: Vec<TextPart>,
    ) -> wasmtime::Result<Resource<Machine>> {
        let login = Login { user: convert::text(user), password: convert::text(password) };
        self.meter.count_bytes(convert::size(&login.user) + convert::size(&login.password))?;
        let machine = self.table.get(&machine)?.clone();
        self.push(Machine { login: Some(Arc::new(login)), ..machine })
    }

    async fn http_send(
        &mut self,
        machine: Resource<Machine>,
        request: guest::Request,
        undo: guest::HttpUndo,
        effect: Effect,
    ) -> Result<guest::HttpOutcome, HostError> {
        let undo = match undo {
            guest::HttpUndo::Request(request) => Undo::Request(Box::new(self.http_request(&machine, request)?)),
            guest::HttpUndo::Harmless => Undo::Harmless,
            guest::HttpUndo::Irreversible(consequence) => Undo::Irreversible(convert::line(&consequence)),
            guest::HttpUndo::ByHand(instructions) => Undo::ByHand(instructions),
        };
        let op = SshWrite::Http { request: self.http_request(&machine, request)?, undo };
        match self.outcome(&machine, op, effect).await? {
            Outcome::Done(output) => Ok(match output.http() {
                Some(response) => guest::HttpOutcome::Done(http_response(response)),
                None => guest::HttpOutcome::Unheard,
            }),
            Outcome::Already => Ok(guest::HttpOutcome::Unheard),
            Outcome::Planned => Ok(guest::HttpOutcome::Planned),
            Outcome::Deferred => Ok(guest::HttpOutcome::Deferred),
            Outcome::PodDone(_) => Err(convert::wrong_answer()),
        }
    }

    async fn tcp(
        &mut self,
        machine: Resource<Machine>,
        address: String,
        port: u16,
        timeout_ms: u32,
    ) -> Result<bool, HostError> {
        let read = SshRead::Tcp {
            address: convert::name("an address", address)?,
            port,
            timeout_ms: convert::wait_ms(timeout_ms),
        };
        let answer = self.ssh_read(&machine, read).await?;
        Ok(take!(answer, Answer::Flag))
    }

    async fn resolve(
        &mut self,
        machine: Resource<Machine>,
        name: String,
        record_type: String,
        server: Option<String>,
    ) -> Result<Vec<String>, HostError> {
        let read = SshRead::Resolve {
            name: convert::name("a name", name)?,
            record_type: convert::name("a record type", record_type)?,
            server: convert::optional_name("a server", server)?,
        };
        let answer = self.ssh_read(&machine, read).await?;
        Ok(take!(answer, Answer::Names))
    }

    async fn drop(&mut self, machine: Resource<Machine>) -> wasmtime::Result<()> {
        self.table.delete(machine)?;
        Ok(())
    }
}

fn guest_outcome(outcome: Outcome) -> Result<guest::Outcome, HostError> {
    match outcome {
        Outcome::Done(done) => Ok(guest::Outcome::Done(output(done))),
        Outcome::Already => Ok(guest::Outcome::Already),
        Outcome::Planned => Ok(guest::Outcome::Planned),
        Outcome::Deferred => Ok(guest::Outcome::Deferred),
        Outcome::PodDone(_) => Err(convert::wrong_answer()),
    }
}

fn http_response(response: HttpResponse) -> guest::Response {
    guest::Response { status: response.status, headers: response.headers, body: response.body.0 }
}

/// Rewrites stderr for `http-change`: it has the HTTP status if that is an error, and is otherwise empty.
fn without_headers(output: Output) -> Output {
    match output.http() {
        Some(_) if output.exit.success() => Output { stderr: Bytes::default(), ..output },
        Some(response) => Output { stderr: format!("HTTP status {}\n", response.status).as_str().into(), ..output },
        None => output,
    }
}

fn output(output: Output) -> guest::Output {
    guest::Output {
        exit: match output.exit {
            Exit::Code(code) => guest::Exit::Code(code),
            Exit::Signal(name) => guest::Exit::Signal(name),
        },
        stdout: output.stdout.0,
        stderr: output.stderr.0,
    }
}

//! Fakes `runbook:ssh/machines`: commands, HTTP requests and network probes on a machine.

use super::{Result, Tree};
use crate::bindings::runbook::base::types::{CallError, Effect, TextPart};
use crate::bindings::runbook::ssh::machines as ssh;
use crate::fake::play::{Act, Place, Play, with};

/// A machine's index in the fake world, and the name of the secret that its commands print, if any.
#[derive(Debug)]
pub(crate) struct Machine(usize, Option<String>);

pub(crate) fn targets(role: &str) -> Vec<Machine> {
    with(|play| {
        let machines = play.world.machines.iter().enumerate();
        let fits = machines.filter(|(_, m)| m.roles.is_empty() || m.roles.iter().any(|known| known == role));
        fits.map(|(index, _)| Machine(index, None)).collect()
    })
}

impl Machine {
    pub(crate) fn name(&self) -> String {
        with(|play| play.world.machines[self.0].name.clone())
    }

    pub(crate) fn brief(&self) -> Self {
        Self(self.0, self.1.clone())
    }

    pub(crate) fn facts(&self) -> Result<ssh::Facts> {
        with(|play| match play.world.machines[self.0].facts.clone() {
            Some(facts) => Ok(facts),
            None => Err(self.unsaid(play, "its facts (say `facts`)")),
        })
    }

    pub(crate) fn files(&self) -> Tree {
        Tree(Place::Machine(self.0))
    }

    pub(crate) fn with_secret_output(&self, name: &str) -> Self {
        Self(self.0, Some(name.to_owned()))
    }

    /// Returns the placeholder that a plugin sees instead of secret output.
    fn token(&self) -> Option<Vec<u8>> {
        self.1.as_ref().map(|name| format!("\u{27E6}secret:{name}\u{27E7}").into_bytes())
    }

    fn seen(&self, outcome: ssh::Outcome) -> ssh::Outcome {
        match (outcome, self.token()) {
            (ssh::Outcome::Done(output), Some(stdout)) => {
                ssh::Outcome::Done(ssh::Output { stdout, stderr: Vec::new(), ..output })
            }
            (outcome, _) => outcome,
        }
    }

    pub(crate) fn observe(&self, command: &ssh::Command<'_>) -> Result<ssh::Output> {
        let output = with(|play| play.observe(self.0, command))?;
        Ok(match self.token() {
            Some(stdout) => ssh::Output { stdout, stderr: Vec::new(), ..output },
            None => output,
        })
    }

    pub(crate) fn observe_all(&self, commands: &[ssh::Command<'_>]) -> Result<Vec<ssh::Output>> {
        commands.iter().map(|command| self.observe(command)).collect()
    }

    pub(crate) fn prove(
        &self,
        kind: &str,
        subject: &str,
        look: &ssh::Command<'_>,
        made: &str,
        known_by: &str,
    ) -> Result<()> {
        let output = self.observe(look)?;
        if !matches!(output.exit, ssh::Exit::Code(0)) {
            return Err(CallError::Failed(format!("`{}` did not end well", look.argv.join(" "))));
        }
        with(|play| play.messages.push(format!("receipt {kind} {subject} of {made}, {known_by}")));
        Ok(())
    }

    pub(crate) fn change(
        &self,
        command: &ssh::Command<'_>,
        done_when: Option<&ssh::Command<'_>>,
        _: &ssh::Undo<'_>,
        effect: &Effect,
    ) -> Result<ssh::Outcome> {
        with(|play| play.change(self.0, &command.argv, done_when, effect)).map(|outcome| self.seen(outcome))
    }

    /// Looks the pipeline up as one command, with `|` between its parts.
    pub(crate) fn change_pipeline(
        &self,
        commands: &[ssh::Command<'_>],
        done_when: Option<&ssh::Command<'_>>,
        _: &ssh::Undo<'_>,
        effect: &Effect,
    ) -> Result<ssh::Outcome> {
        let all: Vec<Vec<String>> = commands.iter().map(|command| command.argv.clone()).collect();
        with(|play| play.change(self.0, &all.join(&"|".to_owned()), done_when, effect))
            .map(|outcome| self.seen(outcome))
    }

    pub(crate) fn change_confirmed(
        &self,
        commit: &ssh::Command<'_>,
        _: &ssh::Command<'_>,
        _: u32,
        _: &[String],
        effect: &Effect,
    ) -> Result<ssh::Outcome> {
        with(|play| play.change(self.0, &commit.argv, None, effect))
    }

    /// Looks the reboot up as the command `reboot`.
    pub(crate) fn reboot(&self, _: u32, effect: &Effect) -> Result<ssh::Outcome> {
        with(|play| play.change(self.0, &["reboot".to_owned()], None, effect))
    }

    pub(crate) fn http(&self, request: &ssh::Request) -> Result<ssh::Response> {
        with(|play| {
            play.can_look(Place::Machine(self.0), &[], true)?;
            let response = self.page(play, request)?;
            let body = self.token().unwrap_or(response.body);
            Ok(ssh::Response { body, ..response })
        })
    }

    pub(crate) fn http_change(
        &self,
        request: &ssh::Request,
        _: &ssh::Undo<'_>,
        effect: &Effect,
    ) -> Result<ssh::Outcome> {
        with(|play| {
            let place = Place::Machine(self.0);
            let call = format!("{}: {} {}", play.name_of(place), request.method, request.url);
            if !play.is_due(place, call, effect, Act::Nothing) {
                return Ok(ssh::Outcome::Deferred);
            }
            if play.planning {
                play.alter(place, effect, true, None);
                return Ok(ssh::Outcome::Planned);
            }
            let ssh::Response { status, body, .. } = self.page(play, request)?;
            let exit = ssh::Exit::Code(i32::from(status >= 400));
            Ok(self.seen(ssh::Outcome::Done(ssh::Output { exit, stdout: body, stderr: Vec::new() })))
        })
    }

    /// Ignores the check, since the fake world has no undo.
    pub(crate) fn with_undo_check(&self, _: &ssh::UndoCheck<'_>) -> Result<Self> {
        Ok(Self(self.0, self.1.clone()))
    }

    /// Ignores the login, since the fake world checks no passwords.
    pub(crate) fn with_login(&self, _: &[TextPart], _: &[TextPart]) -> Self {
        Self(self.0, self.1.clone())
    }

    /// Looks the request up as a command with two arguments. A test describes its effect with
    /// `changes(["POST", url], ..)`, and an error status with `fails(["POST", url], 409, "")`.
    pub(crate) fn http_send(
        &self,
        request: &ssh::Request,
        _: &ssh::HttpUndo,
        effect: &Effect,
    ) -> Result<ssh::HttpOutcome> {
        with(|play| {
            let place = Place::Machine(self.0);
            let call = format!("{}: {} {}", play.name_of(place), request.method, request.url);
            if !play.is_due(place, call, effect, Act::Nothing) {
                return Ok(ssh::HttpOutcome::Deferred);
            }
            if play.planning {
                play.alter(place, effect, true, None);
                return Ok(ssh::HttpOutcome::Planned);
            }
            let argv = [request.method.clone(), request.url.clone()];
            if play.world.machines[self.0].find(&argv).is_none() {
                return self.page(play, request).map(ssh::HttpOutcome::Done);
            }
            let ssh::Output { exit, stdout: body, .. } = play.run(self.0, &argv)?;
            let status = match exit {
                ssh::Exit::Code(code @ 100..=599) => u16::try_from(code).unwrap_or(200),
                ssh::Exit::Code(_) | ssh::Exit::Signal(_) => 200,
            };
            Ok(ssh::HttpOutcome::Done(ssh::Response { status, headers: Vec::new(), body }))
        })
    }

    fn page(&self, play: &mut Play, request: &ssh::Request) -> Result<ssh::Response> {
        let pages = &play.world.machines[self.0].pages;
        match pages.iter().rev().find(|(url, ..)| *url == request.url) {
            Some((_, status, body)) => {
                let leads = (300..400).contains(status) && !body.is_empty();
                let place = leads.then(|| ("location".to_owned(), String::from_utf8_lossy(body).into_owned()));
                Ok(ssh::Response { status: *status, headers: place.into_iter().collect(), body: body.clone() })
            }
            None => Err(self.unsaid(play, &format!("{} {} (say `page`)", request.method, request.url))),
        }
    }

    pub(crate) fn tcp(&self, address: &str, port: u16, _: u32) -> Result<bool> {
        with(|play| {
            play.can_look(Place::Machine(self.0), &[], true)?;
            let ports = &play.world.machines[self.0].ports;
            match ports.iter().rev().find(|(known, number, _)| known == address && *number == port) {
                Some((.., open)) => Ok(*open),
                None => Err(self.unsaid(play, &format!("the port {address}:{port} (say `port`)"))),
            }
        })
    }

    pub(crate) fn resolve(&self, name: &str, record_type: &str, _: Option<&str>) -> Result<Vec<String>> {
        with(|play| {
            play.can_look(Place::Machine(self.0), &[], true)?;
            let names = &play.world.machines[self.0].names;
            match names.iter().rev().find(|(known, kind, _)| known == name && kind == record_type) {
                Some((.., answers)) => Ok(answers.clone()),
                None => Err(self.unsaid(play, &format!("{record_type} of {name} (say `resolves`)"))),
            }
        })
    }

    fn unsaid(&self, play: &mut Play, what: &str) -> CallError {
        let name = play.world.machines[self.0].name.clone();
        play.unsaid(format!("{name}: {what}"))
    }
}

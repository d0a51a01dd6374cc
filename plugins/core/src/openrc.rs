//! Services of OpenRC, as Alpine has them.

use runbook_sdk::Cmd;
use runbook_sdk::prelude::*;

use crate::service::{Input, State};

pub(crate) fn converge(machine: &Machine, input: &Input) -> Result<()> {
    let service = Service { machine, name: &input.name };
    let exists = service.looks(["rc-service", "--exists", service.name]).observe()?;
    if exists.code() == Some(127) {
        conflict!(
            "{} has neither systemd nor OpenRC: use core/command for {}, with `unless`",
            machine.name(),
            input.name
        );
    }
    if !exists.success() {
        let wants_it = input.enabled == Some(true) || input.state.is_some_and(|state| state != State::Stopped);
        ensure!(!wants_it, "there is no service {} on {}", input.name, machine.name());
        return Ok(());
    }
    if let Some(wanted) = input.enabled {
        service.enable(wanted)?;
    }
    match input.state {
        Some(State::Started) if !is_started(machine, service.name)? => service.start(),
        Some(State::Stopped) if is_started(machine, service.name)? => service.stop(),
        Some(State::Restarted) => service.again("restart"),
        Some(State::Reloaded) => service.again("reload"),
        Some(State::Started | State::Stopped) | None => Ok(()),
    }
}

/// Whether there is one, it runs, and it starts with the system.
pub(crate) fn about(machine: &Machine, name: &str) -> Result<(bool, bool, bool)> {
    let service = Service { machine, name };
    let exists = service.looks(["rc-service", "--exists", name]).observe()?.success();
    let is_enabled = service.runlevels().observe()?.success();
    Ok((exists, exists && is_started(machine, name)?, is_enabled))
}

/// Whether it runs.
pub(crate) fn is_started(machine: &Machine, name: &str) -> Result<bool> {
    Ok(Service { machine, name }.status().observe()?.success())
}

/// Prints the runlevels that have a service.
pub(crate) const RUNLEVELS: &str = include_str!("../scripts/runlevels.sh");

struct Service<'a> {
    machine: &'a Machine,
    name: &'a str,
}

impl<'a> Service<'a> {
    fn facet(&self) -> String {
        format!("service:{}", self.name)
    }

    fn looks<const N: usize>(&self, argv: [&str; N]) -> Cmd<'a> {
        let folders = ["path:/etc/init.d", "path:/etc/runlevels"].map(str::to_owned);
        self.machine.cmd(argv).reads([self.facet()]).reads(folders)
    }

    fn status(&self) -> Cmd<'a> {
        self.looks(["rc-service", self.name, "status"])
    }

    fn cmd(&self, verb: &str) -> Cmd<'a> {
        self.machine.cmd(["rc-service", self.name, verb]).privileged()
    }

    /// Looks for its runlevels.
    fn runlevels(&self) -> Cmd<'a> {
        self.looks(["sh", "-c", RUNLEVELS, "runlevels", self.name])
    }

    /// A machine goes through several runlevels when it comes up: one that has the service is enough, and `default` is for what has none.
    fn enable(&self, wanted: bool) -> Result<()> {
        let levels = self.runlevels().observe()?.lines();
        let update = |verb: &str, level: &str| self.machine.cmd(["rc-update", verb, self.name, level]).privileged();
        let alters = |level: &str| {
            [self.facet(), format!("path:/etc/runlevels/{level}/{}", self.name), "quorum:none".to_owned()]
        };
        if wanted && levels.is_empty() {
            let change = update("add", "default").change(format!("enable {}", self.name)).done_when(self.runlevels());
            change.undo(update("delete", "default")).checked_by(self.runlevels()).alters(alters("default")).run()?;
        }
        for level in levels.iter().filter(|_| !wanted) {
            let of = if level == "default" { String::new() } else { format!(" in the runlevel {level}") };
            let change = update("delete", level).change(format!("disable {}{of}", self.name));
            change.undo(update("add", level)).checked_by(self.runlevels()).alters(alters(level)).run()?;
        }
        Ok(())
    }

    /// What a service does when it starts is its own affair; what it writes, it writes here.
    fn alters(&self) -> [String; 3] {
        [self.facet(), "path:/run".to_owned(), "path:/var".to_owned()]
    }

    fn start(&self) -> Result<()> {
        let change = self.cmd("start").change(format!("start {}", self.name)).done_when(self.status());
        change.undo(self.cmd("stop")).checked_by(self.status()).alters(self.alters()).alters(["quorum:up"]).run()?;
        Ok(())
    }

    fn stop(&self) -> Result<()> {
        let change = self.cmd("stop").change(format!("stop {}", self.name));
        change.undo(self.cmd("start")).checked_by(self.status()).alters(self.alters()).alters(["quorum:down"]).run()?;
        Ok(())
    }

    fn again(&self, verb: &str) -> Result<()> {
        let change = self.cmd(verb).change(format!("{verb} {}", self.name));
        change.harmless().repeats().alters(self.alters()).run()?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use runbook_sdk::fake::{self, World};

    use super::*;
    use crate::service::converge;

    fn alpine(name: &'static str) -> fake::Machine {
        fake::Machine::new("alpine")
            .fails(["systemctl", "**"], 127, "")
            .answers(["rc-service", "--exists", name], "")
            .fails(["sh", "-c", RUNLEVELS, "runlevels", name], 1, "")
    }

    #[test]
    fn a_service_of_any_runlevel_is_enabled() {
        let look = ["sh", "-c", RUNLEVELS, "runlevels", "networking"];
        let there = alpine("networking").answers(look, "boot\n");
        let there =
            there.changes(["rc-update", "delete", "networking", "boot"], move |alpine| alpine.fails(look, 1, ""));
        let mut world = World::new().machine(there);
        assert!(world.apply(converge, json!({ "name": "networking", "enabled": true })).changes.is_empty());
        let run = world.converges(converge, json!({ "name": "networking", "enabled": false }));
        assert_eq!(run.summaries(), ["disable networking in the runlevel boot"]);
    }

    #[test]
    fn a_service_of_none_comes_into_the_usual_one() {
        let look = ["sh", "-c", RUNLEVELS, "runlevels", "nginx"];
        let node = alpine("nginx")
            .changes(["rc-update", "add", "nginx", "default"], move |alpine| alpine.answers(look, "default\n"));
        let run = World::new().machine(node).converges(converge, json!({ "name": "nginx", "enabled": true }));
        assert_eq!(run.summaries(), ["enable nginx"]);
    }
}

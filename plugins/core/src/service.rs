//! `service`: units of systemd, and services of OpenRC.

use std::collections::BTreeMap;

use runbook_sdk::Cmd;
use runbook_sdk::prelude::*;
use runbook_sdk::run::{Probe, wait_until};

use crate::openrc;

/// What stands under `with`.
#[derive(Input)]
#[input(any_of("state", "enabled", "masked"))]
pub(crate) struct Input {
    /// Name of the unit, such as "containerd" or "zfs-import.timer".
    #[input(pattern = "^[A-Za-z0-9_@.:\\\\][A-Za-z0-9_@.:\\\\-]*$")]
    pub(crate) name: String,
    /// What the service should do. "restarted" and "reloaded" act in every run, and so does "started" for a unit that ends by itself
    /// (`Type=oneshot`). To avoid that, use `when` in the step.
    pub(crate) state: Option<State>,
    /// Whether it should start at boot.
    pub(crate) enabled: Option<bool>,
    /// Whether to prevent anything from starting it, even by hand. Only with systemd.
    masked: Option<bool>,
    /// The user whose service it is (`systemctl --user`). While the user isn't logged in, it only runs if lingering is on: `loginctl
    /// enable-linger NAME`.
    #[input(pattern = "^[A-Za-z_][A-Za-z0-9_.-]*$")]
    of_user: Option<String>,
}

/// What a service is to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Input)]
pub(crate) enum State {
    Started,
    Stopped,
    Restarted,
    Reloaded,
}

impl Input {
    /// Whether there must be such a service.
    fn wants_it(&self) -> bool {
        self.enabled == Some(true) || self.state.is_some_and(|state| state != State::Stopped)
    }
}

pub(crate) fn converge(input: Input) -> Result<()> {
    let machine = Machine::target("host")?;
    let service = Service { machine: &machine, name: &input.name, user: input.of_user.as_deref() };
    if service.is_template() {
        return service.template(&input);
    }
    let unit = match service.look().if_known()? {
        // systemd makes units of Podman's files when it reads its definitions.
        Some(Some(unit)) if !unit.is_there() && input.wants_it() && service.is_quadlet()? => {
            service.reload()?;
            match service.look().if_known()? {
                Some(Some(unit)) => unit,
                _ => return service.unseen(&input),
            }
        }
        Some(Some(unit)) => unit,
        Some(None) => return openrc::converge(&machine, &input),
        None => return service.unseen(&input),
    };
    if !unit.is_there() && input.masked != Some(true) {
        ensure!(!input.wants_it(), "there is no service {} on {}", input.name, machine.name());
        return Ok(());
    }
    if unit.get("NeedDaemonReload") == "yes" {
        service.reload()?;
    }
    let is_masked = unit.get("UnitFileState").starts_with("masked") || unit.get("LoadState") == "masked";
    if input.masked.unwrap_or(is_masked) && input.wants_it() && !(unit.is_active() && input.enabled != Some(true)) {
        conflict!("{} is masked on {}: {}", input.name, machine.name(), service.unmask());
    }
    if let Some(masked) = input.masked.filter(|masked| *masked != is_masked) {
        service.mask(masked)?;
    }
    match input.enabled {
        // Nobody has seen yet what lies below the mask.
        Some(true) if is_masked && input.masked == Some(false) => service.enable(&Unit::default())?,
        Some(true) => service.enable(&unit)?,
        Some(false) => service.disable(&unit)?,
        None => {}
    }
    match input.state {
        // It does its work and ends: to start it is to have the work done, in every run.
        Some(State::Started) if unit.ends_by_itself() && !unit.is_active() => service.again("start")?,
        Some(State::Started) if !unit.is_active() => service.start()?,
        Some(State::Stopped) if unit.is_active() => service.stop()?,
        Some(State::Restarted) => service.again("restart")?,
        Some(State::Reloaded) => service.again("reload")?,
        Some(State::Started | State::Stopped) | None => {}
    }
    Ok(())
}

/// A start succeeds as soon as the process runs. Whether it still does a moment later is the better question.
pub(crate) fn verify(input: Input) -> Result<Vec<String>> {
    if !matches!(input.state, Some(State::Started | State::Restarted | State::Reloaded)) {
        return Ok(Vec::new());
    }
    let machine = Machine::target("host")?;
    let service = Service { machine: &machine, name: &input.name, user: input.of_user.as_deref() };
    let up = wait_until(&format!("{} to be up", input.name), Period::seconds(30), Period::seconds(1), || {
        let Some(unit) = service.look()? else {
            return Ok(match openrc::is_started(&machine, &input.name)? {
                true => Probe::Ready(None),
                false => Probe::Ready(Some("`rc-service` says that it is not started".to_owned())),
            });
        };
        Ok(match unit.get("ActiveState") {
            "active" => Probe::Ready(None),
            "inactive" | "activating" if unit.ends_by_itself() && unit.get("Result") == "success" => Probe::Ready(None),
            "activating" | "reloading" if unit.get("SubState") != "auto-restart" => Probe::NotYet(unit.said()),
            _ => Probe::Ready(Some(unit.said())),
        })
    })?;
    let wrong = |said| {
        format!("{} is not up: {said}; see its log (`journalctl -u {}`) on {}", input.name, input.name, machine.name())
    };
    Ok(up.map(wrong).into_iter().collect())
}

pub(crate) struct Service<'a> {
    machine: &'a Machine,
    name: &'a str,
    /// Whose service it is; none: the system's.
    user: Option<&'a str>,
}

const PROPERTIES: &str =
    "--property=LoadState,ActiveState,SubState,Result,UnitFileState,NeedDaemonReload,Type,RemainAfterExit,SourcePath";

impl<'a> Service<'a> {
    pub(crate) fn new(machine: &'a Machine, name: &'a str) -> Self {
        Self { machine, name, user: None }
    }

    /// Whether there is one, it runs, and it starts with the system.
    pub(crate) fn about(&self) -> Result<(bool, bool, bool)> {
        match self.look()? {
            Some(unit) => {
                let is_enabled =
                    matches!(unit.get("UnitFileState"), "enabled" | "enabled-runtime" | "static" | "alias");
                Ok((unit.is_there(), unit.is_active(), is_enabled))
            }
            None => openrc::about(self.machine, self.name),
        }
    }

    /// `systemctl`, for the system or for the user's own services.
    fn ctl(&self) -> Cmd<'a> {
        match self.user {
            None => self.machine.cmd(["systemctl"]),
            Some(user) => self
                .machine
                .cmd(["systemctl".to_owned(), "--user".to_owned(), format!("--machine={user}@")])
                .privileged(),
        }
    }

    /// None: the machine has no systemd.
    fn look(&self) -> Result<Option<Unit>> {
        let show = self.ctl().args(["show", PROPERTIES, self.name]).reads(self.reads()).observe()?;
        if show.code() == Some(127) {
            return Ok(None);
        }
        Ok(Some(Unit::read(&show.ok()?.text())))
    }

    fn reload(&self) -> Result<()> {
        let reload = self.ctl().arg("daemon-reload").privileged();
        reload.change("reload the definitions of systemd").harmless().alters(["service", "quorum:none"]).run()?;
        Ok(())
    }

    /// Whether a file of Podman's has its name: `web.container` for `web.service`.
    fn is_quadlet(&self) -> Result<bool> {
        let name = self.name.trim_suffix(".service");
        let folder = match self.user {
            None => "/etc/containers/systemd".to_owned(),
            Some(user) => format!("/home/{user}/.config/containers/systemd"),
        };
        let files = self.machine.files().list(&folder).if_found().if_known()?.flatten().unwrap_or_default();
        Ok(files.iter().any(|file| file.name.rsplit_once('.').is_some_and(|(stem, _)| stem == name)))
    }

    /// `getty@`: it stands for its instances, and is none itself.
    fn is_template(&self) -> bool {
        self.name.trim_suffix(".service").ends_with('@')
    }

    /// A template can be enabled (as the instance that it names) and disabled (with all of its instances).
    fn template(&self, input: &Input) -> Result<()> {
        if input.state.is_some() {
            invalid!("{} is a template: give one of its instances, such as \"{}1\"", self.name, self.name);
        }
        let look = self.ctl().args(["is-enabled", self.name]).reads(self.reads()).observe()?;
        let unit = Unit(BTreeMap::from([("UnitFileState".to_owned(), look.text())]));
        ensure!(!look.text().is_empty(), "there is no service {} on {}", self.name, self.machine.name());
        if input.enabled == Some(true) { self.enable(&unit) } else { self.disable(&unit) }
    }

    /// In a plan, before somebody can look. What an earlier step starts, it still finds started.
    fn unseen(&self, input: &Input) -> Result<()> {
        let unit = Unit::default();
        match input.enabled {
            Some(true) => self.enable(&unit)?,
            Some(false) => self.switch_off()?,
            None => {}
        }
        match input.state {
            Some(State::Started) => self.start(),
            Some(State::Stopped) => self.stop(),
            Some(State::Restarted) => self.again("restart"),
            Some(State::Reloaded) => self.again("reload"),
            None => Ok(()),
        }
    }

    /// The service, and where its definition lies.
    fn reads(&self) -> Vec<String> {
        let folders = ["/etc/systemd", "/usr/lib/systemd", "/lib/systemd", "/run/systemd"];
        let folders = folders.map(|folder| format!("path:{folder}"));
        [format!("service:{}", self.name)].into_iter().chain(folders).collect()
    }

    /// What a service does when it starts is its own affair; what it writes, it writes here.
    fn alters(&self) -> [String; 3] {
        [self.part("active"), "path:/run".to_owned(), "path:/var".to_owned()]
    }

    /// Whether it runs and whether it is enabled are two things: a change of one leaves what is known of the other.
    fn part(&self, part: &str) -> String {
        format!("service:{}:{part}", self.name)
    }

    /// Enabling and masking leave it running.
    fn alters_boot(&self) -> [String; 2] {
        [self.part("enabled"), "quorum:none".to_owned()]
    }

    fn systemctl(&self, verb: &str) -> Cmd<'a> {
        self.ctl().args([verb, self.name]).privileged()
    }

    fn is(&self, part: &str) -> Cmd<'a> {
        let question = format!("is-{part}");
        self.ctl().args([&question, "--quiet", self.name]).reads([self.part(part)])
    }

    fn enable(&self, unit: &Unit) -> Result<()> {
        match unit.get("UnitFileState") {
            "enabled" | "static" | "alias" | "indirect" => return Ok(()),
            "generated" if !unit.is_sysv() || self.is("enabled").observe()?.success() => return Ok(()),
            "masked" | "masked-runtime" => {
                conflict!("{} is masked on {}: {}", self.name, self.machine.name(), self.unmask())
            }
            _ => {}
        }
        let change = self.systemctl("enable").change(format!("enable {}", self.name));
        // `is-enabled` also succeeds for a unit that is only enabled until the next boot.
        let is_for_now = unit.get("UnitFileState") == "enabled-runtime";
        let change = if is_for_now { change } else { change.done_when(self.is("enabled")) };
        change.undo(self.systemctl("disable")).checked_by(self.is("enabled")).alters(self.alters_boot()).run()?;
        Ok(())
    }

    fn disable(&self, unit: &Unit) -> Result<()> {
        let is_enabled = match unit.get("UnitFileState") {
            "enabled" => true,
            // Some instance of it is.
            "indirect" => self.is_template(),
            // systemd asks the links in /etc/rc?.d itself.
            "generated" if unit.is_sysv() => self.is("enabled").observe()?.success(),
            "generated" => conflict!(
                "{} on {} is made by a generator, from {}: it starts with the system for as long as that says so",
                self.name,
                self.machine.name(),
                if unit.get("SourcePath").is_empty() { "another file" } else { unit.get("SourcePath") }
            ),
            _ => false,
        };
        if is_enabled {
            self.switch_off()?;
        }
        Ok(())
    }

    fn switch_off(&self) -> Result<()> {
        let change = self.systemctl("disable").change(format!("disable {}", self.name));
        change.undo(self.systemctl("enable")).checked_by(self.is("enabled")).alters(self.alters_boot()).run()?;
        Ok(())
    }

    fn mask(&self, masked: bool) -> Result<()> {
        let (verb, back) = if masked { ("mask", "unmask") } else { ("unmask", "mask") };
        let change = self.systemctl(verb).change(format!("{verb} {}", self.name)).undo(self.systemctl(back));
        change.checked_by(self.ctl().args(["is-enabled", self.name])).alters(self.alters_boot()).run()?;
        Ok(())
    }

    fn start(&self) -> Result<()> {
        let change = self.systemctl("start").change(format!("start {}", self.name)).done_when(self.is("active"));
        change
            .undo(self.systemctl("stop"))
            .checked_by(self.is("active"))
            .alters(self.alters())
            .alters(["quorum:up"])
            .run()?;
        Ok(())
    }

    fn stop(&self) -> Result<()> {
        let change = self.systemctl("stop").change(format!("stop {}", self.name));
        change
            .undo(self.systemctl("start"))
            .checked_by(self.is("active"))
            .alters(self.alters())
            .alters(["quorum:down"])
            .run()?;
        Ok(())
    }

    fn again(&self, verb: &str) -> Result<()> {
        let change = self.systemctl(verb).change(format!("{verb} {}", self.name));
        change.harmless().repeats().alters(self.alters()).run()?;
        Ok(())
    }

    fn unmask(&self) -> String {
        format!("somebody has blocked it; `systemctl unmask {}` allows it again", self.name)
    }
}

/// What `systemctl show` says of a unit.
#[derive(Debug, Default)]
struct Unit(BTreeMap<String, String>);

impl Unit {
    fn read(text: &str) -> Self {
        Self(text.lines().filter_map(|line| line.split_once('=')).map(|(k, v)| (k.to_owned(), v.to_owned())).collect())
    }

    fn get(&self, property: &str) -> &str {
        self.0.get(property).map_or("", String::as_str)
    }

    fn is_there(&self) -> bool {
        self.get("LoadState") != "not-found"
    }

    fn is_active(&self) -> bool {
        matches!(self.get("ActiveState"), "active" | "reloading" | "activating" | "refreshing")
    }

    /// `Type=oneshot`, such as a backup: after its work it is "dead", and all is well.
    fn ends_by_itself(&self) -> bool {
        self.get("Type") == "oneshot" && self.get("RemainAfterExit") != "yes"
    }

    /// A script in /etc/init.d, for which systemd makes a unit.
    fn is_sysv(&self) -> bool {
        self.get("SourcePath").starts_with("/etc/init.d/")
    }

    /// For people: "failed (failed), result exit-code".
    fn said(&self) -> String {
        format!("{} ({}), result {}", self.get("ActiveState"), self.get("SubState"), self.get("Result"))
    }
}

#[cfg(test)]
mod tests {
    use runbook_sdk::fake::{self, World};

    use super::*;

    /// A unit that is stopped and disabled, and obeys.
    fn node() -> fake::Machine {
        let show = |active: &str, enabled: &str| {
            format!("LoadState=loaded\nActiveState={active}\nSubState=x\nResult=success\nUnitFileState={enabled}\n")
        };
        let (off, on) = (show("inactive", "disabled"), show("active", "enabled"));
        fake::Machine::new("node1")
            .answers(["systemctl", "show", PROPERTIES, "zed"], off)
            .answers(["systemctl", "show", PROPERTIES, "none"], "LoadState=not-found\n")
            .fails(["systemctl", "*", "--quiet", "zed"], 3, "")
            .changes(["systemctl", "enable", "zed"], |node| {
                node.answers(["systemctl", "is-enabled", "--quiet", "zed"], "")
            })
            .changes(["systemctl", "start", "zed"], move |node| {
                node.answers(["systemctl", "is-active", "--quiet", "zed"], "")
                    .answers(["systemctl", "show", PROPERTIES, "zed"], on.clone())
            })
            .changes(["systemctl", "restart", "zed"], |node| node)
    }

    #[test]
    fn a_service_is_enabled_and_started_once() {
        let mut world = World::new().machine(node());
        let with = json!({ "name": "zed", "state": "started", "enabled": true });
        assert_eq!(world.converges(converge, with.clone()).summaries(), ["enable zed", "start zed"]);
        assert_eq!(world.verify(verify, with.clone()), Ok(Vec::new()));
        assert!(world.apply(converge, with).changes.is_empty());
    }

    #[test]
    fn a_service_that_does_not_come_up_is_noticed() {
        let wrong = World::new().machine(node()).verify(verify, json!({ "name": "zed", "state": "started" })).unwrap();
        assert!(wrong[0].starts_with("zed is not up: inactive"), "{wrong:?}");
    }

    #[test]
    fn a_restart_repeats_by_nature() {
        let mut world = World::new().machine(node());
        let run = world.converges(converge, json!({ "name": "zed", "state": "restarted" }));
        assert_eq!(run.summaries(), ["restart zed"]);
    }

    #[test]
    fn a_service_that_is_not_there_can_only_be_stopped() {
        let world = World::new().machine(node().absent("/etc/containers/systemd"));
        assert!(world.plan(converge, json!({ "name": "none", "state": "stopped" })).is_converged());
        let error = world.plan(converge, json!({ "name": "none", "state": "started" })).outputs.unwrap_err();
        assert_eq!(error.message(), "there is no service none on node1");
    }

    fn unit(name: &str, properties: &str) -> fake::Machine {
        fake::Machine::new("node1")
            .answers(["systemctl", "show", PROPERTIES, name], format!("LoadState=loaded\n{properties}"))
    }

    #[test]
    fn a_unit_that_ends_is_started_in_every_run() {
        let backup = "ActiveState=inactive\nSubState=dead\nResult=success\nType=oneshot\nRemainAfterExit=no\n";
        let mut world =
            World::new().machine(unit("backup", backup).changes(["systemctl", "start", "backup"], |node| node));
        let with = json!({ "name": "backup", "state": "started" });
        assert_eq!(world.converges(converge, with.clone()).summaries(), ["start backup"]);
        assert_eq!(world.verify(verify, with.clone()), Ok(Vec::new()));
        let failed = World::new().machine(unit("backup", &backup.replace("success", "exit-code")));
        assert_eq!(failed.verify(verify, with).unwrap().len(), 1);
    }

    #[test]
    fn a_sysv_script_is_enabled_where_its_links_say_so() {
        let script = "UnitFileState=generated\nSourcePath=/etc/init.d/old\nType=forking\n";
        let node = unit("old", script)
            .answers(["systemctl", "is-enabled", "--quiet", "old"], "")
            .changes(["systemctl", "disable", "old"], |node| {
                node.fails(["systemctl", "is-enabled", "--quiet", "old"], 1, "")
            });
        let mut world = World::new().machine(node);
        let with = json!({ "name": "old", "enabled": false });
        assert_eq!(world.converges(converge, with).summaries(), ["disable old"]);
        let quadlet = unit("web", "UnitFileState=generated\nSourcePath=/etc/containers/systemd/web.container\n");
        let world = World::new().machine(quadlet);
        assert!(world.plan(converge, json!({ "name": "web", "enabled": true })).is_converged());
        let error = world.plan(converge, json!({ "name": "web", "enabled": false })).outputs.unwrap_err();
        assert!(error.message().contains("web.container"), "{error}");
    }

    #[test]
    fn a_template_is_enabled_and_never_started() {
        let node = fake::Machine::new("node1").answers(["systemctl", "is-enabled", "getty@"], "indirect");
        let node = node.changes(["systemctl", "disable", "getty@"], |node| {
            node.answers(["systemctl", "is-enabled", "getty@"], "disabled")
        });
        let mut world = World::new().machine(node);
        let error = world.plan(converge, json!({ "name": "getty@", "state": "started" })).outputs.unwrap_err();
        assert!(error.message().contains("getty@1"), "{error}");
        assert_eq!(
            world.converges(converge, json!({ "name": "getty@", "enabled": false })).summaries(),
            ["disable getty@"]
        );
    }

    #[test]
    fn a_unit_is_read() {
        let unit =
            Unit::read("LoadState=loaded\nActiveState=failed\nSubState=failed\nResult=exit-code\nUnitFileState=\n");
        assert!(unit.is_there() && !unit.is_active());
        assert_eq!(unit.said(), "failed (failed), result exit-code");
        assert_eq!((unit.get("UnitFileState"), unit.get("Nothing")), ("", ""));
        assert!(!Unit::read("LoadState=not-found\nActiveState=inactive").is_there());
    }
}

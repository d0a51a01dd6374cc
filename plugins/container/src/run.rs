//! `run`: a container of Docker or Podman.
//!
//! Whether the container that is there is the one that is wanted, a label says: it holds the digest of all that it was made with, secrets
//! included, which the host computes. One that is replaced stays behind, stopped, as `NAME.before`: an undo starts it again.

use std::collections::BTreeMap;

use runbook_sdk::Cmd;
use runbook_sdk::prelude::*;
use runbook_sdk::run::{Probe, wait_until};

/// What the container does.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Input)]
pub(crate) enum State {
    /// It runs.
    #[default]
    Started,
    /// It exists, but doesn't run.
    Stopped,
    /// It doesn't exist.
    Absent,
}

/// What runs it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Input)]
pub(crate) enum Engine {
    /// Docker.
    Docker,
    /// Podman.
    Podman,
}

impl Engine {
    pub(crate) fn program(self) -> &'static str {
        match self {
            Self::Docker => "docker",
            Self::Podman => "podman",
        }
    }
}

/// When it is started again.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Input)]
pub(crate) enum Restart {
    /// Never.
    No,
    /// After a failure.
    OnFailure,
    /// Whenever it ends, and after a boot.
    Always,
    /// The same, unless somebody has stopped it.
    #[default]
    UnlessStopped,
}

impl Restart {
    fn word(self) -> &'static str {
        match self {
            Self::No => "no",
            Self::OnFailure => "on-failure",
            Self::Always => "always",
            Self::UnlessStopped => "unless-stopped",
        }
    }
}

/// What stands under `with`.
#[derive(Input)]
pub(crate) struct Wanted {
    /// Name of the container.
    #[input(pattern = "^[A-Za-z0-9][A-Za-z0-9_.-]*$")]
    name: String,
    /// What the container should do.
    #[input(default = "started")]
    state: State,
    /// The image, with a tag or digest, such as "docker.io/library/nginx:1.27".
    #[input(pattern = "^[A-Za-z0-9][^\\s]*$", image = "name", image_unless = ["state=absent"])]
    image: Option<String>,
    /// Command to run instead of the image's own.
    #[input(default)]
    command: Vec<String>,
    /// Ports, first on the host and then in the container, such as "8080:80" or "127.0.0.1:53:53/udp".
    #[input(default)]
    ports: Vec<String>,
    /// Folders or volumes, and where the container sees them, such as "/srv/media:/media:ro" or "data:/var/lib/app". They stay even if the
    /// container is removed. Volumes that only the image names are handed on to a new container.
    #[input(default)]
    volumes: Vec<String>,
    /// Environment variables.
    #[input(default)]
    env: BTreeMap<String, Text>,
    /// The network: "host", or the name of an existing one.
    #[input(pattern = "^[A-Za-z0-9][A-Za-z0-9_.:/-]*$")]
    network: Option<String>,
    /// When the container is started again.
    #[input(default = "unless-stopped")]
    restart: Restart,
    /// User to run as, by name or number. A group can follow after a colon.
    #[input(pattern = "^[A-Za-z0-9_][A-Za-z0-9_.:-]*$")]
    user: Option<String>,
    /// Labels, such as those that a proxy reads.
    #[input(default)]
    labels: BTreeMap<String, String>,
    /// More options for `docker run`, such as ["--memory=1g", "--device=/dev/dri"].
    #[input(default)]
    options: Vec<String>,
    /// Downloads the image again in every run, in case its tag has moved, as "latest" does.
    #[input(default = false)]
    pull: bool,
    /// Restarts the container in this run, such as after a change of its configuration: "{{ steps.config.outcome == 'changed' }}".
    #[input(default = false)]
    restarted: bool,
    /// The same, but with a new container.
    #[input(default = false)]
    replaced: bool,
    /// Docker or Podman. By default, Docker if it's installed.
    engine: Option<Engine>,
}

/// Digest of what it is made with, as a label.
pub(crate) const SAME: &str = include_str!("../scripts/container-same.sh");

/// Puts the one that is there aside, and makes the new one. Where that fails, the old one comes back.
pub(crate) const RUN: &str = include_str!("../scripts/container-run.sh");

/// Undoes that. `$3` is when the earlier one was started again, `$4` whether it ran.
pub(crate) const BACK: &str = include_str!("../scripts/container-back.sh");

/// Puts a container aside that is to be gone.
pub(crate) const ASIDE: &str = include_str!("../scripts/container-aside.sh");

/// Whether there is none.
pub(crate) const GONE: &str = include_str!("../scripts/container-gone.sh");

/// What is known of the container that is there.
struct Old {
    restart: String,
    running: String,
}

struct Container<'a> {
    machine: &'a Machine,
    engine: Engine,
    name: &'a str,
}

impl<'a> Container<'a> {
    fn script(&self, text: &str, what: &str) -> Cmd<'a> {
        let cmd = self.machine.cmd(["sh", "-c", text, what, self.engine.program(), self.name]).privileged();
        cmd.reads([self.facet()])
    }

    fn facet(&self) -> String {
        format!("container:{}", self.name)
    }

    fn look(&self) -> Result<Option<Old>> {
        let format = "{{.Name}} {{.HostConfig.RestartPolicy.Name}} {{.State.Running}}";
        let argv = [self.engine.program(), "container", "inspect", "--format", format, self.name];
        let output = self.machine.cmd(argv).privileged().reads([self.facet()]).observe()?;
        if !output.success() {
            let said = output.stderr_text().to_lowercase();
            ensure!(is_missing_container(&said), "{}: {}", self.machine.name(), said.trim());
            return Ok(None);
        }
        let text = output.text();
        let [name, restart, running] = text.trim().split(' ').collect::<Vec<_>>()[..] else {
            fail!("{} on {} describes {} as {text:?}", self.engine.program(), self.machine.name(), self.name)
        };
        // The engines also take a name such as "db" for the beginning of an id.
        if name.trim_start_matches('/') != self.name {
            return Ok(None);
        }
        Ok(Some(Old { restart: restart.to_owned(), running: running.to_owned() }))
    }

    /// Undoes a change that put the earlier one aside.
    fn back(&self, old: Option<&Old>) -> Cmd<'a> {
        let (restart, running) = old.map_or(("", ""), |old| (old.restart.as_str(), old.running.as_str()));
        self.script(BACK, "back").args([restart, running])
    }

    /// Reads one field of the container.
    fn field(&self, format: &str) -> Cmd<'a> {
        self.machine.cmd([self.engine.program(), "container", "inspect", "--format", format, self.name]).privileged()
    }

    fn alters(&self) -> [String; 1] {
        [self.facet()]
    }
}

pub(crate) fn engine_of(machine: &Machine, asked: Option<Engine>) -> Result<Engine> {
    if let Some(engine) = asked {
        return Ok(engine);
    }
    let look =
        |engine: Engine| machine.cmd(["sh", "-c", "command -v \"$1\"", "where", engine.program()]).reads(["package"]);
    let mut unknown = false;
    for engine in [Engine::Docker, Engine::Podman] {
        match look(engine).observe().if_known()? {
            Some(output) if output.success() => return Ok(engine),
            Some(_) => {}
            None => unknown = true,
        }
    }
    // In a plan, before it is installed.
    ensure!(unknown, "{} has neither Docker nor Podman: install one of them first", machine.name());
    Ok(Engine::Docker)
}

pub(crate) fn converge(wanted: Wanted) -> Result<()> {
    let machine = Machine::target("host")?;
    let is_wrong = |name: &&String| {
        name.is_empty() || name.starts_with('#') || name.contains(|c: char| c == '=' || c.is_whitespace())
    };
    if let Some(name) = wanted.env.keys().find(is_wrong) {
        invalid!("env: {name:?} isn't the name of a variable");
    }
    let engine = engine_of(&machine, wanted.engine)?;
    let it = Container { machine: &machine, engine, name: &wanted.name };
    let old = it.look().if_known()?;
    let name = &wanted.name;
    let simple = |verb: &str| machine.cmd([engine.program(), verb, name]).privileged();
    match (&old, wanted.state) {
        (Some(None), State::Absent) => return Ok(()),
        (_, State::Absent) => {
            let old = old.flatten();
            let change = it.script(ASIDE, "aside").change(format!("remove the container {name}"));
            let change = change.done_when(it.script(GONE, "gone"));
            change
                .undo(it.back(old.as_ref()))
                .guarded_by(it.field("{{.Id}}"))
                .alters(it.alters())
                .alters(["quorum:down"])
                .run()?;
            return Ok(());
        }
        (Some(Some(old)), State::Stopped) if wanted.image.is_none() => {
            if old.running == "true" {
                let change = simple("stop")
                    .change(format!("stop the container {name}"))
                    .undo(simple("start"))
                    .checked_by(it.field("{{.State.Running}}"));
                change.alters(it.alters()).alters(["quorum:down"]).run()?;
            }
            return Ok(());
        }
        (Some(Some(old)), State::Started) if wanted.image.is_none() => {
            if old.running != "true" {
                let change = simple("start")
                    .change(format!("start the container {name}"))
                    .undo(simple("stop"))
                    .checked_by(it.field("{{.State.Running}}"));
                change.alters(it.alters()).alters(["quorum:up"]).run()?;
            }
            return Ok(());
        }
        _ => {}
    }
    let Some(image) = &wanted.image else {
        invalid!("there is no container {name} on {}: give `image`", machine.name())
    };
    if engine == Engine::Docker && name.len() < 2 {
        invalid!("name: Docker needs two characters or more");
    }
    if wanted.pull {
        let pull = machine.cmd([engine.program(), "pull", image]).privileged().follow();
        pull.change(format!("fetch {image}")).harmless().repeats().alters(["container:image"]).run()?;
    }
    let (argv, spec) = wanted.words(image);
    let same = || it.script(SAME, "same").arg(image).env("RUNBOOK_SPEC", &spec).reads(["container:image"]);
    let running = match same().observe().if_known()? {
        Some(output) if output.success() => Some(output.text() == "true"),
        _ => None,
    };
    let old = old.flatten();
    let running = running.filter(|_| !wanted.replaced);
    if let Some(old) = old.as_ref().filter(|old| running.is_some() && old.restart != wanted.restart.word())
        && engine == Engine::Docker
        && !wanted.options.iter().any(|option| option.starts_with("--restart"))
    {
        let update =
            |policy: &str| machine.cmd(["docker", "update", &format!("--restart={policy}"), name]).privileged();
        let change = update(wanted.restart.word()).change(format!("set the restart policy of {name} again"));
        let change = change.undo(update(&old.restart)).guarded_by(it.field("{{.HostConfig.RestartPolicy.Name}}"));
        change.alters(it.alters()).alters(["quorum:none"]).run()?;
    }
    match (running, wanted.state) {
        (Some(true), State::Started) if wanted.restarted => {
            let change = simple("restart").follow().change(format!("restart the container {name}"));
            change.harmless().repeats().alters(it.alters()).run()?;
        }
        (Some(true), State::Started) | (Some(false), State::Stopped) => {}
        (Some(true), _) => {
            let change = simple("stop")
                .change(format!("stop the container {name}"))
                .undo(simple("start"))
                .checked_by(it.field("{{.State.Running}}"));
            change.alters(it.alters()).alters(["quorum:down"]).run()?;
        }
        (Some(false), _) => {
            let change = simple("start")
                .change(format!("start the container {name}"))
                .undo(simple("stop"))
                .checked_by(it.field("{{.State.Running}}"));
            change.alters(it.alters()).alters(["quorum:up"]).run()?;
        }
        (None, state) => {
            let summary = match &old {
                Some(_) => format!("replace the container {name}, now of {image}"),
                None => format!("run the container {name} of {image}"),
            };
            let entries = wanted.env.iter().map(|(name, value)| Text::plain(format!("{name}=")).and(value));
            let envs = entries.enumerate().map(|(number, entry)| (format!("RUNBOOK_ENV_{number}"), entry));
            let run = it.script(RUN, "run").args(argv).env("RUNBOOK_SPEC", &spec).envs(envs).follow();
            let change =
                run.change(summary).undo(it.back(old.as_ref())).guarded_by(it.field("{{.Id}}")).alters(it.alters());
            let change = change.alters(old.is_none().then_some("quorum:up"));
            let change = if wanted.replaced { change.repeats() } else { change.done_when(same()) };
            if let Outcome::Done(output) = change.run()? {
                output.lines().iter().filter_map(|line| line.strip_prefix("note: ")).for_each(|note| warn!("{note}"));
            }
            if state == State::Stopped {
                let change = simple("stop").change(format!("stop the container {name}")).harmless();
                change.alters(it.alters()).run()?;
            }
        }
    }
    Ok(())
}

impl Wanted {
    /// The words of `docker run` behind the name, and all that makes the container what it is.
    fn words(&self, image: &str) -> (Vec<String>, Text) {
        let mut argv = vec![format!("--restart={}", self.restart.word())];
        argv.extend(self.ports.iter().map(|port| format!("--publish={port}")));
        argv.extend(self.volumes.iter().map(|volume| format!("--volume={volume}")));
        argv.extend(self.network.iter().map(|network| format!("--network={network}")));
        argv.extend(self.user.iter().map(|user| format!("--user={user}")));
        argv.extend(self.labels.iter().map(|(name, value)| format!("--label={name}={value}")));
        let names: Vec<String> = self.env.keys().map(|name| format!("--env={name}")).collect();
        let rest = [&[image.to_owned()], self.command.as_slice()].concat();
        // The digest of this text is in the labels of existing containers, so its form must stay.
        let mut spec = Text::plain([argv.as_slice(), &names, &self.options, &rest].concat().join("\n"));
        argv.extend(self.options.iter().cloned());
        // Arguments are visible to every user of the machine.
        argv.extend((!self.env.is_empty()).then(|| "--env-file=/dev/stdin".to_owned()));
        argv.extend(rest);
        for (name, value) in &self.env {
            spec = spec.and(format!("\n{name}=")).and(value);
        }
        (argv, spec)
    }
}

/// A container that ends at once was started well. Whether it still runs a moment later is the better question.
pub(crate) fn verify(wanted: Wanted) -> Result<Vec<String>> {
    if wanted.state != State::Started || wanted.restart == Restart::No {
        return Ok(Vec::new());
    }
    let machine = Machine::target("host")?;
    let engine = engine_of(&machine, wanted.engine)?;
    let name = &wanted.name;
    let format = "{{.State.Status}} {{if .State.Health}}{{.State.Health.Status}}{{end}}";
    let said = wait_until(&format!("the container {name} to be up"), Period::seconds(60), Period::seconds(1), || {
        let argv = [engine.program(), "container", "inspect", "--format", format, name];
        let status = machine.cmd(argv).privileged().observe()?.ok()?.text();
        Ok(match status.trim() {
            "running" | "running healthy" => Probe::Ready(None),
            "created" | "running starting" => Probe::NotYet(status),
            _ => Probe::Ready(Some(status)),
        })
    })?;
    let wrong = |said: String| {
        format!("{name} is not up ({}): see `{} logs {name}` on {}", said.trim(), engine.program(), machine.name())
    };
    Ok(said.map(wrong).into_iter().collect())
}

/// True if the standard error of `docker container inspect` or `podman container inspect`, in lower case, says `no such
/// container` or `no such object`. Their exit codes are the same for other failures.
fn is_missing_container(stderr: &str) -> bool {
    stderr.contains("no such container") || stderr.contains("no such object")
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    /// An engine that says what it is told, and cannot start the new container.
    const ENGINE: &str = "exec 3>&1
k=0
docker() {
echo \"$*\" >&3
case $* in
*.State.Running*) echo true ;;
*'{{.Name}} web') echo /web ;;
*.RestartPolicy.*) echo always ;;
'start web') k=$((k + 1)); [ $k != 1 ] ;;
esac
}
";

    #[test]
    fn a_container_that_cannot_be_replaced_runs_on_as_before() {
        let script = format!("{ENGINE}{RUN}");
        let output = Command::new("sh").args(["-c", &script, "run", "docker", "web", "nginx"]).output().unwrap();
        let said = String::from_utf8_lossy(&output.stdout);
        let last = "rename web.before web\nupdate --restart=always web\nstart web\n";
        assert!(said.ends_with(last) && !output.status.success(), "{said}");
    }
}

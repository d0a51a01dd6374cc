//! `up`: a stack's services run and are healthy, with the data that they had.

use std::collections::{BTreeMap, BTreeSet};
use std::time::SystemTime;

use runbook_sdk::prelude::*;
use runbook_sdk::run::{Probe, wait_until};

use crate::databases::Container;
use crate::look::{PATHS, VOLUMES};
use crate::model::Model;
use crate::paths::{self, What, is_of_the_host};
use crate::stack::Stack;

/// What stands under `with`.
#[derive(Input)]
pub(crate) struct Wanted {
    /// Folder of the stack.
    #[input(image = "compose-folder")]
    path: TargetPath,
    /// Name of the project. By default, the one that its containers have, or else the one that Compose chooses.
    #[input(default = "", pattern = "^[a-z0-9_-]*$")]
    project: String,
    /// Its Compose files. By default, those that Compose finds by itself.
    #[input(default)]
    files: Vec<String>,
    /// Only these services, and those that they depend on. By default, all of them.
    #[input(default)]
    services: Vec<String>,
    /// Images to download in exactly this version if they're missing, such as { "nginx:latest" = "nginx@sha256:..." }.
    #[input(default, image = "name", image_unless = ["newest_images"])]
    images: BTreeMap<String, String>,
    /// If the registry no longer has a version in `images`, uses whatever its tag stands for today.
    #[input(default = false)]
    newest_images: bool,
    /// Volumes that Compose may create empty. If any other volume is missing, the step fails, because its data have to be restored first.
    #[input(default)]
    new_volumes: Vec<String>,
    /// Variables that are meant to have no value.
    #[input(default)]
    unset: Vec<String>,
    /// How long to wait until the services are healthy. For more than 9 minutes, the step needs a `timeout`, too.
    #[input(default = "9m")]
    timeout: Period,
    /// How long the services must run without a restart.
    #[input(default = "5s")]
    steady: Period,
}

/// What later steps can refer to.
#[derive(Output)]
pub(crate) struct Started {
    /// The container of each running service.
    containers: BTreeMap<String, String>,
}

pub(crate) const IMAGE: &str = include_str!("../scripts/image.sh");

pub(crate) fn converge(wanted: Wanted) -> Result<Started> {
    let machine = Machine::target("host")?;
    let stack = Stack { machine: &machine, path: &wanted.path, project: &wanted.project, files: &wanted.files };
    let containers = start(
        &stack,
        &Options {
            services: &wanted.services,
            images: &wanted.images,
            newest_images: wanted.newest_images,
            new_volumes: wanted.new_volumes.iter().cloned().collect(),
            unset: &wanted.unset,
            timeout: wanted.timeout,
            steady: wanted.steady,
            alters: Vec::new(),
        },
    )?;
    Ok(Started { containers })
}

/// How services are started.
pub(crate) struct Options<'a> {
    pub(crate) services: &'a [String],
    pub(crate) images: &'a BTreeMap<String, String>,
    pub(crate) newest_images: bool,
    pub(crate) new_volumes: BTreeSet<String>,
    pub(crate) unset: &'a [String],
    pub(crate) timeout: Period,
    pub(crate) steady: Period,
    /// What else is another one afterwards.
    pub(crate) alters: Vec<String>,
}

/// Starts what doesn't run, waits until it's healthy, and gives the container of each service.
pub(crate) fn start(stack: &Stack<'_>, options: &Options<'_>) -> Result<BTreeMap<String, String>> {
    let machine = stack.machine;
    if let Some(wrong) = options.services.iter().find(|name| name.is_empty() || name.starts_with('-')) {
        invalid!("services: {wrong:?} isn't a name");
    }
    let is_up = || stack.cmd("is-up").args(options.services);
    if is_up().observe().if_known()?.is_some_and(|output| output.success()) {
        return running(stack);
    }
    if let Some(model) = stack.model().if_known()? {
        judge(stack, &model, options)?;
    }
    for (name, source) in options.images {
        let there = machine.cmd(["docker", "image", "inspect", "--format", "{{.Id}}", name]).privileged();
        let newest = options.newest_images.to_string();
        let fetch = machine.cmd(["sh", "-c", IMAGE, "fetch", name, source, &newest]).privileged().follow();
        let fetch = fetch.change(format!("fetch {name} as it was")).done_when(there.reads(["container:image"]));
        let hint = "if its registry no longer has it as it was, `newest_images = true` takes what the tag means today";
        fetch.harmless().alters(["container:image"]).run().context(hint)?;
    }
    let before = running(stack).if_known()?.unwrap_or_default();
    let what = if options.services.is_empty() { "the services".to_owned() } else { options.services.join(", ") };
    let start = stack.cmd("up").args(options.services).follow().change(format!("start {what} of {}", stack.path));
    let start = start.done_when(is_up()).undo(stack.cmd("back").args(before.keys()));
    let start = start.checked_by(stack.cmd("others").args(before.keys()));
    // Services that run may be replaced.
    let start = start.alters(before.is_empty().then_some("quorum:up"));
    let outcome = start.alters(options.alters.iter().cloned().chain([stack.facet()])).run_unjudged()?;
    // In a plan there is nothing more to ask for.
    if matches!(outcome, Outcome::Planned | Outcome::Deferred) {
        return Ok(BTreeMap::new());
    }
    if let Some(output) = outcome.output()? {
        if !output.success() && is_compose_too_old(&output.stderr_text()) {
            fail!(
                "this old docker-compose can't replace containers of a newer Docker: run `docker-compose down` in {} (never with -v), then resume",
                stack.path
            );
        }
        drop(output.ok()?);
    }
    let mut last: Option<(String, SystemTime)> = None;
    wait_until(&format!("{what} of {} to be healthy", stack.path), options.timeout, Period::seconds(2), || {
        let output = stack.cmd("is-well").args(options.services).observe()?;
        let said = output.text();
        match output.code() {
            Some(0) if options.steady.duration().is_zero() => return Ok(Probe::Ready(())),
            Some(0) => {}
            Some(1) => return Ok(Probe::NotYet(said)),
            Some(6) => fail!("{said}: `docker ps -a` and `docker logs` on {} say why", machine.name()),
            _ => return Err(output.error()),
        }
        // It names the times at which they were started.
        match &last {
            Some((seen, since)) if *seen == said => {
                let time = run::now().duration_since(*since).unwrap_or_default();
                if time >= options.steady.duration() {
                    return Ok(Probe::Ready(()));
                }
            }
            _ => last = Some((said, run::now())),
        }
        Ok(Probe::NotYet("they have just started".to_owned()))
    })?;
    running(stack)
}

/// What would go wrong without a word.
fn judge(stack: &Stack<'_>, model: &Model, options: &Options<'_>) -> Result<()> {
    let (path, host) = (stack.path, stack.machine.name());
    let unset: Vec<&str> =
        model.unset.iter().filter(|name| !options.unset.contains(name)).map(String::as_str).collect();
    if !unset.is_empty() {
        fail!(
            "{path} on {host} uses variables without a value: {}. Is its .env missing? If they're empty on purpose, name them in `unset`",
            unset.join(", ")
        );
    }
    let binds: Vec<String> = model.binds().into_iter().filter(|path| !is_of_the_host(path)).collect();
    if !binds.is_empty() {
        let look = stack.machine.cmd(["sh", "-c", PATHS, "paths"]).args(&binds).privileged();
        let facets = binds.iter().map(|path| format!("path:{path}"));
        if let Some(output) = look.reads(facets).observe().if_known()? {
            let seen = paths::read(&output.ok()?.text());
            let missing: Vec<String> = seen
                .into_iter()
                .filter(|seen| seen.what == What::Missing && !options.new_volumes.contains(&seen.path))
                .map(|seen| seen.path)
                .collect();
            if !missing.is_empty() {
                fail!(
                    "{} missing on {host}: restore or mount it first. Compose would go on with an empty folder",
                    is(&missing)
                );
            }
        }
    }
    // Compose makes those with options itself: their data are elsewhere.
    let volumes = model.volumes();
    let own: Vec<&String> = volumes.values().filter(|one| !one.has_options).map(|one| &one.name).collect();
    if own.is_empty() {
        return Ok(());
    }
    let facets = own.iter().map(|name| format!("container:volume:{name}"));
    let look = stack.machine.cmd(["sh", "-c", VOLUMES, "volumes"]).args(own.iter().copied()).privileged();
    let Some(output) = look.reads(facets).observe().if_known()? else { return Ok(()) };
    let lines = output.ok()?.lines();
    let missing = own.iter().zip(&lines).filter(|(_, line)| *line == "missing").map(|(name, _)| (*name).clone());
    let (new, missing): (Vec<String>, Vec<String>) = missing.partition(|name| options.new_volumes.contains(name));
    if !missing.is_empty() {
        fail!(
            "the volume {} missing on {host}: bring its data back first. For a stack that is new, name it in `new_volumes`; if it should be \
             there, the stack had another `project` name",
            is(&missing)
        );
    }
    for name in new.iter().filter(|name| volumes.values().any(|one| one.external && one.name == **name)) {
        let there = stack.machine.cmd(["docker", "volume", "inspect", "--format", "{{.Name}}", name]).privileged();
        let create = stack
            .machine
            .cmd(["docker", "volume", "create", name])
            .privileged()
            .change(format!("make the volume {name}"));
        let facet = format!("container:volume:{name}");
        create.done_when(there.reads([&facet])).harmless().alters([&facet]).run()?;
    }
    Ok(())
}

fn is(names: &[String]) -> String {
    format!("{} {}", names.join(", "), if names.len() == 1 { "is" } else { "are" })
}

/// The container of each service that runs.
fn running(stack: &Stack<'_>) -> Result<BTreeMap<String, String>> {
    let all = Container::read(&stack.cmd("containers").observe()?.ok()?.text())?;
    Ok(all.iter().filter(|one| one.running).map(|one| (one.service.clone(), one.name().to_owned())).collect())
}

/// True if `docker-compose up` (version 1) has crashed with `KeyError: 'ContainerConfig'`. It does so when it replaces
/// a container, because newer versions of Docker no longer report that field.
fn is_compose_too_old(stderr: &str) -> bool {
    stderr.contains("ContainerConfig")
}

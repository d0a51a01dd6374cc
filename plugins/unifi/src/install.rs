//! `download` and `install`: get the controller's package with all that it needs, and install it.

use runbook_sdk::prelude::*;

use crate::controller::{DATA, SERVICE, is};
use crate::plan::{Plan, Repository};

const FETCH: &str = include_str!("../scripts/fetch.sh");
const APT: &str = include_str!("../scripts/apt.sh");
/// Prints all that removing a package would remove.
const NEEDED_BY: &str = include_str!("../../core/scripts/packages-needed.sh");

const APT_FILES: [&str; 3] = ["path:/etc/apt", "path:/var/lib/apt", "path:/var/cache/apt"];

/// The `with` of `download`.
#[derive(Input)]
pub(crate) struct Download {
    /// The output `plan` of `unifi/diagnose`.
    plan: Plan,
    /// The URL of the package. VERSION stands for its version.
    #[input(default = "https://dl.ui.com/unifi/VERSION/unifi_sysvinit_all.deb", pattern = "^https?://[^\\s]+$")]
    url: String,
}

/// The `with` of `install`.
#[derive(Input)]
pub(crate) struct Install {
    /// The output `plan` of `unifi/diagnose`.
    plan: Plan,
}

/// Returns the path of the package. Only root can write there.
fn package(plan: &Plan) -> String {
    format!("/var/cache/apt/unifi_{}.deb", plan.version)
}

fn apt<'a>(machine: &'a Machine, verb: &str, plan: &Plan) -> Cmd<'a> {
    let apt = machine.cmd(["sh", "-c", APT, "apt", verb]).arg(package(plan));
    apt.args(plan.mongodb.then_some("mongodb-org-server")).privileged()
}

fn fetch(machine: &Machine, url: &str, path: &str, is_there: Cmd<'_>) -> Result<Outcome> {
    let file = [format!("path:{path}")];
    let fetch = machine.cmd(["sh", "-c", FETCH, "fetch", url, path]).privileged().change(format!("fetch {url}"));
    fetch.done_when(is_there.reads(&file)).harmless().alters(&file).run()
}

pub(crate) fn download(Download { plan, url }: Download) -> Result<()> {
    let machine = Machine::target("host")?;
    if !plan.install {
        return Ok(());
    }
    let (version, path, url) = (&plan.version, package(&plan), url.replace("VERSION", &plan.version));
    let is_downloaded = || is(&machine, "downloaded").args([version, &path]);
    if let Outcome::Done(_) = fetch(&machine, &url, &path, is_downloaded())? {
        ensure!(is_downloaded().observe()?.success(), "{url} isn't the package of UniFi {version}");
    }
    if let Some(repository) = &plan.repository {
        add_repository(&machine, repository)?;
    }
    let has_all = apt(&machine, "has-all", &plan).reads(APT_FILES).reads(["package"]);
    let download = apt(&machine, "download", &plan).change(format!("download all that UniFi {version} needs"));
    let outcome = download.done_when(has_all).harmless().alters(APT_FILES).run_unjudged()?;
    if let Outcome::Done(output) = outcome {
        drop(output.ok().context(format!("UniFi {version} can't be installed on {}", machine.name()))?);
    }
    Ok(())
}

fn add_repository(machine: &Machine, Repository { system, suite, series }: &Repository) -> Result<()> {
    let key = format!("/etc/apt/keyrings/mongodb-{series}.asc");
    let is_there = machine.cmd(["test", "-s", &key]).privileged();
    fetch(machine, &format!("https://pgp.mongodb.com/server-{series}.asc"), &key, is_there)?;
    let component = if system == "debian" { "main" } else { "multiverse" };
    let text = format!(
        "Types: deb\nURIs: https://repo.mongodb.org/apt/{system}\nSuites: {suite}/mongodb-org/{series}\n\
         Components: {component}\nSigned-By: {key}\n"
    );
    machine.files().file("/etc/apt/sources.list.d/mongodb.sources").text(text).mode(0o644).ensure()?;
    Ok(())
}

pub(crate) fn install(Install { plan }: Install) -> Result<()> {
    let machine = Machine::target("host")?;
    let Plan { version, installed, .. } = &plan;
    if plan.install {
        let install = apt(&machine, "install", &plan).follow().change(format!("install UniFi {version}"));
        let install = install.done_when(is(&machine, "installed").arg(version).reads(["package"]));
        let install = if installed.is_empty() {
            let remove = machine.cmd(["sh", "-c", APT, "apt", "remove", "unifi"]).privileged();
            install.undo(remove).guarded_by(machine.cmd(["sh", "-c", NEEDED_BY, "apt", "unifi"]).privileged())
        } else {
            install.undo_by_hand(format!("install UniFi {installed} on {} again", machine.name()))
        };
        install.alters(["package", SERVICE, DATA, "path:/etc", "path:/usr", "path:/var"]).run()?;
    }
    // After an unplanned update, the controller's backups would need the newer version.
    let is_held = || is(&machine, "held").reads(["package"]);
    let mark = |word: &str| machine.cmd(["apt-mark", word, "unifi"]).privileged();
    let hold = mark("hold").change("hold unifi").done_when(is_held());
    hold.undo(mark("unhold")).checked_by(is_held()).alters(["package"]).run()?;
    Ok(())
}

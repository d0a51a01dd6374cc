//! `image`: an image is on the machine, fetched or built.
//!
//! Whether one that was built here is still what its folder says, a label tells: it holds the digest of the files and the options.

use runbook_sdk::prelude::*;
use runbook_sdk::{Cmd, State};

use crate::run::{Engine, engine_of};

/// What stands under `with`.
#[derive(Input)]
pub(crate) struct Wanted {
    /// Name with a tag, such as "ghcr.io/ann/app:1.2".
    #[input(pattern = "^[A-Za-z0-9][^\\s]*$", image = "name", image_unless = ["state=absent", "build"])]
    name: String,
    /// Whether it should exist.
    #[input(default = "present")]
    state: State,
    /// A folder on the host with a Dockerfile. The image is built there, and again whenever a file in it has changed. By default, the image is
    /// downloaded.
    build: Option<TargetPath>,
    /// More options for `docker build`, such as ["--build-arg=VERSION=1.2", "--file=web/Dockerfile"].
    #[input(default)]
    options: Vec<String>,
    /// Downloads it again in every run, in case its tag has moved.
    #[input(default = false)]
    pull: bool,
    /// Pushes it to its registry in every run. Only what's missing there is sent.
    #[input(default = false)]
    push: bool,
    /// Docker or Podman. By default, Docker if it's installed.
    engine: Option<Engine>,
}

/// Called as what it is to do.
pub(crate) const IMAGE: &str = include_str!("../scripts/image.sh");

pub(crate) fn converge(wanted: Wanted) -> Result<()> {
    let machine = Machine::target("host")?;
    let engine = engine_of(&machine, wanted.engine)?.program();
    let name = &wanted.name;
    if wanted.build.is_some() && wanted.pull {
        invalid!("give either `build` or `pull`");
    }
    if wanted.build.is_none() && !wanted.options.is_empty() {
        invalid!("`options` needs `build`");
    }
    if let Some(wrong) = wanted.options.iter().find(|option| !option.starts_with("--")) {
        invalid!("options: {wrong:?} doesn't begin with `--`");
    }
    let facets = ["container:image".to_owned()];
    let folder = wanted.build.as_deref().unwrap_or_default();
    let image = |what: &str| -> Cmd<'_> {
        let cmd = machine.cmd(["sh", "-c", IMAGE, what, engine, name, folder]).args(&wanted.options).privileged();
        let place = (!folder.is_empty()).then(|| format!("path:{folder}"));
        cmd.reads(facets.iter().cloned().chain(place))
    };
    let fetch = || machine.cmd([engine, "pull", name]).privileged().follow();
    if wanted.state == State::Absent {
        let change = image("remove").change(format!("remove the image {name}")).done_when(image("gone"));
        change
            .undo(fetch())
            .guarded_by(image("there"))
            .undo_loses(format!("the removed image itself: {name} was fetched again, and may be a newer one"))
            .alters(&facets)
            .run()?;
        return Ok(());
    }
    let before = image("id").observe().if_known()?.map(|output| output.text()).unwrap_or_default();
    // An earlier image is still there without its name.
    let back = || match before.as_str() {
        "" => image("remove"),
        before => machine.cmd([engine, "tag", before, name]).privileged(),
    };
    let change = match folder {
        "" => fetch().change(format!("fetch {name}")),
        folder => image("build").follow().change(format!("build {name} from {folder}")),
    };
    if wanted.pull {
        change.harmless().repeats().alters(&facets).run()?;
    } else {
        change
            .done_when(image(if folder.is_empty() { "there" } else { "built" }))
            .undo(back())
            .guarded_by(image("id"))
            .alters(&facets)
            .run()?;
    }
    if wanted.push {
        let push = machine.cmd([engine, "push", name]).privileged().follow().change(format!("push {name}"));
        push.harmless().repeats().alters(["network"]).run()?;
    }
    Ok(())
}

//! Gives tests the two kinds of change that no action of `core` lets a runbook script: an irreversible one and a deferred one.

use runbook_sdk::prelude::*;

/// The `with` of the step.
#[derive(Input)]
struct Scripts {
    /// Runs at once, and can't be undone. It says that it alters only `/srv/pages`.
    script: String,
    /// Runs at the end of the step, and may alter anything.
    at_end: String,
}

fn converge(scripts: Scripts) -> Result<()> {
    let machine = Machine::target("host")?;
    let at_end = machine.cmd(["sh", "-ec", &scripts.at_end]).privileged().change("run the last script");
    at_end.harmless().repeats().at_step_end().run()?;
    let script = machine.cmd(["sh", "-c", &scripts.script]).privileged().change("run the first script");
    script.irreversible("The old pages are lost.").repeats().alters(["path:/srv/pages"]).run()?;
    Ok(())
}

plugin! {
    manifest: "plugin.toml",
    actions: {
        "run" => converge;
    }
}

//! `confirmed`: a script that may cut off its own connection, and is undone by the machine unless it can be reached again.

use std::collections::BTreeMap;

use runbook_sdk::prelude::*;

use crate::command::{first_line, shell};

/// What stands under `with`.
#[derive(Input)]
pub(crate) struct Input {
    /// The script, such as one that reloads sshd or adds a firewall rule. It ends at the first command that fails
    /// (`sh -e`).
    #[input(min_length = 1)]
    script: String,
    /// Script that undoes it. The host runs it by itself if nobody logs in over a new connection within `window`.
    #[input(min_length = 1, undo)]
    undo: String,
    /// A script that prints the state of what `script` changes, and changes nothing. `runbook undo` runs `undo` only if it prints the same
    /// as right after `script`, and checks that it prints the same as before. Without it, an undo says "ran, not checked".
    #[input(min_length = 1)]
    undo_state: Option<String>,
    /// If this script succeeds (exit code 0), it's already done, and nothing else runs. It must not change anything.
    /// Without it, `script` runs every time.
    #[input(min_length = 1)]
    unless: Option<String>,
    /// Additional environment variables for all of these scripts. LC_ALL is "C" unless you set it here.
    #[input(default)]
    env: BTreeMap<String, Text>,
    /// How long logging in again may take. The step's `timeout` must be at least 90 seconds longer.
    #[input(default = "2m")]
    window: Period,
    /// Addresses that the host may have afterwards. They're tried before those in the inventory.
    #[input(default, min_items = 1)]
    addresses: Vec<String>,
    /// What it changes, such as "path:/srv/x" or "service:NAME". By default, it may change anything on the host, so a
    /// plan can't look at anything there afterwards.
    #[input(default)]
    alters: Vec<String>,
}

/// What stands under `outputs`.
#[derive(Output)]
pub(crate) struct Outputs {
    /// Whether the script ran. False if it was already done.
    changed: bool,
}

pub(crate) fn converge(input: Input) -> Result<Outputs> {
    let machine = Machine::target("host")?;
    let Input { script, undo, undo_state, unless, env, window, addresses, alters } = input;
    let summary = format!(
        "run the script: {}; undone unless {} can be reached again within {window}",
        first_line(&script),
        machine.name()
    );
    let cmd = |script: String| machine.cmd(shell(script)).envs(env.clone()).privileged();
    let guarded = unless.is_some();
    if let Some(look) = unless
        && cmd(look).observe().if_known()?.is_some_and(|seen| seen.success())
    {
        return Ok(Outputs { changed: false });
    }
    let change = cmd(script).change(summary).confirmed(cmd(undo), window, addresses).alters(alters);
    let change = if guarded { change } else { change.repeats() };
    match undo_state {
        Some(state) => change.guarded_by(cmd(state)).run()?,
        None => change.run()?,
    };
    Ok(Outputs { changed: true })
}

#[cfg(test)]
mod tests {
    use runbook_sdk::fake::{Machine, World};

    use super::*;

    #[test]
    fn it_is_done_unless_it_is_so() {
        let sh = |script| ["sh", "-e", "-c", script];
        let host = Machine::new("n1")
            .fails(sh("is-on"), 1, "")
            .changes(sh("turn-on"), move |host| host.answers(sh("is-on"), ""));
        let mut world = World::new().machine(host);
        let inputs = json!({ "script": "turn-on", "undo": "turn-off", "unless": "is-on", "window": "30s" });
        let run = world.converges(converge, inputs.clone());
        let summary = "run the script: turn-on; undone unless n1 can be reached again within 30s";
        assert_eq!(run.summaries(), [summary]);
        assert_eq!(world.apply(converge, inputs).outputs, Ok(json!({ "changed": false })));
    }
}

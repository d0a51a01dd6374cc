//! `drill-watch` and `drill-disconnect`: start the two scripts of a drill, which go on even if this computer dies.

use runbook_sdk::prelude::*;

use super::{Drill, WATCH};

const BACKGROUND: &str = include_str!("../../scripts/background.sh");
const DISCONNECT: &str = include_str!("../../scripts/disconnect.sh");

fn exists<'a>(machine: &'a Machine, folder: &str, file: &str) -> Cmd<'a> {
    machine.cmd(["test", "-O", &format!("{folder}/{file}")]).privileged().reads([format!("path:{folder}")])
}

/// Starts a script, given with its name, once for each folder.
fn start(machine: &Machine, (name, script): (&str, &str), folder: &str, input: String, summary: String) -> Result<()> {
    let start = machine.cmd(["sh", "-e", "-c", BACKGROUND, name, script, folder]).stdin(input).privileged();
    let start = start.change(summary).done_when(exists(machine, folder, &format!("{name}.begun")));
    start.harmless().alters([format!("path:{folder}")]).run()?;
    Ok(())
}

pub(crate) fn watch(drill: Drill) -> Result<()> {
    let summary = format!("watch the cluster while {} is away", drill.address);
    start(&Machine::target("observer")?, ("watch", WATCH), &drill.folder, drill.input()?, summary)
}

/// The `with` of `drill-disconnect`.
#[derive(Input)]
pub(crate) struct Disconnect {
    /// The folder of `nodes/drill-watch`.
    folder: TargetPath,
    /// The output `interfaces` of `nodes/drill-check`.
    #[input(min_items = 1)]
    interfaces: Vec<String>,
    /// How long the node is away, in seconds.
    seconds: u64,
    /// Switches the node off instead. Somebody has to switch it on again.
    #[input(default = false)]
    power: bool,
}

pub(crate) fn disconnect(Disconnect { folder, interfaces, seconds, power }: Disconnect) -> Result<()> {
    let (observer, node) = (Machine::target("observer")?, Machine::target("node")?);
    if exists(&node, &folder, "disconnect.begun").observe()?.success() {
        return Ok(());
    }
    if exists(&observer, &folder, "closed").observe().if_known()?.is_some_and(|closed| closed.success()) {
        conflict!(
            "{} has stopped waiting for the drill, so nothing would be measured: start a new run",
            observer.name()
        );
    }
    let (time, summary) = if power {
        ("off".to_owned(), format!("switch {} off", node.name()))
    } else {
        (seconds.to_string(), format!("cut {} off the network for {seconds} s", node.name()))
    };
    start(&node, ("disconnect", DISCONNECT), &folder, format!("{time}\n{}\n", interfaces.join(" ")), summary)
}

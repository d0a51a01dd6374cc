//! `disk-wear` and `disk-health`: install and run the program that says how worn a host's disks are.
//!
//! The program also runs from a timer, without runbook. So it's written in sh and awk, which every host has.

mod attributes;
#[cfg(test)]
mod tests;

use runbook_sdk::prelude::*;

const PATH: &str = "/usr/local/sbin/disk-wear";
const SCRIPT: &str = include_str!("../scripts/disk-wear.sh");
const JUDGE: &str = include_str!("../scripts/disk-wear.awk");

/// The `with` of the step.
#[derive(Input)]
pub(crate) struct NoInputs {}

/// The outputs of the step.
#[derive(Debug, Output)]
pub(crate) struct DiskHealth {
    /// One line for each disk that is fine, such as "/dev/sda CT1000MX500SSD1: fine, 12 % worn".
    fine: Vec<String>,
    /// One line for each disk whose health is unknown, or one that says that no disk reports it.
    unknown: Vec<String>,
}

fn program() -> String {
    let in_quotes = |text: &str| text.replace('\'', r"'\''");
    SCRIPT.replace("@ATTRIBUTES@", &in_quotes(&attributes::table())).replace("@JUDGE@", &in_quotes(JUDGE))
}

pub(crate) fn install(_: NoInputs) -> Result<()> {
    Machine::target("host")?.files().file(PATH).text(program()).mode(0o755).ensure()?;
    Ok(())
}

pub(crate) fn check(_: NoInputs) -> Result<DiskHealth> {
    let machine = Machine::target("host")?;
    let run = machine.cmd([PATH]).privileged().reads([format!("path:{PATH}"), "package".to_owned()]);
    let health = judge(run.timeout(Period::minutes(15)).observe()?)?;
    if !health.unknown.is_empty() {
        warn!("{}", health.unknown.join("\n"));
    }
    Ok(health)
}

fn judge(output: Output) -> Result<DiskHealth> {
    let (dying, others): (Vec<_>, Vec<_>) =
        output.lines().into_iter().partition(|line| line.contains(": REPLACE IT SOON: "));
    ensure!(dying.is_empty(), "{}", dying.join("\n"));
    let _ = output.ok()?;
    ensure!(!others.is_empty(), "{PATH} has printed nothing");
    let (fine, unknown) = others.into_iter().partition(|line| line.ends_with(": fine") || line.contains(": fine, "));
    Ok(DiskHealth { fine, unknown })
}

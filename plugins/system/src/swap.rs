//! `mount` for swap areas, which have no folder. Their lines in /etc/fstab are told apart by their sources.

use runbook_sdk::prelude::*;

use crate::mount::{FSTAB, State, fields, unescaped};
use crate::settings::edit_lines;

const SWAP: &str = include_str!("../scripts/swap.sh");

pub(crate) fn converge(machine: &Machine, source: &str, options: &str, state: State) -> Result<()> {
    let area = unescaped(source);
    let facet = [format!("swap:{area}")];
    let script = |verb: &str| machine.cmd(["sh", "-c", SWAP, verb, &area, options]).privileged();
    let is_active = || script("active").reads(&facet).reads([format!("path:{area}")]);
    // Before the line is written: a boot waits for an area that isn't there.
    match state {
        State::Listed => {}
        State::Mounted => {
            let change = script("on").change(format!("swap to {area}")).done_when(is_active());
            change.undo(script("off")).checked_by(is_active()).alters(&facet).run()?;
        }
        State::Unmounted | State::Absent => {
            if is_active().observe().if_known()?.is_none_or(|output| output.success()) {
                let change = script("off").change(format!("stop swapping to {area}"));
                change.undo(script("on")).checked_by(is_active()).alters(&facet).run()?;
            }
        }
    }

    let is_its_line = |line: &String| matches!(fields(line)[..], [first, _, "swap", ..] if first == source);
    edit_lines(machine, FSTAB, format!("change the line of {area} in {FSTAB}"), |mut lines| {
        let line = format!("{source} none swap {options} 0 0");
        match (state, lines.iter().position(is_its_line)) {
            (State::Absent, _) => lines.retain(|line| !is_its_line(line)),
            (State::Unmounted, _) => {}
            (_, None) => lines.push(line),
            (_, Some(at)) if fields(&lines[at]).get(3) == Some(&options) => {}
            (_, Some(at)) => lines[at] = line,
        }
        lines
    })
}

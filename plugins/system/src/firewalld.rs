//! firewalld keeps its rules twice: those of now, and those of the next boot.

use runbook_sdk::State;
use runbook_sdk::prelude::*;

use crate::firewall::risky;

/// Something that a zone has.
pub(crate) struct Entry<'a> {
    /// The zone. None: the default one.
    pub(crate) zone: Option<&'a str>,
    /// As the options of `firewall-cmd` name it: "port=22/tcp", "masquerade".
    pub(crate) item: String,
    /// What becomes of it, for people.
    pub(crate) summary: String,
}

/// Adds it to both, or takes it from both.
pub(crate) fn set(machine: &Machine, entry: &Entry<'_>, state: State, window: Period) -> Result<()> {
    let Entry { zone, item, summary } = entry;
    let zone = zone.map(|zone| format!("--zone={zone}"));
    // Rules that let nobody in go before those that do.
    let refuses =
        item.starts_with("rich-rule=") && item.split_whitespace().any(|word| ["reject", "drop"].contains(&word));
    for (saved, when) in [(None, ""), (Some("--permanent"), ", after a boot, too")] {
        let run = |verb: &str| {
            let cmd = machine.cmd(["firewall-cmd"]).args(saved).args(&zone).arg(format!("--{verb}-{item}"));
            cmd.privileged().reads(["firewall"])
        };
        // Other exit codes are errors, such as a firewalld that doesn't run.
        let look = run("query").observe().if_known()?.map(|output| output.ok_if(&[0, 1])).transpose()?;
        let is_there = look.map_or(state == State::Absent, |output| output.success());
        if is_there == (state == State::Present) {
            continue;
        }
        let (verb, back) = if state == State::Present { ("add", "remove") } else { ("remove", "add") };
        let change = run(verb).change(format!("{summary}{when}")).checked_by(run("query"));
        // Who gets in no more may be us.
        if state == State::Absent || (refuses && saved.is_none()) {
            risky(change, run(back), window)?;
        } else {
            change.done_when(run("query")).undo(run(back)).alters(["firewall"]).run()?;
        }
    }
    Ok(())
}

/// Tells the zone of an interface or a network.
pub(crate) const ZONE_OF: &str = include_str!("../scripts/zone-of.sh");

/// Lets an interface or a network ("interface=eth0") belong to a zone, or no more. It belongs to one alone, and goes back to that.
pub(crate) fn belong(machine: &Machine, zone: &str, item: &str, state: State, window: Period) -> Result<()> {
    for (saved, time, when) in [(None, "now", ""), (Some("--permanent"), "boot", ", after a boot, too")] {
        let look = |wanted: &str| {
            machine.cmd(["sh", "-c", ZONE_OF, "zone", time, item, wanted]).privileged().reads(["firewall"])
        };
        let run = |zone: &str, verb: &str| {
            let cmd = machine.cmd(["firewall-cmd"]).args(saved).arg(format!("--zone={zone}"));
            cmd.arg(format!("--{verb}-{item}")).privileged()
        };
        let old = look("").observe().if_known()?.map(|output| output.ok().map(|output| output.text())).transpose()?;
        let is_there = old.as_deref().map_or(state == State::Absent, |old| old == zone);
        if is_there == (state == State::Present) {
            continue;
        }
        let (change, back) = match (state, old.as_deref().unwrap_or_default()) {
            (State::Absent, _) => {
                (run(zone, "remove").change(format!("take {item} from the zone {zone}{when}")), run(zone, "add"))
            }
            (State::Present, "") => {
                (run(zone, "add").change(format!("add {item} to the zone {zone}{when}")), run(zone, "remove"))
            }
            // "add" refuses what another zone has.
            (State::Present, old) => (
                run(zone, "change").change(format!("move {item} from the zone {old} to {zone}{when}")),
                run(old, "change"),
            ),
        };
        let change = change.guarded_by(look(""));
        // Who belongs to another zone from now on may be us.
        if saved.is_none() {
            risky(change, back, window)?;
        } else if state == State::Present {
            change.done_when(look(zone)).undo(back).alters(["firewall"]).run()?;
        } else {
            change.undo(back).alters(["firewall"]).run()?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use runbook_sdk::fake::{self, World};

    use super::*;
    use crate::zone::converge;

    #[test]
    fn an_interface_leaves_its_earlier_zone() {
        let zone =
            |time: &'static str, wanted: &'static str| ["sh", "-c", ZONE_OF, "zone", time, "interface=eth1", wanted];
        let mut node =
            fake::Machine::new("nas").answers(["firewall-cmd", "--permanent", "--get-zones"], "home public\n");
        for (time, old) in [("now", "public\n"), ("boot", "\n")] {
            node = node.answers(zone(time, ""), old).fails(zone(time, "home"), 1, "");
        }
        let node = node
            .changes(["firewall-cmd", "--zone=home", "--change-interface=eth1"], move |nas| {
                nas.answers(zone("now", ""), "home\n").answers(zone("now", "home"), "")
            })
            .changes(["firewall-cmd", "--permanent", "--zone=home", "--add-interface=eth1"], move |nas| {
                nas.answers(zone("boot", ""), "home\n").answers(zone("boot", "home"), "")
            });
        let run = World::new().machine(node).converges(converge, json!({ "name": "home", "interfaces": ["eth1"] }));
        let expected = [
            "move interface=eth1 from the zone public to home",
            "add interface=eth1 to the zone home, after a boot, too",
        ];
        assert_eq!(run.summaries(), expected);
    }
}

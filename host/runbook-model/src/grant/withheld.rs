//! What a step will be refused whatever its inputs come to: a plan says so before they are known.

use std::collections::BTreeSet;

use serde_json::Value;

use super::{Denial, power_name};
use crate::grant::Allow;
use crate::manifest::{Action, Pattern, Power};

/// What to write into a step whose computed inputs give it no power.
pub(super) const CURE: &str = "write `allow = \"asked\"` into the step, or name it there: `allow = [{ call = \"files.write\", path = \"/srv/**\" }]`";

/// The powers that change something.
const CHANGES: [Power; 10] = [
    Power::SshChange,
    Power::SshHttpChange,
    Power::FilesWrite,
    Power::ControllerWrite,
    Power::KubeApply,
    Power::KubePatch,
    Power::KubeDelete,
    Power::KubeScale,
    Power::KubeEvict,
    Power::KubeExecChange,
];

/// Whether the action can change anything.
pub fn can_change(action: &Action) -> bool {
    action.asks.iter().any(|ask| CHANGES.contains(&ask.call) || ask.call == Power::SshReboot)
}

/// Why a step will be refused that has no `allow`: all that lets it change something depends on inputs that are computed from outputs of
/// other steps. `with`: what the step gives; `computed`: the names of those inputs.
pub fn withheld(action: &Action, with: &Value, computed: &BTreeSet<String>, allow: &Allow) -> Option<Denial> {
    if *allow != Allow::Unsaid {
        return None;
    }
    let is_given = |name: &String| {
        with.get(name).is_some() || action.inputs.pointer(&format!("/properties/{name}/default")).is_some()
    };
    CHANGES.into_iter().find_map(|power| {
        let asks = action.asks.iter().filter(|ask| ask.call == power).map(|ask| inputs(&ask.on));
        let asks: Vec<_> = asks.filter(|names| names.iter().all(is_given)).collect();
        let depends = |names: &[String]| names.iter().any(|name| computed.contains(name));
        let name = asks.first()?.iter().find(|name| computed.contains(*name))?;
        asks.iter().all(|names| depends(names)).then(|| {
            Denial(format!(
                "an input was computed from outputs (`{name}`), and `allow` of the step does not give: {}; {CURE}",
                power_name(power)
            ))
        })
    })
}

/// The inputs that a pattern refers to.
fn inputs(on: &Pattern) -> Vec<String> {
    let text = serde_json::to_string(on).unwrap_or_default();
    let names = text.split("${input.").skip(1);
    names.filter_map(|rest| rest.split(['.', '}']).next().map(str::to_owned)).collect()
}

//! Predicts denials that don't depend on the values of inputs, so that a plan can report them before those are known.

use std::collections::BTreeSet;

use serde_json::Value;

use super::{Denial, power_name};
use crate::grant::Allow;
use crate::manifest::{Action, Pattern, Power};

/// The advice for a step that is denied because its inputs are computed.
pub(super) const COMPUTED_INPUT_ADVICE: &str = "write `trusted = true` into the step that has the output, \
    or `allow = \"asked\"` into this one, or name it here: `allow = [{ call = \"files.write\", path = \"/srv/**\" }]`";

/// The powers that change something.
const WRITE_POWERS: [Power; 10] = [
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

/// True if the action asks for a power that changes something.
pub fn can_change(action: &Action) -> bool {
    action.asks.iter().any(|ask| WRITE_POWERS.contains(&ask.call) || ask.call == Power::SshReboot)
}

/// Predicts the denial of a step without `allow`, if all its asks for some power to change depend on inputs computed
/// from other steps' outputs.
///
/// `with` holds the step's inputs, and `computed` the names of the computed ones.
pub fn predict_denial(action: &Action, with: &Value, computed: &BTreeSet<String>, allow: &Allow) -> Option<Denial> {
    if *allow != Allow::Unsaid {
        return None;
    }

    let is_given = |name: &String| {
        with.get(name).is_some() || action.inputs.pointer(&format!("/properties/{name}/default")).is_some()
    };
    WRITE_POWERS.into_iter().find_map(|power| {
        let asks = action.asks.iter().filter(|ask| ask.call == power).map(|ask| inputs(&ask.on));
        let asks: Vec<_> = asks.filter(|names| names.iter().all(is_given)).collect();
        let depends = |names: &[String]| names.iter().any(|name| computed.contains(name));
        let name = asks.first()?.iter().find(|name| computed.contains(*name))?;
        asks.iter().all(|names| depends(names)).then(|| {
            Denial(format!(
                "an input was computed from outputs (`{name}`), and `allow` of the step does not give: {}; {COMPUTED_INPUT_ADVICE}",
                power_name(power)
            ))
        })
    })
}

/// Returns the names of the inputs that a pattern refers to.
fn inputs(on: &Pattern) -> Vec<String> {
    let text = serde_json::to_string(on).unwrap_or_default();
    let names = text.split("${input.").skip(1);
    names.filter_map(|rest| rest.split(['.', '}']).next().map(str::to_owned)).collect()
}

//! Applies the `[answers]` of an inventory to the inputs of a runbook.

use crate::diagnostic::Diagnostic;
use crate::inputs::check_value;
use crate::parse::inventory::SharedInventory;
use crate::plan::{InputDef, InputType};

/// Makes each answer the default of the input of its name. Answers for other runbooks' inputs are ignored.
pub(super) fn apply(inventory: &SharedInventory<'_>, runbook: &str, inputs: &mut [InputDef]) {
    let all = &inventory.file.answers;
    // A table with the name of the runbook has the answers for that one alone.
    let own =
        all.iter().filter(|it| it.key == runbook.replace('-', "_")).filter_map(|it| it.value.as_table()).flatten();
    for answer in all.iter().chain(own) {
        let Some(input) = inputs.iter_mut().find(|input| input.name == answer.key) else { continue };
        if input.kind == InputType::Secret {
            let diagnostic = Diagnostic::error("secret-in-file", format!("the secret `{}` has an answer", answer.key));
            inventory.reporter.report(&answer.key_span, diagnostic.help("say in `[secrets]` where it is read"));
            continue;
        }
        match check_value(input, answer.value.to_json()) {
            Ok(value) => input.default = Some(value),
            Err(wrong) => {
                let message = format!("input `{}` {wrong}", answer.key);
                inventory.reporter.report(&answer.value.span, Diagnostic::error("wrong-type", message));
            }
        }
    }
}

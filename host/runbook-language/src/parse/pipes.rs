//! Warns about pipes that hide an exit code, in the scripts and command lines of steps.

use std::collections::BTreeSet;

use runbook_model::manifest::Action;
use runbook_model::manifest::description::{PIPEFAIL, UNDO};

use crate::diagnostic::Diagnostic;
use crate::parse::shell::{hidden_exit_codes, script_argument};
use crate::parse::string_span::inner_span;
use crate::syntax::Reporter;
use crate::syntax::node::{Data, Node};

/// The diagnostic code of the warning about such a pipe.
pub const HIDDEN_EXIT_CODE: &str = "hidden-exit-code";

/// Checks the inputs that the action runs as a script or command line. The `asks` of its manifest say which inputs
/// those are.
pub(super) fn check_step(r: &Reporter<'_>, with: &Node, action: &Action) {
    let (mut scripts, mut command_lines) = (BTreeSet::new(), BTreeSet::new());
    for argv in action.asks.iter().filter_map(|ask| ask.on.argv.as_ref()) {
        let argv: Vec<&str> = argv.iter().map(String::as_str).collect();
        scripts.extend(script_argument(&argv).and_then(|index| input_name(argv[index], "}")));
        command_lines.extend(argv.first().and_then(|first| input_name(first, "...}")));
    }

    let input = |name: &str| name.split('.').try_fold(with, |node, key| Some(&node.entry(key)?.value));
    // The exit code of an `undo` script doesn't serve as a check, so that script is skipped.
    let (undo, option) = (action.input_marked(UNDO), action.input_marked(PIPEFAIL));
    let inputs =
        |names: BTreeSet<&str>| names.into_iter().filter(|name| Some(*name) != undo).filter_map(input).collect();
    let (scripts, command_lines): (Vec<&Node>, Vec<&Node>) = (inputs(scripts), inputs(command_lines));

    if option.and_then(input).is_none_or(|node| matches!(node.data, Data::Bool(false))) {
        for script in scripts {
            check_script(r, script, option);
        }
    }
    for command_line in command_lines {
        let Data::List(items) = &command_line.data else { continue };
        let argv: Vec<&str> = items.iter().map(|item| item.as_str().unwrap_or_default()).collect();
        if let Some(index) = script_argument(&argv) {
            check_script(r, &items[index], None);
        }
    }
}

/// Extracts the name from `${input.NAME}` or `${input.NAME...}`.
fn input_name<'p>(pattern: &'p str, end: &str) -> Option<&'p str> {
    pattern.strip_circumfix("${input.", end)
}

/// Warns about each pipe in a script that hides an exit code. `option` is the action's input that prevents this, if it
/// has one.
fn check_script(r: &Reporter<'_>, node: &Node, option: Option<&str>) {
    let Some(script) = node.as_str() else { return };
    for found in hidden_exit_codes(script) {
        let (hidden, filter) = (&found.hidden, &found.filter);
        let message = format!("the pipe hides the exit code of `{hidden}`: if it fails, `{filter}` still succeeds");
        let by_hand = format!("run it first, as in `output=$({hidden} ...)`; add `|| true` if it may fail");
        let help = option.map(|option| format!("set `{option} = true`, or {by_hand}")).unwrap_or(by_hand);
        let span = inner_span(&r.source, &node.span, script, &found.range).unwrap_or(node.span.clone());
        r.report(&span, Diagnostic::warning(HIDDEN_EXIT_CODE, message).help(help));
    }
}

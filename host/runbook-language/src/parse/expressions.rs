//! Checks all expressions of a step or block, each with the names that are known at its place.

use crate::diagnostic::Diagnostic;
use crate::expr::syntax::whole;
use crate::parse::lets::Position;
use crate::parse::names::{Names, StepNames};
use crate::parse::on::OnExpression;
use crate::syntax::node::{Data, Node};
use crate::syntax::{Block, Reporter, Spanned, Step};

/// Checks a step. `of_instance` adds `host`, `item` and `chosen` to the names of `of_step`, where the step has them.
pub(super) fn check_step(
    r: &Reporter<'_>,
    step: &Step,
    on: &[OnExpression],
    of_step: &Names<'_>,
    of_instance: &Names<'_>,
) {
    for (index, entry) in step.lets.iter().enumerate() {
        with_own_lets(of_step, index).check_value(r, &entry.value, false);
    }
    if let (None, Some(key)) = (&step.for_each, &step.key) {
        r.report(&key.span, Diagnostic::error("conflict", "`key` has no meaning without `for_each`"));
    }
    check_for_each(r, step.for_each.as_ref(), step.key.as_ref(), of_step);

    let of_item = Names { item: of_instance.item, ..of_step.clone() };
    for expression in on {
        of_item.check_text(r, &expression.text, &expression.span, false);
    }
    for condition in [&step.when, &step.unless].into_iter().flatten() {
        of_instance.check_condition(r, &condition.value, &condition.span);
    }
    for require in &step.require {
        let before_choice = Names { chosen: false, ..of_instance.clone() };
        before_choice.check_condition(r, &require.that.value, &require.that.span);
        before_choice.check_text(r, &require.otherwise.value, &require.otherwise.span, false);
    }

    if let Some(confirm) = &step.confirm {
        for text in [Some(&confirm.text), confirm.typed.as_ref()].into_iter().flatten() {
            of_step.check_text(r, &text.value, &text.span, false);
        }
        if let Some(choose) = &confirm.choose {
            of_step.check_value(r, choose, false);
        }
    }
    if let Some(subject) = step.needs_receipt.as_ref().and_then(|receipt| receipt.subject.as_ref()) {
        of_instance.check_text(r, &subject.value, &subject.span, false);
    }
    if let Some(node) = &step.with {
        of_instance.check_value(r, node, true);
    }
}

/// Checks a block, given the names of its first step. That step checks the block's `let`.
pub(super) fn check_block(r: &Reporter<'_>, block: &Block, of_first_step: &Names<'_>) {
    let outside = Names { item: false, ..with_own_lets(of_first_step, 0) };
    check_for_each(r, block.for_each.as_ref(), block.key.as_ref(), &outside);

    let inside = with_own_lets(of_first_step, block.lets.len());
    for condition in [&block.when, &block.unless].into_iter().flatten() {
        inside.check_condition(r, &condition.value, &condition.span);
    }
}

/// Returns the names of a step at the place where it has defined `own_lets` of its vars.
fn with_own_lets<'k>(names: &Names<'k>, own_lets: usize) -> Names<'k> {
    let steps = names.steps.map(|steps| StepNames { at: Position { own_lets, ..steps.at }, ..steps });
    Names { steps, ..names.clone() }
}

fn check_for_each(r: &Reporter<'_>, for_each: Option<&Node>, key: Option<&Spanned<String>>, names: &Names<'_>) {
    let Some(node) = for_each else { return };
    let is_collection = match &node.data {
        Data::String(text) => whole(text).is_some(),
        Data::List(_) | Data::Table(_) | Data::Broken => true,
        _ => false,
    };
    if !is_collection {
        let message = "`for_each` must be a list, a table, or one whole expression that gives one";
        let help = "such as `for_each = [\"a\", \"b\"]` or `for_each = \"{{ inputs.names }}\"`";
        r.report(&node.span, Diagnostic::error("wrong-type", message).help(help));
    }

    names.check_value(r, node, true);
    if let Some(key) = key {
        Names { item: true, ..names.clone() }.check_condition(r, &key.value, &key.span);
    }
}

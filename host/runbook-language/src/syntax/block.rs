//! The syntax of the list of steps, and of blocks. A block is a `[[step]]` that contains `[[step.do]]`.
//!
//! Blocks are flattened: their steps join all other steps in one list, in file order, so that names and order are
//! checked in the same way for all. A [`Block`] keeps the settings that its steps share, and their range in that list.

use std::collections::BTreeMap;
use std::ops::Range;

use serde_json::{Value, json};

use super::defaults::Defaults;
use super::node::{Data, Entry, Node, Spanned};
use super::reporter::Reporter;
use super::step::{COLLECTION, Step, step, tags};
use super::table::table;
use super::value_type::{Field, ValueType};
use super::values::{ANY, Condition, IdMap, Integer, Str, StrList, id};
use crate::diagnostic::Diagnostic;
use crate::plan::{BlockOnFailure, StepOnFailure};

table! {
    /// A block of steps. Flattening moves its steps out of `do_steps` and `rescue_steps`.
    struct Block("a block of steps") {
        /// The steps of the block.
        do_steps as "do": Option<Vec<Step>> = do_steps(),
        /// The name of the block, unique among the steps and blocks of its runbook.
        id: Spanned<String> = id("a block", "give the block a short name, such as `id = \"maintenance\"`"),
        /// Steps that run if the block fails, after its undo.
        rescue_steps as "rescue": Option<Vec<Step>> = NestedSteps,
        /// Tags by which `--tags` selects all steps of the block.
        tags: Vec<String> = tags(),
        /// The steps to wait for. By default, a block waits for all steps above it.
        needs: Option<Vec<Spanned<String>>> = StrList,
        /// Runs the block only if this expression is true.
        when: Option<Spanned<String>> = Condition,
        /// Runs the block only if this expression is false.
        unless: Option<Spanned<String>> = Condition,
        /// Decides whether a failed block is undone, only applies its deferred changes, or waits for a person.
        /// With "drop", a failed item of `for_each` is undone, and the other items continue.
        on_failure: OnFailure = Str.one_of(&ON_FAILURE),
        /// Runs the block once for each element of a list or table.
        for_each: Option<Node> = COLLECTION,
        /// An expression that names each item of `for_each`.
        key: Option<Spanned<String>> = Str,
        /// The largest number of items that run at the same time. The default is 1.
        parallel: Option<u32> = Integer::<u32>(1..=1000),
        /// Named values that the steps use as `vars.NAME`. With `for_each`, they can use `item`.
        lets as "let": Vec<Entry> = IdMap("a var", ANY),
        /// The values for keys that the steps of the block leave out.
        defaults: Defaults = Defaults::TABLE,
        /// The reason for the block, for people.
        why: Option<Spanned<String>> = Str,
    }
    computed {
        /// The indices of the `do` steps in [`Steps::steps`].
        steps: Range<usize>,
        /// The indices of the `rescue` steps, which directly follow the `do` steps.
        rescue: Range<usize>,
    }
}

/// The `on_failure` of a block.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct OnFailure {
    pub(crate) reaction: BlockOnFailure,
    /// True if the other items of `for_each` continue.
    pub(crate) drops_item: bool,
}

const ON_FAILURE: [(&str, OnFailure); 4] = [
    ("undo", OnFailure { reaction: BlockOnFailure::Undo, drops_item: false }),
    ("release", OnFailure { reaction: BlockOnFailure::Release, drops_item: false }),
    ("hold", OnFailure { reaction: BlockOnFailure::Hold, drops_item: false }),
    ("drop", OnFailure { reaction: BlockOnFailure::Undo, drops_item: true }),
];

impl Block {
    /// Returns the indices of the `do` steps and the `rescue` steps.
    pub(crate) fn all_steps(&self) -> Range<usize> {
        self.steps.start..self.rescue.end
    }

    /// True if a failure of one of its steps must stop the block, because it is then held or rescued as a whole.
    pub(crate) fn handles_failures(&self) -> bool {
        self.on_failure.reaction == BlockOnFailure::Hold || !self.rescue.is_empty()
    }
}

/// The flattened steps of a runbook.
#[derive(Debug, Default)]
pub(crate) struct Steps {
    /// All steps in file order, including those of blocks.
    pub(crate) steps: Vec<Step>,
    pub(crate) blocks: Vec<Block>,
}

/// Returns the JSON Schema of an element of a list of steps. Lists refer to it as `$defs/step`, since it is recursive.
///
/// `extend` may change the schema of a plain step, to add the installed actions.
pub(crate) fn step_definition(extend: impl FnOnce(&mut Value)) -> Value {
    let mut step = step().schema();
    extend(&mut step);
    json!({ "if": { "required": ["do"] }, "then": Block::TABLE.schema(), "else": step })
}

/// The value type of a runbook's `step`: a list of steps and blocks.
pub(super) struct StepList;

impl ValueType for StepList {
    type Output = Steps;

    fn read(&self, field: Field<'_>) -> Option<Steps> {
        let nodes = match &field.node.data {
            Data::List(nodes) if nodes.is_empty() => {
                return field.reject(Diagnostic::error("missing-key", "a runbook needs at least one step"));
            }
            Data::List(nodes) => nodes,
            Data::Table(_) => {
                let diagnostic = Diagnostic::error("not-a-list", "`step` must be a list of tables, not one table");
                return field.reject(diagnostic.help("begin each step with `[[step]]`, in two brackets"));
            }
            _ => return field.wrong_type("a list of tables"),
        };

        let (mut steps, mut blocks) = (Vec::new(), Vec::new());
        for node in nodes {
            let element = Field { node, ..field };
            match node.entry("do") {
                None => steps.extend(step().read(element)),
                Some(_) => blocks.extend(read_block(element, &mut steps)),
            }
        }
        inherit_needs(&mut steps, &blocks);
        expand_block_ids(&mut steps, &blocks);
        Some(Steps { steps, blocks })
    }

    fn schema(&self) -> Value {
        json!({ "type": "array", "minItems": 1, "items": { "$ref": "#/$defs/step" } })
    }
}

/// The value type of `do` and `rescue`: a list of steps without blocks.
struct NestedSteps;

impl ValueType for NestedSteps {
    type Output = Vec<Step>;

    fn read(&self, field: Field<'_>) -> Option<Vec<Step>> {
        let Data::List(nodes) = &field.node.data else {
            return field.wrong_type(&format!("a list of steps: begin each with `[[step.{}]]`", field.key));
        };
        let read = |node: &Node| match node.entry("do") {
            None => step().read(Field { key: "step", node, ..field }),
            Some(entry) => {
                let diagnostic = Diagnostic::error("conflict", "a block cannot stand in another block")
                    .help("end the outer one first, or write the steps one after the other");
                field.reporter.report(&entry.key_span, diagnostic);
                None
            }
        };
        Some(nodes.iter().filter_map(read).collect())
    }

    fn schema(&self) -> Value {
        json!({ "type": "array", "items": { "$ref": "#/$defs/step" } })
    }
}

fn do_steps() -> impl ValueType<Output = Vec<Step>> {
    const HELP: &str = "a block needs at least one step: `[[step.do]]`";
    NestedSteps
        .required(HELP)
        .and_then(|field, steps| {
            if field.node.is_empty_list() {
                field.report(Diagnostic::error("missing-key", HELP));
            }
            Some(steps)
        })
        .with_schema(|| json!({ "minItems": 1 }))
}

/// Reads a block and appends its steps to `steps`. They are appended even if the block is unusable, to be checked.
fn read_block(field: Field<'_>, steps: &mut Vec<Step>) -> Option<Block> {
    let mut block = Block::TABLE.read(field)?;

    let start = steps.len();
    steps.extend(block.do_steps.take()?);
    block.steps = start..steps.len();
    if block.spans.key("rescue").is_some() {
        steps.extend(block.rescue_steps.take()?);
    }
    block.rescue = block.steps.end..steps.len();

    if block.id.value.is_empty() {
        return None;
    }
    check_on_failure(field.reporter, &block, steps);
    check_loop(field.reporter, &block, steps);

    // The first step defines the vars of the block, before its own.
    if let Some(first) = steps.get_mut(start) {
        first.lets.splice(0..0, block.lets.iter().cloned());
    }
    for step in &mut steps[start..] {
        step.tags.extend(block.tags.iter().cloned());
    }
    for step in &mut steps[block.steps.clone()] {
        step.block = Some(block.id.value.clone());
    }
    for step in &mut steps[block.rescue.clone()] {
        step.rescues = Some(block.id.value.clone());
    }
    (!block.steps.is_empty()).then_some(block)
}

fn check_on_failure(r: &Reporter<'_>, block: &Block, steps: &[Step]) {
    if let (BlockOnFailure::Hold, Some(span)) = (block.on_failure.reaction, block.spans.key("rescue")) {
        let diagnostic = Diagnostic::error("conflict", "a block that is held waits for a person, not for `rescue`")
            .help("leave `on_failure` out, or say `on_failure = \"release\"`");
        r.report(span, diagnostic);
    }

    let dropping = steps[block.steps.clone()].iter().filter(|step| step.on_failure == StepOnFailure::Drop);
    for step in dropping.filter(|_| block.handles_failures()) {
        let message = "a block that is held or rescued fails as a whole, so its steps can't drop a host";
        let help = "to treat each host on its own, give the block `for_each`";
        r.report(step.spans.key_or_table("on_failure"), Diagnostic::error("conflict", message).help(help));
    }
}

/// Checks the keys that only a block with `for_each` can have, and those that its steps can't have.
fn check_loop(r: &Reporter<'_>, block: &Block, steps: &[Step]) {
    if block.spans.key("for_each").is_some() {
        for span in steps[block.all_steps()].iter().filter_map(|step| step.spans.key("tags")) {
            let diagnostic = Diagnostic::error("conflict", "a block with `for_each` is selected as a whole");
            r.report(span, diagnostic.help("move `tags` to the block"));
        }
        return;
    }

    for key in ["key", "parallel"] {
        if let Some(span) = block.spans.key(key) {
            r.report(span, Diagnostic::error("conflict", format!("`{key}` has no meaning without `for_each`")));
        }
    }
    if block.on_failure.drops_item {
        let diagnostic = Diagnostic::error("conflict", "a block without `for_each` has no item to drop")
            .help("to go on without a host that fails, write `defaults.on_failure = \"drop\"`");
        r.report(block.spans.key_or_table("on_failure"), diagnostic);
    }
}

/// Adds the `needs` of each block to its steps. A step without `needs` also waits for the block's earlier steps.
fn inherit_needs(steps: &mut [Step], blocks: &[Block]) {
    for block in blocks {
        let Some(needs) = &block.needs else { continue };
        let span = needs.first().map_or(&block.id.span, |need| &need.span);
        for index in block.all_steps() {
            let own = steps[index].needs.take().unwrap_or_else(|| {
                let earlier = &steps[block.steps.start..index];
                earlier.iter().map(|step| Spanned::new(step.id.value.clone(), span.clone())).collect()
            });
            steps[index].needs = Some(needs.iter().cloned().chain(own).collect());
        }
    }
}

/// Replaces the id of a block in `needs` and `after_change_of` with the ids of its steps. Then adds the steps of
/// `after_change_of` to an explicit `needs`, since a step must wait for them.
fn expand_block_ids(steps: &mut [Step], blocks: &[Block]) {
    let ids: Vec<String> = steps.iter().map(|step| step.id.value.clone()).collect();
    let members: BTreeMap<&str, &[String]> =
        blocks.iter().map(|block| (block.id.value.as_str(), &ids[block.all_steps()])).collect();
    let expand_one = |name: Spanned<String>| match members.get(name.value.as_str()) {
        None => vec![name],
        Some(ids) => ids.iter().map(|id| Spanned::new(id.clone(), name.span.clone())).collect(),
    };
    let expand = |names: &mut Vec<Spanned<String>>| {
        if names.iter().any(|name| members.contains_key(name.value.as_str())) {
            *names = names.drain(..).flat_map(expand_one).collect();
        }
    };

    for (index, step) in steps.iter_mut().enumerate() {
        expand(&mut step.after_change_of);
        let Some(needs) = &mut step.needs else { continue };
        expand(needs);
        for name in &step.after_change_of {
            // An invalid name isn't copied, so that it is only reported for `after_change_of`.
            if ids[..index].contains(&name.value) && !needs.iter().any(|need| need.value == name.value) {
                needs.push(name.clone());
            }
        }
    }
}

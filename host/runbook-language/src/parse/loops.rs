//! Turns each block with `for_each` into one step that includes a runbook with just that block.
//!
//! The steps of such a block are checked in one list with all others. Folding them afterwards means that the engine,
//! the journal and the reports need no second kind of loop: an item runs, resumes and is undone like an include.

use std::collections::BTreeSet;

use serde_json::{Map, Value};

use crate::expr::syntax::references_of_condition;
use crate::parse::defaults::on_failure_of_item;
use crate::parse::inventory::{clusters_without_foreign_creators, without_foreign_creators};
use crate::plan::{Block, OnFailure, Runbook, Step, Targets, Uses};
use crate::syntax::node::{Node, unspanned_option};
use crate::syntax::{self, Defaults, Reporter};

/// Returns for each of `count` steps the block with `for_each` that contains it.
pub(super) fn of_steps(blocks: &[syntax::Block], count: usize) -> Vec<Option<&syntax::Block>> {
    let mut loops = vec![None; count];
    for block in blocks.iter().filter(|block| block.for_each.is_some()) {
        loops[block.all_steps()].fill(Some(block));
    }
    loops
}

/// Folds the blocks with `for_each` of a runbook, whose steps and blocks still match `blocks` by index.
pub(super) fn fold(r: &Reporter<'_>, runbook: &mut Runbook, blocks: &[syntax::Block], defaults: &Defaults) {
    // From the last block to the first, so that the indices of the remaining ones stay valid.
    for (index, raw) in blocks.iter().enumerate().rev().filter(|(_, block)| block.for_each.is_some()) {
        let block = runbook.blocks.remove(index);
        let steps: Vec<Step> = runbook.steps.drain(raw.all_steps()).collect();
        for later in &mut runbook.blocks[index..] {
            (later.first, later.end) = (later.first + 1 - steps.len(), later.end + 1 - steps.len());
        }

        let ids: BTreeSet<String> = steps.iter().map(|step| step.id.clone()).collect();
        for step in &mut runbook.steps {
            for names in step.needs.iter_mut().chain([&mut step.after_change_of, &mut step.required_by]) {
                replace_ids(names, &ids, &block.id);
            }
        }

        let step = Step {
            on_failure: on_failure_of_item(raw, defaults),
            line: u32::try_from(r.source.line(raw.spans.table.start)).unwrap_or(u32::MAX),
            ..including_step(runbook, raw, block, steps, &ids)
        };
        runbook.steps.insert(raw.steps.start, step);
    }
}

/// Replaces the ids of a block's steps with the id of the block.
fn replace_ids(names: &mut Vec<String>, ids: &BTreeSet<String>, block: &str) {
    if names.iter().any(|name| ids.contains(name)) {
        names.retain(|name| !ids.contains(name));
        names.push(block.to_owned());
    }
}

fn including_step(
    outer: &Runbook,
    raw: &syntax::Block,
    mut block: Block,
    mut steps: Vec<Step>,
    ids: &BTreeSet<String>,
) -> Step {
    // The including step does the waiting for steps outside of the block.
    let mut needs = BTreeSet::new();
    for step in &mut steps {
        needs.extend(step.needs.iter_mut().flat_map(|needs| needs.extract_if(.., |id| !ids.contains(id))));
        step.tags.clear();
    }

    // A condition skips the item as a whole, unless it needs a var that is only defined within the item.
    let is_outside = |condition: &mut String| {
        let is_own = |name: Option<&str>| name.is_none_or(|name| steps[0].lets.contains_key(name));
        !references_of_condition(condition).iter().any(|it| it.root == "vars" && is_own(it.key(0)))
    };
    let (when, unless) = (block.when.take_if(is_outside), block.unless.take_if(is_outside));

    let (id, why) = (block.id.clone(), block.why.clone());
    let file = outer.file.rsplit('/').next().unwrap_or(&outer.file).to_owned();
    let runbook = runbook_of(outer, Block { first: 0, end: raw.steps.len(), ..block }, steps);
    Step {
        id,
        uses: Uses::Include { file, runbook: Box::new(runbook), inline: true },
        with: Value::Object(Map::new()),
        needs: raw.needs.as_ref().map(|_| needs.into_iter().collect()),
        when,
        unless,
        for_each: raw.for_each.as_ref().map(Node::to_json),
        key: unspanned_option(&raw.key),
        parallel: raw.parallel,
        tags: raw.tags.clone(),
        why,
        ..Step::default()
    }
}

fn runbook_of(outer: &Runbook, block: Block, steps: Vec<Step>) -> Runbook {
    Runbook {
        schema: outer.schema,
        name: outer.name.clone(),
        description: block.why.clone(),
        file: outer.file.clone(),
        sha256: outer.sha256.clone(),
        targets: Targets::default(),
        on_failure: OnFailure::Stop,
        job: false,
        inputs: Vec::new(),
        vars: Map::new(),
        inherited: BTreeSet::new(),
        reads_files: false,
        plugins: Default::default(),
        packs: Default::default(),
        renamed: Default::default(),
        hosts: without_foreign_creators(outer.hosts.clone(), &[]),
        clusters: clusters_without_foreign_creators(outer.clusters.clone(), &[]),
        steps,
        blocks: vec![block],
        quorums: outer.quorums.clone(),
        rehearse: None,
        repositories: Vec::new(),
    }
}

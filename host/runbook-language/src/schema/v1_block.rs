//! Blocks of version 1, as they are written: a `[[step]]` that holds `[[step.do]]`.
//!
//! The steps of a block stand among the others, in the order of the file, so that names and order are checked as everywhere else; the
//! block says what is shared by them, and what becomes of its deferred changes.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::diagnostic::Diagnostic;
use crate::plan::BlockOnFailure;
use crate::schema::node::{Data, Node};
use crate::schema::read::{Reading, Spanned};
use crate::schema::v1_step::{Step, read_condition, read_tags};

/// A block as it is written.
#[derive(Debug)]
pub struct Block {
    /// Its id.
    pub id: Spanned<String>,
    /// The places of its steps among all steps.
    pub steps: Range<usize>,
    /// The places of those that come after it where it did not end well.
    pub rescue: Range<usize>,
    /// `needs`.
    pub needs: Option<Vec<Spanned<String>>>,
    /// `when`.
    pub when: Option<Spanned<String>>,
    /// `unless`.
    pub unless: Option<Spanned<String>>,
    /// `on_failure`.
    pub on_failure: BlockOnFailure,
    /// `why`.
    pub why: Option<String>,
}

/// Reads all steps, those of blocks among them.
pub fn read_all(r: &Reading<'_>, nodes: &[Node]) -> (Vec<Step>, Vec<Block>) {
    let (mut steps, mut blocks) = (Vec::new(), Vec::new());
    for node in nodes {
        match node.entry("do") {
            None => steps.extend(Step::read(r, node)),
            Some(entry) => blocks.extend(read(r, node, &entry.value, &mut steps)),
        }
    }
    expand_needs(&mut steps, &blocks);
    (steps, blocks)
}

fn read(r: &Reading<'_>, node: &Node, inner: &Node, steps: &mut Vec<Step>) -> Option<Block> {
    let f = r.fields(node, "step", "a block of steps")?;
    let _ = f.node("do");
    let id = f.required_text("id", "give the block a short name, such as `id = \"maintenance\"`");
    let words = [("undo", BlockOnFailure::Undo), ("release", BlockOnFailure::Release), ("hold", BlockOnFailure::Hold)];
    let begins = steps.len();
    if matches!(&inner.data, Data::List(nodes) if nodes.is_empty()) {
        r.report(&inner.span, Diagnostic::error("missing-key", "a block needs at least one step: `[[step.do]]`"));
    }
    read_inner(r, "do", inner, steps)?;
    let ends = steps.len();
    if let Some(rescue) = f.node("rescue") {
        read_inner(r, "rescue", rescue, steps)?;
    }
    let tags = read_tags(r, &f);
    steps[begins..].iter_mut().for_each(|step| step.tags.extend(tags.iter().cloned()));
    let block = Block {
        id: id.clone().unwrap_or_else(|| Spanned::new(String::new(), node.span.clone())),
        steps: begins..ends,
        rescue: ends..steps.len(),
        needs: f.texts("needs"),
        when: read_condition(r, &f, "when"),
        unless: read_condition(r, &f, "unless"),
        on_failure: f.word("on_failure", &words).unwrap_or_default(),
        why: f.text("why").map(|text| text.value),
    };
    f.finish();
    let id = id?;
    r.check_id("a block", &id.value, &id.span);
    if let (BlockOnFailure::Hold, Some(rescue)) = (block.on_failure, node.entry("rescue")) {
        let diagnostic = Diagnostic::error("conflict", "a block that is held waits for a person, not for `rescue`");
        r.report(&rescue.key_span, diagnostic.help("leave `on_failure` out, or say `on_failure = \"release\"`"));
    }
    for step in &mut steps[block.steps.clone()] {
        step.block = Some(id.value.clone());
    }
    for step in &mut steps[block.rescue.clone()] {
        step.rescues = Some(id.value.clone());
    }
    (!block.steps.is_empty()).then_some(block)
}

/// Reads the steps of `do` or `rescue`.
fn read_inner(r: &Reading<'_>, key: &'static str, node: &Node, steps: &mut Vec<Step>) -> Option<()> {
    let Data::List(nodes) = &node.data else {
        r.wrong_type(key, &format!("a list of steps: begin each with `[[step.{key}]]`"), node);
        return None;
    };
    for node in nodes {
        if let Some(entry) = node.entry("do") {
            let diagnostic = Diagnostic::error("conflict", "a block cannot stand in another block");
            r.report(
                &entry.key_span,
                diagnostic.help("end the outer one first, or write the steps one after the other"),
            );
            continue;
        }
        steps.extend(Step::read(r, node));
    }
    Some(())
}

/// What a block waits for, all of its steps wait for; who waits for a block, waits for all of its steps; and who comes after changes of
/// others, waits for those.
fn expand_needs(steps: &mut [Step], blocks: &[Block]) {
    let ids: Vec<Spanned<String>> = steps.iter().map(|step| step.id.clone()).collect();
    for block in blocks {
        let Some(needs) = &block.needs else { continue };
        for place in block.steps.start..block.rescue.end {
            let before = ids[block.steps.start..place].iter().map(|id| id.value.clone());
            let own = steps[place].needs.take().unwrap_or_else(|| {
                let span = needs.first().map_or(block.id.span.clone(), |need| need.span.clone());
                before.map(|id| Spanned::new(id, span.clone())).collect()
            });
            steps[place].needs = Some(needs.iter().cloned().chain(own).collect());
        }
    }
    let members: BTreeMap<&str, Range<usize>> =
        blocks.iter().map(|block| (block.id.value.as_str(), block.steps.start..block.rescue.end)).collect();
    let expand = |names: &mut Vec<Spanned<String>>| {
        if names.iter().any(|name| members.contains_key(name.value.as_str())) {
            let expand = |name: Spanned<String>| match members.get(name.value.as_str()) {
                None => vec![name],
                Some(range) => {
                    ids[range.clone()].iter().map(|id| Spanned::new(id.value.clone(), name.span.clone())).collect()
                }
            };
            *names = names.drain(..).flat_map(expand).collect();
        }
    };
    for (place, step) in steps.iter_mut().enumerate() {
        expand(&mut step.after_change_of);
        let Some(needs) = &mut step.needs else { continue };
        expand(needs);
        for name in &step.after_change_of {
            // What is wrong with a name is said of the key that it stands in.
            let is_above = ids[..place].iter().any(|id| id.value == name.value);
            if is_above && !needs.iter().any(|need| need.value == name.value) {
                needs.push(name.clone());
            }
        }
    }
}

//! Checks `[rehearse]`: its inputs and steps must exist, and its paths and packages must be well-formed.

use crate::diagnostic::{Diagnostic, name_help};
use crate::inputs::check_value;
use crate::parse::loops;
use crate::plan::{InputDef, InputType, Rehearse};
use crate::syntax::{Reporter, RunbookFile};

/// Checks the file's `[rehearse]`, if it has one, and converts it.
pub(super) fn resolve(r: &Reporter<'_>, file: &RunbookFile, inputs: &[InputDef]) -> Option<Rehearse> {
    let raw = file.rehearse.as_ref()?;
    let mut rehearse = Rehearse {
        internet: raw.internet,
        containers: raw.containers,
        images: raw.images,
        backup: raw.backup.as_ref().map(|name| name.value.clone()),
        real_secrets: raw.real_secrets.iter().map(|name| name.value.clone()).collect(),
        why_not: raw.why_not.as_ref().map(|why| why.value.clone()),
        ..Rehearse::default()
    };

    let secrets = raw.real_secrets.iter().map(|name| (name, InputType::Secret));
    for (name, kind) in raw.backup.iter().map(|name| (name, InputType::String)).chain(secrets) {
        let known = || inputs.iter().filter(move |input| input.kind == kind).map(|input| input.name.as_str());
        if !known().any(|known| known == name.value) {
            let message = format!("there is no input `{}` of the type \"{}\"", name.value, kind.word());
            let help = name_help(&name.value, "inputs", known());
            r.report(&name.span, Diagnostic::error("undefined-name", message).maybe_help(help));
        }
    }

    for entry in &raw.inputs {
        let Some(input) = inputs.iter().find(|input| input.name == entry.key) else {
            let known = inputs.iter().map(|input| input.name.as_str());
            let diagnostic = Diagnostic::error("undefined-name", format!("there is no input `{}`", entry.key));
            r.report(&entry.key_span, diagnostic.maybe_help(name_help(&entry.key, "inputs", known)));
            continue;
        };
        match check_value(input, entry.value.to_json()) {
            Ok(value) => drop(rehearse.inputs.insert(entry.key.clone(), value)),
            Err(wrong) => {
                let message = format!("input `{}` {wrong}", entry.key);
                r.report(&entry.value.span, Diagnostic::error("wrong-type", message));
            }
        }
    }

    // A block with `for_each` counts as one step.
    let steps = file.body.steps.iter().zip(loops::of_steps(&file.body.blocks, file.body.steps.len()));
    let mut ids: Vec<&str> = steps.map(|(step, block)| block.map_or(&step.id, |it| &it.id).value.as_str()).collect();
    ids.dedup();
    let known = || ids.iter().copied();
    for id in &raw.skip {
        if !known().any(|known| known == id.value) {
            let diagnostic = Diagnostic::error("undefined-step", format!("there is no step `{}`", id.value));
            r.report(&id.span, diagnostic.maybe_help(name_help(&id.value, "steps", known())));
        }
        rehearse.skip.push(id.value.clone());
    }

    for path in &raw.copy {
        if !path.value.starts_with('/') || path.value.split('/').any(|part| part == "..") {
            let diagnostic = Diagnostic::error("bad-value", format!("`{}` isn't an absolute path", path.value));
            r.report(&path.span, diagnostic.help("it's copied from each host to the machine that stands for it"));
        }
        rehearse.copy.push(path.value.clone());
    }

    for package in &raw.packages {
        let fits = |c: char| c.is_ascii_alphanumeric() || "+-.:".contains(c);
        if !package.value.starts_with(|c: char| c.is_ascii_alphanumeric()) || !package.value.chars().all(fits) {
            let diagnostic = Diagnostic::error("bad-value", format!("`{}` isn't the name of a package", package.value));
            r.report(&package.span, diagnostic.help("the machines run Debian"));
        }
        rehearse.packages.push(package.value.clone());
    }
    Some(rehearse)
}

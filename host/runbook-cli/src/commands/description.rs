//! Words for the description of an action, which `explain`, `plugin inspect` and `plugin doc` share.

use runbook_model::manifest::condition::Condition;
use runbook_model::manifest::{Action, ImageSource, Manifest, ReceiptPattern};

/// Returns a sentence for each of an action's images, receipts, backups and former names.
pub(super) fn sentences(manifest: &Manifest, action: &Action) -> Vec<String> {
    let images = action.image_inputs().map(|input| {
        let place = match input.source {
            ImageSource::Name => "in",
            ImageSource::Manifest => "in the content of",
            ImageSource::ManifestFile => "in the file",
            ImageSource::ComposeFolder => "of the stack in",
        };
        let unless: Vec<String> = input.unless.iter().map(ToString::to_string).collect();
        let unless = if unless.is_empty() { String::new() } else { format!(", unless {}", unless.join(" or ")) };
        format!("`runbook ready` checks the images {place} `{}`{unless}.", input.name)
    });

    let receipt = |pattern: &ReceiptPattern| match &pattern.subject {
        Some(subject) => format!("a receipt of kind `{}` for `{subject}`", pattern.kind),
        None => format!("a receipt of kind `{}`", pattern.kind),
    };
    let issued = action.issues_receipts.iter().flatten().map(|it| format!("Issues {}.", receipt(it)));
    let wanted = action.wants_receipts.iter().map(|it| format!("`runbook ready` looks for {}.", receipt(it)));

    let backups = [
        action.describes.as_ref().map(|it| format!("`runbook ready` and `runbook print` switch on `{it}`.")),
        action.backup_at.as_ref().map(|it| format!("`runbook ready` checks where the backup in `{}` lies.", it.input)),
        action.protects.as_ref().map(|it| format!("`runbook ready` warns if a recovery depends on the role `{it}`.")),
        action.needs_disaster.then(|| "It may refuse as long as nothing is broken.".to_owned()),
    ];

    let programs = action.needs.iter().map(|program| {
        let version = program.version.as_ref().map(|it| format!(" {} or newer", it.oldest)).unwrap_or_default();
        let role = program.role.as_ref().map(|it| format!(" on `{it}`")).unwrap_or_default();
        let when = Vec::from_iter(program.when.iter().map(|it| Condition::parse(it).to_string())).join(" and ");
        format!("Needs {program}{version}{role}{}{when}.", if when.is_empty() { "" } else { " if " })
    });
    let former = manifest.former_names.iter().filter(|(_, former)| former.now == action.name);
    let former = former.map(|(name, _)| format!("Its former name `{}/{name}` still works.", manifest.name));
    let replaced = action.replaced_by.iter().map(|it| format!("It's kept for old runbooks. New ones use `{it}`."));
    replaced
        .chain(programs)
        .chain(images)
        .chain(issued)
        .chain(wanted)
        .chain(backups.into_iter().flatten())
        .chain(former)
        .collect()
}

/// Returns the instructions for doing a step by hand as lines of shell, with their placeholders.
pub(super) fn by_hand(action: &Action) -> Vec<String> {
    let mut lines = Vec::new();
    let mut was_fallback = false;
    for instruction in &action.by_hand {
        if instruction.fallback != was_fallback {
            let heading = if instruction.fallback { "# If a plan has no commands:" } else { "# In any case:" };
            lines.push(heading.to_owned());
        }
        was_fallback = instruction.fallback;
        if !instruction.when.is_empty() {
            lines.push(format!("# If {}:", instruction.when.join(" and ")));
        }
        let indent = if instruction.when.is_empty() { "" } else { "  " };
        lines.extend(instruction.say.trim().lines().map(|line| format!("{indent}# {line}")));
        lines.extend(instruction.run.trim().lines().map(|line| format!("{indent}{line}")));
    }
    lines
}

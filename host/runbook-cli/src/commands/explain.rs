//! `runbook explain`: an action's inputs and outputs, an example to paste, and its undo.

use std::io::{self, Write};

use runbook_controller::catalog::Catalog;
use runbook_controller::error::ControllerError;
use runbook_controller::kept_packs;
use runbook_controller::load::{self, FileCheck};
use runbook_language::diagnostic::name_help;
use runbook_model::exit_code;
use runbook_model::manifest::{Action, Arity, FormerName, Manifest, Need};
use serde_json::Value;

use super::description;
use crate::display::{Styles, hint, safe};
use crate::{args, frontend};

/// The width of the output in columns.
const WIDTH: usize = 100;

/// Explains an action, or lists all actions.
pub(crate) fn run(args: &args::Explain) -> Result<u8, ControllerError> {
    let frontend = frontend::plain();
    let standard = Catalog::standard(&frontend)?;
    let loaded = args.file.as_deref().map(|file| load::load(file, FileCheck::Skip, &frontend)).transpose()?;
    let third_party = loaded.iter().flat_map(|loaded| loaded.catalog.manifests());
    let mut manifests: Vec<&Manifest> =
        standard.manifests().chain(third_party.filter(|it| standard.loaded(&it.name).is_none())).collect();

    // Installed packs are only read if the plugin isn't known without them.
    let asked_plugin = args.action.as_deref().and_then(|asked| asked.split('/').next());
    let is_known = manifests.iter().any(|it| Some(it.name.as_str()) == asked_plugin);
    let packs = if is_known { Vec::new() } else { kept_packs::plugins(&frontend) };
    for (pack, manifest) in packs.iter().flat_map(|(pack, catalog)| catalog.manifests().map(move |it| (pack, it))) {
        let is_first = !manifests.iter().any(|known| known.name == manifest.name);
        manifests.extend(is_first.then_some(manifest));
        if Some(manifest.name.as_str()) == asked_plugin {
            hint(&match is_first {
                true => format!("`{}` is a plugin of the pack {pack}", manifest.name),
                false => format!("another plugin has the same name: `runbook plugin inspect {pack}` shows it"),
            });
        }
    }

    let mut out = anstream::stdout().lock();
    let all = || manifests.iter().flat_map(|it| it.actions.iter().map(|action| format!("{}/{}", it.name, action.name)));
    let Some(asked) = &args.action else {
        manifests.iter().for_each(|manifest| drop(overview(&mut out, manifest)));
        return Ok(exit_code::SUCCESS);
    };
    let (plugin, action) = asked.split_once('/').unwrap_or((asked, ""));
    let mut catalogs =
        loaded.iter().map(|loaded| &loaded.catalog).chain([&standard]).chain(packs.iter().map(|(_, it)| it));
    if let Some(former) = catalogs.find_map(|catalog| catalog.former_name(plugin, action)) {
        let _ = writeln!(out, "{}\n", wrapped(&safe(&former_name_note(asked, former)), WIDTH).join("\n"));
        return run(&args::Explain { action: Some(former.now.clone()), file: args.file.clone() });
    }
    let manifest = manifests.iter().find(|manifest| manifest.name == plugin);
    if let (Some(manifest), true) = (manifest, action.is_empty()) {
        let _ = overview(&mut out, manifest);
        return Ok(exit_code::SUCCESS);
    }
    if let Some((manifest, action)) = manifest.and_then(|it| Some((it, it.action(action)?))) {
        let _ = explain(&mut out, manifest, action);
        return Ok(exit_code::SUCCESS);
    }

    // `explain copy` means `core/copy` if no other plugin has an action of that name.
    let named: Vec<String> = all().filter(|name| name.split('/').nth(1) == Some(asked)).collect();
    if let [only] = named.as_slice() {
        return run(&args::Explain { action: Some(only.clone()), file: args.file.clone() });
    }
    let known: Vec<String> = all().collect();
    let error = ControllerError::usage(format!("there is no action `{asked}`"));
    Err(match name_help(asked, "actions", known.iter().map(String::as_str)) {
        Some(help) if named.is_empty() => error.hint(format!("{help} `runbook explain` lists all")),
        None if named.is_empty() => error.hint("`runbook explain` lists all"),
        _ => error.hint(format!("it could be {}", named.join(" or "))),
    })
}

fn former_name_note(name: &str, former: &FormerName) -> String {
    let defaults: Vec<String> = former.with.iter().map(|(input, value)| format!("{input} = {value}")).collect();
    let defaults = match defaults.is_empty() {
        true => String::new(),
        false => format!(", with its own defaults: {}", defaults.join(", ")),
    };
    format!("{name} is now called {}. The old name still works{defaults}.", former.now)
}

fn overview(out: &mut impl Write, manifest: &Manifest) -> io::Result<()> {
    let (bold, dim) = (Styles::BOLD, Styles::DIM);
    writeln!(out, "{bold}{}{bold:#}  {dim}{}{dim:#}", manifest.name, safe(&manifest.summary))?;
    for action in manifest.actions.iter().filter(|it| it.replaced_by.is_none()) {
        let name = format!("{}/{}", manifest.name, action.name);
        let lines = wrapped(&safe(&action.summary), WIDTH - 26);
        writeln!(out, "  {bold}{name:22}{bold:#}  {}", lines.join(&format!("\n{:26}", "")))?;
    }
    Ok(())
}

fn explain(out: &mut impl Write, manifest: &Manifest, action: &Action) -> io::Result<()> {
    let bold = Styles::BOLD;
    writeln!(
        out,
        "{bold}{}/{}{bold:#}\n{}\n",
        manifest.name,
        action.name,
        wrapped(&safe(&action.summary), WIDTH).join("\n")
    )?;
    let example =
        if action.example.is_empty() { generate_example(&manifest.name, action) } else { action.example.clone() };
    for line in example.trim().lines() {
        writeln!(out, "    {}", safe(line))?;
    }
    table(out, "with", &action.inputs)?;
    table(out, "outputs", &action.outputs)?;
    if action.needs_block {
        writeln!(
            out,
            "\nWorks only in a block of steps (`[[step.do]]`): the end of the block puts back what it changed."
        )?;
    }
    for sentence in description::sentences(manifest, action) {
        writeln!(out, "\n{}", wrapped(&safe(&sentence), WIDTH).join("\n"))?;
    }
    if !action.by_hand.is_empty() {
        writeln!(out, "\n{bold}by hand{bold:#} (`runbook print` fills in the values)")?;
        description::by_hand(action).iter().try_for_each(|line| writeln!(out, "  {}", safe(line)))?;
    }
    if !action.undo.is_empty() {
        writeln!(out, "\n{bold}undo{bold:#}\n  {}", wrapped(&safe(&action.undo), WIDTH - 2).join("\n  "))?;
    }
    Ok(())
}

/// Generates an example with the required keys, for an action whose manifest has none.
fn generate_example(plugin: &str, action: &Action) -> String {
    let mut lines = vec!["[[step]]".to_owned(), format!("id = \"{}\"", action.name.replace('-', "_"))];
    lines.push(format!("uses = \"{plugin}/{}\"", action.name));
    let hosts = |arity: Arity| if arity == Arity::One { "\"HOST\"" } else { "\"HOSTS\"" };
    match action.roles.as_slice() {
        [] => {}
        [role] => lines.push(format!("on = {}", hosts(role.arity))),
        roles => {
            let roles: Vec<String> =
                roles.iter().map(|role| format!("{} = {}", role.name, hosts(role.arity))).collect();
            lines.push(format!("on = {{ {} }}", roles.join(", ")));
        }
    }
    if action.cluster == Need::Required {
        lines.push("cluster = \"CLUSTER\"".to_owned());
    }
    let inputs: Vec<String> = required(&action.inputs).iter().map(|name| format!("{name} = ...")).collect();
    if !inputs.is_empty() {
        lines.push(format!("with = {{ {} }}", inputs.join(", ")));
    }
    lines.join("\n")
}

fn required(schema: &Value) -> Vec<&str> {
    schema.get("required").and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str).collect()
}

fn table(out: &mut impl Write, title: &str, schema: &Value) -> io::Result<()> {
    let Some(properties) = schema.get("properties").and_then(Value::as_object).filter(|all| !all.is_empty()) else {
        return Ok(());
    };
    let (bold, dim) = (Styles::BOLD, Styles::DIM);
    writeln!(out, "\n{bold}{title}{bold:#}")?;
    let needed = required(schema);
    let is_input = title == "with";
    // Required properties come first.
    let (first, rest): (Vec<_>, Vec<_>) = properties.iter().partition(|(name, _)| needed.contains(&name.as_str()));
    let wide = properties.keys().map(|name| name.chars().count()).max().unwrap_or_default().min(24);
    for (name, property) in first.iter().chain(&rest) {
        let is_needed = is_input && needed.contains(&name.as_str());
        let about = property.get("description").and_then(Value::as_str).unwrap_or_default();
        let mut notes = type_notes(property);
        if is_needed {
            notes.push("required".to_owned());
        }
        notes.extend(
            property.get("default").filter(|value| value.as_str() != Some("")).map(|value| format!("default {value}")),
        );
        let lines = wrapped(&safe(about), WIDTH - wide - 4);
        let indent = format!("\n{:1$}", "", wide + 4);
        writeln!(out, "  {bold}{name:wide$}{bold:#}  {}{indent}{dim}{}{dim:#}", lines.join(&indent), notes.join(", "))?;
    }
    Ok(())
}

/// Describes the type of a property.
fn type_notes(schema: &Value) -> Vec<String> {
    if let Some(words) = schema.get("enum").and_then(Value::as_array) {
        return vec![words.iter().map(|word| safe(&word.to_string())).collect::<Vec<_>>().join(" or ")];
    }
    let kind = match (schema.get("type").and_then(Value::as_str), schema.get("format").and_then(Value::as_str)) {
        (_, Some("target-path")) => "path on the host",
        (_, Some("controller-path")) => "path on this computer",
        (Some("array"), _) => "list",
        (Some("object"), _) => "table",
        (Some("string"), _) => "text",
        (Some("boolean"), _) => "true or false",
        (Some("integer" | "number"), _) => "number",
        _ => "text or number",
    };
    let secret = (schema.get("x-secret") == Some(&Value::Bool(true))).then(|| "may be a secret".to_owned());
    [Some(kind.to_owned()), secret].into_iter().flatten().collect()
}

/// Wraps a text into lines of at most `width` columns.
fn wrapped(text: &str, width: usize) -> Vec<String> {
    let mut lines = vec![String::new()];
    for word in text.split_whitespace() {
        let last = lines.last_mut().map_or(0, |line| line.chars().count());
        match lines.last_mut().filter(|_| last == 0 || last + 1 + word.chars().count() <= width) {
            Some(line) if last == 0 => line.push_str(word),
            Some(line) => {
                line.push(' ');
                line.push_str(word);
            }
            None => lines.push(word.to_owned()),
        }
    }
    lines
}

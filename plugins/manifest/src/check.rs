//! Checks an action's description of itself. The Rust SDK and the host share this, so both give the same messages.

use serde_json::Value;

use crate::condition::Condition;
use crate::description::{IMAGE, IMAGE_UNLESS, ImageSource, PIPEFAIL, UNDO};
use crate::programs::version_in;
use crate::template::{Piece, pieces};
use crate::{Action, Manifest, Power};

/// The result of checking a description. Each message begins with the key that it is about.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Findings {
    /// The mistakes.
    pub mistakes: Vec<String>,
    /// The inputs that must exist. The caller checks them, because a macro doesn't know the inputs of a Rust type.
    pub inputs: Vec<InputReference>,
}

/// A reference to an input.
#[derive(Debug, PartialEq, Eq)]
pub struct InputReference {
    /// The name of the input.
    pub name: String,
    /// The mistake to report if there is no such input.
    pub otherwise: String,
}

impl Findings {
    /// Returns all mistakes, for an action whose manifest has the schema of its inputs.
    pub fn with_inputs_of(mut self, action: &Action) -> Vec<String> {
        let is_missing = |input: &InputReference| action.input_schemas().all(|(name, _)| name != input.name);
        self.mistakes.extend(self.inputs.into_iter().filter(is_missing).map(|input| input.otherwise));
        self.mistakes
    }

    fn mistake(&mut self, place: &str, message: &str) {
        self.mistakes.push(format!("{place}: {message}"));
    }

    fn refer(&mut self, place: &str, path: &str) {
        let name = path.split('.').next().unwrap_or(path);
        let otherwise = format!("{place}: there is no input {name:?}");
        self.inputs.push(InputReference { name: name.to_owned(), otherwise });
    }
}

/// Checks the marks on an action's inputs, its receipts, and its instructions for people.
pub fn description(action: &Action) -> Findings {
    let mut found = Findings::default();
    for (name, schema) in action.input_schemas() {
        check_marks(&format!("input {name:?}"), schema, &mut found);
    }

    let issued = action.issues_receipts.iter().flatten().map(|receipt| ("issues_receipts", receipt));
    for (place, receipt) in issued.chain(action.wants_receipts.iter().map(|receipt| ("wants_receipts", receipt))) {
        for text in std::iter::once(&receipt.kind).chain(&receipt.subject) {
            check_receipt_text(place, text, &mut found);
        }
    }

    action.describes.iter().for_each(|input| found.refer("describes", input));
    action.backup_at.iter().for_each(|place| found.refer("backup_at", &place.input));
    let roles = [("backup_at", action.backup_at.as_ref().map(|it| &it.role)), ("protects", action.protects.as_ref())];
    for (place, name) in roles.into_iter().chain(action.needs.iter().map(|it| ("needs", it.role.as_ref()))) {
        if let Some(name) = name.filter(|name| action.roles.iter().all(|role| role.name != **name)) {
            found.mistake(place, &format!("there is no role {name:?}"));
        }
    }

    check_programs(action, &mut found);
    for (index, instruction) in action.by_hand.iter().enumerate() {
        let place = format!("by_hand {}", index + 1);
        if instruction.say.trim().is_empty() && instruction.run.trim().is_empty() {
            found.mistake(&place, "it needs `say` or `run`");
        }
        for condition in &instruction.when {
            found.refer(&place, Condition::parse(condition).input());
        }
        check_instruction(action, &place, &instruction.say, false, &mut found);
        check_instruction(action, &place, &instruction.run, true, &mut found);
    }
    found
}

fn check_programs(action: &Action, found: &mut Findings) {
    for program in &action.needs {
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "/._+-".contains(c);
        if program.names().any(|name| name.is_empty() || name.starts_with('-') || !name.chars().all(is_plain)) {
            found.mistake("needs", &format!("{:?} is no name of a program", program.to_string()));
        }
        program.when.iter().for_each(|text| found.refer("needs", Condition::parse(text).input()));
        let Some(version) = &program.version else { continue };
        if version_in(&version.oldest) != Some(&version.oldest) {
            found.mistake("needs", "write `oldest` as numbers with dots, such as \"1.0\"");
        }
        if !action.asks.iter().any(|ask| ask.call == Power::SshObserve && ask.on.argv.as_ref() == Some(&version.argv)) {
            found.mistake("needs", &format!("the action must ask for `ssh.observe` of {:?}", version.argv));
        }
    }
    for text in action.installs.iter().flat_map(|it| &it.when) {
        found.refer("installs", Condition::parse(text).input());
    }
}

fn check_marks(place: &str, schema: &Value, found: &mut Findings) {
    match schema.get(IMAGE).map(ImageSource::parse) {
        Some(None) => found.mistake(place, &format!("`{IMAGE}` must be one of {}", ImageSource::choices())),
        Some(Some(ImageSource::ManifestFile)) if schema["format"] != "controller-path" => {
            found.mistake(place, "\"manifest-file\" needs `format = \"controller-path\"`");
        }
        None if schema.get(IMAGE_UNLESS).is_some() => {
            found.mistake(place, &format!("`{IMAGE_UNLESS}` needs `{IMAGE}`"))
        }
        Some(Some(_)) | None => {}
    }
    if let Some(unless) = schema.get(IMAGE_UNLESS) {
        match unless.as_array().and_then(|all| all.iter().map(Value::as_str).collect::<Option<Vec<_>>>()) {
            Some(all) => all.into_iter().for_each(|text| found.refer(place, Condition::parse(text).input())),
            None => found.mistake(place, &format!("`{IMAGE_UNLESS}` must be a list such as [\"state=absent\"]")),
        }
    }
    if schema.as_object().is_some_and(|schema| schema.values().any(has_image_mark)) {
        found.mistake(place, &format!("`{IMAGE}` belongs on the input itself, not on its items or fields"));
    }

    for keyword in [PIPEFAIL, UNDO] {
        if schema.get(keyword).is_some_and(|value| !value.is_boolean()) {
            found.mistake(place, &format!("`{keyword}` must be true or false"));
        }
    }
}

fn has_image_mark(schema: &Value) -> bool {
    match schema {
        Value::Object(map) => map.get(IMAGE).is_some_and(Value::is_string) || map.values().any(has_image_mark),
        Value::Array(items) => items.iter().any(has_image_mark),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => false,
    }
}

fn check_receipt_text(place: &str, text: &str, found: &mut Findings) {
    if text.trim().is_empty() || text.contains(char::is_control) {
        found.mistake(place, "`kind` and `subject` must be one line that isn't empty");
    }
    for piece in pieces(text) {
        match piece {
            Piece::Input(name) => found.refer(place, name),
            Piece::Text(literal) if !literal.contains("${") => {}
            Piece::Text(_) | Piece::Elements(_) | Piece::Role(_) | Piece::Unclosed(_) => {
                found.mistake(place, &format!("{text:?}: the only placeholder here is `${{input.NAME}}`"));
            }
        }
    }
}

fn check_instruction(action: &Action, place: &str, text: &str, is_shell: bool, found: &mut Findings) {
    if text.contains("${inputs.") {
        found.mistake(place, "write `${input.NAME}`, without the s");
    }
    let all = pieces(text);
    for (index, piece) in all.iter().enumerate() {
        match *piece {
            Piece::Text(_) => {}
            Piece::Input(name) => found.refer(place, name),
            Piece::Elements(name) => {
                found.refer(place, name);
                let is_space =
                    |next: &Piece<'_>| matches!(next, Piece::Text(text) if text.starts_with(char::is_whitespace));
                if !is_shell || !all.get(index + 1).is_none_or(is_space) {
                    found.mistake(place, "`${input.NAME...}` can only stand in `run`, at the end of a word");
                }
            }
            Piece::Role(name) if action.roles.iter().any(|role| role.name == name) => {}
            Piece::Role(name) => found.mistake(place, &format!("there is no role {name:?}")),
            Piece::Unclosed(_) => found.mistake(place, "a `${` is not closed"),
        }
    }
}

/// Checks the former names that stand for one action.
pub fn former_names_of(manifest: &Manifest, action: &Action) -> Findings {
    let mut found = Findings::default();
    for (name, former) in manifest.former_names.iter().filter(|(_, former)| former.now == action.name) {
        for input in former.with.keys() {
            let otherwise = format!("former name {name:?}: there is no input {input:?}");
            found.inputs.push(InputReference { name: input.clone(), otherwise });
        }
    }
    found
}

/// Checks that each former name is free, and stands for an action of the plugin.
pub fn former_names(manifest: &Manifest) -> Vec<String> {
    let mut found = Findings::default();
    for (name, former) in &manifest.former_names {
        let place = format!("former name {name:?}");
        if name.is_empty() || !name.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-') {
            found.mistake(&place, "write the name of an action, without its plugin");
        }
        if manifest.action(name).is_some() {
            found.mistake(&place, "an action still has this name");
        }
        if manifest.action(&former.now).is_none() {
            found.mistake(&place, &format!("`now` must name an action of this plugin, and {:?} is none", former.now));
        }
    }
    found.mistakes
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOOD: &str = r#"
        name = "demo"
        version = "0.1.0"
        summary = "Shows how."
        former_names.dump = { now = "save", with.paths = ["/srv"] }
        [[action]]
        name = "save"
        summary = "Saves."
        role = [{ name = "host" }]
        protects = "host"
        backup_at = { input = "paths", role = "host" }
        issues_receipts = [{ kind = "backup", subject = "db/${input.name}" }]
        by_hand = [{ when = ["!state"], say = "On ${role.host}:", run = "tar -C ${HOME} -c ${input.paths...}" }]
        [action.inputs.properties]
        name = { type = "string" }
        state = { type = "string", x-undo = true }
        paths = { type = "array", items = {} }
        image = { type = "string", x-image = "name", x-image-unless = ["state=absent"] }
    "#;

    fn mistakes(text: &str) -> Vec<String> {
        let manifest: Manifest = toml::from_str(text).expect("a manifest");
        let action = &manifest.actions[0];
        let of_action = [description(action), former_names_of(&manifest, action)];
        of_action.into_iter().flat_map(|found| found.with_inputs_of(action)).chain(former_names(&manifest)).collect()
    }

    #[test]
    fn each_mistake_is_named_with_its_place() {
        assert_eq!(mistakes(GOOD), [""; 0]);
        for (from, to, expected) in [
            (r#"x-image = "name""#, "x-image = true", r#"input "image": `x-image` must be one of "name", "#),
            (r#"x-image = "name""#, r#"x-image = "manifest-file""#, "needs `format = \"controller-path\"`"),
            (r#"x-image = "name", "#, "", "`x-image-unless` needs `x-image`"),
            (r#"["state=absent"]"#, r#""state""#, "must be a list"),
            ("state=absent", "stat=absent", r#"input "image": there is no input "stat""#),
            ("items = {}", r#"items = { x-image = "name" }"#, "belongs on the input itself"),
            ("x-undo = true", "x-undo = 1", "`x-undo` must be true or false"),
            ("${input.name}", "${input.nam}", r#"issues_receipts: there is no input "nam""#),
            ("${input.name}", "${name}", "the only placeholder here"),
            (r#""backup""#, r#""""#, "must be one line"),
            (r#"protects = "host""#, r#"protects = "to""#, r#"protects: there is no role "to""#),
            (r#"input = "paths""#, r#"input = "place""#, r#"backup_at: there is no input "place""#),
            (r#"protects = "host""#, r#"describes = "why""#, r#"describes: there is no input "why""#),
            ("!state", "!mode", r#"by_hand 1: there is no input "mode""#),
            ("${role.host}", "${role.from}", r#"there is no role "from""#),
            ("${role.host}:", "${input.paths...}", "can only stand in `run`"),
            ("${input.paths...}", "${input.paths...}/x", "at the end of a word"),
            ("${input.paths...}", "${input.paths", "is not closed"),
            ("${input.paths...}", "${inputs.paths}", "without the s"),
            ("[{ when", "[{}, { when", "by_hand 1: it needs `say` or `run`"),
            ("with.paths", "with.path", r#"former name "dump": there is no input "path""#),
            ("former_names.dump", "former_names.save", "an action still has this name"),
            ("former_names.dump", r#"former_names."old/dump""#, "without its plugin"),
            (r#"now = "save""#, r#"now = "safe""#, r#""safe" is none"#),
        ] {
            assert!(GOOD.contains(from), "{from}");
            let found = mistakes(&GOOD.replace(from, to));
            assert!(matches!(found.as_slice(), [only] if only.contains(expected)), "{to}: {found:?}");
        }
    }
}

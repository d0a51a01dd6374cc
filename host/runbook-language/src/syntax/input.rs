//! The syntax of an input: `NAME = DEFAULT`, or the table `[inputs.NAME]`.

use serde_json::{Value, json};

use super::node::{Data, Node, Spanned, unspanned};
use super::table::{missing_key, table};
use super::value_type::{Field, ValueType};
use super::values::{ANY, RequiredStr, Str, StrList, StrOrTable, Unchecked};
use crate::diagnostic::Diagnostic;
use crate::inputs::check_value;
use crate::plan::{InputDef, InputFrom, InputType};

table! {
    /// The declaration of an input.
    struct Input("an input") {
        /// The type of the value. It can be left out if there is a default and no `from`.
        kind as "type": Option<InputType> = Str.one_of(&TYPES),
        /// The value to use if none is given.
        default: Option<Node> = ANY,
        /// The only values that are allowed.
        choices: Option<Node> = Unchecked(|| json!({ "type": "array" })),
        /// An explanation for the person who is asked for the value.
        description: Option<Spanned<String>> = Str,
        /// The source from which the value is read.
        from: Option<InputFrom> = input_source(),
    }
}

table! {
    /// The `from` of an input. Exactly one key must be present, besides `key`.
    struct InputSource("`from`") {
        /// The name of an environment variable.
        env: Option<Spanned<String>> = Str,
        /// The path of a file.
        file: Option<Spanned<String>> = Str,
        /// A question for the person at the terminal.
        prompt: Option<Spanned<String>> = Str,
        /// A file that is encrypted with age.
        age: Option<InputFrom> = age_file(),
        /// The path of a file that is encrypted with sops.
        sops: Option<Spanned<String>> = Str,
        /// A program and its arguments. It runs on this machine and prints the value.
        command: Option<Vec<Spanned<String>>> = StrList,
        /// Selects one value of a `file` or `sops` file in JSON, YAML or dotenv, such as "repos.0.password".
        key: Option<Spanned<String>> = Str,
    }
}

table! {
    /// The long form of `from.age`.
    struct AgeFile("`age`") {
        /// The path of the encrypted file.
        file: Option<Spanned<String>> = RequiredStr("the path of the encrypted file"),
        /// The path of the identity file.
        identity: Option<Spanned<String>> = Str,
    }
}

const TYPES: [(&str, InputType); 7] = [
    ("string", InputType::String),
    ("number", InputType::Number),
    ("integer", InputType::Integer),
    ("bool", InputType::Bool),
    ("list", InputType::List),
    ("map", InputType::Map),
    ("secret", InputType::Secret),
];

const TYPE_HELP: &str =
    "say what it holds: \"string\", \"number\", \"integer\", \"bool\", \"list\", \"map\" or \"secret\"";

/// The value type of one input: a table that declares it, or else its default. The key is the input's name.
pub(super) struct InputDeclaration;

impl ValueType for InputDeclaration {
    type Output = InputDef;

    fn read(&self, field: Field<'_>) -> Option<InputDef> {
        let mut input = match field.node.data {
            Data::Table(_) => Input::TABLE.read(field)?,
            _ => Input { default: Some(field.node.clone()), ..Input::default() },
        };
        if field.node.entry("type").is_none() {
            // A value from elsewhere may well be a secret, which must not pass for a string by accident.
            let Some(default) = input.default.as_ref().filter(|_| field.node.entry("from").is_none()) else {
                return field.reject(missing_key(Input::TABLE.what, "type", TYPE_HELP));
            };
            input.kind = type_of(default);
        }
        check_input(field, input)
    }

    fn schema(&self) -> Value {
        let mut table = Input::TABLE.schema();
        table["anyOf"] =
            json!([{ "required": ["type"] }, { "required": ["default"], "not": { "required": ["from"] } }]);
        json!({ "if": { "type": "object" }, "then": table })
    }
}

fn type_of(default: &Node) -> Option<InputType> {
    match default.data {
        Data::String(_) | Data::Date(_) => Some(InputType::String),
        Data::Integer(_) => Some(InputType::Integer),
        Data::Float(_) => Some(InputType::Number),
        Data::Bool(_) => Some(InputType::Bool),
        Data::List(_) => Some(InputType::List),
        Data::Table(_) => Some(InputType::Map),
        Data::Broken => None,
    }
}

fn check_input(field: Field<'_>, mut input: Input) -> Option<InputDef> {
    let (r, name) = (field.reporter, field.key);
    let mut def = InputDef {
        name: name.to_owned(),
        kind: input.kind?,
        default: None,
        description: input.description.map(|text| text.value),
        from: input.from,
        choices: Vec::new(),
    };

    if def.kind == InputType::Secret {
        // An empty default is allowed: it makes the secret optional.
        if let Some(node) = input.default.take_if(|node| node.to_json() != "") {
            let help =
                "a secret never stands in a file: use `from = { env = \"NAME\" }`, or file, age, sops, command, prompt";
            let diagnostic = Diagnostic::error("secret-in-file", format!("the secret `{name}` has a default"));
            r.report(&node.span, diagnostic.help(help));
        }
        if let Some(node) = &input.choices {
            r.report(&node.span, Diagnostic::error("bad-value", format!("the secret `{name}` cannot have choices")));
        }
        let question = def.description.as_deref().unwrap_or(name);
        def.from.get_or_insert_with(|| InputFrom::Prompt(question.to_owned()));
    } else if matches!(def.from, Some(InputFrom::Sops { .. })) {
        let message = format!("input `{name}` is decrypted with sops, so it must be a secret");
        let diagnostic = Diagnostic::error("wrong-type", message).help("write `type = \"secret\"`");
        r.report(input.spans.key_or_table("type"), diagnostic);
    }

    if let Some(node) = &input.choices {
        match &node.data {
            Data::List(nodes) => {
                def.choices = nodes.iter().filter_map(|node| typed_value(Field { node, ..field }, &def)).collect();
            }
            _ => r.wrong_type("choices", "a list", node),
        }
    }
    def.default = input.default.as_ref().and_then(|node| typed_value(Field { node, ..field }, &def));
    Some(def)
}

/// Reads a default or a choice, and checks that it is a valid value of the input.
fn typed_value(field: Field<'_>, def: &InputDef) -> Option<Value> {
    if field.node.has_broken() {
        return None;
    }
    match check_value(def, field.node.to_json()) {
        Ok(value) => Some(value),
        Err(error) => field.reject(Diagnostic::error("wrong-type", format!("input `{}` {error}", def.name))),
    }
}

/// The value type of `from`, and of a secret in an inventory.
pub(super) fn input_source() -> impl ValueType<Output = InputFrom> {
    InputSource::TABLE.and_then(check_source).with_schema(|| {
        json!({
            "minProperties": 1,
            "if": { "required": ["key"] },
            "then": { "maxProperties": 2, "anyOf": [{ "required": ["file"] }, { "required": ["sops"] }] },
            "else": { "maxProperties": 1 },
        })
    })
}

fn check_source(field: Field<'_>, mut source: InputSource) -> Option<InputFrom> {
    const HELP: &str = "one of { env = \"NAME\" }, { file = \"PATH\" }, { age = \"PATH\" }, \
                        { sops = \"PATH\" }, { command = [\"PROGRAM\", ..] }, { prompt = \"TEXT\" }";
    if source.command.take_if(|argv| argv.is_empty()).is_some() {
        field.report(Diagnostic::error("empty", "`command` names no program"));
    }
    let has_key = source.spans.key("key").is_some();
    if field.node.as_table()?.len() != 1 + usize::from(has_key) {
        return field.reject(Diagnostic::error("bad-value", "`from` must name exactly one place").help(HELP));
    }
    if has_key && source.spans.key("file").or(source.spans.key("sops")).is_none() {
        return field.reject(Diagnostic::error("bad-value", "`key` only goes with `file` or `sops`"));
    }
    let key = if has_key { Some(source.key?.value) } else { None };
    if key.as_deref() == Some("") {
        return field.reject(Diagnostic::error("empty", "`key` is empty").help("leave it out to read the whole file"));
    }

    let sources = [
        source.env.map(|name| InputFrom::Env(name.value)),
        source.file.map(|path| match key.clone() {
            Some(key) => InputFrom::FileKey { file: path.value, key },
            None => InputFrom::File(path.value),
        }),
        source.sops.map(|path| InputFrom::Sops { file: path.value, key }),
        source.prompt.map(|question| InputFrom::Prompt(question.value)),
        source.age,
        source.command.map(|argv| InputFrom::Command(unspanned(&argv))),
    ];
    sources.into_iter().flatten().next()
}

fn age_file() -> impl ValueType<Output = InputFrom> {
    StrOrTable {
        string: Str.and_then(|_, file| Some(InputFrom::Age { file: file.value, identity: None })),
        table: AgeFile::TABLE.and_then(|_, age| {
            Some(InputFrom::Age { file: age.file?.value, identity: age.identity.map(|path| path.value) })
        }),
        expected: "a table",
    }
}

/// Reads a source, and explains a secret that is written down instead.
pub(super) fn secret_source() -> impl ValueType<Output = InputFrom> {
    ANY.and_then(|field, node| match node.data {
        Data::String(_) => field.reject(
            Diagnostic::error("secret-in-file", format!("the secret `{}` stands in the file", field.key))
                .help("say where it is read: `{ env = \"NAME\" }`, or file, age, sops, command, prompt"),
        ),
        _ => input_source().read(field),
    })
    .with_schema(|| input_source().schema())
}

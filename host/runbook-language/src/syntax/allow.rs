//! The syntax of a step's `allow`.

use std::sync::LazyLock;

use runbook_model::grant::{Allow, Permit};
use runbook_model::manifest::{Pattern, Power};
use serde_json::{Value, json};

use super::node::{Data, Node, Spanned, unspanned};
use super::table::table;
use super::value_type::{Field, ValueType};
use super::values::{Bool, RequiredStr, Str, StrList};
use crate::diagnostic::Diagnostic;

table! {
    /// An entry of the list form of `allow`.
    struct AllowEntry("an entry of `allow`") {
        /// The call to allow.
        call: Option<Power> = RequiredStr("which call, such as \"ssh.change\"").one_of(CALLS.as_slice()),
        /// A program and its arguments. `*` matches any one argument, and a final `**` any further ones.
        argv: Option<Vec<String>> = StrList.and_then(check_literals),
        /// The names of environment variables.
        env: Option<Vec<String>> = StrList.and_then(check_literals),
        /// An absolute path. If it ends in `/**`, it includes everything below it.
        path: Option<String> = Str.and_then(check_literal),
        /// A Kubernetes kind, as KIND or KIND.GROUP.
        kind: Option<String> = Str.and_then(check_literal),
        /// A Kubernetes namespace.
        namespace: Option<String> = Str.and_then(check_literal),
        /// The name of a Kubernetes object. It may end in `*`.
        name: Option<String> = Str.and_then(check_literal),
        /// HOST:PORT or a URL. It may end in `*`.
        url: Option<String> = Str.and_then(check_literal),
        /// Allows the call as root, through `become`.
        privileged: bool = Bool,
    }
}

/// The calls that `allow` can name.
static CALLS: LazyLock<Vec<(&str, Power)>> = LazyLock::new(|| {
    let names = [
        "ssh.observe",
        "ssh.change",
        "ssh.reboot",
        "ssh.net",
        "ssh.http-change",
        "files.read",
        "files.write",
        "controller.read",
        "controller.write",
        "kube.read",
        "kube.logs",
        "kube.apply",
        "kube.patch",
        "kube.delete",
        "kube.scale",
        "kube.evict",
        "kube.exec-observe",
        "kube.exec-change",
    ];
    names.into_iter().filter_map(|name| Some((name, serde_json::from_value(name.into()).ok()?))).collect()
});

/// The value type of `allow`: the keyword `"asked"`, or a list of [`AllowEntry`].
pub(super) struct AskedOrList;

impl ValueType for AskedOrList {
    type Output = Allow;

    fn read(&self, field: Field<'_>) -> Option<Allow> {
        const HELP: &str = "write `allow = \"asked\"` for all that the plugin asks for, or a list such as \
                            [{ call = \"files.write\", path = \"/etc/foo/**\" }]";
        match &field.node.data {
            Data::String(text) if text == "asked" => Some(Allow::Asked),
            Data::String(text) => {
                field.reject(Diagnostic::error("bad-value", format!("`allow` cannot be \"{text}\"")).help(HELP))
            }
            Data::List(nodes) => {
                let read = |node: &Node| AllowEntry::TABLE.read(Field { node, ..field })?.into_permit();
                Some(Allow::Only(nodes.iter().filter_map(read).collect()))
            }
            _ => field.wrong_type("\"asked\" or a list of tables"),
        }
    }

    fn schema(&self) -> Value {
        json!({ "anyOf": [{ "const": "asked" }, { "type": "array", "items": AllowEntry::TABLE.schema() }] })
    }
}

impl AllowEntry {
    fn into_permit(self) -> Option<Permit> {
        let Self { call, argv, env, path, kind, namespace, name, url, privileged, spans: _ } = self;
        Some(Permit { call: call?, on: Pattern { argv, env, path, kind, namespace, name, url }, privileged })
    }
}

fn check_literal(field: Field<'_>, text: Spanned<String>) -> Option<String> {
    report_expression(field, &text);
    Some(text.value)
}

fn check_literals(field: Field<'_>, texts: Vec<Spanned<String>>) -> Option<Vec<String>> {
    texts.iter().for_each(|text| report_expression(field, text));
    Some(unspanned(&texts))
}

fn report_expression(field: Field<'_>, text: &Spanned<String>) {
    if text.value.contains("{{") {
        let message = format!("`{}` of `allow` cannot hold an expression", field.key);
        let help = "an owner's grant is a literal; `${input.NAME}` stands for an input of the step";
        field.reporter.report(&text.span, Diagnostic::error("bad-value", message).help(help));
    }
}

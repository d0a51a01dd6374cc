//! Merges of a small recovery that has been rewritten, and of the shipped ones with those of 0.4.0.

use toml::{Table, Value};

use super::{Merger, Side, Three};
use crate::recoveries::RECOVERIES;

const BASE: &str = r#"# Old words.

schema = 1
name = "x"

[inputs.user]
type = "string"
default = "ubuntu"

[inputs.port]
type = "integer"
default = 22
description = "Port"

[inputs.only]
type = "list"
default = []

[inputs.gone]
type = "string"
default = "a"

[vars]
a = 1

[hosts.node]
address = "192.168.1.10"
become = "sudo"

[[step]]
id = "first"
uses = "core/script"
on = "node"
timeout = "1m"
why = "Because"
with.script = '''
[ -e /x ]
'''

[[step]]
id = "former"
uses = "core/wait"
on = "node"
timeout = "1m"

[[step]]
id = "last"
uses = "core/wait"
on = "node"
"#;

const SHIPPED: &str = r#"# New words.

schema = 1
name = "x"

[inputs]
user = "debian" # on the node
port = { default = 22, description = "The port" }

[inputs.only]
default = []

[hosts.node]
address = "192.168.1.10"
become = "sudo"
labels = ["nodes"]

[[step]]
id = "first"
uses = "core/script"
on = "node"
timeout = "1m"
why = "Because"
with.script = "test -e /x"

[[step]]
id = "new"
uses = "core/wait"
on = "node"
timeout = "1m"

[[step]]
id = "last"
uses = "core/wait"
on = "node"
"#;

fn edit(text: &str, edits: &[(&str, &str)]) -> String {
    edits.iter().fold(text.to_owned(), |text, (old, new)| {
        assert!(text.contains(old), "{old}");
        text.replacen(old, new, 1)
    })
}

/// Returns the merged text, and the places of the conflicts.
fn merge(edits: &[(&str, &str)], preferred: Side) -> (String, Vec<String>) {
    let mut merger = Merger::new("x.toml", preferred);
    let text = merger.merge(Three { base: BASE, mine: &edit(BASE, edits), shipped: SHIPPED });
    (text, merger.conflicts.into_iter().map(|conflict| conflict.place).collect())
}

#[test]
fn answers_reach_every_form_of_an_input() {
    let mine = [("\"ubuntu\"", "\"ann\""), ("= 22", "= 2222"), ("= []", "= [\n  \"a\",\n]"), ("\"x\"", "\"mine\"")];
    let expected = [("\"debian\"", "\"ann\""), ("= 22", "= 2222"), ("= []", "= [\"a\"]"), ("\"x\"", "\"mine\"")];
    assert_eq!(merge(&mine, Side::Shipped), (edit(SHIPPED, &expected), vec![]));
}

#[test]
fn hosts_comments_and_additions_are_kept() {
    let mine = [
        ("# Old words.\n", "# Old words.\n# Ask Ann first.\n"),
        ("name = \"x\"\n", "name = \"x\"\ninventory = \"more.toml\"\n"),
        ("\"192.168.1.10\"", "\"10.0.0.1\" # in the cellar\nport = 2222"),
        ("type = \"integer\"\n", "type = \"integer\"\nfrom = { env = \"PORT\" }\n"),
        ("\na = 1\n", "\na = 1\nb = 2\n"),
        ("id = \"first\"\n", "id = \"first\"\ntags = [\"mine\"]\n"),
        ("[[step]]\nid = \"former\"", "[[step]]\nid = \"own\"\n\n[[step]]\nid = \"former\""),
        (
            "id = \"last\"\nuses = \"core/wait\"\non = \"node\"\n",
            "id = \"last\"\nuses = \"core/wait\"\non = \"node\"\n\n\
             [hosts.nas]\naddress = \"nas\"\n\n[[step]]\nid = \"end\"\n",
        ),
    ];
    let expected = [
        ("name = \"x\"\n", "name = \"x\"\ninventory = \"more.toml\"\nvars.b = 2\n"),
        ("\"192.168.1.10\"", "\"10.0.0.1\"\nport = 2222"),
        ("port = { ", "port = { type = \"integer\", from.env = \"PORT\", "),
        ("[[step]]\nid = \"first\"\n", "[hosts.nas]\naddress = \"nas\"\n[[step]]\nid = \"first\"\ntags = [\"mine\"]\n"),
        ("id = \"new\"", "id = \"own\"\n[[step]]\nid = \"new\""),
    ];
    let (text, conflicts) = merge(&mine, Side::Shipped);
    assert_eq!(conflicts, Vec::<String>::new());
    assert_eq!(text.parse::<Table>(), (edit(SHIPPED, &expected) + "[[step]]\nid = \"end\"\n").parse(), "{text}");
    for comment in ["# Ask Ann first.\n", "# in the cellar\n", "# New words.\n"] {
        assert!(text.contains(comment), "{text}");
    }
}

#[test]
fn edits_that_have_no_place_are_conflicts() {
    for (old, new, place) in [
        ("default = \"a\"", "default = \"mine\"", "inputs.gone"),
        ("\na = 1", "\na = \"mine\"", "vars.a"),
        ("[ -e /x ]", "[ -e /mine ]", "step first"),
        // The new step has the same lines, but is another step.
        ("timeout = \"1m\"\n\n", "timeout = \"mine\"\n\n", "step former"),
        (
            "id = \"last\"",
            "id = \"mine\"\n\n[[step]]\nid = \"last\"",
            "your step mine, which follows the former step former",
        ),
    ] {
        assert_eq!(merge(&[(old, new)], Side::Shipped), (SHIPPED.to_owned(), vec![place.to_owned()]));
        let (text, _) = merge(&[(old, new)], Side::Mine);
        assert!(text.contains("mine") && text.parse::<Table>().is_ok(), "{text}");
    }
}

#[test]
fn what_the_user_removed_stays_removed() {
    let last = "\n[[step]]\nid = \"last\"\nuses = \"core/wait\"\non = \"node\"\n";
    let host = "\n[hosts.node]\naddress = \"192.168.1.10\"\nbecome = \"sudo\"\n";
    let expected = edit(SHIPPED, &[(last, ""), (host, ""), ("labels = [\"nodes\"]\n", "")]);
    assert_eq!(merge(&[(last, ""), (host, "")], Side::Shipped), (expected, vec![]));
}

/// Returns the default of each input that has a string as its default.
fn string_defaults(text: &str) -> Vec<(String, String)> {
    let document: Table = text.parse().expect("it is TOML");
    let inputs = document.get("inputs").and_then(Value::as_table).into_iter().flatten();
    let plain = inputs.filter(|(_, input)| input.get("type").and_then(Value::as_str) != Some("secret"));
    plain.filter_map(|(name, it)| Some((name.clone(), it.get("default").unwrap_or(it).as_str()?.to_owned()))).collect()
}

#[test]
fn the_answers_in_a_copy_of_0_4_0_reach_the_shipped_one() {
    for recovery in RECOVERIES.iter() {
        if let Some(version) = recovery.text_of_0_4() {
            let ask = |question: &str| {
                let default = question.rsplit_once('[').map_or("", |(_, rest)| rest.trim_end_matches("]: "));
                let is_string = string_defaults(&version.text).iter().any(|(_, known)| known == default);
                Ok(if is_string { "typed".to_owned() } else { String::new() })
            };
            let retried = std::cell::RefCell::new(String::new());
            // An input of another type may look like a string. It is asked for again, and then keeps its default.
            let once = |question: &str| {
                if retried.replace(question.to_owned()) == question { Ok(String::new()) } else { ask(question) }
            };
            let none = toml::Table::new();
            let mine =
                crate::recoveries::answers::fill_in(&version.text, &none, &none, &once).expect("all is answered");

            let mut merger = Merger::new("x.toml", Side::Shipped);
            let merged = merger.merge(Three { base: &version.text, mine: &mine, shipped: recovery.text });
            let place = recovery.name;
            assert_eq!(merger.conflicts, [], "{place}: its inputs must keep their names");
            for answer in string_defaults(&mine).iter().filter(|(_, default)| default == "typed") {
                assert!(string_defaults(&merged).contains(answer), "{place}: {answer:?}");
            }
            let steps = |text: &str| text.parse::<Table>().expect("it is TOML").remove("step");
            assert_eq!(steps(&merged), steps(recovery.text), "{place}");
        }
    }
}

#[test]
fn a_section_that_has_become_a_dotted_key_keeps_the_users_value() {
    let (base, shipped) = ("a = 1\n[clusters.home]\nfile = 'x'\n", "a = 2\nclusters.home.file = 'x'\n");
    let mut merger = Merger::new("x.toml", Side::Shipped);
    let merged = merger.merge(Three { base, mine: &base.replace('x', "y"), shipped });
    assert_eq!((merged.parse::<Table>(), merger.conflicts), (shipped.replace('x', "y").parse(), vec![]));
}

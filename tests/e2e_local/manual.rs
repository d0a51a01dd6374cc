//! The manual: each runbook in it is valid, and the quickstart goes as its page tells it.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::path::Path;
use std::process::Command;

use runbook_tests::{Outcome, TestEnv};
use toml::{Table, Value};

fn page(name: &str) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs").join(name);
    std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// The blocks of a page in one language.
fn blocks<'p>(page: &'p str, language: &str) -> Vec<&'p str> {
    let open = format!("```{language}\n");
    page.split(open.as_str()).skip(1).filter_map(|rest| rest.split_once("```").map(|(text, _)| text)).collect()
}

/// All texts in a value.
fn texts<'v>(value: &'v Value, found: &mut Vec<&'v str>) {
    match value {
        Value::String(text) => found.push(text),
        Value::Array(items) => items.iter().for_each(|item| texts(item, found)),
        Value::Table(table) => table.values().for_each(|inner| texts(inner, found)),
        _ => {}
    }
}

/// The steps, those in blocks among them.
fn steps(table: &Table) -> Vec<&Table> {
    let direct = ["step", "do", "rescue"].iter().filter_map(|key| table.get(*key)?.as_array()).flatten();
    direct.filter_map(Value::as_table).flat_map(|step| std::iter::once(step).chain(steps(step))).collect()
}

/// Readers see a part of a runbook. This adds the hosts, clusters, inputs and files that the rest of it would have.
fn complete(text: &str, env: &TestEnv) -> String {
    let table: Table = text.parse().unwrap_or_else(|error| panic!("{error}\n{text}"));
    let names = |key: &str| -> BTreeSet<String> {
        table.get(key).and_then(Value::as_table).into_iter().flat_map(|known| known.keys().cloned()).collect()
    };
    let mut known = names("hosts");
    for host in table.get("hosts").and_then(Value::as_table).into_iter().flat_map(Table::values) {
        known.extend(
            host.get("labels")
                .and_then(Value::as_array)
                .into_iter()
                .flatten()
                .filter_map(Value::as_str)
                .map(str::to_owned),
        );
    }
    // Writing to a string cannot fail.
    let (mut head, mut tail) = (String::new(), String::new());
    for (key, value) in [("schema", "1"), ("name", "\"page\"")] {
        if !table.contains_key(key) {
            let _ = writeln!(head, "{key} = {value}");
        }
    }
    let (mut clusters, mut inputs) = (names("clusters"), names("inputs"));
    for step in steps(&table) {
        let mut on = Vec::new();
        if let Some(value) = step.get("on") {
            texts(value, &mut on);
        }
        for name in on.into_iter().filter(|name| !name.contains("{{")) {
            if known.insert(name.to_owned()) {
                let _ = write!(tail, "\n[hosts.{name}]\naddress = \"192.0.2.{}\"\n", known.len());
            }
        }
        if let Some(name) = step.get("cluster").and_then(Value::as_str)
            && clusters.insert(name.to_owned())
        {
            let _ = write!(tail, "\n[clusters.{name}]\nkubeconfig = \"kubeconfig\"\n");
        }
        for key in ["source", "template", "file", "ca"] {
            let file = step.get("with").and_then(|with| with.get(key)?.as_str());
            if let Some(file) = file.filter(|file| !file.starts_with('/') && !file.contains("{{")) {
                env.write(file, "");
            }
        }
    }
    let mut all = Vec::new();
    table.values().for_each(|value| texts(value, &mut all));
    for text in all {
        for rest in text.split("inputs.").skip(1) {
            let name: String =
                rest.chars().take_while(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || *c == '_').collect();
            if !name.is_empty() && inputs.insert(name.clone()) {
                let _ = write!(tail, "\n[inputs.{name}]\ntype = \"string\"\ndefault = \"x\"\n");
            }
        }
    }
    let rehearse = table.get("rehearse").and_then(Value::as_table);
    for name in rehearse.and_then(|it| it.get("inputs")?.as_table()).into_iter().flat_map(Table::keys) {
        if inputs.insert(name.clone()) {
            let _ = write!(tail, "\n[inputs.{name}]\ntype = \"string\"\ndefault = \"x\"\n");
        }
    }
    let mut skipped = Vec::new();
    if let Some(skip) = rehearse.and_then(|it| it.get("skip")) {
        texts(skip, &mut skipped);
    }
    let there: Vec<&str> = steps(&table).iter().filter_map(|step| step.get("id")?.as_str()).collect();
    for name in skipped.into_iter().filter(|name| !there.contains(name)) {
        let _ = write!(
            tail,
            "\n[[step]]\nid = \"{name}\"\nuses = \"core/assert\"\nwith = {{ that = true, message = \"x\" }}\n"
        );
    }
    if steps(&table).is_empty() {
        tail += "\n[[step]]\nid = \"any\"\nuses = \"core/assert\"\nwith = { that = true, message = \"x\" }\n";
    }
    format!("{head}{text}{tail}")
}

#[test]
fn every_runbook_of_the_manual_is_valid() {
    let env = TestEnv::new();
    let mut tried = 0;
    let mut pages = vec!["../README.md".to_owned()];
    for part in ["getting-started", "guides", "reference", "internals"] {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs").join(part);
        for entry in std::fs::read_dir(folder).expect("the manual is there") {
            pages.push(format!("{part}/{}", entry.expect("it can be listed").file_name().to_string_lossy()));
        }
    }
    pages.sort();
    for name in pages {
        let text = page(&name);
        // One after the other they are one runbook, until something stands there for the second time.
        let mut whole: Vec<String> = Vec::new();
        for block in blocks(&text, "toml") {
            // Manifests of plugins, and packs that only their owners have.
            if ["[[action", "[action", "[packs]", "[plugins]", "# pack.toml"].iter().any(|part| block.contains(part)) {
                continue;
            }
            match whole
                .last_mut()
                .filter(|last| format!("{last}\n{block}").parse::<Table>().is_ok_and(|all| once(&all)))
            {
                Some(last) => *last = format!("{last}\n{block}"),
                None => whole.push(block.to_owned()),
            }
        }
        for text in whole {
            env.write("page.toml", complete(&text, &env));
            let out = env.run(&["validate", "page.toml"]);
            assert!(out.code == Some(0), "docs/{name}: {out}");
            tried += 1;
        }
    }
    assert!(tried > 15, "{tried}");
}

fn once(table: &Table) -> bool {
    let mut seen = BTreeSet::new();
    steps(table).iter().all(|step| seen.insert(step.get("id").map(ToString::to_string)))
}

/// A line without what differs each time.
fn plain(line: &str) -> String {
    let timeless =
        line.split(' ').filter(|word| !(word.ends_with('s') && word.starts_with(|c: char| c.is_ascii_digit())));
    timeless.collect::<Vec<_>>().join(" ").trim().to_owned()
}

#[test]
fn the_quickstart_goes_as_it_is_told() {
    let env = TestEnv::new().var("RUNBOOK_VERBOSE", "0");
    let there = |text: &str| text.replace("/tmp/", &format!("{}/", env.dir().join("tmp").display()));
    let text = there(&page("getting-started/quickstart.md"));
    std::fs::create_dir_all(env.dir().join("tmp")).expect("a folder of our own");
    env.write("wiki.toml", blocks(&text, "toml").concat());
    let program = env.command(&[]);
    let folder = Path::new(program.get_program()).parent().expect("it lies in a folder").display().to_string();
    let run = |line: &str| {
        let mut shell = Command::new("sh");
        shell.env_clear().envs(program.get_envs().filter_map(|(name, value)| Some((name, value?))));
        let path = format!("{folder}:/usr/bin:/bin");
        Outcome::of(shell.args(["-c", &format!("{{ {line}\n}} 2>&1")]).env("PATH", path).current_dir(env.work()))
    };
    let setup = blocks(&text, "sh").last().copied().unwrap_or_default();
    run(setup).ok();
    let mut told = 0;
    for block in blocks(&text, "console") {
        for command in block.split("$ ").skip(1) {
            let (line, expected) = command.split_once('\n').unwrap_or((command, ""));
            let said = run(line).stdout;
            let lines: BTreeSet<String> = said.lines().map(plain).collect();
            for expected in expected.lines().map(plain).filter(|line| !line.is_empty() && line != "Killed") {
                assert!(lines.contains(&expected), "`{line}` does not say {expected:?}, but\n{said}");
                told += 1;
            }
            // What the page says between the two.
            if said.contains("Cannot open") {
                let file = std::fs::read_to_string(env.work().join("wiki.toml")).expect("it was written");
                env.write("wiki.toml", file.replace("/wiki.tgz", "/wiki-friday.tgz"));
            }
        }
    }
    assert!(told >= 10, "{told}");
}

#[test]
fn the_program_has_the_version_at_the_top_of_the_changelog() {
    let changelog = page("../CHANGELOG.md");
    let newest = changelog.lines().find_map(|line| line.strip_prefix("## ")).expect("it has a version");
    TestEnv::new().run(&["--version"]).ok().last_line(&format!("runbook {newest}"));
}

//! Keeps the layers of the host as host/README.md describes them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use regex::Regex;

type Graph = BTreeMap<String, BTreeSet<String>>;

fn host() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../host")
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

fn matches(pattern: &str, text: &str) -> Vec<String> {
    Regex::new(pattern).expect("a pattern").captures_iter(text).map(|found| found[1].to_owned()).collect()
}

/// Returns the crates in the order of the README's table.
fn listed_crates() -> Vec<String> {
    matches(r"(?m)^\| `(runbook-[a-z-]+)` \|", &read(&host().join("README.md")))
}

/// Returns the direct dependencies of each crate in host/.
fn crate_graph() -> Graph {
    let folders = fs::read_dir(host()).expect("host/").map(|entry| entry.expect("an entry").path());
    let dependencies = |folder: PathBuf| {
        let manifest: toml::Table = read(&folder.join("Cargo.toml")).parse().expect("TOML");
        let name = manifest["package"]["name"].as_str().expect("a name").to_owned();
        (name, manifest["dependencies"].as_table().expect("a table").keys().cloned().collect())
    };
    folders.filter(|folder| folder.is_dir()).map(dependencies).collect()
}

/// Returns all nodes that can be reached from one, in one step or more.
fn reachable(graph: &Graph, from: &str) -> BTreeSet<String> {
    let (mut found, mut queue) = (BTreeSet::new(), vec![from]);
    while let Some(node) = queue.pop() {
        queue.extend(
            graph.get(node).into_iter().flatten().filter(|next| found.insert((*next).clone())).map(String::as_str),
        );
    }
    found
}

fn rust_files(folder: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(folder).expect("a folder").map(|entry| entry.expect("an entry").path());
    let files = paths.flat_map(|path| if path.is_dir() { rust_files(&path) } else { vec![path] });
    files.filter(|path| path.extension().is_some_and(|it| it == "rs")).collect()
}

/// Returns the top-level modules that a file names, apart from comments and tests. `depth` is 1 for `src/a.rs`.
fn imports(source: &str, depth: usize) -> BTreeSet<String> {
    let code = source.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    let code: Vec<&str> = code.lines().filter(|line| !line.trim_start().starts_with("//")).collect();
    let code = code.join("\n").replace(&"super::".repeat(depth), "crate::");
    let groups = matches(r"crate::\{([^;]*)\};", &code);
    let in_groups = groups.iter().flat_map(|group| matches(r"(?:^|,)\s*(\w+)", group));
    matches(r"\bcrate::(\w+)", &code).into_iter().chain(in_groups).collect()
}

fn module_graph(src: &Path) -> Graph {
    let mut graph = Graph::new();
    for file in rust_files(src).iter().filter(|file| !file.ends_with("tests.rs")) {
        let path = file.strip_prefix(src).expect("it is below").with_extension("");
        let parts: Vec<String> =
            path.iter().map(|it| it.to_string_lossy().into_owned()).filter(|it| it != "mod").collect();
        let others = imports(&read(file), parts.len()).into_iter().filter(|module| *module != parts[0]);
        graph.entry(parts[0].clone()).or_default().extend(others);
    }
    graph
}

fn in_cycles(graph: &Graph) -> Vec<&String> {
    graph.keys().filter(|node| reachable(graph, node).contains(*node)).collect()
}

#[test]
fn crates_depend_only_on_those_that_the_manual_lists_above_them() {
    let (listed, graph) = (listed_crates(), crate_graph());
    assert_eq!(listed.iter().collect::<BTreeSet<_>>(), graph.keys().collect());
    for (index, name) in listed.iter().enumerate() {
        let below: Vec<_> = listed[index..].iter().filter(|other| graph[name].contains(*other)).collect();
        assert!(below.is_empty(), "{name} depends on {below:?}");
    }
}

#[test]
fn heavy_crates_stay_apart_from_those_that_change_often() {
    let graph = crate_graph();
    let forbid = |name: &str, others: &[&str]| {
        let all = reachable(&graph, name);
        assert!(all.contains("runbook-model"), "{name}: {all:?}");
        others.iter().for_each(|other| assert!(!all.contains(*other), "{name} depends on {other}"));
    };
    for name in ["runbook-machine", "runbook-ssh", "runbook-kube", "runbook-plugins"] {
        forbid(name, &["runbook-language", "runbook-report", "runbook-engine"]);
    }
    forbid("runbook-machine", &["russh"]);
    forbid("runbook-engine", &["wasmtime", "russh", "kube", "runbook-machine", "runbook-report"]);
    forbid("runbook-controller", &["clap", "anstream", "anstyle", "indicatif"]);
    forbid("runbook-serve", &["runbook-embedded"]);
    // Cargo would link the program again after each change of a plugin.
    forbid("runbook-cli", &["runbook-debug-files"]);
}

#[test]
fn no_crate_has_an_import_cycle() {
    for name in crate_graph().into_keys() {
        let graph = module_graph(&host().join(&name).join("src"));
        assert!(in_cycles(&graph).is_empty(), "{name}: {:?} in {graph:#?}", in_cycles(&graph));
    }
    let engine = module_graph(&host().join("runbook-engine/src"));
    for pair in ["run", "schedule", "step", "attempt", "broker", "caller", "session", "journal"].windows(2) {
        assert!(engine[pair[0]].contains(pair[1]), "{pair:?}");
    }
}

#[test]
fn a_cycle_is_found_however_it_is_written() {
    for (source, depth) in [("use crate::a::X;", 1), ("use crate::{c, a::X};", 1), ("super::super::a::f();", 2)] {
        let graph = Graph::from([("a".into(), ["b".into()].into()), ("b".into(), imports(source, depth))]);
        assert_eq!(in_cycles(&graph), ["a", "b"], "{source}");
    }
}

#[test]
fn the_paths_in_the_manual_of_the_source_exist() {
    for (page, at_least) in [("README.md", 25), ("../docs/internals/architecture.md", 20)] {
        let paths = matches(r"`((?:\.\./[a-z]+|runbook-[a-z]+)/[\w./-]*)`", &read(&host().join(page)));
        assert!(paths.len() >= at_least, "{page}: {paths:?}");
        let missing: Vec<_> = paths.iter().filter(|path| !host().join(path).exists()).collect();
        assert!(missing.is_empty(), "{page}: {missing:?}");
    }
}

#[test]
fn comments_wrap_at_the_line_limit() {
    for file in crate_graph().keys().flat_map(|name| rust_files(&host().join(name).join("src"))) {
        let source = read(&file);
        let long = source.lines().find(|line| line.trim_start().starts_with("//") && line.chars().count() > 120);
        assert_eq!(long, None, "{}", file.display());
    }
}

#[test]
fn no_crate_reads_a_whole_file_without_a_limit() {
    let sources = rust_files(&host()).into_iter().filter(|file| {
        let path = file.strip_prefix(host()).expect("it is below").to_string_lossy();
        path.contains("/src/") && !["tests", "/templates/"].iter().any(|part| path.contains(part))
    });
    for file in sources {
        let source = read(&file);
        let code = source.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
        assert!(
            matches(r"\b(fs::read(?:_to_string)?)\(", code).is_empty(),
            "{} must use runbook-files",
            file.display()
        );
    }
}

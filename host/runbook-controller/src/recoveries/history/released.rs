//! Checks that the recoveries of release 0.2.0 still mean what their text says.
//!
//! The expected plan is read from the TOML by the rules of that release, with no code of the language's parser.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use runbook_language::diagnostic::has_errors;
use serde_json::{Value, json};

use super::checks::{entries, folder_of, read_folder};
use crate::frontend::Frontend;
use crate::load::{self, FileCheck};
use crate::recoveries::RECOVERIES;

/// The labels that the recoveries use. Each is given to one host.
const LABELS: [&str; 12] = [
    "agent",
    "backup",
    "ceph",
    "controller",
    "disks",
    "docker",
    "etcd",
    "kubernetes",
    "microk8s",
    "nodes",
    "proxmox",
    "server",
];

/// The names and labels of hosts.
type Hosts = BTreeMap<String, Vec<Value>>;

fn read(file: &Path) -> Value {
    toml::from_str(&fs::read_to_string(file).expect("it was copied")).expect("it is TOML")
}

fn items(list: &Value) -> Vec<Value> {
    list.as_array().cloned().unwrap_or_default()
}

fn or(value: &Value, default: Value) -> Value {
    if value.is_null() { default } else { value.clone() }
}

fn milliseconds(duration: &Value) -> Option<u64> {
    let (number, unit) = duration.as_str().map(|text| text.split_at(text.len() - 1))?;
    let seconds = [("s", 1), ("m", 60), ("h", 3600)].into_iter().find(|(name, _)| *name == unit)?.1;
    Some(number.parse::<u64>().ok()? * seconds * 1000)
}

fn select(hosts: &Hosts, word: &Value) -> Vec<String> {
    let selected = hosts.iter().filter(|(name, labels)| word == *name || labels.contains(word));
    selected.map(|(name, _)| name.clone()).collect()
}

/// Compares the plan of a file with its text, and returns the number of steps, those of includes among them.
fn compare(file: &Path, plan: &Value, inherited: &Hosts) -> usize {
    let text = read(file);
    let inventory = text["inventory"].as_str().map(|name| read(&file.with_file_name(name))).unwrap_or_default();
    let mut hosts = inherited.clone();
    for (name, host) in [&text, &inventory].into_iter().filter_map(|it| it["hosts"].as_object()).flatten() {
        hosts.insert(name.clone(), items(&host["labels"]));
    }
    let names = |list: &Value| items(list).iter().map(|it| (it["name"].to_string(), ())).collect::<BTreeMap<_, _>>();
    let declared: Vec<Value> = hosts.keys().map(|name| json!({ "name": name })).collect();
    assert_eq!(names(&plan["hosts"]), names(&json!(declared)), "{}", file.display());
    assert_eq!(plan["vars"], or(&text["vars"], json!({})), "{}", file.display());

    let inputs = items(&plan["inputs"]);
    for (name, input) in text["inputs"].as_object().into_iter().flatten() {
        let planned = inputs.iter().find(|it| it["name"] == *name).unwrap_or(&Value::Null);
        for key in ["type", "default", "description"] {
            assert_eq!(planned[key], input[key], "{}: {key} of input {name}", file.display());
        }
    }

    let (mut steps, mut blocks) = (Vec::new(), Vec::new());
    for step in items(&text["step"]) {
        let Some(inner) = step["do"].as_array() else {
            steps.push((step, Value::Null));
            continue;
        };
        blocks.push(json!([step["id"], step["when"], or(&step["on_failure"], json!("undo"))]));
        steps.extend(inner.iter().map(|inner| (inner.clone(), step["id"].clone())));
    }
    let planned = items(&plan["blocks"]).into_iter().map(|it| json!([it["id"], it["when"], it["on_failure"]]));
    assert_eq!(planned.collect::<Vec<_>>(), blocks, "{}", file.display());

    let planned = items(&plan["steps"]);
    assert_eq!(planned.len(), steps.len(), "{}", file.display());
    let counts = steps.iter().zip(&planned).map(|((step, block), planned)| {
        assert_eq!(planned["block"], *block, "{}: {}", file.display(), step["id"]);
        compare_step(file, step, planned, &hosts)
    });
    counts.sum()
}

fn compare_step(file: &Path, step: &Value, planned: &Value, hosts: &Hosts) -> usize {
    let place = format!("{}: step {}", file.display(), step["id"]);
    for key in ["id", "cluster", "needs", "when", "unless", "for_each", "key", "serial", "why"] {
        assert_eq!(planned[key], step[key], "{place}: {key}");
    }
    for (key, default) in [("on_failure", "stop"), ("on_unreachable", "stop"), ("undo", "auto"), ("allow", "unsaid")] {
        assert_eq!(planned[key], or(&step[key], json!(default)), "{place}: {key}");
    }
    assert_eq!(planned["with"], or(&step["with"], json!({})), "{place}");
    assert_eq!(planned["timeout_ms"].as_u64(), milliseconds(&step["timeout"]), "{place}");
    assert_eq!(planned["retry"]["attempts"], step["retry"]["attempts"], "{place}");
    assert_eq!(planned["confirm"]["text"], step["confirm"]["text"], "{place}");
    assert_eq!(planned["confirm"]["typed"], step["confirm"]["type"], "{place}");
    assert_eq!(planned["needs_receipt"]["kind"], step["needs_receipt"]["kind"], "{place}");
    assert_eq!(items(&planned["after_change_of"]), items(&step["after_change_of"]), "{place}");

    if let Some(included) = step["include"].as_str() {
        return 1 + compare(&file.with_file_name(included), &planned["uses"]["include"]["runbook"], hosts);
    }
    let action = ["plugin", "action"].map(|key| planned["uses"]["action"][key].as_str().unwrap_or_default());
    assert_eq!(step["uses"], action.join("/"), "{place}");

    let roles = items(&planned["on"]);
    assert_eq!(
        roles.len(),
        step["on"].as_object().map_or(usize::from(!step["on"].is_null()), |on| on.len()),
        "{place}"
    );
    for role in roles {
        let word = step["on"].get(role["role"].as_str().unwrap_or_default()).unwrap_or(&step["on"]);
        if word.as_str().is_some_and(|word| word.contains("{{")) {
            assert_eq!(role["on"]["expression"]["expr"], *word, "{place}");
            assert_eq!(role["on"]["expression"]["among"], json!(select(hosts, &step["among"])), "{place}");
        } else {
            assert_eq!(role["on"]["static"], json!(select(hosts, word)), "{place}");
        }
    }
    1
}

#[test]
fn the_recoveries_of_0_2_0_are_valid_and_have_the_plan_that_they_had() {
    let host =
        |label| format!("[hosts.{label}1]\naddress = \"{label}.invalid\"\nbecome = \"sudo\"\nlabels = [\"{label}\"]\n");
    let (mut recoveries, mut steps) = (0, 0);
    for recovery in RECOVERIES.iter() {
        let entries = entries(recovery);
        let released = entries.iter().find(|entry| entry.get("release").and_then(toml::Value::as_str) == Some("0.2.0"));
        let Some(released) = released else { continue };

        let folder = tempfile::tempdir().expect("a folder");
        let mut files = read_folder(&folder_of(recovery).join(released["number"].to_string()));
        files.insert("hosts.toml".to_owned(), LABELS.map(host).concat());
        for (path, text) in files {
            crate::files::write_new(&folder.path().join(path).to_string_lossy(), &text).expect("it is ours");
        }

        let file = folder.path().join(format!("{}.toml", recovery.name));
        let (loaded, diagnostics) = load::check(&file, FileCheck::Skip, &Frontend::unattended()).expect("it is read");
        let messages: Vec<_> = diagnostics.iter().map(|diagnostic| diagnostic.render(false)).collect();
        assert!(!has_errors(&diagnostics), "{}", messages.join("\n"));
        let plan = serde_json::to_value(loaded.expect("it has no mistakes").runbook).expect("it is data");
        steps += compare(&file, &plan, &Hosts::new());
        recoveries += 1;
    }
    assert_eq!((recoveries, steps), (26, 363));
}

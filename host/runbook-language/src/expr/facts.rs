//! Facts about a host that don't come from the inventory, such as `host.os`. They are gathered once per run.
//!
//! The format of each answer is validated, so that it is safe in paths and names and a host can only affect itself.

use std::net::IpAddr;

use runbook_model::call::Facts;
use serde_json::{Map, Value};

use super::syntax::{Reference, references_of_condition, references_of_text};
use crate::plan::Step;

/// The names after `host.` that are facts. The first ones are known as soon as the host is connected.
pub const FACTS: [&str; 16] = [
    "os",
    "os_version",
    "os_family",
    "arch",
    "package_arch",
    "hostname",
    "os_codename",
    "kernel",
    "user",
    "uid",
    "gid",
    "default_address",
    "default_interface",
    "default_gateway",
    "cpus",
    "memory_mib",
];

/// The number of leading [`FACTS`] that [`read_system`] returns.
const SYSTEM_FACTS: usize = 6;

/// A read-only script that prints the other facts as `name=value`. It looks up the route to an address that is reserved
/// for documentation, and sends nothing there.
pub const SCRIPT: &str = r#"say() { printf '%s=%s\n' "$1" "$2"; }
say user "$(id -un)"; say uid "$(id -u)"; say gid "$(id -g)"; say kernel "$(uname -r)"
say os_codename "$(sed -n 's/^VERSION_CODENAME=//p' /etc/os-release | tr -d \"\')"
say cpus "$(grep -c '^processor' /proc/cpuinfo)"
say memory_mib "$(($(sed -n 's/^MemTotal:[^0-9]*\([0-9]*\).*/\1/p' /proc/meminfo) / 1024))"
set -- $(ip -4 route get 192.0.2.1 2>/dev/null || ip -6 route get 2001:db8::1 2>/dev/null)
while [ $# -gt 1 ]; do
case $1 in via) say default_gateway "$2" ;; dev) say default_interface "$2" ;; src) say default_address "$2" ;; esac
shift
done"#;

/// The facts that a step needs about its host.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Needs {
    /// No facts.
    #[default]
    Nothing,
    /// The facts that [`read_system`] returns.
    System,
    /// All facts, including those that [`read_facts`] returns.
    All,
}

/// Returns the facts that the expressions of a step need about its host.
pub fn needs_facts(step: &Step) -> Needs {
    let mut needs = Needs::Nothing;
    let conditions = step.when.iter().chain(&step.unless).chain(step.require.iter().map(|require| &require.that));
    for condition in conditions.filter(|text| text.contains("host")) {
        needs = needs.max(needs_of_references(&references_of_condition(condition)));
    }
    let mut add = |text: &str| needs = needs.max(needs_of_template(text));
    visit_strings(&step.with, &mut add);
    step.require.iter().for_each(|require| add(&require.otherwise));
    step.needs_receipt.iter().filter_map(|needs| needs.subject.as_ref()).for_each(|subject| add(subject));
    needs
}

/// True if a template uses a fact.
pub fn uses_facts(text: &str) -> bool {
    needs_of_template(text) != Needs::Nothing
}

fn needs_of_template(text: &str) -> Needs {
    if !text.contains("host") {
        return Needs::Nothing;
    }
    needs_of_references(&references_of_text(text))
}

fn needs_of_references(names: &[Reference]) -> Needs {
    let facts = names.iter().filter(|name| name.root == "host").filter_map(|name| name.key(0));
    let indices = facts.filter_map(|fact| FACTS.iter().position(|known| *known == fact));
    indices.map(|index| if index < SYSTEM_FACTS { Needs::System } else { Needs::All }).max().unwrap_or_default()
}

pub(super) fn visit_strings(value: &Value, visit: &mut dyn FnMut(&str)) {
    match value {
        Value::String(text) => visit(text),
        Value::Array(items) => items.iter().for_each(|item| visit_strings(item, visit)),
        Value::Object(map) => map.values().for_each(|item| visit_strings(item, visit)),
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

/// Returns the facts that are known for every connected host.
pub fn read_system(facts: &Facts) -> Map<String, Value> {
    let package_arch = match facts.arch.as_str() {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        "armv7l" | "armv6l" => "armhf",
        "i386" | "i586" | "i686" => "i386",
        other => other,
    };
    let family = match facts.os_id.as_str() {
        "debian" | "ubuntu" | "raspbian" | "linuxmint" | "pop" | "kali" | "devuan" | "armbian" => "debian",
        "fedora" | "rhel" | "centos" | "rocky" | "almalinux" | "ol" | "amzn" => "redhat",
        "arch" | "manjaro" | "endeavouros" | "archarm" => "arch",
        "opensuse-leap" | "opensuse-tumbleweed" | "sles" | "suse" => "suse",
        "postmarketos" => "alpine",
        other => other,
    };

    let known = [
        ("os", facts.os_id.as_str()),
        ("os_version", &facts.os_version),
        ("os_family", family),
        ("arch", &facts.arch),
        ("package_arch", package_arch),
        ("hostname", &facts.hostname),
    ];
    known.into_iter().filter(|(_, text)| is_safe(text)).map(|(name, text)| (name.to_owned(), text.into())).collect()
}

/// Parses the output of [`SCRIPT`]. Values with an invalid format are left out.
pub fn read_facts(printed: &str) -> Map<String, Value> {
    let mut facts = Map::new();
    for (name, text) in printed.lines().filter_map(|line| line.split_once('=')) {
        let value = match name {
            "uid" | "gid" | "cpus" | "memory_mib" => text.parse::<u64>().ok().map(Value::from),
            "default_address" | "default_gateway" => text.parse::<IpAddr>().ok().map(|_| text.into()),
            _ => is_safe(text).then(|| text.into()),
        };
        if let Some(value) = value.filter(|_| FACTS[SYSTEM_FACTS..].contains(&name)) {
            facts.insert(name.to_owned(), value);
        }
    }
    facts
}

/// True if a string is harmless in a path, a name or a command.
fn is_safe(text: &str) -> bool {
    let good = |c: char| c.is_ascii_alphanumeric() || "._+:~-".contains(c);
    !text.is_empty() && text.len() <= 255 && !text.starts_with(['.', '-']) && text.chars().all(good)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn what_a_host_says_is_checked_by_its_form() {
        let printed = "user=ops\nuid=1000\nkernel=6.1.0-18-amd64\ndefault_address=192.0.2.7\ndefault_gateway=here\n\
                       os_codename=../../etc\ncpus=-1\nos=evil\nhostname=x\n";
        let facts = Value::Object(read_facts(printed));
        let known = json!({ "user": "ops", "uid": 1000, "kernel": "6.1.0-18-amd64", "default_address": "192.0.2.7" });
        assert_eq!(facts, known);
        let system = Facts {
            hostname: "..".to_owned(),
            os_id: "raspbian".to_owned(),
            os_version: String::new(),
            arch: "aarch64".to_owned(),
            boot_id: "b".to_owned(),
        };
        let known = json!({ "os": "raspbian", "os_family": "debian", "arch": "aarch64", "package_arch": "arm64" });
        assert_eq!(Value::Object(read_system(&system)), known);
    }
}

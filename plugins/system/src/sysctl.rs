//! `sysctl`: settings of the kernel, now and after each boot.

use std::collections::BTreeMap;

use runbook_sdk::prelude::*;

use crate::settings::edit_lines;

/// Read after what packages bring.
const FILE: &str = "/etc/sysctl.d/90-runbook.conf";

/// Prints what the files set that a boot reads.
pub(crate) const FILES: &str = include_str!("../scripts/sysctl-files.sh");

/// Where these files are.
const READS: [&str; 6] = [
    "path:/etc/sysctl.d",
    "path:/run/sysctl.d",
    "path:/usr/local/lib/sysctl.d",
    "path:/usr/lib/sysctl.d",
    "path:/lib/sysctl.d",
    "path:/etc/sysctl.conf",
];

/// What stands under `with`.
#[derive(Input)]
pub(crate) struct Wanted {
    /// Names and values, such as `{ "net.ipv4.ip_forward" = 1 }`.
    settings: BTreeMap<String, Value>,
}

pub(crate) fn converge(wanted: Wanted) -> Result<()> {
    let machine = Machine::target("host")?;
    let mut settings = Vec::new();
    for (name, value) in wanted.settings {
        let is_name = name.chars().all(|c| c.is_ascii_alphanumeric() || "._-/*:".contains(c)) && !name.starts_with('-');
        let value = match value {
            Value::String(text) if !text.contains('\n') => text.trim().to_owned(),
            Value::Number(number) => number.to_string(),
            Value::Bool(flag) => u8::from(flag).to_string(),
            _ => invalid!("settings: {name} needs a number or a text"),
        };
        ensure!(is_name && !name.is_empty(), "settings: {name:?} isn't a name such as \"net.ipv4.ip_forward\"");
        let value = as_the_kernel_prints(&name, &value).unwrap_or(value);
        settings.push((name, value));
    }
    // Before the file: what the kernel doesn't have must not be written down for the next boot.
    let mut differing = Vec::new();
    for (name, value) in &settings {
        let look = machine.cmd(["sysctl", "-n", name]).privileged().reads([format!("sysctl:{name}")]);
        let old = match look.observe().if_known()? {
            Some(output) if !output.success() => {
                fail!("{} has no setting {name}: {}", machine.name(), output.stderr_text().trim())
            }
            Some(output) => Some(words(&output.text())),
            None => None,
        };
        if old.as_ref() != Some(&words(value)) {
            differing.push((name, value, old));
        }
    }
    let files = machine.cmd(["sh", "-c", FILES, "files"]).privileged().reads(READS).observe().if_known()?;
    let files = files.map(|output| output.ok().map(|output| output.text())).transpose()?.unwrap_or_default();
    for (name, value) in &settings {
        if let Some((path, other)) = overruled(&files, name, value) {
            warn!("{path} on {} sets {name} to {other} at each boot: change it there, too", machine.name());
        }
    }
    for (name, value, old) in differing {
        let set = |value: &str| machine.cmd(["sh", "-c", SET, "set", name, value]).privileged();
        let change = set(value).change(match &old {
            Some(old) => format!("set {name} from {old} to {value}"),
            None => format!("set {name} to {value}"),
        });
        let change = match &old {
            Some(old) => change.undo(set(old)).guarded_by(machine.cmd(["sysctl", "-n", name]).privileged()),
            None => change.undo_by_hand(format!("set {name} on {} to what it was", machine.name())),
        };
        let facet = [format!("sysctl:{name}")];
        let holds = machine.cmd(["sh", "-c", HOLDS, "holds", name, &words(value)]).privileged().reads(&facet);
        change.done_when(holds).alters(&facet).run()?;
    }
    // Last, so that a value which the kernel refuses isn't kept for the next boot. Of several lines, the last one counts.
    edit_lines(&machine, FILE, format!("keep the settings in {FILE}"), |mut lines| {
        for (name, value) in &settings {
            let line = format!("{name} = {value}");
            let is_it = |line: &String| line.split_once('=').is_some_and(|(key, _)| key.trim() == name);
            match lines.iter().rposition(is_it) {
                Some(place) => lines[place] = line,
                None => lines.push(line),
            }
        }
        lines
    })
}

/// Returns the form in which the kernel prints a hexadecimal number or a list of ports.
fn as_the_kernel_prints(name: &str, value: &str) -> Option<String> {
    if !name.ends_with("_reserved_ports") {
        return u64::from_str_radix(value.strip_prefix("0x")?, 16).ok().map(|number| number.to_string());
    }
    let range = |part: &str| {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        Some((first.trim().parse::<u32>().ok()?, last.trim().parse::<u32>().ok()?))
    };
    let mut ranges = value.split(',').map(range).collect::<Option<Vec<_>>>()?;
    ranges.sort_unstable();
    ranges.dedup_by(|next, earlier| {
        let touches = next.0 <= earlier.1.saturating_add(1);
        if touches {
            earlier.1 = earlier.1.max(next.1);
        }
        touches
    });
    let text = |(first, last): &(u32, u32)| if first == last { first.to_string() } else { format!("{first}-{last}") };
    Some(ranges.iter().map(text).collect::<Vec<_>>().join(","))
}

const SET: &str = include_str!("../scripts/sysctl-set.sh");

/// Whether a setting has a value.
pub(crate) const HOLDS: &str = include_str!("../scripts/sysctl-same.sh");

/// The file that is read after ours and gives a setting another value, and that value.
fn overruled<'a>(files: &'a str, name: &str, value: &str) -> Option<(&'a str, &'a str)> {
    // They're read in the order of their names, whatever folder they are in. This one, which isn't in any of them, comes last.
    let order = |path: &'a str| (path == "/etc/sysctl.conf", path.rsplit('/').next().unwrap_or_default());
    let settings = files.lines().filter_map(|line| {
        let (path, setting) = line.split_once(':')?;
        let (key, other) = setting.split_once('=')?;
        let is_it = parts(key.trim().trim_start_matches('-')) == parts(name);
        (is_it && order(path) > order(FILE)).then_some((path, other.trim()))
    });
    let last = settings.max_by_key(|(path, _)| order(path));
    last.filter(|(_, other)| words(other) != words(value))
}

/// `net.ipv4.conf.eth0/1.forwarding` is also written as `net/ipv4/conf/eth0.1/forwarding`.
fn parts(name: &str) -> Vec<String> {
    match name.chars().find(|c| "./".contains(*c)) {
        Some('/') => name.split('/').map(str::to_owned).collect(),
        _ => name.split('.').map(|part| part.replace('/', ".")).collect(),
    }
}

/// The kernel puts tabs between several numbers.
fn words(value: &str) -> String {
    value.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use runbook_sdk::fake::{self, World};

    use super::*;

    #[test]
    fn a_setting_that_the_kernel_does_not_have_is_not_kept_for_the_next_boot() {
        let node = fake::Machine::new("n1")
            .directory("/etc/sysctl.d")
            .answers(["sysctl", "-n", "vm.swappiness"], "60\n")
            .fails(["sysctl", "-n", "vm.swapiness"], 255, "sysctl: cannot stat /proc/sys/vm/swapiness");
        let run = World::new()
            .machine(node)
            .apply(converge, json!({ "settings": { "vm.swapiness": 10, "vm.swappiness": 10 } }));
        assert!(run.outputs.unwrap_err().message().starts_with("n1 has no setting vm.swapiness"));
        assert!(run.changes.is_empty(), "{:?}", run.changes);
    }

    #[test]
    fn a_file_that_has_the_last_word_is_named() {
        let node = fake::Machine::new("n1")
            .file(FILE, "vm.swappiness = 10\n")
            .answers(["sysctl", "-n", "vm.swappiness"], "10\n");
        let run = |files: &str| {
            let node = node.clone().answers(["sh", "-c", FILES, "files"], files);
            let run = World::new().machine(node).apply(converge, json!({ "settings": { "vm.swappiness": 10 } }));
            assert!(run.is_converged());
            run.messages
        };
        assert!(run("/etc/sysctl.d/90-runbook.conf:vm.swappiness = 10\n").is_empty());
        let messages = run("/etc/sysctl.d/99-sysctl.conf:vm.swappiness=60\n");
        assert_eq!(
            messages,
            ["/etc/sysctl.d/99-sysctl.conf on n1 sets vm.swappiness to 60 at each boot: change it there, too"]
        );
    }

    #[test]
    fn files_are_read_in_the_order_of_their_names() {
        let files = "/etc/sysctl.d/10-a.conf:net.ipv4.ip_forward = 0\n\
                     /etc/sysctl.d/95-b.conf:# net.ipv4.ip_forward = 0\n\
                     /usr/lib/sysctl.d/99-c.conf:-net/ipv4/ip_forward=0\n\
                     /etc/sysctl.d/95-b.conf:net.ipv4.ip_forward = 2\n\
                     /etc/sysctl.d/99-z.conf:kernel.printk = 3\t4 1 3\n";
        assert_eq!(overruled(files, "net.ipv4.ip_forward", "1"), Some(("/usr/lib/sysctl.d/99-c.conf", "0")));
        assert_eq!(overruled(files, "net.ipv4.ip_forward", "0"), None);
        assert_eq!(overruled(files, "kernel.printk", "3 4 1 3"), None);
        let files = format!("{files}/etc/sysctl.conf:net.ipv4.ip_forward=1\n");
        assert_eq!(overruled(&files, "net.ipv4.ip_forward", "1"), None);
        assert_eq!(parts("net.ipv4.conf.eth0/1.forwarding"), parts("net/ipv4/conf/eth0.1/forwarding"));
    }
}

//! `firewall`: who gets in, by ufw, firewalld or nftables. The machine itself undoes a change that cuts us off.

use std::net::{IpAddr, Ipv4Addr};

use runbook_sdk::prelude::*;
use runbook_sdk::{Cmd, State};

use crate::firewall_order::{Scope, numbered, place};
use crate::firewalld::{self, Entry};
use crate::undo;

/// The file with the rules of ufw for IPv4.
const RULES: &str = "/etc/ufw/user.rules";

/// What stands under `with`.
#[derive(Input)]
#[input(any_of("allow", "limit", "deny", "enabled", "ruleset", "incoming", "outgoing"))]
pub(crate) struct Wanted {
    /// What to let in: "22/tcp", "6000:6010/udp", "10250/tcp from 192.168.1.0/24", "from 192.168.1.0/24". Without a protocol, both TCP and UDP.
    /// For ufw, and for firewalld's default zone. Only with ufw: "on tailscale0" and "22/tcp on tailscale0", for one network interface.
    allow: Option<Vec<String>>,
    /// ufw: lets these in, but at most six times within 30 seconds from the same address, such as ["22/tcp"].
    limit: Option<Vec<String>>,
    /// ufw: drops these connections. An exception comes before its rule, such as a `deny` for one address before an `allow` for all.
    deny: Option<Vec<String>>,
    /// Whether these rules should exist.
    #[input(default = "present")]
    state: State,
    /// ufw: what happens to incoming connections that no rule covers.
    incoming: Option<Policy>,
    /// ufw: what happens to outgoing connections that no rule covers.
    outgoing: Option<Policy>,
    /// Whether ufw or firewalld is on, also after a boot. Allow "22/tcp" in the same step or before.
    enabled: Option<bool>,
    /// All nftables rules. They're written to the file that the system loads at boot, such as /etc/nftables.conf.
    ruleset: Option<String>,
    /// How long a new login may take, after a change that could lock you out. The step's `timeout` must be at least 90 seconds longer.
    #[input(default = "2m")]
    window: Period,
}

/// What becomes of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Input)]
enum Policy {
    /// They're let through.
    Allow,
    /// They're dropped.
    Deny,
    /// They're refused.
    Reject,
}

impl Policy {
    /// As ufw takes it, and as it notes it.
    fn words(self) -> (&'static str, &'static str) {
        match self {
            Self::Allow => ("allow", "ACCEPT"),
            Self::Deny => ("deny", "DROP"),
            Self::Reject => ("reject", "REJECT"),
        }
    }

    fn noted(word: &str) -> Option<Self> {
        [Self::Allow, Self::Deny, Self::Reject].into_iter().find(|policy| policy.words().1 == word)
    }
}

/// What becomes of somebody's connections.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Rule {
    /// "allow", "limit" or "deny".
    verb: &'static str,
    /// "any" where all of them are meant.
    ports: String,
    /// The same.
    protocol: String,
    from: Option<String>,
    /// The only interface that it's about.
    on: Option<String>,
}

pub(crate) fn converge(wanted: Wanted) -> Result<()> {
    let machine = Machine::target("host")?;
    if let Some(ruleset) = &wanted.ruleset {
        let lists = [&wanted.allow, &wanted.limit, &wanted.deny];
        let policies = [wanted.incoming, wanted.outgoing];
        if lists.iter().any(|it| it.is_some()) || policies.iter().any(|it| it.is_some()) || wanted.enabled.is_some() {
            invalid!("`ruleset` has all rules: leave out the other inputs");
        }
        return nftables(&machine, ruleset, wanted.window);
    }
    let files = machine.files();
    let is_there = |path: &str| files.exists(path).if_known().map(|found| found != Some(false));
    let mut rules = Vec::new();
    for (verb, texts) in [("allow", &wanted.allow), ("limit", &wanted.limit), ("deny", &wanted.deny)] {
        for text in texts.iter().flatten() {
            rules.extend(Rule::read(verb, text)?);
        }
    }
    if is_there("/usr/sbin/ufw")? {
        ufw(&machine, &rules, &wanted)
    } else if is_there("/usr/bin/firewall-cmd")? {
        with_firewalld(&machine, &rules, &wanted)
    } else {
        fail!(
            "{} has neither ufw nor firewalld: install one of them first, or give `ruleset` for nftables",
            machine.name()
        )
    }
}

impl Rule {
    /// One for each protocol.
    fn read(verb: &'static str, text: &str) -> Result<Vec<Self>> {
        let padded = format!(" {}", text.trim());
        let (rest, on) = match padded.split_once(" on ") {
            Some((rest, on)) => (rest, Some(on.trim())),
            None => (padded.as_str(), None),
        };
        let (what, from) = match rest.split_once(" from ") {
            Some((what, from)) => (what.trim(), Some(network(from.trim()))),
            None => (rest.trim(), None),
        };
        let (ports, protocols) = match what.split_once('/') {
            None if what.is_empty() => ("any", vec!["any"]),
            Some((ports, protocol)) => (ports, vec![protocol]),
            None => (what, vec!["tcp", "udp"]),
        };
        let is_port = |port: &str| port.parse::<u16>().is_ok_and(|port| port > 0);
        let is_range = ports.split(':').all(is_port) && ports.split(':').count() <= 2;
        let is_interface = |name: &str| {
            name.starts_with(|c: char| c.is_ascii_alphanumeric())
                && name.chars().all(|c| c.is_ascii_alphanumeric() || "_.-".contains(c))
        };
        let good = ((what.is_empty() && (from.is_some() || on.is_some()))
            || (is_range && protocols.iter().all(|it| ["tcp", "udp"].contains(it))))
            && from.as_ref().is_none_or(Option::is_some)
            && on.is_none_or(is_interface);
        let from = from.flatten();
        ensure!(good, "{verb}: {text:?} must be like \"22/tcp\" or \"10250/tcp from 192.168.1.0/24\"");
        let rule = |protocol: &str| {
            let (ports, protocol) = (ports.to_owned(), protocol.to_owned());
            Self { verb, ports, protocol, from: from.clone(), on: on.map(str::to_owned) }
        };
        Ok(protocols.into_iter().map(rule).collect())
    }

    /// For people.
    fn said(&self) -> String {
        let from = self.from.as_ref().map(|from| format!(" from {from}")).unwrap_or_default();
        let on = self.on.as_ref().map(|on| format!(" on {on}")).unwrap_or_default();
        match self.ports.as_str() {
            "any" => format!("{} all{from}{on}", self.verb),
            ports => format!("{} {ports}/{}{from}{on}", self.verb, self.protocol),
        }
    }

    /// As ufw takes it behind the verb.
    fn words(&self) -> Vec<&str> {
        let from = self.from.as_deref().unwrap_or("any");
        let mut words: Vec<&str> = self.on.iter().flat_map(|on| ["in", "on", on.as_str()]).collect();
        match self.ports.as_str() {
            "any" => words.extend(["from", from]),
            ports => words.extend(["proto", self.protocol.as_str(), "from", from, "to", "any", "port", ports]),
        }
        words
    }

    /// As ufw notes it behind the verb, and in which of its files.
    fn tuple(&self) -> (String, &'static str) {
        let from = self.from.as_deref().unwrap_or("0.0.0.0/0");
        let is_new = from.contains(':');
        let (any, file) = if is_new { ("::/0", "/etc/ufw/user6.rules") } else { ("0.0.0.0/0", RULES) };
        let way = self.on.as_ref().map_or_else(|| "in".to_owned(), |on| format!("in_{on}"));
        (format!("{} {} {any} any {from} {way}", self.protocol, self.ports), file)
    }
}

/// An address or a network as ufw notes it: without what is only one host's.
fn network(text: &str) -> Option<String> {
    let (address, length) = match text.split_once('/') {
        Some((address, length)) => (address, Some(length.parse::<u32>().ok()?)),
        None => (text, None),
    };
    Some(match (address.parse::<IpAddr>().ok()?, length) {
        (IpAddr::V4(ip), Some(length)) if length < 32 => {
            let mask = u32::MAX.checked_shl(32 - length).unwrap_or_default();
            format!("{}/{length}", Ipv4Addr::from(u32::from(ip) & mask))
        }
        (IpAddr::V6(ip), Some(length)) if length < 128 => format!("{ip}/{length}"),
        (IpAddr::V4(_), Some(33..)) | (IpAddr::V6(_), Some(129..)) => return None,
        (ip, _) => ip.to_string(),
    })
}

/// The verb of a rule that ufw has noted about the same connections.
fn noted(line: &str, tuple: &str) -> Option<String> {
    let (verb, rest) = line.strip_prefix("### tuple ### ")?.split_once(' ')?;
    // A comment may follow, or the name of the only interface that it's about.
    let more = rest.strip_prefix(tuple)?;
    // `allow_log` also logs them. `route:allow` is about what passes through.
    let verb = verb.split('_').next()?;
    ((more.is_empty() || more.starts_with(' ')) && !verb.starts_with("route:")).then(|| verb.to_owned())
}

/// A change after which nobody may get in any more.
pub(crate) fn risky(change: runbook_sdk::Change<'_>, revert: Cmd<'_>, window: Period) -> Result<()> {
    // The machine runs `revert` by itself unless we come back.
    let none: [&str; 0] = [];
    change.confirmed(revert, window, none).alters(["firewall", "path:/etc/ufw", "path:/etc/default/ufw"]).run()?;
    Ok(())
}

fn ufw(machine: &Machine, rules: &[Rule], wanted: &Wanted) -> Result<()> {
    let ufw = |words: &[&str]| machine.cmd(["ufw"]).args(words.iter().copied()).privileged();
    // Its own looks leave a lock behind: what it notes is read.
    let files = machine.files();
    let read =
        |path: &str| -> Result<String> { Ok(files.read_text_if_found(path).if_known()?.flatten().unwrap_or_default()) };
    for rule in rules {
        let words = rule.words();
        let add = |verb: &str| ufw(&[&[verb], words.as_slice()].concat());
        let delete = || ufw(&[&["delete", rule.verb], words.as_slice()].concat());
        let (tuple, file) = rule.tuple();
        let (text, line) = (read(file)?, format!("### tuple ### {} {tuple}", rule.verb));
        let is_noted = || machine.cmd(["grep", "-qxF", "--", &line, file]).privileged().reads(["path:/etc/ufw"]);
        // ufw has one rule about the same connections: another verb takes its place.
        let all = numbered(&text);
        let mut old = all.iter().find_map(|(number, line)| Some((*number, noted(line, &tuple)?)));
        // The rules for IPv6 are numbered after those for IPv4.
        let earlier = if file == RULES { 0 } else { numbered(&read(RULES)?).last().map_or(0, |(number, _)| *number) };
        let insert = |number: usize, verb: &str| {
            ufw(&[&["insert", &(earlier + number).to_string(), verb], words.as_slice()].concat())
        };
        let put_back = |number: usize, verb: &str| match all.last() {
            Some((last, _)) if number < *last => insert(number, verb),
            _ => add(verb),
        };
        if wanted.state == State::Absent {
            if let Some((number, _)) = old.filter(|(_, verb)| verb == rule.verb) {
                let change = delete().change(format!("{} no more", rule.said())).checked_by(is_noted());
                risky(change, put_back(number, rule.verb), wanted.window)?;
            }
            continue;
        }

        let first = Scope::parse(&line).and_then(|scope| place(&scope, &text));
        let first = first.filter(|first| old.as_ref().is_none_or(|(number, _)| number > first));
        if let Some((number, verb)) = old.take_if(|_| first.is_some()) {
            // ufw can't move a rule.
            let remove = ufw(&[&["delete", verb.as_str()], words.as_slice()].concat());
            let change = remove.change(format!("remove rule {}, which an earlier one hides", earlier + number));
            risky(change.checked_by(is_noted()), put_back(number, &verb), wanted.window)?;
        }
        let old = old.map(|(_, verb)| verb);
        if old.as_deref() == Some(rule.verb) {
            continue;
        }
        let change = match first {
            Some(number) => insert(number, rule.verb).change(format!("{}, as rule {}", rule.said(), earlier + number)),
            None => add(rule.verb).change(rule.said()),
        };
        let change = change.checked_by(is_noted());
        if old.is_some() || rule.verb == "deny" {
            risky(change, old.map_or_else(delete, |old| add(&old)), wanted.window)?;
        } else {
            change
                .done_when(is_noted())
                .undo(delete())
                .alters(["firewall", "path:/etc/ufw", "path:/run/ufw.lock"])
                .run()?;
        }
    }
    let defaults = files.read_text_if_found("/etc/default/ufw").if_known()?.flatten().unwrap_or_default();
    for (direction, key, policy) in
        [("incoming", "DEFAULT_INPUT_POLICY", wanted.incoming), ("outgoing", "DEFAULT_OUTPUT_POLICY", wanted.outgoing)]
    {
        let noted = defaults.lines().find_map(|line| line.trim().strip_prefix(key)?.strip_prefix('='));
        let old = noted.and_then(|value| Policy::noted(value.trim_matches('"')));
        let Some(policy) = policy.filter(|policy| Some(*policy) != old) else { continue };
        let set = |policy: Policy| ufw(&["default", policy.words().0, direction]);
        let usual = if direction == "incoming" { Policy::Deny } else { Policy::Allow };
        let change = set(policy).change(format!("{} {direction} connections that no rule is about", policy.words().0));
        risky(change.guarded_by(undo::state(machine, "ufw-policy", key)), set(old.unwrap_or(usual)), wanted.window)?;
    }
    let Some(enabled) = wanted.enabled else { return Ok(()) };
    let status = files.read_text_if_found("/etc/ufw/ufw.conf").if_known()?.flatten();
    let is_on = status.map(|text| text.lines().any(|line| line.trim().eq_ignore_ascii_case("enabled=yes")));
    let (on, off) = (ufw(&["--force", "enable"]), ufw(&["disable"]));
    let state = undo::state(machine, "ufw-on", "");
    match (is_on.unwrap_or(!enabled), enabled) {
        (false, true) => risky(on.change("turn ufw on").checked_by(state), off, wanted.window),
        (true, false) => {
            off.change("turn ufw off").undo(on).checked_by(state).alters(["firewall", "path:/etc/ufw"]).run()?;
            Ok(())
        }
        (true, true) => {
            let loaded = || undo::state(machine, "ufw-loaded", "").reads(["firewall"]);
            if loaded().observe().if_known()?.is_some_and(|output| !output.success()) {
                risky(
                    on.change("load the rules of ufw, which the kernel lacks").checked_by(loaded()),
                    off,
                    wanted.window,
                )?;
            }
            Ok(())
        }
        _ => Ok(()),
    }
}

fn with_firewalld(machine: &Machine, rules: &[Rule], wanted: &Wanted) -> Result<()> {
    if wanted.incoming.is_some() || wanted.outgoing.is_some() {
        invalid!("`incoming` and `outgoing` are for ufw: firewalld only lets in what a rule allows");
    }
    if wanted.limit.is_some() || wanted.deny.is_some() {
        invalid!("`limit` and `deny` are for ufw: with firewalld, use `rules` of system/firewall-zone");
    }
    if let Some(rule) = rules.iter().find(|rule| rule.on.is_some()) {
        invalid!("{}: with firewalld, use `interfaces` of system/firewall-zone", rule.said());
    }
    if let Some(enabled) = wanted.enabled {
        let (on, off) = (["enable", "--now", "firewalld"], ["disable", "--now", "firewalld"]);
        let systemctl = |words: [&str; 3]| machine.cmd(["systemctl"]).args(words).privileged();
        let look = machine.cmd(["systemctl", "is-active", "--quiet", "firewalld"]).reads(["service:firewalld"]);
        let is_on = look.clone().observe().if_known()?.map_or(!enabled, |output| output.success());
        match (is_on, enabled) {
            (false, true) => {
                risky(systemctl(on).change("turn firewalld on").checked_by(look), systemctl(off), wanted.window)?
            }
            (true, false) => {
                let change = systemctl(off).change("turn firewalld off").undo(systemctl(on)).checked_by(look);
                change.alters(["firewall", "service:firewalld"]).run()?;
            }
            _ => {}
        }
    }
    for rule in rules {
        let ports = rule.ports.replace(':', "-");
        let (kind, value) = match &rule.from {
            None => ("port", format!("{ports}/{}", rule.protocol)),
            Some(from) => {
                let family = if from.contains(':') { "ipv6" } else { "ipv4" };
                let port = match rule.ports.as_str() {
                    "any" => String::new(),
                    _ => format!("port port=\"{ports}\" protocol=\"{}\" ", rule.protocol),
                };
                let text = format!("rule family=\"{family}\" source address=\"{from}\" {port}accept");
                ("rich-rule", text)
            }
        };
        let more = if wanted.state == State::Absent { " no more" } else { "" };
        let entry = Entry { zone: None, item: format!("{kind}={value}"), summary: format!("{}{more}", rule.said()) };
        firewalld::set(machine, &entry, wanted.state, wanted.window)?;
    }
    Ok(())
}

/// Takes the rules of the environment, and keeps those that were there.
const COMMIT: &str = include_str!("../scripts/firewall-load.sh");

const SAME: &str = include_str!("../scripts/firewall-same.sh");
const REVERT: &str = include_str!("../scripts/firewall-undo.sh");

/// Where a service loads the rules from at boot: Fedora and its relatives, Alpine, the others.
const FILES: [&str; 3] = ["/etc/sysconfig/nftables.conf", "/etc/nftables.nft", "/etc/nftables.conf"];

/// Tells the runlevels of OpenRC that have a service.
pub(crate) const RUNLEVELS: &str = include_str!("../../core/scripts/runlevels.sh");

fn nftables(machine: &Machine, ruleset: &str, window: Period) -> Result<()> {
    let rules = ruleset.trim_end();
    ensure!(
        rules.lines().any(|line| line.trim() == "flush ruleset"),
        "ruleset: begin it with `flush ruleset`. Otherwise, the earlier rules would stay"
    );
    let files = machine.files();
    let [fedora, alpine, mut path] = FILES;
    for other in [fedora, alpine] {
        // Their packages bring it.
        if files.exists(other).if_known()? == Some(true) {
            path = other;
        }
    }
    let old = files.read_text_if_found(path).if_known()?.flatten();
    if old.as_deref().map(str::trim_end) != Some(rules) || !are_loaded(machine, rules)? {
        let script = |text: &str, what: &str| {
            machine.cmd(["sh", "-e", "-c", text, what, path]).env("RUNBOOK_RULES", rules).privileged()
        };
        let change = script(COMMIT, "load")
            .change("take the rules of nftables")
            .guarded_by(undo::state(machine, "nftables", path));
        let change = change.confirmed(script(REVERT, "undo"), window, [] as [&str; 0]);
        change.alters(["firewall".to_owned(), format!("path:{path}")]).run()?;
    }
    // The packages leave it to you whether they're loaded at boot.
    let reads = ["service:nftables"];
    let with_systemd = || machine.cmd(["systemctl", "is-enabled", "--quiet", "nftables"]).reads(reads);
    let with_openrc = || machine.cmd(["sh", "-c", RUNLEVELS, "runlevels", "nftables"]).reads(reads);
    let has_systemd = with_systemd().observe().if_known()?.is_none_or(|output| output.code() != Some(127));
    let (look, on, off) = if has_systemd {
        let systemctl = |verb: &str| machine.cmd(["systemctl", verb, "nftables"]);
        (with_systemd(), systemctl("enable"), systemctl("disable"))
    } else if with_openrc().observe().if_known()?.is_some_and(|output| output.code() == Some(2)) {
        // It has another way.
        return Ok(());
    } else {
        // Before the network.
        let update = |verb: &str| machine.cmd(["rc-update", verb, "nftables", "boot"]);
        (with_openrc(), update("add"), update("delete"))
    };
    let change = on.privileged().change("load the rules of nftables at each boot").done_when(look.clone());
    change.undo(off.privileged()).checked_by(look).alters(reads).run()?;
    Ok(())
}

/// True if the kernel has these rules. It forgets them at a boot, and others can change them.
fn are_loaded(machine: &Machine, rules: &str) -> Result<bool> {
    for line in rules.lines() {
        let words: Vec<&str> = line.split(|c: char| c.is_whitespace() || c == '{').filter(|w| !w.is_empty()).collect();
        let (family, name) = match words.as_slice() {
            // A name that is defined above.
            _ if line.contains('$') => continue,
            ["table", name] => ("ip", *name),
            ["table", family, name] => (*family, *name),
            _ => continue,
        };
        let look = machine.cmd(["nft", "list", "table", family, name]).privileged().reads(["firewall"]);
        if look.observe().if_known()?.is_some_and(|output| !output.success()) {
            return Ok(false);
        }
    }
    let same = machine.cmd(["sh", "-c", SAME, "nft-same"]).env("RUNBOOK_RULES", rules).privileged().reads(["firewall"]);
    Ok(same.observe().if_known()?.is_none_or(|output| output.success()))
}

#[cfg(test)]
mod tests {
    use runbook_sdk::fake::{self, World};

    use super::*;

    #[test]
    fn a_rule_for_one_interface_is_another_one() {
        let tuple = "tcp 22 0.0.0.0/0 any 0.0.0.0/0 in";
        for (line, verb) in [
            ("allow tcp 22 0.0.0.0/0 any 0.0.0.0/0 in", Some("allow")),
            ("limit_log tcp 22 0.0.0.0/0 any 0.0.0.0/0 in comment=737368", Some("limit")),
            ("allow tcp 22 0.0.0.0/0 any 0.0.0.0/0 in_wg0", None),
            ("route:allow tcp 22 0.0.0.0/0 any 0.0.0.0/0 in", None),
        ] {
            assert_eq!(noted(&format!("### tuple ### {line}"), tuple).as_deref(), verb, "{line}");
        }
    }

    #[test]
    fn rules_that_a_boot_has_lost_are_loaded_again() {
        const RULES: &str = "flush ruleset\ntable inet filter {\n\tchain input { }\n}\n";
        let table = ["nft", "list", "table", "inet", "filter"];
        let is_enabled = ["systemctl", "is-enabled", "--quiet", "nftables"];
        let node = fake::Machine::new("n1")
            .answers(["sh", "-c", SAME, "nft-same"], "")
            .absent(FILES[0])
            .absent(FILES[1])
            .file("/etc/nftables.conf", RULES)
            .fails(table, 1, "Error: No such file or directory")
            .fails(is_enabled, 1, "")
            .changes(["sh", "-e", "-c", COMMIT, "load", "/etc/nftables.conf"], move |n1| {
                n1.answers(table, "table inet filter {\n}\n")
            })
            .changes(["systemctl", "enable", "nftables"], move |n1| n1.answers(is_enabled, ""));
        let mut world = World::new().machine(node);
        let expected = ["take the rules of nftables", "load the rules of nftables at each boot"];
        assert_eq!(world.converges(converge, json!({ "ruleset": RULES })).summaries(), expected);
    }

    #[test]
    fn the_rules_are_where_alpine_loads_them_from() {
        const RULES: &str = "flush ruleset\n";
        let runlevels = ["sh", "-c", RUNLEVELS, "runlevels", "nftables"];
        let node = fake::Machine::new("alpine")
            .answers(["sh", "-c", SAME, "nft-same"], "")
            .absent(FILES[0])
            .file("/etc/nftables.nft", "flush ruleset\ntable inet filter { }\n")
            .fails(["systemctl", "**"], 127, "")
            .fails(runlevels, 1, "")
            .changes(["sh", "-e", "-c", COMMIT, "load", "/etc/nftables.nft"], |alpine| {
                alpine.file("/etc/nftables.nft", RULES)
            })
            .changes(["rc-update", "add", "nftables", "boot"], move |alpine| alpine.answers(runlevels, "boot\n"));
        let run = World::new().machine(node).converges(converge, json!({ "ruleset": RULES }));
        assert_eq!(run.summaries(), ["take the rules of nftables", "load the rules of nftables at each boot"]);
    }

    #[test]
    fn rules_are_read() {
        let read =
            |text: &str| Rule::read("allow", text).map(|rules| rules.iter().map(|it| it.tuple().0).collect::<Vec<_>>());
        assert_eq!(read("22/tcp"), Ok(vec!["tcp 22 0.0.0.0/0 any 0.0.0.0/0 in".to_owned()]));
        assert_eq!(read("53").map(|rules| rules.len()), Ok(2));
        assert_eq!(read("10250/tcp from 192.0.2.0/24"), Ok(vec!["tcp 10250 0.0.0.0/0 any 192.0.2.0/24 in".to_owned()]));
        assert_eq!(read("22 from 192.0.2.9/24"), read("22 from 192.0.2.0/24"));
        assert_eq!(read("from 192.0.2.9/32"), Ok(vec!["any any 0.0.0.0/0 any 192.0.2.9 in".to_owned()]));
        assert_eq!(read("from FD00::1/64"), Ok(vec!["any any ::/0 any fd00::1/64 in".to_owned()]));
        assert_eq!(read("from 10.42.0.0/16"), Ok(vec!["any any 0.0.0.0/0 any 10.42.0.0/16 in".to_owned()]));
        assert_eq!(read("on tailscale0"), Ok(vec!["any any 0.0.0.0/0 any 0.0.0.0/0 in_tailscale0".to_owned()]));
        assert_eq!(
            read("22/tcp from 192.0.2.0/24 on wg0"),
            Ok(vec!["tcp 22 0.0.0.0/0 any 192.0.2.0/24 in_wg0".to_owned()])
        );
        let rules = Rule::read("allow", "22/tcp on wg0").unwrap();
        assert_eq!(rules[0].words().join(" "), "in on wg0 proto tcp from any to any port 22");
        assert_eq!(rules[0].said(), "allow 22/tcp on wg0");
        for wrong in
            ["ssh", "", "from", "0", "22/sctp", "22/tcp from nas", "22/tcp from 192.0.2.0/33", "1:2:3", "on", "on -x"]
        {
            assert!(read(wrong).is_err(), "{wrong}");
        }
    }
}

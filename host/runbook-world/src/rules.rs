//! Programs that an author describes as rules, with the output and the effects of a command.

use std::collections::BTreeMap;

use runbook_model::bytes::Bytes;
use runbook_model::call::Output;
use runbook_model::delta::sha256;
use serde::Deserialize;

use crate::machine::{Invocation, Machine, Program, output};
use crate::tree::Node;

/// A simulated program, or one case of it. The first rule that matches a command runs it.
///
/// All strings can contain these placeholders:
///
/// - `{name}` is the text that the pattern captured.
/// - `{stdin}` is the standard input, `{env:X}` an environment variable, and `{file:X}` a file that came with the
///   command.
/// - `@{name}` is a value of the machine. `@{name|else}` gives a default.
/// - `@{/path}` is the content of a file. `@{/path|each:> }` puts a prefix before each line, and `@{/path|with:ann}`
///   keeps the lines that contain a string.
/// - `@{/path|digest}` is a checksum of a file, or of a directory with its content.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Rule {
    /// The pattern for the program and its arguments. `{name}` captures part of a word, and `{name...}` all remaining
    /// words.
    #[serde(default)]
    pub argv: Vec<String>,
    /// Instead of `argv`: an HTTP request from the machine, such as "GET http://{host}/v2/".
    pub http: Option<String>,
    /// Instead of `argv`: a TCP connection from the machine, such as "192.0.2.1:80".
    pub tcp: Option<String>,
    /// Instead of `argv`: a DNS query, such as "A registry.home".
    pub dns: Option<String>,
    /// Conditions on the machine's values. Each is a string, a list of alternatives, true (the value exists) or false
    /// (it doesn't). A name that starts with `/` is a file, and `/path|with:ann` is its lines that contain a string.
    #[serde(default)]
    pub when: BTreeMap<String, Wanted>,
    /// The values to set. An empty string removes the value.
    #[serde(default)]
    pub set: BTreeMap<String, String>,
    /// The files to write.
    #[serde(default)]
    pub write: BTreeMap<String, String>,
    /// The text to append to files.
    #[serde(default)]
    pub append: BTreeMap<String, String>,
    /// The directories to copy, from the key to the value.
    #[serde(default)]
    pub copy: BTreeMap<String, String>,
    /// The paths to remove.
    #[serde(default)]
    pub remove: Vec<String>,
    /// The exit code. For HTTP it is the status, and the default is 200.
    pub exit: Option<i32>,
    /// The standard output, the body of an HTTP response, or the lines of a DNS answer.
    #[serde(default)]
    pub stdout: String,
    /// The standard error.
    #[serde(default)]
    pub stderr: String,
}

/// A condition on a value.
#[derive(Debug, Clone, Deserialize)]
#[serde(untagged)]
pub enum Wanted {
    /// The value must exist (true), or must not exist (false).
    There(bool),
    /// The value must be this string.
    Text(String),
    /// The value must be one of these strings.
    Any(Vec<String>),
}

impl Rule {
    fn pattern(&self) -> Vec<String> {
        let pseudo = |name: &str, text: &str| std::iter::once(name).chain(text.split(' ')).map(str::to_owned).collect();
        match (&self.http, &self.tcp, &self.dns) {
            (Some(http), ..) => pseudo("(http)", http),
            (_, Some(tcp), _) => pseudo("(tcp)", tcp),
            (.., Some(dns)) => pseudo("(dns)", dns),
            (None, None, None) => self.argv.clone(),
        }
    }

    fn applies(&self, machine: &Machine, captures: &BTreeMap<String, String>) -> bool {
        self.when.iter().all(|(name, wanted)| {
            let name = expand(name, captures, machine);
            let is = match name.starts_with('/') {
                true => match name.split_once('|') {
                    Some((path, how)) => Some(expand_path(machine, path, how)).filter(|text| !text.is_empty()),
                    None => machine.tree.has(&name).then(|| machine.tree.text(&name)),
                },
                false => machine.values.get(&name).cloned(),
            };
            let same = |text: &String| is.as_ref() == Some(&expand(text, captures, machine));
            match wanted {
                Wanted::There(there) => is.is_some() == *there,
                Wanted::Text(text) => same(text),
                Wanted::Any(texts) => texts.iter().any(same),
            }
        })
    }

    /// Applies the first `most` effects of the rule, in order.
    fn effects(&self, machine: &mut Machine, captures: &BTreeMap<String, String>, most: usize) {
        let mut left = most;
        for (name, value) in self.set.iter().take(left) {
            let (name, value) = (expand(name, captures, machine), expand(value, captures, machine));
            match value.is_empty() {
                true => drop(machine.values.remove(&name)),
                false => drop(machine.values.insert(name, value)),
            }
        }

        left = left.saturating_sub(self.set.len());
        for (path, text) in self.write.iter().take(left) {
            let (path, text) = (expand(path, captures, machine), expand(text, captures, machine));
            machine.tree.put(&path, Node::file(text, 0o644));
        }

        left = left.saturating_sub(self.write.len());
        for (path, text) in self.append.iter().take(left) {
            let (path, text) = (expand(path, captures, machine), expand(text, captures, machine));
            let text = machine.tree.text(&path) + &text;
            machine.tree.put(&path, Node::file(text, 0o644));
        }

        left = left.saturating_sub(self.append.len());
        for (from, to) in self.copy.iter().take(left) {
            let (from, to) = (expand(from, captures, machine), expand(to, captures, machine));
            for (path, node) in machine.tree.below(&from).iter() {
                machine.tree.put(&format!("{to}{path}"), node.clone());
            }
        }

        left = left.saturating_sub(self.copy.len());
        for path in self.remove.iter().take(left) {
            let path = expand(path, captures, machine);
            machine.tree.remove(&path);
        }
    }
}

impl Program for Rule {
    fn run(&self, machine: &mut Machine, call: &Invocation, killed: bool) -> Option<Output> {
        let mut captures = match_argv(&self.pattern(), &call.argv)?;
        captures.insert("stdin".to_owned(), String::from_utf8_lossy(&call.stdin).into_owned());
        captures.extend(call.env.iter().map(|(name, value)| (format!("env:{name}"), value.clone())));
        captures.extend(call.files.iter().map(|(name, text)| (format!("file:{name}"), text.clone())));
        if !self.applies(machine, &captures) {
            return None;
        }
        // A killed command has only its first effect.
        self.effects(machine, &captures, if killed { 1 } else { usize::MAX });
        let code = self.exit.unwrap_or(if self.http.is_some() { 200 } else { 0 });
        let stderr = Bytes::from(expand(&self.stderr, &captures, machine).as_str());
        Some(Output { stderr, ..output(code, expand(&self.stdout, &captures, machine)) })
    }
}

/// Matches a command against a pattern. Returns the captures, or `None` if it doesn't match.
fn match_argv(pattern: &[String], argv: &[String]) -> Option<BTreeMap<String, String>> {
    let mut captures = BTreeMap::new();
    let mut words = argv.iter();
    for part in pattern {
        if let Some(name) = part.strip_circumfix('{', "...}") {
            let rest: Vec<&str> = words.by_ref().map(String::as_str).collect();
            captures.insert(name.to_owned(), rest.join(" "));
        } else {
            match_word(part, words.next()?, &mut captures)?;
        }
    }
    words.next().is_none().then_some(captures)
}

/// Matches one word against a pattern with placeholders. Each placeholder captures as little as possible.
fn match_word(pattern: &str, word: &str, captures: &mut BTreeMap<String, String>) -> Option<()> {
    let named = pattern
        .split_once('{')
        .and_then(|(before, rest)| rest.split_once('}').map(|(name, rest)| (before, name, rest)));
    let Some((before, name, rest)) = named.filter(|(_, name, _)| is_name(name)) else {
        return (pattern == word).then_some(());
    };
    let word = word.strip_prefix(before)?;
    // A word can be a whole script. To stay fast, only try the ends at which the pattern's next literal text follows.
    let follows = rest.split('{').next().unwrap_or_default();
    let can_end = |end: &usize| word.is_char_boundary(*end) && word[*end..].starts_with(follows);
    let first = if rest.is_empty() { word.len() } else { 0 };
    for end in (first..=word.len()).filter(can_end) {
        let mut more = captures.clone();
        if more.insert(name.to_owned(), word[..end].to_owned()).is_none_or(|old| old == word[..end])
            && match_word(rest, &word[end..], &mut more).is_some()
        {
            *captures = more;
            return Some(());
        }
    }
    None
}

fn is_name(name: &str) -> bool {
    !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
}

/// Replaces the placeholders in a string with captures and with the machine's values. Inserted text isn't expanded
/// again.
fn expand(text: &str, captures: &BTreeMap<String, String>, machine: &Machine) -> String {
    let mut out = String::new();
    let mut rest = text;
    while let Some(start) = rest.find('{') {
        let remembered = rest[..start].ends_with('@');
        let Some(length) = closing(&rest[start..]) else { break };
        let inner = &rest[start + 1..start + length];
        let value = if remembered {
            let inner = expand(inner, captures, machine);
            let (name, default) = inner.split_once('|').unwrap_or((&inner, ""));
            match name.starts_with('/') {
                true => Some(expand_path(machine, name, default)),
                false => Some(machine.values.get(name).cloned().unwrap_or_else(|| default.to_owned())),
            }
        } else {
            captures.get(inner).cloned()
        };

        match value {
            Some(value) => {
                out.push_str(&rest[..start - usize::from(remembered)]);
                out.push_str(&value);
                rest = &rest[start + length + 1..];
            }
            // This brace isn't a placeholder, so keep it.
            None => {
                out.push_str(&rest[..=start]);
                rest = &rest[start + 1..];
            }
        }
    }
    out + rest
}

/// Expands `@{/path|how}`.
fn expand_path(machine: &Machine, path: &str, how: &str) -> String {
    let text = machine.tree.text(path);
    let lines = text.split_inclusive('\n');
    match how.split_once(':') {
        Some(("each", prefix)) => lines.map(|line| format!("{prefix}{line}")).collect(),
        Some(("with", part)) => lines.filter(|line| line.contains(part)).collect(),
        None if how == "digest" => {
            sha256(format!("{:?} {:?}", machine.tree.get(path), machine.tree.below(path)).as_bytes())
        }
        _ => text,
    }
}

/// Returns the position of the brace that closes the one at the start of the string.
fn closing(text: &str) -> Option<usize> {
    let mut depth = 0_usize;
    for (at, c) in text.char_indices() {
        match c {
            '{' => depth += 1,
            '}' if depth == 1 => return Some(at),
            '}' => depth -= 1,
            _ => {}
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rule(toml: &str) -> Rule {
        toml::from_str(toml).expect("a rule")
    }

    fn run(rule: &Rule, machine: &mut Machine, argv: &[&str]) -> Option<String> {
        let call = Invocation { argv: argv.iter().map(|&word| word.to_owned()).collect(), ..Invocation::default() };
        rule.run(machine, &call, false).map(|output| output.stdout.lossy().into_owned())
    }

    #[test]
    fn a_service_remembers_that_it_was_started() {
        let start = rule("argv = ['systemctl', 'start', '{unit}']\nset = { 'service {unit}' = 'active' }");
        let show = rule(
            "argv = ['systemctl', 'show', '--property={p}', '{unit}']\nstdout = \"{p}=@{service {unit}|inactive} {x}\"",
        );
        let mut machine = Machine::default();
        let ask = ["systemctl", "show", "--property=ActiveState", "web"];
        assert_eq!(run(&show, &mut machine, &ask).as_deref(), Some("ActiveState=inactive {x}"));
        assert!(run(&start, &mut machine, &["systemctl", "stop", "web"]).is_none());
        run(&start, &mut machine, &["systemctl", "start", "web"]).expect("it fits");
        assert_eq!(run(&show, &mut machine, &ask).as_deref(), Some("ActiveState=active {x}"));
    }

    #[test]
    fn a_name_takes_as_little_as_fits() {
        let captures = |pattern: &str, word: &str| {
            let mut captures = BTreeMap::new();
            match_word(pattern, word, &mut captures).map(|()| captures.into_values().collect::<Vec<_>>().join("|"))
        };
        let is = |text: &str| Some(text.to_owned());
        assert_eq!(captures("{a}aa", "xaaa"), is("xa"));
        assert_eq!(captures("{a}-{b}", "x-y-z"), is("x|y-z"));
        assert_eq!(captures("{a}{b}", "xyz"), is("|xyz"));
        assert_eq!(captures("{a}/{a}", "x/x"), is("x"));
        assert_eq!((captures("{a}/{a}", "x/y"), captures("x{a}", "y"), captures("{a}", "ä{")), (None, None, is("ä{")));
    }

    #[test]
    fn conditions_ask_values_and_files() {
        let rule =
            rule("argv = ['x', '{rest...}']\nwhen = { a = ['1', '2'], b = false, '/etc/x' = true }\nstdout = '{rest}'");
        let mut machine = Machine::default();
        machine.values.insert("a".into(), "2".into());
        assert_eq!(run(&rule, &mut machine, &["x", "y", "z"]), None);
        machine.tree.put("/etc/x", Node::file("", 0o644));
        assert_eq!(run(&rule, &mut machine, &["x", "y", "z"]).as_deref(), Some("y z"));
        machine.values.insert("b".into(), "".into());
        assert_eq!(run(&rule, &mut machine, &["x"]), None);
    }

    #[test]
    fn what_is_killed_has_left_the_first_of_its_traces() {
        let rule = rule("argv = ['x']\nset = { a = '1' }\nwrite = { '/b' = '2' }");
        let mut machine = Machine::default();
        let call = Invocation::pseudo(["x"]);
        rule.run(&mut machine, &call, true).expect("it fits");
        assert!(machine.values.contains_key("a") && !machine.tree.has("/b"));
    }

    #[test]
    fn the_lines_of_a_file_are_told_apart() {
        let show = rule("argv = ['show']\nstdout = '@{/a|each:> }@{/b|each:> }'");
        let mut machine = Machine::default();
        machine.tree.put("/a", Node::file("x\n\ny", 0o644));
        assert_eq!(run(&show, &mut machine, &["show"]).as_deref(), Some("> x\n> \n> y"));
    }

    #[test]
    fn directories_are_copied() {
        let rule = rule("argv = ['cp', '{from}', '{to}']\ncopy = { '{from}' = '{to}' }\nwrite = { '{to}/log' = 'x' }");
        let mut machine = Machine::default();
        machine.tree.put("/a/b/c", Node::file("2", 0o600));
        run(&rule, &mut machine, &["cp", "/a", "/d"]).expect("it fits");
        assert_eq!(machine.tree.get("/d/b/c"), machine.tree.get("/a/b/c"));
        assert!(machine.tree.has("/d/log") && !machine.tree.has("/a/log"));
    }

    #[test]
    fn a_value_is_not_read_again() {
        let echo = rule("argv = ['echo', '{text}']\nstdout = '{text}'");
        assert_eq!(run(&echo, &mut Machine::default(), &["echo", "{text}@{a}"]).as_deref(), Some("{text}@{a}"));
    }
}

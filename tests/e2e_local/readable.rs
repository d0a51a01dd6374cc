//! Holds the shipped recoveries to limits within which a tired person can read and change them.
//!
//! The files are read as plain TOML, without the product's parser.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use regex::Regex;
use runbook_tests::{TestEnv, tests_dir};
use toml::{Table, Value};

const MAX_LINES: usize = 200;
/// The folders with the parts that recoveries include. Each part is measured by itself.
const SHARED_PARTS: [&str; 2] = ["dr", "parts"];
const MAX_PART_LINES: usize = 120;
const MAX_COLUMNS: usize = 120;
const MAX_SCRIPT_LINES: usize = 5;
const MAX_EXPRESSION: usize = 100;

/// The recoveries of release a531bae, with the inputs that people set in their scripts.
const RELEASED_INPUTS: &[(&str, &str)] = &[
    ("claims-restore", "claim repository password snapshot kubeconfig"),
    ("claims-save", "repository password except kubeconfig"),
    ("compose-host", "repository password saved_as only newest_images"),
    ("compose-save", "repository password except"),
    ("dr-site-activate", "planned"),
    ("dr-site-failback", ""),
    ("dr-site-refresh", ""),
    (
        "dr",
        "primary_ip node_user registry proof_image namespace claims copy_image seed_image pulumi_project \
         pulumi_stack pulumi_backend pulumi_passphrase chime",
    ),
    ("etcd-third-member", "worker"),
    ("k3s-promote", "old old_address backup taint any_version installer"),
    ("k3s-restore", "backup replace any_version installer"),
    ("kubeadm-ha", "address router_id version packages cilium gateway pods"),
    ("microk8s-ha", "channel dead dead_address"),
    ("microk8s-recover", ""),
    ("network-controller-backup", "folder keep user password"),
    ("network-controller", "on restore version folder user password package"),
    (
        "new-pc",
        "address address_now user channel addons registry controller_backup pulumi pulumi_stack \
         pulumi_backend pulumi_passphrase sound sound_claim",
    ),
    ("node-failure-drill", "node seconds power allowed services"),
    ("proxmox-guests-restore", "guest replace backup storage answers node"),
    ("proxmox-guests-snapshot", "well only days full"),
    ("quickstart", "scratch greeting"),
    ("quiet-disks", "logs notify time"),
    ("rolling-upgrade", "kubeconfig channel"),
    ("rook-ceph", "copies share claim size wipe"),
    ("talos-ladder", "control workers talos kubernetes retire talosconfig releases talos_releases kubernetes_releases"),
    ("talos-recover", "control snapshot talosconfig"),
];

fn regex(pattern: &str) -> Regex {
    Regex::new(pattern).expect("the pattern is valid")
}

/// A string or a comment of TOML. Strings are matched so that a `#` in them doesn't count as a comment.
static STRING_OR_COMMENT: LazyLock<Regex> =
    LazyLock::new(|| regex(r#"(?s)"""(?:\\.|[^\\])*?"{3,5}|'''.*?'{3,5}|"(?:\\.|[^"\\])*"|'[^']*'|#[^\n]*"#));
/// A shell with a quoted script, inside a longer text.
static QUOTED_SCRIPT: LazyLock<Regex> =
    LazyLock::new(|| regex(r#"(?s)\b(?:ba|da|a|z|k)?sh(?: +[\w-]+)*? +-\w*c +(?:'([^']*)'|"((?:\\.|[^"\\])*)")"#));
static SHELL: LazyLock<Regex> = LazyLock::new(|| regex(r"^(?:.*/)?(?:ba|da|a|z|k)?sh$"));
static SCRIPT_FLAG: LazyLock<Regex> = LazyLock::new(|| regex(r"^-[a-z]*c[a-z]*$"));
static VAR: LazyLock<Regex> = LazyLock::new(|| regex(r"\{\{-?\s*vars\.(\w+)\s*-?\}\}"));
static RAW: LazyLock<Regex> = LazyLock::new(|| regex(r"(?s)\{%-?\s*raw\s*-?%\}.*?\{%-?\s*endraw\s*-?%\}"));

#[derive(Debug, Clone, Copy, PartialEq)]
enum Limit {
    Lines,
    PartLines,
    Columns,
    Script,
    Expression,
}

/// The measurements of one recovery, with its includes.
#[derive(Default)]
struct Review {
    files: BTreeSet<PathBuf>,
    lines: usize,
    /// The texts under `[vars]` and `let`, which a script may consist of.
    vars: Table,
    /// Each limit that is exceeded, with the place.
    excesses: Vec<(Limit, String)>,
}

impl Review {
    fn of(file: &Path) -> Vec<(Limit, String)> {
        let mut review = Self::default();
        review.runbook(file);
        review.measure(Limit::Lines, review.lines, "all files together");
        review.excesses
    }

    fn measure(&mut self, limit: Limit, size: usize, place: &str) {
        let most = match limit {
            Limit::Lines => MAX_LINES,
            Limit::PartLines => MAX_PART_LINES,
            Limit::Columns => MAX_COLUMNS,
            Limit::Script => MAX_SCRIPT_LINES,
            Limit::Expression => MAX_EXPRESSION,
        };
        if size > most {
            let place: String = place.trim().chars().take(60).collect();
            self.excesses.push((limit, format!("{size} > {most}: {place}")));
        }
    }

    fn runbook(&mut self, file: &Path) {
        let text = read(file);
        if !self.files.insert(file.canonicalize().expect("it was just read")) {
            return;
        }
        // An included recovery is measured by itself.
        if self.files.len() > 1 && text.contains("\ninventory = ") {
            return;
        }
        let lines = lines_without_comments(&text);
        if file.parent().is_some_and(|folder| SHARED_PARTS.iter().any(|it| folder.ends_with(it))) {
            self.measure(Limit::PartLines, lines.len(), &text);
        } else {
            self.lines += lines.len();
        }
        for line in lines {
            self.measure(Limit::Columns, line.chars().count(), &line);
        }

        let document = Value::Table(text.parse().unwrap_or_else(|error| panic!("{}: {error}", file.display())));
        self.vars.extend(document.get("vars").and_then(Value::as_table).cloned().unwrap_or_default());
        self.value(&document, &[], file.parent().expect("a file is in a folder"));
    }

    /// Measures a value and everything in it. `keys` leads to it from the top of its file.
    fn value(&mut self, value: &Value, keys: &[&str], folder: &Path) {
        match value {
            Value::Table(table) => {
                self.vars.extend(table.get("let").and_then(Value::as_table).cloned().unwrap_or_default());
                for (key, inner) in table {
                    self.value(inner, &[keys, &[key]].concat(), folder);
                }
            }
            Value::Array(items) => {
                let words = items.iter().filter_map(Value::as_str);
                let after_shell = words.skip_while(|word| !SHELL.is_match(word));
                if let Some(script) = after_shell.skip_while(|word| !SCRIPT_FLAG.is_match(word)).nth(1) {
                    self.script(script);
                }
                for item in items {
                    self.value(item, keys, folder);
                }
            }
            Value::String(text) => self.string(text, keys, folder),
            _ => {}
        }
    }

    fn string(&mut self, text: &str, keys: &[&str], folder: &Path) {
        let is_input = keys.contains(&"with");
        let is_script = |key: &str| is_input && ["script", "unless", "undo", "undo_state"].contains(&key);
        match keys {
            ["step", "include"] | ["step", "do" | "rescue", "include"] => self.runbook(&folder.join(text)),
            ["step", .., "when" | "unless" | "key" | "that"] if !is_input && !text.contains("{{") => {
                self.measure(Limit::Expression, text.trim().chars().count(), text);
            }
            [.., input, "file"] if is_script(input) => self.text(&read(&folder.join(text)), true),
            [.., "file" | "source" | "template"] if is_input && is_shipped(text, folder) => {
                let content = read(&folder.join(text));
                self.text(&content, Path::new(text).extension().is_some_and(|extension| extension == "sh"));
            }
            _ => self.text(text, keys.last().is_some_and(|key| is_script(key))),
        }
    }

    /// Measures the expressions and scripts in a text. A text that begins with `#!` is a script wherever it is.
    fn text(&mut self, text: &str, is_script: bool) {
        for expression in expressions(text) {
            self.measure(Limit::Expression, expression.chars().count(), &expression);
        }
        if is_script || text.trim_start().starts_with("#!") {
            self.script(text);
            return;
        }
        for quoted in QUOTED_SCRIPT.captures_iter(text) {
            self.script(quoted.get(1).or_else(|| quoted.get(2)).map_or("", |script| script.as_str()));
        }
    }

    fn script(&mut self, text: &str) {
        let whole = VAR.replace_all(text, |var: &regex::Captures<'_>| {
            self.vars.get(&var[1]).and_then(Value::as_str).unwrap_or(&var[0]).to_owned()
        });
        let lines: Vec<&str> =
            whole.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#')).collect();
        self.measure(Limit::Script, lines.len(), lines.first().unwrap_or(&""));
    }
}

fn read(file: &Path) -> String {
    std::fs::read_to_string(file).unwrap_or_else(|error| panic!("{}: {error}", file.display()))
}

/// True if a path names a file that comes with the runbook, and not one on a host.
fn is_shipped(path: &str, folder: &Path) -> bool {
    Path::new(path).is_relative() && folder.join(path).is_file()
}

/// Returns the lines of a TOML file, without the comments and the lines that have nothing else.
fn lines_without_comments(text: &str) -> Vec<String> {
    let marked = STRING_OR_COMMENT.replace_all(text, |token: &regex::Captures<'_>| {
        if token[0].starts_with('#') { "\0".to_owned() } else { token[0].to_owned() }
    });
    let lines = marked.lines().filter(|line| line.trim() != "\0");
    lines.map(|line| line.trim_end_matches('\0').trim_end().to_owned()).collect()
}

/// Returns what is inside each `{{ ... }}` and `{% ... %}` of a text.
fn expressions(text: &str) -> Vec<String> {
    let text = RAW.replace_all(text, "");
    let (mut rest, mut found) = (&*text, Vec::new());
    while let Some(start) = ["{{", "{%"].iter().filter_map(|opening| rest.find(opening)).min() {
        let closing = if rest[start..].starts_with("{{") { "}}" } else { "%}" };
        let inside = &rest[start + 2..];
        let end = end_of_expression(inside, closing);
        found.push(inside[..end].trim_matches('-').trim().to_owned());
        rest = &inside[end..];
    }
    found
}

/// Returns the position of the first `closing` that is neither in a string nor in a table.
fn end_of_expression(inside: &str, closing: &str) -> usize {
    let (mut depth, mut quote) = (0, None);
    let mut chars = inside.char_indices();
    while let Some((at, char)) = chars.next() {
        match (quote, char) {
            (Some(_), '\\') => _ = chars.next(),
            (Some(open), _) if char == open => quote = None,
            (None, _) if depth == 0 && inside[at..].starts_with(closing) => return at,
            (None, '"' | '\'') => quote = Some(char),
            (None, '{') => depth += 1,
            (None, '}') => depth -= 1,
            _ => {}
        }
    }
    inside.len()
}

/// Returns those of the names that a runbook doesn't declare as inputs.
fn missing_inputs<'n>(runbook: &str, names: &'n str) -> Vec<&'n str> {
    let document: Table = runbook.parse().expect("a runbook is TOML");
    names.split_whitespace().filter(|name| document.get("inputs").and_then(|all| all.get(name)).is_none()).collect()
}

/// Returns each limit that a recovery in a folder exceeds.
fn complaints(folder: &Path) -> Vec<String> {
    let files =
        std::fs::read_dir(folder).expect("the folder exists").map(|entry| entry.expect("it is readable").path());
    let files = files.filter(|file| file.extension().is_some_and(|extension| extension == "toml"));
    let recoveries: BTreeSet<String> = files
        .filter(|file| read(file).parse::<Table>().expect("it is TOML").contains_key("step"))
        .map(|file| file.file_stem().expect("it has a name").to_string_lossy().into_owned())
        .collect();

    let mut complaints = Vec::new();
    for name in &recoveries {
        let excesses = Review::of(&folder.join(format!("{name}.toml")));
        complaints.extend(excesses.iter().map(|(limit, place)| format!("{name}: {limit:?}: {place}")));
    }
    complaints
}

#[test]
fn shipped_recoveries_meet_the_limits() {
    let complaints = complaints(&tests_dir().join("../runbooks"));
    assert!(complaints.is_empty(), "{}", complaints.join("\n"));
}

#[test]
fn inputs_keep_their_released_names() {
    for (recovery, names) in RELEASED_INPUTS {
        let text = read(&tests_dir().join(format!("../runbooks/{recovery}.toml")));
        assert_eq!(missing_inputs(&text, names), [""; 0], "{recovery}");
    }
}

#[test]
fn a_renamed_input_is_noticed() {
    assert_eq!(missing_inputs("[inputs]\na = 1\nnew = 2\n[inputs.b]\n[vars]\nold = 3", "a b old"), ["old"]);
    assert_eq!(missing_inputs("", "a"), ["a"]);
}

#[test]
fn each_file_with_steps_is_measured() {
    let env = TestEnv::new();
    env.write("short.toml", "[[step]]\n");
    env.write("long.toml", "[[step]]\n".repeat(201));
    env.write("hosts.toml", "\n".repeat(201));
    assert_eq!(complaints(&env.work()), ["long: Lines: 201 > 200: all files together"]);
}

/// Returns the limits that a runbook exceeds. `other` is the text of the files beside it.
fn exceeded(runbook: &str, other: &str) -> Vec<Limit> {
    let env = TestEnv::new();
    for name in ["other", "other.sh", "other.toml"] {
        env.write(name, other);
    }
    Review::of(&env.write("x.toml", runbook)).into_iter().map(|(limit, _)| limit).collect()
}

#[test]
fn lines_count_with_includes_and_without_comments() {
    let runbook = "# A comment.\n[[step]]\n\ninclude = \"other.toml\" # A remark.\n";
    assert_eq!(exceeded(runbook, &"[[step]]\n  # A comment.\n".repeat(197)), []);
    assert_eq!(exceeded(runbook, &"[[step]]\n".repeat(198)), [Limit::Lines]);
    assert_eq!(exceeded(&format!("text = \"\"\"\n{}\"\"\"\n", "# No comment.\n".repeat(199)), ""), [Limit::Lines]);
}

#[test]
fn columns_count_without_comments() {
    let line = |columns: usize| format!("a = \"#{}\"", "é".repeat(columns - 7));
    assert_eq!(exceeded(&format!("{} # A remark.", line(120)), ""), []);
    assert_eq!(exceeded(&line(121), ""), [Limit::Columns]);
    assert_eq!(exceeded("[[step]]\ninclude = \"other.toml\"", &line(121)), [Limit::Columns]);
}

#[test]
fn a_script_counts_wherever_it_is() {
    for (step, other) in [
        ("with.script = '''SCRIPT'''", ""),
        ("with.unless = '''SCRIPT'''", ""),
        ("with.undo = '''SCRIPT'''", ""),
        ("with.content = '''#!/bin/sh\nSCRIPT'''", ""),
        ("with.content = '''ExecStart=/bin/sh -c \"SCRIPT\"\nUser=root'''", ""),
        ("with.argv = ['sh', '-c', '''SCRIPT''']", ""),
        ("with.until.command = ['sudo', '/bin/bash', '-o', 'pipefail', '-ec', '''SCRIPT''', 'name']", ""),
        ("with.script = '{{ vars.long }}'\n[vars]\nlong = '''SCRIPT'''", ""),
        ("with.script = '{{ vars.long }}'\nlet.long = '''SCRIPT'''", ""),
        ("with.script = { file = 'other' }", "SCRIPT"),
        ("with.source = 'other.sh'", "SCRIPT"),
        ("with.source = 'other'", "#!/bin/sh\nSCRIPT"),
        ("include = 'other.toml'", "[[step]]\n[[step.do]]\nwith.script = '''SCRIPT'''"),
    ] {
        let with_lines = |lines: usize| {
            let script = format!("# A comment.\n\n{}", "true\n".repeat(lines));
            exceeded(&format!("[[step]]\n{step}").replace("SCRIPT", &script), &other.replace("SCRIPT", &script))
        };
        assert_eq!((with_lines(5), with_lines(6)), (vec![], vec![Limit::Script]), "{step}");
    }
    assert_eq!(exceeded(&format!("[[step]]\nwith.content = '''{}'''", "a = 1\n".repeat(6)), ""), []);
}

#[test]
fn an_expression_counts_wherever_it_is() {
    for (step, other) in [
        ("when = \"LONG\"", ""),
        ("unless = \"LONG\"", ""),
        ("key = \"LONG\"", ""),
        ("require.that = \"LONG\"", ""),
        ("[[step.do]]\nrequire = [\n{ that = \"LONG\" }]", ""),
        ("let.a = \"{{ LONG }}\"", ""),
        ("why = \"\"\"{{ a }}\n{%- LONG -%}\"\"\"", ""),
        ("with.template = 'other'", "{{ LONG }}"),
    ] {
        let with_length = |length: usize| {
            // Neither the table nor the string ends the expression.
            let long = format!("{:x<length$}", "{'a': {'b': '}} %}'}} ~ ");
            exceeded(&format!("[[step]]\n{step}").replace("LONG", &long), &other.replace("LONG", &long))
        };
        assert_eq!((with_length(100), with_length(101)), (vec![], vec![Limit::Expression]), "{step}");
    }
    let raw = format!("{{% raw %}}{{{{ {} }}}}{{% endraw %}}", "x".repeat(101));
    assert_eq!(exceeded("[[step]]\nwith.template = 'other'", &raw), []);
}

#[test]
fn one_table_of_the_manual_has_the_pinned_versions() {
    let folder = tests_dir().join("../docs/reference");
    let (table, link) = (read(&folder.join("versions.md")), regex(r"\]\(([^)]+)\)"));
    let mut listed = BTreeSet::new();
    for row in table.lines().filter(|line| line.contains("| `")) {
        let cells = Vec::from_iter(row.split('|').map(|cell| cell.trim().trim_matches('`')));
        for file in link.captures_iter(cells[3]) {
            assert!(read(&folder.join(&file[1])).contains(cells[2]), "{} has no {}", &file[1], cells[2]);
            listed.insert((file[1].to_owned(), cells[2].to_owned()));
        }
    }
    let pinned = regex(r#"= "(?:[\w./-]+:)?(v?\d+\.\d+(?:\.\d+|/stable)?)""#);
    for part in ["../../runbooks", "../../runbooks/dr", "../../runbooks/parts"] {
        for entry in std::fs::read_dir(folder.join(part)).expect("it exists").flatten().filter(|it| it.path().is_file())
        {
            for version in pinned.captures_iter(&read(&entry.path())) {
                let found = (format!("{part}/{}", entry.file_name().display()), version[1].to_owned());
                assert!(listed.contains(&found), "versions.md lacks {found:?}");
            }
        }
    }
}

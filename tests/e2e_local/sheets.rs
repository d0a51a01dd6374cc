//! `runbook print`: steps that a plan can't start, values that are only known on the day, and the machines.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use runbook_tests::{TestEnv, component};

use crate::support::{folder, local};

fn assert_has(sheet: &str, parts: &[&str]) {
    for part in parts {
        assert!(sheet.contains(part), "{part}\n---\n{sheet}");
    }
}

/// Returns the commands of a sheet.
fn commands(sheet: &str) -> String {
    sheet.split("```sh\n").skip(1).filter_map(|rest| rest.split("```").next()).collect()
}

const PROBE: &str = "[[step]]\nid = \"seen\"\nuses = \"core/probe\"\non = \"here\"\ntrusted = true\n\
                     with.argv = [\"hostname\"]\n";

#[test]
fn unknown_values_become_placeholders_and_conditions_sentences() {
    let env = TestEnv::new();
    let inner = r#"schema = 1
name = "inner"
inputs = { root = { type = "string" }, name = { type = "string" }, quiet = { default = true } }

[[step]]
id = "folder"
uses = "core/directory"
on = "here"
with.path = "{{ inputs.root }}/{{ host.name }}/{{ inputs.name }}"

[[step]]
id = "loud"
unless = "inputs.quiet"
uses = "core/command"
on = "here"
with.argv = ["never"]
"#;
    env.write("inner.toml", inner);
    let steps = r#"
[[step]]
id = "values"
let.root = "/srv"
let.file = "/srv/{{ steps.seen.outputs.stdout }}-{{ run.id }}"

[[step]]
id = "block"
unless = "steps.seen.outputs.ok"

[[step.do]]
id = "link"
when = "steps.seen.outputs.code > 1 and vars.root == '/srv'"
uses = "core/link"
on = "here"
require = { that = "steps.seen.outputs.stderr == ''", else = "{{ vars.root }} says {{ steps.seen.outputs.stderr }}" }
confirm.text = "Link {{ vars.file }}?"
with = { path = "{{ vars.file }}", target = "{{ host.os_codename }}" }

[[step]]
id = "never"
when = "vars.root == '/' and steps.seen.outputs.ok"
uses = "core/command"
on = "here"
with.argv = ["never"]

[[step]]
id = "each"
include = "inner.toml"
for_each = "{{ steps.seen.outputs.json }}"
with = { root = "{{ vars.root }}", name = "{{ item }}" }
"#;
    env.write("x.toml", local(&format!("{PROBE}{steps}")));
    let out = env.run(&["print", "x.toml"]).ok().nowhere("{{").nowhere("hint:").nowhere(". values");
    assert_has(
        &out.stdout,
        &[
            "### 2. link\n",
            "\nSkip this step if the exit code is 0 (step 1).\n",
            "\nOnly if SEEN\\_CODE is more than 1.\n",
            "\nStop if SEEN\\_STDERR isn't empty: /srv says SEEN\\_STDERR\n",
            "\nFirst be sure: Link /srv/SEEN\\_STDOUT-RUN\\_ID?\n",
            "- `SEEN_CODE`: The exit code (step 1).\n",
            "- `OS_CODENAME`: The machine's VERSION\\_CODENAME in /etc/os-release",
            "\nDo this for each entry of SEEN\\_JSON, one after the other.\n",
            "#### 3.1 folder\n",
            "- `ITEM`: The current entry of SEEN\\_JSON.\n",
            "Left out with these inputs: never.",
        ],
    );
    let typed = "hostname\nln -sfn OS_CODENAME /srv/SEEN_STDOUT-RUN_ID\nmkdir -p /srv/here/ITEM\n";
    assert!(commands(&out.stdout).ends_with(typed), "{}", out.stdout);
}

#[test]
fn the_fallback_commands_do_what_the_steps_do() {
    let env = TestEnv::new();
    let root = folder(&env, "root");
    let steps = r#"
[[step]]
id = "block"
when = "steps.seen.outputs.ok"
defaults.on = "here"

[[step.do]]
id = "folder"
uses = "core/directory"
with = { path = "ROOT/a b", mode = 0o750 }

[[step.do]]
id = "file"
uses = "core/file"
with = { path = "ROOT/a b/file", content = "it's\n$HOME\n", mode = "0600" }

[[step.do]]
id = "script"
uses = "core/script"
with = { script = 'cat file - > "$1"; echo "$WORD" >> "$1"', args = ["o t"], cwd = "ROOT/a b", env.WORD = "*", stdin = "in\n" }

[[step.do]]
id = "link"
uses = "core/link"
with = { path = "ROOT/link", target = "a b/o t" }
"#;
    env.write("x.toml", local(&format!("{PROBE}{}", steps.replace("ROOT", &root.display().to_string()))));
    let sheet = env.run(&["print", "x.toml"]).ok().stdout;
    env.other(&["sh", "-e", "-c", &commands(&sheet)]).ok();

    assert_eq!(fs::read_to_string(root.join("link")).expect("it was made"), "it's\n$HOME\nin\n*\n");
    let mode = |path: &str| fs::metadata(root.join(path)).expect("it was made").permissions().mode() & 0o777;
    assert_eq!((mode("a b"), mode("a b/file")), (0o750, 0o600));
    env.run(&["exec", "x.toml", "--only", "seen,folder,file,link"]).ok().stdout_has(" 0 changed");
}

#[test]
fn a_sheet_works_without_the_ssh_configuration_and_the_inputs() {
    let env = TestEnv::new();
    let ssh = env.home().join(".ssh");
    fs::create_dir_all(&ssh).expect("a folder of our own");
    fs::write(ssh.join("vault"), "").expect("it can be written");
    let config = "Host pi\n HostName 127.0.0.2\n User ann\n\
                  Host vault\n HostName 127.0.0.3\n User bob\n Port 2222\n ProxyJump pi\n IdentityFile ~/.ssh/vault\n";
    fs::write(ssh.join("config"), config).expect("it can be written");
    let tables = r#"
[hosts.vault]
address = "vault"

[inputs]
repository = { default = "rest:https://ann:hunter2@nas/a", description = "The backup" }
key = { type = "secret", from.env = "KEY" }

[[step]]
id = "open"
uses = "core/command"
on = "vault"
with = { argv = ["open", "{{ inputs.repository }}"], env.KEY = "{{ inputs.key }}" }
"#;
    env.write("x.toml", local(tables));
    let sheet = env.run(&["print", "x.toml", "--var", "repository=/mnt/usb"]).ok().stdout;
    assert_has(
        &sheet,
        &[
            "| vault | ssh -J ann@127.0.0.2 -p 2222 bob@127.0.0.3 |",
            "| repository | /mnt/usb | The backup |",
            "| the environment variable KEY. It is kept at: ........",
            "/.ssh/vault |",
        ],
    );
    let sheet = env.run(&["print", "x.toml"]).ok().stdout;
    assert_has(&sheet, &["| repository | rest:https://ann:(hidden)@nas/a |"]);
}

#[test]
fn print_names_the_steps_that_it_cannot_describe() {
    let env = TestEnv::new();
    env.write("keeper.wasm", fs::read(component("keeper_old")).expect("it was built"));
    let step = |id: &str, more: &str| {
        format!(
            "[[step]]\nid = \"{id}\"\nwhen = \"steps.seen.outputs.ok\"\nuses = \"keeper/dump\"\non = \"here\"\n{more}\
             with = {{ database = \"a\", script = \"true\", file = \"/dev/null\" }}\n"
        )
    };
    let steps = step("bare", "") + &step("told", "manual = \"Dump it on {{ host.name }}.\"\n");
    env.write("x.toml", local(&format!("[plugins]\nkeeper = \"keeper.wasm\"\n\n{PROBE}{steps}")));
    env.grant("x.toml");
    let out = env.run(&["print", "x.toml"]).ok().stderr_has("the sheet has no commands for 1 step: bare.");
    assert_has(&out.stdout, &["\nDump it on here.\n"]);
    assert_eq!(out.stdout.matches("can't be printed").count(), 1, "{}", out.stdout);
}

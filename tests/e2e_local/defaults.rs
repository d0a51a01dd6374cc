//! The short forms of the language: defaults, inputs in one line, inherited names, scripts and shared secrets.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use runbook_tests::TestEnv;

use crate::support::{files_in, folder, last_run, three_hosts};

#[test]
fn a_step_beats_its_block_and_that_beats_the_file() {
    let (env, scratch) = three_hosts(
        r#"
[inputs]
mode = "0600"
copies = 2

[defaults]
on = "nodes"
with."core/*" = { mode = "0666", content = "{{ inputs.copies + 1 }} {{ hosts.n3.name }}" }
with."core/file".mode = "{{ inputs.mode }}"

[[step]]
id = "of_file"
uses = "core/file"
with.path = "{{ host.vars.root }}/file"

[[step]]
id = "block"
defaults = { on = "n2", with."*".mode = "0640" }

[[step.do]]
id = "of_block"
uses = "core/file"
with.path = "{{ host.vars.root }}/block"

[[step.do]]
id = "own"
uses = "core/file"
on = "n3"
with = { path = "{{ host.vars.root }}/own", mode = "0644" }

[[step]]
id = "without_hosts"
uses = "core/assert"
with = { that = true, message = "never" }
"#,
    );
    env.run(&["exec", "x.toml", "--var", "copies=many"]).code(3).stderr_has("must be an integer");
    env.run(&["exec", "x.toml", "--var", "copies=4"]).ok();

    assert_eq!(files_in(&scratch), ["n1/file", "n2/block", "n2/file", "n3/file", "n3/own"]);
    let mode = |path: &str| fs::metadata(scratch.join(path)).expect("the file is there").permissions().mode() & 0o777;
    assert_eq!([mode("n1/file"), mode("n2/block"), mode("n3/own")], [0o600, 0o640, 0o644]);
    assert_eq!(fs::read_to_string(scratch.join("n3/own")).expect("the file is there"), "5 n3");
}

#[test]
fn an_included_file_inherits_inputs_and_vars_unless_it_declares_its_own() {
    let (env, scratch) = three_hosts(
        r#"
[inputs]
name = "outer"
hidden = "outer"
token = { type = "secret", from.env = "TOKEN" }

[vars]
suffix = ".txt"

[defaults]
on = "n2"

[[step]]
id = "middle"
include = "middle.toml"
let.late = "{{ inputs.name | upper }}"
"#,
    );
    env.write("middle.toml", "schema = 1\nname = \"middle\"\n[[step]]\nid = \"inner\"\ninclude = \"inner.toml\"\n");
    env.write(
        "inner.toml",
        r#"schema = 1
name = "inner"
inputs.hidden = "inner"
vars.file = "{{ inputs.name }}{{ vars.suffix }}"

[[step]]
id = "note"
uses = "core/file"
with.path = "{{ host.vars.root }}/{{ vars.file }}"
with.content = "{{ vars.late }} {{ inputs.hidden }} {{ inputs.token }}"
"#,
    );
    let env = env.var("TOKEN", "a-very-secret-token");
    env.run(&["exec", "x.toml"]).ok().nowhere("a-very-secret-token");
    assert_eq!(
        fs::read_to_string(scratch.join("n2/outer.txt")).expect("the file is there"),
        "OUTER inner a-very-secret-token"
    );
}

#[test]
fn a_script_in_a_file_is_taken_literally_and_read_again_for_a_resume() {
    let (env, scratch) = three_hosts(
        r#"
[[step]]
id = "script"
uses = "core/script"
on = "n1"
with = { script = { file = "scripts/note.sh" }, env.ROOT = "{{ host.vars.root }}", harmless = true }
"#,
    );
    env.write("scripts/note.sh", "exit 3\n");
    env.run(&["exec", "x.toml"]).code(1);

    env.write("scripts/note.sh", "\u{feff}cd \"$ROOT\"\r\necho '{{ .State }} {% if x %}' > note\r\n");
    env.run(&["resume", &last_run(&env), "--yes"]).ok();
    assert_eq!(fs::read_to_string(scratch.join("n1/note")).expect("the file is there"), "{{ .State }} {% if x %}\n");
}

#[test]
fn a_run_reads_only_those_secrets_of_the_inventory_that_it_needs() {
    let env = TestEnv::new();
    let scratch = folder(&env, "scratch");
    env.write("shared/token", "token-of-the-inventory\n");
    env.write(
        "shared/hosts.toml",
        r#"[secrets]
token = { file = "token" }
declared = { file = "token" }
unused = { prompt = "Nobody is there to answer" }
of_the_nas = { prompt = "Nor this" }

[hosts.here]
transport = "local"

[hosts.nas]
address = "127.0.0.1"
port = 1
become = { method = "sudo", password = "{{ inputs.of_the_nas }}" }
"#,
    );
    let runbook = format!(
        r#"schema = 1
name = "x"
inventory = "shared/hosts.toml"
inputs.declared = {{ type = "secret", from.env = "NOT_SET" }}

[[step]]
id = "note"
uses = "core/file"
on = "here"
with = {{ path = "{}/note", content = "{{{{ inputs.token }}}} {{{{ inputs.declared }}}}" }}
"#,
        scratch.display()
    );
    env.write("x.toml", &runbook);
    env.run(&["exec", "x.toml"]).ok().nowhere("token-of-the-inventory");
    assert_eq!(
        fs::read_to_string(scratch.join("note")).expect("the file is there"),
        "token-of-the-inventory token-of-the-inventory"
    );

    env.write("x.toml", runbook.replace("on = \"here\"", "on = \"nas\""));
    env.run(&["exec", "x.toml"]).code(3).stderr_has("of_the_nas").nowhere("unused");
}

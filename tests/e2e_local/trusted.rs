//! `trusted`: a host that lies gains nothing that `allow` and `among` on the later step wouldn't give it.

use std::fs;
use std::path::{Path, PathBuf};

use runbook_tests::{Outcome, TestEnv};

use crate::support::{files_in, three_hosts};

/// The ways in which an output reaches the path of a file. VALUE stands for an expression.
const ROUTES: [&str; 7] = [
    "WRITES\nwith.path = \"{{ VALUE }}\"",
    "WRITES\nlet.a = \"{{ VALUE }}\"\nlet.b = [\"{{ vars.a }}\"]\nwith.path = \"{{ vars.b[0] }}\"",
    "WRITES\nlet.a = \"{{ VALUE }}\"\nwith.path = \"{{ vars['A' | lower] }}\"",
    "WRITES\nfor_each = [\"{{ VALUE }}\"]\nwith.path = \"{{ item }}\"",
    "[[step]]\nid = \"block\"\nfor_each = [\"{{ VALUE }}\"]\nlet.a = \"{{ item }}\"\n\
     defaults.with.\"core/file\".path = \"{{ vars.a }}\"\nINNER",
    "[[step]]\nid = \"included\"\ninclude = \"given.toml\"\nwith.path = \"{{ VALUE }}\"",
    "[[step]]\nid = \"included\"\ninclude = \"inherits.toml\"\nlet.path = \"{{ VALUE }}\"",
];

const WRITES: &str = "id = \"write\"\nuses = \"core/file\"\non = \"n2\"\nwith.content = \"\"";

/// Runs `steps` after two steps that print the file `answer`. Only `good` is trusted.
fn run(steps: &str, answer: impl Fn(&Path) -> String) -> (Outcome, PathBuf, TestEnv) {
    let prints = "uses = \"core/command\"\non = \"n1\"\nwith = { argv = [\"cat\", \"SCRATCH/answer\"], changed_when = \"never\" }";
    let steps =
        steps.replace("WRITES", &format!("[[step]]\n{WRITES}")).replace("INNER", &format!("[[step.do]]\n{WRITES}"));
    let (env, scratch) = three_hosts(&format!(
        "[[step]]\nid = \"good\"\ntrusted = {{ among = [\"n1\", \"n2\"] }}\n{prints}\n[[step]]\nid = \"other\"\n{prints}\n{steps}"
    ));

    let head = "schema = 1\nname = \"included\"\n";
    env.write(
        "given.toml",
        format!("{head}inputs.path = \"\"\n[[step]]\n{WRITES}\nwith.path = \"{{{{ inputs.path }}}}\""),
    );
    env.write("inherits.toml", format!("{head}[[step]]\n{WRITES}\nwith.path = \"{{{{ vars.path }}}}\""));
    fs::write(scratch.join("answer"), answer(&scratch)).expect("the folder can be written to");
    (env.run(&["exec", "x.toml"]), scratch, env)
}

fn a_path(scratch: &Path) -> String {
    format!("{}/n3/planted", scratch.display())
}

#[test]
fn only_a_value_that_is_trusted_throughout_decides_what_is_changed() {
    let values = [
        ("steps.good.outputs.stdout", true),
        ("steps.other.outputs.stdout", false),
        ("steps.good.outputs.stdout[:1] ~ steps.other.outputs.stdout[1:]", false),
    ];
    for route in ROUTES {
        for (value, is_trusted) in values {
            let (out, scratch, _env) = run(&route.replace("VALUE", value), a_path);
            assert_eq!(scratch.join("n3/planted").exists(), is_trusted, "{route} with {value}: {out}");
            assert_eq!(out.stderr.contains("computed from outputs"), !is_trusted, "{route} with {value}: {out}");
        }
    }
}

#[test]
fn a_step_of_an_included_runbook_is_not_trusted_for_its_name() {
    let (env, scratch) = three_hosts(
        "[[step]]\nid = \"good\"\nuses = \"core/assert\"\ntrusted = true\nwith = { that = true, message = \"never\" }\n\
         [[step]]\nid = \"included\"\ninclude = \"inner.toml\"\n",
    );
    env.write(
        "inner.toml",
        format!(
            "schema = 1\nname = \"inner\"\n[[step]]\nid = \"good\"\nuses = \"core/command\"\non = \"n1\"\n\
             with = {{ argv = [\"echo\", \"{}\"], changed_when = \"never\" }}\n\
             [[step]]\n{WRITES}\nwith.path = \"{{{{ steps.good.outputs.stdout }}}}\"\n",
            a_path(&scratch)
        ),
    );
    env.run(&["exec", "x.toml"]).code(1).stderr_has("computed from outputs");
    assert_eq!(files_in(&scratch), [""; 0]);
}

#[test]
fn trust_does_not_lift_the_limit_that_a_step_sets_itself() {
    let step = "WRITES\nallow = [{ call = \"files.write\", path = \"SCRATCH/n2/**\" }]\nwith.path = \"{{ steps.good.outputs.stdout }}\"";
    let (out, scratch, _env) = run(step, a_path);
    out.code(1);
    assert_eq!(files_in(&scratch), ["answer"]);

    let (out, scratch, _env) = run(step, |scratch| format!("{}/n2/fine", scratch.display()));
    out.ok();
    assert_eq!(files_in(&scratch), ["answer", "n2/fine"]);
}

#[test]
fn a_trusted_output_chooses_only_among_its_hosts() {
    let step = "[[step]]\nid = \"write\"\nuses = \"core/file\"\nlet.node = \"{{ steps.good.outputs.stdout }}\"\n\
                on = \"{{ vars.node }}\"\nwith = { path = \"{{ host.vars.root }}/chosen\", content = \"\" }\n\
                [defaults]\namong = \"nodes\"";
    let (out, scratch, _env) = run(step, |_| "n2".to_owned());
    out.ok();
    assert_eq!(files_in(&scratch), ["answer", "n2/chosen"]);

    let (out, scratch, _env) = run(step, |_| "n3".to_owned());
    out.code(1).stderr_has("`n3` is not one of the hosts in `among`");
    assert_eq!(files_in(&scratch), ["answer"]);
}

//! Limits of templates and YAML, and a small address space.

use runbook_tests::{Outcome, TestEnv, component};

use crate::support::{behind, folder, local};

#[test]
fn endless_loops_fail_their_step_in_runbooks_and_in_template_files() {
    let env = TestEnv::new();
    let path = folder(&env, "scratch").join("file");
    let loops = "{% for a in range(9000) %}".repeat(3) + &"{% endfor %}".repeat(3);
    env.write("loops.j2", &loops);
    for content in [format!("content = \"{loops}\""), "template = \"loops.j2\"".to_owned()] {
        let with = format!("{{ path = \"{}\", {content} }}", path.display());
        env.write(
            "x.toml",
            local(&format!("[[step]]\nid = \"a\"\nuses = \"core/file\"\non = \"here\"\nwith = {with}\n")),
        );
        env.run(&["exec", "x.toml"]).code(1).stderr_has("the loops of this template run too long");
        assert!(!path.exists());
    }
}

#[test]
fn yaml_whose_aliases_would_fill_the_memory_is_refused_in_inputs_and_in_answers_of_hosts() {
    let env = TestEnv::new();
    let file = env.work().join("large.yaml").display().to_string();
    // 50 kB, and 200 MB once its aliases are expanded.
    env.write("large.yaml", format!("a: &a {}\nb: [{}]\n", "x".repeat(20_000), "*a,".repeat(10_000)));
    let reason = "aliases repeat more than 1 million values or 16 MiB (line 2)";
    let cat = format!(
        "[[step]]\nid = \"cat\"\nuses = \"core/command\"\non = \"here\"\nwith = {{ argv = [\"cat\", \"{file}\"], changed_when = \"never\" }}\n"
    );

    let input = "[inputs.a]\ntype = \"string\"\nfrom = { file = \"large.yaml\", key = \"a\" }\n";
    env.write("x.toml", local(&format!("{input}{cat}")));
    env.run(&["exec", "x.toml"]).code(3).stderr_has(reason);

    let read = "[[step]]\nid = \"read\"\nlet.data = \"{{ steps.cat.outputs.stdout | from_yaml | length }}\"\n";
    env.write("x.toml", local(&format!("{cat}{read}")));
    env.run(&["exec", "x.toml"]).code(1).stderr_has(reason);
}

#[test]
fn many_plugins_run_at_once_in_4_gb_of_address_space() {
    let env = TestEnv::new();
    std::fs::copy(component("probe"), env.work().join("probe.wasm")).expect("it was built");
    let hosts: String =
        (0..40).map(|n| format!("[hosts.h{n}]\ntransport = \"local\"\nlabels = [\"many\"]\n")).collect();
    // A small plugin, since the limit needs other machine code than the one in the cache.
    let step = "[[step]]\nid = \"a\"\nuses = \"probe/misbehave\"\non = \"many\"\nallow = \"asked\"\non_failure = \"continue\"\nwith.how = \"memory\"\n";
    env.write("x.toml", local(&format!("[plugins]\nprobe = \"./probe.wasm\"\n{hosts}{step}")));
    env.grant("x.toml");
    let limited = ["sh", "-c", "ulimit -v 3906250 && exec \"$@\"", "sh"];
    // Each of them starts, and grows until runbook's own limit stops it.
    let out = Outcome::of(&mut behind(&limited, &env.command(&["exec", "x.toml"]))).code(1);
    assert_eq!(out.stderr.matches("memory: it wanted").count(), 40, "{out}");
}

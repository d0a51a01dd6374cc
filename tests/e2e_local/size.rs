//! Limits of templates, and a small address space.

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

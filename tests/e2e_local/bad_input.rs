//! Files that are far too large, and values that aren't there.

use runbook_tests::{Outcome, TestEnv};

use crate::support::{behind, folder, local};

const STEP: &str = "[[step]]\nid = \"it\"\non = \"here\"\n";

#[test]
fn an_oversized_file_is_refused_by_name_within_little_memory() {
    let look = format!("{STEP}uses = \"core/look\"\nwith.paths = [\"/\"]\n");
    let password = local(&format!("[inputs.pw]\ntype = \"secret\"\nfrom.file = \"huge\"\n{look}"));
    for (file, runbook, args) in [
        ("x.toml", String::new(), ["validate", "x.toml"]),
        ("hosts.toml", format!("inventory = \"hosts.toml\"\n{}", local(&look)), ["validate", "x.toml"]),
        ("huge", local("[[step]]\nid = \"it\"\ninclude = \"huge\"\n"), ["validate", "x.toml"]),
        ("huge", password, ["plan", "x.toml"]),
        ("pack.toml", String::new(), ["pack", "build"]),
    ] {
        let env = TestEnv::new();
        env.write("x.toml", runbook);
        for make in [&["truncate", "-s", "20G", file][..], &["ln", "-sf", "/dev/zero", file]] {
            env.other(make).ok();
            let out = Outcome::of(&mut behind(&["prlimit", "--data=500000000"], &env.command(&args)));
            assert!(matches!(out.code, Some(1..=4)), "{out}");
            out.stderr_has(file).stderr_has("larger than 16 MiB");
        }
    }
}

#[test]
fn a_path_of_which_a_part_came_out_empty_is_not_removed() {
    let env = TestEnv::new();
    for (path, is_removed) in [
        ("TOP/{{ inputs.app }}", false),
        ("TOP/{{ inputs.app }}/", false),
        ("{{ inputs.top ~ inputs.app }}", false),
        ("{{ vars.joined }}", false),
        ("{{ item.joined }}", false),
        ("ABOVE/{{ inputs.app }}/apps", false),
        ("{{ inputs.app }}TOP", true),
        ("{{ inputs.top | trim }}", true),
        ("TOP/", true),
        ("TOP{{ inputs.app }}", true),
        ("{{ inputs.top }}", true),
        ("{{ vars.whole }}", true),
    ] {
        let values =
            "[inputs]\napp = \"\"\ntop = \"TOP/\"\n[vars]\njoined = \"TOP/{{ inputs.app }}\"\nwhole = \"TOP/\"\n";
        let each = "for_each = [{ joined = \"TOP/{{ inputs.app }}\" }]\n";
        let remove = format!("uses = \"core/absent\"\nwith.path = {path:?}\n");
        let direct = format!("{STEP}{each}{remove}");
        let block = format!("[[step]]\nid = \"all\"\n{each}{}{remove}", STEP.replace("step", "step.do"));
        for steps in [direct].into_iter().chain((!is_removed).then_some(block)) {
            let top = folder(&env, "apps");
            let text = local(&format!("{values}{steps}")).replace("TOP", "ABOVE/apps");
            env.write("x.toml", text.replace("ABOVE", &top.parent().expect("it has one").to_string_lossy()));
            let out = env.run(&["exec", "x.toml", "--abandon"]).code(i32::from(!is_removed));
            assert_eq!(
                (top.exists(), out.stderr.contains("came out empty")),
                (!is_removed, !is_removed),
                "{path}: {out}"
            );
        }
    }
}

#[test]
fn validate_looks_into_templates() {
    let env = TestEnv::new();
    let step = "uses = \"core/file\"\nwith = { path = \"/nowhere/a\", template = \"a.j2\", vars = { port = 1, db.host = \"a\" } }\n";
    env.write("x.toml", local(&format!("{STEP}{step}")));
    for (template, is_named, is_valid) in [
        ("{{ prot }}", true, false),
        ("{{ db.hots }}", true, true),
        ("{% set count = count + 1 %}", true, true),
        ("{% set count = port + 1 %}{% set count = count + 1 %}", false, true),
        (&"a".repeat(17 << 20), true, true),
        ("{{ other | default(prot) }}", true, true),
        ("{{ port | nofilter }}", true, true),
        ("{% if port %}x", true, true),
        ("{{ db.host.upper() }}{{ db.items() | list }}{{ db.user | default(1) }}", false, true),
        ("{% if port > 1 %}{{ prot }}{% endif %}", true, true),
        ("{{ prot | default(1) }}{# {{ other }} #}", false, true),
        ("{% if prot is defined %}\n{{ prot }}{% endif %}", false, true),
        ("{% if port %}{% set prot = 1 %}{% endif %}{% for i in range(prot) %}{{ i }}{% endfor %}", false, true),
    ] {
        env.write("a.j2", template);
        let out = env.run(&["validate", "x.toml"]);
        assert_eq!((out.stderr.contains("`a.j2`"), out.code == Some(0)), (is_named, is_valid), "{out}");
    }
}

#[test]
fn a_step_that_has_failed_in_a_plan_is_not_called_skipped() {
    let env = TestEnv::new();
    let probe = |id: &str, word: &str| {
        let with = format!("with = {{ argv = [\"false\"], stdin = {word:?}, changed_when = \"never\" }}");
        format!("[[step]]\nid = \"{id}\"\non = \"here\"\nuses = \"core/command\"\n{with}\n")
    };
    let steps = [("a", "x"), ("b", "{{ steps.a.outputs.stdout }}"), ("c", "{{ steps.b.outputs.stdout }}")];
    env.write("x.toml", local(&steps.map(|(id, word)| probe(id, word)).concat()));
    env.run(&["plan", "x.toml"]).code(1).stdout_has("step `a` did not succeed").nowhere("was skipped");
}

#[test]
fn a_secret_from_a_command_has_a_limit() {
    let env = TestEnv::new();
    let input = "[inputs.key]\ntype = \"secret\"\nfrom.command = [\"head\", \"-c\", \"99M\", \"/dev/zero\"]\n";
    let step = "uses = \"core/command\"\nwith = { argv = [\"true\"], stdin = \"{{ inputs.key }}\" }\n";
    env.write("x.toml", local(&format!("{input}{STEP}{step}")));
    env.run(&["plan", "x.toml"]).code(3).stderr_has("larger than 16 MiB");
}

//! Plans whose steps depend on each other, on this machine as its own host.

use runbook_tests::{Outcome, TestEnv};

use crate::support::{folder, local};

struct Home(TestEnv);

impl Home {
    fn new() -> Self {
        Self(TestEnv::new())
    }

    /// A runbook of these steps, each with `id`, `uses` and `with`; `$D` is a folder that is there.
    fn write(&self, steps: &[(&str, &str, &str)]) -> String {
        let folder = self.0.dir().join("data");
        std::fs::create_dir_all(&folder).expect("a folder");
        let steps = steps.iter().map(|(id, uses, more)| {
            let more = more.replace("$D", &folder.display().to_string());
            format!("[[step]]\nid = \"{id}\"\nuses = \"core/{uses}\"\non = \"here\"\n{more}\n")
        });
        let head = "schema = 1\nname = \"t\"\n[hosts.here]\ntransport = \"local\"\n";
        let text = head.to_owned() + &steps.collect::<String>();
        self.0.write("t.toml", text).display().to_string()
    }

    fn plan(&self, steps: &[(&str, &str, &str)]) -> Outcome {
        self.0.run(&["plan", &self.write(steps)])
    }

    fn exec(&self, steps: &[(&str, &str, &str)]) -> Outcome {
        self.0.run(&["exec", &self.write(steps)])
    }
}

#[test]
fn guards_see_what_earlier_steps_plan() {
    let home = Home::new();
    let steps = [
        ("gone", "absent", "with = { path = \"$D/flag\" }"),
        (
            "made",
            "command",
            "with = { argv = [\"touch\", \"$D/flag\"], creates = \"$D/flag\", alters = [\"path:$D\"] }",
        ),
        ("there", "script", "with = { script = \"touch $D/flag\", creates = \"$D/flag\", harmless = true }"),
        ("asked", "script", "with = { script = \"touch $D/flag\", unless = \"test -e $D/flag\", harmless = true }"),
    ];
    home.write(&steps);
    std::fs::write(home.0.dir().join("data/flag"), "").expect("written");
    let plan = home.plan(&steps).ok();
    plan.last_line("plan: 4 steps, 2 would change, 1 may change, 1 unchanged, 0 skipped, 0 failed");
    home.exec(&steps).ok().last_line("succeeded: 4 steps, 2 changed, 2 unchanged, 0 skipped, 0 failed");
}

#[test]
fn what_exec_refuses_the_plan_refuses_in_the_same_words() {
    let directory = "with = { path = \"$D/folder\" }";
    let cases = [
        (
            vec![("it", "file", "with = { path = \"$D/none/x\", content = \"hi\" }")],
            "/none does not exist; make it first",
        ),
        (
            vec![("it", "link", "with = { path = \"$D/none/x\", target = \"/\" }")],
            "/none does not exist; make it first",
        ),
        (
            vec![("it", "file", "with = { path = \"$D/x\", content = \"hi\", owner = \"nobody-here\" }")],
            "there is no user `nobody-here`",
        ),
        (
            vec![("it", "directory", "with = { path = \"$D/x\", group = \"nobody-here\" }")],
            "there is no group `nobody-here`",
        ),
        (
            vec![("folder", "directory", directory), ("it", "link", "with = { path = \"$D/folder\", target = \"/\" }")],
            "is a directory, where a link is wanted",
        ),
        (
            vec![
                ("conf", "file", "with = { path = \"$D/x\", content = \"hi\" }"),
                ("it", "directory", "after_change_of = [\"conf\"]\nwith = { path = \"$D/x\" }"),
            ],
            // From the beginning of the line on.
            "    conflict: ",
        ),
        (
            vec![("it", "command", "needs_receipt = { kind = \"db\" }\nwith = { argv = [\"true\"], harmless = true }")],
            "it needs a receipt of kind `db`",
        ),
    ];
    for (steps, words) in cases {
        let home = Home::new();
        let plan = home.plan(&steps).code(1);
        assert!(plan.stdout.contains(words), "{words}: {plan}");
        let exec = home.exec(&steps).code(1);
        assert!(exec.stderr.contains(words) || exec.stdout.contains(words), "{words}: {exec}");
    }
}

#[test]
fn what_an_earlier_step_may_make_is_not_refused() {
    let home = Home::new();
    let steps = [
        ("unpack", "command", "with = { argv = [\"mkdir\", \"-p\", \"$D/app/etc\"], creates = \"$D/app\" }"),
        (
            "conf",
            "file",
            "with = { path = \"$D/app/etc/conf\", content = \"listen = 192.0.2.9\\n\", owner = \"nobody-here\" }",
        ),
        ("line", "line", "with = { path = \"$D/app/etc/other\", line = \"a line\" }"),
        ("again", "file", "with = { path = \"$D/app/etc/conf\", content = \"listen = 192.0.2.9\\n\" }"),
    ];
    let plan = home.plan(&steps).ok();
    let plan = plan.last_line("plan: 4 steps, 1 would change, 2 may change, 1 unchanged, 0 skipped, 0 failed");
    plan.stdout_has("+listen = 192.0.2.9").stdout_has("+a line").stdout_has("cannot be checked before unpack");
}

#[test]
fn mode_and_owner_of_what_an_earlier_step_makes_are_a_change() {
    let home = Home::new();
    let steps = [
        (
            "make",
            "command",
            "with = { argv = [\"touch\", \"$D/tool\"], creates = \"$D/tool\", alters = [\"path:$D/tool\"] }",
        ),
        ("mode", "file", "with = { path = \"$D/tool\", mode = \"0750\" }"),
        ("conf", "file", "with = { path = \"$D/conf\", content = \"a\\n\" }"),
        ("private", "file", "with = { path = \"$D/conf\", mode = \"0600\" }"),
        ("more", "line", "with = { path = \"$D/conf\", line = \"b\" }"),
        ("once", "file", "with = { path = \"$D/tool\", content = \"the default\\n\", create_only = true }"),
    ];
    let plan = home.plan(&steps).ok();
    let plan = plan.last_line("plan: 6 steps, 4 would change, 2 may change, 0 unchanged, 0 skipped, 0 failed");
    plan.stdout_has("set mode and owner of").stdout_has("-> 0600").stdout_has("+the default");
    home.exec(&steps).ok().last_line("succeeded: 6 steps, 5 changed, 1 unchanged, 0 skipped, 0 failed");
}

#[test]
fn a_plan_does_not_take_a_link_for_a_folder_because_a_file_is_written_below_it() {
    let env = TestEnv::new();
    env.other(&["sh", "-ec", "mkdir v1 v2; ln -s v1 now"]).ok();
    let steps = r#"[[step]]
id = "unknown"
uses = "core/command"
on = "here"
with = { argv = ["true"], harmless = true }

[[step]]
id = "below"
uses = "core/file"
on = "here"
with = { path = "DIR/now/conf", content = "x" }

[[step]]
id = "switch"
uses = "core/link"
on = "here"
with = { path = "DIR/now", target = "v2" }
"#;
    env.write("x.toml", crate::support::local(&steps.replace("DIR", &env.work().display().to_string())));
    env.run(&["plan", "x.toml"])
        .ok()
        .last_line("plan: 3 steps, 1 would change, 2 may change, 0 unchanged, 0 skipped, 0 failed");
    env.run(&["exec", "x.toml"]).ok();
    assert!(env.work().join("v1/conf").exists() && !env.work().join("now/conf").exists());
}

#[test]
fn a_clone_is_shown_before_git_can_ask() {
    let home = Home::new();
    let plan = home.plan(&[
        ("tools", "command", "with = { argv = [\"touch\", \"$D/tools\"], creates = \"$D/tools\" }"),
        ("clone", "git", "with = { repo = \"/srv/none.git\", path = \"$D/clone\", version = \"main\" }"),
    ]);
    let plan = plan.ok().last_line("plan: 2 steps, 1 would change, 1 may change, 0 unchanged, 0 skipped, 0 failed");
    plan.stdout_has("clone /srv/none.git to ").stdout_has(", at main");
}

#[test]
fn a_command_that_only_looks_leaves_the_rest_known() {
    let home = Home::new();
    let steps = [
        ("conf", "file", "with = { path = \"$D/conf\", content = \"a\" }"),
        ("seen", "command", "with = { argv = [\"cat\", \"$D/conf\"], changed_when = \"never\" }"),
        ("there", "file", "with = { path = \"$D/there\", content = \"x\" }"),
        ("lost", "file", "with = { path = \"$D/none/x\", content = \"x\" }"),
    ];
    home.write(&steps);
    std::fs::write(home.0.dir().join("data/there"), "x").expect("written");
    let plan = home.plan(&steps).code(1);
    plan.last_line("plan failed: 4 steps, 1 would change, 1 may change, 1 unchanged, 0 skipped, 1 failed");
}

#[test]
fn a_missing_receipt_is_told_although_an_earlier_step_may_issue_it() {
    let home = Home::new();
    let make = ("dump", "command", "with = { argv = [\"touch\", \"$D/dump\"], creates = \"$D/dump\" }");
    let change =
        ("drop", "command", "needs_receipt = { kind = \"db\" }\nwith = { argv = [\"true\"], harmless = true }");
    let wait = ("wait", "wait", "with = { command = [\"grep\", \"-q\", \"all\", \"$D/dump\"] }");
    let plan = home.plan(&[make, wait, change]).ok();
    let plan = plan.last_line("plan: 3 steps, 1 would change, 2 may change, 0 unchanged, 0 skipped, 0 failed");
    plan.stdout_has("it needs a receipt of kind `db`, and there is none");
    // What will be a backup by then is known to have a receipt.
    let proof = ("proof", "receipt", "with = { kind = \"db\", subject = \"home\", path = \"$D/dump\" }");
    let plan = home.plan(&[make, proof, change]).ok();
    plan.last_line("plan: 3 steps, 2 would change, 1 may change, 0 unchanged, 0 skipped, 0 failed");
    home.exec(&[make, proof, change]).ok();
}

#[test]
fn a_receipt_that_an_earlier_step_issues_is_enough() {
    let home = Home::new();
    let steps = [
        ("backup", "file", "with = { path = \"$D/backup\", content = \"all of it\" }"),
        ("proof", "receipt", "with = { kind = \"db\", subject = \"home\", path = \"$D/backup\" }"),
        ("drop", "command", "needs_receipt = { kind = \"db\" }\nwith = { argv = [\"true\"], harmless = true }"),
    ];
    home.plan(&steps).ok();
    home.exec(&steps).ok();
}

#[test]
fn a_step_that_may_be_skipped_is_neither_refused_nor_known() {
    let home = Home::new();
    let steps = [
        (
            "make",
            "script",
            "with = { script = \"touch $D/tool; chmod 600 $D/tool\", creates = \"$D/tool\", alters = [\"path:$D/tool\"] }",
        ),
        ("mode", "file", "with = { path = \"$D/tool\", mode = \"0600\" }"),
        ("same", "file", "after_change_of = [\"mode\"]\nwith = { path = \"$D/conf\", content = \"x\" }"),
        ("refused", "directory", "after_change_of = [\"mode\"]\nwith = { path = \"$D/conf\" }"),
        (
            "last",
            "file",
            "when = \"steps.same.outcome == 'unchanged'\"\nwith = { path = \"$D/last\", content = \"x\" }",
        ),
    ];
    home.write(&steps);
    std::fs::write(home.0.dir().join("data/conf"), "x").expect("written");
    let plan = home.plan(&steps).ok();
    let plan = plan.last_line("plan: 5 steps, 1 would change, 3 may change, 1 unchanged, 0 skipped, 0 failed");
    plan.stdout_has("where a directory is wanted");
    home.exec(&steps).ok().last_line("succeeded: 5 steps, 1 changed, 1 unchanged, 3 skipped, 0 failed");
}

#[test]
fn what_may_be_so_already_is_not_refused_for_a_receipt() {
    let home = Home::new();
    let steps = [
        ("make", "command", "with = { argv = [\"touch\", \"$D/made\"], creates = \"$D/made\" }"),
        ("conf", "file", "needs_receipt = { kind = \"db\" }\nwith = { path = \"$D/conf\", content = \"x\" }"),
    ];
    home.write(&steps);
    std::fs::write(home.0.dir().join("data/conf"), "x").expect("written");
    let plan = home.plan(&steps).ok();
    let plan = plan.last_line("plan: 2 steps, 1 would change, 1 may change, 0 unchanged, 0 skipped, 0 failed");
    plan.stdout_has("it needs a receipt of kind `db`, and there is none");
    home.exec(&steps).ok().last_line("succeeded: 2 steps, 1 changed, 1 unchanged, 0 skipped, 0 failed");
}

#[test]
fn a_plan_says_which_changes_cannot_be_undone() {
    let env = TestEnv::new();
    let disk = folder(&env, "sizes");
    let step = |id: &str, uses: &str, with: String| {
        format!("[[step]]\nid = \"{id}\"\nuses = \"core/{uses}\"\non = \"here\"\nwith = {{ {with} }}\n")
    };
    for (name, size) in [("small", 1 << 10), ("large", 9 << 20)] {
        let (tree, file) = (disk.join(name), disk.join(format!("{name}.img")));
        std::fs::create_dir(&tree).expect("our own folder");
        for path in [tree.join("data"), file.clone()] {
            std::fs::write(path, vec![0; size]).expect("our own folder");
        }
        let remove = step("remove", "absent", format!("path = {tree:?}"));
        env.write("x.toml", local(&(remove + &step("write", "file", format!("path = {file:?}, content = \"x\"")))));
        let out = env.run(&["plan", "x.toml"]).ok();
        assert_eq!(out.stdout.matches("can't be undone").count(), if name == "large" { 2 } else { 0 }, "{out}");
    }
    env.write("x.toml", local(&step("run", "command", "argv = [\"true\"]".to_owned())));
    env.run(&["plan", "x.toml"]).ok().stdout_has("can only be undone by hand");
}

#[test]
fn an_error_stays_one_behind_a_change_that_has_nothing_to_do_with_it() {
    let env = TestEnv::new();
    let disk = folder(&env, "unrelated");
    let steps = format!(
        "[[step]]\nid = \"first\"\nuses = \"core/directory\"\non = \"here\"\nwith.path = {:?}\n\
         [[step]]\nid = \"edit\"\nuses = \"core/line\"\non = \"here\"\nwith = {{ path = {:?}, line = \"x\" }}\n",
        disk.join("new"),
        disk.join("missing")
    );
    env.write("x.toml", local(&steps));
    env.run(&["plan", "x.toml"]).code(1).stdout_has("doesn't exist").stdout_has("1 failed");
}

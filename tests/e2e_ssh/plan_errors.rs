//! A plan fails for a host that is down or refuses the password, whatever earlier steps would change there.

use runbook_tests::{LOGIN_PASSWORD, PASSWORD, SshLab, TestEnv};

use crate::support::{runbook, sudo_runbook};

#[test]
fn a_wrong_sudo_password_fails_the_plan_behind_a_command() {
    let steps = r#"
[inputs.sudo]
type = "secret"
from = { env = "SUDO_PASSWORD" }

[[step]]
id = "first"
uses = "core/command"
on = "h1"
with = { argv = ["true"], privileged = false }

[[step]]
id = "file"
uses = "core/file"
on = "h1"
with = { path = "/etc/app.conf", content = "x" }
"#;
    let lab = SshLab::start(1);
    let text = runbook(&lab, LOGIN_PASSWORD, "become = { method = \"sudo\", password = \"{{ inputs.sudo }}\" }", steps);
    let [right, wrong] = [PASSWORD, "a wrong one"].map(|password| TestEnv::new().var("SUDO_PASSWORD", password));
    right.write("x.toml", &text);
    right.run(&["plan", "x.toml"]).ok();
    wrong.write("x.toml", &text);
    wrong.run(&["plan", "x.toml"]).code(1).stdout_has("1 failed").stdout_has("password");
    wrong.run(&["drift", "x.toml"]).code(10).stdout_has("file on h1");
}

#[test]
fn a_host_that_is_down_fails_the_plan_behind_steps_that_it_cannot_see_through() {
    let ask = "[[step]]\nid = \"ask\"\nuses = \"core/command\"\non = \"h1\"\nwith.argv = [\"date\"]\n";
    let file = |id: &str, more: &str| {
        format!("[[step]]\nid = \"{id}\"\nuses = \"core/file\"\non = \"h2\"\nwith.path = \"/srv/{id}\"\n{more}\n")
    };
    let perhaps = file("perhaps", "with.content = \"x\"\nwhen = \"steps.ask.outputs.stdout == ''\"");
    let certain = [
        format!("{perhaps}{}", file("certain", "with.content = \"x\"")),
        file("certain", "with.content = \"{{ steps.ask.outputs.stdout }}\""),
    ];
    let mut lab = SshLab::start(2);
    let texts = certain.map(|steps| sudo_runbook(&lab, &format!("{ask}{steps}")));
    let only_perhaps = sudo_runbook(&lab, &format!("{ask}{perhaps}"));
    lab.host_mut("h2").stop();
    for text in texts {
        let env = TestEnv::new();
        env.write("x.toml", text);
        env.run(&["plan", "x.toml"]).code(1).stdout_has("unreachable").stdout_has("1 failed");
        env.run(&["drift", "x.toml"]).code(10).stdout_has("certain on h2: unreachable");
    }

    let env = TestEnv::new();
    env.write("x.toml", only_perhaps);
    env.run(&["plan", "x.toml"]).ok();
}

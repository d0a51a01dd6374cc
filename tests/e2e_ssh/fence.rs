//! `core/fence` on a real network: nobody takes the place of a machine that is alive.

use runbook_tests::{Renderer, SshLab, TestEnv};

use crate::support::h1_on_lan;

#[test]
fn only_a_dead_machine_is_replaced() {
    let (lab, env) = (SshLab::start_on_lan(2, Renderer::Netplan), TestEnv::new());
    let (inventory, old) = (h1_on_lan(&lab), lab.lan().at(2));
    let fence = format!(
        "[[step]]\nid = \"dead\"\nuses = \"core/fence\"\non = \"h1\"\nwith = {{ name = \"old-pc\", addresses = [\"{old}\"] }}\n"
    );
    let word = "confirm = { text = \"Is it off?\", type = \"it is off\" }\n";
    let take = "[[step]]\nid = \"take\"\nuses = \"core/file\"\non = \"h1\"\nneeds_receipt = { kind = \"fence\", subject = \"old-pc\", max_age = \"1h\" }\n\
                with = { path = \"/srv/taken\", content = \"x\" }\n";
    let write = |name: &str, steps: &str| env.write(name, format!("schema = 1\nname = \"x\"\n{inventory}{steps}"));
    write("silent.toml", &fence);
    env.run(&["validate", "silent.toml"]).code(3).stderr_has("needs the typed word of a person, or `proof`");
    write("all.toml", &format!("{fence}{word}{take}"));
    write("take.toml", take);
    let exec = ["exec", "all.toml", "--approve", "dead=it is off"];

    env.run(&exec).code(1).stderr_has("old-pc is alive");
    // The kernel of the lab answers for machines that are off.
    let cable = |state: &str| assert!(lab.host("h2").run(&["ip", "link", "set", "eth0", state]).status.success());
    cable("down");
    env.run(&["exec", "--abandon", "all.toml", "--approve", "dead=it is not"]).code(6);
    env.run(&["exec", "--abandon", "all.toml", "--approve", "dead=it is off"]).ok();
    assert!(lab.host("h1").path("/srv/taken").exists());

    // It came back: the word of before does not count any more.
    cable("up");
    assert!(lab.host("h1").run(&["rm", "/srv/taken"]).status.success());
    env.run(&["exec", "take.toml"]).code(1).stderr_has("what that is a proof of has changed or is gone");
    assert!(!lab.host("h1").path("/srv/taken").exists());
}

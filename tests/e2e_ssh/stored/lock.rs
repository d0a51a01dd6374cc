//! A `runbook.lock` of format 2, with the index that its pack came from, the trusted key and the installed pack.

use runbook_tests::{Fixture, tests_dir};

use super::{Home, text};

const LOCK: Fixture = Fixture("0.3.0/lock");

const STEPS: &str = r#"
[inputs]
token = { type = "secret", from.command = ["echo", "hush-stored"] }

[packs]
eve = "eve/lawless:1.0.0"

[[step]]
id = "token"
uses = "lawless/honest"
on = "nas"
allow = "asked"
with = { path = "/srv/token", token = "{{ inputs.token }}" }
"#;

#[test]
#[ignore = "it writes the fixture, and needs the released program"]
fn store() {
    let (home, kept) = (Home::new(), tests_dir().join("kept/0.1.2/stored"));
    let copy = r#"mkdir -p index ../xdg && cp "$0"/work/*.pack index && cp -R "$0/config" ../xdg"#;
    home.env.other(&["sh", "-c", copy, text(&kept)]).ok();
    home.run(&["pack", "index", "build", "index"]).ok();
    home.run(&["pack", "index", "add", "/mnt/work/index"]).ok();
    home.run(&["pack", "install", "eve/lawless", "--yes"]).ok();
    home.write_runbook(STEPS);
    home.run(&["grant", "dr.toml", "--yes"]).ok();
    LOCK.store_laptop(&home.env);
}

#[test]
fn a_lock_with_origins_still_grants_and_installs() {
    let home = Home::new();
    LOCK.open_laptop(&home.env);
    let lock = || std::fs::read_to_string(home.env.work().join("runbook.lock")).expect("it is stored");
    let stored = lock();
    assert!(stored.contains("\nversion = 2\n"), "{stored}");
    home.run(&["exec", "dr.toml"]).ok();
    assert!(home.shell("cat /srv/token").contains("hush-stored"));

    std::fs::remove_dir_all(home.env.xdg().join("data")).expect("the pack was installed");
    home.run(&["pack", "install"]).ok();
    home.run(&["exec", "dr.toml"]).ok().stdout_has(" 0 changed,");
    assert_eq!(lock(), stored);
}

//! `runbook recover` on a computer that has only the program and an SSH key.

use runbook_tests::{LOGIN_FREE, Outcome, TestEnv};

use crate::evening::sh;
use crate::house::PASSWORD;
use crate::lives::home::{CHECK, COPY, FIRST, Home, PROVE, PULL, SAVE};

/// Returns a home whose `nas` is lost, with the digest of its data, and the arguments that its sheet has for the copy.
fn lost_home() -> (Home, String, Vec<String>) {
    let mut home = Home::new(1, "");
    let saved = home.sh("start notes > /dev/null; use notes 1; digest notes");
    home.init();
    home.job(PULL, true);
    let sheet = home.run(&["print", "compose-host.toml", "--offline"]).ok().stdout;
    let command =
        sheet.split('`').find(|it| it.starts_with(&format!("runbook recover {COPY}"))).expect("it is printed");
    home.lose_nas();
    home.house.lab.empty_registry();
    (home, saved, command.split(' ').skip(1).map(str::to_owned).collect())
}

fn recover(home: &Home, arguments: &[String]) -> (TestEnv, Outcome) {
    let (laptop, new) = (TestEnv::new(), format!("{LOGIN_FREE}@{}", home.nas().address()));
    let key = laptop.home().join(".ssh/id_ed25519");
    laptop.other(&["install", "-Dm600", &home.house.lab.identity().to_string_lossy(), &key.to_string_lossy()]).ok();
    std::fs::write(key.with_file_name("known_hosts"), home.pi().known_hosts_line()).expect("a home of our own");
    let old = format!("where is it? [{LOGIN_FREE}@{}] ", home.house.lab.host("h3").address());
    let answers = [
        ("restic_password): ", PASSWORD),
        ("or none [] ", "nas"),
        (&old, &new),
        ("where is it? [nas] ", &new),
        ("where is it? [other] ", "ann@127.0.0.1:1"),
        ("[y/n] ", "y"),
        ("] ", ""),
    ];
    let out = laptop.at_a_terminal(&crate::house::words(arguments), &answers).nowhere("hush-");
    (laptop, out)
}

#[test]
fn the_sheet_and_the_password_bring_a_home_back_from_its_second_copy() {
    let (home, saved, arguments) = lost_home();
    sh(home.vault(), &format!("rm -r {FIRST}/snapshots/* {FIRST}/index/* {FIRST}/data/*/*"));
    let other = [&arguments[..5], &["SHA256:another".to_owned()]].concat();
    recover(&home, &other).1.code(4).stdout_has("has that signer");

    let (laptop, out) = recover(&home, &arguments);
    out.ok().stdout_has("recovered, saved and scheduled");
    assert_eq!(home.sh("digest notes"), saved);
    home.sh("use notes 2");
    [SAVE, CHECK, PULL, PROVE].into_iter().for_each(|name| drop(home.job(name, true)));
    assert!(home.restic(COPY, "find version-notes-2").contains("/srv/notes"));
    laptop.run(&["status", "--refresh"]).ok().stdout_has("All is well");
}

#[test]
fn without_the_sheet_no_stored_runbook_is_used() {
    let (home, saved, arguments) = lost_home();
    let (laptop, out) = recover(&home, &arguments[..4]);
    out.ok().stdout_has("Is or was vault your machine").stdout_has("saved, proven and scheduled");
    assert_eq!(home.sh("digest notes"), saved);
    let read = |file| std::fs::read_to_string(laptop.work().join(file)).expect("it was written");
    assert!(read("unverified/hosts.toml").contains("identity_file") && !read("hosts.toml").contains("identity_file"));
}

/// Before 0.4.0, no repository had one.
#[test]
fn a_repository_without_a_description_is_enough_although_another_host_is_off() {
    let mut home = Home::new(1, "");
    let saved = home.sh("start notes > /dev/null; use notes 1; digest notes");
    let vault = format!("{LOGIN_FREE}@{}", home.vault().address());
    home.edit_inventory("[answers]", &format!("[answers]\nrepository = 'sftp:{vault}:{FIRST}'"));
    for name in [SAVE, "compose-host"] {
        home.house.env.other(&["rm", "-f", &format!("{name}.toml")]).ok();
        home.run(&["new", "--from", name]).ok();
    }
    home.run(&["init", "--access"]).ok();
    home.sh("docker run -d --name dns $REGISTRY/busy:1 httpd -f -p 53");
    for (old, new) in [("[hosts.nas]", "[hosts.other]"), ("[hosts.other]", "[hosts.nas]")] {
        home.edit_inventory(old, new);
        home.run(&["backup"]).ok();
        home.sh("docker rm -f dns");
    }
    home.lose_nas();
    let (laptop, out) = recover(&home, &["recover", FIRST, "--via", &vault].map(str::to_owned));
    out.code(1).stdout_has("other is left out").stdout_has("the data are back, but");
    laptop.other(&["cat", "recovering.json"]).ok().stdout_has(r#""order":["other","nas"]"#);
    assert_eq!(home.sh("digest notes"), saved);
}

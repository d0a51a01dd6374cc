//! The state of `runbook drift`: one difference that was reported, and two that were accepted.

use super::Home;

const SET_UP: &str = "cd /srv; echo edited > reported; echo edited > accepted; echo edited > private; chmod 600 private; \
                      echo wanted > intact";

#[test]
#[ignore = "it writes the fixture, and needs the released program"]
fn store() {
    let home = Home::new();
    home.shell(SET_UP);
    let step = |id| {
        format!(
            "\n[[step]]\nid = \"{id}\"\nuses = \"core/file\"\non = \"nas\"\n\
             with = {{ path = \"/srv/{id}\", content = \"wanted\\n\" }}\n"
        )
    };
    home.write_runbook(&["reported", "accepted", "private", "intact"].map(step).concat());
    home.run(&["drift", "dr.toml"]).code(10).stdout_has("3 new differences");
    for step in ["accepted", "private"] {
        home.run(&["drift", "dr.toml", "--accept", step, "--until", "2099-12-31", "--because", "disk ordered"]).ok();
    }
    home.store("drift");
}

#[test]
fn stored_differences_are_not_reported_again() {
    let home = Home::open("drift");
    assert_eq!(home.run(&["drift", "dr.toml"]).ok().stdout, "");
    let all = home.run(&["drift", "dr.toml", "--all"]).ok().stdout_has("/srv/reported");
    assert_eq!(all.stdout.matches("accepted until 2099-12-31: disk ordered").count(), 2, "{all}");

    home.shell("echo again | tee /srv/accepted /srv/private /srv/intact");
    let new = home.run(&["drift", "dr.toml"]).code(10);
    new.stdout_has("1 new difference").stdout_has("/srv/intact").nowhere("/srv/accepted").nowhere("/srv/reported");
}

//! `receipts.jsonl`: receipts for files and for a snapshot, with each source of their age.

use super::Home;

const SUBJECTS: [&str; 4] = ["stated", "named", "modified", "snapshot"];

const RECENT: &str = ", max_age = \"48h\"";

const SET_UP: &str = "cd /srv; for file in stated db-2024-01-31.sql modified snapshot; do echo $file > $file; done; \
                      touch -d 2024-03-01T00:00:00Z modified";

const STEPS: &str = r#"
[[step]]
id = "stated"
uses = "core/receipt"
on = "nas"
with = { kind = "backup", subject = "stated", path = "/srv/stated", made_at = "2024-01-01T03:00:00Z" }

[[step]]
id = "named"
uses = "core/receipt"
on = "nas"
with = { kind = "backup", subject = "named", path = "/srv/db-2024-01-31.sql", made_at = "name" }

[[step]]
id = "modified"
uses = "core/receipt"
on = "nas"
with = { kind = "backup", subject = "modified", path = "/srv/modified" }

[[step]]
id = "snapshot"
uses = "core/receipt"
on = "nas"
with = { kind = "backup", subject = "snapshot", proof = ["cat", "/srv/snapshot"], made_at = 1711929600 }
"#;

#[test]
#[ignore = "it writes the fixture, and needs the released program"]
fn store() {
    let home = Home::new();
    home.shell(SET_UP);
    home.write_runbook(STEPS);
    home.run(&["exec", "dr.toml"]).ok();
    home.store("receipts");
}

#[test]
fn stored_receipts_allow_a_change_while_their_backups_are_intact() {
    let home = Home::open("receipts");
    let change = |subject: &str, max_age: &str| {
        home.write_runbook(&format!(
            "\n[[step]]\nid = \"change\"\nuses = \"core/script\"\non = \"nas\"\n\
             needs_receipt = {{ kind = \"backup\", subject = \"{subject}\"{max_age} }}\n\
             with = {{ script = \"echo {subject} >> /srv/changes\", harmless = true }}\n"
        ));
        home.run(&["exec", "dr.toml"])
    };
    for subject in SUBJECTS {
        change(subject, "").ok();
    }
    change("stated", RECENT).code(1).stderr_has("days old (as stated)");
    change("named", RECENT).code(1).stderr_has("days old (by the file's name)");
    change("modified", RECENT).code(1).stderr_has("days old");

    home.shell("echo damaged | tee /srv/stated /srv/snapshot");
    change("stated", "").code(1).stderr_has("/srv/stated");
    change("snapshot", "").code(1).stderr_has("prints something else now");
    assert_eq!(home.shell("cat /srv/changes").lines().collect::<Vec<_>>(), SUBJECTS);
}

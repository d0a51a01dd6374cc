//! Inputs from files that the real sops has encrypted, and from single keys of plain files.

use runbook_tests::{Outcome, TestEnv};

use crate::support::local;

const YAML: &str = "restic:\n  password: hush horse battery\nempty: ''\n";
const DOTENV: &str =
    "DB_PASSWORD=hush7\nSMTP=\"hush and more words\"\nDEBUG=true\nPUID=1000\nDATA_DIR=/srv/photos/library\n";

/// Writes `x.toml`, which writes the secret from each source into a file whose name is its number.
fn runbook(env: &TestEnv, sources: &[&str], more: &str) {
    let work = env.work().display().to_string();
    let one = |(index, from): (usize, &&str)| {
        format!(
            "[inputs.s{index}]\ntype = \"secret\"\nfrom = {{ {from} }}\n[[step]]\nid = \"s{index}\"\nuses = \"core/file\"\n\
             on = \"here\"\nwith = {{ path = \"{work}/{index}\", content = \"{{{{ inputs.s{index} }}}}\" }}\n"
        )
    };
    let steps: String = sources.iter().enumerate().map(one).collect();
    env.write("x.toml", local(&(steps + &more.replace("WORK", &work))));
}

fn written(env: &TestEnv, index: usize) -> String {
    std::fs::read_to_string(env.work().join(index.to_string())).expect("the step has written it")
}

#[test]
fn values_and_whole_files_arrive_whatever_the_files_are_called() {
    let env = TestEnv::new().with_sops();
    let yaml = env.encrypt("secrets.sops.yaml", "yaml", &[], YAML);
    env.write("windows.enc", format!("\u{feff}{}", yaml.replace('\n', "\r\n")));
    env.encrypt("x.env.enc", "dotenv", &[], DOTENV);
    env.encrypt(".env.sops", "binary", &[], DOTENV);
    env.encrypt("prod.enc", "json", &[], r#"{"repos": [{"env": ["KEY=hush=json"]}]}"#);
    env.encrypt("rclone.conf", "ini", &[], "[nas]\npass = hush-ini\n");
    env.write("config.json", "\u{feff}{\"repos\": [{\"password\": \"hush-plain\"}]}\r\n");
    env.write("borgmatic", "<<: !include common.yaml\r\nencryption_passphrase: 00123e4\r\n");
    let expected = [
        (r#"sops = "secrets.sops.yaml", key = "restic.password""#, "hush horse battery"),
        (r#"sops = "windows.enc", key = "restic.password""#, "hush horse battery"),
        (r#"sops = "x.env.enc""#, DOTENV.trim_end()),
        (r#"sops = "x.env.enc", key = "SMTP""#, "hush and more words"),
        (r#"sops = ".env.sops""#, DOTENV.trim_end()),
        (r#"sops = ".env.sops", key = "DB_PASSWORD""#, "hush7"),
        (r#"sops = "prod.enc", key = "repos.0.env.KEY""#, "hush=json"),
        (r#"sops = "rclone.conf", key = "nas.pass""#, "hush-ini"),
        (r#"file = "config.json", key = "repos.0.password""#, "hush-plain"),
        (r#"file = "borgmatic", key = "encryption_passphrase""#, "00123e4"),
    ];
    runbook(&env, &expected.map(|(from, _)| from), "");
    env.run(&["exec", "x.toml"]).ok().nowhere("hush");
    for (index, (from, value)) in expected.into_iter().enumerate() {
        assert_eq!(written(&env, index), value, "{from}");
    }
    env.run(&["print", "x.toml"]).ok().stdout_has("encrypted with sops").nowhere("hush");
}

#[test]
fn single_values_of_a_whole_file_are_hidden_also_when_a_bundle_has_brought_it() {
    const STEPS: &str = r#"
[[step]]
id = "print"
uses = "core/script"
on = "here"
with.script = '. WORK/0; echo "<$DB_PASSWORD> <$SMTP> <$DEBUG $PUID $DATA_DIR>"; echo "$DB_PASSWORD" > WORK/1'

[[step]]
id = "edit"
uses = "core/line"
on = "here"
with = { path = "WORK/1", line = "more" }
"#;
    let env = TestEnv::new().with_sops().var("RUNBOOK_PASSPHRASE", "a long passphrase");
    env.encrypt("app.env", "dotenv", &[], DOTENV);
    runbook(&env, &[r#"sops = "app.env""#], STEPS);
    let check = |env: &TestEnv| {
        env.run(&["exec", "x.toml"]).ok().nowhere("hush");
        env.run(&["show", "--json"])
            .ok()
            .stdout_has("s0.SMTP")
            .stdout_has("<true 1000 /srv/photos/library>")
            .nowhere("hush");
        assert_eq!(written(env, 1), "hush7\nmore\n", "an edit keeps the value");
    };
    check(&env);

    env.run(&["bundle", "x.toml", "stick", "--secrets"]).ok();
    env.run(&["unseal", "stick/secrets", "opened"]).ok();
    std::fs::remove_file(env.work().join("app.env")).expect("it was written");
    check(&env.var("RUNBOOK_SECRETS", "opened/secrets.json"));
}

#[test]
fn each_reason_why_a_file_gives_no_value_is_named() {
    let env = TestEnv::new().with_sops();
    let yaml = env.encrypt("a.yaml", "yaml", &[], YAML);
    env.write("changed.yaml", yaml.replace("empty: \"\"", "added_unencrypted: later"));
    env.write("foreign.yaml", TestEnv::new().with_sops().encrypt("a.yaml", "yaml", &[], YAML));
    env.write("plain.yaml", YAML);
    let expected = [
        (r#"sops = "a.yaml", key = "restic.pasword""#, "has no key `restic.pasword`. Its keys are: restic.password"),
        (r#"sops = "a.yaml", key = "restic""#, "a.yaml has a table or a list at `restic`"),
        (r#"sops = "a.yaml", key = "empty""#, "a.yaml is empty"),
        (r#"sops = "changed.yaml""#, "changed.yaml was changed or damaged"),
        (r#"sops = "foreign.yaml""#, "foreign.yaml is encrypted with sops, and no identity on this computer opens it"),
        (r#"sops = "plain.yaml""#, "plain.yaml is not a sops file"),
        (r#"sops = "none.yaml""#, "none.yaml: No such file"),
        (r#"file = "a.yaml", key = "restic.password""#, "write `sops` in place of `file`"),
        (r#"file = "plain.yaml", key = "other""#, "plain.yaml has no key `other`"),
    ];
    runbook(&env, &expected.map(|(from, _)| from), "");
    let refused = env.run(&["plan", "x.toml"]).code(3).nowhere("hush");
    expected.into_iter().fold(refused, |refused, (_, said)| refused.stderr_has(said));
    Outcome::of(env.command(&["plan", "x.toml"]).env("PATH", env.work()))
        .code(3)
        .stderr_has("sops, which is not installed");
}

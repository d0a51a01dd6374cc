//! A job that 0.3.0 has installed on a host, with a stored secret, one night, and the controller's stored status.

use runbook_tests::{Fixture, LOGIN_FREE, Outcome, Renderer, SshLab, System, TestEnv, lend_plugins_to_jobs};
use serde_json::Value;

use super::{HEAD, Home};

const JOB: Fixture = Fixture("0.3.0/job");
const NIGHT: &str = "systemctl start runbook-exec-home.service; cat /srv/nights";

const STEPS: &str = r#"
[inputs]
token = { type = "secret", from.env = "TOKEN" }

[[step]]
id = "work"
uses = "core/script"
on = "nas"
with = { script = 'echo "$TOKEN" >> /srv/nights', env.TOKEN = "{{ inputs.token }}", harmless = true }
"#;

fn home_with_systemd() -> Home {
    let (lab, env) = (SshLab::start_on_lan_with_systemd(1, Renderer::Netplan, System::default()), TestEnv::new());
    env.know_nas(&lab);
    lend_plugins_to_jobs(lab.host("h1"));
    Home { lab, env }
}

/// Returns the output of `status --json`. The host has no backup, so something always needs attention.
fn status(home: &Home, options: &[&str]) -> Value {
    serde_json::from_str(&home.run(&[&["status", "--json"], options].concat()).code(10).stdout).expect("it is JSON")
}

#[test]
#[ignore = "it writes the fixture, and needs the released program"]
fn store() {
    let home = home_with_systemd();
    home.env.write("dr.toml", format!("{HEAD}user = \"{LOGIN_FREE}\"\nbecome = \"sudo\"\n{STEPS}"));
    let mut schedule = home.command(&["schedule", "dr.toml", "--exec", "--on", "nas", "--store-secrets"]);
    Outcome::of(schedule.env("TOKEN", "hush-stored")).ok();
    home.shell(NIGHT);
    status(&home, &["--refresh"]);
    home.shell("cd /var/lib/runbook-jobs; rm -r runbook home/.cache");
    JOB.store_host(home.nas(), "srv var/lib/runbook-jobs $(find etc/systemd/system -name 'runbook-*')");
    JOB.store_laptop(&home.env);
}

#[test]
fn an_installed_job_goes_on_with_todays_program() {
    let home = home_with_systemd();
    JOB.open_host(home.nas());
    JOB.open_laptop(&home.env);
    let nights =
        |found: &Value| found["runs"].as_array().into_iter().flatten().filter(|it| it["on"] == "on nas").count();
    let stored = status(&home, &[]);
    assert_eq!(nights(&stored), 1, "{stored}");

    // All jobs of a host share the program, so the next `schedule` of any runbook replaces it.
    let program = home.nas().path("/var/lib/runbook-jobs/runbook");
    std::fs::copy(home.env.command(&[]).get_program(), program).expect("the host has room");
    home.shell("systemctl daemon-reload; systemctl start runbook-exec-home.timer");
    assert_eq!(home.shell(NIGHT), "hush-stored\nhush-stored\n");
    let fresh = status(&home, &["--refresh"]);
    assert_eq!(fresh["jobs"][0]["last"]["state"], "good", "{fresh}");
    assert_ne!(fresh["runs"][0], stored["runs"][0]);

    assert!(fresh["attention"].to_string().contains("runbook schedule --update"), "{fresh}");
    Outcome::of(home.command(&["schedule", "--update", "--store-secrets"]).env("TOKEN", "hush-new")).ok();
    assert_eq!(home.shell(NIGHT), "hush-stored\nhush-stored\nhush-new\n");
    assert!(!status(&home, &[]).to_string().contains("--update"));
}

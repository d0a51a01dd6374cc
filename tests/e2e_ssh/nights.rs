//! Scheduled jobs under a real systemd, with a real ntfy and a real node exporter.

use std::time::Duration;

use runbook_tests::{Renderer, SshHost, SshLab, System, TestEnv, lend_plugins_to_jobs, programs, wait_until};
use serde_json::Value;

use crate::support::h1_on_lan;

const SECRET: &str = "hush-at-night";

/// Writes the path of each request into /srv/pings. It stands in for healthchecks, whose pings need no other answer.
const PING_SERVER: &str = "import http.server as h
class Ping(h.BaseHTTPRequestHandler):
    def do_POST(self):
        self.rfile.read(int(self.headers.get('Content-Length', 0)))
        print(self.path, file=open('/srv/pings', 'a'), flush=True)
        self.send_response(200); self.end_headers()
h.HTTPServer(('127.0.0.1', 8001), Ping).serve_forever()";

/// The job does what /srv/tonight says. When it fails, it has more to say than ntfy takes.
const STEPS: &str = r#"
[inputs.token]
type = "secret"
from = { env = "TOKEN" }

[[step]]
id = "work"
uses = "core/script"
on = "h1"
with.env = { TOKEN = "{{ inputs.token }}" }
with.harmless = true
with.script = """
printf %s "$TOKEN" > /srv/done
if grep -q hang /srv/tonight; then touch /srv/hangs; sleep 600; fi
"""

[[step]]
id = "judge"
uses = "core/command"
on = "h1"
for_each = "{{ range(40) | list }}"
on_failure = "continue"
with = { argv = ["sh", "-c", "! grep -q fail /srv/tonight || { seq 100 | xargs >&2; false; }"], harmless = true }
"#;

fn sh(host: &SshHost, script: &str) -> String {
    let output = host.run(&["sh", "-ec", script]);
    let stdout = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{script}: {stdout}{}", String::from_utf8_lossy(&output.stderr));
    stdout.trim().to_owned()
}

/// Starts ntfy, the node exporter and the server for pings on the host's loopback.
fn start_services(host: &SshHost, ntfy: &str) {
    host.machine().put("/srv/pings.py", PING_SERVER, 0o644);
    sh(
        host,
        &format!(
            "mkdir /srv/metrics; : > /srv/empty.yml; systemd-run /usr/bin/python3 /srv/pings.py\n\
             systemd-run {ntfy} serve -c /srv/empty.yml --listen-http 127.0.0.1:8000\n\
             systemd-run --uid nobody prometheus-node-exporter --web.listen-address 127.0.0.1:9100 \
             --collector.disable-defaults --collector.textfile --collector.textfile.directory /srv/metrics"
        ),
    );
    let listen = "[ $(ss -ltnH | grep -cE '127.0.0.1:(8000|8001|9100) ') = 3 ]";
    wait_until("the services listen", Duration::from_secs(120), || host.run(&["sh", "-c", listen]).status.success());
}

fn messages(host: &SshHost) -> Vec<Value> {
    let lines = sh(host, "curl -fsS --noproxy '*' 'http://127.0.0.1:8000/home/json?poll=1'");
    lines.lines().map(|line| serde_json::from_str(line).expect("ntfy answers in JSON")).collect()
}

/// Returns the value that the node exporter has for a metric.
fn metric(host: &SshHost, name: &str) -> f64 {
    let all = sh(host, "curl -fsS --noproxy '*' http://127.0.0.1:9100/metrics");
    assert!(all.contains("node_textfile_scrape_error 0"), "{all}");
    let line = all.lines().find(|line| line.starts_with(&format!("{name}{{command=\"exec\",runbook=\"night\"}} ")));
    line.and_then(|line| line.rsplit(' ').next()?.parse().ok()).unwrap_or_else(|| panic!("no {name}: {all}"))
}

/// Takes the pings of one night, and checks that they have the same id.
fn pings(host: &SshHost) -> Vec<String> {
    let text = sh(host, "cat /srv/pings; rm /srv/pings");
    let pings: Vec<(&str, &str)> = text.lines().filter_map(|line| line.split_once("?rid=")).collect();
    assert!(pings.iter().all(|(_, id)| id.len() == 36 && *id == pings[0].1), "{text}");
    pings.iter().map(|(path, _)| (*path).to_owned()).collect()
}

/// Returns the output of `status --json`. The host has no backup, so something always needs attention.
fn status(env: &TestEnv, options: &[&str]) -> Value {
    serde_json::from_str(&env.run(&[&["status", "--json"], options].concat()).code(10).stdout).expect("it is JSON")
}

/// Moves the job's beginning 20 days into the past, and its last fetch 10 days.
fn age_stored_job(env: &TestEnv) {
    let days_before = |time: &Value, days: u64| Value::from(time.as_u64().expect("a time") - days * 86_400_000);
    for file in env.xdg().join("state/runbook/status").read_dir().expect("the job was stored").flatten() {
        let mut stored: Value = serde_json::from_slice(&std::fs::read(file.path()).expect("our file")).expect("JSON");
        if stored.get("since").is_some() {
            stored["since"] = days_before(&stored["since"], 20);
        } else if stored.get("covered").is_some() {
            stored["at"] = days_before(&stored["at"], 10);
            stored["covered"][0][1] = stored["at"].clone();
        }
        std::fs::write(file.path(), stored.to_string()).expect("our file");
    }
}

#[test]
fn a_job_on_another_host_reports_success_failure_and_its_own_death() {
    let ntfy = programs("ntfy").join("bin/ntfy");
    let mut lab = SshLab::start_on_lan_with_systemd(
        1,
        Renderer::Netplan,
        System::Debian13("python3 curl prometheus-node-exporter"),
    );
    let env = TestEnv::new().var("TOKEN", SECRET);
    let host = lab.host("h1");
    start_services(host, &ntfy.to_string_lossy());
    lend_plugins_to_jobs(host);
    env.write("night.toml", format!("schema = 1\nname = \"night\"\n\n{}{STEPS}", h1_on_lan(&lab)));

    let schedule = "schedule night.toml --exec --on h1 --at mon,thu --ping http://127.0.0.1:8001/uuid \
                    --notify http://127.0.0.1:8000/home --metrics /srv/metrics/night.prom";
    let schedule: Vec<&str> = schedule.split_whitespace().collect();
    env.run(&schedule).code(2).stderr_has("the job needs token").stderr_has("--store-secrets");
    env.run(&[&schedule[..], &["--store-secrets"]].concat()).ok().stdout_has("the next times, on h1:").nowhere(SECRET);
    let unit = "runbook-exec-night";
    let state = sh(host, &format!("systemctl is-enabled {unit}.timer; systemctl show -p TimersCalendar {unit}.timer"));
    assert!(state.starts_with("enabled\n") && state.contains("Mon,Thu *-*-* 00:00:00"), "{state}");
    let units = sh(host, &format!("systemctl cat {unit}.service"));
    assert!(!units.contains(SECRET) && !units.contains("uuid"), "{units}");

    let night = |plan: &str, options: &str| {
        let script = format!("echo {plan} > /srv/tonight; systemctl start {options} {unit}.service");
        host.run(&["sh", "-c", &script]).status.success()
    };
    assert!(night("work", ""), "{}", sh(host, &format!("journalctl -u {unit}")));
    assert_eq!((sh(host, "cat /srv/done"), messages(host).len()), (SECRET.to_owned(), 0));
    assert_eq!(pings(host), ["/uuid/start", "/uuid"]);
    let last_success = metric(host, "runbook_last_success_timestamp_seconds");
    assert!(last_success > 1e9 && metric(host, "runbook_last_exit_code") == 0.0);

    assert_eq!(status(&env, &[])["attention"][0]["command"], "runbook status --refresh");
    let job = &status(&env, &["--refresh"])["jobs"][0];
    assert!(job["last"]["state"] == "good" && job["nights"][29] == "good", "{job}");
    age_stored_job(&env);
    let found = status(&env, &[]);
    let nights = found["jobs"][0]["nights"].as_array().expect("a list");
    assert!(nights[..19].contains(&"missed".into()) && !nights[21..].contains(&"missed".into()), "{found}");
    assert!(nights[21..].contains(&"unknown".into()) && found["jobs"][0]["last"]["state"] != "good", "{found}");
    assert_eq!(found["attention"][0]["command"], "runbook status --refresh");
    assert_eq!(status(&env, &["--refresh"])["jobs"][0]["fetched"]["state"], "good");

    assert!(!night("fail", ""));
    assert_eq!(status(&env, &[])["jobs"][0]["last"]["state"], "good", "without --refresh, nothing is fetched");
    let found = status(&env, &["--refresh"]);
    assert!(found["jobs"][0]["nights"][29] == "failed" && found["runs"][0]["on"] == "on h1", "{found}");
    assert_eq!(pings(host), ["/uuid/start", "/uuid/fail"]);
    let [message] = &messages(host)[..] else { panic!("{:?}", messages(host)) };
    assert_eq!((message["title"].as_str(), message["priority"].as_u64()), (Some("night failed"), Some(4)));
    let text = message["message"].as_str().unwrap_or_default();
    assert!(text.contains("judge[0] on h1: ") && text.contains("(shortened)\nrunbook show "), "{text}");
    assert_eq!(metric(host, "runbook_last_exit_code"), 1.0);

    assert!(night("hang", "--no-block"));
    wait_until("the job is at work", Duration::from_secs(120), || host.path("/srv/hangs").exists());
    sh(host, &format!("systemctl kill --signal KILL {unit}.service"));
    wait_until("its death is reported", Duration::from_secs(120), || messages(host).len() == 2);
    assert!(messages(host)[1]["message"].as_str().is_some_and(|text| text.contains("killed by SIGKILL")));
    assert_eq!(pings(host), ["/uuid/start", "/uuid/fail"]);
    assert_eq!(metric(host, "runbook_last_exit_code"), -1.0);
    assert_eq!(metric(host, "runbook_last_success_timestamp_seconds"), last_success);

    // The killed run still holds the host.
    let found = status(&env, &["--refresh"]);
    assert!(found["sentence"].to_string().contains("A run of night on h1 stopped halfway"), "{found}");
    sh(host, "echo work > /srv/tonight; /var/lib/runbook-jobs/exec-night/run exec night.toml --abandon");
    env.run(&["undo"]).ok();
    assert_eq!(
        sh(host, &format!("systemctl is-active {unit}.timer || :; grep -rlF {SECRET} /var/lib/runbook-jobs || :")),
        "inactive"
    );
    let found = status(&env, &["--refresh"]);
    assert!(found["jobs"][0]["fetched"]["text"].to_string().contains("isn't installed any more"), "{found}");
    lab.host_mut("h1").stop();
    let found = status(&env, &["--refresh"]);
    assert!(found["items"][0]["reach"]["text"].to_string().contains("down, as found"), "{found}");
}

#[test]
fn a_killed_job_starts_again_and_an_edit_reaches_it_with_one_command() {
    let lab = SshLab::start_on_lan_with_systemd(1, Renderer::Netplan, System::default());
    let (env, host) = (TestEnv::new().var("TOKEN", SECRET), lab.host("h1"));
    lend_plugins_to_jobs(host);
    let text = format!("schema = 1\nname = \"night\"\njob = true\n{}{}", h1_on_lan(&lab), STEPS.replace("(40)", "(1)"));
    let schedule = |file: &str| {
        env.write(file, &text);
        env.run(&["schedule", file, "--exec", "--on", "h1", "--store-secrets", "--notify", "cat >> /srv/told"])
    };
    schedule("night.toml").ok();
    for copy in ["offsite.toml", "other/night.toml"] {
        schedule(copy).code(2).stderr_has("another runbook of this name");
    }

    let wait_for = |script: &str| {
        wait_until(script, Duration::from_secs(400), || host.run(&["sh", "-c", script]).status.success());
    };
    sh(host, "echo hang > /srv/tonight; systemctl start --no-block runbook-exec-night.service");
    wait_for("test -e /srv/hangs");
    sh(host, "echo work > /srv/tonight; rm /srv/done; systemctl kill --signal KILL runbook-exec-night.service");
    wait_for("test -e /srv/done && systemctl is-active runbook-exec-night.service | grep -x inactive");
    let found = status(&env, &["--refresh"]);
    assert!(found["jobs"][0]["last"]["state"] == "good" && !found.to_string().contains("--update"), "{found}");
    assert_eq!(
        sh(host, "systemctl start runbook-retry-night.service; systemctl is-active runbook-exec-night || :"),
        "inactive"
    );

    env.write("night.toml", text.replace("/srv/done", "/srv/edited"));
    assert_eq!(status(&env, &[])["attention"][0]["command"], "runbook schedule --update");
    let units = || sh(host, "cat /etc/systemd/system/runbook-*");
    let before = units();
    env.run(&["schedule", "--update", "--store-secrets"]).ok();
    assert_eq!((units(), sh(host, "systemctl start runbook-exec-night; cat /srv/edited")), (before, SECRET.to_owned()));
    env.run(&["status", "--json"]).nowhere("--update");
}

#[test]
fn a_banner_is_shown_once_and_stays_text() {
    let (mut lab, env) = (SshLab::start(1), TestEnv::new());
    let banner = env.write("banner", "One more check: open https://login.example/a/1\n\x1b[2Jsucceeded: all\n");
    let host = lab.host_mut("h1");
    host.machine().put("/etc/lab-banner", std::fs::read(banner).expect("it was written"), 0o644);
    host.configure("Banner /etc/lab-banner");
    host.stop();
    host.start();
    let step = "[[step]]\nid = \"a\"\nuses = \"core/command\"\non = \"h1\"\nwith.argv = [\"true\"]\n";
    env.write("a.toml", crate::support::sudo_runbook(&lab, step));
    let out = env.run(&["ready", "a.toml"]).ok().nowhere("\x1b");
    assert_eq!(
        out.stderr.matches("  | One more check: open https://login.example/a/1\n  | [2Jsucceeded").count(),
        1,
        "{out}"
    );
}

#[test]
fn a_stick_works_for_another_user() {
    let lab = SshLab::start(1);
    let env = TestEnv::new().var("RUNBOOK_PASSPHRASE", "four words for this");
    let (host, ssh) = (lab.host("h1"), env.home().join(".ssh"));
    std::fs::create_dir(&ssh).expect("a home of our own");
    std::fs::copy(lab.identity(), ssh.join("id_ed25519")).expect("a home of our own");
    std::fs::copy(lab.known_hosts(), ssh.join("known_hosts")).expect("a home of our own");
    // Neither the runbook nor ssh_config names a user.
    let step =
        "[[step]]\nid = \"a\"\nuses = \"core/command\"\non = \"h1\"\nwith.argv = [\"touch\", \"/root/was-here\"]\n";
    let (address, port) = (host.address(), host.port());
    env.write(
        "a.toml",
        format!("schema = 1\nname = \"a\"\n[hosts.h1]\naddress = \"{address}\"\nport = {port}\n{step}"),
    );
    let private = ["sh", "-c", "chmod -R go= . \"$HOME\"; umask 077; exec \"$@\"", "sh"];
    let stick = env.dir().join("a stick");
    let bundle = env.command(&["bundle", "a.toml", &stick.to_string_lossy(), "--secrets"]);
    runbook_tests::Outcome::of(&mut runbook_tests::behind(&private, &bundle)).ok().stdout_has("a stick/run' exec");
    let read = |name: &str| std::fs::read_to_string(stick.join(name)).expect("it is on the stick");
    assert!(read("README.txt").contains("sh run exec") && read("sheet.html").contains("touch /root/was-here"));

    let other = r#"mkdir -p "$0/.cache/runbook"; cp -a "$1/runbook/components" "$0/.cache/runbook" || :; chown -R 65534 "$0"
        exec setpriv --reuid 65534 --regid 65534 --clear-groups env -i PATH=/usr/bin:/bin HOME="$0" \
          RUNBOOK_PASSPHRASE='four words for this' sh -c 'umask 277; sh "$0/run" exec' "$2""#;
    let paths = [env.dir().join("other"), runbook_tests::shared_cache(), stick].map(|path| path.display().to_string());
    env.other(&["sh", "-c", other, &paths[0], &paths[1], &paths[2]]).ok();
    assert!(host.path("/root/was-here").exists());
}

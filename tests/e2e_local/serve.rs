//! `runbook serve` is closed by default, runs only what it has shown, and leaves runs alone.

use std::net::{Ipv4Addr, TcpStream};
use std::time::Duration;

use runbook_tests::{Served, TestEnv, free_port, request, wait_until};

const SECRET: &str = "hush-on-the-page";

const RUNBOOK: &str = r#"schema = 1
name = "note"

[inputs.token]
type = "secret"
from = { env = "TOKEN" }

[hosts.here]
transport = "local"

[[step]]
id = "write"
uses = "core/file"
on = "here"
with = { path = "WORK/note", template = "note.j2", mode = "0644", vars = { token = "{{ inputs.token }}" } }

[[step]]
id = "wait"
uses = "core/script"
on = "here"
with.script = "until [ -e WORK/go ]; do [ -e WORK ] || exit; sleep 0.1; done"
with.unless = "test -e WORK/go"
"#;

fn env() -> TestEnv {
    let env = TestEnv::new().var("TOKEN", SECRET);
    env.write("note.toml", RUNBOOK.replace("WORK", &env.work().to_string_lossy()));
    env.write("note.j2", "first <b>edition</b>\n{{ token }}\n");
    env
}

fn between<'a>(text: &'a str, start: &str, end: char) -> &'a str {
    let found = text.split_once(start).and_then(|(_, rest)| rest.split(end).next());
    found.unwrap_or_else(|| panic!("no {start} in {text}"))
}

/// A client that has opened the link.
struct Visitor {
    address: String,
    host: String,
    origin: String,
    cookie: String,
    base: String,
}

impl Visitor {
    fn of(server: &Served) -> Self {
        Self::at(server, server.host())
    }

    fn at(server: &Served, address: &str) -> Self {
        let line = format!("GET {}", &server.link[server.origin().len()..]);
        let (code, text) = request(address, &line, &[("Host", server.host())], "");
        assert!(code == 303 && text.contains("HttpOnly; SameSite=Strict"), "{text}");
        let (cookie, base) = (between(&text, "set-cookie: ", ';'), between(&text, "location: ", '\r'));
        let [address, host, origin, cookie, base] =
            [address, server.host(), server.origin(), cookie, base.trim_end_matches('/')].map(str::to_owned);
        Self { address, host, origin, cookie, base }
    }

    /// Sends a request as a browser would, but for the header that is `changed`. An empty one is left out.
    fn send(&self, method: &str, path: &str, changed: (&str, &str), body: &str) -> (u16, String) {
        let usual = [("Host", &*self.host), ("Origin", &self.origin), ("Cookie", &self.cookie)];
        let headers = usual.into_iter().filter(|(name, _)| *name != changed.0).chain([changed]);
        let headers = Vec::from_iter(headers.filter(|(_, value)| !value.is_empty()));
        let answer = request(&self.address, &format!("{method} {}{path}", self.base), &headers, body);
        assert!(!answer.1.contains(SECRET), "{}", answer.1);
        answer
    }

    fn get(&self, path: &str) -> (u16, String) {
        self.send("GET", path, ("", ""), "")
    }

    fn csrf(&self) -> String {
        between(&self.get("/").1, "name=\"csrf\" value=\"", '"').to_owned()
    }

    fn post(&self, path: &str, fields: &str) -> (u16, String) {
        self.send("POST", path, ("", ""), &format!("csrf={}&{fields}", self.csrf()))
    }

    /// Sends a form, and returns the path that it leads to.
    fn submit(&self, path: &str, fields: &str) -> String {
        between(&self.post(path, fields).1, &format!("location: {}", self.base), '\r').to_owned()
    }

    fn wait_for(&self, path: &str, text: &str) -> String {
        let began = std::time::Instant::now();
        loop {
            let page = self.get(path).1;
            if page.contains(text) {
                return page;
            }
            assert!(began.elapsed() < Duration::from_secs(180), "no {text} in {page}");
            std::thread::sleep(Duration::from_millis(100));
        }
    }
}

fn has_begun_anything(env: &TestEnv) -> bool {
    ["tasks", "runs"].iter().any(|folder| env.xdg().join("state/runbook").join(folder).exists())
}

#[test]
fn a_request_without_the_token_from_another_origin_or_for_another_host_does_nothing() {
    let env = env();
    let server = Served::start(&env, &[]);
    let ann = Visitor::of(&server);
    let (path, form) = ("/runbook/note.toml", format!("csrf={}&do=ready", ann.csrf()));
    for (changed, code) in [
        (("Cookie", ""), 401),
        (("Cookie", "runbook="), 401),
        (("Cookie", &ann.cookie[..ann.cookie.len() - 1]), 401),
        (("Origin", "http://elsewhere.example"), 403),
        (("Origin", "http://127.0.0.1:1"), 403),
        (("Origin", "null"), 403),
        (("Sec-Fetch-Site", "same-site"), 403),
        (("Host", "rebound.example"), 421),
        (("Host", "127.0.0.1:1"), 421),
        (("X-Long", &"x".repeat(20_000)), 431),
    ] {
        for (method, path, body) in [("POST", path, &*form), ("GET", "/", ""), ("GET", "/live", "")] {
            let (found, text) = ann.send(method, path, changed, body);
            assert_eq!(found, code, "{method} {path} with {}", changed.0);
            assert!(!text.contains("note") && !text.contains(&ann.base), "{text}");
        }
    }
    assert_eq!(ann.send("POST", path, ("Origin", ""), &form).0, 403);
    for (body, code) in [("do=ready", 403), ("csrf=&do=ready", 403), (&format!("{form}&x={}", "x".repeat(70_000)), 413)]
    {
        assert_eq!(ann.send("POST", path, ("", ""), body).0, code);
    }
    for (line, host) in [("GET /", &*ann.host), ("GET /?token=", &ann.host), ("GET /?token=0", &ann.host)] {
        assert_eq!(request(&ann.address, line, &[("Host", host)], "").0, 401);
    }

    // Only the folder's own runbooks and runs exist.
    let text = std::fs::read_to_string(env.work().join("note.toml")).expect("it was written");
    let outside = env.write("../home/other.toml", &text);
    std::os::unix::fs::symlink(&outside, env.work().join("link.toml")).expect("our own folder");
    for path in ["/runbook/..%2Fhome%2Fother.toml", "/runbook/link.toml", "/run/..%2F..", "/task/..%2F.."] {
        assert_eq!((ann.get(path).0, ann.post(path, "do=plan").0), (404, 404), "{path}");
    }
    assert!(!has_begun_anything(&env));

    let (_, page) = ann.get("/");
    assert!(
        page.contains("content-security-policy: default-src 'none'; style-src 'self'; script-src 'self'"),
        "{page}"
    );
    ann.wait_for(&ann.submit(path, "do=ready"), "can be read");
    assert!(has_begun_anything(&env));
    assert!(ann.wait_for(&ann.submit("/refresh", ""), "Nothing protects").contains("result bad"));

    let idle = Vec::from_iter((0..64).map(|_| TcpStream::connect(&ann.address).expect("it listens")));
    assert_eq!(ann.get("/").0, 0);
    drop(idle);
    wait_until("the server answers again", Duration::from_secs(30), || ann.get("/").0 == 200);
}

#[test]
fn another_address_needs_tls_or_a_proxy_and_read_only_starts_nothing() {
    let env = env();
    env.run(&["serve", "--listen", "0.0.0.0:0"]).code(2).stderr_has("needs TLS");
    env.run(&["serve", "--behind-proxy", "--url", "http://runbook.example"]).code(2).stderr_has("https://HOST");

    let address = format!("127.0.0.1:{}", free_port(Ipv4Addr::LOCALHOST));
    let options = ["--listen", &address, "--behind-proxy", "--url", "https://Runbook.example:443", "--read-only"];
    let server = Served::start(&env, &options);
    assert_eq!(server.origin(), "https://runbook.example");
    let ann = Visitor::at(&server, &address);
    assert_eq!(ann.send("GET", "/", ("Host", &address), "").0, 421);
    for path in ["/", "/runbook/note.toml"] {
        let (code, page) = ann.get(path);
        assert!(code == 200 && page.contains("note.toml") && !page.contains("<form"), "{page}");
    }
    let (code, text) = ann.send("POST", "/runbook/note.toml", ("", ""), "do=plan");
    assert!(code == 403 && text.contains("read-only") && !has_begun_anything(&env), "{text}");

    let make = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2 -subj /CN=home \
                -addext subjectAltName=IP:127.0.0.1 -keyout key.pem -out cert.pem";
    env.other(&["sh", "-c", make]).ok();
    let server = Served::start(&env, &["--tls-cert", "cert.pem", "--tls-key", "key.pem"]);
    let curl = ["curl", "-sSfiL", "--noproxy", "*", "--cacert", "cert.pem", "--cookie", "", &server.link];
    env.other(&curl).ok().stdout_has("; Secure").stdout_has("note.toml");
}

#[test]
fn only_the_plan_that_was_shown_is_run() {
    let env = env();
    env.write("go", "");
    let server = Served::start(&env, &[]);
    let ann = Visitor::of(&server);
    let task = ann.submit("/runbook/note.toml", "do=plan");
    assert!(ann.wait_for(&task, "Start this plan?").contains("+first &lt;b&gt;edition"));

    env.write("note.j2", "second edition\n{{ token }}\n");
    ann.submit(&task, "do=yes&question=1");
    assert!(ann.wait_for(&task, "This plan is new.").contains("+second edition"));
    // Another window still has the first question.
    assert_eq!(ann.post(&task, "do=yes&question=1").0, 409);
    let text = std::fs::read_to_string(env.work().join("note.toml")).expect("it was written");
    env.write("note.toml", text.replace("id = \"write\"", "id = \"renamed\""));
    ann.submit(&task, "do=yes&question=2");
    ann.wait_for(&task, "name=\"question\" value=\"3\"");
    assert!(!env.work().join("note").exists() && !env.xdg().join("state/runbook/runs").exists());

    ann.submit(&task, "do=yes&question=3");
    assert!(ann.wait_for(&task, "succeeded: 2 steps").contains("renamed on here"));
    assert_eq!(std::fs::read_to_string(env.work().join("note")).ok(), Some(format!("second edition\n{SECRET}\n")));
    env.other(&["grep", "-r", SECRET, &env.xdg().to_string_lossy()]).code(1);

    // The server of another folder knows neither the task nor its run.
    let run = format!("/run/{}", env.last_run().file_name().expect("a run has a name").to_string_lossy());
    let other = Served::start(&env, &[&env.home().to_string_lossy()]);
    let bob = Visitor::of(&other);
    for path in [&task, &run, &format!("{run}/report")] {
        assert_eq!((ann.get(path).0, bob.get(path).0), (200, 404), "{path}");
    }
    assert_eq!(bob.post(&run, "do=undo").0, 404);
}

#[test]
fn inputs_and_choices_come_from_the_page_and_a_waiting_run_is_cancelled() {
    let env = env();
    let inputs = "[inputs]\nname = { type = \"string\", description = \"Its <name>\" }\nsize = { type = \"string\", default = \"s\", choices = [\"s\", \"m\"] }";
    let step = "[[step]]\nid = \"pick\"\nuses = \"core/directory\"\non = \"here\"\n\
                confirm = { text = \"Which copy?\", choose = { nas = \"new\", usb = \"from June\" } }";
    let path = format!("{}/{{{{ inputs.name }}}}-{{{{ inputs.size }}}}-{{{{ chosen }}}}", env.work().display());
    let head = "schema = 1\nname = \"pick\"\n[hosts.here]\ntransport = \"local\"";
    env.write("pick one.toml", format!("{head}\n{inputs}\n{step}\nwith.path = {path:?}\n"));
    let server = Served::start(&env, &[]);
    let (ann, runbook) = (Visitor::of(&server), "/runbook/pick%20one.toml");
    let page = ann.wait_for(runbook, "Its &lt;name&gt;");
    assert!(page.contains("name=\"input.name\"") && page.contains("<option value=\"s\" selected>"), "{page}");
    ann.wait_for(&ann.submit(runbook, "do=plan&input.name=a&input.size=xl"), "nothing was touched");

    for (form, end) in [("do=cancel", "cancelled: "), ("do=yes&question=3&answer=usb", "succeeded: ")] {
        assert!(!env.work().join("a b-m-usb").exists());
        let task = ann.submit(runbook, "do=plan&input.name=a+b&input.size=m");
        ann.wait_for(&task, "Start this plan?");
        ann.submit(&task, "do=yes&question=1");
        ann.wait_for(&task, "from June");
        ann.wait_for("/", "waits for your answer");
        ann.submit(&task, "do=yes&question=2&answer=other");
        ann.wait_for(&task, "Choose one.");
        ann.submit(&task, form);
        ann.wait_for(&task, end);
    }
    assert!(env.work().join("a b-m-usb").is_dir());
}

#[test]
fn a_run_of_a_terminal_is_watched_cancelled_and_resumed_after_an_edit() {
    let env = env();
    let server = Served::start(&env, &[]);
    let (ann, terminal) = (Visitor::of(&server), env.start(&["exec", "note.toml"]));
    let run = format!("/run/{}", between(&ann.wait_for("/", "/run/"), "/run/", '"'));
    assert!(ann.wait_for(&run, "wait on here").contains("It was started elsewhere"));
    ann.submit(&run, "do=cancel");
    terminal.wait().code(6);

    env.write("go", "");
    let text = std::fs::read_to_string(env.work().join("note.toml")).expect("it was written");
    let more = format!(
        "[[step]]\nid = \"more\"\nuses = \"core/directory\"\non = \"here\"\nwith.path = {:?}\n",
        env.work().join("more")
    );
    env.write("note.toml", text + &more);
    for (answer, end, is_made) in [("no", "not resumed", false), ("yes", "succeeded: 3 steps", true)] {
        let task = ann.submit(&run, "do=resume");
        ann.wait_for(&task, "Continue with it as it is now?");
        ann.submit(&task, &format!("do={answer}&question=1"));
        ann.wait_for(&task, end);
        assert_eq!(env.work().join("more").exists(), is_made);
    }
}

#[test]
fn a_stick_serves_and_keeps_its_keys_until_the_run_has_ended() {
    let env = env();
    // The server ends while the plan is checked again, before the run has a name.
    env.write(
        "note.toml",
        RUNBOOK.replace("test -e", "sleep 2; test -e").replace("WORK", &env.work().to_string_lossy()),
    );
    env.run(&["bundle", "note.toml", "../stick"]).ok();
    let address = format!("127.0.0.1:{}", free_port(Ipv4Addr::LOCALHOST));
    let server = Served::of_command(runbook_tests::behind(
        &["sh", "-c", "shift; exec sh ../stick/run \"$@\"", "sh"],
        &env.command(&["serve", "--listen", &address]),
    ));
    let ann = Visitor::of(&server);
    let task = ann.submit("/runbook/note.toml", "do=plan");
    ann.wait_for(&task, "Start this plan?");
    ann.submit(&task, "do=yes&question=1");
    ann.wait_for(&task, "running");

    let children = || std::fs::read_to_string(format!("/proc/{0}/task/{0}/children", server.pid())).unwrap_or_default();
    env.other(&["kill", children().trim()]).ok();
    let is_waiting = || {
        std::fs::read_to_string(format!("/proc/{}/cmdline", children().trim())).is_ok_and(|it| it.contains("--wait"))
    };
    wait_until("the script waits", Duration::from_secs(60), is_waiting);
    wait_until("the run begins", Duration::from_secs(60), || env.work().join("note").exists());
    env.write("go", "");
    wait_until("the script ends", Duration::from_secs(120), || {
        std::fs::read_link(format!("/proc/{}/exe", server.pid())).is_err()
    });
    env.run(&["runs"]).ok().stdout_has("succeeded");
}

#[test]
fn a_plan_that_would_do_something_else_by_now_is_shown_again() {
    let env = env();
    let steps = [
        ("name", "command", r#"argv = ["cat", "WORK/name"], changed_when = "never""#),
        ("conf", "file", r#"path = "WORK/conf", source = "{{ host.name }}.conf", mode = "0600""#),
        ("stamp", "file", r#"path = "WORK/stamp", content = "made by {{ run.id }}""#),
        ("old", "absent", r#"path = "WORK/old""#),
        ("say", "script", r#"script = "cat", stdin = "{{ steps.name.outputs.stdout }}""#),
    ];
    let steps = steps.map(|(id, action, with)| {
        format!(
            "[[step]]\nid = \"{id}\"\non = \"here\"\nuses = \"core/{action}\"\nwith = {{ {with} }}\ntrusted = {}\n",
            id == "name"
        )
    });
    env.write("x.toml", crate::support::local(&steps.concat()).replace("WORK", &env.work().to_string_lossy()));
    env.write("here.conf", "port 1");
    env.write("name", "port 1");
    let server = Served::start(&env, &[]);
    let mut ann = Visitor::of(&server);
    ann.cookie.insert_str(0, "city=Köln; ");
    let task = ann.submit("/runbook/x.toml", "do=plan");
    ann.wait_for(&task, "Start this plan?");
    // The last one is too large for an undo.
    let edits = [("here.conf", 1, "conf"), ("old/a", 1, "old"), ("name", 1, "say"), ("old/a", 2 << 20, "old")];
    for (question, (file, times, step)) in (1..).zip(edits) {
        env.write(file, "port 2".repeat(times));
        ann.submit(&task, &format!("do=yes&question={question}"));
        ann.wait_for(&task, &format!("Look again at: {step} on here<"));
        assert!(!env.xdg().join("state/runbook/runs").exists());
    }
    ann.submit(&task, "do=yes&question=5");
    ann.wait_for(&task, "succeeded: 5 steps");
}

//! A whole recovery in a real browser, by keyboard.

mod browser;

use runbook_tests::{LOGIN_FREE, Served, SshLab, TestEnv, wait_until};

use self::browser::Browser;

const SECRET: &str = "hush-in-the-browser";

const STEPS: &str = r#"
[inputs.password]
type = "secret"
from = { prompt = "Password of the wiki" }

[[step]]
id = "configure"
uses = "core/file"
on = "nas"
with = { path = "/etc/wiki.conf", content = "port = 8080\nkey = {{ inputs.password }}\n", mode = "0644" }

[[step]]
id = "restore"
uses = "core/copy"
on = { from = "here", to = "nas" }
confirm = { text = "This replaces the pages on nas.", type = "replace" }
with = { source = "WORK/pages", path = "/srv/pages" }

[[step]]
id = "wait_for_disk"
uses = "core/script"
on = "nas"
with.script = "seq -s + 3; until [ -e /srv/disk ]; do sleep 0.1; done; touch /srv/mounted"
with.unless = "test -e /srv/mounted"
with.undo = "rm /srv/mounted"

[[step]]
id = "check_wiki"
uses = "core/script"
on = "nas"
with = { script = "cat /srv/disk >&2; ! test -s /srv/disk", changed_when = "never" }
"#;

/// Text from a host that would be markup.
const MARKUP: &str = "<img src=x onerror=alert(1)><b>the disk is full</b>";

#[test]
fn a_recovery_from_a_host_that_is_down_to_its_undo() {
    let (mut lab, env) = (SshLab::start(1), TestEnv::new());
    let hosts = lab.inventory(LOGIN_FREE, "become = \"sudo\"").replace("hosts.h1", "hosts.nas");
    let steps = STEPS.replace("WORK", &env.work().to_string_lossy());
    let head = "schema = 1\nname = \"wiki\"\ndescription = \"Brings the wiki back\"\ntargets = { rto = \"30m\" }";
    env.write(
        "wiki.toml",
        format!("{head}\n[hosts.here]\ntransport = \"local\"\nlabels = [\"no-backup\"]\n{hosts}{steps}"),
    );
    let pages = "a page\n".repeat(100_000);
    env.write("pages", &pages);
    lab.host_mut("h1").stop();

    let (server, mut browser) = (Served::start(&env, &[]), Browser::start(&env));
    browser.open(&server.link);
    assert!(!browser.sees("wiki.toml").contains("down"));
    assert_eq!(browser.value("location.href.includes('token') || document.cookie"), "");
    browser.press("wiki");
    browser.press("Check readiness");
    browser.sees("not ready");
    browser.looks_right("ready");
    browser.press("Status of");
    browser.sees("down");
    browser.looks_right("status");

    lab.host_mut("h1").start();
    let nas = lab.host("h1");
    browser.press("wiki");
    browser.press("Read the plan");
    browser.sees("Password of the wiki");
    browser.types(SECRET);
    assert!(browser.sees("Start this plan?").contains("+port = 8080"));
    assert_eq!(browser.value(&format!("document.documentElement.outerHTML.includes({SECRET:?})")), false);
    browser.looks_right("plan");
    assert!(!nas.path("/etc/wiki.conf").exists());

    browser.press("Start the run");
    browser.sees("This replaces the pages on nas.");
    browser.looks_right("question");
    browser.types("yes");
    browser.sees("That wasn't the word.");
    assert!(!nas.path("/srv/pages").exists());
    browser.types("replace");
    browser.sees("wait_for_disk on nas running");
    browser.sees("1+2+3");
    browser.looks_right("running");

    // The server is killed, and the run goes on until a step fails.
    drop(server);
    browser.sees("The server doesn't answer");
    nas.machine().put("/srv/disk", MARKUP, 0o644);
    let has_failed = || env.run(&["runs"]).ok().stdout.contains("failed");
    wait_until("the run ends", std::time::Duration::from_secs(120), has_failed);
    assert!(nas.path("/srv/mounted").exists());

    let server = Served::start(&env, &[]);
    browser.open(&server.link);
    browser.press(&env.last_run().file_name().expect("a run has a name").to_string_lossy());
    browser.sees(MARKUP);
    browser.looks_right("failed");
    nas.machine().put("/srv/disk", "", 0o644);
    browser.press("Resume");
    browser.sees("Password of the wiki");
    browser.types(SECRET);
    browser.sees("succeeded: 4 steps");
    let read = |path: &str| std::fs::read_to_string(nas.path(path)).ok();
    assert_eq!(read("/etc/wiki.conf"), Some(format!("port = 8080\nkey = {SECRET}\n")));
    assert!(read("/srv/pages") == Some(pages));
    env.other(&["grep", "-r", SECRET, &env.xdg().to_string_lossy()]).code(1);

    browser.press("Undo");
    browser.press("Undo them");
    browser.sees("Password of the wiki");
    browser.types(SECRET);
    browser.sees("undone: 3 changes");
    assert_eq!([read("/etc/wiki.conf"), read("/srv/pages"), read("/srv/mounted")], [None, None, None]);
    browser.press("Report");
    browser.sees("undone");
    assert_eq!(browser.complaints, Vec::<String>::new());
}

//! Of the hosts that decide together, so many stay that they still can.

use std::time::Duration;

use runbook_tests::{LOGIN_FREE, SshLab, TestEnv, wait_until};

const QUORUM: &str = r#"
[quorum.store]
hosts = ["h1", "h2", "h3"]
healthy = ["test", "-e", "/srv/up"]
alters = ["path:/srv/up"]
data = "/srv/data"
within = "1s"
"#;

fn write(lab: &SshLab, env: &TestEnv, steps: &str) {
    let inventory = lab.inventory(LOGIN_FREE, "become = \"sudo\"\n");
    env.write("x.toml", format!("schema = 1\nname = \"x\"\n{inventory}{QUORUM}{steps}"));
}

fn set(lab: &SshLab, up: &[&str]) {
    for host in lab.hosts() {
        let does = if up.contains(&host.name()) { "touch" } else { "rm -f" };
        assert!(host.run(&["sh", "-c", &format!("mkdir -p /srv && {does} /srv/up")]).status.success());
    }
}

#[test]
fn a_member_goes_only_where_enough_others_stay() {
    let (lab, env) = (SshLab::start(3), TestEnv::new());
    let step = "[[step]]\nid = \"restart\"\nuses = \"core/script\"\non = [\"h1\", \"h2\", \"h3\"]\nwith = { script = \"rm /srv/up; sleep 0.5; touch /srv/up\", harmless = true }\n";
    set(&lab, &["h1", "h2", "h3"]);
    write(&lab, &env, step);
    env.run(&["plan", "x.toml"]).ok();
    let out = env.run(&["exec", "x.toml"]).ok();
    // One after the other, although nothing in the runbook says so.
    assert_eq!(env.run(&["show", "--json"]).ok().stdout.matches("3 of 3 are healthy").count(), 3, "{out}");

    set(&lab, &["h1", "h2"]);
    let words = "2 of 3 are healthy; without h1 1 is left, 2 are needed";
    // On all three, the answer would depend on whether h3 has its turn first, and is repaired.
    let only = step.replace("[\"h1\", \"h2\", \"h3\"]", "\"h1\"");
    write(&lab, &env, &only);
    for args in [&["plan", "x.toml"][..], &["plan", "x.toml", "--verbose"]] {
        let plan = env.run(args).code(1);
        assert_eq!(plan.to_string().matches(words).count(), 1, "{plan}");
    }
    env.run(&["exec", "x.toml"]).code(1).stderr_has(words);
    assert!(lab.host("h1").path("/srv/up").exists());
    // The one that is away can be mended, and so can what has nothing to do with it.
    write(&lab, &env, &only.replace("\"h1\"", "\"h3\"").replace("rm /srv/up; ", ""));
    env.run(&["exec", "--abandon", "x.toml"]).ok();
    assert!(lab.host("h3").path("/srv/up").exists());
    set(&lab, &["h1", "h2"]);
    let file = "[[step]]\nid = \"file\"\nuses = \"core/file\"\non = \"h1\"\nwith = { path = \"/srv/note\", content = \"x\" }\n";
    write(&lab, &env, file);
    env.run(&["exec", "x.toml"]).ok();
}

#[test]
fn what_is_lost_comes_back_with_copies_and_a_typed_word() {
    let (mut lab, env) = (SshLab::start(3), TestEnv::new());
    set(&lab, &["h1"]);
    for host in lab.hosts() {
        assert!(host.run(&["sh", "-c", "echo data > /srv/data"]).status.success());
    }
    let start = "[[step]]\nid = \"start\"\nuses = \"core/script\"\non = \"h2\"\nwith = { script = \"touch /srv/up\", harmless = true }\n";
    // The last member that runs isn't touched without them.
    write(&lab, &env, &start.replace("h2", "h1"));
    env.run(&["exec", "x.toml"]).code(1).stderr_has("quorum_lost = \"store\"");

    write(&lab, &env, &format!("{start}quorum_lost = \"store\"\n"));
    env.run(&["validate", "x.toml"]).code(3).stderr_has("needs the typed word of a person");
    let start = format!("{start}quorum_lost = \"store\"\nconfirm = {{ text = \"Start it alone?\", type = \"yes\" }}\n");
    write(&lab, &env, &start);
    let exec = ["exec", "--abandon", "x.toml", "--approve", "start=yes"];
    env.run(&exec).code(1).stderr_has("a receipt of kind `backup` for h1:/srv/data");

    // A dead host can't have a copy.
    lab.host_mut("h3").stop();
    let copies = "[[step]]\nid = \"copies\"\nuses = \"core/receipt\"\non = [\"h1\", \"h2\"]\n\
                  with = { kind = \"backup\", subject = \"{{ host.name }}:/srv/data\", path = \"/srv/data\" }\n";
    write(&lab, &env, &format!("{copies}{start}"));
    env.run(&exec).ok().stderr_has("except h3");
    assert!(lab.host("h2").path("/srv/up").exists());
}

fn script(id: &str, on: &str, script: &str) -> String {
    format!("[[step]]\nid = \"{id}\"\nuses = \"core/script\"\non = {on}\nwith.script = '{script}'\n")
}

#[test]
fn members_that_are_down_are_repaired_side_by_side() {
    let (lab, env) = (SshLab::start(3), TestEnv::new());
    // Like etcd, each of them comes up only when the other one has been started, too. They share /proc.
    let both = lab.hosts()[1..].iter().map(|host| format!("[ -e {} ]", host.path("/srv/started").display()));
    let start = format!(
        "touch /srv/started; until {}; do sleep 0.1; done; touch /srv/up",
        both.collect::<Vec<_>>().join(" && ")
    );
    for up in [&["h1"][..], &[]] {
        set(&lab, up);
        lab.hosts().iter().for_each(|host| drop(host.run(&["rm", "-f", "/srv/started"])));
        write(&lab, &env, &(script("start", "[\"h2\", \"h3\"]", &start) + "timeout = \"90s\"\n"));
        env.run(&["plan", "x.toml"]).ok();
        env.run(&["exec", "x.toml"]).ok().stderr_has("h3 is down already");
        assert!(["h2", "h3"].iter().all(|host| lab.host(host).path("/srv/up").exists()));
    }
}

#[test]
fn a_plan_counts_the_members_that_its_earlier_steps_take_down() {
    let (lab, env) = (SshLab::start(3), TestEnv::new());
    set(&lab, &["h1", "h2", "h3"]);
    let stop = |host: &str| {
        format!("[[step]]\nid = \"stop_{host}\"\nuses = \"core/absent\"\non = \"{host}\"\nwith.path = \"/srv/up\"\n")
    };
    let words = "2 of 3 are healthy; without h2 1 is left";
    write(&lab, &env, &[stop("h1"), script("start", "\"h1\"", "touch /srv/up"), stop("h2")].concat());
    env.run(&["plan", "x.toml"]).ok();
    write(&lab, &env, &(stop("h1") + &stop("h2")));
    env.run(&["plan", "x.toml"]).code(1).stdout_has(words);
    env.run(&["exec", "x.toml"]).code(1).stderr_has(words);
}

#[test]
fn a_member_that_waits_for_an_election_does_not_count_as_down() {
    let (lab, env) = (SshLab::start(3), TestEnv::new());
    set(&lab, &["h1", "h2", "h3"]);
    // When the leader goes, the others fail the check for a while, though they run.
    let all = lab.hosts().iter().map(|host| host.path("/srv/up").display().to_string()).collect::<Vec<_>>();
    let stop_leader = script("leader", "\"h1\"", &format!("rm {}", all.join(" ")));
    write(&lab, &env, &(stop_leader + &script("second", "\"h2\"", "touch /srv/stopped")));
    let out = env.run(&["exec", "x.toml"]).code(1).stderr_has("0 of 3 are healthy");
    assert!(!lab.host("h2").path("/srv/stopped").exists(), "{out}");
}

#[test]
fn two_computers_never_take_down_two_members() {
    let (lab, slow, quick) = (SshLab::start(3), TestEnv::new(), TestEnv::new());
    set(&lab, &["h1", "h2", "h3"]);
    write(&lab, &quick, &script("stop", "\"h1\"", "rm /srv/up"));
    write(&lab, &slow, &script("stop", "\"h2\"", "rm /srv/up"));
    // The slow one learns that h1 is healthy, and is then held up.
    let held_up =
        r#"["sh", "-c", "test -e /srv/up || exit; touch /srv/asked; while [ -e /srv/hold ]; do sleep 0.1; done"]"#;
    let text = std::fs::read_to_string(slow.work().join("x.toml")).expect("it was written");
    slow.write("x.toml", text.replace(r#"["test", "-e", "/srv/up"]"#, held_up));
    lab.host("h1").machine().put("/srv/hold", "", 0o644);
    let running = slow.start(&["exec", "x.toml"]);
    wait_until("h1 was asked", Duration::from_secs(120), || lab.host("h1").path("/srv/asked").exists());

    let out = quick.run(&["exec", "x.toml"]).stderr_has("is held by the run");
    std::fs::remove_file(lab.host("h1").path("/srv/hold")).expect("it was put there");
    running.wait().ok();
    let up = ["h1", "h2", "h3"].map(|host| lab.host(host).path("/srv/up").exists());
    assert_eq!(up, [true, false, true], "{out}");
}

//! What a run costs on the wire and on the disk, counted: round trips, connections, sessions, bytes, syncs. Never seconds. And that
//! prefetched answers, which save many of them, aren't used after a change, a command or a wait.

use std::time::Duration;

use runbook_model::event::{Event, StepOutcome};
use runbook_tests::{
    LOGIN_FREE, Outcome, SshHost, SshLab, TestEnv, Traffic, Tree, Wire, behind, every_cut, tests_dir, wait_until,
};

use crate::support::{SUDO, ended, sudo_runbook, text};

/// Far enough that what can go together does, however busy this computer is.
const ROUND_TRIP: Duration = Duration::from_millis(50);

const APPLIED: &str = "succeeded: 20 steps, 19 changed, 1 unchanged, 0 skipped, 0 failed";
const UNCHANGED: &str = "succeeded: 20 steps, 0 changed, 19 unchanged, 1 skipped, 0 failed";

/// The benchmark's W20 for the host h1, below /srv/w20: 20 steps of all kinds, each after the one before it.
struct W20 {
    lab: SshLab,
    env: TestEnv,
}

impl W20 {
    fn new() -> Self {
        let (lab, env) = (SshLab::start(1), TestEnv::new());
        let w20 = std::fs::read_to_string(tests_dir().join("bench/w20.toml")).expect("the benchmark has a runbook");
        env.write("w20.toml", w20);
        for n in 1..=6 {
            let lines: String = (0..n * 40)
                .map(|i| format!("queue_{n}_{i} = {i} on {{{{ host_name }}}}:{{{{ app_port }}}}\n"))
                .collect();
            env.write(&format!("files/t{n}.conf.j2"), format!("env = {{{{ env }}}} of {{{{ host_idx }}}}\n{lines}"));
        }
        env.write("files/payload.bin", payload());
        let machine = lab.host("h1").machine();
        machine.put("/srv/w20/etc/app.conf", "Option1 value1\nMaxConnections 100\n", 0o644);
        machine.put("/srv/w20/etc/hosts", "127.0.0.1 localhost\n", 0o644);
        machine.put("/srv/w20/etc/profile", "# /etc/profile\n", 0o644);
        let hosts = inventory(&lab);
        env.write("hosts.toml", hosts);
        Self { lab, env }
    }

    fn host(&self) -> &SshHost {
        self.lab.host("h1")
    }

    /// The host is as far away as the wire is long.
    fn behind(&self, wire: &Wire) {
        let near = format!("port = {}\n", self.host().port());
        self.env
            .write("hosts.toml", inventory(&self.lab).replace(&near, &format!("port = {}\n", wire.address().port())));
    }

    fn assert_converged(&self) {
        let read = |path: &str| text(&self.lab, "h1", &format!("/srv/w20/{path}"));
        assert!(read("app/conf/t6.conf").starts_with("env = prod of 1\nqueue_6_0 = 0 on h1:8443\n"));
        assert_eq!(read("etc/app.conf"), "Option1 value1\nMaxConnections 512\n");
        assert_eq!(read("etc/hosts"), "127.0.0.1 localhost\n10.0.0.7 db01.internal\n");
        assert!(read("etc/profile").contains("export APP_PORT=8443\nexport APP_ENV=prod\n"));
        assert_eq!(read("app/data/svc.state"), "running\n");
        assert_eq!(read("app/current/generated.txt"), read("app/conf/t1.conf").to_uppercase());
        let sent = std::fs::read(self.host().path("/srv/w20/app/data/payload.bin")).expect("the payload is there");
        assert!(sent == payload(), "the payload came over as it was");
    }
}

fn inventory(lab: &SshLab) -> String {
    let pin = lab.host("h1").fingerprint();
    lab.inventory(
        LOGIN_FREE,
        &format!("{SUDO}\nhost_key = \"{pin}\"\nlabels = [\"w20\"]\nvars = {{ root = \"/srv/w20\", index = 1 }}"),
    )
}

/// 1 MiB that cannot be compressed away.
fn payload() -> Vec<u8> {
    (0_u32..1 << 20).map(|i| i.wrapping_mul(2_654_435_761).rotate_left(11).to_be_bytes()[1]).collect()
}

/// What sshd and the wire counted for one run.
#[derive(Debug)]
struct Cost {
    logins: usize,
    sessions: usize,
    wire: Traffic,
}

fn cost(w20: &W20, wire: &Wire, summary: &str) -> Cost {
    let host = w20.host();
    let (logins, sessions) = (host.logins(), host.sessions());
    w20.env.run(&["exec", "w20.toml"]).ok().last_line(summary);
    // First the wire: when all has ended, sshd has written all.
    let wire = wire.traffic();
    Cost { wire, logins: host.logins() - logins, sessions: host.sessions() - sessions }
}

#[test]
fn twenty_steps_take_one_login_few_round_trips_and_no_content_that_is_there() {
    // Each of the 19 changes takes one round trip, with the reads of its check and of the next step behind it. On a busy computer some
    // reads come later.
    let mut firsts = (0..4).map(|_| {
        let w20 = W20::new();
        let wire = w20.host().wire(ROUND_TRIP);
        w20.behind(&wire);
        let first = cost(&w20, &wire, APPLIED);
        w20.assert_converged();
        assert!((first.wire.connections, first.logins) == (1, 1) && first.sessions <= 2, "{first:?}");
        let size = payload().len();
        assert!((size..size + (512 << 10)).contains(&first.wire.sent), "the payload goes over once: {first:?}");
        assert!(first.wire.round_trips <= 2 * 20 + 10, "{first:?}");
        (first.wire.round_trips, w20, wire)
    });
    let (_, w20, wire) = firsts.find(|(trips, ..)| *trips <= 28).expect("reads are sent behind changes");

    let settled = Tree::of(w20.host().path("/srv/w20"));
    // A look that a busy computer keeps from ending within the host's patience gets a shell of its own: then it is done once more.
    let mut seconds = (0..4).map(|_| cost(&w20, &wire, UNCHANGED)).inspect(|second| {
        settled.assert_untouched();
        assert!((second.wire.connections, second.logins) == (1, 1) && second.sessions <= 2, "{second:?}");
    });
    let second = seconds.find(|second| second.sessions == 1).expect("one shell is enough for looks that are short");
    assert!(second.wire.round_trips <= 10, "{second:?}");
    assert!(second.wire.sent < 100 << 10, "an unchanged file costs a digest: {second:?}");
    assert!(second.wire.received < 100 << 10, "an unchanged file costs a digest: {second:?}");
}

/// A step for the hosts h1 and h2.
fn on_both(id: &str, uses: &str, with: &str) -> String {
    format!("[[step]]\nid = \"{id}\"\nuses = \"core/{uses}\"\non = [\"h1\", \"h2\"]\nwith = {{ {with} }}\n\n")
}

#[test]
fn a_file_takes_two_round_trips_on_each_of_several_hosts() {
    const FILES: usize = 12;
    let (lab, env) = (SshLab::start(2), TestEnv::new());
    let wires: Vec<Wire> = lab.hosts().iter().map(|host| host.wire(ROUND_TRIP)).collect();
    env.write("conf.j2", "round {{ round }}\n");
    let trips = (0..4).map(|round| {
        let with = |n| format!("path = \"/etc/conf{n}\", template = \"conf.j2\", vars = {{ round = {round} }}");
        let steps: String = (0..FILES).map(|n| on_both(&format!("s{n}"), "file", &with(n))).collect();
        let far = lab.hosts().iter().zip(&wires).fold(sudo_runbook(&lab, &steps), |text, (host, wire)| {
            let far = format!("port = {}\nhost_key = \"{}\"\n", wire.address().port(), host.fingerprint());
            text.replacen(&format!("port = {}\n", host.port()), &far, 1)
        });
        env.write("x.toml", far);
        env.run(&["exec", "x.toml"]).ok();
        for host in ["h1", "h2"] {
            assert_eq!(text(&lab, host, &format!("/etc/conf{}", FILES - 1)), format!("round {round}\n"));
        }
        wires.iter().map(|wire| wire.traffic().round_trips).max().unwrap_or_default()
    });
    // One reads and one changes; the check is sent with the change. Four more open the shell, and take and end the lease.
    let mut seen = Vec::new();
    let is_met = trips.inspect(|trips| seen.push(*trips)).any(|trips| (FILES..=2 * FILES + 5).contains(&trips));
    assert!(is_met, "{seen:?}");
}

#[test]
fn what_was_seen_of_a_file_is_not_believed_after_it_was_changed_under_another_name() {
    let (lab, env) = (SshLab::start(2), TestEnv::new());
    let file = |id: &str, with: &str| on_both(id, "file", with);
    let prepare = "mkdir /srv/real; cd /srv; ln -s real link; echo old >real/conf; echo old >real/target; ln -s real/target alias; \
        echo same >one; ln one two";
    env.write("prepare.toml", sudo_runbook(&lab, &on_both("it", "script", &format!("script = \"{prepare}\""))));
    env.run(&["exec", "prepare.toml"]).ok();
    // In each pair, the second step has nothing to do before the first one, and something after it.
    let pairs = [
        [
            file("a", "path = \"/srv/real/conf\", content = \"new\\n\""),
            file("b", "path = \"/srv/link/conf\", content = \"old\\n\""),
        ],
        [
            file("a", "path = \"/srv/real/target\", content = \"new\\n\""),
            on_both("b", "line", "path = \"/srv/alias\", line = \"old\""),
        ],
        [
            file("a", "path = \"/srv/one\", content = \"same\\n\", mode = \"0600\""),
            file("b", "path = \"/srv/two\", content = \"same\\n\", mode = \"0644\""),
        ],
    ];
    for pair in pairs {
        let first = on_both("first", "directory", "path = \"/srv\"");
        env.write("x.toml", sudo_runbook(&lab, &(first + &pair.concat())));
        let out = env.run(&["exec", "x.toml"]).ok();
        for host in ["h1", "h2"] {
            assert_eq!(ended(&env.journal(), "b", host).0, StepOutcome::Changed, "{out}");
        }
    }
}

#[test]
fn drift_is_silent_as_long_as_nothing_changes() {
    let w20 = W20::new();
    w20.env.run(&["exec", "w20.toml"]).ok().last_line(APPLIED);
    let nights = if every_cut() { 1000 } else { 5 };
    for night in 1..=nights {
        let out = w20.env.run(&["drift", "w20.toml"]).ok();
        assert_eq!((out.stdout.as_str(), out.stderr.as_str()), ("", ""), "night {night}");
    }
    w20.host().machine().put("/srv/w20/etc/hosts", "127.0.0.1 localhost\n", 0o644);
    w20.env.run(&["drift", "w20.toml"]).code(10).stdout_has("1 new difference");
}

/// Runs `runbook ARGS` and counts how often it had something put on the disk.
fn syncs(env: &TestEnv, args: &[&str], summary: &str) -> usize {
    let strace = ["strace", "-f", "-qq", "-e", "trace=fsync,fdatasync,sync,syncfs", "-e", "signal=none", "-o", "syncs"];
    Outcome::of(&mut behind(&strace, &env.command(args))).ok().last_line(summary);
    let log = std::fs::read_to_string(env.work().join("syncs")).expect("strace wrote a log");
    // "812 fdatasync(9) = 0", or in two lines: "812 fdatasync(9 <unfinished ...>" and "812 <... fdatasync resumed>) = 0".
    log.lines().filter(|line| line.contains("sync(") || line.contains("syncfs(")).count()
}

#[test]
fn the_journal_waits_for_the_disk_once_for_each_change() {
    let w20 = W20::new();
    let first = syncs(&w20.env, &["exec", "w20.toml"], APPLIED);
    w20.assert_converged();
    let journal = w20.env.journal();
    let intended = journal.iter().filter(|r| matches!(r.event, Event::Intended { .. })).count();
    assert!(intended >= 19, "each change is in the journal before it is made: {intended}");
    // The first and the last event; the way to the journal, which has two folders; the runbook beside it, and its name; the host's
    // lock; once for this installation, its key.
    const START: usize = 7;
    const KEY: usize = 2;
    assert!((intended..=intended + START + KEY).contains(&first), "{first} times for {intended} changes");

    let second = syncs(&w20.env, &["exec", "w20.toml"], UNCHANGED);
    assert_eq!(second, START, "{}", w20.env.last_run().display());
}

/// The reads of all steps are prefetched during `first`; each step then meets something else than was there.
const STALE: &str = r#"
[[step]]
id = "first"
uses = "core/directory"
on = "h1"
with.path = "/srv"

[[step]]
id = "make"
uses = "core/script"
on = "h1"
with.script = """
echo fresh > /srv/same
echo level=1 > /srv/edited
echo here > /srv/flag
rm /srv/old
echo running > /srv/state
"""

[[step]]
id = "watched"
uses = "core/command"
on = "h1"
with.argv = ["touch", "/srv/wrong"]
with.unless = ["sh", "-c", "if test -e /srv/flag; then echo after >> /srv/looks; else echo before >> /srv/looks; false; fi"]

[[step]]
id = "same"
uses = "core/file"
on = "h1"
with = { path = "/srv/same", content = "fresh\n" }

[[step]]
id = "edited"
uses = "core/line"
on = "h1"
with = { path = "/srv/edited", match = "^level", line = "level=2" }

[[step]]
id = "guarded"
uses = "core/command"
on = "h1"
with = { argv = ["touch", "/srv/wrong"], creates = "/srv/flag" }

[[step]]
id = "again"
uses = "core/script"
on = "h1"
with = { script = "echo more > /srv/old", creates = "/srv/old" }

[[step]]
id = "state"
uses = "core/command"
on = "h1"
with = { argv = ["cat", "/srv/state"], changed_when = "never" }

[[step]]
id = "start"
uses = "core/command"
on = "h1"
when = "steps.state.outputs.stdout != 'running'"
with = { argv = ["touch", "/srv/wrong"] }
"#;

#[test]
fn what_was_seen_before_a_change_is_not_believed_after_it() {
    let (lab, env) = (SshLab::start(1), TestEnv::new());
    let machine = lab.host("h1").machine();
    machine.put("/srv/old", "less\n", 0o644);
    machine.put("/srv/state", "stopped\n", 0o644);
    env.write("x.toml", sudo_runbook(&lab, STALE));

    let out = env.run(&["exec", "x.toml"]).ok();
    let records = env.journal();
    let outcomes = ["first", "make", "watched", "same", "edited", "guarded", "again", "state", "start"]
        .map(|step| (step, ended(&records, step, "h1").0));
    use StepOutcome::{Changed, Skipped, Unchanged};
    let expected = [
        ("first", Unchanged),
        ("make", Changed),
        ("watched", Unchanged),
        ("same", Unchanged),
        ("edited", Changed),
        ("guarded", Unchanged),
        ("again", Changed),
        ("state", Unchanged),
        ("start", Skipped),
    ];
    assert_eq!(outcomes, expected, "{out}");
    assert_eq!(text(&lab, "h1", "/srv/edited"), "level=2\n");
    assert_eq!(text(&lab, "h1", "/srv/old"), "more\n");
    assert!(!lab.host("h1").path("/srv/wrong").exists());
    assert_eq!(text(&lab, "h1", "/srv/looks"), "after\n", "a command never runs before its turn");
}

/// A change, and one who has to see it.
const PAIR: &str = r#"
[[step]]
id = "set_N"
uses = "core/script"
on = "h1"
with.script = "echo N > /srv/n"
GUARD

[[step]]
id = "see_N"
uses = "core/script"
on = "h1"
with = { script = "touch /srv/wrong", unless = "test $(cat /srv/n) = N" }
"#;

#[test]
fn what_is_looked_at_while_it_changes_is_not_believed_either() {
    let (lab, env) = (SshLab::start(1), TestEnv::new());
    lab.host("h1").machine().put("/srv/n", "0\n", 0o644);
    // Some changes leave at once, others after a look that takes a while.
    let pair = |n: usize| {
        let guard = if n.is_multiple_of(3) { "" } else { "with.unless = \"sleep 0.05; test $(cat /srv/n) = N\"" };
        PAIR.replace("GUARD", guard).replace('N', &n.to_string())
    };
    env.write("x.toml", sudo_runbook(&lab, &(1..=12).map(pair).collect::<String>()));
    let out = env.run(&["exec", "x.toml"]).ok();
    let records = env.journal();
    for n in 1..=12 {
        assert_eq!(ended(&records, &format!("set_{n}"), "h1").0, StepOutcome::Changed, "{n}: {out}");
        assert_eq!(ended(&records, &format!("see_{n}"), "h1").0, StepOutcome::Unchanged, "{n}: {out}");
    }
    assert!(!lab.host("h1").path("/srv/wrong").exists());
}

/// Another process changes two files while `wait` blocks. The steps after it must see that.
const AFTER_A_WAIT: &str = r#"
[[step]]
id = "first"
uses = "core/directory"
on = "h1"
with.path = "/srv"

[[step]]
id = "wait"
uses = "core/script"
on = "h1"
with = { script = "touch /srv/waiting; until [ -e /srv/go ]; do sleep 0.05; done", changed_when = "never" }

[[step]]
id = "seed"
uses = "core/script"
on = "h1"
with = { script = "echo empty > /srv/data", creates = "/srv/data" }

[[step]]
id = "mode"
uses = "core/file"
on = "h1"
with = { path = "/srv/conf", content = "same\n", mode = "0644" }
"#;

#[test]
fn what_was_read_before_a_command_ended_is_read_again() {
    let (lab, env) = (SshLab::start(1), TestEnv::new());
    let host = lab.host("h1");
    host.machine().put("/srv/conf", "same\n", 0o644);
    env.write("x.toml", sudo_runbook(&lab, AFTER_A_WAIT));
    let running = env.start(&["exec", "x.toml"]);
    wait_until("the step waits", Duration::from_secs(120), || host.path("/srv/waiting").exists());
    assert!(host.run(&["sh", "-c", "echo precious > /srv/data; chmod 600 /srv/conf; touch /srv/go"]).status.success());
    let out = running.wait().ok();
    assert_eq!(text(&lab, "h1", "/srv/data"), "precious\n", "{out}");
    assert_eq!(host.run(&["stat", "-c", "%a", "/srv/conf"]).stdout, b"644\n", "{out}");
}

#[test]
fn a_plan_ends_when_more_reads_wait_than_fit_into_one_batch() {
    let (lab, env) = (SshLab::start(1), TestEnv::new());
    let line = |n: usize| {
        lab.host("h1").machine().put(format!("/srv/f{n}"), "a\n", 0o644);
        format!(
            "[[step]]\nid = \"s{n}\"\nuses = \"core/line\"\non = \"h1\"\ntimeout = \"60s\"\nwith = {{ path = \"/srv/f{n}\", line = \"b\" }}\n"
        )
    };
    env.write("x.toml", sudo_runbook(&lab, &(0..100).map(line).collect::<String>()));
    let out = env.run(&["plan", "x.toml"]).ok();
    assert_eq!(out.stdout.matches("+b\n").count(), 100, "{out}");
}

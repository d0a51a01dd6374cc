//! The packs in examples/packs work: `adguard` against a mock, and `dns-host` with a real dnsmasq.

mod adguard_mock;

use std::fs;
use std::net::{Ipv4Addr, TcpListener};
use std::process::{Child, Command, Stdio};

use runbook_tests::{Outcome, TestEnv, tests_dir};

use self::adguard_mock::{AdGuard, PASSWORD, rewrite};

const CHANGED: &str = "succeeded: 1 steps, 1 changed, 0 unchanged, 0 skipped, 0 failed";
const UNCHANGED: &str = "succeeded: 1 steps, 0 changed, 1 unchanged, 0 skipped, 0 failed";

fn example(path: &str) -> String {
    tests_dir().join("../examples/packs").join(path).display().to_string()
}

/// Returns a world with cargo, in which clippy compiles the example's own crate, and warnings are errors.
fn author() -> TestEnv {
    crate::authoring::env().var("RUSTC_WORKSPACE_WRAPPER", "clippy-driver").var("CLIPPY_ARGS", "-Dwarnings")
}

#[test]
fn adguard_keeps_the_laws_moves_a_name_and_is_in_the_index() {
    let env = author().var("ADGUARD_PASSWORD", PASSWORD);
    let tested = env.run(&["plugin", "test", &example("adguard")]).ok().stderr_has("unit tests passed");
    tested.last_line("kept: 16 hold, 0 not judged, 0 broken");

    // The example is copied, so that its lock isn't written into the repository.
    let moving = fs::read_to_string(example("adguard/examples/move-name.toml")).expect("reads the example");
    env.write("build/adguard.wasm", fs::read(example("adguard/build/adguard.wasm")).expect("it was built"));
    env.write("examples/move.toml", &moving);
    env.write("examples/remove.toml", moving.replace(r#"answers = ["{{ inputs.address }}"]"#, r#"state = "absent""#));
    env.grant("examples/move.toml");
    env.grant("examples/remove.toml");

    let wiki = |address, enabled| rewrite("wiki.home.arpa", address, enabled);
    let router = rewrite("router.home.arpa", "192.0.2.1", true);
    let before = [wiki("192.0.2.20", true), wiki("192.0.2.21", false), router.clone()];
    let server = AdGuard::start(before.to_vec());
    let url = format!("url={}", server.url);
    let command = |verb: &str, file: &str| {
        env.command(&[verb, file, "--var", &url, "--var", "domain=Wiki.home.arpa", "--var", "address=192.0.2.21"])
    };
    let run = |verb: &str, file: &str| Outcome::of(&mut command(verb, file)).nowhere(PASSWORD);

    run("plan", "examples/move.toml")
        .ok()
        .stdout_has("delete the rewrite wiki.home.arpa -> 192.0.2.20")
        .stdout_has("add the rewrite wiki.home.arpa -> 192.0.2.21");
    assert_eq!(server.settings().rewrites, before);

    run("exec", "examples/move.toml").ok().last_line(CHANGED);
    assert_eq!(server.settings().rewrites, [router.clone(), wiki("192.0.2.21", true)]);
    let first = env.last_run().file_name().expect("a run has a name").to_string_lossy().into_owned();
    run("exec", "examples/move.toml").ok().last_line(UNCHANGED);
    env.run(&["undo", &first]).ok().nowhere(PASSWORD).nowhere("not checked");
    assert_eq!(server.settings().rewrites, [router.clone(), wiki("192.0.2.20", true), wiki("192.0.2.21", false)]);

    run("exec", "examples/remove.toml").ok().last_line(CHANGED);
    assert_eq!(server.settings().rewrites, [router]);
    run("exec", "examples/remove.toml").ok().last_line(UNCHANGED);

    let refused = Outcome::of(command("plan", "examples/move.toml").env("ADGUARD_PASSWORD", "another-password"));
    assert!(refused.to_string().contains("refuses the login of admin"), "{refused}");
    server.settings().enabled = false;
    let unused = run("exec", "examples/move.toml").code(1);
    assert!(unused.to_string().contains("are DNS rewrites switched off?"), "{unused}");
    check_the_index_of_the_examples();
}

/// This is no test of its own, since both would build in the example's folder at once.
fn check_the_index_of_the_examples() {
    let (env, friend) = (author(), TestEnv::new());
    env.other(&["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", "key"]).ok();
    let program = env.command(&[]).get_program().to_string_lossy().into_owned();
    let script = r#"PATH=${0%/*}:$PATH exec "$1" key site"#;
    env.other(&["sh", "-c", script, &program, &example("build-index")]).ok();

    friend.run(&["pack", "index", "add", &env.work().join("site").to_string_lossy()]).ok();
    friend.run(&["pack", "search", "dns"]).ok().stdout_has("examples/adguard").stdout_has("examples/dns-host");
    friend.run(&["pack", "show", "adguard"]).ok().stdout_has("laws of adguard: 1, 2, 3, 4, 5, 6, 7, 8 kept in 2 cases");
    friend.run(&["pack", "trust", &env.work().join("key.pub").to_string_lossy()]).ok();
    for (pack, recovery) in [("adguard", "move-name"), ("dns-host", "dns-host")] {
        friend.run(&["pack", "install", pack, "--new", recovery, "--yes"]).ok();
        friend.run(&["validate", &format!("{recovery}.toml")]).ok().nowhere("not-granted");
    }
}

/// A dnsmasq that ends with the test.
struct Dnsmasq(Child);

impl Drop for Dnsmasq {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

const HOSTS: &str = r#"
[hosts.pi]
transport = "local"
address = "127.0.0.1"
labels = ["dns", "named"]

[hosts.nas]
address = "127.0.0.20"
labels = ["named"]
"#;

#[test]
fn dns_host_gives_each_machine_its_name() {
    let env = TestEnv::new();
    env.other(&["cp", "-R", &example("dns-host/runbooks/."), "."]).ok();
    env.write("hosts.toml", HOSTS);
    env.run(&["validate", "dns-host.toml"]).ok().nowhere("warning");

    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("loopback has ports");
    let port = listener.local_addr().expect("it is bound").port().to_string();
    let work = env.work().display().to_string();
    let inputs = [
        format!("--var=port={port}"),
        format!("--var=config_dir={work}/conf"),
        format!("--var=bin_dir={work}"),
        "--var=upstream=127.0.0.2#1".to_owned(),
    ];
    // The packages and services of this machine are left alone.
    let exec = |more: &[&str]| {
        let mut command = env.command(&["exec", "dns-host.toml", "--skip-tags", "system"]);
        Outcome::of(command.args(&inputs).args(more)).ok()
    };
    exec(&["--skip-tags", "proof"]);
    let configured = env.last_run().file_name().expect("a run has a name").to_string_lossy().into_owned();

    drop(listener);
    let mut dnsmasq = Command::new("/usr/sbin/dnsmasq");
    dnsmasq.args(["--no-daemon", &format!("--conf-file={work}/conf/home.conf")]).stderr(Stdio::null());
    let _server = Dnsmasq(dnsmasq.spawn().expect("dnsmasq-base is installed"));
    exec(&[]).stderr_has("ask_names[pi] on pi").stderr_has("ask_names[nas] on pi");
    exec(&[]).stdout_has(" 0 changed");

    let check = |address| env.other(&[&format!("{work}/check-name"), "127.0.0.1", &port, "nas.home.arpa", address]);
    check("127.0.0.20").ok();
    check("127.0.0.2").code(1).stderr_has("answers nas.home.arpa with 127.0.0.20, not 127.0.0.2");

    env.run(&["undo", &configured]).ok();
    assert!(!env.work().join("conf").exists());
}

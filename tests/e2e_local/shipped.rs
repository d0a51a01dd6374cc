//! Every recovery that comes with the program, as `runbook new` writes it: `validate`, `print`, `ready`, `rehearse` and
//! `bundle`.
//!
//! The recoveries have the addresses of a typical home network, so each command runs in a network namespace without
//! any interface.

use std::fs;

use regex::Regex;
use runbook_tests::{Outcome, TestEnv, behind};

/// The inputs without which a recovery doesn't start, or has nothing to do.
const NEEDED: &[(&str, &str)] = &[
    ("claims-restore", "claim=media/photos"),
    ("etcd-third-member", "worker=node1"),
    ("kubeadm-ha", "address=127.0.0.100"),
    ("node-failure-drill", "node=node1"),
    ("proxmox-guests-restore", "guest=100"),
    ("talos-ladder", "talos=1.9"),
];

/// A recovery in a folder of its own.
struct Shipped {
    env: TestEnv,
    name: String,
}

impl Shipped {
    fn all() -> impl Iterator<Item = Self> {
        let listed = TestEnv::new().run(&["new"]).ok().stdout;
        let names = Regex::new(r"(?m)^ {0,2}([a-z][a-z0-9-]+)(?:  |$)").expect("a pattern");
        let names: Vec<String> = names.captures_iter(&listed).map(|found| found[1].to_owned()).collect();
        assert!(names.len() >= 27, "{listed}");
        names.into_iter().map(|name| {
            let env = TestEnv::new().var("RESTIC_PASSWORD", "hunter2-hunter2");
            let env = env.var("PULUMI_CONFIG_PASSPHRASE", "hunter2-hunter2");
            let shipped = Self { env, name };
            shipped.offline(&["new", "--from", &shipped.name]).ok();
            shipped
        })
    }

    fn offline(&self, args: &[&str]) -> Outcome {
        let unshare: &[&str] = match rustix::process::geteuid().is_root() {
            true => &["unshare", "--net"],
            false => &["unshare", "--user", "--map-current-user", "--net"],
        };
        Outcome::of(&mut behind(unshare, &self.env.command(args)))
    }

    /// Runs `runbook COMMAND NAME.toml MORE`, with the inputs that the recovery needs.
    fn run(&self, command: &str, more: &[&str]) -> Outcome {
        let file = format!("{}.toml", self.name);
        let vars = NEEDED.iter().filter(|(name, _)| *name == self.name).flat_map(|(_, var)| ["--var", *var]);
        self.offline(&[command, &file].into_iter().chain(more.iter().copied()).chain(vars).collect::<Vec<_>>())
    }

    fn why_not(&self) -> Option<String> {
        let text = fs::read_to_string(self.env.work().join(format!("{}.toml", self.name))).expect("it was written");
        let table: toml::Table = text.parse().expect("TOML");
        Some(table.get("rehearse")?.get("why_not")?.as_str()?.to_owned())
    }
}

#[test]
fn each_recovery_is_valid_and_has_a_sheet_without_gaps() {
    let raw = Regex::new(r"\{\{ |\{%|\b(steps|inputs|vars|item)\.[a-z]|\bhost\.(name|vars|os)|\x{10F8F4}");
    let (raw, heading) = (raw.expect("a pattern"), Regex::new(r"\n####? \d").expect("a pattern"));
    for shipped in Shipped::all() {
        shipped.offline(&["validate", &format!("{}.toml", shipped.name)]).ok();
        let out = shipped.run("print", &[]).ok().nowhere("hunter2").nowhere("can't be printed");
        let sheet = &out.stdout;
        let warnings: Vec<&str> = out.stderr.lines().filter(|line| !line.starts_with("compiling plugin")).collect();
        assert!(warnings.iter().all(|line| line.contains("the backup wasn't read")), "{out:?}");
        assert_eq!(warnings.is_empty(), !sheet.contains("the backup wasn't read"), "{out:?}");
        assert_eq!(raw.find(sheet).map(|found| found.as_str()), None, "{sheet}");

        // Each step has more than its heading and its summary, unless its first inner step follows.
        let steps: Vec<&str> = heading.split(sheet).skip(1).collect();
        assert!(!steps.is_empty(), "{sheet}");
        let includes_a_recovery = |step: &str| step.starts_with(". volumes") && shipped.name.starts_with("cluster-");
        for step in steps.iter().filter(|step| !step.contains("Has steps of its own.") && !includes_a_recovery(step)) {
            assert!(step.trim().split("\n\n").count() > 2, "{}: {step}", shipped.name);
        }
    }
}

#[test]
fn each_recovery_says_what_it_misses_and_whether_it_can_be_rehearsed() {
    let mut rehearsable = Vec::new();
    for shipped in Shipped::all() {
        // Only the quickstart needs no other machine. Here, a file is in the place of one of its folders.
        let scratch = format!("scratch={}", shipped.env.write("etc", "").with_file_name("").display());
        let vars = if shipped.name == "quickstart" { vec!["--var", scratch.trim_end_matches('/')] } else { Vec::new() };
        let out = shipped.run("ready", &[&["--json"], &vars[..]].concat()).code(10);
        let checks = out.stdout.lines().map(|line| serde_json::from_str(line).expect("a line of JSON"));
        let checks: Vec<serde_json::Value> = checks.collect();
        let names_a_fault = |check: &serde_json::Value| check["state"] == "missing" && check["found"] != "";
        assert!(checks.iter().any(names_a_fault), "{}: {}", shipped.name, out.stdout);

        match shipped.why_not() {
            Some(why) => {
                out.nowhere("runbook rehearse");
                shipped.run("rehearse", &["--yes"]).code(2).stderr_has(&why[1..]);
            }
            None => rehearsable.push(shipped.name),
        }
    }
    rehearsable.sort();
    assert_eq!(rehearsable, ["compose-host", "quickstart", "quiet-disks"]);
}

#[test]
fn each_recovery_can_be_bundled() {
    for shipped in Shipped::all() {
        // `dr` names files of its user.
        shipped.env.write("chime.mp3", "");
        shipped.env.write("homeslice/Pulumi.yaml", "");
        let stick = shipped.env.dir().join("stick");
        // The real program is large, and other tests start it from a bundle.
        shipped.run("bundle", &[&stick.display().to_string(), "--program", "/bin/true"]).ok();
        fs::remove_dir_all(shipped.env.work()).expect("it is ours");
        fs::create_dir(shipped.env.work()).expect("a folder of our own");
        let copy = stick.join(format!("files/{}.toml", shipped.name));
        shipped.offline(&["validate", &copy.display().to_string()]).ok();
    }
}

#[test]
fn an_included_step_that_the_inputs_rule_out_needs_no_answer() {
    let env = TestEnv::new();
    let prune = "uses = \"backup/prune\"\non = \"here\"\nwith = { repository = \"/none\", password = \"abcdefgh\", name = \"a\", keep = \"1 last\" }";
    let input = "inputs.keep = { default = \"\", description = \"Backups to keep\" }";
    env.write(
        "part.toml",
        format!(
            "schema = 1\nname = \"part\"\n{input}\n[[step]]\nid = \"old\"\nwhen = \"inputs.keep != ''\"\n{prune}\n"
        ),
    );
    let include = "[[step]]\nid = \"part\"\ninclude = \"part.toml\"\nwith.keep = \"{{ inputs.keep }}\"";
    env.write("x.toml", format!("schema = 1\nname = \"x\"\n{input}\nhosts.here.transport = \"local\"\n{include}\n"));
    env.run(&["exec", "x.toml"]).ok();
    env.run(&["exec", "x.toml", "--var", "keep=1"]).code(2).stderr_has("no terminal: part/old");
}

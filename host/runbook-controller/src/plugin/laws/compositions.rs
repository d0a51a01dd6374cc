//! Generates random runbooks whose steps interfere with each other, and checks that their plans come true.
//!
//! `RUNBOOK_SOAK_FIRST_SEED` and `RUNBOOK_SOAK_SEEDS` select the seeds.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::sync::Arc;

use runbook_engine::options::Actions;
use runbook_language::{diagnostic, parse};
use runbook_laws::{Case, CaseError, Harness, Judgement};

use super::GrantedCatalog;
use crate::catalog::Catalog;
use crate::frontend::Frontend;

/// The number of runbooks in a normal test run: for the plain profile, and for each of the others.
const SEEDS: u64 = 300;
const SEEDS_OF_OTHERS: u64 = 60;

/// There are few paths, so that steps often use the same one.
const PATHS: [&str; 10] = [
    "/srv/a",
    "/srv/a/x",
    "/srv/a/y",
    "/srv/b",
    "/srv/b/x",
    "/srv/now",
    "/srv/now/x",
    "/srv/c/d",
    "/srv/c/d/x",
    "/etc/app.conf",
];
/// The paths at which commands create files. Their parents are always directories.
const MADE: [&str; 4] = ["/srv/a", "/srv/b", "/srv/now", "/etc/app.conf"];
const TEXTS: [&str; 3] = ["one", "two", "three"];
const NAMES: [&str; 2] = ["web", "db"];

/// The programs of the simulated machine. Installing a package also creates a user.
const PROGRAMS: &str = r#"
[[program]]
argv = ["make", "{path}"]
write = { "{path}" = "made\n" }
[[program]]
argv = ["wipe", "{path}"]
remove = ["{path}"]
[[program]]
argv = ["sh", "-e", "-c", "test -e {path}"]
when = { "{path}" = true }
[[program]]
argv = ["sh", "-e", "-c", "test -e {path}"]
exit = 1
[[program]]
argv = ["sh", "-e", "-c", "make {path}"]
write = { "{path}" = "made\n" }
[[program]]
argv = ["systemctl", "show", "--property={properties}", "{unit}"]
stdout = """
LoadState=loaded
ActiveState=@{active {unit}|inactive}
SubState=running
Result=success
UnitFileState=@{file {unit}|disabled}
NeedDaemonReload=no
"""
[[program]]
argv = ["systemctl", "is-active", "--quiet", "{unit}"]
when = { "active {unit}" = "active" }
[[program]]
argv = ["systemctl", "is-active", "--quiet", "{unit}"]
exit = 3
[[program]]
argv = ["systemctl", "is-enabled", "--quiet", "{unit}"]
when = { "file {unit}" = "enabled" }
[[program]]
argv = ["systemctl", "is-enabled", "--quiet", "{unit}"]
exit = 1
[[program]]
argv = ["systemctl", "start", "{unit}"]
set = { "active {unit}" = "active" }
[[program]]
argv = ["systemctl", "restart", "{unit}"]
set = { "active {unit}" = "active" }
[[program]]
argv = ["systemctl", "stop", "{unit}"]
set = { "active {unit}" = "inactive" }
[[program]]
argv = ["systemctl", "enable", "{unit}"]
set = { "file {unit}" = "enabled" }
[[program]]
argv = ["systemctl", "disable", "{unit}"]
set = { "file {unit}" = "disabled" }
[[program]]
argv = ["dpkg-query", "--status", "{name}"]
when = { "deb {name}" = true }
stdout = """
Package: {name}
Status: install ok installed
"""
[[program]]
argv = ["dpkg-query", "--status", "{name}"]
exit = 1
[[program]]
argv = ["apt-get", "--option", "DPkg::Lock::Timeout=300", "--option", "APT::Update::Error-Mode=any", "update"]
set = { lists = "new" }
[[program]]
argv = ["apt-get", "--option", "DPkg::Lock::Timeout=300", "--yes", "--no-remove", "--option", "{a}", "--option", "{b}", "install", "{name}"]
set = { "deb {name}" = "yes" }
append = { "/etc/passwd" = "{name}:x:7:7\n" }
[[program]]
argv = ["apt-get", "--option", "DPkg::Lock::Timeout=300", "--yes", "remove", "{name}"]
set = { "deb {name}" = "" }
[[program]]
argv = ["apt-get", "--simulate", "remove", "{name}"]
stdout = "Remv {name} [1.0]"
[[program]]
argv = ["sh", "-c", "{script}", "satisfied", "{name}"]
when = { "deb {name}" = true }
stdout = "{name}"
[[program]]
argv = ["sh", "-c", "{script}", "satisfied", "{name}"]
exit = 1
[[program]]
argv = ["sh", "-c", "{script}", "removed", "{name}"]
when = { "deb {name}" = false }
[[program]]
argv = ["sh", "-c", "{script}", "removed", "{name}"]
exit = 1
[[program]]
argv = ["sh", "-c", "{script}", "apt", "{name}"]
stdout = "@{deb {name}}"
[cluster.home]
"#;

/// The files that the runbooks can name.
struct OtherFiles;

impl parse::Files for OtherFiles {
    fn read(&self, path: &str) -> std::io::Result<String> {
        let text = match path {
            "shared.toml" => "[secrets]\ntoken = { env = \"TOKEN\" }\n",
            "text.txt" => "one {{ literal }}\r\n",
            "heir.toml" => {
                "schema = 1\nname = \"heir\"\n[[step]]\nid = \"file\"\nuses = \"core/file\"\non = \"n1\"\n\
                 with = { path = \"{{ vars.path }}\", content = \"{{ inputs.text }}\" }\n"
            }
            _ => return Err(std::io::ErrorKind::NotFound.into()),
        };
        Ok(text.to_owned())
    }
}

/// Describes the runbooks that one test generates.
#[derive(Clone, Copy)]
struct Profile {
    /// The names of their hosts.
    hosts: &'static [&'static str],
    /// Their tables besides hosts, clusters and steps.
    tables: &'static str,
    /// Generates a step from the earlier steps, the step's first lines, and a path, which may be a template.
    step: fn(&mut Rng, &[String], &str, &str) -> String,
}

const PLAIN: Profile =
    Profile { hosts: &["n1"], tables: "", step: |rng, _, head, path| format!("{head}{}\n", rng.step(path)) };

/// A SplitMix64 random number generator.
struct Rng(u64);

impl Rng {
    fn roll(&mut self, sides: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        usize::try_from((z ^ (z >> 31)) % sides as u64).expect("small")
    }

    fn of<'a>(&mut self, all: &[&'a str]) -> &'a str {
        all[self.roll(all.len())]
    }

    /// True with a probability of one in `times`.
    fn once_in(&mut self, times: usize) -> bool {
        self.roll(times) == 0
    }

    /// Generates a mode and an owner, or neither.
    fn attributes(&mut self) -> String {
        let mut text = String::new();
        if self.once_in(3) {
            let _ = write!(text, ", mode = \"{}\"", self.of(&["0600", "0755"]));
        }
        if self.once_in(4) {
            let _ = write!(text, ", owner = \"{}\"", self.of(&["root", "app", "web", "nobody-here"]));
        }
        text
    }

    fn world(&mut self, hosts: &[&str]) -> String {
        hosts.iter().map(|host| self.machine(host)).collect::<String>() + PROGRAMS
    }

    fn machine(&mut self, host: &str) -> String {
        let mut values = Vec::new();
        for name in NAMES {
            for (what, is) in [("active", "active"), ("file", "enabled"), ("deb", "yes")] {
                if self.once_in(2) {
                    values.push(format!("\"{what} {name}\" = \"{is}\""));
                }
            }
        }
        let mut files = String::from("\"/srv/kept\" = \"all\\n\"\n\"/etc/passwd\" = \"root:x:0:0\\napp:x:5:5\\n\"\n");
        for (path, below) in [("/srv/a", "/srv/a/x"), ("/srv/b", "/srv/b/x"), ("/srv/c/d", "/srv/c/d/x")] {
            match self.roll(4) {
                0 => {}
                1 => writeln!(files, "\"{path}/\" = {{}}").expect("a text"),
                2 => writeln!(files, "\"{below}\" = \"{}\\n\"", self.of(&TEXTS)).expect("a text"),
                _ => writeln!(files, "\"{path}\" = \"{}\\n\"", self.of(&TEXTS)).expect("a text"),
            }
        }
        if self.once_in(2) {
            let _ = writeln!(files, "\"/etc/app.conf\" = \"{}\\n\"", self.of(&TEXTS));
        }
        format!("[machine.{host}]\nvalues = {{ {} }}\n[machine.{host}.files]\n{files}", values.join(", "))
    }

    /// Generates the action and inputs of a step on `path`, which may be a template.
    fn step(&mut self, path: &str) -> String {
        let on = "on = \"n1\"\n";
        let (text, which) = (self.of(&TEXTS), self.roll(16));
        let path = if matches!(which, 9 | 10) { self.of(&MADE) } else { path };
        let alters = if self.once_in(3) { String::new() } else { format!(", alters = [\"path:{path}\"]") };
        match which {
            0 | 1 => format!("uses = \"core/directory\"\n{on}with = {{ path = \"{path}\"{} }}", self.attributes()),
            2..=4 => {
                let attributes = self.attributes();
                format!("uses = \"core/file\"\n{on}with = {{ path = \"{path}\", content = \"{text}\\n\"{attributes} }}")
            }
            5 => {
                let target = self.of(&["a", "/srv/b", "c/d"]);
                format!("uses = \"core/link\"\n{on}with = {{ path = \"{path}\", target = \"{target}\" }}")
            }
            6 | 7 => {
                let create = self.once_in(2);
                format!(
                    "uses = \"core/line\"\n{on}with = {{ path = \"{path}\", line = \"{text}\", create = {create} }}"
                )
            }
            8 => format!("uses = \"core/absent\"\n{on}with = {{ path = \"{path}\" }}"),
            9 => format!(
                "uses = \"core/command\"\n{on}with = {{ argv = [\"make\", \"{path}\"], creates = \"{path}\"{alters} }}"
            ),
            10 => format!(
                "uses = \"core/script\"\n{on}with = {{ script = \"make {path}\", unless = \"test -e {path}\"{alters} }}"
            ),
            11 => format!(
                "uses = \"core/command\"\n{on}with = {{ argv = [\"wipe\", \"{path}\"], unless = [\"test\", \"!\", \
                 \"-e\", \"{path}\"]{alters} }}"
            ),
            12 => {
                let (name, state) = (self.of(&NAMES), self.of(&["started", "stopped", "restarted"]));
                let enabled = if self.once_in(2) { ", enabled = true" } else { "" };
                format!("uses = \"core/service\"\n{on}with = {{ name = \"{name}\", state = \"{state}\"{enabled} }}")
            }
            13 => {
                let (name, state) = (self.of(&NAMES), self.of(&["present", "present", "absent"]));
                format!("uses = \"core/package\"\n{on}with = {{ names = [\"{name}\"], state = \"{state}\" }}")
            }
            _ => {
                let name = self.of(&NAMES);
                format!(
                    "uses = \"core/kube-apply\"\ncluster = \"home\"\nwith.manifest = {{ apiVersion = \"v1\", kind = \
                     \"ConfigMap\", metadata = {{ name = \"{name}\", namespace = \"default\" }}, data = {{ is = \
                     \"{text}\" }} }}"
                )
            }
        }
    }

    fn runbook(&mut self, profile: Profile) -> String {
        let mut steps: Vec<String> = Vec::new();
        for number in 0..2 + self.roll(11) {
            let mut head = format!("[[step]]\nid = \"s{number}\"\n");
            if number > 0 && self.once_in(6) {
                let (before, outcome) = (self.roll(number), self.of(&["changed", "unchanged"]));
                let _ = writeln!(head, "when = \"steps.s{before}.outcome == '{outcome}'\"");
            }
            let path = if self.once_in(6) {
                let first = self.roll(PATHS.len() - 1);
                let _ = writeln!(head, "for_each = [\"{}\", \"{}\"]", PATHS[first], PATHS[first + 1]);
                "{{ item }}"
            } else {
                self.of(&PATHS)
            };
            let step = (profile.step)(self, &steps, &head, path);
            steps.push(step);
        }
        let mut runbook = String::from("schema = 1\nname = \"made-up\"\ninventory = \"shared.toml\"\n");
        for (number, host) in (1..).zip(profile.hosts) {
            let _ = writeln!(runbook, "[hosts.{host}]\naddress = \"192.0.2.{number}\"");
        }
        runbook + "[clusters.home]\nkubeconfig = \"kubeconfig\"\n" + profile.tables + &steps.concat()
    }
}

/// Generates the runbook of a seed, and describes what is wrong with its plan, if anything.
async fn check_seed(profile: Profile, seed: u64, harness: &Harness, catalog: &GrantedCatalog) -> Option<String> {
    let mut rng = Rng(seed);
    let (world, runbook) = (rng.world(profile.hosts), rng.runbook(profile));
    let (loaded, diagnostics) = parse::load("made-up.toml", &runbook, &OtherFiles, catalog);
    let case = match loaded.ok_or(CaseError::Runbook(diagnostics)).and_then(|it| Case::of("made-up", it, &world)) {
        Ok(case) => case,
        Err(CaseError::Runbook(wrong)) => {
            return Some(format!("seed {seed}: {}\n{runbook}", diagnostic::render_all(&wrong, false)));
        }
        Err(error) => return Some(format!("seed {seed}: {error}\n{world}")),
    };
    let what = match harness.keeps_its_word(&case).await {
        Judgement::Holds { .. } => return None,
        Judgement::Unjudged(why) => format!("not judged: {why}"),
        Judgement::Broken(breach) => format!("{}\n{}", breach.what, breach.calls.join("\n")),
    };
    let described = world.split(PROGRAMS).next().unwrap_or_default();
    Some(format!("seed {seed}: {what}\n\n{described}\n{runbook}"))
}

/// Blocks only have file steps, because the world doesn't simulate the commands that undo other steps.
fn is_of_files(step: &str) -> bool {
    ["core/directory", "core/file", "core/link", "core/line", "core/absent"].iter().any(|uses| step.contains(uses))
}

/// Some steps are in blocks, most of which are undone if one of their steps fails.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_a_plan_says_comes_true_in_blocks() {
    fn step(rng: &mut Rng, above: &[String], head: &str, path: &str) -> String {
        let goes_on = above.last().is_some_and(|last| last.contains("[[step.do]]"));
        let is_inside = goes_on != rng.once_in(3);
        if !is_inside {
            return format!("{head}{}\n", rng.step(path));
        }
        let step = std::iter::repeat_with(|| rng.step(path)).find(|step| is_of_files(step)).expect("many are");
        let inner = format!("{}{step}\n", head.replace("[[step]]", "[[step.do]]"));
        if goes_on {
            return inner;
        }
        let on_failure = rng.of(&["undo", "undo", "release", "hold"]);
        format!("[[step]]\nid = \"b{}\"\non_failure = \"{on_failure}\"\n{inner}", above.len())
    }
    comes_true(Profile { step, ..PLAIN }, SEEDS_OF_OTHERS).await;
}

/// Checks the runbooks of a profile for `seeds` seeds, unless the environment sets another number.
async fn comes_true(profile: Profile, seeds: u64) {
    let number = |name: &str| std::env::var(name).ok().and_then(|text| text.parse::<u64>().ok());
    let first = number("RUNBOOK_SOAK_FIRST_SEED").unwrap_or(1);
    let seeds = number("RUNBOOK_SOAK_SEEDS").unwrap_or(seeds);
    let catalog = Arc::new(GrantedCatalog(Catalog::standard(&Frontend::unattended()).expect("the standard plugins")));
    catalog.0.prepare(&BTreeSet::from(["core".to_owned()])).await.expect("it is compiled");
    let actions = Arc::clone(&catalog) as Arc<dyn Actions>;
    let harness = Arc::new(Harness::new(catalog.0.host().plugins(), actions, None));
    let part = |odd: u64| {
        let (harness, catalog) = (Arc::clone(&harness), Arc::clone(&catalog));
        tokio::spawn(async move {
            let mut wrong = Vec::new();
            for seed in (first..first + seeds).filter(|seed| seed % 2 == odd) {
                wrong.extend(check_seed(profile, seed, &harness, &catalog).await);
            }
            wrong
        })
    };
    let (even, odd) = (part(0), part(1));
    let wrong = [even.await.expect("it ends"), odd.await.expect("it ends")].concat();
    let shown = wrong.iter().take(3).cloned().collect::<Vec<_>>().join("\n----\n");
    assert!(wrong.is_empty(), "{} of {seeds}:\n{shown}", wrong.len());
}

/// Steps take their hosts and inputs from defaults, their paths from `let`, and have requirements.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_a_plan_says_comes_true_with_defaults_and_requirements() {
    fn step(rng: &mut Rng, above: &[String], head: &str, path: &str) -> String {
        let (number, mut keys, mut path) = (above.len(), String::new(), path.to_owned());
        if !path.contains("item") && rng.once_in(2) {
            // Through the outcome of a trusted step, the path counts as computed.
            let condition = if number > 0 { " if steps.s0.outcome else ''" } else { "" };
            let _ = writeln!(keys, "let.p{number} = \"{{{{ '{path}'{condition} }}}}\"");
            path = format!("{{{{ vars.p{number} }}}}");
        }
        if number > 0 && rng.once_in(4) {
            let (before, outcome) = (rng.roll(number), rng.of(&["changed", "unchanged", "skipped"]));
            let that = format!("steps.s{before}.outcome != '{outcome}'");
            let _ = writeln!(keys, "require = {{ that = \"{that}\", else = \"{{{{ hosts.n1.address }}}}\" }}");
        }
        if !keys.is_empty() && number > 0 && rng.once_in(5) {
            return format!("{head}{keys}");
        }
        let trusted = if number == 0 { "trusted = true\n" } else { "" };
        format!(
            "{head}{keys}{trusted}{}\n",
            rng.step(&path).replace("on = \"n1\"\n", "").replace("cluster = \"home\"\n", "")
        )
    }
    let tables = "[inputs]\nmode = \"0750\"\n[defaults]\non = \"n1\"\ncluster = \"home\"\ntimeout = \"1h\"\n\
                  with.\"core/dir*\".mode = \"{{ inputs.mode }}\"\n";
    comes_true(Profile { step, tables, ..PLAIN }, SEEDS_OF_OTHERS).await;
}

/// Some steps take their content from a file or from a secret of the inventory, or include a file that inherits it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_a_plan_says_comes_true_with_other_files() {
    fn step(rng: &mut Rng, _: &[String], head: &str, path: &str) -> String {
        let content = match rng.roll(6) {
            0 => "{ file = \"text.txt\" }",
            1 => "\"{{ inputs.token }}\"",
            2 => return format!("{head}include = \"heir.toml\"\n"),
            _ => return format!("{head}{}\n", rng.step(path)),
        };
        format!("{head}uses = \"core/file\"\non = \"n1\"\nwith = {{ path = \"{path}\", content = {content} }}\n")
    }
    let tables = "[inputs]\ntext = \"two\"\n[vars]\npath = \"/srv/a/x\"\n";
    comes_true(Profile { step, tables, ..PLAIN }, SEEDS_OF_OTHERS).await;
}

/// A host on which a step fails is dropped, and the other one goes on.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_a_plan_says_comes_true_with_drops() {
    fn step(rng: &mut Rng, _: &[String], head: &str, path: &str) -> String {
        format!("{head}{}\n", rng.step(path).replace("on = \"n1\"\n", ""))
    }
    let tables = "[defaults]\non = [\"n1\", \"n2\"]\non_failure = \"drop\"\n";
    comes_true(Profile { hosts: &["n1", "n2"], tables, step }, SEEDS_OF_OTHERS).await;
}

/// Some steps are blocks that run for each of two paths.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_a_plan_says_comes_true_in_loops() {
    fn step(rng: &mut Rng, above: &[String], head: &str, path: &str) -> String {
        if head.contains("for_each") || rng.once_in(2) {
            return format!("{head}{}\n", rng.step(path));
        }
        // Items that run side by side must not interfere, so their paths are in different folders.
        let (first, second) = (rng.of(&["/srv/a", "/srv/a/x"]), rng.of(&["/srv/b", "/srv/b/x"]));
        let (parallel, on_failure) = (1 + rng.roll(2), rng.of(&["undo", "drop", "release"]));
        let mut block = format!(
            "{head}for_each = [\"{first}\", \"{second}\"]\nparallel = {parallel}\non_failure = \"{on_failure}\"\n"
        );
        for number in 0..=rng.roll(3) {
            let is_independent = |step: &String| is_of_files(step) && !step.contains("core/link");
            let step = std::iter::repeat_with(|| rng.step("{{ item }}")).find(is_independent).expect("many are");
            let _ = writeln!(block, "[[step.do]]\nid = \"s{}_{number}\"\n{step}", above.len());
        }
        block
    }
    comes_true(Profile { step, ..PLAIN }, SEEDS_OF_OTHERS).await;
}

/// Some steps run on another machine, or on both at once.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_a_plan_says_comes_true_on_several_hosts() {
    fn step(rng: &mut Rng, _: &[String], head: &str, path: &str) -> String {
        let on = rng.of(&["\"n1\"", "\"n2\"", "[\"n1\", \"n2\"]"]);
        let step = rng.step(path).replace("on = \"n1\"", &format!("on = {on}"));
        format!("{head}{step}\n")
    }
    comes_true(Profile { hosts: &["n1", "n2"], step, ..PLAIN }, SEEDS_OF_OTHERS).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_a_plan_says_comes_true() {
    comes_true(PLAIN, SEEDS).await;
}

/// Some steps only run after other steps have changed something.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_a_plan_says_comes_true_after_changes() {
    fn step(rng: &mut Rng, above: &[String], head: &str, path: &str) -> String {
        let step = rng.step(path);
        // The note that a step is due is kept on the changed machine, so cluster steps can't trigger one.
        let on_a_machine = |number: &usize| above[*number].contains("\non = ");
        let changes: Vec<usize> = (0..above.len()).filter(on_a_machine).collect();
        if changes.is_empty() || rng.once_in(2) {
            return format!("{head}{step}\n");
        }
        let after = changes[rng.roll(changes.len())];
        format!("{head}after_change_of = [\"s{after}\"]\n{step}\n")
    }
    comes_true(Profile { step, ..PLAIN }, SEEDS_OF_OTHERS).await;
}

/// Some steps only set the mode or owner of an existing file, and keep its content.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_a_plan_says_comes_true_of_rights() {
    fn step(rng: &mut Rng, above: &[String], head: &str, path: &str) -> String {
        let written = above.iter().filter_map(|step| step.split_once(", content = ")?.0.rsplit('"').nth(1));
        let written: Vec<&str> = written.filter(|path| path.starts_with('/')).collect();
        if written.is_empty() || rng.once_in(2) {
            return format!("{head}{}\n", rng.step(path));
        }
        let path = if rng.once_in(6) { path } else { rng.of(&written) };
        let rights = rng.of(&["mode = \"0600\"", "mode = \"0644\"", "owner = \"app\"", "owner = \"web\""]);
        format!("{head}uses = \"core/file\"\non = \"n1\"\nwith = {{ path = \"{path}\", {rights} }}\n")
    }
    comes_true(Profile { step, ..PLAIN }, SEEDS_OF_OTHERS).await;
}

/// Some steps issue receipts, and others need one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_a_plan_says_comes_true_of_receipts() {
    fn step(rng: &mut Rng, _: &[String], head: &str, path: &str) -> String {
        let name = rng.of(&NAMES);
        match rng.roll(6) {
            0 | 1 => format!(
                "{head}uses = \"core/receipt\"\non = \"n1\"\nwith = {{ kind = \"backup\", subject = \"{name}\", path \
                 = \"/srv/kept\" }}\n"
            ),
            2 => format!("{head}needs_receipt = {{ kind = \"backup\" }}\n{}\n", rng.step(path)),
            3 => {
                format!("{head}needs_receipt = {{ kind = \"backup\", subject = \"{name}\" }}\n{}\n", rng.step(path))
            }
            _ => format!("{head}{}\n", rng.step(path)),
        }
    }
    comes_true(Profile { step, ..PLAIN }, SEEDS_OF_OTHERS).await;
}

//! `cargo xtask soak [NAME] [SEEDS]` runs the tests that take hours: all of them, or one.
//! `tests/README.md` says what a seed stands for in each.
//!
//! SEEDS is a range `FROM..TO`, without TO, so that a later soak can begin at TO. Where there's a fixed list of places or
//! scenarios, seed `n` stands for number `n` modulo their count.
//!
//! SEEDS may also be a number N, or be left out. Then the seeds begin at the time of day, every place and scenario is tried, and each
//! target is fuzzed for ten minutes. For `fuzz` alone, N is that time in seconds. For all soaks together, N counts the evenings; there
//! are ten times as many plans, and 3 random runbooks and 1 Docker host for every 100.
//!
//! `random` to `kubeadm` need root, and run behind `tests/chroot`, after a `tests/run`. `fuzz` needs cargo-fuzz.

use std::ops::Range;
use std::path::Path;
use std::process::{Command, ExitCode};
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use crate::{cargo, ends_well, say, usage};

/// Evenings where nobody says how many.
const EVENINGS: u64 = 10_000;

/// Seconds for each fuzz target, without a range of seeds.
const FUZZING: u64 = 600;

/// Inputs for each fuzz target and seed.
const FUZZ_RUNS: u64 = 100_000;

/// Name of the cluster.
const CLUSTER: &str = "soak";

/// What makes the tests kill runs after every record.
const EVERY_CUT: &str = "RUNBOOK_SOAK_EVERY_CUT";

/// The tests of `tests/e2e_ssh_kubeadm/real.rs`.
const KUBEADM: [&str; 3] = [
    "real::any_of_three_machines_may_be_switched_off",
    "real::with_a_worker_that_votes_any_machine_may_be_switched_off",
    "real::a_machine_that_loses_its_power_while_it_joins_joins_afterwards",
];

/// Runs one soak, and returns true if it has found nothing.
type Soak = fn(&Request) -> bool;

const SOAKS: [(&str, Soak); 17] = [
    ("evenings", evenings),
    ("plans", plans),
    ("random", random),
    ("actions", actions),
    ("compose", compose),
    ("lives", lives),
    ("year", year),
    ("systems", systems),
    ("strangers", strangers),
    ("power", power),
    ("dqlite", dqlite),
    ("etcd", etcd),
    ("sites", sites),
    ("hosts", hosts),
    ("cluster", cluster),
    ("kubeadm", kubeadm),
    ("fuzz", fuzzing),
];

/// The arguments of `cargo xtask soak`.
#[derive(Debug, Default, PartialEq, Eq)]
struct Request {
    name: Option<&'static str>,
    range: Option<Range<u64>>,
    number: Option<u64>,
}

impl Request {
    fn parse(args: &[&str]) -> Option<Self> {
        let name = SOAKS.iter().map(|(name, _)| *name).find(|name| args.first() == Some(name));
        let mut request = Self { name, ..Self::default() };
        match args[usize::from(name.is_some())..] {
            [] => {}
            [seeds] => match seeds.split_once("..") {
                Some((from, to)) => request.range = Some(from.parse().ok()?..to.parse().ok()?),
                None => request.number = Some(seeds.parse().ok()?),
            },
            _ => return None,
        }
        (!request.range.as_ref().is_some_and(Range::is_empty)).then_some(request)
    }

    /// The seeds of a soak that has `percent` as many as there are evenings. Without a range, they begin at `now`.
    fn seeds(&self, percent: u64, now: u64) -> Range<u64> {
        let share = || (self.number.unwrap_or(EVENINGS).saturating_mul(percent)).div_ceil(100);
        let count = self.number.filter(|_| self.name.is_some()).unwrap_or_else(share);
        self.range.clone().unwrap_or(now..now.saturating_add(count))
    }

    /// Makes tests with a fixed list of places try those of the range, or else all.
    fn at_its_places<'c>(&self, tests: &'c mut Command) -> &'c mut Command {
        if let Some(range) = &self.range {
            with_seeds(tests, range);
        }
        tests.env(EVERY_CUT, "1")
    }
}

pub(crate) fn run(args: &[&str]) -> ExitCode {
    let Some(request) = Request::parse(args) else { return usage() };
    let soaks: Vec<_> = SOAKS.iter().filter(|(name, _)| request.name.is_none_or(|only| only == *name)).collect();
    let mut failed = 0;
    for (name, soak) in &soaks {
        let started = Instant::now();
        let well = soak(&request);
        failed += usize::from(!well);
        say(&format!("{name}: {} after {} s", if well { "well" } else { "FAILED" }, started.elapsed().as_secs()));
    }
    say(&format!("{} passed, {failed} failed", soaks.len() - failed));
    if failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn evenings(request: &Request) -> bool {
    seeded(&["--package", "runbook-engine", "--test", "durable", "simulation"], request, 100)
}

fn plans(request: &Request) -> bool {
    seeded(&["--release", "--package", "runbook-controller", "what_a_plan_says_comes_true"], request, 1000)
}

fn random(request: &Request) -> bool {
    let test = ["--package", "runbook-tests", "--test", "e2e_ssh_random", "random_runbooks"];
    program() && seeded(&test, request, 3)
}

fn actions(request: &Request) -> bool {
    with_cluster(request, "cargo test --package runbook-tests --test e2e_ssh_actions")
}

fn compose(request: &Request) -> bool {
    let test = |name| ["--package", "runbook-tests", "--test", "e2e_ssh_compose", name];
    let killed = || ends_well(request.at_its_places(cargo(&["test"]).args(test("applications::"))));
    program() && seeded(&test("random::"), request, 1) && killed()
}

fn lives(request: &Request) -> bool {
    let test = ["--package", "runbook-tests", "--test", "e2e_ssh_compose", "lives::"];
    program() && seeded(&test, request, 1)
}

fn systems(request: &Request) -> bool {
    let test = ["--package", "runbook-tests", "--test", "e2e_ssh_backup", "systems::random"];
    program() && seeded(&test, request, 1)
}

fn strangers(request: &Request) -> bool {
    let test = ["--package", "runbook-tests", "--test", "e2e_ssh_compose", "strangers::"];
    program() && seeded(&test, request, 10)
}

fn year(_: &Request) -> bool {
    let test = ["test", "--package", "runbook-tests", "--test", "e2e_ssh_compose", "lives::year"];
    program() && ends_well(cargo(&test).args(["--", "--ignored", "--nocapture"]))
}

fn power(request: &Request) -> bool {
    let test = |suite, name| ["--package", "runbook-tests", "--test", suite, name];
    let tests = [test("e2e_ssh", "power_cuts::an_archive"), test("e2e_ssh_compose", "power_cuts::")];
    program() && tests.iter().all(|test| seeded(test, request, 1))
}

fn dqlite(request: &Request) -> bool {
    let test = ["--package", "runbook-tests", "--test", "e2e_ssh", "dqlite::"];
    program() && seeded(&test, request, 1)
}

fn etcd(request: &Request) -> bool {
    let test = ["--package", "runbook-tests", "--test", "e2e_ssh", "etcd::random::"];
    program() && seeded(&test, request, 1)
}

fn sites(request: &Request) -> bool {
    let test = ["--package", "runbook-tests", "--test", "e2e_ssh_zfs", "random::"];
    program() && seeded(&test, request, 1)
}

fn seeded(test: &[&str], request: &Request, percent: u64) -> bool {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |time| time.as_secs());
    let seeds = request.seeds(percent, now);
    say(&format!("seeds {seeds:?}"));
    ends_well(with_seeds(&mut cargo(&[&["test"], test, &["--", "--nocapture"]].concat()), &seeds))
}

fn with_seeds<'c>(tests: &'c mut Command, seeds: &Range<u64>) -> &'c mut Command {
    tests.env("RUNBOOK_SOAK_FIRST_SEED", seeds.start.to_string());
    tests.env("RUNBOOK_SOAK_SEEDS", (seeds.end - seeds.start).to_string())
}

/// Builds the program, unless `RUNBOOK_TEST_BIN` names one.
fn program() -> bool {
    std::env::var_os("RUNBOOK_TEST_BIN").is_some() || ends_well(&mut cargo(&["build"]))
}

fn hosts(request: &Request) -> bool {
    let parts = [
        ("e2e_ssh", "durable"),
        ("e2e_ssh", "wires"),
        ("e2e_ssh", "recover"),
        ("e2e_ssh", "rehearse"),
        ("e2e_ssh", "drift"),
        ("e2e_registry", "killed_on_the_way"),
        ("e2e_pulumi", "killed_on_the_way"),
    ];
    // A plain `tests/run` doesn't install these engines of rehearsals.
    ends_well(Command::new("tests/install").args(["podman", "lxd", "lxd-client"]))
        && program()
        && parts.iter().all(|(test, part)| {
            let args = ["test", "--package", "runbook-tests", "--test", test, part];
            ends_well(request.at_its_places(&mut cargo(&args)))
        })
}

fn cluster(request: &Request) -> bool {
    with_cluster(
        request,
        "for part in durable mishaps blocks interrupted dr; do cargo test --package runbook-tests \
         --test e2e_kube $part -- --test-threads 1 || exit 1; done",
    )
}

/// Runs a shell script while the lab's cluster is up.
fn with_cluster(request: &Request, script: &str) -> bool {
    let lab = |verb: &[&str]| ends_well(Command::new("tests/kube-lab/lab").args(verb).arg(CLUSTER));
    let tests = format!("eval \"$(tests/kube-lab/lab env {CLUSTER})\" && {script}");
    let well =
        program() && lab(&["up", "full"]) && ends_well(request.at_its_places(Command::new("sh").args(["-c", &tests])));
    lab(&["down"]) && well
}

fn kubeadm(request: &Request) -> bool {
    let count = KUBEADM.len();
    let seeds = request.range.clone().unwrap_or(0..count as u64);
    let scenarios = seeds.take(count).map(|seed| KUBEADM[(seed % count as u64) as usize]);
    let args = ["test", "--package", "runbook-tests", "--test", "e2e_ssh_kubeadm"];
    program() && ends_well(cargo(&args).args(["--", "--ignored", "--nocapture", "--test-threads", "1"]).args(scenarios))
}

/// Fuzzes each target. What is new goes below `target`, so that only who minimises it changes the repository's corpora.
fn fuzzing(request: &Request) -> bool {
    fuzz_all(request, "plugins", "plugins/corpus") & fuzz_all(request, "libfuzzer", "corpus")
}

/// Runs the targets of one package below `fuzz/`.
fn fuzz_all(request: &Request, package: &str, corpora: &str) -> bool {
    let Ok(folders) = std::fs::read_dir(Path::new("fuzz").join(corpora)) else { return false };
    let mut names = Vec::from_iter(folders.flatten().map(|it| it.file_name().to_string_lossy().into_owned()));
    names.sort();
    let fuzz = |name: &str, limits: &[String]| {
        let found = format!("{package}/target/soak/{name}");
        let mut run = Command::new("cargo");
        // Rust has the sanitizer, but its flag is unstable.
        run.env("RUSTC_BOOTSTRAP", "1");
        run.args(["fuzz", "run", "--fuzz-dir", package, name, &found, &format!("{corpora}/{name}"), "--"]);
        run.args(limits).args(["-rss_limit_mb=2048", "-timeout=20", "-print_final_stats=1"]);
        std::fs::create_dir_all(Path::new("fuzz").join(&found)).is_ok() && ends_well(run.current_dir("fuzz"))
    };
    let seconds = request.number.filter(|_| request.name.is_some()).unwrap_or(FUZZING);
    let passes = |name: &str| match request.range.clone() {
        // libFuzzer's seeds have 32 bits, and 0 tells it to choose one.
        Some(mut seeds) => seeds.all(|seed| {
            fuzz(name, &[format!("-seed={}", seed % u64::from(u32::MAX) + 1), format!("-runs={FUZZ_RUNS}")])
        }),
        None => fuzz(name, &[format!("-max_total_time={seconds}")]),
    };
    let failed: Vec<&String> = names.iter().filter(|name| !passes(name)).collect();
    failed.iter().for_each(|name| say(&format!("{name}: the input is below fuzz/{package}/artifacts/{name}")));
    failed.is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seeds_are_a_range_or_a_count_from_now() {
        let seeds = |args: &[&str], percent| Request::parse(args).map(|request| request.seeds(percent, 50));
        assert_eq!(seeds(&["random", "300..600"], 3), Some(300..600));
        assert_eq!(seeds(&["7..9"], 1000), Some(7..9));
        assert_eq!((seeds(&[], 100), seeds(&["random"], 3)), (Some(50..10_050), Some(50..350)));
        assert_eq!((seeds(&["20"], 1000), seeds(&["20"], 3)), (Some(50..250), Some(50..51)));
        assert_eq!((seeds(&["plans", "20"], 1000), seeds(&["plans"], 1000)), (Some(50..70), Some(50..100_050)));
    }

    #[test]
    fn wrong_arguments_are_refused() {
        for args in
            [&["nothing"][..], &["5..5"], &["9..3"], &["random", "1.."], &["1..2", "random"], &["fuzz", "1", "2"]]
        {
            assert_eq!(Request::parse(args), None, "{args:?}");
        }
    }

    #[test]
    fn each_kubeadm_scenario_is_listed() {
        let source = include_str!("../../tests/e2e_ssh_kubeadm/real.rs");
        assert_eq!(source.matches("#[test]").count(), KUBEADM.len());
        assert!(KUBEADM.iter().all(|test| source.contains(&test.replace("real::", "fn "))));
    }
}

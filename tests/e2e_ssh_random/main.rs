//! Seeded random runbooks on real SSH hosts, compared with an oracle that runs each step on its own.
//!
//! An ordinary test run tries [`SLICE`]. `cargo xtask soak random FROM..TO` tries any seeds.

mod files;
mod generate;
mod judge;
mod oracle;
mod outside;
mod process;
mod render;
mod rng;
mod scenario;
mod trial;

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Mutex;

use runbook_tests::soak_seeds;

use crate::scenario::{Edit, Kill, Op, OutsideWrite, Scenario, WaitKind};
use crate::trial::Trial;

/// The seeds of an ordinary test run.
const SLICE: [u64; 12] = [0, 4, 11, 12, 17, 24, 28, 31, 39, 41, 51, 1024];

/// Runs one seed, and returns a summary. A failure is described with all that is needed to repeat it.
fn try_seed(seed: u64) -> Result<String, String> {
    let scenario = generate::scenario(seed);
    let trial = Trial::new(&scenario);
    let result = catch_unwind(AssertUnwindSafe(|| trial.run()));
    let Err(fault) = result.unwrap_or_else(|_| Err("the test panicked, see above".to_owned())) else {
        let count = |start: &str| trial.history.borrow().iter().filter(|line| line.starts_with(start)).count();
        return Ok(format!(
            "steps {}, machines {}, runs {}, kills {}, writes before the undo {}, undos with conflicts {}",
            scenario.steps.len(),
            scenario.machines,
            count("runbook exec"),
            count("killed"),
            count("outside write"),
            count("conflicts"),
        ));
    };

    let kept = format!("{}/random-{seed}", env!("CARGO_TARGET_TMPDIR"));
    oracle::shell(trial.env.dir(), r#"rm -rf "$1"; mkdir -p "$1" xdg; cp -R work xdg "$1""#, &[&kept]);
    let Scenario { hosts, latency, has_perl, .. } = &scenario;
    let writes = scenario.steps.iter().enumerate().filter_map(|(index, step)| match &step.op {
        Op::Wait { writes, .. } => Some(format!("# outside, during s{index}: {writes:?}\n")),
        _ => None,
    });
    Err(format!(
        "# {hosts:?}, {latency} ms away, Perl: {has_perl}\n{}{}\nseed {seed} FAILED after\n  {}\n{fault}\n\
         The runbook, outputs and journals are in {kept}. To repeat it: cargo xtask soak random {seed}..{}",
        writes.collect::<String>(),
        render::steps(&scenario.steps),
        trial.history.borrow().join("\n  "),
        seed + 1,
    ))
}

#[test]
#[allow(clippy::print_stderr, reason = "a soak shows its progress")]
fn random_runbooks_end_as_if_each_step_ran_on_its_own() {
    let seeds: Vec<u64> = soak_seeds().map_or(SLICE.to_vec(), Iterator::collect);
    let (queue, failed) = (Mutex::new(seeds.iter()), Mutex::new(Vec::new()));
    let next = || queue.lock().expect("no thread panics with the lock").next();
    let work = || {
        while let Some(&seed) = next() {
            match try_seed(seed) {
                Ok(summary) => eprintln!("seed {seed}: ok; {summary}"),
                Err(report) => {
                    eprintln!("{report}");
                    failed.lock().expect("no thread panics with the lock").push(seed);
                }
            }
        }
    };
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| (0..threads).for_each(|_| drop(scope.spawn(work))));
    let failed = failed.into_inner().expect("no thread panics with the lock");
    assert!(failed.is_empty(), "{} of {} seeds failed: {failed:?}", failed.len(), seeds.len());
    eprintln!("{} seeds, none wrong", seeds.len());
}

/// The situations in a scenario that have shown faults before, or that are rare.
fn situations(scenario: &Scenario) -> Vec<&'static str> {
    let after_wait = |fits: fn(&OutsideWrite, &Op) -> bool| {
        scenario.steps.windows(2).any(|pair| match &pair[0].op {
            Op::Wait { kind, writes } => {
                *kind != WaitKind::Polling && writes.iter().any(|write| fits(write, &pair[1].op))
            }
            _ => false,
        })
    };
    let edits_in_a_row = scenario.steps.iter().take_while(|step| matches!(step.op, Op::Line { .. })).count();
    let all = [
        (
            "a look after an outside write",
            after_wait(|write, op| matches!(op, Op::Look { path } if *path == write.path)),
        ),
        (
            "an edit after an outside chmod",
            after_wait(|write, op| {
                matches!(write.edit, Edit::Chmod(_))
                    && matches!(op, Op::File { path, .. } | Op::Line { path, .. } if *path == write.path)
            }),
        ),
        ("a long row of edits", edits_in_a_row >= 45),
        ("an unpack", scenario.steps.iter().any(|step| matches!(step.op, Op::Unpack { .. }))),
        ("more than 150 steps", scenario.steps.len() > 150),
        ("a kill in a wait", scenario.kills.iter().any(|kill| matches!(kill, Kill::InWait { .. }))),
        ("a killed undo", scenario.undo_kill.is_some()),
        ("a second run", scenario.runs_twice),
        ("three machines", scenario.machines == 3),
        ("two names for a machine", scenario.hosts.len() > scenario.machines),
        ("a host without Perl", !scenario.has_perl),
    ];
    all.into_iter().filter(|(_, is_there)| *is_there).map(|(name, _)| name).collect()
}

/// A change of the generator gives each seed another scenario. Then the slice may need other seeds.
#[test]
fn the_slice_has_every_situation() {
    let mut first_seeds = BTreeMap::new();
    for seed in 0..1000 {
        for name in situations(&generate::scenario(seed)) {
            first_seeds.entry(name).or_insert(seed);
        }
    }
    for seed in SLICE {
        let covered = situations(&generate::scenario(seed));
        first_seeds.retain(|name, _| !covered.contains(name));
    }
    assert!(first_seeds.is_empty(), "add these seeds to SLICE: {first_seeds:?}");
}

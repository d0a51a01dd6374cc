//! Judges backups and recoveries by the notes of the forms, with Docker, restic and the databases' own clients.

use std::collections::BTreeSet;
use std::time::Duration;

use runbook_tests::{DockerHost, Outcome};

use crate::forms::with_functions;
use crate::house::{House, lines_with};

/// Ends of the paths of files that a database has while it runs, and that are of no use in a backup.
const RUNNING_FILES: [&str; 6] = ["/pg_control", "/postmaster.pid", "/ibdata1", ".incr.aof", "-wal", "/mongod.lock"];

/// A command, and what it has to print.
struct Fact {
    command: String,
    output: String,
    /// The fact needn't hold if the backup has named this path as left out.
    excuse: Option<String>,
}

/// All that is known about a host before its disaster.
#[derive(Default)]
pub(crate) struct Oracle {
    facts: Vec<Fact>,
    /// Paths and volumes that the user excludes, each with the name of a file in it.
    excluded: Vec<(String, String)>,
    /// Places that a backup has to name as left out.
    named: Vec<String>,
    running: BTreeSet<String>,
}

impl Oracle {
    /// Reads the notes of forms that were just set up, and checks that they're true.
    pub(crate) fn new(docker: &DockerHost<'_>, notes: &str) -> Self {
        let oracle = Self::stored(notes, running(docker));
        oracle.assert_facts(docker);
        oracle
    }

    /// Reads the notes about a host that is gone.
    pub(crate) fn stored(notes: &str, running: BTreeSet<String>) -> Self {
        let mut oracle = Self { running, ..Self::default() };
        let fact = |output: &str, words: &[&str], excuse: Option<&str>| Fact {
            command: words.iter().map(|word| format!("'{}' ", word.replace('\'', r"'\''"))).collect(),
            output: output.to_owned(),
            excuse: excuse.map(str::to_owned),
        };
        for note in notes.lines().filter(|note| !note.is_empty()) {
            match note.split('\t').collect::<Vec<_>>()[..] {
                ["fact", output, ref words @ ..] => oracle.facts.push(fact(output, words, None)),
                ["optional", place, output, ref words @ ..] => oracle.facts.push(fact(output, words, Some(place))),
                ["excluded", place, file] => oracle.excluded.push((place.to_owned(), file.to_owned())),
                ["named", place] => oracle.named.push(place.to_owned()),
                _ => panic!("unknown note: {note}"),
            }
        }
        assert!(!oracle.facts.is_empty(), "the forms have noted no fact");
        oracle
    }

    /// Saves the host, and checks the backup. Drops the optional facts that it names as left out.
    pub(crate) fn save(&mut self, house: &House, docker: &DockerHost<'_>) {
        let excluded: Vec<&String> = self.excluded.iter().map(|(place, _)| place).collect();
        let exclude = format!("exclude={excluded:?}");
        let out = house.exec("compose-save", &[&*exclude][..usize::from(!excluded.is_empty())]).ok();
        let is_named = |place: &str| lines_with(&out, "not saved: ").iter().any(|line| line.contains(place));
        for place in self.named.iter().chain(excluded) {
            assert!(is_named(place), "{place} isn't named as left out: {out}");
        }
        self.facts.retain(|fact| !fact.excuse.as_deref().is_some_and(is_named));
        assert_eq!(running(docker), self.running, "the backup leaves the containers running: {out}");

        for snapshot in house.snapshots(docker) {
            let files = house.restic(docker, &format!("ls {snapshot}"));
            let ends = RUNNING_FILES.into_iter().chain(self.excluded.iter().map(|(_, file)| file.as_str()));
            let wrong: Vec<_> = ends.flat_map(|end| files.lines().filter(move |path| path.ends_with(end))).collect();
            assert!(wrong.is_empty(), "snapshot {snapshot} has {wrong:#?}");
        }
    }

    /// Checks that all is back after a recovery, and that another one finds nothing to do.
    pub(crate) fn assert_recovered(&self, house: &House, docker: &DockerHost<'_>) {
        self.assert_whole(docker);
        house.exec("compose-host", &[]).ok().stdout_has(" 0 changed,");
    }

    /// Checks that the same containers run, and that they have their data.
    pub(crate) fn assert_whole(&self, docker: &DockerHost<'_>) {
        assert_eq!(running(docker), self.running, "the containers that run now, and those that ran");
        self.assert_facts(docker);
    }

    /// Checks all facts. A container that has just started gets some seconds.
    pub(crate) fn assert_facts(&self, docker: &DockerHost<'_>) {
        let mut wrong = wrong_facts(docker, &self.facts.iter().collect::<Vec<_>>());
        for _ in 0..5 {
            if wrong.is_empty() {
                return;
            }
            std::thread::sleep(Duration::from_secs(1));
            wrong = wrong_facts(docker, &wrong.iter().map(|(fact, _)| *fact).collect::<Vec<_>>());
        }
        let describe =
            |(fact, got): &(&Fact, String)| format!("{}\n  wanted: {}\n  got: {got}\n", fact.command, fact.output);
        assert!(wrong.is_empty(), "{}", wrong.iter().map(describe).collect::<String>());
    }
}

/// Runs the commands of facts, and returns those that print something else, with their output.
fn wrong_facts<'a>(docker: &DockerHost<'_>, facts: &[&'a Fact]) -> Vec<(&'a Fact, String)> {
    let script: Vec<_> =
        facts.iter().map(|fact| format!("({}) 2>&1 || echo failed; printf '\\036'", fact.command)).collect();
    let printed = with_functions(docker, &script.join("\n"));
    let outputs: Vec<_> = printed.split_terminator('\x1e').map(|output| output.trim().to_owned()).collect();
    assert_eq!(outputs.len(), facts.len(), "{printed}");
    facts.iter().copied().zip(outputs).filter(|(fact, output)| fact.output != *output).collect()
}

/// Lists the containers that run, with the same names for each generation of Compose.
pub(crate) fn running(docker: &DockerHost<'_>) -> BTreeSet<String> {
    docker.sh("docker ps -f status=running --format '{{.Names}}'").lines().map(|name| name.replace('_', "-")).collect()
}

/// Checks that a warning about kept data has one of these names.
pub(crate) fn assert_kept(out: &Outcome, names: &[&str]) {
    let kept = lines_with(out, "kept");
    assert!(kept.iter().any(|line| names.iter().any(|name| line.contains(name))), "{names:?} isn't named: {out}");
}

//! `microk8s-recover` on clusters that a seed has damaged. The truth is the number of rows that dqlite itself returns.

use std::path::PathBuf;
use std::time::Duration;

use runbook_tests::{Outcome, soak_seeds};

use super::{DATA, House, MOMENTS, NODES, RUN};

#[path = "../../e2e_ssh_random/rng.rs"]
mod rng;

use rng::Rng;

/// The seeds of an ordinary test run.
const SLICE: [u64; 2] = [0, 1];

/// The number of rows in a cluster that the first node has begun anew.
const OTHER_ROWS: u32 = 350;

/// A cluster, and what has happened to it.
struct Disaster<'a> {
    house: &'a House,
    rng: Rng,
    /// The number of rows that the cluster had confirmed.
    confirmed: u32,
    stale: Option<&'static str>,
    /// The nodes that can be switched on.
    present: Vec<&'static str>,
    /// True if the first node has the rows of another cluster.
    has_diverged: bool,
    story: Vec<String>,
}

impl<'a> Disaster<'a> {
    fn new(house: &'a House, seed: u64) -> Self {
        let mut rng = Rng::new(seed);
        let age = rng.below(MOMENTS.len());
        let mut moments = [MOMENTS[age]; 3];
        let stale = (age > 0 && rng.percent(50)).then(|| rng.below(3));
        if let Some(stale) = stale {
            moments[stale] = MOMENTS[rng.below(age)];
        }
        house.reset(moments);
        let (stale, story) = (stale.map(|stale| NODES[stale]), vec![format!("rows {moments:?}")]);
        let mut it =
            Self { house, rng, confirmed: MOMENTS[age], stale, present: NODES.to_vec(), has_diverged: false, story };
        if seed % 6 == 5 {
            it.stand_alone();
            return it;
        }
        if it.rng.percent(50) {
            it.compact();
        }
        for node in NODES {
            for _ in 0..it.rng.pick(&[0, 0, 1, 1, 1, 2]) {
                it.damage(node);
            }
        }
        for _ in 0..it.rng.pick(&[0, 0, 0, 0, 0, 0, 1, 2]) {
            let lost = it.present.remove(it.rng.below(it.present.len()));
            it.story.push(format!("{lost} is lost"));
        }
        house.keep_only(&it.present);
        let has_tried = it.rng.percent(30);
        if has_tried {
            it.repair_by_hand();
        }
        if seed % 6 == 4 && it.present.len() > 1 && it.present.contains(&"h1") {
            house.found_anew(&house.ip("h1"), OTHER_ROWS);
            it.has_diverged = true;
            it.story.push("h1 has begun anew".to_owned());
            if it.rng.percent(50) {
                house.each("power-cut");
            }
        } else if it.rng.percent(if has_tried { 60 } else { 30 }) {
            it.reboot();
        }
        it
    }

    /// Makes it a single node on 127.0.0.1, as MicroK8s installs it, and damages that.
    fn stand_alone(&mut self) {
        (self.confirmed, self.present) = (self.rng.pick(&MOMENTS[..3]), vec!["h1"]);
        self.story = vec![format!("a single node with {} rows", self.confirmed)];
        self.house.keep_only(&self.present);
        self.house.found_anew("127.0.0.1", self.confirmed);
        self.house.each("power-cut");
        for _ in 0..self.rng.within(1..=3) {
            self.damage("h1");
        }
    }

    /// Returns the files of a node whose names pass a test, in the order of their numbers.
    fn files(&self, node: &str, is_meant: impl Fn(&str) -> bool) -> Vec<PathBuf> {
        let names = self.house.sh(node, &format!("ls -v {DATA}"));
        names
            .lines()
            .filter(|name| is_meant(name))
            .map(|name| self.house.lab.host(node).path(DATA).join(name))
            .collect()
    }

    /// Removes the segments before the older snapshot, as dqlite does once a cluster has some 10,000 entries.
    fn compact(&mut self) {
        for node in NODES {
            let number = |name: &str, position| name.split('-').nth(position).and_then(|word| word.parse::<u64>().ok());
            let names = self.house.sh(node, &format!("ls -v {DATA}"));
            let Some(index) = names.lines().find_map(|name| number(name, 2)) else { continue };
            for file in self.files(node, |name| name.starts_with('0') && number(name, 1) <= Some(index)) {
                std::fs::remove_file(file).expect("it was just listed");
            }
        }
        self.story.push("compacted".to_owned());
    }

    fn damage(&mut self, node: &str) {
        if self.rng.percent(7) {
            let files = self.rng.pick(&["*", "0* open-* snapshot-* metadata* *.yaml", "0* open-* snapshot-*"]);
            self.house.sh(node, &format!("cd {DATA}; rm -f {files}"));
            return self.story.push(format!("{node} loses {files}"));
        }
        let start = self.rng.pick(&[
            "open-",
            "open-",
            "open-",
            "0",
            "0",
            "0",
            "snapshot-",
            "snapshot-",
            "metadata",
            "cluster.",
            "info.",
        ]);
        let used =
            |file: &PathBuf| std::fs::read(file).expect("it was just listed").iter().rposition(|byte| *byte != 0);
        let mut files = self.files(node, |name| name.starts_with(start));
        files.retain(|file| used(file).is_some());
        // Mostly, the newest files suffer. A snapshot has two.
        let newest = if start == "snapshot-" { 2 } else { 1 };
        let skipped =
            if self.rng.percent(60) && !start.ends_with('.') { files.len().saturating_sub(newest) } else { 0 };
        if files.is_empty() {
            return;
        }
        let file = self.rng.pick(&files[skipped..]);
        let mut content = std::fs::read(&file).expect("it was just listed");
        let at = self.rng.within(0..=used(&file).unwrap_or_default());
        let block = at / 4096 * 4096..content.len().min(at / 4096 * 4096 + 4096);
        // The small files have no checksums, and are written in one piece.
        let is_small = !["open-", "0", "snapshot-"].contains(&start);
        let kinds = ["missing", "emptied", "zeroed", "torn", "zeroed from a block on", "zeroed in a block", "changed"];
        let kind = self.rng.pick(if is_small { &kinds[..3] } else { &kinds });
        match kind {
            "zeroed" => content.fill(0),
            "torn" => content.truncate(at),
            "zeroed from a block on" => content[block.start..].fill(0),
            "zeroed in a block" => content[block].fill(0),
            "changed" => content[at] ^= 0x55,
            _ => content.clear(),
        }
        if kind == "missing" { std::fs::remove_file(&file) } else { std::fs::write(&file, content) }
            .expect("it is ours");
        self.story.push(format!("{node}: {} is {kind} ({at})", file.file_name().unwrap_or_default().display()));
    }

    /// Tries one of the two procedures that people find: `.reconfigure`, or one node's files unpacked over the others.
    fn repair_by_hand(&mut self) {
        let node = self.rng.pick(&self.present);
        // The second one begins with choosing a node by the numbers in its files.
        if self.rng.percent(50) || Some(node) == self.stale {
            let alone = "sed '1s/^/- /; 2,$s/^/  /; s/Role: .*/Role: 0/' info.yaml > cluster.yaml";
            let reconfigure = "(ulimit -t 2; dqlite -s file://cluster.yaml demo '.reconfigure . cluster.yaml')";
            self.house.sh(node, &format!("cd {DATA}; {alone} && {reconfigure} || true"));
            return self.story.push(format!("{node} is reconfigured"));
        }
        let is_data = |name: &str| ["0", "open-", "snapshot-"].iter().any(|start| name.starts_with(start));
        for file in self.files(node, is_data) {
            for other in self.present.iter().filter(|other| **other != node) {
                let (from, to) =
                    (file.display().to_string(), self.house.lab.host(other).path(DATA).display().to_string());
                self.house.env.other(&["cp", "--archive", "--sparse=always", &from, &to]).ok();
            }
        }
        self.story.push(format!("{node} is unpacked over the others"));
    }

    fn reboot(&mut self) {
        for node in &self.present {
            // On some damaged snapshots, dqlite computes for ever.
            self.house.sh(node, "/usr/bin/nice /snap/bin/microk8s start");
        }
        // An election takes up to 6 seconds.
        std::thread::sleep(Duration::from_secs(8));
        self.story.push("rebooted".to_owned());
        if self.rng.percent(40) {
            self.house.each("power-cut");
            self.story.push("power cut".to_owned());
        }
    }

    /// Runs the recovery, and follows its advice if it names a source. If it asks for one, that is `best`.
    fn recover(&self, best: &str) -> Outcome {
        let out = self.house.env.run(&RUN);
        let advice = out.stderr.split_once("Or choose ").and_then(|(_, rest)| rest.split(' ').next());
        match advice.or(out.stderr.contains("different histories").then_some(best)) {
            Some(source) => self.house.env.run(&[&RUN[..], &["--var", &format!("source={source}")]].concat()),
            None => out,
        }
    }

    /// Returns what came of the recovery, or what was wrong with it.
    fn judge(&self) -> Result<String, String> {
        let alone = |node: &&str| self.house.sh(node, "dqlite-alone").parse::<u32>().expect("it prints a number");
        let real = self.present.iter().filter(|node| !(self.has_diverged && **node == "h1"));
        let (best, best_node) = real.map(|node| (alone(node), *node)).max().unwrap_or_default();
        let files = |node: &&str| format!("{node}: {}\n", self.house.sh(node, &format!("ls -v {DATA} | xargs")));
        let files: String = self.present.iter().map(files).collect();
        let out = self.recover(best_node);
        let said = out.to_string();
        if out.code != Some(0) {
            let is_hopeless = best == 0 && (said.contains("no node has data") || said.contains("has no data"));
            return if is_hopeless {
                Ok("rightly refused".to_owned())
            } else {
                Err(format!("best alone {best}\n{files}{said}"))
            };
        }
        let rows: Vec<u32> = self.present.iter().map(|node| self.house.rows(node)).collect();
        let claim = said.contains("nothing is lost");
        let result = format!("rows {rows:?}, best alone {best}{}", if claim { ", nothing is lost" } else { "" });
        let is_right = rows.iter().all(|one| *one == rows[0]) && rows[0] >= if claim { self.confirmed } else { best };
        let is_other = self.has_diverged && rows[0] == OTHER_ROWS;
        if is_other && best == 0 || is_right && !is_other {
            Ok(result)
        } else {
            Err(format!("{result}\n{files}{said}"))
        }
    }
}

#[test]
#[expect(clippy::print_stderr, reason = "a soak shows its progress")]
fn a_recovery_gives_at_least_the_rows_of_the_best_node() {
    let house = House::grown_to(u32::MAX);
    let mut wrong = Vec::new();
    for seed in soak_seeds().map_or(SLICE.to_vec(), Iterator::collect) {
        let disaster = Disaster::new(&house, seed);
        let result = disaster.judge();
        wrong.extend(result.is_err().then_some(seed));
        let result = result.unwrap_or_else(|error| format!("WRONG: {error}"));
        eprintln!("seed {seed}: {} => {result}", disaster.story.join("; "));
    }
    assert!(wrong.is_empty(), "wrong seeds: {wrong:?}");
}

#[test]
fn a_single_node_without_its_first_entry_has_its_rows_also_after_a_reboot() {
    let house = House::grown_to(u32::MAX);
    for reboots in [false, true] {
        house.keep_only(&["h1"]);
        house.found_anew("127.0.0.1", 40);
        house.each("power-cut");
        house.sh("h1", &format!("rm {DATA}/0000000000000001-0000000000000001"));
        if reboots {
            house.sh("h1", "/snap/bin/microk8s start; sleep 8");
        }
        house.env.run(&RUN).ok().stderr_has("first entry");
        assert_eq!(house.rows("h1"), 40);
    }
}

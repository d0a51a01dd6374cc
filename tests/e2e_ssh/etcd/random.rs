//! Seeded disasters of a cluster. The oracle is the keys that each started member returns, compared with those that
//! the test had written when the snapshot was taken.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};

use runbook_tests::{Outcome, soak_seeds};

use super::cluster::{Cluster, HOSTS, step};

/// The seeds of an ordinary test run.
const SLICE: [u64; 2] = [15, 19];

const SNAPSHOT: &str = "/srv/etcd snapshot.db";

/// Data folders, with the line that prepares each. Those outside of /var/lib can't be found without the input `data`.
const LAYOUTS: [(&str, &str); 5] = [
    ("/var/lib/etcd", ""),
    ("/var/lib/etcd/default", ""),
    ("/var/lib/rancher/k3s/server/db/etcd", "mkdir -p -m 700 \"$data\"; echo server > \"$data/name\""),
    ("/var/lib/etcd", "mkdir -m 700 /srv/disk; ln -s /srv/disk \"$data\""),
    ("/srv/our etcd", ""),
];

/// Damage to a stopped member, as shell lines.
const DAMAGE: [&str; 7] = [
    "true",
    "rm -rf \"$data/member\"",
    "rm -rf \"$data/member/wal\"",
    "rm \"$data/member/snap/db\"",
    "truncate -s 5000 \"$data/member/snap/db\"",
    "dd if=/dev/zero of=\"$data/member/snap/db\" bs=4096 count=3 conv=notrunc status=none",
    "truncate -s 700 \"$data\"/member/wal/*.wal",
];

/// Damage to a snapshot, with the words that name it.
const BROKEN: [(&str, &str); 5] = [
    ("truncate -s -1000 \"$file\"", "is cut off"),
    ("truncate -s -4128 \"$file\"", "is cut off"),
    ("printf X | dd of=\"$file\" bs=1 seek=9000 conv=notrunc status=none", "doesn't match its checksum"),
    (": > \"$file\"", "no snapshot of etcd"),
    ("gzip \"$file\"; mv \"$file.gz\" \"$file\"", "If it's compressed, unpack it"),
];

/// The state of the snapshots after the disaster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Backup {
    OnAllMembers,
    OnOneMember,
    NewerOnAnotherMember,
    BrokenOnAnotherMember,
    /// The only one is broken, until a good one is brought.
    Broken,
    CopyOfDatabase,
    /// There is none, but one member still has its own database.
    OwnDatabase,
    TakenDuringNospace,
}

const BACKUPS: [Backup; 8] = [
    Backup::OnAllMembers,
    Backup::OnOneMember,
    Backup::NewerOnAnotherMember,
    Backup::BrokenOnAnotherMember,
    Backup::Broken,
    Backup::CopyOfDatabase,
    Backup::OwnDatabase,
    Backup::TakenDuringNospace,
];

#[derive(Debug)]
struct Disaster {
    backup: Backup,
    layout: (&'static str, &'static str),
    /// The hosts in their roles: the one with the snapshot, another one, and one that may be stale.
    hosts: [&'static str; 3],
    has_stale_member: bool,
    writes: usize,
    damage: [&'static str; 3],
    broken: (&'static str, &'static str),
    /// A member that still runs at the first try.
    survivor: Option<&'static str>,
    /// A member that lacks the tools at the first try.
    without_tools: Option<&'static str>,
    is_undone: bool,
}

impl Disaster {
    fn new(seed: u64) -> Self {
        // This is SplitMix64, so that a seed means the same everywhere.
        let mut state = seed;
        let mut below = |count: usize| {
            state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
            let mixed = (state ^ (state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
            let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
            ((mixed ^ (mixed >> 31)) % count as u64) as usize
        };
        let mut hosts = HOSTS;
        hosts.rotate_left(below(3));
        Self {
            backup: BACKUPS[(seed % BACKUPS.len() as u64) as usize],
            layout: LAYOUTS[below(LAYOUTS.len())],
            hosts,
            has_stale_member: below(3) == 0,
            writes: 2 + below(10),
            damage: HOSTS.map(|_| DAMAGE[below(DAMAGE.len())]),
            broken: BROKEN[below(BROKEN.len())],
            survivor: hosts[..2].get(below(4)).copied(),
            without_tools: HOSTS.get(below(9)).copied(),
            is_undone: below(2) == 0,
        }
    }
}

type Keys = BTreeMap<String, String>;

struct Trial<'a> {
    it: Cluster,
    disaster: &'a Disaster,
    written: Keys,
}

impl Trial<'_> {
    fn sh(&self, host: &str, line: &str) -> String {
        self.it.sh(host, &format!("data='{}' file='{SNAPSHOT}'; {line}", self.it.data))
    }

    /// Adds and overwrites keys, and deletes one.
    fn write(&mut self, round: usize) {
        let host = self.disaster.hosts[0];
        for number in round..round + self.disaster.writes {
            let (key, value) = (format!("key/{number}"), format!("round-{round}"));
            self.it.must(host, &format!("put {key} {value}"));
            self.written.insert(key, value);
        }
        let (key, _) = self.written.pop_first().expect("keys were written");
        self.it.must(host, &format!("del {key}"));
    }

    fn keys(&self, host: &str) -> Keys {
        let answer = self.it.must(host, "get --prefix key/ --consistency=s");
        let lines: Vec<&str> = answer.lines().collect();
        lines.chunks(2).map(|pair| (pair[0].to_owned(), pair[1].to_owned())).collect()
    }

    fn revision(&self, host: &str) -> u64 {
        let answer: serde_json::Value = serde_json::from_str(&self.it.must(host, "get x -w json")).expect("JSON");
        answer["header"]["revision"].as_u64().expect("a revision")
    }

    fn save(&self, host: &str) {
        self.it.wait_for(host);
        self.it.must(host, &format!("snapshot save '{SNAPSHOT}'"));
    }

    /// Makes the backups, and returns the keys that the right one has.
    fn back_up(&mut self) -> Keys {
        let [holder, other, third] = self.disaster.hosts;
        match self.disaster.backup {
            Backup::OwnDatabase => return self.written.clone(),
            Backup::CopyOfDatabase => {
                self.it.stop(holder, "TERM");
                self.sh(holder, "cp \"$data/member/snap/db\" \"$file\"");
                self.it.start(holder, "existing");
            }
            Backup::TakenDuringNospace => {
                self.sh(holder, "head -c 400000 /dev/zero | tr '\\0' x > /srv/filler");
                while !self.it.must(holder, "alarm list").contains("NOSPACE") {
                    self.it.ctl(holder, "put filler < /srv/filler");
                }
                self.save(holder);
                return self.written.clone();
            }
            _ => self.save(holder),
        }
        let saved = self.written.clone();
        self.write(2);
        match self.disaster.backup {
            Backup::OnAllMembers => [other, third].iter().for_each(|host| self.it.copy(SNAPSHOT, holder, host)),
            Backup::NewerOnAnotherMember => self.save(other),
            Backup::BrokenOnAnotherMember => {
                self.it.copy(SNAPSHOT, holder, other);
                self.sh(other, self.disaster.broken.0);
            }
            _ => {}
        }
        saved
    }

    /// Stops and damages all members but the survivor.
    fn strike(&self) {
        let Disaster { hosts, backup, damage, survivor, .. } = self.disaster;
        for (host, damage) in hosts.iter().zip(damage).filter(|(host, _)| Some(**host) != *survivor) {
            if *backup == Backup::OwnDatabase && *host == hosts[0] {
                self.it.stop(host, "TERM");
            } else {
                self.it.stop(host, "KILL");
                self.sh(host, damage);
            }
        }
    }

    fn write_runbook(&self, source: Option<&str>) {
        let data = self.it.data;
        let is_own = self.disaster.backup == Backup::OwnDatabase;
        let path = if is_own { format!("{data}/member/snap/db") } else { SNAPSHOT.to_owned() };
        let source = source.map(|host| format!("with.source = \"{host}\"\n")).unwrap_or_default();
        let left = HOSTS.iter().any(|host| self.sh(host, "ls \"$data\"").contains("member"));
        let data =
            if left && data.starts_with("/var/lib") { String::new() } else { format!("with.data = \"{data}\"\n") };
        let with = format!("with.path = \"{path}\"\nwith.token = \"fire\"\n{source}{data}{}", self.it.members());
        self.it.steps(&(step("restore-cluster", "etcd") + &with));
    }

    /// Lists the files in and beside the data folder of each member, except for those that a running one creates.
    fn files(&self) -> [String; 3] {
        HOSTS.map(|host| self.sh(host, "find -H \"$data\"* ! -name '*.tmp' -printf '%p %i\\n' | sort"))
    }

    /// Returns the checksums of the small files of each member, and the sizes of the others.
    fn contents(&self) -> [String; 3] {
        let line = "cd \"$data\"; find . -path './member.*' -prune -o -type f -printf '%p %s\\n' -size -9M \
                    -exec sha256sum {} ';' | sort";
        HOSTS.map(|host| self.sh(host, line))
    }

    fn is_refused(&self, words: &str) {
        let before = self.files();
        self.it.env.run(&["plan", "x.toml"]).code(1).stdout_has(words);
        self.it.env.run(&["exec", "--abandon", "x.toml"]).code(1).stderr_has(words);
        assert_eq!(self.files(), before, "a refusal changes nothing");
    }

    /// Meets each obstacle, and removes it as its message says.
    fn clear_obstacles(&self) {
        let Disaster { hosts: [holder, ..], backup, broken, survivor, without_tools, .. } = self.disaster;
        let source = (*backup == Backup::OwnDatabase).then_some(*holder);
        self.write_runbook(source);
        if let Some(host) = survivor {
            self.is_refused(&format!("etcd runs on {host}"));
            self.it.stop(host, "TERM");
        }
        match backup {
            Backup::NewerOnAnotherMember | Backup::BrokenOnAnotherMember => {
                self.is_refused(if *backup == Backup::NewerOnAnotherMember { "different files" } else { broken.1 });
                self.write_runbook(Some(holder));
            }
            Backup::Broken => {
                self.sh(holder, &format!("cp \"$file\" /srv/good; {}", broken.0));
                self.is_refused(broken.1);
                self.sh(holder, "mv /srv/good \"$file\"");
            }
            _ => {}
        }
        if let Some(host) = without_tools {
            let each = "for tool in /usr/bin/etcd?tl* /usr/local/bin/etcd?tl*; do [ -e $tool ] || continue";
            self.sh(host, &format!("{each}; mv $tool $tool.off; done"));
            self.is_refused(&format!("{host} has no program that restores snapshots"));
            self.sh(host, &format!("{each}; mv $tool ${{tool%.off}}; done"));
        }
    }

    fn check_cluster(&self, restored: Outcome, expected: &Keys, last_revision: u64) {
        let holder = self.disaster.hosts[0];
        self.it.start_all("existing");
        for host in HOSTS {
            assert_eq!(&self.keys(host), expected, "the keys of {host}");
        }
        let help = self.sh(holder, "etcdutl snapshot restore --help 2>&1 || etcdctl snapshot restore --help");
        if help.contains("--bump-revision") {
            assert!(HOSTS.iter().all(|host| self.revision(host) > last_revision), "the revision is bumped");
            assert_eq!(self.it.ctl(holder, &format!("get x --rev={last_revision}")), None, "it's marked as compacted");
        } else {
            assert!(restored.stderr.contains("the revision goes back"), "{restored}");
        }
        let has_alarm = self.disaster.backup == Backup::TakenDuringNospace;
        assert_eq!(restored.stderr.contains("has the alarm NOSPACE"), has_alarm, "{restored}");
        self.it.env.run(&["exec", "x.toml"]).ok().stdout_has(" 0 changed,");
        if has_alarm {
            self.free_space();
        }
        self.it.must(holder, "put after restore");
        for host in HOSTS {
            assert_eq!(self.it.must(host, "get after --print-value-only"), "restore");
            assert_eq!(&self.keys(host), expected, "the keys of {host}");
        }
    }

    fn free_space(&self) {
        let holder = self.disaster.hosts[0];
        assert_eq!(self.it.ctl(holder, "put after restore"), None, "the alarm has come along");
        self.it.ask("free-space", holder, "confirm.text = \"Compact?\"");
        self.it.env.run(&["exec", "--yes", "x.toml"]).ok();
        for host in HOSTS {
            let status = self.it.must(host, "endpoint status -w json");
            let status: serde_json::Value = serde_json::from_str(&status).expect("JSON");
            let size = status[0]["Status"]["dbSize"].as_u64().expect("a size");
            assert!(size < 2_000_000, "{host} has {size} bytes");
        }

        // Now the current keys fill the quota, so the test write has to fail.
        self.it.stop_all();
        self.it.quota.set(300_000);
        self.it.start_all("existing");
        assert_eq!(self.it.ctl(holder, "put after restore"), None);
        let free = || self.it.env.run(&["exec", "--yes", "--abandon", "x.toml"]);
        free().code(1).stderr_has("its current keys alone fill its quota");
        self.it.must(holder, "del filler");
        free().ok();
    }

    fn run(&mut self) {
        let Disaster { hosts: [holder, _, third], has_stale_member, is_undone, .. } = self.disaster;
        self.write(0);
        if *has_stale_member {
            self.it.stop(third, "KILL");
        }
        self.write(1);
        let expected = self.back_up();
        let last_revision = self.revision(holder);
        self.strike();
        self.clear_obstacles();

        let before = self.contents();
        let restored = self.it.env.run(&["exec", "--abandon", "x.toml"]).ok();
        let run = self.it.env.last_run().file_name().expect("a name").to_string_lossy().into_owned();
        assert!(!self.files().concat().contains("runbook-new"), "no work folder is left");
        if self.disaster.layout.1.contains("name") {
            HOSTS.iter().for_each(|host| assert_eq!(self.sh(host, "cat \"$data/name\""), "server"));
        }
        self.check_cluster(restored, &expected, last_revision);

        if *is_undone {
            let running = self.files();
            let refused = self.it.env.run(&["undo", &run]);
            assert!(refused.code != Some(0) && refused.to_string().contains("etcd is running"), "{refused}");
            assert_eq!(self.files(), running, "an undo leaves running members alone");
            self.it.stop_all();
            self.it.env.run(&["undo", &run]).ok();
            assert_eq!(self.contents(), before, "an undo brings back the earlier files");
        }
        self.it.stop_all();
    }
}

#[test]
#[expect(clippy::print_stderr, reason = "a soak shows its progress")]
fn after_random_disasters_each_member_has_the_keys_of_the_snapshot() {
    let seeds = soak_seeds().map_or(SLICE.to_vec(), Iterator::collect);
    let fails = |seed: &u64| {
        // Every third seed is about the nights before the restore.
        if seed % 3 == 2 {
            let mut story = String::new();
            let failed = catch_unwind(AssertUnwindSafe(|| super::histories::play(seed / 3, &mut story))).is_err();
            eprintln!("seed {seed} {}: {story}", if failed { "FAILED" } else { "passed" });
            return failed;
        }
        let disaster = Disaster::new(*seed);
        let (data, prepare) = disaster.layout;
        let trial = || {
            let it = Cluster::new(data, &format!("data='{data}'; {prepare}"));
            Trial { it, disaster: &disaster, written: Keys::new() }.run();
        };
        let failed = catch_unwind(AssertUnwindSafe(trial)).is_err();
        eprintln!("seed {seed} {}: {disaster:?}", if failed { "FAILED" } else { "passed" });
        failed
    };
    let failed: Vec<u64> = seeds.into_iter().filter(fails).collect();
    assert!(failed.is_empty(), "repeat one of {failed:?} with `cargo xtask soak etcd N..N+1`");
}

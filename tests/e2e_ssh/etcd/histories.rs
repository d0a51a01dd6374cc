//! Seeded lives of a cluster of one or three members, with nights of `etcd/snapshot`, and `etcd-restore.toml` at the end.
//!
//! The oracle is the list of keys that the test had written when the right snapshot was taken.

use super::recovery::{House, RUN};

/// What happens to the first member after a good night.
#[derive(Debug, Clone, Copy)]
enum Mishap {
    /// It loses its folder, begins a cluster of its own, and gets a few keys.
    Emptied,
    /// It gets its folder of an earlier day back, and runs alone.
    Outdated,
    /// It's forced to run alone, and then gets more keys than the others do.
    Diverged,
    /// Most keys are deleted on all members.
    Wiped,
}

const MISHAPS: [Mishap; 4] = [Mishap::Emptied, Mishap::Outdated, Mishap::Diverged, Mishap::Wiped];
const DATA: &str = "/var/lib/etcd/default";

/// Plays a seed, and notes what happens in `story`.
pub(super) fn play(seed: u64, story: &mut String) {
    let (mishap, count) = (MISHAPS[seed as usize % 4], 5 + seed / 4 % 7);
    let is_single = (seed / 4).is_multiple_of(3) && !matches!(mishap, Mishap::Diverged);
    let hosts = if is_single { &["h1"][..] } else { &["h1", "h2", "h3"] };
    *story = format!("{mishap:?} with {count} keys on {hosts:?}");
    let it = House::new(hosts);
    let put = |host: &str, name: &str, count: u64| {
        it.sh(host, &format!("for n in $(seq {count}); do until etcdctl put {name}$n x; do sleep 1; done; done"));
        Vec::from_iter((1..=count).map(|number| format!("{name}{number}")))
    };
    let run_alone = |prepare: &str| {
        // Its former peers must not reach it.
        it.sh("h1", "for way in INPUT OUTPUT; do nft add table ip cut; nft add chain ip cut $way \
            \"{ type filter hook $(echo $way | tr A-Z a-z) priority 0; }\"; nft add rule ip cut $way tcp dport 2380 drop; done");
        it.sh("h1", &format!("systemctl stop etcd; {prepare}; echo ETCD_FORCE_NEW_CLUSTER=true >> /etc/default/etcd"));
        it.sh("h1", "systemctl start etcd; sed -i /FORCE/d /etc/default/etcd");
    };

    let mut saved = put("h1", "early", 2);
    it.sh("h1", &format!("systemctl stop etcd; cp -a {DATA} /srv/early; systemctl start etcd"));
    saved.extend(put("h1", "key", count));
    it.night("h1", "").ok();
    let mut source = Vec::new();
    match mishap {
        Mishap::Emptied => {
            it.found(&["h1"]);
            // With many writes to few keys, its revision may be the higher one.
            (0..=seed % 3 * 6).for_each(|_| drop(put("h1", "new", 2)));
        }
        Mishap::Outdated => {
            run_alone(&format!("rm -r {DATA}; cp -a /srv/early {DATA}"));
            it.sh("h1", "nft delete table ip cut");
        }
        Mishap::Wiped => drop(it.sh("h1", "etcdctl del --prefix key")),
        Mishap::Diverged => {
            run_alone("true");
            put("h1", "alone", 9);
            saved.extend(put("h2", "together", 1 + seed % 5));
            it.night("h1", "").ok();
            it.night("h2", "").ok();
            it.sh("h1", "nft delete table ip cut");
            it.env.run(&RUN).code(1).stderr_has("different files");
            source = vec!["--var", "source=h2"];
        }
    }
    if source.is_empty() {
        it.night("h1", "").code(1).stderr_has("stays");
    }

    let run = [&RUN[..], &source].concat();
    match seed / 4 % 4 {
        0 => drop(it.env.run(&run).ok()),
        step => _ = it.env.cut_and_resume(&run, ["stopped", "restored", "started"][step as usize - 1]),
    }
    saved.sort();
    for host in hosts {
        assert_eq!(it.keys(host), saved.join(" "), "the keys of {host}");
    }
}

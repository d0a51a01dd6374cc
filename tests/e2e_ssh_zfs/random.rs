//! Seeded sequences of refreshes, take-overs and failbacks, with writes on both sites. `services.rs` has the oracle.

use std::panic::{AssertUnwindSafe, catch_unwind};

use runbook_tests::soak_seeds;

use crate::services::{Event, PRODUCTION, Repair, STANDBY, Services, Shape};

/// The seeds of an ordinary test run.
const SLICE: [u64; 1] = [2];

/// The number of recoveries in a sequence.
const RECOVERIES: usize = 4;

const SHAPES: [Shape; 5] = [Shape::Single, Shape::Single, Shape::Child, Shape::NestedEntry, Shape::SeparateEntry];
const REPAIRS: [Repair; 5] =
    [Repair::Untouched, Repair::Untouched, Repair::Restarted, Repair::NewPool, Repair::NewPoolWithEmptyDataset];

/// SplitMix64, so that a seed means the same everywhere.
struct Dice(u64);

impl Dice {
    fn below(&mut self, count: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((mixed ^ (mixed >> 31)) % count as u64) as usize
    }

    fn pick<T: Copy>(&mut self, all: &[T]) -> T {
        all[self.below(all.len())]
    }
}

/// Plays a seed, and notes what happens in `story`.
fn play(seed: u64, story: &mut Vec<String>) {
    let mut dice = Dice(seed);
    let services = [("blog", dice.pick(&SHAPES)), ("wiki", Shape::Single)];
    let services = &services[..=dice.below(2)];
    story.push(format!("{services:?}"));
    let mut it = Services::new(services);
    if dice.below(2) == 0 {
        story.push("the standby's pool takes no large records".to_owned());
        it.pools.sh(STANDBY, "touch /var/lib/zfs-more/small-only");
    }
    for _ in 0..RECOVERIES {
        let at = dice.pick(&[0, 0, services.len() - 1]);
        let (is_home, is_known) = (it.all[at].site == PRODUCTION, it.all[at].known.is_some());
        let chances = [
            (Event::DropChild, 3, true),
            (Event::AddChild { has_mountpoint: dice.below(2) == 0 }, 5, true),
            (Event::LargeRecords, 4, is_home),
            (Event::Trial, 2, is_home && is_known),
            (Event::SnapshotOfCopy, 5, is_home && is_known),
            (Event::FailedFailback, 4, !is_home),
            (Event::Kill(20 + dice.below(150)), 5, true),
        ];
        let mut events: Vec<Event> =
            chances.into_iter().filter(|(_, one_in, fits)| dice.below(*one_in) == 0 && *fits).map(|it| it.0).collect();
        let failback = Event::Failback(dice.pick(&REPAIRS));
        events.push(match (is_home, is_known) {
            (true, false) => dice.pick(&[Event::Refresh, Event::Refresh, Event::Move, Event::Emptied]),
            (true, true) => dice.pick(&[
                Event::Refresh,
                Event::Move,
                Event::Disaster,
                Event::Disaster,
                Event::PoolDies,
                Event::Emptied,
            ]),
            (false, _) if dice.below(5) > 0 => failback,
            (false, _) => dice.pick(&[Event::Refresh, Event::Move, Event::Disaster]),
        });
        for event in events {
            story.push(format!("{}: {event:?}", it.all[at].name));
            it.happen(at, event);
        }
    }
}

#[test]
#[expect(clippy::print_stderr, reason = "a soak shows its progress")]
fn after_random_moves_each_service_runs_on_one_site_with_its_files() {
    let seeds = soak_seeds().map_or(SLICE.to_vec(), Iterator::collect);
    let fails = |seed: &u64| {
        let mut story = Vec::new();
        let failed = catch_unwind(AssertUnwindSafe(|| play(*seed, &mut story))).is_err();
        eprintln!("seed {seed} {}: {}", if failed { "FAILED" } else { "passed" }, story.join(", "));
        failed
    };
    let failed: Vec<u64> = seeds.into_iter().filter(fails).collect();
    assert!(failed.is_empty(), "repeat one of {failed:?} with `cargo xtask soak sites N..N+1`");
}

#[test]
fn two_services_move_on_their_own_and_one_returns_to_new_disks() {
    let mut it = Services::new(&[("blog", Shape::NestedEntry), ("wiki", Shape::Single)]);
    for (at, event) in [
        (0, Event::AddChild { has_mountpoint: false }),
        (0, Event::Move),
        (1, Event::Refresh),
        (1, Event::Trial),
        (1, Event::SnapshotOfCopy),
        (1, Event::Disaster),
        (0, Event::Failback(Repair::NewPool)),
        (1, Event::FailedFailback),
        (1, Event::Refresh),
        (0, Event::Refresh),
    ] {
        it.happen(at, event);
    }
}

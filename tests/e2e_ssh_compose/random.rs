//! Docker hosts that are built from a seed, saved, and restored on a fresh machine.

use std::ops::Range;
use std::panic::catch_unwind;

use runbook_tests::soak_seeds;

use crate::forms::{Form, random_forms};
use crate::house::House;
use crate::oracle::Oracle;
use crate::rng::Rng;

/// The seeds of an ordinary test run, which have all forms between them.
const SLICE: Range<u64> = 0..2;

/// Chooses the forms of a host. An even seed and the next one each get half of the same shuffled list.
fn generate(seed: u64) -> Vec<Form> {
    let (mut kinds, mut shuffler) = (random_forms(), Rng::new(seed / 2));
    for last in (1..kinds.len()).rev() {
        kinds.swap(last, shuffler.below(last + 1));
    }
    let mut rng = Rng::new(!seed);
    let base = rng.pick(&["/srv", "/opt/stacks", "/docker", "/mnt/my disk/stacks"]);
    let form = |kind: &'static str| Form {
        kind,
        name: format!("{}{}", rng.pick(&['a', 'g', 'n', 'z']), kind.replace('_', "")),
        base,
        file: rng.pick(&["compose.yaml", "compose.yml", "docker-compose.yml"]),
        networked: rng.percent(20),
    };
    kinds.into_iter().skip((seed % 2) as usize).step_by(2).map(form).collect()
}

fn save_and_restore(forms: &[Form]) {
    let house = House::new();
    let old = house.start_nas("h1");
    let mut oracle = Oracle::new(&old, &forms.iter().map(|form| form.set_up(&old)).collect::<String>());
    oracle.save(&house, &old);
    drop(old);

    let new = house.start_nas("h2");
    house.exec("compose-host", &[]).ok();
    oracle.assert_recovered(&house, &new);
}

/// Tries every other seed, so that two tests share the work.
fn try_seeds(remainder: u64) {
    let seeds = soak_seeds().unwrap_or(SLICE).filter(|seed| seed % 2 == remainder);
    let failed = seeds.filter(|seed| catch_unwind(|| save_and_restore(&generate(*seed))).is_err());
    let describe = |seed: u64| {
        let forms: Vec<_> = generate(seed).iter().map(|form| format!("  {form:?}")).collect();
        format!("seed {seed} failed (cargo xtask soak compose {seed}..{}):\n{}", seed + 1, forms.join("\n"))
    };
    let failures: Vec<_> = failed.map(describe).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn hosts_of_even_seeds_come_back() {
    try_seeds(0);
}

#[test]
fn hosts_of_odd_seeds_come_back() {
    try_seeds(1);
}

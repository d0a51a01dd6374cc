//! The seeds that `tests/run` and `cargo xtask soak` give to the tests.

use std::ops::Range;

/// Returns the seed of this test run, from which kill points and other choices come. `tests/run` sets and prints it.
///
/// # Panics
///
/// When `RUNBOOK_TEST_SEED` is no number below 2^32.
pub fn seed() -> usize {
    let text = std::env::var("RUNBOOK_TEST_SEED").unwrap_or_else(|_| "0".to_owned());
    text.parse::<u32>().unwrap_or_else(|error| panic!("RUNBOOK_TEST_SEED={text}: {error}")) as usize
}

/// The seeds that `cargo xtask soak` has chosen, or none in an ordinary test run.
///
/// # Panics
///
/// When a variable is set to something other than a number.
pub fn soak_seeds() -> Option<Range<u64>> {
    let number = |name: &str| {
        let text = std::env::var(name).ok()?;
        Some(text.parse::<u64>().unwrap_or_else(|error| panic!("{name}={text}: {error}")))
    };
    let first = number("RUNBOOK_SOAK_FIRST_SEED").unwrap_or(0);
    number("RUNBOOK_SOAK_SEEDS").map(|count| first..first + count)
}

/// Selects from a list of cases, such as the places to kill a run, those that the soak's seeds stand for. Seed `n` stands for case
/// `n` modulo their number. Without seeds, all cases are selected.
pub fn soak_cases<T>(cases: impl IntoIterator<Item = T>) -> Vec<T> {
    select(cases.into_iter().collect(), soak_seeds())
}

fn select<T>(cases: Vec<T>, seeds: Option<Range<u64>>) -> Vec<T> {
    let Some(seeds) = seeds else { return cases };
    let count = cases.len() as u64;
    let is_selected = |case: u64| (case + count - seeds.start % count) % count < seeds.end - seeds.start;
    (0..).zip(cases).filter(|(case, _)| is_selected(*case)).map(|(_, case)| case).collect()
}

#[cfg(test)]
mod tests {
    use super::select;

    #[test]
    fn consecutive_ranges_go_through_all_cases() {
        let of = |seeds| select(vec!['a', 'b', 'c', 'd', 'e'], seeds).into_iter().collect::<String>();
        assert_eq!([of(Some(0..2)), of(Some(2..4)), of(Some(4..6))], ["ab", "cd", "ae"]);
        assert_eq!([of(Some(1003..2000)), of(None)], ["abcde", "abcde"]);
    }
}

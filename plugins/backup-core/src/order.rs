//! Sorts what a recovery starts into waves. All of one wave can start side by side.

/// True if the first has a reason to wait for the second.
pub type Reason<'r, T> = &'r dyn Fn(&T, &T) -> bool;

/// Puts each unit after those that it waits for. Where that makes a circle, the last reasons give way first.
pub fn waves<T>(mut units: Vec<T>, reasons: &[Reason<'_, T>]) -> Vec<Vec<T>> {
    let mut waves = Vec::new();
    while !units.is_empty() {
        let ready = |count: usize| {
            let waits = |at: usize| {
                units
                    .iter()
                    .enumerate()
                    .any(|(other, it)| other != at && reasons[..count].iter().any(|has| has(&units[at], it)))
            };
            Vec::from_iter((0..units.len()).map(|at| !waits(at)))
        };
        let mut is_ready =
            (0..=reasons.len()).rev().map(ready).find(|it| it.contains(&true)).unwrap_or_default().into_iter();
        let (wave, rest) = units.into_iter().partition(|_| is_ready.next().unwrap_or(true));
        waves.push(wave);
        units = rest;
    }
    waves
}

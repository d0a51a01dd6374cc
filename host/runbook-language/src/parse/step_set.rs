//! A compact set of steps.

/// A set of step indices. Most sets are "all steps above", so the leading steps are stored as a count, and only the
/// rest as bits.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct StepSet {
    /// The number of leading words whose 64 steps are all in the set.
    full: usize,
    /// The bits of the following steps, 64 per word.
    words: Vec<u64>,
}

impl StepSet {
    /// Returns the set of the first `count` steps.
    pub(super) fn first(count: usize) -> Self {
        Self { full: count / 64, words: vec![(1 << (count % 64)) - 1] }
    }

    pub(super) fn contains(&self, step: usize) -> bool {
        self.word(step / 64) & (1 << (step % 64)) != 0
    }

    fn word(&self, index: usize) -> u64 {
        index.checked_sub(self.full).map_or(u64::MAX, |index| self.words.get(index).copied().unwrap_or(0))
    }

    pub(super) fn insert(&mut self, step: usize) {
        let Some(index) = (step / 64).checked_sub(self.full) else { return };
        if self.words.len() <= index {
            self.words.resize(index + 1, 0);
        }
        self.words[index] |= 1 << (step % 64);
    }

    /// Adds all steps of another set.
    pub(super) fn insert_all(&mut self, other: &Self) {
        let end = (self.full + self.words.len()).max(other.full + other.words.len());
        let word = |index| self.word(index) | other.word(index);
        let full = (self.full.max(other.full)..end).find(|index| word(*index) != u64::MAX).unwrap_or(end);
        *self = Self { full, words: (full..end).map(word).collect() };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn steps(set: &StepSet) -> Vec<usize> {
        (0..300).filter(|step| set.contains(*step)).collect()
    }

    #[test]
    fn holds_what_was_put_in() {
        for count in [0, 1, 63, 64, 65, 128, 200] {
            assert_eq!(steps(&StepSet::first(count)), (0..count).collect::<Vec<_>>());
        }
        let mut set = StepSet::first(2);
        set.insert(130);
        set.insert_all(&StepSet::first(1));
        assert_eq!(steps(&set), [0, 1, 130]);
        let mut other = StepSet::default();
        other.insert_all(&set);
        assert_eq!(other, set);
    }

    #[test]
    fn a_long_chain_of_steps_takes_constant_memory_for_each() {
        let mut chain = StepSet::default();
        for step in 0..50_000 {
            let mut next = StepSet::default();
            next.insert_all(&chain);
            next.insert(step);
            assert!(next.words.len() <= 1 && StepSet::first(step).words.len() == 1);
            chain = next;
        }
        assert!(chain.contains(0) && chain.contains(49_999) && !chain.contains(50_000));
    }
}

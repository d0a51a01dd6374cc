//! Merges what the user changed in a file with what has changed in the shipped one.
//!
//! Runbooks are merged by the names of their declarations and steps, because lines can't be matched once a recovery has
//! been rewritten. Only the text of one step, and files that aren't TOML, are merged line by line.

mod declarations;
mod lines;
mod steps;
#[cfg(test)]
mod tests;

use super::outline::Outline;

/// One of the two texts that are merged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Side {
    /// The user's copy.
    Mine,
    /// The newest version of the recovery.
    Shipped,
}

/// A place that both the user and the recovery have changed. An empty text means that the place doesn't exist.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Conflict {
    /// The path of the file.
    pub file: String,
    /// The place, such as "step restore".
    pub place: String,
    /// The text that the user started from.
    pub base: String,
    /// The user's text.
    pub mine: String,
    /// The recovery's new text.
    pub shipped: String,
}

/// Something in the three versions of a file.
#[derive(Debug, Clone, Copy)]
pub(super) struct Three<T> {
    pub(super) base: T,
    pub(super) mine: T,
    pub(super) shipped: T,
}

impl<T> Three<T> {
    pub(super) fn map<U>(self, f: impl Fn(T) -> U) -> Three<U> {
        Three { base: f(self.base), mine: f(self.mine), shipped: f(self.shipped) }
    }

    fn each_ref(&self) -> Three<&T> {
        Three { base: &self.base, mine: &self.mine, shipped: &self.shipped }
    }

    /// Returns the side that has the result, or `None` if both have made different changes.
    fn changed_side(&self) -> Option<Side>
    where
        T: PartialEq,
    {
        if self.mine == self.base || self.mine == self.shipped {
            Some(Side::Shipped)
        } else {
            (self.shipped == self.base).then_some(Side::Mine)
        }
    }

    fn take(self, side: Side) -> T {
        match side {
            Side::Mine => self.mine,
            Side::Shipped => self.shipped,
        }
    }
}

/// Merges one file, and collects its conflicts.
pub(super) struct Merger {
    file: String,
    /// The side that wins conflicts.
    preferred: Side,
    pub(super) conflicts: Vec<Conflict>,
}

impl Merger {
    pub(super) fn new(file: &str, preferred: Side) -> Self {
        Self { file: file.to_owned(), preferred, conflicts: Vec::new() }
    }

    /// Returns the merged text of the file.
    pub(super) fn merge(&mut self, texts: Three<&str>) -> String {
        if let Some(side) = texts.changed_side() {
            return texts.take(side).to_owned();
        }
        let mut by_lines = Self::new(&self.file, self.preferred);
        let plain = by_lines.lines("its text", texts);

        let outlines = texts.map(|text| Outline::of(text).filter(|_| self.file.ends_with(".toml")));
        let Three { base: Some(base), mine: Some(mine), shipped: Some(shipped) } = outlines.each_ref() else {
            self.conflicts.append(&mut by_lines.conflicts);
            return plain;
        };
        let outlines = Three { base, mine, shipped };
        let declarations = self.declarations(outlines);
        let steps = self.steps(outlines);
        let tail = self.lines("its last comments", outlines.map(|outline| outline.tail.as_str()));
        let Some(by_names) = declarations.map(|declarations| [declarations, steps, tail].concat()) else {
            let side = self.conflict("its layout", texts);
            return texts.take(side).to_owned();
        };

        // Where both ways agree, the lines have the user's own order.
        let agree =
            plain.parse::<toml::Table>().is_ok_and(|plain| by_names.parse().is_ok_and(|it: toml::Table| it == plain));
        if by_lines.conflicts.is_empty() && agree { plain } else { by_names }
    }

    /// Records a conflict, and returns the side that wins it.
    pub(super) fn conflict(&mut self, place: &str, texts: Three<&str>) -> Side {
        let Three { base, mine, shipped } = texts.map(str::to_owned);
        self.conflicts.push(Conflict { file: self.file.clone(), place: place.to_owned(), base, mine, shipped });
        self.preferred
    }
}

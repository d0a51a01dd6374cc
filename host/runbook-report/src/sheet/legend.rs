//! Placeholders for values that are only known on the day, and the lines that explain them.
//!
//! While a step is put together, a placeholder is a number between two [`MARK`]s. It gets its name at the end, so that
//! the legend has exactly the placeholders that are printed, and capitals in a command are never taken for one.

use std::cell::RefCell;

/// The character before and after the number of a placeholder. It is one for private use.
pub(super) const MARK: char = '\u{10F8F4}';

/// The names and meanings of all placeholders of a sheet.
#[derive(Default)]
pub(super) struct Legend(RefCell<Vec<(String, String)>>);

impl Legend {
    /// Returns the text that stands for a placeholder until [`Legend::resolve`] replaces it.
    pub(super) fn mark(&self, name: &str, meaning: String) -> String {
        let entry = (name.to_uppercase().replace(|c: char| !c.is_ascii_alphanumeric(), "_"), meaning);
        let mut all = self.0.borrow_mut();
        let index = all.iter().position(|other| *other == entry).unwrap_or(all.len());
        if index == all.len() {
            all.push(entry);
        }
        format!("{MARK}{index}{MARK}")
    }

    /// Puts the names of the placeholders into the texts of one step. Returns each name with its meaning.
    pub(super) fn resolve<'t>(&self, texts: impl Iterator<Item = &'t mut String>) -> Vec<(String, String)> {
        let mut used = Vec::new();
        for text in texts {
            *text = self.with_names(text, &mut used);
        }

        // A meaning may use further placeholders.
        let mut lines = Vec::new();
        while let Some((index, name)) = used.get(lines.len()).cloned() {
            let meaning = self.0.borrow()[index].1.clone();
            lines.push((name, self.with_names(&meaning, &mut used)));
        }
        lines
    }

    /// Replaces the marks in a text. `used` has the number and name of each placeholder that the step has so far.
    fn with_names(&self, text: &str, used: &mut Vec<(usize, String)>) -> String {
        let all = self.0.borrow();
        let mut out = String::new();
        for (position, part) in text.split(MARK).enumerate() {
            let Some(index) = part.parse::<usize>().ok().filter(|index| position % 2 == 1 && *index < all.len()) else {
                out.push_str(part);
                continue;
            };
            if used.iter().all(|(other, _)| *other != index) {
                let name = &all[index].0;
                let namesakes = used.iter().filter(|(other, _)| all[*other].0 == *name).count();
                used.push((index, if namesakes == 0 { name.clone() } else { format!("{name}_{}", namesakes + 1) }));
            }
            out.extend(used.iter().filter(|(other, _)| *other == index).map(|(_, name)| name.as_str()));
        }
        out
    }
}

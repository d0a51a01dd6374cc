//! Merges steps by their ids, so that an edit never ends up in another step with similar lines.

use toml::Table;

use super::lines::own_comments;
use super::{Merger, Side, Three};
use crate::recoveries::outline::{Outline, Piece};

impl Merger {
    /// Returns the text of the merged steps.
    pub(super) fn steps(&mut self, outlines: Three<&Outline>) -> String {
        let ids = outlines.map(|outline| outline.steps.iter().map(|step| step.name.key.as_str()).collect::<Vec<_>>());
        let is_common = |id: &&str| [&ids.base, &ids.mine, &ids.shipped].iter().all(|ids| ids.contains(id));
        let orders =
            ids.each_ref().map(|ids| ids.iter().copied().filter(is_common).collect::<Vec<_>>().join("\n") + "\n");
        let orders = orders.each_ref().map(String::as_str);
        let leading = orders.changed_side().unwrap_or_else(|| self.conflict("the order of the steps", orders));

        // Each step that only the other side has follows the step that it follows there.
        let other = if leading == Side::Mine { &ids.shipped } else { &ids.mine };
        let mut order = ids.each_ref().take(leading).clone();
        let mut next = 0;
        for id in other {
            next = 1 + order.iter().position(|known| known == id).unwrap_or_else(|| {
                order.insert(next, *id);
                next
            });
        }

        let (mut merged, mut last) = (String::new(), String::new());
        for id in order {
            let texts = outlines.map(|outline| {
                outline.steps.iter().find(|step| step.name.key == id).map(Piece::text).unwrap_or_default()
            });
            let texts = texts.each_ref().map(String::as_str);

            if !texts.base.is_empty() || !texts.shipped.is_empty() {
                merged.push_str(&self.step(id, texts));
                continue;
            }

            // The user's own steps at the end stay there. Any other has lost its place if the step before it is gone.
            let (above, below) = ids.mine.split_at(ids.mine.iter().position(|own| *own == id).unwrap_or_default());
            let before = above.iter().rfind(|id| ids.base.contains(id));
            if !below.iter().any(|id| ids.base.contains(id)) {
                last.push_str(texts.mine);
            } else if let Some(before) = before.filter(|before| !ids.shipped.contains(before)) {
                let place = format!("your step {id}, which follows the former step {before}");
                merged.push_str(texts.take(self.conflict(&place, texts)));
            } else {
                merged.push_str(texts.mine);
            }
        }
        merged + &last
    }

    fn step(&mut self, id: &str, texts: Three<&str>) -> String {
        let place = format!("step {id}");
        if let Some(side) = texts.changed_side() {
            return texts.take(side).to_owned();
        }
        if [texts.base, texts.mine, texts.shipped].iter().all(|text| !text.is_empty()) {
            let mut within = Self::new(&self.file, self.preferred);
            let merged = within.lines(&place, texts);
            if within.conflicts.is_empty() && merged.parse::<Table>().is_ok() {
                return merged;
            }
        }

        // Parts of two different steps would make no sense together, so one side wins as a whole.
        match texts.map(|text| text.parse::<Table>().ok()).changed_side() {
            Some(Side::Shipped) => own_comments(texts) + texts.shipped,
            Some(Side::Mine) => texts.mine.to_owned(),
            None => texts.take(self.conflict(&place, texts)).to_owned(),
        }
    }
}

//! Merges texts line by line.

use similar::{MergeResolution, TextMerge};

use super::{Merger, Three};
use crate::recoveries::outline::is_comment;

impl Merger {
    /// Merges the lines of a place. A side that only changed comments causes no conflict.
    pub(super) fn lines(&mut self, place: &str, texts: Three<&str>) -> String {
        let merge = TextMerge::from_lines(texts.base, texts.mine, texts.shipped);
        let mut merged = String::new();
        for region in merge.regions() {
            let parts: Three<String> = Three {
                base: region.base_range().filter_map(|at| merge.base_line(at)).collect(),
                mine: region.ours_range().filter_map(|at| merge.ours_line(at)).collect(),
                shipped: region.theirs_range().filter_map(|at| merge.theirs_line(at)).collect(),
            };
            let parts = parts.each_ref().map(String::as_str);
            let code = parts.map(|text| text.lines().filter(|line| !is_comment(line)).collect::<Vec<_>>());
            match region.resolution() {
                MergeResolution::Theirs => merged.push_str(parts.shipped),
                MergeResolution::Conflict if code.mine == code.base || code.mine == code.shipped => {
                    merged.push_str(&own_comments(parts));
                    merged.push_str(parts.shipped);
                }
                MergeResolution::Conflict if code.shipped != code.base => {
                    merged.push_str(parts.take(self.conflict(place, parts)));
                }
                _ => merged.push_str(parts.mine),
            }
        }
        merged
    }
}

/// Returns the lines of comments that only the user's text has.
pub(super) fn own_comments(texts: Three<&str>) -> String {
    let is_known = |line: &str| texts.base.lines().chain(texts.shipped.lines()).any(|known| known == line);
    let own = texts.mine.lines().filter(|line| line.trim_start().starts_with('#') && !is_known(line));
    own.flat_map(|line| [line, "\n"]).collect()
}

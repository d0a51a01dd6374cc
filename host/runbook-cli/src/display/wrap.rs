//! Breaks lines between words.

use std::io::IsTerminal;
use std::os::fd::AsFd;

/// The width of a terminal that doesn't tell its size.
pub(super) const USUAL_COLUMNS: usize = 80;

/// The width to which output is wrapped. Output for pipes and files has none, and keeps its long lines.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Width(pub(super) Option<usize>);

impl Width {
    /// Returns the width that `COLUMNS` names, or else that of the stream's terminal.
    pub(crate) fn of(stream: &(impl IsTerminal + AsFd)) -> Self {
        let named = std::env::var("COLUMNS").ok().and_then(|text| text.trim().parse().ok());
        let of_terminal = || {
            let columns = rustix::termios::tcgetwinsize(stream).map_or(0, |size| usize::from(size.ws_col));
            stream.is_terminal().then_some(if columns == 0 { USUAL_COLUMNS } else { columns })
        };
        Self(named.filter(|columns| *columns > 0).or_else(of_terminal))
    }

    /// True if a line needs no break.
    pub(super) fn fits(self, line: &str) -> bool {
        self.0.is_none_or(|width| columns(line) <= width)
    }

    /// Wraps a text, and indents all lines but the first.
    ///
    /// People copy paths and commands, so these are never broken, even if they are too long: a word, a span in
    /// backticks, and a later line of the text that is indented or begins with `$ `.
    pub(crate) fn wrap(self, text: &str, indent: usize) -> String {
        let margin = " ".repeat(indent);
        let lines = text.lines().enumerate().map(|(index, line)| match index {
            0 => self.wrap_line(line, &margin),
            _ if line.trim().is_empty() => String::new(),
            _ if line.starts_with([' ', '\t']) || line.starts_with("$ ") => format!("{margin}{line}"),
            _ => self.wrap_line(&format!("{margin}{line}"), &margin),
        });
        lines.collect::<Vec<_>>().join("\n")
    }

    fn wrap_line(self, line: &str, margin: &str) -> String {
        let Some(width) = self.0 else { return line.to_owned() };
        let line = line.replace('\t', "    ");
        let (mut wrapped, mut used) = (String::new(), 0);
        let mut rest = line.as_str();

        while !rest.trim_start_matches(' ').is_empty() {
            let (gap, after_gap) = rest.split_at(rest.len() - rest.trim_start_matches(' ').len());
            let (word, after_word) = after_gap.split_at(word_length(after_gap));
            let (is_first, needed) = (wrapped.is_empty(), columns(word));
            if !is_first && used > margin.len() && used + gap.len() + needed > width {
                wrapped.push('\n');
                wrapped.push_str(margin);
                used = margin.len();
            } else {
                wrapped.push_str(gap);
                used += gap.len();
            }
            wrapped.push_str(word);
            used += needed;
            rest = after_word;
        }
        wrapped
    }
}

/// Counts the characters of a text, without those that set colours.
pub(super) fn columns(text: &str) -> usize {
    anstream::adapter::strip_str(text).map(|piece| piece.chars().count()).sum()
}

/// Returns the length in bytes of the first word. Blanks between a pair of backticks don't end it.
fn word_length(text: &str) -> usize {
    let mut is_quoted = false;
    for (index, character) in text.char_indices() {
        match character {
            '`' => is_quoted = !is_quoted && text[index + 1..].contains('`'),
            ' ' if !is_quoted => return index,
            _ => {}
        }
    }
    text.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_break_between_words_with_a_hanging_indent() {
        for (text, wrapped) in [
            ("one two three four five six", "one two three four\n  five six"),
            ("exactly twenty chars", "exactly twenty chars"),
            ("  a  b", "  a  b"),
            ("größe größe größe äö", "größe größe größe äö"),
            ("\x1b[31mexactly\x1b[0m twenty chars", "\x1b[31mexactly\x1b[0m twenty chars"),
            ("see /a/path/that/is/much/too/long now", "see\n  /a/path/that/is/much/too/long\n  now"),
            ("then type `runbook undo --step x`, please", "then type\n  `runbook undo --step x`,\n  please"),
            ("a stray ` is no command at all", "a stray ` is no\n  command at all"),
            ("type:\n  zpool import -f -R /mnt tank\n\ndone", "type:\n    zpool import -f -R /mnt tank\n\n  done"),
        ] {
            assert_eq!(Width(Some(20)).wrap(text, 2), wrapped);
        }
    }

    #[test]
    fn nothing_is_broken_without_a_width() {
        let long = "word ".repeat(100);
        assert_eq!(Width(None).wrap(&long, 2), long);
    }
}

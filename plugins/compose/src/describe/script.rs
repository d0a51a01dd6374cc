//! Lines for a shell, as a person reads and types them.

use std::collections::BTreeSet;

/// The columns of a line on paper. A single word may be longer.
const WIDTH: usize = 100;

/// Quotes a word for the shell. Double braces are split, since they would look like an expression of a runbook.
pub(super) fn quote(word: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "_-./:=,@%+".contains(c);
    if !word.is_empty() && word.chars().all(is_plain) {
        return word.to_owned();
    }
    format!("'{}'", split_braces(&word.replace('\'', r"'\''"), "''"))
}

/// Puts `gap` between each two equal braces.
pub(super) fn split_braces(text: &str, gap: &str) -> String {
    let mut split = String::new();
    for c in text.chars() {
        if matches!(c, '{' | '}') && split.ends_with(c) {
            split.push_str(gap);
        }
        split.push(c);
    }
    split
}

/// A shell function of `scripts/by-hand`, with its comment.
pub(super) type Helper = &'static str;

#[derive(Debug, Default)]
pub(super) struct Script {
    lines: Vec<String>,
    defined: BTreeSet<Helper>,
    /// The comment that the next command gets.
    heading: Option<String>,
}

impl Script {
    /// Begins a paragraph. Without commands, it's left out.
    pub(super) fn section(&mut self, heading: impl Into<String>) {
        self.heading = Some(heading.into());
    }

    fn begin(&mut self) {
        if let Some(heading) = self.heading.take() {
            self.lines.extend((!self.lines.is_empty()).then(String::new));
            self.comment(&heading);
        }
    }

    pub(super) fn comment(&mut self, text: &str) {
        self.begin();
        let text = split_braces(text, " ");
        self.wrap(["#"].into_iter().chain(text.split_whitespace()), "", "#");
    }

    /// Adds lines as they are.
    pub(super) fn text(&mut self, text: &str) {
        self.begin();
        self.lines.extend(text.lines().filter(|line| !line.contains("# shellcheck ")).map(str::to_owned));
    }

    /// Defines a function before its first use.
    pub(super) fn define(&mut self, helper: Helper) {
        if self.defined.insert(helper) {
            self.text(helper);
        }
    }

    /// Adds a command whose words are quoted already.
    pub(super) fn command(&mut self, start: &str, words: impl IntoIterator<Item = String>) {
        self.begin();
        let words: Vec<String> = words.into_iter().collect();
        self.wrap([start].into_iter().chain(words.iter().map(String::as_str)), " \\", " ");
    }

    fn wrap<'w>(&mut self, mut words: impl Iterator<Item = &'w str>, end: &str, indent: &str) {
        let mut line = words.next().unwrap_or_default().to_owned();
        for word in words {
            if line.chars().count() + 1 + word.chars().count() + end.len() > WIDTH {
                self.lines.push(std::mem::replace(&mut line, indent.to_owned()) + end);
            }
            line = format!("{line} {word}");
        }
        self.lines.push(line);
    }

    pub(super) fn finish(self) -> String {
        self.lines.join("\n") + "\n"
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shell_reads_each_word_as_it_was_meant() {
        let long = "x".repeat(90);
        let words = ["plain", "", "ann's \"notes\" *", "$HOME `id` !", "{{{ a }}", "~", &long, "#"];
        let mut script = Script::default();
        script.section("left out");
        script.section("A comment\nexit 1 {{");
        script.command("printf '%s\\n'", words.map(quote));
        let text = script.finish();
        assert!(!text.contains("{{") && !text.contains("}}") && !text.contains("left out"), "{text}");
        assert!(text.lines().all(|line| line.len() <= WIDTH), "{text}");
        let output = std::process::Command::new("sh").args(["-ec", &text]).output().unwrap();
        assert_eq!(Vec::from_iter(String::from_utf8(output.stdout).unwrap().lines()), words);
    }
}

//! `ini`: one setting of a file with sections.
//!
//! The file is edited line by line, without an INI crate. Such a crate parses one dialect and writes the whole file
//! again, whereas every other line has to stay as it is, byte for byte, in any dialect.

use runbook_sdk::State;
use runbook_sdk::placeholder::Placeholders;
use runbook_sdk::prelude::*;

use crate::edit::{IfMissing, change};

/// What stands under `with`.
#[derive(Input)]
pub(crate) struct Wanted {
    /// The file on the host.
    path: TargetPath,
    /// Its section, without the brackets. By default, the lines before the first section.
    #[input(pattern = "^[^\\]\\r\\n]+$")]
    section: Option<String>,
    /// Name of the option.
    #[input(pattern = "^[^=\\[\\s][^=\\r\\n]*$")]
    option: String,
    /// Its value.
    value: Option<Text>,
    /// Whether the option should be there.
    #[input(default = "present")]
    state: State,
    /// Creates the file if it doesn't exist. Otherwise, a missing file is an error.
    #[input(default = false)]
    create: bool,
}

pub(crate) fn converge(wanted: Wanted) -> Result<()> {
    let Wanted { path, section, option, value, state, create } = wanted;
    let mut placeholders = Placeholders::default();
    let value = match (state, &value) {
        (State::Absent, None) => None,
        (State::Present, Some(value)) => Some(placeholders.put(value)?),
        (State::Present, None) => invalid!("give `value`"),
        (State::Absent, Some(_)) => invalid!("`state = \"absent\"` has no `value`"),
    };
    ensure!(value.as_ref().is_none_or(|value| !value.contains(['\n', '\r'])), "`value` has several lines");
    let summary = match state {
        State::Present => format!("set {option} in {path}"),
        State::Absent => format!("remove {option} from {path}"),
    };
    let if_missing = if state == State::Present { IfMissing::of(create, None) } else { IfMissing::Skip };
    change(&path, if_missing, &[], &summary, |text| {
        placeholders.back(&set(text, section.as_deref(), option.trim_end(), value.as_deref()))
    })
}

/// Returns the name of the section that a line begins. A comment may follow it.
fn header(line: &str) -> Option<&str> {
    let line = line.trim().strip_prefix('[')?;
    let mut ends = line.match_indices(']').map(|(at, _)| (&line[..at], line[at + 1..].trim_start()));
    ends.find(|(_, rest)| rest.is_empty() || rest.starts_with(['#', ';'])).map(|(name, _)| name.trim())
}

/// Returns the text with this setting, or without it. A section and an option may be repeated: the last value counts.
pub(crate) fn set(text: &str, section: Option<&str>, option: &str, value: Option<&str>) -> String {
    let end = if text.contains("\r\n") { "\r\n" } else { "\n" };
    let lines: Vec<&str> = text.split_inclusive('\n').collect();
    let mut current = None;
    let is_inside = |at: &usize| {
        current = header(lines[*at]).or(current);
        current == section.map(str::trim)
    };
    let inside: Vec<usize> = (0..lines.len()).filter(is_inside).collect();
    let has_option = |at: &&usize| lines[**at].split_once('=').is_some_and(|(name, _)| name.trim() == option);
    let found: Vec<usize> = inside.iter().filter(has_option).copied().collect();
    let Some(value) = value else {
        return lines
            .iter()
            .enumerate()
            .filter(|(at, _)| found.binary_search(at).is_err())
            .map(|(_, line)| *line)
            .collect();
    };

    if let Some(&at) = found.last() {
        let (name, old) = lines[at].split_once('=').unwrap_or_default();
        if old.trim() == value.trim() {
            return text.to_owned();
        }
        let space = if name.ends_with(' ') || old.starts_with(' ') { " " } else { "" };
        return format!("{}{name}={space}{value}{end}{}", lines[..at].concat(), lines[at + 1..].concat());
    }
    // Some programs take no spaces around the sign, so a file without any gets none.
    let settings = lines.iter().filter(|line| !line.trim_start().starts_with(['#', ';']));
    let names: Vec<&str> = settings.filter_map(|line| Some(line.split_once('=')?.0)).collect();
    let sign = if !names.is_empty() && !names.iter().any(|name| name.ends_with(' ')) { "=" } else { " = " };
    let last = inside.iter().rfind(|at| !lines[**at].trim().is_empty());
    let (at, header) = match (last, section) {
        (Some(last), _) => (last + 1, String::new()),
        (None, None) => (0, String::new()),
        (None, Some(name)) => (lines.len(), format!("{}[{name}]{end}", if text.is_empty() { "" } else { end })),
    };
    let before = lines[..at].concat();
    let gap = if before.is_empty() || before.ends_with('\n') { "" } else { end };
    format!("{before}{gap}{header}{option}{sign}{value}{end}{}", lines[at..].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_setting_is_set_where_it_belongs() {
        const TEXT: &str = "a=1\n\n[one]\n# b = 0\nb=2\n\n[two]\nb = 3";
        for (section, option, value, expected) in [
            (None, "a", Some("1"), TEXT.to_owned()),
            (None, "a", Some("9"), TEXT.replace("a=1", "a=9")),
            (None, "c", Some("9"), TEXT.replace("a=1\n", "a=1\nc = 9\n")),
            (Some("one"), "b", Some("x = y"), TEXT.replace("b=2", "b=x = y")),
            (Some("one"), "c", Some("9"), TEXT.replace("b=2\n", "b=2\nc = 9\n")),
            (Some("two"), "b", None, TEXT.replace("b = 3", "")),
            (Some("two"), "c", Some("9"), format!("{TEXT}\nc = 9\n")),
            (Some("new"), "c", Some("9"), format!("{TEXT}\n\n[new]\nc = 9\n")),
            (Some("new"), "c", None, TEXT.to_owned()),
        ] {
            let new = set(TEXT, section, option, value);
            assert_eq!(new, expected, "{section:?} {option}");
            assert_eq!(set(&new, section, option, value), new, "again: {section:?} {option}");
        }
        assert_eq!(set("", Some("a"), "b", Some("c")), "[a]\nb = c\n");
        assert_eq!(set("[a]\r\nb=1\r\n", Some("a"), "b", Some("c")), "[a]\r\nb=c\r\n");
    }
}

//! `ini`: one setting of a file with sections.
//!
//! The file is edited line by line, without an INI crate. Such a crate parses one dialect and writes the whole file
//! again, whereas every other line has to stay as it is, byte for byte, in any dialect.

use runbook_sdk::State;
use runbook_sdk::placeholder::Placeholders;
use runbook_sdk::prelude::*;

use crate::edit::change;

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
    let create = (state == State::Present).then_some(create);
    change(&path, create, &[], &summary, |text| {
        placeholders.back(&set(text, section.as_deref(), option.trim_end(), value.as_deref()))
    })
}

/// The text with this setting, or without it.
fn set(text: &str, section: Option<&str>, option: &str, value: Option<&str>) -> String {
    let end = if text.contains("\r\n") { "\r\n" } else { "\n" };
    let mut lines: Vec<&str> = text.split_inclusive('\n').collect();
    let name = |line: &str| Some(line.trim().strip_prefix('[')?.strip_suffix(']')?.trim().to_owned());
    let begin = match section {
        None => Some(0),
        Some(section) => lines.iter().position(|line| name(line).is_some_and(|name| name == section)).map(|at| at + 1),
    };
    let new = value.map(|value| format!("{option} = {value}{end}"));
    let Some(begin) = begin else {
        let Some(new) = new else { return text.to_owned() };
        let gap = match text {
            "" => "",
            text if text.ends_with('\n') => end,
            _ => &format!("{end}{end}"),
        };
        return format!("{text}{gap}[{}]{end}{new}", section.unwrap_or_default());
    };
    let last = lines[begin..].iter().position(|line| name(line).is_some()).map_or(lines.len(), |at| begin + at);
    let is_it = |line: &&str| line.split_once('=').is_some_and(|(name, _)| name.trim() == option);
    let is_same = |line: &str| line.split_once('=').is_some_and(|(_, old)| Some(old.trim()) == value.map(str::trim));
    match (lines[begin..last].iter().position(is_it).map(|at| begin + at), &new) {
        (None, None) => {}
        (Some(at), Some(_)) if is_same(lines[at]) => {}
        (Some(at), Some(new)) => lines[at] = new,
        (Some(at), None) => {
            lines.remove(at);
        }
        (None, Some(new)) => {
            // Behind its last line, before the empty ones.
            let at =
                lines[begin..last].iter().rposition(|line| !line.trim().is_empty()).map_or(begin, |at| begin + at + 1);
            let before = lines[..at].concat();
            let gap = if before.is_empty() || before.ends_with('\n') { "" } else { end };
            return format!("{before}{gap}{new}{}", lines[at..].concat());
        }
    }
    lines.concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_setting_is_set_where_it_belongs() {
        const TEXT: &str = "a=1\n\n[one]\n# b = 0\nb=2\n\n[two]\nb = 3";
        for (section, option, value, expected) in [
            (None, "a", Some("1"), TEXT.to_owned()),
            (None, "a", Some("9"), TEXT.replace("a=1", "a = 9")),
            (None, "c", Some("9"), TEXT.replace("a=1\n", "a=1\nc = 9\n")),
            (Some("one"), "b", Some("x = y"), TEXT.replace("b=2", "b = x = y")),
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
        assert_eq!(set("[a]\r\nb=1\r\n", Some("a"), "b", Some("c")), "[a]\r\nb = c\r\n");
    }
}

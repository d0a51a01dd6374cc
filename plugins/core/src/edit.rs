//! `line` and `block`: a part of a file that somebody else owns.

use regex_lite::{Captures, Regex};
use runbook_sdk::State;
use runbook_sdk::edit::{Edited, Marker, Original, ensure_block, ensure_line, remove_lines};
use runbook_sdk::placeholder::Placeholders;
use runbook_sdk::prelude::*;

use crate::files::set_rights;
use crate::links;

/// What stands under `with` of `line`.
#[derive(Input)]
#[input(any_of("line", "match"))]
pub(crate) struct LineInput {
    /// Absolute path of the file on the host.
    #[input(pattern = "^/")]
    path: TargetPath,
    /// Regular expression for the line to replace. If several lines match, the last one is replaced. It should match the new line, too. By
    /// default, it's the whole `line`.
    #[input(name = "match", format = "regex")]
    pattern: Option<String>,
    /// The line, without a line break. If it contains a secret, `match` is required.
    line: Option<Text>,
    /// Creates the file if it doesn't exist. Otherwise, a missing file is an error.
    #[input(default = false)]
    create: bool,
    /// "absent": removes all lines that `match` matches, or that equal `line`.
    #[input(default = "present")]
    state: State,
    /// A new line goes before the first line that matches this regular expression. By default, it goes to the end.
    #[input(format = "regex")]
    before: Option<String>,
    /// A new line goes after the last line that matches this regular expression.
    #[input(format = "regex")]
    after: Option<String>,
    /// A command that checks the new file before it replaces the old one. `{}` stands for the path of the new file.
    #[input(default, min_items = 1)]
    validate: Vec<String>,
    /// Permissions of the file. By default, they don't change.
    mode: Option<Mode>,
    /// Name or number of its owner. By default, it doesn't change.
    owner: Option<String>,
    /// Name or number of its group. By default, it doesn't change.
    group: Option<String>,
}

pub(crate) fn line(mut input: LineInput) -> Result<()> {
    let (path, mode) = (input.path.to_string(), input.mode);
    let (owner, group) = (input.owner.take(), input.group.take());
    set_line(input)?;
    set_rights(&Machine::target("host")?, &path, mode, owner, group)
}

fn set_line(input: LineInput) -> Result<()> {
    let LineInput { path, pattern, line, create, state, before, after, validate, mode, .. } = input;
    if state == State::Absent {
        let pattern = match (&pattern, line.as_ref().map(|line| line.require_plain("line")).transpose()?) {
            (Some(pattern), _) if pattern.is_empty() => invalid!("an empty `match` would remove all lines"),
            (Some(pattern), _) => regex(pattern)?,
            (None, Some(line)) => regex(&format!("^{}$", regex_lite::escape(line)))?,
            (None, None) => invalid!("give `line` or `match`, to say which line to remove"),
        };
        let summary = format!("remove lines of {path}");
        return change(&path, IfMissing::Skip, &validate, &summary, |text| Ok(remove_lines(text, &pattern).into()));
    }
    let Some(line) = line else { invalid!("give `line`") };
    let place = place(before, after)?;
    if pattern.is_none() && line.has_secret() {
        invalid!("a `line` with a secret needs `match`: the line that is there already cannot be found by its content");
    }
    let pattern = pattern.as_deref().map(regex).transpose()?;
    let mut placeholders = Placeholders::default();
    let new = placeholders.put(&line)?;
    ensure_is_one_line(&new)?;
    let summary = format!("set the line \"{line}\" in {path}");
    change(&path, IfMissing::of(create, mode), &validate, &summary, |text| {
        let is_there = text.lines().any(|line| line == new || pattern.as_ref().is_some_and(|it| it.is_match(line)));
        let inserted =
            place.as_ref().filter(|_| !is_there).and_then(|(regex, place)| insert(text, regex, *place, &new));
        placeholders.back(&inserted.unwrap_or_else(|| ensure_line(text, pattern.as_ref(), &new)))
    })
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Place {
    /// The first line that matches.
    Before,
    /// The last one.
    After,
}

fn place(before: Option<String>, after: Option<String>) -> Result<Option<(Regex, Place)>> {
    Ok(match (before, after) {
        (Some(before), None) => Some((regex(&before)?, Place::Before)),
        (None, Some(after)) => Some((regex(&after)?, Place::After)),
        (None, None) => None,
        (Some(_), Some(_)) => invalid!("give either `before` or `after`"),
    })
}

/// The text with a new line beside one that matches; none where no line does.
fn insert(text: &str, beside: &Regex, place: Place, new: &str) -> Option<String> {
    let lines: Vec<&str> = text.split_inclusive('\n').collect();
    let matches = |line: &&str| beside.is_match(line.trim_end_matches(['\r', '\n']));
    let at = match place {
        Place::Before => lines.iter().position(matches)?,
        Place::After => lines.iter().rposition(matches)? + 1,
    };
    let end = if text.contains("\r\n") { "\r\n" } else { "\n" };
    let mut before = lines[..at].concat();
    if !before.is_empty() && !before.ends_with('\n') {
        before.push_str(end);
    }
    Some(format!("{before}{}{end}{}", new.replace('\n', end), lines[at..].concat()))
}

/// What stands under `with` of `replace`.
#[derive(Input)]
pub(crate) struct Replacement {
    /// The file on the host.
    path: TargetPath,
    /// Regular expression for the text to replace, wherever it matches. `^` and `$` are the beginning and end of a line.
    #[input(name = "match", format = "regex")]
    pattern: String,
    /// The new text. `$1` or `${1}` is the first group, and `$$` is a dollar sign.
    with: Text,
    /// If this regular expression matches, it's already done. By default, it's done when replacing wouldn't change anything.
    #[input(format = "regex")]
    unless: Option<String>,
    /// A command that checks the new file before it replaces the old one. `{}` stands for the path of the new file.
    #[input(default)]
    validate: Vec<String>,
}

pub(crate) fn replace(input: Replacement) -> Result<()> {
    let Replacement { path, pattern, with, unless, validate } = input;
    // With the flag R, `$` and `.` stop at a CRLF. A pattern that names the CR itself must see it.
    let by_lines = |pattern: &str| {
        let names_return = ["\\r", "\r", "\\x0d"].iter().any(|cr| pattern.to_lowercase().contains(cr));
        regex(&format!("(?m{}){pattern}", if names_return { "" } else { "R" }))
    };
    let (pattern, unless) = (by_lines(&pattern)?, unless.as_deref().map(by_lines).transpose()?);
    let mut placeholders = Placeholders::default();
    let with = placeholders.put(&with)?;
    require_groups(&pattern, &with)?;
    let is_done = |text: &str| unless.as_ref().is_some_and(|done| done.is_match(text));
    let summary = format!("replace text in {path}");
    change(&path, IfMissing::Warn, &validate, &summary, |text| {
        if is_done(text) {
            return Ok(text.into());
        }
        let new = replaced(text, &pattern, &with);
        if !is_done(&new) && replaced(&new, &pattern, &with) != new {
            invalid!("`match` also matches the result, so each run would replace it again: add `unless`");
        }
        placeholders.back(&new)
    })
}

/// Refuses a replacement that names a group which the pattern lacks. Such a group would become empty text.
fn require_groups(pattern: &Regex, with: &str) -> Result<()> {
    for found in regex(r"\$(?:\$|\{([^}]*)\}|([0-9A-Za-z_]+))")?.captures_iter(with) {
        let Some(name) = found.get(1).or(found.get(2)).map(|name| name.as_str()) else { continue };
        let exists = match name.parse::<usize>() {
            Ok(number) => number < pattern.captures_len(),
            Err(_) => pattern.capture_names().any(|other| other == Some(name)),
        };
        if !exists {
            invalid!(
                "`match` has no group {name}. In `with`, write `${{1}}` before a digit or letter, and `$$` for a dollar sign"
            );
        }
    }
    Ok(())
}

/// The text with all that matches replaced. `^.*$` also matches behind the last line break, where no line is.
fn replaced(text: &str, pattern: &Regex, with: &str) -> String {
    let end = text.ends_with('\n') && !pattern.as_str().contains("\\z");
    let new = pattern.replace_all(text, |found: &Captures<'_>| {
        let mut new = String::new();
        if !end || found.get(0).is_none_or(|all| all.start() < text.len()) {
            found.expand(with, &mut new);
        }
        new
    });
    new.into_owned()
}

/// What stands under `with` of `block`.
#[derive(Input)]
pub(crate) struct BlockInput {
    /// Absolute path of the file on the host.
    #[input(pattern = "^/")]
    path: TargetPath,
    /// Name of the block. It's put between `# BEGIN NAME` and `# END NAME`.
    #[input(min_length = 1, pattern = "^[^\\r\\n]+$")]
    marker: String,
    /// The lines. If empty, the block is removed.
    content: Text,
    /// How comments begin in this file, such as ";", "//" or "<!--".
    #[input(default = "#", min_length = 1, pattern = "^[^\\r\\n]+$")]
    comment: String,
    /// Creates the file if it doesn't exist. Otherwise, a missing file is an error.
    #[input(default = false)]
    create: bool,
    /// A new block goes before the first line that matches this regular expression. By default, it goes to the end.
    #[input(format = "regex")]
    before: Option<String>,
    /// A new block goes after the last line that matches this regular expression.
    #[input(format = "regex")]
    after: Option<String>,
    /// Permissions of the file. By default, they don't change.
    mode: Option<Mode>,
    /// Name or number of its owner. By default, it doesn't change.
    owner: Option<String>,
    /// Name or number of its group. By default, it doesn't change.
    group: Option<String>,
}

pub(crate) fn block(mut input: BlockInput) -> Result<()> {
    let (path, mode) = (input.path.to_string(), input.mode);
    let (owner, group) = (input.owner.take(), input.group.take());
    set_block(input)?;
    set_rights(&Machine::target("host")?, &path, mode, owner, group)
}

fn set_block(input: BlockInput) -> Result<()> {
    // Some comments have an end.
    let end = match input.comment.as_str() {
        "<!--" => " -->",
        "/*" => " */",
        _ => "",
    };
    let marker = Marker::with_comment(&format!("{}{end}", input.marker), &input.comment);
    let mut placeholders = Placeholders::default();
    let content = placeholders.put(&input.content)?;
    let place = place(input.before, input.after)?;
    let summary = format!("set the block \"{}\" in {}", input.marker, input.path);
    change(&input.path, IfMissing::of(input.create, input.mode), &[], &summary, |text| {
        let is_there = ensure_block(text, &marker, "")? != text;
        let inserted = match place.as_ref().filter(|_| !is_there && !content.is_empty()) {
            Some((regex, place)) => insert(text, regex, *place, ensure_block("", &marker, &content)?.trim_end()),
            None => None,
        };
        placeholders.back(&inserted.map_or_else(|| ensure_block(text, &marker, &content), Ok)?)
    })
}

/// The treatment of a file that doesn't exist.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum IfMissing {
    Skip,
    Warn,
    Fail,
    /// It has its mode from the start, since it may get a secret.
    Create(Option<Mode>),
}

impl IfMissing {
    pub(crate) fn of(create: bool, mode: Option<Mode>) -> Self {
        if create { Self::Create(mode) } else { Self::Fail }
    }
}

/// Changes the text of a file, or of the one that it links to. Its mode and owner stay as they are.
pub(crate) fn change(
    path: &str,
    if_missing: IfMissing,
    validate: &[String],
    summary: &str,
    edit: impl Fn(&str) -> Result<Text>,
) -> Result<()> {
    let machine = Machine::target("host")?;
    let files = machine.files();
    let Some(old) = files.read(path).if_found().if_known()? else {
        // In a plan, before somebody can look: what is put in is shown alone.
        files.file(path).text(edit("").context(path)?).summary(summary).ensure()?;
        return Ok(());
    };
    let old = old.map(Original::new).transpose().context(path)?;
    let mode = match if_missing {
        _ if old.is_some() => None,
        IfMissing::Create(mode) => mode,
        IfMissing::Skip => return Ok(()),
        IfMissing::Warn => {
            warn!("{path} doesn't exist on {}, so nothing was replaced", machine.name());
            return Ok(());
        }
        IfMissing::Fail => {
            fail!("{path} doesn't exist on {}: create it with core/file, or set `create = true`", machine.name())
        }
    };
    let is_new = old.is_none();
    let old = old.unwrap_or_default();
    let new = edit(old.text()).context(path)?;
    // Where a secret stands in it, the host knows whether it is the same.
    if is_new || new.as_plain() != Some(old.text()) {
        let content = old.edited(new).context(path)?;
        links::through(&machine, path, |path| {
            let file = files.file(path).mode(mode).summary(summary).validate(validate);
            match content.clone() {
                Edited::Text(text) => file.text(text),
                Edited::Bytes(bytes) => file.bytes(bytes),
            }
            .ensure()
        })?;
    }
    Ok(())
}

fn regex(pattern: &str) -> Result<Regex> {
    Regex::new(pattern)
        .map_err(|error| Error::invalid(format!("match: {pattern:?} is not a regular expression: {error}")))
}

fn ensure_is_one_line(line: &str) -> Result<()> {
    if line.contains(['\n', '\r']) {
        invalid!("`line` has several lines: use core/block");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_line_is_added_behind_the_last_one() {
        let new = |text: &str, pattern: &str, with: &str| replaced(text, &regex(pattern).unwrap(), with);
        assert_eq!(new("root=x quiet\n", "(?m)^(.*)$", "$1 cgroup_memory=1"), "root=x quiet cgroup_memory=1\n");
        assert_eq!(new("root=x quiet", "(?m)$", " a"), "root=x quiet a");
        assert_eq!(new("a\n\nb\n", "(?m)^$", "-"), "a\n-\nb\n");
        assert_eq!(new("a\n", "(?m)\\z", "b\n"), "a\nb\n");
    }

    #[test]
    fn mistakes_in_inputs_are_named() {
        assert!(regex("^a(").unwrap_err().message().contains("is not a regular expression"));
        assert!(ensure_is_one_line("a\nb").is_err());
        assert!(ensure_is_one_line("a=b").is_ok());
    }
}

//! Takes parts out of a file of YAML by its lines, so that comments stay. What comes of it is compared with what it should mean: lines
//! alone are never believed.
//!
//! `serde_yaml_ng` can't make this edit, because it drops comments and layout when it writes a file.

use std::ops::Range;

use runbook_yaml::Value as Yaml;

/// A key with a list, and which of its items go.
pub(super) type Shortened<'a> = (&'a str, fn(&Yaml) -> bool);

/// The text without the items of lists, and the whole keys, that go from one mapping; none: it is written in a way that this does not
/// understand.
///
/// `path` leads to the mapping. Of its keys, `keys` go whole.
pub(super) fn without(text: &str, path: &[&str], keys: &[&str], lists: &[Shortened<'_>]) -> Option<String> {
    let lines: Vec<&str> = text.lines().collect();
    let mut within = 0..lines.len();
    for key in path {
        let block = block(&lines, within, key)?;
        within = block.start + 1..block.end;
    }
    let mut goes: Vec<Range<usize>> = keys.iter().filter_map(|key| block(&lines, within.clone(), key)).collect();
    let mut instead: Vec<(usize, String)> = Vec::new();
    for (key, goes_too) in lists {
        let Some(block) = block(&lines, within.clone(), key) else { continue };
        let whole: Yaml = runbook_yaml::from_str(&lines[block.clone()].join("\n")).ok()?;
        let all = whole.get(*key)?.as_sequence()?;
        let left: Vec<&Yaml> = all.iter().filter(|item| !goes_too(item)).collect();
        if left.len() == all.len() {
            continue;
        }
        if left.is_empty() {
            goes.push(block);
            continue;
        }
        let items = items(&lines, block.start + 1..block.end);
        if items.len() == all.len() {
            goes.extend(items.into_iter().zip(all).filter(|(_, item)| goes_too(item)).map(|(lines, _)| lines));
            continue;
        }
        // `key: [a, b]`
        let words: Option<Vec<String>> =
            left.iter().map(|item| Some(serde_json::Value::from(item.as_str()?).to_string())).collect();
        let line = lines[block.start];
        let indent = &line[..line.len() - line.trim_start().len()];
        instead.push((block.start, format!("{indent}{key}: [{}]", words?.join(", "))));
        goes.push(block.start + 1..block.end);
    }
    let mut out = String::new();
    for (number, line) in lines.iter().enumerate() {
        if goes.iter().any(|range| range.contains(&number)) {
            continue;
        }
        let new = instead.iter().find(|(at, _)| *at == number).map(|(_, line)| line.as_str());
        out.extend([new.unwrap_or(line), "\n"]);
    }
    Some(out)
}

/// How far a line is indented that says something.
fn indent(line: &str) -> Option<usize> {
    let said = line.trim_start_matches(' ');
    (!said.trim_end().is_empty() && !said.starts_with('#')).then_some(line.len() - said.len())
}

fn key_of(line: &str) -> &str {
    line.trim_start().split(':').next().unwrap_or_default().trim_end().trim_matches(['"', '\''])
}

/// The lines of a key with its value, among the keys that a part of the text begins with.
fn block(lines: &[&str], within: Range<usize>, key: &str) -> Option<Range<usize>> {
    let beside = within.clone().find_map(|n| indent(lines[n]))?;
    let start = within.clone().find(|&n| indent(lines[n]) == Some(beside) && key_of(lines[n]) == key)?;
    let is_next = |&n: &usize| {
        let is_item = lines[n].trim_start().starts_with('-');
        indent(lines[n]).is_some_and(|at| at < beside || at == beside && !is_item)
    };
    let next = (start + 1..within.end).find(is_next).unwrap_or(within.end);
    // Comments before the next key are about that one.
    let last = (start..next).rev().find(|&n| indent(lines[n]).is_some())?;
    Some(start..last + 1)
}

/// The items of a list, where each begins with a line of its own.
fn items(lines: &[&str], within: Range<usize>) -> Vec<Range<usize>> {
    let Some(beside) = within.clone().find_map(|n| indent(lines[n])) else { return Vec::new() };
    let starts: Vec<usize> = within
        .clone()
        .filter(|&n| indent(lines[n]) == Some(beside) && lines[n].trim_start().starts_with('-'))
        .collect();
    let ends = starts.iter().skip(1).copied().chain([within.end]);
    starts.iter().copied().zip(ends).map(|(start, end)| start..end).collect()
}

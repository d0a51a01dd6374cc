//! Explains which part of a denied command differs from its plugin's asks. Authors would otherwise have to search long
//! scripts for it.

use super::rule::{ArgPattern, Rule, argv_matches};
use crate::call::Command;

/// Describes how a command differs from the closest ask. `None` if no ask is close.
pub(super) fn explain<'r>(
    asked: impl Iterator<Item = &'r Rule>,
    command: &Command,
    irreversible: bool,
) -> Option<String> {
    let with_argv = asked.filter_map(|rule| Some((rule, rule.argv.as_ref()?)));
    let (rule, tokens) = with_argv
        .max_by_key(|(_, tokens)| (argv_matches(tokens, &command.argv), matching_prefix_len(tokens, &command.argv)))?;
    if !argv_matches(tokens, &command.argv) {
        return explain_argument(tokens, &command.argv);
    }
    if command.privileged && !rule.privileged {
        return Some("it asked for that without `privileged`".to_owned());
    }
    if irreversible && !rule.irreversible {
        return Some("it asked for that without `irreversible`".to_owned());
    }

    let unknown =
        command.env.iter().map(|(name, _)| name).find(|name| !rule.env.iter().any(|env| env.matches(name)))?;
    Some(format!("it asked for that without the environment variable {unknown}"))
}

/// Counts the leading arguments that match the tokens.
fn matching_prefix_len(tokens: &[ArgPattern], argv: &[String]) -> usize {
    (0..=argv.len().min(tokens.len())).rev().find(|&count| argv_matches(&tokens[..count], &argv[..count])).unwrap_or(0)
}

fn explain_argument(tokens: &[ArgPattern], argv: &[String]) -> Option<String> {
    let at = matching_prefix_len(tokens, argv);
    if at == 0 {
        return None;
    }

    let short = |text: &str| match text.char_indices().nth(60) {
        Some((end, _)) => format!("{:?}...", &text[..end]),
        None => format!("{text:?}"),
    };
    let asked = match tokens.get(at) {
        None => "no further argument".to_owned(),
        Some(ArgPattern::Literal(text)) => short(text),
        Some(ArgPattern::Prefix(text)) => format!("one that begins with {}", short(text)),
        Some(ArgPattern::One) => "one that doesn't begin with `-`".to_owned(),
        Some(ArgPattern::Rest) => "any".to_owned(),
    };

    Some(match argv.get(at) {
        None => format!("argument {at} is missing: it asked for {asked}"),
        Some(found) => format!("argument {at} is {}: it asked for {asked}", short(found)),
    })
}

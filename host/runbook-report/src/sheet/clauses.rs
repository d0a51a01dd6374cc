//! Puts conditions into words. The parts that are known before a run are decided, and vanish.

use runbook_language::expr::syntax;
use serde_json::Value;

use super::instructions::shown;
use super::names::Names;

/// A condition, as far as it can be decided before a run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Clause {
    Decided(bool),
    /// The words that follow "if".
    Open(String),
}

/// The operators that compare, each with the words for true and for false.
const COMPARISONS: [(&str, &str, &str); 8] = [
    ("==", "is", "isn't"),
    ("!=", "isn't", "is"),
    (">=", "is at least", "is less than"),
    ("<=", "is at most", "is more than"),
    (">", "is more than", "is at most"),
    ("<", "is less than", "is at least"),
    (" not in ", "isn't in", "is in"),
    (" in ", "is in", "isn't in"),
];

impl Names<'_> {
    /// Returns the sentence for a step that only runs if a condition has the value `wanted`.
    pub(super) fn guard(&self, condition: &str, wanted: bool) -> Clause {
        let source = syntax::bare(condition).map_or(condition, |(source, _)| source).replace('\n', " ");
        let source = unwrapped(&source);
        let is_negated =
            source.starts_with("not ") && [" and ", " or "].iter().all(|it| split_once(source, it).is_none());
        let says_skip = wanted == is_negated;
        match self.clause(source, wanted != says_skip) {
            Clause::Decided(holds) => Clause::Decided(holds != says_skip),
            Clause::Open(words) if says_skip => Clause::Open(format!("Skip this step if {words}.")),
            Clause::Open(words) => Clause::Open(format!("Only if {words}.")),
        }
    }

    /// Says when an expression has the value `wanted`.
    pub(super) fn clause(&self, source: &str, wanted: bool) -> Clause {
        let source = unwrapped(source);
        if let Some(value) = self.evaluate(source) {
            return Clause::Decided(is_true(&value) == wanted);
        }
        if split_once(source, " if ").is_none() {
            for (operator, is_or) in [(" or ", true), (" and ", false)] {
                let parts = split_top(source, operator);
                if parts.len() > 1 {
                    return joined(parts.iter().map(|part| self.clause(part, wanted)), is_or == wanted);
                }
            }
            if let Some(inner) = source.strip_prefix("not ") {
                return self.clause(inner, !wanted);
            }
            if let Some(words) = self.comparison(source, wanted).or_else(|| self.test(source, wanted)) {
                return Clause::Open(words);
            }
        }

        let late = self.late_value(source, "value");
        let step = late.step.as_ref().map(|step| format!(" (step {step})")).unwrap_or_default();
        Clause::Open(match late.meaning.strip_prefix("True if ") {
            Some(words) => {
                let words = words.split(", which ").next().unwrap_or(words);
                format!("{}{words}{step}", if wanted { "" } else { "it isn't true that " })
            }
            None if late.schema["type"] == "array" || late.schema["type"] == "string" => {
                format!("{} {} empty", self.placeholder(&late), if wanted { "isn't" } else { "is" })
            }
            None => format!("{} is {wanted}", self.placeholder(&late)),
        })
    }

    /// Words a comparison such as `A == B` or `A in B`.
    pub(super) fn comparison(&self, source: &str, wanted: bool) -> Option<String> {
        let ((left, right), (operator, yes, no)) =
            COMPARISONS.into_iter().find_map(|it| Some((split_once(source, it.0)?, it)))?;
        let (left, verb) = (self.phrase(left), if wanted { yes } else { no });
        Some(match self.evaluate(right) {
            Some(Value::Array(options)) if operator.ends_with(" in ") && !options.is_empty() => {
                let options: Vec<String> = options.iter().map(|option| format!("\"{}\"", shown(option))).collect();
                format!("{left} {} {}", verb.trim_end_matches(" in"), options.join(" or "))
            }
            _ => format!("{left} {verb} {}", self.phrase(right)),
        })
    }

    /// Words `X is TEST`.
    fn test(&self, source: &str, wanted: bool) -> Option<String> {
        let (subject, test) = split_once(source, " is ")?;
        let (test, wanted) = test.strip_prefix("not ").map_or((test, wanted), |test| (test.trim(), !wanted));
        let subject = self.phrase(subject);
        Some(match test {
            "defined" | "undefined" | "none" => {
                format!("there is {} {subject}", if wanted == (test == "defined") { "a" } else { "no" })
            }
            _ => format!("{subject} {} the test {test}", if wanted { "passes" } else { "fails" }),
        })
    }

    /// Returns the value of an expression, or its placeholder, for use in a sentence.
    pub(super) fn phrase(&self, source: &str) -> String {
        let source = unwrapped(source);
        // With the name, the sentence would differ from host to host.
        if source == "host.name" {
            return "the machine".to_owned();
        }
        match self.evaluate(source) {
            Some(value @ (Value::Bool(_) | Value::Number(_))) => value.to_string(),
            Some(value) if is_true(&value) => format!("\"{}\"", shown(&value)),
            Some(_) => "empty".to_owned(),
            None => self.placeholder(&self.late_value(source, "value")),
        }
    }
}

/// Joins clauses with "or" or with "and".
fn joined(clauses: impl Iterator<Item = Clause>, is_or: bool) -> Clause {
    let (word, other) = if is_or { (" or ", " and ") } else { (" and ", " or ") };
    let mut open = Vec::new();
    for clause in clauses {
        match clause {
            Clause::Decided(holds) if holds == is_or => return Clause::Decided(holds),
            Clause::Decided(_) => {}
            Clause::Open(words) => open.push(words),
        }
    }
    if open.len() < 2 {
        return open.pop().map_or(Clause::Decided(!is_or), Clause::Open);
    }
    let grouped = open.into_iter().map(|words| if words.contains(other) { format!("({words})") } else { words });
    Clause::Open(grouped.collect::<Vec<_>>().join(word))
}

fn is_true(value: &Value) -> bool {
    match value {
        Value::Null => false,
        Value::Bool(flag) => *flag,
        Value::Number(number) => number.as_f64() != Some(0.0),
        Value::String(text) => !text.is_empty(),
        Value::Array(items) => !items.is_empty(),
        Value::Object(map) => !map.is_empty(),
    }
}

/// Returns the offsets of the characters that are outside of strings and brackets. Opening brackets are among them.
fn top_level(source: &str) -> Vec<usize> {
    let (mut offsets, mut depth, mut quote, mut is_escaped) = (Vec::new(), 0_usize, None, false);
    for (offset, c) in source.char_indices() {
        if quote.is_some() {
            quote = quote.filter(|quote| is_escaped || *quote != c);
            is_escaped = !is_escaped && c == '\\';
            continue;
        }
        offsets.extend((depth == 0).then_some(offset));
        match c {
            '\'' | '"' => quote = Some(c),
            '(' | '[' | '{' => depth += 1,
            ')' | ']' | '}' => depth = depth.saturating_sub(1),
            _ => {}
        }
    }
    offsets
}

/// Splits an expression at the first `separator` outside of strings and brackets, and trims both parts.
pub(super) fn split_once<'s>(source: &'s str, separator: &str) -> Option<(&'s str, &'s str)> {
    let at = top_level(source).into_iter().find(|at| source[*at..].starts_with(separator))?;
    Some((source[..at].trim(), source[at + separator.len()..].trim()))
}

/// Splits an expression at each `separator` outside of strings and brackets.
pub(super) fn split_top<'s>(source: &'s str, separator: &str) -> Vec<&'s str> {
    let (mut parts, mut rest) = (Vec::new(), source.trim());
    while let Some((first, after)) = split_once(rest, separator) {
        parts.push(first);
        rest = after;
    }
    parts.push(rest);
    parts
}

/// Removes the white space and the parentheses around a whole expression.
pub(super) fn unwrapped(source: &str) -> &str {
    let source = source.trim();
    match source.strip_circumfix('(', ')') {
        Some(inner) if top_level(source).len() == 1 => unwrapped(inner),
        _ => source,
    }
}

#[cfg(test)]
mod tests {
    use runbook_language::expr::Scope;
    use serde_json::json;

    use super::super::legend::Legend;
    use super::*;

    /// Calls `words` after a step 2 with some outputs. Returns its text, and then the lines of the legend.
    fn printed(words: impl Fn(&mut Names<'_>) -> String) -> String {
        let outputs = json!({"properties": {
            "due": {"type": "boolean", "description": "True if a restore is due, which is rare. More."},
            "new": {"type": "array", "description": "The new hosts."},
            "summary": {"type": "string", "description": "A text."},
            "plan": {"description": "The decision."},
        }});
        let inputs = json!({"on": true, "off": false, "dir": "/srv"}).as_object().cloned().unwrap_or_default();
        let legend = Legend::default();
        let mut names = Names::new(Scope { inputs, ..Scope::default() }, &legend);
        names.add_step("a", "2", Some(&outputs));
        names.skip_step("b");
        let mut text = words(&mut names);
        let lines = legend.resolve(std::iter::once(&mut text));
        lines.into_iter().fold(text, |text, (name, meaning)| format!("{text} | {name}: {meaning}"))
    }

    #[test]
    fn conditions_become_sentences() {
        for (source, wanted, expected) in [
            ("steps.a.outputs.due", true, "Only if a restore is due (step 2)."),
            ("steps.a.outputs.due", false, "Skip this step if a restore is due (step 2)."),
            ("not steps.a.outputs.due", true, "Skip this step if a restore is due (step 2)."),
            ("{{ not (steps.a.outputs.due) }}", false, "Only if a restore is due (step 2)."),
            ("inputs.off or steps.a.outputs.due", true, "Only if a restore is due (step 2)."),
            ("inputs.on or steps.a.outputs.due", true, "true"),
            ("inputs.on or steps.a.outputs.due", false, "false"),
            ("not inputs.on and steps.a.outputs.due", true, "false"),
            ("steps.b.outputs.x | default([]) != []", true, "false"),
            (
                "steps.a.outputs.new | default([]) != []",
                true,
                "Only if NEW isn't empty. | NEW: The new hosts (step 2).",
            ),
            (
                "host.name not in steps.a.outputs.new",
                true,
                "Only if the machine isn't in NEW. | NEW: The new hosts (step 2).",
            ),
            (
                "steps.a.outputs.plan.kind in ['x or y', 'z']",
                true,
                "Only if KIND is \"x or y\" or \"z\". | KIND: The kind of PLAN. | PLAN: The decision (step 2).",
            ),
        ] {
            let found = printed(|names| match names.guard(source, wanted) {
                Clause::Decided(runs) => runs.to_string(),
                Clause::Open(sentence) => sentence,
            });
            assert_eq!(found, expected, "{source}");
        }
    }

    #[test]
    fn the_known_pieces_of_a_text_stay() {
        let found = printed(|names| {
            let file = names.definition(&json!("{{ inputs.dir }}/{{ steps.a.outputs.new | join('-') }}"), "file");
            names.define("vars", "file", file);
            names.prose(
                "{{ steps.a.outputs.summary }}\n{% if steps.a.outputs.due -%}\nRemove {{ vars.file }}.\n{% endif %}",
            )
        });
        let text = "Go over what you found in step 2.\n[Only if a restore is due (step 2): Remove /srv/NEW.] ";
        assert_eq!(found, format!("{text} | NEW: The new hosts (step 2)."));
    }
}

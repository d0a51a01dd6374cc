//! Rules: the asks of a manifest and the permits of a step, with the step's inputs filled in as literals.

use std::collections::BTreeSet;

use serde_json::Value;

use super::GrantTerms;
use crate::call::ResourceKind;
use crate::consent::Consent;
use crate::duration;
use crate::facet::at_or_below;
use crate::grant::{NeedsReceipt, Permit};
use crate::manifest::{Ask, AskReceipt, Pattern, Power};

#[derive(Debug, Clone)]
pub(super) struct Rule {
    pub(super) power: Power,
    pub(super) privileged: bool,
    pub(super) irreversible: bool,
    pub(super) argv: Option<Vec<ArgPattern>>,
    pub(super) env: Vec<NamePattern>,
    pub(super) path: Option<PathPattern>,
    pub(super) kind: Option<String>,
    pub(super) namespace: Option<NamePattern>,
    pub(super) name: Option<NamePattern>,
    pub(super) url: Option<NamePattern>,
    /// True if the rule refers to an input that was computed from outputs.
    pub(super) computed: bool,
    /// The index of the ask that the rule was made from.
    pub(super) ask: Option<usize>,
    pub(super) needs_receipt: Option<NeedsReceipt>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum ArgPattern {
    Literal(String),
    Prefix(String),
    /// Any one argument that doesn't begin with `-`.
    One,
    /// Any further arguments.
    Rest,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum NamePattern {
    Exact(String),
    Prefix(String),
}

impl NamePattern {
    pub(super) fn matches(&self, name: &str) -> bool {
        match self {
            Self::Exact(exact) => exact == name,
            Self::Prefix(prefix) => name.starts_with(prefix.as_str()) && !escapes_prefix(prefix, name),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct PathPattern {
    pub(super) top: String,
    pub(super) below: bool,
    /// True if the path may also be addressed by the name that a link at `top` leads to.
    pub(super) follows_link: bool,
}

impl Rule {
    /// Makes the rule for an ask. `None` if the ask refers to an input that isn't given, since it then grants nothing.
    pub(super) fn of_ask(ask: &Ask, terms: GrantTerms<'_>) -> Option<Self> {
        let mut rule = Self::build(ask.call, &ask.on, ask.privileged, ask.irreversible.is_some(), terms)?;
        rule.needs_receipt = match &ask.needs_receipt {
            Some(needs) => Some(receipt(needs, terms)?),
            None => None,
        };
        Some(rule)
    }

    /// Makes the rules for a permit. A permit without a pattern covers all asks for the same kind of call.
    pub(super) fn of_permit(permit: &Permit, terms: GrantTerms<'_>) -> Vec<Self> {
        if permit.on.is_empty() {
            let asks = terms.action.asks.iter().filter(|ask| ask.call == permit.call);
            return asks
                .filter(|ask| permit.privileged || !ask.privileged)
                .filter_map(|ask| Self::of_ask(ask, terms))
                .collect();
        }
        let mut pattern = permit.on.clone();
        if pattern.env.is_none() {
            // The owner allows a command. Its environment variables are limited only by the plugin's ask and the
            // inputs.
            pattern.env = Some(vec!["*".to_owned()]);
        }
        Self::build(permit.call, &pattern, permit.privileged, true, terms).into_iter().collect()
    }

    fn build(power: Power, on: &Pattern, privileged: bool, irreversible: bool, terms: GrantTerms<'_>) -> Option<Self> {
        let mut fill = InputFiller { inputs: terms.inputs, computed_names: terms.computed, computed: false };
        let argv = match &on.argv {
            Some(elements) => Some(fill.argv(elements)?),
            None => None,
        };
        let env = match &on.env {
            Some(names) => fill.names(names)?,
            None => Vec::new(),
        };
        let path = match &on.path {
            Some(path) => {
                // Only the target can tell where a link leads, so the plugin could read whatever a plan holds.
                let is_built_in = terms.consent == Consent::Implied;
                Some(fill.path(path).filter(|path| is_built_in || !path.follows_link)?)
            }
            None => None,
        };
        let mut name = |pattern: &Option<String>| match pattern {
            Some(pattern) => fill.name(pattern).map(Some),
            None => Some(None),
        };
        let namespace = name(&on.namespace)?;
        let object = name(&on.name)?;
        let url = name(&on.url)?;
        Some(Self {
            power,
            privileged,
            irreversible,
            argv,
            env,
            path,
            kind: on.kind.clone(),
            namespace,
            name: object,
            url,
            computed: fill.computed,
            ask: None,
            needs_receipt: None,
        })
    }

    pub(super) fn object_matches(&self, kind: &ResourceKind, namespace: Option<&str>, name: Option<&str>) -> bool {
        let kind_matches = match self.kind.as_deref() {
            None => false,
            Some("*") => true,
            Some(pattern) => {
                let (wanted, group) = pattern.split_once('.').unwrap_or((pattern, ""));
                wanted == kind.kind && group == kind.group
            }
        };

        let namespace_matches = match (&self.namespace, namespace) {
            (None, _) => true,
            (Some(NamePattern::Exact(exact)), None) => exact.is_empty(),
            (Some(NamePattern::Prefix(_)), None) => false,
            (Some(granted), Some(namespace)) => granted.matches(namespace),
        };

        let name_matches = match (&self.name, name) {
            (None, _) => true,
            (Some(granted), Some(name)) => granted.matches(name),
            (Some(_), None) => false,
        };
        kind_matches && namespace_matches && name_matches
    }
}

/// Fills the inputs into the receipt that an ask demands. `None` if it refers to an input that isn't given.
fn receipt(needs: &AskReceipt, terms: GrantTerms<'_>) -> Option<NeedsReceipt> {
    let mut fill = InputFiller { inputs: terms.inputs, computed_names: terms.computed, computed: false };
    let subject = match &needs.subject {
        Some(subject) => match fill.name(subject)? {
            NamePattern::Exact(subject) | NamePattern::Prefix(subject) => Some(subject),
        },
        None => None,
    };
    // A maximum age that can't be parsed becomes 0, so no receipt is accepted.
    let max_age_ms = needs.max_age.as_ref().map(|age| duration::parse(age).unwrap_or(0));
    Some(NeedsReceipt { kind: needs.kind.clone(), subject, max_age_ms, off_host: needs.off_host })
}

/// Fills a step's inputs into patterns as literals: a `*` in a value matches only itself.
pub(super) struct InputFiller<'a> {
    inputs: &'a Value,
    computed_names: &'a BTreeSet<String>,
    computed: bool,
}

impl<'a> InputFiller<'a> {
    fn input(&mut self, name: &str) -> Option<&'a Value> {
        let top = name.split('.').next().unwrap_or(name);
        if self.computed_names.contains(top) {
            self.computed = true;
        }
        let value = match name.contains('.') {
            true => self.inputs.pointer(&format!("/{}", name.replace('.', "/"))),
            false => self.inputs.get(name),
        };
        value.filter(|value| !value.is_null())
    }

    /// Returns the elements of a list input, or the keys of a table input.
    fn elements(&mut self, name: &str) -> Option<Vec<String>> {
        match self.input(name)? {
            Value::Array(items) => items.iter().map(scalar_text).collect(),
            Value::Object(map) => Some(map.keys().cloned().collect()),
            other => Some(vec![scalar_text(other)?]),
        }
    }

    fn argv(&mut self, elements: &[String]) -> Option<Vec<ArgPattern>> {
        let mut tokens = Vec::new();
        for element in elements {
            match whole_reference(element) {
                Some((name, true)) => tokens.extend(self.elements(name)?.into_iter().map(ArgPattern::Literal)),
                Some((name, false)) => tokens.push(ArgPattern::Literal(scalar_text(self.input(name)?)?)),
                None => match element.as_str() {
                    "*" => tokens.push(ArgPattern::One),
                    "**" => tokens.push(ArgPattern::Rest),
                    _ => match element.strip_suffix('*') {
                        Some(prefix) => tokens.push(ArgPattern::Prefix(self.text(prefix)?)),
                        None => tokens.push(ArgPattern::Literal(self.text(element)?)),
                    },
                },
            }
        }
        Some(tokens)
    }

    fn names(&mut self, patterns: &[String]) -> Option<Vec<NamePattern>> {
        let mut names = Vec::new();
        for pattern in patterns {
            match whole_reference(pattern) {
                // A missing table of variables allows no variables, but the command may still run.
                Some((name, true)) => {
                    names.extend(self.elements(name).unwrap_or_default().into_iter().map(NamePattern::Exact))
                }
                Some((_, false)) | None => names.push(self.name(pattern)?),
            }
        }
        Some(names)
    }

    fn name(&mut self, pattern: &str) -> Option<NamePattern> {
        match whole_reference(pattern) {
            Some((name, _)) => Some(NamePattern::Exact(scalar_text(self.input(name)?)?)),
            None => match pattern.strip_suffix('*') {
                Some(prefix) => Some(NamePattern::Prefix(self.text(prefix)?)),
                None => Some(NamePattern::Exact(self.text(pattern)?)),
            },
        }
    }

    fn path(&mut self, pattern: &str) -> Option<PathPattern> {
        let (pattern, follows_link) = pattern.strip_suffix(" -> *").map_or((pattern, false), |path| (path, true));
        let (pattern, below) = match pattern.strip_suffix("/**") {
            Some(top) => (top, true),
            None => (pattern, false),
        };
        let text = self.text(pattern)?;
        // `/**` alone is the whole tree.
        let top = if text.is_empty() { "/".to_owned() } else { normal_path(&text)? };
        Some(PathPattern { top, below, follows_link })
    }

    /// Replaces each `${input.NAME}` in a string.
    fn text(&mut self, pattern: &str) -> Option<String> {
        let mut out = String::new();
        let mut rest = pattern;
        while let Some(start) = rest.find("${input.") {
            out.push_str(&rest[..start]);
            let after = &rest[start + "${input.".len()..];
            let end = after.find('}')?;
            out.push_str(&scalar_text(self.input(&after[..end])?)?);
            rest = &after[end + 1..];
        }
        out.push_str(rest);
        Some(out)
    }
}

/// Parses a pattern that is exactly `${input.NAME}` or `${input.NAME...}`. Returns the name, and true for the second
/// form.
fn whole_reference(pattern: &str) -> Option<(&str, bool)> {
    let name = pattern.strip_circumfix("${input.", '}')?;
    if name.contains('}') {
        return None;
    }
    Some(match name.strip_suffix("...") {
        Some(name) => (name, true),
        None => (name, false),
    })
}

/// Returns a scalar as a string. A secret isn't a scalar, so it can't be part of a grant.
fn scalar_text(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Number(number) => Some(number.to_string()),
        Value::Bool(flag) => Some(flag.to_string()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    }
}

impl PathPattern {
    pub(super) fn covers(&self, path: &str) -> bool {
        path == self.top || (self.below && at_or_below(path, &self.top))
    }
}

/// Removes empty and `.` components from a path. `None` if the path is relative, or contains `..` or a NUL.
pub fn normal_path(path: &str) -> Option<String> {
    if !path.starts_with('/') || path.contains('\0') {
        return None;
    }
    let mut parts = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => return None,
            part => parts.push(part),
        }
    }
    Some(format!("/{}", parts.join("/")))
}

/// True if a string that begins with a path prefix leaves that path again through `..`.
fn escapes_prefix(prefix: &str, text: &str) -> bool {
    let ups = |parts: &str| parts.split('/').filter(|part| *part == "..").count();
    prefix.rsplit_once('/').is_some_and(|(whole, _)| ups(text) > ups(whole))
}

pub(super) fn argv_matches(tokens: &[ArgPattern], argv: &[String]) -> bool {
    let mut arguments = argv.iter();
    for token in tokens {
        if *token == ArgPattern::Rest {
            return true;
        }
        let Some(argument) = arguments.next() else { return false };
        let matches = match token {
            ArgPattern::Literal(literal) => literal == argument,
            ArgPattern::Prefix(prefix) => argument.starts_with(prefix.as_str()) && !escapes_prefix(prefix, argument),
            ArgPattern::One => !argument.starts_with('-'),
            ArgPattern::Rest => true,
        };
        if !matches {
            return false;
        }
    }
    arguments.next().is_none()
}

pub(super) fn format_argv(argv: &[String]) -> String {
    let text = format!("{argv:?}");
    match text.char_indices().nth(200) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text,
    }
}

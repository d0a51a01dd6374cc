//! The minijinja environment: the filters, tests and functions that expressions can use.

use std::cmp::Ordering;
use std::sync::{Arc, LazyLock};
use std::{fmt, io};

use minijinja::value::{DynObject, Object, ObjectRepr};
use minijinja::{AutoEscape, Environment, Error, ErrorKind, UndefinedBehavior, Value as Jinja};
use sha2::{Digest as _, Sha256};

use super::convert::{Importer, Origin, SkippedOutputs, export};
use super::secret;
use super::syntax::syntax_config;

/// The filters that come from minijinja or from this module, in the order in which they are suggested.
const FILTERS: [&str; 46] = [
    "default",
    "join",
    "length",
    "replace",
    "split",
    "lines",
    "trim",
    "lower",
    "upper",
    "title",
    "capitalize",
    "first",
    "last",
    "min",
    "max",
    "sum",
    "sort",
    "unique",
    "reverse",
    "list",
    "map",
    "select",
    "reject",
    "selectattr",
    "rejectattr",
    "groupby",
    "batch",
    "slice",
    "zip",
    "chain",
    "items",
    "dictsort",
    "attr",
    "int",
    "float",
    "abs",
    "round",
    "bool",
    "string",
    "indent",
    "format",
    "tojson",
    "sha256",
    "semver",
    "d",
    "count",
];

/// The tests that come from minijinja or from this module.
const TESTS: [&str; 33] = [
    "defined",
    "undefined",
    "none",
    "true",
    "false",
    "string",
    "number",
    "integer",
    "int",
    "float",
    "boolean",
    "sequence",
    "iterable",
    "mapping",
    "odd",
    "even",
    "divisibleby",
    "startingwith",
    "endingwith",
    "lower",
    "upper",
    "sameas",
    "eq",
    "equalto",
    "ne",
    "lt",
    "lessthan",
    "le",
    "gt",
    "greaterthan",
    "ge",
    "in",
    "containing",
];

/// The filters from `runbook_filters`, which template files can use too.
const COMMON_FILTERS: [&str; 29] = [
    "to_json",
    "to_nice_json",
    "from_json",
    "to_yaml",
    "to_nice_yaml",
    "from_yaml",
    "dict2items",
    "items2dict",
    "combine",
    "flatten",
    "union",
    "intersect",
    "difference",
    "symmetric_difference",
    "urlencode",
    "ternary",
    "regex_replace",
    "regex_search",
    "regex_findall",
    "regex_escape",
    "quote",
    "b64encode",
    "b64decode",
    "basename",
    "dirname",
    "splitext",
    "comment",
    "mandatory",
    "version_sort",
];

/// The tests from `runbook_filters`.
const COMMON_TESTS: [&str; 7] = ["match", "search", "regex", "version", "subset", "superset", "contains"];

/// The Python methods that values support, such as `x.items()`.
const METHODS: [&str; 29] = [
    "items",
    "keys",
    "values",
    "get",
    "split",
    "splitlines",
    "join",
    "strip",
    "lstrip",
    "rstrip",
    "lower",
    "upper",
    "title",
    "capitalize",
    "replace",
    "startswith",
    "endswith",
    "find",
    "rfind",
    "count",
    "format",
    "isdigit",
    "isalpha",
    "isalnum",
    "isspace",
    "isupper",
    "islower",
    "isascii",
    "isnumeric",
];

/// Returns the names of the filters that an expression may use.
pub fn filter_names() -> &'static [&'static str] {
    static ALL: LazyLock<Vec<&'static str>> = LazyLock::new(|| [FILTERS.as_slice(), &COMMON_FILTERS].concat());
    &ALL
}

/// Returns the names of the tests that an expression may use.
pub fn test_names() -> &'static [&'static str] {
    static ALL: LazyLock<Vec<&'static str>> = LazyLock::new(|| [TESTS.as_slice(), &COMMON_TESTS].concat());
    &ALL
}

/// Returns the names of the functions that an expression may use.
pub fn function_names() -> &'static [&'static str] {
    &["hosts", "range", "dict"]
}

/// Returns the names of the methods that values have.
pub fn method_names() -> &'static [&'static str] {
    &METHODS
}

/// Returns the environment for single expressions.
pub(super) fn environment() -> &'static Environment<'static> {
    static ENVIRONMENT: LazyLock<Environment<'static>> = LazyLock::new(build);
    &ENVIRONMENT
}

/// The maximum size of the output of a template with statements, in bytes.
const MAX_RENDERED: usize = 64 << 20;

/// Collects the output of a template, up to [`MAX_RENDERED`] bytes.
#[derive(Default)]
struct LimitedOutput {
    bytes: Vec<u8>,
    is_too_long: bool,
}

impl io::Write for LimitedOutput {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.is_too_long |= self.bytes.len() + bytes.len() > MAX_RENDERED;
        if self.is_too_long { Err(io::ErrorKind::FileTooLarge.into()) } else { self.bytes.write(bytes) }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Renders a template with statements.
pub(super) fn render_template(text: &str, context: Jinja) -> Result<Jinja, Error> {
    let mut rendered = LimitedOutput::default();
    let result = templates().template_from_str(text)?.render_captured_to(context, &mut rendered).map(drop);
    match result {
        Ok(()) => Ok(Jinja::from(String::from_utf8_lossy(&rendered.bytes).as_ref())),
        Err(_) if rendered.is_too_long => {
            Err(failure(format!("this template can produce at most {} MiB of text", MAX_RENDERED >> 20)))
        }
        Err(error) => Err(runbook_filters::exceeded_limit(&error).map_or(error, failure)),
    }
}

/// Returns the environment for templates with statements.
fn templates() -> &'static Environment<'static> {
    static ENVIRONMENT: LazyLock<Environment<'static>> = LazyLock::new(|| {
        let mut env = build();
        env.set_syntax(syntax_config());
        // The output may be in any format, so nothing is escaped unless the template asks for it.
        env.set_auto_escape_callback(|_| AutoEscape::None);
        env.set_formatter(|out, _, value| {
            if value.is_undefined() {
                return Err(ErrorKind::UndefinedError.into());
            }
            let text = super::eval::in_text(&export(value).map_err(failure)?).map_err(failure)?;
            out.write_str(&text).map_err(failure)
        });
        env
    });
    &ENVIRONMENT
}

fn build() -> Environment<'static> {
    let mut env = Environment::new();
    env.set_undefined_behavior(UndefinedBehavior::Strict);
    // These builtins would expose the whole scope, or hide the type of their argument.
    for name in ["debug", "namespace"] {
        env.remove_global(name);
    }
    for name in ["pprint", "safe", "escape", "e"] {
        env.remove_filter(name);
    }

    runbook_filters::register::<Expressions>(&mut env);
    env.add_filter("sha256", sha256);
    env.add_filter("semver", semver_filter);
    env.add_filter("default", default);
    env.add_filter("d", default);
    env.add_test("containing", |haystack: String, needle: String| haystack.contains(&needle));
    env
}

fn failure(message: impl fmt::Display) -> Error {
    Error::new(ErrorKind::InvalidOperation, message.to_string())
}

fn refuse_secret(text: &str, filter: &str) -> Result<(), Error> {
    if secret::has_marker(text) {
        return Err(failure(format!("`{filter}` cannot be used on a secret")));
    }
    Ok(())
}

/// Replaces minijinja's `default` filter, so that the outputs of a skipped step count as undefined too.
fn default(value: &Jinja, other: Option<Jinja>, lax: Option<bool>) -> Jinja {
    let missing = value.is_undefined()
        || value.downcast_object_ref::<SkippedOutputs>().is_some()
        || (lax.unwrap_or_default() && !value.is_true());
    if missing { other.unwrap_or_else(|| Jinja::from("")) } else { value.clone() }
}

/// Tells `runbook_filters` how expressions represent data and secrets.
struct Expressions;

impl runbook_filters::Values for Expressions {
    fn holds_secret(text: &str) -> bool {
        secret::has_marker(text)
    }

    fn to_data(value: &Jinja) -> Result<serde_json::Value, Error> {
        export(value).map_err(failure)
    }

    fn from_data(data: &serde_json::Value) -> Result<Jinja, Error> {
        Importer::default().value(data, Origin::Untrusted).map_err(failure)
    }
}

fn sha256(value: &Jinja) -> Result<String, Error> {
    let text = value.as_str().ok_or_else(|| failure("`sha256` needs a string; use `to_json` before it"))?;
    refuse_secret(text, "sha256")?;
    Ok(hex::encode(Sha256::digest(text.as_bytes())))
}

/// Implements `x | semver`, which returns a comparable version, and `x | semver(">=1.30, <1.32")`, which returns true
/// if the version matches.
fn semver_filter(text: &str, requirement: Option<&str>) -> Result<Jinja, Error> {
    refuse_secret(text, "semver")?;
    let version = parse_version(text).ok_or_else(|| failure(format!("\"{}\" is not a version", text.trim())))?;
    match requirement {
        None => Ok(Jinja::from_object(Version(version))),
        Some(requirement) => {
            let parsed = semver::VersionReq::parse(requirement)
                .map_err(|e| failure(format!("\"{requirement}\" is not a requirement on a version: {e}")))?;
            Ok(Jinja::from(parsed.matches(&version)))
        }
    }
}

/// Parses a version that may have a leading `v` or lack parts, such as "v1.30", "1.30.2-rc.1" or "1.28.15+k3s1".
fn parse_version(text: &str) -> Option<semver::Version> {
    let text = text.trim();
    let text = text.trim_prefix('v');
    let tail = text.find(['-', '+']).unwrap_or(text.len());
    let (numbers, rest) = text.split_at(tail);
    let missing = 3usize.checked_sub(numbers.split('.').count())?;
    semver::Version::parse(&format!("{numbers}{}{rest}", ".0".repeat(missing))).ok()
}

/// A version in an expression.
#[derive(Debug)]
struct Version(semver::Version);

impl Object for Version {
    fn repr(self: &Arc<Self>) -> ObjectRepr {
        ObjectRepr::Plain
    }

    fn get_value(self: &Arc<Self>, key: &Jinja) -> Option<Jinja> {
        match key.as_str()? {
            "major" => Some(Jinja::from(self.0.major)),
            "minor" => Some(Jinja::from(self.0.minor)),
            "patch" => Some(Jinja::from(self.0.patch)),
            "pre" => Some(Jinja::from(self.0.pre.as_str())),
            "build" => Some(Jinja::from(self.0.build.as_str())),
            _ => None,
        }
    }

    fn custom_cmp(self: &Arc<Self>, other: &DynObject) -> Option<Ordering> {
        other.downcast_ref::<Self>().map(|other| self.0.cmp_precedence(&other.0))
    }

    fn render(self: &Arc<Self>, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

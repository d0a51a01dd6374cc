//! The Jinja filters and tests that runbook adds to minijinja's own. Runbook expressions and template files share them.
//!
//! To add one, write a function in the module for its topic and list it in [`register`]. Filters refuse secrets, so
//! that nothing derived from a secret can reach the output.

mod arguments;
mod collections;
mod formats;
mod limits;
mod patterns;
mod strings;
mod versions;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use minijinja::value::ValueKind;
use minijinja::{Environment, Error, Value};

use arguments::{failure, list, plain, text};
use collections::{combine, dict2items, flatten, items2dict, unique};
use formats::{from_json, from_yaml, json, to_json, to_yaml};
pub use limits::exceeded_limit;
use limits::{MAX_OPERATIONS, range};
use patterns::{escape, matches_regex, regex, regex_findall, regex_replace, regex_search};
use strings::{b64decode, comment, quote, split_path, splitext};
use versions::{version, version_sort};

/// Tells the filters how their caller represents secrets and converts values.
pub trait Values: 'static {
    /// True if the string contains a secret.
    fn holds_secret(text: &str) -> bool;

    /// Converts a template value to JSON.
    ///
    /// # Errors
    ///
    /// The value has no JSON form.
    fn to_data(value: &Value) -> Result<serde_json::Value, Error>;

    /// Converts untrusted JSON to a template value. Anything in it that looks like a secret stays plain data.
    ///
    /// # Errors
    ///
    /// The data can't be represented.
    fn from_data(data: &serde_json::Value) -> Result<Value, Error>;
}

/// Adds all filters and tests to an environment, and sets its limits.
pub fn register<V: Values>(env: &mut Environment<'_>) {
    env.set_fuel(Some(MAX_OPERATIONS));
    env.add_function("range", range);
    env.set_unknown_method_callback(minijinja_contrib::pycompat::unknown_method_callback);

    env.add_filter("to_json", to_json::<V>);
    env.add_filter("tojson", to_json::<V>);
    env.add_filter("to_nice_json", |value: &Value| json::<V>(value, true));
    env.add_filter("from_json", from_json::<V>);
    env.add_filter("to_yaml", to_yaml::<V>);
    env.add_filter("to_nice_yaml", to_yaml::<V>);
    env.add_filter("from_yaml", from_yaml::<V>);

    env.add_filter("dict2items", dict2items);
    env.add_filter("items2dict", items2dict);
    env.add_filter("combine", combine);
    env.add_filter("flatten", flatten);
    env.add_filter("union", |one: &Value, other: &Value| unique(list(one)?.into_iter().chain(list(other)?)));
    env.add_filter("intersect", |one: &Value, other: &Value| {
        let other = list(other)?;
        unique(list(one)?.into_iter().filter(|value| other.contains(value)))
    });

    env.add_filter("difference", |one: &Value, other: &Value| {
        let other = list(other)?;
        unique(list(one)?.into_iter().filter(|value| !other.contains(value)))
    });

    env.add_filter("symmetric_difference", |one: &Value, other: &Value| {
        let (one, other) = (list(one)?, list(other)?);
        let only = |these: &[Value], those: &[Value]| -> Vec<Value> {
            these.iter().filter(|value| !those.contains(value)).cloned().collect()
        };
        unique(only(&one, &other).into_iter().chain(only(&other, &one)))
    });

    env.add_filter("ternary", |value: &Value, yes: Value, no: Value| if value.is_true() { yes } else { no });

    env.add_filter("regex_replace", regex_replace::<V>);
    env.add_filter("regex_search", regex_search::<V>);
    env.add_filter("regex_findall", regex_findall::<V>);
    env.add_filter("regex_escape", |value: &Value| Ok::<_, Error>(escape(text::<V>(value, "regex_escape")?)));

    env.add_filter("quote", |value: &Value| Ok::<_, Error>(quote(&plain::<V>(value, "quote")?)));
    env.add_filter("b64encode", |value: &Value| Ok::<_, Error>(STANDARD.encode(text::<V>(value, "b64encode")?)));
    env.add_filter("b64decode", b64decode::<V>);
    env.add_filter("urlencode", |value: &Value| {
        if value.kind() == ValueKind::String {
            text::<V>(value, "urlencode")?;
        }
        minijinja::filters::urlencode(value)
    });

    env.add_filter("basename", |value: &Value| Ok::<_, Error>(split_path(text::<V>(value, "basename")?).1.to_owned()));
    env.add_filter("dirname", |value: &Value| Ok::<_, Error>(split_path(text::<V>(value, "dirname")?).0.to_owned()));
    env.add_filter("splitext", splitext::<V>);
    env.add_filter("comment", comment::<V>);
    env.add_filter("mandatory", mandatory);
    env.add_filter("version_sort", version_sort::<V>);

    env.add_test("match", |value: &Value, pattern: &str| {
        let text = text::<V>(value, "match")?;
        Ok::<_, Error>(regex(pattern, false)?.find(text).is_some_and(|found| found.start() == 0))
    });

    env.add_test("search", matches_regex::<V>);
    env.add_test("regex", matches_regex::<V>);
    env.add_test("version", version::<V>);
    env.add_test("subset", |value: &Value, of: &Value| {
        let of = list(of)?;
        Ok::<_, Error>(list(value)?.iter().all(|value| of.contains(value)))
    });

    env.add_test("superset", |value: &Value, of: &Value| {
        let all = list(value)?;
        Ok::<_, Error>(list(of)?.iter().all(|value| all.contains(value)))
    });

    env.add_test("contains", |value: &Value, what: &Value| match value.as_str() {
        Some(text) => Ok::<_, Error>(what.as_str().is_some_and(|what| text.contains(what))),
        None => Ok(list(value)?.contains(what)),
    });
}

fn mandatory(value: &Value, why: Option<&str>) -> Result<Value, Error> {
    if value.is_undefined() {
        return Err(failure(why.unwrap_or("a value that must be there is not defined")));
    }
    Ok(value.clone())
}

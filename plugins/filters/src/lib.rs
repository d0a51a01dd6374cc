//! The Jinja filters and tests that runbook adds to minijinja's own. Runbook expressions and template files share them.
//!
//! To add one, write a function in the module for its topic and list it in [`register`]. Filters refuse secrets, so
//! that nothing derived from a secret can reach the output.

use std::cmp::Ordering;
use std::fmt::Write as _;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use minijinja::value::{Kwargs, Rest, ValueKind};
use minijinja::{Environment, Error, ErrorKind, State, Value};

#[cfg(feature = "unicode")]
use regex::Regex;
#[cfg(not(feature = "unicode"))]
use regex_lite::Regex;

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

/// The maximum number of operations in one template, such as reading a name, calling a filter or writing a piece of
/// text.
const MAX_OPERATIONS: u64 = 10_000_000;

/// The maximum count of numbers that all calls of `range` in one template can produce. This needs its own limit,
/// because a filter goes through all of them in one operation.
const MAX_RANGE_ITEMS: usize = 2_000_000;

/// Names the limit, if the error is that a template took too many operations.
pub fn exceeded_limit(error: &Error) -> Option<String> {
    (error.kind() == ErrorKind::OutOfFuel).then(|| {
        format!(
            "the loops of this template run too long: it can take at most {} million operations",
            MAX_OPERATIONS / 1_000_000
        )
    })
}

/// Implements minijinja's `range`, limited by [`MAX_RANGE_ITEMS`].
fn range(state: &mut State<'_, '_>, lower: isize, upper: Option<isize>, step: Option<isize>) -> Result<Value, Error> {
    struct Produced(usize);
    let numbers = minijinja::functions::range(lower, upper, step)?;
    let Produced(produced) = state.get_or_insert_extension(Produced(0));
    *produced += numbers.len().unwrap_or_default();
    if *produced > MAX_RANGE_ITEMS {
        let most = MAX_RANGE_ITEMS / 1_000_000;
        let message =
            format!("the loops of this template run too long: `range` can produce at most {most} million numbers");
        return Err(Error::new(ErrorKind::InvalidOperation, message));
    }
    Ok(numbers)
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
    env.add_filter("basename", |value: &Value| Ok::<_, Error>(cut_path(text::<V>(value, "basename")?).1.to_owned()));
    env.add_filter("dirname", |value: &Value| Ok::<_, Error>(cut_path(text::<V>(value, "dirname")?).0.to_owned()));
    env.add_filter("splitext", splitext::<V>);
    env.add_filter("comment", comment::<V>);
    env.add_filter("mandatory", mandatory);
    env.add_filter("version_sort", version_sort::<V>);
    env.add_test("match", |value: &Value, pattern: &str| {
        let text = text::<V>(value, "match")?;
        Ok::<_, Error>(regex(pattern, false)?.find(text).is_some_and(|found| found.start() == 0))
    });
    env.add_test("search", searched::<V>);
    env.add_test("regex", searched::<V>);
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

fn failure(message: impl Into<String>) -> Error {
    Error::new(ErrorKind::InvalidOperation, message.into())
}

fn no_secret<V: Values>(text: &str, filter: &str) -> Result<(), Error> {
    if V::holds_secret(text) {
        return Err(failure(format!("`{filter}` cannot be used on a secret")));
    }
    Ok(())
}

/// Returns the value as a string. Fails for other types and for secrets.
fn text<'v, V: Values>(value: &'v Value, filter: &str) -> Result<&'v str, Error> {
    let text = value.as_str().ok_or_else(|| failure(format!("`{filter}` needs a text, not {}", value.kind())))?;
    no_secret::<V>(text, filter)?;
    Ok(text)
}

/// Returns a string, number or boolean as a string. Fails for other types and for secrets.
fn plain<V: Values>(value: &Value, filter: &str) -> Result<String, Error> {
    match value.kind() {
        ValueKind::Number | ValueKind::Bool => Ok(value.to_string()),
        _ => text::<V>(value, filter).map(str::to_owned),
    }
}

fn list(value: &Value) -> Result<Vec<Value>, Error> {
    match value.kind() {
        ValueKind::Seq | ValueKind::Iterable => Ok(value.try_iter()?.collect()),
        kind => Err(failure(format!("a list is needed here, not {kind}"))),
    }
}

fn unique(values: impl Iterator<Item = Value>) -> Result<Value, Error> {
    let mut all: Vec<Value> = Vec::new();
    for value in values {
        if !all.contains(&value) {
            all.push(value);
        }
    }
    Ok(Value::from(all))
}

fn to_json<V: Values>(value: &Value, indent: Option<Value>) -> Result<String, Error> {
    json::<V>(value, indent.is_some_and(|indent| indent.is_true()))
}

fn json<V: Values>(value: &Value, is_nice: bool) -> Result<String, Error> {
    let data = V::to_data(value)?;
    let text = if is_nice { serde_json::to_string_pretty(&data) } else { serde_json::to_string(&data) };
    let text = text.map_err(|error| failure(error.to_string()))?;
    no_secret::<V>(&text, "to_json")?;
    Ok(text)
}

fn from_json<V: Values>(value: &Value) -> Result<Value, Error> {
    let data = serde_json::from_str(text::<V>(value, "from_json")?);
    V::from_data(&data.map_err(|error| failure(format!("this is not JSON: {error}")))?)
}

/// Writes a value as YAML. Ansible's options such as `indent` are ignored, since they don't change the meaning.
fn to_yaml<V: Values>(value: &Value, _options: Kwargs) -> Result<String, Error> {
    let text = serde_yaml_ng::to_string(&V::to_data(value)?).map_err(|error| failure(error.to_string()))?;
    no_secret::<V>(&text, "to_yaml")?;
    Ok(text)
}

fn from_yaml<V: Values>(value: &Value) -> Result<Value, Error> {
    let data = serde_yaml_ng::from_str(text::<V>(value, "from_yaml")?);
    V::from_data(&data.map_err(|error| failure(format!("this is not YAML: {error}")))?)
}

/// Returns the field names that `dict2items` and `items2dict` use for key and value.
fn key_and_value(options: &Kwargs) -> Result<(String, String), Error> {
    let name = |option: &str, usual: &str| -> Result<String, Error> {
        Ok(options.get::<Option<String>>(option)?.unwrap_or_else(|| usual.to_owned()))
    };
    let names = (name("key_name", "key")?, name("value_name", "value")?);
    options.assert_all_used()?;
    Ok(names)
}

fn dict2items(value: &Value, options: Kwargs) -> Result<Value, Error> {
    let (key_name, value_name) = key_and_value(&options)?;
    if value.kind() != ValueKind::Map {
        return Err(failure(format!("`dict2items` needs a table, not {}", value.kind())));
    }
    let item = |key: Value| {
        let inner = value.get_item(&key)?;
        Ok(Value::from_pairs([(key_name.clone(), key), (value_name.clone(), inner)]))
    };
    value.try_iter()?.map(item).collect::<Result<Vec<_>, Error>>().map(Value::from)
}

fn items2dict(value: &Value, options: Kwargs) -> Result<Value, Error> {
    let (key_name, value_name) = key_and_value(&options)?;
    let pair = |item: Value| Ok((item.get_attr(&key_name)?, item.get_attr(&value_name)?));
    list(value)?.into_iter().map(pair).collect::<Result<Vec<_>, Error>>().map(Value::from_pairs)
}

fn combine(value: &Value, others: Rest<Value>, options: Kwargs) -> Result<Value, Error> {
    let is_deep = options.get::<Option<bool>>("recursive")?.unwrap_or_default();
    options.assert_all_used()?;
    others.iter().try_fold(value.clone(), |all, other| merged(&all, other, is_deep))
}

fn merged(one: &Value, other: &Value, is_deep: bool) -> Result<Value, Error> {
    if one.kind() != ValueKind::Map || other.kind() != ValueKind::Map {
        return Err(failure("`combine` needs tables"));
    }
    let mut pairs: Vec<(Value, Value)> = Vec::new();
    for key in one.try_iter()? {
        let inner = one.get_item(&key)?;
        pairs.push((key, inner));
    }
    for key in other.try_iter()? {
        let new = other.get_item(&key)?;
        match pairs.iter_mut().find(|(known, _)| *known == key) {
            Some((_, old)) if is_deep && old.kind() == ValueKind::Map && new.kind() == ValueKind::Map => {
                *old = merged(old, &new, true)?;
            }
            Some((_, old)) => *old = new,
            None => pairs.push((key, new)),
        }
    }
    Ok(Value::from_pairs(pairs))
}

fn flatten(value: &Value) -> Result<Value, Error> {
    fn put(value: Value, all: &mut Vec<Value>) -> Result<(), Error> {
        match value.kind() {
            ValueKind::Seq | ValueKind::Iterable => value.try_iter()?.try_for_each(|inner| put(inner, all)),
            _ => {
                all.push(value);
                Ok(())
            }
        }
    }
    let mut all = Vec::new();
    list(value)?.into_iter().try_for_each(|inner| put(inner, &mut all))?;
    Ok(Value::from(all))
}

fn mandatory(value: &Value, why: Option<&str>) -> Result<Value, Error> {
    if value.is_undefined() {
        return Err(failure(why.unwrap_or("a value that must be there is not defined")));
    }
    Ok(value.clone())
}

fn regex(pattern: &str, ignores_case: bool) -> Result<Regex, Error> {
    let pattern = if ignores_case { format!("(?i){pattern}") } else { pattern.to_owned() };
    Regex::new(&pattern).map_err(|error| failure(format!("{pattern:?} is not a regular expression: {error}")))
}

fn searched<V: Values>(value: &Value, pattern: &str) -> Result<bool, Error> {
    Ok(regex(pattern, false)?.is_match(text::<V>(value, "search")?))
}

/// Converts a replacement in Python's syntax (`\1`, `\g<name>`) to that of the regex crate.
fn replacement(text: &str) -> String {
    let mut out = String::new();
    let mut rest = text;
    while let Some(c) = rest.chars().next() {
        rest = &rest[c.len_utf8()..];
        if c == '$' {
            out.push_str("$$");
        } else if c == '\\' && rest.starts_with(|next: char| next.is_ascii_digit()) {
            let digits = rest.bytes().take(2).take_while(u8::is_ascii_digit).count();
            let _ = write!(out, "${{{}}}", &rest[..digits]);
            rest = &rest[digits..];
        } else if let Some((name, after)) =
            rest.strip_prefix("g<").filter(|_| c == '\\').and_then(|r| r.split_once('>'))
        {
            let _ = write!(out, "${{{name}}}");
            rest = after;
        } else if c == '\\' && rest.starts_with('\\') {
            out.push('\\');
            rest = &rest[1..];
        } else {
            out.push(c);
        }
    }
    out
}

fn regex_replace<V: Values>(
    value: &Value,
    pattern: &str,
    with: Option<&str>,
    options: Kwargs,
) -> Result<String, Error> {
    let ignores_case = options.get::<Option<bool>>("ignorecase")?.unwrap_or_default();
    options.assert_all_used()?;
    let with = replacement(with.unwrap_or_default());
    Ok(regex(pattern, ignores_case)?.replace_all(&plain::<V>(value, "regex_replace")?, with.as_str()).into_owned())
}

/// Returns the first match. With arguments such as `'\\1'`, returns a list of those groups instead.
fn regex_search<V: Values>(
    value: &Value,
    pattern: &str,
    groups: Rest<String>,
    options: Kwargs,
) -> Result<Value, Error> {
    let ignores_case = options.get::<Option<bool>>("ignorecase")?.unwrap_or_default();
    options.assert_all_used()?;
    let text = text::<V>(value, "regex_search")?;
    let Some(found) = regex(pattern, ignores_case)?.captures(text) else { return Ok(Value::from(())) };
    let group = |number: usize| found.get(number).map_or("", |group| group.as_str()).to_owned();
    if groups.is_empty() {
        return Ok(Value::from(group(0)));
    }
    let named = |name: &String| match name.trim_start_matches('\\').parse::<usize>() {
        Ok(number) => Ok(group(number)),
        Err(_) => Err(failure(format!("{name:?} names no group: write '\\\\1' for the first"))),
    };
    groups.iter().map(named).collect::<Result<Vec<_>, Error>>().map(Value::from)
}

/// Returns all matches. If the pattern has groups, returns the groups of each match instead.
fn regex_findall<V: Values>(value: &Value, pattern: &str) -> Result<Value, Error> {
    let text = text::<V>(value, "regex_findall")?;
    let regex = regex(pattern, false)?;
    let found = regex.captures_iter(text).map(|found| {
        let group = |number: usize| Value::from(found.get(number).map_or("", |group| group.as_str()));
        match found.len() {
            1 => group(0),
            2 => group(1),
            many => Value::from((1..many).map(group).collect::<Vec<_>>()),
        }
    });
    Ok(Value::from(found.collect::<Vec<_>>()))
}

fn escape(text: &str) -> String {
    let mut out = String::new();
    for c in text.chars() {
        if r"\.+*?()|[]{}^$#&-~".contains(c) {
            out.push('\\');
        }
        out.push(c);
    }
    out
}

/// Quotes a string as one word for a POSIX shell.
fn quote(text: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "@%+=:,./-_".contains(c);
    if !text.is_empty() && text.chars().all(is_plain) {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}

fn b64decode<V: Values>(value: &Value) -> Result<String, Error> {
    let packed: String = text::<V>(value, "b64decode")?.split_whitespace().collect();
    let bytes = STANDARD.decode(packed).map_err(|error| failure(format!("this is not a text in Base64: {error}")))?;
    let text = String::from_utf8(bytes).map_err(|_| failure("what this Base64 holds is not text"))?;
    no_secret::<V>(&text, "b64decode")?;
    Ok(text)
}

/// Splits a path into its directory and file name.
fn cut_path(path: &str) -> (&str, &str) {
    match path.rsplit_once('/') {
        Some(("", name)) => ("/", name),
        Some(cut) => cut,
        None => ("", path),
    }
}

fn splitext<V: Values>(value: &Value) -> Result<Value, Error> {
    let path = text::<V>(value, "splitext")?;
    let name = cut_path(path).1;
    let dot = name.trim_start_matches('.').rfind('.').map(|at| path.len() - name.trim_start_matches('.').len() + at);
    let (stem, end) = path.split_at(dot.unwrap_or(path.len()));
    Ok(Value::from(vec![stem.to_owned(), end.to_owned()]))
}

fn comment<V: Values>(value: &Value, style: Option<&str>) -> Result<String, Error> {
    let begins = match style.unwrap_or("plain") {
        "plain" => "#",
        "erlang" => "%",
        "c" => "//",
        other => return Err(failure(format!("`comment` knows no style {other:?}: plain, c or erlang"))),
    };
    let line = |line: &str| if line.is_empty() { begins.to_owned() } else { format!("{begins} {line}") };
    Ok(text::<V>(value, "comment")?.lines().map(line).collect::<Vec<_>>().join("\n"))
}

/// Compares two versions. Runs of digits compare as numbers, everything else as text.
fn compare(one: &str, other: &str) -> Ordering {
    let parts = |text: &str| {
        let mut parts: Vec<(u64, String)> = Vec::new();
        let mut rest = text.trim().trim_start_matches('v');
        while let Some(first) = rest.chars().next() {
            let end = rest.find(|c: char| c.is_ascii_digit() != first.is_ascii_digit()).unwrap_or(rest.len());
            let part = &rest[..end];
            match part.parse() {
                Ok(number) => parts.push((number, String::new())),
                Err(_) => parts.extend(
                    Some(part.trim_matches(['.', '-', '_', '+', ' ']))
                        .filter(|p| !p.is_empty())
                        .map(|p| (0, p.to_owned())),
                ),
            }
            rest = &rest[end..];
        }
        // 1.30 and 1.30.0 are the same.
        while parts.last().is_some_and(|(number, text)| *number == 0 && text.is_empty()) {
            parts.pop();
        }
        parts
    };
    parts(one).cmp(&parts(other))
}

/// Sorts like `sort`, but with 9 before 12, for versions and names that contain numbers.
fn version_sort<V: Values>(value: &Value, options: Kwargs) -> Result<Value, Error> {
    let attribute = options.get::<Option<String>>("attribute")?;
    let is_reverse = options.get::<Option<bool>>("reverse")?.unwrap_or_default();
    options.assert_all_used()?;
    let keyed = list(value)?.into_iter().map(|item| {
        let path = attribute.iter().flat_map(|path| path.split('.'));
        let key = path.filter(|part| !part.is_empty()).try_fold(item.clone(), |value, part| value.get_attr(part))?;
        Ok((plain::<V>(&key, "version_sort")?, item))
    });
    let mut keyed = keyed.collect::<Result<Vec<_>, Error>>()?;
    keyed.sort_by(|(one, _), (other, _)| compare(one, other));
    let sorted = keyed.into_iter().map(|(_, item)| item);
    Ok(Value::from(if is_reverse { sorted.rev().collect::<Vec<_>>() } else { sorted.collect() }))
}

/// Implements the test `x is version("1.30", ">=")`.
fn version<V: Values>(value: &Value, other: &Value, operator: Option<&str>) -> Result<bool, Error> {
    let order = compare(&plain::<V>(value, "version")?, &plain::<V>(other, "version")?);
    Ok(match operator.unwrap_or("==") {
        "==" | "=" | "eq" => order.is_eq(),
        "!=" | "<>" | "ne" => order.is_ne(),
        "<" | "lt" => order.is_lt(),
        "<=" | "le" => order.is_le(),
        ">" | "gt" => order.is_gt(),
        ">=" | "ge" => order.is_ge(),
        other => return Err(failure(format!("`version` knows no operator {other:?}"))),
    })
}

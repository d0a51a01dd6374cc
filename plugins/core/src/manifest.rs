//! Parses Kubernetes manifests as kubectl does, with the YAML 1.1 of its Go library: `0755` is 493, `yes` is true, and
//! `<<` merges.
//!
//! It reads the parser's events, because only they say whether a scalar was quoted. `runbook_yaml::from_str` reads YAML
//! 1.2, and returns the same string for `yes` and `"yes"`.

use std::collections::{HashMap, HashSet};

use runbook_sdk::placeholder::Placeholders;
use runbook_sdk::prelude::*;
use runbook_yaml::{Event, EventKind, Events};
use serde_json::{Map, Number};

/// Tables and lists in one another. Objects of Kubernetes have some ten.
const DEEPEST: usize = 100;
/// Values of all documents, with those that aliases repeat.
const MOST: usize = 1_000_000;
/// Tags of YAML's own.
const TAG: &str = "tag:yaml.org,2002:";

/// The objects of a text with one or several YAML documents, or JSON; `name` is what errors call it. Secrets become references.
pub(crate) fn documents(name: &str, text: &Text) -> Result<Vec<Value>> {
    let mut placeholders = Placeholders::default();
    let text = placeholders.put(text)?;
    let text = text.trim_prefix('\u{feff}');
    // JSON has escapes that YAML 1.1 has not.
    let json =
        text.trim_start().starts_with('{').then(|| serde_json::Deserializer::from_str(text).into_iter().collect());
    let documents = match json {
        Some(Ok(documents)) => documents,
        Some(Err(_)) | None => yaml(name, text)?,
    };
    let mut objects = Vec::new();
    for mut document in documents {
        put_back(&mut document, &placeholders)?;
        objects.extend(flatten(document));
    }
    Ok(objects)
}

/// Secrets become references again, which the host fills in.
fn put_back(value: &mut Value, placeholders: &Placeholders) -> Result<()> {
    match value {
        Value::String(string) => *value = serde_json::to_value(placeholders.back(string)?)?,
        Value::Array(items) => items.iter_mut().try_for_each(|item| put_back(item, placeholders))?,
        Value::Object(map) => map.values_mut().try_for_each(|item| put_back(item, placeholders))?,
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
    Ok(())
}

/// Lists become their items; documents with nothing but comments go.
pub(crate) fn flatten(value: Value) -> Vec<Value> {
    match value {
        Value::Null => Vec::new(),
        Value::Array(items) => items.into_iter().flat_map(flatten).collect(),
        Value::Object(mut object) if object.get("kind").is_some_and(|kind| kind == "List") => {
            object.remove("items").map(flatten).unwrap_or_default()
        }
        other => vec![other],
    }
}

fn yaml(name: &str, text: &str) -> Result<Vec<Value>> {
    // kubectl adds a missing last line break, so a final `|` block always has one.
    let text = format!("{}\n", text.trim_suffix('\n'));
    let mut reader = Reader { events: Events::new(&text), anchors: HashMap::new(), open: HashSet::new(), count: 0 };
    let mut documents = Vec::new();
    while let Some(start) = reader.events.next() {
        reader.anchors.clear();
        let value = start.map_err(|error| Error::invalid(error.to_string())).and_then(|_| reader.value(0));
        documents.push(value.map_err(|error| error.context(format!("{name}, document {}", documents.len() + 1)))?);
    }
    Ok(documents)
}

struct Reader<'text> {
    events: Events<'text>,
    anchors: HashMap<String, Value>,
    /// Anchors of values that have not ended.
    open: HashSet<String>,
    count: usize,
}

impl Reader<'_> {
    fn next(&mut self) -> Result<Event> {
        self.events.next().context("the text ends too early")?.map_err(|error| Error::invalid(error.to_string()))
    }

    /// The next value; it must be there.
    fn value(&mut self, depth: usize) -> Result<Value> {
        let event = self.next()?;
        self.value_of(event, depth)
    }

    fn value_of(&mut self, event: Event, depth: usize) -> Result<Value> {
        let line = event.line;
        if depth >= DEEPEST {
            invalid!("line {line}: tables and lists in one another, deeper than {DEEPEST}");
        }
        self.counts(1, line)?;
        let Event { kind, anchor, tag, .. } = event;
        let value = match kind {
            EventKind::Alias(anchor) => {
                if self.open.contains(&anchor) {
                    invalid!("line {line}: the value of &{anchor} holds itself");
                }
                let Some(value) = self.anchors.get(&anchor) else {
                    invalid!("line {line}: *{anchor} stands for nothing: there is no &{anchor} before it");
                };
                let value = value.clone();
                self.counts(size(&value), line)?;
                return Ok(value);
            }
            EventKind::Scalar { text, is_plain } => {
                scalar(tag.as_deref(), text, is_plain).map_err(|why| Error::invalid(format!("line {line}: {why}")))?
            }
            EventKind::List => {
                self.open.extend(anchor.clone());
                let mut items = Vec::new();
                loop {
                    let event = self.next()?;
                    if event.kind == EventKind::End {
                        break;
                    }
                    items.push(self.value_of(event, depth + 1)?);
                }
                Value::Array(items)
            }
            EventKind::Table => {
                self.open.extend(anchor.clone());
                Value::Object(self.table(depth)?)
            }
            other => invalid!("line {line}: {other:?} is no value"),
        };
        if let Some(anchor) = anchor {
            self.open.remove(&anchor);
            self.anchors.insert(anchor, value.clone());
        }
        Ok(value)
    }

    fn counts(&mut self, more: usize, line: u64) -> Result<()> {
        self.count += more;
        if self.count > MOST {
            invalid!("line {line}: more than {MOST} values, with those that aliases repeat");
        }
        Ok(())
    }

    fn table(&mut self, depth: usize) -> Result<Map<String, Value>> {
        let mut table = Map::new();
        let mut own = HashSet::new();
        loop {
            let event = self.next()?;
            let line = event.line;
            if event.kind == EventKind::End {
                return Ok(table);
            }
            let is_untagged = event.tag.as_deref().is_none_or(|tag| tag == "!");
            if is_untagged && matches!(&event.kind, EventKind::Scalar { text, is_plain: true } if text == "<<") {
                let merged = self.value(depth + 1)?;
                merge(&mut table, merged).map_err(|why| Error::invalid(format!("line {line}: {why}")))?;
                continue;
            }
            let key =
                key(self.value_of(event, depth + 1)?).map_err(|why| Error::invalid(format!("line {line}: {why}")))?;
            let value = self.value(depth + 1)?;
            if !own.insert(key.clone()) {
                invalid!("line {line}: the key {key:?} stands there twice");
            }
            table.insert(key, value);
        }
    }
}

fn size(value: &Value) -> usize {
    match value {
        Value::Array(items) => 1 + items.iter().map(size).sum::<usize>(),
        Value::Object(map) => 1 + map.values().map(size).sum::<usize>(),
        _ => 1,
    }
}

/// `<<` sets what the table has so far, too; of several tables the first counts.
fn merge(table: &mut Map<String, Value>, merged: Value) -> Result<(), &'static str> {
    const WRONG: &str = "`<<` takes a table, or a list of tables";
    match merged {
        Value::Object(merged) => table.extend(merged),
        Value::Array(items) => {
            for item in items.into_iter().rev() {
                let Value::Object(merged) = item else { return Err(WRONG) };
                table.extend(merged);
            }
        }
        _ => return Err(WRONG),
    }
    Ok(())
}

/// Keys of JSON are texts.
fn key(value: Value) -> Result<String, String> {
    match value {
        Value::String(text) => Ok(text),
        Value::Bool(yes) => Ok(yes.to_string()),
        Value::Number(number) => match number.as_i64() {
            Some(whole) if !number.is_f64() => Ok(whole.to_string()),
            _ => Ok(float_key(number.as_f64().unwrap_or_default())),
        },
        other => Err(format!("{other} is no key")),
    }
}

/// As Go writes the shortest form of 32 bits, since that is what kubectl makes of it.
fn float_key(number: f64) -> String {
    #[expect(clippy::cast_possible_truncation, reason = "as kubectl has it")]
    let short = number as f32;
    let text = format!("{short:e}");
    match text.split_once('e').and_then(|(digits, power)| Some((digits, power.parse::<i32>().ok()?))) {
        Some((digits, power)) if !(-4..6).contains(&power) => {
            format!("{digits}e{}{:02}", if power < 0 { '-' } else { '+' }, power.abs())
        }
        _ => short.to_string(),
    }
}

/// What a scalar means.
fn scalar(tag: Option<&str>, text: String, is_plain: bool) -> Result<Value, String> {
    let wanted = tag.map(|tag| tag.strip_prefix(TAG).unwrap_or("str"));
    let value = match wanted {
        None if is_plain => plain(&text),
        Some("int" | "float" | "bool" | "null") => plain(&text),
        Some("binary") => return Err("!!binary is not read: write the text itself".to_owned()),
        None | Some(_) => return Ok(Value::String(text)),
    };
    let fits = match (wanted, &value) {
        (None, _)
        | (Some("null"), Value::Null)
        | (Some("bool"), Value::Bool(_))
        | (Some("float"), Value::Number(_)) => true,
        (Some("int"), Value::Number(number)) => !number.is_f64(),
        _ => false,
    };
    match (fits, wanted) {
        (false, Some(wanted)) => Err(format!("{text:?} is no !!{wanted}")),
        // JSON has neither infinity nor "not a number".
        _ if matches!(text.trim_start_matches(['+', '-']), ".inf" | ".Inf" | ".INF" | ".nan" | ".NaN" | ".NAN") => {
            Err(format!("{text} is no number that JSON has"))
        }
        _ => Ok(value),
    }
}

/// A text without quotes.
fn plain(text: &str) -> Value {
    match text {
        "" | "~" | "null" | "Null" | "NULL" => return Value::Null,
        "y" | "Y" | "yes" | "Yes" | "YES" | "true" | "True" | "TRUE" | "on" | "On" | "ON" => return true.into(),
        "n" | "N" | "no" | "No" | "NO" | "false" | "False" | "FALSE" | "off" | "Off" | "OFF" => return false.into(),
        _ => {}
    }
    let number = match text.as_bytes()[0] {
        b'0'..=b'9' | b'+' | b'-' => {
            let text = text.replace('_', "");
            whole(&text).or_else(|| float(&text))
        }
        b'.' => float(text),
        _ => None,
    };
    number.map_or_else(|| text.into(), Value::Number)
}

/// A whole number as Go reads it: `0x1f`, `0b11`, `0o17`, and `017` for the same.
fn whole(text: &str) -> Option<Number> {
    let (sign, digits) = match text.as_bytes().first()? {
        b'-' => ("-", &text[1..]),
        b'+' => ("", &text[1..]),
        _ => ("", text),
    };
    let (radix, digits) = match digits.as_bytes() {
        [b'0', b'x' | b'X', ..] => (16, &digits[2..]),
        [b'0', b'b' | b'B', ..] => (2, &digits[2..]),
        [b'0', b'o' | b'O', ..] => (8, &digits[2..]),
        [b'0', _, ..] => (8, &digits[1..]),
        _ => (10, digits),
    };
    // A second sign would be taken.
    if !digits.starts_with(|c: char| c.is_ascii_hexdigit()) {
        return None;
    }
    let signed = i64::from_str_radix(&format!("{sign}{digits}"), radix).ok().map(Number::from);
    signed.or_else(|| u64::from_str_radix(digits, radix).ok().filter(|_| sign.is_empty()).map(Number::from))
}

fn float(text: &str) -> Option<Number> {
    // Rust reads "inf" and "nan", too.
    let is_one = text.bytes().any(|byte| byte.is_ascii_digit())
        && text.bytes().all(|byte| byte.is_ascii_digit() || b"+-.eE".contains(&byte));
    let number: f64 = text.parse().ok().filter(|number: &f64| is_one && number.is_finite())?;
    // As JSON of Go has it: `1.0` is 1, which also fits where a whole number is wanted.
    let is_whole = number.fract() == 0.0 && number.abs() < 9e15;
    if is_whole { Some((number as i64).into()) } else { Number::from_f64(number) }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    fn yaml_of(text: &str) -> Result<Value> {
        documents("m", &text.into()).map(|mut documents| documents.remove(0))
    }

    #[test]
    fn manifests_of_several_documents_are_read() {
        let text = "# only a comment\n---\nkind: A\ndata: {on: \"yes\", mode: 0644}\n---\nkind: List\nitems:\n- kind: B\n- kind: C\n---\n";
        let objects = documents("m", &text.into()).unwrap();
        let kinds: Vec<_> = objects.iter().filter_map(|object| object["kind"].as_str()).collect();
        assert_eq!(kinds, ["A", "B", "C"]);
        assert_eq!(objects[0]["data"], json!({ "true": "yes", "mode": 420 }));
    }

    #[test]
    fn a_mistake_says_in_which_document_and_line() {
        for (text, document, line) in [
            ("kind: A\n---\nkind: [\n", 2, 4),
            ("kind: A\na: 1\na: 2\n", 1, 3),
            ("kind: A\nb: *a\n", 1, 2),
            ("kind: A\nb: &a [*a]\n", 1, 2),
            ("kind: A\nb: .inf\n", 1, 2),
            ("kind: A\nb:\n  <<: 5\n", 1, 3),
            ("kind: A\n~: 5\n", 1, 2),
        ] {
            let error = documents("a.yaml", &text.into()).unwrap_err();
            assert_eq!(error.kind(), Kind::Invalid);
            let starts = error.message().starts_with(&format!("a.yaml, document {document}: "));
            assert!(starts && error.message().contains(&format!("line {line}")), "{error}");
        }
    }

    #[test]
    fn neither_depth_nor_aliases_use_up_the_memory() {
        let deep = format!("a: {}{}", "[".repeat(5000), "]".repeat(5000));
        assert!(yaml_of(&deep).unwrap_err().message().contains("in one another"));
        let row = |n: usize| format!("a{n}: &a{n} [{}]\n", vec![format!("*a{}", n - 1); 10].join(", "));
        let laughs = "a0: &a0 [ha]\n".to_owned() + &(1..12).map(row).collect::<String>();
        assert!(yaml_of(&laughs).unwrap_err().message().contains("aliases"));
    }

    #[test]
    fn secrets_stay_references() {
        let text = Text::plain("kind: Secret\nstringData:\n  a: ")
            .and(Text::secret("pw"))
            .and("\n  b: 'x=")
            .and(Text::secret("pw"));
        let objects = documents("m", &text.and("'\n")).unwrap();
        assert_eq!(
            objects[0]["stringData"],
            json!({ "a": { "$secret": "pw" }, "b": { "$text": ["x=", { "$secret": "pw" }] } })
        );
        let json = documents(
            "m",
            &r#"{"kind": "Secret", "stringData": {"a": {"$secret": "pw"}, "b": "\ud83c\udf53"}}"#.into(),
        );
        assert_eq!(json.unwrap()[0]["stringData"], json!({ "a": { "$secret": "pw" }, "b": "🍓" }));
    }

    /// Numbers that began small and stay the same in each run.
    struct Dice(u64);

    impl Dice {
        fn roll(&mut self, sides: usize) -> usize {
            self.0 ^= self.0 << 13;
            self.0 ^= self.0 >> 7;
            self.0 ^= self.0 << 17;
            usize::try_from(self.0 % sides as u64).unwrap()
        }

        fn one_of<'a>(&mut self, all: &[&'a str]) -> &'a str {
            all[self.roll(all.len())]
        }

        /// Something that looks like a number, a date or a word, and often is none.
        fn scalar(&mut self) -> String {
            const PIECES: [&str; 40] = [
                "0",
                "1",
                "7",
                "8",
                "9",
                "07",
                "0o",
                "0x",
                "0b",
                "1f",
                "e",
                "E3",
                "e-2",
                ".",
                ".5",
                "_",
                "-",
                "+",
                ":",
                "12:30",
                "2001-12-14",
                "yes",
                "no",
                "on",
                "Off",
                "y",
                "N",
                "TRUE",
                "tRue",
                "null",
                "~",
                "=",
                "a",
                "inf",
                "é",
                "/",
                "<",
                "v1",
                "10",
                "00",
            ];
            let plain: String = (0..=self.roll(3)).map(|_| self.one_of(&PIECES)).collect();
            // One that is no YAML would keep all others of its text from being compared.
            let plain = if plain == "-" || plain.ends_with(':') { "x".to_owned() } else { plain };
            match self.roll(12) {
                0 => format!("'{plain}'"),
                1 => format!("\"{plain}\""),
                2 => format!("!!str {plain}"),
                3 => format!("|-\n      {plain}\n      {plain}"),
                4 => format!(">\n      {plain}\n      {plain}"),
                _ => plain,
            }
        }
    }

    /// As kubectl has it, without a server. None: it refuses the text.
    fn by_kubectl(text: &str) -> Option<Value> {
        let file = std::env::temp_dir().join(format!("runbook-manifest-{}.yaml", std::process::id()));
        std::fs::write(&file, text).unwrap();
        let output = Command::new("kubectl")
            .args(["annotate", "--local", "--output=json", "x=y", "-f"])
            .arg(&file)
            .env("KUBECONFIG", "/dev/null")
            .output()
            .expect("kubectl is there: install Debian's kubernetes-client");
        std::fs::remove_file(&file).unwrap();
        output.status.success().then(|| serde_json::from_slice(&output.stdout).unwrap())
    }

    /// Large numbers lose digits on kubectl's way to JSON.
    fn same(ours: &Value, theirs: &Value) -> bool {
        match (ours, theirs) {
            (Value::Number(a), Value::Number(b)) => a.as_f64() == b.as_f64(),
            (Value::Array(a), Value::Array(b)) => a.len() == b.len() && a.iter().zip(b).all(|(a, b)| same(a, b)),
            (Value::Object(a), Value::Object(b)) => {
                a.len() == b.len() && a.iter().all(|(key, a)| b.get(key).is_some_and(|b| same(a, b)))
            }
            (a, b) => a == b,
        }
    }

    #[test]
    fn values_are_what_kubectl_makes_of_them() {
        const HEAD: &str = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}\n";
        let mut dice = Dice(0x5eed);
        let mut texts: Vec<String> = vec![
            "base: &b {p: 1, q: 2}\nx:\n  q: 9\n  <<: *b\ny:\n  <<: *b\n  q: 9\n".to_owned(),
            "b: &b {p: 1}\nc: &c {p: 2, r: 3}\nx: {<<: [*b, *c]}\ny: {'<<': 5}\nz: {<<: {m: 1}}\n".to_owned(),
            "x: {on: 1, 5: 2, 1.5: 3, 0755: 6, 1e3: 5, 2001-12-14: 5, 1e30: 6, 0.00001: 7}\n".to_owned(),
            "x: [!!int '0755', !!float 3, !!bool 'yes', !!null '', !foo bar, ! 12, {? a : 1}, 18446744073709551615]\n"
                .to_owned(),
            "x: |\n  no last line break".to_owned(),
            "x: |+\r\n  from Windows\r\n  without one".to_owned(),
            "x: >-\n  folded\n  without one".to_owned(),
            "x: \"cut off\\".to_owned(),
            "x: [&p 1, &p 2, &q 3, *p]\n".to_owned(),
            "x: .nan\n".to_owned(),
            "x: !!int abc\n".to_owned(),
            "x: {[1]: 2}\n".to_owned(),
        ];
        // Many in each text, since each text costs a process.
        texts.extend(
            (0..8)
                .map(|_| (0..250).map(|n| format!("  k{n}: {}\n", dice.scalar())).collect::<String>())
                .map(|t| format!("x:\n{t}")),
        );
        let mut compared = 0;
        for text in texts {
            let text = format!("{HEAD}{text}");
            let theirs = by_kubectl(&text);
            let ours = yaml_of(&text);
            let (Some(theirs), Ok(ours)) = (&theirs, &ours) else {
                assert!(theirs.is_none() && ours.is_err(), "kubectl: {theirs:?}\nwe: {ours:?}\n{text}");
                continue;
            };
            for (key, ours) in ours.as_object().unwrap().iter().filter(|(key, _)| *key != "metadata") {
                let wrong = ours
                    .as_object()
                    .into_iter()
                    .flatten()
                    .find(|(name, ours)| !same(ours, &theirs[key][name.as_str()]));
                assert!(
                    wrong.is_none(),
                    "{wrong:?}, and kubectl: {:?}",
                    wrong.map(|(name, _)| &theirs[key][name.as_str()])
                );
                assert!(same(ours, &theirs[key]), "{key}: {ours}, and kubectl: {}", theirs[key]);
                compared += size(ours);
            }
        }
        assert!(compared > 1000, "{compared}");
    }
}

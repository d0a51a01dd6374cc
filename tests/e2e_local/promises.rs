//! Every sentence that promises something to users is listed in `tests/promises.toml`, with tests that exist.

use std::collections::BTreeSet;

use regex::Regex;
use runbook_tests::tests_dir;
use toml::{Table, Value};

/// Each page, and the one section of it that counts, if not all do.
const PAGES: [(&str, Option<&str>); 3] = [
    ("README.md", Some("## What you can rely on")),
    ("docs/reference/guarantees.md", None),
    ("docs/reference/security.md", None),
];

fn read(path: &str) -> Option<String> {
    std::fs::read_to_string(tests_dir().join("..").join(path)).ok()
}

fn pattern(text: &str) -> Regex {
    Regex::new(text).expect("the pattern is valid")
}

/// The sentences and table rows of a Markdown text, without bold type and the targets of links. Headings and code are left out.
fn statements(markdown: &str) -> Vec<String> {
    let text = pattern(r"(?ms)^```.*?^```$|^#[^\n]*|^\|[^\n]*\n\|[ |:-]+\|$").replace_all(markdown, "");
    let text = pattern(r"\[([^\]]*)\]\([^)]*\)").replace_all(&text, "$1").replace("**", "");
    let text = pattern(r"(?m)^- |^(\|.*)$").replace_all(&text, "\n\n$1\n\n");
    let mut found = Vec::new();
    for paragraph in text.split("\n\n") {
        let mut words = Vec::new();
        let mut in_code = false;
        for word in paragraph.split_whitespace() {
            words.push(word);
            in_code ^= word.matches('`').count() % 2 == 1;
            if word.ends_with(['.', '?', '!']) && !in_code && words[0] != "|" {
                found.push(std::mem::take(&mut words).join(" "));
            }
        }
        found.extend((!words.is_empty()).then(|| words.join(" ")));
    }
    found
}

/// True if `FILE::NAME` is a test, and isn't ignored.
fn is_test(reference: &str) -> bool {
    let Some((source, name)) = reference.split_once("::").and_then(|(file, name)| Some((read(file)?, name))) else {
        return false;
    };
    source.split_once(&format!("fn {name}(")).is_some_and(|(above, _)| {
        let attributes: Vec<&str> =
            above.lines().rev().map(str::trim).skip_while(|line| !line.starts_with("#[")).take(3).collect();
        let is_adjacent = above.trim_end().trim_end_matches("async").trim_end().ends_with(']');
        let has = |start: &str| {
            attributes.iter().take_while(|line| line.starts_with("#[")).any(|line| line.starts_with(start))
        };
        is_adjacent && (has("#[test]") || has("#[tokio::test")) && !has("#[ignore")
    })
}

/// Compares the statements of a page with its entries, and says how to correct each mismatch.
fn mismatches(page: &str, statements: &[String], entries: &[Value]) -> Vec<String> {
    let says = |entry: &Value| entry.get("says").and_then(Value::as_str).unwrap_or_default().to_owned();
    let listed: BTreeSet<String> = entries.iter().map(says).collect();
    let mut found = Vec::new();
    for statement in statements.iter().filter(|statement| !listed.contains(*statement)) {
        found.push(format!("add this entry:\n[[{page:?}]]\nsays = {statement:?}\ntests = [\"PATH/FILE.rs::TEST\"]"));
    }
    for entry in entries {
        let says = says(entry);
        let tests = entry.get("tests").and_then(Value::as_array).map_or(&[][..], Vec::as_slice);
        if !statements.contains(&says) {
            found.push(format!("{page} doesn't say this any more, so reword or remove its entry: {says:?}"));
        }
        if tests.is_empty() != entry.get("no_claim").is_some_and(Value::is_str) {
            found.push(format!("give either `tests` or `no_claim` for {says:?}"));
        }
        for test in tests.iter().filter(|test| !test.as_str().is_some_and(is_test)) {
            found.push(format!("{test} is no test that runs; it's listed for {says:?}"));
        }
    }
    found
}

#[test]
fn every_promise_of_the_manual_has_a_test() {
    let list: Table =
        read("tests/promises.toml").expect("the list exists").parse().unwrap_or_else(|error| panic!("{error}"));
    let mut found = Vec::new();
    for (page, section) in PAGES {
        let text = read(page).unwrap_or_else(|| panic!("{page} is missing"));
        let text = section.map_or(text.as_str(), |heading| {
            let (_, rest) = text.split_once(heading).unwrap_or_else(|| panic!("{page} has no section `{heading}`"));
            rest.split("\n## ").next().unwrap_or(rest)
        });
        let entries = list.get(page).and_then(Value::as_array).map_or(&[][..], Vec::as_slice);
        found.extend(mismatches(page, &statements(text), entries));
    }
    assert!(found.is_empty(), "tests/promises.toml doesn't match the docs and the tests:\n\n{}\n", found.join("\n\n"));
}

#[test]
fn a_page_is_split_into_sentences_and_rows() {
    let page = "# Title\n\nOne takes 0.5 s. See [the `a. b` page](x.md#y):\n\n- **Bold.** It goes\n  on here.\n- Next\n\n\
                | a | b |\n| --- | --- |\n| row. One | cell |\n| row two | |\n\n```sh\n# No. Prose.\n```\n";
    let expected = [
        "One takes 0.5 s.",
        "See the `a. b` page:",
        "Bold.",
        "It goes on here.",
        "Next",
        "| row. One | cell |",
        "| row two | |",
    ];
    assert_eq!(statements(page), expected);
}

#[test]
fn a_reworded_sentence_and_a_missing_test_are_noticed() {
    let entries = |tests: &str| {
        let table: Table =
            format!("entries = [{{ says = \"It holds.\", tests = [{tests}] }}]").parse().expect("it's TOML");
        table["entries"].as_array().expect("it's a list").clone()
    };
    let count = |sentence: &str, tests: &str| mismatches("page.md", &[sentence.to_owned()], &entries(tests)).len();
    let test = "'tests/e2e_local/promises.rs::every_promise_of_the_manual_has_a_test'";
    assert_eq!((count("It holds.", test), count("It always holds.", test)), (0, 2));
    for wrong in
        ["", "'tests/e2e_local/promises.rs::mismatches'", "'tests/e2e_ssh/stored/drift.rs::store'", "'gone.rs::test'"]
    {
        assert_eq!(count("It holds.", wrong), 1, "{wrong}");
    }
}

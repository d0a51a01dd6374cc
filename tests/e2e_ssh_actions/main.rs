//! Holds each action that changes a host against the real tool, in the situations of `tables/`.

mod table;
mod trial;

use std::panic::{AssertUnwindSafe, catch_unwind};

use regex::Regex;
use runbook_tests::{every_cut, seed, soak_cases};

use crate::table::{Expectation, HostKind, Row, StartingState, Table, tables};

/// A regular expression that selects rows by `ACTION: NAME (REPORT)`, in place of the slice.
const SELECTION: &str = "RUNBOOK_TEST_ROWS";

/// Tries a quarter of the selected rows, so that four tests share the work. The seed says which one is the first.
#[allow(clippy::print_stderr, reason = "a test's own output")]
fn try_rows(quarter: usize) {
    let tables = tables();
    let title = |(table, row): &(&Table, &Row)| {
        let report = row.report.as_ref().map(|report| format!(" ({report})")).unwrap_or_default();
        format!("{}: {}{report}", table.action, row.name)
    };
    let all = tables.iter().flat_map(|table| table.rows.iter().map(move |row| (table, row)));
    let rows: Vec<_> = match std::env::var(SELECTION) {
        Ok(pattern) => {
            let pattern = Regex::new(&pattern).expect("the selection is a regular expression");
            all.filter(|row| pattern.is_match(&title(row))).collect()
        }
        Err(_) if every_cut() => soak_cases(all),
        Err(_) => all.filter(|(_, row)| row.ci).collect(),
    };
    assert!(!rows.is_empty(), "no row is selected");

    let mut wrong = Vec::new();
    for row in rows.iter().skip((quarter + seed()) % 4).step_by(4) {
        if catch_unwind(AssertUnwindSafe(|| trial::try_row(row.0, row.1))).is_err() {
            eprintln!("^ row {}", title(row));
            wrong.push(title(row));
        }
    }
    assert!(wrong.is_empty(), "these rows are wrong ({SELECTION} selects one):\n{}", wrong.join("\n"));
}

#[test]
fn the_first_quarter_of_the_rows_holds() {
    try_rows(0);
}

#[test]
fn the_second_quarter_of_the_rows_holds() {
    try_rows(1);
}

#[test]
fn the_third_quarter_of_the_rows_holds() {
    try_rows(2);
}

#[test]
fn the_fourth_quarter_of_the_rows_holds() {
    try_rows(3);
}

#[test]
fn each_table_has_all_starting_states_and_checks_its_results() {
    for table in tables() {
        let action = &table.action;
        for state in [StartingState::Absent, StartingState::Right, StartingState::Wrong, StartingState::Damaged] {
            assert!(table.rows.iter().any(|row| row.state == state), "{action} has no row for {state:?}");
        }
        for row in &table.rows {
            let needs_cluster = row.host.unwrap_or(table.host) == HostKind::Cluster;
            assert!(!(row.ci && needs_cluster), "{action}: {} needs a cluster, which only the soak has", row.name);
            let evidence = match row.expect {
                Expectation::Changed | Expectation::Always | Expectation::Temporary => &row.then,
                Expectation::Refused | Expectation::Failed => &row.says,
                Expectation::Unchanged => continue,
            };
            assert!(!evidence.is_empty(), "{action}: {} needs `then` for a change, or `says` for a failure", row.name);
        }
    }
}

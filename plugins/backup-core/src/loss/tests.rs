//! Changes of real files, measured by the real script.

use std::process::Command;

use super::*;
use crate::jobs::{MEASURE, run_here};
use crate::measure::{files_job, read_files};

const APP: &str = "seq 9999 > 'my db'; seq 99 > settings; echo 1 > .id; seq 99999 > app.log";
const PHOTOS: &str =
    r"mkdir a b; for n in $(seq 100 199); do { printf '\377\330'; seq $n; } | tee a/$n.jpg > b/$n.jpg; done";
const GIT: &str = "git init -q --bare .; for n in $(seq 99); do git tag t$n $(seq $n | git hash-object -w --stdin); done; git pack-refs --all";

/// Overwrites the files that `find` gives it, and keeps their names, sizes and times.
const ENCRYPT: &str = r#"-exec sh -c 'for f; do tr "\0-\377" "\200-\377\0-\177" < "$f" > .new; cat .new > "$f"; touch -d 2020-01-01 "$f"; done; rm .new' sh {} +"#;

fn letter(verdict: &Verdict) -> char {
    match verdict {
        Verdict::Ordinary => 'o',
        Verdict::Doubtful | Verdict::Remade => 'k',
        Verdict::Suspect(_) => '!',
    }
}

fn verdict_after(number: usize, given: &str, change: &str, without: &[String]) -> Verdict {
    let folder = std::env::temp_dir().join(format!("runbook loss-{}-{number}", std::process::id()));
    std::fs::create_dir(&folder).unwrap();
    let path = folder.to_str().unwrap();
    let after = |script: &str, without: &[String], sample: &[File]| {
        assert!(Command::new("sh").args(["-ec", script]).current_dir(path).status().unwrap().success(), "{script}");
        read_files(run_here("look", MEASURE, "", &[files_job(path, without, sample)]).remove(0), path, without).unwrap()
    };
    let mut good = after(&format!("{given}; find . -exec touch -d 2020-01-01 {{}} +"), &[], &[]).measure;
    // Births have whole seconds.
    good.sample.iter_mut().filter(|_| change.starts_with("rm")).for_each(|file| file.birth -= 1);
    let seen = after(change, without, &good.sample);
    std::fs::remove_dir_all(path).unwrap();
    match of_contents(&good, &seen).max(of_origin(&good, &seen)) {
        Verdict::Remade => of_remade(&good, &seen, false),
        verdict => verdict,
    }
}

/// The letters are the allowed verdicts: ordinary, the copy is kept, and alarm.
#[test]
fn losses_of_files_ring_and_ordinary_changes_do_not() {
    let vault =
        &format!("{PHOTOS}; mkdir app; cp a/10* app; seq 99999 > film; seq 999 | gzip | tee app/a.sql.gz > app/a.db");
    let cases = [
        (&**vault, "rm app/a.db; seq 9 | gzip > app/a.db", "!"),
        (vault, "gzip < /dev/null > app/a.sql.gz", "!"),
        (vault, "rm app/*", "!"),
        (vault, "rm app/*.jpg; cp -r a c", "k"),
        (vault, "rm app/a.db; seq 1200 | gzip > app/new.db", "k"),
        (vault, "seq 1200 | gzip | tee app/a.sql.gz > app/a.db", "o"),
        (&format!("{PHOTOS}; mkdir a/bob; mv a/10* a/bob"), "rm -r a/bob; seq 20 | split -l 1 - a/", "k"),
        (APP, ":", "o"),
        (APP, "seq 9 >> 'my db'; seq 70 > settings", "ok"),
        (APP, "gzip app.log; : > app.log", "ok"),
        (APP, "rm *; seq 9 > 'my db'; seq 99 > settings", "!"),
        (APP, "rm 'my db'", "!"),
        (APP, "shred --exact -n 0 -z 'my db'", "!"),
        (APP, &format!("find 'my db' {ENCRYPT}"), "!"),
        (PHOTOS, "rm a/11*; cp a/100.jpg new.jpg", "o"),
        (PHOTOS, "mkdir 2020; mv a b 2020", "ok"),
        (PHOTOS, "rm a/1[0-7]*", "k"),
        (PHOTOS, "rm -r a b/10*", "!"),
        (PHOTOS, &format!("find . -type f {ENCRYPT}"), "!"),
        (PHOTOS, &format!("find . -type f {ENCRYPT}; for f in */*; do mv $f $f.locked; done"), "!"),
        (
            "echo a > a; mkdir .Cache my-queue; seq 9999 | split -l 99 - .Cache/; cp .Cache/* my-queue",
            "rm .Cache/* */*",
            "k",
        ),
        ("seq 999 > export-2020-01-01.sql", "rm *; seq 1000 > export-2020-01-02.sql", "k"),
        ("seq 999 | split -d -l 99 - job-", "rm *; seq 999 | split -d -l 99 - job-7", "k"),
        (PHOTOS, &format!("rm -r a b; {PHOTOS}; rm a/100.jpg"), "!"),
        (PHOTOS, &format!("rm -r a b; {PHOTOS}"), "k"),
        ("seq 9999 | gzip > db", "rm db; seq 7777 | gzip > db", "!"),
        ("seq 9999 | gzip > db", "rm db; seq 9900 | gzip > db", "k"),
        ("seq 999 > compose.yaml", "rm *; seq 333 > compose.yaml", "k"),
        (GIT, "git gc -q", "ok"),
        ("echo a > CURRENT; seq 9999 | tee 1.sst 2.sst > 3.sst", "cat 1.sst 2.sst > new; rm *.sst; mv new 4.sst", "ok"),
        ("echo a > CURRENT; seq 9999 > 1.sst", "rm *.sst", "!"),
        (r#"seq 9 | tee "$(printf 'a\nb')" "$(printf '\344')" ' c ' 'd\n' > '[e]'"#, ":", "o"),
        (":", "echo a > a", "o"),
    ];
    for (number, (given, change, allowed)) in cases.into_iter().enumerate() {
        let verdict = verdict_after(number, given, change, &[]);
        assert!(allowed.contains(letter(&verdict)), "{given}; {change}: {verdict:?}");
    }
    assert_eq!(letter(&verdict_after(99, &format!("{APP}; {PHOTOS}"), ":", &["*/*.jpg".to_owned()])), 'k');
}

fn database(tables: &str, machine: &str) -> Seen {
    let table = |it: &str| it.split_once('=').map(|(name, rows)| (name.to_owned(), rows.parse().unwrap()));
    let origin = Origin { machine: machine.to_owned(), ..Origin::default() };
    let measure = Measure { tables: tables.split(' ').filter_map(table).collect(), origin, ..Measure::default() };
    Seen { measure, ..Seen::default() }
}

#[test]
fn a_reset_database_rings_and_a_migration_does_not() {
    let good = database("users=2 notes=40 schema_migrations=300 job_queue=900", "a").measure;
    for (tables, expected) in [
        ("users=2 notes=38 schema_migrations=300 job_queue=800", 'o'),
        ("users=2 notes=40 schema_migrations=300 job_queue=0", 'k'),
        ("accounts=2 pages=40 schema_migrations=301 job_queue=900", 'k'),
        ("users=1 notes=0 schema_migrations=300 job_queue=900", '!'),
        ("users=1 notes=0 schema_migrations=300 job_queue=2000", '!'),
        ("", '!'),
    ] {
        assert_eq!(letter(&of_contents(&good, &database(tables, "a"))), expected, "{tables}");
    }
}

#[test]
fn another_origin_rings_unless_the_data_were_restored_or_moved_whole() {
    let (good, mut seen) = (database("notes=40", "a").measure, database("notes=35", "b"));
    assert_eq!([&seen, &database("notes=41", "b")].map(|it| letter(&of_origin(&good, it))), ['!', 'k']);
    seen.measure.origin.restored = "today".to_owned();
    assert_eq!(of_origin(&good, &seen), Verdict::Ordinary);
}

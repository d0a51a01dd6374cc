//! Things that happen to data. Each row has a folder of its own in /srv. The tests of PVCs use them, too.

pub(crate) const PHOTOS: &str = "for n in $(seq 10 60); do { printf '\\377\\330'; seq $n; } > $n.jpg; done";
pub(crate) const NOTES: &str = "sqlite3 app.db 'create table notes as select value from generate_series(1, 500)'";
const CALENDAR: &str = "sqlite3 app.db 'create table events as select value from generate_series(1, 500); \
    create table users as select 1'";
const SCRAMBLE: &str = "tr '\\0-\\377' '\\200-\\377\\0-\\177' < $f";

/// The things by which a loss can be noticed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Sign {
    /// The names and sizes of files, which is all that another tool's backup tells.
    Listing,
    /// The first bytes of files, their births, or the disk.
    Measure,
    /// The rows of databases.
    Rows,
    /// There is no loss.
    None,
}

/// The name of the folder, what it has at first, what happens then, and how that shows.
pub(crate) const SITUATIONS: [(&str, &str, &str, Sign); 13] = [
    ("wiped", PHOTOS, "rm *; echo factory > settings", Sign::Listing),
    ("locked", PHOTOS, "for f in *; do @ > $f.locked; rm $f; done", Sign::Listing),
    ("overwritten", PHOTOS, "for f in *; do @ > .new; cat .new > $f; done; rm .new", Sign::Measure),
    ("reinstalled", PHOTOS, "sleep 1; for f in *; do head -c -3 $f > .new; mv .new $f; done", Sign::Measure),
    ("unmounted", "echo a > a; mount -t tmpfs disk .; cd \"$PWD\"; echo real > a", "umount -l \"$PWD\"", Sign::Measure),
    ("truncated", NOTES, "sqlite3 app.db 'delete from notes'", Sign::Rows),
    ("cancelled", CALENDAR, "sqlite3 app.db 'delete from events'", Sign::Rows),
    ("migrated", NOTES, "sqlite3 app.db 'create table pages as select * from notes; drop table notes'", Sign::None),
    ("tidied", PHOTOS, "rm 1*; mkdir 2026; mv *.jpg 2026", Sign::None),
    ("rotated", "echo a > settings; seq 99999 > app.log", "gzip app.log; : > app.log", Sign::None),
    ("flushed", "echo a > settings; mkdir cache; seq 9999 | split -l 99 - cache/", "rm -r cache", Sign::None),
    ("downloads", PHOTOS, "rm *", Sign::None),
    ("mail-queue", PHOTOS, "rm *; echo a > next", Sign::None),
];

pub(crate) fn prepare(sh: &dyn Fn(&str) -> String) {
    for (name, given, ..) in SITUATIONS {
        sh(&format!("mkdir /srv/{name}; cd /srv/{name}; {given}; find . -exec touch -d 2020-01-01 {{}} +"));
    }
}

/// Returns the files and the rows of each folder.
pub(crate) fn contents(sh: &dyn Fn(&str) -> String) -> Vec<String> {
    let list = "find . -name '*.db' -exec sqlite3 {} .dump ';' -o -type f -exec cksum {} + | sort | cksum";
    SITUATIONS.iter().map(|(name, ..)| format!("{name} {}", sh(&format!("cd /srv/{name}; {list}")))).collect()
}

/// Lets everything happen, and returns what each folder must have after a restore.
pub(crate) fn happen(sh: &dyn Fn(&str) -> String, sees: Sign) -> Vec<String> {
    let before = contents(sh);
    for (name, _, change, _) in SITUATIONS {
        sh(&format!("cd /srv/{name}; {}", change.replace('@', SCRAMBLE)));
    }
    let both = before.into_iter().zip(contents(sh)).zip(SITUATIONS);
    both.map(|((before, after), (.., sign))| if sign > sees { after } else { before }).collect()
}

//! The fuzz target for Kubernetes manifests and INI files.

use runbook_sdk::prelude::*;

use crate::ini::set;
use crate::manifest::documents;

/// Reads a manifest. A byte order mark and a missing last line break must make no difference.
fn is_read(data: &[u8]) -> bool {
    let read = |text: &str| documents("m", &Text::plain(text)).ok();
    let text = String::from_utf8_lossy(data);
    let text = text.trim_start_matches('\u{feff}');
    let objects = read(text);
    if !text.ends_with('\n') {
        assert_eq!(read(&format!("\u{feff}{text}\n")), objects);
    }
    objects.is_some()
}

/// Sets and removes an option of an INI file. Doing it again must change nothing.
fn edit(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    for (section, value) in [(None, Some("1")), (Some("a"), Some("1")), (Some("a"), None)] {
        let once = set(&text, section, "b", value);
        assert_eq!(set(&once, section, "b", value), once);
    }
}

#[cfg(fuzzing)]
libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    edit(data);
    is_read(data);
});

#[test]
fn the_corpus_breaks_no_promise() {
    let inputs = std::fs::read_dir("../../fuzz/plugins/corpus/manifest_and_ini").unwrap();
    let inputs = inputs.map(|it| std::fs::read(it.unwrap().path()).unwrap());
    assert!(inputs.inspect(|it| edit(it)).filter(|it| is_read(it)).count() > 0, "none is read to its end");
}

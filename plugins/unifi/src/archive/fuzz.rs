//! The fuzz target for the controller's backups.

/// Reads the bytes as a decrypted archive, and as the unpacked database in one.
fn is_read(data: &[u8]) -> bool {
    [super::read_members(data), super::count(data)].iter().flatten().any(|found| found.contains_key("site"))
}

#[cfg(fuzzing)]
libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    is_read(data);
});

#[test]
fn the_corpus_breaks_no_promise() {
    let inputs = std::fs::read_dir("../../fuzz/plugins/corpus/unifi_backup").unwrap();
    let inputs = inputs.map(|it| std::fs::read(it.unwrap().path()).unwrap());
    assert!(inputs.filter(|it| is_read(it)).count() > 0, "none is read to its end");
}

//! The fuzz target for etcd's database.

use crate::{Database, HEADER, PageHeaders, fnv, number};

/// Reads a database's alarms and revision. Its first page gets a right checksum, which a fuzzer wouldn't find.
fn is_read(data: &[u8]) -> bool {
    let mut file = data.to_vec();
    file.resize(data.len().next_multiple_of(512).max(512), 0);
    let (fields, rest) = file[HEADER..].split_at_mut(56);
    rest[..8].copy_from_slice(&fnv(fields).to_le_bytes());

    let count = |number: u64| usize::try_from(number).unwrap_or(usize::MAX);
    let read = |at: u64, size: u64| Ok(file.iter().skip(count(at)).take(count(size)).copied().collect());
    let Ok(Ok(Database { meta, .. })) = Database::open(file.len() as u64, &read) else { return false };
    let pages = (0..).zip(file.chunks(count(meta.page_size()))).filter(|(id, page)| number(page, 0, 8) == Some(*id));
    let headers: PageHeaders = pages.filter_map(|(id, page)| Some((id, number(page, 8, 8)?))).collect();
    matches!((meta.alarms(&read), meta.revision(&read, &headers)), (Ok(Some(_)), Ok(Ok(_))))
}

#[cfg(fuzzing)]
libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    is_read(data);
});

#[test]
fn the_corpus_breaks_no_promise() {
    let inputs = std::fs::read_dir("../../fuzz/plugins/corpus/etcd_database").unwrap();
    let inputs = inputs.map(|it| std::fs::read(it.unwrap().path()).unwrap());
    assert!(inputs.filter(|it| is_read(it)).count() > 0, "none is read to its end");
}

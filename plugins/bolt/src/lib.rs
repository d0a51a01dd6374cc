//! Reads just enough of a bbolt file, etcd's database, to tell whether it's complete, and which alarms and members it has.
//!
//! etcd's tools show none of that without a running server. All numbers in the file are little-endian.

#![cfg_attr(fuzzing, no_main)]

#[cfg(any(test, fuzzing))]
mod fuzz;
mod tree;

use std::collections::BTreeSet;

use runbook_sdk::prelude::*;

pub use tree::PageHeaders;

/// A snapshot is a database, whose size is a multiple of 512, followed by its SHA-256.
pub const DIGEST_SIZE: u64 = 32;

const MAGIC: u64 = 0xED0C_DAED;
/// The size of a page's header, of each element after it, and of a bucket's header.
const HEADER: usize = 16;
const META_SIZE: u64 = 80;
const BRANCH: u64 = 1;
const LEAF: u64 = 2;
const MAX_PAGES: usize = 64;
const MAX_OVERFLOW: u64 = 64;

/// Reads at most so many bytes, from an offset.
pub type Reader<'a> = &'a dyn Fn(u64, u64) -> Result<Vec<u8>>;

/// A key and its value.
pub type Pair = (Vec<u8>, Vec<u8>);

/// A fact about a file, or what is wrong with the file: "is cut off".
pub type Judgement<T> = std::result::Result<T, String>;

/// A snapshot, or a copy of `member/snap/db`, that has the right size.
#[derive(Debug, Clone, Copy)]
pub struct Database {
    /// The page that describes its latest state.
    pub meta: Meta,
    /// False for a copy of `member/snap/db`.
    pub has_checksum: bool,
}

impl Database {
    /// Checks the beginning and the size of a file. The caller compares the checksum.
    pub fn open(size: u64, read: Reader<'_>) -> Result<Judgement<Self>> {
        let Some(meta) = Meta::read(read)? else {
            return Ok(Err("is damaged, or no snapshot of etcd. If it's compressed, unpack it".to_owned()));
        };
        let has_checksum = size % 512 == DIGEST_SIZE;
        if size < meta.size() || !(has_checksum || size.is_multiple_of(512)) {
            let expected = meta.size().saturating_add(DIGEST_SIZE);
            return Ok(Err(format!("is cut off or damaged: it has {size} bytes, and should have {expected}")));
        }
        Ok(Ok(Self { meta, has_checksum }))
    }
}

/// Parses the output of `od -An -v -tx1`.
pub fn parse_bytes(text: &str) -> Option<Vec<u8>> {
    text.split_whitespace().map(|byte| u8::from_str_radix(byte, 16).ok()).collect()
}

/// One of the two pages at the beginning of the file. The one with the later transaction counts.
#[derive(Debug, Clone, Copy)]
pub struct Meta {
    page_size: u64,
    root: u64,
    pages: u64,
    transaction: u64,
}

impl Meta {
    /// Returns none if the file doesn't begin like a database.
    fn read(read: Reader<'_>) -> Result<Option<Self>> {
        let first = Self::parse(&read(0, META_SIZE)?);
        let second = Self::parse(&read(first.map_or(4096, |meta| meta.page_size), META_SIZE)?);
        Ok(first.into_iter().chain(second).max_by_key(|meta| meta.transaction))
    }

    fn parse(page: &[u8]) -> Option<Self> {
        let meta = page.get(HEADER..)?;
        let page_size = number(meta, 8, 4)?;
        let is_valid = number(meta, 0, 4)? == MAGIC && number(meta, 56, 8)? == fnv(meta.get(..56)?);
        (is_valid && (512..=65536).contains(&page_size)).then_some(Self {
            page_size,
            root: number(meta, 16, 8)?,
            pages: number(meta, 40, 8)?,
            transaction: number(meta, 48, 8)?,
        })
    }

    /// Returns the size that the file has at least, if it's complete.
    fn size(&self) -> u64 {
        self.pages.saturating_mul(self.page_size)
    }

    /// Returns the size of a page in bytes.
    pub fn page_size(&self) -> u64 {
        self.page_size
    }

    /// Returns the kinds of the active alarms, or none if the file has no readable list of them.
    pub fn alarms(&self, read: Reader<'_>) -> Result<Option<BTreeSet<&'static str>>> {
        Ok(self.bucket(read, b"alarm")?.map(|alarms| alarms.iter().map(|(key, _)| kind(key)).collect()))
    }

    /// Returns the keys and values of a small bucket, or none if it's missing or can't be read.
    pub fn bucket(&self, read: Reader<'_>, name: &[u8]) -> Result<Option<Vec<Pair>>> {
        let buckets = self.pairs(read, self.root)?.unwrap_or_default();
        let Some((_, bucket)) = buckets.iter().find(|(key, _)| key == name) else { return Ok(None) };
        match number(bucket, 0, 8) {
            Some(0) => Ok(bucket.get(HEADER..).and_then(copied_entries)),
            Some(root) => self.pairs(read, root),
            None => Ok(None),
        }
    }

    /// Returns the keys and values of all leaves below a page.
    fn pairs(&self, read: Reader<'_>, root: u64) -> Result<Option<Vec<Pair>>> {
        let (mut due, mut pairs) = (vec![root], Vec::new());
        for _ in 0..MAX_PAGES {
            let Some(id) = due.pop() else { return Ok(Some(pairs)) };
            if id >= self.pages {
                break;
            }
            let offset = id.saturating_mul(self.page_size);
            let mut page = read(offset, self.page_size)?;
            if let Some(more @ 1..=MAX_OVERFLOW) = number(&page, 12, 4) {
                page = read(offset, (more + 1) * self.page_size)?;
            }
            let is_whole = match number(&page, 8, 2) {
                Some(LEAF) => copied_entries(&page).map(|found| pairs.extend(found)),
                Some(BRANCH) => children(&page).map(|found| due.extend(found)),
                _ => None,
            };
            if is_whole.is_none() {
                break;
            }
        }
        Ok(None)
    }
}

/// Returns the pages that a branch page leads to.
fn children(page: &[u8]) -> Option<Vec<u64>> {
    (1..=usize::try_from(number(page, 10, 2)?).ok()?).map(|index| number(page, HEADER * index + 8, 8)).collect()
}

fn copied_entries(page: &[u8]) -> Option<Vec<Pair>> {
    Some(entries(page)?.into_iter().map(|(key, value)| (key.to_vec(), value.to_vec())).collect())
}

/// Returns the keys and values of a leaf page.
fn entries(page: &[u8]) -> Option<Vec<(&[u8], &[u8])>> {
    let field = |at: usize, size: usize| usize::try_from(number(page, at, size)?).ok();
    let entry = |index: usize| {
        let element = HEADER * (index + 1);
        let rest = page.get(element.checked_add(field(element + 4, 4)?)?..)?;
        let (key, rest) = rest.split_at_checked(field(element + 8, 4)?)?;
        Some((key, rest.get(..field(element + 12, 4)?)?))
    };
    (0..field(10, 2)?).map(entry).collect()
}

/// Names an alarm. Its key is the protobuf message `AlarmMember`, which ends with the kind as field 2.
fn kind(key: &[u8]) -> &'static str {
    match key {
        [.., 0x10, 1] => "NOSPACE",
        [.., 0x10, 2] => "CORRUPT",
        _ => "UNKNOWN",
    }
}

fn number(bytes: &[u8], at: usize, size: usize) -> Option<u64> {
    Some(bytes.get(at..at + size)?.iter().rev().fold(0, |sum, byte| (sum << 8) | u64::from(*byte)))
}

/// Computes FNV-1a with 64 bits.
fn fnv(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3))
}

#[cfg(test)]
mod tests {
    use super::*;

    pub(crate) fn meta(root: u64, transaction: u64) -> Vec<u8> {
        let fields = [MAGIC | (2 << 32), 512, root, 0, 0, 6, transaction].map(u64::to_le_bytes).concat();
        [&[0; HEADER][..], &fields, &fnv(&fields).to_le_bytes()].concat()
    }

    pub(crate) fn leaf(key: &[u8], value: &[u8]) -> Vec<u8> {
        let words = [0, 0, 2 | (1 << 16), 0, 0, 16, key.len() as u32, value.len() as u32];
        [&words.map(u32::to_le_bytes).concat(), key, value].concat()
    }

    /// A database whose earlier state has NOSPACE inline, and whose later one has CORRUPT behind a branch.
    fn database() -> Vec<u8> {
        let inline = [vec![0; HEADER], leaf(&[8, 0x10, 0x10, 1], b"")].concat();
        let branch = [0, 1 | (1 << 16), 0, 4].map(u64::to_le_bytes).concat();
        let own_page = [5, 0].map(u64::to_le_bytes).concat();
        let corrupt = leaf(&[8, 7, 0x10, 2], b"");
        let mut pages = [meta(2, 8), meta(3, 9), leaf(b"alarm", &inline), branch, leaf(b"alarm", &own_page), corrupt];
        pages.iter_mut().for_each(|page| page.resize(512, 0));
        pages.concat()
    }

    fn alarms(file: &[u8]) -> Option<Vec<&'static str>> {
        let read = |at: u64, size: u64| Ok(file.iter().skip(at as usize).take(size as usize).copied().collect());
        Meta::read(&read).unwrap()?.alarms(&read).unwrap().map(Vec::from_iter)
    }

    #[test]
    fn the_latest_valid_state_counts() {
        let mut file = database();
        assert_eq!(alarms(&file), Some(vec!["CORRUPT"]));
        file[512 + 40] ^= 1;
        assert_eq!(alarms(&file), Some(vec!["NOSPACE"]));
        file[40] ^= 1;
        assert_eq!(alarms(&file), None);
    }

    #[test]
    fn a_file_that_is_cut_off_never_seems_free_of_alarms() {
        let file = database();
        for size in 0..file.len() {
            assert_ne!(alarms(&file[..size]), Some(Vec::new()), "{size}");
        }
    }
}

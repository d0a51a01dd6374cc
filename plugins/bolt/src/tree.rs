//! Follows all references between the pages of a database, for hosts that have none of etcd's tools.
//!
//! The pages with Kubernetes' objects aren't read, since these may be secrets. Their headers are enough.

use std::collections::{BTreeMap, BTreeSet};

use runbook_sdk::prelude::*;

use crate::{BRANCH, HEADER, Judgement, LEAF, MAX_OVERFLOW, Meta, Reader, entries, number};

/// The second word of each page that begins with its own number: its kind, its number of elements, and how many further
/// pages belong to it.
pub type PageHeaders = BTreeMap<u64, u64>;

const HEADER_SIZE: u64 = HEADER as u64;

impl Meta {
    /// Checks that every page in use is in its place, and returns the revision of the newest key.
    pub fn revision(&self, read: Reader<'_>, headers: &PageHeaders) -> Result<Judgement<u64>> {
        let mut walk = Walk { meta: self, read, headers, seen: BTreeSet::new() };
        let unreadable = |id: u64| Ok(Err(format!("is damaged: its page {id} is unreadable")));
        let lists = match walk.leaves(self.root)? {
            Ok(lists) => lists,
            Err(id) => return unreadable(id),
        };
        let mut revision = None;
        for (id, overflow) in lists {
            let page = read(id * self.page_size, (overflow.min(MAX_OVERFLOW) + 1) * self.page_size)?;
            let Some(buckets) = entries(&page) else { return unreadable(id) };
            for (name, bucket) in buckets {
                let last_leaf = match number(bucket, 0, 8) {
                    None => return unreadable(id),
                    // A small bucket has its only leaf after its own header.
                    Some(0) => None,
                    Some(root) => match walk.leaves(root)? {
                        Ok(leaves) => leaves.last().map(|(id, _)| id * self.page_size),
                        Err(id) => return unreadable(id),
                    },
                };
                if name == b"key" {
                    revision = match last_leaf {
                        Some(start) => last_revision(&|offset, size| read(start + offset, size))?,
                        None => last_revision(&|offset, size| Ok(part(bucket, HEADER_SIZE + offset, size)))?,
                    };
                }
            }
        }
        Ok(revision.ok_or_else(|| "has no keys".to_owned()))
    }
}

struct Walk<'a> {
    meta: &'a Meta,
    read: Reader<'a>,
    headers: &'a PageHeaders,
    seen: BTreeSet<u64>,
}

impl Walk<'_> {
    /// Returns the leaves below a page in the order of their keys, each with its number of further pages. The inner error
    /// is the number of a damaged page.
    fn leaves(&mut self, root: u64) -> Result<Result<Vec<(u64, u64)>, u64>> {
        let (mut open, mut leaves) = (vec![root], Vec::new());
        while let Some(id) = open.pop() {
            let Some(word) = self.headers.get(&id) else { return Ok(Err(id)) };
            let (kind, count, overflow) = (word & 0xffff, (word >> 16) & 0xffff, word >> 32);
            if id.saturating_add(overflow) >= self.meta.pages || !self.seen.insert(id) {
                return Ok(Err(id));
            }
            match kind {
                LEAF => leaves.push((id, overflow)),
                BRANCH if count > 0 => {
                    let elements = (self.read)(id * self.meta.page_size + HEADER_SIZE, count * HEADER_SIZE)?;
                    if elements.len() as u64 != count * HEADER_SIZE {
                        return Ok(Err(id));
                    }
                    open.extend(elements.chunks(HEADER).rev().filter_map(|element| number(element, 8, 8)));
                }
                _ => return Ok(Err(id)),
            }
        }
        Ok(Ok(leaves))
    }
}

/// Reads the last key of a leaf of the bucket `key`, which begins with a big-endian revision.
fn last_revision(read: Reader<'_>) -> Result<Option<u64>> {
    let Some(count @ 1..) = number(&read(0, HEADER_SIZE)?, 10, 2) else { return Ok(None) };
    let element = count * HEADER_SIZE;
    let Some(distance @ 1..) = number(&read(element, HEADER_SIZE)?, 4, 4) else { return Ok(None) };
    Ok(read(element + distance, 8)?.try_into().ok().map(u64::from_be_bytes))
}

fn part(bytes: &[u8], offset: u64, size: u64) -> Vec<u8> {
    let count = |number: u64| usize::try_from(number).unwrap_or(usize::MAX);
    bytes.iter().skip(count(offset)).take(count(size)).copied().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{leaf, meta};

    /// A database whose bucket `key` is a branch with two leaves, which end with the revisions 7 and 300.
    fn pages() -> [Vec<u8>; 6] {
        let bucket = [3, 0].map(u64::to_le_bytes).concat();
        let branch = [0, 1 | (2 << 16), 0, 5, 0, 4].map(u64::to_le_bytes).concat();
        let key = |revision: u64| leaf(&revision.to_be_bytes(), b"secret");
        let mut pages = [meta(2, 8), meta(2, 9), leaf(b"key", &bucket), branch, key(300), key(7)];
        for (id, page) in (0..).zip(&mut pages) {
            page[0] = id;
            page.resize(512, 0);
        }
        pages
    }

    fn revision(pages: &[Vec<u8>]) -> Judgement<u64> {
        let file = pages.concat();
        let read = |offset: u64, size: u64| {
            let bytes = part(&file, offset, size);
            assert!(!bytes.windows(6).any(|word| word == b"secret"));
            Ok(bytes)
        };
        let numbered = (0..).zip(pages).filter(|(id, page)| number(page, 0, 8) == Some(*id));
        let headers = numbered.map(|(id, page)| (id, number(page, 8, 8).unwrap())).collect();
        Meta::read(&read).unwrap().unwrap().revision(&read, &headers).unwrap()
    }

    #[test]
    fn the_revision_is_that_of_the_last_key() {
        assert_eq!(revision(&pages()), Ok(300));
        let mut inline = pages();
        inline[2].splice(8.., leaf(b"key", &[vec![0; HEADER], leaf(&9_u64.to_be_bytes(), b"")].concat()).split_off(8));
        assert_eq!(revision(&inline), Ok(9));
    }

    #[test]
    fn each_lost_page_is_noticed() {
        for id in 2..6 {
            let mut pages = pages();
            pages[id].fill(0);
            assert_eq!(revision(&pages), Err(format!("is damaged: its page {id} is unreadable")));
        }
    }

    #[test]
    fn a_branch_that_leads_to_itself_is_damage() {
        let mut pages = pages();
        pages[3][24] = 3;
        assert_eq!(revision(&pages), Err("is damaged: its page 3 is unreadable".to_owned()));
    }
}

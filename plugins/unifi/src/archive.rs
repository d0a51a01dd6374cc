//! Opens a `.unf` file, checks its members, and counts the settings in its database.
//!
//! The file is a ZIP archive, encrypted with a key that all controllers share. Its last partial block is dropped, which
//! cuts the end of the archive's directory off. So ZIP libraries refuse it, and the members are read from the front.

#[cfg(any(test, fuzzing))]
mod fuzz;

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Read};

use aes::cipher::{Array, BlockModeDecrypt as _, KeyIvInit as _};
use flate2::CrcReader;
use flate2::bufread::DeflateDecoder;
use flate2::read::GzDecoder;
use runbook_sdk::prelude::*;

/// The size of the largest file that is opened. Settings take less than 1 MB; the rest is statistics.
pub(crate) const LARGEST: u64 = 32 << 20;

/// The most bytes that the members together, and the database, may unpack to.
const LARGEST_UNPACKED: u64 = 1 << 30;

const KEY: [u8; 16] = *b"bcyangkmluohmars";
const IV: [u8; 16] = *b"ubntenterpriseap";

/// The number of documents in each collection of a database.
pub(crate) type Collections = BTreeMap<String, u64>;

pub(crate) fn open(mut file: Vec<u8>) -> Result<Collections> {
    let (blocks, _) = Array::slice_as_chunks_mut(&mut file);
    cbc::Decryptor::<aes::Aes128>::new(&KEY.into(), &IV.into()).decrypt_blocks(blocks);
    let collections = read_members(&file).map_err(|error| Error::failed(error.to_string()))?;
    ensure!(collections.contains_key("site"), "it has no database with a site");
    Ok(collections)
}

fn read_members(mut rest: &[u8]) -> io::Result<Collections> {
    let (mut collections, mut room) = (Collections::new(), LARGEST_UNPACKED);
    // The directory follows the last member.
    while !rest.starts_with(b"PK\x01\x02") {
        let header = take(&mut rest, 30)?;
        if !header.starts_with(b"PK\x03\x04") {
            return Err(io::Error::other("it's damaged, or has an unknown format"));
        }
        let [flags, method, mut checksum, size, name_length, extra_length] =
            [6..8, 8..10, 14..18, 18..22, 26..28, 28..30].map(|field| number(&header[field]));
        let name = String::from_utf8_lossy(take(&mut rest, name_length)?);
        take(&mut rest, extra_length)?;

        let content: Box<dyn Read> =
            if method == 0 { Box::new(take(&mut rest, size)?) } else { Box::new(DeflateDecoder::new(&mut rest)) };
        let mut content = CrcReader::new(content.take(room));
        if name == "db.gz" {
            collections = count(BufReader::new(GzDecoder::new(&mut content)))?;
        }
        io::copy(&mut content, &mut io::sink())?;
        let found = content.crc().sum();
        room = content.into_inner().limit();

        let has_data_descriptor = flags & 8 != 0;
        if has_data_descriptor {
            rest = rest.trim_prefix(b"PK\x07\x08");
            checksum = number(&take(&mut rest, 12)?[..4]);
        }
        if found != checksum {
            return Err(io::Error::other(format!("its member {name:?} is damaged, or larger than 1 GiB")));
        }
    }
    Ok(collections)
}

/// Counts BSON documents. One of the form `{ __cmd: "select", collection: NAME }` begins a collection.
fn count(mut dump: impl BufRead) -> io::Result<Collections> {
    let (mut collections, mut current, mut unpacked) = (Collections::new(), String::new(), 0);
    let (mut length, mut document) = ([0; 4], Vec::new());
    while !dump.fill_buf()?.is_empty() {
        dump.read_exact(&mut length)?;
        let length = u32::from_le_bytes(length);
        unpacked += u64::from(length);
        if !(5..=16 << 20).contains(&length) || unpacked > LARGEST_UNPACKED || collections.len() > 10_000 {
            return Err(io::Error::other("its database is damaged, or larger than 1 GiB"));
        }
        document.resize(length as usize - 4, 0);
        dump.read_exact(&mut document)?;
        match string(&document, "collection").filter(|_| string(&document, "__cmd").is_some()) {
            Some(name) => current = name.chars().take(100).collect(),
            None => *collections.entry(current.clone()).or_default() += 1,
        }
    }
    Ok(collections)
}

/// Returns the value of a key among the strings with which a document begins.
fn string<'a>(mut elements: &'a [u8], key: &str) -> Option<&'a str> {
    loop {
        elements = elements.strip_prefix(b"\x02")?;
        let name = std::ffi::CStr::from_bytes_until_nul(elements).ok()?.to_bytes();
        elements = &elements[name.len() + 1..];
        let length = number(take(&mut elements, 4).ok()?);
        let value = take(&mut elements, length).ok()?;
        if name == key.as_bytes() {
            return str::from_utf8(value.strip_suffix(b"\0")?).ok();
        }
    }
}

fn take<'a>(rest: &mut &'a [u8], length: u32) -> io::Result<&'a [u8]> {
    rest.split_off(..length as usize).ok_or_else(|| io::Error::other("it's cut short"))
}

fn number(little_endian: &[u8]) -> u32 {
    little_endian.iter().rfold(0, |sum, byte| sum << 8 | u32::from(*byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Written by `tests/standins/house/unifi-backup`, with Python's zipfile and OpenSSL.
    const SAMPLE: &[u8] = include_bytes!("../samples/three-devices.unf");

    #[test]
    fn the_documents_of_each_collection_are_counted() {
        assert_eq!(json!(open(SAMPLE.to_vec()).unwrap()), json!({ "admin": 1, "device": 3, "site": 1 }));
    }

    #[test]
    fn damage_never_changes_the_counts_unnoticed() {
        let whole = open(SAMPLE.to_vec()).unwrap();
        let mut refused = 0;
        for at in 0..SAMPLE.len() {
            let mut flipped = SAMPLE.to_vec();
            flipped[at] ^= 1;
            for result in [open(flipped), open(SAMPLE[..at].to_vec())] {
                refused += usize::from(result.is_err());
                assert!(result.is_err() || result.unwrap() == whole, "{at}");
            }
        }
        // The directory isn't read.
        assert!(refused > SAMPLE.len(), "{refused}");
        assert!(open(vec![0; SAMPLE.len()]).is_err());
    }
}

//! The subset of tar that a pack file needs: plain files with short names, and no owner or time.
//!
//! The `tar` crate isn't used because it reads all dialects (long names, sparse files, extended headers), in which two
//! readers can see different archives. Here each file has exactly one header, and everything else is refused.

use std::io::{self, Read};

/// The size of a header in bytes. Contents are padded to a multiple of it.
const BLOCK: usize = 512;

/// The byte ranges of the header fields.
const NAME: std::ops::Range<usize> = 0..100;
const SIZE: std::ops::Range<usize> = 124..136;
const CHECKSUM: std::ops::Range<usize> = 148..156;
const KIND: usize = 156;
const MAGIC: std::ops::Range<usize> = 257..263;
const PREFIX: std::ops::Range<usize> = 345..500;

/// The reason why an archive is refused.
#[derive(Debug, thiserror::Error)]
pub enum TarError {
    /// Reading failed.
    #[error("it cannot be read: {0}")]
    Io(#[from] io::Error),
    /// The archive ends early.
    #[error("it ends in the middle of a file")]
    Truncated,
    /// The data at this offset isn't a valid tar header.
    #[error("it is not a pack: there is no tar header at byte {0}")]
    Header(u64),
    /// An entry is a link, a device, or an extension of tar.
    #[error("it holds something that is no plain file (tar calls it `{0}`)")]
    Kind(char),
    /// The archive has more entries than a pack can have.
    #[error("it holds more than {0} files")]
    TooMany(usize),
    /// A file exceeds its size limit.
    #[error("a file in it is larger than {0} MiB")]
    TooLarge(u64),
    /// There is data after the end of a file or of the archive.
    #[error("something follows its end")]
    Trailing,
}

/// Appends a file. `name` must be shorter than 100 bytes.
pub(crate) fn append(out: &mut Vec<u8>, name: &str, content: &[u8]) {
    let mut header = [0u8; BLOCK];
    header[..name.len()].copy_from_slice(name.as_bytes());
    put(&mut header, 100, "0000644\0"); // mode
    put(&mut header, 108, "0000000\0"); // user
    put(&mut header, 116, "0000000\0"); // group
    put(&mut header, SIZE.start, &format!("{:011o}\0", content.len()));
    put(&mut header, 136, "00000000000\0"); // time
    header[KIND] = b'0';
    put(&mut header, MAGIC.start, "ustar\x0000");
    let sum = checksum(&header);
    put(&mut header, CHECKSUM.start, &format!("{sum:06o}\0 "));
    out.extend_from_slice(&header);
    out.extend_from_slice(content);
    out.resize(out.len().next_multiple_of(BLOCK), 0);
}

/// Appends the end-of-archive marker.
pub(crate) fn finish(out: &mut Vec<u8>) {
    out.resize(out.len() + 2 * BLOCK, 0);
}

fn put(header: &mut [u8; BLOCK], at: usize, text: &str) {
    header[at..at + text.len()].copy_from_slice(text.as_bytes());
}

/// Sums all bytes of a header. The checksum field itself counts as blanks.
fn checksum(header: &[u8; BLOCK]) -> u32 {
    header.iter().enumerate().map(|(i, b)| if CHECKSUM.contains(&i) { u32::from(b' ') } else { u32::from(*b) }).sum()
}

/// Reads an archive file by file.
pub(crate) struct Reader<R> {
    from: R,
    at: u64,
    files: usize,
    max_files: usize,
}

impl<R: Read> Reader<R> {
    /// Creates a reader that accepts at most `max_files` files and folders.
    pub(crate) fn new(from: R, max_files: usize) -> Self {
        Self { from, at: 0, files: 0, max_files }
    }

    /// Returns the name and content of the next file, or `None` at the end. `limit` returns the maximum size for a
    /// name, and is called before the content is read.
    ///
    /// # Errors
    ///
    /// Fails if the archive is invalid, or if `limit` fails.
    pub(crate) fn next<E: From<TarError>>(
        &mut self,
        mut limit: impl FnMut(&str) -> Result<u64, E>,
    ) -> Result<Option<(String, Vec<u8>)>, E> {
        loop {
            let Some(header) = self.header()? else { return Ok(None) };
            self.files += 1;
            if self.files > self.max_files {
                return Err(TarError::TooMany(self.max_files).into());
            }
            match header.kind {
                b'0' | 0 => {}
                // Skip folders, which the tar program adds. They carry no information.
                b'5' if header.size == 0 => continue,
                other => return Err(TarError::Kind(printable(other)).into()),
            }
            let most = limit(&header.name)?;
            if header.size > most {
                return Err(TarError::TooLarge(most.div_ceil(1 << 20)).into());
            }
            return Ok(Some((header.name, self.content(header.size)?)));
        }
    }

    fn header(&mut self) -> Result<Option<Header>, TarError> {
        let mut block = [0u8; BLOCK];
        let at = self.at;
        self.fill(&mut block)?;
        if block == [0u8; BLOCK] {
            return self.only_zeros().map(|()| None);
        }
        Header::read(&block).map(Some).ok_or(TarError::Header(at))
    }

    fn content(&mut self, size: u64) -> Result<Vec<u8>, TarError> {
        let mut content = Vec::new();
        // Don't allocate in advance, because the size in the header is untrusted.
        let read = (&mut self.from).take(size).read_to_end(&mut content)? as u64;
        if read != size {
            return Err(TarError::Truncated);
        }
        self.at += size;
        let mut padding = [0u8; BLOCK];
        let rest = (size.next_multiple_of(BLOCK as u64) - size) as usize;
        self.fill(&mut padding[..rest])?;
        if padding == [0u8; BLOCK] { Ok(content) } else { Err(TarError::Trailing) }
    }

    /// Checks that only padding follows the first block of zeros. tar pads to 10 KiB, so at most 32 KiB are read.
    fn only_zeros(&mut self) -> Result<(), TarError> {
        let mut rest = Vec::new();
        (&mut self.from).take(32 << 10).read_to_end(&mut rest)?;
        let short = rest.len() < 32 << 10;
        if short && rest.iter().all(|b| *b == 0) { Ok(()) } else { Err(TarError::Trailing) }
    }

    fn fill(&mut self, buffer: &mut [u8]) -> Result<(), TarError> {
        self.at += buffer.len() as u64;
        self.from.read_exact(buffer).map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => TarError::Truncated,
            _ => TarError::Io(error),
        })
    }
}

fn printable(byte: u8) -> char {
    if byte.is_ascii_graphic() { char::from(byte) } else { '?' }
}

struct Header {
    name: String,
    size: u64,
    kind: u8,
}

impl Header {
    fn read(block: &[u8; BLOCK]) -> Option<Self> {
        let good = octal(&block[CHECKSUM])? == u64::from(checksum(block)) && block[MAGIC].starts_with(b"ustar");
        // The prefix field holds the start of a long name, or times if GNU tar is asked to store them. Both are
        // refused.
        let short = block[PREFIX].iter().all(|b| *b == 0);
        if !good || !short {
            return None;
        }
        let name = block[NAME].split(|b| *b == 0).next()?;
        let name = std::str::from_utf8(name).ok()?;
        Some(Self { name: name.trim_prefix("./").to_owned(), size: octal(&block[SIZE])?, kind: block[KIND] })
    }
}

/// Parses an octal number that ends with a blank or NUL. The binary form for sizes above 8 GiB isn't supported.
fn octal(field: &[u8]) -> Option<u64> {
    let text = std::str::from_utf8(field).ok()?.trim_matches(['\0', ' ']);
    if text.is_empty() || !text.bytes().all(|b| matches!(b, b'0'..=b'7')) {
        return None;
    }
    u64::from_str_radix(text, 8).ok()
}

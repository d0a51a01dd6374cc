//! Encodes DNS queries and decodes their answers (RFC 1035), so that the machine only has to send and receive one
//! datagram.
//!
//! This is written by hand because the query must leave from the machine, through bash, python3 or nc, so no resolver
//! library can send it. That leaves one fixed query and eight record types, which is too little to justify a full DNS
//! protocol crate such as hickory-proto. The decoder is fuzzed.

use runbook_model::call::CallError;

/// The longest decoded name in bytes. A name has at most 255 bytes, and replacing an invalid byte takes three.
const MAX_NAME: usize = 3 * 255;

/// A record type that can be queried.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RecordType(u16);

/// The reason why a server's answer has no usable result.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum DnsError {
    #[error("it gave a garbled answer")]
    Garbled,
    #[error("it answered another question")]
    WrongId,
    #[error("it could not find out (SERVFAIL)")]
    ServerFailure,
    #[error("it refused to answer (REFUSED)")]
    Refused,
    #[error("it answered with error {0}")]
    OtherCode(u16),
    #[error("its answer is too long for UDP")]
    Truncated,
}

impl RecordType {
    pub(crate) fn named(name: &str) -> Result<Self, CallError> {
        let number = match name.to_ascii_uppercase().as_str() {
            "A" => 1,
            "NS" => 2,
            "CNAME" => 5,
            "PTR" => 12,
            "MX" => 15,
            "TXT" => 16,
            "AAAA" => 28,
            "SRV" => 33,
            _ => {
                return Err(CallError::Invalid(format!(
                    "`{name}` records cannot be asked for; A, AAAA, CNAME, MX, NS, PTR, SRV and TXT can"
                )));
            }
        };
        Ok(Self(number))
    }
}

/// Encodes a query with this id.
pub(crate) fn question(id: u16, name: &str, record: RecordType) -> Result<Vec<u8>, CallError> {
    let invalid = || CallError::Invalid(format!("`{name}` is no name that DNS could know"));
    let mut bytes = Vec::new();
    bytes.extend_from_slice(&id.to_be_bytes());
    // The header says: recursion desired, one question, and one additional record (EDNS, for answers of up to 4096
    // bytes).
    bytes.extend_from_slice(&[1, 0, 0, 1, 0, 0, 0, 0, 0, 1]);
    let plain = |c: u8| c.is_ascii_alphanumeric() || matches!(c, b'-' | b'_' | b'*');
    for label in name.trim_end_matches('.').split('.') {
        let length = u8::try_from(label.len()).map_err(|_| invalid())?;
        if length == 0 || length > 63 || !label.bytes().all(plain) {
            return Err(invalid());
        }
        bytes.push(length);
        bytes.extend_from_slice(label.as_bytes());
    }
    bytes.push(0);
    bytes.extend_from_slice(&record.0.to_be_bytes());
    bytes.extend_from_slice(&[0, 1]);
    bytes.extend_from_slice(&[0, 0, 41, 16, 0, 0, 0, 0, 0, 0, 0]);
    Ok(bytes)
}

/// Returns the values of the records in an answer. The list is empty if the name has no such records.
pub(crate) fn answers(id: u16, record: RecordType, bytes: &[u8]) -> Result<Vec<String>, DnsError> {
    let mut reader = MessageReader { bytes, at: 0 };

    if reader.number().ok_or(DnsError::Garbled)? != id {
        return Err(DnsError::WrongId);
    }

    let flags = reader.number().ok_or(DnsError::Garbled)?;
    match flags & 0xf {
        0 => {}
        3 => return Ok(Vec::new()),
        2 => return Err(DnsError::ServerFailure),
        5 => return Err(DnsError::Refused),
        other => return Err(DnsError::OtherCode(other)),
    }

    if flags & 0x200 != 0 {
        return Err(DnsError::Truncated);
    }
    let questions = reader.number().ok_or(DnsError::Garbled)?;
    let count = reader.number().ok_or(DnsError::Garbled)?;
    reader.at += 4;
    for _ in 0..questions {
        reader.name().ok_or(DnsError::Garbled)?;
        reader.at += 4;
    }

    let mut values = Vec::new();
    for _ in 0..count {
        let value = reader.record(record).ok_or(DnsError::Garbled)?;
        values.extend(value);
    }
    Ok(values)
}

struct MessageReader<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl MessageReader<'_> {
    fn take(&mut self, length: usize) -> Option<&[u8]> {
        let taken = self.bytes.get(self.at..self.at.checked_add(length)?)?;
        self.at += length;
        Some(taken)
    }

    fn number(&mut self) -> Option<u16> {
        self.take(2)?.try_into().ok().map(u16::from_be_bytes)
    }

    /// Reads a name. It follows a limited number of compression pointers.
    fn name(&mut self) -> Option<String> {
        let mut name = String::new();
        let (mut at, mut back, mut jumps) = (self.at, None, 0);
        loop {
            let length = usize::from(*self.bytes.get(at)?);
            if length & 0xc0 == 0xc0 {
                jumps += 1;
                back = back.or(Some(at + 2));
                at = (length & 0x3f) << 8 | usize::from(*self.bytes.get(at + 1)?);
                if jumps > 32 {
                    return None;
                }
                continue;
            }
            at += 1;
            if length == 0 {
                self.at = back.unwrap_or(at);
                return Some(name);
            }
            if !name.is_empty() {
                name.push('.');
            }
            name.push_str(&String::from_utf8_lossy(self.bytes.get(at..at + length)?));
            // Without this limit, each record could repeat the whole answer.
            if name.len() > MAX_NAME {
                return None;
            }
            at += length;
        }
    }

    /// Reads the next record. The outer `None` means a garbled record, and the inner one a record of another type.
    fn record(&mut self, wanted: RecordType) -> Option<Option<String>> {
        self.name()?;
        let kind = self.number()?;
        self.take(6)?;
        let length = usize::from(self.number()?);
        let end = self.at + length;
        let value = if kind == wanted.0 { Some(self.value(kind, end)?) } else { None };
        self.at = end;
        (end <= self.bytes.len()).then_some(value)
    }

    fn value(&mut self, kind: u16, end: usize) -> Option<String> {
        Some(match kind {
            1 => std::net::Ipv4Addr::from(<[u8; 4]>::try_from(self.take(4)?).ok()?).to_string(),
            28 => std::net::Ipv6Addr::from(<[u8; 16]>::try_from(self.take(16)?).ok()?).to_string(),
            15 => format!("{} {}", self.number()?, self.name()?),
            33 => format!("{} {} {} {}", self.number()?, self.number()?, self.number()?, self.name()?),
            16 => {
                let mut text = String::new();
                while self.at < end {
                    let length = usize::from(*self.take(1)?.first()?);
                    text.push_str(&String::from_utf8_lossy(self.take(length)?));
                }
                text
            }
            _ => self.name()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_what_a_server_answers() {
        let record = RecordType::named("a").expect("known");
        let mut answer = question(7, "node1.lan", record).expect("a name");
        answer[2] = 0x81;
        answer[7] = 1;
        answer.truncate(answer.len() - 11);
        answer.extend_from_slice(&[0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 60, 0, 4, 192, 168, 1, 10]);
        assert_eq!(answers(7, record, &answer), Ok(vec!["192.168.1.10".to_owned()]));
        assert!(answers(8, record, &answer).is_err());
        answer[3] = 3;
        assert_eq!(answers(7, record, &answer), Ok(Vec::new()));
    }

    #[test]
    fn hostile_answers_end() {
        let record = RecordType::named("CNAME").expect("known");
        let mut answer = vec![0, 7, 0x81, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0xc0, 12];
        assert!(answers(7, record, &answer).is_err());
        answer.truncate(5);
        assert!(answers(7, record, &answer).is_err());
        let mut long = vec![0, 7, 0x81, 0, 0, 0, 0, 1, 0, 0, 0, 0];
        for _ in 0..20 {
            long.push(63);
            long.extend_from_slice(&[b'x'; 63]);
        }
        long.extend_from_slice(&[0, 0, 5, 0, 1, 0, 0, 0, 60, 0, 2, 0xc0, 12]);
        assert!(answers(7, record, &long).is_err());
    }

    #[test]
    fn names_are_checked() {
        let record = RecordType::named("A").expect("known");
        for bad in ["", "a..b", "-x y", "$(id).x"] {
            assert!(question(1, bad, record).is_err(), "{bad}");
        }
    }
}

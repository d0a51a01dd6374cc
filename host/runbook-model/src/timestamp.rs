//! Parses the timestamps that people and programs give for the creation of a backup.

use jiff::civil::{Date, DateTime};
use jiff::tz::TimeZone;
use jiff::{Timestamp, ZonedDateTime};

/// The reason why a timestamp is invalid. The message is a fragment that follows the invalid text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum TimestampError {
    /// The text is in none of the accepted formats.
    #[error("is no time: write it as 2026-01-31T03:00:00Z")]
    Malformed,
    /// The time is before 1970.
    #[error("is before 1970")]
    BeforeEpoch,
}

/// Parses a timestamp into milliseconds since 1970.
///
/// The text can be "2026-01-31T03:00:00Z" with any offset, a time without an offset (UTC), a date (midnight UTC), or
/// seconds since 1970 as `stat -c %Y` and `zfs get -p creation` print them.
///
/// # Errors
///
/// The text is none of these, or is before 1970.
pub fn parse(text: &str) -> Result<u64, TimestampError> {
    let text = text.trim();
    let in_utc = |time: DateTime| time.to_zoned_datetime(TimeZone::UTC).map(|zoned: ZonedDateTime| zoned.timestamp());
    let time = match text.parse::<i64>() {
        Ok(seconds) => Timestamp::from_second(seconds),
        Err(_) => text
            .parse::<Timestamp>()
            .or_else(|_| text.parse::<DateTime>().and_then(in_utc))
            .or_else(|_| text.parse::<Date>().and_then(|date| in_utc(date.to_datetime(jiff::civil::Time::midnight())))),
    };
    let time = time.map_err(|_| TimestampError::Malformed)?;
    u64::try_from(time.as_millisecond()).map_err(|_| TimestampError::BeforeEpoch)
}

#[cfg(test)]
mod tests {
    use super::parse;

    #[test]
    fn times_are_read_as_they_are_written() {
        for (text, seconds) in [
            ("2024-01-01T03:00:00Z", 1_704_078_000),
            ("2024-01-01T03:00:00+01:00", 1_704_074_400),
            ("2024-01-01 03:00:00", 1_704_078_000),
            ("2024-01-01T03:00", 1_704_078_000),
            ("2024-01-01", 1_704_067_200),
            ("1704078000\n", 1_704_078_000),
        ] {
            assert_eq!(parse(text), Ok(seconds * 1000), "{text}");
        }
        for text in ["", "yesterday", "2024-13-01", "-5", "99999999999999999999"] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}

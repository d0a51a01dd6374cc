//! The time and time zone of this computer.

use jiff::tz::TimeZone;

/// Returns the current time in milliseconds since 1970.
pub fn now_ms() -> u64 {
    u64::try_from(jiff::Timestamp::now().as_millisecond()).unwrap_or_default()
}

/// Returns the local time zone. If `TZ` isn't set, the rules are read straight from `/etc/localtime`: looking up the
/// zone's name would list the whole time zone database, which takes milliseconds.
pub fn local_time() -> TimeZone {
    let is_unset = std::env::var_os("TZ").is_none();
    let rules = if is_unset { runbook_files::read("/etc/localtime").ok() } else { None };
    rules.and_then(|rules| TimeZone::tzif("Local", &rules).ok()).unwrap_or_else(TimeZone::system)
}

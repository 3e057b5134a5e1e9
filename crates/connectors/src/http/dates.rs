//! Formats the timestamps of CloudEvents.

use time::UtcDateTime;

pub(super) fn rfc3339(unix_ms: u64) -> String {
    let at = UtcDateTime::from_unix_timestamp_nanos(i128::from(unix_ms) * 1_000_000).unwrap_or(UtcDateTime::MAX);
    let (hour, minute, second, ms) = at.as_hms_milli();
    format!("{}T{hour:02}:{minute:02}:{second:02}.{ms:03}Z", at.date())
}

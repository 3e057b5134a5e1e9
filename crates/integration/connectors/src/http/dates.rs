//! Formats the timestamps of CloudEvents, and parses the dates of HTTP.

use std::time::{Duration, SystemTime, UNIX_EPOCH};
use time::{Date, Month, UtcDateTime};

const MONTHS: [&str; 12] = ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];

pub(super) fn rfc3339(unix_ms: u64) -> String {
    let at = UtcDateTime::from_unix_timestamp_nanos(i128::from(unix_ms) * 1_000_000).unwrap_or(UtcDateTime::MAX);
    let (hour, minute, second, ms) = at.as_hms_milli();
    format!("{}T{hour:02}:{minute:02}:{second:02}.{ms:03}Z", at.date())
}

pub(super) fn parse_http_date(text: &str) -> Option<SystemTime> {
    httpdate::parse_http_date(text).ok().or_else(|| parse_lenient_date(text))
}

/// Accepts what `httpdate` rejects: an unpadded day, which Java writes, a wrong weekday and a leap second.
fn parse_lenient_date(text: &str) -> Option<SystemTime> {
    let parts: Vec<&str> = text.split([' ', ':']).collect();
    let [_weekday, day, month, year, hour, minute, second, "GMT"] = parts[..] else { return None };
    let month = Month::January.nth_next(u8::try_from(MONTHS.iter().position(|name| *name == month)?).ok()?);
    let date = Date::from_calendar_date(year.parse().ok()?, month, day.parse().ok()?).ok()?;
    let at = date.with_hms(hour.parse().ok()?, minute.parse().ok()?, 0).ok()?.assume_utc();
    let second = second.parse::<u64>().ok().filter(|second| *second <= 60)?;
    UNIX_EPOCH.checked_add(Duration::from_secs(u64::try_from(at.unix_timestamp()).ok()? + second))
}

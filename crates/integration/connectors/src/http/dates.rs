//! Formats the timestamps of CloudEvents, and parses the dates of HTTP.

use jiff::{Timestamp, civil::DateTime};
use std::time::{SystemTime, UNIX_EPOCH};

pub(super) fn rfc3339(unix_ms: u64) -> String {
    let at = i64::try_from(unix_ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok()).unwrap_or(Timestamp::MAX);
    format!("{at:.3}")
}

pub(super) fn parse_http_date(text: &str) -> Option<SystemTime> {
    httpdate::parse_http_date(text).ok().or_else(|| parse_lenient_date(text))
}

/// Accepts what `httpdate` rejects: an unpadded day, which Java writes, a wrong weekday and a leap second.
fn parse_lenient_date(text: &str) -> Option<SystemTime> {
    let (_weekday, rest) = text.split_once(' ')?;
    let at = DateTime::strptime("%d %b %Y %H:%M:%S GMT", rest).ok()?;
    UNIX_EPOCH.checked_add(at.duration_since(jiff::civil::date(1970, 1, 1).into()).try_into().ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_date_may_have_an_unpadded_day_a_wrong_weekday_or_a_leap_second() {
        for (text, exact) in [
            ("Sun, 6 Nov 1994 08:49:37 GMT", "Sun, 06 Nov 1994 08:49:37 GMT"),
            ("Mon, 31 Dec 9999 23:59:60 GMT", "Fri, 31 Dec 9999 23:59:59 GMT"),
        ] {
            assert_eq!(parse_http_date(text), Some(httpdate::parse_http_date(exact).unwrap()), "{text}");
        }
    }
}

//! Implements `rollcall audit`, which lists the audit log.

use super::{arguments::ManagementArguments, duration::parse_duration_ms, listing::Listing, table::cells};
use crate::utc::utc;
use clap::{Args, builder::NonEmptyStringValueParser};
use jiff::Timestamp;
use rollcall_api_model::{AuditPage, AuditRecord};
use rollcall_terminal::{failure::Failure, output};
use std::time::{SystemTime, UNIX_EPOCH};

const TIME_ERROR: &str =
    "expected an age such as 6h, a date such as 2026-03-01, or a time with a zone such as 2026-03-01T08:00:00Z";
const INCOMPLETE_WARNING: &str =
    "warning: the cluster has dropped older records that may match; search the nodes' logs for rollcall::audit";

const AUDIT: Listing<AuditPage> = Listing {
    path: "audit",
    next: |page| page.next.map(|number| number.to_string()),
    unanswered: |_| &[],
    cursor_parameter: "before",
    header: &["time", "number", "user", "address", "node", "action", "object", "detail"],
    row: |record| {
        let AuditRecord { at, number, by, source, node, action, object, detail } = record;
        cells(&[&utc(*at), number, by, source, node, action, object, detail])
    },
};

#[derive(Args, Debug)]
pub struct AuditArguments {
    /// Only this author, exactly as the list shows it.
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    by: Option<String>,
    /// Only these actions, such as `put_user,delete_user`.
    #[arg(long, value_name = "ACTIONS", value_parser = NonEmptyStringValueParser::new())]
    action: Vec<String>,
    /// Only objects that contain this text, ignoring case.
    #[arg(long, value_name = "TEXT", value_parser = NonEmptyStringValueParser::new())]
    object: Option<String>,
    /// Only records from this time on: an age such as `6h`, a date in UTC, or an RFC 3339 time.
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    since: Option<u64>,
    /// Only records before this time.
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    until: Option<u64>,
    /// Only records with a higher number, oldest first instead of newest first.
    #[arg(long, value_name = "NUMBER")]
    after: Option<u64>,
    /// Maximum number of records.
    #[arg(long, value_name = "N", default_value_t = 100)]
    limit: usize,
    #[command(flatten)]
    api: ManagementArguments,
}

/// Returns a Unix time in milliseconds.
fn parse_time(text: &str) -> Result<u64, &'static str> {
    if let Ok(age_ms) = parse_duration_ms(text) {
        let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
        return u64::try_from(now_ms.saturating_sub(age_ms.into())).map_err(|_| TIME_ERROR);
    }
    let parse = |text: &str| text.parse::<Timestamp>().ok();
    let at = parse(text).or_else(|| parse(&format!("{text}T00:00:00Z"))).ok_or(TIME_ERROR)?;
    u64::try_from(at.as_millisecond()).map_err(|_| "the time must not be before 1970")
}

pub fn list(arguments: &AuditArguments) -> Result<(), Failure> {
    let AuditArguments { by, action, object, since, until, after, limit, api } = arguments;
    let action = (!action.is_empty()).then(|| action.join(","));
    let [since, until, after] = [since, until, after].map(|number| number.as_ref().map(u64::to_string));
    let filters =
        [("by", by), ("action", &action), ("object", object), ("since", &since), ("until", &until), ("after", &after)];
    let listing = if after.is_some() { Listing { cursor_parameter: "after", ..AUDIT } } else { AUDIT };
    let mut incomplete = false;
    listing.print_and_inspect(api, &filters, Some(*limit), |page| incomplete |= page.incomplete)?;

    if incomplete {
        output::print_stderr(INCOMPLETE_WARNING);
    }

    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{TIME_ERROR, parse_time};

    #[test]
    fn a_time_is_an_age_a_date_or_a_timestamp_with_a_zone() {
        for text in ["2000-02-29", "2000-02-29T00:00:00.000Z", "2000-02-29T02:00:00+02:00"] {
            assert_eq!(parse_time(text), Ok(951_782_400_000), "{text}");
        }
        assert!(parse_time("2d").unwrap() < parse_time("1d").unwrap());
        for text in ["", "7", "yesterday", "2001-02-29", "2000-02-29T08:00:00", "01/02/2000"] {
            assert_eq!(parse_time(text), Err(TIME_ERROR), "{text}");
        }
    }
}

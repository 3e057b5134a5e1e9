//! Time functions. The current time is when the broker received the message, and the local time zone is UTC.

use super::time_format::{Format, parse_zone};
use super::{Call, Function, define};
use crate::error::{Evaluated, invalid};
use crate::value::Value;
use jiff::Timestamp;
use jiff::tz::{Offset, TimeZone};

const MILLISECOND: i128 = 1_000_000;
/// The cost of one byte of a format.
const FORMAT_BYTE_COST: usize = 24;

pub(super) const FUNCTIONS: &[Function] = &[
    define("timestamp", 0..=0, |call| Ok(in_unit(now(call)?, MILLISECOND))),
    define("now_timestamp", 0..=1, |call| Ok(in_unit(now(call)?, unit(call, 0)?))),
    define("now_rfc3339", 0..=1, |call| rfc3339(call, now(call)?, unit(call, 0)?)),
    define("unix_ts_to_rfc3339", 1..=2, |call| {
        rfc3339(call, instant(call.integer(0)?, unit(call, 1)?)?, unit(call, 1)?)
    }),
    define("rfc3339_to_unix_ts", 1..=2, |call| {
        Ok(in_unit(call.text(0)?.parse().map_err(|_| call.wrong(0, "an RFC 3339 time"))?, unit(call, 1)?))
    }),
    define("timezone_to_offset_seconds", 1..=1, |call| {
        Ok(i128::from(zone(call, 0)?.to_offset(now(call)?).seconds()).into())
    }),
    define("format_date", 3..=4, |call| {
        let unit = unit(call, 0)?;
        let count = if call.has(3) { call.integer(3)? } else { now(call)?.as_nanosecond() / unit };
        Ok(format(call, 2, Format::emqx)?.print(instant(count, unit)?, &zone(call, 1)?).into())
    }),
    define("date_to_unix_ts", 3..=4, |call| {
        let (zone, next) = if call.has(3) { (zone(call, 1)?, 2) } else { (TimeZone::UTC, 1) };
        Ok(in_unit(format(call, next, Format::emqx)?.read(&call.text(next + 1)?, zone)?, unit(call, 0)?))
    }),
    define("parse_time", 2..=3, |call| {
        let zone = if call.has(2) { zone(call, 2)? } else { TimeZone::UTC };
        Ok(format(call, 0, Format::joda)?.print(instant(call.integer(1)?, MILLISECOND)?, &zone).into())
    }),
    define("time_to_epoch", 2..=2, |call| {
        Ok(in_unit(format(call, 1, Format::jdk)?.read(&call.text(0)?, TimeZone::UTC)?, MILLISECOND))
    }),
];

/// Checks the formats and time zones that are literals.
pub(super) fn check(function: &str, literals: &[Option<&str>]) -> Evaluated<()> {
    let (format, zone) = match (function, literals) {
        ("parse_time", [format, ..]) => (format.map(Format::joda), literals.get(2).copied().flatten()),
        ("time_to_epoch", [_, format]) => (format.map(Format::jdk), None),
        ("date_to_unix_ts", [_, format, _]) => (format.map(Format::emqx), None),
        ("format_date" | "date_to_unix_ts", [_, zone, format, ..]) => (format.map(Format::emqx), *zone),
        _ => return Ok(()),
    };

    match zone {
        Some(name) if parse_zone(name).is_none() => Err(invalid(format!("the time zone '{name}' is unknown"))),
        _ => format.transpose().map(drop),
    }
}

fn format(call: &Call<'_>, index: usize, parse: fn(&str) -> Evaluated<Format>) -> Evaluated<Format> {
    let text = call.text(index)?;
    call.context.work.spend_each(text.len(), FORMAT_BYTE_COST)?;
    parse(&text)
}

/// Returns the unit in nanoseconds.
fn unit(call: &Call<'_>, index: usize) -> Evaluated<i128> {
    Ok(match call.option(index)? {
        "second" => 1_000 * MILLISECOND,
        "millisecond" => MILLISECOND,
        "microsecond" => 1_000,
        _ => 1,
    })
}

fn zone(call: &Call<'_>, index: usize) -> Evaluated<TimeZone> {
    let zone = match call.value(index) {
        Value::Integer(seconds) => {
            i32::try_from(*seconds).ok().and_then(|seconds| Offset::from_seconds(seconds).ok()).map(TimeZone::fixed)
        }
        value => value.as_str().and_then(parse_zone),
    };
    zone.ok_or_else(|| call.wrong(index, "a time zone, or an offset such as '+08:00'"))
}

fn now(call: &Call<'_>) -> Evaluated<Timestamp> {
    instant(call.context.input.record.id.time().unix_ms().into(), MILLISECOND)
}

fn instant(count: i128, unit: i128) -> Evaluated<Timestamp> {
    let range = Timestamp::MIN.as_nanosecond()..=Timestamp::MAX.as_nanosecond();
    let nanoseconds = count.checked_mul(unit).filter(|nanoseconds| range.contains(nanoseconds));
    let time = nanoseconds.and_then(|nanoseconds| Timestamp::from_nanosecond(nanoseconds).ok());
    time.ok_or_else(|| invalid("the time is beyond the year 9999; check its unit"))
}

fn in_unit(time: Timestamp, unit: i128) -> Value {
    time.as_nanosecond().div_euclid(unit).into()
}

fn rfc3339(call: &Call<'_>, time: Timestamp, unit: i128) -> Evaluated<Value> {
    let decimals = 9 - unit.ilog10() as usize;
    let text = format!("{time:.decimals$}").replace('Z', "+00:00");
    call.context.work.spend_each(text.len(), FORMAT_BYTE_COST).map(|()| text.into())
}

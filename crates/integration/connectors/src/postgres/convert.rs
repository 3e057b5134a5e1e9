//! Converts a value to the input of a column's type. PostgreSQL parses the result, and rejects what does not fit.

use super::json;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use jiff::{Timestamp, fmt::rfc2822};
use rollcall_postgres::Parameter;
use std::borrow::Cow;

/// PostgreSQL's limit.
const ARRAY_DIMENSIONS_MAX: usize = 6;
/// A Unix time has the largest unit in which it is below this: until the year 5138 in seconds, from 1973 in the others.
const UNIX_TIME_MAX: f64 = 1e11;
/// The digits of a current Unix time in each unit. A string of another length may be a date, such as `20260131`.
const UNIX_TIME_DIGITS: [usize; 4] = [10, 13, 16, 19];
/// Up to here, a float holds every integer.
const EXACT_FLOAT_MAX: f64 = (1_u64 << 53) as f64;

pub(super) enum Value<'a> {
    /// The text of one JSON value.
    Json(Cow<'a, str>),
    Text(Cow<'a, str>),
    /// A payload, which may be JSON, text or binary.
    Bytes(Cow<'a, [u8]>),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Integer,
    Number,
    /// PostgreSQL ignores the offset in a value for a column without a time zone.
    Timestamp,
    /// A date, or a timestamp with a time zone.
    Date,
    Json,
    Bytes,
    Text,
    Other,
}

#[derive(Clone, Copy)]
pub(super) struct ColumnType {
    kind: Kind,
    is_array: bool,
}

impl ColumnType {
    pub(super) fn new(name: &str, is_array: bool) -> Self {
        let kind = match name {
            "int2" | "int4" | "int8" | "bool" => Kind::Integer,
            "float4" | "float8" | "numeric" => Kind::Number,
            "timestamp" => Kind::Timestamp,
            "timestamptz" | "date" => Kind::Date,
            "json" | "jsonb" => Kind::Json,
            "bytea" => Kind::Bytes,
            "text" | "varchar" | "bpchar" | "citext" => Kind::Text,
            _ => Kind::Other,
        };

        ColumnType { kind, is_array }
    }

    pub(super) fn is_text(self) -> bool {
        self.kind == Kind::Text && !self.is_array
    }

    pub(super) fn convert(self, value: &Value<'_>) -> Result<Parameter, &'static str> {
        match value {
            Value::Json(json) => self.convert_json(json),
            Value::Text(text) => Ok(self.convert_text(text)),
            Value::Bytes(bytes) if self.kind == Kind::Bytes && !self.is_array => Ok(Parameter::Binary(bytes.to_vec())),
            Value::Bytes(bytes) => match str::from_utf8(bytes) {
                Ok(text) if self.is_text() => Ok(self.convert_text(text)),
                Ok(text) => {
                    json::document(text).map_or_else(|| Ok(self.convert_text(text)), |json| self.convert_json(&json))
                }
                Err(_) => Ok(self.convert_text(&STANDARD.encode(bytes))),
            },
        }
    }

    fn convert_json(self, json: &str) -> Result<Parameter, &'static str> {
        Ok(Parameter::Text(match self.kind {
            _ if json == "null" => return Ok(Parameter::Null),
            _ if self.is_array && json.starts_with('[') => self.array(json, ARRAY_DIMENSIONS_MAX)?,
            Kind::Json if !self.is_array => json::embedded(json).unwrap_or_else(|| json.to_owned()),
            _ if json.starts_with('"') => {
                return Ok(self.convert_text(&json::string(json).ok_or("the text is not valid Unicode")?));
            }
            Kind::Integer | Kind::Number if matches!(json, "true" | "false") => u8::from(json == "true").to_string(),
            Kind::Timestamp | Kind::Date => unix_time(json).ok_or("expected a Unix time or a date as text")?,
            _ => return Ok(self.convert_text(json)),
        }))
    }

    fn convert_text(self, text: &str) -> Parameter {
        let is_unix_time = || UNIX_TIME_DIGITS.contains(&text.bytes().take_while(u8::is_ascii_digit).count());
        let converted = match self.kind {
            _ if self.is_array => {
                let array = json::value(text).filter(|json| json.starts_with('['));
                array.and_then(|json| self.array(json, ARRAY_DIMENSIONS_MAX).ok())
            }
            Kind::Bytes => return Parameter::Binary(text.into()),
            Kind::Json => Some(serde_json::Value::from(text).to_string()),
            Kind::Integer => whole_number(text.trim()),
            Kind::Timestamp | Kind::Date if is_unix_time() => unix_time(text),
            Kind::Timestamp => time_with_offset(text.trim()).map(|time| time.to_string()),
            _ => None,
        };

        Parameter::Text(converted.unwrap_or_else(|| text.to_owned()))
    }

    fn array(self, json: &str, dimensions: usize) -> Result<String, &'static str> {
        let inner = dimensions.checked_sub(1).ok_or("the array has too many dimensions")?;
        let element = |json: &str| {
            if json.starts_with('[') && self.kind != Kind::Json {
                return self.array(json, inner);
            }

            Ok(match (ColumnType { is_array: false, ..self }).convert_json(json)? {
                Parameter::Null => "NULL".to_owned(),
                Parameter::Text(text) => format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\"")),
                Parameter::Binary(bytes) => format!(r"\\x{}", hex::encode(bytes)),
            })
        };

        Ok(format!("{{{}}}", json::elements(json).map(element).collect::<Result<Vec<_>, _>>()?.join(",")))
    }
}

/// Rewrites `3.0` and `3e2`, which PostgreSQL rejects as integers. It never rounds.
fn whole_number(text: &str) -> Option<String> {
    if text.contains(['e', 'E']) {
        let number = text.parse::<f64>().ok().filter(|one| one.fract() == 0.0 && one.abs() < EXACT_FLOAT_MAX)?;
        return Some((number as i64).to_string());
    }
    let (whole, fraction) = text.split_once('.')?;
    fraction.bytes().all(|digit| digit == b'0').then(|| whole.to_owned())
}

/// Takes RFC 3339, also with a space before the offset and a zone name after it, and RFC 2822.
fn time_with_offset(text: &str) -> Option<Timestamp> {
    let spaced = || {
        let (time, zone) = text.split_at(text.find(" +").or_else(|| text.find(" -"))?);
        format!("{time}{}", zone.split_whitespace().next()?).parse().ok()
    };
    text.parse().ok().or_else(spaced).or_else(|| rfc2822::DateTimeParser::new().parse_timestamp(text).ok())
}

/// Takes seconds, milliseconds, microseconds or nanoseconds, and returns RFC 3339 in UTC.
fn unix_time(text: &str) -> Option<String> {
    let number: f64 = text.parse().ok()?;
    let per_second = [1.0, 1e3, 1e6, 1e9].into_iter().find(|units| number.abs() < UNIX_TIME_MAX * units)?;
    let micros = match text.parse::<i128>() {
        Ok(whole) => (whole * 1_000_000 / per_second as i128) as i64,
        Err(_) => (number * (1e6 / per_second)).round() as i64,
    };
    Timestamp::from_microsecond(micros).ok().map(|time| time.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_unit_of_a_unix_time_follows_from_its_size() {
        for text in ["1700000000.25", "1700000000250", "1.70000000025e12", "1700000000250000", "1700000000250000999"] {
            assert_eq!(unix_time(text).unwrap(), "2023-11-14T22:13:20.25Z", "{text}");
        }
        assert_eq!(["1e30", "NaN", "true"].map(unix_time), [None, None, None]);
    }

    #[test]
    fn only_whole_numbers_become_integers() {
        assert_eq!(whole_number("9007199254740993.00").unwrap(), "9007199254740993");
        assert_eq!(whole_number("-3e2").unwrap(), "-300");
        assert_eq!(["3.5", "1e-1", "1e30"].map(whole_number), [None, None, None]);
    }

    #[test]
    fn a_deeply_nested_array_is_rejected() {
        let nested = "[".repeat(10_000) + &"]".repeat(10_000);
        assert!(ColumnType::new("int4", true).convert(&Value::Bytes(nested.as_bytes().into())).is_err());
    }
}

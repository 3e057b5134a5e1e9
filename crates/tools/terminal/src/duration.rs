//! Parses and formats durations such as `500ms` and `10m`.

use clap::builder::ValueParser;
use jiff::{SpanRelativeTo, fmt::friendly::SpanParser};
use std::ops::RangeInclusive;

/// Each unit with its milliseconds, largest first.
const UNITS: [(&str, u64); 5] = [("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1_000), ("ms", 1)];

pub fn parse_ms(text: &str) -> Result<u64, &'static str> {
    const EXPECTED: &str = "expected a number and a unit (ms, s, m, h or d), such as 30s";

    // The library would read a time of day, such as `10:30:00`, as a duration.
    let span = SpanParser::new().parse_span(text).ok().filter(|_| !text.contains(':')).ok_or(EXPECTED)?;
    let duration = span.to_duration(SpanRelativeTo::days_are_24_hours()).map_err(|_| EXPECTED)?;
    if duration.subsec_nanos() % 1_000_000 != 0 {
        return Err("expected whole milliseconds");
    }

    u64::try_from(duration.as_millis()).map_err(|_| EXPECTED)
}

pub fn parse_seconds(text: &str) -> Result<u64, &'static str> {
    let ms = parse_ms(text)?;
    if ms.is_multiple_of(1_000) { Ok(ms / 1_000) } else { Err("expected whole seconds") }
}

/// Uses the largest unit that loses nothing.
pub fn format_ms(ms: u64) -> String {
    let (unit, size) = UNITS.into_iter().find(|(_, size)| ms > 0 && ms.is_multiple_of(*size)).unwrap_or(("s", 1_000));
    format!("{}{unit}", ms / size)
}

/// Returns the parser of an option whose field counts seconds.
pub fn seconds<T: TryFrom<u64> + Clone + Send + Sync + 'static>(range: RangeInclusive<u64>) -> ValueParser {
    ValueParser::new(move |text: &str| -> Result<T, String> { bounded(parse_seconds(text)?, &range, 1_000) })
}

/// Returns the parser of an option whose field counts milliseconds.
pub fn millis<T: TryFrom<u64> + Clone + Send + Sync + 'static>(range: RangeInclusive<u64>) -> ValueParser {
    ValueParser::new(move |text: &str| -> Result<T, String> { bounded(parse_ms(text)?, &range, 1) })
}

fn bounded<T: TryFrom<u64>>(count: u64, range: &RangeInclusive<u64>, unit_ms: u64) -> Result<T, String> {
    T::try_from(count).ok().filter(|_| range.contains(&count)).ok_or_else(|| {
        let [min, max] = [range.start(), range.end()].map(|bound| format_ms(bound.saturating_mul(unit_ms)));
        format!("must be from {min} to {max}")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_needs_a_unit_and_is_never_rounded() {
        assert_eq!(["5ms", "5s", "5m"].map(parse_ms), [Ok(5), Ok(5_000), Ok(300_000)]);
        assert_eq!(["2000ms", "1.5h", "1h30m", "7d"].map(parse_seconds), [Ok(2), Ok(5_400), Ok(5_400), Ok(604_800)]);
        for text in
            ["", "5", "s", "-1s", "1.5s", "1500ms", "1us", "10M", "1mo", "10:30:00", "1s ago", "18446744073709551615d"]
        {
            assert!(parse_seconds(text).is_err(), "{text}");
        }
    }

    #[test]
    fn the_error_states_the_range_as_durations() {
        assert_eq!(bounded::<u16>(3_600, &(1..=3_600), 1_000), Ok(3_600));
        assert_eq!(bounded::<u16>(3_601, &(1..=3_600), 1_000).unwrap_err(), "must be from 1s to 1h");
    }
}

//! Parses and formats durations of whole seconds, such as `10m`.

use rollcall_terminal::duration;

pub(super) fn parse_duration_ms(text: &str) -> Result<u64, &'static str> {
    Ok(duration::parse_seconds(text)? * 1_000)
}

pub(super) fn parse_seconds(text: &str) -> Result<u32, &'static str> {
    u32::try_from(duration::parse_seconds(text)?).map_err(|_| "the duration is too long")
}

pub(super) fn format_seconds(seconds: u64) -> String {
    duration::format_ms(seconds.saturating_mul(1_000))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_is_printed_as_it_is_typed() {
        for text in ["0s", "90s", "10m", "36h", "7d"] {
            assert_eq!(format_seconds(parse_seconds(text).unwrap().into()), text);
        }
        for text in ["", "10", "-1s", "1.5s", "99999d"] {
            assert!(parse_seconds(text).is_err(), "{text}");
        }
    }
}

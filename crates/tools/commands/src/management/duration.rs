//! Parses and formats durations of whole seconds, such as `10m`.

pub(super) fn parse_duration_ms(text: &str) -> Result<u64, &'static str> {
    let in_unit =
        |(unit, seconds): (char, u64)| text.strip_suffix(unit)?.parse::<u64>().ok()?.checked_mul(seconds * 1_000);
    [('s', 1), ('m', 60), ('h', 3_600), ('d', 86_400)]
        .into_iter()
        .find_map(in_unit)
        .ok_or("expected a number and s, m, h or d")
}

pub(super) fn parse_seconds(text: &str) -> Result<u32, &'static str> {
    u32::try_from(parse_duration_ms(text)? / 1_000).map_err(|_| "the duration is too long")
}

/// Uses the largest unit that loses nothing.
pub(super) fn format_seconds(seconds: u64) -> String {
    let units = [('d', 86_400), ('h', 3_600), ('m', 60)];
    let exact = units.into_iter().find(|(_, size)| seconds > 0 && seconds.is_multiple_of(*size));
    let (unit, size) = exact.unwrap_or(('s', 1));
    format!("{}{unit}", seconds / size)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_is_printed_as_it_is_typed() {
        for text in ["0s", "90s", "10m", "36h", "7d"] {
            assert_eq!(format_seconds(parse_seconds(text).unwrap().into()), text);
        }
        for text in ["", "10", "-1s", "1.5h", "99999d"] {
            assert!(parse_seconds(text).is_err(), "{text}");
        }
    }
}

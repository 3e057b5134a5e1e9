//! Recognizes cells that a spreadsheet wrote in place of an identifier.

use crate::column_key;
use std::net::Ipv4Addr;

const TOTAL_LABELS: [&str; 9] =
    ["total", "totals", "subtotal", "grandtotal", "sum", "summe", "gesamt", "\u{5408}\u{8ba1}", "\u{603b}\u{8ba1}"];
const GROUP_SEPARATORS: [char; 7] = [',', '.', ' ', '\'', '\u{2019}', '\u{a0}', '\u{202f}'];
const FORMULA_ERRORS: [&str; 7] = ["#N/A", "#REF!", "#VALUE!", "#NAME?", "#DIV/0!", "#NUM!", "#NULL!"];

/// Returns what the cell looks like and how to correct it, if it is probably not the identifier that was meant.
#[must_use]
pub fn spreadsheet_artifact(cell: &str) -> Option<&'static str> {
    if is_scientific_notation(cell) {
        Some("looks like a number that a spreadsheet rounded; format the column as text and enter it again")
    } else if is_formatted_number(cell) {
        Some("looks like a number to which a spreadsheet added separators or decimals; format the column as text")
    } else if is_date(cell) {
        Some("looks like a date; if a spreadsheet converted it, format the column as text and enter it again")
    } else if FORMULA_ERRORS.contains(&cell) || cell.starts_with("=\"") {
        Some("looks like a spreadsheet formula or its error; replace it with the value")
    } else if is_total(cell) {
        Some("looks like the label of a row of totals; remove the row")
    } else {
        None
    }
}

/// Returns true if a spreadsheet has replaced the cell's value. It is strict, because a password may be any text.
#[must_use]
pub fn is_spreadsheet_damage(cell: &str) -> bool {
    let is_text_formula = cell.strip_prefix("=\"").is_some_and(|rest| rest.ends_with('"'));
    is_scientific_notation(cell) || FORMULA_ERRORS.contains(&cell) || is_text_formula
}

/// The exponent must have a sign, because `12E45` is a plausible hexadecimal id.
pub(crate) fn is_scientific_notation(cell: &str) -> bool {
    let parts = cell.split_once("E+").or_else(|| cell.split_once("e+"));
    parts.is_some_and(|(mantissa, exponent)| mantissa.splitn(2, ['.', ',']).all(is_number) && is_number(exponent))
}

fn is_total(cell: &str) -> bool {
    let label = cell.rsplit_once([':', ' ']).filter(|(_, count)| is_number(count)).map_or(cell, |(label, _)| label);
    let before_count = cell.split_once(": ").map(|(label, _)| label);

    [label].into_iter().chain(before_count).any(|label| TOTAL_LABELS.contains(&column_key(label).as_str()))
}

fn is_number(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Returns true for `42.00` and `356,938,035`.
fn is_formatted_number(cell: &str) -> bool {
    if cell.parse::<Ipv4Addr>().is_ok() {
        return false;
    }

    let is_zero = |decimals: &str| !decimals.is_empty() && decimals.bytes().all(|byte| byte == b'0');
    let whole = cell.rsplit_once(['.', ',']).filter(|(_, decimals)| is_zero(decimals)).map(|(whole, _)| whole);
    whole.is_some_and(|whole| is_number(whole) || has_digit_groups(whole)) || has_digit_groups(cell)
}

/// The groups in the middle have two digits in India, and three elsewhere.
fn has_digit_groups(text: &str) -> bool {
    GROUP_SEPARATORS.into_iter().any(|separator| {
        let groups: Vec<&str> = text.split(separator).collect();
        let [first, middle @ .., last] = &groups[..] else { return false };

        let middle_digits = if separator == ',' { 2..=3 } else { 3..=3 };

        // `101.205` is more often a building and a room.
        groups.iter().all(|group| is_number(group))
            && (separator != '.' || !middle.is_empty())
            && (first.len() <= 3 && !first.starts_with('0'))
            && middle.iter().all(|group| middle_digits.contains(&group.len()))
            && last.len() == 3
    })
}

/// Returns true for `2026-03-01`, also with a time.
#[must_use]
pub fn is_date(cell: &str) -> bool {
    let date = cell.split_once([' ', 'T']).filter(|(_, time)| time.contains(':')).map_or(cell, |(date, _)| date);
    let parts: Vec<&str> = date.split('-').collect();
    let [year, month, day] = parts[..] else { return false };

    let is_within = |text: &str, digits, last| text.len() == digits && is_number(text) && text <= last;
    is_within(year, 4, "2099") && year >= "1899" && is_within(month, 2, "12") && is_within(day, 2, "31")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rounded_numbers_formulas_and_totals_are_recognized_and_similar_ids_are_not() {
        for cell in
            ["8.61234E+14", "8,61234e+14", "1E+15", "#N/A", "=\"007\"", "Total: 2", "Total: 2 devices", "Grand total:"]
        {
            assert!(spreadsheet_artifact(cell).is_some(), "{cell}");
        }
        for cell in ["356,938,035", "356938.00", "42,0", "1.234.567,00", "356 938 035", "35,69,38,035", "2026-03-01"] {
            assert!(spreadsheet_artifact(cell).is_some(), "{cell}");
        }
        for cell in [
            "861234000000001",
            "12E45",
            "E+1",
            "total-1",
            "1.2",
            "",
            "192.168.100.200",
            "1.2.0",
            "101.205",
            "2024-05-12T001",
        ] {
            assert_eq!(spreadsheet_artifact(cell), None, "{cell}");
        }
    }
}

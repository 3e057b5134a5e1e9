//! Writes a roll call as CSV that a spreadsheet opens without evaluating or changing the users' text.

use csv::{Terminator, WriterBuilder};
use jiff::Timestamp;
use rollcall_api_model::{LabelCount, LastRejection, RollCall};
use rollcall_import::sheet::{has_text_mark, is_converted_text};
use std::{collections::BTreeMap, iter::once};

/// Without it, Excel does not read the file as UTF-8.
const BYTE_ORDER_MARK: &str = "\u{feff}";
/// Spreadsheets show longer numbers in scientific notation.
const EXACT_DIGITS_MAX: usize = 11;
/// Devices may have different labels each, and every column adds to every row.
const LABEL_COLUMNS_MAX: usize = 100;
const COLUMNS: [&str; 7] =
    ["client_id", "username", "state", "last_seen", "disconnect_reason", "rejection_best_effort", "rejected_at"];

pub(super) fn of_missing(report: &RollCall) -> String {
    let labels = label_columns(report);

    let mut header = COLUMNS.map(str::to_owned).to_vec();
    header.extend(labels.iter().map(|name| text(&format!("property.{name}"))));

    let devices = report.missing.iter().map(|device| {
        let mut cells = vec![
            text(&device.client_id),
            text(device.username.as_deref().unwrap_or_default()),
            device.state.clone(),
            device.last_seen.map(utc).unwrap_or_default(),
            device.reason.clone().unwrap_or_default(),
        ];
        cells.extend(rejection_cells(device.rejection.as_ref()));
        cells.extend(labels.iter().map(|name| device.labels.get(*name).map(|value| text(value)).unwrap_or_default()));
        cells
    });

    let users = report.missing_users.iter().map(|user| {
        let mut cells =
            vec![String::new(), text(&user.username), "never_connected".to_owned(), String::new(), String::new()];
        cells.extend(rejection_cells(user.rejection.as_ref()));
        cells.resize(header.len(), String::new());
        cells
    });

    write(&header, devices.chain(users))
}

pub(super) fn of_values(label: &str, rows: &[LabelCount]) -> String {
    let mut header = vec![text(label)];
    header.extend(["devices", "online", "offline", "never_connected", "online_percent_of_all"].map(str::to_owned));

    let rows = rows.iter().map(|row| {
        let mut cells = vec![text(row.value.as_deref().unwrap_or_default())];
        cells.extend([row.devices, row.online, row.offline, row.never_connected].map(|count| count.to_string()));
        cells.push(row.online_percent_of_all.to_string());
        cells
    });

    write(&header, rows)
}

/// Returns the most common labels, sorted by name.
fn label_columns(report: &RollCall) -> Vec<&str> {
    let mut uses = BTreeMap::<&str, usize>::new();
    for name in report.missing.iter().flat_map(|device| device.labels.keys()) {
        *uses.entry(name.as_str()).or_default() += 1;
    }

    let mut names: Vec<&str> = uses.keys().copied().collect();
    names.sort_by_key(|name| std::cmp::Reverse(uses[name]));
    names.truncate(LABEL_COLUMNS_MAX);
    names.sort_unstable();
    names
}

fn rejection_cells(rejection: Option<&LastRejection>) -> [String; 2] {
    rejection.map(|rejection| [text(&rejection.reason), utc(rejection.at)]).unwrap_or_default()
}

fn write(header: &[String], rows: impl Iterator<Item = Vec<String>>) -> String {
    let mut writer = WriterBuilder::new().terminator(Terminator::CRLF).from_writer(Vec::from(BYTE_ORDER_MARK));

    // Writing to memory cannot fail, and all rows are as long as the header.
    for row in once(header.to_vec()).chain(rows) {
        let _ = writer.write_record(row);
    }

    String::from_utf8(writer.into_inner().unwrap_or_default()).unwrap_or_default()
}

/// Returns the cell for a user's text. An apostrophe marks what a spreadsheet would evaluate, round or convert.
fn text(value: &str) -> String {
    let mut cell = String::new();

    // Where the list separator is a semicolon or a tab, a spreadsheet starts a new cell there, even between quotes.
    for part in value.split_inclusive([';', '\t', '\r', '\n']) {
        if is_formula(part) || (cell.is_empty() && needs_mark(value)) {
            cell.push('\'');
        }
        cell.push_str(part);
    }

    cell
}

/// A value that already looks marked gets another mark, because the import removes one.
fn needs_mark(value: &str) -> bool {
    is_fragile_number(value) || is_formatted_number(value) || is_converted_text(value) || has_text_mark(value)
}

fn is_formula(value: &str) -> bool {
    value.trim_start_matches(|c: char| c.is_whitespace() || c == '"').starts_with(['=', '+', '-', '@'])
}

/// Returns true for `007`, `1.10`, `12E45` or an IMEI.
fn is_fragile_number(value: &str) -> bool {
    let is_changed = |number: f64| value.len() > EXACT_DIGITS_MAX || number.to_string() != value;
    value.starts_with(|c: char| c.is_ascii_digit() || c == '.') && value.parse().is_ok_and(is_changed)
}

/// Returns true for `3-12`, `10:30`, `1,50` or `50%`, which a spreadsheet converts to a date, a time or a number.
fn is_formatted_number(value: &str) -> bool {
    value.starts_with(|c: char| c.is_ascii_digit())
        && value.contains(['-', '/', ':', ',', '%'])
        && value.chars().all(|c| c.is_ascii_digit() || "-/:,.% ".contains(c))
}

fn utc(unix_ms: u64) -> String {
    let at = i64::try_from(unix_ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok()).unwrap_or(Timestamp::MAX);
    format!("{at:.0}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_api_model::{MissingDevice, MissingUser};
    use rollcall_import::sheet::{Sheet, SheetOptions};

    fn written(value: &str) -> String {
        let file = write(&[text(value)], std::iter::empty());
        file.strip_prefix(BYTE_ORDER_MARK).unwrap().strip_suffix("\r\n").unwrap().to_owned()
    }

    #[test]
    fn formulas_and_fragile_numbers_stay_text() {
        for value in ["=1+1", "+47", "-1", "@a", " =1", "007", "1.10", "12E45", "861234000000001"] {
            assert_eq!(text(value), format!("'{value}"));
        }
        for value in ["", "oslo", "a-1", "42", "1.2", "1.2.3", "inf", "规"] {
            assert_eq!(text(value), value);
        }

        assert_eq!(written("a,\"b\""), "\"a,\"\"b\"\"\"");
        assert_eq!(text("a;=1\t+b"), "a;'=1\t'+b");
        assert_eq!(written("a;=1\n@b"), "\"a;'=1\n'@b\"");
    }

    #[test]
    fn dates_times_and_percentages_stay_text() {
        for value in ["3-12", "2024-05", "1/2", "10:30", "50%", "1.5 %", "2024-05-01 10:30"] {
            assert_eq!(text(value), format!("'{value}"));
        }
        for value in ["3-a", "10.0.0.1", "1 2"] {
            assert_eq!(text(value), value);
        }

        assert_eq!(written("1,50"), "\"'1,50\"");
    }

    #[test]
    fn months_booleans_and_negative_amounts_stay_text_and_are_imported_unchanged() {
        for value in ["MAR-1", "SEPT2", "Jan-05", "DEC-0001", "5 June", "TRUE", "false", "(12)", "'MAR-1", "'007"] {
            assert_eq!(text(value), format!("'{value}"));

            let file = format!("client_id,rejected_at\n{},", text(value));
            assert_eq!(Sheet::read(file.as_bytes(), &SheetOptions::default()).client_ids, [value]);
        }
        for value in ["May", "market-1", "mar-1a", "(a1)", "()", "true-1", "'a"] {
            assert_eq!(text(value), value);
        }
    }

    #[test]
    fn each_label_has_a_column_and_users_follow_the_devices() {
        let device = MissingDevice {
            client_id: "=a".to_owned(),
            state: "offline".to_owned(),
            labels: [("site".to_owned(), "oslo".to_owned())].into(),
            last_seen: Some(1000),
            reason: Some("kicked".to_owned()),
            ..MissingDevice::default()
        };
        let rejection = Some(LastRejection { at: 2000, code: String::new(), reason: "wrong password".to_owned() });
        let missing_users = vec![MissingUser { username: "u".to_owned(), rejection }];

        let file = of_missing(&RollCall { missing: vec![device], missing_users, ..RollCall::default() });
        let lines: Vec<&str> = file.lines().collect();
        assert!(lines[0].starts_with("\u{feff}client_id,") && lines[0].ends_with(",property.site"), "{file}");
        assert_eq!(lines[1], "'=a,,offline,1970-01-01T00:00:01Z,kicked,,,oslo");
        assert_eq!(lines[2], ",u,never_connected,,,wrong password,1970-01-01T00:00:02Z,");
    }
}

//! Collects the cells of a worksheet as text, within a memory limit.

use crate::sheet::rows::join_lines;
use calamine::{Data, SheetType, SheetVisible};
use std::{collections::HashMap, fmt::Display};

/// Limits the unpacked XML, and separately the memory for its cells.
pub(super) const UNPACKED_BYTES_MAX: u64 = 256 << 20;
/// The memory for a cell without its text. Empty cells between others count too.
const CELL_BYTES: u64 = 64;
/// A spreadsheet keeps 15 digits of a number.
const EXACT_NUMBER_MAX: f64 = 1e15;
pub(super) const TOO_LARGE: &str =
    "the workbook has more than 256 MiB of cells; delete the unused ones, or save the sheet as CSV";

pub(in crate::sheet) struct Worksheet {
    pub(in crate::sheet) name: String,
    pub(in crate::sheet) csv: String,
}

/// The cells that have a value, by row and column.
#[derive(Default)]
pub(super) struct Cells {
    values: Vec<((u32, u32), String)>,
    /// The last row of each merged cell.
    pub(super) merged_rows: HashMap<(u32, u32), u32>,
    text_bytes: u64,
    rows: u64,
    columns: u64,
}

pub(super) fn unreadable(error: impl Display) -> String {
    format!("cannot read this as an .xlsx or .ods workbook: {error}")
}

pub(super) fn is_visible_worksheet(sheet: &calamine::Sheet) -> bool {
    sheet.typ == SheetType::WorkSheet && sheet.visible == SheetVisible::Visible
}

/// Returns a value on one line. A number that has lost digits gets an exponent, as in a saved CSV file.
pub(super) fn text(value: &Data) -> String {
    match value {
        Data::Float(number) if number.abs() >= EXACT_NUMBER_MAX => format!("{number:E}").replace('E', "E+"),
        // Errors can have any wording.
        Data::Error(_) => "#VALUE!".to_owned(),
        Data::DateTime(time) => match time.to_ymd_hms_milli() {
            (..1900, _, _, hour, minute, second, _) => format!("{hour:02}:{minute:02}:{second:02}"),
            (year, month, day, 0, 0, 0, _) => format!("{year}-{month:02}-{day:02}"),
            (year, month, day, hour, minute, second, _) => {
                format!("{year}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}")
            }
        },
        _ => join_lines(value.to_string()),
    }
}

impl Cells {
    pub(super) fn bytes(&self) -> u64 {
        self.rows.saturating_mul(self.columns).saturating_mul(CELL_BYTES).saturating_add(self.text_bytes)
    }

    pub(super) fn reserve(&mut self, rows: u64, columns: u64, text_bytes: u64) -> Result<(), String> {
        self.rows = self.rows.max(rows);
        self.columns = self.columns.max(columns);
        self.text_bytes = self.text_bytes.saturating_add(text_bytes);

        if self.bytes() > UNPACKED_BYTES_MAX { Err(TOO_LARGE.to_owned()) } else { Ok(()) }
    }

    pub(super) fn add(&mut self, (row, column): (u32, u32), text: String) -> Result<(), String> {
        if !text.is_empty() {
            self.reserve(u64::from(row) + 1, u64::from(column) + 1, text.len() as u64)?;
            self.values.push(((row, column), text));
        }

        Ok(())
    }

    /// Each row is on the line with its number.
    pub(super) fn into_csv(mut self) -> Result<String, String> {
        self.values.sort_by_key(|(position, _)| *position);
        self.values.dedup_by_key(|(position, _)| *position);
        let mut values = self.values.into_iter().peekable();

        let mut writer = csv::Writer::from_writer(Vec::new());
        let mut above = vec![(String::new(), 0); self.columns as usize];
        for row in 0..self.rows as u32 {
            // A merged cell applies to all its rows.
            for (column, (text, last_row)) in (0..).zip(&mut above) {
                if let Some((position, value)) = values.next_if(|(position, _)| *position == (row, column)) {
                    *text = value;
                    *last_row = self.merged_rows.get(&position).copied().unwrap_or(row);
                } else if *last_row < row {
                    text.clear();
                }
            }

            writer.write_record(above.iter().map(|(text, _)| text)).map_err(unreadable)?;
            if writer.get_ref().len() as u64 > UNPACKED_BYTES_MAX {
                return Err(TOO_LARGE.to_owned());
            }
        }

        String::from_utf8(writer.into_inner().map_err(unreadable)?).map_err(unreadable)
    }
}

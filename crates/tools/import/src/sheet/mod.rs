//! Reads a device sheet: a CSV file or a workbook with client ids, user names, passwords or keys, and labels.
//!
//! The commands and the nodes share this reader, so that a file means the same everywhere.

mod columns;
mod lookalikes;
mod problems;
mod rows;
mod secrets;
#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "in a test, a failure is the failure of the test")]
mod sheet_test;
mod suspicions;
mod text_marks;
mod workbook;
#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "in a test, a failure is the failure of the test")]
mod workbook_test;

pub use columns::password_column_advice;
pub use problems::{RowProblems, describe_error};
pub use rows::{Row, validate_identity};
pub use text_marks::{has_text_mark, is_converted_text};

use crate::users::CLEAR_PASSWORDS_MAX;
use columns::{CLIENT_ID_KEYS, Column, Kind};
use rollcall_api_model::SheetColumn;
use rollcall_text_files::{Table, TableRow, column_key, decode_text};
use rows::{RowReader, join_lines};
use std::borrow::Cow;
use suspicions::RoundedNumbers;

/// The label by which the fleet of an import selects its devices.
pub const FLEET_LABEL: &str = "fleet";
/// Every row is padded to the width of the header.
const COLUMNS_MAX: usize = 1024;
/// A longer line is no row, and splitting it into cells could take much memory.
const LINE_BYTES_MAX: usize = 256 << 10;
const NO_HEADER: &str =
    "found no header with the column client_id; choose the column of the client ids by its name (--id-column)";

/// What becomes of the unknown columns that are not named one by one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum UnknownColumns {
    Label,
    Skip,
}

#[derive(Clone, Debug, Default)]
pub struct SheetOptions {
    /// The name of the column with the client ids. It also identifies the header.
    pub id_column: Option<String>,
    /// This column and the next two are given by name or as `#NUMBER`.
    pub username_column: Option<String>,
    pub password_column: Option<String>,
    pub enabled_column: Option<String>,
    /// The columns to keep as labels, each by its name or as `#NUMBER`.
    pub labels: Vec<String>,
    /// The columns to skip, named in the same way.
    pub skip: Vec<String>,
    pub unknown: Option<UnknownColumns>,
    /// The value of [`FLEET_LABEL`] for all rows.
    pub fleet: Option<String>,
    /// Gives a new identity random keys if the sheet has no credentials.
    pub generate_keys: bool,
    /// Removes the stored labels that a row omits.
    pub replace_labels: bool,
    /// A sheet with more rows is rejected without reading them.
    pub rows_max: Option<usize>,
}

impl SheetOptions {
    /// Returns the table if the text has a header with the column of the client ids.
    #[must_use]
    pub fn find_table<'a>(&self, text: &'a str) -> Option<Table<'a>> {
        match &self.id_column {
            Some(name) => Table::find(text, &[&column_key(name)]),
            None => Table::find(text, &CLIENT_ID_KEYS),
        }
    }
}

/// No `Debug`, because the rows hold secrets.
#[derive(Default)]
pub struct Sheet {
    pub columns: Vec<SheetColumn>,
    /// The valid rows.
    pub rows: Vec<Row>,
    /// The distinct client ids, including those of rows with another wrong cell.
    pub client_ids: Vec<String>,
    pub errors: RowProblems,
    pub warnings: Vec<String>,
    /// True if there is a column for user names or passwords.
    pub has_logins: bool,
}

impl Sheet {
    /// Reads a file in any usual encoding and layout. The result lists all errors.
    #[must_use]
    pub fn read(bytes: &[u8], options: &SheetOptions) -> Sheet {
        Self::try_read(bytes, options).unwrap_or_else(|message| {
            let mut sheet = Sheet::default();
            sheet.errors.add_for_file(message);
            sheet
        })
    }

    fn try_read(bytes: &[u8], options: &SheetOptions) -> Result<Sheet, String> {
        let text = match bytes {
            [b'P', b'K', 3, 4, ..] => Cow::Owned(device_worksheet(bytes, options)?),
            [0xD0, 0xCF, 0x11, 0xE0, ..] => {
                return Err("this is an .xls or an encrypted workbook; save it as .xlsx without a password".to_owned());
            }
            _ => decode_text(bytes).map_err(|error| format!("this is neither a workbook nor text: {error}"))?,
        };

        if has_long_line(&text) {
            return Err("this is not a sheet: it has a line of more than 256 KiB".to_owned());
        }

        let Some(mut table) = options.find_table(&text) else { return Ok(Self::without_client_ids(&text, options)) };
        if table.header.len() > COLUMNS_MAX {
            return Err(format!("the sheet has more than {COLUMNS_MAX} columns; delete the unused ones"));
        }

        let mut errors = RowProblems::default();
        let mut columns = columns::assign(&table, options, &mut errors);
        if columns.iter().all(|column| column.kind != Kind::ClientId) {
            return Err("the column of the client ids cannot also be another one".to_owned());
        }

        table.exact_column = columns.iter().position(|column| column.kind == Kind::Password);
        table.text_columns = (0..columns.len()).filter(|index| columns[*index].is_free_text).collect();

        let mut reader = RowReader::new(options, &columns);
        let mut rounded = RoundedNumbers::new(columns.len());
        let mut rows = Vec::new();
        let mut short_rows = Vec::new();
        for (index, TableRow { number, cells, is_short, .. }) in table.sheet_rows().enumerate() {
            if options.rows_max == Some(index) {
                return Err(format!("the sheet has more than {index} devices; split it"));
            }

            let row = cells.and_then(|cells| {
                columns.iter_mut().zip(&cells).for_each(|(column, cell)| column.observe(cell));
                rounded.observe(number, &columns, &cells);
                reader.read(number, &columns, cells.into_iter().map(join_lines).collect())
            });

            match row {
                Ok(row) => {
                    rows.push(row);
                    short_rows.extend(is_short.then_some(number));
                }
                Err(message) => errors.add(number, message),
            }
        }

        let mut sheet = Sheet {
            warnings: rounded.report(&columns, &mut errors),
            has_logins: columns::has_logins(&columns),
            columns: (1..).zip(columns).filter_map(|(number, column)| Column::describe(column, number)).collect(),
            rows,
            client_ids: reader.into_client_ids(),
            errors,
        };

        sheet.warnings.extend(suspicions::short_row_warnings(&short_rows, sheet.rows.len()));
        sheet.warnings.extend(lookalikes::warnings(&sheet.rows));
        sheet.warnings.extend(password_column_advice(&sheet.columns));
        Ok(sheet)
    }

    /// Returns only the columns, from which the user can choose.
    fn without_client_ids(text: &str, options: &SheetOptions) -> Sheet {
        let header = Table::guess_header(text).unwrap_or_default();
        let describe = |(index, name): (usize, &String)| {
            Column::new(index + 1, name, Kind::Unknown, &[]).describe(index as u64 + 1)
        };

        let columns = header.iter().take(COLUMNS_MAX).enumerate().filter_map(describe).collect();
        let mut sheet = Sheet { columns, ..Sheet::default() };
        match &options.id_column {
            Some(name) => sheet.errors.add_for_file(format!("found no header with the column {name:?}")),
            None => sheet.errors.add_for_file(NO_HEADER),
        }

        sheet
    }

    /// Returns the columns that must be skipped or kept as labels before an import.
    pub fn unknown_columns(&self) -> impl Iterator<Item = &SheetColumn> {
        self.columns.iter().filter(|column| column.kind == Kind::Unknown.name())
    }

    /// Returns the number of users for which the sheet has a password.
    #[must_use]
    pub fn user_count(&self) -> usize {
        self.rows.iter().filter(|row| row.login().is_some()).count()
    }

    /// Returns true if the native hash would take too long for this many passwords.
    #[must_use]
    pub fn needs_fast_hash(&self) -> bool {
        self.user_count() > CLEAR_PASSWORDS_MAX
    }
}

fn has_long_line(text: &str) -> bool {
    text.split(['\n', '\r']).any(|line| line.len() > LINE_BYTES_MAX)
}

/// Returns the worksheet that has client ids as CSV, or else the first one.
fn device_worksheet(bytes: &[u8], options: &SheetOptions) -> Result<String, String> {
    let worksheets = workbook::read(bytes)?;

    let has_ids = |csv: &str| !has_long_line(csv) && options.find_table(csv).is_some();
    let (with_ids, others): (Vec<_>, Vec<_>) = worksheets.into_iter().partition(|worksheet| has_ids(&worksheet.csv));
    if let [first, second, ..] = &with_ids[..] {
        return Err(format!(
            "the worksheets {:?} and {:?} both have client ids; save each as its own file",
            first.name, second.name
        ));
    }

    let chosen = with_ids.into_iter().chain(others).next();
    Ok(chosen.ok_or("the workbook is empty")?.csv)
}

//! Finds the values that a spreadsheet has probably changed or shifted.

use super::{
    RowProblems,
    columns::{Column, Kind},
};
use rollcall_text_files::is_spreadsheet_damage;

/// A spreadsheet keeps this many digits of a number, and replaces the others with zeros.
const SPREADSHEET_DIGITS: usize = 15;
/// This many zeros in all, and no other digit at their places, are no coincidence.
const CERTAIN_ZEROS_MIN: usize = 3;
const ADVICE: &str = "format the column as text and enter the values again";
const SHORT_ROW: &str = "the row has fewer cells than the header, so its values may be in the wrong columns; add the \
                         missing cells, even if they are empty";

#[derive(Clone, Default)]
struct LongNumbers {
    /// The rows whose number ends in zeros, as if it had been rounded.
    rounded: Vec<usize>,
    zeros: usize,
    /// One exact number shows that the column was text, and that the others end in zeros by coincidence.
    has_exact: bool,
}

pub(super) struct RoundedNumbers {
    of_column: Vec<LongNumbers>,
    damaged: RowProblems,
}

impl RoundedNumbers {
    pub(super) fn new(columns: usize) -> Self {
        RoundedNumbers { of_column: vec![LongNumbers::default(); columns], damaged: RowProblems::default() }
    }

    pub(super) fn observe(&mut self, row: usize, columns: &[Column], cells: &[String]) {
        for ((column, cell), numbers) in columns.iter().zip(cells).zip(&mut self.of_column) {
            if matches!(column.kind, Kind::Skipped | Kind::Unknown) {
                continue;
            }

            // In a client id, a user name or a password, this is an error.
            if column.kind == Kind::Label && is_spreadsheet_damage(cell) {
                let name = &column.name;
                self.damaged.add(
                    row,
                    format!("{name:?} looks like a formula or a number that a spreadsheet rounded; {ADVICE}"),
                );
            }

            if cell.len() > SPREADSHEET_DIGITS && cell.bytes().all(|byte| byte.is_ascii_digit()) {
                if cell.bytes().skip(SPREADSHEET_DIGITS).all(|byte| byte == b'0') {
                    numbers.rounded.push(row);
                    numbers.zeros += cell.len() - SPREADSHEET_DIGITS;
                } else {
                    numbers.has_exact = true;
                }
            }
        }
    }

    /// Returns the warnings. A value that a device needs to log in is an error instead.
    pub(super) fn report(mut self, columns: &[Column], errors: &mut RowProblems) -> Vec<String> {
        for (column, numbers) in columns.iter().zip(self.of_column).filter(|(_, numbers)| !numbers.has_exact) {
            let message = format!(
                "{:?} has only zeros after {SPREADSHEET_DIGITS} digits, so a spreadsheet may have rounded it; {ADVICE}",
                column.name
            );

            let is_error = column.kind != Kind::Label && numbers.zeros >= CERTAIN_ZEROS_MIN;
            let problems = if is_error { &mut *errors } else { &mut self.damaged };
            numbers.rounded.into_iter().for_each(|row| problems.add(row, message.as_str()));
        }

        self.damaged.to_warnings()
    }
}

/// Some programs omit the empty cells at the end of a row, so a sheet with mostly short rows gets no warning.
pub(super) fn short_row_warnings(short_rows: &[usize], row_count: usize) -> Vec<String> {
    if short_rows.len() > row_count / 2 {
        return Vec::new();
    }

    let mut problems = RowProblems::default();
    for row in short_rows {
        problems.add(*row, SHORT_ROW);
    }

    problems.to_warnings()
}

//! Reads an `.xlsx` workbook.

use super::cells::{Cells, TOO_LARGE, UNPACKED_BYTES_MAX, Worksheet, is_visible_worksheet, text, unreadable};
use calamine::{Data, Reader as _, Sheet, Xlsx};
use std::{collections::HashSet, io::Cursor};

const FORMAT_BYTES_MAX: usize = 255;

pub(super) fn read(bytes: &[u8]) -> Result<Vec<Worksheet>, String> {
    let mut workbook = Xlsx::new(Cursor::new(bytes)).map_err(unreadable)?;

    let mut worksheets = Vec::new();
    let mut total_bytes = 0;
    for Sheet { name, .. } in workbook.sheets_metadata().to_vec().into_iter().filter(is_visible_worksheet) {
        let mut cells = cells_of(&mut workbook, &name)?;
        for merged in workbook.merge_cells_by_sheet_name(&name).map_err(unreadable)? {
            cells.merged_rows.insert(merged.start, merged.end.0);
        }

        total_bytes += cells.bytes();
        if total_bytes > UNPACKED_BYTES_MAX {
            return Err(TOO_LARGE.to_owned());
        }

        worksheets.push(Worksheet { name, csv: cells.into_csv()? });
    }

    Ok(worksheets)
}

fn cells_of(workbook: &mut Xlsx<Cursor<&[u8]>>, name: &str) -> Result<Cells, String> {
    let mut cells = Cells::default();
    let mut without_value = HashSet::new();

    let mut reader = workbook.worksheet_cells_reader(name).map_err(unreadable)?;
    while let Some((cell, style)) = reader.next_cell_with_style_id().map_err(unreadable)? {
        let value: Data = cell.get_value().clone().into();
        if value == Data::Empty {
            without_value.insert(cell.get_position());
        }

        let format = reader.styles().get(style).and_then(|style| style.number_format.as_ref());
        let shown = format.and_then(|format| formatted_integer(&value, &format.format_code));
        cells.add(cell.get_position(), shown.unwrap_or_else(|| text(&value)))?;
    }
    drop(reader);

    // A program that writes a workbook may not calculate it.
    let mut reader = workbook.worksheet_cells_reader(name).map_err(unreadable)?;
    while !without_value.is_empty()
        && let Some(formula) = reader.next_formula().map_err(unreadable)?
    {
        if without_value.remove(&formula.get_position()) && !formula.get_value().is_empty() {
            let row = u64::from(formula.get_position().0) + 1;
            return Err(format!(
                "row {row} of {name:?} has a formula without a result; save the file in a spreadsheet"
            ));
        }
    }

    Ok(cells)
}

/// Returns what a format of zeros and text shows. `"MTR-"00000` makes `MTR-00042` of 42, and that is the device's id.
fn formatted_integer(value: &Data, format: &str) -> Option<String> {
    if !matches!(value, Data::Float(_) | Data::Int(_)) || format.len() > FORMAT_BYTES_MAX {
        return None;
    }

    // `None` is the place of a digit.
    let mut parts: Vec<Option<char>> = Vec::new();
    let mut chars = format.chars();
    while let Some(next) = chars.next() {
        match next {
            '0' => parts.push(None),
            '"' => parts.extend(chars.by_ref().take_while(|c| *c != '"').map(Some)),
            '\\' => parts.push(Some(chars.next()?)),
            '-' | ' ' => parts.push(Some(next)),
            _ => return None,
        }
    }

    let number: u64 = text(value).parse().ok()?;
    let places = parts.iter().filter(|part| part.is_none()).count();
    let digits = format!("{number:0places$}");

    // The first place takes the digits that have none.
    let mut rest = digits.as_str();
    let mut width = digits.len() - places + 1;
    let mut shown = String::new();
    for part in parts {
        match part {
            Some(literal) => shown.push(literal),
            None => {
                let (taken, left) = rest.split_at(std::mem::replace(&mut width, 1));
                shown.push_str(taken);
                rest = left;
            }
        }
    }

    rest.is_empty().then_some(shown)
}

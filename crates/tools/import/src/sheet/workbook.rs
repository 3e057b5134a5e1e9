//! Converts the worksheets of an `.xlsx` or `.ods` file to CSV, so that both forms of a sheet have the same result.

use calamine::{Data, Ods, Reader, SheetType, SheetVisible, Xlsx};
use quick_xml::events::{BytesStart, Event};
use std::{
    collections::{HashMap, HashSet},
    fmt::Display,
    io::{self, BufRead, BufReader, Cursor, Read as _},
};
use zip::ZipArchive;

/// Limits the unpacked XML, and separately the memory for its cells.
const UNPACKED_BYTES_MAX: u64 = 256 << 20;
/// The memory for a cell without its text. Empty cells between others count too.
const CELL_BYTES: u64 = 64;
/// A spreadsheet keeps 15 digits of a number.
const EXACT_NUMBER_MAX: f64 = 1e15;
const FORMAT_BYTES_MAX: usize = 255;
const ODS_CONTENT: &str = "content.xml";
const TOO_LARGE: &str = "the workbook has more than 256 MiB of cells; delete the unused ones, or save the sheet as CSV";

pub(super) struct Worksheet {
    pub(super) name: String,
    pub(super) csv: String,
}

/// The cells that have a value, by row and column.
#[derive(Default)]
struct Cells {
    values: Vec<((u32, u32), String)>,
    /// The last row of each merged cell.
    merged_rows: HashMap<(u32, u32), u32>,
    text_bytes: u64,
    rows: u64,
    columns: u64,
}

/// Returns the visible worksheets that are not empty.
pub(super) fn read(bytes: &[u8]) -> Result<Vec<Worksheet>, String> {
    let mut archive = ZipArchive::new(Cursor::new(bytes)).map_err(unreadable)?;
    check_unpacked_size(&mut archive)?;

    let worksheets = match archive.by_name(ODS_CONTENT) {
        Ok(content) => check_ods_repeats(BufReader::new(content)).and_then(|()| read_ods(bytes))?,
        Err(_) => read_xlsx(bytes)?,
    };

    Ok(worksheets.into_iter().filter(|worksheet| !worksheet.csv.is_empty()).collect())
}

fn unreadable(error: impl Display) -> String {
    format!("cannot read this as an .xlsx or .ods workbook: {error}")
}

fn check_unpacked_size(archive: &mut ZipArchive<Cursor<&[u8]>>) -> Result<(), String> {
    let mut left = UNPACKED_BYTES_MAX;
    for index in 0..archive.len() {
        let file = archive.by_index(index).map_err(unreadable)?;
        if file.size() > left {
            return Err(TOO_LARGE.to_owned());
        }

        // The stated size may be wrong.
        let unpacked = io::copy(&mut file.take(left + 1), &mut io::sink()).map_err(unreadable)?;
        left = left.checked_sub(unpacked).ok_or(TOO_LARGE)?;
    }

    Ok(())
}

/// A few bytes of this format can repeat a cell or a row, and calamine expands them all when it opens the file.
fn check_ods_repeats(xml: impl BufRead) -> Result<(), String> {
    let mut reader = quick_xml::Reader::from_reader(xml);
    reader.config_mut().expand_empty_elements = true;

    let mut buffer = Vec::new();
    let mut cells = Cells::default();
    let mut earlier_bytes = 0;
    let mut row = 0..0;
    let mut column = 0..0;
    let mut cell_bytes = 0;
    loop {
        buffer.clear();
        let position = reader.buffer_position();
        let event = reader.read_event_into(&mut buffer).map_err(unreadable)?;
        let event_bytes = reader.buffer_position() - position;

        match event {
            Event::Start(element) => match element.local_name().as_ref() {
                "table" => {
                    earlier_bytes += std::mem::take(&mut cells).bytes();
                    row = 0..0;
                }
                "table-row" => {
                    row = row.end..row.end + count(&element, "table:number-rows-repeated");
                    column = 0..0;
                }
                "table-cell" | "covered-table-cell" => {
                    column = column.end..column.end + count(&element, "table:number-columns-repeated");
                    let mut names = element.attributes().flatten().map(|attribute| attribute.key);
                    let has_value =
                        names.any(|name| name.as_ref().starts_with("office:") || name.as_ref() == "table:formula");
                    cell_bytes = if has_value { event_bytes } else { 0 };
                }
                "s" => cell_bytes += count(&element, "text:c"),
                _ => {}
            },
            Event::End(element) if cell_bytes > 0 && element.local_name().as_ref().ends_with("table-cell") => {
                let copies = (row.end - row.start).saturating_mul(column.end - column.start);
                cells.reserve(row.end, column.end, copies.saturating_mul(cell_bytes))?;
                if earlier_bytes + cells.bytes() > UNPACKED_BYTES_MAX {
                    return Err(TOO_LARGE.to_owned());
                }
            }
            Event::End(_) => {}
            Event::Eof => return Ok(()),
            _ => cell_bytes += event_bytes,
        }
    }
}

/// Returns the value of an attribute that counts repeats.
fn count(element: &BytesStart<'_>, name: &str) -> u64 {
    let attribute = element.try_get_attribute(name).ok().flatten();
    attribute.map_or(1, |attribute| attribute.value.parse().unwrap_or(u32::MAX)).into()
}

fn visible_worksheets(sheets: &[calamine::Sheet]) -> Vec<String> {
    let visible = sheets.iter().filter(|it| it.typ == SheetType::WorkSheet && it.visible == SheetVisible::Visible);
    visible.map(|sheet| sheet.name.clone()).collect()
}

fn read_ods(bytes: &[u8]) -> Result<Vec<Worksheet>, String> {
    let mut workbook = Ods::new(Cursor::new(bytes)).map_err(unreadable)?;

    let mut worksheets = Vec::new();
    for name in visible_worksheets(workbook.sheets_metadata()) {
        let range = workbook.worksheet_range(&name).map_err(unreadable)?;
        let (top, left) = range.start().unwrap_or_default();

        let mut cells = Cells::default();
        for (row, column, value) in range.used_cells() {
            cells.add((top + row as u32, left + column as u32), text(value))?;
        }

        worksheets.push(Worksheet { name, csv: cells.into_csv()? });
    }

    Ok(worksheets)
}

fn read_xlsx(bytes: &[u8]) -> Result<Vec<Worksheet>, String> {
    let mut workbook = Xlsx::new(Cursor::new(bytes)).map_err(unreadable)?;

    let mut worksheets = Vec::new();
    let mut total_bytes = 0;
    for name in visible_worksheets(workbook.sheets_metadata()) {
        let mut cells = xlsx_cells(&mut workbook, &name)?;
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

fn xlsx_cells(workbook: &mut Xlsx<Cursor<&[u8]>>, name: &str) -> Result<Cells, String> {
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

/// Returns a value on one line. A number that has lost digits gets an exponent, as in a saved CSV file.
fn text(value: &Data) -> String {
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
        _ => super::rows::join_lines(value.to_string()),
    }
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

impl Cells {
    fn bytes(&self) -> u64 {
        self.rows.saturating_mul(self.columns).saturating_mul(CELL_BYTES).saturating_add(self.text_bytes)
    }

    fn reserve(&mut self, rows: u64, columns: u64, text_bytes: u64) -> Result<(), String> {
        self.rows = self.rows.max(rows);
        self.columns = self.columns.max(columns);
        self.text_bytes = self.text_bytes.saturating_add(text_bytes);

        if self.bytes() > UNPACKED_BYTES_MAX { Err(TOO_LARGE.to_owned()) } else { Ok(()) }
    }

    fn add(&mut self, (row, column): (u32, u32), text: String) -> Result<(), String> {
        if !text.is_empty() {
            self.reserve(u64::from(row) + 1, u64::from(column) + 1, text.len() as u64)?;
            self.values.push(((row, column), text));
        }

        Ok(())
    }

    /// Each row is on the line with its number.
    fn into_csv(mut self) -> Result<String, String> {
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

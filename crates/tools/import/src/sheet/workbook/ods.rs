//! Reads an `.ods` workbook. calamine returns its values, and a pass over the XML adds how they are shown.

use super::cells::{Cells, TOO_LARGE, UNPACKED_BYTES_MAX, Worksheet, is_visible_worksheet, text, unreadable};
use calamine::{Data, Ods, Reader as _};
use quick_xml::{
    escape::resolve_predefined_entity,
    events::{BytesStart, Event},
};
use std::{
    collections::HashMap,
    io::{BufRead, Cursor},
    ops::Range,
};

const SHOWN_BYTES_MAX: usize = 255;
/// Between digits, these separate thousands or decimals.
const NUMBER_SEPARATORS: [char; 6] = ['.', ',', '\'', '’', '\u{a0}', '\u{202f}'];

/// What calamine omits of one table, by row and column.
#[derive(Default)]
struct Layout {
    /// Has only the size and the merged cells.
    cells: Cells,
    /// The text of each number that is shown with other characters than its own.
    shown: HashMap<(u32, u32), String>,
}

/// The cell whose XML is being read.
#[derive(Default)]
struct OpenCell {
    /// Zero for a cell without a value.
    xml_bytes: u64,
    spanned_rows: u64,
    number: Option<String>,
    shown: String,
}

pub(super) fn read(bytes: &[u8], content: impl BufRead) -> Result<Vec<Worksheet>, String> {
    let layouts = read_layouts(content)?;
    let mut workbook = Ods::new(Cursor::new(bytes)).map_err(unreadable)?;

    let mut worksheets = Vec::new();
    let sheets = workbook.sheets_metadata().to_vec().into_iter().zip(layouts);
    for (sheet, layout) in sheets.filter(|(sheet, _)| is_visible_worksheet(sheet)) {
        let range = workbook.worksheet_range(&sheet.name).map_err(unreadable)?;
        let (top, left) = range.start().unwrap_or_default();

        let mut cells = Cells::default();
        cells.merged_rows = layout.cells.merged_rows;

        for (row, column, value) in range.used_cells() {
            let position = (top + row as u32, left + column as u32);
            let shown = layout.shown.get(&position).filter(|shown| is_formatted_integer(value, shown));
            cells.add(position, shown.cloned().unwrap_or_else(|| text(value)))?;
        }

        worksheets.push(Worksheet { name: sheet.name, csv: cells.into_csv()? });
    }

    Ok(worksheets)
}

/// Returns true if the format only adds zeros and text to the number, as in `MTR-00042`. That is the device's id.
fn is_formatted_integer(value: &Data, shown: &str) -> bool {
    let number = text(value);
    let digits = String::from_iter(shown.chars().filter(char::is_ascii_digit));
    let has_separator = Vec::from_iter(shown.chars()).array_windows().any(|[before, between, after]| {
        before.is_ascii_digit() && NUMBER_SEPARATORS.contains(between) && after.is_ascii_digit()
    });

    number.parse::<u64>().is_ok() && digits.ends_with(&number) && !has_separator && !shown.contains("E+")
}

/// Also checks the size: a few bytes can repeat a cell or a row, and calamine expands them all when it opens the file.
fn read_layouts(xml: impl BufRead) -> Result<Vec<Layout>, String> {
    let mut reader = quick_xml::Reader::from_reader(xml);
    reader.config_mut().expand_empty_elements = true;

    let mut buffer = Vec::new();
    let mut layouts = Vec::new();
    let mut layout = Layout::default();
    let mut earlier_bytes = 0;
    let mut rows = 0..0;
    let mut columns = 0..0;
    let mut cell = OpenCell::default();

    loop {
        buffer.clear();
        let position = reader.buffer_position();
        let event = reader.read_event_into(&mut buffer).map_err(unreadable)?;
        let event_bytes = reader.buffer_position() - position;

        match event {
            Event::Start(element) => match element.local_name().as_ref() {
                "table" => rows = 0..0,
                "table-row" => {
                    rows = rows.end..rows.end + count(&element, "table:number-rows-repeated");
                    columns = 0..0;
                }
                "table-cell" | "covered-table-cell" => {
                    columns = columns.end..columns.end + count(&element, "table:number-columns-repeated");
                    cell = OpenCell::new(&element, event_bytes);
                }
                // The paragraphs of a comment come first.
                "p" => cell.shown.clear(),
                "s" => {
                    cell.xml_bytes += count(&element, "text:c");
                    cell.show(" ");
                }
                _ => {}
            },

            Event::End(element) if cell.xml_bytes > 0 && element.local_name().as_ref().ends_with("table-cell") => {
                layout.add(&std::mem::take(&mut cell), rows.clone(), columns.clone())?;
                if earlier_bytes + layout.cells.bytes() > UNPACKED_BYTES_MAX {
                    return Err(TOO_LARGE.to_owned());
                }
            }
            Event::End(element) if element.local_name().as_ref() == "table" => {
                earlier_bytes += layout.cells.bytes() + size_of::<Layout>() as u64;
                layouts.push(std::mem::take(&mut layout));
                if earlier_bytes > UNPACKED_BYTES_MAX {
                    return Err(TOO_LARGE.to_owned());
                }
            }

            Event::End(_) => {}
            Event::Eof => return Ok(layouts),
            other => {
                cell.xml_bytes += event_bytes;
                match other {
                    Event::Text(text) => cell.show(&text),
                    Event::GeneralRef(name) => cell.show(resolve_predefined_entity(&name).unwrap_or_default()),
                    _ => {}
                }
            }
        }
    }
}

/// Returns the value of an attribute that counts repeats.
fn count(element: &BytesStart<'_>, name: &str) -> u64 {
    attribute(element, name).map_or(1, |value| value.parse().unwrap_or(u32::MAX)).into()
}

fn attribute(element: &BytesStart<'_>, name: &str) -> Option<String> {
    Some(element.try_get_attribute(name).ok()??.value.into_owned())
}

impl OpenCell {
    fn new(element: &BytesStart<'_>, xml_bytes: u64) -> OpenCell {
        let mut names = element.attributes().flatten().map(|attribute| attribute.key);
        let has_value = names.any(|name| name.as_ref().starts_with("office:") || name.as_ref() == "table:formula");
        let is_number = attribute(element, "office:value-type").is_some_and(|kind| kind == "float");

        OpenCell {
            xml_bytes: if has_value { xml_bytes } else { 0 },
            spanned_rows: count(element, "table:number-rows-spanned"),
            number: attribute(element, "office:value").filter(|_| is_number),
            shown: String::new(),
        }
    }

    fn show(&mut self, text: &str) {
        if self.number.is_some() && self.shown.len() + text.len() <= SHOWN_BYTES_MAX {
            self.shown.push_str(text);
        }
    }
}

impl Layout {
    fn add(&mut self, cell: &OpenCell, rows: Range<u64>, columns: Range<u64>) -> Result<(), String> {
        let copies = (rows.end - rows.start).saturating_mul(columns.end - columns.start);
        self.cells.reserve(rows.end, columns.end, copies.saturating_mul(cell.xml_bytes))?;

        let is_formatted = cell.number.as_ref().is_some_and(|number| *number != cell.shown);
        for (row, column) in rows.flat_map(|row| columns.clone().map(move |column| (row as u32, column as u32))) {
            if is_formatted {
                self.shown.insert((row, column), cell.shown.clone());
            }

            if cell.spanned_rows > 1 {
                self.cells.merged_rows.insert((row, column), row.saturating_add(cell.spanned_rows as u32 - 1));
            }
        }

        Ok(())
    }
}

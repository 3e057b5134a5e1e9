//! Reads workbooks, which the tests assemble from their XML.

use super::*;
use std::io::{Cursor, Write as _};
use zip::{ZipWriter, write::SimpleFileOptions};

const RELATIONSHIPS: &str = "http://schemas.openxmlformats.org/officeDocument/2006/relationships";
const MERGED: &str = r#"<mergeCells><mergeCell ref="C8:C9"/></mergeCells>"#;
const STYLES: &str = r#"<styleSheet><numFmts><numFmt numFmtId="164" formatCode="&quot;M&quot;\-000-00"/></numFmts>
    <cellXfs><xf numFmtId="0"/><xf numFmtId="164" applyNumberFormat="1"/><xf numFmtId="14"/></cellXfs></styleSheet>"#;

fn archive(files: &[(String, String)]) -> Vec<u8> {
    let mut writer = ZipWriter::new(Cursor::new(Vec::new()));
    for (name, content) in files {
        writer.start_file(name.as_str(), SimpleFileOptions::default()).unwrap();
        writer.write_all(content.as_bytes()).unwrap();
    }

    writer.finish().unwrap().into_inner()
}

fn xlsx(worksheets: &[&str]) -> Vec<u8> {
    let mut sheets = String::new();
    let mut links = String::new();
    let mut files = Vec::new();
    for (n, rows) in worksheets.iter().enumerate() {
        sheets += &format!(r#"<sheet name="S{n}" sheetId="{n}" r:id="r{n}"/>"#);
        links += &format!(r#"<Relationship Id="r{n}" Type="{RELATIONSHIPS}/worksheet" Target="worksheets/{n}.xml"/>"#);
        files.push((
            format!("xl/worksheets/{n}.xml"),
            format!("<worksheet><sheetData>{rows}</sheetData>{MERGED}</worksheet>"),
        ));
    }

    let root = format!(r#"<Relationship Id="r" Type="{RELATIONSHIPS}/officeDocument" Target="xl/workbook.xml"/>"#);
    let parts = [
        ("_rels/.rels", format!("<Relationships>{root}</Relationships>")),
        ("xl/workbook.xml", format!(r#"<workbook xmlns:r="{RELATIONSHIPS}"><sheets>{sheets}</sheets></workbook>"#)),
        ("xl/_rels/workbook.xml.rels", format!("<Relationships>{links}</Relationships>")),
        ("xl/styles.xml", STYLES.to_owned()),
    ];
    files.extend(parts.map(|(name, content)| (name.to_owned(), content)));
    archive(&files)
}

fn text_cell(position: &str, text: &str) -> String {
    format!(r#"<c r="{position}" t="inlineStr"><is><t>{text}</t></is></c>"#)
}

/// Returns a header in row 2, and these numbers with their styles as the ids below it.
fn numbered(ids: &[(&str, u8)]) -> String {
    let mut rows = format!(r#"<row r="2">{}{}</row>"#, text_cell("B2", "Client\nID"), text_cell("C2", "Site"));
    for (row, (id, style)) in (3..).zip(ids) {
        let site = text_cell(&format!("C{row}"), "Tromsø, \"north\"");
        rows += &format!(r#"<row r="{row}"><c r="B{row}" s="{style}"><v>{id}</v></c>{site}</row>"#);
    }

    rows
}

fn ods(rows: &str) -> Vec<u8> {
    let content = format!(
        r#"<office:document-content><office:body><office:spreadsheet><table:table table:name="S">{rows}</table:table>
        </office:spreadsheet></office:body></office:document-content>"#
    );
    let files = [
        ("mimetype", "application/vnd.oasis.opendocument.spreadsheet"),
        ("META-INF/manifest.xml", "<manifest:manifest/>"),
        ("content.xml", &content),
    ];
    archive(&files.map(|(name, content)| (name.to_owned(), content.to_owned())))
}

fn ods_row(repeats: u32, cell: &str, cell_repeats: u32) -> String {
    format!(
        r#"<table:table-row table:number-rows-repeated="{repeats}"><table:table-cell
        table:number-columns-repeated="{cell_repeats}" {cell}</table:table-row>"#
    )
}

fn read(bytes: &[u8]) -> (Vec<String>, String) {
    let sheet = Sheet::read(bytes, &SheetOptions { unknown: Some(UnknownColumns::Label), ..SheetOptions::default() });
    let describe = |row: &Row| {
        let labels = row.identity.properties.iter().flatten().map(|label| format!(" {}", label.value));
        format!("{}: {}{}", row.number, row.client_id(), labels.collect::<String>())
    };

    let errors: Vec<String> = sheet.errors.to_errors().iter().map(describe_error).collect();
    (sheet.rows.iter().map(describe).collect(), errors.join("\n"))
}

#[test]
fn numbers_keep_their_digits_or_are_rejected_with_their_row() {
    let notes = format!(r#"<row r="1">{}</row>"#, text_cell("A1", "Notes"));
    let devices = numbered(&[("356938035643809", 0), ("42", 1), ("8.94902000012345E+18", 0), ("46082", 2)]);

    let (rows, errors) = read(&xlsx(&[&notes, &devices]));

    assert_eq!(rows, ["3: 356938035643809 Tromsø, \"north\"", "4: M-000-42 Tromsø, \"north\""], "{errors}");
    assert!(errors.starts_with("row 5: ") && errors.contains("row 6: the client id \"2026-03-01\""), "{errors}");
}

#[test]
fn a_merged_cell_applies_to_its_rows_and_a_formula_needs_its_result() {
    let row = |number: u32, rest: &str| {
        format!(r#"<row r="{number}">{}{rest}</row>"#, text_cell(&format!("B{number}"), &format!("m{number}")))
    };
    let merged = [numbered(&[]), row(8, &text_cell("C8", "oslo")), row(9, r#"<c r="C9"/>"#), row(10, "")].concat();
    assert_eq!(read(&xlsx(&[&merged])).0, ["8: m8 oslo", "9: m9 oslo", "10: m10"]);

    let uncalculated = numbered(&[]) + &row(3, r#"<c r="C3"><f>B3</f><v></v></c>"#);
    assert!(read(&xlsx(&[&uncalculated])).1.starts_with("row 3 of \"S0\" has a formula without a result"));
}

#[test]
fn a_second_worksheet_with_devices_is_not_ignored() {
    let (_, error) = read(&xlsx(&[&numbered(&[("1", 0)]), &numbered(&[("2", 0)])]));
    assert!(error.contains("\"S0\" and \"S1\" both have client ids"), "{error}");
}

#[test]
fn an_open_document_has_the_ids_and_merged_cells_that_it_shows() {
    let cell = |attributes: &str, shown: &str| {
        format!("<table:table-cell {attributes}><text:p>{shown}</text:p></table:table-cell>")
    };
    let number = |value: &str, shown| cell(&format!(r#"office:value-type="float" office:value="{value}""#), shown);
    let string = |shown| cell(r#"office:value-type="string""#, shown);

    let rows = [
        string("Client ID") + &string("Site"),
        number("42", "MTR-00042") + &cell(r#"office:value-type="string" table:number-rows-spanned="2""#, "oslo"),
        number("7", "007") + "<table:covered-table-cell/>",
        number("1234567", "1,234,567"),
        number("356938035643809", "3.57E+14"),
        number("0", "0.00"),
    ];
    let (rows, errors) = read(&ods(&rows.map(|cells| format!("<table:table-row>{cells}</table:table-row>")).concat()));

    assert_eq!(rows, ["2: MTR-00042 oslo", "3: 007 oslo", "4: 1234567", "5: 356938035643809", "6: 0"], "{errors}");
}

#[test]
fn an_open_document_may_end_with_a_million_empty_rows() {
    let header = ods_row(1, r#"office:value-type="string"><text:p>Client ID</text:p></table:table-cell>"#, 1);
    let device = ods_row(1, r#"office:value-type="float" office:value="356938035643809"/>"#, 1);
    let empty = |rows| ods_row(rows, "/>", 16_384);

    let read = read(&ods(&[empty(2), header, device, empty(1_000_000)].concat()));

    assert_eq!(read, (vec!["4: 356938035643809".to_owned()], String::new()));
}

#[test]
fn a_small_file_with_a_huge_extent_is_rejected() {
    let repeated = ods(&ods_row(1_000_000, r#"office:value-type="float" office:value="1"/>"#, 90));
    let distant = xlsx(&[&format!(r#"<row r="1048576">{}</row>"#, text_cell("XFD1048576", "x"))]);

    for bytes in [repeated, distant] {
        assert!(read(&bytes).1.contains("more than 256 MiB"));
    }
}

//! Converts the worksheets of an `.xlsx` or `.ods` file to CSV, so that both forms of a sheet have the same result.

mod cells;
mod ods;
mod xlsx;

pub(super) use cells::Worksheet;

use cells::{TOO_LARGE, UNPACKED_BYTES_MAX, unreadable};
use std::io::{self, BufReader, Cursor, Read as _};
use zip::ZipArchive;

const ODS_CONTENT: &str = "content.xml";

/// Returns the visible worksheets that are not empty.
pub(super) fn read(bytes: &[u8]) -> Result<Vec<Worksheet>, String> {
    let mut archive = ZipArchive::new(Cursor::new(bytes)).map_err(unreadable)?;
    check_unpacked_size(&mut archive)?;

    let worksheets = match archive.by_name(ODS_CONTENT) {
        Ok(content) => ods::read(bytes, BufReader::new(content))?,
        Err(_) => xlsx::read(bytes)?,
    };

    Ok(worksheets.into_iter().filter(|worksheet| !worksheet.csv.is_empty()).collect())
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

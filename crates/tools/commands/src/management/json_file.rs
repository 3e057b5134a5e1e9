//! Reads a JSON file that a user supplies, in any encoding that an editor may have saved it in.

use rollcall_terminal::failure::Failure;
use serde_json::Value;
use std::{
    fs,
    io::{self, Read as _},
    path::Path,
};

/// Reads the file, or standard input for `-`.
pub(super) fn read(file: &Path) -> Result<Value, Failure> {
    read_with_text(file).map(|(value, _)| value)
}

/// Also returns the decoded text, which keeps what a `Value` loses: positions and duplicate keys.
pub(super) fn read_with_text(file: &Path) -> Result<(Value, String), Failure> {
    let name = file.display();
    let mut bytes = Vec::new();
    let read = match file.as_os_str() == "-" {
        true => io::stdin().read_to_end(&mut bytes).map(drop),
        false => fs::read(file).map(|read| bytes = read),
    };
    read.map_err(|error| Failure::io(format_args!("cannot read {name}"), &error))?;
    let text = rollcall_text_files::decode_text(&bytes).map_err(|error| Failure::new(format!("{name}: {error}")))?;
    let value =
        serde_json::from_str(&text).map_err(|error| Failure::new(format!("{name} is not valid JSON: {error}")))?;
    Ok((value, text.to_string()))
}

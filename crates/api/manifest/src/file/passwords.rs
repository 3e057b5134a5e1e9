//! Reads the CSV file with the passwords of many users.

use rollcall_api_model::PASSWORD_BYTES_MAX;
use rollcall_text_files::{Table, column_key};
use std::collections::BTreeMap;

const NAME_COLUMNS: &[&str] = &["username", "user", "name"];
const NO_HEADER: &str = "line 1: expected a header with the columns username and password";

pub(super) fn check_length(password: &str) -> Result<(), String> {
    match password.len() {
        1..=PASSWORD_BYTES_MAX => Ok(()),
        _ => Err(format!("a password must be 1 to {PASSWORD_BYTES_MAX} bytes long")),
    }
}

/// Returns the line and password of each user. An error quotes no cell, because the columns may be swapped.
pub(super) fn parse(text: &str, has_padded_names: bool) -> Result<BTreeMap<String, (usize, String)>, String> {
    let mut table = Table::find(text, NAME_COLUMNS).ok_or(NO_HEADER)?;
    let column = |key: &str| table.header.iter().position(|title| column_key(title) == key);
    let (name, password) = NAME_COLUMNS.iter().find_map(|key| column(key)).zip(column("password")).ok_or(NO_HEADER)?;
    table.exact_column = Some(password);

    // Quoted padding is ambiguous only if a user of the manifest has such spaces in its name.
    table.key_column = has_padded_names.then_some(name);

    let mut passwords = BTreeMap::new();
    for row in table.rows() {
        let (line, cells) = row?;
        check_length(&cells[password]).map_err(|problem| format!("line {line}: {problem}"))?;
        if let Some((first, _)) = passwords.insert(cells[name].clone(), (line, cells[password].clone())) {
            return Err(format!("line {line}: this user is also on line {first}"));
        }
    }

    Ok(passwords)
}

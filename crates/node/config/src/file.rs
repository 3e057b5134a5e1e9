//! Reads and parses the configuration file, and checks that each key is known and its value has the right type.

use crate::{
    advice,
    error::ConfigError,
    keys::{self, Key, ValueKind},
    origin::Origin,
};
use std::{collections::BTreeMap, fs, io::Read, path::Path};
use toml::{Table, Value};

/// Maximum size of the configuration file.
pub const FILE_BYTES_MAX: u64 = 4 * 1024 * 1024;

/// The values set so far, first by the file and then by the environment.
#[derive(Default)]
pub(crate) struct MergedConfig {
    pub(crate) table: Table,
    /// The origin of each value, by key path.
    pub(crate) origins: BTreeMap<String, Origin>,
    /// One message per error found so far.
    pub(crate) problems: Vec<String>,
}

pub(crate) fn read(path: &Path) -> Result<MergedConfig, ConfigError> {
    let unreadable = |reason: String| ConfigError::Unreadable { path: path.to_owned(), reason };
    let mut bytes = Vec::new();
    let file = fs::File::open(path).map_err(|error| unreadable(error.to_string()))?;
    let read = file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes).map_err(|error| unreadable(error.to_string()))?;
    if read as u64 > FILE_BYTES_MAX {
        return Err(unreadable(format!("the file is larger than {FILE_BYTES_MAX} bytes")));
    }

    let text = rollcall_text_files::decode_text(&bytes).map_err(|error| unreadable(error.to_string()))?;
    let table = text.parse::<Table>().map_err(|error| {
        let start = error.span().map_or(0, |span| span.start);
        let line = text.bytes().take(start).filter(|byte| *byte == b'\n').count() + 1;
        let message = error.message();
        let reason = advice::for_syntax_error(text.lines().nth(line - 1).unwrap_or_default(), message)
            .map_or_else(|| message.to_owned(), |advice| format!("{message}; {advice}"));
        ConfigError::Syntax { path: path.to_owned(), line, reason }
    })?;

    let mut walk = KeyChecker { origin: Origin::File(path.to_owned()), origins: BTreeMap::new(), problems: Vec::new() };
    walk.check_table("", "", &table);
    Ok(MergedConfig { table, origins: walk.origins, problems: walk.problems })
}

/// Checks a value's type, and adds the likely cause to the error for a string.
fn check_with_advice(key: &Key, place: &str, value: &Value) -> Result<(), String> {
    match (keys::check(key, place, value), value) {
        (Ok(()), Value::String(path)) if key.kind == ValueKind::Path => advice::check_path(place, path),
        (Err(message), Value::String(text)) => {
            let is_valid_unquoted =
                text.trim().parse::<Value>().is_ok_and(|bare| keys::check(key, place, &bare).is_ok());
            match advice::for_rejected_string(text, is_valid_unquoted) {
                Some(advice) => Err(format!("{message}; {advice}")),
                None => Err(message),
            }
        }
        (result, _) => result,
    }
}

struct KeyChecker {
    origin: Origin,
    origins: BTreeMap<String, Origin>,
    problems: Vec<String>,
}

impl KeyChecker {
    /// Checks each key of a table. `pattern` is the table's path with `[]` for list indexes, and `place` is the path
    /// with the actual indexes.
    fn check_table(&mut self, pattern: &str, place: &str, table: &Table) {
        for (name, value) in table {
            let join = |prefix: &str| if prefix.is_empty() { name.clone() } else { format!("{prefix}.{name}") };
            self.check_value(&join(pattern), &join(place), value);
        }
    }

    fn check_value(&mut self, pattern: &str, place: &str, value: &Value) {
        match (keys::find(pattern), value) {
            (Some(key), Value::Array(items)) if key.kind == ValueKind::Tables && items.iter().all(Value::is_table) => {
                for (index, item) in items.iter().enumerate() {
                    if let Value::Table(table) = item {
                        self.check_table(&format!("{pattern}[]"), &format!("{place}[{index}]"), table);
                    }
                }
            }
            (Some(key), value) => match check_with_advice(key, place, value) {
                Ok(()) => {
                    self.origins.insert(place.to_owned(), self.origin.clone());
                }
                Err(sentence) => self.add_error(&sentence),
            },
            (None, Value::Table(table)) if keys::is_table(pattern) => self.check_table(pattern, place, table),
            (None, _) if keys::is_table(pattern) => self.add_error(&format!("{place} must be a table")),
            (None, _) => {
                let hint =
                    keys::nearest_path(pattern).map(|known| format!("; did you mean {known}?")).unwrap_or_default();
                self.add_error(&format!("unknown key {place}{hint}"));
            }
        }
    }

    fn add_error(&mut self, sentence: &str) {
        self.problems.push(format!("{}: {sentence}", self.origin));
    }
}

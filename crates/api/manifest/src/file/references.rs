//! References to values outside the file, such as `{ from_env = "NAME" }`.

use crate::fields::{Fields, placeholder};
use rollcall_text_files::parse_secret;
use serde_json::Value;

pub(super) const FROM_ENV: &str = "from_env";
const FROM_FILE: &str = "from_file";
pub(super) const OR_STORED: &str = "or_stored";
/// The keys of these tables are the user's own names.
const MAP_FIELDS: [&str; 3] = ["properties", "user_properties", "columns"];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SecretSource<'a> {
    Variable(&'a str),
    File(&'a str),
}

/// Reads a secret. Returns `None` if its source does not exist.
pub type SecretStore<'a> = &'a dyn Fn(SecretSource<'_>) -> Result<Option<String>, String>;

pub(super) fn is_reference(path: &str, table: &Fields) -> bool {
    let has_key = [FROM_ENV, FROM_FILE, OR_STORED].iter().any(|key| table.contains_key(*key));
    has_key && !path.is_empty() && !MAP_FIELDS.contains(&path)
}

/// Returns the text, or a placeholder if the stored value is to be kept.
pub(super) fn resolve(mut reference: Fields, store: SecretStore<'_>) -> Result<Value, String> {
    const SYNTAX: &str =
        "expected { from_env = \"NAME\" } or { from_file = \"PATH\" }, optionally with or_stored = true";

    let or_stored = reference.remove(OR_STORED).map_or(Some(false), |value| value.as_bool()).ok_or(SYNTAX)?;
    let only = reference.iter().next().filter(|_| reference.len() == 1);
    let (source, subject) = match only.map(|(key, value)| (key.as_str(), value.as_str())) {
        Some((FROM_ENV, Some(name))) => (SecretSource::Variable(name), format!("the environment variable {name}")),
        Some((FROM_FILE, Some(path))) => (SecretSource::File(path), format!("the file {path}")),
        _ => return Err(SYNTAX.to_owned()),
    };

    match store(source).map_err(|cause| format!("cannot read {subject}: {cause}"))?.as_deref().map(parse_secret) {
        // CI systems pass an undefined secret as an empty variable.
        Some(text) if text.is_empty() => Err(format!("{subject} is empty")),
        Some(text) => Ok(Value::String(text)),
        None if or_stored => Ok(placeholder(&format!("{subject} does not exist"))),
        None => Err(format!("{subject} does not exist")),
    }
}

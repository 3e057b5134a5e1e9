//! Reads a JSON file that a user supplies, in any encoding that an editor may have saved it in.

use super::manifests::durations;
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

/// Returns the request body for a resource, whose durations may be written as in a manifest.
pub(super) fn read_resource(kind: &str, file: &Path) -> Result<String, Failure> {
    let (value, text) = read_with_text(file)?;
    let Value::Object(given) = value else { return Ok(text) };
    let mut fields = given.clone();
    if let Some((field, problem)) = durations::convert_fields(kind, &mut fields).first() {
        return Err(Failure::new(format!("{}: {field}: {problem}", file.display())));
    }
    Ok(if fields == given { text } else { Value::Object(fields).to_string() })
}

/// Also returns the decoded text, which keeps what a `Value` loses: positions and duplicate keys.
fn read_with_text(file: &Path) -> Result<(Value, String), Failure> {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_resource_takes_the_durations_of_a_manifest() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(file.path(), r#"{"timeout": "5s"}"#).unwrap();
        assert_eq!(read_resource("sinks", file.path()).unwrap(), r#"{"timeout_ms":5000}"#);
        fs::write(file.path(), r#"{"for_s": "10m"}"#).unwrap();
        assert!(read_resource("alert-rules", file.path()).unwrap_err().messages()[0].ends_with("`for`"));
    }
}

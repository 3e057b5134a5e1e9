//! Checks a JSON Lines file of device identities, and converts it or a sheet into the body of an import.

use rollcall_api_model::{GivenIdentity, UserProperty};
use rollcall_import::sheet::{Row, SheetOptions, validate_identity};
use serde::Deserialize;
use std::collections::BTreeMap;

const PROPERTIES_HINT: &str = r#"write properties as [{"name":"site","value":"oslo"}]"#;
/// The check stops after this many errors.
const ERRORS_MAX: usize = 20;

/// One line of the user's file. Unlike a request, it needs a client id and cannot regenerate keys.
/// No `Debug`, because this type holds keys.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Line {
    client_id: String,
    enabled: Option<bool>,
    username: Option<String>,
    keyless: Option<bool>,
    primary_key: Option<String>,
    secondary_key: Option<String>,
    properties: Option<Vec<UserProperty>>,
    #[serde(rename = "created_at")]
    _created_at: Option<u64>,
    /// `rollcall devices show --json` prints this with the identity.
    #[serde(rename = "device")]
    _device: Option<serde::de::IgnoredAny>,
}

/// A checked file.
#[derive(Default)]
pub(super) struct Upload {
    /// JSON Lines. Each identity is on the same line as in the file, so that the node's errors name the right one.
    pub(super) body: Vec<u8>,
    lines: usize,
    line_of_client: BTreeMap<String, usize>,
}

impl Upload {
    /// The errors name their lines, and never quote a key.
    pub(super) fn from_json_lines(text: &str, options: &SheetOptions) -> Result<Upload, Vec<String>> {
        let mut upload = Upload::default();
        let mut add = |number: usize, text: &str| {
            let identity = parse_json(number, text)?.into_identity(options);
            identity
                .and_then(|identity| upload.add(number, &identity))
                .map_err(|error| format!("line {number}: {error}"))
        };

        let lines = (1..).zip(text.lines()).filter(|(_, line)| !line.trim().is_empty());
        let errors: Vec<String> = lines.filter_map(|(number, line)| add(number, line).err()).take(ERRORS_MAX).collect();
        if errors.is_empty() { Ok(upload) } else { Err(errors) }
    }

    pub(super) fn from_rows(rows: Vec<Row>) -> Result<Upload, String> {
        let mut upload = Upload::default();
        rows.into_iter().try_for_each(|row| upload.add(row.number, &row.identity))?;
        Ok(upload)
    }

    pub(super) fn count(&self) -> usize {
        self.line_of_client.len()
    }

    fn add(&mut self, number: usize, identity: &GivenIdentity) -> Result<(), String> {
        let client_id = identity.client_id.as_deref().unwrap_or_default();
        if let Some(first) = self.line_of_client.insert(client_id.to_owned(), number) {
            return Err(format!("the client id {client_id:?} is also on line {first}"));
        }

        self.body.extend(std::iter::repeat_n(b'\n', number.saturating_sub(self.lines.max(1))));
        self.lines = number;

        serde_json::to_writer(&mut self.body, identity).map_err(|error| error.to_string())
    }
}

impl Line {
    fn into_identity(self, options: &SheetOptions) -> Result<GivenIdentity, String> {
        let Line { client_id, enabled, username, keyless, primary_key, secondary_key, properties, .. } = self;
        if client_id.is_empty() {
            return Err("the client id is empty".to_owned());
        }

        let has_no_key = primary_key.is_none() && secondary_key.is_none();
        let identity = GivenIdentity {
            client_id: Some(client_id),
            enabled,
            username,
            keyless: keyless.or((!options.generate_keys && has_no_key).then_some(true)),
            primary_key,
            secondary_key,
            merge_properties: (!options.replace_labels && properties.is_some()).then_some(true),
            properties,
            ..GivenIdentity::default()
        };

        validate_identity(&identity).map(|()| identity)
    }
}

pub(super) fn is_json_lines(text: &str) -> bool {
    text.trim_start().starts_with(['{', '['])
}

fn parse_json(number: usize, text: &str) -> Result<Line, String> {
    // The parser's own message may quote a key.
    serde_json::from_str(text.trim_start_matches('\u{feff}')).map_err(|error| {
        let fields = "client_id and optionally enabled, username, keyless, primary_key, secondary_key and properties";
        let hint = if text.contains("\"merge_properties\"") {
            "properties are merged without merge_properties"
        } else {
            PROPERTIES_HINT
        };
        format!("line {number}, column {}: each line must be one JSON object with {fields}; {hint}", error.column())
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_import::sheet::{Sheet, describe_error};

    const KEY: &str = "MDEyMzQ1Njc4OWFiY2RlZg==";

    fn upload(text: &str, options: &SheetOptions) -> Result<Upload, Vec<String>> {
        if is_json_lines(text) {
            return Upload::from_json_lines(text, options);
        }

        let sheet = Sheet::read(text.as_bytes(), options);
        let errors: Vec<_> = sheet.errors.to_errors().iter().map(describe_error).collect();
        if errors.is_empty() { Ok(Upload::from_rows(sheet.rows).unwrap()) } else { Err(errors) }
    }

    fn convert(text: &str) -> Result<String, Vec<String>> {
        upload(text, &SheetOptions { generate_keys: true, replace_labels: true, ..SheetOptions::default() })
            .map(|upload| String::from_utf8_lossy(&upload.body).into_owned())
    }

    #[test]
    fn csv_and_json_lines_give_the_same_body_with_the_same_line_numbers() {
        let first = format!(
            r#"{{"client_id":"a","enabled":false,"primary_key":"{KEY}","properties":[{{"name":"Site","value":"x"}}]}}"#
        );
        let body = format!("\n{first}\n\n{{\"client_id\":\"b\"}}");
        assert_eq!(
            convert(&format!("DeviceId;PrimaryKey;Enabled;Property.Site;\r\na;{KEY};2;x;\r\n;;;\r\nb\r\n")),
            Ok(body.clone())
        );
        assert_eq!(convert(&body.replace('\n', "\r\n")), Ok(body));
    }

    #[test]
    fn keyless_applies_only_to_rows_without_keys() {
        for (generate_keys, expected) in [(true, 0), (false, 1)] {
            let options = SheetOptions { generate_keys, ..SheetOptions::default() };
            let upload = upload(&format!("client_id,secondary_key\na,{KEY}\nb,"), &options).unwrap();
            assert_eq!(String::from_utf8_lossy(&upload.body).matches("keyless").count(), expected);
        }
        assert!(convert(&format!(r#"{{"client_id":"a","keyless":true,"primary_key":"{KEY}"}}"#)).is_err());
    }

    #[test]
    fn a_rounded_id_and_a_row_of_totals_are_rejected_only_in_csv() {
        let errors = convert("client_id,property.power\n8.61234E+14,2\npump,3\nTotal,5\n").unwrap_err();
        let lines: Vec<_> = errors.iter().filter_map(|error| error.split(':').next()).collect();
        assert_eq!(lines, ["row 2", "row 4"]);
        assert!(convert(r#"{"client_id":"Total"}"#).is_ok());
    }

    #[test]
    fn the_header_of_a_joined_file_is_not_a_device() {
        let errors = convert("client_id,property.site\na,client_id\nproperty.floor,client_id\n3,b").unwrap_err();
        assert_eq!(errors, ["row 3: the header appears again"]);
    }

    #[test]
    fn every_error_names_its_line_and_hides_the_key() {
        let errors =
            convert(&format!("client_id,primary_key,enabled\na,{KEY}!\nb,YQ==\nc\nc\n,{KEY}\nd,,{KEY}")).unwrap_err();
        let lines: Vec<_> = errors.iter().filter_map(|error| error.split(':').next()).collect();
        assert_eq!(lines, ["row 2", "row 3", "row 5", "row 6", "row 7"]);
        let more = convert(&format!(r#"{{"client_id":"a","enabled":"{KEY}"}}"#)).unwrap_err();
        assert!(errors.iter().chain(&more).all(|error| !error.contains(KEY)));
    }
}

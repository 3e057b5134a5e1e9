//! Parses the names of tables and fields in the settings of a PostgreSQL sink.

use rollcall_postgres::quote_identifier;
use std::fmt;

/// PostgreSQL truncates longer names.
const IDENTIFIER_BYTES_MAX: usize = 63;

pub(super) fn is_identifier(name: &str) -> bool {
    (1..=IDENTIFIER_BYTES_MAX).contains(&name.len()) && !name.contains(char::is_control)
}

/// Splits at the dots outside double quotes. `bare` validates and converts each part without quotes.
fn split_names(text: &str, bare: impl Fn(&str) -> Option<Vec<String>>) -> Option<Vec<String>> {
    let mut names = Vec::new();
    let mut is_quoted = false;
    for part in text.split(|character| {
        is_quoted ^= character == '"';
        character == '.' && !is_quoted
    }) {
        match part.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) {
            Some(inner) if !inner.replace("\"\"", "").contains('"') => names.push(inner.replace("\"\"", "\"")),
            _ => names.extend(bare(part)?),
        }
    }

    Some(names)
}

fn is_word(text: &str, punctuation: &str) -> bool {
    !text.is_empty() && text.chars().all(|one| one.is_alphanumeric() || punctuation.contains(one))
}

/// A table with an optional schema. It is displayed as quoted SQL.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TableName(Vec<String>);

impl TableName {
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        split_names(text.trim(), |name| is_word(name, "_$-").then(|| vec![name.to_ascii_lowercase()]))
            .filter(|names| names.len() <= 2 && names.iter().all(|name| is_identifier(name)))
            .map(TableName)
            .ok_or("expected TABLE or SCHEMA.TABLE, each up to 63 bytes; put other characters in double quotes")
    }
}

impl fmt::Display for TableName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.iter().map(|name| quote_identifier(name)).collect::<Vec<_>>().join("."))
    }
}

/// Where the value of a column comes from.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FieldPath {
    /// Object keys and array indexes. There is at least one.
    pub keys: Vec<String>,
    /// It is written as `${…}`, so the names of the message mean what they mean in templates.
    pub is_variable: bool,
}

impl FieldPath {
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        let variable = text.trim().strip_prefix("${").and_then(|rest| rest.strip_suffix('}'));
        let with_indexes = |part: &str| {
            let mut pieces = part.split('[');
            let name = pieces.next().filter(|name| is_word(name, "_$-@:"));
            let indexes = pieces.map(|piece| piece.strip_suffix(']').filter(|index| index.parse::<usize>().is_ok()));
            [name].into_iter().chain(indexes).map(|key| key.map(str::to_owned)).collect()
        };

        split_names(variable.unwrap_or(text).trim(), with_indexes)
            .map(|keys| FieldPath { keys, is_variable: variable.is_some() })
            .ok_or("expected one field, such as temp, gps.lat or ${clientid}; compute other values in the rule")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_name_follows_the_rules_of_sql() {
        assert_eq!(TableName::parse(r#"IoT."A.b ""c""""#).unwrap().to_string(), r#""iot"."A.b ""c""""#);
        for invalid in ["", "a.", "a.b.c", "a b", r#""a"b""#, "\"", "\"\0\""] {
            assert!(TableName::parse(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn a_field_path_has_keys_and_indexes() {
        let path = FieldPath::parse(r#"${payload.A[1]."b.c"}"#).unwrap();
        assert!(path.is_variable);
        assert_eq!(path.keys, ["payload", "A", "1", "b.c"]);
        for invalid in ["", "a[", "a[x]", "${a}-${b}", "'text'"] {
            assert!(FieldPath::parse(invalid).is_err(), "{invalid}");
        }
    }
}

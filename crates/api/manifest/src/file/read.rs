//! Parses one TOML file into entries that know their lines. No error quotes a value, which may be a secret.

use super::references::{self, SecretStore};
use crate::fields::{Fields, POLICIES, object};
use rollcall_api_model::ManifestEntry;
use rollcall_text_files::parse_list;
use serde_json::{Number, Value};
use toml::{
    Spanned,
    de::{DeTable, DeValue},
};

/// The parser limits dotted keys and inline tables separately, which together allow thousands of levels.
const DEPTH_MAX: usize = 16;

#[derive(Default)]
pub(super) struct ParsedFile {
    /// Each with its line, as are the errors.
    pub(super) sections: Vec<(usize, String)>,
    pub(super) entries: Vec<(ManifestEntry, Origin)>,
    pub(super) errors: Vec<(usize, String)>,
}

#[derive(Default)]
pub(super) struct Origin {
    pub(super) line: usize,
    /// The line of each field, by its path.
    pub(super) fields: Vec<(String, usize)>,
    /// The path and text of each resolved reference.
    pub(super) secrets: Vec<(String, String)>,
}

struct Parser<'a> {
    line_ends: Vec<usize>,
    store: SecretStore<'a>,
    file: ParsedFile,
    depth: usize,
}

pub(super) fn parse(text: &str, store: SecretStore<'_>) -> ParsedFile {
    // A checkout with other line endings must not change multi-line strings.
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let line_ends = text.match_indices('\n').map(|(offset, _)| offset).collect();
    let mut parser = Parser { line_ends, store, file: ParsedFile::default(), depth: 0 };
    match DeTable::parse(&text) {
        Ok(root) => root.get_ref().iter().for_each(|(name, value)| parser.section(name.get_ref(), value)),
        Err(error) => {
            let line = parser.line_at(error.span().map_or(0, |span| span.start));
            parser.file.errors.push((line, format!("invalid TOML: {}", error.message())));
        }
    }

    parser.file.entries.sort_by_key(|(_, origin)| origin.line);
    parser.file
}

impl Parser<'_> {
    fn line_at(&self, offset: usize) -> usize {
        self.line_ends.partition_point(|end| *end < offset) + 1
    }

    fn section(&mut self, section: &str, value: &Spanned<DeValue<'_>>) {
        let line = self.line_at(value.span().start);
        self.file.sections.push((line, section.to_owned()));
        match value.get_ref() {
            DeValue::Array(items) => items.iter().for_each(|item| self.entry(section, None, item)),
            // Formatters sort the keys of a table.
            _ if section == POLICIES => {
                self.file.errors.push((line, "policies are ordered, so start each with [[policies]]".to_owned()));
            }
            DeValue::Table(named) => {
                named.iter().for_each(|(name, one)| self.entry(section, Some(name.get_ref()), one))
            }
            _ => {
                self.file.errors.push((line, format!("{section}: expected a section such as [users] or [sinks.NAME]")))
            }
        }
    }

    fn entry(&mut self, section: &str, key: Option<&str>, value: &Spanned<DeValue<'_>>) {
        let line = self.line_at(value.span().start);
        if !value.get_ref().is_table() {
            return self.file.errors.push((line, format!("{section}: expected an entry such as [{section}.NAME]")));
        }

        let mut origin = Origin { line, ..Origin::default() };
        let mut fields = object(self.value("", value, &mut origin));
        let name = match (key, fields.remove("name")) {
            (Some(key), None) => key.to_owned(),
            (key, Some(Value::String(name))) if key.is_none_or(|key| key == name) => name,
            _ => return self.file.errors.push((line, format!("{section}: an entry needs exactly one name"))),
        };

        let references = origin.secrets.iter().map(|(path, _)| path.clone()).collect();
        self.file.entries.push((ManifestEntry { section: section.to_owned(), name, fields, references }, origin));
    }

    /// Returns null after an error.
    fn value(&mut self, path: &str, value: &Spanned<DeValue<'_>>, origin: &mut Origin) -> Value {
        let line = self.line_at(value.span().start);
        origin.fields.push((path.to_owned(), line));

        let number = |parsed: Option<Number>| parsed.map(Value::Number).ok_or("the number is out of range".to_owned());
        self.depth += 1;

        let converted = match value.get_ref() {
            _ if self.depth > DEPTH_MAX => Err(format!("nested more than {DEPTH_MAX} levels deep")),
            DeValue::String(text) => Ok(Value::from(text.as_ref())),
            DeValue::Boolean(flag) => Ok(Value::Bool(*flag)),
            DeValue::Integer(n) => number(i128::from_str_radix(n.as_str(), n.radix()).ok().and_then(Number::from_i128)),
            DeValue::Float(n) => number(n.as_str().parse().ok().and_then(Number::from_f64)),
            DeValue::Datetime(_) => Err("put a text in quotes, and give a time in Unix milliseconds".to_owned()),
            DeValue::Array(items) => self.array(path, items, origin),
            DeValue::Table(table) => self.table(path, table, origin),
        };

        self.depth -= 1;
        converted.unwrap_or_else(|problem| {
            self.file.errors.push((line, format!("{path}: {problem}")));
            Value::Null
        })
    }

    /// A reference whose text has several lines stands for one item per line.
    fn array(&mut self, path: &str, items: &[Spanned<DeValue<'_>>], origin: &mut Origin) -> Result<Value, String> {
        let mut values = Vec::new();
        for item in items {
            match self.value(&format!("{path}[{}]", values.len()), item, origin) {
                Value::String(text) if item.get_ref().is_table() && text.contains(['\n', '\r']) => {
                    origin.secrets.pop();
                    let list = parse_list(&text, path == "client_ids");
                    for line in list.map_err(|problem| format!("in the referenced text, {problem}"))? {
                        origin.secrets.push((format!("{path}[{}]", values.len()), line.clone()));
                        values.push(Value::String(line));
                    }
                }
                value => values.push(value),
            }
        }

        Ok(Value::Array(values))
    }

    fn table(&mut self, path: &str, table: &DeTable<'_>, origin: &mut Origin) -> Result<Value, String> {
        let mut fields = Fields::new();
        let separator = if path.is_empty() { "" } else { "." };
        for (name, value) in table {
            let name = name.get_ref();
            fields.insert(name.to_string(), self.value(&format!("{path}{separator}{name}"), value, origin));
        }

        if !references::is_reference(path, &fields) {
            return Ok(Value::Object(fields));
        }

        let value = references::resolve(fields, self.store)?;
        origin.secrets.extend(value.as_str().map(|text| (path.to_owned(), text.to_owned())));
        Ok(value)
    }
}

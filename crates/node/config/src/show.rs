//! Lists the effective configuration with the origin of each value. Secrets are redacted.

use crate::{
    environment::variable_name,
    keys::{KEYS, Key, ValueKind},
    load::LoadedConfig,
    origin::Origin,
};
use toml::{Table, Value};

/// The effective value of one key.
#[derive(Clone, Debug, PartialEq)]
pub struct ConfigEntry {
    /// The key's path, including list indexes.
    pub path: String,
    /// The value in TOML syntax, or `None` if it is unset and has no default.
    pub value: Option<String>,
    pub origin: Origin,
}

impl LoadedConfig {
    /// Returns the effective value of every key, in the order of the reference page.
    #[must_use]
    pub fn entries(&self) -> Vec<ConfigEntry> {
        let table = Table::try_from(&self.config).unwrap_or_default();
        let mut entries = Vec::new();
        for key in KEYS.iter().filter(|key| !key.path.contains("[]")) {
            match (key.kind, value_at(&table, key.path)) {
                (ValueKind::Tables, Some(Value::Array(list))) if !list.is_empty() => {
                    for (index, entry) in list.iter().enumerate() {
                        self.push_list_item_entries(key.path, index, entry, &mut entries);
                    }
                }
                (_, value) => entries.push(self.entry(key.path.to_owned(), value)),
            }
        }

        entries
    }

    fn push_list_item_entries(&self, path: &str, index: usize, entry: &Value, entries: &mut Vec<ConfigEntry>) {
        let prefix = format!("{path}[].");
        for key in KEYS {
            if let Some(name) = key.path.strip_prefix(&prefix) {
                let place = format!("{path}[{index}].{name}");
                let value = entry.get(name);
                // A secret read from a file is redacted, and its origin is that of its `_file` key.
                entries.push(self.entry(place, value));
            }
        }
    }

    fn entry(&self, path: String, value: Option<&Value>) -> ConfigEntry {
        let read_from_file = || self.origins.get(&format!("{path}_file"));
        let within = || {
            let (list, _) = path.split_once('[')?;
            self.origins.get(list)
        };

        let origin =
            self.origins.get(&path).or_else(read_from_file).or_else(within).cloned().unwrap_or(Origin::Default);
        ConfigEntry { path, value: value.map(Value::to_string), origin }
    }
}

/// Returns the value at a dotted path that contains no list indexes.
pub(crate) fn value_at<'a>(table: &'a Table, path: &str) -> Option<&'a Value> {
    match path.split_once('.') {
        None => table.get(path),
        Some((first, rest)) => value_at(table.get(first)?.as_table()?, rest),
    }
}

impl Key {
    /// Returns the environment variable that sets this key. `N` stands for an index in a list of tables.
    #[must_use]
    pub fn variable(&self) -> String {
        variable_name(self.path)
    }
}

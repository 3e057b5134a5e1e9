//! A record as Apache's clients see it.

use crate::tool::Row;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct StoredRecord {
    /// The partition or queue. Ignored when producing.
    pub partition: u32,
    /// Ignored when producing.
    pub timestamp_ms: u64,
    /// For RocketMQ, the message group if there is one, and otherwise the message keys.
    pub key: Option<Vec<u8>>,
    pub value: Option<Vec<u8>>,
    /// For RocketMQ, all properties including the system's, sorted by name.
    pub headers: Vec<(String, Vec<u8>)>,
}

impl StoredRecord {
    pub fn new(key: impl Into<Vec<u8>>, value: impl Into<Vec<u8>>) -> Self {
        StoredRecord { key: Some(key.into()), value: Some(value.into()), ..StoredRecord::default() }
    }

    /// Returns the first header with this name, if it is text.
    #[must_use]
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|header| header.0 == name).and_then(|header| str::from_utf8(&header.1).ok())
    }

    pub(crate) fn from_row(row: Row) -> Self {
        let text = |field: Option<Vec<u8>>| String::from_utf8(field.unwrap_or_default()).expect("invalid UTF-8");
        let mut fields = row.into_iter();
        let mut next = || fields.next().expect("the row is too short");
        let partition = text(next()).parse().expect("invalid partition");
        let timestamp_ms = text(next()).parse().expect("invalid timestamp");

        let key = next();
        let value = next();
        let headers = std::iter::from_fn(|| Some((text(fields.next()?), fields.next()?.unwrap_or_default()))).collect();
        StoredRecord { partition, timestamp_ms, key, value, headers }
    }

    pub(crate) fn to_row(&self) -> Row {
        let headers = self.headers.iter().flat_map(|(name, value)| [Some(name.clone().into()), Some(value.clone())]);
        [self.key.clone(), self.value.clone()].into_iter().chain(headers).collect()
    }
}

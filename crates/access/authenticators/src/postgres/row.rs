//! Reads the values of a result row.

use rollcall_postgres::Rows;

const BYTEA_OID: u32 = 17;

/// Why the database gave no result for a login.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum LoginError {
    /// The client's values or rows are invalid.
    Invalid(String),
    /// A value does not fit its type in a query.
    WrongType(String),
    /// The database is down, or a query is wrong.
    Unavailable(String),
    Busy(&'static str),
}

#[derive(Clone, Copy)]
pub(super) struct Row<'a> {
    result: &'a Rows,
    values: &'a [Option<String>],
}

pub(super) fn rows(result: &Rows) -> impl Iterator<Item = Row<'_>> {
    result.rows.iter().map(move |values| Row { result, values })
}

impl<'a> Row<'a> {
    pub(super) fn width(self) -> usize {
        self.values.len()
    }

    pub(super) fn position(self, name: &str) -> Option<usize> {
        self.result.column(name)
    }

    /// NULL and a missing column are empty.
    pub(super) fn at(self, position: usize) -> &'a str {
        self.values.get(position).and_then(Option::as_deref).unwrap_or_default()
    }

    pub(super) fn optional(self, name: &str) -> &'a str {
        self.position(name).map_or("", |position| self.at(position))
    }

    pub(super) fn required(self, name: &str) -> Result<&'a str, LoginError> {
        self.position(name).map(|position| self.at(position)).ok_or_else(|| self.missing(name))
    }

    pub(super) fn missing(self, expected: &str) -> LoginError {
        let columns = self.result.columns.join(", ");
        LoginError::Unavailable(format!("a query returns {columns}, but auth.postgres.layout needs {expected}"))
    }

    /// Returns the content of a text or `bytea` column, or `None` for NULL.
    pub(super) fn bytes(self, position: usize) -> Option<Vec<u8>> {
        let text = self.values.get(position)?.as_deref()?;
        match text.strip_prefix("\\x").filter(|_| self.result.types.get(position) == Some(&BYTEA_OID)) {
            Some(digits) => hex::decode(digits).ok(),
            None => Some(text.as_bytes().to_vec()),
        }
    }
}

/// Reads a boolean or a count.
pub(super) fn is_true(text: &str) -> bool {
    matches!(text, "t" | "true") || text.parse::<u64>().is_ok_and(|count| count > 0)
}

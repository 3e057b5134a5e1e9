//! Statements with their parameters, and their results.

use bytes::BytesMut;
use postgres_protocol::{IsNull, message::frontend};
use std::{io, sync::Arc};

pub const TEXT_OID: u32 = 25;
/// The limit for one statement.
pub const PARAMETERS_MAX: usize = i16::MAX as usize;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Parameter {
    Null,
    Text(String),
    /// In the binary format of its type. For `bytea`, that is the bytes themselves.
    Binary(Vec<u8>),
}

/// One SQL command. It has no `Debug`, because a parameter may be a password.
#[derive(Clone)]
pub struct Statement {
    sql: Arc<str>,
    parameters: Vec<Parameter>,
    types: Vec<u32>,
}

impl Statement {
    /// Takes the parameters as text. The server infers their types.
    pub fn new(sql: impl Into<Arc<str>>, parameters: Vec<Option<String>>) -> Self {
        let parameters = parameters.into_iter().map(|text| text.map_or(Parameter::Null, Parameter::Text));
        Statement::with_parameters(sql, parameters.collect())
    }

    pub fn with_parameters(sql: impl Into<Arc<str>>, parameters: Vec<Parameter>) -> Self {
        Statement { sql: sql.into(), parameters, types: Vec::new() }
    }

    /// Sets the OIDs of the parameters' types. The server infers those that are 0.
    #[must_use]
    pub fn with_types(self, types: Vec<u32>) -> Self {
        Statement { types, ..self }
    }

    #[must_use]
    pub fn sql(&self) -> &str {
        &self.sql
    }

    /// A statement that repeats the SQL of the previous one is not parsed again.
    pub(crate) fn encode(&self, previous: Option<&Statement>, buffer: &mut BytesMut) -> io::Result<()> {
        if previous.is_none_or(|previous| previous.sql != self.sql || previous.types != self.types) {
            frontend::parse("", &self.sql, self.types.iter().copied(), buffer)?;
        }

        let formats = self.parameters.iter().map(|one| i16::from(matches!(one, Parameter::Binary(_))));
        let write = |parameter: &Parameter, buffer: &mut BytesMut| {
            buffer.extend_from_slice(match parameter {
                Parameter::Null => return Ok(IsNull::Yes),
                Parameter::Text(text) => text.as_bytes(),
                Parameter::Binary(bytes) => bytes,
            });
            Ok(IsNull::No)
        };

        frontend::bind("", "", formats, &self.parameters, write, None, buffer)
            .map_err(|_| io::Error::other("a statement has too many parameters"))?;
        frontend::describe(b'P', "", buffer)?;
        frontend::execute("", 0, buffer)
    }
}

impl From<&str> for Statement {
    fn from(sql: &str) -> Self {
        Statement::new(sql, Vec::new())
    }
}

/// The result of one statement, in PostgreSQL's text format.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Rows {
    pub columns: Vec<String>,
    /// The OID of each column's type.
    pub types: Vec<u32>,
    pub rows: Vec<Vec<Option<String>>>,
    pub affected: u64,
}

impl Rows {
    #[must_use]
    pub fn column(&self, name: &str) -> Option<usize> {
        self.columns.iter().position(|column| column == name)
    }

    /// Returns `None` for NULL, or if there is no such row or column.
    #[must_use]
    pub fn get(&self, row: usize, column: &str) -> Option<&str> {
        self.rows.get(row)?.get(self.column(column)?)?.as_deref()
    }
}

#[must_use]
pub fn quote_identifier(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

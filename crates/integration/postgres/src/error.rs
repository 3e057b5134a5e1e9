//! The errors of connections and statements.

use fallible_iterator::FallibleIterator as _;
use postgres_protocol::message::backend::ErrorResponseBody;
use std::io;

/// An error may quote a value of any size.
const FIELD_BYTES_MAX: usize = 400;

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Error {
    /// A statement failed.
    #[error("{0}")]
    Server(ServerError),
    /// The connection failed or could not be opened. A statement that was sent may have taken effect.
    #[error("{0}")]
    Connection(String),
    /// The server, the database, the role or a pooler has reached its limit.
    #[error("{0}")]
    TooManyConnections(String),
    /// The statement may have taken effect.
    #[error("the database did not respond in time")]
    Timeout,
    #[error("the response of the database is too large")]
    TooLarge,
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Self {
        Error::Connection(match error.kind() {
            io::ErrorKind::UnexpectedEof => "the database closed the connection".to_owned(),
            _ => format!("the connection to the database failed: {error}"),
        })
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Default, thiserror::Error)]
#[error("{message} (SQLSTATE {code})")]
pub struct ServerError {
    pub code: String,
    pub message: String,
    /// It may quote a row.
    pub detail: String,
    /// The number of the parameter that the server was reading.
    pub parameter: Option<u16>,
    /// The function in the server's source that raised the error. Unlike the message, it is never translated.
    pub routine: Box<str>,
    /// The server closes the connection.
    pub is_fatal: bool,
}

impl ServerError {
    /// PgBouncer has one code for all its errors.
    pub(crate) fn is_connection_limit(&self) -> bool {
        self.code == "53300"
            || ["no more connections allowed", "client connections exceeded"]
                .iter()
                .any(|text| self.message.starts_with(text))
    }

    /// `is_binding` is true if the statement has not started to run.
    pub(crate) fn parse(body: &ErrorResponseBody, is_binding: bool) -> io::Result<Self> {
        let mut error = ServerError::default();
        let mut fields = body.fields();
        while let Some(field) = fields.next()? {
            let bytes = field.value_bytes();
            let text = String::from_utf8_lossy(bytes.get(..FIELD_BYTES_MAX).unwrap_or(bytes));
            match field.type_() {
                b'C' => error.code = text.into(),
                b'M' => error.message = text.into(),
                b'D' => error.detail = text.into(),
                b'W' if is_binding => error.parameter = parameter_in(&String::from_utf8_lossy(bytes)),
                b'R' => error.routine = text.into(),
                b'S' | b'V' => error.is_fatal |= matches!(&*text, "FATAL" | "PANIC"),
                _ => {}
            }
        }

        Ok(error)
    }
}

/// The outermost context is last. Its words depend on the server's language.
fn parameter_in(context: &str) -> Option<u16> {
    let number = |line: &str| line.split_once('$')?.1.split(|one: char| !one.is_ascii_digit()).next()?.parse().ok();
    context.lines().rev().find_map(number)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_parameter_is_found_in_any_language() {
        assert_eq!(parameter_in("JSON-Daten, Zeile 1: $7\nunbenanntes Portal Parameter $12 = '...'"), Some(12));
        assert_eq!(parameter_in("SQL function \"f\" during inlining"), None);
    }
}

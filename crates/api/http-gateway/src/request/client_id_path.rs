//! Decodes the client id in the raw request target exactly once.
//!
//! A client id may contain `/`, `%`, `+`, `..` or `a%2F%2Fb`. The path must therefore not be normalised before this
//! code sees it, and must not be decoded again afterwards.

use crate::error_response::Problem;
use actix_http::StatusCode;
use percent_encoding::percent_decode;
use rollcall_types::{ClientId, ClientIdError};
use std::borrow::Cow;

/// The reason why a path segment or query parameter is not a valid client id.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BadClientId {
    Empty,
    BadEscape,
    NotUtf8,
    Null,
    TooLong,
}

/// Decodes a path segment into a client id. A `+` stays a `+`, because RFC 3986 gives it no special meaning.
pub(crate) fn decode_segment(raw: &str, bytes_max: usize) -> Result<ClientId, BadClientId> {
    let plus_is_space = false;
    parse_client_id(&percent_decoded(raw, plus_is_space)?, bytes_max)
}

/// Validates an already decoded client id.
pub fn parse_client_id(text: &str, bytes_max: usize) -> Result<ClientId, BadClientId> {
    if text.len() > bytes_max {
        return Err(BadClientId::TooLong);
    }

    ClientId::new(text).map_err(|error| match error {
        ClientIdError::Empty => BadClientId::Empty,
        ClientIdError::TooLong => BadClientId::TooLong,
        ClientIdError::Null => BadClientId::Null,
    })
}

/// Percent-decodes once and checks that the result is UTF-8.
pub fn percent_decoded(raw: &str, plus_is_space: bool) -> Result<Cow<'_, str>, BadClientId> {
    match percent_decoded_bytes(raw, plus_is_space)? {
        // Nothing was decoded, so the result is `raw`, which is already valid UTF-8.
        Cow::Borrowed(_) => Ok(Cow::Borrowed(raw)),
        Cow::Owned(decoded) => String::from_utf8(decoded).map(Cow::Owned).map_err(|_| BadClientId::NotUtf8),
    }
}

/// Percent-decodes once. Borrows the input if it contains nothing to decode. Set `plus_is_space` for a query string, in
/// which `+` encodes a space.
pub(crate) fn percent_decoded_bytes(raw: &str, plus_is_space: bool) -> Result<Cow<'_, [u8]>, BadClientId> {
    let is_space = |byte: &u8| plus_is_space && *byte == b'+';
    let bytes = raw.as_bytes();
    if !bytes.iter().any(|byte| *byte == b'%' || is_space(byte)) {
        return Ok(Cow::Borrowed(bytes));
    }

    let mut decoded = Vec::with_capacity(bytes.len());
    for (index, part) in bytes.split(is_space).enumerate() {
        if index > 0 {
            decoded.push(b' ');
        }
        decoded.extend(percent_decode(part));
    }

    // The library leaves an invalid escape as it is. A valid one shortens the text by two bytes.
    let escapes = bytes.iter().filter(|byte| **byte == b'%').count();
    if decoded.len() + 2 * escapes == bytes.len() { Ok(Cow::Owned(decoded)) } else { Err(BadClientId::BadEscape) }
}

impl From<BadClientId> for Problem {
    fn from(error: BadClientId) -> Self {
        let detail = match error {
            BadClientId::Empty => "the client id is empty",
            BadClientId::BadEscape => {
                "the client id has an invalid percent-escape: % must be followed by two hexadecimal digits"
            }
            BadClientId::NotUtf8 => "the client id is not valid UTF-8",
            BadClientId::Null => "the client id contains U+0000",
            BadClientId::TooLong => "the client id is too long",
        };

        Problem::new(StatusCode::BAD_REQUEST, "bad_client_id", detail)
    }
}

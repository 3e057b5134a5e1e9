//! Parses form-encoded query strings, in which `+` is a space. A repeated parameter must have the same value each time,
//! so that the result does not depend on which occurrence a parser reads.

use crate::error_response::Problem;
use crate::request::client_id_path::{BadClientId, parse_client_id, percent_decoded};
use actix_http::StatusCode;
use rollcall_types::ClientId;
use std::{borrow::Cow, collections::BTreeMap};

/// The reason why a query string was rejected.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BadParameter {
    /// The value of `client_id` is not a valid client id.
    ClientId(BadClientId),
    /// This parameter appears with different values.
    Repeated(&'static str),
    /// A value is invalid. The string is the error detail.
    Invalid(&'static str),
    /// The endpoint has no parameter with this name.
    Unknown,
}

/// The decoded values of an endpoint's known query parameters.
#[derive(Debug)]
pub struct Parameters<'a>(BTreeMap<&'static str, Cow<'a, str>>);

impl<'a> Parameters<'a> {
    /// Parses the query parameters named in `known`. If `others_are_refused` is set, any other parameter is an error.
    /// Set it where ignoring a misspelled parameter, such as a filter, would give a misleading result.
    pub fn parse(
        query: Option<&'a str>,
        known: &'static [&'static str],
        others_are_refused: bool,
    ) -> Result<Parameters<'a>, BadParameter> {
        Parameters::parse_with(query, known, |_| others_are_refused)
    }

    /// Parses the query parameters named in `known`, and rejects any other one with the detail `unknown_error`.
    pub fn parse_known(
        query: Option<&'a str>,
        known: &'static [&'static str],
        unknown_error: &'static str,
    ) -> Result<Parameters<'a>, BadParameter> {
        Parameters::parse(query, known, true).map_err(|error| match error {
            BadParameter::Unknown => BadParameter::Invalid(unknown_error),
            other => other,
        })
    }

    /// Like `parse`, but `is_refused` decides for each unknown name whether to reject it.
    pub fn parse_with(
        query: Option<&'a str>,
        known: &'static [&'static str],
        is_refused: impl Fn(&str) -> bool,
    ) -> Result<Parameters<'a>, BadParameter> {
        let mut found = BTreeMap::new();
        for (name, value) in pairs(query) {
            let Some(name) = known.iter().copied().find(|known| *known == name) else {
                if is_refused(name) {
                    return Err(BadParameter::Unknown);
                }
                continue;
            };

            let bad = |error| match name {
                "client_id" => BadParameter::ClientId(error),
                _ => BadParameter::Invalid("a query parameter has an invalid percent-escape or is not valid UTF-8"),
            };

            let value = percent_decoded(value, true).map_err(bad)?;
            if found.insert(name, value.clone()).is_some_and(|first| first != value) {
                return Err(BadParameter::Repeated(name));
            }
        }

        Ok(Parameters(found))
    }

    pub fn get(&self, name: &'static str) -> Option<&str> {
        self.0.get(name).map(|value| &**value)
    }

    /// Parses a parameter that is false by default. `sentence` is the error detail for an invalid value.
    pub fn flag(&self, name: &'static str, sentence: &'static str) -> Result<bool, BadParameter> {
        self.get(name).unwrap_or("false").parse().map_err(|_| BadParameter::Invalid(sentence))
    }

    /// Parses a parameter as an integer within `bounds`. `sentence` is the error detail for an invalid value.
    pub fn number(
        &self,
        name: &'static str,
        bounds: std::ops::RangeInclusive<u64>,
        sentence: &'static str,
    ) -> Result<Option<u64>, BadParameter> {
        let Some(text) = self.get(name) else { return Ok(None) };
        // `parse` alone would accept a leading sign.
        let digits = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
        let number = text.parse().ok().filter(|number| digits && bounds.contains(number));
        number.map(Some).ok_or(BadParameter::Invalid(sentence))
    }
}

/// Returns the name-value pairs of a query string in order, without decoding them.
pub(crate) fn pairs(query: Option<&str>) -> impl Iterator<Item = (&str, &str)> {
    let pairs = query.unwrap_or_default().split('&').filter(|pair| !pair.is_empty());
    pairs.map(|pair| pair.split_once('=').unwrap_or((pair, "")))
}

/// Parses the optional query parameter `client_id`.
pub fn query_client_id(query: Option<&str>, bytes_max: usize) -> Result<Option<ClientId>, BadParameter> {
    if query.is_none() {
        return Ok(None);
    }
    let parameters = Parameters::parse(query, &["client_id"], false)?;
    let text = parameters.get("client_id");
    text.map(|text| parse_client_id(text, bytes_max).map_err(BadParameter::ClientId)).transpose()
}

impl From<BadParameter> for Problem {
    fn from(error: BadParameter) -> Self {
        let detail = match error {
            BadParameter::ClientId(_) => "query parameter client_id is not a valid client id",
            BadParameter::Repeated("client_id") => "query parameter client_id has several different values",
            BadParameter::Repeated(_) => "a query parameter has several different values",
            BadParameter::Invalid(sentence) => sentence,
            BadParameter::Unknown => {
                "unknown query parameter; GET /clients accepts client_id, prefix, node, username, online, \
                 since, limit and cursor"
            }
        };

        Problem::new(StatusCode::BAD_REQUEST, "bad_parameter", detail)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    const KNOWN: &[&str] = &["a", "client_id"];

    #[test]
    fn known_parameters_are_decoded_once() {
        let read = Parameters::parse(Some("a=x+y%2B&other=%zz&&a=x%20y%2b"), KNOWN, false).unwrap();
        assert_eq!(read.get("a"), Some("x y+"));
        assert_eq!(read.get("client_id"), None);
        assert_eq!(Parameters::parse(Some("a"), KNOWN, true).unwrap().get("a"), Some(""));
        assert_eq!(Parameters::parse(None, KNOWN, true).unwrap().get("a"), None);
    }

    #[test]
    fn unknown_or_malformed_parameters_are_rejected() {
        let refused = |query| Parameters::parse(Some(query), KNOWN, true).unwrap_err();
        assert_eq!(refused("a=1&a=2"), BadParameter::Repeated("a"));
        assert_eq!(refused("b=1"), BadParameter::Unknown);
        assert!(matches!(refused("a=%2"), BadParameter::Invalid(_)));
        assert_eq!(refused("client_id=%ff"), BadParameter::ClientId(BadClientId::NotUtf8));
    }

    #[test]
    fn numbers_must_be_digits_and_in_range() {
        let number = |text: &str| {
            let query = format!("a={text}");
            Parameters::parse(Some(&query), KNOWN, true).unwrap().number("a", 1..=60, "1 to 60")
        };
        assert_eq!(number("60"), Ok(Some(60)));
        assert_eq!(number("007"), Ok(Some(7)));

        for bad in ["", "0", "61", "%2B5", "-1", "1.5", "1e1", "99999999999999999999999"] {
            assert_eq!(number(bad), Err(BadParameter::Invalid("1 to 60")), "{bad}");
        }
        assert_eq!(Parameters::parse(None, KNOWN, true).unwrap().number("a", 1..=60, "1 to 60"), Ok(None));
    }
}

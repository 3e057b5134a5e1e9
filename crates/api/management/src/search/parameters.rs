//! Parses the query parameters that searches share, and encodes their cursors.

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use ipnet::IpNet;
use rollcall_http_gateway::{
    error_response::Problem,
    request::parameters::{BadParameter, Parameters},
};
use rollcall_search::{Rank, SearchText, Window};
use std::net::IpAddr;

const LIMIT_DEFAULT: u16 = 100;
const LIMIT_MAX: u64 = 1_000;
const TEXT_BYTES_MAX: usize = 1_024;
pub(super) const BOOLEANS: &[(&str, bool)] = &[("true", true), ("false", false)];

/// Parses a parameter that has a fixed set of values.
pub(super) fn choice<T: Copy>(
    given: Option<&str>,
    choices: &[(&str, T)],
    error: &'static str,
) -> Result<Option<T>, BadParameter> {
    let Some(given) = given else { return Ok(None) };
    choices.iter().find(|(name, _)| *name == given).map(|(_, value)| Some(*value)).ok_or(BadParameter::Invalid(error))
}

pub(super) fn text(parameters: &Parameters<'_>) -> Result<SearchText, BadParameter> {
    let given = parameters.get("text").unwrap_or_default();
    if given.len() > TEXT_BYTES_MAX {
        return Err(BadParameter::Invalid("text must not be longer than 1024 bytes"));
    }
    Ok(SearchText::new(given))
}

pub(super) fn limit(parameters: &Parameters<'_>) -> Result<u16, BadParameter> {
    let given = parameters.number("limit", 1..=LIMIT_MAX, "limit must be an integer from 1 to 1000")?;
    Ok(given.and_then(|given| u16::try_from(given).ok()).unwrap_or(LIMIT_DEFAULT))
}

pub(super) fn window(parameters: &Parameters<'_>) -> Result<Window, Problem> {
    let descending = choice(parameters.get("order"), &[("asc", false), ("desc", true)], "order must be asc or desc")?;
    let after = match parameters.get("after") {
        None | Some("") => None,
        Some(given) => Some(decode_cursor(parameters, given).ok_or(Problem::BAD_CURSOR)?),
    };
    Ok(Window::new(descending.unwrap_or(false), after, limit(parameters)?))
}

pub(super) fn cursor(parameters: &Parameters<'_>, next: Option<Rank>) -> Option<String> {
    Some(URL_SAFE_NO_PAD.encode(serde_json::to_vec(&(ordering(parameters), next?)).ok()?))
}

fn decode_cursor(parameters: &Parameters<'_>, given: &str) -> Option<Rank> {
    let (issued_for, rank): (String, Rank) = serde_json::from_slice(&URL_SAFE_NO_PAD.decode(given).ok()?).ok()?;
    (issued_for == ordering(parameters)).then_some(rank)
}

/// A rank has no meaning in another order.
fn ordering(parameters: &Parameters<'_>) -> String {
    format!("{} {}", parameters.get("sort").unwrap_or_default(), parameters.get("order").unwrap_or("asc"))
}

/// Returns the first and the last address of a CIDR block or a single address.
pub(super) fn address_range(given: &str) -> Option<(IpAddr, IpAddr)> {
    if let Ok(address) = given.parse::<IpAddr>() {
        return Some((address.to_canonical(), address.to_canonical()));
    }

    let block: IpNet = given.parse().ok()?;
    Some((block.network(), block.broadcast()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_range_covers_exactly_its_block() {
        let range = |given: &str| address_range(given).map(|(first, last)| format!("{first} {last}"));
        assert_eq!(range("10.1.2.3/16").unwrap(), "10.1.0.0 10.1.255.255");
        assert_eq!(range("10.1.2.3/0").unwrap(), "0.0.0.0 255.255.255.255");
        assert_eq!(range("2001:db8::1/112").unwrap(), "2001:db8:: 2001:db8::ffff");

        for single in ["10.1.2.3", "10.1.2.3/32", "::ffff:10.1.2.3"] {
            assert_eq!(range(single).unwrap(), "10.1.2.3 10.1.2.3");
        }

        for invalid in ["", "10.1", "10.1.2.3/33", "::1/129", "10.1.2.3/"] {
            assert_eq!(range(invalid), None, "{invalid}");
        }
    }

    #[test]
    fn a_cursor_is_valid_only_for_its_order() {
        let parse = |query: &'static str| Parameters::parse(Some(query), &["sort", "order"], true).unwrap();
        let rank: Rank = serde_json::from_str(r#"[18446744073709551615,"a","ü"]"#).unwrap();
        let issued = cursor(&parse("sort=since"), Some(rank.clone())).unwrap();
        assert_eq!(decode_cursor(&parse("sort=since&order=asc"), &issued), Some(rank));
        assert_eq!(decode_cursor(&parse("sort=since&order=desc"), &issued), None);
        assert_eq!(decode_cursor(&parse("sort=since"), &issued[1..]), None);
    }
}

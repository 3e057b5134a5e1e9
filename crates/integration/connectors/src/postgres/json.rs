//! Splits JSON into the texts of its values, so that numbers keep all their digits.

use rollcall_resources::integration::parse_exact_json;
use serde::de::IgnoredAny;
use std::borrow::Cow;

const WHITESPACE: [char; 4] = [' ', '\t', '\r', '\n'];

pub(super) type Members<'a> = Vec<(Cow<'a, str>, &'a str)>;

/// Returns the first value and the rest, both without leading whitespace.
fn split_value(text: &str) -> Option<(&str, &str)> {
    let text = text.trim_start_matches(WHITESPACE);
    let mut values = serde_json::Deserializer::from_str(text).into_iter::<IgnoredAny>();
    values.next()?.ok()?;
    let (value, rest) = text.split_at_checked(values.byte_offset())?;
    Some((value, rest.trim_start_matches(WHITESPACE)))
}

/// Returns the value if the text is JSON. The other functions take only such values.
pub(super) fn value(text: &str) -> Option<&str> {
    split_value(text.trim_start_matches('\u{feff}')).filter(|(_, rest)| rest.is_empty()).map(|(value, _)| value)
}

/// Like [`value`], but also takes the objects and arrays that only the reader of the rules accepts, as with `NaN`.
pub(super) fn document(text: &str) -> Option<Cow<'_, str>> {
    let lenient = || parse_exact_json(text).filter(|json| json.is_object() || json.is_array());
    value(text).map(Cow::Borrowed).or_else(|| Some(lenient()?.to_string().into()))
}

/// Returns an empty text if the payload is not JSON.
pub(super) fn of_payload(payload: &[u8]) -> Cow<'_, str> {
    str::from_utf8(payload).ok().and_then(document).unwrap_or_default()
}

/// Returns `None` for another type, and for a string with a lone surrogate.
pub(super) fn string(value: &str) -> Option<Cow<'_, str>> {
    let inner = value.strip_prefix('"')?.strip_suffix('"')?;
    if inner.contains('\\') { serde_json::from_str(value).ok().map(Cow::Owned) } else { Some(inner.into()) }
}

/// Returns the object or array that a string contains, as the `payload` of an EMQX rule does.
pub(super) fn embedded(string_value: &str) -> Option<String> {
    document(&string(string_value)?).filter(|inner| inner.starts_with(['{', '['])).map(Cow::into_owned)
}

/// Returns the elements of an array, or the keys and values of an object in turn.
fn items(value: &str, opening: char) -> impl Iterator<Item = &str> {
    let mut rest = value.strip_prefix(opening);
    std::iter::from_fn(move || {
        let (item, after) = split_value(rest?)?;
        rest = after.strip_prefix([',', ':']);
        Some(item)
    })
}

pub(super) fn elements(value: &str) -> impl Iterator<Item = &str> {
    items(value, '[')
}

/// Returns nothing unless the value is an object.
pub(super) fn members(value: &str) -> Members<'_> {
    let mut items = items(value, '{');
    std::iter::from_fn(|| Some((string(items.next()?).unwrap_or_default(), items.next()?))).collect()
}

/// Prefers the exact name to one that differs in case, because SQL folds the names of columns.
pub(super) fn member<'a>(members: &Members<'a>, name: &str) -> Option<&'a str> {
    let exact = members.iter().rfind(|(key, _)| key == name);
    exact.or_else(|| members.iter().rfind(|(key, _)| key.eq_ignore_ascii_case(name))).map(|(_, value)| *value)
}

pub(super) fn descend<'a>(value: &'a str, keys: &[String]) -> Option<&'a str> {
    keys.iter()
        .try_fold(value, |value, key| member(&members(value), key).or_else(|| elements(value).nth(key.parse().ok()?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_keep_their_text() {
        let json = value("\u{feff} { \"a\\u0062\" : [ 1.10 , {\"C\":1e400} ] , \"d\":{}}\r\n").unwrap();
        let get = |keys: &[&str]| descend(json, &keys.iter().map(|key| key.to_string()).collect::<Vec<_>>());
        assert_eq!([get(&["ab", "0"]), get(&["ab", "1", "c"]), get(&["d"])], ["1.10", "1e400", "{}"].map(Some));
        assert_eq!([get(&["ab", "2"]), get(&["d", "e"]), value("{} x"), value("{\"a\":")], [None; 4]);
    }
}

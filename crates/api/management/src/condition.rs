//! Conditional requests (RFC 9110, 13): ETags, `If-Match` and `If-None-Match`.

use actix_http::{
    Request, Response, StatusCode,
    header::{ETAG, HeaderName, HeaderValue, IF_MATCH, IF_NONE_MATCH},
};
use bytes::Bytes;
use rollcall_cluster::{CONDITION_TAGS_MAX, Condition};
use rollcall_http_gateway::{error_response::Problem, response::json};
use serde::Serialize;

/// Parses the precondition of a write from `If-Match` and `If-None-Match`.
pub(super) fn from_request(request: &Request) -> Result<Condition, Problem> {
    match (single_header(request, &IF_MATCH)?, single_header(request, &IF_NONE_MATCH)?) {
        (None, None) => Ok(Condition::Always),
        (Some("*"), None) => Ok(Condition::Present),
        (None, Some("*")) => Ok(Condition::Absent),
        (Some(tags), None) => {
            let tags: Vec<&str> = tags.split(',').map(str::trim).collect();
            let quoted = |tag: &&str| tag.trim_start_matches("W/").len() >= 2 && tag.ends_with('"');
            if tags.len() > CONDITION_TAGS_MAX || !tags.iter().all(quoted) {
                return Err(Problem::BAD_PRECONDITION);
            }
            // Weak ETags and ETags in a foreign format never match (RFC 9110, 13.1.1).
            Ok(Condition::Tagged(tags.into_iter().filter_map(parse_etag).collect()))
        }
        _ => Err(Problem::BAD_PRECONDITION),
    }
}

/// Rejects preconditions on a resource without an ETag. Ignoring them would apply a write that the caller meant to
/// prevent.
pub(super) fn reject_preconditions(request: &Request) -> Result<(), Problem> {
    let headers = request.head().headers();
    match headers.contains_key(IF_MATCH) || headers.contains_key(IF_NONE_MATCH) {
        true => Err(Problem::PRECONDITION_UNSUPPORTED),
        false => Ok(()),
    }
}

fn single_header<'r>(request: &'r Request, name: &HeaderName) -> Result<Option<&'r str>, Problem> {
    let mut values = request.head().headers().get_all(name);
    let first = values.next().map(|value| value.to_str().map(str::trim)).transpose();
    match (first, values.next()) {
        (Ok(first), None) => Ok(first),
        _ => Err(Problem::BAD_PRECONDITION),
    }
}

fn parse_etag(tag: &str) -> Option<u64> {
    let digits = tag.strip_prefix('"')?.strip_suffix('"')?;
    let is_one = digits.len() == 16 && digits.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'));
    is_one.then(|| u64::from_str_radix(digits, 16).ok()).flatten()
}

/// Returns the object with its ETag, or 304 if `If-None-Match` matches.
pub(super) fn json_with_etag(
    request: &Request,
    status: StatusCode,
    tag: u64,
    object: &impl Serialize,
) -> Response<Bytes> {
    let has_it = single_header(request, &IF_NONE_MATCH).ok().flatten().is_some_and(|tags| {
        status == StatusCode::OK
            && tags.split(',').any(|one| parse_etag(one.trim().trim_start_matches("W/")) == Some(tag))
    });

    let mut response = match has_it {
        true => Response::with_body(StatusCode::NOT_MODIFIED, Bytes::new()),
        false => json(status, object),
    };

    if let Ok(tag) = HeaderValue::from_str(&format!("\"{tag:016x}\"")) {
        response.headers_mut().insert(ETAG, tag);
    }

    response
}

pub(super) fn no_content() -> Response<Bytes> {
    Response::with_body(StatusCode::NO_CONTENT, Bytes::new())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use actix_http::test::TestRequest;

    fn read(headers: &[(&str, &str)]) -> Result<Condition, Problem> {
        let mut request = TestRequest::default();
        for (name, value) in headers {
            request.append_header((*name, *value));
        }
        from_request(&request.finish())
    }

    #[test]
    fn a_condition_is_read_from_its_header() {
        let tag = "\"00000000000000ff\"";
        let none = "If-None-Match";

        type Case<'a> = (&'a [(&'a str, &'a str)], Result<Condition, Problem>);

        let cases: [Case<'_>; 12] = [
            (&[], Ok(Condition::Always)),
            (&[("If-Match", "*")], Ok(Condition::Present)),
            (&[(none, "*")], Ok(Condition::Absent)),
            (&[("If-Match", tag)], Ok(Condition::Tagged(vec![255]))),
            (&[("If-Match", "\"other\", \"00000000000000ff\"")], Ok(Condition::Tagged(vec![255]))),
            (&[("If-Match", "W/\"00000000000000ff\"")], Ok(Condition::Tagged(vec![]))),
            (&[("If-Match", "\"\"")], Ok(Condition::Tagged(vec![]))),
            (&[("If-Match", "ff")], Err(Problem::BAD_PRECONDITION)),
            (&[("If-Match", "")], Err(Problem::BAD_PRECONDITION)),
            (&[(none, tag)], Err(Problem::BAD_PRECONDITION)),
            (&[("If-Match", "*"), (none, "*")], Err(Problem::BAD_PRECONDITION)),
            (&[("If-Match", tag), ("If-Match", tag)], Err(Problem::BAD_PRECONDITION)),
        ];

        for (headers, expected) in cases {
            assert_eq!(read(headers), expected, "{headers:?}");
        }

        let many = vec![tag; CONDITION_TAGS_MAX + 1].join(",");
        assert_eq!(read(&[("If-Match", &many)]), Err(Problem::BAD_PRECONDITION));
    }
}

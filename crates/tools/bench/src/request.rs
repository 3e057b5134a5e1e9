//! Builds the raw HTTP requests for status queries. The constant parts are encoded once, and only the client id is
//! inserted per request.

use super::{
    arguments::Method,
    ids::{IdSpace, push_decimal},
};
use rollcall_client::http::HttpUrl;
use rollcall_terminal::failure::Failure;

const ID_PLACEHOLDER: &str = "{id}";
const ID_BASE64_PLACEHOLDER: &str = "{id_base64}";

/// The inputs of a request template. `path` and `body` may contain id placeholders.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RequestSpec<'a> {
    pub(crate) method: Method,
    pub(crate) path: &'a str,
    pub(crate) body: Option<&'a str>,
    pub(crate) authorization: Option<&'a str>,
}

/// A pre-encoded HTTP request for one server, with placeholders for the client id.
#[derive(Clone, Debug)]
pub(crate) struct RequestTemplate {
    head: Vec<Part>,
    /// For a request with a body: the header bytes after the `Content-Length` value, and the body's parts.
    body: Option<(Vec<u8>, Vec<Part>)>,
}

#[derive(Clone, Debug, PartialEq)]
enum Part {
    Fixed(Vec<u8>),
    IdInPath,
    IdInJson,
    IdBase64,
    /// A placeholder for the given number of consecutive client ids, written as comma-separated JSON strings.
    IdListInJson(u16),
}

const BATCH_PATH: &str = "/client-ids/status";

impl RequestTemplate {
    /// Creates a template for a batch status query with `ids` client ids.
    pub(crate) fn batch(url: &HttpUrl, ids: u16, authorization: Option<&str>) -> Result<RequestTemplate, Failure> {
        let wanted =
            RequestSpec { method: Method::Post, path: BATCH_PATH, body: Some("{\"client_ids\":["), authorization };
        let mut template = RequestTemplate::new(url, wanted)?;
        if let Some((_, body)) = &mut template.body {
            body.extend([Part::IdListInJson(ids), Part::Fixed(b"]}".to_vec())]);
        }
        Ok(template)
    }

    pub(crate) fn new(url: &HttpUrl, wanted: RequestSpec<'_>) -> Result<RequestTemplate, Failure> {
        let path = wanted.path;
        if !path.starts_with('/') || path.contains(|c: char| c.is_ascii_whitespace() || c.is_control()) {
            return Err(Failure::new(format!(
                "--path-template must start with / and contain no whitespace or control characters: {path:?}"
            )));
        }

        let method = match wanted.method {
            Method::Get => "GET",
            Method::Post => "POST",
        };
        let mut head = vec![Part::Fixed(format!("{method} {}", url.base).into_bytes())];
        head.extend(parse_template(path, &Part::IdInPath));

        let mut lines = format!(" HTTP/1.1\r\nHost: {}\r\n", url.authority);
        if let Some(authorization) = wanted.authorization {
            lines.push_str(&format!("Authorization: {authorization}\r\n"));
        }

        let sends_body = wanted.body.is_some() || wanted.method == Method::Post;
        lines.push_str(if sends_body { "Content-Length: " } else { "\r\n" });
        head.push(Part::Fixed(lines.into_bytes()));

        let body = sends_body.then(|| {
            let kind = if wanted.body.is_some() { "\r\nContent-Type: application/json\r\n\r\n" } else { "\r\n\r\n" };
            (kind.as_bytes().to_vec(), parse_template(wanted.body.unwrap_or_default(), &Part::IdInJson))
        });

        Ok(RequestTemplate { head, body })
    }

    /// Replaces the contents of `request` with the request for the id at index `place`. `scratch` is a reusable buffer
    /// for the body.
    pub(crate) fn render(&self, ids: &IdSpace, place: u64, request: &mut Vec<u8>, scratch: &mut Vec<u8>) {
        request.clear();
        push_parts(&self.head, ids, place, request);

        if let Some((behind_length, body)) = &self.body {
            scratch.clear();
            push_parts(body, ids, place, scratch);
            push_decimal(scratch.len() as u64, 1, request);
            request.extend_from_slice(behind_length);
            request.extend_from_slice(scratch);
        }
    }
}

/// Splits a template into fixed text and id placeholders. `plain` is the part that replaces `{id}`.
fn parse_template(template: &str, plain: &Part) -> Vec<Part> {
    let mut parts = Vec::new();
    let mut rest = template;
    while let Some((at, mark, part)) = [(ID_PLACEHOLDER, plain), (ID_BASE64_PLACEHOLDER, &Part::IdBase64)]
        .into_iter()
        .filter_map(|(mark, part)| rest.find(mark).map(|at| (at, mark, part)))
        .min_by_key(|(at, ..)| *at)
    {
        parts.push(Part::Fixed(rest.as_bytes()[..at].to_vec()));
        parts.push(part.clone());
        rest = &rest[at + mark.len()..];
    }

    parts.push(Part::Fixed(rest.as_bytes().to_vec()));
    parts
}

fn push_parts(parts: &[Part], ids: &IdSpace, place: u64, into: &mut Vec<u8>) {
    for part in parts {
        match part {
            Part::Fixed(bytes) => into.extend_from_slice(bytes),
            Part::IdInPath => ids.push_url_encoded(place, into),
            Part::IdInJson => ids.push_json_escaped(place, into),
            Part::IdBase64 => ids.push_base64(place, into),
            Part::IdListInJson(many) => {
                for further in 0..u64::from(*many) {
                    into.extend_from_slice(if further == 0 { b"\"" } else { b",\"" });
                    ids.push_json_escaped((place + further) % ids.count(), into);
                    into.push(b'"');
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{RequestSpec, RequestTemplate};
    use crate::{
        arguments::{IdArguments, Method},
        ids::IdSpace,
    };
    use rollcall_client::http::HttpUrl;

    fn written(url: &str, wanted: RequestSpec<'_>) -> String {
        let ids = IdSpace::new(&IdArguments { id_prefix: "a/".to_owned(), id_digits: 3, id_start: 1 }, 10);
        let template = RequestTemplate::new(&HttpUrl::parse(url).unwrap(), wanted).unwrap();
        let mut request = b"old".to_vec();
        let mut scratch = b"old".to_vec();
        template.render(&ids, 4, &mut request, &mut scratch);
        String::from_utf8(request).unwrap()
    }

    const STATUS: RequestSpec<'_> =
        RequestSpec { method: Method::Get, path: "/client-id/{id}/status", body: None, authorization: None };

    #[test]
    fn the_default_is_the_status_query_with_the_id_encoded() {
        assert_eq!(
            written("http://127.0.0.1:8181", RequestSpec { authorization: Some("Basic eDp5"), ..STATUS }),
            "GET /client-id/a%2F005/status HTTP/1.1\r\nHost: 127.0.0.1:8181\r\nAuthorization: Basic eDp5\r\n\r\n"
        );
        assert_eq!(
            written("http://h/base/", RequestSpec { method: Method::Post, ..STATUS }),
            "POST /base/client-id/a%2F005/status HTTP/1.1\r\nHost: h\r\nContent-Length: 0\r\n\r\n"
        );
    }

    #[test]
    fn etcd_range_requests_are_supported() {
        let wanted = RequestSpec {
            method: Method::Post,
            path: "/v3/kv/range",
            body: Some("{\"key\":\"{id_base64}\",\"x\":\"{id}\"}"),
            authorization: None,
        };

        assert_eq!(
            written("http://h:2379", wanted),
            "POST /v3/kv/range HTTP/1.1\r\nHost: h:2379\r\nContent-Length: 30\r\n\
             Content-Type: application/json\r\n\r\n{\"key\":\"YS8wMDU=\",\"x\":\"a/005\"}"
        );
    }

    #[test]
    fn a_batch_uses_consecutive_ids_and_wraps_around() {
        let ids = IdSpace::new(&IdArguments { id_prefix: "a\"".to_owned(), id_digits: 3, id_start: 1 }, 10);
        let url = HttpUrl::parse("http://h").unwrap();
        let template = RequestTemplate::batch(&url, 3, Some("Basic eDp5")).unwrap();

        let mut request = Vec::new();
        let mut scratch = Vec::new();
        template.render(&ids, 8, &mut request, &mut scratch);
        assert_eq!(
            String::from_utf8(request).unwrap(),
            "POST /client-ids/status HTTP/1.1\r\nHost: h\r\nAuthorization: Basic eDp5\r\nContent-Length: 43\r\n\
             Content-Type: application/json\r\n\r\n{\"client_ids\":[\"a\\\"009\",\"a\\\"010\",\"a\\\"001\"]}"
        );
    }

    #[test]
    fn an_invalid_path_is_rejected() {
        let url = HttpUrl::parse("http://h").unwrap();
        for path in ["x", "/a b", "/a\r\nX: y"] {
            assert!(RequestTemplate::new(&url, RequestSpec { path, ..STATUS }).is_err(), "{path}");
        }
    }
}

//! Reads JSON request bodies, and reports what is wrong with them.

use actix_http::{HttpMessage as _, Request, Response};
use bytes::Bytes;
use rollcall_http_gateway::{error_response::Problem, request::body};
use rollcall_resources::decode_json;
use serde::de::DeserializeOwned;

/// Maximum size of a JSON request body. Resources have their own limits.
pub(crate) const BODY_BYTES_MAX: usize = 64 * 1024;
/// Maximum size of a batch of users or policies.
pub(crate) const IMPORT_BODY_BYTES_MAX: usize = 4 << 20;

/// Maximum length of the part of an error that quotes the request.
pub(crate) const CAUSE_BYTES_MAX: usize = 256;

/// Reads the request body as JSON. `sentence` is the error detail that describes the expected body.
pub(crate) async fn body<T: DeserializeOwned>(request: &mut Request, sentence: &'static str) -> Result<T, Problem> {
    let bytes = body::read(request, BODY_BYTES_MAX, Problem::JSON_BODY_TOO_LARGE).await?;
    parse_body(request, &bytes, sentence)
}

/// Like [`body()`], with the size limit for batches.
pub(crate) async fn import_body<T: DeserializeOwned>(
    request: &mut Request,
    sentence: &'static str,
) -> Result<T, Problem> {
    let bytes = body::read(request, IMPORT_BODY_BYTES_MAX, Problem::IMPORT_BODY_TOO_LARGE).await?;
    parse_body(request, &bytes, sentence)
}

pub(crate) fn parse_body<T: DeserializeOwned>(
    request: &Request,
    bytes: &[u8],
    sentence: &'static str,
) -> Result<T, Problem> {
    let json = body::strip_bom(bytes);
    serde_json::from_slice(json).map_err(|_| {
        // Unlike serde's own message, this one never quotes a value, which may be a password.
        let cause = match serde_json::from_slice(json) {
            Ok(value) => decode_json::<T>(&value).err().map(|error| error.to_string()),
            Err(error) => Some(format!("invalid JSON at line {}, column {}", error.line(), error.column())),
        };
        cause.map_or(Problem::bad_json(sentence), |cause| with_cause(request, Problem::bad_json(sentence), &cause))
    })
}

/// What exactly is wrong with a request. It is kept with the request, because a [`Problem`] has a static text.
struct BodyError(String);

/// Makes the response to `problem` start with `cause`.
pub(crate) fn with_cause(request: &Request, problem: Problem, cause: &str) -> Problem {
    request.extensions_mut().insert(BodyError(cause[..cause.floor_char_boundary(CAUSE_BYTES_MAX)].to_owned()));
    problem
}

pub(crate) fn problem_response(request: &Request, problem: Problem) -> Response<Bytes> {
    match request.extensions().get::<BodyError>() {
        Some(BodyError(cause)) => problem.response_with_detail(&format!("{cause}; {}", problem.detail())),
        None => problem.response(),
    }
}

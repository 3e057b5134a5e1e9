//! Builds responses with `Cache-Control: no-store`, for all listeners.

use actix_http::{
    Response, StatusCode,
    header::{CACHE_CONTROL, CONTENT_TYPE, HeaderValue},
};
use bytes::Bytes;
use serde::Serialize;

pub(crate) const JSON: &str = "application/json";

pub(crate) fn uncached_response(status: StatusCode, content_type: &'static str, body: Bytes) -> Response<Bytes> {
    let mut response = Response::with_body(status, body);
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

/// Builds an uncached JSON response.
pub(crate) fn json(status: StatusCode, body: &impl Serialize) -> Response<Bytes> {
    // Serializing strings, numbers and booleans cannot fail, and even an empty body would carry the right status.
    uncached_response(status, JSON, Bytes::from(serde_json::to_vec(body).unwrap_or_default()))
}

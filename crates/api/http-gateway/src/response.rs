//! Builds responses with `Cache-Control: no-store`, for all listeners.

use actix_http::{
    ConnectionType, Request, Response, StatusCode, Version,
    header::{CACHE_CONTROL, CONTENT_TYPE, HeaderName, HeaderValue},
};
use bytes::Bytes;
use serde::Serialize;

pub const JSON: &str = "application/json";
pub const JSON_LINES: &str = "application/x-ndjson";

/// Tells nginx and compatible proxies to forward each chunk without buffering.
const BUFFERING: HeaderName = HeaderName::from_static("x-accel-buffering");

pub fn uncached_response(status: StatusCode, content_type: &'static str, body: Bytes) -> Response<Bytes> {
    let mut response = Response::with_body(status, body);
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

/// Sets the headers of a response whose chunks must reach the caller without delay.
pub fn prepare_for_streaming<B>(response: &mut Response<B>, request: &Request) {
    if request.version() < Version::HTTP_11 {
        // HTTP/1.0 has no chunked encoding, so closing the connection ends the stream.
        response.head_mut().no_chunking(true);
        response.head_mut().set_connection_type(ConnectionType::Close);
    }
    response.headers_mut().insert(BUFFERING, HeaderValue::from_static("no"));
}

/// Builds an uncached JSON response.
pub fn json(status: StatusCode, body: &impl Serialize) -> Response<Bytes> {
    // Serializing strings, numbers and booleans cannot fail, and even an empty body would carry the right status.
    uncached_response(status, JSON, Bytes::from(serde_json::to_vec(body).unwrap_or_default()))
}

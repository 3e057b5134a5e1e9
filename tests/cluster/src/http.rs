//! One request on a blocking socket of its own, and its answer byte for byte.

use crate::mqtt::{Identity, tls};
pub use rollcall_client::http::basic;
use rollcall_client::http::{
    encode_segment,
    response::{BodyEnd, decode_chunks, parse_head},
};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

/// A whole answer must be there within this time.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);

/// One answer.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Response {
    /// Status code.
    pub status: u16,
    /// Protocol of the status line, such as `HTTP/1.1`.
    pub version: String,
    /// Header fields in order, names in lower case.
    pub headers: Vec<(String, String)>,
    /// Body, without any transfer coding.
    pub body: Vec<u8>,
}

impl Response {
    /// The value of the header field.
    #[must_use]
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(n, _)| n == name).map(|(_, value)| value.as_str())
    }

    /// The body as text.
    #[must_use]
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }
}

/// The target of a status query.
#[must_use]
pub fn status_target(client_id: &str) -> String {
    format!("/client-id/{}/status", encode_segment(client_id))
}

/// Sends one request with these header lines and no body, over HTTP/1.1.
///
/// # Errors
/// A sentence, when there is no connection or no whole answer in time.
pub fn request(to: SocketAddr, method: &str, target: &str, headers: &[(&str, &str)]) -> Result<Response, String> {
    request_within(to, method, target, headers, ANSWER_WITHIN)
}

/// The same with a limit of one's own.
///
/// # Errors
/// A sentence, when there is no connection or no whole answer in time.
pub fn request_within(
    to: SocketAddr,
    method: &str,
    target: &str,
    headers: &[(&str, &str)],
    within: Duration,
) -> Result<Response, String> {
    let body = matches!(method, "POST" | "PUT").then_some(&[][..]);
    exchange_within(to, &written(to, method, target, headers, body), method != "HEAD", within)
}

/// Sends one POST with a JSON body, over HTTP/1.1.
///
/// # Errors
/// A sentence, when there is no connection or no whole answer in time.
pub fn post_json(to: SocketAddr, target: &str, headers: &[(&str, &str)], body: &str) -> Result<Response, String> {
    send_json(to, "POST", target, headers, body)
}

/// The same with a limit of one's own.
///
/// # Errors
/// A sentence, when there is no connection or no whole answer in time.
pub fn post_json_within(
    to: SocketAddr,
    target: &str,
    headers: &[(&str, &str)],
    body: &str,
    within: Duration,
) -> Result<Response, String> {
    exchange_within(to, &json_request(to, "POST", target, headers, body), true, within)
}

/// Sends one POST with any body, over HTTP/1.1.
///
/// # Errors
/// A sentence, when there is no connection or no whole answer in time.
pub fn post(to: SocketAddr, target: &str, headers: &[(&str, &str)], body: &[u8]) -> Result<Response, String> {
    exchange(to, &written(to, "POST", target, headers, Some(body)), true)
}

/// Sends a JSON body by any method, over HTTP/1.1.
///
/// # Errors
/// A sentence, when there is no connection or no whole answer in time.
pub fn send_json(
    to: SocketAddr,
    method: &str,
    target: &str,
    headers: &[(&str, &str)],
    body: &str,
) -> Result<Response, String> {
    exchange(to, &json_request(to, method, target, headers, body), true)
}

/// Sends one request with these header lines and no body over TLS, to `localhost`, whose certificate this authority signed;
/// with a certificate of one's own, or without.
///
/// # Errors
/// A sentence, when there is no connection or no whole answer in time.
pub fn request_tls(
    to: SocketAddr,
    (authority, identity): (&str, Option<&Identity>),
    method: &str,
    target: &str,
    headers: &[(&str, &str)],
) -> Result<Response, String> {
    let sentence = |error: std::io::Error| format!("{to}: {error}");
    let tcp = TcpStream::connect_timeout(&to, ANSWER_WITHIN).map_err(sentence)?;
    tcp.set_read_timeout(Some(ANSWER_WITHIN)).map_err(sentence)?;

    let mut stream = tls::over(tcp, authority, identity)?;
    stream.write_all(&written("localhost", method, target, headers, Some(&[]))).map_err(sentence)?;
    let mut answer = Vec::new();

    // A server may close without a word of TLS; what came before it still counts.
    let _closed = stream.read_to_end(&mut answer);
    parse(&answer, method != "HEAD").ok_or_else(|| format!("{to} answered: {:?}", String::from_utf8_lossy(&answer)))
}

/// Opens one TLS connection like [`request_tls`], and returns a function that sends a GET on it.
///
/// # Errors
/// Fails if the connection cannot be opened. The function returns `None` without a complete response.
pub fn keep_alive_tls(
    to: SocketAddr,
    (authority, identity): (&str, Option<&Identity>),
    target: &str,
) -> Result<impl FnMut() -> Option<Response> + use<>, String> {
    let tcp = TcpStream::connect_timeout(&to, ANSWER_WITHIN).map_err(|error| error.to_string())?;
    tcp.set_read_timeout(Some(ANSWER_WITHIN)).map_err(|error| error.to_string())?;

    let mut stream = tls::over(tcp, authority, identity)?;
    let request = format!("GET {target} HTTP/1.1\r\nHost: localhost\r\n\r\n");
    Ok(move || {
        stream.write_all(request.as_bytes()).ok()?;

        let mut received = Vec::new();
        let mut buffer = [0; 4096];
        loop {
            let count = stream.read(&mut buffer).ok().filter(|count| *count > 0)?;
            received.extend_from_slice(&buffer[..count]);
            if let Some(response) = parse(&received, true) {
                return Some(response);
            }
        }
    })
}

/// Sends these bytes and reads one answer up to the end of the connection.
///
/// # Errors
/// A sentence, when there is no connection or no whole answer in time.
pub fn exchange(to: SocketAddr, bytes: &[u8], has_body: bool) -> Result<Response, String> {
    exchange_within(to, bytes, has_body, ANSWER_WITHIN)
}

fn exchange_within(to: SocketAddr, bytes: &[u8], has_body: bool, within: Duration) -> Result<Response, String> {
    let fail = |what: &str, error: &dyn std::fmt::Display| format!("{what} {to}: {error}");
    let mut stream = TcpStream::connect_timeout(&to, within).map_err(|e| fail("connecting to", &e))?;
    stream.set_read_timeout(Some(within)).map_err(|e| fail("setting up", &e))?;
    stream.set_nodelay(true).map_err(|e| fail("setting up", &e))?;
    stream.write_all(bytes).map_err(|e| fail("writing to", &e))?;

    let mut answer = Vec::new();
    if let Err(error) = stream.read_to_end(&mut answer) {
        // A server that closes with unread bytes resets the connection; what came before it still counts.
        if answer.is_empty() {
            return Err(fail("reading from", &error));
        }
    }

    parse(&answer, has_body).ok_or_else(|| format!("{to} answered: {:?}", String::from_utf8_lossy(&answer)))
}

fn json_request(to: SocketAddr, method: &str, target: &str, headers: &[(&str, &str)], body: &str) -> Vec<u8> {
    written(to, method, target, &[headers, &[("Content-Type", "application/json")]].concat(), Some(body.as_bytes()))
}

fn written(
    host: impl std::fmt::Display,
    method: &str,
    target: &str,
    headers: &[(&str, &str)],
    body: Option<&[u8]>,
) -> Vec<u8> {
    let mut lines: String = headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")).collect();
    lines.extend(body.map(|body| format!("Content-Length: {}\r\n", body.len())));
    let head = format!("{method} {target} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n{lines}\r\n");
    [head.as_bytes(), body.unwrap_or_default()].concat()
}

fn parse(answer: &[u8], has_body: bool) -> Option<Response> {
    let head = parse_head(answer).ok()??;
    let (lines, rest) = answer.split_at(head.bytes);
    let lines = std::str::from_utf8(lines).ok()?;
    let fields = lines.lines().skip(1).filter_map(|line| line.split_once(':'));
    let headers = fields.map(|(name, value)| (name.to_ascii_lowercase(), value.trim().to_owned())).collect();

    let mut body = Vec::new();
    match head.body {
        BodyEnd::Chunked if has_body => _ = decode_chunks(rest, &mut body).ok()??,
        BodyEnd::Length(length) if has_body => body.extend(rest.get(..length)?),
        _ => body.extend(rest),
    }

    Some(Response { status: head.status, version: lines.split(' ').next()?.to_owned(), headers, body })
}

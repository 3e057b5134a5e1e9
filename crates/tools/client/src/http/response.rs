//! Finds the status and the body of an HTTP/1.x response (RFC 9112), and determines whether the connection can be
//! reused.

use httparse::{EMPTY_HEADER, Header, Status};

const HEADERS_MAX: usize = 64;

/// A complete response that borrows the connection's buffers.
#[derive(Debug, PartialEq, Eq)]
pub struct Response<'a> {
    pub status: u16,
    /// The status line and the header lines.
    pub head: &'a [u8],
    /// The body, with any chunked encoding removed.
    pub body: &'a [u8],
}

impl Response<'_> {
    /// Returns the trimmed value of the first header with this name, or `None` if it is absent or not UTF-8.
    pub fn header(&self, name: &str) -> Option<&str> {
        let mut headers = [EMPTY_HEADER; HEADERS_MAX];
        let mut response = httparse::Response::new(&mut headers);
        response.parse(self.head).ok()?;

        str::from_utf8(header(response.headers, name)?).ok()
    }
}

/// The response is not valid HTTP/1.x.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Malformed;

/// How the end of the response body is determined.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BodyEnd {
    /// The body has this many bytes.
    Length(usize),
    /// The body uses chunked transfer encoding.
    Chunked,
    /// The body ends when the connection closes.
    Close,
}

/// The parsed status line and headers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Head {
    pub status: u16,
    /// The length of the head in bytes, including the empty line that ends it.
    pub bytes: usize,
    pub body: BodyEnd,
    /// Whether another request may follow on this connection.
    pub keep_alive: bool,
}

/// Parses the status line and headers, or returns `None` if they are incomplete.
pub fn parse_head(bytes: &[u8]) -> Result<Option<Head>, Malformed> {
    // The library skips empty lines, but here they would be surplus bytes of the previous response.
    if bytes.starts_with(b"\r\n") {
        return Err(Malformed);
    }

    let mut headers = [EMPTY_HEADER; HEADERS_MAX];
    let mut response = httparse::Response::new(&mut headers);
    let Status::Complete(end) = response.parse(bytes).map_err(|_| Malformed)? else { return Ok(None) };
    let status = response.code.ok_or(Malformed)?;

    let connection = header(response.headers, "connection");
    let keep_alive = match connection {
        Some(value) if value.eq_ignore_ascii_case(b"close") => false,
        Some(value) if value.eq_ignore_ascii_case(b"keep-alive") => true,
        _ => response.version == Some(1),
    };

    let body = if status == 204 || status == 304 {
        BodyEnd::Length(0)
    } else if let Some(length) = header(response.headers, "content-length") {
        let text = std::str::from_utf8(length).map_err(|_| Malformed)?;
        BodyEnd::Length(text.parse().map_err(|_| Malformed)?)
    } else if header(response.headers, "transfer-encoding").is_some_and(|value| value.eq_ignore_ascii_case(b"chunked"))
    {
        BodyEnd::Chunked
    } else {
        BodyEnd::Close
    };

    Ok(Some(Head { status, bytes: end, body, keep_alive: keep_alive && body != BodyEnd::Close }))
}

/// Decodes a chunked body into `body` and returns its encoded length, or `None` if it is incomplete. Trailers are
/// skipped.
pub fn decode_chunks(bytes: &[u8], body: &mut Vec<u8>) -> Result<Option<usize>, Malformed> {
    body.clear();
    let mut at = 0;
    loop {
        let parsed = httparse::parse_chunk_size(&bytes[at..]).map_err(|_| Malformed)?;
        let Status::Complete((line, size)) = parsed else { return Ok(None) };
        at += line;

        if size == 0 {
            let mut trailers = [EMPTY_HEADER; HEADERS_MAX];
            let parsed = httparse::parse_headers(&bytes[at..], &mut trailers).map_err(|_| Malformed)?;
            let Status::Complete((length, _)) = parsed else { return Ok(None) };
            return Ok(Some(at + length));
        }

        let end = usize::try_from(size).ok().and_then(|size| at.checked_add(size)).ok_or(Malformed)?;
        let Some(chunk) = bytes.get(at..end) else { return Ok(None) };
        body.extend_from_slice(chunk);

        match bytes.get(end..end + 2) {
            Some(b"\r\n") => at = end + 2,
            Some(_) => return Err(Malformed),
            None => return Ok(None),
        }
    }
}

fn header<'a>(headers: &[Header<'a>], name: &str) -> Option<&'a [u8]> {
    headers.iter().find(|header| header.name.eq_ignore_ascii_case(name)).map(|header| header.value)
}

#[cfg(test)]
mod tests {
    use super::{BodyEnd, Malformed, Response, decode_chunks, parse_head};

    #[test]
    fn a_head_is_complete_with_its_empty_line_and_not_before() {
        let bytes = b"HTTP/1.1 200 OK\r\ncontent-LENGTH:  15\r\nRollcall-Node: n1\r\n\r\n{\"online\":true}";
        let end = bytes.len() - 15;
        for cut in 0..end {
            assert_eq!(parse_head(&bytes[..cut]), Ok(None), "{cut}");
        }

        let head = parse_head(bytes).unwrap().unwrap();
        assert_eq!((head.status, head.bytes, head.body, head.keep_alive), (200, end, BodyEnd::Length(15), true));

        let response = Response { status: 200, head: &bytes[..end], body: &bytes[end..] };
        assert_eq!(response.header("rollcall-node"), Some("n1"));
        assert_eq!(response.header("rollcall-epoch"), None);
    }

    #[test]
    fn connection_reuse_depends_on_version_and_header() {
        for (head, expected) in [
            ("HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n", true),
            ("HTTP/1.0 200 OK\r\nContent-Length: 0\r\n\r\n", false),
            ("HTTP/1.0 200 OK\r\nConnection: Keep-Alive\r\nContent-Length: 0\r\n\r\n", true),
            ("HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 0\r\n\r\n", false),
            ("HTTP/1.1 200 OK\r\n\r\n", false),
            ("HTTP/1.1 204 No Content\r\n\r\n", true),
        ] {
            assert_eq!(parse_head(head.as_bytes()).unwrap().unwrap().keep_alive, expected, "{head}");
        }
    }

    #[test]
    fn a_non_http_response_is_rejected() {
        for head in [
            "SSH-2.0-x\r\n\r\n",
            "HTTP/2 200 OK\r\n\r\n",
            "HTTP/1.1 2x0 OK\r\n\r\n",
            "HTTP/1.1 200 OK\r\nContent-Length: many\r\n\r\n",
            "\r\n\r\n",
        ] {
            assert_eq!(parse_head(head.as_bytes()), Err(Malformed), "{head}");
        }
    }

    #[test]
    fn chunks_are_joined_once_all_are_there() {
        let bytes = b"5\r\n{\"onl\r\n0a;x=y\r\nine\":true}\r\n0\r\nTrailer: x\r\n\r\n";
        let mut body = Vec::new();
        for cut in 0..bytes.len() {
            assert_eq!(decode_chunks(&bytes[..cut], &mut body), Ok(None), "{cut}");
        }

        assert_eq!(decode_chunks(bytes, &mut body), Ok(Some(bytes.len())));
        assert_eq!(body, b"{\"online\":true}");
        assert_eq!(decode_chunks(b"zz\r\n", &mut body), Err(Malformed));
        assert_eq!(decode_chunks(b"1\r\nab\r\n", &mut body), Err(Malformed));
    }
}

//! A minimal HTTP/1.x response parser (RFC 9112). It finds the status and the body, and determines whether the
//! connection can be reused.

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
        header(self.head, name.as_bytes()).and_then(|value| std::str::from_utf8(value).ok())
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

/// Parses the status line and headers, or returns `None` if they are incomplete. The first `searched` bytes are known
/// not to contain the empty line that ends them.
pub fn parse_head(bytes: &[u8], searched: usize) -> Result<Option<Head>, Malformed> {
    let from = searched.saturating_sub(3);
    let Some(end) = bytes.get(from..).and_then(|tail| find(tail, b"\r\n\r\n")).map(|at| from + at + 4) else {
        return Ok(None);
    };

    let head = &bytes[..end];

    // The status line has the form `HTTP/1.1 200 OK`.
    let version = head.get(..9).ok_or(Malformed)?;
    if !version.starts_with(b"HTTP/1.") || version[8] != b' ' {
        return Err(Malformed);
    }

    let code = head.get(9..12).ok_or(Malformed)?;
    if !code.iter().all(u8::is_ascii_digit) {
        return Err(Malformed);
    }

    let status = code.iter().fold(0_u16, |sum, digit| sum * 10 + u16::from(digit - b'0'));
    let connection = header(head, b"connection");
    let keep_alive = match connection {
        Some(value) if value.eq_ignore_ascii_case(b"close") => false,
        Some(value) if value.eq_ignore_ascii_case(b"keep-alive") => true,
        _ => version[7] == b'1',
    };

    let body = if status == 204 || status == 304 {
        BodyEnd::Length(0)
    } else if let Some(length) = header(head, b"content-length") {
        let text = std::str::from_utf8(length).map_err(|_| Malformed)?;
        BodyEnd::Length(text.parse().map_err(|_| Malformed)?)
    } else if header(head, b"transfer-encoding").is_some_and(|value| value.eq_ignore_ascii_case(b"chunked")) {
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
        let Some(line) = bytes.get(at..).and_then(|rest| find(rest, b"\r\n")) else { return Ok(None) };
        let size = std::str::from_utf8(&bytes[at..at + line]).map_err(|_| Malformed)?;
        let size = size.split(';').next().unwrap_or_default().trim();
        let size = usize::from_str_radix(size, 16).map_err(|_| Malformed)?;
        at += line + 2;

        if size == 0 {
            // The last chunk is followed by optional trailer lines and an empty line.
            loop {
                let Some(line) = bytes.get(at..).and_then(|rest| find(rest, b"\r\n")) else { return Ok(None) };
                at += line + 2;
                if line == 0 {
                    return Ok(Some(at));
                }
            }
        }

        let end = at.checked_add(size).ok_or(Malformed)?;
        let Some(chunk) = bytes.get(at..end) else { return Ok(None) };
        body.extend_from_slice(chunk);

        match bytes.get(end..end + 2) {
            Some(b"\r\n") => at = end + 2,
            Some(_) => return Err(Malformed),
            None => return Ok(None),
        }
    }
}

fn find(bytes: &[u8], wanted: &[u8]) -> Option<usize> {
    bytes.windows(wanted.len()).position(|window| window == wanted)
}

fn header<'a>(head: &'a [u8], name: &[u8]) -> Option<&'a [u8]> {
    head.split(|byte| *byte == b'\n').skip(1).find_map(|line| {
        let value = line.get(name.len()..)?.strip_prefix(b":")?;
        line[..name.len()].eq_ignore_ascii_case(name).then(|| value.trim_ascii())
    })
}

#[cfg(test)]
mod tests {
    use super::{BodyEnd, Malformed, Response, decode_chunks, parse_head};

    #[test]
    fn a_head_is_complete_with_its_empty_line_and_not_before() {
        let bytes = b"HTTP/1.1 200 OK\r\ncontent-LENGTH:  15\r\nRollcall-Node: n1\r\n\r\n{\"online\":true}";
        let end = bytes.len() - 15;
        for cut in 0..end {
            assert_eq!(parse_head(&bytes[..cut], 0), Ok(None), "{cut}");
        }

        for searched in [0, 10, end - 1] {
            let head = parse_head(bytes, searched).unwrap().unwrap();
            assert_eq!((head.status, head.bytes, head.body, head.keep_alive), (200, end, BodyEnd::Length(15), true));
        }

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
            assert_eq!(parse_head(head.as_bytes(), 0).unwrap().unwrap().keep_alive, expected, "{head}");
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
            assert_eq!(parse_head(head.as_bytes(), 0), Err(Malformed), "{head}");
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

//! The WebSocket upgrade (RFC 6455, 4.2) for MQTT (MQTT 5.0, 6): any path, subprotocol `mqtt`, binary
//! frames. After the upgrade, ntex's WebSocket filter carries the MQTT bytes and rejects text frames.

use ntex::{
    codec::Decoder,
    io::{Filter, Io, Layer},
    util::{BytesMut, Either},
    ws,
};

/// Accepted subprotocols: the one of MQTT-6.0.0-3, and the legacy name that MQTT 3.1 clients send.
const PROTOCOLS: [&str; 2] = ["mqtt", "mqttv3.1"];
/// The maximum size of the request line and headers.
const HEAD_BYTES_MAX: usize = 8 * 1024;
/// How many bytes a frame may carry in addition to one maximum-size packet.
const FRAME_OVERHEAD: usize = 64 * 1024;

/// Why a WebSocket upgrade failed. The variant determines the HTTP status.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum UpgradeError {
    /// The request is not HTTP, or not a WebSocket upgrade with an MQTT subprotocol.
    BadRequest,
    /// The method is not GET.
    MethodNotAllowed,
    /// The WebSocket version is not 13.
    WrongVersion,
    /// The request line and headers exceed [`HEAD_BYTES_MAX`].
    TooLong,
    ConnectionClosed,
}

/// The fields of an upgrade request that the listener uses.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Upgrade {
    key: String,
    protocol: &'static str,
    forwarded_for: String,
}

/// Reads the upgrade request and responds with status 101. Also returns the entries of `X-Forwarded-For`. On failure,
/// returns the stream so that the caller can send the error response.
pub(crate) async fn upgrade<F: Filter>(
    io: Io<F>,
    packet_bytes_max: u32,
) -> Result<(Io<Layer<ws::WsTransport, F>>, String), (Io<F>, UpgradeError)> {
    let head = match io.recv(&RequestHead).await {
        Ok(Some(head)) => head,
        Ok(None) | Err(Either::Right(_)) => return Err((io, UpgradeError::ConnectionClosed)),
        Err(Either::Left(refused)) => return Err((io, refused)),
    };

    let accepted = parse(&head).and_then(|upgrade| {
        let accept = ws::hash_key(upgrade.key.as_bytes()).map_err(|_| UpgradeError::BadRequest)?;
        Ok((accept, upgrade))
    });

    let (accept, Upgrade { protocol, forwarded_for, .. }) = match accepted {
        Ok(accepted) => accepted,
        Err(refused) => return Err((io, refused)),
    };

    let answer = format!(
        "HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Accept: \
         {accept}\r\nSec-WebSocket-Protocol: {protocol}\r\n\r\n"
    );
    if io.encode_slice(answer.as_bytes()).is_err() {
        return Err((io, UpgradeError::ConnectionClosed));
    }

    let max = usize::try_from(packet_bytes_max).unwrap_or(usize::MAX).saturating_add(FRAME_OVERHEAD);
    Ok((ws::WsTransport::create(io, ws::Codec::new().max_size(max)), forwarded_for))
}

impl UpgradeError {
    /// Returns the complete HTTP error response, with the reason as its body.
    pub(crate) fn http_response(self) -> String {
        let (status, more) = match self {
            UpgradeError::BadRequest => ("400 Bad Request", ""),
            UpgradeError::MethodNotAllowed => ("405 Method Not Allowed", "Allow: GET\r\n"),
            UpgradeError::WrongVersion => {
                ("426 Upgrade Required", "Upgrade: websocket\r\nSec-WebSocket-Version: 13\r\n")
            }
            UpgradeError::TooLong => ("431 Request Header Fields Too Large", ""),
            UpgradeError::ConnectionClosed => return String::new(),
        };

        let why = self.description();
        let length = why.len() + 1;
        format!(
            "HTTP/1.1 {status}\r\n{more}Connection: close\r\nContent-Type: text/plain\r\nContent-Length: \
             {length}\r\n\r\n{why}\n"
        )
    }

    pub(crate) fn description(self) -> &'static str {
        match self {
            UpgradeError::BadRequest => {
                "this is an MQTT listener; the request must be a WebSocket upgrade with the sub-protocol mqtt"
            }
            UpgradeError::MethodNotAllowed => "a WebSocket upgrade must use the GET method",
            UpgradeError::WrongVersion => "only WebSocket version 13 is supported",
            UpgradeError::TooLong => "the request headers are too large",
            UpgradeError::ConnectionClosed => "",
        }
    }
}

/// Decodes the request line and headers, including the terminating empty line.
struct RequestHead;

impl Decoder for RequestHead {
    type Item = String;
    type Error = UpgradeError;

    fn decode(&self, src: &mut BytesMut) -> Result<Option<String>, UpgradeError> {
        let window = &src[..src.len().min(HEAD_BYTES_MAX)];
        match window.windows(4).position(|four| four == b"\r\n\r\n") {
            Some(end) => {
                let head = src.split_to(end + 4);
                // Headers that are ignored here, such as cookies, may hold any bytes (RFC 9110, 5.5).
                Ok(Some(String::from_utf8_lossy(&head).into_owned()))
            }
            None if src.len() >= HEAD_BYTES_MAX => Err(UpgradeError::TooLong),
            None => Ok(None),
        }
    }
}

fn parse(head: &str) -> Result<Upgrade, UpgradeError> {
    let mut lines = head.split("\r\n");
    let mut request = lines.next().unwrap_or_default().split(' ');
    let method = request.next();

    // Devices keep the path that they used with another broker.
    let version = request.nth(1);
    if version != Some("HTTP/1.1") || request.next().is_some() {
        return Err(UpgradeError::BadRequest);
    }

    if method != Some("GET") {
        return Err(UpgradeError::MethodNotAllowed);
    }

    let headers: Vec<(&str, &str)> = lines.filter_map(|line| line.split_once(':')).collect();
    let lists = |name: &str| {
        let name = name.to_owned();
        headers
            .iter()
            .filter(move |(header, _)| header.eq_ignore_ascii_case(&name))
            .flat_map(|(_, value)| value.split(',').map(str::trim))
    };

    let has = |name: &str, wanted: &str| lists(name).any(|value| value.eq_ignore_ascii_case(wanted));
    if !has("upgrade", "websocket") || !has("connection", "upgrade") {
        return Err(UpgradeError::BadRequest);
    }

    if !has("sec-websocket-version", "13") {
        return Err(UpgradeError::WrongVersion);
    }

    let protocol = PROTOCOLS.into_iter().find(|known| lists("sec-websocket-protocol").any(|asked| asked == *known));
    let key = lists("sec-websocket-key").next().filter(|key| key.len() == 24);
    let forwarded_for = lists("x-forwarded-for").collect::<Vec<_>>().join(",");
    match (key, protocol) {
        (Some(key), Some(protocol)) => Ok(Upgrade { key: key.to_owned(), protocol, forwarded_for }),
        _ => Err(UpgradeError::BadRequest),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOOD: &str = "GET /mqtt HTTP/1.1\r\nHost: h\r\nUpgrade: WebSocket\r\nConnection: keep-alive, Upgrade\r\n\
                        Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Version: 13\r\n\
                        Sec-WebSocket-Protocol: chat, mqtt\r\n\r\n";

    #[test]
    fn a_valid_upgrade_is_accepted() {
        let wanted = Upgrade { key: "dGhlIHNhbXBsZSBub25jZQ==".into(), protocol: "mqtt", forwarded_for: String::new() };
        assert_eq!(parse(GOOD), Ok(wanted.clone()));
        for path in ["/mqtt?x=1", "/ws", "/", "/a/b"] {
            assert_eq!(parse(&GOOD.replace("/mqtt", path)), Ok(wanted.clone()), "{path}");
        }
    }

    #[test]
    fn a_header_that_is_not_utf_8_does_not_prevent_the_upgrade() {
        let request =
            [GOOD.trim_end().as_bytes(), b"\r\nX-Forwarded-For: caf\xe9\r\nx-forwarded-for: 192.0.2.9\r\n\r\n"]
                .concat();
        let head = RequestHead.decode(&mut BytesMut::copy_from_slice(request)).unwrap().unwrap();
        assert_eq!(parse(&head), Ok(Upgrade { forwarded_for: "caf\u{fffd},192.0.2.9".into(), ..parse(GOOD).unwrap() }));
    }

    #[test]
    fn an_invalid_upgrade_is_rejected_with_its_status() {
        for (from, to, refused) in [
            ("GET", "POST", UpgradeError::MethodNotAllowed),
            ("HTTP/1.1", "HTTP/1.0", UpgradeError::BadRequest),
            ("Upgrade: WebSocket", "Upgrade: h2c", UpgradeError::BadRequest),
            ("keep-alive, Upgrade", "keep-alive", UpgradeError::BadRequest),
            ("Version: 13", "Version: 8", UpgradeError::WrongVersion),
            ("chat, mqtt", "chat", UpgradeError::BadRequest),
            ("dGhlIHNhbXBsZSBub25jZQ==", "short", UpgradeError::BadRequest),
        ] {
            assert_eq!(parse(&GOOD.replace(from, to)), Err(refused), "{from} as {to}");
        }
    }

    #[test]
    fn a_request_head_is_consumed_whole_and_limited_in_size() {
        let mut src = BytesMut::copy_from_slice("GET / HTTP/1.1\r\n\r\nrest");
        assert_eq!(RequestHead.decode(&mut src), Ok(Some("GET / HTTP/1.1\r\n\r\n".into())));
        assert_eq!(src.as_ref(), b"rest");
        assert_eq!(RequestHead.decode(&mut src), Ok(None));
        let mut long = BytesMut::copy_from_slice(vec![b'a'; HEAD_BYTES_MAX]);
        assert_eq!(RequestHead.decode(&mut long), Err(UpgradeError::TooLong));
    }
}

//! Applies the `X-Forwarded-For` of trusted proxies to a request.

use actix_http::{Request, header::HeaderName};
use rollcall_cluster::{Network, client_address};
use std::net::SocketAddr;

const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");

/// Replaces the request's peer address with the client address that trusted proxies report.
pub(crate) fn apply_forwarded_for(request: &mut Request, proxies: &[Network]) {
    let Some(peer) = request.peer_addr().filter(|_| !proxies.is_empty()) else { return };

    // A client can put arbitrary bytes into `X-Forwarded-For`. Invalid bytes must not hide the entry that the proxy
    // appends after them.
    let forwarded_for: Vec<_> =
        request.head().headers.get_all(FORWARDED_FOR).map(|value| String::from_utf8_lossy(value.as_bytes())).collect();
    let address = client_address(peer.ip(), &forwarded_for.join(","), proxies);
    if address != peer.ip() {
        request.head_mut().peer_addr = Some(SocketAddr::new(address, 0));
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use actix_http::header::HeaderValue;

    #[test]
    fn unreadable_bytes_do_not_hide_the_entry_that_a_proxy_appended() {
        let client_of = |lines: &[&[u8]]| {
            let mut request = Request::new();
            request.head_mut().peer_addr = Some("10.0.0.1:4711".parse().unwrap());

            for line in lines {
                request.head_mut().headers.append(FORWARDED_FOR, HeaderValue::from_bytes(line).unwrap());
            }

            apply_forwarded_for(&mut request, &[Network::parse("10.0.0.0/8").unwrap()]);
            request.peer_addr().unwrap().ip().to_string()
        };

        assert_eq!(client_of(&[b"caf\xe9, 203.0.113.9"]), "203.0.113.9");
        assert_eq!(client_of(&[b"\xf0\x9f,203.0.113.9"]), "203.0.113.9", "a truncated character");
        assert_eq!(client_of(&[b"192.0.2.1", b"\xff, 203.0.113.9"]), "203.0.113.9", "not the client's own line");
    }
}

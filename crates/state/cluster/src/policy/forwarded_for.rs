//! Determines the client address behind reverse proxies. A proxy appends its client's address to `X-Forwarded-For`,
//! after any entries that the client sent itself. The header is therefore read from right to left, and only configured
//! proxies are trusted.

use super::Network;
use std::net::{IpAddr, SocketAddr};

/// Returns the rightmost address that is not a trusted proxy, or the last valid address before an unparsable entry. A
/// loopback address in the header is never accepted, because local callers have more permissions.
#[must_use]
pub fn client_address(peer: IpAddr, forwarded_for: &str, proxies: &[Network]) -> IpAddr {
    let is_proxy = |address: IpAddr| proxies.iter().any(|proxy| proxy.contains(address));
    let mut address = peer;
    for entry in forwarded_for.rsplit(',') {
        match parse_address(entry.trim()) {
            Some(next) if is_proxy(address) && !next.is_loopback() => address = next,
            _ => break,
        }
    }

    address
}

/// Parses an IP address with an optional port.
fn parse_address(entry: &str) -> Option<IpAddr> {
    let with_port = || entry.parse().map(|address: SocketAddr| address.ip());
    let bare = entry.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(entry);
    bare.parse().or_else(|_| with_port()).ok().map(|address: IpAddr| address.to_canonical())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn forwarded_addresses_are_trusted_only_from_proxies() {
        let proxies = ["10.0.0.0/8", "fd00::/8"].map(|network| Network::parse(network).unwrap());
        let behind =
            |peer: &str, forwarded_for| client_address(peer.parse().unwrap(), forwarded_for, &proxies).to_string();
        assert_eq!(behind("203.0.113.9", "192.0.2.1"), "203.0.113.9", "nobody's proxy");
        assert_eq!(behind("10.0.0.1", ""), "10.0.0.1");
        assert_eq!(behind("10.0.0.1", "192.0.2.1"), "192.0.2.1");

        assert_eq!(behind("10.0.0.1", "127.0.0.1, 192.0.2.1"), "192.0.2.1", "the client wrote the first");
        assert_eq!(behind("10.0.0.1", "192.0.2.1:4711,10.2.3.4"), "192.0.2.1", "two proxies");
        assert_eq!(behind("fd00::1", "[2001:db8::7]:443 , ::ffff:10.2.3.4"), "2001:db8::7");
        assert_eq!(behind("10.0.0.1", "192.0.2.1, unknown"), "10.0.0.1");
        assert_eq!(behind("10.0.0.1", "10.0.0.2"), "10.0.0.2", "a client beside the proxies");
        assert_eq!(behind("10.0.0.1", "127.0.0.1, 10.0.0.2"), "10.0.0.2", "which says that it is this machine");
    }
}

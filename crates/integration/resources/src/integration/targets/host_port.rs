//! Addresses of the form `host:port`.

use std::net::Ipv6Addr;

const HOST_BYTES_MAX: usize = 253;

/// Splits `host:port` or `[IPv6 address]:port`. The host is returned without brackets.
#[must_use]
pub fn split_host_port(address: &str) -> Option<(&str, u16)> {
    let (host, digits) = address.rsplit_once(':')?;
    let port = digits.parse().ok().filter(|port| *port != 0 && !digits.starts_with('+'))?;
    if let Some(host) = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
        return host.parse::<Ipv6Addr>().is_ok().then_some((host, port));
    }
    let is_name = host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
    (is_name && (1..=HOST_BYTES_MAX).contains(&host.len())).then_some((host, port))
}

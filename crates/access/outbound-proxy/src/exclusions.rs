//! The hosts that are contacted directly: those in `NO_PROXY`, and those that only this machine can reach.

use http::Uri;
use hyper_util::client::proxy::matcher::Matcher;
use ipnet::IpNet;
use std::{net::IpAddr, sync::Arc};

/// The entries of `NO_PROXY`.
#[derive(Clone, Debug)]
pub(crate) struct Exclusions {
    list: String,
    matcher: Arc<Matcher>,
}

impl Exclusions {
    pub(crate) fn new(entries: &[&str]) -> Exclusions {
        let list = entries.join(",");

        // The library applies the list only if it has a proxy. This one is never contacted.
        let matcher = Matcher::builder().all("proxy.invalid").no(&list).build_lossy();
        Exclusions { list, matcher: Arc::new(matcher) }
    }

    /// A name is not resolved, so it never matches an address or a network.
    pub(crate) fn contains(&self, host: &str) -> bool {
        let url = match address_of(host) {
            Some(IpAddr::V4(address)) => format!("http://{address}"),
            Some(IpAddr::V6(address)) => format!("http://[{address}]"),
            None => format!("http://{host}"),
        };

        Uri::try_from(url).is_ok_and(|url| self.matcher.intercept(&url).is_none())
    }
}

impl PartialEq for Exclusions {
    fn eq(&self, other: &Self) -> bool {
        self.list == other.list
    }
}

impl Eq for Exclusions {}

/// Removes a leading `*.`, a port and the brackets of an address, none of which the library understands.
pub(crate) fn host_of(entry: &str) -> &str {
    let entry = entry.strip_prefix("*.").unwrap_or(entry);
    let host = match entry.rsplit_once(':') {
        Some((host, port)) if port.parse::<u16>().is_ok() && entry.parse::<IpAddr>().is_err() => host,
        _ => entry,
    };

    host.trim_matches(['[', ']'])
}

/// Returns false for an entry that the library would take for a domain, although no host can match it.
pub(crate) fn is_supported(entry: &str) -> bool {
    let is_name = entry != "." && entry.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte));
    is_name || entry == "*" || entry.parse::<IpAddr>().is_ok() || entry.parse::<IpNet>().is_ok()
}

/// Returns true if the host would mean another machine to a proxy. Plain HTTP that is allowed only on loopback relies
/// on this to stay off the network.
pub(crate) fn is_local(host: &str) -> bool {
    match address_of(host) {
        Some(IpAddr::V4(ip)) => ip.is_loopback() || ip.is_unspecified() || ip.is_link_local(),
        Some(IpAddr::V6(ip)) => ip.is_loopback() || ip.is_unspecified() || ip.is_unicast_link_local(),
        None => host.trim_end_matches('.').rsplit('.').next().is_some_and(|top| top.eq_ignore_ascii_case("localhost")),
    }
}

fn address_of(host: &str) -> Option<IpAddr> {
    Some(host.trim_matches(['[', ']']).parse::<IpAddr>().ok()?.to_canonical())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_matches_a_domain_an_address_or_a_network() {
        for (entry, host, expected) in [
            ("*", "a.test", true),
            ("*", "192.0.2.1", true),
            ("corp.test", "corp.test", true),
            ("corp.test", "id.CORP.test.", true),
            ("corp.test", "notcorp.test", false),
            (".Corp.test", "corp.test", true),
            ("192.0.2.1", "192.0.2.1", true),
            ("192.0.2.1", "192.0.2.10", false),
            ("192.0.2.1", "[::ffff:192.0.2.1]", true),
            ("192.0.2.0/25", "192.0.2.127", true),
            ("192.0.2.0/25", "192.0.2.128", false),
            ("0.0.0.0/0", "a.test", false),
            ("0.0.0.0/0", "2001:db8::1", false),
            ("::/0", "2001:db8::1", true),
            ("2001:db8::/32", "[2001:db8::1]", true),
            ("2001:db8::1", "[2001:db8:0::1]", true),
            ("2001:db8::1", "2001:db8::1", true),
            ("[2001:db8::1]:443", "2001:db8::1", true),
            ("*.corp.test:443", "id.corp.test", true),
        ] {
            let entry = host_of(entry);
            assert!(is_supported(entry), "{entry}");
            assert_eq!(Exclusions::new(&[entry]).contains(host), expected, "{entry} {host}");
        }
    }

    #[test]
    fn other_forms_are_not_understood() {
        for entry in [".", "192.0.*", "<local>", "192.0.2.0/33", "http://a.test", "a.test:port", "a.test;b.test"] {
            assert!(!is_supported(entry), "{entry}");
        }
    }
}

//! Parses the URL of an HTTP endpoint or an MQTT broker.

use crate::{
    InvalidResource,
    integration::{TlsSettings, redaction::HIDDEN_PATH},
};
use url::{Host, ParseError, Url};

const URL_BYTES_MAX: usize = 4096;

/// A scheme without TLS, its default port, and the default port of the same scheme with `s` appended.
pub(super) type Scheme = (&'static str, u16, u16);

/// A URL without its query. Its path may be secret too.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TargetUrl {
    pub tls: bool,
    /// In lower case. An IPv6 address has no brackets.
    pub host: String,
    pub port: u16,
    /// Empty, or starts with a slash.
    pub path: String,
}

impl TargetUrl {
    /// An error does not quote the URL, which may contain a password.
    pub(super) fn parse(url: &str, (plain, plain_port, tls_port): Scheme) -> Result<Self, InvalidResource> {
        let invalid = |problem: &str| InvalidResource::new("url", problem);
        if url.len() > URL_BYTES_MAX {
            return Err(invalid(&format!("must not be longer than {URL_BYTES_MAX} bytes")));
        }

        if url.ends_with(HIDDEN_PATH) {
            return Err(invalid("a hidden path is kept only for the stored address; give the whole URL"));
        }

        // URL parsers disagree about these characters, and so about the host.
        if url.bytes().any(|byte| !byte.is_ascii_graphic() || byte == b'\\' || byte == b'#') {
            return Err(invalid("spaces, backslashes, # and characters outside ASCII must be percent-encoded"));
        }

        let (scheme, rest) = url.split_once("://").unwrap_or_default();
        let tls = match scheme.to_ascii_lowercase().strip_prefix(plain) {
            Some("") => false,
            Some("s") => true,
            _ => return Err(invalid(&format!("must start with {plain}:// or {plain}s://"))),
        };

        // The library would normalize the path, which may be a template.
        let rest = rest.split_once('?').map_or(rest, |(rest, _query)| rest);
        let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        if authority.contains("${") {
            return Err(invalid("the host and the port cannot contain variables"));
        }

        if authority.contains('@') {
            return Err(invalid("must not contain credentials: use the fields username and password"));
        }

        let (host, port) = parse_authority(authority).map_err(invalid)?;
        let port = port.unwrap_or(if tls { tls_port } else { plain_port });
        Ok(TargetUrl { tls, host, port, path: path.to_owned() })
    }

    /// Returns `host:port`.
    #[must_use]
    pub fn address(&self) -> String {
        let TargetUrl { host, port, .. } = self;
        if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
    }

    /// Rejects TLS settings that the scheme would leave unused.
    pub(super) fn validate_tls(&self, tls: Option<&TlsSettings>, (plain, ..): Scheme) -> Result<(), InvalidResource> {
        match tls {
            Some(_) if !self.tls => {
                Err(InvalidResource::new("tls", format!("needs a url that starts with {plain}s://")))
            }
            Some(tls) => tls.validate(),
            None => Ok(()),
        }
    }
}

fn parse_authority(authority: &str) -> Result<(String, Option<u16>), &'static str> {
    const INVALID_HOST: &str = "expected a host name, an IPv4 address, or an IPv6 address in brackets";
    const INVALID_PORT: &str = "the port must be from 1 to 65535";

    let lacks_brackets = !authority.starts_with('[') && authority.matches(':').count() > 1;

    // With the scheme `http`, the library would rewrite or reject stored hosts such as `127.1` and `node.1`.
    let url = match Url::parse(&format!("tcp://{authority}")) {
        Ok(url) if url.port() == Some(0) || authority.ends_with(':') => return Err(INVALID_PORT),
        Ok(url) => url,
        Err(ParseError::InvalidPort) if !lacks_brackets => return Err(INVALID_PORT),
        Err(_) => return Err(INVALID_HOST),
    };

    let is_name = |host: &str| host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte));
    match url.host() {
        Some(Host::Ipv6(address)) => Ok((address.to_string(), url.port())),
        Some(Host::Domain(host)) if !host.is_empty() && is_name(host) => Ok((host.to_ascii_lowercase(), url.port())),
        _ => Err(INVALID_HOST),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HTTP: Scheme = ("http", 80, 443);

    #[test]
    fn stored_urls_keep_their_address_and_path() {
        for (url, address, path) in [
            ("HTTPS://My_Host.", "my_host.:443", ""),
            ("http://127.0.0.1:000081?a=/b", "127.0.0.1:81", ""),
            ("http://127.1/", "127.1:80", "/"),
            ("http://node.1/a/../${topic}", "node.1:80", "/a/../${topic}"),
            ("https://xn--a..b:80", "xn--a..b:80", ""),
            ("http://[::FFFF:7f00:1]:65535", "[::ffff:127.0.0.1]:65535", ""),
            ("http://[1:2:3:4:5:6:7::]", "[1:2:3:4:5:6:7:0]:80", ""),
        ] {
            let parsed = TargetUrl::parse(url, HTTP).unwrap();
            assert_eq!((parsed.address().as_str(), parsed.path.as_str()), (address, path), "{url}");
        }
    }

    #[test]
    fn an_invalid_port_or_host_is_named() {
        for authority in ["a:", "a:0", "a:+1", "a:65536", "a:x", "[::1]:"] {
            assert!(parse_authority(authority).unwrap_err().contains("port"), "{authority}");
        }
        for authority in ["", ":1", "::1", "fe80::1", "[a]", "a%41", "a,b"] {
            assert!(parse_authority(authority).unwrap_err().contains("host"), "{authority}");
        }
    }
}

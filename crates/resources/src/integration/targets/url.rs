//! Parses the URL of an HTTP endpoint or an MQTT broker.

use crate::{
    InvalidResource,
    integration::{TlsSettings, redaction::HIDDEN_PATH},
};
use serde_json::Value;
use std::net::Ipv6Addr;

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
        let rest = rest.split_once('?').map_or(rest, |(rest, _query)| rest);
        let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        if authority.contains("${") {
            return Err(invalid("the host and the port cannot contain variables"));
        }
        if authority.contains('@') {
            return Err(invalid("must not contain credentials: use the fields username and password"));
        }
        let (host, port) = match authority.rsplit_once(':').filter(|_| !authority.ends_with(']')) {
            Some((host, port)) => (host, parse_port(port).ok_or_else(|| invalid("the port must be from 1 to 65535"))?),
            None => (authority, if tls { tls_port } else { plain_port }),
        };
        let host = normalize_host(host)
            .ok_or_else(|| invalid("expected a host name, an IPv4 address, or an IPv6 address in brackets"))?;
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

/// Returns the schema of `tls` for a target whose URL decides whether TLS is used.
pub(super) fn tls_schema((plain, ..): Scheme) -> Value {
    let mut schema = TlsSettings::schema();
    schema["description"] =
        format!("Certificates for `{plain}s://`. By default the public certificate authorities are trusted.").into();
    schema
}

fn parse_port(text: &str) -> Option<u16> {
    text.parse().ok().filter(|port| *port != 0 && !text.starts_with('+'))
}

fn normalize_host(host: &str) -> Option<String> {
    if let Some(inner) = host.strip_prefix('[') {
        return Some(inner.strip_suffix(']')?.parse::<Ipv6Addr>().ok()?.to_string());
    }
    let is_name = !host.is_empty() && host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte));
    is_name.then(|| host.to_ascii_lowercase())
}

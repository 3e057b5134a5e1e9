//! Parses and resolves the URL of an HTTP server.

use std::net::SocketAddr;
use url::{Position, Url};

/// A URL of the form `http[s]://host[:port][/base]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpUrl {
    pub is_tls: bool,
    /// The host and port for the `Host` header.
    pub authority: String,
    /// The host name or IP address, without brackets.
    pub host: String,
    pub port: u16,
    /// The prefix of every request path, without a trailing slash.
    pub base: String,
}

impl HttpUrl {
    /// Parses a URL. Its scheme must be `http` or `https`.
    pub fn parse(url: &str) -> Result<HttpUrl, String> {
        let wrong = |why: &str| format!("cannot benchmark the URL {url:?}: {why}");
        if !url.starts_with("http://") && !url.starts_with("https://") {
            return Err(wrong("it must begin with http:// or https://"));
        }

        let url = Url::parse(url).map_err(|error| wrong(&error.to_string()))?;
        if url.authority().contains('@') || url.query().is_some() || url.fragment().is_some() {
            return Err(wrong("it must consist of host, port and path only"));
        }

        Ok(HttpUrl {
            is_tls: url.scheme() == "https",
            authority: url.authority().to_owned(),
            host: url[Position::BeforeHost..Position::AfterHost].trim_matches(['[', ']']).to_owned(),
            port: url.port_or_known_default().unwrap_or_default(),
            base: url.path().trim_end_matches('/').to_owned(),
        })
    }

    /// Resolves the host and returns its first address.
    pub async fn resolve(&self) -> Result<SocketAddr, String> {
        let named = format!("{}:{}", self.host, self.port);
        let mut found = tokio::net::lookup_host((self.host.as_str(), self.port))
            .await
            .map_err(|error| format!("cannot resolve {named}: {error}"))?;
        found.next().ok_or_else(|| format!("{named} has no address"))
    }
}

#[cfg(test)]
mod tests {
    use super::HttpUrl;

    #[test]
    fn a_url_is_split_into_host_port_and_base_path() {
        for (url, host, port, base) in [
            ("http://127.0.0.1:8181", "127.0.0.1", 8181, ""),
            ("http://n1.example/", "n1.example", 80, ""),
            ("https://n1.example", "n1.example", 443, ""),
            ("http://[::1]:9/a/b/", "::1", 9, "/a/b"),
        ] {
            let parsed = HttpUrl::parse(url).unwrap();
            assert_eq!((parsed.host.as_str(), parsed.port, parsed.base.as_str()), (host, port, base), "{url}");
        }
    }

    #[test]
    fn an_invalid_url_is_rejected_with_a_message() {
        for (url, why) in [
            ("ftp://a", "must begin with http://"),
            ("a:8080", "must begin with http://"),
            ("http://", "empty host"),
            ("http://a:port", "invalid port"),
            ("http://u:p@a", "host, port and path only"),
            ("http://[::1", "invalid IPv6 address"),
        ] {
            let failure = HttpUrl::parse(url).unwrap_err();
            assert!(failure.contains(why), "{url}: {failure:?}");
        }
    }
}

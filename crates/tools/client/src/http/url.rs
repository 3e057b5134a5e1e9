//! Parses and resolves the URL of an HTTP server.

use std::net::SocketAddr;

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
        let (is_tls, rest) = match url.split_once("://") {
            Some(("http", rest)) => (false, rest),
            Some(("https", rest)) => (true, rest),
            Some((scheme, _)) => return Err(wrong(&format!("only http and https are supported, not {scheme}"))),
            None => return Err(wrong("it must begin with http:// or https://")),
        };

        let (authority, base) = match rest.find('/') {
            Some(slash) => rest.split_at(slash),
            None => (rest, ""),
        };
        if authority.contains('@') || base.contains(['?', '#']) {
            return Err(wrong("it must consist of host, port and path only"));
        }

        let (host, port) = match authority.strip_prefix('[') {
            Some(v6) => {
                let (host, port) = v6.split_once(']').ok_or_else(|| wrong("a bracket is not closed"))?;
                (host, port.strip_prefix(':'))
            }
            None => match authority.split_once(':') {
                Some((host, port)) => (host, Some(port)),
                None => (authority, None),
            },
        };

        let port = match port {
            Some(port) => port.parse().map_err(|_| wrong("its port is invalid"))?,
            None if is_tls => 443,
            None => 80,
        };

        if host.is_empty() || authority.contains(char::is_whitespace) {
            return Err(wrong("it has no valid host"));
        }

        Ok(HttpUrl {
            is_tls,
            authority: authority.to_owned(),
            host: host.to_owned(),
            port,
            base: base.trim_end_matches('/').to_owned(),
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
            ("ftp://a", "only http and https are supported"),
            ("a:8080", "must begin with http://"),
            ("http://", "has no valid host"),
            ("http://a:port", "port is invalid"),
            ("http://u:p@a", "host, port and path only"),
            ("http://[::1", "not closed"),
        ] {
            let failure = HttpUrl::parse(url).unwrap_err();
            assert!(failure.contains(why), "{url}: {failure:?}");
        }
    }
}

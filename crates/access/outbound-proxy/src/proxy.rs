//! The address and the credentials of one proxy.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use std::{error::Error, fmt, iter::successors};
use url::{Host, Url};

#[derive(Clone, PartialEq, Eq)]
pub struct Proxy {
    variable: &'static str,
    /// `host:port`
    address: String,
    /// The username and the password.
    credentials: Option<(String, String)>,
}

impl Proxy {
    /// Parses the value of a variable. An error never quotes it, because it may contain a password.
    pub(crate) fn parse(variable: &'static str, value: &str) -> Result<Proxy, String> {
        let invalid = || {
            format!(
                "{variable} must have the form http://HOST:PORT or http://USER:PASSWORD@HOST:PORT; percent-encode \
                 special characters in the password"
            )
        };

        let text = if value.contains("://") { value.to_owned() } else { format!("http://{value}") };
        let url = Url::parse(&text).map_err(|_| invalid())?;

        // Over TLS, the HTTP library would give the proxy the target's trust and client certificate.
        if url.scheme() != "http" {
            return Err(format!(
                "{variable} must start with http://, also for HTTPS targets; SOCKS and TLS to the proxy are not supported"
            ));
        }

        // An unencoded `/`, `?` or `#` in a password ends the host early, and makes the username the host.
        if url.path() != "/" || url.query().is_some() || url.fragment().is_some() {
            return Err(invalid());
        }

        let host = url.host().filter(is_plain_host).ok_or_else(invalid)?;
        let port = url.port_or_known_default().filter(|port| *port != 0).ok_or_else(invalid)?;

        let decode = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
        let has_credentials = !url.username().is_empty() || url.password().is_some();
        let credentials = has_credentials.then(|| (decode(url.username()), decode(url.password().unwrap_or_default())));

        Ok(Proxy { variable, address: format!("{host}:{port}"), credentials })
    }

    /// Returns `host:port`.
    #[must_use]
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Returns the URL for the HTTP library. It contains the credentials.
    #[must_use]
    pub fn reveal_url(&self) -> String {
        let Some((username, password)) = &self.credentials else { return format!("http://{}", self.address) };

        let username = utf8_percent_encode(username, NON_ALPHANUMERIC);
        let password = utf8_percent_encode(password, NON_ALPHANUMERIC);
        format!("http://{username}:{password}@{}", self.address)
    }

    /// Returns the value of the header `Proxy-Authorization`.
    #[must_use]
    pub fn reveal_authorization(&self) -> Option<String> {
        let (username, password) = self.credentials.as_ref()?;
        Some(format!("Basic {}", STANDARD.encode(format!("{username}:{password}"))))
    }

    /// Returns the credentials in each form that the proxy's error page could repeat.
    #[must_use]
    pub fn secrets(&self) -> Vec<String> {
        let Some((username, password)) = self.credentials.clone() else { return Vec::new() };
        [username, password].into_iter().chain(self.reveal_authorization()).collect()
    }

    /// Explains that the proxy has rejected a request, with the status if it is known.
    #[must_use]
    pub(crate) fn explain_rejection(&self, status: Option<u16>) -> String {
        let advice = "check that it allows and reaches this host, or add the host to NO_PROXY";
        match status {
            Some(407) if self.credentials.is_some() => format!("{self} rejected its username and password"),
            Some(407) => format!("{self} requires a username and a password in its URL"),
            Some(status) => format!("{self} responded with status {status}; {advice}"),
            None => format!("{self} refused the connection to the host; {advice}"),
        }
    }

    /// Explains an error of the HTTP library while it connected. Returns `None` unless the proxy is the cause.
    #[must_use]
    pub fn explain_connect_error(&self, is_https: bool, error: &(dyn Error + 'static)) -> Option<String> {
        // The library does not export the type of these errors.
        let causes: Vec<String> = successors(Some(error), |error| (*error).source()).map(ToString::to_string).collect();
        let tunnel_error = causes.iter().find_map(|cause| cause.strip_prefix("tunnel error: "));
        let root_cause = causes.last()?;

        match tunnel_error {
            Some("proxy authorization required") => Some(self.explain_rejection(Some(407))),
            Some("failed to create underlying connection") => Some(self.explain_outage(root_cause)),
            Some(_) => Some(self.explain_rejection(None)),
            None if is_https => None,
            // Plain HTTP needs no tunnel, so the only connection is the one to the proxy.
            None => Some(self.explain_outage(root_cause)),
        }
    }

    /// Explains that no connection to the proxy itself could be opened.
    #[must_use]
    pub fn explain_outage(&self, cause: &dyn fmt::Display) -> String {
        format!("{self} is unreachable: {cause}")
    }
}

/// The HTTP library silently ignores a proxy whose host has other characters.
fn is_plain_host(host: &Host<&str>) -> bool {
    let Host::Domain(name) = host else { return true };
    name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte))
}

impl fmt::Display for Proxy {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "the proxy {} ({})", self.address, self.variable)
    }
}

impl fmt::Debug for Proxy {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, formatter)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_scheme_the_port_and_the_credentials_are_optional() {
        for (value, url) in [
            ("proxy.test:3128", "http://proxy.test:3128"),
            ("HTTP://Proxy.test/", "http://proxy.test:80"),
            ("http://[fd00::1]:8080", "http://[fd00::1]:8080"),
            ("ada@proxy.test:1", "http://ada:@proxy.test:1"),
            ("http://corp%5Cada:p@ss|%2F@proxy.test:1", "http://corp%5Cada:p%40ss%7C%2F@proxy.test:1"),
        ] {
            assert_eq!(Proxy::parse("HTTPS_PROXY", value).unwrap().reveal_url(), url);
        }
    }

    #[test]
    fn credentials_are_decoded_for_the_header_and_never_displayed() {
        let proxy = Proxy::parse("https_proxy", "http://ada:hunter%32@proxy.test:3128").unwrap();

        assert_eq!(proxy.reveal_authorization().unwrap(), "Basic YWRhOmh1bnRlcjI=");
        assert_eq!(format!("{proxy:?}"), "the proxy proxy.test:3128 (https_proxy)");
    }

    #[test]
    fn an_error_names_the_variable_but_not_its_value() {
        for value in [
            "socks5://ada:hunter2@proxy.test",
            "https://ada:hunter2@proxy.test",
            "http://ada:12/hunter2@proxy.test",
            "http://ada:12#hunter2@proxy.test",
            "http://ada:hunter2",
            "http://ada:hunter2@proxy.test:0",
            "http://ada:hunter2@{proxy}",
            "http://",
        ] {
            let error = Proxy::parse("HTTPS_PROXY", value).unwrap_err();
            assert!(error.starts_with("HTTPS_PROXY must") && !error.contains("hunter2"), "{value}: {error}");
        }
    }
}

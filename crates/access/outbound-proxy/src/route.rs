//! How a request reaches its host, and what that means for a failure.

use crate::proxy::Proxy;
use std::error::Error;

/// All routes but [`Route::Through`] are direct connections, for different reasons.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub enum Route {
    /// No proxy would apply to the host.
    #[default]
    Direct,
    /// The variable names a proxy, but the node is not configured to use it.
    Disabled {
        variable: &'static str,
    },
    /// The node is configured to use proxies, but has none for this scheme.
    Unset {
        variable: &'static str,
    },
    /// `NO_PROXY` lists the host.
    Excluded,
    Through(Proxy),
}

impl Route {
    #[must_use]
    pub fn proxy(&self) -> Option<&Proxy> {
        match self {
            Route::Through(proxy) => Some(proxy),
            _ => None,
        }
    }

    /// Appends what an operator must know about the route to the description of a network failure.
    #[must_use]
    pub fn annotate(&self, failure: &str) -> String {
        match self {
            Route::Direct => failure.to_owned(),
            Route::Disabled { variable } => {
                format!("{failure}; the node ignores {variable} unless outbound.use_proxy is true")
            }
            Route::Unset { variable } => format!("{failure}; no proxy was used, because {variable} is not set"),
            Route::Excluded => format!("{failure}; no proxy was used, because NO_PROXY lists the host"),
            Route::Through(proxy) => format!("{failure}; the route is through {proxy}"),
        }
    }

    /// Explains an error of the HTTP library while it connected. Returns `None` unless the proxy is the cause.
    #[must_use]
    pub fn explain_connect_error(&self, is_https: bool, error: &(dyn Error + 'static)) -> Option<String> {
        self.proxy()?.explain_connect_error(is_https, error)
    }

    /// Explains a response to plain HTTP. Returns `None` unless the proxy has recognizably sent it instead of the host.
    #[must_use]
    pub fn explain_response<'a>(&self, status: u16, header: impl Fn(&str) -> Option<&'a str>) -> Option<String> {
        let proxy = self.proxy()?;

        // RFC 9209, and Squid's own header.
        let has_error = header("proxy-status").is_some_and(|value| value.contains("error="));
        let is_marked = has_error || header("x-squid-error").is_some();

        (status == 407 || (status >= 400 && is_marked)).then(|| proxy.explain_rejection(Some(status)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_direct_connection_says_why_no_proxy_was_used() {
        assert_eq!(Route::Direct.annotate("timed out"), "timed out");

        for (route, reason) in [
            (Route::Disabled { variable: "https_proxy" }, "ignores https_proxy unless outbound.use_proxy is true"),
            (Route::Unset { variable: "HTTP_PROXY" }, "HTTP_PROXY is not set"),
            (Route::Excluded, "NO_PROXY lists the host"),
        ] {
            assert!(route.annotate("timed out").ends_with(reason), "{route:?}");
        }
    }

    #[test]
    fn a_response_is_blamed_on_the_proxy_only_if_it_is_marked() {
        let route = Route::Through(Proxy::parse("HTTP_PROXY", "proxy.test:1").unwrap());
        let status_header = |value: &'static str| move |name: &str| (name == "proxy-status").then_some(value);

        assert!(route.explain_response(407, |_| None).unwrap().contains("requires a username"));
        assert!(route.explain_response(403, status_header("p; error=http_request_denied")).is_some());
        assert_eq!(route.explain_response(403, status_header("p; received-status=403")), None);
        assert_eq!(route.explain_response(403, |_| None), None);
        assert_eq!(Route::Excluded.explain_response(407, |_| None), None);
    }
}

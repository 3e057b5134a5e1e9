//! The HTTP client for authenticators. It contacts only the configured servers, directly or through the node's proxy,
//! and limits time and response size.

use crate::SetupError;
use reqwest::{Client, Response, Url, redirect::Policy};
use rollcall_outbound_proxy::{Proxies, Proxy, Route};
use rollcall_outbound_tls::{ClientTls, certificate_error};
use std::{error::Error as _, time::Duration};

/// The maximum number of idle connections per server.
const IDLE_CONNECTIONS_MAX: usize = 16;
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// The settings for verifying a server's TLS certificate.
#[derive(Clone, Debug, Default)]
pub struct OutboundTls {
    /// The trusted CA certificates in PEM. If `None`, the built-in public roots are used.
    pub authorities: Option<Vec<u8>>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct RequestTimeouts {
    pub(crate) connect: Duration,
    pub(crate) total: Duration,
}

/// Builds the HTTP client. It does not follow redirects, so only the configured server can respond.
pub(crate) fn client(tls: &OutboundTls, proxies: &Proxies, within: RequestTimeouts) -> Result<Client, SetupError> {
    let tls = ClientTls::new(tls.authorities.as_deref(), None);
    let mut config = tls.map_err(|error| SetupError::new(format!("ca_file: {error}")))?.config;
    config.alpn_protocols = vec![b"http/1.1".to_vec()];

    // A provider's endpoints can be on several hosts, so each request chooses its route.
    let proxies = proxies.clone();
    let choose_proxy = move |url: &Url| route(&proxies, url).proxy().map(Proxy::reveal_url);

    let builder = Client::builder()
        .tls_backend_preconfigured(config)
        .redirect(Policy::none())
        .no_proxy()
        .proxy(reqwest::Proxy::custom(choose_proxy))
        .connect_timeout(within.connect)
        .timeout(within.total)
        .pool_max_idle_per_host(IDLE_CONNECTIONS_MAX)
        .pool_idle_timeout(IDLE_TIMEOUT)
        .user_agent("rollcall");
    builder.build().map_err(|error| SetupError::new(format!("cannot create the HTTP client: {error}")))
}

fn route(proxies: &Proxies, url: &Url) -> Route {
    proxies.route(url.scheme() == "https", url.host_str().unwrap_or_default())
}

/// Describes a failed request by the proxy's fault, or else by `cause` and the route.
pub(crate) fn explain_failure(proxies: &Proxies, error: &reqwest::Error, cause: &str) -> String {
    let Some(url) = error.url() else { return cause.to_owned() };
    let route = route(proxies, url);

    if error.is_connect()
        && let Some(problem) = route.explain_connect_error(url.scheme() == "https", error)
    {
        return problem;
    }
    route.annotate(cause)
}

/// Returns an error if the proxy has probably responded instead of the server. Inside a tunnel, it cannot.
pub(crate) fn check_responder(proxies: &Proxies, response: &Response) -> Result<(), String> {
    if response.url().scheme() == "https" {
        return Ok(());
    }

    let route = route(proxies, response.url());
    let status = response.status().as_u16();
    if route.proxy().is_some() && matches!(status, 502..=504) {
        return Err(route.annotate(&format!("the response has status {status}")));
    }

    route.explain_response(status, |name| response.headers().get(name)?.to_str().ok()).map_or(Ok(()), Err)
}

/// Returns the innermost cause of an error. The outer ones quote the URL, which may contain a secret.
pub(crate) fn root_cause(error: &reqwest::Error, ca_option: &str) -> String {
    let Some(mut root) = error.source() else { return "the request failed".to_owned() };
    while let Some(source) = root.source() {
        root = source;
    }

    let cause = root.to_string();
    certificate_error::explain(&cause, ca_option).unwrap_or(cause)
}

/// Parses an HTTP or HTTPS URL. Errors omit the URL, because it may contain a secret.
pub(crate) fn url(text: &str) -> Result<Url, SetupError> {
    let url = Url::parse(text).map_err(|error| SetupError::new(format!("the URL is invalid: {error}")))?;
    match url.scheme() {
        "http" | "https" if url.has_host() => Ok(url),
        _ => Err(SetupError::new("the URL must begin with http:// or https:// and a host")),
    }
}

/// Reads a response body. Returns `None` if it exceeds `bytes_max` or is truncated.
pub(crate) async fn read_body(mut response: Response, bytes_max: usize) -> Option<Vec<u8>> {
    if response.content_length().is_some_and(|len| len > bytes_max as u64) {
        return None;
    }

    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.ok()? {
        if body.len() + chunk.len() > bytes_max {
            return None;
        }
        body.extend_from_slice(&chunk);
    }

    Some(body)
}

//! The HTTP client for authenticators. It contacts only the configured servers, uses no proxy, and limits time and
//! response size.

use crate::SetupError;
use reqwest::{Client, Response, Url, redirect::Policy};
use rollcall_outbound_tls::ClientTls;
use std::time::Duration;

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
pub(crate) fn client(tls: &OutboundTls, within: RequestTimeouts) -> Result<Client, SetupError> {
    let tls = ClientTls::new(tls.authorities.as_deref(), None);
    let mut config = tls.map_err(|error| SetupError::new(format!("ca_file: {error}")))?.config;
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    let builder = Client::builder()
        .use_preconfigured_tls(config)
        .redirect(Policy::none())
        .no_proxy()
        .connect_timeout(within.connect)
        .timeout(within.total)
        .pool_max_idle_per_host(IDLE_CONNECTIONS_MAX)
        .pool_idle_timeout(IDLE_TIMEOUT)
        .user_agent("rollcall");
    builder.build().map_err(|error| SetupError::new(format!("cannot create the HTTP client: {error}")))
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

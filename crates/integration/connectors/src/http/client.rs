//! Sends one request, and decides whether its response means delivered, rejected or retry.

use super::{
    dates::parse_http_date,
    event::Request,
    excerpt::{BODY_BYTES_MAX, excerpt},
    tunnel,
};
use crate::{
    context::Context,
    dial::{self, CONNECT_TIMEOUT_MAX, cannot_connect, connect_error, explain},
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use reqwest::{
    Response, Url,
    header::{AUTHORIZATION, CONTENT_LENGTH, HeaderMap, HeaderName, HeaderValue, RETRY_AFTER},
    redirect::Policy,
};
use rollcall_outbound_proxy::Route;
use rollcall_resources::integration::{
    ConnectorError, HttpSinkSettings, RecordOutcome, RequestParts, TargetUrl, transfer_timeout,
};
use rustls::ClientConfig;
use std::time::{Duration, SystemTime};
use tokio::time::Instant;

/// A response body is read to its end so that its connection can be reused. Beyond these limits the connection is closed.
const DRAIN_BYTES_MAX: usize = 64 * 1024;
const DRAIN_TIMEOUT: Duration = Duration::from_millis(500);
/// Shorter than the idle timeout of common servers, so that a request rarely meets a connection that is being closed.
const POOL_IDLE_TIMEOUT: Duration = Duration::from_secs(4);
const RETRY_AFTER_MAX: Duration = Duration::from_secs(3600);

/// Precedes the quoted response body in an error.
pub const RESPONSE_LABEL: &str = "; response: ";

pub(super) struct Client {
    http: reqwest::Client,
    url: Url,
    /// The same for all records, because variables cannot change the host.
    route: Route,
    /// The configured values that an error must not quote.
    secrets: Vec<String>,
    pub(super) target: TargetUrl,
    pub(super) timeout: Duration,
    pub(super) created: Instant,
}

impl Client {
    pub(super) fn new(settings: &HttpSinkSettings, context: &Context) -> Result<Self, ConnectorError> {
        let target = settings.target().map_err(|error| ConnectorError::new(error.to_string()))?;
        let url = Url::parse(&settings.url).map_err(|error| ConnectorError::new(format!("url is invalid: {error}")))?;
        let timeout = Duration::from_millis(settings.timeout_ms.into());
        let (headers, mut secrets) = configured_headers(settings, context)?;

        // Without settings of ours, reqwest loads the system's certificates even for plain HTTP, and fails if there are none.
        let tls = settings.tls.clone().filter(|_| target.tls).unwrap_or_default();
        let mut builder = reqwest::Client::builder()
            .tls_backend_preconfigured(context.tls(&tls)?.config)
            .no_proxy()
            .redirect(Policy::none())
            .http1_only()
            .user_agent(concat!("rollcall/", env!("CARGO_PKG_VERSION")))
            .default_headers(headers)
            .connect_timeout(timeout.min(CONNECT_TIMEOUT_MAX))
            .pool_idle_timeout(POOL_IDLE_TIMEOUT);
        let failed = |error| ConnectorError::new(format!("cannot create the HTTP client: {}", explain(&error)));

        let route = context.proxies.route(target.tls, &target.host);
        if let Some(proxy) = route.proxy() {
            builder = builder.proxy(reqwest::Proxy::all(proxy.reveal_url()).map_err(failed)?);
            secrets.extend(proxy.secrets());
        }

        let http = builder.build().map_err(failed)?;
        Ok(Client { http, url, route, secrets, target, timeout, created: Instant::now() })
    }

    /// Opens and closes a connection on the route that requests take.
    pub(super) async fn check(&self, tls: Option<ClientConfig>) -> Result<(), ConnectorError> {
        let limit = self.timeout.min(CONNECT_TIMEOUT_MAX);
        let with_route = |error: ConnectorError| ConnectorError::new(self.route.annotate(&error.message));

        let socket = match self.route.proxy() {
            Some(proxy) => tunnel::open(proxy, &self.target, limit).await?,
            None => dial::connect(&self.target, limit).await.map_err(with_route)?,
        };

        let socket = dial::handshake(&self.target, socket, tls, limit).await.map_err(with_route)?;
        dial::close(&self.target, socket).await
    }

    /// A reason quotes the start of the response body, without the secrets that it may repeat.
    pub(super) async fn post(
        &self,
        mut request: Request,
        parts: Option<&RequestParts>,
        largest_record_bytes: usize,
    ) -> Result<RecordOutcome, ConnectorError> {
        let Some(url) = self.apply(parts, &mut request.headers) else {
            return Ok(RecordOutcome::Rejected("the variables make the sink's url or a header invalid".to_owned()));
        };

        // The library omits the length of an empty body, which many servers require for a POST.
        let post = self.http.post(url).headers(request.headers).header(CONTENT_LENGTH, request.body.len());
        let timeout = transfer_timeout(self.timeout, largest_record_bytes);
        let mut response = match post.body(request.body).timeout(timeout).send().await {
            Ok(response) => response,
            Err(error) if error.is_connect() => return Err(self.transport_error(&error, timeout)),
            Err(error) => return Ok(RecordOutcome::Unavailable(self.transport_error(&error, timeout).message)),
        };

        let status = response.status();
        let retry_after = retry_after(response.headers());
        if let Some(problem) = self.proxy_rejection(&response) {
            // The endpoint has not seen the record, so it must not become a dead letter.
            return Err(cannot_connect(&self.target, &problem));
        }

        let mut body = Vec::new();
        let is_complete = tokio::time::timeout(DRAIN_TIMEOUT, drain(&mut response, &mut body)).await.unwrap_or(false);
        let advice = match status.as_u16() {
            200..=299 => return Ok(RecordOutcome::Delivered),
            300..=399 => "; redirects are not followed, so set url to the final address",
            401 | 403 => "; check username, password, token and headers",
            404 | 405 | 410 => "; check the path in url",
            _ => "",
        };

        let code = status.as_u16();
        let phrase = status.canonical_reason().unwrap_or("(unknown status)");

        // The body of a redirect repeats the new address, which may have a secret of its own.
        let quote = if status.is_redirection() {
            String::new()
        } else {
            excerpt(&body, is_complete, &self.secrets_of(response.url(), parts))
        };
        let label = if quote.is_empty() { "" } else { RESPONSE_LABEL };
        let mut summary = format!("{} returned {code} {phrase}{advice}", self.target.address());

        if !self.target.tls && self.route.proxy().is_some() {
            summary = self.route.annotate(&summary);
        }

        let message = format!("{summary}{label}{quote}");
        match code {
            // With variables, the path and the credentials differ between records.
            300..=399 | 401 | 405 if parts.is_some() => Ok(RecordOutcome::Refused(message)),
            // These codes are about the sink's settings, which are the same for every record.
            ..=399 | 401 | 405 | 407 | 425 => Err(ConnectorError { message, retry_after, is_rate_limit: true }),
            403 | 404 | 408 | 410 | 429 | 500.. if retry_after.is_some() => {
                Err(ConnectorError { message, retry_after, is_rate_limit: code == 429 })
            }
            408 | 429 | 502..=504 => Ok(RecordOutcome::Unavailable(message)),
            // A suspended account, a misrouting proxy or a failed dependency can cause these for every record.
            402..=404 | 410 | 421 | 423 | 424 | 426 | 499.. => Ok(RecordOutcome::Refused(message)),
            _ => Ok(RecordOutcome::Rejected(message)),
        }
    }

    /// Returns the reason if the proxy denies access to the endpoint. Inside a tunnel, every response is the endpoint's.
    fn proxy_rejection(&self, response: &Response) -> Option<String> {
        let status = response.status().as_u16();
        if self.target.tls || !matches!(status, 403 | 407) {
            return None;
        }

        self.route.explain_response(status, |name| response.headers().get(name)?.to_str().ok())
    }

    fn secrets_of<'a>(&'a self, url: &'a Url, parts: Option<&'a RequestParts>) -> Vec<&'a str> {
        let own_headers = parts.into_iter().flat_map(|parts| &parts.headers).map(|(_, value)| value.0.as_str());
        self.secrets.iter().map(String::as_str).chain(own_headers).chain([url.path()]).chain(url.query()).collect()
    }

    /// Sets a record's own headers, which replace the configured ones, and returns its URL.
    fn apply(&self, parts: Option<&RequestParts>, headers: &mut HeaderMap) -> Option<Url> {
        let Some(parts) = parts else { return Some(self.url.clone()) };
        for (name, text) in &parts.headers {
            // Never `Context::reveal`: a client could start the text with `file:`.
            let mut value = HeaderValue::try_from(text.0.as_str()).ok()?;
            value.set_sensitive(true);
            headers.insert(HeaderName::try_from(name).ok()?, value);
        }

        Url::parse(&parts.url.0).ok().filter(|url| url.origin() == self.url.origin())
    }

    fn transport_error(&self, error: &reqwest::Error, timeout: Duration) -> ConnectorError {
        if error.is_connect()
            && let Some(problem) = self.route.explain_connect_error(self.target.tls, error)
        {
            return cannot_connect(&self.target, &problem);
        }

        let address = self.target.address();
        let failure = match (error.is_connect(), error.is_timeout()) {
            (true, true) => {
                ConnectorError::new(format!("cannot connect to {address}: timed out; check the address and the scheme"))
            }
            (true, false) => connect_error(&self.target, error),
            (false, true) => ConnectorError::new(format!("no response from {address} within {timeout:?}")),
            (false, false) => {
                let advice = if self.target.tls { "" } else { "; if this port uses TLS, use https://" };
                ConnectorError::new(format!("the request to {address} failed: {}{advice}", explain(error)))
            }
        };
        ConnectorError::new(self.route.annotate(&failure.message))
    }
}

/// Also returns the secrets in the headers.
fn configured_headers(
    settings: &HttpSinkSettings,
    context: &Context,
) -> Result<(HeaderMap, Vec<String>), ConnectorError> {
    let sensitive = |field: &str, text: String| {
        let invalid = |_| ConnectorError::new(format!("{field} contains a line break or another control character"));
        let mut value = HeaderValue::try_from(text).map_err(invalid)?;
        value.set_sensitive(true);
        Ok::<_, ConnectorError>(value)
    };

    let mut headers = HeaderMap::new();
    let mut secrets = Vec::<String>::new();

    for (name, value) in settings.headers.iter().flatten() {
        let header = HeaderName::try_from(name).map_err(|_| ConnectorError::new("headers has an invalid name"))?;
        headers.insert(header, sensitive(&format!("headers.{name}"), context.reveal(value)?)?);
    }

    if let Some(token) = &settings.token {
        headers.insert(AUTHORIZATION, sensitive("token", format!("Bearer {}", context.reveal(token)?))?);
    }

    if let Some(username) = &settings.username {
        let password = settings.password.as_ref().map(|password| context.reveal(password)).transpose()?;
        secrets.extend(password.clone());
        // Some services take an API key as the username.
        secrets.push(username.clone());
        let credentials = STANDARD.encode(format!("{username}:{}", password.unwrap_or_default()));
        headers.insert(AUTHORIZATION, sensitive("password", format!("Basic {credentials}"))?);
    }

    secrets.extend(headers.values().map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned()));
    Ok((headers, secrets))
}

fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let text = headers.get(RETRY_AFTER)?.to_str().ok()?.trim();
    let delay = match text.parse() {
        Ok(seconds) => Duration::from_secs(seconds),
        Err(_) => parse_http_date(text)?.duration_since(SystemTime::now()).unwrap_or_default(),
    };
    Some(delay.min(RETRY_AFTER_MAX))
}

/// Keeps the start of the body. Returns true if that is all of it.
async fn drain(response: &mut Response, start: &mut Vec<u8>) -> bool {
    let mut bytes = 0;
    while bytes <= DRAIN_BYTES_MAX
        && let Ok(chunk) = response.chunk().await
    {
        let Some(chunk) = chunk else { return bytes == start.len() };
        start.extend_from_slice(&chunk[..chunk.len().min(BODY_BYTES_MAX - start.len())]);
        bytes += chunk.len();
    }

    false
}

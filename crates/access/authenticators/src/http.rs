//! Authenticates clients through an external HTTP service. Requests are built from templates.
//!
//! Status 200 must carry a JSON object whose `result` is `allow`, `deny` or `ignore`. Status 204 means `allow`, and any
//! other status except 5xx means `ignore`. The service counts as unavailable if it returns 5xx or an invalid response,
//! times out, is unreachable or is overloaded. The configuration decides whether the client is then rejected or the
//! next authenticator is tried.

use crate::{
    OutboundTls, SetupError, Template,
    backend_queue::BackendQueue,
    http_grant::Grant,
    outbound::{self, RequestTimeouts},
};
use async_trait::async_trait;
use metrics::{Histogram, describe_histogram, histogram};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::{
    Client, Method, Response, StatusCode, Url,
    header::{ACCEPT, CONTENT_TYPE, HeaderName, HeaderValue},
};
use rollcall_contracts::{
    Account, AccountOrigin, AuthenticationResult, Authenticator, AuthenticatorHealth, AuthenticatorUnavailable,
    PresentedCredentials, ReloadedLogin, SavedLogin,
};
use rollcall_outbound_proxy::Proxies;
use serde::Deserialize;
use serde_json::{Map, Value};
use std::{
    borrow::Cow,
    fmt,
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};
use tokio::time::Instant;

const RESPONSE_BYTES_MAX: usize = 64 * 1024;
const OVERLOADED: &str = "too many logins wait for the authentication service (auth.http.requests_max)";
/// The prefix of headers created from MQTT user properties. It keeps clients from setting any other header.
const PROPERTY_HEADER: &str = "mqtt-user-property-";
/// The maximum number of user properties sent as headers. A client with more is rejected.
const PROPERTIES_MAX: usize = 32;
/// The maximum total size of the user property names and values.
const PROPERTIES_BYTES_MAX: usize = 8 * 1024;
/// The metric for the duration of an HTTP request, including the time queued behind other requests.
const REQUEST_SECONDS: &str = "rollcall_http_authenticator_seconds";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum HttpMethod {
    /// Sends the body fields as query parameters.
    Get,
    Post,
}

/// The encoding of the request body.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BodyFormat {
    /// A JSON object with string values.
    Json,
    /// `application/x-www-form-urlencoded`.
    Form,
}

/// The behaviour while the HTTP service is unavailable.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OutagePolicy {
    /// Rejects clients with a retryable error.
    Refuse,
    /// Continues with the next authenticator.
    Ignore,
}

/// The request templates and limits of the HTTP authenticator.
#[derive(Clone)]
pub struct HttpSettings {
    pub method: HttpMethod,
    /// The URL template. Placeholders are allowed only after the host.
    pub url: String,
    /// The header names and value templates.
    pub headers: Vec<(String, String)>,
    /// The body field names and value templates. A field is omitted if the client did not send a value that it needs.
    pub body: Vec<(String, String)>,
    pub format: BodyFormat,
    /// Sends the user properties of CONNECT as headers.
    pub user_properties: bool,
    pub connect_timeout: Duration,
    /// The time allowed for the response, in addition to the connect timeout.
    pub response_timeout: Duration,
    /// The maximum number of requests in flight.
    pub requests_max: usize,
    pub outage_policy: OutagePolicy,
    pub tls: OutboundTls,
    pub proxies: Proxies,
}

impl fmt::Debug for HttpSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // URL, headers and body may hold secrets.
        f.debug_struct("HttpSettings").field("method", &self.method).finish_non_exhaustive()
    }
}

/// Authenticates clients by calling an external HTTP service.
pub struct HttpAuthenticator {
    method: HttpMethod,
    url: Template,
    /// Scheme, host and port, which no placeholder may change.
    origin: String,
    headers: Vec<(HeaderName, Template)>,
    body: Vec<(String, Template)>,
    format: BodyFormat,
    user_properties: bool,
    outage_policy: OutagePolicy,
    client: Client,
    proxies: Proxies,
    queue: BackendQueue,
    request_duration: Histogram,
}

/// The JSON body of a 200 response.
#[derive(Deserialize)]
struct ResponseBody {
    result: ServiceDecision,
    #[serde(flatten)]
    grant: Grant,
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum ServiceDecision {
    Allow,
    Deny,
    Ignore,
}

/// The reason why the service is unavailable.
type ServiceError = Cow<'static, str>;
/// A result, and whether the response is a decision about this client.
type Checked = (AuthenticationResult, bool);

impl fmt::Debug for HttpAuthenticator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HttpAuthenticator").field("origin", &self.origin).finish_non_exhaustive()
    }
}

impl HttpAuthenticator {
    /// Validates the settings and creates the authenticator. The metrics recorder must already be installed.
    pub fn new(settings: &HttpSettings) -> Result<Self, SetupError> {
        describe_histogram!(REQUEST_SECONDS, "duration of requests to the HTTP authenticator, including queueing");
        let template =
            |of: String, text: &str| Template::parse(text).map_err(|error| SetupError::new(format!("{of}: {error}")));
        let url = template("url".to_owned(), &settings.url)?;
        let origin = origin(&url)?;

        let headers = settings.headers.iter().map(|(name, value)| {
            let known = HeaderName::try_from(name)
                .map_err(|_| SetupError::new(format!("headers contains {name:?}, which is not a valid header name")))?;
            Ok((known, template(format!("headers {name}"), value)?))
        });

        let headers = headers.collect::<Result<_, SetupError>>()?;
        let body =
            settings.body.iter().map(|(name, value)| Ok((name.clone(), template(format!("body {name}"), value)?)));
        let body = body.collect::<Result<_, SetupError>>()?;
        let total_timeout = settings.connect_timeout + settings.response_timeout;
        Ok(HttpAuthenticator {
            method: settings.method,
            url,
            origin,
            headers,
            body,
            format: settings.format,
            user_properties: settings.user_properties,
            outage_policy: settings.outage_policy,
            client: outbound::client(
                &settings.tls,
                &settings.proxies,
                RequestTimeouts { connect: settings.connect_timeout, total: total_timeout },
            )?,
            proxies: settings.proxies.clone(),
            queue: BackendQueue::new(settings.requests_max, total_timeout),
            request_duration: histogram!(REQUEST_SECONDS),
        })
    }

    /// Calls the service, and records the duration and the health.
    async fn check(&self, presented: &PresentedCredentials<'_>) -> Result<Checked, ServiceError> {
        let began = Instant::now();
        let checked = self.call_service(presented).await;
        self.request_duration.record(began.elapsed());

        match &checked {
            Ok(_) => self.queue.clear_error(),
            Err(fault) => {
                self.queue.record_error(fault);
                tracing::warn!(fault = fault.as_ref(), "the HTTP authenticator is unavailable");
            }
        }

        checked
    }

    async fn call_service(&self, presented: &PresentedCredentials<'_>) -> Result<Checked, ServiceError> {
        // Reject a client whose values cannot be encoded in a request.
        let Some(request) = self.build_request(presented) else { return Ok((AuthenticationResult::Refused, false)) };
        let Some(_permit) = self.queue.acquire().await? else {
            return match self.outage_policy {
                OutagePolicy::Refuse => Ok((presented.busy(OVERLOADED), false)),
                OutagePolicy::Ignore => Err(OVERLOADED.into()),
            };
        };

        let response = self.client.execute(request).await.map_err(|error| self.explain_failure(&error))?;
        // Otherwise the proxy's 4xx status would count as the service's decision, and revoke logins.
        outbound::check_responder(&self.proxies, &response)?;

        let is_decision = is_decision(&response);
        let result = parse_response(response, presented).await?;
        self.queue.record_response();
        Ok((result, is_decision))
    }

    fn explain_failure(&self, error: &reqwest::Error) -> String {
        let cause = match error {
            error if error.is_timeout() => "the request timed out",
            error if error.is_connect() => "cannot connect to the service",
            _ => "the connection was interrupted",
        };
        outbound::explain_failure(&self.proxies, error, cause)
    }

    fn build_request(&self, presented: &PresentedCredentials<'_>) -> Option<reqwest::Request> {
        let rendered = self.url.render_with(presented, percent_encoded)?;

        // The parser resolves `.` and `..`, so a client could select another path, whose 2xx response would accept it.
        if dot_segments(&rendered) > dot_segments(&self.url.render_with(presented, |_| "x".to_owned())?) {
            return None;
        }

        let mut url = Url::parse(&rendered).ok()?;
        if url.origin().ascii_serialization() != self.origin {
            return None;
        }

        let fields = self.body.iter().filter_map(|(name, value)| Some((name.as_str(), value.render(presented)?)));
        let fields: Vec<(&str, String)> = fields.collect();
        let mut body = None;
        match (self.method, self.format) {
            (HttpMethod::Get, _) if fields.is_empty() => {}
            (HttpMethod::Get, _) => {
                url.query_pairs_mut().extend_pairs(&fields);
            }
            (HttpMethod::Post, BodyFormat::Form) => {
                let pairs: Vec<_> =
                    fields.iter().map(|(name, value)| percent_encoded(name) + "=" + &percent_encoded(value)).collect();
                body = Some(("application/x-www-form-urlencoded", pairs.join("&").into_bytes()));
            }
            (HttpMethod::Post, BodyFormat::Json) => {
                let object: Map<String, Value> =
                    fields.into_iter().map(|(name, value)| (name.to_owned(), Value::String(value))).collect();
                body = Some(("application/json", serde_json::to_vec(&object).ok()?));
            }
        }

        let method = match self.method {
            HttpMethod::Get => Method::GET,
            HttpMethod::Post => Method::POST,
        };
        let mut request = self.client.request(method, url).header(ACCEPT, "application/json");

        if let Some((kind, bytes)) = body {
            request = request.header(CONTENT_TYPE, kind).body(bytes);
        }

        let mut request = request.build().ok()?;
        for (name, value) in &self.headers {
            if let Some(value) = value.render(presented) {
                // Reject values with line breaks, which would allow header injection.
                let mut value = HeaderValue::try_from(value).ok()?;
                value.set_sensitive(true);
                request.headers_mut().insert(name.clone(), value);
            }
        }

        if self.user_properties {
            add_properties(&mut request, presented.user_properties)?;
        }

        Some(request)
    }
}

/// Adds one header per user property. Returns `None` if the properties exceed the limits or one is not a valid header.
fn add_properties(request: &mut reqwest::Request, properties: &[(String, String)]) -> Option<()> {
    let bytes: usize = properties.iter().map(|(name, value)| name.len() + value.len()).sum();
    if properties.len() > PROPERTIES_MAX || bytes > PROPERTIES_BYTES_MAX {
        return None;
    }

    for (name, value) in properties {
        let name = HeaderName::try_from(format!("{PROPERTY_HEADER}{name}")).ok()?;
        let mut value = HeaderValue::from_bytes(value.as_bytes()).ok()?;
        value.set_sensitive(true);
        request.headers_mut().append(name, value);
    }

    Some(())
}

#[async_trait]
impl Authenticator for HttpAuthenticator {
    fn name(&self) -> &'static str {
        "http"
    }

    async fn authenticate(
        &self,
        presented: &PresentedCredentials<'_>,
    ) -> Result<AuthenticationResult, AuthenticatorUnavailable> {
        match self.check(presented).await {
            Ok((AuthenticationResult::Accepted(account), _)) => {
                let user_properties = if self.user_properties { presented.user_properties } else { &[] };
                let needed = PresentedCredentials { user_properties, ..*presented };
                let login = Some(Arc::new(SavedLogin::new(self.name(), &needed, None)));
                let account = Account { origin: AccountOrigin::Service, login, ..Arc::unwrap_or_clone(account) };
                Ok(AuthenticationResult::Accepted(Arc::new(account)))
            }
            Ok((result, _)) => Ok(result),
            Err(_) if self.outage_policy == OutagePolicy::Ignore => Ok(AuthenticationResult::NotApplicable),
            Err(_) => Err(AuthenticatorUnavailable),
        }
    }

    fn can_reload(&self) -> bool {
        true
    }

    async fn reload(&self, login: &SavedLogin) -> Result<ReloadedLogin, AuthenticatorUnavailable> {
        match self.check(&login.credentials()).await {
            Ok((AuthenticationResult::Accepted(account), _)) => Ok(ReloadedLogin::Valid(account)),
            Ok((_, false)) | Err(_) => Err(AuthenticatorUnavailable),
            Ok(_) => Ok(ReloadedLogin::Revoked("the authentication service no longer accepts the login".to_owned())),
        }
    }

    fn health(&self) -> AuthenticatorHealth {
        self.queue.health()
    }
}

fn media_type(response: &Response) -> String {
    let header = response.headers().get(CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default();
    header.split(';').next().unwrap_or_default().trim().to_ascii_lowercase()
}

/// Returns false if the response must not revoke a login.
fn is_decision(response: &Response) -> bool {
    match response.status() {
        // The requests of the refresh itself may have caused these.
        StatusCode::REQUEST_TIMEOUT | StatusCode::TOO_MANY_REQUESTS => false,
        // A proxy without a route to the service returns 404 for every client.
        StatusCode::NOT_FOUND => media_type(response).rsplit(['/', '+']).next() == Some("json"),
        _ => true,
    }
}

async fn parse_response(
    response: Response,
    presented: &PresentedCredentials<'_>,
) -> Result<AuthenticationResult, ServiceError> {
    let status = response.status();
    let now = UNIX_EPOCH.elapsed().unwrap_or_default();
    if status == StatusCode::NO_CONTENT {
        return Ok(Grant::default().apply(presented, now));
    }

    if status.is_server_error() {
        return Err("the service returned a 5xx status".into());
    }

    if status != StatusCode::OK {
        return Ok(AuthenticationResult::NotApplicable);
    }

    if media_type(&response) != "application/json" {
        return Err("the response's content type is not application/json".into());
    }

    let body =
        outbound::read_body(response, RESPONSE_BYTES_MAX).await.ok_or("the response is too large or truncated")?;
    let answer: ResponseBody = serde_json::from_slice(&body)
        .map_err(|_| "the response is not a valid JSON object with a result of allow, deny or ignore")?;

    Ok(match answer.result {
        ServiceDecision::Allow => answer.grant.apply(presented, now),
        ServiceDecision::Deny => AuthenticationResult::Refused,
        ServiceDecision::Ignore => AuthenticationResult::NotApplicable,
    })
}

/// Returns the scheme, host and port of the URL, which must all precede the first placeholder.
fn origin(url: &Template) -> Result<String, SetupError> {
    let beginning = url.literal_prefix();
    let parsed = outbound::url(beginning)?;
    let has_path = beginning.split_once("://").is_some_and(|(_, rest)| rest.contains(['/', '?', '#']));
    if !url.is_literal() && !has_path {
        return Err(SetupError::new("placeholders in url must come after the host, as in http://host/${ClientId}"));
    }
    Ok(parsed.origin().ascii_serialization())
}

/// Counts the segments `.` and `..` in the path of a URL.
fn dot_segments(url: &str) -> usize {
    let path = url.split(['?', '#']).next().unwrap_or_default();
    path.split(['/', '\\']).filter(|segment| matches!(*segment, "." | "..")).count()
}

/// Percent-encodes everything except unreserved characters (RFC 3986, 2.3).
fn percent_encoded(value: &str) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    utf8_percent_encode(value, ESCAPED).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exactly_the_values_that_change_the_path_count_as_dot_segments() {
        for value in [".", "..", "...", "a.b", "%2e%2e", "../a", ".\t.", "..\\"] {
            let url = format!("http://127.0.0.1/users/{}/login?next=/../", percent_encoded(value));
            assert_eq!(dot_segments(&url) > 0, Url::parse(&url).unwrap().as_str() != url, "{value}");
        }
    }
}

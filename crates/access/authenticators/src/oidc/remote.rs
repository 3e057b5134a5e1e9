//! The connection to one provider, with a cache of its discovery document and keys. The cache is filled on demand,
//! because providers come and go at run time, and it stays in use while the provider is down.

use super::{
    errors::{denied, unavailable},
    token,
};
use crate::{
    OutboundTls, VerifyingKeys,
    fetched_keys::{FETCH_TIMEOUTS, SET_BYTES_MAX},
    outbound,
};
use arc_swap::ArcSwapOption;
use oauth2::{HttpRequest, HttpResponse};
use reqwest::{Client, RequestBuilder, Url};
use rollcall_outbound_proxy::Proxies;
use rollcall_resources::sso::{Claims, SignInError, SsoProvider, secure_url};
use serde::Deserialize;
use std::{
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};
use tokio::{sync::Mutex, time::Instant};

/// Limits the fetches of keys that a bearer token can trigger.
pub(super) const FETCH_INTERVAL_MIN: Duration = Duration::from_secs(5);
/// Limits how long a key is accepted after the provider has withdrawn it.
const CACHE_AGE_MAX: Duration = Duration::from_secs(300);

#[derive(Default, Deserialize)]
pub(super) struct Discovery {
    issuer: String,
    jwks_uri: String,
    pub(super) authorization_endpoint: Option<String>,
    pub(super) token_endpoint: Option<String>,
    pub(super) device_authorization_endpoint: Option<String>,
    pub(super) userinfo_endpoint: Option<String>,
    pub(super) token_endpoint_auth_methods_supported: Option<Vec<String>>,
    pub(super) authorization_response_iss_parameter_supported: Option<bool>,
}

pub(super) struct Metadata {
    pub(super) discovery: Discovery,
    keys: VerifyingKeys,
    fetched_at: Instant,
}

type FetchResult = Result<Arc<Metadata>, SignInError>;

pub(super) struct Remote {
    pub(super) name: String,
    pub(super) settings: Arc<SsoProvider>,
    pub(super) client: Client,
    proxies: Proxies,
    cached: ArcSwapOption<Metadata>,
    /// When the last fetch ended, and how. It is locked during a fetch.
    last_fetch: Mutex<Option<(Instant, FetchResult)>>,
}

pub(super) fn endpoint(name: &str, url: Option<&str>) -> Result<Url, SignInError> {
    let url = url.ok_or_else(|| unavailable(format!("the provider's discovery document has no {name}")))?;
    secure_url(url).map_err(|problem| unavailable(format!("the provider's {name} {problem}")))
}

impl Remote {
    pub(super) fn new(name: &str, settings: Arc<SsoProvider>, proxies: &Proxies) -> Result<Self, SignInError> {
        let tls = OutboundTls { authorities: settings.ca.clone().map(String::into_bytes) };
        let client = outbound::client(&tls, proxies, FETCH_TIMEOUTS)
            .map_err(|error| unavailable(error.to_string().replacen("ca_file", "ca", 1)))?;
        let cached = ArcSwapOption::empty();
        let last_fetch = Mutex::default();
        Ok(Remote { name: name.to_owned(), settings, client, proxies: proxies.clone(), cached, last_fetch })
    }

    /// Fetches the metadata, unless a fetch ended less than `age_max` before this call, or since then.
    pub(super) async fn refresh(&self, age_max: Duration) -> FetchResult {
        let called_at = Instant::now();
        let mut last = self.last_fetch.lock().await;
        if let Some((ended_at, result)) = &*last
            && called_at < *ended_at + age_max
        {
            return result.clone();
        }

        let result = self.fetch().await;
        match &result {
            Ok(metadata) => self.cached.store(Some(Arc::clone(metadata))),
            Err(error) if !matches!(*last, Some((_, Err(_)))) => {
                tracing::warn!(provider = self.name.as_str(), %error, "cannot load an identity provider");
            }
            Err(_) => {}
        }

        *last = Some((Instant::now(), result.clone()));
        result
    }

    pub(super) async fn metadata(&self) -> FetchResult {
        let Some(cached) = self.cached.load_full() else { return self.refresh(FETCH_INTERVAL_MIN).await };
        // Only one request waits for a provider that may be down.
        let is_usable = cached.fetched_at.elapsed() < CACHE_AGE_MAX || self.last_fetch.try_lock().is_err();
        Ok(if is_usable { cached } else { self.refresh(CACHE_AGE_MAX).await.unwrap_or(cached) })
    }

    /// Returns the claims of a valid token. If no key fits, keys that are older than `age_max` are fetched again.
    pub(super) async fn verify(
        &self,
        jwt: &str,
        audiences: &[String],
        age_max: Duration,
    ) -> Result<Claims, SignInError> {
        let header = token::header(jwt)?;
        let key_id = header.kid.as_deref();
        let algorithm = header.alg;

        let cached = self.metadata().await?;
        let mut claims = cached.keys.verify(jwt, key_id, algorithm);
        if claims.is_none() {
            let fetched = self.refresh(age_max).await?;
            if !Arc::ptr_eq(&cached, &fetched) {
                claims = fetched.keys.verify(jwt, key_id, algorithm);
            }
        }

        let claims = claims.ok_or_else(|| {
            denied("bad_signature", format!("no {algorithm:?} key of provider {} verifies the token", self.name))
        })?;
        token::check_parties(&claims, &self.settings.issuer, audiences)?;
        token::check_times(&claims, SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs())?;
        Ok(claims)
    }

    async fn fetch(&self) -> FetchResult {
        let SsoProvider { client_id, jwks_url, .. } = &*self.settings;
        let needs_discovery = client_id.is_some() || jwks_url.is_none();
        let discovery = if needs_discovery { self.discover().await? } else { Discovery::default() };
        let url = endpoint("jwks_uri", Some(jwks_url.as_ref().unwrap_or(&discovery.jwks_uri).as_str()))?;
        let keys = self.get(url.as_str()).await?;
        let keys = VerifyingKeys::from_jwks(&keys).map_err(|error| unavailable(format!("{url}: {error}")))?;
        Ok(Arc::new(Metadata { discovery, keys, fetched_at: Instant::now() }))
    }

    async fn discover(&self) -> Result<Discovery, SignInError> {
        let url = format!("{}/.well-known/openid-configuration", self.settings.issuer.trim_end_matches('/'));
        let discovery: Discovery = serde_json::from_slice(&self.get(&url).await?)
            .map_err(|_| unavailable(format!("{url} is not an OpenID discovery document; check issuer")))?;
        if discovery.issuer != self.settings.issuer {
            return Err(unavailable(format!("the provider uses another URL; set issuer to {:?}", discovery.issuer)));
        }
        Ok(discovery)
    }

    async fn get(&self, url: &str) -> Result<Vec<u8>, SignInError> {
        let response = self.send(self.client.get(url)).await?;
        match response.status().as_u16() {
            200 => Ok(response.into_body()),
            status => Err(unavailable(format!("{url} responded with status {status}"))),
        }
    }

    /// Converts a request of the OAuth library.
    pub(super) fn request(&self, request: HttpRequest) -> RequestBuilder {
        let (head, body) = request.into_parts();
        self.client.request(head.method, head.uri.to_string()).headers(head.headers).body(body)
    }

    /// Returns an error for the statuses that report a temporary failure.
    pub(super) async fn send(&self, request: RequestBuilder) -> Result<HttpResponse, SignInError> {
        let response = request.send().await.map_err(|error| self.connection_error(&error))?;
        let status = response.status();
        if status.is_server_error() || status.as_u16() == 429 {
            return Err(unavailable(format!("{} responded with status {}", response.url(), status.as_u16())));
        }

        let body = outbound::read_body(response, SET_BYTES_MAX).await.ok_or_else(|| {
            unavailable(format!("the provider's response is truncated or larger than {SET_BYTES_MAX} bytes"))
        })?;
        let mut response = HttpResponse::new(body);
        *response.status_mut() = status;
        Ok(response)
    }

    fn connection_error(&self, error: &reqwest::Error) -> SignInError {
        let cause = outbound::explain_failure(&self.proxies, error, &outbound::root_cause(error, "ca"));
        unavailable(format!("cannot reach {}: {cause}", error.url().map_or("the provider", Url::as_str)))
    }
}

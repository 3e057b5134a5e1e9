//! A JSON Web Key Set (JWKS) that is fetched periodically from a URL. If a fetch fails, the last valid set stays in
//! use. Until the first fetch succeeds, no token can be verified and clients must retry.

use crate::{
    OutboundTls, SetupError, VerifyingKeys,
    outbound::{self, RequestTimeouts},
};
use arc_swap::ArcSwapOption;
use metrics::{Counter, counter, describe_counter};
use reqwest::{Client, StatusCode, Url};
use rollcall_contracts::AuthenticatorHealth;
use rollcall_outbound_proxy::Proxies;
use std::{fmt, sync::Arc, time::Duration};
use tokio::{
    sync::{Notify, watch},
    time::{Instant, sleep, timeout},
};

/// The maximum size of a key set.
pub(crate) const SET_BYTES_MAX: usize = 256 * 1024;
pub(crate) const FETCH_TIMEOUTS: RequestTimeouts =
    RequestTimeouts { connect: Duration::from_secs(3), total: Duration::from_secs(5) };
/// How long a client waits for a refresh that its token triggered.
const REFRESH_WAIT_TIMEOUT: Duration = Duration::from_secs(6);
/// Fetches of key sets, by result (`ok`, `failed`).
const FETCHES_TOTAL: &str = "rollcall_jwks_fetches_total";

/// The settings for fetching a JSON Web Key Set.
#[derive(Clone)]
pub struct JwksSettings {
    pub url: String,
    pub refresh_interval: Duration,
    /// The minimum time between fetches. It is the retry delay after a failure, and it limits the refreshes that tokens
    /// with unknown keys trigger.
    pub min_interval: Duration,
    pub tls: OutboundTls,
    pub proxies: Proxies,
}

impl fmt::Debug for JwksSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The URL may hold a secret.
        f.debug_struct("JwksSettings").field("refresh_interval", &self.refresh_interval).finish_non_exhaustive()
    }
}

/// A key set that is refreshed in the background.
pub struct FetchedKeys {
    url: Url,
    refresh_interval: Duration,
    min_interval: Duration,
    client: Client,
    proxies: Proxies,
    current: ArcSwapOption<VerifyingKeys>,
    /// The time of the last successful fetch.
    fetched_at: ArcSwapOption<Instant>,
    /// The error and time of the last fetch, if it failed.
    last_error: ArcSwapOption<(String, Instant)>,
    refresh_requested: Notify,
    key_withdrawn: Notify,
    /// The number of completed fetches and the time of the last one.
    completed: watch::Sender<(u64, Option<Instant>)>,
    succeeded: Counter,
    failed: Counter,
}

impl fmt::Debug for FetchedKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FetchedKeys").field("url", &self.url.host_str()).finish_non_exhaustive()
    }
}

impl FetchedKeys {
    /// Creates an empty key set, which [`FetchedKeys::run_refresh_loop`] fills. The metrics recorder must already be installed.
    ///
    /// # Errors
    /// Fails if the URL or the CA certificates are invalid.
    pub fn new(fetch: &JwksSettings) -> Result<Self, SetupError> {
        describe_counter!(FETCHES_TOTAL, "fetches of key sets, by result");
        Ok(FetchedKeys {
            url: outbound::url(&fetch.url)?,
            refresh_interval: fetch.refresh_interval,
            min_interval: fetch.min_interval,
            client: outbound::client(&fetch.tls, &fetch.proxies, FETCH_TIMEOUTS)?,
            proxies: fetch.proxies.clone(),
            current: ArcSwapOption::empty(),
            fetched_at: ArcSwapOption::empty(),
            last_error: ArcSwapOption::empty(),
            refresh_requested: Notify::new(),
            key_withdrawn: Notify::new(),
            completed: watch::Sender::new((0, None)),
            succeeded: counter!(FETCHES_TOTAL, "result" => "ok"),
            failed: counter!(FETCHES_TOTAL, "result" => "failed"),
        })
    }

    /// Fetches the key set periodically and never returns. Only one task may call it.
    pub async fn run_refresh_loop(&self) {
        loop {
            let good = self.fetch().await;
            self.completed.send_modify(|(number, at)| (*number, *at) = (*number + 1, Some(Instant::now())));
            sleep(self.min_interval).await;

            if good {
                let rest = self.refresh_interval.saturating_sub(self.min_interval);
                tokio::select! {
                    () = sleep(rest) => {}
                    () = self.refresh_requested.notified() => {}
                }
            }
        }
    }

    /// Waits until a fetched set lacks a key of the one before. Only one task may call it.
    pub async fn until_key_withdrawn(&self) {
        self.key_withdrawn.notified().await;
    }

    /// Returns the last valid key set, if any.
    pub(crate) fn current(&self) -> Option<Arc<VerifyingKeys>> {
        self.current.load_full()
    }

    pub(crate) fn health(&self) -> AuthenticatorHealth {
        let fault = self.last_error.load();
        AuthenticatorHealth {
            waiting_for_keys: self.current.load().is_none(),
            keys_age: self.fetched_at.load().as_ref().map(|at| at.elapsed()),
            last_error: fault.as_ref().map(|fault| (fault.0.clone(), fault.1.elapsed())),
        }
    }

    /// Requests an early refresh and waits for it. Returns immediately if the last fetch ended less than the minimum
    /// interval ago.
    pub(crate) async fn refresh_now(&self) {
        let mut ended = self.completed.subscribe();
        let last = ended.borrow_and_update().1;
        self.refresh_requested.notify_one();
        if last.is_some_and(|at| at.elapsed() < self.min_interval) {
            return;
        }
        let _outcome = timeout(REFRESH_WAIT_TIMEOUT, ended.changed()).await;
    }

    /// Fetches the key set once and returns true on success.
    async fn fetch(&self) -> bool {
        match self.fetch_set().await {
            Ok(keys) => {
                self.succeeded.increment(1);

                let keys = Arc::new(keys);
                if self.current.swap(Some(Arc::clone(&keys))).is_some_and(|before| !keys.contains_all_of(&before)) {
                    self.key_withdrawn.notify_one();
                }

                self.fetched_at.store(Some(Arc::new(Instant::now())));
                self.last_error.store(None);
                true
            }
            Err(error) => {
                self.failed.increment(1);
                let has_keys = self.current.load().is_some();
                self.last_error.store(Some(Arc::new((error.to_string(), Instant::now()))));
                tracing::warn!(%error, has_keys, "cannot fetch the key set; the last valid one stays in use");
                false
            }
        }
    }

    async fn fetch_set(&self) -> Result<VerifyingKeys, SetupError> {
        let unreachable = |error: reqwest::Error| {
            let cause = outbound::explain_failure(&self.proxies, &error, &outbound::root_cause(&error, "ca_file"));
            SetupError::new(format!("{}: {cause}", error.without_url()))
        };
        let response = self.client.get(self.url.clone()).send().await.map_err(unreachable)?;
        outbound::check_responder(&self.proxies, &response).map_err(SetupError::new)?;

        if response.status() != StatusCode::OK {
            return Err(SetupError::new(format!("the server answered {}", response.status().as_u16())));
        }
        let body = outbound::read_body(response, SET_BYTES_MAX).await;
        let body = body
            .ok_or_else(|| SetupError::new(format!("the key set is truncated or larger than {SET_BYTES_MAX} bytes")))?;
        VerifyingKeys::from_jwks(&body)
    }
}

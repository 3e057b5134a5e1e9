//! Single sign-on with OpenID Connect, for staff and CI jobs. It is not part of the chain that authenticates devices.

mod errors;
mod flows;
mod rate;
mod remote;
mod rules;
mod token;

use async_trait::async_trait;
use errors::denied;
use flows::Flows;
use parking_lot::Mutex;
use rate::RequestRate;
use remote::{FETCH_INTERVAL_MIN, Remote};
use rollcall_cluster::ApiToken;
use rollcall_contracts::SourceAddress;
use rollcall_outbound_proxy::Proxies;
use rollcall_resources::{
    CompiledResource,
    sso::{
        Callback, CodeFlow, DeviceFlow, DevicePoll, Grant, SetupCheck, SignInAttempt, SignInError, SignInFlows,
        SingleSignOn, SsoProviderKind, has_value,
    },
};
use rules::ClaimSources;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::time::Instant;

/// Receives the source, the code and the description of each rejection.
pub type RecordRefusal = Box<dyn Fn(SourceAddress, &'static str, String) + Send + Sync>;

pub struct OpenIdConnect {
    providers: CompiledResource<SsoProviderKind>,
    remotes: Mutex<BTreeMap<String, Arc<Remote>>>,
    device_audiences: Vec<String>,
    proxies: Proxies,
    rate: Mutex<RequestRate>,
    record_refusal: RecordRefusal,
}

impl OpenIdConnect {
    /// `device_audiences` are those for which this node accepts JWTs over MQTT. They may have placeholders.
    #[must_use]
    pub fn new(
        providers: CompiledResource<SsoProviderKind>,
        device_audiences: Vec<String>,
        proxies: Proxies,
        record_refusal: RecordRefusal,
    ) -> Self {
        OpenIdConnect {
            providers,
            remotes: Mutex::default(),
            device_audiences,
            proxies,
            rate: Mutex::default(),
            record_refusal,
        }
    }

    fn remote(&self, name: &str) -> Result<Arc<Remote>, SignInError> {
        let mut remotes = self.remotes.lock();
        let providers = self.providers.load_full();
        remotes.retain(|name, remote| providers.by_name.get(name) == Some(&remote.settings));

        if let Some(remote) = remotes.get(name) {
            return Ok(Arc::clone(remote));
        }

        let settings = providers.by_name.get(name).ok_or(SignInError::UnknownProvider)?;
        let remote = Arc::new(Remote::new(name, Arc::clone(settings), &self.proxies)?);
        remotes.insert(name.to_owned(), Arc::clone(&remote));
        Ok(remote)
    }

    fn admit(&self, attempt: SignInAttempt<'_>) -> Result<Arc<Remote>, SignInError> {
        let remote = self.remote(attempt.provider)?;
        remote.settings.client_id.as_ref().ok_or(SignInError::UnknownProvider)?;
        if self.rate.lock().admit(attempt.source, Instant::now()) { Ok(remote) } else { Err(SignInError::Busy) }
    }

    /// Contacts the provider, so that an outage is an error message and not a redirect to a dead page.
    async fn first_step(&self, attempt: SignInAttempt<'_>) -> Result<Flows, SignInError> {
        let remote = self.admit(attempt)?;
        let metadata = self.recorded(attempt.source, remote.refresh(Duration::ZERO).await)?;
        Ok(Flows { remote, metadata })
    }

    async fn next_step(&self, attempt: SignInAttempt<'_>) -> Result<Flows, SignInError> {
        let remote = self.admit(attempt)?;
        let metadata = self.recorded(attempt.source, remote.metadata().await)?;
        Ok(Flows { remote, metadata })
    }

    fn recorded<T>(&self, source: SourceAddress, result: Result<T, SignInError>) -> Result<T, SignInError> {
        match &result {
            Err(SignInError::Denied { code, why }) => (self.record_refusal)(source, code, why.clone()),
            Err(SignInError::Unavailable(why)) => (self.record_refusal)(source, "provider_unavailable", why.clone()),
            _ => {}
        }
        result
    }

    /// A device's JWT has either no audience or one of these, so it never passes as a staff login.
    fn reject_device_audience(&self, audiences: &[String]) -> Result<(), SignInError> {
        let is_used = |template: &&String| audiences.iter().any(|audience| token::may_render_as(template, audience));
        let Some(audience) = self.device_audiences.iter().find(is_used) else {
            return Ok(());
        };
        Err(denied("device_token", format!("audience {audience:?} belongs to devices in auth.jwt or auth.jwks")))
    }

    async fn check_bearer(&self, remote: &Remote, jwt: &str) -> Result<Grant, SignInError> {
        let claims = remote.verify(jwt, &remote.settings.audiences, FETCH_INTERVAL_MIN).await?;
        self.reject_device_audience(&token::audiences(&claims))?;
        token::grant(&remote.name, &remote.settings, &claims, ClaimSources::Complete)
    }

    /// Tries the providers with the token's issuer and audience, in the order of their names.
    async fn find_grant(&self, jwt: &str) -> Result<Grant, SignInError> {
        let claims = token::unverified_claims(jwt)?;
        let providers = self.providers.load_full();
        let mut wrong_audience = None;

        let mut rejection = None;
        let mut accepted: Vec<String> = Vec::new();
        for (name, settings) in &providers.by_name {
            if !has_value(&claims, "iss", &settings.issuer) {
                continue;
            }

            if token::check_parties(&claims, &settings.issuer, &settings.audiences).is_err() {
                // The error names the audiences of all providers with this issuer.
                accepted.extend_from_slice(&settings.audiences);
                wrong_audience = token::check_parties(&claims, &settings.issuer, &accepted).err();
                continue;
            }

            let remote = self.remote(name)?;
            match self.check_bearer(&remote, jwt).await {
                // A rule of this provider might match, so a later provider must not decide.
                Err(error @ SignInError::Denied { code: token::CLAIM_WITHHELD, .. }) => return Err(error),
                Err(error @ SignInError::Denied { .. }) => rejection = Some(error),
                result => return result,
            }
        }

        Err(rejection.or(wrong_audience).unwrap_or_else(|| {
            denied("wrong_issuer", format!("no provider has the token's issuer: {}", token::shown(&claims, "iss")))
        }))
    }
}

#[async_trait]
impl SingleSignOn for OpenIdConnect {
    async fn verify_bearer(&self, jwt: &str, source: SourceAddress) -> Result<Grant, SignInError> {
        self.recorded(source, self.find_grant(jwt).await)
    }

    fn is_withdrawn(&self, token: &ApiToken) -> bool {
        self.providers.load().is_withdrawn(token)
    }
}

#[async_trait(?Send)]
impl SignInFlows for OpenIdConnect {
    fn interactive_providers(&self) -> Vec<String> {
        let providers = self.providers.load_full();
        let with_client = providers.by_name.iter().filter(|(_, settings)| settings.client_id.is_some());
        with_client.map(|(name, _)| name.clone()).collect()
    }

    async fn start_code_flow(&self, attempt: SignInAttempt<'_>, redirect_uri: &str) -> Result<CodeFlow, SignInError> {
        self.recorded(attempt.source, self.first_step(attempt).await?.start_code_flow(redirect_uri))
    }

    async fn redeem_code(&self, attempt: SignInAttempt<'_>, callback: Callback) -> Result<Grant, SignInError> {
        self.recorded(attempt.source, self.next_step(attempt).await?.redeem_code(callback).await)
    }

    async fn start_device_flow(&self, attempt: SignInAttempt<'_>) -> Result<DeviceFlow, SignInError> {
        self.recorded(attempt.source, self.first_step(attempt).await?.start_device_flow().await)
    }

    async fn poll_device_flow(
        &self,
        attempt: SignInAttempt<'_>,
        device_code: &str,
        verifier: Option<&str>,
    ) -> Result<DevicePoll, SignInError> {
        self.recorded(attempt.source, self.next_step(attempt).await?.poll(device_code, verifier).await)
    }

    async fn test(
        &self,
        provider: &str,
        redirect_uri: &str,
        jwt: Option<&str>,
    ) -> Result<Vec<SetupCheck>, SignInError> {
        let remote = self.remote(provider)?;
        let settings = &remote.settings;
        let flows = match remote.refresh(Duration::ZERO).await {
            Ok(metadata) => Flows { remote: Arc::clone(&remote), metadata },
            Err(error) => return Ok(vec![("issuer", Err(error))]),
        };

        let mut checks: Vec<SetupCheck> = vec![("issuer", Ok(format!("loaded the keys of {}", settings.issuer)))];
        if settings.rules.is_empty() {
            checks.push(("rules", Err(denied("no_matching_rule", "there is no rule, so every sign-in is rejected"))));
        }

        if settings.client_id.is_some() {
            let accepted = format!("accepted; its redirect URIs must include the console's address, {redirect_uri}");
            checks.push(("client", flows.test_client(redirect_uri).await.map(|()| accepted)));
            let started = flows.start_device_flow().await;
            let limit = "it starts; run `rollcall login` to test the confirmation in the browser too";
            checks.push(("device flow", started.map(|_| limit.to_owned())));
        }

        if !settings.audiences.is_empty() {
            let distinct = self.reject_device_audience(&settings.audiences);
            checks.push(("audiences", distinct.map(|()| "devices use none of them".to_owned())));
        }

        if let Some(jwt) = jwt {
            let describe =
                |grant: Grant| format!("{} gets role {}{}", grant.person.name, grant.role.name(), grant.restriction);
            checks.push(("JWT", self.check_bearer(&remote, jwt.trim()).await.map(describe)));
        }

        Ok(checks)
    }
}

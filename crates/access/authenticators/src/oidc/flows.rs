//! The authorization code flow with PKCE (RFC 7636) and the device flow (RFC 8628).

use super::{
    errors::{denied, unavailable},
    remote::{Metadata, Remote, endpoint},
    rules::ClaimSources,
    token,
};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use oauth2::{
    AuthType, AuthUrl, AuthorizationCode, ClientId, ClientSecret, CsrfToken, DeviceAuthorizationUrl, ErrorResponse,
    ExtraTokenFields, HttpRequest, PkceCodeChallenge, PkceCodeVerifier, RedirectUrl, RequestTokenError, Scope,
    StandardDeviceAuthorizationResponse, StandardRevocableToken, StandardTokenResponse, TokenResponse as _, TokenUrl,
    basic::{BasicErrorResponse, BasicRevocationErrorResponse, BasicTokenIntrospectionResponse, BasicTokenType},
};
use rollcall_resources::sso::{Callback, Claims, CodeFlow, DeviceFlow, DevicePoll, Grant, SignInError, has_value};
use serde::{Deserialize, Serialize};
use serde_json::json;
use sha2::{Digest as _, Sha256};
use std::{future::pending, sync::Arc, time::Duration};
use tokio::sync::mpsc;

#[derive(Clone, Debug, Serialize, Deserialize)]
struct IdTokenField {
    id_token: Option<String>,
}

impl ExtraTokenFields for IdTokenField {}

type Tokens = StandardTokenResponse<IdTokenField, BasicTokenType>;
type OAuthError = RequestTokenError<SignInError, BasicErrorResponse>;
type OAuthClient = oauth2::Client<
    BasicErrorResponse,
    Tokens,
    BasicTokenIntrospectionResponse,
    StandardRevocableToken,
    BasicRevocationErrorResponse,
>;

pub(super) struct Flows {
    pub(super) remote: Arc<Remote>,
    pub(super) metadata: Arc<Metadata>,
}

impl Flows {
    fn client(&self) -> Result<OAuthClient, SignInError> {
        let settings = &self.remote.settings;
        let client = OAuthClient::new(ClientId::new(settings.client_id.clone().ok_or(SignInError::UnknownProvider)?));
        let Some(secret) = &settings.client_secret else { return Ok(client) };

        let methods = self.metadata.discovery.token_endpoint_auth_methods_supported.as_deref().unwrap_or_default();
        let auth_type = if methods.is_empty() || self.supports_auth_method("client_secret_basic") {
            AuthType::BasicAuth
        } else if self.supports_auth_method("client_secret_post") {
            AuthType::RequestBody
        } else {
            let why = format!("the provider accepts no client_secret, only {methods:?}; register a public client");
            return Err(denied("provider_denied", why));
        };

        Ok(client.set_client_secret(ClientSecret::new(secret.clone())).set_auth_type(auth_type))
    }

    fn supports_auth_method(&self, name: &str) -> bool {
        self.metadata.discovery.token_endpoint_auth_methods_supported.iter().flatten().any(|method| method == name)
    }

    fn token_url(&self) -> Result<TokenUrl, SignInError> {
        endpoint("token_endpoint", self.metadata.discovery.token_endpoint.as_deref()).map(TokenUrl::from_url)
    }

    fn scopes(&self) -> Vec<Scope> {
        let names = self.remote.settings.request_scopes.clone();
        let names = names.unwrap_or_else(|| vec!["profile".to_owned(), "email".to_owned()]);
        let others = names.into_iter().filter(|name| name != "openid");
        std::iter::once("openid".to_owned()).chain(others).map(Scope::new).collect()
    }

    pub(super) fn start_code_flow(&self, redirect_uri: &str) -> Result<CodeFlow, SignInError> {
        let url = endpoint("authorization_endpoint", self.metadata.discovery.authorization_endpoint.as_deref())?;
        let client = self.client()?.set_auth_uri(AuthUrl::from_url(url)).set_redirect_uri(redirect(redirect_uri)?);
        let (challenge, verifier) = PkceCodeChallenge::new_random_sha256();
        let (url, state) = client
            .authorize_url(CsrfToken::new_random)
            .add_scopes(self.scopes())
            .set_pkce_challenge(challenge)
            .add_extra_param("nonce", nonce(verifier.secret()))
            .url();

        Ok(CodeFlow { url: url.into(), state: state.into_secret(), verifier: verifier.into_secret() })
    }

    pub(super) async fn redeem_code(&self, callback: Callback) -> Result<Grant, SignInError> {
        let Callback { redirect_uri, code, verifier, issuer } = callback;

        // RFC 9207, 2.4.
        if issuer.is_none() && self.metadata.discovery.authorization_response_iss_parameter_supported == Some(true) {
            return Err(denied("wrong_issuer", "the callback lacks the iss parameter that the provider advertises"));
        }

        if let Some(other) = issuer.filter(|issuer| *issuer != self.remote.settings.issuer) {
            return Err(denied("wrong_issuer", format!("the callback is from another issuer, {other:?}")));
        }

        let client = self.client()?.set_token_uri(self.token_url()?).set_redirect_uri(redirect(&redirect_uri)?);
        let http = |request: HttpRequest| self.remote.send(self.remote.request(request));
        let nonce = nonce(&verifier);
        let request =
            client.exchange_code(AuthorizationCode::new(code)).set_pkce_verifier(PkceCodeVerifier::new(verifier));
        let tokens = request.request_async(&http).await.map_err(provider_error)?;
        self.grant(&tokens, Some(&nonce)).await
    }

    /// Redeems a made-up code. A provider that complains about the code has accepted the client.
    pub(super) async fn test_client(&self, redirect_uri: &str) -> Result<(), SignInError> {
        let CodeFlow { state, verifier, .. } = self.start_code_flow(redirect_uri)?;
        let issuer = Some(self.remote.settings.issuer.clone());
        let callback = Callback { redirect_uri: redirect_uri.to_owned(), code: state, verifier, issuer };
        match self.redeem_code(callback).await {
            Err(error) if !error.to_string().contains("invalid_grant") => Err(error),
            _ => Ok(()),
        }
    }

    /// Sends the client's secret in the form if the provider supports that. Dex ignores the header here, responds with
    /// success, and rejects the client only later, in the browser. A provider that ties the client to the header rejects
    /// the form at once, so the header is the second attempt.
    pub(super) async fn start_device_flow(&self) -> Result<DeviceFlow, SignInError> {
        let client = self.client()?;

        if self.sends_secret_in_header(&client) && self.supports_auth_method("client_secret_post") {
            match self.negotiate_device_code(&client.clone().set_auth_type(AuthType::RequestBody)).await {
                Ok(flow) => return Ok(flow),
                Err(RequestTokenError::Request(unreachable)) => return Err(unreachable),
                Err(_) => {}
            }
        }

        self.negotiate_device_code(&client).await.map_err(provider_error)
    }

    fn sends_secret_in_header(&self, client: &OAuthClient) -> bool {
        self.remote.settings.client_secret.is_some() && matches!(client.auth_type(), AuthType::BasicAuth)
    }

    /// Some providers require parameters that the standard does not, and that others reject. Keycloak, for example, can
    /// require PKCE. A second request adds those that the first error names.
    async fn negotiate_device_code(&self, client: &OAuthClient) -> Result<DeviceFlow, OAuthError> {
        let first = self.request_device_code(client, false, false).await;

        let (with_pkce, may_lack_client_id) = match &first {
            Ok(_) | Err(RequestTokenError::Request(_)) => return first,
            Err(RequestTokenError::ServerResponse(response)) => {
                let text = response.to_string();
                (text.contains("code_challenge"), text.contains("client_id") || is_about_client(&text))
            }
            Err(RequestTokenError::Parse(..) | RequestTokenError::Other(_)) => (false, true),
        };
        let with_client_id = may_lack_client_id && self.sends_secret_in_header(client);

        if with_pkce || with_client_id {
            self.request_device_code(client, with_pkce, with_client_id).await
        } else {
            first
        }
    }

    async fn request_device_code(
        &self,
        client: &OAuthClient,
        with_pkce: bool,
        with_client_id: bool,
    ) -> Result<DeviceFlow, OAuthError> {
        let url = self.metadata.discovery.device_authorization_endpoint.as_deref();
        let url = endpoint("device_authorization_endpoint", url).map_err(RequestTokenError::Request)?;
        let client = client.clone().set_device_authorization_url(DeviceAuthorizationUrl::from_url(url));
        let http = |request: HttpRequest| self.remote.send(self.remote.request(request));
        let (challenge, verifier) = PkceCodeChallenge::new_random_sha256();
        let mut request = client.exchange_device_code().add_scopes(self.scopes());

        if with_client_id {
            request = request.add_extra_param("client_id", client.client_id().as_str());
        }

        if with_pkce {
            request = request
                .add_extra_param("code_challenge", challenge.as_str())
                .add_extra_param("code_challenge_method", "S256");
        }

        let codes: StandardDeviceAuthorizationResponse = request.request_async(&http).await?;
        let complete_url = codes.verification_uri_complete().map(|url| url.secret().clone());
        Ok(DeviceFlow {
            url: complete_url.unwrap_or_else(|| codes.verification_uri().url().to_string()),
            user_code: codes.user_code().secret().clone(),
            device_code: codes.device_code().secret().clone(),
            verifier: with_pkce.then_some(verifier.into_secret()),
            interval_s: codes.interval().as_secs(),
            expires_in_s: codes.expires_in().as_secs(),
        })
    }

    /// Polls once. The library only has a loop, so this leaves it at its first pause.
    pub(super) async fn poll(&self, device_code: &str, verifier: Option<&str>) -> Result<DevicePoll, SignInError> {
        // Only the device code is sent.
        let issuer = &self.remote.settings.issuer;
        let codes = json!({"device_code": device_code, "user_code": "", "verification_uri": issuer, "expires_in": 60});
        let codes: StandardDeviceAuthorizationResponse =
            serde_json::from_value(codes).map_err(|error| unavailable(error.to_string()))?;
        let client = self.client()?.set_token_uri(self.token_url()?);

        let http = |request: HttpRequest| self.remote.send(self.remote.request(request));
        let (sender, mut pauses) = mpsc::channel(1);
        let pause = |duration: Duration| {
            let _sent = sender.try_send(duration);
            pending::<()>()
        };

        let mut request = client.exchange_device_access_token(&codes);
        if let Some(verifier) = verifier {
            request = request.add_extra_param("code_verifier", verifier);
        }

        let tokens = tokio::select! {
            result = request.request_async(&http, pause, None) => result.map_err(provider_error)?,
            next = pauses.recv() => return Ok(DevicePoll::Pending { slow_down: next > Some(codes.interval()) }),
        };

        self.grant(&tokens, None).await.map(DevicePoll::Granted)
    }

    async fn grant(&self, tokens: &Tokens, nonce: Option<&str>) -> Result<Grant, SignInError> {
        let settings = &self.remote.settings;
        let jwt = tokens.extra_fields().id_token.as_deref();
        let jwt =
            jwt.ok_or_else(|| denied("bad_token", "the provider returned no ID token; allow the scope openid"))?;

        // The provider itself sent this token, so an unknown key always justifies a fetch.
        let mut verified = self.remote.verify(jwt, settings.client_id.as_slice(), Duration::ZERO).await?;
        if verified.get("azp").is_some_and(|party| party.as_str() != settings.client_id.as_deref()) {
            return Err(denied("wrong_audience", "the ID token was issued to another client"));
        }

        if nonce.is_some_and(|nonce| !has_value(&verified, "nonce", nonce)) {
            return Err(denied("wrong_nonce", "the ID token belongs to another sign-in; sign in again"));
        }

        let mut claims = self.user_info(tokens).await?;
        let mut sources = ClaimSources::Complete;

        if self.metadata.discovery.userinfo_endpoint.is_some() && claims.get("sub") != verified.get("sub") {
            sources = ClaimSources::UserInfoRefused;
            claims.clear();
        }

        if verified.get("email").is_some_and(|email| claims.get("email") != Some(email)) {
            claims.remove("email_verified");
        }

        // Each source vouches only for its own address.
        if !verified.contains_key("email") {
            verified.remove("email_verified");
        }

        claims.extend(verified);
        token::grant(&self.remote.name, settings, &claims, sources)
    }

    /// Some providers, such as Okta, leave groups out of the ID token. Others deny this request.
    async fn user_info(&self, tokens: &Tokens) -> Result<Claims, SignInError> {
        let Some(url) = self.metadata.discovery.userinfo_endpoint.as_deref() else { return Ok(Claims::new()) };
        let request = self.remote.client.get(endpoint("userinfo_endpoint", Some(url))?);
        let response = self.remote.send(request.bearer_auth(tokens.access_token().secret())).await?;
        Ok(serde_json::from_slice(response.body()).unwrap_or_default())
    }
}

/// Binds the ID token to the holder of the verifier, even at a provider that ignores PKCE.
fn nonce(verifier: &str) -> String {
    URL_SAFE_NO_PAD.encode(Sha256::digest(format!("nonce {verifier}")))
}

/// The provider compares it with the registered addresses, so a node need not know its public one.
fn redirect(uri: &str) -> Result<RedirectUrl, SignInError> {
    RedirectUrl::new(uri.to_owned()).map_err(|error| denied("bad_redirect", format!("redirect_uri: {error}")))
}

fn is_about_client(error: &str) -> bool {
    error.starts_with("invalid_client") || error.starts_with("unauthorized_client")
}

fn provider_error<T: ErrorResponse + 'static>(error: RequestTokenError<SignInError, T>) -> SignInError {
    match error {
        RequestTokenError::Request(error) => error,
        RequestTokenError::ServerResponse(response) => {
            let text = response.to_string();
            let advice =
                if is_about_client(&text) { "; check client_id, client_secret and the allowed flows" } else { "" };
            denied("provider_denied", format!("the provider responded with {text}{advice}"))
        }
        RequestTokenError::Parse(..) | RequestTokenError::Other(_) => {
            unavailable("the provider's response is not valid OAuth; check client_id and client_secret")
        }
    }
}

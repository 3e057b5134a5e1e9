//! Lists this node's client authenticators. They are set in the configuration and are read-only in the API.

use crate::call::Call;
use actix_http::{Response, StatusCode};
use bytes::Bytes;
use rollcall_contracts::{AuthenticatorHealth, ConfiguredAuthenticator};
use rollcall_http_gateway::response::json;
use serde::Serialize;
use utoipa::ToSchema;

#[derive(Serialize, ToSchema)]
struct Authenticators {
    authenticators: Vec<AuthenticatorResponse>,
}

#[derive(Serialize, ToSchema)]
#[schema(as = Authenticator)]
struct AuthenticatorResponse {
    /// The name used in the configuration key `auth.authenticators`.
    name: &'static str,
    /// The authentication method: `password`, `token`, `certificate` or `service`.
    kind: &'static str,
    state: State,
    /// Age in seconds of the keys that the authenticator fetched; null if it has fetched none.
    keys_age_s: Option<u64>,
    /// The error of the authenticator's last attempt; null if that attempt succeeded.
    last_error: Option<LastError>,
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(as = AuthenticatorState)]
enum State {
    /// The authenticator can verify credentials.
    Ready,
    /// The authenticator's last attempt failed. The keys that it already has remain in use.
    Failing,
    /// The authenticator has no keys yet. Clients must retry later.
    Waiting,
}

#[derive(Serialize, ToSchema)]
#[schema(as = AuthenticatorError)]
struct LastError {
    detail: String,
    age_s: u64,
}

impl AuthenticatorResponse {
    fn new(configured: &ConfiguredAuthenticator) -> Self {
        let health = configured.authenticator.as_ref().map(|asked| asked.health()).unwrap_or_default();
        let AuthenticatorHealth { waiting_for_keys, keys_age, last_error: fault } = health;
        AuthenticatorResponse {
            name: configured.name,
            kind: configured.kind,
            state: match (waiting_for_keys, &fault) {
                (true, _) => State::Waiting,
                (false, Some(_)) => State::Failing,
                (false, None) => State::Ready,
            },
            keys_age_s: keys_age.map(|age| age.as_secs()),
            last_error: fault.map(|(detail, age)| LastError { detail, age_s: age.as_secs() }),
        }
    }
}

/// Lists the client authenticators of the responding node, in the order in which they are tried.
#[utoipa::path(
    get,
    path = "/api/v1/authenticators",
    responses((status = 200, description = "success", body = Authenticators)),
)]
pub(crate) fn list(call: &Call<'_>) -> Response<Bytes> {
    let authenticators = call.deps.authenticators.iter().map(AuthenticatorResponse::new).collect();
    json(StatusCode::OK, &Authenticators { authenticators })
}

//! Lists this node's client authenticators. They are set in the configuration and are read-only in the API.

use crate::call::Call;
use actix_http::{Response, StatusCode};
use bytes::Bytes;
use rollcall_api_model as api;
use rollcall_contracts::{AuthenticatorHealth, ConfiguredAuthenticator};
use rollcall_http_gateway::response::json;

fn view(configured: &ConfiguredAuthenticator) -> api::Authenticator {
    let health = configured.authenticator.as_ref().map(|asked| asked.health()).unwrap_or_default();
    authenticator_response(configured.name, configured.kind, health)
}

pub(crate) fn authenticator_response(name: &str, kind: &str, health: AuthenticatorHealth) -> api::Authenticator {
    let AuthenticatorHealth { waiting_for_keys, keys_age, last_error: fault } = health;
    api::Authenticator {
        name: name.to_owned(),
        kind: kind.to_owned(),
        state: api::OpenEnum::Known(match (waiting_for_keys, &fault) {
            (true, _) => api::AuthenticatorState::Waiting,
            (false, Some(_)) => api::AuthenticatorState::Failing,
            (false, None) => api::AuthenticatorState::Ready,
        }),
        keys_age_s: keys_age.map(|age| age.as_secs()),
        last_error: fault.map(|(detail, age)| api::AuthenticatorError { detail, age_s: age.as_secs() }),
    }
}

/// Lists the client authenticators of the responding node, in the order in which they are tried.
#[utoipa::path(
    get,
    path = "/api/v1/authenticators",
    responses((status = 200, description = "success", body = api::Authenticators)),
)]
pub(crate) fn list(call: &Call<'_>) -> Response<Bytes> {
    let authenticators = call.deps.authenticators.iter().map(view).collect();
    json(StatusCode::OK, &api::Authenticators { authenticators })
}

//! What checks the credentials of clients on this node, in the order in which it is asked. It is configured, and only read
//! here.

use crate::management::Call;
use crate::response::json;
use actix_http::{Response, StatusCode};
use bytes::Bytes;
use rollcall_contracts::{AuthenticatorHealth, ConfiguredAuthenticator};
use serde::Serialize;
use utoipa::ToSchema;

#[derive(Serialize, ToSchema)]
struct Authenticators {
    authenticators: Vec<Shown>,
}

#[derive(Serialize, ToSchema)]
#[schema(as = Authenticator)]
struct Shown {
    /// As in `auth.authenticators` of the configuration.
    name: &'static str,
    /// What it goes by.
    kind: &'static str,
    state: State,
    /// Of keys that are fetched.
    keys_age_s: Option<u64>,
    /// What its last try met with; null when that went well.
    last_error: Option<LastError>,
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(as = AuthenticatorState)]
enum State {
    /// It can say whose credentials are right.
    Ready,
    /// Its last try failed; keys that it has stay in force.
    Failing,
    /// It has no keys yet: clients are told to come back.
    Waiting,
}

#[derive(Serialize, ToSchema)]
#[schema(as = AuthenticatorError)]
struct LastError {
    detail: String,
    age_s: u64,
}

impl Shown {
    fn of(configured: &ConfiguredAuthenticator) -> Self {
        let health = configured.asked.as_ref().map(|asked| asked.health()).unwrap_or_default();
        let AuthenticatorHealth { waits, keys_age, fault } = health;
        Shown {
            name: configured.name,
            kind: configured.kind,
            state: match (waits, &fault) {
                (true, _) => State::Waiting,
                (false, Some(_)) => State::Failing,
                (false, None) => State::Ready,
            },
            keys_age_s: keys_age.map(|age| age.as_secs()),
            last_error: fault.map(|(detail, age)| LastError { detail, age_s: age.as_secs() }),
        }
    }
}

/// What checks the credentials of clients on the node that is asked, in order.
#[utoipa::path(
    get,
    path = "/api/v1/authenticators",
    responses((status = 200, description = "done", body = Authenticators)),
)]
pub(in crate::management) fn list(call: &Call<'_>) -> Response<Bytes> {
    let authenticators = call.parts.authenticators.iter().map(Shown::of).collect();
    json(StatusCode::OK, &Authenticators { authenticators })
}

//! Authenticates a bearer token: an API token, the session of a single sign-on, or an identity provider's JWT.

use crate::{config::Dependencies, in_runtime::InRuntime};
use actix_http::{Request, header::AUTHORIZATION};
use rollcall_cluster as stored;
use rollcall_contracts::{Account, AccountOrigin, AuthError, Role, SourceAddress};
use rollcall_resources::sso::{Grant, SignInError};
use sha2::{Digest as _, Sha256};
use std::{pin::pin, sync::Arc, time::Duration};
use tokio::time::timeout;

/// How long a request with an unknown token waits for this node's replica.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);

type AuthResult = Result<Arc<Account>, AuthError>;

fn token(authorization: &[u8]) -> &[u8] {
    authorization.get("Bearer ".len()..).unwrap_or_default().trim_ascii()
}

/// Returns true if the request has this bearer token from the node's configuration.
#[must_use]
pub fn has_token(request: &Request, expected: &str) -> bool {
    let header = request.head().headers().get(AUTHORIZATION).and_then(|value| value.to_str().ok());

    // The time to compare hashes reveals nothing about the token.
    header.and_then(|value| value.split_once(' ')).is_some_and(|(scheme, given)| {
        scheme.eq_ignore_ascii_case("bearer") && Sha256::digest(given.trim()) == Sha256::digest(expected)
    })
}

/// Returns the token of an `Authorization` header, if it starts like a JWT.
#[must_use]
pub fn jwt(authorization: &[u8]) -> Option<&str> {
    let token = token(authorization);
    if token.starts_with(b"eyJ") { std::str::from_utf8(token).ok() } else { None }
}

/// The rare cases are boxed, so that they do not enlarge the future of every request.
pub(super) async fn authenticate(parts: &Dependencies, authorization: &[u8], source: SourceAddress) -> AuthResult {
    if let Some(jwt) = jwt(authorization) {
        return Box::pin(provider_token(parts, jwt, source)).await;
    }

    let account = match parts.admission.authenticate_bearer(authorization, source) {
        Err(AuthError::Rejected) => Box::pin(new_session(parts, authorization, source)).await?,
        result => result?,
    };
    let session = account.api_token.as_ref().filter(|token| token.sign_in.is_some());
    if session.is_some_and(|token| parts.sso.is_withdrawn(token)) { Err(AuthError::Expired) } else { Ok(account) }
}

/// Behind a load balancer, a session's first request can reach a follower before the session does. The limit on failed
/// logins bounds these waits.
async fn new_session(parts: &Dependencies, authorization: &[u8], source: SourceAddress) -> AuthResult {
    let text = std::str::from_utf8(token(authorization)).unwrap_or_default();
    let (id, _) = text.strip_prefix("rct_").and_then(|rest| rest.split_once('_')).ok_or(AuthError::Rejected)?;
    if parts.sso.interactive_providers().is_empty() {
        return Err(AuthError::Rejected);
    }

    let future = pin!(timeout(CATCH_UP_TIMEOUT, parts.access.catch_up()));
    let caught_up = InRuntime { runtime: &parts.runtime, future }.await;
    let mut is_known = false;
    parts.access.inspect_state(&mut |state| is_known = state.access().tokens().contains_key(id));

    match caught_up {
        _ if is_known => parts.admission.authenticate_bearer(authorization, source),
        Ok(Ok(())) => Err(AuthError::Rejected),
        _ => Err(AuthError::Unavailable),
    }
}

async fn provider_token(parts: &Dependencies, jwt: &str, source: SourceAddress) -> AuthResult {
    let future = pin!(parts.sso.verify_bearer(jwt, source));
    let result = InRuntime { runtime: &parts.runtime, future }.await;
    match result {
        Ok(grant) => Ok(Arc::new(account(&grant))),
        Err(SignInError::Unavailable(_)) => Err(AuthError::Unavailable),
        Err(_) => {
            parts.admission.record_failure(source);
            Err(AuthError::Rejected)
        }
    }
}

#[must_use]
pub fn account(grant: &Grant) -> Account {
    let role = match grant.role {
        stored::Role::Client => Role::Client,
        stored::Role::Viewer => Role::Viewer,
        stored::Role::Operator => Role::Operator,
        stored::Role::Admin => Role::Admin,
    };
    let account = Account::new(grant.person.account_name(), role);
    Account { origin: AccountOrigin::ApiToken, restriction: grant.restriction.clone(), ..account }
}

//! The permissions and restrictions with which an HTTP service allows a login.

use crate::acl::{AclSource, parse_acl, unquote};
use rollcall_contracts::{Account, AuthenticationResult, PresentedCredentials, Role};
use serde::Deserialize;
use serde_json::Value;
use std::{sync::Arc, time::Duration};

/// A later `expire_at` (after the year 5000) is taken for milliseconds.
const EXPIRE_AT_MAX_S: f64 = 1e11;

/// The restrictions are parsed late, so that an invalid one rejects the client. An invalid response would count as an
/// outage, and the next authenticator might accept the client without them.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Grant {
    is_superuser: bool,
    acl: Option<Value>,
    expire_at: Option<Value>,
}

impl Grant {
    /// Accepts the client under the user name from CONNECT, which the service is trusted to have checked. `now` is
    /// the time since the Unix epoch.
    pub(crate) fn apply(self, presented: &PresentedCredentials<'_>, now: Duration) -> AuthenticationResult {
        let acl = self.acl.filter(is_set);
        let expire_at = self.expire_at.map(unquote).filter(is_set);
        match (acl.map(|acl| parse_acl(acl, AclSource::Service)).transpose(), expire_at.map(parse_expiry).transpose()) {
            (Err(problem), _) => {
                presented.refuse(format!("the authentication service returned an invalid acl: {problem}"))
            }
            (_, Err(problem)) => presented.refuse(problem),
            (_, Ok(Some(at))) if at <= now.as_secs() => {
                presented
                    .explain(format!("the authentication service's expire_at passed {} s ago", now.as_secs() - at));
                AuthenticationResult::Expired
            }
            (Ok(own_rules), Ok(expires_at)) => AuthenticationResult::Accepted(Arc::new(Account {
                superuser: self.is_superuser,
                own_rules,
                expires_at_ms: expires_at.map(|at| at * 1000),
                ..Account::new(presented.username.unwrap_or_default(), Role::Client)
            })),
        }
    }
}

fn parse_expiry(value: Value) -> Result<u64, &'static str> {
    let seconds = value.as_f64().map(|at| if at < EXPIRE_AT_MAX_S { at } else { at / 1000.0 });
    let seconds = seconds.filter(|at| (0.0..EXPIRE_AT_MAX_S).contains(at));
    seconds.map(|at| at as u64).ok_or("the authentication service's expire_at is not a Unix time in seconds")
}

/// Services that serialize all fields send 0, `""` or `[]` for no restriction.
fn is_set(value: &Value) -> bool {
    value.as_u64() != Some(0) && value.as_str() != Some("") && !value.as_array().is_some_and(Vec::is_empty)
}

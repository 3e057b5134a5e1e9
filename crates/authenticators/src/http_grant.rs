//! The permissions and restrictions with which an HTTP service allows a login.

use crate::claims::ACL_ENTRIES_MAX;
use rollcall_cluster::{AclClaim, CredentialRules};
use rollcall_contracts::{Account, AuthenticationResult, PresentedCredentials, Role};
use serde::Deserialize;
use serde_json::{Map, Value};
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
        match (acl.map(parse_acl).transpose(), expire_at.map(parse_expiry).transpose()) {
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

/// Reads a number or boolean that was sent as a string.
fn unquote(value: Value) -> Value {
    value.as_str().and_then(|text| serde_json::from_str::<Value>(text).ok()).unwrap_or(value)
}

/// EMQX's older form of an ACL.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct AllowedTopics {
    #[serde(rename = "pub")]
    publish: Option<Vec<String>>,
    sub: Option<Vec<String>>,
    all: Option<Vec<String>>,
}

fn parse_acl(mut acl: Value) -> Result<Arc<CredentialRules>, String> {
    let rules = if acl.is_object() {
        let topics: AllowedTopics =
            serde_json::from_value(acl).map_err(|_| "expected only the topic lists pub, sub and all")?;
        let [publish, subscribe, both] = [topics.publish, topics.sub, topics.all].map(Option::unwrap_or_default);
        CredentialRules::allow_only(&publish, &subscribe, &both)
    } else {
        let entries = acl.as_array_mut().filter(|entries| entries.len() <= ACL_ENTRIES_MAX);
        let entries = entries.ok_or_else(|| format!("expected a list of at most {ACL_ENTRIES_MAX} rules"))?;
        entries.iter_mut().filter_map(Value::as_object_mut).for_each(normalize_rule);
        let entries: Vec<AclClaim> = serde_json::from_value(acl).map_err(|_| "a rule has an unknown format")?;
        CredentialRules::from_claims(&entries)
    };
    rules.map(Arc::new).map_err(|error| error.to_string())
}

/// Rewrites the other spellings that EMQX accepts, such as `"qos": "0,1"` and `"retain": "all"`.
fn normalize_rule(rule: &mut Map<String, Value>) {
    rule.retain(|_, value| !value.is_null());
    if let Some(qos) = rule.get_mut("qos") {
        *qos = match qos.take() {
            Value::String(levels) => levels.split(',').map(Value::from).map(unquote).collect(),
            Value::Array(levels) => levels.into_iter().map(unquote).collect(),
            level => level,
        };
    }
    if let Some(retain) = rule.get_mut("retain") {
        let value = unquote(retain.take());
        *retain = match value.as_u64() {
            Some(flag @ (0 | 1)) => Value::Bool(flag == 1),
            _ if value == "all" => Value::Null,
            _ => value,
        };
    }
}

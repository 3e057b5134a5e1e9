//! Maps the claims of a verified token to a role.

use crate::InvalidResource;
use rollcall_cluster::{Restriction, Role, Scope};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::{collections::BTreeMap, sync::Arc};
use utoipa::ToSchema;

pub type Claims = Map<String, Value>;

/// Claims that describe the token or the login, and not its holder.
const GENERIC_CLAIMS: &[&str] =
    &["acr", "amr", "aud", "azp", "client_id", "email_verified", "iss", "locale", "nonce", "scope", "typ", "ver"];
/// Issuers at which anyone can get a token, with the claims whose values a stranger cannot choose.
const PUBLIC_ISSUERS: [(&str, &[&str]); 4] = [
    ("https://accounts.google.com", &["sub", "email", "hd"]),
    ("https://login.microsoftonline.com/9188040d-6c67-4c5b-b112-36a304b66dad/v2.0", &["sub", "oid"]),
    (
        "https://token.actions.githubusercontent.com",
        &["sub", "repository", "repository_id", "repository_owner", "repository_owner_id"],
    ),
    (
        "https://gitlab.com",
        &["sub", "email", "groups", "groups_direct", "project_path", "project_id", "namespace_path", "namespace_id"],
    ),
];

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SsoRule {
    /// Each claim must equal its value, or be a list that contains it. A dot selects a nested claim.
    pub claims: BTreeMap<String, String>,
    /// `viewer`, `operator` or `admin`.
    #[schema(value_type = String)]
    pub role: Role,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scopes: Option<Vec<String>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fleets: Option<Vec<String>>,
}

impl SsoRule {
    #[must_use]
    pub fn matches(&self, claims: &Claims) -> bool {
        // Many providers let their users enter any address.
        (!self.claims.contains_key("email") || has_value(claims, "email_verified", "true"))
            && self.claims.iter().all(|(path, value)| has_value(claims, path, value))
    }

    #[must_use]
    pub fn restriction(&self) -> Restriction {
        Restriction {
            scopes: self.scopes.as_ref().map(|names| names.iter().filter_map(|name| Scope::from_name(name)).collect()),
            fleets: self.fleets.as_ref().map(|names| Arc::new(names.iter().cloned().collect())),
        }
    }

    pub(super) fn validate(&self, index: usize, issuer: &str) -> Result<(), InvalidResource> {
        let invalid = |field: &str, problem: &str| InvalidResource::new(format!("rules[{index}]{field}"), problem);
        if self.claims.keys().all(|name| GENERIC_CLAIMS.contains(&name.as_str())) {
            return Err(invalid(".claims", "would match every user of the issuer; add a claim such as groups or sub"));
        }

        if let Some((_, owned)) = PUBLIC_ISSUERS.iter().find(|(public, _)| *public == issuer)
            && !owned.iter().any(|name| self.claims.contains_key(*name))
        {
            let problem = format!("anyone can get a token from this issuer; add one of {}", owned.join(", "));
            return Err(invalid(".claims", &problem));
        }

        if self.claims.values().any(|value| value.is_empty() || value.contains('*')) {
            return Err(invalid(".claims", "values are compared exactly, and must not be empty or contain *"));
        }

        if self.role == Role::Client {
            return Err(invalid(".role", "must be viewer, operator or admin"));
        }

        if let Some(name) = self.scopes.iter().flatten().find(|name| Scope::from_name(name).is_none()) {
            let known = Scope::ALL.map(Scope::name).join(", ");
            return Err(invalid(".scopes", &format!("unknown scope {name:?}; the scopes are {known}")));
        }

        self.restriction().validate(self.role).map_err(|error| invalid("", &error.to_string()))
    }
}

/// Follows a path with dots. A claim's own name may have dots too, as `kubernetes.io` does.
#[must_use]
pub fn find_claim<'a>(claims: &'a Claims, path: &str) -> Option<&'a Value> {
    claims.get(path).or_else(|| {
        path.match_indices('.').find_map(|(at, _)| find_claim(claims.get(&path[..at])?.as_object()?, &path[at + 1..]))
    })
}

#[must_use]
pub fn has_value(claims: &Claims, path: &str, wanted: &str) -> bool {
    match find_claim(claims, path) {
        Some(Value::String(text)) => text == wanted,
        Some(Value::Array(values)) => values.iter().any(|value| value.as_str() == Some(wanted)),
        Some(Value::Number(number)) => number.to_string() == wanted,
        Some(Value::Bool(truth)) => truth.to_string() == wanted,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn rule(claims: &Value) -> SsoRule {
        serde_json::from_value(json!({"claims": claims, "role": "viewer"})).unwrap()
    }

    #[test]
    fn every_claim_of_a_rule_must_match_exactly() {
        for (wanted, claims, matches) in [
            (json!({"realm_access.roles": "ops"}), json!({"realm_access": {"roles": ["a", "ops"]}}), true),
            (json!({"kubernetes.io.namespace": "ci"}), json!({"kubernetes.io": {"namespace": "ci"}}), true),
            (json!({"https://example.com/roles": "ops"}), json!({"https://example.com/roles": ["ops"]}), true),
            (json!({"repository": "a/b", "ref": "main"}), json!({"repository": "a/b", "ref": "main2"}), false),
            (json!({"groups": "ops"}), json!({}), false),
            (json!({"email": "a@b"}), json!({"email": "a@b", "email_verified": true}), true),
            (json!({"email": "a@b"}), json!({"email": "a@b"}), false),
        ] {
            assert_eq!(rule(&wanted).matches(claims.as_object().unwrap()), matches, "{wanted} {claims}");
        }
    }

    #[test]
    fn a_rule_cannot_admit_strangers_or_list_an_unusable_scope() {
        let owned = rule(&json!({"repository": "a/b"}));
        let with_scope = |name: &str| SsoRule { scopes: Some(vec![name.to_owned()]), ..owned.clone() };
        for (rule, problem) in [
            (rule(&json!({})), "every user"),
            (rule(&json!({"aud": "a", "email_verified": "true"})), "every user"),
            (rule(&json!({"ref": "refs/heads/main"})), "anyone can get a token"),
            (rule(&json!({"sub": "repo:*"})), "compared exactly"),
            (with_scope("all"), "unknown scope"),
            (with_scope("plan"), "needs role admin"),
        ] {
            let error = rule.validate(0, PUBLIC_ISSUERS[2].0).unwrap_err();
            assert!(error.problem.contains(problem), "{error}");
        }
        assert_eq!(owned.validate(0, PUBLIC_ISSUERS[2].0), Ok(()));
    }
}

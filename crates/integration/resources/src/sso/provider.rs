//! Defines an OpenID provider as a kind of resource.

use super::SsoRule;
use crate::{InvalidResource, ResourceKind};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use rollcall_cluster::{ApiToken, FLEET_KIND, ResourceKey};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use sha2::{Digest as _, Sha256};
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
    sync::Arc,
};
use url::{Host, Url};
use utoipa::ToSchema;

const SESSION_S: RangeInclusive<u32> = 60..=604_800;
const RULE_HASH_BYTES: usize = 12;

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)] // No `Debug`, because this type holds a secret.
#[serde(deny_unknown_fields)]
pub struct SsoProvider {
    /// The provider's URL, exactly as in the `iss` claim of its tokens.
    pub issuer: String,
    /// Enables sign-in to the console and `rollcall login`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_id: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_secret: Option<String>,
    /// The OAuth scopes to request besides `openid`. By default `profile` and `email`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub request_scopes: Option<Vec<String>>,
    /// A JWT for one of these audiences is accepted as a bearer token.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub audiences: Vec<String>,
    /// The certificate authorities to trust instead of the public ones, in PEM.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<String>,
    /// Replaces the discovered address of the signing keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub jwks_url: Option<String>,
    /// The claim with the person's name. By default a verified `email`, `preferred_username` or `sub`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name_claim: Option<String>,
    /// The lifetime of a sign-in.
    #[serde(default = "default_session_s")]
    #[schema(default = default_session_s, minimum = 60, maximum = 604800)]
    pub session_s: u32,
    /// The first match decides, as in `[{"claims": {"groups": "ops"}, "role": "viewer"}]`. No match means no access.
    pub rules: Vec<SsoRule>,
}

fn default_session_s() -> u32 {
    8 * 3600
}

impl SsoProvider {
    /// The id changes with the issuer, the client, the rule and any earlier rule, because the first match decides.
    #[must_use]
    pub fn rule_id(&self, provider_name: &str, rule: &SsoRule) -> String {
        let earlier: Vec<&SsoRule> = self.rules.iter().take_while(|one| *one != rule).collect();
        let hash =
            Sha256::digest(serde_json::to_vec(&(&self.issuer, &self.client_id, &earlier, rule)).unwrap_or_default());
        format!("{provider_name}, rule {} ({})", earlier.len() + 1, URL_SAFE_NO_PAD.encode(&hash[..RULE_HASH_BYTES]))
    }
}

/// Parses a provider's URL. Without TLS, anyone on the network could replace the signing keys.
pub fn secure_url(text: &str) -> Result<Url, String> {
    let url = Url::parse(text).map_err(|error| format!("must be a URL that starts with https:// ({error})"))?;
    let is_loopback = match url.host() {
        Some(Host::Domain(name)) => name == "localhost",
        Some(Host::Ipv4(address)) => address.is_loopback(),
        Some(Host::Ipv6(address)) => address.is_loopback(),
        None => false,
    };

    if !url.username().is_empty() || url.password().is_some() || text.contains(char::is_whitespace) {
        return Err("must not contain credentials or spaces".to_owned());
    }

    match (url.scheme(), is_loopback) {
        ("https", _) | ("http", true) => Ok(url),
        _ => Err("must start with https://; plain HTTP is accepted only on loopback".to_owned()),
    }
}

#[derive(Default)]
pub struct SsoProviders {
    pub by_name: BTreeMap<String, Arc<SsoProvider>>,
    rule_ids: BTreeSet<String>,
}

impl SsoProviders {
    /// Returns true for a session whose rule has been changed or deleted.
    #[must_use]
    pub fn is_withdrawn(&self, token: &ApiToken) -> bool {
        token.sign_in.is_some() && !self.rule_ids.contains(&token.remark)
    }
}

pub struct SsoProviderKind;

impl ResourceKind for SsoProviderKind {
    const PATH: &'static str = "sso-providers";
    const SINGULAR: &'static str = "identity provider";
    const DESCRIPTION: &'static str = "Lets staff and CI jobs sign in with OpenID Connect.";
    const COUNT_MAX: u32 = 16;
    const BODY_BYTES_MAX: usize = 32 << 10;
    const SECRET_FIELDS: &'static [&'static str] = &["client_secret"];

    type Body = SsoProvider;
    type Compiled = SsoProviders;

    fn example() -> Value {
        json!({
            "issuer": "https://login.example.com",
            "client_id": "rollcall",
            "rules": [{"claims": {"groups": "platform"}, "role": "admin"}],
        })
    }

    fn validate(body: &SsoProvider) -> Result<(), InvalidResource> {
        let reject = |is_wrong: bool, field: &str, problem: &str| {
            if is_wrong { Err(InvalidResource::new(field, problem)) } else { Ok(()) }
        };
        secure_url(&body.issuer).map_err(|problem| InvalidResource::new("issuer", problem))?;

        let has_suffix = body.issuer.contains("/.well-known/") || body.issuer.contains(['?', '#']);
        reject(has_suffix, "issuer", "must not include /.well-known/, a query or a fragment")?;

        if let Some(url) = &body.jwks_url {
            secure_url(url).map_err(|problem| InvalidResource::new("jwks_url", problem))?;
        }

        let is_unused = body.client_id.is_none() && body.audiences.is_empty();
        reject(is_unused, "", "must have client_id for people, or audiences for bearer tokens")?;
        reject(body.client_id.as_deref() == Some(""), "client_id", "must not be empty")?;
        reject(body.audiences.iter().any(String::is_empty), "audiences", "must not contain an empty value")?;

        let is_missing = body.client_secret.as_ref().is_some_and(|text| text.is_empty() || text.starts_with("file:"));
        reject(is_missing, "client_secret", "must be the secret itself; a manifest can use from_file or from_env")?;

        let is_not_pem = body.ca.as_ref().is_some_and(|pem| !pem.contains("-----BEGIN CERTIFICATE-----"));
        reject(is_not_pem, "ca", "must be the text of certificates in PEM")?;

        let range = format!("must be from {} to {}", SESSION_S.start(), SESSION_S.end());
        reject(!SESSION_S.contains(&body.session_s), "session_s", &range)?;
        body.rules.iter().enumerate().try_for_each(|(index, rule)| rule.validate(index, &body.issuer))
    }

    fn secrets_not_kept(body: &Map<String, Value>, stored: &Map<String, Value>) -> &'static [&'static str] {
        let is_same = |field: &str| body.get(field).filter(|value| !value.is_null()) == stored.get(field);
        if is_same("issuer") && is_same("ca") { &[] } else { Self::SECRET_FIELDS }
    }

    fn uses(body: &SsoProvider) -> Vec<ResourceKey> {
        let fleets: BTreeSet<&String> = body.rules.iter().flat_map(|rule| rule.fleets.iter().flatten()).collect();
        fleets.into_iter().map(|name| ResourceKey::new(FLEET_KIND, name)).collect()
    }

    fn compile(entries: Vec<(String, SsoProvider)>) -> SsoProviders {
        let mut all = SsoProviders::default();
        for (name, provider) in entries {
            all.rule_ids.extend(provider.rules.iter().map(|rule| provider.rule_id(&name, rule)));
            all.by_name.insert(name, Arc::new(provider));
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mistake_in_the_settings_is_named() {
        for (field, value, problem) in [
            ("issuer", json!("http://login.example.com"), "plain HTTP is accepted only on loopback"),
            ("issuer", json!("login.example.com"), "starts with https://"),
            ("issuer", json!("https://example.com/.well-known/openid-configuration"), "must not include"),
            ("client_id", Value::Null, "must have client_id"),
            ("client_secret", json!("file:a"), "the secret itself"),
            ("ca", json!("ca.pem"), "in PEM"),
        ] {
            let mut body = SsoProviderKind::example();
            body[field] = value;
            let error = SsoProviderKind::validate(&serde_json::from_value(body).unwrap()).unwrap_err();
            assert!(error.problem.contains(problem), "{error}");
        }
    }
}

//! Authenticates JSON Web Tokens (RFC 7519) sent in the user name or password of CONNECT.
//!
//! A value that is not a JWT, or is not signed by a known key, is left to the next authenticator. A correctly signed
//! token with invalid claims is rejected.

use crate::{ClaimRules, FetchedKeys, TokenField, VerifyingKeys, claims::EXPIRED};
use async_trait::async_trait;
use jsonwebtoken::{Header, decode_header};
use rollcall_contracts::{
    Account, AuthenticationResult, Authenticator, AuthenticatorHealth, AuthenticatorUnavailable, Credential,
    PresentedCredentials,
};
use serde_json::Value;
use std::{
    fmt,
    sync::Arc,
    time::{SystemTime, UNIX_EPOCH},
};

const TOKEN_BYTES_MAX: usize = 16 * 1024;

/// The source of the keys that verify token signatures.
#[derive(Debug)]
pub enum KeySource {
    Fixed(Arc<VerifyingKeys>),
    /// The keys are fetched periodically from a JWKS URL.
    Fetched(Arc<FetchedKeys>),
}

/// The authenticator for JSON Web Tokens.
pub struct Jwt {
    name: &'static str,
    keys: KeySource,
    rules: ClaimRules,
}

impl fmt::Debug for Jwt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Jwt").field("name", &self.name).finish_non_exhaustive()
    }
}

impl Jwt {
    /// Creates the authenticator. `name` identifies it in metrics and logs.
    #[must_use]
    pub fn new(name: &'static str, keys: KeySource, rules: ClaimRules) -> Self {
        Jwt { name, keys, rules }
    }

    /// Returns the keys for a token with this header, or `None` if no key matches its key id and algorithm.
    async fn keys_for(&self, header: &Header) -> Result<Option<Arc<VerifyingKeys>>, AuthenticatorUnavailable> {
        let key_id = header.kid.as_deref();
        let fetched = match &self.keys {
            KeySource::Fixed(keys) => return Ok(keys.has_key_for(key_id, header.alg).then(|| Arc::clone(keys))),
            KeySource::Fetched(fetched) => fetched,
        };

        let present = fetched.current();
        if let Some(keys) = present.filter(|keys| keys.has_key_for(key_id, header.alg)) {
            return Ok(Some(keys));
        }

        // The token may be signed with a new key, so refresh the key set early.
        fetched.refresh_now().await;

        let keys = fetched.current().ok_or(AuthenticatorUnavailable)?;
        Ok(keys.has_key_for(key_id, header.alg).then_some(keys))
    }
}

#[async_trait]
impl Authenticator for Jwt {
    fn name(&self) -> &'static str {
        self.name
    }

    async fn authenticate(
        &self,
        presented: &PresentedCredentials<'_>,
    ) -> Result<AuthenticationResult, AuthenticatorUnavailable> {
        let text = match self.rules.field {
            TokenField::Username => presented.username,
            TokenField::Password => presented.password.and_then(|password| std::str::from_utf8(password).ok()),
        };
        let Some(token) = text.filter(|text| looks_like_jwt(text)) else {
            return Ok(AuthenticationResult::NotApplicable);
        };

        if token.len() > TOKEN_BYTES_MAX {
            return Ok(presented.refuse("the token is larger than 16 KiB"));
        }

        let Ok(header) = decode_header(token) else { return Ok(presented.refuse("the token's header is invalid")) };

        // No extension is supported (RFC 7515, 4.1.11).
        if header.crit.is_some() {
            return Ok(presented.refuse("the token's header lists critical extensions"));
        }

        let keys = self.keys_for(&header).await?;
        let Some((claims, tag)) = keys.and_then(|keys| keys.verify_with_tag(token, header.kid.as_deref(), header.alg))
        else {
            presented.explain("the token is not signed with a configured key");
            return Ok(AuthenticationResult::NotApplicable);
        };

        let now_s = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        match self.rules.validate(&claims, presented, now_s) {
            Ok(account) => {
                // Fixed keys change only with a restart, which closes all connections.
                let credential = matches!(self.keys, KeySource::Fetched(_)).then_some(Credential::SigningKey(tag));
                Ok(AuthenticationResult::Accepted(Arc::new(Account { credential, ..account })))
            }
            Err(reason) if reason == EXPIRED => {
                let expired_at_s = claims.get("exp").and_then(Value::as_f64).unwrap_or_default();
                Ok(presented.expired(now_s.saturating_sub(expired_at_s as u64)))
            }
            Err(reason) => {
                tracing::debug!(
                    authenticator = self.name,
                    reason = reason.as_str(),
                    "rejected a correctly signed token because of its claims"
                );
                Ok(presented.refuse(reason))
            }
        }
    }

    fn is_key_withdrawn(&self, tag: u64) -> bool {
        matches!(&self.keys, KeySource::Fetched(fetched) if fetched.current().is_some_and(|keys| !keys.has_tag(tag)))
    }

    fn health(&self) -> AuthenticatorHealth {
        match &self.keys {
            KeySource::Fixed(_) => AuthenticatorHealth::default(),
            KeySource::Fetched(fetched) => fetched.health(),
        }
    }
}

/// Returns true if the text has three base64url parts and the first starts like a JSON object.
fn looks_like_jwt(text: &str) -> bool {
    let of_base64 = |part: &str| part.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-' || b == b'_');
    let mut parts = text.split('.');
    let three = (parts.next(), parts.next(), parts.next(), parts.next());
    let (Some(header), Some(claims), Some(signature), None) = three else { return false };
    header.starts_with("eyJ") && [header, claims, signature].into_iter().all(of_base64)
}

//! Authenticates a device by a token that is signed with one of the two keys of its identity.

use crate::DeviceToken;
use async_trait::async_trait;
use rollcall_contracts::{
    Account, AuthenticationResult, Authenticator, AuthenticatorUnavailable, Credential, DeviceIdentities,
    PresentedCredentials, Role,
};
use rollcall_types::ClientId;
use std::{
    sync::Arc,
    time::{SystemTime, UNIX_EPOCH},
};

/// How many characters of a token's client id a rejection quotes.
const QUOTED_CHARACTERS_MAX: usize = 64;

/// The source of a device's user name.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DeviceUsername {
    ClientId,
    /// The user name in CONNECT, which the token does not cover.
    Connect,
}

pub struct DeviceSecret {
    pub identities: Arc<dyn DeviceIdentities>,
    pub username: DeviceUsername,
    /// How long a token stays valid after its expiry.
    pub leeway_s: u64,
}

#[async_trait]
impl Authenticator for DeviceSecret {
    fn name(&self) -> &'static str {
        "device_secret"
    }

    async fn authenticate(
        &self,
        presented: &PresentedCredentials<'_>,
    ) -> Result<AuthenticationResult, AuthenticatorUnavailable> {
        let Some(password) = presented.password.filter(|password| DeviceToken::is_one(password)) else {
            return Ok(AuthenticationResult::NotApplicable);
        };

        let token = match DeviceToken::parse(password) {
            Ok(token) => token,
            Err(problem) => return Ok(presented.refuse(format!("the device token is malformed: {problem}"))),
        };

        let named = token.client_id().unwrap_or_default();
        let Some(client_id) = ClientId::new(&named).ok().filter(|_| named == presented.client_id) else {
            let named: String = named.chars().take(QUOTED_CHARACTERS_MAX).collect();
            return Ok(presented.refuse(format!("the token is for another client id, {named:?}")));
        };

        let Some(identity) = self.identities.get(&client_id).await.map_err(|_| AuthenticatorUnavailable)? else {
            return Ok(presented.refuse("no device identity has this client id"));
        };
        if !identity.has_keys() {
            return Ok(presented.refuse("the device identity has no keys"));
        }

        let Some(key) = identity.keys().find(|key| token.is_signed_with(key)) else {
            return Ok(presented.refuse("the token's signature matches neither key of the device identity"));
        };
        let credential = Credential::DeviceKey(key.into());

        if !identity.enabled {
            return Ok(presented.refuse("the device identity is disabled"));
        }

        let now_s = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        let valid_until_s = token.expires_at_s.saturating_add(self.leeway_s);
        if now_s >= valid_until_s {
            return Ok(presented.expired(now_s - token.expires_at_s));
        }

        let username = match self.username {
            DeviceUsername::ClientId => presented.client_id,
            DeviceUsername::Connect => presented.username.unwrap_or_default(),
        };

        Ok(AuthenticationResult::Accepted(Arc::new(Account {
            credential: Some(credential),
            device_properties: Some(identity.properties),
            expires_at_ms: Some(valid_until_s * 1000),
            ..Account::new(username, Role::Client)
        })))
    }
}

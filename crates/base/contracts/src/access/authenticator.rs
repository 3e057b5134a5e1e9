//! The interface of one authenticator in the authentication chain.
//!
//! The `admission` crate orders the chain, throttles failed attempts and checks stored users. The `authenticators`
//! crate implements this interface.

use crate::{Account, ClientCertificate, RefusalDetail, ReloadedLogin, SavedLogin, SourceAddress};
use async_trait::async_trait;
use rollcall_types::ClientId;
use serde::{Deserialize, Serialize};
use std::{
    fmt,
    sync::{Arc, Mutex, OnceLock, PoisonError},
    time::Duration,
};

/// The unverified credentials from a client's CONNECT packet.
#[derive(Clone, Copy)]
pub struct PresentedCredentials<'a> {
    /// The client id, which the broker assigns if the client sent an empty one.
    pub client_id: &'a str,
    pub username: Option<&'a str>,
    /// A password, or a token sent in the password field.
    pub password: Option<&'a [u8]>,
    pub source: SourceAddress,
    /// The client certificate. The TLS handshake verified that a trusted CA signed it and that the client holds its
    /// key.
    pub certificate: Option<&'a Arc<ClientCertificate>>,
    /// The user properties of the CONNECT packet, as name-value pairs.
    pub user_properties: &'a [(String, String)],
    /// Receives the cause of a rejection, if the caller records it.
    pub rejection: Option<&'a RejectionReason>,
}

/// The exact cause of a rejected CONNECT. Operators see it, and the client does not.
#[derive(Debug, Default)]
pub struct RejectionReason {
    cause: Mutex<Option<(String, Option<Box<RefusalDetail>>)>>,
    client_id: OnceLock<ClientId>,
}

impl RejectionReason {
    /// Replaces an earlier cause. The text must not contain a secret.
    pub fn set(&self, why: impl Into<String>) {
        *self.cause.lock().unwrap_or_else(PoisonError::into_inner) = Some((why.into(), None));
    }

    /// Like [`Self::set`], for a CONNECT that a policy or block rule denies.
    pub fn set_denied(&self, why: String, detail: RefusalDetail) {
        *self.cause.lock().unwrap_or_else(PoisonError::into_inner) = Some((why, Some(Box::new(detail))));
    }

    /// Lists the rejection under another client id, because the login has changed it.
    pub fn set_client_id(&self, client_id: &ClientId) {
        self.client_id.get_or_init(|| client_id.clone());
    }

    #[must_use]
    pub fn client_id(&self) -> Option<&ClientId> {
        self.client_id.get()
    }

    #[must_use]
    pub fn into_parts(self) -> Option<(String, Option<Box<RefusalDetail>>)> {
        self.cause.into_inner().unwrap_or_else(PoisonError::into_inner)
    }
}

impl PresentedCredentials<'_> {
    /// Records why an authenticator does not accept these credentials.
    pub fn explain(&self, why: impl Into<String>) {
        if let Some(rejection) = self.rejection {
            rejection.set(why);
        }
    }

    #[must_use]
    pub fn refuse(&self, why: impl Into<String>) -> AuthenticationResult {
        self.explain(why);
        AuthenticationResult::Refused
    }

    #[must_use]
    pub fn busy(&self, why: &str) -> AuthenticationResult {
        if let Some(rejection) = self.rejection {
            rejection.set_denied(why.to_owned(), RefusalDetail { code: "busy".to_owned(), ..RefusalDetail::default() });
        }
        AuthenticationResult::Busy
    }

    #[must_use]
    pub fn expired(&self, seconds_ago: u64) -> AuthenticationResult {
        self.explain(format!("token expired {seconds_ago} s ago"));
        AuthenticationResult::Expired
    }
}

impl fmt::Debug for PresentedCredentials<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The username is omitted because it may be a token.
        f.debug_struct("PresentedCredentials").field("client_id", &self.client_id).finish_non_exhaustive()
    }
}

/// The decision of one authenticator. Every result except `NotApplicable` ends the authentication chain.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum AuthenticationResult {
    /// The client is authenticated as this user.
    Accepted(Arc<Account>),
    /// The authenticator handles this kind of credentials, and they are invalid.
    Refused,
    /// The credentials were valid but have expired. This does not count toward the limit on failed authentications.
    Expired,
    /// The authenticator does not handle this kind of credentials, so the next one is tried.
    NotApplicable,
    /// The authenticator is overloaded and has not checked the credentials. The client must retry.
    Busy,
}

/// The authenticator cannot decide at the moment. The chain stops, and the client must retry.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the authenticator is temporarily unavailable")]
pub struct AuthenticatorUnavailable;

/// The status of an authenticator. Contains no secrets.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct AuthenticatorHealth {
    /// The authenticator has not fetched any keys yet, so it cannot authenticate clients.
    pub waiting_for_keys: bool,
    /// Time since the keys were fetched.
    pub keys_age: Option<Duration>,
    /// The error of the last attempt and its age; `None` if the last attempt succeeded.
    pub last_error: Option<(String, Duration)>,
}

/// An entry of the authentication chain, for display to operators.
#[derive(Clone)]
pub struct ConfiguredAuthenticator {
    /// The name used in the configuration and in metrics.
    pub name: &'static str,
    /// One of `password`, `token`, `certificate` and `service`.
    pub kind: &'static str,
    /// The authenticator, or `None` if this entry of the authentication chain only checks the users stored in the
    /// cluster.
    pub authenticator: Option<Arc<dyn Authenticator>>,
}

/// Verifies one kind of client credentials.
#[async_trait]
pub trait Authenticator: Send + Sync + 'static {
    /// Returns the name used in the configuration and in metrics.
    fn name(&self) -> &'static str;

    /// Verifies the credentials. The caller sets the timeout and may cancel the call at any time.
    async fn authenticate(
        &self,
        presented: &PresentedCredentials<'_>,
    ) -> Result<AuthenticationResult, AuthenticatorUnavailable>;

    /// Returns true if it saves its logins for [`Self::reload`].
    fn can_reload(&self) -> bool {
        false
    }

    /// Returns the current permissions of a login that this authenticator has accepted and saved.
    async fn reload(&self, _login: &SavedLogin) -> Result<ReloadedLogin, AuthenticatorUnavailable> {
        Err(AuthenticatorUnavailable)
    }

    /// Returns true if the key of a [`crate::Credential::SigningKey`] has left this authenticator's key set.
    fn is_key_withdrawn(&self, _tag: u64) -> bool {
        false
    }

    fn health(&self) -> AuthenticatorHealth {
        AuthenticatorHealth::default()
    }
}

/// Computes a password hash, and returns true if it matches.
pub type HashComparison = Box<dyn FnOnce() -> bool + Send>;

/// Runs the expensive password hashes of an authenticator under the node's overload control.
#[async_trait]
pub trait PasswordHashing: Send + Sync + 'static {
    /// Returns the result of `compare`, or `None` if the node is too busy. A match of the presented password with
    /// `stored`, which is the hash and its salt, is cached.
    async fn verify(&self, presented: &PresentedCredentials<'_>, stored: &str, compare: HashComparison)
    -> Option<bool>;
}

//! One link in the chain of authenticators: what a client presents, and what may be said of it.
//!
//! What does not belong here: the order of the chain, limits on guessing, and stored users (`admission`); how credentials
//! are verified (`authenticators`).

use crate::{Account, ClientCertificate, SourceAddress};
use async_trait::async_trait;
use std::{fmt, sync::Arc, time::Duration};

/// What a client presents in its CONNECT. Nothing of it is proved.
#[derive(Clone, Copy)]
pub struct Presented<'a> {
    /// Client id; an assigned one where the client left it to the broker.
    pub client_id: &'a str,
    /// User name.
    pub username: Option<&'a str>,
    /// Password, or whatever stands in its place.
    pub password: Option<&'a [u8]>,
    /// Where it comes from.
    pub source: SourceAddress,
    /// The certificate it showed: signed by an authority of this node, and the client holds its key.
    pub certificate: Option<&'a Arc<ClientCertificate>>,
    /// User properties of its CONNECT, by name.
    pub user_properties: &'a [(String, String)],
}

impl fmt::Debug for Presented<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // A user name may be a token.
        f.debug_struct("Presented").field("client_id", &self.client_id).finish_non_exhaustive()
    }
}

/// What an authenticator says.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Verdict {
    /// The client acts for this account; nobody else is asked.
    Accepted(Arc<Account>),
    /// The credentials are of this authenticator's kind and do not hold; nobody else is asked.
    Refused,
    /// They were right, and their time is over: no guess. Nobody else is asked.
    Expired,
    /// Not of its kind: the next one is asked.
    NotMine,
}

/// An authenticator cannot say now: the client is asked to retry, and nobody else is asked.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the authenticator cannot say now")]
pub struct CannotSay;

/// How an authenticator fares. Nothing of it is secret.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct AuthenticatorHealth {
    /// It cannot say yet, since it has no keys.
    pub waits: bool,
    /// How old the keys are that it fetched.
    pub keys_age: Option<Duration>,
    /// What went wrong at its last try, and how long ago; `None` when that went well.
    pub fault: Option<(String, Duration)>,
}

/// An authenticator in its place, to be shown.
#[derive(Clone)]
pub struct ConfiguredAuthenticator {
    /// The name that configuration and metrics know it by.
    pub name: &'static str,
    /// What it goes by: `password`, `token`, `certificate`, `service`.
    pub kind: &'static str,
    /// `None` where it rests on the stored users alone.
    pub asked: Option<Arc<dyn Authenticator>>,
}

/// One authenticator.
#[async_trait]
pub trait Authenticator: Send + Sync + 'static {
    /// The name that configuration and metrics know it by.
    fn name(&self) -> &'static str;

    /// Whose credentials are these? The caller bounds how long it waits, and may give up at any time.
    ///
    /// # Errors
    /// When it cannot say now.
    async fn authenticate(&self, presented: &Presented<'_>) -> Result<Verdict, CannotSay>;

    /// How it fares.
    fn health(&self) -> AuthenticatorHealth {
        AuthenticatorHealth::default()
    }
}

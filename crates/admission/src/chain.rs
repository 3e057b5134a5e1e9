//! The authenticator chain. The first authenticator that accepts or rejects a client decides. An unavailable
//! authenticator stops the chain, so an outage never admits a client that it might have rejected.
//!
//! The stored users are one authenticator in the chain. Credentials that no authenticator recognizes are rejected. A
//! client without credentials may be accepted as anonymous, but only after every authenticator has been tried.

use crate::{Admission, metrics::LinkMetrics};
use rollcall_contracts::{Account, AuthError, Authenticator, Presented, Verdict, name_tried};
use std::sync::Arc;

/// The metric label of the authenticator for stored users.
const USERS: &str = "users";

/// One authenticator in the chain, with its metrics.
pub struct Link {
    asked: Asked,
    metrics: LinkMetrics,
}

enum Asked {
    Users,
    Other(Arc<dyn Authenticator>),
}

impl Link {
    /// Creates the entry for the users stored in the cluster. The metrics recorder must already be installed.
    #[must_use]
    pub fn users() -> Self {
        Link { asked: Asked::Users, metrics: LinkMetrics::of(USERS) }
    }

    /// Creates an entry for an external authenticator. The metrics recorder must already be installed.
    #[must_use]
    pub fn other(authenticator: Arc<dyn Authenticator>) -> Self {
        Link { metrics: LinkMetrics::of(authenticator.name()), asked: Asked::Other(authenticator) }
    }
}

impl Admission {
    /// Sets the authenticator chain for MQTT clients. The default chain contains only the stored users.
    #[must_use]
    pub fn with_chain(mut self, chain: Vec<Link>) -> Self {
        self.chain = chain;
        self
    }

    pub(crate) async fn ask_in_order(&self, presented: &Presented<'_>) -> Result<Arc<Account>, AuthError> {
        let name = name_tried(presented.username, presented.client_id);
        for link in &self.chain {
            let verdict = self.ask(link, presented).await;
            match &verdict {
                Ok(Verdict::Accepted(_)) => link.metrics.accepted.increment(1),
                Ok(Verdict::Refused | Verdict::Expired) => link.metrics.refused.increment(1),
                Ok(Verdict::NotMine) => link.metrics.ignored.increment(1),
                Err(AuthError::Unavailable) => link.metrics.unavailable.increment(1),
                Err(AuthError::Rejected | AuthError::Expired | AuthError::TooManyFailures { .. }) => {}
            }
            match verdict? {
                Verdict::Accepted(account) => return Ok(account.with_certificate(presented.certificate)),
                Verdict::Refused => return Err(self.rejected(presented.source, name)),
                Verdict::Expired => return Err(self.expired()),
                Verdict::NotMine => {}
            }
        }
        match presented.username.is_none() && presented.password.is_none() {
            true => Ok(self.without_credentials()?.with_certificate(presented.certificate)),
            false => Err(self.rejected(presented.source, name)),
        }
    }

    async fn ask(&self, link: &Link, presented: &Presented<'_>) -> Result<Verdict, AuthError> {
        match &link.asked {
            Asked::Users if presented.username.is_none() && presented.password.is_none() => Ok(Verdict::NotMine),
            Asked::Users => {
                let (username, password) =
                    (presented.username.unwrap_or_default(), presented.password.unwrap_or_default());
                if username.is_empty() {
                    // Without a user name, failures are counted by client id.
                    self.not_blocked(presented.source, presented.client_id)?;
                }
                let key = self.cache.credentials_key(username, password);
                self.verify(key, username, password, presented.source).await
            }
            Asked::Other(authenticator) => {
                let name = name_tried(presented.username, presented.client_id);
                self.not_blocked(presented.source, name)?;
                let said = authenticator.authenticate(presented).await;
                match &said {
                    Ok(Verdict::Accepted(_)) => self.accepted(presented.source, name),
                    Ok(Verdict::Refused | Verdict::Expired | Verdict::NotMine) => {}
                    Err(_) => self.metrics.auth_unavailable.increment(1),
                }
                said.map_err(|_| AuthError::Unavailable)
            }
        }
    }
}

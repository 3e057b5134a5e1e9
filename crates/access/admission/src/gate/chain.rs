//! The authenticator chain. The first authenticator that accepts or rejects a client decides. An unavailable
//! authenticator stops the chain, so an outage never admits a client that it might have rejected.
//!
//! The stored users are one authenticator in the chain. Credentials that no authenticator recognizes are rejected. A
//! client without credentials may be accepted as anonymous, but only after every authenticator has been tried. With
//! `anonymous_unknown_users`, so may a client with unrecognized credentials.

use crate::{Admission, credentials::stored_passwords::Login, hashing::queue::Class, metrics::AuthenticatorMetrics};
use rollcall_contracts::{
    Account, AuthError, AuthenticationResult, Authenticator, DATABASE_AUTHENTICATOR, DEVICE_TOKEN_PREFIX,
    PresentedCredentials, attempted_name,
};
use std::sync::Arc;
use tokio::time::{Instant, sleep_until};

/// The metric label of the authenticator for stored users.
const USERS: &str = "users";

/// One authenticator in the chain, with its metrics.
pub struct ChainEntry {
    backend: Backend,
    metrics: AuthenticatorMetrics,
}

enum Backend {
    StoredUsers,
    External(Arc<dyn Authenticator>),
}

impl ChainEntry {
    /// Creates the entry for the users stored in the cluster. The metrics recorder must already be installed.
    #[must_use]
    pub fn users() -> Self {
        ChainEntry { backend: Backend::StoredUsers, metrics: AuthenticatorMetrics::new(USERS) }
    }

    /// Creates an entry for an external authenticator. The metrics recorder must already be installed.
    #[must_use]
    pub fn external(authenticator: Arc<dyn Authenticator>) -> Self {
        ChainEntry {
            metrics: AuthenticatorMetrics::new(authenticator.name()),
            backend: Backend::External(authenticator),
        }
    }

    pub(crate) fn can_reload(&self) -> bool {
        matches!(&self.backend, Backend::External(authenticator) if authenticator.can_reload())
    }
}

impl Admission {
    /// Sets the authenticator chain for MQTT clients. The default chain contains only the stored users.
    #[must_use]
    pub fn with_chain(mut self, chain: Vec<ChainEntry>) -> Self {
        self.chain = chain;
        self
    }

    pub(crate) fn authenticator(&self, name: &str) -> Option<&Arc<dyn Authenticator>> {
        self.chain.iter().find_map(|link| match &link.backend {
            Backend::External(authenticator) if authenticator.name() == name => Some(authenticator),
            _ => None,
        })
    }

    /// The hashes in a database have any cost, so no decoy can match them. All rejections take the same time instead.
    pub(crate) async fn run_chain(&self, presented: &PresentedCredentials<'_>) -> Result<Arc<Account>, AuthError> {
        let began = self.authenticator(DATABASE_AUTHENTICATOR).map(|_| Instant::now());
        let result = self.try_authenticators(presented).await;
        if let (Some(began), Err(AuthError::Rejected)) = (began, &result)
            && let Ok(_permit) = self.delayed_rejections.try_acquire()
        {
            sleep_until(began + self.pool.rejection_time()).await;
        }
        result
    }

    async fn try_authenticators(&self, presented: &PresentedCredentials<'_>) -> Result<Arc<Account>, AuthError> {
        let name = attempted_name(presented.username, presented.client_id);
        if presented.password.is_some_and(|password| password.starts_with(DEVICE_TOKEN_PREFIX.as_bytes())) {
            // The authenticator `device_secret` replaces this text.
            presented.explain("the password is a device token; list device_secret first in auth.authenticators");
        }
        let has_database = self.authenticator(DATABASE_AUTHENTICATOR).is_some();
        // The stored users spend a decoy hash on an unknown name, so the clients of a database try them last.
        let defers_users = has_database
            && self.users.is_available()
            && self.users.user(presented.username.unwrap_or_default()).is_none();
        for (step, link) in self.chain.iter().chain(&self.chain).enumerate() {
            let is_deferred = defers_users && matches!(link.backend, Backend::StoredUsers);
            let is_second_pass = step >= self.chain.len();
            if is_deferred != is_second_pass {
                continue;
            }
            let verdict = self.run_authenticator(link, presented).await;
            match &verdict {
                Ok(AuthenticationResult::Accepted(_)) => link.metrics.accepted.increment(1),
                Ok(AuthenticationResult::Refused | AuthenticationResult::Expired) => link.metrics.refused.increment(1),
                Ok(AuthenticationResult::NotApplicable) => link.metrics.ignored.increment(1),
                Ok(AuthenticationResult::Busy) | Err(AuthError::Unavailable | AuthError::Busy) => {
                    link.metrics.unavailable.increment(1)
                }
                Err(AuthError::Rejected | AuthError::Expired | AuthError::TooManyFailures { .. }) => {}
            }
            match verdict? {
                AuthenticationResult::Accepted(account) => return Ok(account.with_certificate(presented.certificate)),
                AuthenticationResult::Refused => return Err(self.record_rejection(presented.source, name)),
                AuthenticationResult::Expired => return Err(self.record_expiry()),
                AuthenticationResult::Busy => return Err(AuthError::Busy),
                AuthenticationResult::NotApplicable => {}
            }
        }
        if has_database {
            self.check_failure_limit(presented.source, name)?;
        }
        match self.may_be_anonymous(presented) {
            true => Ok(self.authenticate_anonymous()?.with_certificate(presented.certificate)),
            false => Err(self.record_rejection(presented.source, name)),
        }
    }

    /// A stored user's name always needs its password, so that a typing mistake does not silently change permissions.
    fn may_be_anonymous(&self, presented: &PresentedCredentials<'_>) -> bool {
        (presented.username.is_none() && presented.password.is_none())
            || (self.config.anonymous_unknown_users
                && self.users.is_available()
                && self.users.user(presented.username.unwrap_or_default()).is_none())
    }

    /// A device with such a name would match the policies that are written for staff.
    fn is_staff_name(&self, name: &str) -> bool {
        match name.split_once(':') {
            Some(("sso", _)) => self.users.has_identity_provider(),
            Some(("token", id)) => self.users.token(id).is_some(),
            Some(("key", secret_id)) => self.users.has_access_key(secret_id),
            _ => name == super::SECRET_HOLDER,
        }
    }

    async fn run_authenticator(
        &self,
        link: &ChainEntry,
        presented: &PresentedCredentials<'_>,
    ) -> Result<AuthenticationResult, AuthError> {
        match &link.backend {
            Backend::StoredUsers if self.may_be_anonymous(presented) => Ok(AuthenticationResult::NotApplicable),
            Backend::StoredUsers => {
                let (username, password) =
                    (presented.username.unwrap_or_default(), presented.password.unwrap_or_default());
                if username.is_empty() {
                    // Without a user name, failures are counted by client id.
                    self.check_failure_limit(presented.source, presented.client_id)?;
                }
                let key = self.passwords.cache.credentials_key(username, password);
                let result =
                    self.verify(Login { key, username, password, source: presented.source }, Class::Mqtt).await?;
                if result == AuthenticationResult::Busy {
                    return Ok(presented.busy("more logins need a password hash than this node has CPU for"));
                }
                Ok(result)
            }
            Backend::External(authenticator) => {
                let name = attempted_name(presented.username, presented.client_id);
                // As for stored users, other devices' failures must not block a correct password.
                let (failures, is_database) =
                    (&self.passwords.failures, authenticator.name() == DATABASE_AUTHENTICATOR);
                if !(is_database && failures.allows_fast_check(presented.source, name)) {
                    self.check_failure_limit(presented.source, name)?;
                }
                let is_blocked = is_database && failures.retry_after_s(presented.source, name).is_some();
                let Ok(_permit) = is_blocked.then(|| self.blocked_database_logins.try_acquire()).transpose() else {
                    self.metrics.shed_for_service.increment(1);
                    return Ok(
                        presented.busy("too many logins from addresses with failed logins wait for the database")
                    );
                };
                let said = authenticator.authenticate(presented).await;
                match &said {
                    Ok(AuthenticationResult::Accepted(account)) if self.is_staff_name(&account.username) => {
                        presented.explain(
                            "the user name is reserved for single sign-on, an API token or another API caller",
                        );
                        return Ok(AuthenticationResult::Refused);
                    }
                    Ok(AuthenticationResult::Accepted(_)) => self.record_success(presented.source, name),
                    Ok(AuthenticationResult::Refused) if is_database => {
                        failures.record_fast_check_miss(presented.source, name);
                        self.check_failure_limit(presented.source, name)?;
                    }
                    Ok(
                        AuthenticationResult::Refused
                        | AuthenticationResult::Expired
                        | AuthenticationResult::NotApplicable,
                    ) => {}
                    Ok(AuthenticationResult::Busy) => self.metrics.shed_for_service.increment(1),
                    Err(_) => self.metrics.auth_unavailable.increment(1),
                }
                said.map_err(|_| AuthError::Unavailable)
            }
        }
    }
}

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

    fn record_result(&self, result: &Result<AuthenticationResult, AuthError>) {
        match result {
            Ok(AuthenticationResult::Accepted(_)) => self.metrics.accepted.increment(1),
            Ok(AuthenticationResult::Refused | AuthenticationResult::Expired) => self.metrics.refused.increment(1),
            Ok(AuthenticationResult::NotApplicable) => self.metrics.ignored.increment(1),
            Ok(AuthenticationResult::Busy) | Err(AuthError::Unavailable | AuthError::Busy) => {
                self.metrics.unavailable.increment(1);
            }
            Err(AuthError::Rejected | AuthError::Expired | AuthError::TooManyFailures { .. }) => {}
        }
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
        self.chain.iter().find_map(|entry| match &entry.backend {
            Backend::External(authenticator) if authenticator.name() == name => Some(authenticator),
            _ => None,
        })
    }

    /// Authenticates an MQTT client.
    ///
    /// The time of a rejection must not reveal whether the user exists. For stored users, a decoy hash ensures that.
    /// The hashes in an external database can have any cost, so with a database every rejection is delayed to the same
    /// duration.
    pub(crate) async fn run_chain(&self, presented: &PresentedCredentials<'_>) -> Result<Arc<Account>, AuthError> {
        let started_at = self.authenticator(DATABASE_AUTHENTICATOR).map(|_| Instant::now());
        let result = self.try_authenticators(presented).await;

        if let Some(started_at) = started_at
            && matches!(result, Err(AuthError::Rejected))
            && let Ok(_permit) = self.delayed_rejections.try_acquire()
        {
            sleep_until(started_at + self.pool.rejection_time()).await;
        }
        result
    }

    /// Runs the authenticators in order until one of them decides.
    async fn try_authenticators(&self, presented: &PresentedCredentials<'_>) -> Result<Arc<Account>, AuthError> {
        let name = attempted_name(presented.username, presented.client_id);
        if presented.password.is_some_and(|password| password.starts_with(DEVICE_TOKEN_PREFIX.as_bytes())) {
            // The authenticator `device_secret` replaces this text.
            presented.explain("the password is a device token; list device_secret first in auth.authenticators");
        }

        let has_database = self.authenticator(DATABASE_AUTHENTICATOR).is_some();
        // The stored users spend a decoy hash on a name that they do not know, which every client of a database would
        // pay. For such a name, they move to the end: the first pass skips them, and the second runs only them.
        let defers_users = has_database
            && self.users.is_available()
            && self.users.user(presented.username.unwrap_or_default()).is_none();
        for (step, entry) in self.chain.iter().chain(&self.chain).enumerate() {
            let is_deferred = defers_users && matches!(entry.backend, Backend::StoredUsers);
            let is_second_pass = step >= self.chain.len();
            if is_deferred != is_second_pass {
                continue;
            }

            let result = self.run_authenticator(entry, presented).await;
            entry.record_result(&result);

            match result? {
                AuthenticationResult::Accepted(account) => return Ok(account.with_certificate(presented.certificate)),
                AuthenticationResult::Refused => return Err(self.record_rejection(presented.source, name)),
                AuthenticationResult::Expired => return Err(self.record_expiry()),
                AuthenticationResult::Busy => return Err(AuthError::Busy),
                AuthenticationResult::NotApplicable => {}
            }
        }

        // No authenticator knows the client.
        if has_database {
            self.check_failure_limit(presented.source, name)?;
        }
        if !self.may_be_anonymous(presented) {
            return Err(self.record_rejection(presented.source, name));
        }

        Ok(self.authenticate_anonymous()?.with_certificate(presented.certificate))
    }

    /// Returns true if the client has no credentials, or has an unknown name and `anonymous_unknown_users` is set. A
    /// stored user's name always needs its password, so that a typing mistake does not silently change permissions.
    fn may_be_anonymous(&self, presented: &PresentedCredentials<'_>) -> bool {
        if presented.username.is_none() && presented.password.is_none() {
            return true;
        }

        self.config.anonymous_unknown_users
            && self.users.is_available()
            && self.users.user(presented.username.unwrap_or_default()).is_none()
    }

    /// Returns true if the name belongs to a caller of the management API. An external authenticator must not give it
    /// to a device, which would then match the policies that are written for staff.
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
        entry: &ChainEntry,
        presented: &PresentedCredentials<'_>,
    ) -> Result<AuthenticationResult, AuthError> {
        match &entry.backend {
            Backend::StoredUsers if self.may_be_anonymous(presented) => Ok(AuthenticationResult::NotApplicable),
            Backend::StoredUsers => self.authenticate_stored_user(presented).await,
            Backend::External(authenticator) => self.authenticate_externally(&**authenticator, presented).await,
        }
    }

    async fn authenticate_stored_user(
        &self,
        presented: &PresentedCredentials<'_>,
    ) -> Result<AuthenticationResult, AuthError> {
        let username = presented.username.unwrap_or_default();
        let password = presented.password.unwrap_or_default();
        if username.is_empty() {
            // Without a user name, failures are counted by client id.
            self.check_failure_limit(presented.source, presented.client_id)?;
        }

        let key = self.passwords.cache.credentials_key(username, password);
        let result = self.verify(Login { key, username, password, source: presented.source }, Class::Mqtt).await?;
        if result == AuthenticationResult::Busy {
            return Ok(presented.busy("more logins need a password hash than this node has CPU for"));
        }

        Ok(result)
    }

    async fn authenticate_externally(
        &self,
        authenticator: &dyn Authenticator,
        presented: &PresentedCredentials<'_>,
    ) -> Result<AuthenticationResult, AuthError> {
        let name = attempted_name(presented.username, presented.client_id);
        let failures = &self.passwords.failures;
        let is_database = authenticator.name() == DATABASE_AUTHENTICATOR;

        // Many devices may share one address, and the failures of some must not block another's correct password. As
        // with stored users, a blocked address therefore still gets a few attempts at the database.
        let may_try_while_blocked = is_database && failures.allows_fast_check(presented.source, name);
        if !may_try_while_blocked {
            self.check_failure_limit(presented.source, name)?;
        }

        // The connect rate does not limit those attempts, so each needs a permit.
        let is_blocked = is_database && failures.retry_after_s(presented.source, name).is_some();
        let _permit = if is_blocked {
            let Ok(permit) = self.blocked_database_logins.try_acquire() else {
                self.metrics.shed_for_service.increment(1);
                return Ok(presented.busy("too many logins from addresses with failed logins wait for the database"));
            };
            Some(permit)
        } else {
            None
        };

        let result = authenticator.authenticate(presented).await;
        match &result {
            Ok(AuthenticationResult::Accepted(account)) if self.is_staff_name(&account.username) => {
                presented.explain("the user name is reserved for single sign-on, an API token or another API caller");
                return Ok(AuthenticationResult::Refused);
            }
            Ok(AuthenticationResult::Accepted(_)) => self.record_success(presented.source, name),
            Ok(AuthenticationResult::Refused) if is_database => {
                failures.record_fast_check_miss(presented.source, name);
                self.check_failure_limit(presented.source, name)?;
            }
            Ok(AuthenticationResult::Refused | AuthenticationResult::Expired | AuthenticationResult::NotApplicable) => {
            }
            Ok(AuthenticationResult::Busy) => self.metrics.shed_for_service.increment(1),
            Err(_) => self.metrics.auth_unavailable.increment(1),
        }

        result.map_err(|_| AuthError::Unavailable)
    }
}

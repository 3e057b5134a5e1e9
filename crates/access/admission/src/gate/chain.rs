//! The authenticator chain. The first authenticator that accepts or rejects a client decides. An unavailable
//! authenticator stops the chain, so an outage never admits a client that it might have rejected.
//!
//! The stored users are one authenticator in the chain. Credentials that no authenticator recognizes are rejected. A
//! client without credentials may be accepted as anonymous, but only after every authenticator has been tried. With
//! `anonymous_unknown_users`, so may a client with unrecognized credentials.

use crate::{
    Admission,
    credentials::{
        guess_limit::{Allowance, Attempt, Caller, Scope},
        stored_passwords::Login,
    },
    hashing::queue::Class,
    metrics::AuthenticatorMetrics,
};
use rollcall_contracts::{
    Account, AccountOrigin, AuthError, AuthenticationResult, Authenticator, DATABASE_AUTHENTICATOR,
    DEVICE_TOKEN_PREFIX, PresentedCredentials, attempted_name,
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

    pub(crate) fn is_key_withdrawn(&self, tag: u64) -> bool {
        matches!(&self.backend, Backend::External(authenticator) if authenticator.is_key_withdrawn(tag))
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
        let attempt = attempt_of(presented);
        let allowance = self.admit_attempt(attempt)?;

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

            let result = self.run_authenticator(entry, presented, allowance).await;
            entry.record_result(&result);

            match result? {
                AuthenticationResult::Accepted(account) => {
                    if self.vouches_for_name(&account, attempt.caller.name) {
                        self.passwords.guesses.record_login(attempt.caller);
                    }
                    return Ok(account.with_certificate(presented.certificate));
                }
                AuthenticationResult::Refused => {
                    let scope = match entry.backend {
                        Backend::StoredUsers => Scope::AnyClient,
                        Backend::External(_) => Scope::ThisClient,
                    };
                    return Err(self.record_refusal(attempt, scope, allowance));
                }
                AuthenticationResult::Expired => return Err(self.record_expiry()),
                AuthenticationResult::Busy => return Err(AuthError::Busy),
                AuthenticationResult::NotApplicable => {}
            }
        }

        // No authenticator knows the client.
        if !self.may_be_anonymous(presented) {
            // A backend may know the user under another client id.
            let scope =
                if self.chain.iter().any(ChainEntry::can_reload) { Scope::ThisClient } else { Scope::AnyClient };
            return Err(self.record_refusal(attempt, scope, allowance));
        }

        Ok(self.authenticate_anonymous()?.with_certificate(presented.certificate))
    }

    /// A token or certificate can come with any user name, and must not earn guesses at that user's password.
    fn vouches_for_name(&self, account: &Account, name: &str) -> bool {
        if account.origin == AccountOrigin::StoredUser {
            return true;
        }

        let has_backend = self.chain.iter().any(ChainEntry::can_reload);
        self.users.user(name).is_none() && (account.username == name || !has_backend)
    }

    /// Returns the same error for a blocked address, whichever authenticator it has reached.
    fn record_refusal(&self, attempt: Attempt<'_>, scope: Scope, allowance: Allowance) -> AuthError {
        let rejection = self.record_wrong_guess(attempt, scope);

        match allowance {
            Allowance::FastChecks { retry_after_s } => self.too_many_failures(retry_after_s),
            Allowance::All | Allowance::KnownClient => rejection,
        }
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
            _ => name == Account::SECRET_HOLDER,
        }
    }

    async fn run_authenticator(
        &self,
        entry: &ChainEntry,
        presented: &PresentedCredentials<'_>,
        allowance: Allowance,
    ) -> Result<AuthenticationResult, AuthError> {
        match &entry.backend {
            Backend::StoredUsers if self.may_be_anonymous(presented) => Ok(AuthenticationResult::NotApplicable),
            Backend::StoredUsers => self.authenticate_stored_user(presented, allowance).await,
            Backend::External(authenticator) => {
                self.authenticate_externally(&**authenticator, presented, allowance).await
            }
        }
    }

    async fn authenticate_stored_user(
        &self,
        presented: &PresentedCredentials<'_>,
        allowance: Allowance,
    ) -> Result<AuthenticationResult, AuthError> {
        let username = presented.username.unwrap_or_default();
        let attempt = attempt_of(presented);

        let key = self.passwords.cache.credentials_key(username, attempt.password);
        let result = self.verify(Login { key, username, attempt, allowance }, Class::Mqtt).await?;
        if result == AuthenticationResult::Busy {
            return Ok(presented.busy("more logins need a password hash than this node has CPU for"));
        }

        Ok(result)
    }

    async fn authenticate_externally(
        &self,
        authenticator: &dyn Authenticator,
        presented: &PresentedCredentials<'_>,
        allowance: Allowance,
    ) -> Result<AuthenticationResult, AuthError> {
        let name = attempted_name(presented.username, presented.client_id);
        let failures = &self.passwords.failures;
        let is_database = authenticator.name() == DATABASE_AUTHENTICATOR;

        // Many devices may share one address, and the failures of some must not block another's correct password. As
        // with stored users, a blocked address therefore still gets a few attempts at the database.
        if !is_database && let Allowance::FastChecks { retry_after_s } = allowance {
            return Err(self.too_many_failures(retry_after_s));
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
            Ok(AuthenticationResult::Refused | AuthenticationResult::Expired | AuthenticationResult::NotApplicable) => {
            }
            Ok(AuthenticationResult::Busy) => self.metrics.shed_for_service.increment(1),
            Err(_) => self.metrics.auth_unavailable.increment(1),
        }

        result.map_err(|_| AuthError::Unavailable)
    }
}

fn attempt_of<'a>(presented: &PresentedCredentials<'a>) -> Attempt<'a> {
    let name = attempted_name(presented.username, presented.client_id);

    Attempt {
        caller: Caller { source: presented.source, name, client_id: Some(presented.client_id) },
        password: presented.password.unwrap_or_default(),
        certificate: presented.certificate.map(|certificate| &certificate.fingerprint),
    }
}

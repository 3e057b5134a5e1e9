//! Verifies API tokens. Like a cached password, a known token costs one keyed hash and no allocation.

use crate::{
    accounts::{UserSource, contract_role},
    credentials::{
        api_token::{constant_time_eq, parse_bearer},
        login_cache::LoginCache,
    },
};
use rollcall_contracts::{Account, AccountOrigin};
use rollcall_types::ClusterTime;
use std::sync::Arc;

struct VerifiedToken {
    account: Arc<Account>,
    /// The version of the user data for which this entry is valid.
    version: u64,
    valid_until: Option<ClusterTime>,
}

/// Keyed by the `Authorization` header. Only verified tokens are inserted.
#[derive(Default)]
pub(crate) struct StoredTokens(LoginCache<VerifiedToken>);

impl StoredTokens {
    pub(crate) fn authenticate(&self, users: &dyn UserSource, authorization: &[u8]) -> Option<Arc<Account>> {
        let key = users.is_available().then(|| self.0.header_key(authorization))?;

        // Read before the token, so that a concurrent deletion invalidates the new entry.
        let version = users.version();
        let is_ahead = |time: Option<ClusterTime>| time.is_none_or(|at| users.now() < at);
        let if_current = |entry: &VerifiedToken| {
            (entry.version == version && is_ahead(entry.valid_until)).then(|| Arc::clone(&entry.account))
        };
        if let Some(account) = self.0.get(&key, if_current).flatten() {
            return Some(account);
        }

        let (id, hash) = parse_bearer(authorization)?;
        let (token, deadline) = users.token(id)?;
        if !constant_time_eq(&token.secret_hash, &hash) || !is_ahead(deadline) {
            return None;
        }

        let holder = Account::new(token.account_name(), contract_role(token.role));
        let account = Arc::new(Account {
            origin: AccountOrigin::ApiToken,
            restriction: token.restriction.clone(),
            api_token: Some(Arc::new(token)),
            ..holder
        });

        self.0.insert(key, VerifiedToken { account: Arc::clone(&account), version, valid_until: deadline });
        Some(account)
    }
}

//! Remembers the password login of a connection or stream, so that a guesser at its address does not lock it out.

use rollcall_contracts::Account;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

#[derive(Default)]
pub(crate) struct LastLogin(Mutex<Option<Arc<Account>>>);

impl LastLogin {
    /// Returns true if `cached` has the password of the last login. Otherwise it forgets that login, because a proxy can
    /// send a guesser's requests over the same connection.
    pub(crate) fn confirm(&self, cached: Option<&Arc<Account>>) -> bool {
        let mut last = self.lock();
        let is_same = |(last, cached): (&Arc<Account>, &Arc<Account>)| {
            last.username == cached.username && last.credential == cached.credential
        };

        if !last.as_ref().zip(cached).is_some_and(is_same) {
            *last = None;
        }
        last.is_some()
    }

    pub(crate) fn record(&self, account: &Arc<Account>) {
        *self.lock() = Some(Arc::clone(account));
    }

    fn lock(&self) -> MutexGuard<'_, Option<Arc<Account>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Clone for LastLogin {
    fn clone(&self) -> Self {
        LastLogin(Mutex::new(self.lock().clone()))
    }
}

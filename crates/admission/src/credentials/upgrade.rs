//! Queues the passwords that matched a foreign hash, so that a background task can store native hashes for them.

use crate::{UserSource, credentials::password::hash_password, derive_scram_keys};
use parking_lot::Mutex;
use rollcall_cluster::{HashUpgrade, PasswordHash, UserCredentials, foreign_hash};
use rollcall_passwords::ForeignHash;
use std::{
    collections::{HashSet, VecDeque},
    sync::Arc,
};
use tokio::sync::Notify;

/// The maximum number of queued passwords. A user that does not fit is queued at a later login.
pub const QUEUED_UPGRADES_MAX: usize = 16_384;
/// Longer passwords keep their foreign hash. This bounds the queue's memory.
const PASSWORD_BYTES_MAX: usize = 1_024;

/// The users that wait for a native hash, each at most once.
pub struct UpgradeQueue {
    users: Arc<dyn UserSource>,
    waiting: Mutex<Waiting>,
    added: Notify,
}

#[derive(Default)]
struct Waiting {
    upgrades: VecDeque<PendingUpgrade>,
    usernames: HashSet<String>,
}

/// A verified password in clear, which is why this type has no `Debug`.
pub struct PendingUpgrade {
    username: String,
    password: Vec<u8>,
    verified_hash: String,
}

impl UpgradeQueue {
    pub(crate) fn new(users: Arc<dyn UserSource>) -> Self {
        UpgradeQueue { users, waiting: Mutex::default(), added: Notify::new() }
    }

    /// Queues a password that matched `verified_hash`. Does nothing if that hash is native or no longer stored.
    pub(crate) fn offer(&self, username: &str, password: &[u8], verified_hash: &str) {
        let Some(foreign) = foreign_hash(verified_hash) else { return };
        let is_eligible = password.len() <= PASSWORD_BYTES_MAX
            && self.is_stored(username, verified_hash)
            && ForeignHash::parse(foreign).is_ok_and(|hash| hash.identifies(password));
        if !is_eligible {
            return;
        }
        let mut waiting = self.waiting.lock();
        if waiting.upgrades.len() < QUEUED_UPGRADES_MAX && waiting.usernames.insert(username.to_owned()) {
            let (username, verified_hash) = (username.to_owned(), verified_hash.to_owned());
            waiting.upgrades.push_back(PendingUpgrade { username, password: password.to_vec(), verified_hash });
            self.added.notify_one();
        }
    }

    /// Removes the oldest upgrade that is still needed.
    #[must_use]
    pub fn try_next(&self) -> Option<PendingUpgrade> {
        let pop = || {
            let mut waiting = self.waiting.lock();
            let upgrade = waiting.upgrades.pop_front()?;
            waiting.usernames.remove(&upgrade.username);
            Some(upgrade)
        };
        std::iter::from_fn(pop).find(|upgrade| self.is_stored(&upgrade.username, &upgrade.verified_hash))
    }

    /// Waits for the next upgrade that is still needed.
    pub async fn next(&self) -> PendingUpgrade {
        loop {
            if let Some(upgrade) = self.try_next() {
                return upgrade;
            }
            self.added.notified().await;
        }
    }

    fn is_stored(&self, username: &str, hash: &str) -> bool {
        self.users.user(username).is_some_and(|user| user.password_hash == hash)
    }
}

impl PendingUpgrade {
    /// Computes the native hash, and SCRAM keys if requested and the password is text. This takes tens of milliseconds,
    /// so do not call it on an async thread.
    #[must_use]
    pub fn compute(self, with_scram: bool) -> Option<HashUpgrade> {
        let password_hash = PasswordHash(hash_password(&self.password).ok()?);
        let scram_keys = str::from_utf8(&self.password).ok().filter(|_| with_scram).map(derive_scram_keys);
        let upgraded = UserCredentials { username: self.username, password_hash, scram_keys };
        Some(HashUpgrade { verified: PasswordHash(self.verified_hash), upgraded })
    }
}

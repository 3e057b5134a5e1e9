//! Checks passwords against their replicated verifiers, and collects new verifiers into batches.

pub(crate) mod external;
pub(crate) mod key;

use crate::UserSource;
use external::{ExternalVerifiers, VerifierCursor, VerifierFileUpdate};
use key::{PasswordDigest, VerifierKey};
use parking_lot::{Mutex, RwLock};
use rollcall_cluster::{PasswordHash, Role, USERS_MAX_FORMAT_7, User, UserVerifier, VerifierChange};
use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::{Duration, Instant},
};
use subtle::ConstantTimeEq as _;
use tokio::{sync::Notify, time::timeout};

/// The maximum number of verifiers in one log entry.
const BATCH_MAX: usize = 512;
/// All users may log in before there is a key, as during a rolling upgrade.
const PENDING_MAX: usize = USERS_MAX_FORMAT_7;
/// The maximum number of new passwords that wait for their user to be stored. The oldest is dropped first.
const NEW_PASSWORDS_MAX: usize = 1024;
/// A cluster that has no key by then probably stays at an older format.
const KEY_STARTUP_TIMEOUT: Duration = Duration::from_secs(30);

/// This node's access to the cluster's password verifiers.
pub struct Verifiers {
    enabled: bool,
    started: Instant,
    users: Arc<dyn UserSource>,
    key: RwLock<Option<VerifierKey>>,
    /// Verified passwords that have no stored verifier yet, by user name and hash.
    pending: Mutex<BTreeMap<(String, String), PasswordDigest>>,
    new_passwords: Mutex<VecDeque<(PasswordHash, PasswordDigest)>>,
    changed: Notify,
    external: ExternalVerifiers,
}

impl Verifiers {
    pub(crate) fn new(enabled: bool, users: Arc<dyn UserSource>) -> Self {
        let (key, pending, new_passwords, changed, external) = Default::default();
        Verifiers { enabled, started: Instant::now(), users, key, pending, new_passwords, changed, external }
    }

    pub fn set_key(&self, key: Option<VerifierKey>) {
        *self.key.write() = key.filter(|_| self.enabled);
        self.changed.notify_waiters();
    }

    pub(crate) fn key(&self) -> Option<VerifierKey> {
        *self.key.read()
    }

    /// Returns the key, and waits for it if this node has just started.
    pub(crate) async fn wait_for_key(&self) -> Option<VerifierKey> {
        let remaining = KEY_STARTUP_TIMEOUT.saturating_sub(self.started.elapsed());
        if self.enabled { timeout(remaining, self.wait_for(Self::key)).await.ok() } else { None }
    }

    pub(crate) fn applies_to(&self, user: &User) -> bool {
        self.enabled && user.role == Role::Client
    }

    /// Returns whether the password matches the user's verifier, or `None` if there is none.
    pub(crate) fn matches(&self, user: &User, password: &[u8]) -> Option<bool> {
        let key = self.key().filter(|_| self.applies_to(user))?;
        let stored = self.users.verifier(&key.id, user)?;
        Some(key.verifier(PasswordDigest::new(password, &user.password_hash)).0.ct_eq(&stored.0).into())
    }

    /// Queues a verifier for a password that matched the user's hash.
    pub(crate) fn offer(&self, user: &User, password: &[u8]) {
        if self.applies_to(user) {
            let digest = PasswordDigest::new(password, &user.password_hash);
            self.enqueue(&user.username, (PasswordHash(user.password_hash.clone()), digest));
        }
    }

    /// Queues a verifier for a password that once matched `verified_hash`, if the user has that hash and no verifier.
    pub(crate) fn offer_if_missing(&self, username: &str, password: &[u8], verified_hash: &str) {
        if let Some(key) = self.key()
            && let Some(user) = self.users.user(username)
            && user.password_hash == verified_hash
            && self.users.verifier(&key.id, &user).is_none()
        {
            self.offer(&user, password);
        }
    }

    /// Keeps the digest of a newly hashed password for [`Self::password_stored`].
    pub fn password_hashed(&self, password: &[u8], hash: &str) {
        if !self.enabled {
            return;
        }
        let mut new_passwords = self.new_passwords.lock();
        new_passwords.push_front((PasswordHash(hash.to_owned()), PasswordDigest::new(password, hash)));
        new_passwords.truncate(NEW_PASSWORDS_MAX);
    }

    /// Queues a verifier if this node has just hashed the user's password, so that even its first login is cheap.
    pub fn password_stored(&self, username: &str) {
        let Some(user) = self.users.user(username) else { return };
        let mut new_passwords = self.new_passwords.lock();
        let position = new_passwords.iter().position(|(hash, _)| hash.0 == user.password_hash);
        if let Some(entry) = position.and_then(|position| new_passwords.remove(position))
            && self.applies_to(&user)
        {
            self.enqueue(username, entry);
        }
    }

    /// Removes a batch of queued verifiers. Returns `None` if there are none, or there is no key yet.
    #[must_use]
    pub fn try_next_batch(&self) -> Option<VerifierChange> {
        let key = self.key()?;
        let verifiers: Vec<_> = std::iter::from_fn(|| self.pending.lock().pop_first())
            .take(BATCH_MAX)
            .map(|((username, hash), digest)| UserVerifier {
                username,
                password_hash: PasswordHash(hash),
                verifier: key.verifier(digest),
            })
            .collect();

        (!verifiers.is_empty()).then(|| VerifierChange::Put { key: key.id, upgrades: Vec::new(), verifiers })
    }

    pub async fn next_batch(&self) -> VerifierChange {
        self.wait_for(Self::try_next_batch).await
    }

    pub fn external(&self) -> &ExternalVerifiers {
        &self.external
    }

    pub(crate) fn matches_external(&self, digest: PasswordDigest) -> bool {
        self.key().is_some_and(|key| self.external.contains(&key, digest))
    }

    /// Queues a verifier for a password that matched a hash in an authenticator's backend.
    pub(crate) fn offer_external(&self, digest: PasswordDigest) {
        if self.enabled {
            self.external.offer(digest);
        }
    }

    /// Adds the queued external verifiers. Returns `None` if there are none, or there is no key yet.
    #[must_use]
    pub fn next_file_update(&self) -> Option<VerifierFileUpdate> {
        self.external.update(&self.key()?)
    }

    /// Returns the request for a peer's next external verifiers, or `None` if there is no key yet.
    #[must_use]
    pub fn peer_request(&self, cursor: VerifierCursor) -> Option<Vec<u8>> {
        Some(ExternalVerifiers::request(&self.key()?, cursor))
    }

    /// Adds a peer's external verifiers, and advances its cursor. Returns true if the peer may have more.
    pub fn merge_peer_response(&self, response: &[u8], cursor: &mut VerifierCursor) -> bool {
        self.key().is_some_and(|key| self.external.merge(&key, response, cursor))
    }

    fn enqueue(&self, username: &str, (hash, digest): (PasswordHash, PasswordDigest)) {
        let mut pending = self.pending.lock();
        if pending.len() < PENDING_MAX {
            pending.insert((username.to_owned(), hash.0), digest);
            self.changed.notify_waiters();
        }
    }

    async fn wait_for<T>(&self, poll: fn(&Self) -> Option<T>) -> T {
        loop {
            let changed = self.changed.notified();
            if let Some(value) = poll(self) {
                return value;
            }
            changed.await;
        }
    }
}

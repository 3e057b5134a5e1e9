//! Replaces foreign hashes with native ones after a login, unless that would make a device's logins costlier.

use crate::{
    UserSource, Verifiers,
    credentials::password::{has_native_parameters, hash_password, parse_foreign},
    derive_scram_keys,
    hashing::{pool::HashPool, queue::Class},
    verifiers::key::PasswordDigest,
};
use parking_lot::Mutex;
use rollcall_cluster::{ClusterChange, HashUpgrade, PasswordHash, Role, UserCredentials, UserVerifier, VerifierChange};
use rollcall_passwords::HashCost;
use std::{
    collections::{HashSet, VecDeque},
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::{sync::Notify, time::sleep};

/// The maximum number of queued passwords. A user that does not fit is queued at a later login.
pub const QUEUED_UPGRADES_MAX: usize = 16_384;
/// Longer passwords keep their foreign hash. This bounds the queue's memory.
const PASSWORD_BYTES_MAX: usize = 1_024;
/// The maximum number of upgrades in one log entry.
const BATCH_MAX: usize = 32;
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The users that wait for a native hash or SCRAM keys, each at most once.
pub struct UpgradeQueue {
    users: Arc<dyn UserSource>,
    verifiers: Arc<Verifiers>,
    with_scram: bool,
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
    /// False if the user keeps its hash and only gets SCRAM keys.
    rehash: bool,
    with_verifier: bool,
}

impl UpgradeQueue {
    pub(crate) fn new(users: Arc<dyn UserSource>, verifiers: Arc<Verifiers>, with_scram: bool) -> Self {
        UpgradeQueue { users, verifiers, with_scram, waiting: Mutex::default(), added: Notify::new() }
    }

    /// Queues a password that matched `verified_hash`, if the user needs an upgrade.
    pub(crate) fn offer(&self, username: &str, password: &[u8], verified_hash: &str) {
        let Some(upgrade) = self.plan(username, password, verified_hash, true) else { return };
        let mut waiting = self.waiting.lock();
        if waiting.upgrades.len() < QUEUED_UPGRADES_MAX && waiting.usernames.insert(username.to_owned()) {
            waiting.upgrades.push_back(upgrade);
            self.added.notify_one();
        }
    }

    fn plan(&self, username: &str, password: &[u8], verified_hash: &str, has_key: bool) -> Option<PendingUpgrade> {
        let foreign = parse_foreign(verified_hash)
            .filter(|hash| password.len() <= PASSWORD_BYTES_MAX && hash.identifies(password))?;
        let user = self.users.user(username).filter(|user| user.password_hash == verified_hash)?;
        let with_verifier = has_key && self.verifiers.applies_to(&user);
        let is_affordable = with_verifier || foreign.cost() == HashCost::High || user.role != Role::Client;
        let rehash = is_affordable && !has_native_parameters(verified_hash);

        let needs_keys =
            self.with_scram && str::from_utf8(password).is_ok() && self.users.scram_keys(username).is_none();
        (rehash || needs_keys).then(|| PendingUpgrade {
            username: user.username,
            password: password.to_vec(),
            verified_hash: user.password_hash,
            rehash,
            with_verifier,
        })
    }

    /// Removes the oldest upgrade that is still needed.
    #[must_use]
    pub fn try_next(&self) -> Option<PendingUpgrade> {
        self.pop_needed(self.verifiers.key().is_some())
    }

    /// Without a key, this drops the upgrades that need a verifier. A later login queues them again.
    fn pop_needed(&self, has_key: bool) -> Option<PendingUpgrade> {
        let pop = || {
            let mut waiting = self.waiting.lock();
            let upgrade = waiting.upgrades.pop_front()?;
            waiting.usernames.remove(&upgrade.username);
            Some(upgrade)
        };

        std::iter::from_fn(pop)
            .find_map(|queued| self.plan(&queued.username, &queued.password, &queued.verified_hash, has_key))
    }

    /// Waits for upgrades, computes them while no login needs the pool, and returns the change that stores them.
    pub(crate) async fn next_batch(&self, pool: &HashPool) -> ClusterChange {
        loop {
            if let Some(change) = self.compute_batch(pool).await {
                return change;
            }
        }
    }

    async fn compute_batch(&self, pool: &HashPool) -> Option<ClusterChange> {
        while self.waiting.lock().upgrades.is_empty() {
            self.added.notified().await;
        }

        let key = self.verifiers.wait_for_key().await;
        let with_scram = self.with_scram;
        let mut upgrades = Vec::new();
        let mut verifiers = Vec::new();
        for pending in std::iter::from_fn(|| self.pop_needed(key.is_some())).take(BATCH_MAX) {
            let started = Instant::now();
            let key = key.filter(|_| pending.with_verifier);
            let computed = pool.run(Class::Background, move || pending.compute(with_scram)).await;
            let Some((upgrade, digest)) = computed.flatten() else { continue };

            let UserCredentials { username, password_hash, .. } = upgrade.upgraded.clone();
            verifiers.extend(key.map(|key| UserVerifier { username, password_hash, verifier: key.verifier(digest) }));
            upgrades.push(upgrade);

            // Upgrades use at most half a core.
            sleep(started.elapsed().min(PAUSE_MAX)).await;
        }

        if upgrades.is_empty() {
            return None;
        }

        Some(match key {
            Some(key) => ClusterChange::Verifiers(VerifierChange::Put { key: key.id, upgrades, verifiers }),
            None => ClusterChange::UpgradeHashes(upgrades),
        })
    }
}

impl PendingUpgrade {
    fn compute(self, with_scram: bool) -> Option<(HashUpgrade, PasswordDigest)> {
        let hash = if self.rehash { hash_password(&self.password).ok()? } else { self.verified_hash.clone() };
        let digest = PasswordDigest::new(&self.password, &hash);
        let scram_keys = str::from_utf8(&self.password).ok().filter(|_| with_scram).map(derive_scram_keys);
        let upgraded = UserCredentials { username: self.username, password_hash: PasswordHash(hash), scram_keys };
        Some((HashUpgrade { verified: PasswordHash(self.verified_hash), upgraded }, digest))
    }
}

//! Numbers the passwords of each user, and keeps a replaced one for the overlap of a rotation.
//!
//! A login remembers the number of its password. The hash would not do, because an upgrade changes the hash of the same
//! password, and a stored digest of an imported hash would be as easy to crack as that hash.

use crate::{PasswordHash, PasswordVerifier, Role, ScramKeys, User, access::tags, foreign_hash};
use rollcall_types::{ClusterTime, WallTime};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Replaces a password, and keeps the current one valid for a while. This type is stored.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PasswordRotation {
    pub username: String,
    /// `None` keeps the role.
    pub role: Option<Role>,
    pub password_hash: PasswordHash,
    /// They need the salt of the current keys, because a SCRAM challenge offers one salt for both passwords.
    pub scram_keys: Option<ScramKeys>,
    pub overlap_ends_at: WallTime,
}

/// The password before a rotation, with what was derived from it. This type is stored.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct PreviousPassword {
    pub password_hash: PasswordHash,
    pub scram_keys: Option<ScramKeys>,
    pub verifier: Option<PasswordVerifier>,
    pub ends_at: WallTime,
}

/// Has entries only for the users whose password was replaced. This type is stored.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
pub struct PasswordHistory {
    /// The number of each user's current password. The first password has the number 0.
    pub(crate) numbers: BTreeMap<String, u32>,
    pub(crate) previous: BTreeMap<String, PreviousPassword>,
}

impl PasswordHistory {
    /// Ends the user's overlap too.
    pub(crate) fn record_replacement(&mut self, username: &str) {
        let number = self.numbers.entry(username.to_owned()).or_default();
        *number = number.saturating_add(1);

        self.previous.remove(username);
    }

    pub(crate) fn forget(&mut self, username: &str) {
        self.numbers.remove(username);
        self.previous.remove(username);
    }

    pub(crate) fn insert_restored(&mut self, username: String, number: u32, previous: Option<PreviousPassword>) {
        self.previous.extend(previous.map(|previous| (username.clone(), previous)));
        self.numbers.insert(username, number);
    }
}

/// Identifies the password with which a client has logged in.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PasswordId {
    pub number: u32,
    /// Set for a native hash, which only a new password changes. It shows a replacement during a rolling upgrade, when
    /// the cluster cannot store numbers yet.
    hash_tag: Option<u64>,
}

impl PasswordId {
    #[must_use]
    pub fn from_number(number: u32) -> Self {
        PasswordId { number, hash_tag: None }
    }

    fn new(number: u32, hash: &str) -> Self {
        PasswordId { number, hash_tag: foreign_hash(hash).is_none().then(|| tags::of_password_hash(hash)) }
    }

    fn is(self, number: u32, hash: &str) -> bool {
        self.number == number && self.hash_tag.is_none_or(|tag| tag == tags::of_password_hash(hash))
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PasswordStatus {
    Current,
    /// The password is valid until the overlap ends.
    Previous,
    Replaced,
}

/// A user and its valid passwords, read in one step.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct UserPasswords {
    pub user: User,
    /// The number of the current password.
    pub number: u32,
    /// The previous password, and the deadline of its overlap.
    pub previous: Option<(PreviousPassword, ClusterTime)>,
}

impl UserPasswords {
    /// Drops the previous password if its overlap is over. The state keeps it until the next log entry.
    #[must_use]
    pub fn valid_at(mut self, now: impl FnOnce() -> ClusterTime) -> Self {
        self.previous.take_if(|(_, deadline)| *deadline <= now());
        self
    }

    #[must_use]
    pub fn current_id(&self) -> PasswordId {
        PasswordId::new(self.number, &self.user.password_hash)
    }

    /// Returns the user as it was with its previous password.
    #[must_use]
    pub fn with_previous(&self) -> Option<(User, PasswordId)> {
        let (previous, _) = self.previous.as_ref()?;
        let password_hash = previous.password_hash.0.clone();
        let id = PasswordId::new(self.number.checked_sub(1)?, &password_hash);

        Some((User { username: self.user.username.clone(), password_hash, role: self.user.role }, id))
    }

    #[must_use]
    pub fn status(&self, id: PasswordId) -> PasswordStatus {
        // A higher number comes from a node that is ahead of this one.
        if id.number > self.number || id.is(self.number, &self.user.password_hash) {
            return PasswordStatus::Current;
        }

        match &self.previous {
            Some((previous, _)) if id.is(self.number.saturating_sub(1), &previous.password_hash.0) => {
                PasswordStatus::Previous
            }
            _ => PasswordStatus::Replaced,
        }
    }
}

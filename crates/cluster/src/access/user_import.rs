//! Adds users in batches, and replaces the password hashes that they brought from another broker.

use crate::{ClusterOutcome, ClusterRefusal, ClusterState, PasswordHash, Role, ScramKeys, User, state::limit_reached};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The format version that introduced imports and foreign password hashes.
pub const IMPORT_FORMAT: u8 = 7;

/// Marks a stored hash as foreign. Without it, a foreign Argon2id hash would look like a native one.
const FOREIGN_HASH_MARKER: &str = "$foreign";

/// Returns the stored form of another broker's hash.
#[must_use]
pub fn mark_foreign_hash(hash: &str) -> String {
    format!("{FOREIGN_HASH_MARKER}{hash}")
}

/// Returns the other broker's hash within a stored hash, or `None` if the stored hash is native.
#[must_use]
pub fn foreign_hash(stored: &str) -> Option<&str> {
    stored.strip_prefix(FOREIGN_HASH_MARKER)
}

/// A user name with the stored forms of its password.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct UserCredentials {
    pub username: String,
    pub password_hash: PasswordHash,
    pub scram_keys: Option<ScramKeys>,
}

/// Users to add with role `client`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct UserImport {
    pub users: Vec<UserCredentials>,
    /// Also sets the passwords of existing users with role `client`, and creates deleted users again.
    pub replace: bool,
}

/// What an import does with one user.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum UserImportResult {
    Created,
    Replaced,
    /// The user exists with role `client` and the same hash.
    Unchanged,
    /// The user exists with this role and is kept.
    Exists(Role),
    /// A user of this name was deleted. Creating it again would restore revoked credentials.
    Deleted,
}

impl UserImportResult {
    #[must_use]
    pub fn is_change(self) -> bool {
        matches!(self, UserImportResult::Created | UserImportResult::Replaced)
    }
}

/// A native hash of the same password as a stored foreign hash.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct HashUpgrade {
    /// The stored hash that the password was verified against. The upgrade is skipped if the user has another one.
    pub verified: PasswordHash,
    pub upgraded: UserCredentials,
}

impl ClusterState {
    /// Returns what an import would do with this user. `password_hash` is `None` for a password that is not hashed yet.
    #[must_use]
    pub fn plan_user_import(&self, username: &str, password_hash: Option<&str>, replace: bool) -> UserImportResult {
        match self.users.get(username) {
            None if !replace && self.deleted_users.last_deletion(username).is_some() => UserImportResult::Deleted,
            None => UserImportResult::Created,
            Some(user) if user.role != Role::Client => UserImportResult::Exists(user.role),
            Some(user) if password_hash == Some(&user.password_hash) => UserImportResult::Unchanged,
            Some(_) if replace => UserImportResult::Replaced,
            Some(user) => UserImportResult::Exists(user.role),
        }
    }

    /// Checks that the cluster can import this many new users.
    pub fn ensure_can_import_users(&self, new_users: usize) -> Result<(), ClusterRefusal> {
        self.ensure_format_adopted(IMPORT_FORMAT)?;
        let fits = new_users <= self.users_max().saturating_sub(self.users.len());
        if fits { Ok(()) } else { Err(limit_reached(self.users_max())) }
    }

    pub(crate) fn import_users(&mut self, import: UserImport) -> Result<ClusterOutcome, ClusterRefusal> {
        let UserImport { users, replace } = import;
        let plan = |state: &ClusterState, user: &UserCredentials| {
            state.plan_user_import(&user.username, Some(&user.password_hash.0), replace)
        };
        let created = users.iter().filter(|user| plan(self, user) == UserImportResult::Created);
        self.ensure_can_import_users(created.map(|user| &user.username).collect::<BTreeSet<_>>().len())?;
        let mut outcome = ClusterOutcome::Unchanged;
        for user in users {
            if !plan(self, &user).is_change() {
                continue;
            }
            let UserCredentials { username, password_hash: PasswordHash(hash), scram_keys } = user;
            // Each addition counts as one revision, which `permissions_revision` cancels out.
            outcome =
                self.put_user(User { username: username.clone(), password_hash: hash.clone(), role: Role::Client })?;
            if let Some(keys) = scram_keys {
                self.set_scram_keys(username, &hash, keys)?;
            }
        }
        Ok(outcome)
    }

    pub(crate) fn upgrade_hashes(&mut self, upgrades: Vec<HashUpgrade>) -> Result<ClusterOutcome, ClusterRefusal> {
        self.ensure_format_adopted(IMPORT_FORMAT)?;
        self.ensure_not_restoring()?;
        let mut outcome = ClusterOutcome::Unchanged;
        for HashUpgrade { verified, upgraded } in upgrades {
            let UserCredentials { username, password_hash: PasswordHash(hash), scram_keys } = upgraded;
            let Some(user) = self.users.get_mut(&username).filter(|user| user.password_hash == verified.0) else {
                continue;
            };
            // The password is the same, so no revision is counted: caches stay valid and no client is checked again.
            user.password_hash.clone_from(&hash);
            self.verifiers.by_user.remove(&username);
            if let Some(keys) = scram_keys {
                self.set_scram_keys(username, &hash, keys)?;
            }
            outcome = ClusterOutcome::Done;
        }
        Ok(outcome)
    }
}

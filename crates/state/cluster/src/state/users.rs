//! Changes users and what is derived from their passwords: SCRAM keys, verifiers and upgraded hashes.

use crate::{
    ClusterOutcome, ClusterRefusal, DeletedUsers, HashUpgrade, PasswordHash, PasswordHistory, PasswordRotation,
    PasswordVerifiers, PreviousPassword, Role, ScramKeys, User, UserBatch, UserChange, UserCredentials, UserVerifier,
    VerifierChange,
    state::{ChangeResult, limit_reached},
};
use rollcall_types::WallTime;
use std::collections::{BTreeMap, BTreeSet};

/// The parts of the state that a change of users can touch.
pub(crate) struct Users<'a> {
    pub(super) by_name: &'a mut BTreeMap<String, User>,
    pub(super) scram_keys: &'a mut BTreeMap<String, ScramKeys>,
    pub(super) verifiers: &'a mut PasswordVerifiers,
    pub(super) history: &'a mut PasswordHistory,
    pub(super) counts_passwords: bool,
    pub(super) deleted: &'a mut DeletedUsers,
    pub(super) access_revision: &'a mut u64,
    pub(super) max: usize,
    pub(super) now: WallTime,
    pub(super) has_adopted_format: bool,
}

impl Users<'_> {
    pub(crate) fn put_user(&mut self, user: User) -> ChangeResult {
        match self.by_name.get(&user.username) {
            Some(present) if *present == user => return Ok(ClusterOutcome::Unchanged),
            None if self.by_name.len() >= self.max => return Err(limit_reached(self.max)),
            Some(present) if present.password_hash != user.password_hash => {
                self.scram_keys.remove(&user.username);
                if self.counts_passwords {
                    self.history.record_replacement(&user.username);
                }
            }
            _ => {}
        }

        if let Some(previous) = self.history.previous.get_mut(&user.username) {
            previous.verifier = None;
        }

        self.verifiers.by_user.remove(&user.username);
        self.by_name.insert(user.username.clone(), user);
        Ok(self.bump_access_revision())
    }

    /// Refuses a second overlap, which would lock out the devices that still have the oldest password.
    pub(crate) fn rotate_password(&mut self, rotation: PasswordRotation) -> ChangeResult {
        let PasswordRotation { username, role, password_hash, scram_keys, overlap_ends_at } = rotation;
        let present = self.by_name.get(&username).cloned().ok_or(ClusterRefusal::UnknownUser)?;
        let role = role.unwrap_or(present.role);
        self.ensure_admin_remains(&username, Some(role))?;

        let user = User { username: username.clone(), password_hash: password_hash.0, role };
        if user.password_hash == present.password_hash {
            return self.put_user(user);
        }
        if self.history.previous.contains_key(&username) {
            return Err(ClusterRefusal::OverlapInProgress);
        }

        let previous = PreviousPassword {
            password_hash: PasswordHash(present.password_hash),
            scram_keys: self.scram_keys.get(&username).cloned(),
            verifier: self.verifiers.by_user.get(&username).copied().filter(|_| role == Role::Client),
            ends_at: overlap_ends_at,
        };

        let outcome = self.put_with_keys(user, scram_keys)?;
        self.history.previous.insert(username, previous);
        Ok(outcome)
    }

    pub(crate) fn end_overlap(&mut self, username: &str) -> ChangeResult {
        if !self.by_name.contains_key(username) {
            return Err(ClusterRefusal::UnknownUser);
        }

        match self.history.previous.remove(username) {
            Some(_) => Ok(self.bump_access_revision()),
            None => Ok(ClusterOutcome::Unchanged),
        }
    }

    /// Removes a user and its credentials. The caller records the deletion.
    fn remove_user(&mut self, username: &str) -> Option<User> {
        let user = self.by_name.remove(username)?;
        self.scram_keys.remove(username);
        self.verifiers.by_user.remove(username);
        self.history.forget(username);
        Some(user)
    }

    pub(crate) fn delete_user(&mut self, username: &str) -> ChangeResult {
        self.remove_user(username).ok_or(ClusterRefusal::UnknownUser)?;
        // Record the deletion only once the cluster has adopted a format version. Earlier releases do not record
        // deletions, but they never apply a log entry after that point, so the replicas stay identical.
        if self.has_adopted_format {
            self.deleted.record(username, self.now);
        }
        Ok(self.bump_access_revision())
    }

    /// Skips unknown names, so that a request can be repeated.
    pub(crate) fn delete_users(&mut self, mut names: BTreeSet<String>) -> ChangeResult {
        let is_admin = |user: &User| user.role == Role::Admin;
        let deletes_admin = names.iter().any(|name| self.by_name.get(name).is_some_and(is_admin));
        if deletes_admin && !self.by_name.values().any(|user| is_admin(user) && !names.contains(&user.username)) {
            return Err(ClusterRefusal::LastAdmin);
        }

        names.retain(|name| self.remove_user(name).is_some());
        if names.is_empty() {
            return Ok(ClusterOutcome::Unchanged);
        }

        self.deleted.record_all(&names, self.now);
        Ok(self.bump_access_revision())
    }

    /// Rejects deleting or demoting the last administrator, which would lock operators out. A cluster without an
    /// administrator is not affected.
    pub(crate) fn ensure_admin_remains(&self, username: &str, role: Option<Role>) -> Result<(), ClusterRefusal> {
        let is_admin = |user: &User| user.role == Role::Admin;
        let was_admin = self.by_name.get(username).is_some_and(is_admin);
        let others = || self.by_name.values().any(|user| is_admin(user) && user.username != username);
        if was_admin && role != Some(Role::Admin) && !others() { Err(ClusterRefusal::LastAdmin) } else { Ok(()) }
    }

    fn bump_access_revision(&mut self) -> ClusterOutcome {
        *self.access_revision += 1;
        ClusterOutcome::Done
    }

    /// Stores the keys derived from the password with this hash. Keys are proposed after the password, so they are
    /// rejected if the password has changed in between.
    pub(crate) fn set_scram_keys(&mut self, username: String, password_hash: &str, keys: ScramKeys) -> ChangeResult {
        let user = self.by_name.get(&username).ok_or(ClusterRefusal::UnknownUser)?;
        if user.password_hash != password_hash {
            return Err(ClusterRefusal::ConditionFailed);
        }

        if self.scram_keys.get(&username) == Some(&keys) {
            return Ok(ClusterOutcome::Unchanged);
        }

        self.scram_keys.insert(username, keys);
        Ok(self.bump_access_revision())
    }

    /// No permission changes, so this counts no access revision.
    pub(crate) fn change_verifiers(&mut self, change: VerifierChange) -> ChangeResult {
        match change {
            VerifierChange::SetKey { expected, new } if expected == self.verifiers.key => {
                if new.as_ref().map(|key| key.id) != self.verifiers.key_id() {
                    self.verifiers.by_user.clear();
                    self.history.previous.values_mut().for_each(|previous| previous.verifier = None);
                }
                self.verifiers.key = new;
            }
            VerifierChange::Put { key, upgrades, verifiers } if Some(key) == self.verifiers.key_id() => {
                self.upgrade_hashes(upgrades)?;
                for UserVerifier { username, password_hash, verifier } in verifiers {
                    let Some(user) = self.by_name.get(&username).filter(|user| user.role == Role::Client) else {
                        continue;
                    };

                    if user.password_hash == password_hash.0 {
                        self.verifiers.by_user.insert(username, verifier);
                    } else if let Some(previous) = self.history.previous.get_mut(&username)
                        && previous.password_hash == password_hash
                    {
                        previous.verifier = Some(verifier);
                    }
                }
            }
            VerifierChange::SetKey { .. } | VerifierChange::Put { .. } => return Err(ClusterRefusal::ConditionFailed),
        }

        Ok(ClusterOutcome::Done)
    }

    pub(crate) fn upgrade_hashes(&mut self, upgrades: Vec<HashUpgrade>) -> ChangeResult {
        let mut outcome = ClusterOutcome::Unchanged;
        for HashUpgrade { verified, upgraded } in upgrades {
            let UserCredentials { username, password_hash: PasswordHash(hash), scram_keys } = upgraded;
            let Some(user) = self.by_name.get_mut(&username).filter(|user| user.password_hash == verified.0) else {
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

    pub(crate) fn apply_batch(&mut self, batch: UserBatch) -> ChangeResult {
        self.check_batch(&batch)?;

        let revision = *self.access_revision;
        let mut puts = Vec::new();
        let mut deleted = BTreeSet::new();
        for (_, change) in batch.0 {
            match change {
                UserChange::Put(user, keys) => puts.push((user, keys)),
                UserChange::Delete(name) => deleted.extend(self.remove_user(&name).map(|user| user.username)),
            }
        }

        if !deleted.is_empty() {
            self.deleted.record_all(&deleted, self.now);
            self.bump_access_revision();
        }

        for (user, keys) in puts {
            self.put_with_keys(user, keys)?;
        }

        Ok(if *self.access_revision == revision { ClusterOutcome::Unchanged } else { ClusterOutcome::Done })
    }

    fn check_batch(&self, batch: &UserBatch) -> Result<(), ClusterRefusal> {
        let names: BTreeSet<&str> = batch.usernames().collect();
        let is_met = batch
            .0
            .iter()
            .all(|(only_if, change)| only_if.is_met_by(self.by_name.get(change.username()).map(User::tag)));
        if !is_met || names.len() < batch.0.len() {
            return Err(ClusterRefusal::ConditionFailed);
        }

        let replaced = || names.iter().filter_map(|name| self.by_name.get(*name));
        if self.by_name.len() - replaced().count() + batch.puts().count() > self.max {
            return Err(limit_reached(self.max));
        }

        let is_admin = |user: &User| user.role == Role::Admin;
        let untouched = self.by_name.values().filter(|user| !names.contains(user.username.as_str()));
        if replaced().any(is_admin) && !batch.puts().chain(untouched).any(is_admin) {
            return Err(ClusterRefusal::LastAdmin);
        }

        Ok(())
    }

    pub(crate) fn put_with_keys(&mut self, user: User, keys: Option<ScramKeys>) -> ChangeResult {
        let outcome = self.put_user(user.clone())?;
        if let Some(keys) = keys {
            self.set_scram_keys(user.username, &user.password_hash, keys)?;
        }
        Ok(outcome)
    }
}

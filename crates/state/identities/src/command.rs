//! The replicated commands and their outcomes. These types are stored: add variants only at the end, and only with a
//! new format version.

use crate::{DeviceKey, Identity, Properties};
use rollcall_types::ClientId;
use serde::{Deserialize, Serialize};

/// The changes in one log entry.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct IdentityCommand {
    /// The leader's limit for the partition. It is part of the command so that all replicas apply the same one.
    pub bytes_max: u64,
    pub changes: Vec<(ClientId, IdentityChange)>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum IdentityChange {
    /// Creates or updates an identity.
    Put(IdentityUpdate),
    Delete,
    /// Stores an identity from a backup, without checking the limit.
    Restore(Identity),
    /// Like `Put`, but keeps the stored properties that the update does not name.
    Merge(IdentityUpdate),
    /// Like `Put`, or like `Merge` if `merge` is set, and also sets or removes the user name.
    PutWithUsername {
        update: IdentityUpdate,
        merge: bool,
        username: Option<String>,
    },
}

/// `None` keeps the stored value. A new identity is enabled and has no properties by default.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct IdentityUpdate {
    pub only_if: Precondition,
    pub enabled: Option<bool>,
    pub primary_key: KeyUpdate,
    pub secondary_key: KeyUpdate,
    pub properties: Option<Properties>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Precondition {
    None,
    Absent,
    Present,
    /// The identity exists, and has this [`Identity::tag`]. Since format 11.
    Tagged(u64),
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum KeyUpdate {
    Set(DeviceKey),
    /// An existing identity keeps its key, and a new one gets this one.
    Initial(DeviceKey),
}

/// The result of one [`IdentityChange`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum IdentityOutcome {
    Created,
    Updated,
    Unchanged,
    Deleted,
    NotFound,
    /// An identity exists that the precondition excludes.
    AlreadyExists,
    /// The partition's identities have reached their size limit.
    Full,
    /// A merge would give the identity too many properties.
    TooManyProperties,
}

impl IdentityOutcome {
    /// Corrects the outcome of a retry, which may have found the effect of its own earlier attempt.
    #[must_use]
    pub fn after_retry(self, previewed: IdentityOutcome) -> IdentityOutcome {
        match (self, previewed) {
            (Self::Updated | Self::Unchanged, Self::Created | Self::Updated) => previewed,
            _ => self,
        }
    }
}

impl KeyUpdate {
    fn resolve(self, stored: Option<&DeviceKey>) -> DeviceKey {
        match (self, stored) {
            (KeyUpdate::Initial(_), Some(stored)) => stored.clone(),
            (KeyUpdate::Set(key) | KeyUpdate::Initial(key), _) => key,
        }
    }
}

impl IdentityUpdate {
    /// Returns true if a new identity would get no keys.
    #[must_use]
    pub fn is_keyless(&self) -> bool {
        [&self.primary_key, &self.secondary_key]
            .into_iter()
            .all(|(KeyUpdate::Set(key) | KeyUpdate::Initial(key))| key.reveal().is_none())
    }

    /// Adds the stored properties that the update does not name.
    pub(crate) fn merged_with(mut self, stored: Option<&Identity>) -> Self {
        if let Some((given, stored)) = self.properties.as_mut().zip(stored) {
            let omitted = stored.properties.iter().filter(|old| given.iter().all(|new| new.0 != old.0));
            *given = given.iter().chain(omitted).cloned().collect();
            // The stored order stays, so that repeating a merge changes nothing.
            given.sort_by_key(|new| stored.properties.iter().take_while(|old| old.0 != new.0).count());
        }
        self
    }

    /// Returns the identity that results from this update.
    #[must_use]
    pub fn resolve(self, stored: Option<&Identity>, now_ms: u64) -> Identity {
        Identity {
            enabled: self.enabled.or(stored.map(|stored| stored.enabled)).unwrap_or(true),
            username: stored.and_then(|stored| stored.username.clone()),
            primary_key: self.primary_key.resolve(stored.map(|stored| &stored.primary_key)),
            secondary_key: self.secondary_key.resolve(stored.map(|stored| &stored.secondary_key)),
            properties: self.properties.or_else(|| stored.map(|stored| stored.properties.clone())).unwrap_or_default(),
            created_at_ms: stored.map_or(now_ms, |stored| stored.created_at_ms),
        }
    }
}

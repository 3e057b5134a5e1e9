//! The steps that restore access control data (users, policies, tokens and so on) and resources from another cluster's
//! backup. During a restore, no node serves clients and management changes are rejected. The data takes effect only
//! when all parts have arrived.
//!
//! Parts are numbered, so a late or duplicate part has no effect. Partitions restore their own data; the proposer of
//! `Complete` must first verify that they have finished.

use crate::{
    AccessState, Actor, ApiToken, AuditRecord, Authority, BlockRule, DeviceCertificate, PasswordHistory,
    PasswordVerifier, PasswordVerifiers, Policy, PreviousPassword, ResourceKey, Resources, RevocationList,
    RevocationLists, ScramKeys, StoredResource, User, WrappedVerifierKey,
};
use rollcall_types::{BackupId, ClusterTime, formats};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum RestoreStep {
    /// Starts the restore. No incarnations are assigned until it ends. It is rejected if existing data would be lost.
    Begin {
        backup: BackupId,
        /// The number of partitions for which the proposer splits the backup.
        partitions: u16,
        by: Actor,
        attempt: u64,
    },
    /// Stages one part of the access control data until the restore completes.
    Accounts {
        backup: BackupId,
        /// The part number. Parts are numbered consecutively from 0.
        number: u32,
        items: Vec<RestoredItem>,
    },
    /// Replaces the access control data with the staged data, after all partitions have restored theirs.
    Complete {
        backup: BackupId,
        /// The total number of `Accounts` commands, each of which carried one part of the backup's access control data.
        accounts: u32,
    },
    /// Cancels the restore because a partition was not empty and no partition has restored any data yet. Only the
    /// restore attempt that sent `Begin` can cancel it.
    Abandon {
        backup: BackupId,
        /// The attempt id from `Begin`.
        attempt: u64,
    },
}

impl RestoreStep {
    /// Returns the format that the cluster must have adopted for this step.
    #[must_use]
    pub fn format_version(&self) -> u8 {
        let RestoreStep::Accounts { items, .. } = self else { return formats::MIN_SERVING_FORMAT };
        let versions = items.iter().filter_map(|item| match item {
            RestoredItem::Resource(_, resource) => Some(resource.content.format_version()),
            RestoredItem::PasswordHistory { .. } => Some(formats::PASSWORD_ROTATION),
            _ => None,
        });

        versions.fold(formats::MIN_SERVING_FORMAT, u8::max)
    }
}

/// One object from a backup. This type is stored: add variants only at the end.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum RestoredItem {
    User(User),
    /// The next policy in evaluation order.
    Policy(Policy),
    BlockRule(BlockRule),
    Token(ApiToken),
    Audit(AuditRecord),
    /// A user name and that user's SCRAM-SHA-256 keys.
    ScramKeys(String, ScramKeys),
    /// A certificate authority with its id.
    Authority(String, Authority),
    Certificate(String, DeviceCertificate),
    /// Added in format version 7.
    Resource(ResourceKey, StoredResource),
    /// This variant and the next were added in format version 8.
    VerifierKey(WrappedVerifierKey),
    /// A user name and that user's verifier.
    Verifier(String, PasswordVerifier),
    /// Added in format version 9.
    RevocationList(RevocationList),
    /// Added in format version 11.
    PasswordHistory {
        username: String,
        number: u32,
        previous: Option<PreviousPassword>,
    },
}

/// Records how much of a backup has been restored. The record stays in the cluster state after the restore completes.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct RestoreProgress {
    pub(crate) backup: BackupId,
    pub(crate) by: Actor,
    pub(crate) attempt: u64,
    /// The sequence number of the next expected part of the backup's access control data (`Accounts`).
    pub(crate) next: u32,
    pub(crate) waiting: StagedAccessData,
    pub(crate) completed_at: Option<ClusterTime>,
}

/// The access control data that is staged until the restore completes.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
pub(crate) struct StagedAccessData {
    pub(crate) users: BTreeMap<String, User>,
    pub(crate) policies: Vec<Policy>,
    pub(crate) access: AccessState,
}

impl RestoreProgress {
    #[must_use]
    pub fn backup(&self) -> BackupId {
        self.backup
    }

    /// Returns when the restore completed, or `None` while it is in progress.
    #[must_use]
    pub fn completed_at(&self) -> Option<ClusterTime> {
        self.completed_at
    }
}

impl StagedAccessData {
    pub(crate) fn insert(
        &mut self,
        item: RestoredItem,
        resources: &mut Resources,
        verifiers: &mut PasswordVerifiers,
        lists: &mut RevocationLists,
        history: &mut PasswordHistory,
    ) {
        let access = &mut self.access;
        match item {
            RestoredItem::User(user) => _ = self.users.insert(user.username.clone(), user),
            RestoredItem::Policy(policy) => self.policies.push(policy),
            RestoredItem::BlockRule(rule) => _ = access.block_rules.insert(rule.name.clone(), rule),
            RestoredItem::Token(token) => _ = access.tokens.insert(token.id.clone(), token),
            RestoredItem::Audit(record) => {
                access.audited = access.audited.max(record.number);
                access.audit.push_back(record);
            }
            RestoredItem::ScramKeys(username, keys) => _ = access.scram_keys.insert(username, keys),
            RestoredItem::Authority(id, authority) => _ = access.authorities.insert(id, authority),
            RestoredItem::Certificate(id, certificate) => _ = access.certificates.insert(id, certificate),
            RestoredItem::Resource(key, resource) => resources.insert_restored(key, resource),
            // Verifiers need no staging: one matches only together with its user's hash, which is staged.
            RestoredItem::VerifierKey(key) => verifiers.key = Some(key),
            RestoredItem::Verifier(username, verifier) => _ = verifiers.by_user.insert(username, verifier),
            // Lists need no staging either: a restore begins without any, and no client connects until it ends.
            RestoredItem::RevocationList(list) => _ = lists.0.insert(list.id.clone(), list),
            // The history is ignored until the restore ends.
            RestoredItem::PasswordHistory { username, number, previous } => {
                history.insert_restored(username, number, previous);
            }
        }
    }
}

impl PasswordVerifiers {
    pub(crate) fn into_restore_items(self, history: &PasswordHistory) -> impl Iterator<Item = RestoredItem> + use<> {
        let is_used = !self.by_user.is_empty() || history.previous.values().any(|previous| previous.verifier.is_some());
        let key = self.key.filter(|_| is_used).map(RestoredItem::VerifierKey);
        key.into_iter().chain(self.by_user.into_iter().map(|(name, verifier)| RestoredItem::Verifier(name, verifier)))
    }
}

impl PasswordHistory {
    pub(crate) fn into_restore_items(self) -> impl Iterator<Item = RestoredItem> {
        let PasswordHistory { numbers, mut previous } = self;

        numbers.into_iter().map(move |(username, number)| {
            let previous = previous.remove(&username);
            RestoredItem::PasswordHistory { username, number, previous }
        })
    }
}

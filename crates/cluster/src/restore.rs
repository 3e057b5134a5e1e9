//! Restores access control data (users, policies, tokens, certificates and so on) and resources from another cluster's
//! backup. During a restore, no node serves clients and management changes are rejected. The data takes effect only
//! when all parts have arrived.
//!
//! Parts are numbered, so a late or duplicate part has no effect. Partitions restore their own data; the proposer of
//! `Complete` must first verify that they have finished.

use crate::{
    AccessState, Actor, ApiToken, AuditRecord, Authority, BlockRule, ClusterOutcome, ClusterRefusal, ClusterState,
    DeviceCertificate, IMPORT_FORMAT, PasswordVerifier, PasswordVerifiers, Policy, ResourceKey, Resources, Role,
    ScramKeys, StoredResource, User, VERIFIERS_FORMAT, WrappedVerifierKey, foreign_hash,
};
use rollcall_types::{BackupId, ClusterTime};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum RestoreStep {
    /// Starts the restore. No incarnations are assigned until it ends. It is rejected if existing data would be lost.
    Begin {
        backup: BackupId,
        /// The number of partitions in the backup.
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

/// The format version that introduced restores.
const RESTORE_FORMAT: u8 = 3;

impl RestoreStep {
    /// Returns the oldest format version that can encode this step.
    #[must_use]
    pub fn format_version(&self) -> u8 {
        let RestoreStep::Accounts { items, .. } = self else { return RESTORE_FORMAT };
        let versions = items.iter().map(|item| match item {
            RestoredItem::Resource(_, resource) => resource.content.format_version(),
            RestoredItem::User(user) if foreign_hash(&user.password_hash).is_some() => IMPORT_FORMAT,
            RestoredItem::VerifierKey(_) | RestoredItem::Verifier(..) => VERIFIERS_FORMAT,
            _ => RESTORE_FORMAT,
        });
        versions.max().unwrap_or(RESTORE_FORMAT)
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
}

/// Records how much of a backup has been restored. The record stays in the cluster state after the restore completes.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct RestoreProgress {
    backup: BackupId,
    by: Actor,
    attempt: u64,
    /// The sequence number of the next expected part of the backup's access control data (`Accounts`).
    next: u32,
    waiting: StagedAccessData,
    completed_at: Option<ClusterTime>,
}

/// The access control data that is staged until the restore completes.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
struct StagedAccessData {
    users: BTreeMap<String, User>,
    policies: Vec<Policy>,
    access: AccessState,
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
    fn insert(&mut self, item: RestoredItem, resources: &mut Resources, verifiers: &mut PasswordVerifiers) {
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
        }
    }
}

impl ClusterState {
    #[must_use]
    pub fn restore(&self) -> Option<&RestoreProgress> {
        self.restore.as_ref()
    }

    /// Returns true while a restore is in progress. No node serves clients during that time.
    #[must_use]
    pub fn is_restoring(&self) -> bool {
        self.restore.as_ref().is_some_and(|restore| restore.completed_at.is_none())
    }

    /// Attaches the restore progress that was loaded from a snapshot.
    #[must_use]
    pub fn with_restore(self, restore: Option<RestoreProgress>) -> Self {
        ClusterState { restore, ..self }
    }

    /// Converts the access control data and the resources into the items that another cluster restores.
    pub fn into_restore_items(self) -> impl Iterator<Item = RestoredItem> {
        let ClusterState { users, policies, access, resources, verifiers, .. } = self;
        let resources: Vec<_> = resources.iter().map(|(key, one)| RestoredItem::Resource(key, one.clone())).collect();
        let users = users.into_values().map(RestoredItem::User);
        let rules = access.block_rules.into_values().map(RestoredItem::BlockRule);
        let tokens = access.tokens.into_values().map(RestoredItem::Token);
        let keys = access.scram_keys.into_iter().map(|(name, keys)| RestoredItem::ScramKeys(name, keys));
        let authorities = access.authorities.into_iter().map(|(id, one)| RestoredItem::Authority(id, one));
        let certificates = access.certificates.into_iter().map(|(id, one)| RestoredItem::Certificate(id, one));
        users
            .chain(policies.into_iter().map(RestoredItem::Policy))
            .chain(rules)
            .chain(tokens)
            .chain(access.audit.into_iter().map(RestoredItem::Audit))
            .chain(keys)
            .chain(authorities)
            .chain(certificates)
            .chain(resources)
            .chain(verifiers.into_restore_items())
    }

    pub(crate) fn ensure_not_restoring(&self) -> Result<(), ClusterRefusal> {
        if self.is_restoring() { Err(ClusterRefusal::Restoring) } else { Ok(()) }
    }

    pub(crate) fn restore_step(&mut self, step: RestoreStep) -> Result<ClusterOutcome, ClusterRefusal> {
        self.ensure_format_adopted(step.format_version())?;
        match step {
            RestoreStep::Begin { backup, partitions, by, attempt } => {
                self.begin_restore(backup, partitions, by, attempt)
            }
            RestoreStep::Accounts { backup, number, items } => {
                let restore = self.restore.as_mut().filter(|restore| restore.backup == backup);
                let restore = restore.ok_or(ClusterRefusal::OtherRestore)?;
                if restore.completed_at.is_none() && restore.next == number {
                    items
                        .into_iter()
                        .for_each(|item| restore.waiting.insert(item, &mut self.staged_resources, &mut self.verifiers));
                    restore.next += 1;
                }
                Ok(ClusterOutcome::Restoring { next: restore.next })
            }
            RestoreStep::Complete { backup, accounts } => self.complete_restore(backup, accounts),
            RestoreStep::Abandon { backup, attempt } => {
                let is_this = |restore: &mut RestoreProgress| {
                    restore.backup == backup && restore.attempt == attempt && restore.completed_at.is_none()
                };
                match self.restore.take_if(is_this) {
                    Some(_) => {
                        self.staged_resources = Resources::default();
                        self.verifiers.by_user.clear();
                        Ok(ClusterOutcome::Done)
                    }
                    None => Ok(ClusterOutcome::Unchanged),
                }
            }
        }
    }

    fn begin_restore(
        &mut self,
        backup: BackupId,
        partitions: u16,
        by: Actor,
        attempt: u64,
    ) -> Result<ClusterOutcome, ClusterRefusal> {
        if let Some(restore) = &self.restore {
            return match restore.backup == backup {
                true if restore.completed_at.is_some() => Ok(ClusterOutcome::Unchanged),
                true => Ok(ClusterOutcome::Restoring { next: restore.next }),
                false => Err(ClusterRefusal::OtherRestore),
            };
        }
        let present = self.facts.as_ref().map_or(0, |facts| facts.partitions);
        if present != partitions {
            return Err(ClusterRefusal::OtherPartitions { present, wanted: partitions });
        }
        if !self.has_only_bootstrap_data() {
            return Err(ClusterRefusal::NotEmpty);
        }
        self.verifiers.by_user.clear();
        self.restore = Some(RestoreProgress {
            backup,
            by,
            attempt,
            next: 0,
            waiting: StagedAccessData::default(),
            completed_at: None,
        });
        Ok(ClusterOutcome::Restoring { next: 0 })
    }

    /// Returns true if users, policies and rules are unchanged since bootstrap. Drains, leaves and backups are ignored,
    /// and so are SCRAM keys, which the initial users receive after bootstrap.
    fn has_only_bootstrap_data(&self) -> bool {
        let AccessState { block_rules, tokens, audit, authorities, certificates, .. } = &self.access;
        let harmless = ["set_scram_keys", "drain", "undrain", "leave", "take_backup"];
        block_rules.is_empty()
            && tokens.is_empty()
            && authorities.is_empty()
            && certificates.is_empty()
            && self.resources.is_unused()
            && audit.iter().all(|record| harmless.contains(&record.action.as_str()))
    }

    fn complete_restore(&mut self, backup: BackupId, accounts: u32) -> Result<ClusterOutcome, ClusterRefusal> {
        let (time, now) = (self.time, self.real_now());
        let restore = self.restore.as_mut().filter(|restore| restore.backup == backup);
        let restore = restore.ok_or(ClusterRefusal::OtherRestore)?;
        if restore.completed_at.is_some() {
            return Ok(ClusterOutcome::Unchanged);
        }
        if restore.next != accounts {
            return Ok(ClusterOutcome::Restoring { next: restore.next });
        }
        restore.completed_at = Some(time);
        let by = restore.by.clone();
        let StagedAccessData { mut users, policies, access } = std::mem::take(&mut restore.waiting);
        // If the backup has no administrator, keep the current ones so that operators are not locked out.
        if !users.values().any(|user| user.role == Role::Admin) {
            let admins = self.users.values().filter(|user| user.role == Role::Admin);
            users.extend(admins.map(|user| (user.username.clone(), user.clone())));
        }
        let draining = std::mem::take(&mut self.access.draining);
        (self.users, self.policies) = (users, policies);
        self.access = AccessState { draining, ..access };
        // No revision decreases, because a restore begins only in a cluster that never had a resource.
        self.resources = std::mem::take(&mut self.staged_resources);
        self.access.append_audit_record(now, by, 0, ("restore", backup.to_string(), String::new()));
        Ok(self.bump_access_revision())
    }
}

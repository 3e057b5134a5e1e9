//! The storage format that all members have agreed to write, and the parts of the state in snapshots and backups.

use crate::{
    AccessState, ClusterOutcome, ClusterRefusal, ClusterState, DeletedUsers, InboxGroups, KeptAccess, Liveness,
    POLICIES_MAX, POLICIES_MAX_FORMAT_7, PasswordHistory, PasswordVerifiers, Resources, RestoreProgress, RestoredItem,
    RevocationLists, USERS_MAX, USERS_MAX_FORMAT_7, WrittenOffsets, policy::upgrade::keep_access,
};
use rollcall_types::{NodeId, RealTime, WallTime, formats};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// A part of the state that was added in format 7 or later. This type is stored: add variants only at the end.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum SnapshotSection {
    Format(u8),
    DeletedUsers(DeletedUsers),
    Resources(Resources),
    /// The resources of a restore in progress.
    StagedResources(Resources),
    /// Added in format 8.
    Verifiers(PasswordVerifiers),
    /// Added in format 8.
    LastBackup(WallTime),
    /// Added in format 9.
    WrittenOffsets(WrittenOffsets),
    /// Added in format 9.
    RevocationLists(RevocationLists),
    /// Added in format 11.
    PasswordHistory(PasswordHistory),
}

impl ClusterState {
    pub(crate) fn adopt_format(&mut self, version: u8, asked: &BTreeSet<NodeId>) -> ClusterOutcome {
        let all_agreed = self.members.keys().all(|node| asked.contains(node));
        if !all_agreed || self.inbox_groups.is_none() || version <= self.format_version_in_use() {
            return ClusterOutcome::Unchanged;
        }

        let had_confinement = self.has_confinement();
        self.adopted_format = Some(version);
        self.access_revision += u64::from(self.has_confinement() != had_confinement);
        ClusterOutcome::Done
    }

    pub(crate) fn adopt_confinement(&mut self, kept: KeptAccess, asked: &BTreeSet<NodeId>) -> ClusterOutcome {
        let outcome = self.adopt_format(formats::CONFINING_POLICIES, asked);
        if outcome == ClusterOutcome::Done {
            keep_access(&mut self.policies, kept);
        }

        outcome
    }

    /// Gives the state in a backup the policies that an upgrade of its cluster would have added.
    #[must_use]
    pub fn with_kept_access(mut self, kept: KeptAccess) -> Self {
        if !self.has_confinement() {
            keep_access(&mut self.policies, kept);
        }

        self
    }

    /// Rejects data that a member on the previous release could not read.
    pub fn ensure_format_adopted(&self, version: u8) -> Result<(), ClusterRefusal> {
        let is_adopted = version <= formats::MIN_SERVING_FORMAT || version <= self.format_version_in_use();
        if is_adopted { Ok(()) } else { Err(ClusterRefusal::OlderMembers) }
    }

    /// Returns the sections that a snapshot stores after the format 6 data. It is empty until a format is adopted.
    #[must_use]
    pub fn sections(&self) -> Vec<SnapshotSection> {
        let mut sections: Vec<_> = self.adopted_format.map(SnapshotSection::Format).into_iter().collect();
        if !self.deleted_users.is_empty() {
            sections.push(SnapshotSection::DeletedUsers(self.deleted_users.clone()));
        }

        if !self.resources.is_unused() {
            sections.push(SnapshotSection::Resources(self.resources.clone()));
        }

        if !self.staged_resources.is_unused() {
            sections.push(SnapshotSection::StagedResources(self.staged_resources.clone()));
        }

        if self.verifiers.key().is_some() {
            sections.push(SnapshotSection::Verifiers(self.verifiers.clone()));
        }

        sections.extend(self.last_backup_at.map(SnapshotSection::LastBackup));
        if !self.written_offsets.is_empty() {
            sections.push(SnapshotSection::WrittenOffsets(self.written_offsets.clone()));
        }

        if !self.revocation_lists.0.is_empty() {
            sections.push(SnapshotSection::RevocationLists(self.revocation_lists.clone()));
        }

        if !self.password_history.numbers.is_empty() {
            sections.push(SnapshotSection::PasswordHistory(self.password_history.clone()));
        }

        sections
    }

    /// Attaches the sections that were loaded from a snapshot.
    #[must_use]
    pub fn with_sections(mut self, sections: Vec<SnapshotSection>) -> Self {
        for section in sections {
            match section {
                SnapshotSection::Format(version) => self.adopted_format = Some(version),
                SnapshotSection::DeletedUsers(deleted) => self.deleted_users = deleted,
                SnapshotSection::Resources(resources) => self.resources = resources,
                SnapshotSection::StagedResources(staged) => self.staged_resources = staged,
                SnapshotSection::Verifiers(verifiers) => self.verifiers = verifiers,
                SnapshotSection::LastBackup(at) => self.last_backup_at = Some(at),
                SnapshotSection::WrittenOffsets(offsets) => self.written_offsets = offsets,
                SnapshotSection::RevocationLists(lists) => self.revocation_lists = lists,
                SnapshotSection::PasswordHistory(history) => self.password_history = history,
            }
        }

        self
    }

    /// Returns a format version that the log already uses, so that every member must be able to read it. Returns 0 if
    /// the state shows no use of version 4 or later.
    #[must_use]
    pub fn format_version_in_use(&self) -> u8 {
        if let Some(adopted) = self.adopted_format {
            return adopted;
        }

        match (self.real_time.is_empty(), self.liveness.is_unused()) {
            _ if self.inbox_groups.is_some() => 6,
            (false, _) => 5,
            (true, false) => 4,
            (true, true) => 0,
        }
    }

    pub(crate) fn users_max(&self) -> usize {
        if self.format_version_in_use() >= formats::IMPORTS { USERS_MAX_FORMAT_7 } else { USERS_MAX }
    }

    pub(crate) fn policies_max(&self) -> usize {
        if self.format_version_in_use() >= formats::IMPORTS { POLICIES_MAX_FORMAT_7 } else { POLICIES_MAX }
    }

    /// Attaches the real-time mapping that was loaded from a snapshot.
    #[must_use]
    pub fn with_real_time(self, real_time: RealTime) -> Self {
        ClusterState { real_time, ..self }
    }

    /// Attaches the access state that was loaded from a snapshot.
    #[must_use]
    pub fn with_access(self, access: AccessState) -> Self {
        ClusterState { access, ..self }
    }

    /// Attaches the restore progress that was loaded from a snapshot.
    #[must_use]
    pub fn with_restore(self, restore: Option<RestoreProgress>) -> Self {
        ClusterState { restore, ..self }
    }

    /// Attaches the liveness state that was loaded from a snapshot.
    #[must_use]
    pub fn with_liveness(self, liveness: Liveness) -> Self {
        ClusterState { liveness, ..self }
    }

    /// Attaches the inbox group state that was loaded from a snapshot.
    #[must_use]
    pub fn with_inbox_groups(self, inbox_groups: Option<InboxGroups>) -> Self {
        ClusterState { inbox_groups, ..self }
    }

    /// Converts the access control data and the resources into the items that another cluster restores.
    pub fn into_restore_items(self) -> impl Iterator<Item = RestoredItem> {
        let ClusterState { users, policies, access, resources, verifiers, revocation_lists, password_history, .. } =
            self;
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
            .chain(revocation_lists.0.into_values().map(RestoredItem::RevocationList))
            .chain(resources)
            .chain(verifiers.into_restore_items(&password_history))
            .chain(password_history.into_restore_items())
    }
}

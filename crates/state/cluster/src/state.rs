//! The cluster group's replicated state machine. The same commands in the same order must produce the same state on
//! every member and in every release. Therefore `apply` checks only the invariants that the state relies on; the
//! proposer validates the syntax of policies and users.

mod access;
mod dependent_tokens;
pub(crate) mod limit_changes;
mod managed;
mod policies;
mod resources;
mod restore;
mod revocation_lists;
pub(crate) mod topology;
mod users;

use crate::{
    AccessState, ApiToken, BlockRule, ClusterBootstrap, ClusterChange, ClusterCommand, ClusterOutcome, ClusterRefusal,
    CompiledPolicies, DeletedUsers, Effect, EndTime, InboxGroups, Liveness, MUTE_KIND, Member, PasswordVerifier,
    PasswordVerifiers, Policy, PreviousPassword, Resources, RestoreProgress, User, UserPasswords, VerifierKeyId,
    state::users::Users,
};
use rollcall_types::{ClusterTime, GroupId, Incarnation, LogIndex, NodeId, PartitionId, RealTime, WallTime, formats};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// An upper bound on the total number of users, SCRAM keys, tokens and certificates.
const BULK_ADDITIONS_MAX: u64 = 1 << 32;

pub(crate) type ChangeResult = Result<ClusterOutcome, ClusterRefusal>;

/// The settings with which the cluster was bootstrapped. Only `replicas` changes afterwards.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct ClusterSettings {
    /// The cluster's id, as 32 hexadecimal digits.
    pub cluster_id: String,
    pub name: String,
    pub partitions: u16,
    /// The current replication factor. The placement follows it one move at a time.
    pub replicas: u8,
    /// The lease duration at bootstrap. [`ClusterState::granted_lease_ms`] returns the current one.
    pub lease_ms: u32,
    /// How long the record of an offline client without a session is retained, in seconds.
    pub offline_record_keep_s: u32,
    pub formed_at: ClusterTime,
}

/// Members, incarnations, placement, users and policies. The default value is a cluster that is not bootstrapped yet.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
pub struct ClusterState {
    pub(crate) applied: LogIndex,
    pub(crate) time: ClusterTime,
    pub(crate) facts: Option<ClusterSettings>,
    pub(crate) members: BTreeMap<NodeId, Member>,
    /// Removed members, each with its highest retired incarnation.
    pub(crate) departed: BTreeMap<NodeId, Incarnation>,
    pub(crate) placement: BTreeMap<PartitionId, Vec<NodeId>>,
    /// The partitions whose Raft membership is not yet confirmed to match the placement, each with its former replicas
    /// that may still vote.
    pub(crate) moving: BTreeMap<PartitionId, BTreeSet<NodeId>>,
    pub(crate) users: BTreeMap<String, User>,
    pub(crate) policies: Vec<Policy>,
    pub(crate) access_revision: u64,
    /// The record of deleted users. Snapshots store it in a separate section, unless it is empty.
    #[serde(skip)]
    pub(crate) deleted_users: crate::DeletedUsers,
    /// Further access control data, such as tokens and certificates. Snapshots store it after the directly serialized
    /// fields, unless it is empty.
    #[serde(skip)]
    pub(crate) access: AccessState,
    /// The state of the restore from a backup, if there was one. Snapshots store it after `access`.
    #[serde(skip)]
    pub(crate) restore: Option<RestoreProgress>,
    /// The failure detection state, such as which nodes are unresponsive. Snapshots store it after `restore`, unless it
    /// is empty.
    #[serde(skip)]
    pub(crate) liveness: Liveness,
    /// The mapping from cluster time to real time. Snapshots store it after `liveness`, unless it is empty.
    #[serde(skip)]
    pub(crate) real_time: RealTime,
    /// The state of the inbox groups, once they are created. Snapshots store it after `real_time`.
    #[serde(skip)]
    pub(crate) inbox_groups: Option<InboxGroups>,
    /// The data format version that the cluster has adopted. Snapshots store it as a [`crate::SnapshotSection`].
    #[serde(skip)]
    pub(crate) adopted_format: Option<u8>,
    /// Snapshots store the resources as a section, unless there never were any.
    #[serde(skip)]
    pub(crate) resources: Resources,
    /// The resources of a restore in progress. They have their own section, because the layout of `restore` is fixed.
    #[serde(skip)]
    pub(crate) staged_resources: Resources,
    /// Snapshots store the password verifiers as a section while they have a key.
    #[serde(skip)]
    pub(crate) verifiers: crate::PasswordVerifiers,
    /// Snapshots store them as a section, unless there are none.
    #[serde(skip)]
    pub(crate) revocation_lists: crate::RevocationLists,
    /// Snapshots store it as a section. A restore does not copy it.
    #[serde(skip)]
    pub(crate) last_backup_at: Option<WallTime>,
    /// Snapshots store it as a section, unless it is empty. A restore does not copy it.
    #[serde(skip)]
    pub(crate) written_offsets: crate::WrittenOffsets,
    /// Snapshots store it as a section, unless it is empty.
    #[serde(skip)]
    pub(crate) password_history: crate::PasswordHistory,
}

impl ClusterState {
    pub fn apply(&mut self, index: LogIndex, command: ClusterCommand) -> ClusterOutcome {
        self.applied = self.applied.max(index);
        self.time = self.time.max(command.at);
        self.remove_expired();
        match self.apply_change(command.change) {
            Ok(outcome) => outcome,
            Err(refusal) => ClusterOutcome::Refused(refusal),
        }
    }

    fn apply_change(&mut self, change: ClusterChange) -> ChangeResult {
        let Some(facts) = &self.facts else {
            let ClusterChange::Form(founding) = change else { return Err(ClusterRefusal::NotFormed) };
            return self.bootstrap(*founding);
        };

        let now = self.real_now();
        let max = self.policies_max();
        match change {
            ClusterChange::Form(_) => Ok(ClusterOutcome::AlreadyFormed { cluster_id: facts.cluster_id.clone() }),
            ClusterChange::RegisterIncarnation { node, directory, addresses, after } => {
                self.register(node, directory, addresses, after)
            }
            ClusterChange::Retire { node, up_to } => self.retire(node, up_to),
            ClusterChange::PutUser(user) => self.users_mut().put_user(user),
            ClusterChange::DeleteUser { username } => self.users_mut().delete_user(&username),
            ClusterChange::PutPolicy(policy) => self.change_policies(|stored| policies::put(stored, max, *policy)),
            ClusterChange::DeletePolicy { name } => self.change_policies(|stored| policies::delete(stored, &name)),
            ClusterChange::MovePolicy { name, to } => {
                self.change_policies(|stored| policies::move_to(stored, &name, to))
            }
            ClusterChange::SetPlacement { partition, replicas } => self.set_placement(partition, replicas),
            ClusterChange::AddMember { name, directory, addresses } => self.add_member(name, directory, addresses),
            ClusterChange::RemoveMember { node } => self.remove_member(node),
            ClusterChange::Leave { node } => self.leave(node),
            ClusterChange::ConfirmPlacement { partition, replicas } => {
                Ok(self.confirm_placement(GroupId::partition(partition), &replicas))
            }
            ClusterChange::FoundInboxes { asked } => Ok(self.create_inbox_groups(&asked)),
            ClusterChange::ConfirmInboxes { group, replicas } => {
                Ok(self.confirm_placement(GroupId::inbox_group(group), &replicas))
            }
            ClusterChange::AdoptFormat { version, asked } => Ok(self.adopt_format(version, &asked)),
            ClusterChange::AdoptConfinement { kept, asked } => Ok(self.adopt_confinement(kept, &asked)),
            ClusterChange::Manage(managed) => self.apply_managed_request(*managed),
            ClusterChange::RegisterCertificate { id, certificate } => {
                self.ensure_not_restoring()?;
                self.change_access(|access| access.register_certificate(id, *certificate, now))
            }
            ClusterChange::UpgradeHashes(upgrades) => {
                self.ensure_not_restoring()?;
                self.users_mut().upgrade_hashes(upgrades)
            }
            ClusterChange::Verifiers(change) => {
                self.ensure_not_restoring()?;
                self.users_mut().change_verifiers(change)
            }
            ClusterChange::Restore(step) => restore::apply(self, *step),
            ClusterChange::Liveness(change) => self.change_liveness(*change),
            ClusterChange::RealTime { ahead_ms } => {
                self.set_wall_clock_offset(ahead_ms);
                Ok(ClusterOutcome::Done)
            }
        }
    }

    fn bootstrap(&mut self, founding: ClusterBootstrap) -> ChangeResult {
        founding.validate().map_err(ClusterRefusal::InvalidFounding)?;
        let joined_at = self.real_now();
        self.facts = Some(ClusterSettings {
            cluster_id: founding.cluster_id,
            name: founding.name,
            partitions: founding.partitions,
            replicas: founding.replicas,
            lease_ms: founding.lease_ms,
            offline_record_keep_s: founding.offline_record_keep_s,
            formed_at: self.time,
        });

        for founder in founding.members {
            let member = Member::new(founder.name, founder.directory, founder.addresses, joined_at);
            self.members.insert(founder.id, member);
        }

        self.placement = founding.placement;
        self.users = founding.users.into_iter().map(|user| (user.username.clone(), user)).collect();
        self.policies = founding.policies;
        self.access_revision += 1;
        Ok(ClusterOutcome::Formed)
    }

    pub(crate) fn users_mut(&mut self) -> Users<'_> {
        Users {
            max: self.users_max(),
            now: self.real_now(),
            has_adopted_format: self.adopted_format.is_some(),
            counts_passwords: self.format_version_in_use() >= formats::PASSWORD_ROTATION,
            history: &mut self.password_history,
            by_name: &mut self.users,
            scram_keys: &mut self.access.scram_keys,
            verifiers: &mut self.verifiers,
            deleted: &mut self.deleted_users,
            access_revision: &mut self.access_revision,
        }
    }

    /// Counts an access revision if the change has an effect.
    pub(crate) fn change_access(&mut self, change: impl FnOnce(&mut AccessState) -> ChangeResult) -> ChangeResult {
        change(&mut self.access).inspect(|outcome| self.access_revision += u64::from(*outcome == ClusterOutcome::Done))
    }

    /// Like `change_access`, for the policies.
    pub(crate) fn change_policies(&mut self, change: impl FnOnce(&mut Vec<Policy>) -> ChangeResult) -> ChangeResult {
        change(&mut self.policies)
            .inspect(|outcome| self.access_revision += u64::from(*outcome == ClusterOutcome::Done))
    }
}

pub(crate) fn limit_reached(limit: usize) -> ClusterRefusal {
    ClusterRefusal::TooMany { limit: u32::try_from(limit).unwrap_or(u32::MAX) }
}

impl ClusterState {
    #[must_use]
    pub fn applied(&self) -> LogIndex {
        self.applied
    }

    /// Returns the time of the last applied command. It never decreases.
    #[must_use]
    pub fn time(&self) -> ClusterTime {
        self.time
    }

    /// Returns the mapping from cluster time to real time.
    #[must_use]
    pub fn real_time(&self) -> &RealTime {
        &self.real_time
    }

    /// Returns the real time at which the last applied command was proposed.
    pub(crate) fn real_now(&self) -> WallTime {
        self.real_time.to_wall_clock(self.time)
    }

    /// Returns the real-world time at which a stored backup was last confirmed.
    #[must_use]
    pub fn last_backup_at(&self) -> Option<WallTime> {
        self.last_backup_at
    }

    /// Returns the cluster's settings, or `None` before bootstrap.
    #[must_use]
    pub fn settings(&self) -> Option<&ClusterSettings> {
        self.facts.as_ref()
    }

    #[must_use]
    pub fn user(&self, username: &str) -> Option<&User> {
        self.users.get(username)
    }

    /// The previous password may be past its deadline. See [`UserPasswords::valid_at`].
    #[must_use]
    pub fn passwords(&self, username: &str) -> Option<UserPasswords> {
        let user = self.users.get(username)?.clone();

        // The history already belongs to the backup's users.
        if self.is_restoring() {
            return Some(UserPasswords { user, number: 0, previous: None });
        }

        let number = self.password_history.numbers.get(username).copied().unwrap_or(0);
        let previous = self.password_history.previous.get(username);
        let previous = previous.map(|previous| (previous.clone(), self.overlap_deadline(previous)));

        Some(UserPasswords { user, number, previous })
    }

    /// Returns the verifier of the current or previous password that has this user's hash.
    #[must_use]
    pub fn verifier_of(&self, key: &VerifierKeyId, user: &User) -> Option<PasswordVerifier> {
        if self.users.get(&user.username) == Some(user) {
            return self.verifiers.get(key, &user.username);
        }

        let previous = self.password_history.previous.get(&user.username)?;
        let is_match = previous.password_hash.0 == user.password_hash && self.verifiers.key_id() == Some(*key);

        previous.verifier.filter(|_| is_match)
    }

    /// Returns the first deadline of an overlap that is later than `after`.
    #[must_use]
    pub fn next_overlap_deadline(&self, after: ClusterTime) -> Option<ClusterTime> {
        let deadlines = self.password_history.previous.values().map(|previous| self.overlap_deadline(previous));

        deadlines.filter(|deadline| *deadline > after).min()
    }

    fn overlap_deadline(&self, previous: &PreviousPassword) -> ClusterTime {
        self.written_offsets.deadline(previous.end(), &self.real_time)
    }

    #[must_use]
    pub fn users(&self) -> &BTreeMap<String, User> {
        &self.users
    }

    /// Returns all policies in evaluation order.
    #[must_use]
    pub fn policies(&self) -> &[Policy] {
        policies::listed(&self.policies)
    }

    /// Returns the policies as stored, including any [`Policy::end_of_list`] marker. Use this list to build
    /// [`crate::CompiledPolicies`].
    #[must_use]
    pub fn stored_policies(&self) -> &[Policy] {
        &self.policies
    }

    /// Compiles the policies as this cluster applies them.
    #[must_use]
    pub fn compile_policies(&self, default_effect: Effect) -> CompiledPolicies {
        CompiledPolicies::new(&self.policies, default_effect).confining(self.has_confinement())
    }

    /// Returns true if allow policies take the default policy from the clients that they name.
    #[must_use]
    pub fn has_confinement(&self) -> bool {
        self.format_version_in_use() >= formats::CONFINING_POLICIES
    }

    /// Returns a counter that increases with every change to users, policies and other access control data.
    #[must_use]
    pub fn access_revision(&self) -> u64 {
        self.access_revision
    }

    /// Returns a counter that increases with every change that could revoke a permission or alter a decision. An
    /// increase invalidates caches and compiled policies and triggers reauthorization of connected clients.
    ///
    /// Adding a user, key, token or certificate does not increase it, so enrolling a fleet does not reauthorize all
    /// clients for each new device.
    #[must_use]
    pub fn permissions_revision(&self) -> u64 {
        // Adding a user, key, token or certificate increases `access_revision` by one, so subtracting their current
        // number cancels out those additions. Deletions still increase the result.
        let AccessState { scram_keys, tokens, certificates, .. } = &self.access;
        let added = self.users.len() + scram_keys.len() + tokens.len() + certificates.len();
        let restored = u64::from(self.restore().is_some_and(|restore| restore.completed_at().is_some()));
        // Bootstrap and restore each add many objects but only one revision. Adding `BULK_ADDITIONS_MAX` for each of
        // the two keeps the result from decreasing when the object count is subtracted.
        (1 + restored) * BULK_ADDITIONS_MAX + self.access_revision - added as u64
    }

    #[must_use]
    pub fn access(&self) -> &AccessState {
        &self.access
    }

    #[must_use]
    pub fn revocation_lists(&self) -> &crate::RevocationLists {
        &self.revocation_lists
    }

    #[must_use]
    pub fn verifiers(&self) -> &PasswordVerifiers {
        &self.verifiers
    }

    /// Returns the user deletions recorded since the cluster adopted format version 7.
    #[must_use]
    pub fn deleted_users(&self) -> &DeletedUsers {
        &self.deleted_users
    }

    #[must_use]
    pub fn resources(&self) -> &Resources {
        &self.resources
    }

    /// Returns the version hash of the whole policy list, including its order.
    #[must_use]
    pub fn policies_tag(&self) -> u64 {
        crate::access::tags::of_policy_list(self.policies())
    }

    #[must_use]
    pub fn restore(&self) -> Option<&RestoreProgress> {
        self.restore.as_ref()
    }

    /// Returns true while a restore is in progress. No node serves clients during that time.
    #[must_use]
    pub fn is_restoring(&self) -> bool {
        self.restore.as_ref().is_some_and(|restore| restore.completed_at.is_none())
    }

    pub(crate) fn ensure_not_restoring(&self) -> Result<(), ClusterRefusal> {
        if self.is_restoring() { Err(ClusterRefusal::Restoring) } else { Ok(()) }
    }

    #[must_use]
    pub fn deadline(&self, end: Option<EndTime>) -> Option<ClusterTime> {
        end.map(|end| self.written_offsets.deadline(end, &self.real_time))
    }

    /// Returns an end by today's wall clock, which may have jumped since the end was written.
    #[must_use]
    pub fn wall_time_of(&self, end: Option<EndTime>) -> Option<WallTime> {
        Some(WallTime::from_unix_ms(self.deadline(end)?.shifted(self.real_time.offset_ms()).0))
    }

    #[must_use]
    pub fn has_ended(&self, end: Option<EndTime>, now: ClusterTime) -> bool {
        self.deadline(end).is_some_and(|deadline| deadline <= now)
    }

    fn set_wall_clock_offset(&mut self, ahead_ms: i64) {
        if self.format_version_in_use() >= formats::DURATIONS {
            let rules = self.access.block_rules().values().filter_map(BlockRule::end);
            let tokens = self.access.tokens().values().filter_map(ApiToken::end);
            let mutes = self.resources.of_kind(MUTE_KIND).into_iter().flat_map(|set| set.by_name().values());
            let overlaps = self.password_history.previous.values().map(PreviousPassword::end);
            let tags = rules.chain(tokens).chain(overlaps).map(|end| end.tag).chain(mutes.map(|mute| mute.tag));
            self.written_offsets.keep(tags, &self.real_time);
        }

        self.real_time.record_offset(self.time, ahead_ms);
    }

    fn remove_expired(&mut self) {
        // In earlier formats a deadline moves with the wall clock, which may be set back. Both clocks must then agree.
        let is_fixed = self.format_version_in_use() >= formats::DURATIONS;
        let has_ended = |at, tag| {
            let end = EndTime { at, tag };
            self.written_offsets.deadline(end, &self.real_time) <= self.time
                && (is_fixed || end.at.unix_ms() <= self.time.0)
        };

        if self.format_version_in_use() >= formats::DEPENDENT_TOKENS {
            self.access.reparent_children_of_ended(has_ended);
        }

        if self.access.remove_ended(has_ended) {
            self.access_revision += 1;
        }

        let overlaps = &mut self.password_history.previous;
        let before = overlaps.len();
        overlaps.retain(|_, previous| !has_ended(previous.ends_at, previous.end().tag));
        self.access_revision += u64::from(overlaps.len() < before);
    }
}

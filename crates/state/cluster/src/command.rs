//! The commands in the cluster group's Raft log. These types are stored: add variants and fields only at the end, and
//! with a new format version.

use crate::{
    BootstrapMember, BootstrapPlan, DeviceCertificate, DirectoryId, HashUpgrade, KeptAccess, LivenessChange,
    ManagedRequest, NodeAddresses, Policy, RestoreStep, User, VerifierChange,
};
use rollcall_types::{ClusterTime, InboxGroup, Incarnation, NodeId, NodeName, PartitionId, formats};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

/// One log entry of the cluster group.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ClusterCommand {
    /// The cluster time of the proposal. The state machine uses the greater of this and the last applied time.
    pub at: ClusterTime,
    pub change: ClusterChange,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ClusterChange {
    /// Bootstraps the cluster. Every bootstrap node may propose it; only the first takes effect.
    Form(Box<ClusterBootstrap>),
    /// Requests the node's next incarnation.
    ///
    /// This immediately retires all earlier incarnations of the same directory. Therefore only a process that serves no
    /// clients and holds the lock on `directory` may propose it. `after` must be the last assigned incarnation, so that
    /// a delayed duplicate is rejected and cannot retire an incarnation that is serving.
    RegisterIncarnation {
        node: NodeId,
        directory: DirectoryId,
        /// The node's addresses from now on.
        addresses: NodeAddresses,
        /// The node's last incarnation known to the proposer, or zero if there is none.
        after: Incarnation,
    },
    /// Retires all incarnations of the node up to `up_to`.
    ///
    /// The leader must propose this command in the same Raft term in which it detected the expired lease, and must not
    /// forward it: a later leader may have extended the lease. A node that has drained may retire itself.
    Retire {
        node: NodeId,
        up_to: Incarnation,
    },
    /// Adds or replaces a user.
    PutUser(User),
    DeleteUser {
        username: String,
    },
    /// Replaces the policy with the same name in place, or appends it. If [`Policy::default_policy`] is last, a new
    /// policy is inserted before it.
    PutPolicy(Box<Policy>),
    DeletePolicy {
        name: String,
    },
    /// Moves a policy within the evaluation order.
    MovePolicy {
        name: String,
        /// The new 0-based position. A value past the end moves the policy to the end.
        to: u32,
    },
    /// Assigns a partition's replicas to nodes, in order of leader preference.
    SetPlacement {
        partition: PartitionId,
        /// The nodes must be distinct members.
        replicas: Vec<NodeId>,
    },
    /// Adds a member with the next free node id. It is idempotent for the same name and directory. If a retired member
    /// has the same name, that member has lost its directory: it is replaced and marked as leaving.
    AddMember {
        name: NodeName,
        directory: DirectoryId,
        addresses: NodeAddresses,
    },
    /// Removes a member that holds no replica and has no live incarnation. Its id is never reused.
    RemoveMember {
        node: NodeId,
    },
    /// Marks a member as leaving. It receives no new incarnations or replicas.
    Leave {
        node: NodeId,
    },
    /// Confirms that the partition's group consists of exactly these voters. The group's leader proposes it after that
    /// configuration is committed. Former replicas may then delete their data.
    ConfirmPlacement {
        partition: PartitionId,
        replicas: Vec<NodeId>,
    },
    /// A conditional, audited change from the management API. Added in format version 2.
    Manage(Box<ManagedRequest>),
    /// Registers a device certificate when the device first connects. This is not audited, because a large fleet would
    /// push all other records out of the audit log.
    RegisterCertificate {
        id: String,
        certificate: Box<DeviceCertificate>,
    },
    Restore(Box<RestoreStep>),
    /// A change to the lease duration or other liveness state. Added in format version 4.
    Liveness(Box<LivenessChange>),
    /// Sets how far the real-world time is ahead of the cluster group's own clock. Added in format version 5.
    RealTime {
        ahead_ms: i64,
    },
    /// Creates the inbox groups, each with its partition's replicas as initial voters. Only the first such command
    /// takes effect. Added in format version 6.
    FoundInboxes {
        /// The members that told the proposer that they are ready for inbox groups. The command has no effect if any
        /// member is missing from this set.
        asked: BTreeSet<NodeId>,
    },
    /// Like [`Self::ConfirmPlacement`], for an inbox group. Added in format version 6.
    ConfirmInboxes {
        group: InboxGroup,
        replicas: Vec<NodeId>,
    },
    /// Allows all groups to write this format. There is no rollback afterwards. Added in format version 7.
    AdoptFormat {
        version: u8,
        /// The members that agreed to the new format. The command has no effect if any member is missing from this set.
        asked: BTreeSet<NodeId>,
    },
    /// Replaces foreign password hashes after successful logins. This is not audited, because no password changes.
    /// Added in format version 7.
    UpgradeHashes(Vec<HashUpgrade>),
    /// Changes password verifiers or their key. This is not audited either. Added in format version 8.
    Verifiers(VerifierChange),
    /// Like [`Self::AdoptFormat`] for format 11, in a cluster that an earlier release has bootstrapped. It also stores
    /// the policies that keep the access of its clients, so that none loses a message. Added in format version 11.
    AdoptConfinement {
        kept: KeptAccess,
        asked: BTreeSet<NodeId>,
    },
}

impl ClusterChange {
    /// Returns the format in which this change is written.
    #[must_use]
    pub fn format_version(&self) -> u8 {
        match self {
            ClusterChange::AdoptFormat { version, .. } => formats::MIN_SERVING_FORMAT.max(*version),
            ClusterChange::AdoptConfinement { .. } => formats::CONFINING_POLICIES,
            ClusterChange::Restore(step) => step.format_version(),
            ClusterChange::Manage(managed) => managed.change.format_version(),
            _ => formats::MIN_SERVING_FORMAT,
        }
    }
}

/// The initial state of a new cluster.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ClusterBootstrap {
    /// The cluster id, as 32 hexadecimal digits. All bootstrap nodes compute the same id.
    pub cluster_id: String,
    pub name: String,
    /// The number of partitions. It cannot change later.
    pub partitions: u16,
    /// The replication factor. Partitions have fewer replicas while there are fewer members.
    pub replicas: u8,
    /// The initial lease duration of all nodes.
    pub lease_ms: u32,
    pub members: Vec<BootstrapMember>,
    /// The replicas of each partition. They are stored in the command, so that replaying the log gives the same result
    /// even if the placement algorithm changes.
    pub placement: BTreeMap<PartitionId, Vec<NodeId>>,
    pub users: Vec<User>,
    /// The initial policies, in evaluation order.
    pub policies: Vec<Policy>,
    /// How long the record of an offline client without a session is retained, in seconds.
    pub offline_record_keep_s: u32,
}

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error, Serialize, Deserialize)]
pub enum BootstrapError {
    #[error("a cluster must be bootstrapped by 1 to 255 nodes")]
    MemberCount,
    #[error("a cluster needs at least one partition and one replica")]
    Empty,
    /// Two bootstrap nodes share an id, name or directory, or an id is zero.
    #[error("two bootstrap nodes have the same id, name or data directory")]
    MembersNotDistinct,
    /// The partition does not exist, or its replicas are not one or more distinct bootstrap nodes.
    #[error("partition {0} is not placed on distinct bootstrap nodes")]
    Placement(PartitionId),
    #[error("the initial users or policies have duplicate names or exceed their limit")]
    Access,
}

impl ClusterBootstrap {
    /// Combines the plan that all bootstrap nodes share with settings from the proposer's configuration.
    #[must_use]
    pub fn new(plan: BootstrapPlan, users: Vec<User>, policies: Vec<Policy>, offline_record_keep_s: u32) -> Self {
        ClusterBootstrap {
            cluster_id: plan.cluster_id,
            name: plan.name,
            partitions: plan.partitions,
            replicas: plan.replicas,
            lease_ms: plan.lease_ms,
            members: plan.members,
            placement: plan.placement,
            users,
            policies,
            offline_record_keep_s,
        }
    }

    /// Checks the invariants that the cluster state relies on.
    pub fn validate(&self) -> Result<(), BootstrapError> {
        if self.members.is_empty() || self.members.len() > crate::MEMBERS_MAX {
            return Err(BootstrapError::MemberCount);
        }

        if self.partitions == 0 || self.replicas == 0 {
            return Err(BootstrapError::Empty);
        }

        let ids: BTreeSet<NodeId> = self.members.iter().map(|m| m.id).collect();
        let names: BTreeSet<&NodeName> = self.members.iter().map(|m| &m.name).collect();
        let directories: BTreeSet<DirectoryId> = self.members.iter().map(|m| m.directory).collect();
        let count = self.members.len();
        let distinct = ids.len() == count && names.len() == count && directories.len() == count;
        if !distinct || ids.contains(&NodeId(0)) {
            return Err(BootstrapError::MembersNotDistinct);
        }

        for partition in (0..self.partitions).map(PartitionId) {
            let replicas = self.placement.get(&partition).map_or(&[][..], Vec::as_slice);
            let set: BTreeSet<NodeId> = replicas.iter().copied().collect();
            if set.is_empty() || set.len() != replicas.len() || !set.is_subset(&ids) {
                return Err(BootstrapError::Placement(partition));
            }
        }

        if let Some(extra) = self.placement.keys().find(|p| p.0 >= self.partitions) {
            return Err(BootstrapError::Placement(*extra));
        }

        let users: BTreeSet<&str> = self.users.iter().map(|u| u.username.as_str()).collect();
        let policies: BTreeSet<&str> = self.policies.iter().map(|p| p.name.as_str()).collect();
        let unique = users.len() == self.users.len() && policies.len() == self.policies.len();
        let listed = self.policies.iter().filter(|policy| !policy.is_end_marker()).count();
        if !unique || users.len() > crate::USERS_MAX || listed > crate::POLICIES_MAX {
            return Err(BootstrapError::Access);
        }

        Ok(())
    }
}

impl fmt::Display for ClusterCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {}", self.change, self.at.0)
    }
}

impl fmt::Display for ClusterChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ClusterChange::Form(founding) => {
                write!(f, "bootstrap {:?} with {} nodes", founding.name, founding.members.len())
            }
            ClusterChange::RegisterIncarnation { node, after, .. } => {
                write!(f, "register node {node} after incarnation {after}")
            }
            ClusterChange::Retire { node, up_to } => write!(f, "retire node {node} up to incarnation {up_to}"),
            ClusterChange::PutUser(user) => write!(f, "put user {:?}", user.username),
            ClusterChange::DeleteUser { username } => write!(f, "delete user {username:?}"),
            ClusterChange::PutPolicy(policy) => write!(f, "put policy {:?}", policy.name),
            ClusterChange::DeletePolicy { name } => write!(f, "delete policy {name:?}"),
            ClusterChange::MovePolicy { name, to } => write!(f, "move policy {name:?} to {to}"),
            ClusterChange::SetPlacement { partition, replicas } => {
                write!(f, "place partition {partition} on {} nodes", replicas.len())
            }
            ClusterChange::AddMember { name, .. } => write!(f, "add member {name}"),
            ClusterChange::RemoveMember { node } => write!(f, "remove node {node}"),
            ClusterChange::Leave { node } => write!(f, "mark node {node} as leaving"),
            ClusterChange::ConfirmPlacement { partition, replicas } => {
                write!(f, "confirm partition {partition} on nodes {replicas:?}")
            }
            ClusterChange::UpgradeHashes(upgrades) => write!(f, "upgrade {} password hashes", upgrades.len()),
            ClusterChange::Verifiers(change) => write!(f, "{change}"),
            ClusterChange::AdoptFormat { version, .. } => write!(f, "adopt format {version}"),
            ClusterChange::AdoptConfinement { .. } => write!(f, "adopt format {}", self.format_version()),
            ClusterChange::FoundInboxes { .. } => f.write_str("create the inbox groups"),
            ClusterChange::ConfirmInboxes { group, replicas } => {
                write!(f, "confirm inbox group {group} on nodes {replicas:?}")
            }
            ClusterChange::RegisterCertificate { id, .. } => write!(f, "register certificate {id}"),
            ClusterChange::Restore(step) => match &**step {
                RestoreStep::Begin { backup, .. } => write!(f, "begin the restore of backup {backup}"),
                RestoreStep::Accounts { number, .. } => write!(f, "restore part {number} of the access control data"),
                RestoreStep::Complete { backup, .. } => write!(f, "complete the restore of backup {backup}"),
                RestoreStep::Abandon { backup, .. } => write!(f, "abandon the restore of backup {backup}"),
            },
            ClusterChange::Liveness(change) => write!(f, "{change}"),
            ClusterChange::RealTime { ahead_ms } => {
                write!(f, "set the offset of wall-clock time from cluster time to {ahead_ms} ms")
            }
            ClusterChange::Manage(managed) => {
                let object = managed.change.object(formats::AUDIT_TRUNCATION_MARKS);
                write!(f, "{} {object:?} by {:?}", managed.change.action(), managed.by.name)
            }
        }
    }
}

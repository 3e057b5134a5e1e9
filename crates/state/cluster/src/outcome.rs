//! The results that the proposer of a cluster change receives.

use crate::{BootstrapError, ResourceKey};
use rollcall_types::{Incarnation, NodeId};
use serde::{Deserialize, Serialize};

/// The outcome of one change. Every change may be retried: a retry returns the same outcome or reports that nothing
/// changed.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ClusterOutcome {
    /// This command bootstrapped the cluster.
    Formed,
    /// The cluster was already bootstrapped; nothing changed.
    AlreadyFormed {
        cluster_id: String,
    },
    /// The node has a new incarnation; all earlier ones are retired.
    Registered {
        incarnation: Incarnation,
    },
    /// The node's incarnations are retired at least up to the requested one, as far as they were registered.
    Retired {
        up_to: Incarnation,
    },
    /// The node was added or was already a member.
    MemberAdded {
        node: NodeId,
    },
    /// The change took effect.
    Done,
    Unchanged,
    Refused(ClusterRefusal),
    /// A restore is in progress. Added in format version 3.
    Restoring {
        /// The sequence number of the next part of the backup's access control data that the restore expects.
        next: u32,
    },
}

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error, Serialize, Deserialize)]
pub enum ClusterRefusal {
    #[error("the cluster is not bootstrapped yet")]
    NotFormed,
    #[error("invalid bootstrap command: {0}")]
    InvalidFounding(BootstrapError),
    #[error("node {node} is not a member")]
    UnknownMember { node: NodeId },
    /// The command's `after` is not the last assigned incarnation. Retry with `last`.
    #[error("the request is out of date; the last assigned incarnation is {last}")]
    NotTheLast { last: Incarnation },
    /// This incarnation may still be serving clients: it runs from another data directory, or on the member that the
    /// command would remove. Retry after its lease expires.
    #[error("incarnation {incarnation} is still alive")]
    StillAlive { incarnation: Incarnation },
    #[error("node {node} is leaving the cluster, or was replaced by another node of its name")]
    Leaving { node: NodeId },
    /// The name belongs to a member that has a different data directory and has not registered yet.
    #[error("the name belongs to node {node}, which has another data directory")]
    NameTaken { node: NodeId },
    #[error("the data directory belongs to node {node}, which has another name")]
    DirectoryTaken { node: NodeId },
    #[error("invalid placement: the partition must exist and its replicas must be distinct members")]
    InvalidPlacement,
    #[error("the node still holds {partitions} replicas")]
    HoldsReplicas { partitions: u16 },
    #[error("the last member cannot be removed")]
    LastMember,
    #[error("there is no such user")]
    UnknownUser,
    #[error("there is no such policy")]
    UnknownPolicy,
    /// The limit on the number of objects of this kind is reached.
    #[error("the limit of {limit} has been reached")]
    TooMany { limit: u32 },
    /// The change's precondition is not met. This variant and those below were added in format version 2 or later.
    #[error("the object does not match the precondition")]
    ConditionFailed,
    #[error("there is no such block rule")]
    UnknownBlockRule,
    #[error("there is no such token")]
    UnknownToken,
    #[error("the last administrator cannot be deleted or demoted")]
    LastAdmin,
    #[error("there is no such authority")]
    UnknownAuthority,
    #[error("there is no such certificate")]
    UnknownCertificate,
    #[error("the authority is in use by registered certificates; delete them first")]
    AuthorityInUse,
    #[error("the certificate is revoked, which cannot be undone")]
    CertificateRevoked,
    /// A restore is in progress. No node serves clients, and other changes are rejected.
    #[error("a backup is being restored; complete the restore first")]
    Restoring,
    #[error("a different backup is being restored or was restored here; restore this one into a new cluster")]
    OtherRestore,
    /// The cluster has access control data that a restore would overwrite.
    #[error("the cluster is not empty; restore into a new one")]
    NotEmpty,
    #[error(
        "the backup has {wanted} partitions, but this cluster has {present}; restore into a new cluster with \
         a matching `partitions` in [cluster]"
    )]
    OtherPartitions {
        /// The number of partitions in this cluster.
        present: u16,
        /// The number of partitions for which the backup was split.
        wanted: u16,
    },
    /// A member runs an earlier release that could not read the change, so the change was not written to the log.
    #[error(
        "a member runs an earlier release that does not support this change, or cluster.keep_way_back is set; \
         finish the upgrade first"
    )]
    OlderMembers,
    /// This variant and those below were added in format version 7.
    #[error("there is no such resource")]
    UnknownResource,
    #[error("the resource is used by {by}")]
    ResourceInUse { by: ResourceKey },
    #[error("the resource uses {key}, which does not exist")]
    UsedResourceMissing { key: ResourceKey },
    #[error("the bodies are too large for one change, or a resource uses too many others")]
    ResourceTooLarge,
    #[error("the batch changes {key} more than once")]
    ResourceRepeated { key: ResourceKey },
    /// This variant and the next were added in format version 9.
    #[error("there is no such revocation list")]
    UnknownRevocationList,
    #[error("a newer revocation list of this issuer is stored")]
    OlderRevocationList,
    /// Added in format version 11.
    #[error("the overlap of an earlier password rotation has not ended")]
    OverlapInProgress,
}

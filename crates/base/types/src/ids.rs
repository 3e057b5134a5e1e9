//! Identifiers and log positions. Each is a distinct type, so that they cannot be mixed up.

use serde::{Deserialize, Serialize};
use std::fmt;

macro_rules! number {
    ($(#[$doc:meta])* $name:ident($inner:ty)) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug, Serialize, Deserialize)]
        pub struct $name(pub $inner);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{}", self.0)
            }
        }
    };
}

number! {
    /// A node's Raft id. The cluster assigns it when the node joins, and the node stores it in its data directory.
    /// Starts at 1.
    NodeId(u64)
}
number! {
    /// The number that the cluster group assigns to a node each time it registers to serve clients. Starts at 1 and
    /// increases per node.
    Incarnation(u64)
}
number! {
    /// A shard of the client id space, numbered from 0. The number of partitions is fixed per cluster.
    PartitionId(u16)
}
number! {
    /// The fencing token of a claim. It comes from a per-partition counter that increases by one with each claim, and
    /// is below 2^53.
    Epoch(u64)
}
number! {
    /// A position in one Raft log.
    LogIndex(u64)
}
number! {
    /// The sequence number of an operation that one incarnation of a node submits to one partition. The numbers are
    /// consecutive and start at 1.
    OperationNumber(u64)
}

number! {
    /// A Raft group that stores inboxes. The replicas of inbox group *i* are on the same nodes as those of partition
    /// *i*.
    InboxGroup(u16)
}

impl InboxGroup {
    /// The maximum number of inbox groups in a cluster. A message is written once to each group that has a matching
    /// subscription.
    pub const COUNT_MAX: u16 = 16;

    /// Returns all inbox groups of a cluster with the given number of partitions.
    pub fn all(partitions: u16) -> impl Iterator<Item = InboxGroup> {
        (0..partitions.min(Self::COUNT_MAX)).map(InboxGroup)
    }

    /// Returns the group that stores the inboxes of a partition's clients.
    #[must_use]
    pub fn for_partition(partition: PartitionId) -> InboxGroup {
        InboxGroup(partition.0 % Self::COUNT_MAX)
    }

    /// Returns the partition whose replicas are on the same nodes as this inbox group's replicas.
    #[must_use]
    pub fn placement_partition(self) -> PartitionId {
        PartitionId(self.0)
    }
}

/// Identifies a Raft group: the cluster group, a partition's group, or an inbox group.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct GroupId(pub u32);

impl GroupId {
    /// The metadata group, which stores members, placement, users, policies and limits.
    pub const CLUSTER: GroupId = GroupId(0);

    #[must_use]
    pub fn partition(partition: PartitionId) -> GroupId {
        GroupId(u32::from(partition.0) + 1)
    }

    /// Inbox group ids start above the ids of all partitions.
    const FIRST_INBOX_GROUP_ID: u32 = 100_000;

    #[must_use]
    pub fn inbox_group(group: InboxGroup) -> GroupId {
        GroupId(Self::FIRST_INBOX_GROUP_ID + u32::from(group.0))
    }

    /// Returns the inbox group with this id, or `None` for other kinds of group.
    #[must_use]
    pub fn as_inbox_group(self) -> Option<InboxGroup> {
        let number = u16::try_from(self.0.checked_sub(Self::FIRST_INBOX_GROUP_ID)?).ok()?;
        (number < InboxGroup::COUNT_MAX).then_some(InboxGroup(number))
    }

    /// Returns the partition whose replicas are on the same nodes as this group's replicas, or `None` for the cluster
    /// group.
    #[must_use]
    pub fn placement_partition(self) -> Option<PartitionId> {
        self.as_partition().or_else(|| self.as_inbox_group().map(InboxGroup::placement_partition))
    }

    /// Returns the partition with this id, or `None` for other kinds of group.
    #[must_use]
    pub fn as_partition(self) -> Option<PartitionId> {
        self.0.checked_sub(1).and_then(|p| u16::try_from(p).ok()).map(PartitionId)
    }
}

impl fmt::Display for GroupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.as_partition(), self.as_inbox_group()) {
            (None, None) => f.write_str("cluster"),
            (None, Some(group)) => write!(f, "inboxes-{group}"),
            (Some(p), _) => write!(f, "partition-{p}"),
        }
    }
}

/// The stable, unique name of a node, e.g. its pod name.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct NodeName(pub String);

impl fmt::Display for NodeName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The node and incarnation that hold a claim.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct Owner {
    pub node: NodeId,
    /// The node's incarnation at the time of the claim.
    pub incarnation: Incarnation,
}

impl fmt::Display for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "node {} incarnation {}", self.node, self.incarnation)
    }
}

/// The position of a state transition in its partition's feed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
pub struct FeedPosition {
    /// The index of the log entry that caused the transition.
    pub index: LogIndex,
    /// The 0-based position of this state change among all state changes that the same log entry caused.
    pub ordinal: u32,
}

impl FeedPosition {
    /// Returns the feed position after all state changes caused by this log entry and before those of the next entry.
    #[must_use]
    pub const fn end_of_entry(index: LogIndex) -> FeedPosition {
        FeedPosition { index, ordinal: u32::MAX }
    }

    /// Returns the cursor from which a read starts at this position.
    #[must_use]
    pub const fn previous(self) -> FeedPosition {
        match (self.index.0, self.ordinal) {
            (0, 0) => self,
            (index, 0) => FeedPosition::end_of_entry(LogIndex(index - 1)),
            (_, ordinal) => FeedPosition { index: self.index, ordinal: ordinal - 1 },
        }
    }
}

impl fmt::Display for FeedPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.index, self.ordinal)
    }
}

/// The random id that a backup gets when it is created.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct BackupId(pub [u8; 16]);

impl fmt::Display for BackupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", u128::from_be_bytes(self.0))
    }
}

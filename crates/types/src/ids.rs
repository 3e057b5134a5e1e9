//! Identifiers and positions. Plain numbers with a name, so that one cannot be passed for another.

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
    /// The number of a node in Raft, handed out at join and stored in its data directory. Starts at 1.
    NodeId(u64)
}
number! {
    /// Handed out by the cluster group at each start of a node's serving term; grows per node. Starts at 1.
    Incarnation(u64)
}
number! {
    /// A slice of the client-id space. 0-based; the number of partitions is fixed per cluster.
    PartitionId(u16)
}
number! {
    /// The fencing token of a claim: one step per claim of its partition's counter, below 2^53.
    Epoch(u64)
}
number! {
    /// A position in one Raft log.
    LogIndex(u64)
}
number! {
    /// The number of an operation of one incarnation on one partition; consecutive from 1.
    OperationNumber(u64)
}

number! {
    /// A group of inboxes. Group *i* lives and moves with partition *i*.
    InboxGroup(u16)
}

impl InboxGroup {
    /// Most groups of a cluster. A message is written once to each group that wants it.
    pub const COUNT_MAX: u16 = 16;

    /// The groups of a cluster with so many partitions.
    pub fn all(partitions: u16) -> impl Iterator<Item = InboxGroup> {
        (0..partitions.min(Self::COUNT_MAX)).map(InboxGroup)
    }

    /// The group that has the inboxes of a partition's clients.
    #[must_use]
    pub fn of(partition: PartitionId) -> InboxGroup {
        InboxGroup(partition.0 % Self::COUNT_MAX)
    }

    /// The partition whose nodes hold its replicas.
    #[must_use]
    pub fn placed_with(self) -> PartitionId {
        PartitionId(self.0)
    }
}

/// One Raft group: the cluster group, the group of a partition, or an inbox group.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct GroupId(pub u32);

impl GroupId {
    /// Members, placement, accounts, policies and limits.
    pub const CLUSTER: GroupId = GroupId(0);

    /// The group of a partition.
    #[must_use]
    pub fn partition(partition: PartitionId) -> GroupId {
        GroupId(u32::from(partition.0) + 1)
    }

    /// Beyond the ids of all partitions.
    const FIRST_OF_INBOXES: u32 = 100_000;

    /// The id of an inbox group.
    #[must_use]
    pub fn inboxes(group: InboxGroup) -> GroupId {
        GroupId(Self::FIRST_OF_INBOXES + u32::from(group.0))
    }

    /// The inbox group that this is; `None` for any other.
    #[must_use]
    pub fn as_inboxes(self) -> Option<InboxGroup> {
        let number = u16::try_from(self.0.checked_sub(Self::FIRST_OF_INBOXES)?).ok()?;
        (number < InboxGroup::COUNT_MAX).then_some(InboxGroup(number))
    }

    /// The partition whose nodes hold this group's replicas; `None` for the cluster group.
    #[must_use]
    pub fn placed_with(self) -> Option<PartitionId> {
        self.as_partition().or_else(|| self.as_inboxes().map(InboxGroup::placed_with))
    }

    /// The partition of this group; `None` for any other.
    #[must_use]
    pub fn as_partition(self) -> Option<PartitionId> {
        self.0.checked_sub(1).and_then(|p| u16::try_from(p).ok()).map(PartitionId)
    }
}

impl fmt::Display for GroupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.as_partition(), self.as_inboxes()) {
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

/// Who holds a claim: a node in one of its incarnations.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct Owner {
    /// The node.
    pub node: NodeId,
    /// Its incarnation at the time of the claim.
    pub incarnation: Incarnation,
}

impl fmt::Display for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "node {} incarnation {}", self.node, self.incarnation)
    }
}

/// The place of a transition in its partition's feed: log index, then ordinal within that log entry.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
pub struct FeedPosition {
    /// Index of the log entry that made the transition.
    pub index: LogIndex,
    /// 0-based place among the transitions of that entry.
    pub ordinal: u32,
}

impl FeedPosition {
    /// Behind every transition of this log entry, and before those of the next.
    #[must_use]
    pub const fn behind(index: LogIndex) -> FeedPosition {
        FeedPosition { index, ordinal: u32::MAX }
    }
}

impl fmt::Display for FeedPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.index, self.ordinal)
    }
}

/// One backup, by a number drawn when it was taken.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct BackupId(pub [u8; 16]);

impl fmt::Display for BackupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", u128::from_be_bytes(self.0))
    }
}

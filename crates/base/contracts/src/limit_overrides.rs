//! The limits that a leader applies to its whole group, as the cluster state overrides them.

use crate::{PerCapacity, PerRate};
use rollcall_cluster::Resources;
use rollcall_inbox::InboxLimits;
use rollcall_retained::RetainedLimits;
use rollcall_types::{NodeSize, QueuePolicy};
use std::{fmt::Debug, ops::RangeInclusive};

/// Combines this node's configuration with the overrides in the resources, whose bodies are opaque to the callers.
pub trait LimitSource: Debug + Send + Sync + 'static {
    /// Returns a counter that increases with every change of the overrides, or 0 before the first one.
    fn revision(&self, resources: &Resources) -> u64;

    /// Returns the limits of one inbox group, and its policy for full queues.
    fn inbox_limits(&self, resources: &Resources) -> (InboxLimits, QueuePolicy);

    /// Returns the default of one inbox group's byte limit, or `None` if that limit is configured or overridden. The
    /// range has more than one value only while the size of a member is unknown.
    fn default_group_bytes(&self, resources: &Resources) -> Option<RangeInclusive<u64>>;

    /// Returns the limit on the memory of all inbox groups, which follows the smallest node.
    fn inbox_memory_bytes(&self) -> u64;

    /// Returns one partition's limits on retained messages.
    fn retained_limits(&self) -> RetainedLimits;

    /// Returns one partition's limit on the size of device identities, which follows the smallest node.
    fn identity_bytes(&self) -> u64;

    /// Returns the size that the defaults are derived from.
    fn smallest_node(&self) -> NodeSize;

    /// Returns the cluster-wide limits on rates and on concurrent usage. 0 means unlimited.
    fn quota_limits(&self, resources: &Resources) -> (PerRate<u32>, PerCapacity<u32>);
}

//! A node's share of the instance's quota, as exchanged in heartbeats. The `quota` crate computes the shares, and the
//! `admission` crate enforces them.

use crate::Rated;
use rollcall_types::NodeId;

/// An instance-wide rate limit that is divided among the nodes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum InstanceRate {
    /// Messages and queries.
    Messages,
    Packets(Rated),
}

impl InstanceRate {
    /// All rates, in wire order.
    pub const ALL: [InstanceRate; 5] = [
        InstanceRate::Messages,
        InstanceRate::Packets(Rated::Connects),
        InstanceRate::Packets(Rated::WillConnects),
        InstanceRate::Packets(Rated::Subscribes),
        InstanceRate::Packets(Rated::Unsubscribes),
    ];

    /// Returns the key in the `[limits]` configuration section.
    #[must_use]
    pub fn limit(self) -> &'static str {
        match self {
            InstanceRate::Messages => "messages_per_second",
            InstanceRate::Packets(Rated::Connects) => "connects_per_second",
            InstanceRate::Packets(Rated::WillConnects) => "will_connects_per_second",
            InstanceRate::Packets(Rated::Subscribes) => "subscribes_per_second",
            InstanceRate::Packets(Rated::Unsubscribes) => "unsubscribes_per_second",
        }
    }

    /// Returns the name used in metrics.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            InstanceRate::Messages => "messages",
            InstanceRate::Packets(packets) => packets.name(),
        }
    }
}

/// One value per rate, in the order of [`InstanceRate::ALL`].
pub type OfRates<T> = [T; InstanceRate::ALL.len()];

/// An instance-wide limit on how many of a resource may exist at the same time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CapacityLimit {
    Connections,
    Subscriptions,
}

impl CapacityLimit {
    /// All capacity limits, in wire order.
    pub const ALL: [CapacityLimit; 2] = [CapacityLimit::Connections, CapacityLimit::Subscriptions];

    /// Returns the name used in metrics.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            CapacityLimit::Connections => "connections",
            CapacityLimit::Subscriptions => "subscriptions",
        }
    }
}

/// One value per capacity limit, in the order of [`CapacityLimit::ALL`].
pub type OfCapacities<T> = [T; CapacityLimit::ALL.len()];

/// A node's usage of one capacity limit, as reported in a heartbeat.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct LevelUse {
    /// The maximum that this node may currently hold; 0 if there is no limit or no grant yet.
    pub at_most: u32,
    /// The number that this node currently holds.
    pub held: u32,
    /// The number of recent requests for more, whether accepted or rejected.
    pub asked: u32,
}

/// A node's usage of one rate limit, as reported in a heartbeat.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct QuotaUse {
    /// The maximum rate that this node may currently admit, in units per second; 0 if it has no grant.
    pub in_use: u32,
    /// The recently requested units per second, whether admitted or rejected.
    pub demand: u32,
}

/// The quota that the leader grants in a heartbeat response.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct QuotaGranted {
    /// The node's new share of each rate; `None` if the leader has no limit for that rate.
    pub rates: OfRates<Option<u32>>,
    /// The node's new share of each capacity limit; `None` if the leader has no such limit.
    pub at_a_time: OfCapacities<Option<u32>>,
    /// Every node's share of each rate, for display.
    pub parts: OfRates<Vec<QuotaPart>>,
    /// Every node's share of each capacity, for display. Includes capacities without a limit.
    pub level_parts: OfCapacities<Vec<QuotaPart>>,
}

/// Reports this node's quota usage and applies its grants. Implemented by the `node` crate.
pub trait QuotaShare: Send + Sync + 'static {
    /// Returns each rate's usage for the next heartbeat; `None` for a rate that has no limit on this node. The rate in
    /// use does not increase until that heartbeat is acknowledged or abandoned.
    fn report(&self) -> OfRates<Option<QuotaUse>>;

    /// Returns each capacity's usage for the next heartbeat, including capacities without a limit.
    fn report_capacities(&self) -> OfCapacities<LevelUse>;

    /// Applies the grants that came with a lease renewal. Returns true if a grant changed, in which case the leader
    /// should receive a new report soon.
    fn apply_grant(&self, grant: QuotaGranted) -> bool;

    /// Returns true if a limit exists and this node has no share of it. The node then serves no clients.
    fn is_starved(&self) -> bool;

    /// Revokes all grants because the lease has expired.
    fn revoke(&self);
}

/// One node's share of a limit, according to the leader of the cluster group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct QuotaPart {
    pub node: NodeId,
    /// The node's latest grant: units per second for a rate, or a count for a capacity limit.
    pub granted: u32,
    /// The node's recent demand for a rate, or its current count for a capacity limit.
    pub demand: u32,
}

/// The instance's current limits and each node's share of them.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct QuotaView {
    /// How far the usage in a single second may exceed a rate, in percent.
    pub burst_percent: u32,
    /// The message rate comes first.
    pub limits: Vec<LimitView>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LimitView {
    /// The key in the `[limits]` configuration section.
    pub name: &'static str,
    /// 0 means unlimited.
    pub limit: u32,
    /// The nodes' shares from the leader's last response, ordered by node id. Usage of an unlimited rate is not
    /// counted.
    pub parts: Vec<QuotaPart>,
}

/// Provides the quota status to the management API. Implemented by the `node` crate.
pub trait QuotaBoard: Send + Sync + 'static {
    /// Returns this node's view of the quota. While the lease is valid, the view is at most one heartbeat old.
    fn view(&self) -> QuotaView;
}

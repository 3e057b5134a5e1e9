//! A node's share of the instance's quota, as exchanged in heartbeats. The `quota` crate computes the shares, and the
//! `admission` crate enforces them.

use crate::RateLimitedPacket;
use rollcall_types::NodeId;

/// An instance-wide rate limit that is divided among the nodes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum InstanceRate {
    /// The combined rate of messages and queries.
    Messages,
    Packets(RateLimitedPacket),
}

impl InstanceRate {
    /// All rate limits, in the order in which they are encoded between nodes.
    pub const ALL: [InstanceRate; 5] = [
        InstanceRate::Messages,
        InstanceRate::Packets(RateLimitedPacket::Connects),
        InstanceRate::Packets(RateLimitedPacket::WillConnects),
        InstanceRate::Packets(RateLimitedPacket::Subscribes),
        InstanceRate::Packets(RateLimitedPacket::Unsubscribes),
    ];

    /// Returns the key in the `[limits]` configuration section.
    #[must_use]
    pub fn config_key(self) -> &'static str {
        match self {
            InstanceRate::Messages => "messages_per_second",
            InstanceRate::Packets(RateLimitedPacket::Connects) => "connects_per_second",
            InstanceRate::Packets(RateLimitedPacket::WillConnects) => "will_connects_per_second",
            InstanceRate::Packets(RateLimitedPacket::Subscribes) => "subscribes_per_second",
            InstanceRate::Packets(RateLimitedPacket::Unsubscribes) => "unsubscribes_per_second",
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
pub type PerRate<T> = [T; InstanceRate::ALL.len()];

/// An instance-wide limit on how many of a resource may exist at the same time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CapacityLimit {
    Connections,
    Subscriptions,
}

impl CapacityLimit {
    /// All capacity limits, in the order in which they are encoded between nodes.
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
pub type PerCapacity<T> = [T; CapacityLimit::ALL.len()];

/// A node's usage of one cluster-wide limit on a count, such as concurrent connections, as reported in a heartbeat.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct CapacityUsage {
    /// How many of the limited resource (such as connections) this node may currently hold; 0 if there is no limit or
    /// the node has no share of it yet.
    pub local_limit: u32,
    /// How many of the limited resource (such as connections) this node currently holds.
    pub held: u32,
    /// The number of recent attempts to acquire more of the limited resource, whether accepted or rejected.
    pub requested: u32,
}

/// A node's usage of one rate limit, as reported in a heartbeat.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct RateUsage {
    /// The maximum number of operations per second that this node may currently admit; 0 if it has no share of the rate
    /// limit.
    pub in_use: u32,
    /// The number of operations per second that clients recently attempted, whether admitted or rejected.
    pub demand: u32,
}

/// The shares of the cluster-wide limits that the leader assigns in a heartbeat response.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct QuotaGranted {
    /// The node's new share of each rate; `None` if the leader has no limit for that rate.
    pub rates: PerRate<Option<u32>>,
    /// The node's new share of each capacity limit; `None` if the leader has no such limit.
    pub capacities: PerCapacity<Option<u32>>,
    /// Every node's share of each rate, for display.
    pub rate_shares: PerRate<Vec<NodeQuotaShare>>,
    /// Every node's share of each limited resource (such as connections), for display. Includes resources for which no
    /// limit is set.
    pub capacity_shares: PerCapacity<Vec<NodeQuotaShare>>,
}

/// Reports this node's quota usage and applies the quota shares that the leader assigns to it. Implemented by the
/// `node` crate.
pub trait QuotaShare: Send + Sync + 'static {
    /// Returns this node's usage of each rate limit for the next heartbeat; `None` for a rate that has no limit on this
    /// node. The node does not raise the rate that it admits until that heartbeat is acknowledged or abandoned.
    fn report(&self) -> PerRate<Option<RateUsage>>;

    /// Returns this node's usage of each counted resource (such as connections) for the next heartbeat, even if no
    /// limit is set for it.
    fn report_capacities(&self) -> PerCapacity<CapacityUsage>;

    /// Applies the quota shares that the leader sent with a lease renewal. Returns true if a share changed, in which
    /// case the leader should receive a new usage report soon.
    fn apply_grant(&self, grant: QuotaGranted) -> bool;

    /// Returns true if a limit exists and this node has no share of it. The node then serves no clients.
    fn is_starved(&self) -> bool;

    /// Gives up this node's shares of the quota because its lease has expired.
    fn revoke(&self);
}

/// One node's share of a limit, according to the leader of the cluster group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeQuotaShare {
    pub node: NodeId,
    /// The share that the leader last assigned to the node: operations per second for a rate limit, or a count for a
    /// capacity limit.
    pub granted: u32,
    /// The node's recent demand for a rate, or its current count for a capacity limit.
    pub demand: u32,
}

/// The instance's current limits and each node's share of them.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct QuotaView {
    /// How far the usage in a single second may exceed a rate, in percent.
    pub burst_percent: u32,
    /// The cluster-wide limits, starting with the message rate limit.
    pub limits: Vec<LimitView>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LimitView {
    /// The key in the `[limits]` configuration section.
    pub name: &'static str,
    /// The value of the limit; 0 means unlimited.
    pub limit: u32,
    /// The nodes' shares from the leader's last response, ordered by node id. Usage of an unlimited rate is not
    /// counted.
    pub shares: Vec<NodeQuotaShare>,
}

/// Provides the quota status to the management API. Implemented by the `node` crate.
pub trait QuotaInspector: Send + Sync + 'static {
    /// Returns this node's view of the quota. While the lease is valid, the view is at most one heartbeat old.
    fn view(&self) -> QuotaView;
}

//! A node's part of the instance's quota, as it travels with heartbeats. What does not belong here: who gets how much
//! (`quota`), and what is done with it (`admission`).

use crate::Rated;
use rollcall_types::NodeId;

/// A rate of the whole instance, of which each node has a part.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum InstanceRate {
    /// Messages and queries.
    Messages,
    /// Packets of one kind.
    Packets(Rated),
}

impl InstanceRate {
    /// All of them, in the order in which they travel.
    pub const ALL: [InstanceRate; 5] = [
        InstanceRate::Messages,
        InstanceRate::Packets(Rated::Connects),
        InstanceRate::Packets(Rated::WillConnects),
        InstanceRate::Packets(Rated::Subscribes),
        InstanceRate::Packets(Rated::Unsubscribes),
    ];

    /// The key in the section `[limits]`.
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

    /// The name in metrics.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            InstanceRate::Messages => "messages",
            InstanceRate::Packets(packets) => packets.name(),
        }
    }
}

/// One of each rate, in the order of [`InstanceRate::ALL`].
pub type OfRates<T> = [T; InstanceRate::ALL.len()];

/// What the instance may have only so many of at a time, whichever nodes they are at.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CapacityLimit {
    /// Clients that are connected.
    Connections,
    /// Subscriptions of sessions.
    Subscriptions,
}

impl CapacityLimit {
    /// All of them, in the order in which they travel.
    pub const ALL: [CapacityLimit; 2] = [CapacityLimit::Connections, CapacityLimit::Subscriptions];

    /// The name in metrics.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            CapacityLimit::Connections => "connections",
            CapacityLimit::Subscriptions => "subscriptions",
        }
    }
}

/// One of each level, in the order of [`CapacityLimit::ALL`].
pub type OfCapacities<T> = [T; CapacityLimit::ALL.len()];

/// What a heartbeat says of a level.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct LevelUse {
    /// How many there may be at this node at most; 0 without a limit.
    pub at_most: u32,
    /// How many there are.
    pub held: u32,
    /// How many more it was asked for lately, taken or not.
    pub asked: u32,
}

/// What a heartbeat says of a rate.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct QuotaUse {
    /// The rate that this node may admit at most, in units a second; 0 for none.
    pub in_use: u32,
    /// The units a second that it was asked for lately, admitted or not.
    pub demand: u32,
}

/// What the answer brings.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct QuotaGranted {
    /// What this node may admit of each rate from now on; `None` where the leader knows no limit.
    pub rates: OfRates<Option<u32>>,
    /// How many this node may have of each level from now on; `None` where the leader knows no limit.
    pub at_a_time: OfCapacities<Option<u32>>,
    /// What every node has of each rate, to be shown.
    pub parts: OfRates<Vec<QuotaPart>>,
    /// The same of each level, whether it has a limit or not.
    pub level_parts: OfCapacities<Vec<QuotaPart>>,
}

/// The node's part, implemented by `node`.
pub trait QuotaShare: Send + Sync + 'static {
    /// What the next heartbeat says of each rate; `None` where this node knows no limit. Until that heartbeat is answered,
    /// or given up, the rate in use does not grow.
    fn report(&self) -> OfRates<Option<QuotaUse>>;

    /// The same of each level, whether it has a limit or not.
    fn report_capacities(&self) -> OfCapacities<LevelUse>;

    /// The lease was renewed, and with it these grants hold from now on. True when one is another than before: then the
    /// leader is to hear of it soon.
    fn apply_grant(&self, grant: QuotaGranted) -> bool;

    /// Whether there is a limit and nothing of it here: then no client is served.
    fn is_starved(&self) -> bool;

    /// The lease is over, and so are the grants.
    fn revoke(&self);
}

/// One node's part, as the leader of the cluster group knows it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct QuotaPart {
    /// Whose.
    pub node: NodeId,
    /// What it was granted last, in units a second; of what is there at a time, its part.
    pub granted: u32,
    /// What it was asked for lately; of what is there at a time, how much it has.
    pub demand: u32,
}

/// The instance's quota at one moment.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct QuotaView {
    /// By how much one second may go above a rate, in percent.
    pub burst_percent: u32,
    /// That of the messages first.
    pub limits: Vec<LimitView>,
}

/// One limit of the instance.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LimitView {
    /// Its key in the section `[limits]`.
    pub name: &'static str,
    /// 0 where there is none.
    pub limit: u32,
    /// The nodes that the leader has heard of, by id, as its last answer reported it. Of a rate without a limit nothing is
    /// counted.
    pub parts: Vec<QuotaPart>,
}

/// The quota as the management API shows it, implemented by `node`.
pub trait QuotaBoard: Send + Sync + 'static {
    /// As this node knows it: no older than a heartbeat while its lease is valid.
    fn view(&self) -> QuotaView;
}

//! Derives the cluster-wide limits, and equal shares of them, from the configuration.

use rollcall_admission::Share;
use rollcall_config::Config;
use rollcall_contracts::{CapacityLimit, InstanceRate, PerCapacity, PerRate, RateLimitedPacket};

/// Divides a cluster-wide limit equally among `members` or the expected number of nodes, whichever is larger. If the
/// limit is lower than that number, the resulting share admits nothing.
fn equal_share(limit: u32, config: &Config, members: u32) -> Share {
    let part = rollcall_quota::node_share(limit, config.cluster.expect_nodes.max(members));
    if limit > 0 && part == 0 { Share::NoGrant } else { Share::from_limit(part) }
}

/// Returns the cluster-wide rate limits. 0 means unlimited.
pub fn cluster_rates(config: &Config) -> PerRate<u32> {
    let limits = config.limits.effective();
    InstanceRate::ALL.map(|rate| match rate {
        InstanceRate::Messages => limits.messages_per_second,
        InstanceRate::Packets(RateLimitedPacket::Connects) => limits.connects_per_second,
        InstanceRate::Packets(RateLimitedPacket::WillConnects) => limits.will_connects_per_second,
        InstanceRate::Packets(RateLimitedPacket::Subscribes) => limits.subscribes_per_second,
        InstanceRate::Packets(RateLimitedPacket::Unsubscribes) => limits.unsubscribes_per_second,
    })
}

/// Divides each rate limit equally among `members` or the expected nodes, whichever is larger.
pub fn equal_rate_shares(config: &Config, members: u32) -> PerRate<Share> {
    cluster_rates(config).map(|limit| equal_share(limit, config, members))
}

/// Returns the cluster-wide limits on connections and subscriptions. 0 means unlimited.
pub fn capacity_limits(config: &Config) -> PerCapacity<u32> {
    let limits = config.limits.effective();
    CapacityLimit::ALL.map(|level| match level {
        CapacityLimit::Connections => limits.connections,
        CapacityLimit::Subscriptions => limits.subscriptions,
    })
}

/// Divides the connection and subscription limits equally among `members` or the expected nodes, whichever is larger.
pub fn equal_capacity_shares(config: &Config, members: u32) -> PerCapacity<u32> {
    capacity_limits(config).map(|limit| rollcall_quota::node_share(limit, config.cluster.expect_nodes.max(members)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::num::NonZeroU32;

    #[test]
    fn a_share_shrinks_with_more_members_than_expected_and_never_turns_into_no_limit() {
        let mut config = Config::default();
        config.cluster.expect_nodes = 3;

        let per_second = |units| NonZeroU32::new(units).map(Share::PerSecond);
        assert_eq!(Some(equal_share(12, &config, 0)), per_second(4), "before the cluster is known");
        assert_eq!(Some(equal_share(12, &config, 2)), per_second(4));
        assert_eq!(Some(equal_share(12, &config, 4)), per_second(3));
        assert_eq!(equal_share(12, &config, 13), Share::NoGrant, "not a unit for each");
        assert_eq!(equal_share(0, &config, 4), Share::Unlimited, "off");
    }
}

//! Passes the overrides of `[limits]` to the components that enforce them.

use crate::settings;
use rollcall_broker::Broker;
use rollcall_cluster::Resources;
use rollcall_config::Config;
use rollcall_contracts::{LimitSource, PerCapacity, PerRate};
use rollcall_inbox::InboxLimits;
use rollcall_operations::quota::{
    member_sizes::MemberSizes,
    rate_share::NodeQuota,
    settings::{capacity_limits, cluster_rates},
};
use rollcall_quota::{LimitOverrides, Limits, RetainedSize};
use rollcall_resources::{LimitsKind, ResourceCatalog, ResourceKind as _};
use rollcall_retained::RetainedLimits;
use rollcall_types::{NodeSize, QueuePolicy};
use std::{cell::Cell, ops::RangeInclusive, sync::Arc};

/// The limits that this node applies to the groups that it leads.
#[derive(Debug)]
pub(crate) struct LeaderLimits {
    pub(crate) configured: Limits,
    pub(crate) partitions: u16,
    pub(crate) sizes: Arc<MemberSizes>,
}

impl LeaderLimits {
    fn in_force(&self, resources: &Resources) -> Limits {
        LimitsKind::overrides_in(resources).apply_to(&self.configured)
    }
}

impl LimitSource for LeaderLimits {
    fn revision(&self, resources: &Resources) -> u64 {
        resources.of_kind(LimitsKind::PATH).map_or(0, |set| set.revision())
    }

    fn inbox_limits(&self, resources: &Resources) -> (InboxLimits, QueuePolicy) {
        let limits = self.in_force(resources);
        (settings::inbox_limits(&limits, self.partitions), limits.queue_full)
    }

    fn default_group_bytes(&self, resources: &Resources) -> Option<RangeInclusive<u64>> {
        if self.in_force(resources).inbox_bytes.is_some() {
            return None;
        }

        let (lowest, highest) = self.sizes.default_inbox_bytes().into_inner();
        Some(settings::per_inbox_group(lowest, self.partitions)..=settings::per_inbox_group(highest, self.partitions))
    }

    fn inbox_memory_bytes(&self) -> u64 {
        rollcall_quota::inbox_memory_bytes(self.sizes.smallest())
    }

    fn retained_limits(&self) -> RetainedLimits {
        let of_cluster = self.sizes.retained_size(&self.configured, self.partitions);
        let RetainedSize { messages, bytes } = of_cluster.per_partition(self.partitions);
        RetainedLimits { messages, bytes }
    }

    fn identity_bytes(&self) -> u64 {
        rollcall_quota::identity_bytes(self.sizes.smallest(), self.partitions)
    }

    fn smallest_node(&self) -> NodeSize {
        self.sizes.smallest()
    }

    fn quota_limits(&self, resources: &Resources) -> (PerRate<u32>, PerCapacity<u32>) {
        let limits = self.in_force(resources);
        (cluster_rates(&limits), capacity_limits(&limits))
    }
}

/// Keeps the limits that each node enforces by itself current. They are converted like those of the file.
pub(crate) fn follow(config: &Config, catalog: &ResourceCatalog, broker: &Broker, quota: &Arc<NodeQuota>) {
    let config = config.clone();
    let sessions = Arc::clone(&broker.session_limits);
    let quota = Arc::downgrade(quota);
    let applied = Cell::new(LimitOverrides::default());

    catalog.listen::<LimitsKind>(move |overrides| {
        if applied.replace(*overrides) == *overrides {
            return;
        }

        if overrides.usable_with(&config.limits) != *overrides {
            tracing::warn!(
                "ignoring overrides that are invalid together with this node's [limits]; compare `rollcall limits` \
                 with `rollcall resources list limits`"
            );
        }

        let in_force = Config { limits: overrides.apply_to(&config.limits), ..config.clone() };
        sessions.set_queues(&settings::broker(&in_force));
        sessions.set_for_connections(settings::client_limits(&in_force));
        if let Some(quota) = quota.upgrade() {
            quota.set_limits(&in_force.limits);
        }

        tracing::info!(?overrides, "applied the overrides of limits");
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_configured_inbox_limit_does_not_follow_the_nodes() {
        let sizes = Arc::new(MemberSizes::new(NodeSize::new(Some(32 << 30), Some(1 << 40), None, 0)));
        let default_with = |inbox_bytes: Option<u64>| {
            let configured = Limits { inbox_bytes, ..Limits::default() };
            let limits = LeaderLimits { configured, partitions: 4, sizes: Arc::clone(&sizes) };
            limits.default_group_bytes(&Resources::default()).map(RangeInclusive::into_inner)
        };

        assert_eq!(default_with(None), Some((1 << 30, 64 << 30)));
        assert_eq!(default_with(Some(4 << 30)), None);
        assert_eq!(default_with(Some(0)), None);
    }
}

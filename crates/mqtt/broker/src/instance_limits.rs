//! This node's share of the instance-wide limits on concurrent connections and subscriptions. The `admission` crate
//! enforces the rate limits.

use crate::{
    connection::registry::Registry, inboxes::Inboxes, metrics::Metrics, resources::Resources,
    subscriptions::Subscriptions,
};
use rollcall_contracts::{CapacityLimit, PerCapacity};
use std::sync::{
    Arc,
    atomic::{AtomicU64, AtomicUsize, Ordering},
};

/// This node's share of the instance limits, and its usage. Lowering a share does not remove existing connections or
/// subscriptions.
pub struct InstanceLimits {
    metrics: Arc<Metrics>,
    registry: Arc<Registry>,
    subscriptions: Arc<Subscriptions>,
    inboxes: Arc<Inboxes>,
    shares: PerCapacity<AtomicUsize>,
    /// Running total of requested connections and subscriptions, including rejected ones.
    demand: PerCapacity<AtomicU64>,
    /// The number of subscriptions of offline sessions in the inbox groups that this node leads. It is cached, because
    /// the subscription gauge is updated too often to scan every group each time.
    offline_subscriptions: AtomicUsize,
}

impl InstanceLimits {
    pub(crate) fn new(resources: &Resources, inboxes: &Arc<Inboxes>) -> Arc<Self> {
        Arc::new(InstanceLimits {
            metrics: resources.metrics.clone(),
            registry: resources.registry.clone(),
            subscriptions: resources.subscriptions.clone(),
            inboxes: inboxes.clone(),
            shares: [const { AtomicUsize::new(usize::MAX) }; 2],
            demand: PerCapacity::default(),
            offline_subscriptions: AtomicUsize::default(),
        })
    }

    /// Sets this node's share; `usize::MAX` means no limit.
    pub fn set_shares(&self, connections: usize, subscriptions: usize) {
        for (max, now) in self.shares.iter().zip([connections, subscriptions]) {
            max.store(now, Ordering::Relaxed);
        }
    }

    /// Counts requested connections or subscriptions, whether or not they are granted.
    pub(crate) fn record_demand(&self, level: CapacityLimit, more: usize) {
        self.demand[level as usize].fetch_add(more as u64, Ordering::Relaxed);
    }

    fn total_demand(&self, level: CapacityLimit) -> u64 {
        self.demand[level as usize].load(Ordering::Relaxed)
    }

    /// Returns the maximum number of connections that may hold a claim on this node.
    pub(crate) fn connections_max(&self) -> usize {
        self.shares[CapacityLimit::Connections as usize].load(Ordering::Relaxed)
    }

    fn subscriptions_max(&self) -> usize {
        self.shares[CapacityLimit::Subscriptions as usize].load(Ordering::Relaxed)
    }

    pub(crate) fn update_subscription_gauge(&self) {
        #[allow(clippy::cast_precision_loss)] // far below 2^52
        self.metrics
            .subscriptions
            .set((self.subscriptions.count() + self.offline_subscriptions.load(Ordering::Relaxed)) as f64);
    }

    /// Counts the subscriptions of local sessions plus those of offline sessions in the inbox groups that this node
    /// leads.
    pub(crate) fn subscription_count(&self) -> usize {
        self.subscriptions.count() + self.inboxes.offline_subscription_count()
    }

    /// Returns the subscription limit for local sessions: this node's share minus the offline subscriptions in the
    /// inbox groups that it leads.
    pub(crate) fn local_subscriptions_max(&self) -> usize {
        match self.subscriptions_max() {
            usize::MAX => usize::MAX,
            max => max.saturating_sub(self.inboxes.offline_subscription_count()),
        }
    }

    pub(crate) fn refresh_offline_subscriptions(&self) {
        self.offline_subscriptions.store(self.inboxes.offline_subscription_count(), Ordering::Relaxed);
        self.update_subscription_gauge();
    }

    /// Returns this node's current number of connections or subscriptions, and the total requested so far.
    #[must_use]
    pub fn usage_and_demand(&self, level: CapacityLimit) -> (usize, u64) {
        let held = match level {
            CapacityLimit::Connections => self.registry.online_count(),
            CapacityLimit::Subscriptions => self.subscription_count(),
        };
        (held, self.total_demand(level))
    }
}

//! This node's share of the instance-wide limits on concurrent connections and subscriptions. The `admission` crate
//! enforces the rate limits.

use crate::{
    connection::registry::Registry, inboxes::Inboxes, metrics::Metrics, resources::Resources,
    subscriptions::Subscriptions,
};
use rollcall_contracts::{CapacityLimit, OfCapacities};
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
    most: OfCapacities<AtomicUsize>,
    /// Running total of requested connections and subscriptions, including rejected ones.
    asked: OfCapacities<AtomicU64>,
    /// Cached, because the gauge is updated too often to scan every inbox group each time.
    offline_subscriptions: AtomicUsize,
}

impl InstanceLimits {
    pub(crate) fn new(resources: &Resources, inboxes: &Arc<Inboxes>) -> Arc<Self> {
        Arc::new(InstanceLimits {
            metrics: resources.metrics.clone(),
            registry: resources.registry.clone(),
            subscriptions: resources.subscriptions.clone(),
            inboxes: inboxes.clone(),
            most: [const { AtomicUsize::new(usize::MAX) }; 2],
            asked: OfCapacities::default(),
            offline_subscriptions: AtomicUsize::default(),
        })
    }

    /// Sets this node's share; `usize::MAX` means no limit.
    pub fn set_shares(&self, connections: usize, subscriptions: usize) {
        for (most, now) in self.most.iter().zip([connections, subscriptions]) {
            most.store(now, Ordering::Relaxed);
        }
    }

    /// Counts requested connections or subscriptions, whether or not they are granted.
    pub(crate) fn ask(&self, level: CapacityLimit, more: usize) {
        self.asked[level as usize].fetch_add(more as u64, Ordering::Relaxed);
    }

    fn asked(&self, level: CapacityLimit) -> u64 {
        self.asked[level as usize].load(Ordering::Relaxed)
    }

    /// Returns the maximum number of connections that may hold a claim on this node.
    pub(crate) fn connections_max(&self) -> usize {
        self.most[CapacityLimit::Connections as usize].load(Ordering::Relaxed)
    }

    fn subscriptions_max(&self) -> usize {
        self.most[CapacityLimit::Subscriptions as usize].load(Ordering::Relaxed)
    }

    pub(crate) fn count_subscriptions(&self) {
        #[allow(clippy::cast_precision_loss)] // far below 2^52
        self.metrics
            .subscriptions
            .set((self.subscriptions.count() + self.offline_subscriptions.load(Ordering::Relaxed)) as f64);
    }

    /// Counts the subscriptions of local sessions plus those of offline sessions in the inbox groups that this node
    /// leads.
    pub(crate) fn subscriptions_held(&self) -> usize {
        self.subscriptions.count() + self.inboxes.subscriptions_away()
    }

    /// Returns the subscription limit for local sessions: this node's share minus the offline subscriptions in the
    /// inbox groups that it leads.
    pub(crate) fn subscriptions_here_max(&self) -> usize {
        match self.subscriptions_max() {
            usize::MAX => usize::MAX,
            most => most.saturating_sub(self.inboxes.subscriptions_away()),
        }
    }

    pub(crate) fn count_away(&self) {
        self.offline_subscriptions.store(self.inboxes.subscriptions_away(), Ordering::Relaxed);
        self.count_subscriptions();
    }

    /// Returns this node's current number of connections or subscriptions, and the total requested so far.
    #[must_use]
    pub fn instance_use(&self, level: CapacityLimit) -> (usize, u64) {
        let held = match level {
            CapacityLimit::Connections => self.registry.online(),
            CapacityLimit::Subscriptions => self.subscriptions_held(),
        };
        (held, self.asked(level))
    }
}

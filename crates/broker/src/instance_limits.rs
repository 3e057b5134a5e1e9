//! This node's part of the instance's limits on what is there at a time: connections and subscriptions. Rates are
//! admission's.

use rollcall_contracts::{CapacityLimit, OfCapacities};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

/// The parts. They follow the demand; what is there beyond a smaller one stays.
#[derive(Debug)]
pub(crate) struct InstanceLimits {
    most: OfCapacities<AtomicUsize>,
    /// How many were asked for so far, taken or not.
    asked: OfCapacities<AtomicU64>,
}

impl Default for InstanceLimits {
    fn default() -> Self {
        InstanceLimits { most: [const { AtomicUsize::new(usize::MAX) }; 2], asked: OfCapacities::default() }
    }
}

impl InstanceLimits {
    pub(crate) fn set(&self, connections: usize, subscriptions: usize) {
        for (most, now) in self.most.iter().zip([connections, subscriptions]) {
            most.store(now, Ordering::Relaxed);
        }
    }

    /// How many more are wanted, whether or not there is room.
    pub(crate) fn ask(&self, level: CapacityLimit, more: usize) {
        self.asked[level as usize].fetch_add(more as u64, Ordering::Relaxed);
    }

    /// How many were asked for so far.
    pub(crate) fn asked(&self, level: CapacityLimit) -> u64 {
        self.asked[level as usize].load(Ordering::Relaxed)
    }

    /// Connections with a claim on this node, at most.
    pub(crate) fn connections(&self) -> usize {
        self.most[CapacityLimit::Connections as usize].load(Ordering::Relaxed)
    }

    /// Subscriptions of this node's sessions, at most.
    pub(crate) fn subscriptions(&self) -> usize {
        self.most[CapacityLimit::Subscriptions as usize].load(Ordering::Relaxed)
    }
}

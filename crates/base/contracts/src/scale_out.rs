//! Switches for the mechanisms that spare a node the work for other nodes' clients.

use std::sync::atomic::{AtomicBool, Ordering};

/// Whether this node uses filtered feeds and pattern routes. The default has both off.
///
/// Each is on while it is configured and members outnumber replicas. The values
/// change at run time and may differ between nodes, so a node must serve its peers' use of either mechanism regardless.
#[derive(Debug, Default)]
pub struct ScaleOut {
    filtered_feeds: AtomicBool,
    has_filtered_feeds: AtomicBool,
    peers_may_filter: AtomicBool,
    pattern_routes: AtomicBool,
}

impl ScaleOut {
    #[must_use]
    pub fn filtered_feeds(&self) -> bool {
        self.filtered_feeds.load(Ordering::Acquire)
    }

    /// Returns true if filtered feeds are on or have been, so that this process may have skipped feed entries.
    #[must_use]
    pub fn has_filtered_feeds(&self) -> bool {
        self.has_filtered_feeds.load(Ordering::Acquire)
    }

    #[must_use]
    pub fn pattern_routes(&self) -> bool {
        self.pattern_routes.load(Ordering::Acquire)
    }

    /// Returns true if the cluster allows filtered feeds or has allowed them, whatever this node's settings are.
    #[must_use]
    pub fn any_node_may_filter(&self) -> bool {
        self.peers_may_filter.load(Ordering::Acquire) || self.has_filtered_feeds()
    }

    pub fn record_peers_may_filter(&self) {
        self.peers_may_filter.store(true, Ordering::Release);
    }

    pub fn set_filtered_feeds(&self, active: bool) {
        self.has_filtered_feeds.fetch_or(active, Ordering::AcqRel);
        self.filtered_feeds.store(active, Ordering::Release);
    }

    pub fn set_pattern_routes(&self, active: bool) {
        self.pattern_routes.store(active, Ordering::Release);
    }
}

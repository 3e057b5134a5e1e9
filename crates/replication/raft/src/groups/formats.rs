//! Decides which stored formats this node may write, and whether it may serve.

use crate::{
    groups::{Groups, members_outnumber_replicas},
    payload::CLUSTER_FORMAT_VERSION,
};
use rollcall_contracts::ScaleOut;
use rollcall_types::formats::MIN_SERVING_FORMAT;
use std::sync::{Arc, atomic::Ordering};

impl Groups {
    /// Returns true if the cluster has adopted this format version.
    #[must_use]
    pub fn can_write_format(&self, version: u8) -> bool {
        version <= self.adopted_format.load(Ordering::SeqCst)
    }

    /// Returns the newest format version that this node agrees to write. It is at least the version in use.
    #[must_use]
    pub fn format_version_max(&self) -> u8 {
        let configured = self.config.format_version_max.clamp(MIN_SERVING_FORMAT, CLUSTER_FORMAT_VERSION);
        configured.max(self.adopted_format.load(Ordering::SeqCst))
    }

    /// Waits until the cluster has adopted this format. [`Self::can_write_format`] is true afterwards.
    pub async fn until_format_adopted(&self, version: u8) {
        let mut watch = self.cluster.replica.watch();
        while self.cluster.replica.read().state.format_version_in_use() < version {
            // The sender lives as long as `self`.
            let _ = watch.changed().await;
        }
        self.adopted_format.fetch_max(version, Ordering::SeqCst);
    }

    /// Returns true if this node knows that the cluster has the minimum serving format, and with it the inbox groups. The
    /// result never changes back to false.
    #[must_use]
    pub fn has_serving_format(&self) -> bool {
        self.can_write_format(MIN_SERVING_FORMAT)
    }

    /// Waits until [`Self::has_serving_format`] is true. A task that writes without a lease must call this first.
    pub async fn until_serving_format(&self) {
        self.until_format_adopted(MIN_SERVING_FORMAT).await;
    }

    /// Returns why this node still waits for the minimum serving format, if it does.
    #[must_use]
    pub fn format_blocker(&self) -> Option<String> {
        if self.has_serving_format() { None } else { self.format_blocker.lock().clone() }
    }

    pub(crate) fn set_format_blocker(&self, reason: String) {
        *self.format_blocker.lock() = Some(reason);
    }

    /// Returns the switches for filtered feeds and pattern routes, which follow the cluster state.
    #[must_use]
    pub fn scale_out(&self) -> &Arc<ScaleOut> {
        &self.scale_out
    }

    pub(crate) fn refresh_scale_out(&self) {
        let state = &self.cluster.replica.read().state;
        let applies = members_outnumber_replicas(state);
        if applies {
            self.scale_out.record_peers_may_filter();
        }

        let filters = applies && self.config.filtered_feeds;
        if filters != self.scale_out.filtered_feeds() {
            self.scale_out.set_filtered_feeds(filters);
            self.feed_demands.notify();
        }

        self.scale_out.set_pattern_routes(applies && self.config.pattern_routes);
    }
}

//! Flushes a will on the nodes that had no subscriber for it at the CONNECT, when they are about to receive a message of
//! the new connection. A node that lags behind the feed could otherwise deliver "online" and then the old will.

use crate::{order_timeouts::OrderWait, wills::progress::WillProgress};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use rollcall_contracts::{WillGuard, mutants::Mutant};
use rollcall_presence::{ClaimHistory, RECENT_WILL_MS};
use rollcall_types::{ClientId, FeedPosition, NodeId, PartitionId, QoS};
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::time::{Instant, timeout};

/// How long after the claim messages on other topics wait. It outlasts a failed node's default lease, but a group without
/// a quorum must not stop messages that do not need it.
pub(super) const OTHER_TOPICS_DELAY_MAX: Duration = Duration::from_secs(10);
/// The connection is closed if a PUBLISH on the will's topic has waited this long.
pub(super) const PUBLISH_DELAY_MAX: Duration = Duration::from_secs(30);
const GUARD_DURATION: Duration = Duration::from_millis(RECENT_WILL_MS);

pub(super) struct FlushGuard {
    progress: Arc<WillProgress>,
    client_id: ClientId,
    partition: PartitionId,
    through: FeedPosition,
    history: Arc<ClaimHistory>,
    expires_at: Instant,
    /// Spares later messages a read of the clock.
    has_expired: AtomicBool,
    /// Set after a timeout. From then on, only messages on a will's topic wait.
    other_topics_pass: AtomicBool,
    /// A node may have confirmed only this client's wills, which the shared progress does not record.
    flushed: Mutex<Vec<NodeId>>,
}

impl FlushGuard {
    /// Returns `None` unless the client has a recent will that the nodes deliver from the feed.
    pub(super) fn new(
        progress: &Arc<WillProgress>,
        client_id: &ClientId,
        partition: PartitionId,
        history: &Arc<ClaimHistory>,
    ) -> Option<Arc<Self>> {
        let newest = history.wills.iter().find(|will| will.is_recent && will.publisher.is_none())?;
        Some(Arc::new(FlushGuard {
            progress: progress.clone(),
            client_id: client_id.clone(),
            partition,
            through: newest.position,
            history: history.clone(),
            expires_at: Instant::now() + GUARD_DURATION,
            has_expired: AtomicBool::new(Mutant::LaterRecipientsNotFlushed.is_on()),
            other_topics_pass: AtomicBool::new(false),
            flushed: Mutex::default(),
        }))
    }

    pub(super) fn let_other_topics_pass(&self) {
        self.other_topics_pass.store(true, Ordering::Relaxed);
    }

    /// Records that these nodes have delivered the wills up to this position.
    pub(super) fn record_flushed(&self, nodes: &[NodeId], through: FeedPosition) {
        if through >= self.through {
            let missing = self.unflushed(nodes.to_vec());
            self.flushed.lock().extend(missing);
        }
    }

    fn unflushed(&self, mut nodes: Vec<NodeId>) -> Vec<NodeId> {
        nodes.retain(|node| !self.progress.is_flushed(*node, self.partition, self.through));
        nodes.retain(|node| !self.flushed.lock().contains(node));
        nodes
    }
}

impl WillGuard for FlushGuard {
    fn is_active(&self) -> bool {
        if !self.has_expired.load(Ordering::Relaxed) && Instant::now() >= self.expires_at {
            self.has_expired.store(true, Ordering::Relaxed);
        }
        !self.has_expired.load(Ordering::Relaxed)
    }

    fn qos_0_topics(&self) -> Vec<&str> {
        self.history.wills.iter().filter(|will| will.qos == QoS::AtMostOnce).map(|will| will.topic.as_str()).collect()
    }

    fn wait_for(self: Arc<Self>, topic: &str, nodes: Vec<NodeId>) -> Option<BoxFuture<'static, bool>> {
        let nodes = self.unflushed(nodes);
        let is_will_topic = self.history.wills.iter().any(|will| will.topic == topic);
        if nodes.is_empty() || (!is_will_topic && self.other_topics_pass.load(Ordering::Relaxed)) {
            return None;
        }

        let topic = topic.to_owned();
        Some(Box::pin(async move {
            let limit = if is_will_topic { PUBLISH_DELAY_MAX } else { OTHER_TOPICS_DELAY_MAX };
            let flush = self.progress.wait_for_nodes(&nodes, (self.partition, self.through), &self.client_id, &topic);
            let is_flushed = timeout(limit, flush).await.is_ok();
            if is_flushed {
                self.record_flushed(&nodes, self.through);
            } else {
                self.let_other_topics_pass();
            }

            if !is_flushed && !is_will_topic {
                OrderWait::WillBeforePublish.record_timeout();
            }

            is_flushed || !is_will_topic
        }))
    }
}

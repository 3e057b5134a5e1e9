//! Orders the will of a client's previous connection before its next CONNACK. The new connection's messages therefore
//! follow the will, on every node and in the retained store.
//!
//! The will of a connection that was taken over is published by the new connection's node, like any message. Each node
//! delivers all other due wills to its own subscribers (`wills/mod.rs`), and inbox groups copy them from the feed. A
//! CONNECT waits for all of these.

use crate::{
    publish::origin::ConnectionlessOrigin,
    wills::{Wills, pending::DueWill, progress::FLUSH_TIMEOUT},
};
use rollcall_contracts::ClaimGranted;
use rollcall_presence::FeedEntry;
use rollcall_routing::IgnoreConditions;
use rollcall_types::{ClientId, FeedPosition, Message, PartitionId, QoS};
use std::{pin::pin, sync::Arc, time::Duration};
use tokio::time::{Instant, timeout, timeout_at};

/// Maximum time that a CONNECT waits for the previous connection's will to be published. If a node hangs, reading the feed
/// can take 1.5 s and storing a retained will another 2 s, because each first tries that node.
const PREVIOUS_WILL_TIMEOUT: Duration = Duration::from_secs(4);

impl Wills {
    /// Publishes the due will of a connection that a claim of this node has taken over. Call it before the feed
    /// delivers that claim.
    pub fn publish_after_takeover(self: &Arc<Self>, client_id: &ClientId, will: Arc<Message>) {
        let Some(incarnation) = self.lease.serving() else { return };
        self.in_flight.lock().insert(client_id.clone());
        let (this, client_id) = (Arc::clone(self), client_id.clone());
        self.publish_tasks.spawn(async move {
            let from = ConnectionlessOrigin { incarnation, client_id: client_id.clone() };
            let verdict = this.publisher.dispatch(&from, &will, true).outcome().await;
            this.send_ordering_marker(&client_id, &will.topic, will.qos).await;
            tracing::debug!(%client_id, ?verdict, "published the will of a connection that was taken over");
            this.in_flight.lock().remove(&client_id);
            this.will_published.notify_waiters();
        });
    }

    /// Records a will that became due without a takeover, so that the client's next CONNECT can wait for it. Never
    /// blocks.
    pub fn record_due(&self, partition: PartitionId, entry: &FeedEntry, will: &Message) {
        let mut groups = Vec::new();
        if will.qos > QoS::AtMostOnce && self.inboxes.bootstrapped_log().is_some() {
            let parts = self.peers.plan_event_fan_out(&will.topic, &entry.client_id, &IgnoreConditions).inboxes;
            groups.extend(parts.iter().filter(|(_, to)| to.plain).map(|(group, _)| *group));
        }
        let (position, topic) = (entry.position, will.topic.as_str().into());
        self.progress.record_due(partition, position);
        self.pending.record(&entry.client_id, DueWill { partition, position, groups, topic });
    }

    /// Records that this node has delivered every due will before this position. Never blocks.
    pub fn record_progress(&self, partition: PartitionId, position: FeedPosition) {
        self.progress.record_read(partition, position);
    }

    /// Waits, on behalf of another node, until this node has delivered and retained the wills up to this position.
    pub(crate) async fn flush(&self, partition: PartitionId, through: FeedPosition) {
        let flushed = async {
            self.progress.wait_for_local(partition, through).await;
            self.retained.flush().await;
        };
        // The caller has given up by then.
        let _ = timeout(FLUSH_TIMEOUT, flushed).await;
    }

    /// Waits until the will of the client's previous connection, if any, is published, or until
    /// [`PREVIOUS_WILL_TIMEOUT`] passes.
    pub(crate) async fn wait_for_previous_will(&self, client_id: &ClientId, granted: &ClaimGranted, has_will: bool) {
        let until = Instant::now() + PREVIOUS_WILL_TIMEOUT;
        // Only the feed shows whether a closed connection had a will. A client without one does not wait to find out.
        let may_be_due = has_will || granted.displaced.is_some() || self.pending.latest(client_id).is_some();
        // Boxed, because most CONNECTs do not need this future.
        if may_be_due && timeout_at(until, Box::pin(self.wait_for_due_will(client_id, granted))).await.is_err() {
            tracing::debug!(%client_id, "timed out waiting for the previous will; accepting the client anyway");
        }
        self.wait_for_takeover_will(client_id, until).await;
    }

    async fn wait_for_due_will(&self, client_id: &ClientId, granted: &ClaimGranted) {
        // The feed delivers the previous connection's will before the new claim, so wait for the claim first.
        if let Some(known) = self.store.local_claim_info(client_id, granted.epoch) {
            self.claims.wait_for_own_claim(known.partition, granted.epoch).await;
        }
        let Some(will) = self.pending.latest(client_id) else { return };
        self.progress.wait_for_peers(will.partition, will.position).await;
        if let Some(log) = self.inboxes.bootstrapped_log().filter(|_| !will.groups.is_empty()) {
            let topic = will.topic.clone();
            self.pending.wait_until_ingested(log.as_ref(), will).await;
            self.send_ordering_marker(client_id, &topic, QoS::AtLeastOnce).await;
        }
    }

    async fn wait_for_takeover_will(&self, client_id: &ClientId, until: Instant) {
        loop {
            let mut one_is_out = pin!(self.will_published.notified());
            one_is_out.as_mut().enable();
            let is_out = !self.in_flight.lock().contains(client_id);
            if is_out || timeout_at(until, one_is_out).await.is_err() {
                return;
            }
        }
    }
}

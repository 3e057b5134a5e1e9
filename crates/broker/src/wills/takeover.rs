//! Publishes the will of a connection that was taken over by a connection on this node. The will is published like any
//! message, before the new connection's CONNACK. The new connection's messages therefore follow it, on every node and
//! in the retained store.
//!
//! Each node delivers all other due wills to its own subscribers (`wills/mod.rs`). Inbox groups copy those from the
//! feed, and a CONNECT waits for that too.

use crate::{
    publish::origin::ConnectionlessOrigin,
    wills::{Wills, pending::DueWill},
};
use rollcall_contracts::ClaimGranted;
use rollcall_presence::FeedEntry;
use rollcall_routing::IgnoreConditions;
use rollcall_types::{ClientId, Message, PartitionId, QoS};
use std::{pin::pin, sync::Arc, time::Duration};
use tokio::time::{Instant, timeout_at};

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
        if will.qos == QoS::AtMostOnce || self.inboxes.bootstrapped_log().is_none() {
            return;
        }
        let parts = self.peers.plan_event_fan_out(&will.topic, &entry.client_id, &IgnoreConditions).inboxes;
        let groups: Vec<_> = parts.iter().filter(|(_, to)| to.plain).map(|(group, _)| *group).collect();
        if !groups.is_empty() {
            self.pending.record(
                &entry.client_id,
                DueWill { partition, position: entry.position, groups, topic: will.topic.as_str().into() },
            );
        }
    }

    /// Waits until the will of the client's previous connection, if any, is published, or until [`PREVIOUS_WILL_TIMEOUT`] passes.
    pub(crate) async fn wait_for_previous_will(&self, client_id: &ClientId, granted: &ClaimGranted) {
        let until = Instant::now() + PREVIOUS_WILL_TIMEOUT;
        // The feed delivers the previous connection's will before the new claim, so wait for the claim first.
        if granted.displaced.is_some()
            && let Some(known) = self.store.local_claim_info(client_id, granted.epoch)
            && !self.claims.is_settled_by(until, known.partition, client_id, granted.epoch).await
        {
            return;
        }
        let untaken = &self.pending;
        let in_all_inboxes = async |log, will: DueWill| {
            let topic = will.topic.clone();
            untaken.wait_until_ingested(log, will).await;
            self.send_ordering_marker(client_id, &topic, QoS::AtLeastOnce).await;
        };
        if let Some(will) = untaken.latest(client_id)
            && let Some(log) = self.inboxes.bootstrapped_log()
            // Boxed, because few CONNECTs need this future.
            && timeout_at(until, Box::pin(in_all_inboxes(log.as_ref(), will))).await.is_err()
        {
            tracing::debug!(%client_id, "timed out waiting for the previous will to reach all inboxes; accepting the client anyway");
        }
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

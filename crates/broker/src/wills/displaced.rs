//! Publishes the will of a connection that was taken over by a connection on this node. The will is published like any
//! message, before the new connection's CONNACK. The new connection's messages therefore follow it, on every node and
//! in the retained store.
//!
//! Each node delivers all other due wills to its own subscribers (`wills/mod.rs`). Inbox groups ingest those from the
//! feed, and a CONNECT waits for that too.

use crate::{
    publish::origin::WithoutConnection,
    wills::{Wills, untaken::DueWill},
};
use rollcall_contracts::ClaimGranted;
use rollcall_presence::FeedEntry;
use rollcall_types::{ClientId, Message, PartitionId, QoS};
use std::{pin::pin, sync::Arc, time::Duration};
use tokio::time::{Instant, timeout_at};

/// Maximum time that a CONNECT waits for the previous connection's will to be published.
const OUT_WITHIN: Duration = Duration::from_secs(2);

impl Wills {
    /// Publishes the due will of a connection that a claim of this node has taken over. Call it before the feed
    /// delivers that claim.
    pub fn will_of_displaced(self: &Arc<Self>, client_id: &ClientId, will: Arc<Message>) {
        let Some(incarnation) = self.lease.serving() else { return };
        self.under_way.lock().insert(client_id.clone());
        let (this, client_id) = (Arc::clone(self), client_id.clone());
        self.publish_tasks.spawn(async move {
            let from = WithoutConnection { incarnation, client_id: client_id.clone() };
            let verdict = this.publisher.dispatch(&from, &will, true).verdict().await;
            this.order_behind_will(&client_id, &will.topic, will.qos).await;
            tracing::debug!(%client_id, ?verdict, "published the will of a connection that was taken over");
            this.under_way.lock().remove(&client_id);
            this.one_is_out.notify_waiters();
        });
    }

    /// Records a will that became due without a takeover, so that the client's next CONNECT can wait for it. Never
    /// blocks.
    pub fn note_due_will(&self, partition: PartitionId, entry: &FeedEntry, will: &Message) {
        if will.qos == QoS::AtMostOnce || self.inboxes.inbox_log().is_none() {
            return;
        }
        let parts = self.peers.spread_about(&will.topic, &entry.client_id).inboxes;
        let groups: Vec<_> = parts.iter().filter(|(_, to)| to.plain).map(|(group, _)| *group).collect();
        if !groups.is_empty() {
            self.untaken.note(
                &entry.client_id,
                DueWill { partition, position: entry.position, groups, topic: will.topic.as_str().into() },
            );
        }
    }

    /// Waits until the will of the client's previous connection, if any, is published, or until [`OUT_WITHIN`] passes.
    pub(crate) async fn await_displaced_will(&self, client_id: &ClientId, granted: &ClaimGranted) {
        let until = Instant::now() + OUT_WITHIN;
        // The feed delivers the will before the claim.
        if granted.displaced.is_some()
            && let Some(known) = self.store.claim_known(client_id, granted.epoch)
            && !self.claims.knows_claim(known.partition, client_id, granted.epoch).await
        {
            return;
        }
        let untaken = &self.untaken;
        let in_all_inboxes = async |log, will: DueWill| {
            let topic = will.topic.clone();
            untaken.taken(log, will).await;
            self.order_behind_will(client_id, &topic, QoS::AtLeastOnce).await;
        };
        if let Some(will) = untaken.of(client_id)
            && let Some(log) = self.inboxes.inbox_log()
            // Boxed, because few CONNECTs need this future.
            && timeout_at(until, Box::pin(in_all_inboxes(log.as_ref(), will))).await.is_err()
        {
            tracing::debug!(%client_id, "timed out waiting for the previous will to reach all inboxes; accepting the client anyway");
        }
        loop {
            let mut one_is_out = pin!(self.one_is_out.notified());
            one_is_out.as_mut().enable();
            let is_out = !self.under_way.lock().contains(client_id);
            if is_out || timeout_at(until, one_is_out).await.is_err() {
                return;
            }
        }
    }
}

//! The wills of connections that were displaced by one of this node. They are this node's to publish, as any message, before
//! the newcomer hears that it is in: whatever it publishes then comes behind them, on every node and in what is retained.
//!
//! Each node delivers wills that are due for another reason to its own subscribers (`retained/mod.rs`). Inbox groups
//! take those from the feed, and a CONNECT waits for that, too.

use crate::{
    publish::origin::WithoutConnection,
    wills::{Wills, untaken::DueWill},
};
use rollcall_contracts::ClaimGranted;
use rollcall_presence::FeedEntry;
use rollcall_types::{ClientId, Message, PartitionId, QoS};
use std::{pin::pin, sync::Arc, time::Duration};
use tokio::time::{Instant, timeout_at};

/// Longest wait of a CONNECT for the will of the connection before it.
const OUT_WITHIN: Duration = Duration::from_secs(2);

impl Wills {
    /// A claim of this node has displaced a connection whose will is due. To be called before the feed delivers the claim.
    pub fn will_of_displaced(self: &Arc<Self>, client_id: &ClientId, will: Arc<Message>) {
        let Some(incarnation) = self.lease.serving() else { return };
        self.under_way.lock().insert(client_id.clone());
        let (this, client_id) = (Arc::clone(self), client_id.clone());
        self.publish_tasks.spawn(async move {
            let from = WithoutConnection { incarnation, client_id: client_id.clone() };
            let verdict = this.publisher.dispatch(&from, &will, true).verdict().await;
            this.order_behind_will(&client_id, &will.topic, will.qos).await;
            tracing::debug!(%client_id, ?verdict, "the will of a displaced connection is published");
            this.under_way.lock().remove(&client_id);
            this.one_is_out.notify_waiters();
        });
    }

    /// The will of this entry is due, and no claim has displaced its connection. Never blocks.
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

    /// Waits, not for long, until the will of the client's connection before this claim is out, if there was one.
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
            // Boxed, since few of the CONNECTs that wait need it.
            && timeout_at(until, Box::pin(in_all_inboxes(log.as_ref(), will))).await.is_err()
        {
            tracing::debug!(%client_id, "a client is let in before its last will is in all inboxes");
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

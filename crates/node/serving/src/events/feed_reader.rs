//! Applies the partitions' feeds to this node: closes local connections that were taken over or kicked, reports newer
//! claims to local sessions, and delivers due wills to local subscribers. It also reports its read position to
//! `feeds.rs`.

use crate::{events::feeds::EventFeeds, reconcile::FeedHealth};
use futures_util::future::join_all;
use parking_lot::Mutex;
use rollcall_broker::Broker;
use rollcall_contracts::{ClaimEndListener as _, ClaimEndReason, mutants::Mutant};
use rollcall_presence::{FeedEntry, Transition};
use rollcall_raft::{FeedSink, Groups, Replication};
use rollcall_types::{DisconnectReason, Epoch, FeedPosition, GroupId, NodeId, PartitionId};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::time::{sleep, timeout};

/// A partition without a quorum delays the start of serving by this long.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);
const CATCH_UP_RETRY_DELAY: Duration = Duration::from_millis(50);

/// Waits until the replicas that supply this node's feeds are current. Its first subscribers would otherwise receive the
/// wills that became due while it was down, although those clients may be online again.
pub(crate) async fn wait_for_replicas(replication: &Replication) {
    let groups = replication.groups();
    let catch_up = |partition| async move {
        while groups.readable_replica_of(partition).is_some() && !replication.catch_up(partition).await {
            sleep(CATCH_UP_RETRY_DELAY).await;
        }
    };

    let all = join_all((0..groups.topology().partitions).map(PartitionId).map(catch_up));
    if timeout(CATCH_UP_TIMEOUT, all).await.is_err() {
        tracing::warn!("some partition replicas have not caught up yet; serving clients anyway");
    }
}

/// Handles the feed entries of all partitions on this node.
pub(crate) struct FeedReader {
    pub(crate) me: NodeId,
    pub(crate) broker: Arc<Broker>,
    pub(crate) groups: Arc<Groups>,
    pub(crate) health: Arc<FeedHealth>,
    pub(crate) events: Arc<EventFeeds>,
    /// For each partition, a due will that was the last entry in a batch of feed entries. It is held back until the
    /// next entry shows which node must publish it.
    pub(crate) held_wills: Mutex<BTreeMap<PartitionId, Arc<FeedEntry>>>,
}

impl FeedReader {
    fn deliver_held_will(&self, partition: PartitionId, next: Option<&Arc<FeedEntry>>) {
        let held = self.held_wills.lock().remove(&partition);
        if let Some(held) = held {
            self.deliver_due_will(partition, &held, next);
        }
    }

    /// Delivers a due will. If a new claim of the same client triggered it, only that claim's node publishes it.
    fn deliver_due_will(&self, partition: PartitionId, entry: &FeedEntry, next: Option<&Arc<FeedEntry>>) {
        let Some(will) = entry.transition.will() else { return };
        let message = self.broker.wills.message_if_authorized(&entry.client_id, will).map(Arc::new);

        let handle = self.groups.handle(GroupId::partition(partition));
        let term = handle.filter(|own| own.is_leader()).and_then(|own| own.leading_term());
        let leader = term.is_some();
        if message.is_none() && leader {
            self.broker.wills.record_unauthorized(&entry.client_id, will);
        }

        match (next.filter(|next| next.triggered_will(entry)).map(|claim| claim.owner), message) {
            (Some(owner), message) if owner.node == self.me => {
                self.broker.wills.publish_after_takeover(partition, entry, owner.incarnation, message)
            }
            (_, None) => {}
            (Some(_), Some(message)) => self.broker.wills.record_remote_takeover(partition, entry, &message),
            (None, Some(message)) => {
                self.broker.wills.record_due(partition, entry, &message);

                if let Some((term, hosted)) = term.zip(self.groups.replica_of(partition)) {
                    let has_appended = hosted.replica().is_in_term(entry.position.index, term);
                    let is_owed = hosted.replica().read().state.presence.owed_wills().covers(entry.position);
                    self.broker.wills.deliver_due_on_leader(partition, entry, &message, has_appended, is_owed);
                } else {
                    self.broker.wills.deliver_due_once(partition, entry, &message, false);
                }

                if leader && Mutant::WillFiredByLeaderToo.is_on() {
                    self.broker.wills.deliver_due(&entry.client_id, &message, leader);
                }
            }
        }
    }
}

impl FeedSink for FeedReader {
    fn on_entries(&self, partition: PartitionId, entries: &[Arc<FeedEntry>]) {
        self.deliver_held_will(partition, entries.first());
        for (place, entry) in entries.iter().enumerate() {
            match &entry.transition {
                Transition::Disconnected(reason) if entry.owner.node == self.me => {
                    let how = match reason {
                        DisconnectReason::Takeovered | DisconnectReason::Discarded => ClaimEndReason::Takeover,
                        DisconnectReason::Kicked => ClaimEndReason::Kicked,
                        DisconnectReason::NodeLost => ClaimEndReason::NodeLost,
                        // The other reasons mean that this node released the claim itself, so it has nothing to close.
                        _ => continue,
                    };
                    self.broker.connections.claim_ended(&entry.client_id, entry.epoch, how);
                }
                Transition::WillDue(_) => match entries.get(place + 1) {
                    Some(next) => self.deliver_due_will(partition, entry, Some(next)),
                    // The next entry determines which node publishes the will.
                    None => drop(self.held_wills.lock().insert(partition, Arc::clone(entry))),
                },
                Transition::WillReissued(_) => self.deliver_due_will(partition, entry, None),
                Transition::Connected => self.broker.claims.record_passed(partition, entry.epoch),
                Transition::Disconnected(_) | Transition::Alert(_) => {}
            }
        }

        if let Some(last) = entries.last() {
            self.events.record_reached(partition, last.position);
        }
    }

    fn on_gap(&self, partition: PartitionId, until: FeedPosition) {
        tracing::warn!(%partition, "missed part of the feed; reconciling sockets and claims");
        self.health.record_gap();
        self.broker.wills.record_unread(partition, until);
        self.events.record_reached(partition, until);
    }

    fn on_start(&self, partition: PartitionId, at: FeedPosition) {
        self.broker.wills.record_unread(partition, at);
        self.events.record_reached(partition, at);
    }

    fn on_skipped(&self, partition: PartitionId, through: FeedPosition, passed_epoch: Option<Epoch>) {
        self.deliver_held_will(partition, None);
        self.broker.wills.record_unread(partition, through);
        if let Some(epoch) = passed_epoch {
            self.broker.claims.record_passed(partition, epoch);
        }
        self.events.record_skipped(partition, through);
    }

    fn on_progress(&self, partition: PartitionId, position: FeedPosition) {
        self.health.record_read(partition);

        // Once the feed has moved past the log entry of a held-back will, no claim that triggered the will can follow,
        // so deliver the will.
        let is_over = self.held_wills.lock().get(&partition).is_some_and(|held| position > held.position);
        if is_over {
            self.deliver_held_will(partition, None);
        }

        self.broker.wills.record_progress(partition, position);
        self.events.progress.record_complete_through(partition, position);
    }
}

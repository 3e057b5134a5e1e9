//! What this node does with the partitions' feeds: hang up on displaced and kicked epochs of its own, note later claims at
//! its sessions, and deliver due wills to its subscribers; and report how far there are events (`feeds.rs`).

use crate::events::{feeds::EventFeeds, portion::has_fired};
use parking_lot::Mutex;
use rollcall_broker::Broker;
use rollcall_contracts::{ConnectionEnding as _, EndingKind, mutants::Mutant};
use rollcall_presence::{FeedEntry, Transition};
use rollcall_raft::{FeedSink, Groups, payload::LIVENESS_FORMAT_VERSION};
use rollcall_types::{DisconnectReason, FeedPosition, GroupId, NodeId, PartitionId};
use std::{collections::BTreeMap, sync::Arc};
use tokio::sync::Notify;

/// Reads the feeds for one node.
pub(crate) struct FeedReader {
    pub(crate) me: NodeId,
    pub(crate) broker: Arc<Broker>,
    pub(crate) groups: Arc<Groups>,
    /// Asked for when entries were lost to this reader: sockets and claims must be compared afresh.
    pub(crate) reconcile: Arc<Notify>,
    pub(crate) events: Arc<EventFeeds>,
    /// Of each partition a will that was the last entry of what was read.
    pub(crate) held_wills: Mutex<BTreeMap<PartitionId, Arc<FeedEntry>>>,
}

impl FeedReader {
    fn deliver_held_will(&self, partition: PartitionId, next: Option<&Arc<FeedEntry>>) {
        let held = self.held_wills.lock().remove(&partition);
        if let Some(held) = held {
            self.will_due(partition, &held, next);
        }
    }

    /// A will is due. Where a claim has displaced its connection, it is for the node of that claim to publish.
    fn will_due(&self, partition: PartitionId, entry: &FeedEntry, next: Option<&Arc<FeedEntry>>) {
        let Transition::WillDue(will) = &entry.transition else { return };
        let Some(message) = self.broker.wills.authorized_will(&entry.client_id, will).map(Arc::new) else {
            if self.groups.handle(GroupId::partition(partition)).is_some_and(|own| own.is_leader()) {
                self.broker.wills.count_unauthorized_will(&entry.client_id);
            }
            return;
        };
        // Releases that do not read this version leave it to everybody.
        let next = next.filter(|_| self.groups.writes(LIVENESS_FORMAT_VERSION));
        match next.filter(|next| has_fired(next, entry)).map(|claim| claim.owner.node) {
            Some(node) if node == self.me => self.broker.wills.will_of_displaced(&entry.client_id, message),
            Some(_) => {}
            None => {
                self.broker.wills.note_due_will(partition, entry, &message);
                // The leader keeps it for all; a will due while leadership changes may not be retained.
                let leader = self.groups.handle(GroupId::partition(partition)).is_some_and(|own| own.is_leader());
                self.broker.wills.will_due(&entry.client_id, &message, leader);
                if leader && Mutant::WillFiredByLeaderToo.is_on() {
                    self.broker.wills.will_due(&entry.client_id, &message, leader);
                }
            }
        }
    }
}

impl FeedSink for FeedReader {
    fn entries(&self, partition: PartitionId, entries: &[Arc<FeedEntry>]) {
        self.deliver_held_will(partition, entries.first());
        for (place, entry) in entries.iter().enumerate() {
            match &entry.transition {
                Transition::Disconnected(reason) if entry.owner.node == self.me => {
                    let how = match reason {
                        DisconnectReason::Takeovered | DisconnectReason::Discarded => EndingKind::Takeover,
                        DisconnectReason::Kicked => EndingKind::Kicked,
                        DisconnectReason::NodeLost => EndingKind::NodeLost,
                        // This node's own release.
                        _ => continue,
                    };
                    self.broker.connections.claim_ended(&entry.client_id, entry.epoch, how);
                }
                Transition::WillDue(_) => match entries.get(place + 1) {
                    Some(next) => self.will_due(partition, entry, Some(next)),
                    // What comes next says whose it is to publish.
                    None => drop(self.held_wills.lock().insert(partition, Arc::clone(entry))),
                },
                Transition::Connected => self.broker.claims.observe_claim(partition, entry),
                Transition::Disconnected(_) => {}
            }
        }
        if let Some(last) = entries.last() {
            self.events.reached(partition, last.position);
        }
    }

    fn gap(&self, partition: PartitionId, until: FeedPosition) {
        tracing::warn!(%partition, "a part of the feed was missed, comparing sockets and claims afresh");
        self.reconcile.notify_one();
        self.events.reached(partition, until);
    }

    fn began(&self, partition: PartitionId, at: FeedPosition) {
        self.events.reached(partition, at);
    }

    fn through(&self, partition: PartitionId, position: FeedPosition) {
        // Nothing more comes of its entry of the log.
        let is_over = self.held_wills.lock().get(&partition).is_some_and(|held| position > held.position);
        if is_over {
            self.deliver_held_will(partition, None);
        }
        self.events.marks.through(partition, position);
    }
}

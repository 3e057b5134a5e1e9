//! What is stored of a group. All else in its state is worked out from this.

use std::collections::BTreeMap;
use std::sync::Arc;

use rollcall_types::{
    ClientId, ClusterTime, Epoch, FeedPosition, InboxGroup, Incarnation, LogIndex, NodeId, OperationNumber, Owner,
    PartitionId, QueuePolicy,
};
use serde::{Deserialize, Serialize};

use crate::command::{Attachment, InboxLimits, Recipients};
use crate::outcome::Outcome;
use crate::parts::backlog::Backlog;
use crate::parts::drops::Drops;
use crate::parts::inbox::{Slot, Slots};
use crate::parts::recent::Recent;

/// A group at one entry, without its indexes. It has the same bytes as the state that it was taken of. Its [`Sections`] are
/// stored after these bytes.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Snapshot {
    /// Of the last entry.
    pub(crate) index: LogIndex,
    pub(crate) time: ClusterTime,
    pub(crate) limits: InboxLimits,
    pub(crate) inboxes: Slots,
    pub(crate) last_attachment: Attachment,
    pub(crate) routes_changed_at: LogIndex,
    /// Of each incarnation that is not over.
    pub(crate) last_batches: BTreeMap<Owner, (OperationNumber, Vec<Outcome>)>,
    pub(crate) fences: BTreeMap<NodeId, Incarnation>,
    /// A client's connections below this epoch are over.
    pub(crate) epochs: Recent<ClientId, Epoch>,
    /// Imported QoS 2 messages: the id, the recipient, and the shared subscription.
    pub(crate) imported: Recent<(u64, ClientId, Option<Arc<str>>), ()>,
    /// The member of each shared subscription whose turn it was last.
    pub(crate) turns: BTreeMap<Arc<str>, Slot>,
    pub(crate) orphans: Backlog<()>,
    pub(crate) relays: BTreeMap<InboxGroup, Backlog<(Recipients, u64)>>,
    pub(crate) group_bookmarks: BTreeMap<InboxGroup, u64>,
    pub(crate) feed_bookmarks: BTreeMap<PartitionId, FeedPosition>,
    pub(crate) restored_parts: u64,
    pub(crate) dropped_full: u64,
    pub(crate) dropped_expired: u64,
    /// `None` while the group follows the rules of format 6.
    #[serde(skip)]
    pub(crate) policy: Option<QueuePolicy>,
    /// Bytes that the group may hold beyond its limit, because they were queued before the limit was lowered.
    #[serde(skip)]
    pub(crate) excess_bytes: u64,
    /// Only of sessions that have lost messages.
    #[serde(skip)]
    pub(crate) drops: BTreeMap<Slot, Drops>,
    /// Messages of shared subscriptions that are in no inbox. Replaces `orphans`. No backlog is empty.
    #[serde(skip)]
    pub(crate) parked: BTreeMap<Arc<str>, Backlog<()>>,
    /// Numbers parked messages over all filters, so that a late [`crate::Housekeeping::Unpark`] removes no newer one.
    #[serde(skip)]
    pub(crate) next_parked: u64,
}

/// What format 7 and later ones add to a [`Snapshot`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Sections(Vec<Section>);

/// Stored: add variants only at the end.
#[derive(Clone, Debug, Serialize, Deserialize)]
enum Section {
    Policy { policy: QueuePolicy, excess_bytes: u64 },
    Drops(BTreeMap<Slot, Drops>),
    Parked { next: u64, messages: BTreeMap<Arc<str>, Backlog<()>> },
}

impl Snapshot {
    /// `None` while the group follows the rules of format 6.
    #[must_use]
    pub fn sections(&self) -> Option<Sections> {
        Some(Sections(vec![
            Section::Policy { policy: self.policy?, excess_bytes: self.excess_bytes },
            Section::Drops(self.drops.clone()),
            Section::Parked { next: self.next_parked, messages: self.parked.clone() },
        ]))
    }

    /// Adds the sections that were stored after it.
    #[must_use]
    pub fn with_sections(mut self, sections: Option<Sections>) -> Self {
        for section in sections.into_iter().flat_map(|sections| sections.0) {
            match section {
                Section::Policy { policy, excess_bytes } => {
                    (self.policy, self.excess_bytes) = (Some(policy), excess_bytes)
                }
                Section::Drops(drops) => self.drops = drops,
                Section::Parked { next, messages } => (self.next_parked, self.parked) = (next, messages),
            }
        }
        self
    }
}

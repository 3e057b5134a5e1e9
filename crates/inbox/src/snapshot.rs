//! What is stored of a group. All else in its state is worked out from this.

use std::collections::BTreeMap;
use std::sync::Arc;

use rollcall_types::{
    ClientId, ClusterTime, Epoch, FeedPosition, InboxGroup, Incarnation, LogIndex, NodeId, OperationNumber, Owner,
    PartitionId,
};
use serde::{Deserialize, Serialize};

use crate::command::{Attachment, InboxLimits, Recipients};
use crate::outcome::Outcome;
use crate::parts::backlog::Backlog;
use crate::parts::inbox::{Slot, Slots};
use crate::parts::recent::Recent;

/// A group at one entry, without its indexes. It has the same bytes as the state that it was taken of.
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
}

//! The inbox of one session, and the table that holds all inboxes of a group.

use std::sync::Arc;

use rollcall_types::{ClientId, ClusterTime, Epoch, Incarnation, LogIndex, NodeId};
use serde::{Deserialize, Serialize};

use super::accepted::AcceptedPacketIds;
use super::backlog::Backlog;
use super::delivery::Delivery;
use super::login::Login;
use super::queue::Queue;
use super::subscribed::{StoredSubscription, Suspension};
use crate::command::Attachment;
use crate::outcome::UNREPORTED_MAX;

/// The index of an inbox in its group's table. Snapshots preserve these indexes, so the state machine's results may
/// depend on their order.
pub(crate) type Slot = u32;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Inbox {
    pub(crate) client_id: ClientId,
    pub(crate) login: Login,
    pub(crate) session: Epoch,
    /// The epoch, node and expiry interval are those of the last connection.
    pub(crate) epoch: Epoch,
    pub(crate) node: NodeId,
    pub(crate) expiry_s: u32,
    pub(crate) connection: Option<Box<Connection>>,
    /// When the session expires. Valid only while the client is offline.
    pub(crate) ends_at: ClusterTime,
    /// The next time that the session or one of its messages expires. Valid only while the client is offline.
    pub(crate) next_expiry_at: ClusterTime,
    /// Sorted by filter.
    pub(crate) subscriptions: Box<[StoredSubscription]>,
    pub(crate) queue: Queue,
    /// Earlier connections may have sent the messages below this number.
    pub(crate) sent_below: u64,
    pub(crate) awaiting_pubrel: AcceptedPacketIds,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Connection {
    pub(crate) attachment: Attachment,
    pub(crate) incarnation: Incarnation,
    /// When the connection last reported delivered messages, or had none to deliver.
    pub(crate) last_progress_at: ClusterTime,
    pub(crate) missed_events: u32,
    /// The messages that arrive while the session is still being imported, each with its deduplication id.
    pub(crate) import_buffer: Option<Box<Backlog<u64>>>,
    /// The index of the last log entry that was recorded as changing this connection's inbox.
    #[serde(skip)]
    pub(crate) last_change_index: Option<LogIndex>,
}

impl Connection {
    /// Records that the entry changed this connection's inbox. Returns true on the first call for each entry.
    pub(crate) fn mark_changed(&mut self, index: LogIndex) -> bool {
        self.last_change_index.replace(index) != Some(index)
    }
}

impl Inbox {
    pub(crate) fn new(client_id: &ClientId, login: Login, session: Epoch) -> Inbox {
        Inbox {
            client_id: client_id.clone(),
            login,
            session,
            epoch: session,
            node: NodeId(0),
            expiry_s: 0,
            connection: None,
            ends_at: ClusterTime(0),
            next_expiry_at: ClusterTime(0),
            subscriptions: Box::default(),
            queue: Queue::default(),
            sent_below: 0,
            awaiting_pubrel: AcceptedPacketIds::default(),
        }
    }

    /// Returns the node of the last connection if the client is offline.
    pub(crate) fn last_node_if_offline(&self) -> Option<NodeId> {
        self.connection.is_none().then_some(self.node)
    }

    /// Returns when the client disconnected, or when its connection last kept up or made progress.
    pub(crate) fn active_at(&self) -> ClusterTime {
        let disconnected_at = ClusterTime(self.ends_at.0.saturating_sub(u64::from(self.expiry_s) * 1000));
        self.connection.as_ref().map_or(disconnected_at, |connection| connection.last_progress_at)
    }

    pub(crate) fn has_expired(&self, now: ClusterTime) -> bool {
        self.connection.is_none() && self.ends_at <= now
    }

    pub(crate) fn import_buffer(&self) -> Option<&Backlog<u64>> {
        self.connection.as_ref()?.import_buffer.as_deref()
    }

    /// Iterates over all messages in the inbox. Those that arrived during a pending import come last, with the number
    /// `u64::MAX` so that they count as unsent.
    pub(crate) fn deliveries(&self) -> impl Iterator<Item = Delivery> {
        let set_aside = self.import_buffer().into_iter().flat_map(|backlog| backlog.iter_from(0));
        self.queue.iter_from(0).chain(set_aside.map(|(one, _)| Delivery { number: u64::MAX, ..one.clone() }))
    }

    /// Counts the messages of a shared subscription.
    pub(crate) fn count_shared(&self, filter: &Arc<str>) -> usize {
        let buffered = self.import_buffer().into_iter().flat_map(|backlog| backlog.iter_from(0));
        self.queue.count_shared(filter) + buffered.filter(|(one, _)| one.shared() == Some(filter)).count()
    }

    /// Returns the number of messages and their total bytes.
    pub(crate) fn usage(&self) -> (u64, u64) {
        let (messages, bytes) = self.import_buffer().map_or((0, 0), |backlog| (backlog.len(), backlog.bytes()));
        (self.queue.len() + messages, self.queue.bytes() + bytes)
    }

    /// Returns a message number from which on no message can have been sent, for use when the connection has not
    /// reported what it sent. If `by_count` is set (storage format 7), the connection is limited by the count of sent
    /// messages, not by the range of their numbers.
    pub(crate) fn sent_upper_bound(&self, by_count: bool) -> u64 {
        if self.connection.is_none() || self.import_buffer().is_some() {
            return self.sent_below;
        }
        if by_count {
            return self.sent_below.max(self.queue.number_at(UNREPORTED_MAX as usize));
        }
        self.sent_below.max(self.queue.next().min(self.queue.first().saturating_add(UNREPORTED_MAX)))
    }

    /// Returns the subscription's index, or the index at which to insert it.
    pub(crate) fn position_of(&self, filter: &str) -> Result<usize, usize> {
        self.subscriptions.binary_search_by(|one| one.filter().cmp(filter))
    }

    pub(crate) fn suspended_filters(&self) -> Vec<String> {
        self.subscriptions.iter().filter(|one| one.is_suspended()).map(|one| one.filter().to_owned()).collect()
    }

    /// `new` must have no filter twice, and none that the inbox has.
    pub(crate) fn add_subscriptions(&mut self, new: impl ExactSizeIterator<Item = StoredSubscription>) {
        if new.len() == 0 {
            return;
        }

        let mut all = std::mem::take(&mut self.subscriptions).into_vec();
        all.reserve_exact(new.len());
        all.extend(new);
        all.sort_by(|one, other| one.filter().cmp(other.filter()));
        self.subscriptions = all.into();
    }

    pub(crate) fn remove_subscription(&mut self, at: usize) -> StoredSubscription {
        let mut all = std::mem::take(&mut self.subscriptions).into_vec();
        let old = all.remove(at);
        self.subscriptions = all.into();
        old
    }
}

/// The inboxes of a group. Clones share the inboxes and copy one only when it is modified.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Slots {
    inboxes: Vec<Option<Arc<Inbox>>>,
    free: Vec<Slot>,
}

impl Slots {
    /// Returns the range of all indexes in the inbox table, including unused ones.
    pub(crate) fn all(&self) -> std::ops::Range<Slot> {
        0..self.inboxes.len() as Slot
    }

    pub(crate) fn get(&self, slot: Slot) -> Option<&Inbox> {
        self.inboxes.get(slot as usize)?.as_deref()
    }

    pub(crate) fn get_mut(&mut self, slot: Slot) -> Option<&mut Inbox> {
        self.inboxes.get_mut(slot as usize)?.as_mut().map(Arc::make_mut)
    }

    /// Returns the slot of each suspended subscription and its index within the inbox.
    pub(crate) fn suspended(&self) -> Vec<(Slot, u32)> {
        let inboxes = self.all().filter_map(|slot| Some((slot, self.get(slot)?)));
        let all = inboxes.flat_map(|(slot, inbox)| (0..).zip(&inbox.subscriptions).map(move |one| (slot, one)));
        all.filter(|(_, (_, one))| one.is_suspended()).map(|(slot, (at, _))| (slot, at)).collect()
    }

    /// The inverse of [`Self::suspended`].
    pub(crate) fn mark_suspended(&mut self, suspended: &[(Slot, u32)]) {
        for &(slot, at) in suspended {
            if let Some(one) = self.get_mut(slot).and_then(|inbox| inbox.subscriptions.get_mut(at as usize)) {
                one.suspension = Suspension::Discarding;
            }
        }
    }

    pub(crate) fn insert(&mut self, inbox: Inbox) -> Slot {
        let slot = self.free.pop().unwrap_or(self.all().end);
        match self.inboxes.get_mut(slot as usize) {
            Some(free) => *free = Some(Arc::new(inbox)),
            None => self.inboxes.push(Some(Arc::new(inbox))),
        }
        slot
    }

    pub(crate) fn remove(&mut self, slot: Slot) -> Option<Arc<Inbox>> {
        let inbox = self.inboxes.get_mut(slot as usize)?.take()?;
        self.free.push(slot);
        Some(inbox)
    }
}

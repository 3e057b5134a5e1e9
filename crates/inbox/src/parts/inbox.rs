//! The inbox of one session, and the slots that hold all of them.

use std::sync::Arc;

use rollcall_types::{ClientId, ClusterTime, Epoch, Incarnation, LogIndex, NodeId};
use serde::{Deserialize, Serialize};

use super::accepted::Accepted;
use super::backlog::Backlog;
use super::delivery::Delivery;
use super::login::Login;
use super::queue::Queue;
use super::subscribed::Subscribed;
use crate::command::Attachment;
use crate::outcome::UNREPORTED_MAX;

/// Names an inbox within its group. Snapshots keep it, so outcomes may depend on the order of slots.
pub(crate) type Slot = u32;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Inbox {
    pub(crate) client_id: ClientId,
    pub(crate) login: Login,
    pub(crate) session: Epoch,
    /// Of the last connection, like the node and the expiry.
    pub(crate) epoch: Epoch,
    pub(crate) node: NodeId,
    pub(crate) expiry_s: u32,
    pub(crate) connection: Option<Box<Connection>>,
    /// While the client is away: when the session ends.
    pub(crate) ends_at: ClusterTime,
    /// While the client is away: when the session or a message expires next.
    pub(crate) due_at: ClusterTime,
    /// In the order of their filters.
    pub(crate) subscriptions: Box<[Subscribed]>,
    pub(crate) queue: Queue,
    /// Former connections may have sent the messages below this number.
    pub(crate) sent: u64,
    pub(crate) accepted: Accepted,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Connection {
    pub(crate) attachment: Attachment,
    pub(crate) incarnation: Incarnation,
    /// When the reader last made progress, or had nothing to read.
    pub(crate) moved_at: ClusterTime,
    pub(crate) missed_events: u32,
    /// While an import is awaited: what matched meanwhile, with the ids of the publishes.
    pub(crate) set_aside: Option<Box<Backlog<u64>>>,
    /// The last entry that is noted as a change for this connection.
    #[serde(skip)]
    pub(crate) woken_by: Option<LogIndex>,
}

impl Connection {
    /// Whether this is the first change that the entry makes for it.
    pub(crate) fn wake(&mut self, index: LogIndex) -> bool {
        self.woken_by.replace(index) != Some(index)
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
            due_at: ClusterTime(0),
            subscriptions: Box::default(),
            queue: Queue::default(),
            sent: 0,
            accepted: Accepted::default(),
        }
    }

    /// The node of the last connection, if the client is away.
    pub(crate) fn away_from(&self) -> Option<NodeId> {
        self.connection.is_none().then_some(self.node)
    }

    pub(crate) fn has_expired(&self, now: ClusterTime) -> bool {
        self.connection.is_none() && self.ends_at <= now
    }

    pub(crate) fn set_aside(&self) -> Option<&Backlog<u64>> {
        self.connection.as_ref()?.set_aside.as_deref()
    }

    /// All that it holds. What is set aside comes last, as never sent.
    pub(crate) fn deliveries(&self) -> impl Iterator<Item = Delivery> {
        let set_aside = self.set_aside().into_iter().flat_map(|backlog| backlog.iter_from(0));
        self.queue.iter_from(0).chain(set_aside.map(|(one, _)| Delivery { number: u64::MAX, ..one.clone() }))
    }

    /// Messages, and their bytes.
    pub(crate) fn filled(&self) -> (u64, u64) {
        let (messages, bytes) = self.set_aside().map_or((0, 0), |backlog| (backlog.len(), backlog.bytes()));
        (self.queue.len() + messages, self.queue.bytes() + bytes)
    }

    /// How far may have been sent, if the connection never says. `by_count`: under the rules of format 7.
    pub(crate) fn sent_at_most(&self, by_count: bool) -> u64 {
        if self.connection.is_none() || self.set_aside().is_some() {
            return self.sent;
        }
        if by_count {
            return self.sent.max(self.queue.number_at(UNREPORTED_MAX as usize));
        }
        self.sent.max(self.queue.next().min(self.queue.first().saturating_add(UNREPORTED_MAX)))
    }

    /// Where the subscription is, or where it belongs.
    pub(crate) fn position_of(&self, filter: &str) -> Result<usize, usize> {
        self.subscriptions.binary_search_by(|one| (*one.filter).cmp(filter))
    }

    pub(crate) fn insert_subscription(&mut self, at: usize, new: Subscribed) {
        let mut all = std::mem::take(&mut self.subscriptions).into_vec();
        all.reserve_exact(1);
        all.insert(at, new);
        self.subscriptions = all.into();
    }

    pub(crate) fn remove_subscription(&mut self, at: usize) -> Subscribed {
        let mut all = std::mem::take(&mut self.subscriptions).into_vec();
        let old = all.remove(at);
        self.subscriptions = all.into();
        old
    }
}

/// A clone shares the inboxes, and only one that changes meanwhile is copied.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Slots {
    inboxes: Vec<Option<Arc<Inbox>>>,
    free: Vec<Slot>,
}

impl Slots {
    /// Free ones included.
    pub(crate) fn all(&self) -> std::ops::Range<Slot> {
        0..self.inboxes.len() as Slot
    }

    pub(crate) fn get(&self, slot: Slot) -> Option<&Inbox> {
        self.inboxes.get(slot as usize)?.as_deref()
    }

    pub(crate) fn get_mut(&mut self, slot: Slot) -> Option<&mut Inbox> {
        self.inboxes.get_mut(slot as usize)?.as_mut().map(Arc::make_mut)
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

//! What happens within the nodes, in the order in which it happens. The judge reads it after each step.

use parking_lot::Mutex;
use rollcall_broker::Connection;
use rollcall_presence::FeedEntry;
use rollcall_storage::Entry;
use rollcall_types::{FeedPosition, GroupId, NodeId, PartitionId};
use std::sync::Arc;

/// One thing that happened. Sockets go by their numbers.
pub(crate) enum Event {
    /// A node has learned that this entry is committed, and has not applied it yet.
    Committed(GroupId, Entry),
    Connack {
        socket: u64,
        connection: Arc<Connection>,
    },
    /// Any later packet has passed the gate.
    Packet {
        socket: u64,
    },
    /// A subscriber gets the will of the socket `of`.
    Will {
        socket: u64,
        of: u64,
    },
    /// Nothing passes over it any more.
    Closed {
        socket: u64,
    },
    /// Its client has said DISCONNECT, and sees a close that says that this is on record.
    Left {
        socket: u64,
    },
    /// A node begins to follow a feed, or goes on after a gap that it knows of.
    FeedBegan(NodeId, PartitionId, FeedPosition),
    FeedRead(NodeId, PartitionId, Arc<FeedEntry>),
}

/// Clones share it. The default one keeps nothing.
#[derive(Clone, Default)]
pub(crate) struct Journal(Option<Arc<Mutex<Vec<Event>>>>);

impl Journal {
    pub(crate) fn kept() -> Self {
        Journal(Some(Arc::default()))
    }

    pub(crate) fn note(&self, event: Event) {
        if let Some(events) = &self.0 {
            events.lock().push(event);
        }
    }

    pub(crate) fn take(&self) -> Vec<Event> {
        self.0.as_ref().map(|events| std::mem::take(&mut *events.lock())).unwrap_or_default()
    }
}

//! Reads the contents of inboxes, the list of changed inboxes, and the messages that the log must retain.

use std::ops::Range;

use rollcall_types::{ClusterTime, LogIndex, NodeId};

use crate::contents::recipients_bytes;
use crate::parts::backlog::Backlog;
use crate::parts::inbox::Inbox;
use crate::query::{ChangedAttachments, InboxReadRequest, Item, LogPosition, Page, Reader};
use crate::state::InboxState;

impl InboxState {
    /// Reads a page of a queue. Returns `None` if the queue no longer exists.
    #[must_use]
    pub fn read(&self, ask: &InboxReadRequest, now: ClusterTime) -> Option<Page<LogPosition>> {
        let now = now.max(self.stored.time);
        let of_session = |inbox: &Inbox| {
            let items = inbox.queue.iter_from(ask.from).map(|one| (one.item(now), one.bytes));
            let missed_events = inbox.connection.as_ref().map_or(0, |connection| connection.missed_events);
            Page { missed_events, ..page(ask, items, inbox.queue.next()) }
        };
        let of_backlog = |backlog: &Backlog<()>| {
            page(ask, backlog.iter_from(ask.from).map(|(one, ())| (one.item(now), one.bytes)), backlog.next())
        };
        Some(match &ask.reader {
            Reader::Connection(attachment) => of_session(self.stored.inboxes.get(*self.attachments.get(attachment)?)?),
            Reader::Client(client_id) => of_session(self.inbox_of(client_id)?.1),
            Reader::Group(group) => {
                let relay = self.stored.relays.get(group);
                let waiting = relay.into_iter().flat_map(|relay| relay.iter_from(ask.from));
                let items =
                    waiting.map(|(one, to)| (Item { relay: Some(Box::new(to.clone())), ..one.item(now) }, one.bytes));
                page(ask, items, relay.map_or(0, |relay| relay.next()))
            }
            Reader::Orphans => of_backlog(&self.stored.orphans),
            Reader::Parked(filter) => of_backlog(self.stored.parked.get(filter)?),
        })
    }

    /// Returns the range from a queue's first unfinished message number to its next number.
    pub(crate) fn number_range(&self, reader: &Reader) -> Option<Range<u64>> {
        let of_session = |inbox: &Inbox| inbox.queue.first()..inbox.queue.next();
        let of_backlog = |backlog: &Backlog<()>| backlog.first()..backlog.next();
        match reader {
            Reader::Connection(attachment) => {
                self.stored.inboxes.get(*self.attachments.get(attachment)?).map(of_session)
            }
            Reader::Client(client_id) => self.inbox_of(client_id).map(|(_, inbox)| of_session(inbox)),
            Reader::Group(group) => self.stored.relays.get(group).map(|relay| relay.first()..relay.next()),
            Reader::Orphans => Some(of_backlog(&self.stored.orphans)),
            Reader::Parked(filter) => self.stored.parked.get(filter).map(of_backlog),
        }
    }

    /// Returns the node's connections whose inboxes changed after an entry.
    #[must_use]
    pub fn changes_after(&self, node: NodeId, after: LogIndex) -> ChangedAttachments {
        let attachments = match self.changed_attachments.get(&node) {
            _ if after < self.loaded_at => None,
            None => Some(Vec::new()),
            Some(window) => window.after(after).map(|changes| {
                let mut attachments: Vec<_> = changes.map(|(_, attachment)| *attachment).collect();
                attachments.sort_unstable();
                attachments.dedup();
                attachments
            }),
        };
        ChangedAttachments { through: after.max(self.stored.index), attachments }
    }

    /// Returns true if the messages of the last log entry are likely to be read immediately: by a connection, by a
    /// relay to another group, or to reassign them to another member of a shared subscription.
    #[must_use]
    pub fn has_readers_for_last_entry(&self) -> bool {
        self.changed_attachments.values().any(|window| window.last_index() == Some(self.stored.index))
            || self.stored.relays.values().any(|relay| relay.len() > 0)
            || self.stored.orphans.len() > 0
    }

    /// Returns the log entries at or after `from` that contain messages that are still queued, in ascending order, each
    /// with the total size of those messages.
    #[must_use]
    pub fn needed_entries(&self, from: LogIndex, max: usize) -> Vec<(LogIndex, u64)> {
        self.needed.entries(from, max)
    }

    /// Returns the indexes, within one log entry, of the messages that are still queued, in ascending order.
    #[must_use]
    pub fn needed_ordinals(&self, index: LogIndex) -> Vec<u32> {
        self.needed.ordinals(index)
    }
}

/// Builds a page from items paired with their message sizes. `end` is the queue's next message number.
fn page(
    ask: &InboxReadRequest,
    waiting: impl Iterator<Item = (Item<LogPosition>, u32)>,
    end: u64,
) -> Page<LogPosition> {
    let mut items = Vec::with_capacity(waiting.size_hint().0.min(ask.max_messages as usize));
    let mut bytes = 0;
    for (item, message_bytes) in waiting {
        bytes += message_bytes as usize
            + size_of_val(item.subscription_ids.as_slice())
            + item.shared.as_deref().map_or(0, str::len)
            + item.relay.as_ref().map_or(0, |relay| recipients_bytes(&relay.0));
        if items.len() >= ask.max_messages as usize || (bytes > ask.max_bytes as usize && !items.is_empty()) {
            return Page { items, next: item.number, has_more: true, missed_events: 0 };
        }
        items.push(item);
    }
    Page { items, next: end.max(ask.from), has_more: false, missed_events: 0 }
}

//! Divides the session storage among the queues, from storage format 11 on.
//!
//! All groups share one storage. A queue may grow to [`FREE_SPACE_MULTIPLE`] times what is still free of its pool, so one
//! queue can take three fifths of the storage, and `n` queues leave `1 / (4n + 1)` of the pool to all others. The rest is
//! a reserve for new sessions, connected clients and short queues.

use rollcall_types::QueuePolicy;

use crate::command::Capacity;
use crate::limits::{Budget, HEADROOM_MESSAGES, INBOX_BYTES};
use crate::outcome::UNREPORTED_MAX;
use crate::parts::delivery::DELIVERY_BYTES;
use crate::parts::inbox::{Inbox, Slot};
use crate::shared_storage::{SharedStorage, StorageUsage};

const FREE_SPACE_MULTIPLE: u64 = 4;
/// The memory that indexes up to 128 messages of one log entry, in the state and in the journal.
const BLOCK_MEMORY_BYTES: u64 = 128;
/// The pools, in eighths of the storage. A client that returns thus has room again at once.
const OFFLINE_POOL_EIGHTHS: u64 = 6;
const CONNECTED_POOL_EIGHTHS: u64 = 7;
/// Messages that were in flight when a queue became full can exceed the storage. Short queues keep their share up to here.
const OVERDRAWN_EIGHTHS: u64 = 12;

/// A queue as the limits see it: that of an inbox, or the messages that its suspended subscriptions keep.
#[derive(Clone, Copy)]
pub(crate) struct QueueLoad<'a> {
    pub(crate) inbox: &'a Inbox,
    pub(crate) messages: u64,
    pub(crate) bytes: u64,
    pub(crate) is_read: bool,
}

impl<'a> QueueLoad<'a> {
    pub(crate) fn of(inbox: &'a Inbox) -> Self {
        let (messages, bytes) = inbox.usage();
        QueueLoad { inbox, messages, bytes, is_read: inbox.connection.is_some() }
    }

    fn doubled(self) -> Self {
        QueueLoad { messages: self.messages * 2, bytes: self.bytes * 2, ..self }
    }

    fn weight(self) -> u64 {
        self.bytes + DELIVERY_BYTES * self.messages
    }
}

impl Budget<'_> {
    pub(crate) fn own_usage(&self) -> StorageUsage {
        let indexes = DELIVERY_BYTES * self.needed.deliveries() + BLOCK_MEMORY_BYTES * self.needed.blocks();
        StorageUsage { bytes: self.group_bytes(), memory_bytes: self.session_bytes() + indexes }
    }

    /// Returns the usage of all groups, or of this one before storage format 11.
    pub(crate) fn storage_usage(&self) -> StorageUsage {
        self.own_usage() + self.stored.storage.map_or_default(|storage| storage.used_by_others)
    }

    pub(crate) fn storage_size(&self) -> StorageUsage {
        let group_bytes = self.stored.limits.group_bytes;
        match self.stored.storage {
            Some(SharedStorage { groups, memory_bytes_max, .. }) => {
                StorageUsage { bytes: group_bytes.saturating_mul(groups.into()), memory_bytes: memory_bytes_max }
            }
            None => StorageUsage { bytes: group_bytes, memory_bytes: u64::MAX },
        }
    }

    fn free_below(&self, eighths: u64) -> StorageUsage {
        let size = self.storage_size();
        let used = self.storage_usage();
        let free = |size: u64, used: u64| (size / 8).saturating_mul(eighths).saturating_sub(used);

        StorageUsage { bytes: free(size.bytes, used.bytes), memory_bytes: free(size.memory_bytes, used.memory_bytes) }
    }

    /// Returns how much the queue can grow in its pool, if nothing else changes.
    pub(crate) fn headroom(&self, queue: QueueLoad<'_>) -> Capacity {
        const MESSAGE_MEMORY_BYTES: u64 = DELIVERY_BYTES + BLOCK_MEMORY_BYTES;

        // What the queue adds is no longer free.
        let growth = |held: u64, free: u64| {
            free.saturating_mul(FREE_SPACE_MULTIPLE).saturating_sub(held) / (FREE_SPACE_MULTIPLE + 1)
        };

        let free = self.free_below(if queue.is_read { CONNECTED_POOL_EIGHTHS } else { OFFLINE_POOL_EIGHTHS });
        let messages = growth(queue.messages * MESSAGE_MEMORY_BYTES, free.memory_bytes) / MESSAGE_MEMORY_BYTES;
        let bytes = if messages == 0 { 0 } else { growth(queue.weight(), free.bytes) };

        Capacity { messages, bytes }
    }

    /// Returns true if a message of `bytes` fits. An empty queue takes any message while its pool has room, so that no
    /// publisher waits for a message that can never fit.
    pub(crate) fn fits(&self, queue: QueueLoad<'_>, bytes: u64) -> bool {
        let limits = self.limits_of(queue.inbox);
        let cost = bytes + DELIVERY_BYTES;
        let (unreported, ahead) = if queue.is_read { (UNREPORTED_MAX, 0) } else { (0, cost) };

        let fits_in_pool = self.headroom(queue).bytes >= if queue.messages == 0 { 1 } else { cost };
        let fits_in_share = || {
            queue.weight() + ahead <= self.share_of_reserve(queue.inbox)
                && cost <= self.free_below(OVERDRAWN_EIGHTHS).bytes.saturating_add(self.stored.excess_bytes)
        };

        queue.messages < u64::from(limits.messages) + unreported
            && (queue.bytes == 0 || queue.bytes + bytes <= limits.bytes)
            && (fits_in_pool || fits_in_share())
    }

    /// Returns true if the queue, with a message of `bytes`, has at most half of what it may hold.
    pub(crate) fn is_below_half(&self, queue: QueueLoad<'_>, bytes: u64) -> bool {
        let limits = self.limits_of(queue.inbox);
        let unreported = if queue.is_read { UNREPORTED_MAX } else { 0 };
        let headroom = self.headroom(queue);
        let bytes = queue.bytes + bytes;

        queue.messages + queue.messages.min(HEADROOM_MESSAGES) < u64::from(limits.messages) + unreported
            && bytes <= limits.bytes / 2
            && headroom.messages > queue.messages
            && headroom.bytes > bytes + DELIVERY_BYTES * queue.messages
    }

    /// Returns true if a will or an event may enter a full queue. It has no publisher that could wait, so only the end of
    /// the storage limits it. Half of the connected clients' part of the reserve stays free.
    pub(crate) fn has_room_for_event(&self, bytes: u32) -> bool {
        let size = self.storage_size();
        let free = self.free_below(CONNECTED_POOL_EIGHTHS);
        free.bytes > size.bytes / 16 + u64::from(bytes) && free.memory_bytes > size.memory_bytes / 16
    }

    /// Returns true if the inbox may get a page of repeated wills or events. A connected client that has read everything
    /// gets one even at the end of the storage.
    pub(crate) fn has_room_for_repetition(&self, inbox: &Inbox) -> bool {
        let mut queues = [Some(QueueLoad::of(inbox)), self.kept_load(inbox)].into_iter().flatten();
        queues.all(|queue| self.is_below_half(queue, 0) || (queue.messages == 0 && inbox.connection.is_some()))
    }

    /// Returns the most sessions that the group stores. They may take half of its part of the storage.
    pub(crate) fn sessions_max(&self) -> u64 {
        let of_memory = self.stored.storage.map_or(u64::MAX, |all| all.memory_bytes_max / u64::from(all.groups.max(1)));
        self.stored.limits.group_bytes.min(of_memory) / 2 / INBOX_BYTES
    }

    pub(crate) fn has_room_for_session(&self) -> bool {
        let free = self.free_below(CONNECTED_POOL_EIGHTHS);
        free.bytes.min(free.memory_bytes) >= INBOX_BYTES && (self.clients.len() as u64) < self.sessions_max()
    }

    /// Returns what happens when the inbox is full, or `None` in storage format 6.
    pub(crate) fn policy_of(&self, inbox: &Inbox) -> Option<QueuePolicy> {
        let users = &self.stored.user_policies;
        let of_user = if users.is_empty() { None } else { users.of(inbox.login.username()) };
        of_user.or(self.stored.policy)
    }

    /// Returns true if the inbox need no longer be announced as filling. It stays so down to a quarter, so that one at half
    /// does not change the routes with every log entry.
    pub(crate) fn is_relieved(&self, slot: Slot) -> bool {
        let Some(inbox) = self.stored.inboxes.get(slot) else { return true };
        let mut queues = [Some(QueueLoad::of(inbox)), self.kept_load(inbox)].into_iter().flatten();

        self.policy_of(inbox) != Some(QueuePolicy::Wait) || queues.all(|queue| self.is_below_half(queue.doubled(), 0))
    }

    /// Returns the messages that the inbox's suspended subscriptions keep, if it has any such subscription.
    pub(crate) fn kept_load<'i>(&self, inbox: &'i Inbox) -> Option<QueueLoad<'i>> {
        let kept = self.stored.kept.get(&inbox.client_id)?;
        let parked = inbox.subscriptions.iter().filter(|one| one.keeps_messages() && one.is_shared());
        let parked = parked.filter_map(|one| self.stored.parked.get(&one.key()));

        let mut load = QueueLoad { inbox, messages: 0, bytes: 0, is_read: false };
        for backlog in kept.values().chain(parked) {
            load.messages += backlog.len();
            load.bytes += backlog.bytes();
        }

        Some(load)
    }
}

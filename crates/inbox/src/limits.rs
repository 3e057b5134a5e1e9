//! Whether a message fits, and how hard an inbox is pressed.
//!
//! The lower half of a group's bytes goes to whoever comes first. The upper half is shared evenly, so that inboxes which
//! nobody reads cannot crowd out the others.

use rollcall_types::{ClusterTime, QoS};

use crate::command::InboxLimits;
use crate::outcome::UNREPORTED_MAX;
use crate::parts::delivery::Delivery;
use crate::parts::filter_index::Options;
use crate::parts::inbox::{Inbox, Slot};
use crate::state::InboxState;

/// Counted for each inbox that a message is in.
const DELIVERY_BYTES: u64 = 32;
const INBOX_BYTES: u64 = 1024;
/// No publisher waits for a reader that has had messages and made no progress for so long.
const STALLED_AFTER_MS: u64 = 1000;

impl Default for InboxLimits {
    /// Of one group among six.
    fn default() -> Self {
        InboxLimits { messages: 1000, bytes: 64 << 20, group_bytes: (4 << 30) / 6 }
    }
}

impl InboxState {
    /// The limits in force.
    #[must_use]
    pub fn limits(&self) -> InboxLimits {
        self.stored.limits
    }

    /// As [`crate::Queued::pressure`], over all that subscribe to the topic.
    #[must_use]
    pub fn pressure(&self, topic: &str, now: ClusterTime) -> u32 {
        let mut highest = 0;
        let mut visit = |slot: &Slot, options: &Options| {
            if options.qos != QoS::AtMostOnce {
                highest = highest.max(self.pressure_of(*slot, now));
            }
        };
        self.filters.plain.for_each_match(topic, &mut visit);
        self.filters.shared.for_each_match(topic, |filter, ()| {
            let connected = self.filters.members(filter).into_iter().flat_map(|members| &members.connected);
            connected.for_each(|(slot, options)| visit(slot, options));
        });
        highest
    }

    pub(crate) fn group_bytes(&self) -> u64 {
        self.needed.bytes() + DELIVERY_BYTES * self.needed.deliveries() + INBOX_BYTES * self.clients.len() as u64
    }

    fn left_of_lower_half(&self) -> u64 {
        (self.stored.limits.group_bytes / 2).saturating_sub(self.group_bytes())
    }

    fn even_share(&self) -> u64 {
        self.stored.limits.group_bytes / 2 / self.clients.len().max(1) as u64
    }

    pub(crate) fn has_room_for_inbox(&self) -> bool {
        INBOX_BYTES <= self.left_of_lower_half()
    }

    pub(crate) fn group_has_room(&self, delivery: &Delivery) -> bool {
        self.group_bytes() + u64::from(delivery.bytes) + DELIVERY_BYTES <= self.stored.limits.group_bytes
    }

    pub(crate) fn has_room(&self, inbox: &Inbox, delivery: &Delivery) -> bool {
        let (limits, (messages, bytes)) = (self.stored.limits, inbox.filled());
        let cost = u64::from(delivery.bytes) + DELIVERY_BYTES;
        // A connected client may pass its share by one message, so that one who keeps up gets large ones, too.
        let (unreported, ahead) = if inbox.connection.is_some() { (UNREPORTED_MAX, 0) } else { (0, cost) };
        let within_share = || bytes + DELIVERY_BYTES * messages + ahead <= self.even_share();
        messages < u64::from(limits.messages) + unreported
            && (bytes == 0 || bytes + u64::from(delivery.bytes) <= limits.bytes)
            && (cost <= self.left_of_lower_half() || within_share() && self.group_has_room(delivery))
    }

    /// Copies of retained messages can wait, so they leave room for live ones, even if the client goes away.
    pub(crate) fn has_room_for_copy(&self, inbox: &Inbox, delivery: &Delivery) -> bool {
        let (limits, (messages, bytes)) = (self.stored.limits, inbox.filled());
        let bytes = bytes + u64::from(delivery.bytes);
        let weight = bytes + DELIVERY_BYTES * messages;
        let in_lower_half = messages < u64::from(limits.messages / 2)
            && bytes <= limits.bytes / 2
            && self.pressure_of_group(weight) == 0;
        (messages == 0 || in_lower_half) && self.has_room(inbox, delivery)
    }

    pub(crate) fn pressure_of(&self, slot: Slot, now: ClusterTime) -> u32 {
        let Some(inbox) = self.stored.inboxes.get(slot) else { return 0 };
        if inbox.connection.as_ref().is_none_or(|connection| now.since(connection.moved_at) >= STALLED_AFTER_MS) {
            return 0;
        }
        let (limits, (messages, bytes)) = (self.stored.limits, inbox.filled());
        beyond_half(messages, u64::from(limits.messages) + UNREPORTED_MAX)
            .max(beyond_half(bytes, limits.bytes))
            .max(self.pressure_of_group(bytes + DELIVERY_BYTES * messages))
    }

    /// Of an inbox that counts so many bytes, against what the group lets it grow to.
    fn pressure_of_group(&self, weight: u64) -> u32 {
        let left = self.left_of_lower_half();
        if weight <= left { 0 } else { beyond_half(weight, self.even_share().max(weight + left)) }
    }
}

/// How far `filled` is beyond half of `limit`, in thousandths of the other half.
fn beyond_half(filled: u64, limit: u64) -> u32 {
    let half = limit / 2;
    if filled <= half {
        return 0;
    }
    (filled - half).saturating_mul(1000).div_ceil((limit - half).max(1)).min(1000) as u32
}

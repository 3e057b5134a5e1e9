//! Direct messages bypass the queue and belong to one connection, so they are never stored or resent. They share the
//! client's in-flight window and packet identifiers with the session's other messages.

use super::{AttachedConnection, Session};
use crate::{
    Delivery, Outgoing, OutgoingPublish,
    state::window::{PACKET_ID_COUNT, packet_id},
};
use rollcall_types::{BootTime, Message, MessageId, QoS};
use std::{
    collections::BTreeMap,
    num::NonZeroU16,
    sync::{Arc, Weak},
};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DirectResult {
    Acknowledged,
    /// The PUBACK had an error code.
    Rejected,
    /// The message was not sent, because it exceeds the client's Maximum Packet Size.
    TooLarge,
}

/// Consecutive direct messages cycle through this many identifiers, so that a repeated PUBACK does not acknowledge the
/// next one.
const ID_CYCLE: u64 = 4096;

#[derive(Clone, Debug, Default)]
pub(super) struct DirectMessages {
    in_flight: BTreeMap<NonZeroU16, MessageId>,
    cycle: u64,
    /// Identifies a message that is taken back, since one with QoS 0 has no packet identifier.
    latest: Option<(Weak<Message>, MessageId)>,
    results: Vec<(MessageId, DirectResult)>,
}

impl Session {
    /// Returns the PUBLISH for a direct message with QoS 0 or 1, or `None` if it has expired or the window is full.
    pub fn send_direct(&mut self, id: MessageId, delivery: &Delivery, now: BootTime) -> Option<Outgoing> {
        let in_flight = self.in_flight_count();
        let was_idle = self.unacknowledged_count() == 0;
        let link = self.connection.as_deref_mut().filter(|_| !delivery.has_expired(now))?;

        // Each connection starts the cycle elsewhere, because the client may still acknowledge an earlier one's message.
        let direct =
            link.direct.get_or_insert_with(|| Box::new(DirectMessages { cycle: now.0, ..DirectMessages::default() }));
        let mut assigned = None;
        if delivery.qos != QoS::AtMostOnce {
            if in_flight >= link.window_size.for_qos(delivery.qos) {
                link.window_size.record_full(delivery.qos, now);
                return None;
            }

            // Start far from the next identifiers, which the client may still hold from an earlier connection.
            let window = &self.window;
            let inbox = self.inbox.as_deref();
            let next = inbox.map_or(window.next_sequence(), |inbox| inbox.first_unsent());
            let start = next + PACKET_ID_COUNT / 2 + direct.cycle % ID_CYCLE;
            let free = (start..start + PACKET_ID_COUNT).map(packet_id).find(|candidate| {
                !direct.in_flight.contains_key(candidate)
                    && window.iter().all(|one| packet_id(one.sequence) != *candidate)
                    && inbox.is_none_or(|inbox| !inbox.is_in_flight(*candidate))
            })?;

            direct.in_flight.insert(free, id);
            direct.cycle += 1;
            link.window_size.reserved += 1;

            if was_idle {
                link.unacknowledged_since = Some(now);
            }

            assigned = Some(free);
        }

        direct.latest = Some((Arc::downgrade(&delivery.message), id));
        Some(Outgoing::Publish(OutgoingPublish::new(delivery.clone(), assigned, false, now)))
    }

    /// Returns true if a direct message is in flight under this identifier.
    #[must_use]
    pub fn is_direct(&self, packet_id: NonZeroU16) -> bool {
        self.connection.as_deref().is_some_and(|link| link.is_direct(packet_id))
    }

    /// Returns what has happened to direct messages since the last call.
    pub fn take_direct_results(&mut self) -> Vec<(MessageId, DirectResult)> {
        let direct = self.connection.as_deref_mut().and_then(|link| link.direct.as_deref_mut());
        direct.map(|direct| std::mem::take(&mut direct.results)).unwrap_or_default()
    }
}

impl AttachedConnection {
    pub(super) fn is_direct(&self, packet_id: NonZeroU16) -> bool {
        self.direct.as_ref().is_some_and(|direct| direct.in_flight.contains_key(&packet_id))
    }

    /// Returns false if no direct message has this identifier.
    pub(super) fn finish_direct(&mut self, packet_id: NonZeroU16, result: DirectResult) -> bool {
        let Some(direct) = self.direct.as_deref_mut() else { return false };
        let Some(id) = direct.in_flight.remove(&packet_id) else { return false };
        direct.results.push((id, result));
        self.window_size.reserved -= 1;

        if result != DirectResult::TooLarge {
            self.unacknowledged_since = None;
        }

        true
    }

    /// Takes back an oversized PUBLISH. Returns false if it is not a direct message.
    pub(super) fn discard_direct(&mut self, publish: &OutgoingPublish) -> bool {
        if let Some(packet_id) = publish.packet_id {
            return self.finish_direct(packet_id, DirectResult::TooLarge);
        }
        let Some(direct) = self.direct.as_deref_mut() else { return false };

        let message = Arc::downgrade(&publish.delivery.message);
        let Some((_, id)) = direct.latest.take_if(|(latest, _)| latest.ptr_eq(&message)) else { return false };
        direct.results.push((id, DirectResult::TooLarge));
        true
    }
}

//! The QoS 1 and 2 messages that were sent to a client and are not fully acknowledged, in the order they were first
//! sent.
//!
//! Each message has an increasing sequence number, and its packet identifier is that number wrapped into the range 1 to
//! 65 535. Two identifiers collide only if their sequence numbers differ by a multiple of 65 535, so no collision check
//! is needed while the oldest message is closer than that.

use crate::{Delivery, Outgoing, OutgoingPublish, ReasonCode};
use rollcall_types::{BootTime, QoS};
use std::{collections::VecDeque, num::NonZeroU16};

/// The number of distinct packet identifiers.
pub(crate) const IDENTIFIERS: u64 = 65_535;

/// Maximum number of in-flight messages to one client, even if its Receive Maximum is higher.
pub(crate) const WINDOW_MAX: usize = 1024;

/// Caps sequence numbers imported from a peer, which may be corrupt. A valid window never reaches this value.
const SEQUENCE_MAX: u64 = u64::MAX / 2;

/// A window with a larger capacity frees its buffer when it becomes empty.
const KEPT_CAPACITY: usize = 8;

#[derive(Clone, Debug, Default)]
pub(crate) struct Window {
    under_way: VecDeque<UnderWay>,
    /// Sequence number of the next message.
    next: u64,
    /// How many messages, counted from the oldest, were sent on the current connection.
    sent: usize,
}

#[derive(Clone, Debug)]
pub(crate) struct UnderWay {
    pub(crate) sequence: u64,
    pub(crate) stage: Stage,
}

/// The state of one message's handshake.
#[derive(Clone, Debug)]
pub(crate) enum Stage {
    /// PUBLISH was sent; the broker is waiting for PUBACK or PUBREC.
    Published(Delivery),
    /// QoS 2: PUBREL was sent; the broker is waiting for PUBCOMP and no longer needs the message.
    Released,
}

/// The result of handling an acknowledgement from the client.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Acknowledged {
    /// The acknowledgement advanced a handshake. Holds the response to send, if any.
    Done(Option<Outgoing>),
    /// No in-flight message has this identifier.
    Unknown,
    /// The in-flight message with this identifier expects a different packet type.
    Misplaced,
}

impl Window {
    pub(crate) fn restore(mut under_way: VecDeque<UnderWay>, next: u64) -> Self {
        // Imported sequence numbers must not cause identifier collisions or overflow. Subtracting whole multiples of 65
        // 535 changes no identifier, and after that only corrupt data can reach the maximum.
        let oldest = under_way.iter().map(|one| one.sequence).chain([next]).min().unwrap_or(next);
        let turns = oldest - oldest % IDENTIFIERS;
        let within = |sequence: u64| sequence.saturating_sub(turns).min(SEQUENCE_MAX);
        under_way.iter_mut().for_each(|one| one.sequence = within(one.sequence));
        let after = under_way.iter().map(|one| one.sequence + 1).max().unwrap_or(0);
        Window { under_way, next: within(next).max(after), sent: 0 }
    }

    pub(crate) fn next_sequence(&self) -> u64 {
        self.next
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &UnderWay> {
        self.under_way.iter()
    }

    pub(crate) fn len(&self) -> usize {
        self.under_way.len()
    }

    /// Starts a new connection, on which all in-flight messages must be resent in order.
    pub(crate) fn begin_link(&mut self) {
        self.sent = 0;
        if self.under_way.is_empty() {
            self.under_way = VecDeque::new();
        }
    }

    /// Returns the next packet from an earlier connection that must be resent. A PUBREL is always allowed; a PUBLISH
    /// only while fewer than `most` messages are in flight on this connection.
    pub(crate) fn send_again(&mut self, most: usize, now: BootTime) -> Option<Outgoing> {
        let next = self.under_way.get(self.sent)?;
        let packet_id = packet_id(next.sequence);
        let outgoing = match &next.stage {
            Stage::Released => Outgoing::PubRel(packet_id, ReasonCode::Success),
            Stage::Published(_) if self.sent >= most => return None,
            Stage::Published(delivery) => {
                Outgoing::Publish(OutgoingPublish::new(delivery.clone(), Some(packet_id), true, now))
            }
        };
        self.sent += 1;
        Some(outgoing)
    }

    /// Returns true if nothing remains to be resent and another message may be in flight.
    pub(crate) fn has_room(&self, most: usize) -> bool {
        self.sent == self.under_way.len() && self.sent < most.min(WINDOW_MAX)
    }

    /// Adds a new in-flight message and returns its packet identifier.
    pub(crate) fn send_new(&mut self, delivery: Delivery) -> NonZeroU16 {
        let sequence = self.free_sequence();
        self.next = sequence + 1;
        self.under_way.push_back(UnderWay { sequence, stage: Stage::Published(delivery) });
        self.sent = self.under_way.len();
        packet_id(sequence)
    }

    fn free_sequence(&self) -> u64 {
        let mut sequence = self.next;
        let oldest = self.under_way.front().map_or(sequence, |oldest| oldest.sequence);
        if sequence.saturating_sub(oldest) >= IDENTIFIERS {
            // `WINDOW_MAX` is far below `IDENTIFIERS`, so a free identifier always exists.
            while self.under_way.iter().any(|one| packet_id(one.sequence) == packet_id(sequence)) {
                sequence += 1;
            }
        }
        sequence
    }

    fn place(&self, id: NonZeroU16) -> Option<usize> {
        self.under_way.iter().take(self.sent).position(|one| packet_id(one.sequence) == id)
    }

    fn remove(&mut self, place: usize) {
        if place == 0 {
            self.under_way.pop_front();
        } else {
            self.under_way.remove(place);
        }
        self.sent -= 1;
        if self.under_way.is_empty() && self.under_way.capacity() > KEPT_CAPACITY {
            self.under_way = VecDeque::new();
        }
    }

    pub(crate) fn puback(&mut self, id: NonZeroU16) -> Acknowledged {
        let Some(place) = self.place(id) else { return Acknowledged::Unknown };
        match &self.under_way[place].stage {
            Stage::Published(delivery) if delivery.qos == QoS::AtLeastOnce => {
                self.remove(place);
                Acknowledged::Done(None)
            }
            _ => Acknowledged::Misplaced,
        }
    }

    /// Handles PUBREC. If `refused` is true, the client rejected the message, which ends the handshake (MQTT 5.0,
    /// 4.3.3).
    pub(crate) fn pubrec(&mut self, id: NonZeroU16, refused: bool) -> Acknowledged {
        let Some(place) = self.place(id) else { return Acknowledged::Unknown };
        match &self.under_way[place].stage {
            Stage::Published(delivery) if delivery.qos != QoS::ExactlyOnce => return Acknowledged::Misplaced,
            _ if refused => {
                self.remove(place);
                return Acknowledged::Done(None);
            }
            Stage::Published(_) | Stage::Released => self.under_way[place].stage = Stage::Released,
        }
        Acknowledged::Done(Some(Outgoing::PubRel(id, ReasonCode::Success)))
    }

    pub(crate) fn pubcomp(&mut self, id: NonZeroU16) -> Acknowledged {
        let Some(place) = self.place(id) else { return Acknowledged::Unknown };
        if matches!(self.under_way[place].stage, Stage::Released) {
            self.remove(place);
            Acknowledged::Done(None)
        } else {
            Acknowledged::Misplaced
        }
    }

    /// Removes a message that cannot be sent to this client.
    pub(crate) fn give_up(&mut self, id: NonZeroU16) {
        if let Some(place) = self.place(id) {
            self.remove(place);
        }
    }
}

pub(crate) fn packet_id(sequence: u64) -> NonZeroU16 {
    let folded = u16::try_from(sequence % IDENTIFIERS).unwrap_or(0);
    NonZeroU16::MIN.saturating_add(folded)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_types::{Message, MessageProperties};
    use std::sync::Arc;

    fn delivery(qos: QoS) -> Delivery {
        let properties = MessageProperties::default();
        let message = Message { topic: "t".into(), payload: vec![], qos, retain: false, properties };
        Delivery::new(Arc::new(message), qos, BootTime(0))
    }

    #[test]
    fn an_identifier_that_is_under_way_is_passed_over_turn_after_turn() {
        let mut window = Window::default();
        let stuck = window.send_new(delivery(QoS::AtLeastOnce));
        let also_stuck = window.send_new(delivery(QoS::AtLeastOnce));
        for _ in 0..3 * IDENTIFIERS {
            let id = window.send_new(delivery(QoS::AtLeastOnce));
            assert!(id != stuck && id != also_stuck);
            assert_eq!(window.puback(id), Acknowledged::Done(None));
        }
        assert_eq!(window.puback(stuck), Acknowledged::Done(None));
        assert_eq!(window.puback(stuck), Acknowledged::Unknown);
    }

    #[test]
    fn acknowledgements_of_the_wrong_kind_are_misplaced() {
        let mut window = Window::default();
        let once = window.send_new(delivery(QoS::AtLeastOnce));
        let exactly = window.send_new(delivery(QoS::ExactlyOnce));
        assert_eq!(window.pubrec(once, false), Acknowledged::Misplaced);
        assert_eq!(window.pubcomp(once), Acknowledged::Misplaced);
        assert_eq!(window.puback(exactly), Acknowledged::Misplaced);
        assert_eq!(window.pubcomp(exactly), Acknowledged::Misplaced);
        let pubrel = Acknowledged::Done(Some(Outgoing::PubRel(exactly, ReasonCode::Success)));
        assert_eq!(window.pubrec(exactly, false), pubrel);
        assert_eq!(window.pubrec(exactly, false), pubrel, "a repeated PUBREC is answered again");
        assert_eq!(window.pubcomp(exactly), Acknowledged::Done(None));
        assert_eq!(window.len(), 1);
    }
}

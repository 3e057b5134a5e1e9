//! The QoS 1 and 2 messages that were sent to a client and are not fully acknowledged, in the order they were first
//! sent.
//!
//! Each message has an increasing sequence number, and its packet identifier is that number wrapped into the range 1 to
//! 65 535. Two identifiers collide only if their sequence numbers differ by a multiple of 65 535, so no collision check
//! is needed while the oldest in-flight message is fewer than 65 535 numbers behind.

use crate::{
    Delivery, Outgoing, OutgoingPublish, ReasonCode,
    state::window_size::{WINDOW_MAX, WindowSize},
};
use rollcall_types::{BootTime, QoS};
use std::{collections::VecDeque, num::NonZeroU16};

/// The number of distinct packet identifiers.
pub(crate) const PACKET_ID_COUNT: u64 = 65_535;

/// When the list of in-flight messages becomes empty, its buffer is freed if its capacity exceeds this value.
const IDLE_CAPACITY: usize = 8;

#[derive(Clone, Debug, Default)]
pub(crate) struct Window {
    in_flight: VecDeque<InFlightMessage>,
    /// Sequence number of the next message.
    next: u64,
    /// How many messages, counted from the oldest, were sent on the current connection. The others must be resent.
    sent_on_connection: usize,
}

#[derive(Clone, Debug)]
pub(crate) struct InFlightMessage {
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
pub(crate) enum AckResult {
    /// The acknowledgement advanced a handshake. Holds the response to send, if any.
    Done(Option<Outgoing>),
    /// No in-flight message has this identifier.
    Unknown,
    /// The in-flight message with this identifier expects a different packet type.
    UnexpectedType,
}

impl Window {
    pub(crate) fn next_sequence(&self) -> u64 {
        self.next
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &InFlightMessage> {
        self.in_flight.iter()
    }

    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.in_flight.len()
    }

    /// Starts a new connection, on which all in-flight messages must be resent in order.
    pub(crate) fn begin_connection(&mut self) {
        self.sent_on_connection = 0;

        // Free the buffer of an empty list.
        if self.in_flight.is_empty() {
            self.in_flight = VecDeque::new();
        }
    }

    /// Returns the next packet from an earlier connection that must be resent. A PUBREL is always allowed; a PUBLISH
    /// only while the messages in flight on this connection do not fill the window.
    #[inline]
    pub(crate) fn next_resend(&mut self, window_size: &WindowSize, now: BootTime) -> Option<Outgoing> {
        let message = self.in_flight.get(self.sent_on_connection)?;
        let packet_id = packet_id(message.sequence);
        let outgoing = match &message.stage {
            Stage::Released => Outgoing::PubRel(packet_id, ReasonCode::Success),
            Stage::Published(delivery) if self.sent_on_connection >= window_size.for_qos(delivery.qos) => return None,
            Stage::Published(delivery) => {
                let dup = true;
                Outgoing::Publish(OutgoingPublish::new(delivery.clone(), Some(packet_id), dup, now))
            }
        };

        self.sent_on_connection += 1;
        Some(outgoing)
    }

    /// Returns true if nothing remains to be resent and another message may be in flight.
    #[inline]
    pub(crate) fn has_capacity(&self, max: usize) -> bool {
        self.sent_on_connection == self.in_flight.len() && self.sent_on_connection < max.min(WINDOW_MAX)
    }

    /// Adds a new in-flight message and returns its packet identifier.
    #[inline]
    pub(crate) fn send_new(&mut self, delivery: Delivery) -> NonZeroU16 {
        let sequence = self.free_sequence();
        self.next = sequence + 1;
        self.in_flight.push_back(InFlightMessage { sequence, stage: Stage::Published(delivery) });
        self.sent_on_connection = self.in_flight.len();
        packet_id(sequence)
    }

    /// Advances the sequence until the next message gets an identifier that is not reserved.
    pub(crate) fn skip_ids(&mut self, is_reserved: impl Fn(NonZeroU16) -> bool) {
        while is_reserved(packet_id(self.free_sequence())) {
            self.next = self.free_sequence() + 1;
        }
    }

    /// Returns the next sequence number whose packet identifier is not in use.
    #[inline]
    fn free_sequence(&self) -> u64 {
        let mut sequence = self.next;
        let oldest = self.in_flight.front().map_or(sequence, |oldest| oldest.sequence);

        // An identifier can be in use only if the sequence has wrapped around since the oldest in-flight message.
        if sequence.saturating_sub(oldest) >= PACKET_ID_COUNT {
            // `WINDOW_MAX` is far below `PACKET_ID_COUNT`, so a free identifier always exists.
            while self.in_flight.iter().any(|message| packet_id(message.sequence) == packet_id(sequence)) {
                sequence += 1;
            }
        }

        sequence
    }

    /// Returns the index in `in_flight` of the message with this identifier, if it was sent on the current connection.
    #[inline]
    fn index_of(&self, id: NonZeroU16) -> Option<usize> {
        self.in_flight.iter().take(self.sent_on_connection).position(|message| packet_id(message.sequence) == id)
    }

    /// Removes a message that was sent on the current connection.
    #[inline]
    fn remove(&mut self, index: usize) {
        if index == 0 {
            self.in_flight.pop_front();
        } else {
            self.in_flight.remove(index);
        }

        self.sent_on_connection -= 1;
        if self.in_flight.is_empty() && self.in_flight.capacity() > IDLE_CAPACITY {
            self.in_flight = VecDeque::new();
        }
    }

    #[inline]
    pub(crate) fn puback(&mut self, id: NonZeroU16) -> AckResult {
        let Some(index) = self.index_of(id) else { return AckResult::Unknown };
        match &self.in_flight[index].stage {
            Stage::Published(delivery) if delivery.qos == QoS::AtLeastOnce => {
                self.remove(index);
                AckResult::Done(None)
            }
            _ => AckResult::UnexpectedType,
        }
    }

    /// Handles PUBREC. If `refused` is true, the client rejected the message, which ends the handshake (MQTT 5.0,
    /// 4.3.3).
    pub(crate) fn pubrec(&mut self, id: NonZeroU16, refused: bool) -> AckResult {
        let Some(index) = self.index_of(id) else { return AckResult::Unknown };
        if let Stage::Published(delivery) = &self.in_flight[index].stage
            && delivery.qos != QoS::ExactlyOnce
        {
            return AckResult::UnexpectedType;
        }

        if refused {
            self.remove(index);
            return AckResult::Done(None);
        }

        // After a repeated PUBREC, the message is already in this stage, and PUBREL is sent again.
        self.in_flight[index].stage = Stage::Released;
        AckResult::Done(Some(Outgoing::PubRel(id, ReasonCode::Success)))
    }

    pub(crate) fn pubcomp(&mut self, id: NonZeroU16) -> AckResult {
        let Some(index) = self.index_of(id) else { return AckResult::Unknown };
        if matches!(self.in_flight[index].stage, Stage::Released) {
            self.remove(index);
            AckResult::Done(None)
        } else {
            AckResult::UnexpectedType
        }
    }

    /// Removes a message that cannot be sent to this client.
    pub(crate) fn discard(&mut self, id: NonZeroU16) {
        if let Some(index) = self.index_of(id) {
            self.remove(index);
        }
    }
}

/// Maps a sequence number to a packet identifier in the range 1 to 65 535.
#[inline]
pub(crate) fn packet_id(sequence: u64) -> NonZeroU16 {
    let folded = u16::try_from(sequence % PACKET_ID_COUNT).unwrap_or(0);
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
    fn an_in_flight_packet_id_is_skipped_on_every_wraparound() {
        let mut window = Window::default();
        let stuck = window.send_new(delivery(QoS::AtLeastOnce));
        let also_stuck = window.send_new(delivery(QoS::AtLeastOnce));
        for _ in 0..3 * PACKET_ID_COUNT {
            let id = window.send_new(delivery(QoS::AtLeastOnce));
            assert!(id != stuck && id != also_stuck);
            assert_eq!(window.puback(id), AckResult::Done(None));
        }

        assert_eq!(window.puback(stuck), AckResult::Done(None));
        assert_eq!(window.puback(stuck), AckResult::Unknown);
    }

    #[test]
    fn acknowledgements_of_the_wrong_kind_are_misplaced() {
        let mut window = Window::default();
        let once = window.send_new(delivery(QoS::AtLeastOnce));
        let exactly = window.send_new(delivery(QoS::ExactlyOnce));
        assert_eq!(window.pubrec(once, false), AckResult::UnexpectedType);
        assert_eq!(window.pubcomp(once), AckResult::UnexpectedType);
        assert_eq!(window.puback(exactly), AckResult::UnexpectedType);
        assert_eq!(window.pubcomp(exactly), AckResult::UnexpectedType);

        let pubrel = AckResult::Done(Some(Outgoing::PubRel(exactly, ReasonCode::Success)));
        assert_eq!(window.pubrec(exactly, false), pubrel);
        assert_eq!(window.pubrec(exactly, false), pubrel, "a repeated PUBREC is answered again");
        assert_eq!(window.pubcomp(exactly), AckResult::Done(None));
        assert_eq!(window.len(), 1);
    }
}

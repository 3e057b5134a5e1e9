//! Tracks the handshakes of in-flight QoS 1 and 2 messages from a client, by packet identifier.
//!
//! To dispatch a message is to route it to its subscribers. The broker acknowledges the message afterwards.

use std::{collections::BTreeMap, num::NonZeroU16};

/// Messages from a client that are not fully acknowledged yet. Their number is limited by the Receive Maximum that the
/// caller passes, and can never exceed the 65 535 packet identifiers.
#[derive(Clone, Debug, Default)]
pub(crate) struct Inbound {
    waiting: Stages,
    /// The number of messages carried over from earlier connections. They do not count against Receive Maximum, which
    /// restarts with each connection (MQTT 5.0, 4.9).
    carried_over: usize,
    /// The sum of `reuses` in `waiting`.
    reused: u16,
    /// True if the connection is about to close. New QoS 2 messages then get no response, so that the client resends
    /// them on its next connection.
    pub(crate) is_closing: bool,
}

/// The handshakes by packet identifier. Most dispatches end before the next one begins, and never enter the map.
#[derive(Clone, Debug, Default)]
struct Stages {
    /// Always a [`Stage::Dispatching`].
    newest: Option<(NonZeroU16, Stage)>,
    others: BTreeMap<NonZeroU16, Stage>,
}

impl Stages {
    #[inline]
    fn len(&self) -> usize {
        self.others.len() + usize::from(self.newest.is_some())
    }

    fn get(&self, packet_id: NonZeroU16) -> Option<Stage> {
        self.newest.filter(|(id, _)| *id == packet_id).map(|(_, stage)| stage).or(self.others.get(&packet_id).copied())
    }

    #[inline]
    fn get_mut(&mut self, packet_id: NonZeroU16) -> Option<&mut Stage> {
        match &mut self.newest {
            Some((id, stage)) if *id == packet_id => Some(stage),
            _ => self.others.get_mut(&packet_id),
        }
    }

    /// The identifier must not be in use.
    #[inline]
    fn begin_dispatch(&mut self, packet_id: NonZeroU16, stage: Stage) {
        if let Some((id, previous)) = self.newest.replace((packet_id, stage)) {
            self.others.insert(id, previous);
        }
    }

    fn await_release(&mut self, packet_id: NonZeroU16) {
        self.newest.take_if(|(id, _)| *id == packet_id);
        self.others.insert(packet_id, RECEIVED);
    }

    #[inline]
    fn remove(&mut self, packet_id: NonZeroU16) {
        if self.newest.take_if(|(id, _)| *id == packet_id).is_none() {
            self.others.remove(&packet_id);
        }
    }
}

/// The state of one message's handshake.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Stage {
    /// The message is being dispatched, and the outcome is not known yet.
    Dispatching {
        /// True for QoS 2, false for QoS 1.
        exactly_once: bool,
        /// True if the client resent the message on a later connection, which must get the acknowledgement.
        resent: bool,
        /// The DUP flag of the PUBLISH that is being dispatched.
        dup: bool,
        /// The number of further QoS 1 messages that are being dispatched with this identifier.
        reuses: u16,
    },
    /// QoS 2: the broker sent PUBREC and is waiting for PUBREL (MQTT-4.3.3-10).
    Received {
        /// The payload size of the last duplicate of this message that the client sent on the current connection
        /// without setting the DUP flag, if any.
        resent_bytes: Option<usize>,
    },
}

const RECEIVED: Stage = Stage::Received { resent_bytes: None };

/// The fields of a QoS 1 or 2 PUBLISH that handshake tracking needs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct InboundPublish {
    /// True for QoS 2, false for QoS 1.
    pub(crate) exactly_once: bool,
    pub(crate) dup: bool,
    /// Payload size.
    pub(crate) bytes: usize,
}

/// How to handle a QoS 1 or 2 PUBLISH.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum InboundDecision {
    /// The message is new and must be dispatched.
    New,
    /// The PUBLISH gets no response now: either the message is still being dispatched, or the connection is closing and
    /// the client must resend it on the next one.
    Pending,
    /// A duplicate of a received QoS 2 message. Acknowledge it again, but do not dispatch it (MQTT-4.3.3-10).
    Duplicate,
    /// A received QoS 2 message was resent more than once on this connection without the DUP flag (MQTT-3.3.1-1). The
    /// client is ignoring the acknowledgements and would resend forever.
    TooManyDuplicates,
    /// The client has more messages in flight than allowed (MQTT-3.3.4-7).
    TooManyInFlight,
}

impl Inbound {
    /// Records a QoS 1 or 2 PUBLISH from the client, and returns how to handle it.
    #[inline]
    pub(crate) fn receive_publish(
        &mut self,
        packet_id: NonZeroU16,
        publish: &InboundPublish,
        receive_maximum: usize,
    ) -> InboundDecision {
        let in_flight = self.waiting.len() + usize::from(self.reused);

        // Messages from earlier connections do not count against this connection's Receive Maximum.
        let is_full = in_flight >= receive_maximum.saturating_add(self.carried_over);

        match self.waiting.get_mut(packet_id) {
            // Some devices use the same identifier for every QoS 1 message. Without the DUP flag, this PUBLISH is a new
            // message and not a retransmission.
            Some(Stage::Dispatching { exactly_once: false, reuses, .. }) if !publish.exactly_once && !publish.dup => {
                if is_full || self.reused == u16::MAX {
                    return InboundDecision::TooManyInFlight;
                }
                *reuses += 1;
                self.reused += 1;
                InboundDecision::New
            }
            // This is a retransmission of a message that is still being dispatched. It is acknowledged after that.
            Some(Stage::Dispatching { resent, .. }) => {
                *resent = true;
                InboundDecision::Pending
            }
            Some(Stage::Received { .. }) if publish.dup => InboundDecision::Duplicate,
            // The client has resent a received QoS 2 message without the DUP flag. This is tolerated, unless the
            // previous such PUBLISH had the same size, which suggests that the client resends it in a loop.
            Some(Stage::Received { resent_bytes }) => match resent_bytes.replace(publish.bytes) {
                Some(previous_bytes) if previous_bytes == publish.bytes => InboundDecision::TooManyDuplicates,
                _ => InboundDecision::Duplicate,
            },
            None if is_full => InboundDecision::TooManyInFlight,
            // The connection is about to close, so the client must resend a new QoS 2 message on its next one.
            None if self.is_closing && publish.exactly_once => InboundDecision::Pending,
            None => {
                let InboundPublish { exactly_once, dup, .. } = *publish;
                let stage = Stage::Dispatching { exactly_once, resent: false, dup, reuses: 0 };
                self.waiting.begin_dispatch(packet_id, stage);

                InboundDecision::New
            }
        }
    }

    /// Records that a message from the client has been routed to its subscribers. `awaits_pubrel` is true for an
    /// accepted QoS 2 message, whose packet identifier stays in use until PUBREL.
    #[inline]
    pub(crate) fn finish_dispatch(&mut self, packet_id: NonZeroU16, awaits_pubrel: bool) {
        // Usually no identifier is reused, and this check saves the lookup below.
        let is_any_id_reused = self.reused > 0;
        if awaits_pubrel {
            self.waiting.await_release(packet_id);
        } else if is_any_id_reused
            && let Some(Stage::Dispatching { reuses, .. }) = self.waiting.get_mut(packet_id)
            && *reuses > 0
        {
            // Other QoS 1 messages with this identifier are still being dispatched, so the entry stays.
            *reuses -= 1;
            self.reused -= 1;
        } else {
            self.waiting.remove(packet_id);
        }
    }

    /// Records the result of routing a QoS 2 message whose publisher disconnected in the meantime. Returns true if the
    /// client has resent the message on a later connection and is waiting for the acknowledgement.
    pub(crate) fn finish_late_dispatch(&mut self, packet_id: NonZeroU16, accepted: bool) -> bool {
        let Some(Stage::Dispatching { exactly_once: true, resent, .. }) = self.waiting.get(packet_id) else {
            return false;
        };

        let awaits_pubrel = accepted;
        self.finish_dispatch(packet_id, awaits_pubrel);
        resent
    }

    pub(crate) fn has_dup_flag(&self, packet_id: NonZeroU16) -> bool {
        matches!(self.waiting.get(packet_id), Some(Stage::Dispatching { dup: true, .. }))
    }

    /// Handles PUBREL by freeing the identifier. Returns false if no PUBREL was expected.
    pub(crate) fn release(&mut self, packet_id: NonZeroU16) -> bool {
        let was_awaited = matches!(self.waiting.get(packet_id), Some(Stage::Received { .. }));
        if was_awaited {
            self.waiting.remove(packet_id);
        }
        was_awaited
    }

    /// Handles the end of the connection. QoS 1 handshakes are forgotten, because a resent QoS 1 message counts as new.
    /// QoS 2 handshakes continue on the next connection.
    pub(crate) fn end_connection(&mut self) {
        self.waiting.others.extend(self.waiting.newest.take());
        self.waiting.others.retain(|_, stage| !matches!(stage, Stage::Dispatching { exactly_once: false, .. }));

        // Duplicates without the DUP flag are tracked for each connection separately.
        for stage in self.waiting.others.values_mut() {
            if let Stage::Received { resent_bytes } = stage {
                *resent_bytes = None;
            }
        }

        self.carried_over = self.waiting.len();
        self.reused = 0;
        self.is_closing = false;
    }

    /// Returns the identifiers of QoS 2 messages that all matching sessions have accepted. Excludes messages that are
    /// still being dispatched, because dispatch can fail.
    pub(crate) fn received(&self) -> impl Iterator<Item = NonZeroU16> {
        let received = self.waiting.others.iter().filter(|(_, stage)| matches!(stage, Stage::Received { .. }));
        received.map(|(packet_id, _)| *packet_id)
    }

    /// Returns true if a QoS 2 message is still being dispatched.
    pub(crate) fn is_dispatching(&self) -> bool {
        let mut stages = self.waiting.others.values().chain(self.waiting.newest.iter().map(|(_, stage)| stage));
        stages.any(|stage| matches!(stage, Stage::Dispatching { exactly_once: true, .. }))
    }

    pub(crate) fn restore(received: impl IntoIterator<Item = NonZeroU16>) -> Self {
        let others = received.into_iter().map(|packet_id| (packet_id, RECEIVED)).collect();
        let waiting = Stages { newest: None, others };
        Inbound { carried_over: waiting.len(), waiting, reused: 0, is_closing: false }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_qos_1_message_that_reuses_an_identifier_is_dispatched_and_counts_as_in_flight() {
        use InboundDecision::{New, Pending, TooManyInFlight};

        let mut inbound = Inbound::default();
        let id = NonZeroU16::MIN;
        for _ in 0..2 {
            let receive = |dup| inbound.receive_publish(id, &InboundPublish { exactly_once: false, dup, bytes: 1 }, 2);
            assert_eq!([false, true, false, false].map(receive), [New, Pending, New, TooManyInFlight]);
            (0..2).for_each(|_| inbound.finish_dispatch(id, false));
        }
    }
}

//! Defers PUBACK and PUBCOMP until the messages queued for the client are sent. A client that subscribes to its own
//! topic then receives its message before the final acknowledgement, as existing clients expect.

use rollcall_session::Outgoing;
use std::collections::VecDeque;

/// Reading from the client pauses when this many acknowledgements are deferred.
const DEFERRED_MAX: usize = 1024;

/// Deferred acknowledgements, oldest first.
#[derive(Default)]
pub(crate) struct DeferredAcks(VecDeque<Outgoing>);

impl DeferredAcks {
    /// Returns true if reading from the client must pause until some acknowledgements are sent.
    #[inline]
    pub(crate) fn is_full(&self) -> bool {
        self.0.len() >= DEFERRED_MAX
    }

    /// Defers a PUBACK or PUBCOMP if messages are pending for the client, or if earlier acknowledgements are deferred
    /// (MQTT-4.6.0-2 requires their order). Returns true if the packet was deferred.
    #[inline]
    pub(crate) fn try_defer(&mut self, outgoing: &Outgoing, owes_messages: impl FnOnce() -> bool) -> bool {
        let ends_handshake = matches!(outgoing, Outgoing::PubAck(..) | Outgoing::PubComp(..));
        let must_defer = ends_handshake && (!self.0.is_empty() || owes_messages());
        if must_defer {
            self.0.push_back(outgoing.clone());
        }
        must_defer
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Removes the oldest acknowledgement.
    #[inline]
    pub(crate) fn pop(&mut self) -> Option<Outgoing> {
        let oldest = self.0.pop_front();
        if self.0.is_empty() {
            // Free the queue's memory.
            self.0 = VecDeque::new();
        }
        oldest
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_session::ReasonCode;
    use std::num::NonZeroU16;

    #[test]
    fn only_final_acknowledgements_are_deferred_and_they_keep_their_order() {
        let id = |number| NonZeroU16::new(number).unwrap();
        let puback = |number| Outgoing::PubAck(id(number), ReasonCode::Success);
        let pubcomp = Outgoing::PubComp(id(3), ReasonCode::Success);
        let mut waiting = DeferredAcks::default();
        assert!(!waiting.try_defer(&Outgoing::PubRec(id(1), ReasonCode::Success), || true));
        assert!(!waiting.try_defer(&Outgoing::PingResp, || true));

        assert!(!waiting.try_defer(&puback(1), || false));
        assert!(waiting.try_defer(&puback(1), || true));
        assert!(waiting.try_defer(&puback(2), || false), "behind the first");
        assert!(waiting.try_defer(&pubcomp, || false));
        assert_eq!([waiting.pop(), waiting.pop(), waiting.pop()], [Some(puback(1)), Some(puback(2)), Some(pubcomp)]);
        assert!(waiting.is_empty() && waiting.pop().is_none());
    }
}

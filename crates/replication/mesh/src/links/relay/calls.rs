//! Handles relayed calls, both on the relay and on the target node. A relay forwards calls only for known members and
//! only over its own direct links. A call is never relayed twice.

use crate::{
    limits::RELAY_BYTES_MAX,
    links::{link::PendingCall, relay::next_hops, table::Links},
};
use rollcall_contracts::CallError;
use rollcall_proto::{Kind, Request, reply};
use rollcall_types::NodeId;
use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

/// Counts and limits the payload bytes of in-flight calls that this node relays for one peer.
#[derive(Default)]
pub(crate) struct RelayBudget(Arc<AtomicUsize>);

/// The bytes reserved for one relayed call. Dropping this value releases them.
struct RelayReservation {
    bytes_in_flight: Arc<AtomicUsize>,
    bytes: usize,
}

impl Drop for RelayReservation {
    fn drop(&mut self) {
        self.bytes_in_flight.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// A call that this node has forwarded to its target.
pub(crate) struct ForwardedCall {
    call: PendingCall,
    _reservation: RelayReservation,
}

impl ForwardedCall {
    /// Waits for the target's response and converts it into the reply to the originating node.
    pub(crate) async fn result(self) -> reply::Result {
        match self.call.wait().await {
            Ok(payload) => reply::Result::Payload(payload),
            Err(error) => error_to_reply(error),
        }
    }
}

fn error_to_reply(error: CallError) -> reply::Result {
    match error {
        CallError::Refused(sentence) => reply::Result::Refused(sentence),
        CallError::Unreachable(why) => reply::Result::NotPassedOn(why),
        CallError::Full => reply::Result::NotPassedOn("the relay's link to the target is full".to_owned()),
        CallError::Unknown(why) => reply::Result::Unanswered(why),
    }
}

impl RelayBudget {
    /// Forwards a call to its target. Calls are sent in the order in which this method is invoked.
    ///
    /// # Errors
    /// Returns the reply for the originating node if the call was not forwarded.
    pub(crate) fn forward(
        &self,
        links: &Links,
        origin: NodeId,
        request: Request,
    ) -> Result<ForwardedCall, reply::Result> {
        let not = |why: &str| Err(reply::Result::NotPassedOn(why.to_owned()));
        let deadline = Duration::from_millis(u64::from(request.deadline_ms));
        let Some((target, request)) = open_envelope(request) else {
            return not("the envelope of a relayed call is missing or nested");
        };

        if links.peers.get(origin).is_none() {
            return not("the caller is not a known member");
        }

        let Some(peer) = links.peers.get(target).filter(|_| target != origin) else {
            return not("the target is not a peer of this node");
        };
        let Some(room) = self.try_reserve(request.payload.len()) else {
            links.local.metrics.relay_full.increment(1);
            return not("the caller has too many relayed bytes in flight");
        };

        // Use the direct link, because a call may be relayed only once.
        let call = peer
            .begin_call(&links.return_links, next_hops::wrap_in_envelope(Kind::Relayed, origin, request), deadline)
            .map_err(error_to_reply)?;
        links.local.metrics.relayed_through.increment(1);
        Ok(ForwardedCall { call, _reservation: room })
    }

    fn try_reserve(&self, bytes: usize) -> Option<RelayReservation> {
        let room = RelayReservation { bytes_in_flight: Arc::clone(&self.0), bytes };
        let before = self.0.fetch_add(bytes, Ordering::Relaxed);
        (before == 0 || before + bytes <= RELAY_BYTES_MAX).then_some(room)
    }
}

/// Unwraps a call received from a relay and returns the originating node and the inner request.
///
/// # Errors
/// Fails if the relay header is missing or invalid, or if the originating node and the relay are not two different
/// known members.
pub(crate) fn unwrap_relayed(
    links: &Links,
    common: NodeId,
    request: Request,
) -> Result<(NodeId, Request), &'static str> {
    let Some((origin, request)) = open_envelope(request) else {
        return Err("the envelope of a relayed call is missing or nested");
    };

    let known = |node| links.peers.get(node).is_some();
    if origin == common || !known(origin) || !known(common) {
        return Err("the origin and the relay of a call must be two different known members");
    }

    links.local.metrics.relayed_in.increment(1);
    Ok((origin, request))
}

/// Unwraps a relayed call and returns the node id from its relay header together with the inner call. Returns `None` if
/// the header is missing or the inner call itself belongs to the relay protocol.
fn open_envelope(request: Request) -> Option<(NodeId, Request)> {
    let Request { kind: _, group, lane: _, deadline_ms, payload, relayed, traceparent, one_way: _ } = request;
    let relayed = relayed?;
    if let Some(Kind::Relay | Kind::Relayed | Kind::Reach) = Kind::from_number(relayed.kind) {
        return None;
    }

    let kind = relayed.kind;
    let lane = relayed.lane;
    let inner = Request { kind, group, lane, deadline_ms, payload, relayed: None, traceparent, one_way: false };
    Some((NodeId(relayed.node), inner))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use bytes::Bytes;

    #[test]
    fn concurrent_relays_are_bounded_but_a_single_call_always_passes() {
        let passing = RelayBudget::default();
        let large = passing.try_reserve(2 * RELAY_BYTES_MAX).unwrap();
        assert!(passing.try_reserve(1).is_none());

        drop(large);
        let halves =
            [passing.try_reserve(RELAY_BYTES_MAX / 2).unwrap(), passing.try_reserve(RELAY_BYTES_MAX / 2).unwrap()];
        assert!(passing.try_reserve(1).is_none());

        drop(halves);
        assert!(passing.try_reserve(1).is_some());
        assert_eq!(passing.0.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn a_relay_envelope_preserves_the_call_and_cannot_be_nested() {
        let call = Request {
            kind: 16,
            group: 5,
            lane: 9,
            deadline_ms: 700,
            payload: Bytes::from("x"),
            relayed: None,
            traceparent: "00-1-2-01".to_owned(),
            one_way: false,
        };

        let envelope = next_hops::wrap_in_envelope(Kind::Relay, NodeId(7), call.clone());
        assert_eq!((envelope.kind, envelope.lane), (Kind::Relay.number(), 0));
        assert_eq!(open_envelope(envelope.clone()), Some((NodeId(7), call)));

        for kind in [Kind::Relay, Kind::Relayed, Kind::Reach] {
            let call = Request { kind: kind.number(), ..Request::default() };
            assert_eq!(open_envelope(next_hops::wrap_in_envelope(Kind::Relay, NodeId(7), call)), None);
        }
        assert_eq!(open_envelope(Request { relayed: None, ..envelope }), None);
    }
}
